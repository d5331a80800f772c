//! Whether the tables of a transaction make its commit wait for the disks.

use std::sync::Arc;

use twofold_proto::{Durability, catalog::schema::Schema};

use crate::Host;

/// The DURABILITY options of the tables that the session's transaction, or its statement, has used. The cluster client cannot see
/// those of joins and routines.
#[derive(Clone, Copy, Default, Debug)]
pub(crate) struct UsedTables {
    pub has_disk: bool,
    pub has_default: bool,
}

impl UsedTables {
    #[inline]
    pub fn add(&mut self, tables: &[Arc<Schema>]) {
        for table in tables {
            self.has_disk |= table.durability == Some(Durability::Disk);
            self.has_default |= table.durability.is_none();
        }
    }

    /// Whether a session with this choice waits for the dependency. Within a transaction, only commits wait.
    #[inline]
    pub fn awaits(self, choice: Option<Durability>, in_transaction: bool, host: &dyn Host) -> bool {
        let dependency = host.dependency();
        if dependency.is_empty() || in_transaction && !dependency.has_commit {
            return false;
        }
        let of_tables = || {
            dependency.is_durable || self.has_disk || self.has_default && host.default_durability().is_disk()
        };
        choice.map_or_else(of_tables, |choice| choice.is_disk())
    }
}
