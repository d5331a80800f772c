//! Privileges on columns. Each is kept as a grant on a table whose name is the table's, a zero byte, and the column's in lower case.

use super::{Level, Object, Privilege, Privileges};
use crate::{account::Grants, parse::text::quoted};

/// No name of a table has it.
const SEPARATOR: char = '\0';

impl Object {
    /// A column of this table.
    pub(crate) fn with_column(&self, column: &str) -> Object {
        Object { name: format!("{}{SEPARATOR}{}", self.name, column.to_lowercase()), ..self.clone() }
    }

    /// The table and the column, if this is a column.
    pub(crate) fn as_column(&self) -> Option<(&str, &str)> {
        self.name.split_once(SEPARATOR).filter(|_| self.level == Level::Table)
    }

    /// The table of a column, or else the object itself.
    pub(crate) fn without_column(&self) -> Object {
        Object { name: self.as_column().map_or(&*self.name, |(table, _)| table).to_owned(), ..self.clone() }
    }
}

impl Grants {
    /// The columns of a table that have grants of their own, in lower case and in order.
    pub(crate) fn columns<'a>(
        &'a self,
        database: &'a str,
        table: &'a str,
    ) -> impl Iterator<Item = (&'a str, Privileges)> {
        self.partial.after_table(database, table).map_while(move |(object, privileges)| {
            let (of, column) = object.as_column()?;
            (object.database == database && of == table).then_some((column, *privileges))
        })
    }

    /// The privileges that were granted on some column of a table.
    pub(crate) fn on_some_column(&self, database: &str, table: &str) -> Privileges {
        self.columns(database, table).fold(Privileges::NONE, |all, (_, privileges)| all | privileges)
    }

    /// The privileges that were granted on this column.
    pub(crate) fn on_column(&self, database: &str, table: &str, column: &str) -> Privileges {
        let column = column.to_lowercase();
        self.columns(database, table)
            .find(|(name, _)| *name == column)
            .map_or(Privileges::NONE, |(_, held)| held)
    }

    /// Revokes privileges from all columns of a table.
    pub(crate) fn revoke_columns(&mut self, table: &Object, revoked: Privileges) {
        let columns = self.columns(&table.database, &table.name);
        for (column, rest) in
            columns.map(|(name, held)| (table.with_column(name), held - revoked)).collect::<Vec<_>>()
        {
            self.set(&column, rest);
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
