//! Two real workers, linked to each other and to one client. Their invariants are checked after every step.

use std::sync::Arc;

use twofold_datanode::{
    disk::FromDisk,
    local::ToWorker,
    worker::{Input, Worker},
};
use twofold_proto::{
    ids::{Endpoint, Epoch, Incarnation, NodeId, WorkerId},
    link::{
        FRAME_HEADER, FrameHeader, Hello, Link, Messages, PROTOCOL_VERSION,
        links::{LinkId, LinkInput, Linked},
    },
    machine::Machine,
    message::Kind,
    operation::{OperationKind, OperationRef},
    row::key::distribution_hash,
    time::{ClusterTime, Time},
    wire::Reader,
};

use crate::fixture::{self, CATALOG, EPOCH, NODES, SCHEMAS, incarnation};

pub const SESSION: Incarnation = Incarnation(77);
const CLIENT: Endpoint = Endpoint::new(NodeId(0), WorkerId(0));
const TICK_MS: u64 = 200;

pub fn endpoint(node: usize) -> Endpoint {
    Endpoint::new(NODES[node], WorkerId(0))
}

/// The client's handshake with a node.
pub fn hello(node: usize) -> Hello {
    Hello {
        version: PROTOCOL_VERSION,
        cluster: fixture::CLUSTER.into(),
        from: CLIENT,
        incarnation: SESSION,
        to: endpoint(node),
        to_incarnation: Incarnation(0),
        received: 0,
    }
}

/// Takes the frames that a link has ready to send.
pub fn drain(link: &mut Link) -> Vec<u8> {
    let bytes = link.unwritten().collect::<Vec<_>>().concat();
    link.wrote(bytes.len());
    bytes
}

/// The client's end of a new link to a node.
pub fn client_link(node: usize) -> Link {
    let mut link = Link::new(endpoint(node), incarnation(NODES[node]));
    link.connected(link.incarnation(), 0).unwrap();
    link
}

/// Recomputes the key hash of everything that parses as a write. Workers trust the hash, to avoid computing it twice.
fn with_valid_hashes(bytes: &[u8]) -> Vec<u8> {
    const HASH_OFFSET: usize = 12;
    let mut bytes = bytes.to_vec();
    for start in 0..bytes.len() {
        if (OperationKind::Insert as u8..=OperationKind::Delete as u8).contains(&bytes[start])
            && let Ok(operation) = OperationRef::parse(&mut Reader::new(&bytes[start..], "operation"))
            && let Some(schema) = SCHEMAS.iter().find(|schema| schema.id == operation.table)
            && let Ok(hash) = distribution_hash(schema, operation.key)
        {
            bytes[start + HASH_OFFSET..][..hash.0.len()].copy_from_slice(&hash.0);
        }
    }
    bytes
}

pub struct Cluster {
    workers: [Worker; 2],
    client: [Link; 2],
    now_ms: u64,
    epoch: Epoch,
    tie_breaker: u8,
}

impl Cluster {
    pub fn new(replicas: u8) -> Cluster {
        let (config, view) = (Arc::new(fixture::config(replicas)), Arc::new(fixture::view()));
        let worker =
            |node| Worker::new(config.clone(), endpoint(node), incarnation(NODES[node]), config.data_memory);
        let mut cluster = Cluster {
            workers: [0, 1].map(worker),
            client: [0, 1].map(client_link),
            now_ms: 1000,
            epoch: EPOCH,
            tie_breaker: 0,
        };
        cluster.broadcast(ToWorker::Disk(FromDisk::LoadEnd(Epoch::default())));
        cluster.broadcast(ToWorker::Catalog(CATALOG.clone()));
        cluster.broadcast(ToWorker::Lease(Time::from_millis(u32::MAX.into())));
        cluster.broadcast(ToWorker::View(view.clone()));
        cluster.broadcast(ToWorker::Remembered(view.number));

        let link = cluster.workers[1].links().to(endpoint(0), incarnation(NODES[0])).unwrap();
        let peer = cluster.workers[1].links().hello(link).unwrap();
        cluster.greet(0, peer);
        cluster.step(
            1,
            Input::Link(LinkInput::Connected { link, incarnation: incarnation(NODES[0]), received: 0 }),
        );
        (0..2).for_each(|node| cluster.greet(node, hello(node)));
        cluster.tick();
        cluster.settle();
        cluster
    }

    /// Stored rows, counting each replica.
    pub fn rows(&self) -> u64 {
        self.workers.iter().map(|worker| worker.store().rows()).sum()
    }

    pub fn greet(&mut self, node: usize, hello: Hello) {
        self.step(node, Input::Link(LinkInput::Hello { connection: 1, hello }));
    }

    /// Sends one message from the client in a valid frame.
    pub fn send(&mut self, node: usize, kind: u8, body: &[u8]) {
        let link = &mut self.client[node];
        link.send(kind, 0, |out| out.extend_from_slice(body));
        link.seal(EPOCH, true);
        let frames = drain(link);
        self.send_frames(node, &frames);
    }

    /// Sends raw bytes on the client's connection.
    pub fn send_frames(&mut self, node: usize, bytes: &[u8]) {
        let bytes = with_valid_hashes(&self.with_distinct_timestamps(bytes));
        self.deliver(node, CLIENT, &bytes);
    }

    /// The lock table's invariant assumes that no two transactions have the same age, even if they reuse a number.
    fn with_distinct_timestamps(&mut self, bytes: &[u8]) -> Vec<u8> {
        let (mut changed, mut rest) = (bytes.to_vec(), bytes);
        while let Ok(Some(header)) = FrameHeader::parse(rest)
            && let Some(frame) = rest.split_off(..header.length)
        {
            for message in Messages::new(&frame[FRAME_HEADER..]).flatten() {
                let timestamp = match Kind::from_number(message.kind) {
                    Ok(Kind::WriteReq) => message.body.get(12..20),
                    Ok(Kind::TransactionReq) => message.body.get(13..21),
                    _ => None,
                };
                let Some(timestamp) = timestamp else { continue };
                let start = timestamp.as_ptr().addr() - bytes.as_ptr().addr();
                changed[start..][..timestamp.len()].rotate_right(1);
                changed[start] = self.tie_breaker;
                self.tie_breaker = self.tie_breaker.wrapping_add(1);
            }
        }
        changed
    }

    /// Advances the clock and the epoch.
    pub fn tick(&mut self) {
        (self.now_ms, self.epoch) = (self.now_ms + TICK_MS, self.epoch.next());
        let (complete, time) = (EPOCH.previous(), ClusterTime(self.now_ms));
        self.broadcast(ToWorker::Epoch {
            epoch: self.epoch,
            complete,
            durable: complete,
            wanted: complete,
            congested: false,
            time,
        });
        (0..2).for_each(|node| self.step(node, Input::Timer));
    }

    /// Delivers one worker's pending frames to the other. Returns whether there were any.
    pub fn forward(&mut self, from: usize) -> bool {
        let Some(link) = self.link(from, endpoint(1 - from)) else { return false };
        let frames = drain(self.workers[from].links().writing(link).unwrap());
        self.deliver(1 - from, endpoint(from), &frames);
        !frames.is_empty()
    }

    pub fn settle(&mut self) {
        while self.forward(0) | self.forward(1) {}
    }

    pub fn check_stores(&self) {
        for worker in &self.workers {
            worker.store().check_fragments();
            worker.store().check_indexes();
        }
    }

    fn link(&mut self, node: usize, peer: Endpoint) -> Option<LinkId> {
        let links = self.workers[node].links();
        let link = links.to(peer, if peer == CLIENT { SESSION } else { incarnation(peer.node) })?;
        links.get(link)?.is_connected().then_some(link)
    }

    fn deliver(&mut self, node: usize, from: Endpoint, mut bytes: &[u8]) {
        while let Some(link) = self.link(node, from)
            && let Ok(Some(header)) = FrameHeader::parse(bytes)
            && let Some(frame) = bytes.split_off(..header.length)
        {
            self.step(node, Input::Link(LinkInput::Frame { link, header, payload: &frame[FRAME_HEADER..] }));
        }
    }

    fn broadcast(&mut self, message: ToWorker) {
        (0..2).for_each(|node| self.step(node, Input::Node(message.clone())));
    }

    fn step(&mut self, node: usize, input: Input<'_>) {
        let (worker, now, effects) =
            (&mut self.workers[node], Time::from_millis(self.now_ms), &mut Vec::new());
        worker.step(now, input, effects);
        worker.end_turn(now, effects);
        worker.check();
    }
}
