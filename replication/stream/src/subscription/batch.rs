//! Row changes, whose values are decoded in place.

use std::{ops::Range, sync::Arc};

use twofold_proto::{
    catalog::schema::ColumnType,
    error::{Error, ErrorCode},
    ids::{Epoch, TableId},
    message::Image,
    operation::change::{RowChange, row_changes},
    row::{
        RowRef,
        large::{IN_PARTS, Reference},
        value::{Value, ValueRef},
    },
    time::ClusterTime,
    wire::{Malformed, Reader},
};

use super::schema::{StreamTable, Tables};
use crate::{Host, feed::large_value};

/// Copied rows, or some changes of one epoch. The changes of a key are in commit order.
#[derive(Clone, Debug)]
pub struct RowBatch {
    /// The epoch of the commits and a time by which it was complete; `None` for copied rows.
    pub committed: Option<(Epoch, ClusterTime)>,
    tables: Arc<Tables>,
    bytes: Arc<Vec<u8>>,
    range: Range<usize>,
    /// The available large values of the last row, by column. No other row has any.
    large: Vec<(u16, Vec<u8>)>,
}

/// The kind of a row change.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum RowKind {
    /// The row existed when its table joined the subscription.
    Copy,
    /// The row was inserted or updated.
    Write,
    /// The row was deleted.
    Delete,
}

/// The content of a column.
#[derive(Clone, PartialEq, Debug)]
pub enum Field<'a> {
    /// Its stored value.
    Value(ValueRef<'a>),
    /// A large value that is no longer stored. A later change replaces or removes the row.
    Unavailable,
}

/// A row's new state, or its deletion.
#[derive(Clone, Copy, Debug)]
pub struct ChangedRow<'a> {
    /// The kind of change.
    pub kind: RowKind,
    /// The row's table.
    pub table: &'a StreamTable,
    change: RowChange<'a>,
    row: Option<RowRef<'a>>,
    large: &'a [(u16, Vec<u8>)],
}

impl RowBatch {
    pub(super) fn new(
        tables: &Arc<Tables>,
        committed: Option<(Epoch, ClusterTime)>,
        bytes: Vec<u8>,
    ) -> RowBatch {
        RowBatch {
            committed,
            tables: tables.clone(),
            range: 0..bytes.len(),
            bytes: Arc::new(bytes),
            large: Vec::new(),
        }
    }

    /// Its rows. An item is an error only if the stream is damaged.
    pub fn rows(&self) -> impl Iterator<Item = Result<ChangedRow<'_>, Error>> + Send {
        let changes = row_changes(&self.bytes[self.range.clone()]).flat_map(|change| {
            change.as_ref().ok().and_then(respelled_key).map(Ok).into_iter().chain([change])
        });
        let rows = changes.map(|change| self.decode(change?));
        // Deletions in a copy are the tombstones of active-active tables.
        rows.filter(|row| self.committed.is_some() || !matches!(row, Ok(ChangedRow { row: None, .. })))
    }

    fn decode<'a>(&'a self, change: RowChange<'a>) -> Result<ChangedRow<'a>, Error> {
        let table = self.tables.get(&change.image.table).ok_or(Malformed("row change: unknown table"))?;
        let row = change.row(&table.schema)?;
        let kind = match (row, self.committed) {
            (None, _) => RowKind::Delete,
            (Some(_), None) => RowKind::Copy,
            (Some(_), Some(_)) => RowKind::Write,
        };
        Ok(ChangedRow { kind, table, change, row, large: &self.large })
    }

    /// Reads the large values of the first row that has any. Splits off and returns the rows after it, which bounds memory.
    pub(super) async fn resolve(&mut self, host: &impl Host) -> Result<Option<RowBatch>, Error> {
        let Some(LargeRow { end, parts, references }) = self.first_large_row()? else { return Ok(None) };
        let rest = (end < self.range.end).then(|| RowBatch { range: end..self.range.end, ..self.clone() });
        self.range.end = end;
        for (column, reference) in references {
            if let Some(value) = large_value(host, parts, reference, self.committed.unzip().0).await? {
                self.large.push((column, value));
            }
        }
        Ok(rest)
    }

    fn first_large_row(&self) -> Result<Option<LargeRow>, Error> {
        if self.tables.values().all(|table| table.parts.is_none()) {
            return Ok(None);
        }
        let mut reader = Reader::new(&self.bytes[self.range.clone()], "row change");
        while !reader.is_empty() {
            let changed = self.decode(RowChange::parse(&mut reader)?)?;
            if let Some((parts, row)) = changed.table.parts.zip(changed.row)
                && row.has_references()
            {
                let end = self.range.end - reader.rest().len();
                return Ok(Some(LargeRow { end, parts, references: row.references().collect() }));
            }
        }
        Ok(None)
    }
}

/// The deletion of a key's former spelling, if this write replaces it by one that is equal under the collation.
fn respelled_key<'a>(change: &RowChange<'a>) -> Option<RowChange<'a>> {
    let is_respelled = change.image.row.is_some() && !change.notes.key_values.is_empty();
    is_respelled.then_some(RowChange { image: Image { row: None, ..change.image }, ..*change })
}

struct LargeRow {
    /// The offset after the row.
    end: usize,
    parts: TableId,
    references: Vec<(u16, Reference)>,
}

impl<'a> ChangedRow<'a> {
    /// The values of [`StreamTable::key_columns`], as they were written.
    ///
    /// # Errors
    /// If the stream is damaged.
    pub fn key(&self) -> Result<Vec<Value>, Error> {
        Ok(self.change.key_values(&self.table.schema)?)
    }

    /// When the row expires, if it does.
    pub fn expires_at(&self) -> Option<ClusterTime> {
        self.change.image.row.map(|(expiry, _)| expiry).filter(|expiry| expiry.0 != 0)
    }

    /// The content of [`StreamTable::columns`]; nothing for a deletion.
    pub fn fields(&self) -> impl ExactSizeIterator<Item = Result<Field<'a>, Error>> {
        let columns = if self.row.is_some() { &self.table.delivered[..] } else { &[] };
        columns.iter().map(|&column| self.field(column))
    }

    /// The content of the column with this name.
    ///
    /// # Errors
    /// `BadColumn` if there is no such column, and `NoSuchRow` for a deletion.
    pub fn get(&self, name: &str) -> Result<Field<'a>, Error> {
        let missing = || {
            Error::new(ErrorCode::BadColumn, format!("table `{}` has no column `{name}`", self.table.name()))
        };
        self.field(self.table.schema.column_index(name).ok_or_else(missing)?)
    }

    fn field(&self, column: u16) -> Result<Field<'a>, Error> {
        let row = self
            .row
            .as_ref()
            .ok_or_else(|| Error::new(ErrorCode::NoSuchRow, "a deleted row has only a key"))?;
        match row.get(column) {
            Err(error) if error == IN_PARTS && self.table.parts.is_some() => {}
            value => return Ok(Field::Value(value?)),
        }
        let Some((_, bytes)) = self.large.iter().find(|(at, _)| *at == column) else {
            return Ok(Field::Unavailable);
        };
        Ok(Field::Value(match self.table.schema.columns[usize::from(column)].column_type {
            ColumnType::Text { .. } => {
                str::from_utf8(bytes).map_err(|_| Malformed("large value: text is not UTF-8"))?.into()
            }
            _ => ValueRef::Binary(bytes.into()),
        }))
    }
}
