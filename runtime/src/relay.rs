//! Connections through another node: both ends of the request to forward, and the probes that choose a route.
//!
//! The request is a hello to [`WorkerId::RELAY`] of the target. Once the relay has accepted it, the connection carries the target's own
//! handshake, including its TLS session, and the relay only copies bytes.

use std::{future::poll_fn, io, net::IpAddr, pin::Pin, sync::Arc, task::Poll};

use tokio::{
    io::{AsyncWriteExt, copy_bidirectional_with_sizes},
    net::TcpStream,
    sync::Semaphore,
    time,
};
use twofold_proto::{
    ids::{Endpoint, Incarnation, NodeId, WorkerId},
    link::{
        Hello, HelloReply, PROTOCOL_VERSION,
        route::{PROBE_TIMEOUT, Probe, RELAY_HANDICAP, Route},
    },
};

use crate::{
    dial::{CONNECT_TIMEOUT, Directory},
    handshake::{Failure, HANDSHAKE_TIMEOUT, prepare, say_hello},
    resolver,
    revocation::Watch,
    tcp,
    tls::{LINKS, Stream, host, said},
};

/// The most connections that a node forwards at a time: those between two data nodes of 64 workers, and their clients'.
const FORWARDED_MAX: usize = 8192;
/// The buffer for each direction of a forwarded connection.
const BUFFER_BYTES: usize = 8 << 10;

/// A hello for a listener itself, instead of for a machine.
pub(crate) fn hello(from: NodeId, to: Endpoint) -> Hello {
    Hello {
        version: PROTOCOL_VERSION,
        cluster: String::new(),
        from: Endpoint::new(from, WorkerId::ASIDE),
        incarnation: Incarnation(0),
        to,
        to_incarnation: Incarnation(0),
        received: 0,
    }
}

/// Connects to a node's port, and returns its address too.
async fn connect_directly(directory: &Directory, node: NodeId) -> Result<(TcpStream, String), Failure> {
    let address = directory.address(node)?;
    let unreachable = |error: io::Error| Failure::Unreachable(format!("{address}: {}", said(&error)));
    let stream = tcp::connect(&address, CONNECT_TIMEOUT).await.map_err(unreachable)?;
    prepare(&stream).map_err(unreachable)?;
    Ok((stream, address))
}

/// Opens a connection from the node `own` to the port of `target`, on which nothing has been sent to the target yet.
pub(crate) async fn connect(
    directory: &Directory,
    own: NodeId,
    target: NodeId,
    route: Route,
) -> Result<TcpStream, Failure> {
    let Route::Via(relay) = route else { return Ok(connect_directly(directory, target).await?.0) };
    let request = async {
        let (stream, address) = connect_directly(directory, relay).await?;
        let mut stream = directory.credentials().connect(stream, host(&address), LINKS).await?;
        say_hello(&mut stream, &hello(own, Endpoint::new(target, WorkerId::RELAY))).await?;
        Ok(stream.into_socket())
    };
    let late = |_| Err(Failure::Unreachable("no response".into()));
    // The machine must not take a relay's refusal for the target's.
    let unreachable = |failure| Failure::Unreachable(format!("through node {relay}: {failure}"));
    time::timeout(HANDSHAKE_TIMEOUT, request).await.unwrap_or_else(late).map_err(unreachable)
}

/// Whether the target answers over a route. The listener of every release refuses this hello without involving a machine.
async fn answers(directory: &Directory, own: NodeId, target: NodeId, route: Route) -> bool {
    let Ok(mut stream) = connect(directory, own, target, route).await else { return false };
    let reply = say_hello(&mut stream, &hello(own, Endpoint::new(target, WorkerId::ASIDE))).await;
    matches!(reply, Err(Failure::Refused { .. }))
}

/// Runs a probe, and returns its winner.
pub(crate) async fn race(directory: &Directory, own: NodeId, probe: &Probe) -> Option<Route> {
    let run = async |(route, delay)| {
        time::sleep(delay).await;
        let has_answered = answers(directory, own, probe.target, route).await;
        if has_answered && route != Route::Direct {
            time::sleep(RELAY_HANDICAP).await;
        }
        has_answered.then_some(route)
    };
    let mut runners: Vec<Pin<Box<_>>> = probe.routes.iter().map(|&entry| Box::pin(run(entry))).collect();
    let first = poll_fn(|context| {
        let mut winner = None;
        runners.retain_mut(|runner| match runner.as_mut().poll(context) {
            Poll::Ready(route) => {
                winner = winner.or(route);
                false
            }
            Poll::Pending => true,
        });
        if winner.is_some() || runners.is_empty() { Poll::Ready(winner) } else { Poll::Pending }
    });
    time::timeout(PROBE_TIMEOUT, first).await.ok().flatten()
}

/// Forwards connections to other nodes.
#[derive(Clone, Debug)]
pub(crate) struct Relay {
    own: NodeId,
    directory: Directory,
    permits: Arc<Semaphore>,
}

impl Relay {
    pub fn new(own: NodeId, directory: Directory) -> Relay {
        Relay { own, directory, permits: Arc::new(Semaphore::new(FORWARDED_MAX)) }
    }

    /// Answers a request to forward, and copies bytes until either side closes.
    pub async fn forward(self, mut caller: Stream, request: Hello) -> io::Result<()> {
        let permit = self.permits.try_acquire();
        let source = caller.socket().peer_addr()?.ip().to_canonical();
        let connecting = async {
            if permit.is_err() {
                return Err(format!("too many forwarded connections (the limit is {FORWARDED_MAX})"));
            }
            let is_known = caller.is_certified() || !self.directory.credentials().are_optional();
            if !is_known && !self.admits(source, request.from.node, request.to.node).await {
                return Err(format!("{source} is not the configured host of node {}", request.from.node));
            }
            connect_directly(&self.directory, request.to.node).await.map_err(|failure| failure.to_string())
        };
        let late = |_| Err("no response".into());
        let mut target = match time::timeout(HANDSHAKE_TIMEOUT, connecting).await.unwrap_or_else(late) {
            Ok((target, _)) => target,
            Err(reason) => return reply(&mut caller, &HelloReply::Refused { temporary: true, reason }).await,
        };
        reply(&mut caller, &HelloReply::Accepted { incarnation: Incarnation(0), received: 0 }).await?;
        let (watch, mut caller) = (Watch::new(&caller), caller.into_socket());
        tokio::select! {
            error = watch.revoked() => Err(error),
            copied = copy_bidirectional_with_sizes(&mut caller, &mut target, BUFFER_BYTES, BUFFER_BYTES) => copied.map(drop),
        }
    }

    /// Whether a caller without credentials is served. A firewall may let it reach only one kind of node, and a relay must not widen that.
    async fn admits(&self, source: IpAddr, claimed: NodeId, target: NodeId) -> bool {
        if source.is_loopback() || [self.own, target].iter().all(|&node| self.directory.is_data_node(node)) {
            return true;
        }
        let Some(address) = self.directory.host_of(claimed) else { return false };
        let addresses = resolver::resolve(&address).await.unwrap_or_default();
        addresses.iter().any(|address| address.ip().to_canonical() == source)
    }
}

async fn reply(caller: &mut Stream, reply: &HelloReply) -> io::Result<()> {
    caller.write_all(&reply.encode()).await?;
    caller.flush().await
}

#[cfg(test)]
mod tests {
    use twofold_proto::config::{Address, ClusterConfig, DataNodeConfig, ManagementNodeConfig};

    use super::*;

    #[tokio::test]
    async fn without_tls_only_configured_hosts_are_forwarded_between_kinds_of_node() {
        let address = |id: u16| Address { host: format!("192.0.2.{id}"), port: 1 };
        let data_node = |id| DataNodeConfig { id: NodeId(id), address: address(id), workers: 1 };
        let directory = Directory::new();
        directory.publish(&ClusterConfig {
            management_nodes: vec![ManagementNodeConfig { id: NodeId(1), address: address(1), web_port: 2 }],
            data_nodes: vec![data_node(11), data_node(12)],
            ..ClusterConfig::default()
        });
        for (relay, source, claimed, target, expected) in [
            (1, 12, 12, 11, true),
            (1, 99, 12, 11, false),
            (1, 99, 0, 11, false),
            (12, 99, 0, 1, false),
            (12, 99, 0, 11, true),
        ] {
            let relay = Relay::new(NodeId(relay), directory.clone());
            let admitted = relay.admits([192, 0, 2, source].into(), NodeId(claimed), NodeId(target)).await;
            assert_eq!(admitted, expected, "from .{source} as {claimed} through {} to {target}", relay.own);
        }
    }
}
