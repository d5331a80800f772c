//! Checks a session's privileges, with MySQL's errors.

use std::fmt::Display;

use twofold_expr::error::{SqlError, codes};
use twofold_sql_accounts::{
    name::TableName,
    privilege::{Privilege, Privileges, privilege_needed},
};

use crate::session::Session;

impl Session {
    /// Checks for a privilege on `*.*`.
    ///
    /// # Errors
    /// 1227.
    pub fn require(&self, privilege: Privilege) -> Result<(), SqlError> {
        if self.identity.grants.has(privilege) { Ok(()) } else { Err(privilege_needed(privilege.name())) }
    }

    /// Checks for privileges on a whole database.
    ///
    /// # Errors
    /// 1044.
    pub(crate) fn require_on_database(
        &self,
        needed: impl Into<Privileges>,
        database: &str,
    ) -> Result<(), SqlError> {
        match self.identity.grants.on_database(database).contains(needed) {
            true => Ok(()),
            false => Err(self.denied(database)),
        }
    }

    /// Checks for privileges on a table or a view, whether or not a temporary table shadows it.
    ///
    /// # Errors
    /// 1142.
    pub fn require_on_table(&self, needed: impl Into<Privileges>, name: &TableName) -> Result<(), SqlError> {
        match needed.into() - self.identity.grants.on_table(&name.database, &name.table) {
            Privileges::NONE => Ok(()),
            missing => Err(self.table_denied(missing, &name.table)),
        }
    }

    /// Checks for a privilege on a function or a procedure.
    ///
    /// # Errors
    /// 1370.
    pub fn require_on_routine(
        &self,
        needed: Privilege,
        is_function: bool,
        database: &str,
        name: &str,
    ) -> Result<(), SqlError> {
        if self.identity.grants.on_routine(is_function, database, name).contains(needed) {
            return Ok(());
        }
        let (command, account) = (needed.name().to_lowercase(), &self.identity.account);
        let text = format!("{command} command denied to user {account} for routine '{database}.{name}'");
        Err(SqlError::new(codes::ROUTINE_DENIED, text))
    }

    /// Error 1142.
    pub fn table_denied(&self, command: impl Display, table: &str) -> SqlError {
        let text = format!("{command} command denied to user {} for table '{table}'", self.identity.said);
        SqlError::new(codes::TABLE_DENIED, text)
    }
}
