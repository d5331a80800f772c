//! Decides whether a backup replica may answer a committed read. See `docs/internals/transactions.md`.

use twofold_proto::{ids::PartitionId, operation::OperationRef, placement::Replica, view::MemberState};
use twofold_storage::fragment::row_tag;

use crate::worker::Worker;

/// Replicas differ slightly in cluster time, so only the primary judges a row that expires within so many milliseconds.
const EXPIRY_MARGIN_MS: u64 = 2000;

impl Worker {
    /// While this replica holds a lease, no write commits before its write set is here. Without one, the stored row is the latest.
    pub(super) fn can_read_as_backup(&self, operation: &OperationRef<'_>, partition: PartitionId) -> bool {
        let (cx, table) = (&self.cx, operation.table);
        let is_current = cx.tables.with_backup_reads().contains(&table)
            && cx.has_lease()
            && self.redo.is_loaded()
            && cx.partitions[partition].primary.is_some_and(|primary| primary != cx.own)
            && cx
                .membership
                .map()
                .replicas(partition)
                .contains(&Replica { endpoint: cx.own, state: MemberState::Up });
        if !is_current {
            return false;
        }
        let mut pending =
            self.write_sets.unapplied_in(cx, partition).filter_map(|slot| self.write_sets.get(slot));
        let is_written = pending.any(|write_set| write_set.may_write(table));
        #[cfg(feature = "mutations")]
        let is_written = is_written && !cx.mutated(crate::mutation::Mutation::BackupIgnoresWriteSets);
        let tag = row_tag(&cx.tables[table], &operation.hash, operation.key);
        let expiry = cx.store.row(table, partition, tag, operation.key).map_or(0, |row| row.expiry().0);
        !is_written && !(1..cx.time.0 + EXPIRY_MARGIN_MS).contains(&expiry)
    }
}
