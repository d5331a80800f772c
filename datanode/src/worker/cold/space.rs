//! Refuses writes to disk tables when the disk of any replica is nearly full. Backups cannot refuse, so they tell their primaries.

use std::collections::BTreeMap;

use twofold_proto::{
    error::{Error, ErrorCode},
    ids::{Endpoint, PartitionId, TableId},
    message::Kind,
    time::{Duration, Time},
};

use super::Cold;
use crate::{disk::Space, worker::context::Context};

/// A worker repeats its announcement for as long as it lacks space. Each one holds for this long.
const ANNOUNCEMENT_HOLDS: Duration = Duration::from_secs(1);

#[derive(Debug, Default)]
pub(super) struct Shortage {
    pub own: Space,
    /// The workers of other nodes that lack space, and when they last said so.
    others: BTreeMap<Endpoint, (Space, Time)>,
}

impl Shortage {
    /// Whether any node is known to lack space.
    #[inline]
    pub fn exists(&self) -> bool {
        self.own != Space::Ample || !self.others.is_empty()
    }

    pub fn note(&mut self, worker: Endpoint, space: Space, now: Time) {
        self.others.insert(worker, (space, now));
    }
}

impl Cold {
    /// Whether this node has disk tables and no space for them to grow.
    pub fn is_disk_full(&self, cx: &Context) -> bool {
        cx.store.has_disk_tables() && self.space.own != Space::Ample
    }

    pub(super) fn announce_space(&mut self, cx: &mut Context) {
        let Shortage { own, others } = &mut self.space;
        others.retain(|_, (_, at)| cx.now.since(*at) < ANNOUNCEMENT_HOLDS);
        for (peer, &link) in cx.peers.data_links().iter().filter(|_| *own != Space::Ample) {
            if cx.membership.view().replica_peers(&cx.config, cx.own.node).any(|node| node == peer.node)
                && let Some(link) = cx.links.get_mut(link)
            {
                link.send_control(Kind::SpaceOrd, own);
            }
        }
    }

    /// Checks that all replicas have disk space for a row that is not a deletion.
    #[cold]
    pub fn check_space(
        &self,
        cx: &Context,
        table: TableId,
        partition: PartitionId,
        grows: bool,
    ) -> Result<(), Error> {
        let Some(schema) = cx.tables.get(table).filter(|_| cx.store.is_disk_table(table)) else {
            return Ok(());
        };
        let Shortage { own, others } = &self.space;
        for worker in cx.membership.map().replicas(partition).iter().map(|replica| replica.endpoint) {
            let refused =
                match if worker == cx.own { Some(*own) } else { others.get(&worker).map(|known| known.0) } {
                    Some(Space::Exhausted) => "accepts only deletes",
                    Some(Space::Low) if grows => "cannot grow",
                    _ => continue,
                };
            let text = format!(
                "table `{}` {refused}: the disk of node {} is full, apart from the space reserved for checkpoints, redo_bytes and change_retention",
                schema.name, worker.node
            );
            return Err(Error::new(ErrorCode::DiskFull, text));
        }
        Ok(())
    }
}
