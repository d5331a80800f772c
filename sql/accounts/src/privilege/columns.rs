//! Privileges on columns.

use super::{Level, Object, Privilege, Privileges};
use crate::{account::Grants, name::quoted};

/// A column that privileges can be granted on.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct ColumnObject {
    /// The database of the table.
    pub database: String,
    /// The table.
    pub table: String,
    /// In lower case.
    pub column: String,
}

impl ColumnObject {
    /// The column with these names.
    pub fn new(database: &str, table: &str, column: &str) -> ColumnObject {
        ColumnObject { database: database.to_owned(), table: table.to_owned(), column: column.to_lowercase() }
    }

    /// Its table.
    pub fn parent(&self) -> Object {
        Object { level: Level::Table, database: self.database.clone(), name: self.table.clone() }
    }
}

impl Grants {
    /// Every column with a grant of its own, in order.
    pub fn list_columns(&self) -> &[(ColumnObject, Privileges)] {
        self.partial.columns()
    }

    /// The columns of a table that have grants of their own, in lower case and in order.
    pub(crate) fn columns<'a>(
        &'a self,
        database: &'a str,
        table: &'a str,
    ) -> impl Iterator<Item = (&'a str, Privileges)> {
        let all = self.list_columns();
        let start = all.partition_point(|(own, _)| (&*own.database, &*own.table) < (database, table));
        let own =
            all[start..].iter().take_while(move |(own, _)| own.database == database && own.table == table);
        own.map(|(own, privileges)| (&*own.column, *privileges))
    }

    /// The privileges that were granted on some column of a table.
    pub fn on_some_column(&self, database: &str, table: &str) -> Privileges {
        self.columns(database, table).fold(Privileges::NONE, |all, (_, privileges)| all | privileges)
    }

    /// The privileges that were granted on this column.
    pub fn on_column(&self, database: &str, table: &str, column: &str) -> Privileges {
        let column = column.to_lowercase();
        self.columns(database, table)
            .find(|(name, _)| *name == column)
            .map_or(Privileges::NONE, |(_, held)| held)
    }

    /// Like [`Grants::granted`], for a column.
    pub fn granted_on_column(&self, column: &ColumnObject) -> Privileges {
        self.on_column(&column.database, &column.table, &column.column)
    }

    /// Replaces the privileges granted on a column.
    pub fn set_column(&mut self, column: &ColumnObject, privileges: Privileges) {
        self.partial.set_column(column, privileges);
    }

    /// Revokes privileges from all columns of a table.
    pub fn revoke_columns(&mut self, table: &Object, revoked: Privileges) {
        let columns = self.list_columns().iter().filter(|(column, _)| column.parent() == *table);
        for (column, held) in columns.cloned().collect::<Vec<_>>() {
            self.set_column(&column, held - revoked);
        }
    }

    /// The privileges on a table and its columns, as GRANT lists them.
    pub(super) fn listed_with_columns(&self, table: &Object, own: Privileges) -> String {
        let mut items = Vec::new();
        for privilege in Privilege::LIST {
            let columns =
                self.columns(&table.database, &table.name).filter(|(_, held)| held.contains(*privilege));
            let columns: Vec<String> = columns.map(|(name, _)| quoted(name)).collect();
            items.extend(own.contains(*privilege).then(|| privilege.name().to_owned()));
            items.extend(
                (!columns.is_empty()).then(|| format!("{} ({})", privilege.name(), columns.join(", "))),
            );
        }
        items.join(", ")
    }
}
