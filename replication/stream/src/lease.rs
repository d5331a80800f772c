//! The lease that keeps an owner's [hidden tables](twofold_proto::catalog::hidden) from being dropped. It is a user lock with a
//! generated name.

use std::{convert::Infallible, time::Duration};

use twofold_proto::{
    catalog::{
        Column, Table,
        schema::{ColumnType, Schema},
    },
    error::Error,
    operation::{Operation, OperationKind},
    row::{collation::Collation, value::ValueRef},
    time::ClusterTime,
};

use crate::{Host, rows};

/// Has a row for each user lock that is held.
pub const LOCKS_TABLE: &str = "mysql.user_locks";

const LEASE_MS: u64 = 60_000;
const RENEW_INTERVAL: Duration = Duration::from_secs(5);

/// The definition of [`LOCKS_TABLE`].
pub fn locks_table() -> Table {
    let name =
        |column| Column::new(column, ColumnType::Text { max_chars: 64 }).with_collation(Collation::Binary);
    let columns = vec![
        name("name"),
        Column::new("token", ColumnType::U64),
        Column::new("process", ColumnType::U64),
        Column::new("connection_id", ColumnType::U32),
        name("waits_for").nullable(),
        Column::new("wait_id", ColumnType::U64).nullable(),
    ];
    Table::new(LOCKS_TABLE, columns, vec![0])
}

/// The name of an owner's lock.
pub fn lock_name(owner: u64) -> String {
    format!("#sql-{owner:016x}")
}

/// A lease held outside a SQL session. It expires a minute after its last renewal.
pub struct Lease<H> {
    host: H,
    schema: Schema,
    write: Operation,
}

impl<H: Host> Lease<H> {
    /// Acquires the lease of `owner`, which must be a random number.
    ///
    /// # Errors
    /// If the cluster is full or stays unavailable.
    pub async fn acquire(host: H, owner: u64) -> Result<Lease<H>, Error> {
        use ValueRef::{Null, UInt};
        let schema = rows::ensure_table(&host, locks_table()).await?;
        let write = rows::write(
            &schema,
            &[lock_name(owner).as_str().into(), UInt(owner), UInt(owner), UInt(0), Null, Null],
        )?;
        let lease = Lease { host, schema, write };
        lease.renew().await?;
        Ok(lease)
    }

    /// Renews the lease for as long as this future is polled.
    pub async fn keep(&self) -> Infallible {
        loop {
            self.host.sleep(RENEW_INTERVAL).await;
            // If the lease expires, the owner finds that its tables are gone.
            _ = self.renew().await;
        }
    }

    /// Ends the lease. API nodes then drop the owner's remaining tables.
    ///
    /// # Errors
    /// If it has expired, or the cluster stays unavailable.
    pub async fn release(self) -> Result<(), Error> {
        let delete = Operation::new(OperationKind::Delete, &self.schema, self.write.key)?;
        rows::transact_in_memory(&self.host, &[delete]).await.map(drop)
    }

    async fn renew(&self) -> Result<(), Error> {
        let mut write = self.write.clone();
        write.expiry = Some(ClusterTime(self.host.time().0 + LEASE_MS));
        rows::transact_in_memory(&self.host, &[write]).await.map(drop)
    }
}
