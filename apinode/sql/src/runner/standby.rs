//! Refuses a standby's writes before they start.
//!
//! Data nodes and management nodes enforce the rule. They never see an UPDATE that matches no row or a change of a counter, and
//! they would refuse a rebuild only after its copy.

use twofold_proto::replication::{Role, read_only};

use super::{Runner, table_locks::changed_tables};
use crate::{bind::Statement, error::SqlError};

impl Runner {
    /// Fails with 1290 if the statement changes a replicated table of a standby.
    pub(super) fn check_standby(&self, statement: &Statement) -> Result<(), SqlError> {
        if !self.session.replication.is_standby {
            return Ok(());
        }
        let tables = self.handle().tables();
        for name in changed_tables(statement) {
            if tables
                .table(&self.stored_name(name).catalog())
                .is_ok_and(|table| table.role() == Role::ReadOnly)
            {
                return Err(read_only(&format!("table `{name}`")).into());
            }
        }
        Ok(())
    }
}
