//! The names of tables.

use std::fmt;

use crate::session::OWN_DATABASE;

/// Characters of a name.
pub const NAME_MAX: usize = 64;

/// The name of a table. In the catalog it is `database.table`; a name there without a point is that of a table of the database
/// `twofold`, as other frontends make them.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct TableName {
    /// The database.
    pub database: String,
    /// The table.
    pub table: String,
}

impl TableName {
    /// By its name in the catalog.
    pub fn from_catalog(name: &str) -> TableName {
        let (database, table) = name.split_once('.').unwrap_or((OWN_DATABASE, name));
        TableName { database: database.to_owned(), table: table.to_owned() }
    }

    /// Its name in the catalog.
    pub fn catalog(&self) -> String {
        match self.database.as_str() {
            OWN_DATABASE => self.table.clone(),
            database => format!("{database}.{}", self.table),
        }
    }
}

impl fmt::Display for TableName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.database, self.table)
    }
}
