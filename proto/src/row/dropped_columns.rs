//! Columns that a table has dropped without rewriting its rows. See `docs/internals/schema-changes.md`.
//!
//! The definition has no trace of them but their places in older rows, so the remaining columns are renumbered. A request names
//! columns by number, and is therefore refused if its schema version precedes the [latest drop](Table::oldest_version).

use minicbor::{Decode, Encode};

use crate::catalog::{Column, Table};

/// The most columns that a table can drop before it has to be rebuilt.
pub(crate) const DROPPED_COLUMNS_MAX: usize = 256;

/// The place of a dropped column in the rows that still have it.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Encode, Decode)]
pub struct DroppedColumn {
    /// Its position among all columns that the table has ever had.
    #[n(0)]
    pub ordinal: u16,
    /// The bytes of a value; `None` if they vary.
    #[n(1)]
    pub width: Option<u8>,
    /// The first schema version that has it.
    #[n(2)]
    pub since: u32,
    /// The first later one that does not.
    #[n(3)]
    pub until: u32,
}

/// One of the columns that a table has ever had.
#[derive(Clone, Copy, Debug)]
pub(crate) enum StoredColumn<'t> {
    Present(&'t Column),
    Dropped(DroppedColumn),
}

impl StoredColumn<'_> {
    /// Whether the rows of this schema version have it.
    pub fn is_in(self, version: u32) -> bool {
        self.since() <= version && !matches!(self, StoredColumn::Dropped(column) if column.until <= version)
    }

    fn since(self) -> u32 {
        match self {
            StoredColumn::Present(column) => column.since,
            StoredColumn::Dropped(column) => column.since,
        }
    }
}

impl Table {
    /// Its columns in the order of their values in rows, including the dropped ones.
    pub(crate) fn stored_columns(&self) -> impl Iterator<Item = StoredColumn<'_>> {
        let (mut present, mut dropped) = (self.columns.iter(), self.dropped_columns.iter().peekable());
        (0..).map_while(move |ordinal| match dropped.next_if(|column| column.ordinal == ordinal) {
            Some(&column) => Some(StoredColumn::Dropped(column)),
            None => present.next().map(StoredColumn::Present),
        })
    }

    /// The [ordinal](DroppedColumn::ordinal) of each column.
    fn ordinals(&self) -> Vec<u16> {
        let all = (0..).zip(self.stored_columns());
        all.filter_map(|(ordinal, column)| matches!(column, StoredColumn::Present(_)).then_some(ordinal))
            .collect()
    }

    /// The oldest schema version whose columns have their present numbers.
    pub fn oldest_version(&self) -> u32 {
        self.dropped_columns.iter().map(|column| column.until).max().unwrap_or(1)
    }

    /// The position of each column in another definition of the same table, if that has the column.
    pub fn positions_in(&self, other: &Table) -> Vec<Option<u16>> {
        let others = other.ordinals();
        self.ordinals().iter().map(|ordinal| others.binary_search(ordinal).ok().map(|at| at as u16)).collect()
    }

    /// The positions of the columns that a later definition lacks.
    pub fn columns_dropped_by(&self, later: &Table) -> Vec<u16> {
        (0..).zip(self.positions_in(later)).filter_map(|(at, kept)| kept.is_none().then_some(at)).collect()
    }

    /// Its next version, without the columns at these ascending positions. Without any, it stays as it is.
    ///
    /// Returns `None` if something refers to such a column by its number, or the table has dropped too many.
    pub fn without_columns(&self, positions: &[u16]) -> Option<Table> {
        let mut table = self.clone();
        if positions.is_empty() {
            return Some(table);
        }
        let (mut dropped, ordinals) = (self.dropped_columns.clone(), self.ordinals());
        if dropped.len() + positions.len() > DROPPED_COLUMNS_MAX
            || self.newest_version() > self.version
            || self.purge.is_some()
        {
            return None;
        }
        table.version += 1;
        for at in positions.iter().rev().map(|&at| usize::from(at)) {
            let (ordinal, Column { column_type, since, .. }) = (*ordinals.get(at)?, table.columns.remove(at));
            let width = column_type.width().map(|width| width as u8);
            dropped.push(DroppedColumn { ordinal, width, since, until: table.version });
        }
        dropped.sort_unstable_by_key(|column| column.ordinal);
        table.dropped_columns = dropped;
        let keys = table.indexes.iter_mut().map(|index| &mut index.columns);
        for column in keys.chain([&mut table.primary_key, &mut table.distribution_key]).flatten() {
            *column -= positions.binary_search(column).err()? as u16;
        }
        Some(table)
    }

    /// Whether its dropped columns can be laid out among the others.
    pub(crate) fn has_valid_drops(&self) -> bool {
        let dropped = &self.dropped_columns;
        let is_valid = |column: &DroppedColumn| {
            (1..column.until).contains(&column.since)
                && column.until <= self.version
                && matches!(column.width, None | Some(1 | 2 | 4 | 8))
        };
        dropped.len() <= DROPPED_COLUMNS_MAX
            && dropped.iter().all(is_valid)
            && self.stored_columns().count() == self.columns.len() + dropped.len()
            && self.stored_columns().map(StoredColumn::since).is_sorted()
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::{
        catalog::{
            Index,
            schema::{ColumnType, Schema},
        },
        row::{Accessor, RowEditor, RowRef, check_row, encode_row, large::Reference, value::Value},
    };

    const TEXT: ColumnType = ColumnType::Text { max_chars: 5000 };

    fn table() -> Table {
        let types = [TEXT, ColumnType::I64, ColumnType::I32, TEXT, ColumnType::F64, TEXT];
        let columns = (0..).zip(types).map(|(at, kind)| match Column::new(format!("c{at}"), kind) {
            key if at == 2 => key,
            other => Column { nullable: true, ..other },
        });
        Table::new("t", columns.collect(), vec![2])
    }

    /// A value that tells its column, and is NULL if the column's bit of `nulls` is set.
    fn value_of(column: &Column, nulls: u32) -> Value {
        let number: u32 = column.name[1..].parse().unwrap();
        match column.column_type {
            _ if column.nullable && nulls >> (number % 32) & 1 == 1 => Value::Null,
            TEXT => format!("<{}>", column.name).into(),
            ColumnType::F64 => Value::Float(number.into()),
            _ => Value::Int(0x5e5e_5e00 + i64::from(number)),
        }
    }

    proptest! {
        #[test]
        fn rows_of_every_version_have_the_remaining_values(
            steps in prop::collection::vec((any::<bool>(), 0..8u16), 1..12),
            nulls in any::<u32>(),
        ) {
            let (mut table, mut rows) = (table(), Vec::new());
            for (number, (adds, at)) in (6..).zip(steps) {
                let values: Vec<Value> = table.columns.iter().map(|column| value_of(column, nulls)).collect();
                rows.push((table.version, encode_row(&Schema::new(table.clone()).unwrap(), &values).unwrap()));
                if adds {
                    table.version += 1;
                    let column = Column::new(format!("c{number}"), [TEXT, ColumnType::I32][usize::from(at % 2)]);
                    table.columns.push(Column { since: table.version, nullable: true, ..column });
                } else {
                    table = table.without_columns(&[at]).unwrap_or(table);
                }
            }
            let schema = Schema::new(table.clone()).unwrap();
            for (version, (key, body)) in rows {
                let value = |column: &Column| if column.since > version { Value::Null } else { value_of(column, nulls) };
                let expected: Vec<Value> = schema.columns.iter().map(value).collect();
                let row = check_row(&schema, version, &key, &body).unwrap();
                prop_assert_eq!(row.check_readable(), Ok(()));
                prop_assert_eq!(&row.values().unwrap(), &expected);
                prop_assert_eq!(&row.iter().map(Result::unwrap).collect::<Vec<_>>(), &expected);
                for (at, value) in (0..).zip(&expected) {
                    prop_assert_eq!(&row.get(at).unwrap(), value);
                    let integer = Accessor::new(&schema, at).integer(&row);
                    prop_assert!(integer.is_none_or(|integer| Value::Int(integer) == *value));
                }

                let (mut edited, mut erased) = (Vec::new(), Vec::new());
                prop_assert!(RowEditor::new(&row, &mut edited).unwrap().row().has_values_of(&row).unwrap());
                prop_assert_eq!(&edited, &encode_row(&schema, &expected).unwrap().1);
                row.put_without_dropped(&mut erased).unwrap();
                prop_assert_eq!(&check_row(&schema, version, &key, &erased).unwrap().values().unwrap(), &expected);
                let marks = |body: &[u8]| body.windows(3).filter(|part| matches!(part, [b'<', b'c', _] | [0x5e, 0x5e, 0x5e])).count();
                prop_assert_eq!(marks(&erased), marks(&edited));
            }
        }
    }

    #[test]
    fn references_survive_in_a_row_with_dropped_values() {
        let old = Schema::new(table()).unwrap();
        let values: Vec<Value> = old.columns.iter().map(|column| value_of(column, 0)).collect();
        let (key, body) = encode_row(&old, &values).unwrap();
        let schema = Schema::new(old.without_columns(&[0, 5]).unwrap()).unwrap();
        let reference = Reference { session: 1, number: 2, length: 3 };
        let body = RowRef::new(&schema, 1, &key, &body).unwrap().with_references(&[(2, reference)]).unwrap();
        let mut erased = Vec::new();
        check_row(&schema, 1, &key, &body).unwrap().put_without_dropped(&mut erased).unwrap();
        let row = check_row(&schema, 1, &key, &erased).unwrap();
        assert_eq!(row.references().collect::<Vec<_>>(), [(2, reference)]);
    }

    #[test]
    fn keys_are_renumbered_and_keep_their_columns() {
        let old = Table { indexes: vec![Index::new("i", vec![4, 1])], ..table() };
        for used in [1, 2, 4, 6] {
            assert_eq!(old.without_columns(&[used]), None);
        }
        let new = old.without_columns(&[0, 3]).unwrap();
        assert_eq!((&new.primary_key[..], &new.indexes[0].columns[..]), (&[1][..], &[2, 0][..]));
        assert_eq!((new.version, new.oldest_version(), old.columns_dropped_by(&new)), (2, 2, vec![0, 3]));
        let newest = new.without_columns(&[3]).unwrap();
        assert_eq!(newest.positions_in(&old), [Some(1), Some(2), Some(4)]);
        assert!(Table { version: 2, ..newest }.check().is_err());
    }
}
