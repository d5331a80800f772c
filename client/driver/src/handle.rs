//! What frontends hold: the way to a thread's cluster client.

use std::{
    future::poll_fn,
    pin::Pin,
    rc::Rc,
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, AtomicU16, AtomicU64, Ordering},
    },
    task::{Context, Poll},
    time::{SystemTime, UNIX_EPOCH},
};

use tokio::{
    runtime,
    sync::{
        mpsc::{self, error::TrySendError},
        oneshot, watch,
    },
};
use twofold_cluster_client::request::{
    Answer, Dependency, Operations, Options, Policy, Request, Results, Scope,
};
use twofold_proto::{
    Durability,
    error::{Error, ErrorCode},
    failure::Failure,
    format::ClusterVersion,
    ids::{Epoch, TableSet, ViewNumber},
    time::ClusterTime,
};
use twofold_runtime::{clock::Clock, panics};

pub use crate::held::{HandedOut, Held, Holder};
pub use crate::tables::SharedTables;
use crate::{
    admission::{self, Admission, Places},
    clock::SharedClock,
    submitter::Submitter,
};

/// Requests that wait for the client's thread to take them; past these their senders wait.
const WAITING_MAX: usize = 1024;

/// What frontends hand to a thread's client.
#[derive(Debug)]
pub enum Submission {
    /// A request, and what takes its answer.
    Request(Request, Reply),
    /// Nobody waits for the transaction of this handle any more.
    Abandon(u64),
}

/// Takes the answer to a request.
#[derive(Debug)]
pub struct Reply {
    answer: oneshot::Sender<(Answer, Held)>,
    pub(crate) handed_out: HandedOut,
    pub(crate) policy: Policy,
    deferred: Option<Arc<Deferred>>,
    /// See [`Handle::cancelling`].
    is_cancellable: bool,
    /// What the request takes until it is answered.
    _places: Places,
}

/// What the answers of a deferring handle rest on, until somebody has waited for it.
#[derive(Debug, Default)]
struct Deferred(Mutex<Dependency>);

impl Deferred {
    #[inline]
    fn with<T>(&self, access: impl FnOnce(&mut Dependency) -> T) -> T {
        access(&mut self.0.lock().expect("no access panics"))
    }
}

impl Reply {
    /// Whether the request is to be cancelled, because nobody waits for it any more. That is reported once.
    pub(crate) fn take_cancellation(&mut self) -> bool {
        self.answer.is_closed() && std::mem::take(&mut self.is_cancellable)
    }

    /// Answers. Its results count as handed out until the frontend has written them, or is found to be gone.
    pub fn send(self, answer: Answer) {
        self.send_dependent(answer, Dependency::default());
    }

    /// Sends the answer. If the request was deferred, also adds its dependency to that of the handle.
    #[inline]
    pub(crate) fn send_dependent(self, answer: Answer, dependency: Dependency) {
        if let Some(deferred) = self.deferred.as_ref().filter(|_| !dependency.is_empty()) {
            deferred.with(|all| all.merge(dependency));
        }
        let held = self.handed_out.into_held(answer.result_bytes());
        // A frontend that has gone needs no answer.
        let _ = self.answer.send((answer, held));
    }
}

/// What a client has learned of the cluster, for its handles on any thread.
#[derive(Debug, Default)]
pub(crate) struct Learned {
    pub version: AtomicU16,
    pub restart: AtomicU16,
    pub view: AtomicU64,
    /// These two are kept only in a combined node.
    pub is_all_local: AtomicBool,
    pub epoch: AtomicU64,
    pub expired_keys: AtomicU64,
    pub is_memory_default: AtomicBool,
}

/// The way to a thread's cluster client.
#[derive(Clone, Debug)]
pub struct Handle {
    submissions: mpsc::Sender<Submission>,
    tables: SharedTables,
    pub(crate) transactions: Arc<AtomicU64>,
    handed_out: HandedOut,
    serving: watch::Sender<bool>,
    admission: Option<Admission>,
    pub(crate) clock: SharedClock,
    pub(crate) learned: Arc<Learned>,
    durability: Option<Durability>,
    deferred: Option<Arc<Deferred>>,
    cancels: bool,
    scope: Option<Scope>,
    /// The snapshot of that scope, which stays open while a handle has it.
    _snapshot: Option<Arc<Transaction>>,
}

impl Handle {
    /// A handle, and the end from which the client's thread takes requests.
    /// Results are counted in `handed_out` until they are written.
    pub fn new(tables: SharedTables, handed_out: HandedOut) -> (Handle, mpsc::Receiver<Submission>) {
        let (submissions, receiver) = mpsc::channel(WAITING_MAX);
        let (transactions, serving) = (Arc::default(), watch::Sender::new(false));
        let clock = SharedClock::default();
        let learned = Arc::new(Learned { version: ClusterVersion::OLDEST.0.into(), ..Learned::default() });
        let admission = None;
        (
            Handle {
                submissions,
                tables,
                transactions,
                handed_out,
                serving,
                admission,
                clock,
                learned,
                durability: None,
                deferred: None,
                cancels: false,
                scope: None,
                _snapshot: None,
            },
            receiver,
        )
    }

    /// A handle to the same cluster whose requests go to the returned end instead, so that a test can observe or fail them.
    pub fn intercepted(&self, handed_out: HandedOut) -> (Handle, mpsc::Receiver<Submission>) {
        let (submissions, receiver) = mpsc::channel(WAITING_MAX);
        (Handle { submissions, handed_out, ..self.clone() }, receiver)
    }

    /// The cluster version that the thread's client has learned. It never decreases.
    pub fn cluster_version(&self) -> ClusterVersion {
        ClusterVersion(self.learned.version.load(Ordering::Relaxed))
    }

    /// The number of the latest system restart that the thread's client knows of; 0 before the cluster's first start.
    pub fn system_restart(&self) -> u16 {
        self.learned.restart.load(Ordering::Relaxed)
    }

    /// The number of the latest membership view that the thread's client knows.
    pub fn view_number(&self) -> ViewNumber {
        ViewNumber(self.learned.view.load(Ordering::Relaxed))
    }

    /// Whether every primary is in this process, so that most reads take no round trip.
    pub fn has_only_local_primaries(&self) -> bool {
        self.learned.is_all_local.load(Ordering::Relaxed)
    }

    /// The newest epoch that the thread's client has seen. Its later commits have at least this epoch.
    pub fn local_epoch(&self) -> Epoch {
        Epoch(self.learned.epoch.load(Ordering::Relaxed))
    }

    /// The Redis keys that workers have deleted after their expiry, as of the last inspection of their evictions.
    pub fn expired_keys(&self) -> u64 {
        self.learned.expired_keys.load(Ordering::Relaxed)
    }

    /// Records the cluster version, for programs that drive the client themselves.
    pub fn set_cluster_version(&self, version: ClusterVersion) {
        self.learned.version.fetch_max(version.0, Ordering::Relaxed);
    }

    /// Whether the thread's client reaches all of the cluster; `false` at first.
    pub fn serving(&self) -> &watch::Sender<bool> {
        &self.serving
    }

    /// Counts bytes that a frontend has made of results as handed out, until what this returns is dropped.
    pub fn hold(&self, bytes: usize) -> Held {
        self.handed_out.hold(bytes)
    }

    /// A handle whose results are charged to this account.
    #[must_use]
    pub fn charged_to(&self, holder: Arc<dyn Holder>) -> Handle {
        let mut handle = self.clone();
        handle.handed_out.holder = Some(holder);
        handle
    }

    /// A handle with this choice for the requests that make none.
    #[must_use]
    pub fn with_durability(&self, durability: Option<Durability>) -> Handle {
        Handle { durability, ..self.clone() }
    }

    /// A handle whose writes are refused if their answers are dropped before they have begun to commit. Other handles let them finish.
    /// It must be used on its client's thread.
    #[must_use]
    pub fn cancelling(&self) -> Handle {
        Handle { cancels: true, ..self.clone() }
    }

    /// The durability of its requests, unless they or their tables choose one.
    pub fn durability(&self) -> Durability {
        self.durability.unwrap_or_else(|| self.default_durability())
    }

    /// The durability of tables that have none of their own.
    pub fn default_durability(&self) -> Durability {
        match self.learned.is_memory_default.load(Ordering::Relaxed) {
            true => Durability::Memory,
            false => Durability::Disk,
        }
    }

    /// A handle whose requests do not wait for the disks, unless they choose `Disk` themselves. It collects what their answers rest
    /// on, together with its clones. Nothing that derives from an answer may leave the process before [`Handle::await_safe`].
    #[must_use]
    pub fn deferring(&self) -> Handle {
        Handle { deferred: Some(Arc::default()), ..self.clone() }
    }

    /// What the answers of a deferring handle rest on, since it was last taken.
    #[inline]
    pub fn dependency(&self) -> Dependency {
        self.deferred.as_ref().map_or_else(Dependency::default, |deferred| deferred.with(|all| *all))
    }

    /// Returns the accumulated dependency and resets it to empty.
    #[inline]
    pub fn take_dependency(&self) -> Dependency {
        self.deferred.as_ref().map_or_else(Dependency::default, |deferred| deferred.with(std::mem::take))
    }

    /// Waits until no restart can undo what answers rest on.
    ///
    /// # Errors
    /// The error that replaces those answers.
    pub async fn await_safe(&self, dependency: Dependency) -> Result<(), Error> {
        if !dependency.must_wait() {
            return Ok(());
        }
        dependency.outcome(self.submit(Request::AwaitSafe(dependency)).await)
    }

    /// The tables.
    pub fn tables(&self) -> &SharedTables {
        &self.tables
    }

    /// A number that no other transaction or query scan of this thread's client has.
    pub fn new_id(&self) -> u64 {
        self.transactions.fetch_add(1, Ordering::Relaxed)
    }

    /// Gives up the transaction or snapshot with such a number, as dropping a [`Transaction`] does.
    pub fn abandon(&self, handle: u64) {
        drop(Transaction { handle, submissions: self.submissions.clone(), ended: false });
    }

    /// A name for an interactive transaction that no other one of this thread's client has.
    pub fn new_transaction(&self) -> Transaction {
        let handle = self.new_id();
        Transaction { handle, submissions: self.submissions.clone(), ended: false }
    }

    /// A handle whose requests run in this scope.
    #[must_use]
    pub fn within(&self, scope: Scope) -> Handle {
        Handle { scope: Some(scope), ..self.clone() }
    }

    /// Opens a snapshot; see [`Request::OpenSnapshot`]. Returns its epoch and a handle whose reads and scans see it. The snapshot
    /// is closed when that handle and its clones are dropped.
    ///
    /// # Errors
    /// If a data node does not respond, or the cluster version is below 6.
    pub async fn open_snapshot(&self, tables: TableSet, is_exact: bool) -> Result<(Handle, Epoch), Failure> {
        let name = self.new_transaction();
        match self.submit(Request::OpenSnapshot { handle: name.handle, tables, is_exact }).await {
            Answer::Snapshot(epoch) => Ok((
                Handle {
                    scope: Some(Scope::Snapshot(name.handle)),
                    _snapshot: Some(Arc::new(name)),
                    ..self.clone()
                },
                epoch,
            )),
            Answer::Failed(failure) => Err(failure),
            other => Err(Error::new(
                ErrorCode::Internal,
                format!("unexpected response to a snapshot request: {other:?}"),
            )
            .into()),
        }
    }

    /// A handle whose requests have to be admitted. Without it all are.
    #[must_use]
    pub fn with_admission(self, admission: Admission) -> Handle {
        Handle { admission: Some(admission), ..self }
    }

    /// Waits until so many operations are admitted.
    ///
    /// # Errors
    /// [`ErrorCode::Overloaded`] if that takes too long.
    pub async fn admit(&self, operations: usize) -> Result<Places, Error> {
        match &self.admission {
            Some(admission) => admission.admit(operations).await,
            None => Ok(None),
        }
    }

    /// Whether another call may come while so many of this thread are not answered, and so many operations of theirs wait to be
    /// admitted.
    ///
    /// # Errors
    /// [`ErrorCode::Overloaded`] if not.
    pub fn check_calls(&self, open: usize, waiting: usize) -> Result<(), Error> {
        self.admission.as_ref().map_or(Ok(()), |admission| admission.check_calls(open, waiting))
    }

    /// Hands a request over, when there is room for it; what is handed over from one task arrives in order. The answer
    /// comes through `Pending`.
    pub async fn begin(&self, request: Request) -> Pending {
        let places = self.admit(admission::operations(&request)).await;
        self.begin_admitted(request, places).await
    }

    /// Hands over a request that has been admitted, or has not.
    pub async fn begin_admitted(&self, request: Request, places: Result<Places, Error>) -> Pending {
        let places = match places {
            Ok(places) => places,
            Err(error) => {
                let (reply, pending) = self.reply(None);
                reply.send(Answer::Failed(error.into()));
                return pending;
            }
        };
        let (request, (reply, pending)) = (self.scoped(request), self.reply(places));
        if let Some(submitter) = self.direct() {
            submitter.submit(request, reply);
            return pending;
        }
        // If the client is gone, so is the sender of the answer.
        if let Ok(slot) = self.submissions.reserve().await {
            slot.send(Submission::Request(request, reply));
        }
        pending
    }

    /// Like [`Handle::begin`], if the client runs on this thread and the request need not wait. One that `is_admitted` takes no places.
    ///
    /// # Errors
    /// Returns the request otherwise.
    #[inline]
    #[expect(clippy::result_large_err, reason = "the caller passes the request on")]
    pub fn try_begin(&self, request: Request, is_admitted: bool) -> Result<Pending, Request> {
        let places = || match self.admission.as_ref().filter(|_| !is_admitted) {
            Some(admission) => admission.try_admit(admission::operations(&request)),
            None => Some(None),
        };
        let Some((submitter, places)) = self.direct().and_then(|direct| Some((direct, places()?))) else {
            return Err(request);
        };
        let (request, (reply, pending)) = (self.scoped(request), self.reply(places));
        submitter.submit(request, reply);
        Ok(pending)
    }

    /// The way past the channel, which must be empty so that no submission is overtaken.
    #[inline]
    fn direct(&self) -> Option<Rc<Submitter>> {
        Submitter::of(self).filter(|_| self.submissions.capacity() == WAITING_MAX)
    }

    #[inline]
    fn scoped(&self, request: Request) -> Request {
        panics::provoke("panic-in-request", &request);
        match self.scope {
            Some(scope) if !matches!(request, Request::AwaitSafe(_)) => {
                Request::Within(scope, Box::new(request))
            }
            _ => request,
        }
    }

    #[inline]
    fn reply(&self, places: Places) -> (Reply, Pending) {
        let (answer, receiver) = oneshot::channel();
        let (handed_out, deferred) = (self.handed_out.clone(), self.deferred.clone());
        let policy = Policy { durability: self.durability, is_deferred: deferred.is_some() };
        let is_cancellable = self.cancels;
        (
            Reply { answer, handed_out, policy, deferred, is_cancellable, _places: places },
            Pending { receiver, is_cancellable },
        )
    }

    /// Hands a request over and waits for its answer. For those who have done with its results at once.
    pub async fn submit(&self, request: Request) -> Answer {
        self.begin(request).await.answer().await
    }

    /// Runs operations, each on its own.
    pub async fn execute(&self, operations: Operations, options: Options) -> (Results, Option<Held>) {
        let places = self.admit(operations.count.into()).await;
        self.execute_admitted(operations, options, places).await
    }

    /// Runs operations that have been admitted; those that have not fail.
    pub async fn execute_admitted(
        &self,
        operations: Operations,
        options: Options,
        places: Result<Places, Error>,
    ) -> (Results, Option<Held>) {
        let count = usize::from(operations.count);
        let pending = self.begin_admitted(Request::Independent { operations, options }, places).await;
        match pending.delivery().await {
            (Answer::Operations(results), held) => (results, held),
            (Answer::Failed(failure), _) => (Results::failed(count, &failure), None),
            (other, _) => panic!("unexpected response to independent operations: {other:?}"),
        }
    }

    /// Cluster time, by which rows expire. Relative expiry times count from it, so they hold even if this machine's
    /// wall clock is wrong. Until a data node has reported the time, this is the wall clock.
    pub fn cluster_time(&self) -> ClusterTime {
        self.clock.read(Clock.now(), Handle::now())
    }

    /// Now, by this machine's wall clock.
    pub fn now() -> ClusterTime {
        let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        ClusterTime(u64::try_from(since.as_millis()).unwrap_or(u64::MAX))
    }
}

/// The name of an interactive transaction. To drop it gives the transaction up: it ends at once, unless its commit is under
/// way.
#[derive(Debug)]
pub struct Transaction {
    handle: u64,
    submissions: mpsc::Sender<Submission>,
    ended: bool,
}

impl Transaction {
    /// As statements have it.
    pub fn handle(&self) -> u64 {
        self.handle
    }

    /// An answer has said that it is over: there is nothing to give up.
    pub fn ended(mut self) {
        self.ended = true;
    }
}

impl Drop for Transaction {
    fn drop(&mut self) {
        if self.ended {
            return;
        }
        // Without a client or a runtime the thread is about to end, and the session with it.
        if let Err(TrySendError::Full(abandon)) = self.submissions.try_send(Submission::Abandon(self.handle))
            && let Ok(runtime) = runtime::Handle::try_current()
        {
            let submissions = self.submissions.clone();
            runtime.spawn(async move { drop(submissions.send(abandon).await) });
        }
    }
}

/// An answer that is awaited.
#[derive(Debug)]
pub struct Pending {
    receiver: oneshot::Receiver<(Answer, Held)>,
    /// Whether dropping it cancels the request.
    is_cancellable: bool,
}

impl Drop for Pending {
    #[inline]
    fn drop(&mut self) {
        if self.is_cancellable {
            Submitter::note_cancellation();
        }
    }
}

impl Pending {
    /// The answer; [`ErrorCode::Stopping`] if the client has gone.
    pub async fn answer(self) -> Answer {
        self.delivery().await.0
    }

    /// The answer, as [`Pending::answer`] has it, and what is to be kept until its results are written.
    pub async fn delivery(mut self) -> (Answer, Option<Held>) {
        poll_fn(|context| self.poll_delivery(context)).await
    }

    /// Polls for the result of [`Pending::delivery`].
    #[inline]
    pub fn poll_delivery(&mut self, context: &mut Context<'_>) -> Poll<(Answer, Option<Held>)> {
        let delivered = Pin::new(&mut self.receiver).poll(context);
        self.is_cancellable &= delivered.is_pending();
        delivered.map(|delivered| match delivered {
            Ok((answer, held)) => (answer, Some(held)),
            Err(_) => (Answer::Failed(stopping()), None),
        })
    }
}

fn stopping() -> Failure {
    Error::new(ErrorCode::Stopping, "the API node is stopping").into()
}
