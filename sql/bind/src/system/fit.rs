//! Estimates whether a disk table fits in memory, so that a conversion that must fail does not fill memory first.

use std::collections::BTreeSet;

use twofold_proto::{
    catalog::{Index, Table, schema::Schema},
    error::{Error, ErrorCode},
    ids::{NodeId, TableId},
    message::Report,
};

/// The share of `data_memory` that writes may use, less the smallest row cache.
const USABLE_PERCENT: u64 = 94;

/// Checks that a worker of `node` has room for the rows of `old` in the memory table `new`. Its `report` combines the subjects
/// `Worker`, `Fragments` and `DiskTables`. The memory of `evictable` tables counts as free. Without an estimate, the check passes.
///
/// # Errors
/// [`ErrorCode::TableFull`], with the memory that is needed and the memory that is available.
pub fn check_room(
    old: &Schema,
    new: &Table,
    evictable: &BTreeSet<TableId>,
    node: NodeId,
    report: &Report,
) -> Result<(), Error> {
    let (Some(worker), Some(disk)) = (&report.worker, &report.disk_tables) else { return Ok(()) };
    let keeps_columns = old.columns.iter().all(|column| {
        new.columns.iter().any(|other| other.name == column.name && other.column_type == column.column_type)
    });
    let kept: Vec<&Index> =
        old.indexes.iter().filter(|index| new.index_named(&index.name).is_some()).collect();
    let copies = old.copies.filter(|_| new.copies.is_some());
    let tables: BTreeSet<TableId> = kept
        .iter()
        .map(|index| index.entry_table_id())
        .chain([Some(old.id), old.parts(), copies])
        .flatten()
        .collect();

    let fragments = report.fragments.iter().map(|fragment| (fragment.table, true, fragment.bytes));
    let indexes = report
        .indexes
        .iter()
        .map(|index| (index.table, kept.iter().any(|kept| kept.id == index.index), index.bytes));
    let cold = report.cold_rows.iter().filter(|(table, _)| tables.contains(table));
    // The worker's own total would include dropped tables that are still being freed.
    let (mut used, mut needed) = (0, cold.map(|(_, cold)| cold.saved_bytes).sum::<u64>());
    for (table, is_kept, bytes) in fragments.chain(indexes) {
        used += if evictable.contains(&table) { 0 } else { bytes };
        needed += if is_kept && tables.contains(&table) { bytes } else { 0 };
    }
    let available = (worker.data_memory / 100 * USABLE_PERCENT + disk.cached_bytes).saturating_sub(used);
    if needed <= available || !keeps_columns || new.is_cache() {
        return Ok(());
    }
    let text = format!(
        "table `{}` does not fit in data_memory: a worker of node {node} needs {} MiB for it and has {} MiB available",
        old.name,
        needed.div_ceil(1 << 20),
        available >> 20,
    );
    Err(Error::new(ErrorCode::TableFull, text))
}
