//! The SQL runner's [host](runner::Host) on Tokio, a thread's cluster client and the process's shared state.

mod cluster;
mod login;
mod process;

use std::{
    fmt,
    pin::pin,
    rc::Rc,
    sync::Arc,
    task::{Context, Poll},
    time::Duration,
};

use twofold_apinode_common::{
    auth::{limits::Share, users::read_users},
    lock,
};
use twofold_client_driver::handle::Handle;
use twofold_expr::{error::SqlError, expression::function, value::Datum};
use twofold_proto::{
    config::ClusterConfig,
    ids::{NodeId, TableId},
    time::Time,
};
use twofold_runtime::clock::Clock;
use twofold_sql_accounts::account::{Account, Identity};
use twofold_sql_bind::system::lock_waits::Clients;
use twofold_sql_exec::{Pending, TempFile, auto_increment::IdCache};
use twofold_sql_plan::statistics::TableStatistics;
use twofold_sql_runner::{
    self as runner, Accounts, Guard, Node, NodeStatus, Quota, Scheduler, Severity, Sizes,
    accounts::user::User, counters::CounterKey,
};

use self::cluster::Requests;
pub(super) use self::login::Connected;
pub use self::process::set_node_id;
pub use self::process::{Process, now};
use super::Server;

/// The host of one thread, or of one of its sessions.
struct ThreadHost {
    server: Arc<Server>,
    handle: Rc<Handle>,
    requests: Requests,
}

/// A host whose requests go through `handle`.
pub(super) fn new(server: Arc<Server>, handle: Handle) -> Rc<dyn runner::Host> {
    Rc::new(ThreadHost { server, handle: Rc::new(handle.cancelling()), requests: Requests::default() })
}

impl fmt::Debug for ThreadHost {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ThreadHost").finish_non_exhaustive()
    }
}

impl function::Host for ThreadHost {
    fn entropy(&self) -> u64 {
        Process.entropy()
    }

    fn wall_clock(&self) -> i64 {
        now()
    }

    fn uuid_time(&self) -> u64 {
        Process.uuid_time()
    }

    fn uuid_node(&self) -> u64 {
        Process.uuid_node()
    }

    fn node_id(&self) -> u16 {
        Process.node_id()
    }
}

impl Scheduler for ThreadHost {
    fn now(&self) -> Time {
        Clock.now()
    }

    fn sleep(&self, duration: Duration) -> Pending<'static, ()> {
        Box::pin(tokio::time::sleep(duration))
    }

    fn poll_turn(&self, task: &mut Context<'_>) -> Poll<()> {
        // This future has no state to lose between two polls.
        pin!(tokio::task::consume_budget()).poll(task)
    }

    fn yield_now(&self) -> Pending<'static, ()> {
        Box::pin(tokio::task::yield_now())
    }

    fn spawn(&self, task: Pending<'static, ()>) {
        tokio::task::spawn_local(task);
    }
}

impl Node for ThreadHost {
    fn uptime(&self) -> Duration {
        self.server.statistics.clock()
    }

    fn statistics(&self, table: TableId) -> Option<Arc<TableStatistics>> {
        self.server.statistics.get(table)
    }

    fn store_statistics(&self, statistics: Arc<TableStatistics>) {
        self.server.statistics.store(statistics);
    }

    fn sizes(&self) -> Arc<Sizes> {
        lock(&self.server.sizes).clone()
    }

    fn store_sizes(&self, sizes: Arc<Sizes>) {
        *lock(&self.server.sizes) = sizes;
    }

    fn with_id_cache(&self, key: CounterKey, change: &mut dyn FnMut(&mut IdCache)) {
        self.server.counters.with_cache(key, change);
    }

    fn lock_id_cache(&self, key: CounterKey) -> Pending<'_, Box<dyn Guard>> {
        Box::pin(async move { Box::new(self.server.counters.lock_refill(key).await) as Box<dyn Guard> })
    }

    fn forget_id_cache(&self, key: CounterKey) {
        self.server.counters.forget(key);
    }

    fn temp_file(&self) -> Result<Box<dyn TempFile>, SqlError> {
        Ok(Box::new(self.server.spill.create()?))
    }

    fn node_quota(&self) -> Rc<dyn Quota> {
        Rc::new(Share::default())
    }

    fn status(&self) -> NodeStatus {
        let [accepted, refused] = self.server.seats.counted();
        NodeStatus {
            counts: self.server.status.totals(),
            accepted,
            refused,
            spill_files: self.server.spill.created(),
            most_connected: self.server.seats.most_taken(),
            connected: self.server.seats.taken(),
            running: self.server.connections.running(),
        }
    }

    fn processes(&self, viewer: &Identity, full: bool) -> Vec<Vec<Datum>> {
        self.server.connections.told(viewer, full)
    }

    fn memory_rows(&self, own: NodeId, viewer: &Identity) -> Vec<Vec<Datum>> {
        twofold_apinode_common::memory::rows(own, viewer)
    }

    fn kill<'a>(
        &'a self,
        connection: u64,
        statement_alone: bool,
        by: &'a Identity,
    ) -> Pending<'a, Result<(), SqlError>> {
        Box::pin(self.server.kill(&self.handle, connection, statement_alone, by))
    }

    fn transaction_clients<'a>(&'a self, config: &'a ClusterConfig) -> Pending<'a, Clients> {
        Box::pin(self.server.clients(&self.handle, config))
    }

    fn digest_rows(&self) -> Vec<Vec<Datum>> {
        self.server.digests.rows()
    }

    fn log(&self, severity: Severity, text: fmt::Arguments<'_>) {
        match severity {
            Severity::Debug => tracing::debug!("SQL: {text}"),
            Severity::Info => tracing::info!("SQL: {text}"),
            Severity::Warning => tracing::warn!("SQL: {text}"),
        }
    }
}

impl Accounts for ThreadHost {
    fn read_user<'a>(&'a self, account: &'a Account) -> Pending<'a, Result<Option<User>, SqlError>> {
        Box::pin(async move {
            let mut users = read_users(&self.handle, std::slice::from_ref(account)).await?;
            users.pop().unwrap_or(Ok(None))
        })
    }

    fn refresh_accounts(&self) -> Pending<'_, ()> {
        Box::pin(self.server.auth.refresh_accounts(&self.handle))
    }

    fn reload_tls(&self) -> Option<Result<(), String>> {
        Some(self.server.auth.settings.certificate.as_ref()?.reload().map(drop))
    }
}
