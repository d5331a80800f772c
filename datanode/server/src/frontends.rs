//! Starts and stops the frontends of a combined node. They run on threads of their own, as an API node with its own ID.

use std::{sync::Arc, time::Duration};

use tokio::sync::{mpsc, oneshot};
use twofold_proto::{config::ClusterConfig, ids::NodeId, message::Life};
use twofold_runtime::{Directory, descriptors, memory::Limit};

use crate::{Failure, latches::Latches};

/// The file descriptors that clients cannot take from the data node.
const RESERVED_DESCRIPTORS: u64 = 2048;
/// How long the data node waits for stopping frontends. They give up on their requests sooner.
const STOP_TIME: Duration = Duration::from_secs(12);

/// The API node of a combined node.
pub struct Frontends {
    /// Its ID.
    pub id: NodeId,
    /// Runs it to its end.
    pub run: Box<dyn FnOnce(Host) -> Result<(), Failure> + Send>,
}

impl std::fmt::Debug for Frontends {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "the frontends of node {}", self.id)
    }
}

/// What frontends get from the data node in their process.
#[derive(Debug)]
pub struct Host {
    /// The configuration that the process has started with.
    pub config: Arc<ClusterConfig>,
    /// The data node.
    pub node: LocalNode,
    /// Their share of the memory limit, if there is one.
    pub memory: Option<Limit>,
    /// The data node joins the cluster only after this, so that a wrong setting of the frontends disturbs nobody.
    pub started: oneshot::Sender<()>,
    /// Takes the place of the stop signals.
    pub stops: mpsc::UnboundedReceiver<()>,
}

/// The ways to the data node in this process.
#[derive(Clone, Debug)]
pub struct LocalNode {
    /// Its ID and incarnation.
    pub life: Life,
    /// Its directory, which has the pipes to its workers.
    pub directory: Directory,
    /// For direct reads.
    pub latches: Latches,
}

/// Frontends that have started.
#[derive(Debug)]
pub(crate) struct Running {
    stop: mpsc::UnboundedSender<()>,
    ended: oneshot::Receiver<Result<(), Failure>>,
}

impl Frontends {
    /// Returns once they have bound their ports and checked their settings.
    pub(crate) async fn start(
        self,
        config: Arc<ClusterConfig>,
        node: LocalNode,
        memory: Option<Limit>,
    ) -> Result<Running, Failure> {
        if config.replicas < 2 {
            return Err(Failure::Setting(format!(
                "node {} cannot be a combined node with replicas = 1: each node group must keep a replica without frontends, or a \
                 request that crashes them would lose commits; run `twofold replicas add`, or separate nodes",
                node.life.node
            )));
        }
        descriptors::reserve(RESERVED_DESCRIPTORS);
        let ((started, has_started), (stop, stops)) = (oneshot::channel(), mpsc::unbounded_channel());
        let (end, ended) = oneshot::channel();
        let host = Host { config, node, memory, started, stops };
        std::thread::Builder::new().name("api".into()).spawn(move || _ = end.send((self.run)(host)))?;
        let mut running = Running { stop, ended };
        if has_started.await.is_err() {
            running.ended().await?;
        }
        Ok(running)
    }
}

impl Running {
    /// Waits until they exit. It must not be called again after that.
    pub async fn ended(&mut self) -> Result<(), Failure> {
        let ended = (&mut self.ended).await;
        ended.unwrap_or_else(|_| Err(Failure::System("the frontends' thread exited unexpectedly".into())))
    }

    /// Asks them to finish their requests and exit. A second call makes them exit at once.
    pub fn request_stop(&self) {
        // They may have exited already.
        _ = self.stop.send(());
    }

    /// Stops them after the data node has left. Its buddies serve their last requests.
    pub async fn finish(mut self) {
        self.request_stop();
        _ = tokio::time::timeout(STOP_TIME, self.ended()).await;
    }
}
