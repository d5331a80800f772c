//! Requests and timers on top of a [`Host`].

use std::{
    cell::{Cell, OnceCell},
    fmt,
    future::poll_fn,
    ops::Deref,
    pin::{Pin, pin},
    rc::Rc,
    sync::Arc,
    task::{Context, Poll, ready},
    time::Duration,
};

use twofold_cluster_client::{
    client::DEFAULT_DEADLINE,
    query::Query,
    request::{Answer, Isolation, Operations, Options, Request, Results, Scope, SnapshotDescription},
    tables::Awaited,
};
use twofold_proto::{
    Durability,
    catalog::schema::Schema,
    error::{Error, ErrorCode},
    failure::Failure,
    ids::{Epoch, TableSet},
    message::Optimistic,
    time::Time,
};
use twofold_sql_exec::{IndexScan, Pending, Replies};

use super::{
    Admission, Host, Ticket,
    tasks::{Either, first},
};

/// The name of a transaction or snapshot. Dropping it rolls the transaction back, unless its commit is in flight, or closes the snapshot.
#[derive(Debug)]
pub struct Name {
    handle: u64,
    /// `None` if there is nothing to abandon.
    host: Option<Rc<dyn Host>>,
}

impl Name {
    /// The number by which requests refer to it.
    pub fn handle(&self) -> u64 {
        self.handle
    }

    /// Drops the name of a transaction that has ended or never begun.
    pub(super) fn ended(mut self) {
        self.host = None;
    }
}

impl Drop for Name {
    fn drop(&mut self) {
        if let Some(host) = &self.host {
            host.abandon(self.handle);
        }
    }
}

/// A host, and the scope in which requests run.
#[derive(Clone)]
pub struct Handle {
    host: Rc<dyn Host>,
    scope: Option<Scope>,
    /// The snapshot of that scope, which stays open while a handle or scan has it.
    snapshot: Option<Rc<Name>>,
    /// Shared with the handles and scans that derive from this one.
    round_trips: Rc<Cell<u64>>,
}

impl fmt::Debug for Handle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Handle").field("scope", &self.scope).finish_non_exhaustive()
    }
}

impl Deref for Handle {
    type Target = dyn Host;

    fn deref(&self) -> &Self::Target {
        &*self.host
    }
}

impl Handle {
    /// Waits for a schema change to take effect, and returns the table's definition then.
    pub(super) async fn wait_until(&self, table: &Schema, change: Awaited<'_>) -> Result<Arc<Schema>, Error> {
        loop {
            let tables = self.tables();
            if let Some(newest) = tables.completed(table, change)? {
                return Ok(newest.clone());
            }
            self.wait_for(tables.version.next()).await;
        }
    }

    pub fn new(host: Rc<dyn Host>) -> Handle {
        Handle { host, scope: None, snapshot: None, round_trips: Rc::default() }
    }

    /// How often its users have waited for the cluster. Requests that travel together count once.
    pub fn round_trips(&self) -> u64 {
        self.round_trips.get()
    }

    pub fn host(&self) -> Rc<dyn Host> {
        self.host.clone()
    }

    /// A handle whose requests run in this scope.
    pub fn within(&self, scope: Scope) -> Handle {
        Handle { scope: Some(scope), ..self.clone() }
    }

    pub fn new_transaction(&self) -> Name {
        Name { handle: self.new_handle(), host: Some(self.host()) }
    }

    /// See [`Request::OpenSnapshot`]. Returns a handle whose reads and scans see the snapshot, and its epoch.
    pub async fn open_snapshot(&self, tables: TableSet, is_exact: bool) -> Result<(Handle, Epoch), Failure> {
        let name = self.new_transaction();
        let answer = self.submit(Request::OpenSnapshot { handle: name.handle, tables, is_exact }).await;
        let (handle, epoch) = self.in_snapshot(name, answer)?;
        if is_exact {
            let round_trips = handle.opening_round_trips().await;
            self.round_trips.update(|count| count + u64::from(round_trips).saturating_sub(1));
        }
        Ok((handle, epoch))
    }

    /// Asks for the confirmation that its snapshot is exact.
    pub async fn confirm_snapshot(&self) -> Option<Early> {
        let handle = self.snapshot.as_ref()?.handle;
        Some(self.send_early(Request::OpenSnapshot { handle, tables: TableSet::EMPTY, is_exact: true }).await)
    }

    /// Sends a request, outside the scope, that shares its round trip with the next one.
    pub async fn send_early(&self, request: Request) -> Early {
        let early = Early {
            host: self.host(),
            ticket: self.host.start(request, Admission::Bypass),
            answer: OnceCell::new(),
            round_trips: self.round_trips.clone(),
            sent_after: self.round_trips(),
        };
        // The request need not leave before it is polled.
        _ = poll_fn(|task| Poll::Ready(early.poll(task))).await;
        early
    }

    /// See [`Request::OpenOptimisticSnapshot`], which the cluster client answers itself.
    pub async fn open_optimistic_snapshot(
        &self,
        tables: TableSet,
        is_exact: bool,
    ) -> Result<Handle, Failure> {
        let name = self.new_transaction();
        let request = Request::OpenOptimisticSnapshot { handle: name.handle, tables, is_exact };
        let answer = InFlight { host: &*self.host, ticket: Some(self.host.start(request, Admission::Wait)) };
        Ok(self.in_snapshot(name, answer.await)?.0)
    }

    fn in_snapshot(&self, name: Name, answer: Answer) -> Result<(Handle, Epoch), Failure> {
        match answer {
            Answer::Snapshot(epoch) => {
                let scope = Some(Scope::Snapshot(name.handle));
                Ok((Handle { scope, snapshot: Some(Rc::new(name)), ..self.clone() }, epoch))
            }
            Answer::Failed(failure) => Err(failure),
            other => {
                let text = format!("unexpected response to a snapshot request: {other:?}");
                Err(Error::new(ErrorCode::Internal, text).into())
            }
        }
    }

    /// Sends a request, which must be awaited.
    pub fn submit(&self, request: Request) -> InFlight<'_> {
        self.send(request, Admission::Wait)
    }

    /// Runs operations, each on its own.
    pub async fn execute(&self, operations: Operations, options: Options) -> Results {
        let count = operations.count;
        results(count, self.submit(Request::Independent { operations, options }).await)
    }

    /// Likewise, without waiting for admission.
    pub async fn execute_admitted(&self, operations: Operations, options: Options) -> Results {
        let count = operations.count;
        results(count, self.send(Request::Independent { operations, options }, Admission::Bypass).await)
    }

    /// Runs operations as one transaction. One that `is_admitted` does not wait for admission.
    pub async fn run_together(
        &self,
        operations: Operations,
        options: Options,
        is_admitted: bool,
    ) -> Result<Results, Failure> {
        let request = Request::Transaction { operations, isolation: Isolation::ReadCommitted, options };
        match self.send(request, if is_admitted { Admission::Bypass } else { Admission::Wait }).await {
            Answer::Statement { results, .. } => Ok(results),
            Answer::Failed(failure) => Err(failure),
            other => {
                let text = format!("unexpected response to a transaction: {other:?}");
                Err(Error::new(ErrorCode::Internal, text).into())
            }
        }
    }

    /// See [`SnapshotDescription::moment`]. `None` if it has no open snapshot.
    pub async fn moment(&self) -> Option<Optimistic> {
        Some(self.describe_snapshot().await?.moment)
    }

    /// The round trips that opening its snapshot has taken. Only an optimistic one takes none.
    pub(super) async fn opening_round_trips(&self) -> u8 {
        self.describe_snapshot().await.map_or(1, |description| description.round_trips)
    }

    async fn describe_snapshot(&self) -> Option<SnapshotDescription> {
        match send_aside(&*self.host, Request::DescribeSnapshot(self.snapshot.as_ref()?.handle)).await {
            Answer::Described(description) => Some(description),
            _ => None,
        }
    }

    fn send(&self, request: Request, admission: Admission) -> InFlight<'_> {
        let request = match self.scope {
            Some(scope) => Request::Within(scope, Box::new(request)),
            None => request,
        };
        self.round_trips.update(|count| count + 1);
        InFlight { host: &*self.host, ticket: Some(self.host.start(request, admission)) }
    }

    pub fn scan(&self, scan: IndexScan) -> Box<dyn Replies<Results>> {
        self.counted(self.host.scan(scan, self.snapshot.clone()))
    }

    pub fn query(&self, query: Query) -> Box<dyn Replies<Vec<u8>>> {
        self.counted(self.host.query(query, self.snapshot.clone()))
    }

    fn counted<T: 'static>(&self, replies: Box<dyn Replies<T>>) -> Box<dyn Replies<T>> {
        Box::new(Counted { replies, own: 0, round_trips: self.round_trips.clone() })
    }

    /// The options of a request that must be answered by `deadline`.
    pub fn options(&self, durability: Option<Durability>, deadline: Option<Time>) -> Options {
        let left = deadline.map(|deadline| deadline.since(self.now()));
        Options { durability, deadline: left.filter(|left| *left < DEFAULT_DEADLINE), ..Options::default() }
    }

    pub fn elapsed(&self, since: Time) -> Duration {
        self.now().since(since)
    }

    pub fn sleep_until(&self, time: Time) -> Pending<'static, ()> {
        self.sleep(time.since(self.now()))
    }

    /// Awaits `work`, or drops it and returns `None` after `limit`.
    pub async fn timeout<T>(&self, limit: Duration, work: impl Future<Output = T>) -> Option<T> {
        match first(pin!(work), self.sleep(limit)).await {
            Either::Left(result) => Some(result),
            Either::Right(()) => None,
        }
    }
}

/// A scan that adds its round trips to those of its handle.
struct Counted<T> {
    replies: Box<dyn Replies<T>>,
    own: u64,
    round_trips: Rc<Cell<u64>>,
}

impl<T> Replies<T> for Counted<T> {
    fn next(&mut self, rows: u32) -> Pending<'_, Result<Option<T>, Failure>> {
        Box::pin(async move {
            let (before, reply) = (self.round_trips.get(), self.replies.next(rows).await?);
            let own = self.replies.round_trips().unwrap_or(self.own + u64::from(reply.is_some()));
            // Scans that wait at the same time share their round trips.
            self.round_trips.update(|count| count.max(before + own - self.own));
            self.own = own;
            Ok(reply)
        })
    }

    fn is_finished(&self) -> bool {
        self.replies.is_finished()
    }

    fn set_program(&mut self, program: &[u8]) -> bool {
        self.replies.set_program(program)
    }
}

fn results(count: u16, answer: Answer) -> Results {
    match answer {
        Answer::Operations(results) => results,
        Answer::Failed(failure) => Results::failed(count.into(), &failure),
        other => panic!("unexpected response to independent operations: {other:?}"),
    }
}

/// See [`Handle::send_early`].
pub struct Early {
    host: Rc<dyn Host>,
    ticket: Ticket,
    answer: OnceCell<Answer>,
    round_trips: Rc<Cell<u64>>,
    /// The round trips before it.
    sent_after: u64,
}

impl Early {
    fn poll(&self, task: &mut Context<'_>) -> Poll<&Answer> {
        if let Some(answer) = self.answer.get() {
            return Poll::Ready(answer);
        }
        self.host.poll(self.ticket, task).map(|answer| self.answer.get_or_init(|| answer))
    }

    /// Waits for its answer, unless that has arrived.
    pub async fn answer(&self) -> &Answer {
        self.round_trips.update(|count| count.max(self.sent_after + 1));
        poll_fn(|task| self.poll(task)).await
    }
}

impl Drop for Early {
    fn drop(&mut self) {
        if self.answer.get().is_none() {
            self.host.forget(self.ticket);
        }
    }
}

/// Sends a request that is in no scope, needs no admission, and does not count as a round trip.
pub(super) fn send_aside(host: &dyn Host, request: Request) -> InFlight<'_> {
    InFlight { host, ticket: Some(host.start(request, Admission::Bypass)) }
}

/// The future of a request's answer.
#[must_use = "a request need not leave before it is awaited"]
pub struct InFlight<'h> {
    host: &'h dyn Host,
    /// `None` once it has been answered.
    ticket: Option<Ticket>,
}

impl Future for InFlight<'_> {
    type Output = Answer;

    fn poll(mut self: Pin<&mut Self>, task: &mut Context<'_>) -> Poll<Answer> {
        let answer = ready!(self.host.poll(self.ticket.expect("a request is answered once"), task));
        self.ticket = None;
        Poll::Ready(answer)
    }
}

impl Drop for InFlight<'_> {
    fn drop(&mut self) {
        if let Some(ticket) = self.ticket {
            self.host.forget(ticket);
        }
    }
}
