//! The state that all parts of a session's runner share.

use std::rc::Rc;

use twofold_cluster_client::{
    client::check_restart,
    request::{CatalogVersion, Options},
};
use twofold_expr::error::SqlError;
use twofold_proto::{
    error::{Error, ErrorCode},
    failure::Failure,
    time::Time,
};
use twofold_sql_accounts::{account::Identity, name::TableName};
use twofold_sql_bind::session::Session;
use twofold_sql_wire::compression::Algorithm;

use crate::{Counter, Counts, Presence, Quota, Thread, handle::Handle, tracking::Tracker};

/// A session's variables, its connection, and its access to the cluster.
pub struct SessionContext {
    pub(super) thread: Rc<Thread>,
    pub(super) presence: Rc<dyn Presence>,
    /// The variables and the identity of the connection.
    pub session: Session,
    /// What its user may take.
    pub share: Rc<dyn Quota>,
    /// Its results are charged to the account of `share`.
    pub(super) handle: Handle,
    /// Affected rows are those that were found.
    pub found_rows: bool,
    /// Version and cipher of TLS.
    pub cipher: Option<[String; 2]>,
    /// The compression of its connection.
    pub compression: Option<Algorithm>,
    /// Set if the client understands session state tracking.
    pub(super) tracker: Option<Box<Tracker>>,
    /// When all that it does has to be done, if its client has said so.
    pub deadline: Option<Time>,
    /// When the running SELECT exceeds `max_execution_time`.
    pub(super) time_limit: Option<Time>,
    /// The session's counters at its last FLUSH STATUS.
    pub(super) flushed_counts: Option<Box<Counts>>,
    /// When the running statement last let the thread's other connections run.
    pub(super) yielded: Time,
    /// The latest system restart when the running statement began, or 0 if none was known.
    pub(super) began_after: u16,
}

impl SessionContext {
    pub(super) fn new(thread: Rc<Thread>, presence: Rc<dyn Presence>) -> SessionContext {
        let mut session = Session::new(presence.number(), Identity::root());
        session.node_query_memory = thread.node.query_memory;
        session.node_variables = thread.node.variables.clone();
        session.cluster_version = thread.handle.cluster_version();
        SessionContext {
            handle: Handle::new(thread.handle.host()),
            share: thread.handle.node_quota(),
            yielded: thread.handle.now(),
            thread,
            presence,
            session,
            found_rows: false,
            cipher: None,
            compression: None,
            tracker: None,
            deadline: None,
            time_limit: None,
            flushed_counts: None,
            began_after: 0,
        }
    }

    /// Counts one event of this session.
    pub fn count(&self, counter: Counter) {
        self.presence.count(counter, 1);
    }

    pub(super) fn handle(&self) -> &Handle {
        &self.handle
    }

    /// Sets the account of its statements. `host` must charge their results to that account.
    pub fn charge_to(&mut self, share: Rc<dyn Quota>, host: Rc<dyn super::Host>) {
        (self.share, self.handle) = (share, Handle::new(host));
    }

    /// The catalog's version.
    pub fn version(&self) -> CatalogVersion {
        self.handle().tables().version
    }

    /// Of requests that belong to no transaction.
    pub(super) fn options(&self) -> Options {
        self.handle().options(self.session.durability, self.deadline)
    }

    /// The error of a statement whose wait for a lock has failed.
    pub(crate) fn wait_failed(&self, error: impl Into<SqlError>) -> SqlError {
        let error = error.into();
        let is_timeout = |failure: &Failure| failure.error.code == ErrorCode::LockWaitTimeout;
        match self.presence.check() {
            Err(killed) if error.failure.as_deref().is_some_and(is_timeout) => killed,
            _ => error,
        }
    }

    /// Fails if the cluster has restarted since the running statement began.
    pub(crate) fn check_restart(&self) -> Result<(), Error> {
        check_restart(self.began_after, self.handle().system_restart())
    }

    /// The name under which the catalog has a table that this session's statements name.
    pub(crate) fn stored_name(&self, name: &TableName) -> TableName {
        let hidden = self.session.temporary_tables.as_ref().and_then(|tables| tables.get(&name.catalog()));
        hidden.map_or_else(|| name.clone(), |hidden| TableName::from_catalog(hidden))
    }
}
