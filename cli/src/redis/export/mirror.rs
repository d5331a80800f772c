//! Collects the stream's events into batches.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use twofold_grpc::v1::{
    RowChange, SchemaChange,
    schema_change::{Action, Object},
    subscribe_response::Event,
    value::Kind::{BytesValue, UintValue},
};
use twofold_proto::{catalog::Purpose, error::counted};
use twofold_redis::layout::{DATABASES, heads_name};

use super::{
    START_OVER,
    batch::{Batch, SPARE},
    server::Server,
    store::{HeadRow, Name, Store},
};
use crate::redis::{
    endpoint::Endpoint,
    import::STATE_KEY,
    now,
    report::{self, Progress},
    stop::{Result, fail, retry},
};

pub struct Mirror {
    server: Server,
    patience: Duration,
    /// Database numbers by the names of their head tables.
    databases: BTreeMap<String, usize>,
    sees_database: bool,
    /// The databases whose page tables the user may read.
    sees_pages: BTreeSet<usize>,
    batch: Batch,
    progress: Progress,
    rows: usize,
    keys: usize,
}

impl Mirror {
    pub fn open(endpoint: Endpoint, store: Store, replaces: bool, patience: Duration) -> Result<Mirror> {
        let slots = std::array::from_fn(|db| db as u8);
        let server = Server::open(endpoint, replaces)?;
        Ok(Mirror {
            patience,
            databases: (0..DATABASES).map(|db| (heads_name(db), db.into())).collect(),
            sees_database: false,
            sees_pages: BTreeSet::new(),
            batch: Batch {
                store,
                databases: server.databases,
                is_initial: true,
                old_slots: slots,
                slots,
                flushed_slots: BTreeSet::new(),
            },
            server,
            progress: Progress::new(),
            rows: 0,
            keys: 0,
        })
    }

    pub fn handle(&mut self, event: Event) -> Result<()> {
        match event {
            Event::Schema(change) if change.object() == Object::Table => self.change_table(&change),
            Event::Schema(_) => Ok(()),
            // The stream repeats everything after the last checkpoint.
            Event::Started(_) => {
                (self.batch.slots, self.rows) = (self.batch.old_slots, 0);
                self.batch.flushed_slots.clear();
                self.batch.store.roll_back()
            }
            Event::Rows(changes) => {
                if self.batch.is_initial {
                    self.rows += changes.rows.len();
                    self.progress.show(|| format!("reading the cluster: {}", counted(self.rows, "row")));
                }
                changes.rows.iter().try_for_each(|row| self.change_row(row))
            }
            Event::Checkpoint(checkpoint) => self.checkpoint(checkpoint.time_ms),
        }
    }

    /// Page tables are renamed with their head tables, and pages without a head are ignored.
    fn change_table(&mut self, change: &SchemaChange) -> Result<()> {
        let [db, old_db] =
            [&change.name, &change.old_name].map(|name| self.databases.get(name).copied().unwrap_or(SPARE));
        self.sees_database |= db != SPARE;
        self.sees_pages
            .extend(Purpose::redis_keys_of(&change.name).and_then(|name| self.databases.get(name)));
        match change.action() {
            Action::Renamed => self.batch.slots.swap(old_db, db),
            Action::Truncated | Action::Replaced | Action::Dropped if db != SPARE => {
                self.batch.flushed_slots.insert(self.batch.slots[db]);
                self.batch.store.truncate(self.batch.slots[db])?;
            }
            _ => {}
        }
        Ok(())
    }

    fn change_row(&self, row: &RowChange) -> Result<()> {
        let Some(&db) = self.databases.get(Purpose::redis_keys_of(&row.table).unwrap_or(&row.table)) else {
            return Ok(());
        };
        // Without its pages, a chunked string would read as zeros.
        if !self.sees_pages.contains(&db) {
            return fail(format!("the export needs SELECT on table `{}_pages`", row.table));
        }
        let (store, name) = (&self.batch.store, |key: &[u8]| Name::new(self.batch.slots[db], key));
        let [key, values] = [&row.key, &row.values]
            .map(|values| values.iter().filter_map(|value| value.kind.as_ref()).collect::<Vec<_>>());
        match (&key[..], &values[..]) {
            ([BytesValue(key)], []) => store.put_head(&name(key), None),
            // The Redis may be the source of that import.
            ([BytesValue(key)], _) if key == STATE_KEY.as_bytes() => fail(
                "an import into the cluster is in progress; end it with `twofold redis cutover` before exporting",
            ),
            ([BytesValue(key)], [_, UintValue(kind), BytesValue(value)]) => {
                store.put_head(&name(key), Some(HeadRow::new(row.expire_at_ms, *kind as u8, value)))
            }
            ([BytesValue(key), UintValue(generation), UintValue(number)], []) => {
                store.put_page(&name(key), *generation, *number, None)
            }
            (_, [BytesValue(key), UintValue(generation), UintValue(number), BytesValue(data)]) => {
                store.put_page(&name(key), *generation, *number, Some(data))
            }
            _ => fail(format!("table `{}` does not have the columns of a Redis database", row.table)),
        }
    }

    fn checkpoint(&mut self, time: u64) -> Result<()> {
        let Mirror { server, batch, progress, .. } = self;
        if usize::from(batch.slots[SPARE]) != SPARE {
            return fail(format!("a table of a Redis database was renamed; {START_OVER}"));
        }
        if batch.is_initial {
            retry(self.patience, || server.clear(self.sees_database))?;
            batch.old_slots = batch.slots;
            batch.flushed_slots.clear();
        }
        let mut is_in_doubt = false;
        self.keys += retry(self.patience, || {
            server.request(|connection| batch.send(connection, time, &mut is_in_doubt, progress))
        })?;
        batch.old_slots = batch.slots;
        batch.flushed_slots.clear();
        if std::mem::take(&mut batch.is_initial) {
            report::note(&format!(
                "copied {}; following the cluster",
                counted(std::mem::take(&mut self.keys), "key")
            ));
        }
        let lag = (now() - time as i64).max(0) as f64 / 1000.0;
        progress.show(|| format!("following: {}, lag {lag:.1} s", counted(self.keys, "key update")));
        batch.store.commit()
    }
}
