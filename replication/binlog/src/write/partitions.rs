//! Keeps the partitions of replicas equal to those of this cluster, as far as MySQL allows them.

use twofold_proto::catalog::Table;
use twofold_sql_bind::portable_partitions::PortablePartitions;

/// The partitions that replicas have for a table.
#[derive(Debug)]
pub(super) struct Replicated {
    partitions: PortablePartitions,
    /// False for a table from before cluster version 24, when the log omitted partitions. A replica has them only from a dump.
    is_certain: bool,
    /// The partitions that remain after the purge of dropped ones.
    after_purge: Option<PortablePartitions>,
}

impl Replicated {
    /// `None` if replicas have none.
    pub fn of(table: &Table, has_foreign_keys: bool) -> Option<Replicated> {
        let declared =
            PortablePartitions::new(table, table.partitioning.as_deref().filter(|_| !has_foreign_keys)?)?;
        let is_certain = table.coverage.is_some();
        // The purge is logged as deletions, whose rows must still be there and fit the partitions.
        Some(match table.purge.as_ref().and_then(|purge| purge.former_partitioning.as_ref()) {
            Some(former) => Replicated {
                partitions: PortablePartitions::new(table, former)?,
                is_certain,
                after_purge: Some(declared),
            },
            None => Replicated { partitions: declared, is_certain, after_purge: None },
        })
    }
}

/// Whether replicas have partitions for a table.
pub fn is_partitioned(table: &Table, has_foreign_keys: bool) -> bool {
    Replicated::of(table, has_foreign_keys).is_some()
}

/// The clauses of ALTER TABLE that precede the other changes of a table, and the one that follows them. `keeps_layout` is whether
/// its columns and keys stay as they are.
pub(super) fn clauses(
    old: Option<Replicated>,
    new: Option<Replicated>,
    keeps_layout: bool,
) -> (Vec<String>, Option<String>) {
    match (old, new) {
        (_, Some(new)) if !new.is_certain => (Vec::new(), None),
        (None, new) => (Vec::new(), new.map(|new| new.partitions.definition())),
        (Some(old), Some(new)) if old.partitions == new.partitions => {
            (Vec::new(), (!old.is_certain).then(|| new.partitions.definition()))
        }
        (Some(old), Some(new)) if old.is_certain && keeps_layout => {
            let is_purged = old.after_purge.as_ref() == Some(&new.partitions);
            (Vec::new(), Some(old.partitions.change_to(&new.partitions, is_purged)))
        }
        (Some(old), new) => {
            // REMOVE PARTITIONING fails for a table without partitions.
            let first = (!old.is_certain).then(|| old.partitions.trivial_definition());
            (
                first.into_iter().chain(["REMOVE PARTITIONING".into()]).collect(),
                new.map(|new| new.partitions.definition()),
            )
        }
    }
}
