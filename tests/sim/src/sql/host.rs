//! The runner's host, on a simulated client. Timers run by true time, and the wall clock is that of the client's machine.

use std::{
    cell::{Cell, RefCell},
    collections::{BTreeMap, BTreeSet},
    fmt,
    future::{poll_fn, ready},
    pin::Pin,
    rc::{Rc, Weak},
    sync::Arc,
    task::{Context, Poll, Waker},
};

use twofold_cluster_client::{
    query::{Query, StepLimits},
    request::{Answer, Begin, CatalogVersion, Dependency, End, Policy, Request, Results},
    tables::Tables,
};
use twofold_datanode::mutation::Mutation;
use twofold_expr::{
    budget::Allowance, error::SqlError, expression::function, program::tree::Program, value::Datum,
};
use twofold_proto::{
    Durability,
    catalog::sql_profile::{SqlProfile, SqlSettings},
    config::ClusterConfig,
    error::Error,
    failure::Failure,
    format::ClusterVersion,
    ids::{Epoch, NodeId, TableId, ViewNumber},
    message::{Catalog, CatalogChange, Outcome, Status, TransactionState},
    random::Random,
    time::{ClusterTime, Duration, Time},
};
use twofold_sql_accounts::account::{Account, Identity};
use twofold_sql_exec::{IndexScan, Pending, Replies, TempFile, auto_increment::IdCache};
use twofold_sql_plan::statistics::TableStatistics;
use twofold_sql_runner::{
    Accounts, Admission, Cluster, Guard, Name, Node, NodeStatus, Quota, Scheduler, Severity, Sizes, Ticket,
    accounts::user::User, counters::CounterKey,
};

use super::{
    Shared,
    scans::{PlainScan, QueryScan},
};
use crate::world::{World, process::Process};

/// The upper half of the sessions' tokens and handles, and the name of their wakes.
pub const TOKENS: u64 = 0x7ffd_0000 << 32;

enum Command {
    Submit(u64, Box<Request>, Policy),
    Abandon(u64),
}

#[derive(Default)]
struct InFlight {
    answer: Option<Answer>,
    waker: Option<Waker>,
    /// Under a mutation, the state to report instead of a failure.
    pretends: Option<TransactionState>,
    deferred: Option<Rc<Cell<Dependency>>>,
}

/// The state that an API node keeps for all its threads.
#[derive(Default)]
struct Caches {
    statistics: BTreeMap<TableId, Arc<TableStatistics>>,
    sizes: Arc<Sizes>,
    ids: BTreeMap<CounterKey, IdCache>,
    /// The id caches that are being refilled, each with the tasks that wait for it.
    refilling: BTreeMap<CounterKey, Vec<Waker>>,
}

/// The host of one API node.
pub struct Port {
    this: Weak<Port>,
    pub(super) shared: Rc<Shared>,
    node: NodeId,
    random: RefCell<Random>,

    now: Cell<Time>,
    wall_clock: Cell<i64>,
    cluster_time: Cell<ClusterTime>,
    restart: Cell<u16>,
    view: Cell<ViewNumber>,
    version: Cell<ClusterVersion>,
    durability: Durability,
    /// What the answers to the running task rest on, if that is a session's.
    pub(super) deferred: RefCell<Option<Rc<Cell<Dependency>>>>,
    tables: RefCell<Arc<Tables>>,
    catalog_waiters: RefCell<Vec<Waker>>,
    commands: RefCell<Vec<Command>>,
    /// By token.
    in_flight: RefCell<BTreeMap<u64, InFlight>>,
    requests: Cell<u64>,
    searches: Cell<u64>,
    /// The handles of the transactions that lock tables, under the mutation `SwapWithoutLock`.
    lock_holders: RefCell<BTreeSet<u64>>,
    /// By their end and a unique number.
    timers: RefCell<BTreeMap<(Time, u64), Waker>>,
    spawned: RefCell<Vec<Pending<'static, ()>>>,
    has_crashed: Cell<bool>,
    caches: RefCell<Caches>,
}

impl fmt::Debug for Port {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Port").field(&self.node).finish()
    }
}

impl Port {
    pub(super) fn new(
        shared: Rc<Shared>,
        config: &ClusterConfig,
        node: NodeId,
        mut random: Random,
    ) -> Rc<Port> {
        // The kept seeds depend on this draw.
        random.one_in(6);
        Rc::new_cyclic(|this| Port {
            this: this.clone(),
            node,

            random: RefCell::new(random),
            now: Cell::default(),
            wall_clock: Cell::default(),
            cluster_time: Cell::default(),
            restart: Cell::default(),
            view: Cell::default(),
            version: Cell::default(),
            durability: config.durability,
            deferred: RefCell::default(),
            tables: RefCell::new(Arc::new(
                Tables::new(0, &Catalog::default(), config.partitions).expect("it is empty"),
            )),
            catalog_waiters: RefCell::default(),
            commands: RefCell::default(),
            in_flight: RefCell::default(),
            requests: Cell::default(),
            searches: Cell::default(),
            lock_holders: RefCell::default(),
            timers: RefCell::default(),
            spawned: RefCell::default(),
            has_crashed: Cell::default(),
            caches: RefCell::default(),
            shared,
        })
    }

    fn this(&self) -> Rc<Port> {
        self.this.upgrade().expect("it is in an Rc")
    }

    /// Adopts the client's catalog, if that is newer.
    pub fn read_catalog(&self, process: &Process) {
        let Some(client) = process.client_machine() else { return };
        self.version.set(client.cluster_version());
        self.view.set(client.view().number);
        let version =
            CatalogVersion { begun: client.view().number.begun(), number: client.catalog().version };
        if version > self.tables.borrow().version {
            let initial_profile = client.catalog().sql.initial_profile;
            let mut settings = SqlSettings { initial_profile, ..SqlSettings::default() };
            if self.shared.has_innodb_profile {
                // MySQL's lock timeouts would outlast a run.
                (settings.profile, settings.has_lock_wait_timeout) = (SqlProfile::Innodb, true);
            }
            self.tables.replace_with(|known| {
                let (old, new) = (known.definitions(), known.definitions().replaced_by(client.catalog()));
                Arc::new(known.updated_under(settings, version.begun, old, &new).expect("it is valid"))
            });
            self.catalog_waiters.take().into_iter().for_each(Waker::wake);
        }
    }

    pub fn read_clocks(&self, process: &Process, now: Time) {
        let local = process.clock.local(now);
        let estimate = process.client_machine().and_then(|client| client.clock().read(local));
        self.now.set(now);
        self.wall_clock.set((process.clock.wall_at_zero(now) + local.0 / 1000) as i64);
        self.restart.set(process.client_machine().map_or(0, |client| client.view().restart));
        self.cluster_time.set(estimate.unwrap_or(ClusterTime(process.clock.wall(now))));
    }

    pub fn fire_timers(&self, now: Time) {
        let mut timers = self.timers.borrow_mut();
        while let Some(timer) = timers.first_entry().filter(|timer| timer.key().0 <= now) {
            timer.remove().wake();
        }
    }

    pub fn next_timer(&self) -> Option<Time> {
        self.timers.borrow().first_key_value().map(|((end, _), _)| *end)
    }

    pub fn take_spawned(&self) -> Vec<Pending<'static, ()>> {
        self.spawned.take()
    }

    /// Whether the API node is to end without any clean-up, although its client goes on.
    pub fn has_crashed(&self) -> bool {
        self.has_crashed.get()
    }

    /// The number of requests so far.
    pub fn requests(&self) -> u64 {
        self.requests.get()
    }

    /// The number of query scans so far that have read the candidates of a search index.
    pub fn searches(&self) -> u64 {
        self.searches.get()
    }

    /// Hands the new requests to the client at this place.
    pub fn flush(&self, world: &mut World, place: usize) {
        for command in self.commands.take() {
            match command {
                Command::Submit(token, request, policy) => world.submit_with(place, token, *request, policy),
                Command::Abandon(handle) => world.abandon(place, handle),
            }
        }
    }

    pub fn answered(&self, token: u64, answer: Answer, mut dependency: Dependency) {
        let mut in_flight = self.in_flight.borrow_mut();
        let Some(request) = in_flight.get_mut(&token) else { return };
        if let Some(deferred) = &request.deferred {
            dependency.merge(deferred.get());
            deferred.set(dependency);
        }
        request.answer = Some(match (answer, request.pretends) {
            (Answer::Failed(_), Some(state)) => Answer::Statement {
                state,
                epoch: Epoch::default(),
                token: None,
                timestamp: 0,
                results: Results::default(),
            },
            (answer, _) => answer,
        });
        request.waker.take().into_iter().for_each(Waker::wake);
    }

    pub async fn ask(&self, request: Request) -> Result<Answer, Failure> {
        let ticket = self.start(request, Admission::Wait);
        match poll_fn(|task| self.poll(ticket, task)).await {
            Answer::Failed(failure) => Err(failure),
            answer => Ok(answer),
        }
    }

    /// Under `SwapWithoutLock`, the state in which a renewal or the commit of a table lock always appears to end.
    fn pretended_state(&self, request: &Request) -> Option<TransactionState> {
        match request {
            Request::Within(_, request) => self.pretended_state(request),
            Request::Statement(statement) if self.shared.mutation == Some(Mutation::SwapWithoutLock) => {
                let mut holders = self.lock_holders.borrow_mut();
                if statement.begin.is_some_and(|begin| begin.timestamp == Some(Begin::YIELDING)) {
                    holders.insert(statement.handle);
                }
                let state = match statement.end {
                    End::Stay => TransactionState::Open,
                    End::Commit => TransactionState::Committed,
                    End::Rollback => TransactionState::Aborted,
                };
                (statement.operations.count == 0 && holders.contains(&statement.handle)).then_some(state)
            }
            _ => None,
        }
    }
}

impl Cluster for Port {
    fn start(&self, request: Request, _: Admission) -> Ticket {
        let token = self.new_handle();
        let (pretends, deferred) = (self.pretended_state(&request), self.deferred.borrow().clone());
        let policy = Policy { durability: None, is_deferred: deferred.is_some() };
        let mut in_flight = InFlight { pretends, deferred, ..InFlight::default() };
        match request {
            Request::AwaitDurable(epoch) if self.shared.mutation == Some(Mutation::SwapBeforeDurable) => {
                in_flight.answer = Some(Answer::Status(Status::Decided(Outcome::Committed(epoch))));
            }
            Request::Change(ref change)
                if matches!(**change, CatalogChange::SwapTable(_)) && self.random.borrow_mut().one_in(12) =>
            {
                self.shared.mark("a rebuild stopped with its table closed");
                self.has_crashed.set(true);
            }
            request => self.commands.borrow_mut().push(Command::Submit(token, Box::new(request), policy)),
        }
        self.requests.update(|count| count + 1);
        self.in_flight.borrow_mut().insert(token, in_flight);
        Ticket(token)
    }

    fn poll(&self, ticket: Ticket, task: &mut Context<'_>) -> Poll<Answer> {
        let mut in_flight = self.in_flight.borrow_mut();
        let request = in_flight.get_mut(&ticket.0).expect("the ticket has not ended");
        let Some(answer) = request.answer.take() else {
            request.waker = Some(task.waker().clone());
            return Poll::Pending;
        };
        in_flight.remove(&ticket.0);
        Poll::Ready(answer)
    }

    fn forget(&self, ticket: Ticket) {
        self.in_flight.borrow_mut().remove(&ticket.0);
    }

    fn dependency(&self) -> Dependency {
        self.deferred.borrow().as_ref().map_or_else(Dependency::default, |deferred| deferred.get())
    }

    fn take_dependency(&self) -> Dependency {
        self.deferred.borrow().as_ref().map_or_else(Dependency::default, |deferred| deferred.take())
    }

    fn default_durability(&self) -> Durability {
        self.durability
    }

    /// An odd number, because the world abandons some transactions with even handles.
    fn new_handle(&self) -> u64 {
        TOKENS | self.shared.fresh() << 1 | 1
    }

    fn abandon(&self, handle: u64) {
        self.commands.borrow_mut().push(Command::Abandon(handle));
    }

    fn scan(&self, scan: IndexScan, snapshot: Option<Rc<Name>>) -> Box<dyn Replies<Results>> {
        self.shared.mark("an SQL statement ran a plain scan");
        Box::new(PlainScan::new(self.this(), scan, snapshot))
    }

    fn query(&self, query: Query, snapshot: Option<Rc<Name>>) -> Box<dyn Replies<Vec<u8>>> {
        self.shared.mark("an SQL statement ran a query scan");
        if !query.schema.search_indexes().is_empty() {
            let (.., search) =
                Program::decode_whole(&query.program).expect("the executor's programs are valid");
            self.searches.update(|count| count + u64::from(search.is_some_and(|search| !search.counts)));
        }
        let limits = match self.random.borrow_mut().one_in(3) {
            true => StepLimits { effort: 300, items: 10 },
            false => StepLimits::default(),
        };
        Box::new(QueryScan::new(self.this(), query, limits, snapshot))
    }

    fn cluster_version(&self) -> ClusterVersion {
        self.version.get()
    }

    fn system_restart(&self) -> u16 {
        self.restart.get()
    }

    fn view_number(&self) -> ViewNumber {
        self.view.get()
    }

    fn cluster_time(&self) -> ClusterTime {
        self.cluster_time.get()
    }

    fn tables(&self) -> Arc<Tables> {
        self.tables.borrow().clone()
    }

    fn wait_for(&self, version: CatalogVersion) -> Pending<'_, ()> {
        Box::pin(poll_fn(move |task| {
            if self.tables.borrow().version >= version {
                return Poll::Ready(());
            }
            self.catalog_waiters.borrow_mut().push(task.waker().clone());
            Poll::Pending
        }))
    }

    fn backup_rows(&self) -> Pending<'_, Result<Vec<Vec<Datum>>, Error>> {
        unreachable!("the workloads read no system tables")
    }

    fn link_rows(&self) -> Pending<'_, Result<Vec<Vec<Datum>>, Error>> {
        unreachable!("the workloads read no system tables")
    }
}

struct Timer {
    port: Rc<Port>,
    key: (Time, u64),
}

impl Future for Timer {
    type Output = ();

    fn poll(self: Pin<&mut Self>, task: &mut Context<'_>) -> Poll<()> {
        if self.key.0 <= self.port.now() {
            return Poll::Ready(());
        }
        self.port.timers.borrow_mut().insert(self.key, task.waker().clone());
        Poll::Pending
    }
}

impl Drop for Timer {
    fn drop(&mut self) {
        self.port.timers.borrow_mut().remove(&self.key);
    }
}

impl Scheduler for Port {
    fn now(&self) -> Time {
        self.now.get()
    }

    /// Takes at least a microsecond, so that no loop of pauses can stop the simulated time.
    fn sleep(&self, duration: Duration) -> Pending<'static, ()> {
        let end = self.now() + duration.max(Duration::from_micros(1));
        Box::pin(Timer { port: self.this(), key: (end, self.shared.fresh()) })
    }

    fn poll_turn(&self, _: &mut Context<'_>) -> Poll<()> {
        Poll::Ready(())
    }

    fn yield_now(&self) -> Pending<'static, ()> {
        self.sleep(Duration::ZERO)
    }

    fn spawn(&self, task: Pending<'static, ()>) {
        self.spawned.borrow_mut().push(task);
    }
}

/// The right to refill an id cache.
struct Refill(Rc<Port>, CounterKey);

impl Drop for Refill {
    fn drop(&mut self) {
        self.0.caches.borrow_mut().refilling.remove(&self.1).into_iter().flatten().for_each(Waker::wake);
    }
}

impl Node for Port {
    fn uptime(&self) -> Duration {
        self.now().since(Time(0))
    }

    fn statistics(&self, table: TableId) -> Option<Arc<TableStatistics>> {
        self.caches.borrow().statistics.get(&table).cloned()
    }

    fn store_statistics(&self, statistics: Arc<TableStatistics>) {
        self.caches.borrow_mut().statistics.insert(statistics.schema.id, statistics);
    }

    fn sizes(&self) -> Arc<Sizes> {
        self.caches.borrow().sizes.clone()
    }

    fn store_sizes(&self, sizes: Arc<Sizes>) {
        self.caches.borrow_mut().sizes = sizes;
    }

    fn with_id_cache(&self, key: CounterKey, change: &mut dyn FnMut(&mut IdCache)) {
        change(self.caches.borrow_mut().ids.entry(key).or_default());
    }

    fn lock_id_cache(&self, key: CounterKey) -> Pending<'_, Box<dyn Guard>> {
        Box::pin(poll_fn(move |task| {
            let refilling = &mut self.caches.borrow_mut().refilling;
            if let Some(waiters) = refilling.get_mut(&key) {
                waiters.push(task.waker().clone());
                return Poll::Pending;
            }
            refilling.insert(key, Vec::new());
            Poll::Ready(Box::new(Refill(self.this(), key)) as Box<dyn Guard>)
        }))
    }

    fn forget_id_cache(&self, key: CounterKey) {
        self.caches.borrow_mut().ids.remove(&key);
    }

    fn temp_file(&self) -> Result<Box<dyn TempFile>, SqlError> {
        self.shared.mark("an SQL statement spilled to a file");
        Ok(Box::new(MemoryFile(Vec::new())))
    }

    fn node_quota(&self) -> Rc<dyn Quota> {
        Rc::new(NoQuota)
    }

    fn status(&self) -> NodeStatus {
        unreachable!("the workloads read no system tables")
    }

    fn processes(&self, _: &Identity, _: bool) -> Vec<Vec<Datum>> {
        unreachable!("the workloads read no system tables")
    }

    fn memory_rows(&self, _: twofold_proto::ids::NodeId, _: &Identity) -> Vec<Vec<Datum>> {
        unreachable!("the workloads read no system tables")
    }

    fn kill<'a>(&'a self, _: u64, _: bool, _: &'a Identity) -> Pending<'a, Result<(), SqlError>> {
        unreachable!("the workloads run no KILL")
    }

    fn transaction_clients<'a>(
        &'a self,
        _: &'a twofold_proto::config::ClusterConfig,
    ) -> Pending<'a, twofold_sql_bind::system::lock_waits::Clients> {
        unreachable!("the workloads read no system tables")
    }

    fn digest_rows(&self) -> Vec<Vec<Datum>> {
        unreachable!("the workloads read no system tables")
    }

    fn log(&self, severity: Severity, text: fmt::Arguments<'_>) {
        if severity == Severity::Info && text.to_string().contains("abandoned table") {
            self.shared.mark("an abandoned hidden table was swept");
        }
    }
}

impl Accounts for Port {
    fn read_user<'a>(&'a self, _: &'a Account) -> Pending<'a, Result<Option<User>, SqlError>> {
        unreachable!("all sessions and definers are root")
    }

    fn refresh_accounts(&self) -> Pending<'_, ()> {
        unreachable!("all sessions and definers are root")
    }

    fn reload_tls(&self) -> Option<Result<(), String>> {
        None
    }
}

impl function::Host for Port {
    fn entropy(&self) -> u64 {
        self.random.borrow_mut().next_u64()
    }

    fn wall_clock(&self) -> i64 {
        self.wall_clock.get()
    }

    fn uuid_time(&self) -> u64 {
        self.shared.fresh()
    }

    fn uuid_node(&self) -> u64 {
        self.node.0.into()
    }

    fn node_id(&self) -> u16 {
        self.node.0
    }
}

#[derive(Debug)]
struct NoQuota;

impl Allowance for NoQuota {
    fn grant(&self, _: usize) -> Result<(), Error> {
        Ok(())
    }

    fn give_back(&self, _: usize) {}

    fn most(&self) -> usize {
        usize::MAX
    }

    fn free(&self) -> usize {
        usize::MAX
    }
}

impl Quota for NoQuota {
    fn reserve_operation(&self) -> Result<Duration, Error> {
        Ok(Duration::ZERO)
    }

    fn spend_operation(&self) {}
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
