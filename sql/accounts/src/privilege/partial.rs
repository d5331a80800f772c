//! Grants other than all privileges on a database, and their stored form.

use std::cmp::Ordering;

use super::{ColumnObject, Level, Object, Privileges};
use crate::account::Account;

/// The levels, by their numbers in the stored form.
const LEVELS: [Level; 5] = [Level::Global, Level::Database, Level::Table, Level::Procedure, Level::Function];
/// The stored form has a column as a table, whose name is the table's, this character, and the column's.
const COLUMN_SEPARATOR: char = '\0';

/// The grants other than ALL on `*.*`, ALL on a database, and the global GRANT OPTION.
///
/// They have a column of their own in `mysql.user`, so a release that does not know them cannot mistake them for full grants.
#[derive(Clone, Debug, Default)]
pub struct PartialGrants {
    /// Sorted by object. No set is empty.
    entries: Vec<(Object, Privileges)>,
    /// The same for columns.
    columns: Vec<(ColumnObject, Privileges)>,
    /// The entries as a JSON array of `[level, database, name, bits]`, or empty. Plan caches compare grants by it.
    stored: String,
    /// In the grants of a session, the roles that have contributed to them. They are not stored.
    pub active_roles: Vec<Account>,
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
        let mut columns = Vec::new();
        entries.retain(|(object, privileges)| {
            let names = object.name.split_once(COLUMN_SEPARATOR).filter(|_| object.level == Level::Table);
            columns
                .extend(names.map(|(table, column)| {
                    (ColumnObject::new(&object.database, table, column), *privileges)
                }));
            names.is_none()
        });
        PartialGrants { entries, columns, stored: text.to_owned(), active_roles: Vec::new() }
    }

    /// The stored form.
    pub fn stored(&self) -> &str {
        &self.stored
    }

    /// Whether there are none.
    pub fn is_empty(&self) -> bool {
        self.entries.is_empty() && self.columns.is_empty()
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

    pub(super) fn columns(&self) -> &[(ColumnObject, Privileges)] {
        &self.columns
    }

    pub(super) fn set(&mut self, object: &Object, privileges: Privileges) {
        if replace(&mut self.entries, object, privileges) {
            self.stored = self.encode();
        }
    }

    pub(super) fn set_column(&mut self, column: &ColumnObject, privileges: Privileges) {
        if replace(&mut self.columns, column, privileges) {
            self.stored = self.encode();
        }
    }

    fn encode(&self) -> String {
        let as_table = |(column, privileges): &(ColumnObject, Privileges)| {
            let name = format!("{}{COLUMN_SEPARATOR}{}", column.table, column.column);
            (Object { name, ..column.parent() }, *privileges)
        };
        let mut all: Vec<_> = self.entries.iter().cloned().chain(self.columns.iter().map(as_table)).collect();
        all.sort_by(|a, b| a.0.cmp(&b.0));
        let row = |(object, privileges): &(Object, Privileges)| {
            serde_json::json!([object.level as usize, object.database, object.name, privileges.0])
        };
        if all.is_empty() {
            String::new()
        } else {
            serde_json::Value::from_iter(all.iter().map(row)).to_string()
        }
    }
}

/// Replaces the privileges of a key in a sorted list without empty sets. Returns false if there was nothing to remove.
fn replace<K: Ord + Clone>(entries: &mut Vec<(K, Privileges)>, key: &K, privileges: Privileges) -> bool {
    match entries.binary_search_by(|(own, _)| own.cmp(key)) {
        Ok(found) if privileges.is_empty() => drop(entries.remove(found)),
        Ok(found) => entries[found].1 = privileges,
        Err(_) if privileges.is_empty() => return false,
        Err(place) => entries.insert(place, (key.clone(), privileges)),
    }
    true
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::privilege::Privilege;

    #[test]
    fn columns_keep_their_stored_form() {
        let select = Privileges::from(Privilege::Select);
        let names = ["t", "t\\u0000a", "t\\u0000b", "t1", "t1\\u0000a"];
        let stored =
            format!("[{}]", names.map(|name| format!(r#"[2,"db","{name}",{}]"#, select.0)).join(","));
        let columns = [("t", "a"), ("t", "B"), ("t1", "a")]
            .map(|(table, column)| (ColumnObject::new("db", table, column), select));
        let read = PartialGrants::from_stored(&stored);
        assert_eq!((read.entries.len(), read.columns()), (2, &columns[..]));

        let mut built = PartialGrants::default();
        for (column, privileges) in columns.iter().rev() {
            built.set_column(column, *privileges);
            built.set(&column.parent(), *privileges);
        }
        assert_eq!(built.stored(), stored);
    }
}
