//! Decides when a client's link uses its *fan-out channel*. See `docs/internals/routes.md`.
//!
//! A link with a socket of its own can also have a channel in the trunk. A scan of all workers of a node takes these channels, and so
//! costs one write and one reply per node. Key operations keep the sockets, because the hand-over between the node's threads slows them.

use std::collections::BTreeMap;

use twofold_proto::{
    ids::{Endpoint, NodeId, WorkerId},
    link::{
        Link,
        links::{LinkId, Links},
    },
};

use super::has_worker;

/// With fewer workers, the hand-over costs as much as the writes that it saves.
const WORKERS_MIN: u16 = 3;
/// A larger write pays for its own system call, and would only add to the work of the trunk's thread.
const BYTES_MAX: usize = 8 << 10;

/// Whether a client's link to this endpoint gets a fan-out channel, if it has a socket of its own.
pub fn is_offered(links: &Links, to: Endpoint) -> bool {
    to.worker < WorkerId::TRUNK && has_worker(links, to.node, WORKERS_MIN - 1)
}

/// The nodes whose workers are all among these links, and all have something to be written to them.
pub fn covered_nodes(links: &Links, dirty: &[LinkId]) -> Vec<NodeId> {
    let mut workers: BTreeMap<NodeId, u16> = BTreeMap::new();
    for link in dirty.iter().filter_map(|&id| links.get(id)) {
        if link.peer().worker < WorkerId::TRUNK && link.unwritten().next().is_some() {
            *workers.entry(link.peer().node).or_default() += 1;
        }
    }
    workers.retain(|&node, &mut count| count >= WORKERS_MIN && !has_worker(links, node, count));
    workers.into_keys().collect()
}

/// Whether the link's next write takes the fan-out channel, or `None` if it must take the same way as the last. Frames on two ways could
/// overtake each other, so a link changes only while none is in flight.
pub fn is_taken(link: &Link, is_fan_out: bool) -> Option<bool> {
    link.is_drained().then(|| is_fan_out && link.kept_bytes() <= BYTES_MAX)
}
