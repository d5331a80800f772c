//! The names of tables.

use std::fmt;

use twofold_expr::error::{SqlError, codes};
use twofold_proto::catalog::Purpose;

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

/// The database of tables whose names in the catalog have no database.
pub const OWN_DATABASE: &str = "twofold";

/// A name as statements have it, in backticks.
pub fn quoted(name: &str) -> String {
    format!("`{}`", name.replace('`', "``"))
}

impl TableName {
    /// Checks that a statement may give a table this name.
    pub fn check_new(&self) -> Result<(), SqlError> {
        check_name(&self.table)?;
        if Purpose::of(&self.catalog()).is_hidden() {
            let text = format!("Incorrect table name '{}'", self.table);
            return Err(SqlError::new(codes::WRONG_TABLE_NAME, text));
        }
        Ok(())
    }
}

/// Checks the length of a name.
pub fn check_name(name: &str) -> Result<(), SqlError> {
    match name.chars().count() {
        1..=NAME_MAX => Ok(()),
        _ => {
            Err(SqlError::new(codes::NAME_TOO_LONG, format!("Identifier name '{name}' is empty or too long")))
        }
    }
}
