//! Takes locks on whole tables, for LOCK TABLES and schema changes. See `docs/internals/locking.md`.

use std::{rc::Rc, time::Duration};

use twofold_cluster_client::{
    request::{End, Locking, Scope},
    scan,
};
use twofold_expr::error::SqlError;
use twofold_proto::{
    catalog::schema::Schema,
    error::{Error, ErrorCode},
    failure::Failure,
    operation::{
        LockMode, Operation,
        metadata_lock::{Barred, Binding, MetadataRequest},
    },
    placement::KeyHash,
    time::Time,
};

use super::{Open, metadata_locks::Encoder};
use crate::{Presence, context::SessionContext, handle::Handle};

/// A wait shows in the process list after its first slice, and notices KILL after each.
const FIRST_SLICE: Duration = Duration::from_millis(25);
const SLICE: Duration = Duration::from_millis(100);
/// Tables that are locked by one request.
const TABLES_AT_ONCE: usize = 512;
/// More tables than this get their gates at once, which saves two round trips for each.
const ORDERED_TABLES_MAX: usize = 16;
/// The time that running transactions get to finish behind a gate, from the second attempt on.
const DRAIN_MIN: Duration = Duration::from_millis(10);
const DRAIN_MAX: Duration = Duration::from_secs(2);
/// How often, and how long, a lock is requested again while its table is closed or catalogs differ.
const CATALOG_RETRY: Duration = Duration::from_millis(10);
const CATALOG_PATIENCE: Duration = Duration::from_secs(30);
/// How often, and how long, it is requested again after an overloaded data node has ended the transaction.
const LAPSE_RETRY: Duration = Duration::from_millis(100);
const LAPSE_PATIENCE: Duration = Duration::from_secs(10);

/// How exclusive table locks treat the statements of other sessions.
#[derive(Clone, Copy)]
pub(crate) struct Gates {
    /// The statements that they stop. If that is all of them, they also wait for every transaction that holds a table.
    pub barred: Barred,
    /// The catalog version of the tables' definitions.
    pub bound: u64,
    /// Whether new readers pass for as long as the locks wait for writers.
    pub readers_pass: bool,
}

impl Gates {
    pub fn of(barred: Barred, bound: u64) -> Gates {
        Gates { barred, bound, readers_pass: false }
    }
}

/// A wait for locks on whole tables, which lasts until `lock_wait_timeout` or KILL.
pub(crate) struct TableWait {
    client: Handle,
    locking: Locking,
    presence: Rc<dyn Presence>,
    deadline: Option<Time>,
    is_shown: bool,
}

impl TableWait {
    pub(crate) fn new(cx: &SessionContext, locking: Locking) -> TableWait {
        let deadline = cx.session.table_lock_timeout().map(|timeout| cx.handle.now() + timeout);
        TableWait {
            client: cx.handle.clone(),
            locking,
            presence: cx.presence.clone(),
            deadline,
            is_shown: false,
        }
    }

    /// Whether its time is up.
    pub fn is_over(&self) -> bool {
        self.deadline.is_none_or(|deadline| deadline <= self.client.now())
    }

    /// Waits for the transactions that write these tables and began before this timestamp. It keeps no other one out.
    pub async fn for_writers(&mut self, tables: &[&Schema], before: u64) -> Result<(), Failure> {
        let mut open = Open::for_locks(&self.client, None).yielding();
        for some in tables.chunks(TABLES_AT_ONCE) {
            let requests: Vec<_> = some
                .iter()
                .map(|table| request_for(table, MetadataRequest::AwaitWriters { before }))
                .collect();
            self.run(&mut open, &requests, Encoder::default()).await?;
        }
        Ok(())
    }

    /// Limits it to half of its time, and to `most`.
    pub fn shortened(mut self, most: Duration) -> TableWait {
        let now = self.client.now();
        self.deadline = self.deadline.map(|end| now + most.min(end.since(now) / 2));
        self
    }

    /// Runs lock requests, and repeats them for as long as they have to wait. A killed statement fails with a timeout.
    pub async fn run(
        &mut self,
        open: &mut Open,
        requests: &[Operation],
        encoder: Encoder<'_>,
    ) -> Result<(), Failure> {
        loop {
            let slice = if self.is_shown { SLICE } else { FIRST_SLICE };
            let timeout = self.deadline.map(|end| end.since(self.client.now()).min(slice));
            let handle = scoped(&self.client, Locking { timeout, ..self.locking });
            match open.run_bound(handle.as_ref().unwrap_or(&self.client), requests, End::Stay, encoder).await
            {
                Err(failure)
                    if failure.error.code == ErrorCode::LockWaitTimeout
                        && !self.is_over()
                        && self.presence.check().is_ok() => {}
                result => return result.map(drop),
            }
            if !std::mem::replace(&mut self.is_shown, true) {
                self.presence.set_state("Waiting for table metadata lock".into());
            }
        }
    }

    /// A new transaction that has locked these tables.
    ///
    /// A table is locked at each worker separately, so this can deadlock with a writer that has rows at one worker and needs
    /// another. It then gives way and starts again, until `lock_wait_timeout` has passed. So that writers cannot starve it,
    /// each attempt first keeps new transactions out, and gives the running ones more time to finish than the last did.
    ///
    /// # Errors
    /// One for which [`was_overtaken`] holds if a table has been changed, dropped or replaced.
    pub async fn take_locks(
        &mut self,
        cx: &SessionContext,
        tables: &[(&Schema, LockMode)],
        gates: Gates,
    ) -> Result<Open, SqlError> {
        let (mut drain, mut stale_since, mut lost_since) = (Duration::ZERO, None, None);
        loop {
            let failure = match self.try_locks(cx, tables, gates, drain).await {
                Ok(open) => return Ok(open),
                Err(failure) => failure,
            };
            if is_stale(&failure.error) {
                let schemas = tables.iter().map(|(schema, _)| *schema);
                await_catalogs(cx, schemas, &mut stale_since, failure.error).await?;
                continue;
            }
            match failure.error.code {
                ErrorCode::Deadlock if self.is_over() => {
                    let text = "other transactions kept writing to the table";
                    return Err(Error::new(ErrorCode::LockWaitTimeout, text).into());
                }
                ErrorCode::Deadlock => drain = (2 * drain).clamp(DRAIN_MIN, DRAIN_MAX),
                ErrorCode::PrimaryChanged if !self.is_over() => cx.handle().sleep(CATALOG_RETRY).await,
                ErrorCode::TransactionFailed | ErrorCode::NoSuchTransaction
                    if !self.is_over()
                        && cx.handle().elapsed(*lost_since.get_or_insert(cx.handle().now()))
                            < LAPSE_PATIENCE =>
                {
                    cx.handle().sleep(LAPSE_RETRY).await
                }
                _ => return Err(cx.wait_failed(failure)),
            }
            cx.presence.check()?;
        }
    }

    async fn try_locks(
        &mut self,
        cx: &SessionContext,
        tables: &[(&Schema, LockMode)],
        Gates { barred, bound, readers_pass }: Gates,
        drain: Duration,
    ) -> Result<Open, Failure> {
        let mut open = Open::for_locks(cx.handle(), None).yielding();
        let mut run = async |open: &mut Open, requests: Vec<Operation>, binding| {
            for some in requests.chunks(TABLES_AT_ONCE) {
                self.run(open, some, Encoder { binding, ..Encoder::default() }).await?;
            }
            Ok::<(), Failure>(())
        };
        // Closing the gates halfway tolerates clocks that are ahead as well as behind.
        let from = cx.handle().wall_clock() as u64 + drain.as_micros() as u64 / 2;
        let barred_by = |mode: LockMode| if mode == LockMode::Exclusive { barred } else { Barred::Writers };
        let gates = |admits_before| {
            let gate = |(schema, mode): &(&Schema, LockMode)| {
                request_for(schema, MetadataRequest::Gate { barred: barred_by(*mode), admits_before })
            };
            tables.iter().map(gate).collect()
        };
        let drained = tables.iter().filter(|(_, mode)| barred_by(*mode) == Barred::All);
        let drains: Vec<_> = drained.map(|(schema, _)| request_for(schema, MetadataRequest::Drain)).collect();
        let binding = Some(Binding { catalog: bound, ..Binding::default() });
        // After a deadlock, the running transactions may need tables that they do not hold yet.
        let is_repeated = !drain.is_zero();
        if readers_pass && !is_repeated {
            let gate = MetadataRequest::Gate { barred: Barred::Writers, admits_before: 0 };
            for request in [gate, MetadataRequest::AwaitWriters { before: u64::MAX }] {
                run(
                    &mut open,
                    tables.iter().map(|(schema, _)| request_for(schema, request)).collect(),
                    binding,
                )
                .await?;
            }
        }
        if !is_repeated && (2..=ORDERED_TABLES_MAX).contains(&drains.len()) {
            // As in MySQL, a table stays in use while the statement waits for one whose name comes earlier.
            let mut by_name: Vec<_> =
                tables.iter().filter(|(_, mode)| barred_by(*mode) == Barred::All).collect();
            by_name.sort_unstable_by_key(|(schema, _)| &schema.name);
            for (schema, _) in by_name {
                for request in [MetadataRequest::Gate { barred, admits_before: 0 }, MetadataRequest::Drain] {
                    run(&mut open, vec![request_for(schema, request)], binding).await?;
                }
            }
        }
        run(&mut open, gates(if is_repeated { from } else { 0 }), binding).await?;
        // Clients other than SQL cannot say which tables they hold, so this gate goes by the age of their transactions.
        let from = from.max(cx.handle().wall_clock() as u64);
        run(&mut open, tables.iter().map(|(schema, _)| Operation::lock_gate(schema, from)).collect(), None)
            .await?;
        let end = cx.handle().now() + drain;
        while let Some(left) = Some(end.since(cx.handle().now())).filter(|left| !left.is_zero()) {
            cx.handle().sleep(left.min(DRAIN_MIN * 8)).await;
            open.stay(cx.handle()).await?;
        }
        if is_repeated {
            run(&mut open, drains.clone(), binding).await?;
            run(&mut open, gates(0), binding).await?;
        }
        run(&mut open, drains, binding).await?;
        run(&mut open, tables.iter().map(|(schema, mode)| lock_of(schema, *mode)).collect(), None).await?;
        Ok(open)
    }
}

impl Drop for TableWait {
    fn drop(&mut self) {
        if self.is_shown {
            self.presence.set_state(String::new());
        }
    }
}

/// Pauses before another attempt to lock tables, after an error that [`is_stale`]. `since` keeps the time of the first.
pub(crate) async fn await_catalogs(
    cx: &SessionContext,
    tables: impl IntoIterator<Item = &Schema>,
    since: &mut Option<Time>,
    error: Error,
) -> Result<(), SqlError> {
    let catalog = cx.handle().tables();
    let is_replaced = |old: &&Schema| !catalog.table(&old.name).is_ok_and(|new| new.id == old.id);
    if let Some(old) = tables.into_iter().find(is_replaced) {
        let text = format!("table `{}` was dropped or replaced concurrently", old.name);
        return Err(Error::new(ErrorCode::TableChanged, text).into());
    }
    if cx.handle().elapsed(*since.get_or_insert(cx.handle().now())) >= CATALOG_PATIENCE {
        return Err(error.into());
    }
    cx.handle().sleep(CATALOG_RETRY).await;
    cx.presence.check()
}

/// Whether a schema change has had no effect because another one came first. It can be bound again.
pub(crate) fn was_overtaken(error: &SqlError) -> bool {
    error.failure.as_ref().is_some_and(|failure| failure.error.code == ErrorCode::TableChanged)
}

/// Whether a data node has refused a request because a table is closed, or because its catalog differs from this node's.
pub(crate) fn is_stale(error: &Error) -> bool {
    matches!(error.code, ErrorCode::StaleSchema | ErrorCode::NoSuchTable)
}

/// The operation that locks a whole table.
pub(super) fn lock_of(schema: &Schema, lock: LockMode) -> Operation {
    let mut operation = scan::locks(schema, None).pop().expect("a table is one range");
    operation.lock = lock;
    operation
}

/// A request about the metadata lock of a table, for all workers.
pub(crate) fn request_for(schema: &Schema, request: MetadataRequest) -> Operation {
    request.operation(schema.id, schema.version, KeyHash::of(schema.name.as_bytes()))
}

/// The handle for requests with these options, unless they are the default ones.
pub(crate) fn scoped(handle: &Handle, locking: Locking) -> Option<Handle> {
    (locking != Locking::default()).then(|| handle.within(Scope::Locking(locking)))
}
