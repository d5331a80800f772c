//! The table definitions that clusters below version 24 refused.
//!
//! A stored Raft log can hold such a change. It must fail again when the log is replayed, or later tables would get other IDs.

use crate::{
    catalog::{Column, Index, Table},
    limits::KEY_BYTES_MAX,
    row::collation::{Collation, Strength},
};

/// Names a feature of `table` that a cluster of this version lacked, with the version that introduced it.
pub(super) fn missing_feature(version: u16, table: &Table) -> Option<(&'static str, u16)> {
    if version >= 23 {
        return None;
    }
    let column = |at: &u16| table.column(*at);
    // Versions before 9 counted four bytes for a character of any character set.
    let is_long = |index: &Index| {
        let wide =
            index.columns.iter().map(|at| Column { collation: Collation::Binary, ..column(at).clone() });
        wide.enumerate().map(|(position, wide)| wide.key_bytes(index.part(position).prefix)).sum::<usize>()
            > KEY_BYTES_MAX
    };
    let has_strength = |column: &Column| column.collation.strength() > Strength::Primary;
    let has_float_key = table.primary_key.iter().any(|at| column(at).column_type.is_float());
    let features = [
        (23, table.purge.is_some().then_some("an unfinished DROP PARTITION")),
        (23, table.pending_index.is_some().then_some("an unfinished ADD FOREIGN KEY")),
        (23, (table.oldest_version() > 1).then_some("a column that was dropped without a rebuild")),
        (22, table.columns.iter().any(has_strength).then_some("an accent-sensitive collation")),
        (21, table.feature_of_version_21()),
        (17, table.has_global_index().then_some("a global index")),
        (17, table.reads_backups().then_some("READ_BACKUP")),
        (13, table.is_on_disk().then_some("a disk table")),
        (12, table.is_cache().then_some("eviction")),
        (9, has_float_key.then_some("a floating-point column in a primary key")),
        (9, table.indexes.iter().any(is_long).then_some("an index of more than 768 characters")),
    ];
    features.into_iter().find_map(|(since, feature)| Some((feature.filter(|_| version < since)?, since)))
}
