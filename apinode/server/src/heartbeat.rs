//! Sends the node's heartbeats from a cluster client of their own. A thread that is busy for long then keeps its transactions, while those
//! of a node that has hung or exited end quickly.

use twofold_client_driver::find::setup;
use twofold_cluster_client::client::{Client, Effect, Input};
use twofold_proto::{
    config::ClusterConfig,
    ids::{Endpoint, Incarnation, NodeId},
    time::Time,
};
use twofold_runtime::{Directory, Driver, Mailbox, Owner, metrics::DriverMetrics};

struct HeartbeatOwner(Directory);

impl Owner<Client> for HeartbeatOwner {
    /// The session of one of the node's threads.
    type Message = Incarnation;

    fn input(_: Incarnation) -> Input<'static> {
        unreachable!("`deliver` handles a session")
    }

    fn deliver(session: Incarnation, client: &mut Client, _: Time, _: &mut Vec<Effect>) {
        client.send_heartbeats_for(session);
    }

    fn timer() -> Input<'static> {
        Input::Timer
    }

    fn effect(&mut self, effect: Effect) {
        if let Effect::Config(config) = effect {
            self.0.publish(&config);
        }
    }
}

/// Starts the client as a task of this thread, which must run no requests. Returns the mailbox for the sessions of the other threads.
pub fn start(
    node: NodeId,
    config: &ClusterConfig,
    directory: Directory,
    metrics: DriverMetrics,
) -> Mailbox<Incarnation> {
    let (client, sessions) = (Client::new(setup(Endpoint::node(node), config)), Mailbox::new());
    let owner = HeartbeatOwner(directory.clone());
    tokio::task::spawn_local(Driver::new(client, owner, sessions.clone(), directory, metrics).run());
    sessions
}
