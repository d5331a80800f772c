//! Gives a restored table or database another name, so that it can stand beside the original.

use std::collections::BTreeSet;

use twofold_proto::{
    catalog::{Purpose, constraint::split_name, sql_view::SqlView, stored_program::StoredProgram},
    error::{Error, ErrorCode},
    message::Catalog,
};

use super::{Choice, Objects};
use crate::mirror::is_built_in;

/// The characters of an SQL identifier.
const NAME_MAX: usize = 64;
/// The database of the tables whose catalog names have none.
const DEFAULT_DATABASE: &str = "twofold";
const RESERVED_DATABASES: [&str; 5] = ["mysql", "redis", "information_schema", "performance_schema", "sys"];

/// Adapts the SQL text of a database's views and stored programs, given the backup's catalog and the old and new name. It removes
/// those that it cannot separate from the original, and returns warnings. The SQL crate provides it, and depends on this one.
pub type Relocate = fn(&Catalog, [&str; 2], &mut Vec<SqlView>, &mut Vec<StoredProgram>) -> Vec<String>;

/// A valid new name for the one table or database of a [`Choice`].
#[derive(Clone, Debug)]
pub struct Renaming {
    old_database: String,
    database: String,
    /// `None` if the whole database is renamed.
    table: Option<String>,
    relocate: Relocate,
}

fn refusal(text: impl Into<String>) -> Error {
    Error::new(ErrorCode::BadTable, text)
}

fn catalog_name(database: &str, table: &str) -> String {
    if database == DEFAULT_DATABASE { table.to_owned() } else { format!("{database}.{table}") }
}

impl Renaming {
    /// A table stays in its database unless `name` has one.
    ///
    /// # Errors
    /// Unless exactly one table or database is chosen, and both names are those of ordinary ones.
    pub fn new(choice: &Choice, name: &str, relocate: Relocate) -> Result<Renaming, Error> {
        let (old_database, database, table) =
            match (&Vec::from_iter(&choice.databases)[..], &Vec::from_iter(&choice.tables)[..]) {
                ([old], []) => (old.as_str(), name, None),
                ([], [old]) => {
                    let old_database = split_name(old).0;
                    let (database, table) = name.split_once('.').unwrap_or((old_database, name));
                    (old_database, database, Some(table))
                }
                _ => return Err(refusal("--as needs exactly one --table or --database")),
            };
        let is_valid = |name: &str| {
            (1..=NAME_MAX).contains(&name.chars().count())
                && !name.contains(['.', '\0'])
                && !name.ends_with(' ')
        };
        if !is_valid(database)
            || table.is_some_and(|table| {
                !is_valid(table) || Purpose::of(&catalog_name(database, table)).is_hidden()
            })
        {
            return Err(refusal(format!(
                "invalid name `{name}`: use 1 to {NAME_MAX} characters without a period or a trailing space"
            )));
        }
        let is_reserved =
            |name: &&str| RESERVED_DATABASES.iter().any(|reserved| reserved.eq_ignore_ascii_case(name));
        if let Some(reserved) = [old_database, database].into_iter().find(is_reserved) {
            return Err(refusal(format!("--as cannot be used with the system database `{reserved}`")));
        }
        Ok(Renaming {
            old_database: old_database.into(),
            database: database.into(),
            table: table.map(Into::into),
            relocate,
        })
    }

    pub(super) fn database(&self) -> &str {
        &self.database
    }

    fn new_name(&self, old: &str) -> String {
        catalog_name(&self.database, self.table.as_deref().unwrap_or(split_name(old).1))
    }

    /// Renames the objects, and leaves out what would tie them to existing tables. Returns a warning for each such part.
    pub(super) fn apply(&self, source: &Catalog, objects: &mut Objects) -> Result<Vec<String>, Error> {
        let chosen: BTreeSet<String> = objects.names().into_iter().map(String::from).collect();
        for old in &chosen {
            let new = self.new_name(old);
            // In the default database, a period would be read as the end of a database's name.
            if split_name(&new).0 != self.database || is_built_in(&new) {
                return Err(refusal(format!(
                    "`{old}` cannot be restored as `{}.{new}`: that name is reserved",
                    self.database
                )));
            }
        }
        let mut warnings = Vec::new();
        for entry in &mut objects.tables {
            entry.table.name = self.new_name(&entry.table.name);
            let constraints = &mut entry.constraints;
            for key in constraints.foreign_keys.extract_if(.., |key| !chosen.contains(&key.parent)) {
                warnings.push(format!(
                    "foreign key `{}` of `{}` was left out, because its parent `{}` was not restored",
                    key.name, entry.table.name, key.parent
                ));
            }
            constraints.foreign_keys.iter_mut().for_each(|key| key.parent = self.new_name(&key.parent));
            // The names of constraints are unique in a database. CREATE TABLE … LIKE generates new ones too.
            if let Some(table) = &self.table {
                let table: String = table.chars().take(NAME_MAX - "_ibfk_256".len()).collect();
                (1..)
                    .zip(&mut constraints.foreign_keys)
                    .for_each(|(n, key)| key.name = format!("{table}_ibfk_{n}"));
                (1..)
                    .zip(&mut constraints.checks)
                    .for_each(|(n, check)| check.name = format!("{table}_chk_{n}"));
            }
        }
        if self.table.is_some() {
            if !objects.views.is_empty() && self.database != self.old_database {
                return Err(refusal(
                    "a single view cannot be restored into another database, because its tables would change",
                ));
            }
            let omitted = objects.programs.drain(..);
            warnings.extend(omitted.map(|trigger| {
                format!("trigger `{}` was left out, because the table has another name", trigger.name)
            }));
        } else if self.database != self.old_database {
            let names = [&*self.old_database, &*self.database];
            warnings.extend((self.relocate)(source, names, &mut objects.views, &mut objects.programs));
        }
        for view in &mut objects.views {
            view.name = self.new_name(&view.name);
        }
        for program in &mut objects.programs {
            program.database.clone_from(&self.database);
            program.activation.iter_mut().for_each(|trigger| trigger.table = self.new_name(&trigger.table));
        }
        Ok(warnings)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn choice(databases: &[&str], tables: &[&str]) -> Choice {
        let set = |names: &[&str]| names.iter().map(|name| name.to_string()).collect();
        Choice { databases: set(databases), tables: set(tables), ..Choice::default() }
    }

    #[test]
    fn new_names_are_checked() {
        let renamed = |choice, name| {
            Renaming::new(&choice, name, |_, _, _, _| Vec::new())
                .map(|renaming| renaming.new_name("shop.t"))
                .ok()
        };
        assert_eq!(renamed(choice(&["shop"], &[]), "old").unwrap(), "old.t");
        assert_eq!(renamed(choice(&[], &["shop.t"]), "u").unwrap(), "shop.u");
        assert_eq!(renamed(choice(&[], &["shop.t"]), "twofold.u").unwrap(), "u");
        for name in ["", "a.b.c", "mysql.user", "REDIS.db0", "u ", &*"u".repeat(65).leak()] {
            assert_eq!(renamed(choice(&[], &["shop.t"]), name), None, "{name}");
        }
        for choice in [choice(&[], &[]), choice(&["a"], &["b.t"]), choice(&["mysql"], &[])] {
            assert_eq!(renamed(choice, "u"), None);
        }
    }
}
