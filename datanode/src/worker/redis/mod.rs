//! Redis commands at the primary of their key. See `docs/internals/redis-storage.md`.
//!
//! Every change of a value writes its head row, so the head's lock and version cover the pages as well.

mod cache;
mod evaluate;
mod expiry;
mod sweep;
mod watch;
mod write;

use std::{collections::BTreeMap, sync::Arc};

use twofold_proto::{
    catalog::schema::Schema,
    error::{Error, ErrorCode},
    ids::{Epoch, Incarnation, TableId, WorkerId},
    link::links::LinkId,
    operation::OperationRef,
    random::Random,
};
use twofold_redis::{
    event::Event,
    layout,
    operation::{Program, Task, intended_database},
    resp::Output,
};
use twofold_storage::{lock::LockKey, place::Place};

pub(super) use self::{cache::ValuePages, evaluate::carried_events};
use self::{expiry::Timers, sweep::Sweeper, watch::Watches};
use super::{Worker, context::Context, slab::spare};

/// The tables of a database that commands can use.
#[derive(Debug)]
struct Database {
    number: u8,
    heads: Arc<Schema>,
    pages: Arc<Schema>,
}

/// The Redis databases of the adopted catalog, their watched keys, and the sweeper of their pages.
#[derive(Debug)]
pub(super) struct Redis {
    databases: Vec<Database>,
    /// The epoch of the latest view change. This worker may have missed earlier deletions.
    view_epoch: Epoch,
    random: Random,
    replies: Output,
    result: Vec<u8>,
    watches: Watches,
    sweeper: Sweeper,
    timers: Timers,
}

impl Redis {
    pub fn new(incarnation: Incarnation, worker: WorkerId) -> Redis {
        Redis {
            databases: Vec::new(),
            view_epoch: Epoch::default(),
            random: Random::new(incarnation.0 ^ u64::from(worker.0)),
            replies: Output::default(),
            result: Vec::new(),
            watches: Default::default(),
            sweeper: Default::default(),
            timers: Default::default(),
        }
    }

    #[inline]
    fn database(&self, heads: TableId) -> Option<&Database> {
        self.databases.iter().find(|database| database.heads.id == heads)
    }

    /// The body of a command operation, unless its sender and this worker disagree about a SWAPDB.
    #[inline]
    fn program<'a>(&self, operation: &OperationRef<'a>) -> Result<Program<'a>, Error> {
        match self.database(operation.table) {
            Some(database) if Some(database.number) != intended_database(operation) => {
                Err(Error::new(ErrorCode::TableChanged, "the Redis database is being swapped"))
            }
            _ => Ok(Program::parse(operation.body)?),
        }
    }

    /// Whether a table has the keys of a database that clients can select.
    pub fn is_of_users(&self, table: TableId) -> bool {
        self.database(table).is_some_and(|database| database.number < twofold_redis::layout::DATABASES)
    }

    /// Whether writes to a table must be passed to [`Redis::note_head_write`].
    #[inline]
    pub fn has_heads(&self, table: TableId) -> bool {
        self.database(table).is_some()
    }

    /// The keyspace events of a head row that has expired at this time.
    pub fn expiry_events<'r>(
        &self,
        table: TableId,
        body: impl FnOnce() -> &'r [u8],
        expiry: u64,
    ) -> &'static [Event] {
        self.database(table).map_or(&[Event::Expired], |database| database.expiry_events(body, expiry))
    }

    /// Finds the databases in a new catalog.
    pub fn find_redis_databases(&mut self, cx: &mut Context) {
        let named = cx.tables.with_upkeep().map(|plan| &plan.schema);
        let by_name: BTreeMap<&str, &Arc<Schema>> = named.map(|schema| (&schema.name[..], schema)).collect();
        let found = by_name.values().filter_map(|&heads| {
            let number = cx.tables.plan(heads.id)?.redis_database?;
            let pages = *by_name.get(&layout::pages_name(number)[..])?;
            layout::check_tables(number, heads, pages).ok()?;
            Some(Database { number, heads: heads.clone(), pages: pages.clone() })
        });
        let found = found.collect();
        for old in std::mem::replace(&mut self.databases, found) {
            let Some(new) = self.databases.iter().find(|new| new.number == old.number) else {
                continue;
            };
            if new.heads.id != old.heads.id || old.heads.is_closed() {
                self.sweep_all(cx, old.number, new.pages.id);
                self.release_waiters(cx, true);
            }
        }
    }

    /// Forgets what only holds while this worker sees every write of its partitions.
    pub fn reset_redis_history(&mut self, cx: &mut Context) {
        self.view_epoch = cx.epoch;
        self.watches.forget_absent_keys();
        self.release_waiters(cx, true);
    }

    /// Reacts to a write of a head row that is not committed yet. `body` is `None` for a deletion.
    pub fn note_head_write(&mut self, cx: &mut Context, place: Place, key: &[u8], body: Option<&[u8]>) {
        let Some(&Database { number, ref pages, .. }) = self.database(place.table) else { return };
        if cx.store.rows_of(pages.id, place.partition) > 0 {
            self.note_replaced_pages(cx, number, place, key, body);
        }
        match body {
            Some(body) => {
                let Place { table, partition, tag } = place;
                self.timers.set_for_fields(body, &LockKey { table, partition, tag, key });
                self.signal(cx, number, place);
            }
            // The consumers of a stream stop waiting.
            None => self.wake_waiters(cx, number, place),
        }
    }
}

/// The API node has checked the tables, so one of the two catalogs is out of date.
#[cold]
fn no_database(table: TableId) -> Error {
    Error::new(ErrorCode::StaleSchema, format!("table number {table} is not a Redis database on this node"))
}

impl Worker {
    /// Answers a command operation that takes no lock, or parks it.
    pub(super) fn answer_command(
        &mut self,
        client: LinkId,
        request: u32,
        operation: &OperationRef<'_>,
        place: Place,
    ) {
        let key =
            LockKey { table: place.table, partition: place.partition, tag: place.tag, key: operation.key };
        // Other workers may still serve the keys that FLUSHDB has removed here.
        if self.redis.database(place.table).is_some_and(|database| database.heads.is_closed()) {
            let error = Error::new(ErrorCode::StaleSchema, "the Redis database is being flushed or replaced");
            return self.cx.refuse_operation(client, request, &error);
        }
        let mut result = std::mem::take(&mut self.redis.result);
        result.clear();
        let done = self.redis.program(operation).and_then(|program| match program.task {
            // These leave state at the worker.
            Task::Watch | Task::Await(_) if self.cx.direct.is_active() => Ok(()),
            Task::Run if self.cx.pacing.defers_commands() => {
                Err(Error::new(ErrorCode::Overloaded, "the worker is busy with large Redis commands"))
            }
            Task::Run => self.evaluate_commands(&program, &key, None, None, &mut result).map(drop),
            Task::Watch => {
                self.redis.watch(&self.cx, &self.participant, &self.batches, &program, &key, &mut result)
            }
            Task::Fetch => {
                self.redis.fetch_head(&self.cx, &self.participant, &program, &key, None, &mut result)
            }
            Task::Await(kind) => self.await_type(&program, &key, kind, (client, request), &mut result),
        });
        match done {
            Ok(()) if result.is_empty() => {}
            Ok(()) => {
                self.cx.report_dependency(client, request);
                self.cx.answer_operation(client, request, &result);
            }
            Err(error) => self.cx.refuse_operation(client, request, &error),
        }
        spare(&mut result);
        self.redis.result = result;
    }
}
