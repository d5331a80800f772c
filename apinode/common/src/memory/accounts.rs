//! The tree of memory accounts: the node, its users, and the requests of each user on each connection.
//!
//! A [`Reservation`] charges all three levels and returns its bytes when it is dropped. Nothing here waits, reads a clock or
//! touches a socket. Callers reserve in chunks and leave small amounts uncounted, so small requests reach no shared counter.
//!
//! A budget that is full is reclaimed from *stalled* connections, whose clients have stopped reading, or have stopped in the middle
//! of a request. Such a connection is evicted: its bytes count as free at once, and its task releases them when it next runs.

use std::{
    cmp::Reverse,
    ops::Deref,
    sync::{
        Arc, Mutex, Weak,
        atomic::{AtomicBool, AtomicU8, AtomicU64, AtomicUsize, Ordering::Relaxed},
    },
    task::Waker,
};

use futures_util::task::AtomicWaker;
use twofold_cluster_client::request::ResultDemand;
use twofold_sql_accounts::account::Account as UserName;

use crate::lock;

/// A connection lags in a [tick](Node::tick) if it transfers less than this fraction of the bytes that it holds.
const PROGRESS_DIVISOR: usize = 128;
/// Consecutive ticks at which a connection must lag to be stalled.
const STALL_TICKS: u8 = 3;
/// Stalled connections may keep this fraction of a budget, so that overload does not disconnect every client that pauses.
const STALLED_DIVISOR: usize = 16;
/// The fraction of a thread's results that is kept for accounts that hold little.
const RESERVE_DIVISOR: usize = 8;
/// The fraction of a thread's results up to which an account holds little.
const LITTLE_DIVISOR: usize = 256;

/// The use of some memory.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Purpose {
    /// Rows, keys and groups of SQL statements, cursors and stored programs.
    Statements,
    /// Large input and output buffers, queued commands, watched keys, subscriptions and published messages.
    RedisBuffers,
    /// Values that Redis transactions have loaded.
    RedisCopies,
    /// The room that a running script has to grow its Lua heap, and its buffers outside the heap.
    Scripts,
    /// Lua heaps that are kept between scripts.
    Interpreters,
    /// The bodies of HTTP requests.
    HttpBodies,
    /// Large gRPC messages, from their header until they have been executed.
    GrpcRequests,
    /// Large SQL and memcached requests, until they have arrived in full.
    PartialRequests,
    /// Results that the cluster client has delivered. It enforces their limit for each thread; see [`Account::admits`].
    Results,
    /// The messages that wait for a subscriber. Subscribers share them, so the node pays for each once, as `RedisBuffers`.
    RedisBacklog,
}

impl Purpose {
    /// Every purpose.
    pub const ALL: [Purpose; 10] = {
        use Purpose::*;
        [
            Statements,
            RedisBuffers,
            RedisCopies,
            Scripts,
            Interpreters,
            HttpBodies,
            GrpcRequests,
            PartialRequests,
            Results,
            RedisBacklog,
        ]
    };

    /// Whether it counts towards the node's working memory and its user's quota.
    pub fn is_working(self) -> bool {
        use Purpose::*;
        matches!(self, Statements | RedisBuffers | RedisCopies | Scripts | Interpreters)
    }

    /// Whether it is charged to a budget of the node. The others are only recorded in their account.
    fn has_budget(self) -> bool {
        !matches!(self, Purpose::Results | Purpose::RedisBacklog)
    }
}

/// One of the node's budgets.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Pool {
    /// All purposes that are [working memory](Purpose::is_working).
    Working,
    /// Only the memory for this purpose.
    Only(Purpose),
}

impl Pool {
    /// Whether releasing memory of this purpose makes room in the pool.
    fn is_relieved_by(self, purpose: Purpose) -> bool {
        let purpose = if purpose == Purpose::RedisBacklog { Purpose::RedisBuffers } else { purpose };
        self == Pool::Only(purpose) || (self == Pool::Working && purpose.is_working())
    }
}

/// The limit, in bytes, that refused a reservation.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Refusal {
    /// The user's quota of this many bytes is used up.
    Quota(usize),
    /// This pool of the node, of this many bytes, is used up.
    Node(Pool, usize),
    /// That of a single request.
    TooLarge(usize),
    /// The connection has been evicted.
    Evicted,
}

/// An amount with a limit.
#[derive(Debug)]
pub struct Budget {
    limit: AtomicUsize,
    used: AtomicUsize,
}

impl Default for Budget {
    fn default() -> Budget {
        Budget { limit: AtomicUsize::new(usize::MAX), used: AtomicUsize::new(0) }
    }
}

impl Budget {
    /// `usize::MAX` if there is none.
    pub fn limit(&self) -> usize {
        self.limit.load(Relaxed)
    }

    /// A limit below the amount in use refuses only further requests.
    pub fn set_limit(&self, limit: usize) {
        self.limit.store(limit, Relaxed);
    }

    /// The amount that is reserved.
    pub fn used(&self) -> usize {
        self.used.load(Relaxed)
    }

    /// The amount that remains below the limit.
    pub fn free(&self) -> usize {
        self.limit().saturating_sub(self.used())
    }

    /// Takes `amount` if it fits.
    pub fn take(&self, amount: usize) -> bool {
        self.take_with_credit(amount, 0)
    }

    /// `credit` is in use, but about to be released.
    fn take_with_credit(&self, amount: usize, credit: usize) -> bool {
        let ceiling = self.limit().saturating_add(credit);
        let add = |used: usize| used.checked_add(amount).filter(|used| *used <= ceiling);
        self.used.fetch_update(Relaxed, Relaxed, add).is_ok()
    }

    /// Gives back a reserved amount.
    pub fn release(&self, amount: usize) {
        self.used.fetch_sub(amount, Relaxed);
    }
}

/// The root of the tree.
#[derive(Debug, Default)]
pub(crate) struct Node {
    working: Budget,
    purposes: [Budget; Purpose::ALL.len()],
    connections: Members<Connection>,
    /// As of the last tick. Reclaiming looks only at these, so a refusal is cheap while all clients read.
    stalled: Mutex<Vec<Weak<Connection>>>,
    evictions: AtomicU64,
}

impl Node {
    pub fn budget(&self, pool: Pool) -> &Budget {
        match pool {
            Pool::Working => &self.working,
            Pool::Only(purpose) => &self.purposes[purpose as usize],
        }
    }

    /// Adds a connection, which stays in the tree while anything refers to it.
    pub fn connect(self: &Arc<Node>, label: Label) -> Arc<Connection> {
        let connection = Arc::new(Connection { node: self.clone(), label, ..Connection::default() });
        self.connections.add(&connection);
        connection
    }

    pub fn connections(&self) -> Vec<Arc<Connection>> {
        self.connections.all()
    }

    /// The number of connections that have been evicted.
    pub fn evictions(&self) -> u64 {
        self.evictions.load(Relaxed)
    }

    /// Finds the stalled connections. To be called at a fixed interval.
    pub fn tick(&self) {
        let mut connections = self.connections();
        connections.retain(|connection| connection.tick());
        *lock(&self.stalled) = connections.iter().map(Arc::downgrade).collect();
    }

    /// The budget may be exceeded by `excess`.
    fn take(&self, pool: Pool, bytes: usize, excess: usize, requester: &Connection) -> Result<(), Refusal> {
        let budget = self.budget(pool);
        let ceiling = budget.limit().saturating_add(excess);
        let take_reclaimed = || {
            let shortfall = budget.used().saturating_add(bytes).saturating_sub(ceiling);
            budget.take_with_credit(bytes, excess + self.reclaim(pool, budget.limit(), shortfall, requester))
        };
        if budget.take_with_credit(bytes, excess) || (bytes <= ceiling && take_reclaimed()) {
            return Ok(());
        }
        Err(Refusal::Node(pool, budget.limit()))
    }

    /// Evicts stalled connections, largest first, unless that cannot cover `shortfall`. Returns the bytes of the pool that
    /// evicted connections still hold.
    #[cold]
    fn reclaim(&self, pool: Pool, limit: usize, shortfall: usize, requester: &Connection) -> usize {
        if requester.is_stalled() {
            return 0;
        }
        // The lock is held to the end, so that two threads do not evict for the same shortfall.
        let stalled = lock(&self.stalled);
        let shares_pool = |connection: &Arc<Connection>| {
            pool != Pool::Only(Purpose::Results) || connection.label.thread == requester.label.thread
        };
        let (mut credit, mut candidates) = (0, Vec::new());
        for connection in stalled.iter().filter_map(Weak::upgrade).filter(shares_pool) {
            let bytes = connection.bytes(|purpose| pool.is_relieved_by(purpose));
            if connection.is_evicted() {
                credit += bytes;
            } else if connection.is_stalled() {
                candidates.push((bytes, connection));
            }
        }
        candidates.sort_by_key(|(bytes, connection)| (connection.is_spared.load(Relaxed), Reverse(*bytes)));
        let total: usize = candidates.iter().map(|(bytes, _)| bytes).sum();
        let (mut freed, mut victims) = (0, Vec::new());
        for (bytes, connection) in candidates {
            if credit + freed >= shortfall || total - freed <= limit / STALLED_DIVISOR {
                break;
            }
            freed += bytes;
            victims.push(connection);
        }
        if credit + freed < shortfall {
            return credit;
        }
        for victim in victims {
            victim.is_evicted.store(true, Relaxed);
            victim.task.wake();
            self.evictions.fetch_add(1, Relaxed);
        }
        credit + freed
    }
}

/// The working memory of a user on all connections.
#[derive(Debug)]
pub struct User {
    /// Who it is.
    pub name: UserName,
    /// The limit on the memory of all its connections.
    pub quota: Budget,
}

/// Identifies a connection.
#[derive(Clone, Default, Debug)]
pub struct Label {
    /// `None` for the node's own work.
    pub protocol: Option<&'static str>,
    pub id: u64,
    pub peer: Option<std::net::SocketAddr>,
    /// The name in the cluster certificate by which the client is authenticated.
    pub certificate: Option<String>,
    /// The thread whose cluster client delivers its results.
    pub thread: Option<std::thread::ThreadId>,
}

/// A client's connection: the unit that stalls and is evicted. It has an account for each user who sends requests on it.
#[derive(Debug, Default)]
pub struct Connection {
    node: Arc<Node>,
    /// How reports name it.
    pub label: Label,
    accounts: Members<Account>,
    /// Bytes written, or received of an awaited request, since the last tick.
    transferred: AtomicUsize,
    /// Whether the socket refused the last write.
    is_blocked: AtomicBool,
    /// Responses that wait for the client's flow control, while the socket may accept those of other calls.
    unread_responses: AtomicUsize,
    /// Requests that hold memory, and whose rest the client has yet to send.
    awaited_requests: AtomicUsize,
    /// Large gRPC messages that wait for memory.
    pub queued_messages: Budget,
    lagging_ticks: AtomicU8,
    is_evicted: AtomicBool,
    /// Set by CLIENT NO-EVICT: it is evicted only after all other stalled connections.
    pub is_spared: AtomicBool,
    /// Whether the log has reported its eviction.
    pub is_eviction_logged: AtomicBool,
    task: AtomicWaker,
}

impl Connection {
    /// The account of a user's requests. Without a user, no quota applies.
    pub fn account(self: &Arc<Connection>, user: Option<&Arc<User>>) -> Arc<Account> {
        let is_same =
            |account: &Arc<Account>| account.user.as_ref().map(Arc::as_ptr) == user.map(Arc::as_ptr);
        self.accounts().into_iter().find(is_same).unwrap_or_else(|| {
            let (connection, user, bytes) = (self.clone(), user.cloned(), Default::default());
            let account = Arc::new(Account { connection, user, bytes });
            self.accounts.add(&account);
            account
        })
    }

    /// The accounts of its users.
    pub fn accounts(&self) -> Vec<Arc<Account>> {
        self.accounts.all()
    }

    fn bytes(&self, counts: impl Fn(Purpose) -> bool) -> usize {
        let accounts = self.accounts();
        let total = |purpose| accounts.iter().map(|account| account.bytes(purpose)).sum::<usize>();
        Purpose::ALL.into_iter().filter(|purpose| counts(*purpose)).map(total).sum()
    }

    /// Records that the socket accepted a write.
    #[inline]
    pub fn wrote(&self, bytes: usize) {
        self.transferred.fetch_add(bytes, Relaxed);
        self.is_blocked.store(false, Relaxed);
    }

    /// Records that the socket refused a write.
    pub fn blocked(&self) {
        self.is_blocked.store(true, Relaxed);
    }

    /// Records a response that is ready to be sent, until the result is dropped.
    pub fn unread_response(self: &Arc<Connection>) -> UnreadResponse {
        self.unread_responses.fetch_add(1, Relaxed);
        UnreadResponse(self.clone())
    }

    /// Records that a part of an [awaited request](AwaitedRequest) has arrived.
    #[inline]
    pub fn received(&self, bytes: usize) {
        self.transferred.fetch_add(bytes, Relaxed);
    }

    /// Sets the task that an eviction wakes.
    pub fn wake_on_eviction(&self, task: &Waker) {
        self.task.register(task);
    }

    /// Whether it must close because others need its memory.
    #[inline]
    pub fn is_evicted(&self) -> bool {
        self.is_evicted.load(Relaxed)
    }

    /// Whether it waits for its client to read.
    pub fn is_sending(&self) -> bool {
        self.is_blocked.load(Relaxed) || self.unread_responses.load(Relaxed) > 0
    }

    /// Whether it waits for its client to finish a request.
    pub fn is_receiving(&self) -> bool {
        self.awaited_requests.load(Relaxed) > 0
    }

    fn is_waiting(&self) -> bool {
        self.is_sending() || self.is_receiving()
    }

    /// An evicted connection stays stalled.
    pub fn is_stalled(&self) -> bool {
        self.is_evicted() || (self.lagging_ticks.load(Relaxed) == STALL_TICKS && self.is_waiting())
    }

    /// Returns whether it is stalled.
    fn tick(&self) -> bool {
        let transferred = self.transferred.swap(0, Relaxed);
        let lags = self.is_waiting() && transferred <= self.bytes(|_| true) / PROGRESS_DIVISOR;
        let ticks = if lags { STALL_TICKS.min(self.lagging_ticks.load(Relaxed) + 1) } else { 0 };
        self.lagging_ticks.store(ticks, Relaxed);
        self.is_stalled()
    }
}

/// See [`Connection::unread_response`].
#[derive(Debug)]
pub struct UnreadResponse(Arc<Connection>);

impl Drop for UnreadResponse {
    fn drop(&mut self) {
        self.0.unread_responses.fetch_sub(1, Relaxed);
    }
}

/// Records, until it is dropped, that a connection holds memory for a request and waits for the rest of it.
#[derive(Debug)]
pub struct AwaitedRequest<C: Deref<Target = Connection>>(C);

impl<C: Deref<Target = Connection>> AwaitedRequest<C> {
    /// Starts to wait for the rest of a request on this connection.
    pub fn new(connection: C) -> AwaitedRequest<C> {
        connection.awaited_requests.fetch_add(1, Relaxed);
        AwaitedRequest(connection)
    }
}

impl<C: Deref<Target = Connection>> Drop for AwaitedRequest<C> {
    fn drop(&mut self) {
        self.0.awaited_requests.fetch_sub(1, Relaxed);
    }
}

/// A leaf of the tree: the requests of one user on one connection.
#[derive(Debug)]
pub struct Account {
    /// The connection that it belongs to.
    pub connection: Arc<Connection>,
    /// The user whose quota it counts against.
    pub user: Option<Arc<User>>,
    bytes: [AtomicUsize; Purpose::ALL.len()],
}

impl Account {
    /// The bytes that it holds for a purpose.
    pub fn bytes(&self, purpose: Purpose) -> usize {
        self.bytes[purpose as usize].load(Relaxed)
    }

    fn quota(&self, purpose: Purpose) -> Option<&Budget> {
        self.user.as_ref().filter(|_| purpose.is_working()).map(|user| &user.quota)
    }

    /// The budgets above it that limit a purpose.
    pub fn budgets(&self, purpose: Purpose) -> impl DoubleEndedIterator<Item = &Budget> {
        let node = &self.connection.node;
        let working = purpose.is_working().then_some(&node.working);
        [self.quota(purpose), Some(node.budget(Pool::Only(purpose))), working].into_iter().flatten()
    }

    /// Charges all levels, or none. Prefer a [`Reservation`], which cannot forget the release.
    #[inline]
    pub fn charge(&self, purpose: Purpose, bytes: usize) -> Result<(), Refusal> {
        self.charge_beyond(purpose, bytes, 0)
    }

    /// The purpose's own budget may be exceeded by `excess`.
    #[inline]
    fn charge_beyond(&self, purpose: Purpose, bytes: usize, excess: usize) -> Result<(), Refusal> {
        if purpose.has_budget() {
            self.charge_budgets(purpose, bytes, excess)?;
        }
        self.bytes[purpose as usize].fetch_add(bytes, Relaxed);
        Ok(())
    }

    fn charge_budgets(&self, purpose: Purpose, bytes: usize, excess: usize) -> Result<(), Refusal> {
        let (connection, node) = (&*self.connection, &self.connection.node);
        if connection.is_evicted() {
            return Err(Refusal::Evicted);
        }
        // The quota comes first, so that a request that exceeds it evicts nobody.
        if let Some(quota) = self.quota(purpose).filter(|quota| !quota.take(bytes)) {
            return Err(Refusal::Quota(quota.limit()));
        }
        let own = Pool::Only(purpose);
        let taken = node.take(own, bytes, excess, connection).and_then(|()| match purpose.is_working() {
            true => node
                .take(Pool::Working, bytes, 0, connection)
                .inspect_err(|_| node.budget(own).release(bytes)),
            false => Ok(()),
        });
        taken.inspect_err(|_| self.quota(purpose).into_iter().for_each(|quota| quota.release(bytes)))
    }

    /// Gives back bytes that it holds for a purpose.
    #[inline]
    pub fn release(&self, purpose: Purpose, bytes: usize) {
        self.bytes[purpose as usize].fetch_sub(bytes, Relaxed);
        if purpose.has_budget() {
            // The quota comes last, or the user could take the bytes again while the node still counts them.
            self.budgets(purpose).rev().for_each(|budget| budget.release(bytes));
        }
    }

    /// Whether the thread may buffer a further result for it. A client is not known to be stalled for some ticks, so the end
    /// of the budget is kept from accounts that already hold much.
    pub fn admits(&self, ResultDemand { bytes, collected, used, limit }: ResultDemand) -> bool {
        let connection = &*self.connection;
        let holds_little = self.bytes(Purpose::Results) + collected <= limit / LITTLE_DIVISOR;
        let ceiling = if holds_little { limit } else { limit - limit / RESERVE_DIVISOR };
        let shortfall = (used + bytes).saturating_sub(ceiling);
        shortfall == 0
            || connection.node.reclaim(Pool::Only(Purpose::Results), limit, shortfall, connection)
                >= shortfall
    }
}

/// Bytes that are charged to an account until this is dropped.
#[derive(Debug)]
pub struct Reservation {
    account: Arc<Account>,
    purpose: Purpose,
    bytes: usize,
}

impl Reservation {
    /// An empty one.
    pub fn new(account: &Arc<Account>, purpose: Purpose) -> Reservation {
        Reservation { account: account.clone(), purpose, bytes: 0 }
    }

    /// The bytes that it holds.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// A refusal changes nothing.
    pub fn grow(&mut self, bytes: usize) -> Result<(), Refusal> {
        if bytes > 0 {
            self.account.charge(self.purpose, bytes)?;
            self.bytes += bytes;
        }
        Ok(())
    }

    /// Releases at most the bytes that it has.
    pub fn shrink(&mut self, bytes: usize) {
        let bytes = bytes.min(self.bytes);
        if bytes > 0 {
            self.account.release(self.purpose, bytes);
            self.bytes -= bytes;
        }
    }

    /// Only growth can be refused.
    pub fn resize(&mut self, bytes: usize) -> Result<(), Refusal> {
        self.shrink(self.bytes.saturating_sub(bytes));
        self.grow(bytes - self.bytes)
    }

    /// Like `resize`, but only the other reservations have to fit in the purpose's budget. A request of any valid size is therefore
    /// possible, and the budget is exceeded by at most one. The reservation that grew last can always grow again, so requests that
    /// wait for each other cannot deadlock.
    pub fn resize_request(&mut self, bytes: usize) -> Result<(), Refusal> {
        self.shrink(self.bytes.saturating_sub(bytes));
        if bytes > self.bytes {
            self.account.charge_beyond(self.purpose, bytes - self.bytes, bytes)?;
            self.bytes = bytes;
        }
        Ok(())
    }

    /// The bytes by which it could grow now, without evicting anyone.
    pub fn room(&self) -> usize {
        self.account.budgets(self.purpose).map(Budget::free).min().unwrap_or(usize::MAX)
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.shrink(self.bytes);
    }
}

/// The children of a level of the tree. They keep their parent alive, and leave without taking its lock.
#[derive(Debug)]
struct Members<T>(Mutex<Vec<Weak<T>>>);

impl<T> Default for Members<T> {
    fn default() -> Members<T> {
        Members(Mutex::default())
    }
}

impl<T> Members<T> {
    fn add(&self, member: &Arc<T>) {
        let mut members = lock(&self.0);
        if members.len() == members.capacity() {
            members.retain(|member| member.strong_count() > 0);
            // Leaves room for as many again, so that the pass above takes amortized constant time.
            let live = members.len();
            members.reserve(live);
        }
        members.push(Arc::downgrade(member));
    }

    fn all(&self) -> Vec<Arc<T>> {
        lock(&self.0).iter().filter_map(Weak::upgrade).collect()
    }
}

#[cfg(test)]
mod tests;
