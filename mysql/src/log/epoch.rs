//! Turns the net changes of an epoch into one transaction.

use std::rc::Rc;

use twofold_binlog::write::{RowsKind, TableEncoder};
use twofold_client::handle::Handle;
use twofold_proto::{
    catalog_delta::TableEntry,
    error::ErrorCode,
    ids::{Epoch, TableId},
    large::{Reference, parts_table},
    row::RowRef,
    schema::{ColumnType, Schema},
    value::{Value, ValueRef},
};
use twofold_stream::{feed, rows};

use super::{
    changes::{Body, Changes, Net, net},
    writer::Output,
};
use crate::{Error, Result};

/// A rows event takes no further row once it has this size.
const EVENT_BYTES: usize = 64 << 10;

/// A table whose rows are logged.
pub(super) struct Logged {
    schema: Schema,
    parts: Option<TableId>,
    encoder: TableEncoder,
}

impl Logged {
    pub fn new(entry: &TableEntry) -> Result<Logged> {
        Ok(Logged {
            schema: rows::schema(entry.table.clone())?,
            parts: entry.parts,
            encoder: TableEncoder::new(&entry.table),
        })
    }
}

pub(super) struct Transaction<'a> {
    pub handle: &'a Handle,
    pub epoch: Epoch,
    pub output: &'a mut Output,
    pub has_begun: bool,
}

impl Transaction<'_> {
    /// Writes nothing if the changes cancel out. `find` returns `None` for a table that has been dropped.
    pub async fn write(
        mut self,
        mut changes: Changes,
        mut find: impl FnMut(TableId) -> Result<Option<Rc<Logged>>>,
    ) -> Result<()> {
        let buckets = changes.finish()?;
        // Deletions come first, so that a unique value can move between rows. All of one bucket's other changes can follow them.
        let passes: &[&[RowsKind]] = match buckets {
            1 => &[&[RowsKind::Delete, RowsKind::Update, RowsKind::Insert]],
            _ => &[&[RowsKind::Delete], &[RowsKind::Update, RowsKind::Insert]],
        };
        for (kinds, at) in passes.iter().flat_map(|kinds| (0..buckets).map(move |at| (kinds, at))) {
            let bucket = changes.bucket(at)?;
            for of_table in net(&bucket)?.chunk_by(|a, b| a.table == b.table) {
                if let Some(table) = find(of_table[0].table)? {
                    self.write_table(&table, of_table, kinds, &changes).await?;
                }
            }
        }
        if self.has_begun {
            self.output.events.commit(self.epoch.0);
        }
        Ok(())
    }

    async fn write_table(
        &mut self,
        table: &Logged,
        nets: &[Net<'_>],
        kinds: &[RowsKind],
        changes: &Changes,
    ) -> Result<()> {
        let (mut before, mut after, mut images) = (Vec::new(), Vec::new(), Vec::new());
        let may_move = table.schema.has_unique();
        for &kind in kinds {
            for net in nets {
                let is_update = net.before.is_some() && net.after.is_some();
                let is_candidate = match kind {
                    RowsKind::Update => is_update,
                    _ if is_update => may_move,
                    RowsKind::Delete => net.before.is_some(),
                    RowsKind::Insert => net.after.is_some(),
                };
                if !is_candidate {
                    continue;
                }
                for (body, values) in [(net.before, &mut before), (net.after, &mut after)] {
                    self.read(table, net.key, body, changes, values).await?;
                }
                if is_update
                    && table.encoder.moves_unique_value(&before, &after) == (kind == RowsKind::Update)
                {
                    continue;
                }
                if kind != RowsKind::Insert {
                    table.encoder.put_row(&before, &mut images);
                }
                if kind != RowsKind::Delete {
                    table.encoder.put_row(&after, &mut images);
                }
                if images.len() >= EVENT_BYTES {
                    self.put(table, kind, &mut images).await?;
                }
            }
            self.put(table, kind, &mut images).await?;
        }
        Ok(())
    }

    async fn put(&mut self, table: &Logged, kind: RowsKind, images: &mut Vec<u8>) -> Result<()> {
        if images.is_empty() {
            return Ok(());
        }
        if !std::mem::replace(&mut self.has_begun, true) {
            let number = self.output.next_number().await?;
            self.output.events.begin(number);
        }
        self.output.events.rows(&table.encoder, kind, images);
        images.clear();
        self.output.store_if_full().await
    }

    /// Decodes a row into `values`.
    async fn read<'r>(
        &self,
        table: &'r Logged,
        key: &'r [u8],
        body: Option<Body<'r>>,
        changes: &Changes,
        values: &mut Vec<ValueRef<'r>>,
    ) -> Result<()> {
        values.clear();
        let Some((version, body)) = body else { return Ok(()) };
        let row = RowRef::new(&table.schema, version.into(), key, body)?;
        let Some(parts) = table.parts.filter(|_| row.has_references()) else {
            return Ok(row.visit(|_, value| values.push(value))?);
        };
        for (at, column) in (0..).zip(&table.schema.columns) {
            values.push(match row.references().find(|(of, _)| *of == at) {
                Some((_, reference)) => {
                    let bytes = Box::pin(self.large_value(parts, reference, changes)).await?;
                    match column.column_type {
                        ColumnType::Text { .. } => {
                            Value::Text(String::from_utf8_lossy(&bytes).into_owned().into())
                        }
                        _ => Value::Binary(bytes.into()),
                    }
                }
                None => row.get(at)?,
            });
        }
        Ok(())
    }

    /// A value that the epoch has written or deleted is among its changes. Any other is still stored, or was deleted later.
    async fn large_value(&self, parts: TableId, reference: Reference, changes: &Changes) -> Result<Vec<u8>> {
        let (schema, mut value) = (rows::schema(parts_table(parts))?, Vec::new());
        for key in (0..reference.parts()).map(|index| reference.read(&schema, index).key) {
            if let Some(body) = changes.part(parts, &key)? {
                let part = RowRef::new(&schema, 1, &key, &body)?.values()?.pop();
                value.extend_from_slice(part.as_ref().and_then(Value::as_bytes).unwrap_or_default());
            }
        }
        if value.len() == reference.length as usize {
            return Ok(value);
        }
        let found = match feed::large_value(self.handle, parts, reference, None).await? {
            None => feed::deleted_large_value(self.handle, parts, reference, self.epoch).await?,
            found => found,
        };
        let lost = Error::new("a table was dropped or rebuilt before a large value of it was logged");
        found.ok_or(Error { code: Some(ErrorCode::StreamGap), ..lost })
    }
}
