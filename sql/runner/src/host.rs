//! What the sessions of one thread need from their surroundings.

use std::{
    fmt,
    rc::Rc,
    sync::Arc,
    task::{Context, Poll},
    time::Duration,
};

use twofold_cluster_client::{
    query::Query,
    request::{Answer, CatalogVersion, Dependency, Request, Results},
    tables::Tables,
};
use twofold_expr::{error::SqlError, expression::function, value::Datum};
use twofold_proto::{
    Durability,
    catalog::mysql_replication::{LogPoint, LogStatus},
    config::ClusterConfig,
    error::{Error, ErrorCode},
    format::ClusterVersion,
    ids::{Epoch, NodeId, TableId, ViewNumber},
    time::{ClusterTime, Time},
};
use twofold_sql_accounts::account::{Account, Identity};
use twofold_sql_bind::system::lock_waits::Clients;
use twofold_sql_exec::{IndexScan, Pending, Replies, TempFile, auto_increment::IdCache};
use twofold_sql_plan::statistics::TableStatistics;

use super::{Counts, Name, Quota, Sizes, accounts::user::User, counters::CounterKey};

/// All that is not a pure function of a thread's statements. Randomness comes from [`function::Host`].
pub trait Host: Cluster + Scheduler + Node + Accounts + function::Host {}

impl<H: Cluster + Scheduler + Node + Accounts + function::Host> Host for H {}

/// A value whose only purpose is to be dropped.
pub trait Guard {}

impl<T> Guard for T {}

/// Names a request until its answer has been taken.
#[derive(Clone, Copy, Debug)]
pub struct Ticket(pub u64);

/// Whether a request is subject to the API node's admission control.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Admission {
    /// It waits for its turn, and fails if that takes too long.
    Wait,
    /// It goes ahead, because waiting requests may depend on it.
    Bypass,
}

/// The thread's cluster client. Requests are polled by ticket, so that none needs a boxed future.
pub trait Cluster {
    /// Starts a request. It need not leave before the first [`Cluster::poll`].
    fn start(&self, request: Request, admission: Admission) -> Ticket;

    /// Takes the answer, which ends the ticket, or else wakes `task` when there is one.
    fn poll(&self, ticket: Ticket, task: &mut Context<'_>) -> Poll<Answer>;

    /// Ends a ticket whose answer nobody awaits. The request may still run.
    fn forget(&self, ticket: Ticket);

    /// What the answers so far rest on, if this host defers the wait for the disks. Otherwise it is empty.
    fn dependency(&self) -> Dependency;

    /// Returns the accumulated dependency and resets it to empty.
    fn take_dependency(&self) -> Dependency;

    /// The durability of tables that have none of their own.
    fn default_durability(&self) -> Durability;

    /// An unused handle for a transaction or snapshot.
    fn new_handle(&self) -> u64;

    /// Rolls back the transaction, or closes the snapshot, with this handle.
    fn abandon(&self, handle: u64);

    /// Starts a scan of the latest committed rows or of a snapshot, whose name it keeps.
    fn scan(&self, scan: IndexScan, snapshot: Option<Rc<Name>>) -> Box<dyn Replies<Results>>;

    /// Likewise for a query scan.
    fn query(&self, query: Query, snapshot: Option<Rc<Name>>) -> Box<dyn Replies<Vec<u8>>>;

    /// The cluster version that the client has learned. It never decreases.
    fn cluster_version(&self) -> ClusterVersion;

    /// The number of the latest system restart that the client knows of; 0 before the cluster's first start.
    fn system_restart(&self) -> u16;

    /// The latest epoch that the client has seen. A host needs it only if several clients share its [`IdCache`]s.
    fn epoch(&self) -> Epoch {
        Epoch::default()
    }

    /// The number of the latest membership view that the client knows. It is at least that of every reply so far.
    fn view_number(&self) -> ViewNumber {
        ViewNumber::default()
    }

    /// Whether every primary is in this process, so that most reads outside a coordinator take no round trip.
    fn has_only_local_primaries(&self) -> bool {
        false
    }

    /// The time by which rows expire.
    fn cluster_time(&self) -> ClusterTime;

    /// The newest tables. Each statement calls this several times.
    fn tables(&self) -> Arc<Tables>;

    /// Waits until [`Cluster::tables`] has this version or a newer one.
    fn wait_for(&self, version: CatalogVersion) -> Pending<'_, ()>;

    /// The rows of `twofold.backups`.
    fn backup_rows(&self) -> Pending<'_, Result<Vec<Vec<Datum>>, Error>>;

    /// The rows of `twofold.replication`.
    fn link_rows(&self) -> Pending<'_, Result<Vec<Vec<Datum>>, Error>>;

    /// A position in the binary log, once the log has reached it.
    fn log_status(&self, _point: LogPoint) -> Pending<'_, Result<LogStatus, Error>> {
        Box::pin(async { Err(Error::new(ErrorCode::NotSupported, "this host has no binary log")) })
    }
}

/// The thread's clocks and tasks.
pub trait Scheduler {
    /// The time of a monotonic clock that all threads share.
    fn now(&self) -> Time;

    /// A timer that starts with this call.
    fn sleep(&self, duration: Duration) -> Pending<'static, ()>;

    /// Is ready unless the running task has used up its turn.
    fn poll_turn(&self, task: &mut Context<'_>) -> Poll<()>;

    /// Lets the thread's other tasks and its I/O run.
    fn yield_now(&self) -> Pending<'static, ()>;

    /// Runs a task on this thread, independently of any session.
    fn spawn(&self, task: Pending<'static, ()>);
}

/// The level of a line in the log.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Severity {
    /// Omitted by default.
    Debug,
    /// An ordinary event.
    Info,
    /// An event that may need an operator.
    Warning,
}

/// The counters of SHOW STATUS.
#[derive(Clone, Debug)]
pub struct NodeStatus {
    /// The sums over all sessions, including those that have ended.
    pub counts: Counts,
    /// The connections that have arrived.
    pub accepted: u64,
    /// Those of them that exceeded `max_connections`.
    pub refused: u64,
    /// The spill files that have been created.
    pub spill_files: u64,
    /// The connections that are open.
    pub connected: usize,
    /// The largest value that `connected` has had.
    pub most_connected: usize,
    /// The connections that are not idle.
    pub running: usize,
}

/// The state that all threads of an API node share.
pub trait Node {
    /// The time since the node started, by which statistics age.
    fn uptime(&self) -> Duration;

    /// The statistics last stored for a table. The node may forget them.
    fn statistics(&self, table: TableId) -> Option<Arc<TableStatistics>>;

    /// Stores a table's statistics.
    fn store_statistics(&self, statistics: Arc<TableStatistics>);

    /// The table sizes last stored.
    fn sizes(&self) -> Arc<Sizes>;

    /// Stores the table sizes.
    fn store_sizes(&self, sizes: Arc<Sizes>);

    /// Calls `change` once with the cache of an AUTO_INCREMENT counter, which is empty at first.
    fn with_id_cache(&self, key: CounterKey, change: &mut dyn FnMut(&mut IdCache));

    /// Waits until no other statement refills that cache, and keeps others waiting until the result is dropped.
    fn lock_id_cache(&self, key: CounterKey) -> Pending<'_, Box<dyn Guard>>;

    /// Frees that cache.
    fn forget_id_cache(&self, key: CounterKey);

    /// Creates a file that disappears when it is dropped.
    fn temp_file(&self) -> Result<Box<dyn TempFile>, SqlError>;

    /// The quota of sessions without a user's limits.
    fn node_quota(&self) -> Rc<dyn Quota>;

    /// The node's counters.
    fn status(&self) -> NodeStatus;

    /// The rows of SHOW PROCESSLIST that a user may see.
    fn processes(&self, viewer: &Identity, full: bool) -> Vec<Vec<Datum>>;

    /// The rows of `twofold.api_memory` that a user may see. `own` is this node's ID.
    fn memory_rows(&self, own: NodeId, viewer: &Identity) -> Vec<Vec<Datum>>;

    /// Ends a connection of any API node, or only its statement.
    fn kill<'a>(
        &'a self,
        connection: u64,
        statement_alone: bool,
        by: &'a Identity,
    ) -> Pending<'a, Result<(), SqlError>>;

    /// Asks all API nodes whose their open transactions are.
    fn transaction_clients<'a>(&'a self, config: &'a ClusterConfig) -> Pending<'a, Clients>;

    /// The rows of `performance_schema.events_statements_summary_by_digest`.
    fn digest_rows(&self) -> Vec<Vec<Datum>>;

    /// Writes a line to the log.
    fn log(&self, severity: Severity, text: fmt::Arguments<'_>);
}

/// The API node's authentication.
pub trait Accounts {
    /// Reads the committed row of an account, without locks.
    fn read_user<'a>(&'a self, account: &'a Account) -> Pending<'a, Result<Option<User>, SqlError>>;

    /// Applies all committed account changes to the node's connections.
    fn refresh_accounts(&self) -> Pending<'_, ()>;

    /// Reads the TLS certificate again; `None` if the node has none.
    fn reload_tls(&self) -> Option<Result<(), String>>;
}
