//! The lease by which a session shows that it is alive, and so keeps its [hidden tables](crate::sql::hidden).

use std::rc::Rc;

use tokio::time::Instant;
use twofold_apinode::sql::error::{SqlError, codes};
use twofold_client::handle::Handle;
use twofold_runtime::clock::random_seed;

use super::{
    leases::Leases,
    rows::{LockRows, Owner},
    unavailable,
};
use crate::sql::Runner;

/// A user lock with a random name, which RELEASE_ALL_LOCKS does not affect. Dropping this releases it.
#[derive(Debug)]
pub(in crate::sql) struct OwnerLease {
    /// Never used again once the lease has ended.
    pub id: u64,
    leases: Rc<Leases>,
}

fn lock_name(id: u64) -> String {
    format!("#sql-{id:016x}")
}

impl OwnerLease {
    /// Acquires a new lease. The session's connection is closed if it cannot be renewed.
    pub async fn acquire(runner: &Runner) -> Result<OwnerLease, SqlError> {
        let rows = LockRows::open(runner.handle()).await?;
        let lease = OwnerLease { id: random_seed(), leases: Rc::new(Leases::new(runner.presence.clone())) };
        let owner = Owner { process: runner.thread.server.process, connection: runner.presence.number };
        let (name, sent) = (lock_name(lease.id), Instant::now());
        lease.leases.begin(&rows, &name, lease.id);
        if !rows.take(&name, lease.id, owner).await.map_err(unavailable)? {
            return Err(SqlError::new(codes::TEMPORARY, format!("The user-level lock '{name}' is in use")));
        }
        lease.leases.confirm(&name, sent);
        Ok(lease)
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
