//! The ranges, locks and programs of ordered scans.

use twofold_proto::{
    catalog::schema::Schema,
    ids::{IndexId, PartitionId},
    operation::{
        BodyRef, Operation, Projection,
        aggregate::{Aggregate, Aggregates},
        filter::FilterBuilder,
        range_lock::LockedRange,
    },
    placement::KeyHash,
    row::index::EntryRange,
};

/// What a scan by index goes through.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Ranges {
    /// The index.
    pub index: IndexId,
    /// Ranges of it, none of which overlap, in its order.
    pub ranges: Vec<EntryRange>,
    /// The last row of the last range comes first.
    pub descending: bool,
    /// Only rows of this partition.
    pub partition: Option<PartitionId>,
}

/// The operations that lock what a scan goes through, and what may come among it, for a transaction that runs them before it scans. `ranges`: of
/// a scan by index.
pub fn locks(schema: &Schema, ranges: Option<&Ranges>) -> Vec<Operation> {
    let Some(ranges) = ranges else {
        let all = LockedRange { everywhere: true, of_index: None };
        return vec![Operation::lock_range(schema, KeyHash::of(schema.name.as_bytes()), &all)];
    };
    let lock = |range: &EntryRange| {
        let hash = ranges.partition.map_or_else(|| KeyHash::of(&range.from), KeyHash::in_partition);
        let of_index = Some((ranges.index, range.clone()));
        Operation::lock_range(schema, hash, &LockedRange { everywhere: ranges.partition.is_none(), of_index })
    };
    ranges.ranges.iter().map(lock).collect()
}

/// What a scan returns of the rows for which the filter holds: these columns. With aggregates, groups of rows that are the same in them
/// ([`twofold_proto::operation::aggregate`]): each step its own.
pub fn program(columns: &[u16], filter: &FilterBuilder, aggregates: Option<&[Aggregate]>) -> Vec<u8> {
    let list: Vec<u8> = columns.iter().flat_map(|index| index.to_le_bytes()).collect();
    let aggregates = aggregates.map(|aggregates| {
        let mut bytes = Vec::new();
        aggregates.iter().for_each(|aggregate| aggregate.encode(&mut bytes));
        bytes
    });
    let mut program = Vec::new();
    BodyRef {
        conditions: filter.filter(),
        before: Projection::Columns(&list),
        aggregates: aggregates.as_deref().map(Aggregates),
        ..BodyRef::default()
    }
    .encode(&mut program);
    program
}
