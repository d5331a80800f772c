//! The executor: runs a `Plan` against a `Backend`.
//!
//! `open` turns a plan node into an operator. Opening chooses access paths from the current values, and moves as much work
//! as it can into a program for the data nodes. Running an operator pushes batches of rows into a `Sink`, which is usually a
//! closure of its parent. EXPLAIN reports the decisions of the same `open`, so it cannot disagree with execution.
//!
//! An operator handles one batch between two calls of `Env::pause`. Whatever it holds beyond one batch is charged to the
//! statement's memory, and goes to a temporary file when that is exhausted.

mod aggregate;
mod apply;
pub mod auto_increment;
pub mod backend;
mod band;
mod client;
mod constraint;
mod cursor;
mod distinct;
mod duplicate_entry;
mod explain;
mod explain_json;
mod first_unlocked;
mod global_index;
mod hash_table;
mod insert;
mod insert_order;
mod isolation;
mod join;
mod latest_plan;
mod local_join;
mod lookup;
mod optimistic;
mod own_rows;
mod parent_locks;
mod pipeline;
mod range_locks;
mod read;
pub mod rebuild;
mod recursive;
mod redis;
pub mod rows;
mod runs;
mod sample;
mod scan;
mod search;
mod seek;
mod shortcuts;
mod sort;
mod spill;
pub mod statement;
mod stored_call;
mod stored_row;
mod subquery_chain;
mod trace;
mod transaction;
mod trigger;
mod union;
mod unique;
mod update;
mod window;
mod write;
mod written;

use std::{collections::BTreeMap, io, pin::Pin, rc::Rc};

use twofold_expr::{batch::Batch, error::SqlError, expression::Context};
use twofold_proto::{error::Error, failure::Failure};
use twofold_sql_bind::tree::Order;
use twofold_sql_plan::{
    exact_range::KnownIndex,
    operators::{Node, Plan, Subquery},
    statement::Footprint,
};

pub use self::backend::LockUse;
pub use self::sample::current as table_statistics;
pub use self::shortcuts::key_read::KeyRead;
pub use self::{
    backend::{
        ClusterState, Consistency, Firing, IndexScan, Replies, ResultWriter, Route, Snapshot, TempFile,
        Transaction,
    },
    latest_plan::PLAN_LIFETIME,
    read::KEYS_AT_ONCE,
    rebuild::{DatedSnapshot, Progress, RebuildHost},
    shortcuts::locked_rows::{Locked, LockedRows, Position, Refused},
    statement::Execution,
    transaction::Entered,
    written::Written,
};
use self::{
    client::Client, lookup::KeySet, pipeline::Pipeline, recursive::KeptFor, spill::Spool, trace::Trace,
};
pub use self::{rebuild::uncovered_rows, unique::entry_table};
pub use {statement::Origin, stored_row::StoredRow};

/// The rows at which an operator passes a batch on.
const BATCH_ROWS: usize = 1024;
/// The bytes at which it does so.
const BATCH_BYTES: usize = 512 << 10;

/// A future of the executor or its backend. Neither leaves its thread.
pub type Pending<'a, T> = Pin<Box<dyn Future<Output = T> + 'a>>;

/// Why an operator stopped early.
#[derive(Debug)]
pub enum Halt {
    /// The statement failed.
    Failed(SqlError),
    /// The result cannot be sent to the client.
    Disconnected(io::Error),
    /// A consumer needs no more rows. That consumer catches it, so `execute` never returns it.
    Enough,
}

impl From<SqlError> for Halt {
    fn from(error: SqlError) -> Halt {
        Halt::Failed(error)
    }
}

impl From<Failure> for Halt {
    fn from(failure: Failure) -> Halt {
        Halt::Failed(failure.into())
    }
}

impl From<&Failure> for Halt {
    fn from(failure: &Failure) -> Halt {
        Halt::Failed(failure.into())
    }
}

impl From<Error> for Halt {
    fn from(error: Error) -> Halt {
        Halt::Failed(error.into())
    }
}

/// The result of running an operator, or of passing it a batch.
type Flow = Result<(), Halt>;

/// Ends a consumer's run: [`Halt::Enough`] is a success if this consumer was the one that had enough.
fn finished(flow: Flow, had_enough: bool) -> Flow {
    match flow {
        Err(Halt::Enough) if had_enough => Ok(()),
        other => other,
    }
}

/// The state that all operators of a statement share.
struct Env<'e> {
    backend: &'e mut dyn backend::Backend,
    context: Context<'e>,
    /// The rows that wait for [`Node::Previous`] and [`Node::Spooled`].
    previous: BTreeMap<KeptFor, Rc<Spool>>,
    /// Those of the statement, if [`Node::Spooled`] may have to run one.
    subqueries: &'e [Subquery],
    /// Present for EXPLAIN.
    trace: Option<Trace>,
    footprint: Footprint,
    /// Whether a table may be changed only through a condition on a key.
    requires_key: bool,
    /// Whether the statement is an UPDATE.
    is_update: bool,
    write_wait: transaction::WriteWait,
    /// Whether the statement runs in a transaction that outlasts it.
    is_interactive: bool,
    /// Whether reads without a locking clause use neither a snapshot nor locks, whatever the isolation level.
    reads_latest: bool,
    /// Set by the first read that needs it.
    snapshot: Option<Rc<dyn Snapshot>>,
    /// Set if that snapshot may be optimistic.
    attempt: Option<&'e optimistic::Attempt>,
    /// Set while an UPDATE or DELETE lets its scan write the rows that it finds.
    range_write: Option<Box<shortcuts::range_write::RangeWrite<'e>>>,
    short_range: shortcuts::short_range::Shortcut<'e>,
    /// Set while a query with one scan may take shortcuts.
    known_index: Option<&'e KnownIndex>,
}

impl Env<'_> {
    /// Lets other connections run, and fails if the statement was cancelled.
    async fn pause(&mut self) -> Result<(), SqlError> {
        if let Some(attempt) = self.attempt {
            attempt.check_length(self.backend.round_trips())?;
        }
        self.backend.pause().await
    }
}

/// A consumer of rows. An async closure is one.
trait Sink<'e> {
    fn push<'a>(&'a mut self, env: &'a mut Env<'e>, batch: Batch) -> Pending<'a, Flow>;

    /// The client, if it gets the rows as they are.
    fn client(&mut self) -> Option<Client<'_>> {
        None
    }

    /// The number of next rows that this consumer discards unseen. A producer may leave some out, and subtract them.
    fn offset(&mut self) -> Option<&mut u64> {
        None
    }
}

impl<'e, F: AsyncFnMut(&mut Env<'e>, Batch) -> Flow> Sink<'e> for F {
    fn push<'a>(&'a mut self, env: &'a mut Env<'e>, batch: Batch) -> Pending<'a, Flow> {
        Box::pin(async move { if batch.is_empty() { Ok(()) } else { self(env, batch).await } })
    }
}

/// A producer of rows that runs on the API node. An async closure is one.
trait Operator<'e> {
    fn run<'a>(self: Box<Self>, env: &'a mut Env<'e>, sink: &'a mut dyn Sink<'e>) -> Pending<'a, Flow>;
}

impl<'e, F: AsyncFnOnce(&mut Env<'e>, &mut dyn Sink<'e>) -> Flow + 'e> Operator<'e> for F {
    fn run<'a>(self: Box<Self>, env: &'a mut Env<'e>, sink: &'a mut dyn Sink<'e>) -> Pending<'a, Flow> {
        Box::pin(self(env, sink))
    }
}

/// What a consumer tells its input before it runs. An input may ignore all of it.
#[derive(Clone, Default)]
struct Demand {
    /// The consumer discards rows whose values are not in these sets.
    keys: Vec<KeySet>,
    /// The consumer will probably stop after this many rows, if they arrive in the order that the planner asked for.
    rows: Option<u64>,
    /// The client can see the order of the rows, so a small result should keep the order of its index.
    visible: bool,
    /// The consumer would add work to a query scan, so one is worth using even for a few rows.
    pushes: bool,
    /// Set by a sort whose input is a scan.
    sorting: Option<Sorting>,
}

/// The sort above a scan.
#[derive(Clone)]
struct Sorting {
    /// Its order, by the columns that the scan returns.
    order: Vec<Order>,
    /// The [`Demand::rows`] of its consumer.
    rows: Option<u64>,
}

/// An operator that is ready to run.
struct Opened<'e> {
    source: Source<'e>,
    /// Whether its rows come in the order that the planner asked its scan for.
    sorted: bool,
}

enum Source<'e> {
    /// A scan to which the parent can still add work for the data nodes.
    Remote(Box<Pipeline<'e>>),
    Local(Box<dyn Operator<'e> + 'e>),
}

impl<'e> Opened<'e> {
    /// An operator on the API node, whose rows are not sorted.
    fn new(run: impl AsyncFnOnce(&mut Env<'e>, &mut dyn Sink<'e>) -> Flow + 'e) -> Opened<'e> {
        Opened { source: Source::Local(Box::new(run)), sorted: false }
    }

    fn sorted(self, sorted: bool) -> Opened<'e> {
        Opened { sorted, ..self }
    }

    fn pipeline(&mut self) -> Option<&mut Pipeline<'e>> {
        match &mut self.source {
            Source::Remote(pipeline) => Some(pipeline),
            Source::Local(_) => None,
        }
    }

    fn run<'a>(self, env: &'a mut Env<'e>, sink: &'a mut dyn Sink<'e>) -> Pending<'a, Flow> {
        match self.source {
            Source::Remote(pipeline) => Box::pin(pipeline.run(env, sink)),
            Source::Local(operator) => operator.run(env, sink),
        }
    }

    /// Runs it with a closure as its sink.
    async fn each(self, env: &mut Env<'e>, mut sink: impl AsyncFnMut(&mut Env<'e>, Batch) -> Flow) -> Flow {
        self.run(env, &mut sink).await
    }
}

/// Prepares a node for running. This takes no locks and changes nothing.
fn open<'a, 'e>(
    plan: &'e Plan,
    env: &'a mut Env<'e>,
    demand: Demand,
) -> Pending<'a, Result<Opened<'e>, Halt>> {
    // A scan opens without waiting. Most statements are only a scan, and this spares them a much larger future.
    if let Node::Scan(scan) = &plan.node {
        let opened = scan::open(plan, scan, env, demand).map(|opened| trace::measured(plan, opened, env));
        return Box::pin(std::future::ready(opened));
    }
    Box::pin(async move {
        let opened = match &plan.node {
            Node::Single => rows::single(),
            Node::System { source, filter } => rows::system(plan, source, filter),
            Node::Json { document, table } => rows::json(plan, document, table),
            Node::Previous { id } => recursive::kept(KeptFor::Recursion(*id)),
            Node::Spooled { slot } => apply::spooled(*slot),
            Node::Filter { input, conditions } if env.must_wait_for(conditions) => {
                stored_call::filter(open(input, env, Demand { rows: None, ..demand }).await?, conditions)
            }
            Node::Project { input, exprs } if env.must_wait_for(exprs.iter().map(|(_, expr)| expr)) => {
                stored_call::project(open(input, env, Demand { pushes: false, ..demand }).await?, exprs)
            }
            Node::Filter { input, conditions } => {
                rows::filter(open(input, env, demand).await?, conditions, env)
            }
            Node::Project { input, exprs } => rows::project(open(input, env, demand).await?, exprs, env),
            Node::Repeat { input, count, .. } => rows::repeat(open(input, env, demand).await?, count),
            Node::Redis { input, decoding } => {
                let demand = Demand { visible: false, pushes: false, ..demand };
                redis::open(plan, open(input, env, demand).await?, decoding)
            }
            Node::Limit { input, bounds } => Box::pin(rows::limit(input, bounds, env, demand)).await?,
            Node::Union { inputs } => union::union(plan, inputs, demand),
            Node::Sort(sort) => Box::pin(sort::open(plan, sort, env, demand)).await?,
            Node::Distinct { input, keys } => {
                Box::pin(distinct::open(plan, input, keys, env, demand)).await?
            }
            Node::Aggregate(aggregate) => Box::pin(aggregate::open(plan, aggregate, env, demand)).await?,
            Node::Window { input, windows, .. } => {
                let demand = Demand { visible: demand.visible, ..Demand::default() };
                window::open(open(input, env, demand).await?, windows)
            }
            Node::Join(_) | Node::Apply(_) if let Some(length) = subquery_chain::length(plan, env) => {
                Box::pin(subquery_chain::open(plan, length, env, demand)).await?
            }
            Node::Join(join) => Box::pin(join::open(plan, join, env, demand)).await?,
            Node::Apply(apply) => Box::pin(apply::open(plan, apply, env, demand)).await?,
            Node::Recursive(recursive) => recursive::open(recursive),
            Node::Scan(_) | Node::Block(_) => unreachable!("a scan is open by now, and blocks are replaced"),
        };
        Ok(trace::measured(plan, opened, env))
    })
}

/// Collects rows and passes them on in batches of bounded size.
struct Output {
    batch: Batch,
    bytes: usize,
}

impl Output {
    fn new(width: usize) -> Output {
        Output { batch: Batch::new(width), bytes: 0 }
    }

    /// Appends a row. Returns whether the batch is full and must be flushed.
    #[must_use]
    fn push(&mut self, row: impl IntoIterator<Item = twofold_expr::value::Datum>) -> bool {
        let bytes = &mut self.bytes;
        self.batch.push(row.into_iter().inspect(|value| *bytes += value.bytes()));
        self.batch.len() >= BATCH_ROWS || self.bytes >= BATCH_BYTES
    }

    fn take(&mut self) -> Batch {
        self.bytes = 0;
        let empty = Batch::new(self.batch.width());
        std::mem::replace(&mut self.batch, empty)
    }

    async fn flush<'e>(&mut self, env: &mut Env<'e>, sink: &mut dyn Sink<'e>) -> Flow {
        if self.batch.is_empty() {
            return Ok(());
        }
        self.pass(env, sink).await?;
        Ok(env.pause().await?)
    }

    /// Like [`Output::flush`], for a caller that pauses by itself.
    async fn pass<'e>(&mut self, env: &mut Env<'e>, sink: &mut dyn Sink<'e>) -> Flow {
        // A batch with a huge row counts for as long as the consumer holds it, for example for a slow client.
        let mut memory = env.context.keep();
        memory.more(if self.bytes > 2 * BATCH_BYTES { self.bytes } else { 0 })?;
        sink.push(env, self.take()).await
    }
}
