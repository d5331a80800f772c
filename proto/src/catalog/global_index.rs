//! Global indexes, which find the rows with given values without a request to every worker. See `docs/internals/indexes.md`.
//!
//! A global index is an ordered index with an *entry table*, which has the ID of the index. An entry consists of a digest of the
//! indexed values, which places it, and the primary key of its row. Entries are maintained like those of a
//! [unique index](crate::catalog::unique).

use crate::{
    catalog::{
        Column, Index, Table,
        schema::{ColumnType, Schema},
        unique,
    },
    ids::TableId,
    limits::KEY_BYTES_MAX,
    placement::KeyHash,
    row::{
        RowRef,
        index::{EntryRange, NULL, encode_column, successor},
        key::{encode_value, hash_distribution_key, split_value},
        value::ValueRef,
    },
    wire::Malformed,
};

/// The name of the index method in SQL.
pub const METHOD: &str = "GLOBAL";
/// The longest encoded primary key of a row that has an entry.
pub const ROW_KEY_BYTES_MAX: usize = KEY_BYTES_MAX - 32;
const DIGEST_BYTES: usize = 8;

impl Index {
    /// The stored form of the entry table of a unique or global index.
    pub fn entry_table(&self) -> Option<Table> {
        if self.is_global() { Some(entry_table(self)) } else { unique::entries_table(self) }
    }
}

/// The entry table of a global index. Its only index orders its primary key, and has the same ID.
pub fn entry_table(index: &Index) -> Table {
    let binary = |name, bytes: usize| Column::new(name, ColumnType::Binary { max_bytes: bytes as u32 });
    Table {
        id: TableId(index.id.0),
        distribution_key: vec![0],
        indexes: vec![Index { id: index.id, ..Index::new("entries", Vec::new()) }],
        ..Table::new(
            format!("entries of global index number {}", index.id),
            vec![binary("digest", DIGEST_BYTES), binary("row", ROW_KEY_BYTES_MAX)],
            vec![0, 1],
        )
    }
}

/// Whether an index could be global. Equal values must have equal entries, which a [truncated](crate::row::index::truncation) index does not ensure.
pub fn is_possible(table: &Table, index: &Index) -> bool {
    !index.is_unique() && !index.columns.is_empty() && table.truncation(index).is_none()
}

fn digest(values: &[u8]) -> [u8; DIGEST_BYTES] {
    KeyHash::of(values).index_seed().to_be_bytes()
}

/// Replaces `out` by the digest in a row's entry. Returns false if the row has no entry, because one of the values is NULL.
///
/// # Errors
/// If the row is malformed.
pub fn encode_digest(
    schema: &Schema,
    index: &Index,
    row: &RowRef<'_>,
    out: &mut Vec<u8>,
) -> Result<bool, Malformed> {
    out.clear();
    for &at in &index.columns {
        match row.get(at)? {
            ValueRef::Null => return Ok(false),
            value => encode_column(schema.column(at), &value, out),
        }
    }
    let digest = digest(out);
    digest[..].clone_into(out);
    Ok(true)
}

/// A range of an ordered index in which each indexed column has one value other than NULL. It may also bound the primary key.
#[derive(Clone, Copy, Debug)]
pub struct Equality<'r> {
    /// The encoded values, with which all entries of the range begin.
    pub values: &'r [u8],
    /// The bounds of the primary key.
    from: &'r [u8],
    to: Option<&'r [u8]>,
}

impl<'r> Equality<'r> {
    /// Recognizes such a range of an index that [could be global](is_possible).
    pub fn of(schema: &Schema, index: &Index, range: &'r EntryRange) -> Option<Equality<'r>> {
        let mut from = &range.from[..];
        for column in index.columns.iter().map(|&at| schema.column(at)) {
            if column.nullable {
                from = from.split_first().filter(|(mark, _)| **mark != NULL)?.1;
            }
            from = split_value(column, from).ok()?.1;
        }
        let values = &range.from[..range.from.len() - from.len()];
        let to = range.to.as_ref().and_then(|to| to.strip_prefix(values));
        (to.is_some() || range.to == successor(values)).then_some(Equality { values, from, to })
    }

    /// The range of the entry table that names its rows, and the hash that places it. Other values can have the same digest, so the
    /// rows must be tested again.
    pub fn entries(&self, entry_table: &Schema) -> Option<(EntryRange, KeyHash)> {
        let (digest, mut start) = (digest(self.values), Vec::new());
        let digest = ValueRef::from(&digest[..]);
        encode_value(entry_table.column(0u16), &digest, false, &mut start);
        let to = self.to.map(|to| [&start, to].concat()).or_else(|| successor(&start));
        start.extend(self.from);
        Some((EntryRange { from: start, to }, hash_distribution_key(entry_table, &[digest]).ok()?))
    }
}

#[cfg(test)]
mod tests {
    use std::ops::Bound::{self, Excluded, Included, Unbounded};

    use super::*;
    use crate::{
        catalog::IndexMethod,
        row::{encode_row, index::encode_entry, key::distribution_hash},
    };

    fn schema() -> Schema {
        let text = Column::new("a", ColumnType::Text { max_chars: 9 }).nullable();
        let columns = vec![Column::new("k", ColumnType::U8), text, Column::new("b", ColumnType::U8)];
        let mut table = Table::new("t", columns, vec![0]);
        table.indexes.push(Index { method: IndexMethod::Global, ..Index::new("g", vec![1, 2]) });
        Schema::new(table).unwrap()
    }

    fn range(equal: &[ValueRef<'_>], lower: Bound<u64>, upper: Bound<u64>) -> EntryRange {
        let (schema, lower, upper) = (schema(), lower.map(ValueRef::UInt), upper.map(ValueRef::UInt));
        EntryRange::new(&schema, &schema.indexes[0], equal, lower.as_ref(), upper.as_ref()).unwrap()
    }

    #[test]
    fn the_entries_of_a_range_are_those_of_its_rows() {
        let schema = schema();
        let index = &schema.indexes[0];
        let entries = Schema::new(schema.indexes[0].entry_table().unwrap()).unwrap();
        let values = [("", 0), ("x", 7), ("x", 255), ("x\0", 7)].map(|(a, b)| [a.into(), ValueRef::UInt(b)]);
        let bounds = [(Unbounded, Unbounded), (Excluded(0), Included(255)), (Included(5), Excluded(6))];
        for (wanted, (lower, upper)) in values.iter().flat_map(|values| bounds.map(|bounds| (values, bounds)))
        {
            let range = range(wanted, lower, upper);
            let (of_entries, hash) = Equality::of(&schema, index, &range).unwrap().entries(&entries).unwrap();
            for (k, [a, b]) in
                [0, 5, 6, 255].into_iter().flat_map(|k| values.clone().map(|values| (k, values)))
            {
                let (key, body) = encode_row(&schema, &[ValueRef::UInt(k), a, b]).unwrap();
                let row = RowRef::new(&schema, 1, &key, &body).unwrap();
                let (mut local, mut digest) = (Vec::new(), Vec::new());
                encode_entry(&schema, index, &row, &mut local).unwrap();
                assert!(encode_digest(&schema, index, &row, &mut digest).unwrap());
                let (entry, _) = encode_row(&entries, &[digest.into(), key.clone().into()]).unwrap();
                assert_eq!(of_entries.contains(&entry), range.contains(&local));
                assert!(!range.contains(&local) || distribution_hash(&entries, &entry) == Ok(hash));
            }
        }
    }

    #[test]
    fn other_ranges_are_no_equality() {
        let schema = schema();
        for range in [
            EntryRange::default(),
            range(&["x".into()], Unbounded, Unbounded),
            range(&["x".into()], Included(1), Included(2)),
            range(&["x".into()], Included(1), Unbounded),
            range(&[ValueRef::Null, ValueRef::UInt(1)], Unbounded, Unbounded),
        ] {
            assert!(Equality::of(&schema, &schema.indexes[0], &range).is_none(), "{range:?}");
        }
    }
}
