//! The cluster client: the machine of one thread of an API node, or of a native client. It knows where every row is,
//! sends requests there, and does not rest until it can answer each truthfully.
//!
//! | module | what it does |
//! |---|---|
//! | `cluster` | config and views; links to the workers, and which of them serves which partition |
//! | `known_catalog` | the newest catalog, and its hand-off to the driver |
//! | `flushes` | when messages leave that can wait for others |
//! | `calls` | messages that await an answer |
//! | `dispatch` | calls on their way: sending, trying again, deadlines |
//! | `direct` | reads from a worker in the same process |
//! | `heartbeat` | the heartbeats of an API node |
//! | `operations` | independent operations and steps of scans |
//! | `ranges` | steps of scans by index, over all workers |
//! | `queries` | steps of query scans |
//! | `snapshots` | opening snapshots, and the routes of their reads |
//! | `transactions` | transactions in one request, and interactive ones |
//! | `large` | requests with large values, which take several requests of their own |
//! | `outcome` | what became of a commit whose answer was lost |
//! | `dependencies` | which requests are durable, and what their answers rest on |
//! | `durable` | answers that wait for the disks |
//! | `session` | numbers of transactions and commits, and the mark |
//! | `catalog` | changes of the catalog |
//! | `restarts` | what must not outlive the commits that a system restart undoes |
//! | `stream` | requests of the change stream |
//! | `inspect` | what workers tell people of themselves |
//!
//! What fails without having been applied is tried again until the request's deadline, but for the statements
//! of an interactive transaction after its first, which only its user can repeat. A transaction that is tried again has
//! a new id and keeps its timestamp. If a commit's answer is lost with its TC, the client asks for the outcome. The
//! results come with it. A result that was too large to keep is reported as a failure that
//! [is applied](twofold_proto::failure::Failure::is_applied). An outcome
//! that cannot be learned by the deadline is [`ErrorCode::OutcomePending`]; the client goes on asking for
//! [`Request::Status`] and for the session's mark.
//!
//! At its deadline a request is given up at its worker, too (`CancelOrd`): it waits for no lock any more and holds none,
//! unless it is being committed. A commit is answered some milliseconds later, so that its worker can say that nothing came of
//! it. [`Input::Abandon`] gives a transaction up before that.
//!
//! Nothing is allocated for an operation in the steady state: its bytes are kept in the reused slot of its call, and
//! those of all answers in a frame come in one [`Replies`].

mod calls;
mod catalog;
mod cluster;
mod dependencies;
mod direct;
mod dispatch;
mod durable;
mod flushes;
mod heartbeat;
mod inspect;
mod known_catalog;
mod large;
mod lost_change;
mod nearby;
mod operations;
mod origins;
mod outcome;
mod queries;
mod ranges;
mod replies;
mod restarts;
mod session;
mod snapshots;
mod stream;
#[cfg(test)]
pub(crate) mod tests;
mod transactions;

use std::{collections::BTreeMap, sync::Arc};

use twofold_proto::{
    Durability,
    access::Grant,
    catalog::Definitions,
    config::ClusterConfig,
    counters,
    error::{Error, ErrorCode},
    figure::Figure,
    format::ClusterVersion,
    ids::{Endpoint, Epoch, Incarnation},
    limits::{CLIENT_LINK_BYTES_MAX, TRANSACTION_BYTES_MAX},
    link::links::{LinkEffect, LinkId, LinkInput, Linked, Links},
    machine::Machine,
    message::Catalog,
    operation::OperationRef,
    random::Random,
    time::{ClusterClock, Duration, Time},
    view::View,
};

pub use self::{origins::Origin, restarts::check_restart};
use crate::request::{Answer, Dependency, HandedOut, Options, Policy, Request, Scope};
use calls::{Calls, Owner, Terms, Within};
use catalog::Changes;
use cluster::{Cluster, Peer};
use dependencies::TableDurability;
use dispatch::Dispatch;
use durable::{Basis, Held};
use flushes::Flushes;
use inspect::Inspections;
use known_catalog::KnownCatalog;
use large::Jobs;
use operations::{Batches, UnsentReads};
use ranges::Ranges;
use session::Session;
use snapshots::Snapshots;
use transactions::Transactions;

pub use large::{Evaluator, LARGE_REQUEST_BYTES_MAX};
pub use replies::Replies;

/// How long a request is tried if it does not say.
pub const DEFAULT_DEADLINE: Duration = Duration::from_secs(5);

/// How much later than a lock may be waited for it may be known that it was not to be had.
const LOCK_ANSWER_TIME: Duration = Duration::from_secs(1);

/// A time that never comes.
const NEVER: Time = Time(u64::MAX);

/// What bounds a client's memory. Past any of these a request is refused as [`ErrorCode::Overloaded`] or
/// [`ErrorCode::TooMany`] at once.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Bounds {
    /// Messages that await an answer.
    pub calls: usize,
    /// Bytes of their operations, kept to send them again.
    pub bytes: usize,
    /// Bytes in the link to one worker that it has not acknowledged, connected or not.
    pub link_bytes: usize,
    /// Interactive transactions.
    pub transactions: usize,
    /// Statements of one interactive transaction that wait for the one before.
    pub queued_statements: usize,
    /// Bytes of results that wait for the rest of their batch, or for frontends to write them. Past them reads fail, and
    /// writes are applied but lose their results.
    pub result_bytes: usize,
}

impl Default for Bounds {
    fn default() -> Bounds {
        Bounds {
            calls: 1 << 18,
            bytes: 256 << 20,
            link_bytes: 32 << 20,
            transactions: 1 << 16,
            queued_statements: 64,
            result_bytes: 256 << 20,
        }
    }
}

const _: () = assert!(TRANSACTION_BYTES_MAX < 32 << 20 && 32 << 20 <= CLIENT_LINK_BYTES_MAX);

/// What a client is made of.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Setup {
    /// The API node and its thread; node 0 for a native client.
    pub own: Endpoint,
    /// This life of the thread: the session of its transactions.
    pub incarnation: Incarnation,
    /// Name of the cluster.
    pub cluster: String,
    /// The management nodes.
    pub management: Vec<Endpoint>,
    /// Microseconds since 1970 at the [`Time`] 0 of this process: transactions are as old as their timestamps say.
    pub wall_clock_offset: u64,
    /// For the jitter of what is tried again.
    pub seed: u64,
    /// What bounds its memory.
    pub bounds: Bounds,
}

/// What happens to a client.
#[derive(Clone, PartialEq, Debug)]
pub enum Input<'a> {
    /// To one of its links.
    Link(LinkInput<'a>),
    /// A frontend asks; answered with one [`Effect::Answer`].
    Submit {
        /// Comes back with the answer. Tokens and handles from 2^63 to 2^63 + 2^48 are the client's own.
        token: u64,
        /// What it asks.
        request: Request,
        /// How durable it is, and who waits for that.
        policy: Policy,
    },
    /// One operation as a transaction of its own, in the default deadline; answered in one of [`Effect::Replies`].
    /// What is asked so costs no allocation.
    Operation {
        /// Comes back with the answer.
        token: u64,
        /// When it counts as done; `None` leaves that to the table and the cluster.
        durability: Option<Durability>,
        /// The operation.
        operation: OperationRef<'a>,
    },
    /// Nobody waits for the transaction of this handle any more. It ends at once, and its locks are freed, unless it is
    /// being committed. What of it was submitted is answered all the same. If the handle is a snapshot's, that is closed.
    Abandon {
        /// As in [`Statement`](crate::request::Statement). If no transaction has it, nothing happens.
        handle: u64,
    },
    /// The time it asked for has come.
    Timer,
    /// No more requests come: answer those that are there, end the session.
    Stop,
}

/// What a client wants done.
#[derive(Clone, PartialEq, Debug)]
pub enum Effect {
    /// About its links.
    Link(LinkEffect),
    /// The answer to a request.
    Answer {
        /// The request's.
        token: u64,
        /// The answer.
        answer: Answer,
        /// What it rests on, if the client has not waited for that.
        dependency: Dependency,
    },
    /// Answers to [`Input::Operation`]s, in the order in which they came.
    Replies(Replies),
    /// A config was adopted: it says where the nodes are that [`LinkEffect::Connect`] names from now on.
    Config(Arc<ClusterConfig>),
    /// Whether every partition has a primary that this client is connected to; once it changes, from `false` on.
    Serves(bool),
    /// After [`Input::Stop`]: all is answered. The client may go once its links are written.
    Ended,
    /// A worker has reported cluster time; this is the new estimate.
    Clock(ClusterClock),
    /// The cluster version has risen to this. It is [`ClusterVersion::OLDEST`] until then.
    Version(ClusterVersion),
}

counters! {
    /// What a client has done since its start.
    "client":
    /// Requests and single operations submitted
    submitted;
    /// Requests and single operations answered
    answered;
    /// Reads that shared the response to an identical read
    shared;
    /// Reads and scan steps resent after their worker was lost
    resent;
    /// Transaction outcome queries
    asked;
    /// Outcome queries redirected to the partition's primary because the TC did not know the transaction
    disowned;
    /// Requests cancelled at their worker because the deadline passed or the caller stopped waiting
    cancelled;
    /// Commits reported as pending
    pending;
    /// Commits whose outcome was learned after they had been reported as pending
    learned;
    /// Commits whose response was lost, and whose outcome was recovered in time
    recovered;
    /// Results of applied requests that could not be delivered
    results_lost;
    /// Snapshots opened; requests that arrive together share one
    snapshots;
    /// Requests that read or wrote values stored in parts, or tried to
    large_requests;
    /// Reads that were repeated in a snapshot, because their large value was replaced meanwhile
    large_rereads;
    /// Membership views adopted
    views;
    /// Links re-established after a worker dropped them
    links_renewed;
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Phase {
    Running,
    /// After [`Input::Stop`].
    Stopping,
    /// After [`Effect::Ended`].
    Ended,
}

/// The machine. See the module.
#[derive(Debug)]
pub struct Client {
    setup: Setup,
    /// Set if its certificate is restricted.
    grant: Option<Arc<Grant>>,
    now: Time,
    random: Random,
    phase: Phase,

    // What it knows of the cluster, and its connections.
    cluster: Cluster,
    catalog: KnownCatalog,
    tables: TableDurability,
    links: Links,
    peers: BTreeMap<LinkId, Peer>,
    flushes: Flushes,
    heartbeats: heartbeat::Heartbeats,
    /// Set if its process has a data node.
    direct: Option<Box<direct::Direct>>,

    // The messages that await an answer.
    session: Session,
    calls: Calls,
    dispatch: Dispatch,
    unsent_reads: UnsentReads,
    held: Held,

    // The requests in progress, by kind.
    batches: Batches,
    ranges: Ranges,
    snapshots: Snapshots,
    transactions: Transactions,
    jobs: Jobs,
    changes: Changes,
    inspections: Inspections,
    streams: stream::StreamRequests,
    /// That of the request that is being submitted.
    policy: Policy,

    // Its output.
    handed_out: Option<Box<dyn HandedOut>>,
    replies: Replies,
    effects: Vec<Effect>,
    counters: Counters,
    /// See [`Client::take_fan_out`].
    fans_out: bool,
}

impl Client {
    /// A client that connects to the management nodes with its first step.
    ///
    /// # Panics
    /// Panics if the incarnation is 0, or there are no management nodes.
    pub fn new(setup: Setup) -> Client {
        assert!(!setup.management.is_empty(), "a client learns of the cluster from its management nodes");
        assert_ne!(setup.incarnation, Incarnation(0), "an incarnation is not 0");
        Client {
            links: Links::new(setup.own, setup.incarnation, &setup.cluster),
            peers: BTreeMap::new(),
            grant: None,
            now: Time::default(),
            random: Random::new(setup.seed),
            phase: Phase::Running,
            cluster: Cluster::default(),
            catalog: KnownCatalog::default(),
            tables: TableDurability::default(),
            flushes: Flushes::default(),
            heartbeats: Default::default(),
            session: Session::default(),
            calls: Calls::default(),
            dispatch: Dispatch::default(),
            unsent_reads: UnsentReads::default(),
            held: Held::default(),
            batches: Batches::default(),
            ranges: Ranges::default(),
            snapshots: Snapshots::default(),
            transactions: Transactions::default(),
            jobs: Jobs::default(),
            changes: Changes::default(),
            inspections: Inspections::default(),
            streams: Default::default(),
            policy: Policy::default(),
            replies: Replies::default(),
            counters: Counters::default(),
            direct: None,
            handed_out: None,
            effects: Vec::new(),
            fans_out: false,
            setup,
        }
    }

    /// The config, once a management node has sent it.
    pub fn config(&self) -> Option<&Arc<ClusterConfig>> {
        self.cluster.config.as_ref()
    }

    /// The tables; version 0 before a management node has sent them.
    pub fn catalog(&self) -> &Arc<Catalog> {
        self.catalog.catalog()
    }

    /// A client whose certificate has this grant, if it is restricted.
    pub fn with_grant(setup: Setup, grant: Option<Arc<Grant>>) -> Client {
        let incarnation = grant.as_ref().map_or(setup.incarnation, |grant| grant.session(setup.incarnation));
        Client { grant, ..Client::new(Setup { incarnation, ..setup }) }
    }

    /// The start time of the cluster and its catalog, if that has changed since the last call.
    #[inline]
    pub fn take_catalog(&mut self) -> Option<(u32, Definitions)> {
        self.catalog.take()
    }

    /// The highest cluster version that a management node has reported.
    pub fn cluster_version(&self) -> ClusterVersion {
        self.cluster.version
    }

    /// The view that it has adopted; number 0 before the first.
    pub fn view(&self) -> &Arc<View> {
        &self.cluster.view
    }

    /// The newest epoch that it has heard of.
    pub fn epoch(&self) -> Epoch {
        self.cluster.epoch
    }

    /// Its estimate of cluster time.
    pub fn clock(&self) -> ClusterClock {
        self.cluster.clock
    }

    /// Whether it knows config, view and catalog, so that requests can be made.
    pub fn is_ready(&self) -> bool {
        self.cluster.config.is_some() && self.cluster.view.number.0 > 0 && self.catalog.is_known()
    }

    /// For the driver: whether a scan or a snapshot has sent something to the workers since the last call.
    #[inline]
    pub fn take_fan_out(&mut self) -> bool {
        std::mem::take(&mut self.fans_out)
    }

    /// What it has done.
    pub fn counters(&self) -> &Counters {
        &self.counters
    }

    /// Messages tried again, by the error that they had failed with.
    pub fn retried(&self) -> &BTreeMap<ErrorCode, u64> {
        self.dispatch.retried()
    }

    /// The number of its commits up to which it has all answers.
    pub fn mark(&self) -> u64 {
        self.session.mark()
    }

    /// From now on the results that frontends hold count for [`Bounds::result_bytes`].
    pub fn count_handed_out(&mut self, handed_out: Box<dyn HandedOut>) {
        self.handed_out = Some(handed_out);
    }

    /// Messages that await an answer, or wait to be sent again.
    pub fn in_flight(&self) -> usize {
        self.calls.len()
    }

    /// Whether nothing is under way: no request, no question, no open transaction.
    pub fn is_idle(&self) -> bool {
        self.calls.len() == 0
            && !self.held.has_answers()
            && self.changes.is_empty()
            && self.transactions.is_empty()
            && self.snapshots.len() == 0
            && self.jobs.is_empty()
    }

    #[inline]
    fn is_stopping(&self) -> bool {
        self.phase != Phase::Running
    }

    /// Microseconds since 1970.
    fn timestamp(&self) -> u64 {
        self.setup.wall_clock_offset + self.now.0 / 1000
    }

    fn deadline(&self, deadline: Option<Duration>) -> Time {
        self.now + deadline.unwrap_or(DEFAULT_DEADLINE)
    }

    fn terms(&self, deadline: Option<Duration>, within: Within) -> Terms {
        let lock_wait = Duration::from_millis(within.lock_options().timeout_ms.into()) + LOCK_ANSWER_TIME;
        Terms {
            deadline: self.now + deadline.unwrap_or(DEFAULT_DEADLINE.max(lock_wait)),
            is_extensible: deadline.is_none(),
            within,
            policy: self.policy,
        }
    }

    /// The terms of a request with these options.
    #[inline]
    fn terms_of(&self, options: &Options, within: Within) -> Terms {
        Terms { policy: self.policy.with(options.durability), ..self.terms(options.deadline, within) }
    }

    fn resolve(&self, scope: Scope, request: &Request) -> Result<Within, Error> {
        use Request::{Independent, Primaries, QueryStep, RangeStep, ScanStep, Statement, Transaction};
        match (scope, request) {
            (
                Scope::Snapshot(handle),
                Independent { .. } | ScanStep { .. } | RangeStep(_) | Primaries | QueryStep(_),
            ) => self.snapshots.number(handle).map(Within::Snapshot),
            (Scope::Locking(locking), Independent { .. } | Transaction { .. } | Statement(_)) => {
                self.lock_options(locking).map(Within::Locking)
            }
            _ => Err(Error::new(ErrorCode::Malformed, "the request cannot run in this scope")),
        }
    }

    fn push_link_effect(&mut self, effect: LinkEffect) {
        self.effects.push(Effect::Link(effect));
    }

    /// Gives an answer that rests on no commit.
    fn answer(&mut self, token: u64, answer: Answer) {
        self.deliver(token, answer, Dependency::default());
    }

    #[inline]
    fn deliver(&mut self, token: u64, answer: Answer, dependency: Dependency) {
        if self.jobs.has_asked(token) {
            return self.jobs.deliver_answer(token, answer, dependency);
        }
        self.counters.answered += 1;
        self.effects.push(Effect::Answer { token, answer, dependency });
    }

    fn answer_error(&mut self, token: u64, error: Error) {
        self.answer(token, Answer::Failed(error.into()));
    }

    fn submit(&mut self, token: u64, request: Request) {
        self.counters.submitted += 1;
        if self.is_stopping() && !matches!(request, Request::AwaitSafe(_)) {
            return self.answer_error(token, Error::new(ErrorCode::Stopping, "this client is stopping"));
        }
        let (within, request) = match request {
            Request::Within(scope, request) => match (self.resolve(scope, &request), *request) {
                (Ok(within), request) => (within, request),
                (Err(error), Request::Statement(statement)) => {
                    return self.refuse_statement(token, &statement, error);
                }
                (Err(error), _) => return self.answer_error(token, error),
            },
            request => (Within::Nothing, request),
        };
        self.submit_within(token, request, within);
    }

    #[inline]
    fn submit_within(&mut self, token: u64, request: Request, within: Within) {
        match request {
            Request::Within(..) => unreachable!("`resolve` refuses nested scopes"),
            Request::OpenSnapshot { handle, tables, is_exact } => {
                self.submit_snapshot(token, (handle, tables, is_exact), None)
            }
            Request::OpenOptimisticSnapshot { handle, tables, is_exact } => {
                let optimistic = self.optimistic_snapshot();
                self.submit_snapshot(token, (handle, tables, is_exact), optimistic);
            }
            Request::DescribeSnapshot(handle) => self.describe_snapshot(token, handle),
            Request::Independent { operations, options } => {
                self.submit_independent(token, operations, &options, within)
            }
            Request::Transaction { operations, isolation, options } => {
                self.submit_transaction(token, operations, isolation, &options, within);
            }
            Request::BlindTransaction(operations, durability) => {
                let options = Options { durability, ..Options::default() };
                self.submit_transaction(token, operations, Default::default(), &options, Within::Blind);
            }
            Request::Statement(statement) => self.submit_statement(token, statement, within),
            Request::ScanStep { .. } => self.submit_scan(token, request, within),
            Request::RangeStep(step) => self.submit_range(token, step, within),
            Request::Status(question) => self.submit_question(token, question),
            Request::AwaitDurable(epoch) => self.await_durable(token, epoch),
            Request::AwaitSafe(dependency) => {
                let basis = Basis::new(dependency, self.terms(None, within));
                self.hold_answer(Owner::Request(token), Answer::Safe, basis, Vec::new());
            }
            Request::Change(change) => self.submit_change(token, *change),
            Request::Inspect(subject) => self.submit_inspection(token, subject),
            Request::Stream(request) => self.submit_stream(token, &request),
            Request::Schema => self.submit_schema(token),
            Request::Primaries => self.submit_primaries(token, within),
            Request::QueryStep(step) => self.submit_query(token, step, within),
        }
    }

    fn submit_single(&mut self, token: u64, durability: Option<Durability>, operation: &OperationRef<'_>) {
        self.counters.submitted += 1;
        let (deadline, policy) = (self.now + DEFAULT_DEADLINE, Policy { durability, is_deferred: false });
        let terms = Terms { deadline, is_extensible: true, within: Within::Nothing, policy };
        if let Err(error) = self.operate(Owner::Operation(token), terms, operation) {
            self.counters.answered += 1;
            self.replies.push_error(token, error);
        }
    }

    fn on_timer(&mut self) {
        self.tick_calls();
        if self.transactions.due() <= self.now {
            self.forget_idle();
        }
        self.jobs.wake(self.now);
        self.tick_snapshots();
        self.tick_mark();
        self.tick_heartbeats();
        self.tick_held();
        self.tick_changes();
        self.tick_inspections();
        self.expire_stream_requests();
    }

    /// Hands the effects of a step to the driver.
    #[inline(always)]
    fn end_step(&mut self, effects: &mut Vec<Effect>) {
        if !self.replies.is_empty() {
            let empty = Replies::like(&self.replies);
            let replies = std::mem::replace(&mut self.replies, empty);
            self.effects.push(Effect::Replies(replies));
        }
        if self.is_stopping() {
            self.try_end();
        }
        std::mem::swap(&mut self.effects, effects);
    }

    /// After [`Input::Stop`]: ends the session when everything is answered.
    fn try_end(&mut self) {
        if self.phase == Phase::Ended
            || self.calls.has_owned()
            || self.held.has_answers()
            || !self.changes.is_empty()
            || !self.inspections.is_empty()
            || !self.streams.is_empty()
            || self.snapshots.is_opening()
            || !self.jobs.is_empty()
        {
            return;
        }
        self.phase = Phase::Ended;
        // Somebody may yet ask for the outcome of what was reported as pending.
        if self.session.open() == 0 {
            self.send_session_end();
        }
        self.effects.push(Effect::Ended);
    }
}

impl Machine for Client {
    type Input<'a> = Input<'a>;
    type Effect = Effect;

    fn step(&mut self, now: Time, input: Input<'_>, effects: &mut Vec<Effect>) {
        self.now = self.now.max(now);
        std::mem::swap(&mut self.effects, effects);
        if self.peers.is_empty() {
            self.connect_management();
        }
        match input {
            Input::Link(input) => self.step_link(input),
            Input::Submit { token, request, policy } => {
                self.policy = policy;
                self.submit(token, request);
            }
            Input::Operation { token, durability, operation } => {
                self.submit_single(token, durability, &operation)
            }
            Input::Abandon { handle } => {
                self.jobs.abandon(handle);
                self.abandon(handle);
                self.close_snapshot(handle);
            }
            Input::Timer => self.on_timer(),
            Input::Stop => {
                if self.phase == Phase::Running {
                    self.phase = Phase::Stopping;
                }
                self.tell_serves();
            }
        }
        self.run_jobs();
        self.end_step(effects);
    }

    fn next_timeout(&self) -> Option<Time> {
        if self.peers.is_empty() {
            return Some(self.now);
        }
        let due = self.dispatch.due().min(self.transactions.due()).min(self.flushes.due());
        let mut due =
            due.min(self.held.due()).min(self.jobs.due()).min(self.streams.due()).min(self.heartbeats.due);
        // These are usually empty, and even an empty iteration is noticeable here.
        if !self.changes.is_empty() || !self.inspections.is_empty() || self.snapshots.is_opening() {
            due = due.min(self.changes.due()).min(self.inspections.due()).min(self.snapshots.due());
        }
        (due != NEVER).then_some(due)
    }

    fn figures(&self, tell: &mut dyn FnMut(Figure)) {
        self.counters.figures().into_iter().for_each(&mut *tell);
        self.dispatch.figures(tell);
        self.direct.iter().for_each(|direct| direct.figures(tell));
        let mut gauge = |name, help, value| tell(Figure::gauge("client", name, help, value));
        gauge("calls", "Requests in flight", self.calls.iter().count() as u64);
        gauge("transactions", "Open interactive transactions", self.transactions.len() as u64);
        gauge("result_bytes", "Bytes of results not yet sent", self.result_bytes() as u64);
        gauge("view", "Number of the client's current membership view", self.cluster.view.number.counter());
        gauge("epoch", "Latest epoch known to the client", self.cluster.epoch.counter());
    }

    fn check(&self) {
        self.check_calls();
        self.check_transactions();
        for (id, link) in self.cluster.routes.links.iter().map(|&id| (id, self.links.get(id))) {
            assert_eq!(link.is_none(), id == LinkId::NONE, "a route over {id:?}, which is gone");
        }
    }
}

impl Linked for Client {
    fn link_input(input: LinkInput<'_>) -> Input<'_> {
        Input::Link(input)
    }

    fn link_effect(effect: Effect) -> Result<LinkEffect, Effect> {
        match effect {
            Effect::Link(effect) => Ok(effect),
            other => Err(other),
        }
    }

    fn links(&mut self) -> &mut Links {
        &mut self.links
    }

    fn end_turn(&mut self, now: Time, _: &mut Vec<Effect>) {
        self.now = self.now.max(now);
        self.unsent_reads.clear();
        self.pin_fresh_snapshot();
        let all = self.flushes.take_seal_all();
        // Heartbeats also go to joining workers, which have no epoch yet and would refuse this one.
        let epoch = if self.heartbeats.are_sent() { Epoch::default() } else { self.cluster.epoch };
        self.links.seal(epoch, all);
    }
}
