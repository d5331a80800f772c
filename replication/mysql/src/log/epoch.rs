//! Turns the net changes of an epoch into one transaction.

use std::{
    cell::{Cell, RefCell},
    rc::Rc,
};

use twofold_binlog::write::{Audience, RowsKind, TableEncoder, partitions::is_partitioned};
use twofold_client_driver::handle::Handle;
use twofold_expr::time_zone::TimeZone;
use twofold_proto::{
    catalog::{
        CatalogTable,
        constraint::split_name,
        schema::{ColumnType, Schema},
        way_back::WayBack,
    },
    ids::{Epoch, TableId},
    row::{
        RowRef,
        large::{Reference, parts_table},
        value::{Value, ValueRef},
    },
};
use twofold_sql_bind::WriterZones;
use twofold_stream::{feed, rows};

use super::{
    changes::{Body, Changes, Net, net},
    writer::Output,
};
use crate::Result;

/// A rows event takes no further row once it has this size.
const EVENT_BYTES: usize = 64 << 10;

/// A table whose rows are logged.
pub(super) struct Logged {
    pub schema: Schema,
    parts: Option<TableId>,
    /// There are two if its old server needs another form of its rows.
    encoders: Vec<(Audience, TableEncoder)>,
    zones: Option<RefCell<WriterZones>>,
    /// Its AUTO_INCREMENT column.
    pub id_column: Option<u16>,
    /// The counter that replicas have, as far as the events since its last change show.
    pub next_id: Cell<Option<u64>>,
}

impl Logged {
    pub fn new(
        entry: &CatalogTable,
        has_foreign_keys: bool,
        way_back: Option<&WayBack>,
        has_normal_json: bool,
    ) -> Result<Logged> {
        let (table, schema) = (&entry.table, rows::schema(entry.table.clone())?);
        let ordinary = if is_partitioned(table, has_foreign_keys) {
            TableEncoder::partitioned(table)
        } else {
            TableEncoder::new(table)
        };
        let own = way_back.and_then(|old| match old.is_mariadb {
            true => TableEncoder::for_mariadb(table, has_normal_json),
            false => ordinary.for_mysql(table),
        });
        let encoders = match own {
            Some(own) => vec![(Audience::Others, ordinary), (Audience::WayBack, own)],
            None => vec![(Audience::All, ordinary)],
        };
        Ok(Logged {
            id_column: table.auto_increment_column(),
            zones: WriterZones::of(&schema).map(RefCell::new),
            schema,
            parts: entry.parts,
            encoders,
            next_id: Cell::new(None),
        })
    }

    fn note_insertion(&self, row: &[ValueRef<'_>]) {
        let id = self.id_column.and_then(|at| u64::try_from(row[usize::from(at)].as_integer()?).ok());
        self.next_id.set(self.next_id.get().max(id.map(|id| id.saturating_add(1))));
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
        let (mut before, mut after, mut images) =
            (Vec::new(), Vec::new(), vec![Vec::new(); table.encoders.len()]);
        let (may_move, encoder, mut obstacle) = (table.schema.has_unique(), &table.encoders[0].1, None);
        let mut zone = TimeZone::default();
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
                if !(self.read(table, net.key, net.before, changes, &mut before).await?
                    && self.read(table, net.key, net.after, changes, &mut after).await?)
                {
                    obstacle = Some(format!(
                        "table `{}` was dropped or rebuilt before a large value of it was logged; seed the replica again",
                        table.schema.name
                    ));
                    continue;
                }
                if is_update && encoder.moves_unique_value(&before, &after) == (kind == RowsKind::Update) {
                    continue;
                }
                let rows = [
                    (kind != RowsKind::Insert).then_some(&before),
                    (kind != RowsKind::Delete).then_some(&after),
                ];
                if let Some(found) = rows.iter().flatten().find_map(|row| encoder.obstacle(row)) {
                    obstacle = Some(found);
                    continue;
                }
                let own_zone = table
                    .zones
                    .as_ref()
                    .zip(rows[1].or(rows[0]))
                    .map(|(zones, row)| zones.borrow_mut().zone_of(row));
                if let Some(own_zone) = own_zone.filter(|own| *own != zone) {
                    self.put(table, kind, &mut images).await?;
                    self.begin().await?;
                    zone = own_zone;
                    self.output.events.set_time_zone(zone.to_string());
                }
                for ((_, encoder), images) in table.encoders.iter().zip(&mut images) {
                    rows[0].into_iter().for_each(|row| encoder.put_old_row(row, images));
                    rows[1].into_iter().for_each(|row| encoder.put_row(row, images));
                }
                if kind == RowsKind::Insert {
                    table.note_insertion(&after);
                }
                if images[0].len() >= EVENT_BYTES {
                    self.put(table, kind, &mut images).await?;
                }
            }
            self.put(table, kind, &mut images).await?;
        }
        if !zone.is_utc() {
            self.output.events.set_time_zone(TimeZone::default().to_string());
        }
        if let Some(cause) = obstacle {
            self.begin().await?;
            self.output.events.missing_row(split_name(&table.schema.name).0, &cause);
        }
        Ok(())
    }

    async fn begin(&mut self) -> Result<()> {
        if !std::mem::replace(&mut self.has_begun, true) {
            let number = self.output.next_number().await?;
            self.output.events.begin(number);
        }
        Ok(())
    }

    /// Writes the images that each encoder has made.
    async fn put(&mut self, table: &Logged, kind: RowsKind, images: &mut [Vec<u8>]) -> Result<()> {
        if images[0].is_empty() {
            return Ok(());
        }
        self.begin().await?;
        for ((audience, encoder), images) in table.encoders.iter().zip(images) {
            self.output.events.audience = *audience;
            self.output.events.rows(encoder, kind, images);
            images.clear();
        }
        self.output.store_if_full().await
    }

    /// Decodes a row into `values`. Returns false if one of its large values is lost.
    async fn read<'r>(
        &self,
        table: &'r Logged,
        key: &'r [u8],
        body: Option<Body<'r>>,
        changes: &Changes,
        values: &mut Vec<ValueRef<'r>>,
    ) -> Result<bool> {
        values.clear();
        let Some((version, body)) = body else { return Ok(true) };
        let row = RowRef::new(&table.schema, version.into(), key, body)?;
        let Some(parts) = table.parts.filter(|_| row.has_references()) else {
            row.visit(|_, value| values.push(value))?;
            return Ok(true);
        };
        for (at, column) in (0..).zip(&table.schema.columns) {
            values.push(match row.references().find(|(of, _)| *of == at) {
                Some((_, reference)) => {
                    let Some(bytes) = Box::pin(self.large_value(parts, reference, changes)).await? else {
                        return Ok(false);
                    };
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
        Ok(true)
    }

    /// A value that the epoch has written or deleted is among its changes. Any other is still stored, or was deleted later.
    async fn large_value(
        &self,
        parts: TableId,
        reference: Reference,
        changes: &Changes,
    ) -> Result<Option<Vec<u8>>> {
        let (schema, mut value) = (rows::schema(parts_table(parts))?, Vec::new());
        for key in (0..reference.parts()).map(|index| reference.read(&schema, index).key) {
            if let Some(body) = changes.part(parts, &key)? {
                let part = RowRef::new(&schema, 1, &key, &body)?.values()?.pop();
                value.extend_from_slice(part.as_ref().and_then(Value::as_bytes).unwrap_or_default());
            }
        }
        if value.len() == reference.length as usize {
            return Ok(Some(value));
        }
        Ok(match feed::large_value(self.handle, parts, reference, None).await? {
            None => feed::deleted_large_value(self.handle, parts, reference, self.epoch).await?,
            found => found,
        })
    }
}
