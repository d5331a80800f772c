//! The items of a query scan: its keys, its ranges, or a single item for a whole table.

use twofold_proto::{
    catalog::schema::Schema,
    error::{Error, ErrorCode},
    ids::{IndexId, PartitionId},
    limits::KEY_BYTES_MAX,
    message::{ALL_TAGS, StepRange, StepSource},
    placement::KeyHash,
    row::{index::EntryRange, key::distribution_hash},
};

use super::QuerySource;

/// Bytes of keys or ranges after which a request takes no more.
const WINDOW_BYTES: usize = 128 << 10;

#[derive(Debug)]
pub(super) enum Items {
    /// The first pass of a sample of about so many rows.
    Count {
        sample: u32,
    },
    /// The rows with a tag below the limit. `counted` marks the second pass of a sample.
    Fragments {
        tags: u64,
        counted: bool,
    },
    Keys(Vec<(PartitionId, KeyHash, Vec<u8>)>),
    Ranges(IndexId, Vec<(EntryRange, Option<PartitionId>)>),
}

impl Items {
    pub fn new(
        schema: &Schema,
        source: QuerySource,
        partitions: u16,
        is_limited: bool,
    ) -> Result<Items, Error> {
        let invalid = |text| Error::new(ErrorCode::Malformed, text);
        Ok(match source {
            // Row files are written in hash order. A query with LIMIT is expected to return low keys, as in a memory table.
            QuerySource::Table if schema.is_on_disk() && !is_limited => {
                Items::Fragments { tags: ALL_TAGS, counted: false }
            }
            QuerySource::Table => {
                // Rows are usually inserted in key order, so that order also walks memory forwards.
                let by_key =
                    schema.indexes.iter().find(|index| index.columns.is_empty() && index.is_public());
                match by_key {
                    Some(index) => Items::Ranges(index.id, vec![(EntryRange::default(), None)]),
                    None => Items::Fragments { tags: ALL_TAGS, counted: false },
                }
            }
            QuerySource::Sample { rows } => Items::Count { sample: rows },
            QuerySource::Keys(keys) => {
                let place = |key: Vec<u8>| {
                    if key.len() > KEY_BYTES_MAX {
                        return Err(invalid("a key exceeds the maximum length of a primary key"));
                    }
                    let hash = distribution_hash(schema, &key)?;
                    Ok((hash.partition(partitions), hash, key))
                };
                Items::Keys(keys.into_iter().map(place).collect::<Result<_, _>>()?)
            }
            QuerySource::Ranges { index, ranges } => {
                if !ranges.iter().all(|(range, _)| range.fits()) {
                    return Err(invalid("the range bounds exceed the maximum length of an index entry"));
                }
                if ranges.iter().any(|(_, partition)| partition.is_some_and(|id| id.0 >= partitions)) {
                    return Err(invalid("a range names a partition that the cluster does not have"));
                }
                Items::Ranges(index, ranges)
            }
        })
    }

    pub fn len(&self) -> usize {
        match self {
            Items::Count { .. } | Items::Fragments { .. } => 1,
            Items::Keys(keys) => keys.len(),
            Items::Ranges(_, ranges) => ranges.len(),
        }
    }

    pub fn index(&self) -> Option<IndexId> {
        match self {
            Items::Ranges(index, _) => Some(*index),
            _ => None,
        }
    }

    /// The only partition in which an item can have rows, if there is one.
    pub fn partition(&self, item: usize) -> Option<PartitionId> {
        match self {
            Items::Count { .. } | Items::Fragments { .. } => None,
            Items::Keys(keys) => Some(keys[item].0),
            Items::Ranges(_, ranges) => ranges[item].1,
        }
    }

    /// As many of these items as fit a request, and at least one.
    pub fn window(&self, items: impl Iterator<Item = usize>) -> StepSource<'_> {
        let mut used = 0;
        let mut fits = |bytes: usize| {
            used += bytes;
            used - bytes < WINDOW_BYTES
        };
        match self {
            Items::Count { .. } => StepSource::Count,
            Items::Fragments { tags, .. } => StepSource::Fragments(*tags),
            Items::Keys(keys) => {
                let keys = items.map(|item| (keys[item].1, &keys[item].2[..]));
                StepSource::Keys(keys.take_while(|(_, key)| fits(key.len())).collect())
            }
            Items::Ranges(_, ranges) => {
                let ranges = items.map(|item| &ranges[item]).map(|(range, partition)| StepRange {
                    from: &range.from,
                    to: range.to.as_deref(),
                    partition: *partition,
                });
                let length = |range: &StepRange<'_>| range.from.len() + range.to.map_or(0, <[u8]>::len);
                StepSource::Ranges(ranges.take_while(|range| fits(length(range))).collect())
            }
        }
    }
}

#[cfg(test)]
mod tests {

    use twofold_proto::catalog::{
        Column, Index, Table,
        schema::{ColumnType, IndexState},
    };

    use super::*;

    #[test]
    fn a_whole_disk_table_is_scanned_in_the_order_of_its_files() {
        let indexes =
            vec![Index { id: IndexId(2), state: IndexState::Public, ..Index::new("PRIMARY", vec![]) }];
        let table = Table { indexes, ..Table::new("t", vec![Column::new("id", ColumnType::U64)], vec![0]) };
        let index = |table, is_limited| {
            Items::new(&Schema::new(table).unwrap(), QuerySource::Table, 4, is_limited).unwrap().index()
        };
        assert_eq!(index(table.clone(), false), Some(IndexId(2)));
        assert_eq!(index(table.clone().on_disk(), true), Some(IndexId(2)));
        assert_eq!(index(table.on_disk(), false), None);
    }
}
