//! The SQL executor's backend, on the simulator's requests. Its futures have one request in flight, and are polled again
//! when the answer has arrived.

use std::{
    cell::{Cell, RefCell},
    collections::{BTreeMap, VecDeque},
    future::{poll_fn, ready},
    rc::Rc,
    sync::Arc,
    task::Poll,
    time::Duration,
};

use twofold_apinode::{
    query::{Query, StepLimits, Streams},
    request::{
        Answer, Begin, End, Failure, Isolation, Locking, Operations, Options, Request, Results, Scope,
        Statement,
    },
    sql::{
        budget::KeptRows,
        error::SqlError,
        exec::{
            Backend, ClusterState, Entered, IndexScan, LockUse, Locked, LockedRows, Pending, Refused,
            Replies, Route, TempFile, Transaction, Written,
        },
        expression::{Context, Expr},
        plan::{statistics::TableStatistics, tree::SystemSource},
    },
};
use twofold_proto::{
    error::{Error, ErrorCode},
    format::ClusterVersion,
    ids::TableId,
    message::{TransactionState, WhenLocked},
    metadata_lock::{Binding, Intent},
    operation::Operation,
    schema::Schema,
};

use crate::workload::{cursor::Cursor, rows};

/// The statistics that all sessions share.
pub type Statistics = Rc<RefCell<BTreeMap<TableId, Arc<TableStatistics>>>>;

/// What a session's future and the workload exchange.
#[derive(Default)]
pub struct Port {
    /// The request to submit.
    pub request: Cell<Option<Request>>,
    /// Its answer.
    pub answer: Cell<Option<Answer>>,
    /// The simulated time.
    pub now: Cell<Duration>,
    /// The rare paths that the session has taken.
    pub marks: RefCell<Vec<&'static str>>,
}

impl Port {
    pub async fn ask(&self, request: Request) -> Result<Answer, Failure> {
        assert!(self.request.replace(Some(request)).is_none(), "two requests are in flight");
        match poll_fn(|_| self.answer.take().map_or(Poll::Pending, Poll::Ready)).await {
            Answer::Failed(failure) => Err(failure),
            answer => Ok(answer),
        }
    }

    /// Counts a rare path.
    pub fn mark(&self, name: &'static str) {
        self.marks.borrow_mut().push(name);
    }
}

struct Open {
    isolation: Isolation,
    /// Whether the cluster has been told of the transaction.
    has_begun: bool,
    next_statement: u32,
    written: Written,
    locked: LockedRows,
    /// The requests that have written, if [`SimulatedBackend::revisits`] is set.
    writes: Vec<(Vec<Operation>, Results)>,
}

/// One session's view of the cluster.
pub struct SimulatedBackend {
    pub port: Rc<Port>,
    /// The deliberate fault `RevisitOwnWrites`.
    pub revisits: bool,
    cluster: ClusterState,
    limits: StepLimits,
    statistics: Statistics,
    /// Names the session's transactions, and is unique in the run.
    id: u64,
    scans: u64,
    open: Option<Open>,
    /// How the running request takes its locks.
    locking: (WhenLocked, Intent),
}

impl SimulatedBackend {
    pub fn new(id: u64, cluster: ClusterState, limits: StepLimits, statistics: Statistics) -> Self {
        SimulatedBackend {
            port: Rc::default(),
            revisits: false,
            cluster,
            limits,
            statistics,
            id,
            scans: 0,
            open: None,
            locking: Default::default(),
        }
    }

    /// The bindings state an intent, but never wait at a gate or become stale.
    fn encode<'o>(&self, operations: impl Iterator<Item = &'o Operation>) -> Operations {
        if self.cluster.version < ClusterVersion::V14 {
            return Operations::encode(operations);
        }
        let is_read_committed =
            self.open.as_ref().is_some_and(|open| open.isolation == Isolation::ReadCommitted);
        let binding = Binding {
            catalog: u64::MAX,
            holds_table: true,
            is_read_committed,
            intent: self.locking.1,
            ..Binding::default()
        };
        let mut encoded = Operations::default();
        for operation in operations {
            binding.encode(operation, &mut encoded.bytes);
            encoded.count += 1;
        }
        encoded
    }

    pub fn begin(&mut self, isolation: Isolation) {
        self.open = Some(Open {
            isolation,
            has_begun: false,
            next_statement: 1,
            written: Written::default(),
            locked: LockedRows::default(),
            writes: Vec::new(),
        });
    }

    /// Ends the open transaction. To commit one that has already failed is an error.
    pub async fn end(&mut self, end: End) -> Result<(), Failure> {
        let result = match &self.open {
            Some(open) if !open.has_begun => Ok(()),
            None if end == End::Rollback => Ok(()),
            _ if end == End::Rollback => self.send(Operations::default(), end, None).await.map(drop),
            _ => self.carry(&[], end).await.map(drop),
        };
        // A commit leaves the transaction open if one of its deferred updates times out.
        if self.open.as_ref().is_some_and(|open| open.has_begun) {
            _ = self.send(Operations::default(), End::Rollback, None).await;
        }
        self.open = None;
        result
    }

    /// Sends the deferred updates, followed by these operations.
    async fn carry(&mut self, operations: &[Operation], end: End) -> Result<Results, Failure> {
        let open = self.open.as_mut().ok_or_else(ended)?;
        let (number, mut locked) = (open.next_statement, std::mem::take(&mut open.locked));
        let deferred = locked.start(operations);
        if !deferred.is_empty() {
            self.port.mark("an SQL update was deferred");
        }
        let answer = self.send(self.encode(deferred.iter().chain(operations)), end, None).await;
        let result = match locked.finish(number, answer) {
            Ok(results) => Ok(results),
            Err(Refused::Request(failure)) => Err(failure),
            Err(Refused::Deferred(failure)) => {
                _ = self.send(Operations::default(), End::Rollback, None).await;
                self.open = None;
                Err(failure)
            }
        };
        let Some(open) = &mut self.open else { return result };
        open.locked = locked;
        if let Ok(results) = &result {
            if self.revisits && operations.iter().any(|operation| operation.kind.writes()) {
                // The new keys come first, as if they had been written before the scan began.
                open.written.undo(0);
                open.writes.insert(0, (operations.to_vec(), results.clone()));
                open.writes
                    .iter()
                    .for_each(|(operations, results)| open.written.record(number, operations, results));
            }
            open.written.record(number, operations, results);
        }
        result
    }

    async fn send(
        &mut self,
        operations: Operations,
        end: End,
        undo: Option<u32>,
    ) -> Result<Results, Failure> {
        let open = self.open.as_mut().ok_or_else(ended)?;
        let number = undo.unwrap_or(open.next_statement);
        let begin = (!open.has_begun).then_some(Begin { isolation: open.isolation, timestamp: None });
        (open.has_begun, open.next_statement) = (true, number + 1);
        let (options, undo) = (Options::default(), undo.is_some());
        let statement = Statement { handle: self.id, begin, number, undo, operations, end, options };
        let mut request = Request::Statement(statement);
        if let (when_locked @ (WhenLocked::Fail | WhenLocked::Skip), _) = std::mem::take(&mut self.locking) {
            let scope = Scope::Locking(Locking { when_locked, ..Locking::default() });
            request = Request::Within(scope, Box::new(request));
        }
        let (state, result) = match self.port.ask(request).await {
            Ok(Answer::Statement { state, results, .. }) => (state, Ok(results)),
            Ok(other) => panic!("{other:?} answers no statement"),
            Err(failure) => (failure.state, Err(failure)),
        };
        self.open.take_if(|_| state != TransactionState::Open);
        result
    }
}

fn ended() -> Error {
    Error::new(ErrorCode::NoSuchTransaction, "the transaction has ended")
}

impl Backend for SimulatedBackend {
    fn cluster(&self) -> ClusterState {
        self.cluster
    }

    fn transaction(&self) -> Option<Transaction<'_>> {
        self.open.as_ref().map(|open| Transaction { isolation: open.isolation, written: &open.written })
    }

    fn transaction_handle(&self) -> Option<u64> {
        // That fault lies in the merging of written keys, which locking scans do not need.
        self.open.as_ref().filter(|_| !self.revisits).map(|_| self.id)
    }

    fn next_request(&self) -> Option<u32> {
        Some(self.open.as_ref()?.next_statement)
    }

    fn locked(&mut self) -> Option<Locked<'_>> {
        let open = self.open.as_mut().filter(|_| !self.revisits)?;
        Some(Locked { rows: &mut open.locked, written: &mut open.written, request: open.next_statement })
    }

    fn enter(&mut self) -> Entered {
        match &self.open {
            Some(open) => Entered { own: false, from: open.locked.position(open.next_statement) },
            None => {
                self.begin(Isolation::ReadCommitted);
                Entered::OWN
            }
        }
    }

    fn leave(&mut self, entered: Entered, succeeded: bool) -> Pending<'_, Result<(), SqlError>> {
        Box::pin(async move {
            match &mut self.open {
                Some(_) if entered.own => {
                    self.end(if succeeded { End::Commit } else { End::Rollback }).await?
                }
                Some(open) if !succeeded => {
                    open.locked.undo(entered.from, &mut open.written);
                    if entered.from.request < open.next_statement {
                        self.send(Operations::default(), End::Stay, Some(entered.from.request)).await?;
                    }
                }
                _ => {}
            }
            Ok(())
        })
    }

    fn execute<'a>(
        &'a mut self,
        operations: &'a [Operation],
        route: Route,
    ) -> Pending<'a, Result<Results, Failure>> {
        self.execute_for(operations, route, LockUse::default())
    }

    fn execute_for<'a>(
        &'a mut self,
        operations: &'a [Operation],
        route: Route,
        purpose: LockUse,
    ) -> Pending<'a, Result<Results, Failure>> {
        Box::pin(async move {
            let when_locked = if purpose.is_trial { WhenLocked::Fail } else { WhenLocked::Wait };
            let in_transaction = match route {
                Route::Transaction(end) => Some((end, when_locked)),
                Route::WithoutWaiting(when_locked) => Some((End::Stay, when_locked)),
                Route::Independent => None,
            };
            if let Some((end, when_locked)) = in_transaction {
                if self.open.as_ref().is_some_and(|open| open.locked.must_flush_before(operations)) {
                    self.carry(&[], End::Stay).await?;
                }
                self.locking = (when_locked, purpose.intent);
                let result = self.carry(operations, end).await;
                self.locking = Default::default();
                return result;
            }
            let request = Request::Independent {
                operations: rows::operations(operations),
                options: Options::default(),
            };
            match self.port.ask(request).await {
                Ok(Answer::Operations(results)) => Ok(results),
                Ok(other) => panic!("{other:?} answers no operations"),
                Err(failure) => Ok(Results::failed(operations.len(), &failure)),
            }
        })
    }

    fn scan(&mut self, scan: IndexScan) -> Box<dyn Replies<Results>> {
        self.port.mark("an SQL statement ran a plain scan");
        let cursors = match &scan.ranges {
            None => [Cursor::rows(0..self.cluster.partitions)].into(),
            Some(of) => {
                let (index, partition, descending) = (of.index, of.partition, of.descending);
                let cursors = of.ranges.iter().map(|range| Cursor::Entries {
                    index,
                    partition,
                    range: Some(range.clone()),
                    descending,
                });
                if descending { cursors.rev().collect() } else { cursors.collect() }
            }
        };
        Box::new(PlainScan { port: self.port.clone(), scan, cursors, scope: None })
    }

    fn query(&mut self, query: Query) -> Box<dyn Replies<Vec<u8>>> {
        assert!(self.cluster.has_query_scans, "the cluster version has no query scans");
        self.port.mark("an SQL statement ran a query scan");
        self.scans += 1;
        let streams = Streams::new(self.id << 32 | self.scans, query, self.cluster.partitions, self.limits);
        Box::new(QueryScan {
            port: self.port.clone(),
            streams: streams.expect("the executor's queries are valid"),
        })
    }

    fn temp_file(&mut self) -> Result<Box<dyn TempFile>, SqlError> {
        self.port.mark("an SQL statement spilled to a file");
        Ok(Box::new(MemoryFile(Vec::new())))
    }

    fn pause(&mut self) -> Pending<'_, Result<(), SqlError>> {
        Box::pin(ready(Ok(())))
    }

    fn clock(&self) -> Duration {
        self.port.now.get()
    }

    fn statistics(&self, table: TableId) -> Option<Arc<TableStatistics>> {
        self.statistics.borrow().get(&table).cloned()
    }

    fn store_statistics(&mut self, statistics: Arc<TableStatistics>) {
        self.statistics.borrow_mut().insert(statistics.schema.id, statistics);
    }

    fn reserve_ids<'a>(&'a mut self, table: &'a Schema, _: u64) -> Pending<'a, Result<u64, SqlError>> {
        unreachable!("table {} has no AUTO_INCREMENT column", table.name)
    }

    fn reserve_row_ids(&mut self, _: u64) -> Pending<'_, Result<u64, SqlError>> {
        unreachable!("every table has a primary key")
    }

    fn pass_id<'a>(&'a mut self, table: &'a Schema, _: u64) -> Pending<'a, Result<(), SqlError>> {
        unreachable!("table {} has no AUTO_INCREMENT column", table.name)
    }

    fn largest_id<'a>(&'a mut self, table: &'a Arc<Schema>) -> Pending<'a, Result<u64, SqlError>> {
        unreachable!("table {} has no AUTO_INCREMENT column", table.name)
    }

    fn system_rows<'a>(
        &'a mut self,
        _: SystemSource,
        _: Option<&'a Expr>,
        _: &'a Context<'_>,
    ) -> Pending<'a, Result<KeptRows, SqlError>> {
        unreachable!("the workload reads no system tables")
    }
}

pub struct PlainScan {
    pub port: Rc<Port>,
    pub scan: IndexScan,
    pub cursors: VecDeque<Cursor>,
    pub scope: Option<Scope>,
}

impl Replies<Results> for PlainScan {
    fn next(&mut self, rows: u32) -> Pending<'_, Result<Option<Results>, Failure>> {
        Box::pin(async move {
            let Some(cursor) = self.cursors.front_mut() else { return Ok(None) };
            let mut step = cursor.run(&self.scan.schema, rows, self.scan.program.clone());
            if let Some(scope) = self.scope {
                step = Request::Within(scope, Box::new(step));
            }
            let answer = self.port.ask(step).await?;
            let results = cursor.take(&answer).cloned();
            if cursor.is_through() {
                self.cursors.pop_front();
            }
            Ok(results)
        })
    }

    fn is_finished(&self) -> bool {
        self.cursors.is_empty()
    }
}

struct QueryScan {
    port: Rc<Port>,
    streams: Streams,
}

impl Replies<Vec<u8>> for QueryScan {
    fn next(&mut self, _: u32) -> Pending<'_, Result<Option<Vec<u8>>, Failure>> {
        Box::pin(async move {
            while let Some((id, request)) = self.streams.next_request() {
                let answer = self.port.ask(request).await?;
                if let Some(reply) = self.streams.on_answer(id, answer)? {
                    return Ok(Some(reply));
                }
            }
            Ok(None)
        })
    }
}

struct MemoryFile(Vec<u8>);

impl TempFile for MemoryFile {
    fn append(&mut self, bytes: Vec<u8>) -> Pending<'_, Result<u64, SqlError>> {
        let offset = self.0.len() as u64;
        self.0.extend(bytes);
        Box::pin(ready(Ok(offset)))
    }

    fn read(&mut self, offset: u64, length: usize) -> Pending<'_, Result<Vec<u8>, SqlError>> {
        Box::pin(ready(Ok(self.0[offset as usize..][..length].to_vec())))
    }
}
