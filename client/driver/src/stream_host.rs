//! Lets `twofold_stream` use this client.

use std::time::Duration;

use twofold_cluster_client::request::{Answer, Request};
use twofold_proto::time::ClusterTime;
use twofold_stream::Host;

use crate::handle::{Handle, Pending, Transaction};

impl Host for Handle {
    type Pending = Pending;
    type Guard = Transaction;

    /// Streams bound their own requests, and must not starve behind those of an overloaded API node's clients.
    async fn start(&self, request: Request) -> Pending {
        self.begin_admitted(request, Ok(None)).await
    }

    async fn finish(pending: Pending) -> Answer {
        pending.answer().await
    }

    fn new_handle(&self) -> (u64, Transaction) {
        let transaction = self.new_transaction();
        (transaction.handle(), transaction)
    }

    async fn sleep(&self, duration: Duration) {
        tokio::time::sleep(duration).await;
    }

    fn time(&self) -> ClusterTime {
        self.cluster_time()
    }
}
