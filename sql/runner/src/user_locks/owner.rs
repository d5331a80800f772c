//! The lease by which a session shows that it is alive, and so keeps its [hidden tables](crate::ddl::hidden) and its
//! unpublished constraints.

use std::{rc::Rc, time::Duration};

use twofold_expr::error::SqlError;
use twofold_stream::lease::lock_name;

use super::{
    leases::Leases,
    rows::{LockRows, Owner},
    unavailable,
};
use crate::{Runner, handle::Handle};

const RETRY_AFTER: Duration = Duration::from_millis(20);

/// A user lock with a generated name, which RELEASE_ALL_LOCKS does not affect. Dropping this releases it.
pub(crate) struct OwnerLease {
    /// Random for hidden tables. For constraints, it is the ID of their table.
    pub id: u64,
    leases: Rc<Leases>,
}

impl OwnerLease {
    /// Acquires a new lease. The session's connection is closed if it cannot be renewed.
    pub async fn acquire(runner: &Runner) -> Result<OwnerLease, SqlError> {
        OwnerLease::acquire_id(runner, runner.handle().entropy()).await
    }

    /// Acquires the lease with this ID, and waits while another session holds it.
    pub async fn acquire_id(runner: &Runner, id: u64) -> Result<OwnerLease, SqlError> {
        let rows = LockRows::open(runner.handle()).await?;
        let owner = Owner { process: runner.thread.node.process, connection: runner.presence.number() };
        loop {
            let lease = OwnerLease { id, leases: Rc::new(Leases::adaptive(runner)) };
            let (name, token) = (lock_name(id), runner.handle().entropy());
            lease.leases.begin(&rows, &name, token);
            if lease.leases.take(&rows, &name, token, owner).await.map_err(unavailable)? {
                return Ok(lease);
            }
            drop(lease);
            runner.presence.check()?;
            runner.handle().sleep(RETRY_AFTER).await;
        }
    }

    /// Whether the lease with this ID is held by any session of the cluster.
    pub async fn is_held(handle: &Handle, id: u64) -> Result<bool, SqlError> {
        Ok(LockRows::open(handle).await?.holder(&lock_name(id)).await?.is_some())
    }
}

impl Drop for OwnerLease {
    fn drop(&mut self) {
        self.leases.close();
    }
}
