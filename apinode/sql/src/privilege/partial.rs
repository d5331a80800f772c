//! The grants that need cluster version 9, and their stored form.

use std::cmp::Ordering;

use super::{Level, Object, Privileges};
use crate::account::Account;

/// The levels, by their numbers in the stored form.
const LEVELS: [Level; 5] = [Level::Global, Level::Database, Level::Table, Level::Procedure, Level::Function];

/// The grants other than ALL on `*.*`, ALL on a database, and the global GRANT OPTION.
///
/// They have a column of their own in `mysql.user`, so a release that does not know them cannot mistake them for full grants.
#[derive(Clone, Debug, Default)]
pub struct PartialGrants {
    /// Sorted by object. No set is empty.
    entries: Vec<(Object, Privileges)>,
    /// The entries as a JSON array of `[level, database, name, bits]`, or empty. Plan caches compare grants by it.
    stored: String,
    /// In the grants of a session, the roles that have contributed to them. They are not stored.
    pub(crate) active_roles: Vec<Account>,
}

impl PartialGrants {
    /// Reads the stored form. Text that is not valid grants nothing.
    pub fn from_stored(text: &str) -> PartialGrants {
        let rows: Vec<(usize, String, String, u32)> = serde_json::from_str(text).unwrap_or_default();
        let entry = |(level, database, name, bits): (usize, String, String, u32)| {
            Some((Object { level: *LEVELS.get(level)?, database, name }, Privileges(bits)))
        };
        let mut entries: Vec<_> = rows.into_iter().filter_map(entry).collect();
        entries.sort_by(|a, b| a.0.cmp(&b.0));
        PartialGrants { entries, stored: text.to_owned(), active_roles: Vec::new() }
    }

    /// The stored form.
    pub fn stored(&self) -> &str {
        &self.stored
    }

    /// Whether there are none.
    pub fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    pub(super) fn entries(&self) -> &[(Object, Privileges)] {
        &self.entries
    }

    fn position(&self, key: (Level, &str, &str)) -> Result<usize, usize> {
        self.entries
            .binary_search_by(|(object, _)| (object.level, &*object.database, &*object.name).cmp(&key))
    }

    pub(super) fn get(&self, level: Level, database: &str, name: &str) -> Privileges {
        self.position((level, database, name)).map_or(Privileges::NONE, |found| self.entries[found].1)
    }

    /// The entries of a level whose database is `database` or sorts after it.
    pub(super) fn starting_at(
        &self,
        level: Level,
        database: &str,
    ) -> impl Iterator<Item = &(Object, Privileges)> {
        let (Ok(start) | Err(start)) = self.position((level, database, ""));
        self.entries[start..].iter().take_while(move |(object, _)| object.level == level)
    }

    /// The entries that sort after a table's own. Those of its columns come first.
    pub(super) fn after_table(
        &self,
        database: &str,
        table: &str,
    ) -> impl Iterator<Item = &(Object, Privileges)> {
        let start =
            self.position((Level::Table, database, table)).map_or_else(|place| place, |found| found + 1);
        self.entries[start..].iter()
    }

    pub(super) fn set(&mut self, object: &Object, privileges: Privileges) {
        match self.position((object.level, &object.database, &object.name)) {
            Ok(found) if privileges.is_empty() => drop(self.entries.remove(found)),
            Ok(found) => self.entries[found].1 = privileges,
            Err(_) if privileges.is_empty() => return,
            Err(place) => self.entries.insert(place, (object.clone(), privileges)),
        }
        let row = |(object, privileges): &(Object, Privileges)| {
            serde_json::json!([object.level as usize, object.database, object.name, privileges.0])
        };
        self.stored = match self.is_empty() {
            true => String::new(),
            false => serde_json::Value::from_iter(self.entries.iter().map(row)).to_string(),
        };
    }
}

impl PartialEq for PartialGrants {
    fn eq(&self, other: &PartialGrants) -> bool {
        self.stored == other.stored && self.active_roles == other.active_roles
    }
}

impl Eq for PartialGrants {}

impl PartialOrd for PartialGrants {
    fn partial_cmp(&self, other: &PartialGrants) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for PartialGrants {
    fn cmp(&self, other: &PartialGrants) -> Ordering {
        (&self.stored, &self.active_roles).cmp(&(&other.stored, &other.active_roles))
    }
}
