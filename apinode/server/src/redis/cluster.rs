//! The engine's access to the cluster through a thread's client.

use std::{any::Any, cell::RefCell, sync::Arc, time::Duration};

use twofold_apinode::{
    redis::{Cluster, Engine, Pending},
    request::{Answer, CatalogVersion, Request},
};
use twofold_client::handle::Handle;
use twofold_proto::{
    error::{Error, ErrorCode},
    format::ClusterVersion,
    schema::Schema,
    time::ClusterTime,
};

use crate::{
    limits::Share,
    memory::{Purpose, Reservation},
    tokens::random,
};

tokio::task_local! {
    /// The user of the connection that a task serves. All connections of a thread share one engine, which does not know them.
    pub(super) static CALLER: RefCell<Share>;
    /// The ID of that connection.
    pub(super) static CLIENT_ID: u64;
}

/// The engine of the thread that has this handle.
pub(crate) fn engine(handle: Handle) -> Engine {
    Engine::new(Box::new(Client(handle)), u64::from_le_bytes(random()))
}

struct Client(Handle);

impl Cluster for Client {
    fn submit(&self, request: Request) -> Pending<'_, Answer> {
        if !matches!(request, Request::Change(_)) {
            return Box::pin(self.0.submit(request));
        }
        Box::pin(async move {
            let answer = self.0.submit(request).await;
            if let Answer::Catalog(version) = answer {
                self.0.tables().wait_for(version).await;
            }
            answer
        })
    }

    fn submit_unmetered(&self, request: Request) -> Pending<'_, Answer> {
        Box::pin(async move { self.0.begin_admitted(request, Ok(None)).await.answer().await })
    }

    fn new_transaction(&self) -> (u64, Box<dyn Any>) {
        let transaction = self.0.new_transaction();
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
        self.0.cluster_time()
    }

    fn version(&self) -> ClusterVersion {
        self.0.cluster_version()
    }

    fn catalog_version(&self) -> CatalogVersion {
        self.0.tables().newest().version
    }

    fn table(&self, name: &str) -> Option<Arc<Schema>> {
        self.0.tables().newest().table(name).ok().cloned()
    }

    fn partitions(&self) -> u16 {
        self.0.tables().newest().partitions
    }
}
