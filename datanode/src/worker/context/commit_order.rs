//! Keeps commits in real-time order across the epoch of a snapshot. See "Commit order" in `docs/internals/snapshots.md`.

use std::{fmt::Debug, sync::Arc};

use twofold_proto::{
    ids::{Endpoint, Epoch, TableSet, WorkerId},
    link::links::LinkId,
};

use super::{Action, Context};

/// The newest epoch in which any worker of a node has sent a frame. The process that runs the workers provides it.
pub trait NodeEpoch: Debug + Send + Sync {
    /// At least the epoch of every call of [`NodeEpoch::raise`] that has returned, on any thread.
    fn get(&self) -> Epoch;
    /// Does nothing unless `epoch` is newer.
    fn raise(&self, epoch: Epoch);
    /// Whether the caller is the first to ask for this epoch, or a later one, to be closed.
    fn is_first_to_close(&self, epoch: Epoch) -> bool;
}

/// A snapshot in whose epoch another node group may still stamp write sets.
#[derive(Debug)]
struct Opening {
    /// The client, and its number for the pin.
    pin: (LinkId, u64),
    tables: TableSet,
    /// Set by the seal.
    epoch: Option<Epoch>,
}

/// What a worker knows of the epochs of other workers.
#[derive(Debug, Default)]
pub(in crate::worker) struct CommitOrder {
    /// `None` for a worker that runs alone.
    node: Option<Arc<dyn NodeEpoch>>,
    opening: Vec<Opening>,
    /// Every `up` node of the other groups has reached this epoch.
    reached: Epoch,
    /// The latest epoch that another worker of the node entered first.
    pub adopted: Epoch,
}

impl CommitOrder {
    pub fn new(node: Arc<dyn NodeEpoch>) -> CommitOrder {
        CommitOrder { node: Some(node), ..CommitOrder::default() }
    }

    pub fn is_first_to_close(&self, epoch: Epoch) -> bool {
        self.node.as_ref().is_none_or(|node| node.is_first_to_close(epoch))
    }

    pub fn note_pin(&mut self, pin: (LinkId, u64), tables: TableSet) {
        self.opening.push(Opening { pin, tables, epoch: None });
    }

    pub fn note_seal(&mut self, pin: (LinkId, u64), epoch: Epoch) {
        if let Some(opening) = self.opening.iter_mut().rfind(|opening| opening.pin == pin) {
            opening.epoch = Some(epoch);
        }
        self.note_reached(self.reached);
    }

    pub fn note_unpin(&mut self, pin: (LinkId, u64)) {
        self.opening.retain(|opening| opening.pin != pin);
    }

    pub fn note_reached(&mut self, epoch: Epoch) {
        self.reached = self.reached.max(epoch);
        self.opening.retain(|opening| opening.epoch.is_none_or(|epoch| epoch >= self.reached));
    }

    #[inline]
    pub fn needs_witnesses(&self, stamp: Epoch, tables: TableSet) -> bool {
        stamp > self.reached && self.opening.iter().any(|opening| opening.tables.intersects(tables))
    }
}

impl Context {
    /// Must precede the handling of every input.
    #[inline]
    pub fn adopt_node_epoch(&mut self) {
        if let Some(epoch) = self.commit_order.node.as_ref().map(|node| node.get())
            && epoch > self.epoch
        {
            (self.epoch, self.commit_order.adopted) = (epoch, epoch);
        }
    }

    /// Must precede the sending of frames.
    #[inline]
    pub fn publish_epoch(&self) {
        #[cfg(feature = "mutations")]
        if self.mutated(crate::mutation::Mutation::KeepEpochFromNode) {
            return;
        }
        if let Some(node) = &self.commit_order.node {
            node.raise(self.epoch);
        }
    }

    /// The link positions that a write set must wait for besides those of its replicas. There are none unless a snapshot of its
    /// tables is opening.
    #[inline]
    pub fn witnesses(&mut self, stamp: Epoch, tables: TableSet) -> Vec<(LinkId, u64)> {
        #[cfg(feature = "mutations")]
        if self.mutated(crate::mutation::Mutation::CommitWithoutWitnesses) {
            return Vec::new();
        }
        if self.commit_order.needs_witnesses(stamp, tables) { self.ask_witnesses() } else { Vec::new() }
    }

    /// Sends a frame, and with it the epoch, to one worker of each `up` node of the other groups.
    fn ask_witnesses(&mut self) -> Vec<(LinkId, u64)> {
        let view = self.membership.view();
        let group = view.group_of(&self.config, self.own.node);
        let positions: Vec<_> = view
            .up_members()
            .filter(|member| view.group_of(&self.config, member.node) != group)
            .filter_map(|member| {
                let worker = Endpoint::new(member.node, WorkerId(self.own.worker.0 % member.workers));
                let link = *self.peers.data_links().get(&worker)?;
                Some((link, self.links.get_mut(link)?.ask_for_sign()))
            })
            .collect();
        self.waits.add(positions.iter().copied(), Action::Witnessed(self.epoch), &mut self.tasks);
        positions
    }
}
