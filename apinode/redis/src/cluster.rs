//! The engine's access to the cluster through a thread's client.

use std::{any::Any, cell::RefCell, rc::Rc, sync::Arc, time::Duration};

use twofold_apinode_common::{
    auth::{limits::Share, tokens::random},
    memory::{Purpose, Reservation},
};
use twofold_client_driver::handle::Handle;
use twofold_cluster_client::request::{Answer, CatalogVersion, Dependency, Request};
use twofold_proto::{
    Durability,
    catalog::schema::Schema,
    error::{Error, ErrorCode},
    format::ClusterVersion,
    time::ClusterTime,
};
use twofold_redis_engine::{Cluster, Engine, Pending};

use super::deferral::Deferral;

tokio::task_local! {
    /// The user of the connection that a task serves. All connections of a thread share one engine, which does not know them.
    pub(super) static CALLER: RefCell<Share>;
    /// The ID of that connection.
    pub(super) static CLIENT_ID: u64;
}

/// The engine of the thread that has this handle.
pub(crate) fn engine(handle: Handle) -> Engine {
    Engine::new(Box::new(Client { handle, follows_pipelines: true }), u64::from_le_bytes(random()))
}

/// An engine that never waits for the disks.
pub(super) fn volatile_engine(handle: &Handle) -> Engine {
    let handle = handle.with_durability(Some(Durability::Memory));
    Engine::new(Box::new(Client { handle, follows_pipelines: false }), u64::from_le_bytes(random()))
}

struct Client {
    handle: Handle,
    /// Whether the requests of a pipeline go through its [`Deferral`].
    follows_pipelines: bool,
}

impl Client {
    #[inline]
    fn deferral(&self) -> Option<Rc<Deferral>> {
        self.follows_pipelines.then(Deferral::current)?
    }
}

impl Cluster for Client {
    fn submit(&self, request: Request) -> Pending<'_, Answer> {
        if !matches!(request, Request::Change(_)) {
            return match self.deferral() {
                Some(deferral) => Box::pin(async move { deferral.handle.submit(request).await }),
                None => Box::pin(self.handle.submit(request)),
            };
        }
        Box::pin(async move {
            let answer = self.handle.submit(request).await;
            if let Answer::Catalog(version) = answer {
                self.handle.tables().wait_for(version).await;
            }
            answer
        })
    }

    fn submit_unmetered(&self, request: Request) -> Pending<'_, Answer> {
        let deferral = self.deferral();
        Box::pin(async move {
            let handle = deferral.as_ref().map_or(&self.handle, |deferral| &deferral.handle);
            handle.begin_admitted(request, Ok(None)).await.answer().await
        })
    }

    fn dependency(&self) -> Dependency {
        self.deferral().map_or_else(Dependency::default, |deferral| deferral.handle.dependency())
    }

    fn depend_on(&self, dependency: Dependency) -> Pending<'_, Result<(), Error>> {
        Box::pin(async move {
            let Some(deferral) = self.deferral() else { return self.handle.await_safe(dependency).await };
            deferral.adopt(dependency);
            Ok(())
        })
    }

    fn new_transaction(&self) -> (u64, Box<dyn Any>) {
        let transaction = self.handle.new_transaction();
        (transaction.handle(), Box::new(transaction))
    }

    fn reserve(&self, bytes: usize) -> Result<Box<dyn Any>, Error> {
        let share = CALLER.try_with(|share| share.borrow().clone()).unwrap_or_default();
        let mut reservation = Reservation::new(share.account(), Purpose::RedisCopies);
        reservation
            .grow(bytes)
            .map_err(|refusal| Error::new(ErrorCode::TooLarge, Error::from(refusal).text))?;
        Ok(Box::new(reservation))
    }

    fn sleep(&self, duration: Duration) -> Pending<'_, ()> {
        Box::pin(tokio::time::sleep(duration))
    }

    fn time(&self) -> ClusterTime {
        self.handle.cluster_time()
    }

    fn version(&self) -> ClusterVersion {
        self.handle.cluster_version()
    }

    fn catalog_version(&self) -> CatalogVersion {
        self.handle.tables().newest().version
    }

    fn table(&self, name: &str) -> Option<Arc<Schema>> {
        self.handle.tables().newest().table(name).ok().cloned()
    }

    fn partitions(&self) -> u16 {
        self.handle.tables().newest().partitions
    }
}
