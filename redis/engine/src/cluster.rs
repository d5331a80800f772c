//! What the engine needs from an API node or the simulator.

use std::{any::Any, pin::Pin, sync::Arc, time::Duration};

use twofold_cluster_client::request::{Answer, CatalogVersion, Dependency, Request};
use twofold_proto::{catalog::schema::Schema, error::Error, format::ClusterVersion, time::ClusterTime};

/// A future of one thread.
pub type Pending<'a, T> = Pin<Box<dyn Future<Output = T> + 'a>>;

/// A cluster client and a timer.
pub trait Cluster {
    /// Runs a request. After a catalog change, [`Cluster::table`] reflects it.
    fn submit(&self, request: Request) -> Pending<'_, Answer>;
    /// Runs a request that bypasses admission control, because it mostly waits or its sender holds locks.
    fn submit_unmetered(&self, request: Request) -> Pending<'_, Answer>;
    /// What the calling connection's answers rest on, if it waits for the disks later.
    fn dependency(&self) -> Dependency {
        Dependency::default()
    }
    /// Makes the calling connection wait, now or before it replies, for what another connection's answer rests on.
    fn depend_on(&self, dependency: Dependency) -> Pending<'_, Result<(), Error>> {
        Box::pin(async move { dependency.outcome(self.submit(Request::AwaitSafe(dependency)).await) })
    }
    /// An unused handle for a transaction or snapshot, and a guard that abandons it when dropped.
    fn new_transaction(&self) -> (u64, Box<dyn Any>);
    /// Reserves memory for values until the guard is dropped.
    fn reserve(&self, bytes: usize) -> Result<Box<dyn Any>, Error>;
    /// Waits for this long.
    fn sleep(&self, duration: Duration) -> Pending<'_, ()>;
    /// The client's estimate of cluster time.
    fn time(&self) -> ClusterTime;
    /// The cluster version.
    fn version(&self) -> ClusterVersion;
    /// The version of the latest known catalog.
    fn catalog_version(&self) -> CatalogVersion;
    /// A table of that catalog.
    fn table(&self, name: &str) -> Option<Arc<Schema>>;
    /// The number of partitions.
    fn partitions(&self) -> u16;
}
