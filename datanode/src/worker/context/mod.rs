//! What all parts of a worker share.

mod memory;
mod pacing;
mod peers;
mod waits;

use twofold_proto::{
    ids::{Epoch, TransactionId},
    links::{LinkEffect, LinkId},
    message::{Coordinator, Kind, put_control},
};

pub use self::pacing::Pace;
pub(super) use self::{
    memory::{COMPACTION_PERCENT, TARGET_PERCENT, check_statement_bytes},
    pacing::{BYTES_PER_UNIT, Job, LOCK_WORK, PARTITION_WORK, Pacing, ROW_WORK},
    peers::{ClientPeer, DataPeer, Peer, Said},
    waits::{Action, Waits, outstanding},
};
use super::{Effect, Worker};
use crate::local::{FromWorker, Word};

impl Worker {
    /// Whether a deliberate fault is at work.
    #[cfg(feature = "mutations")]
    pub(super) fn mutated(&self, mutation: crate::mutation::Mutation) -> bool {
        self.mutation == Some(mutation)
    }

    pub(super) fn tell_node(&mut self, word: Word) {
        self.effects.push(Effect::Node(FromWorker { worker: self.own.worker, word }));
    }

    pub(super) fn link_effect(&mut self, effect: LinkEffect) {
        self.effects.push(Effect::Link(effect));
    }

    /// Sends a control message to an endpoint of the view; to itself it is a task.
    pub(super) fn send_control<T: serde::Serialize>(&mut self, link: LinkId, kind: Kind, value: &T) {
        if let Some(link) = self.links.get_mut(link) {
            link.send(kind as u8, 0, |out| put_control(out, value));
        }
    }

    pub(super) fn coordinator_here(&self) -> Coordinator {
        Coordinator { endpoint: self.own, incarnation: self.life.incarnation }
    }

    /// The id of a transaction that no client has asked for. All workers of a node share a session.
    pub(super) fn own_transaction(&mut self) -> TransactionId {
        self.own_transactions += 1;
        let number = u64::from(self.own.worker.0) << 48 | self.own_transactions;
        TransactionId { session: self.life.incarnation, number }
    }

    pub(super) fn less_open(&mut self, epoch: Epoch) {
        match self.open_epochs.get_mut(&epoch) {
            Some(1) => _ = self.open_epochs.remove(&epoch),
            Some(open) => *open -= 1,
            None => panic!("nothing of {epoch:?} is open: {:?}", self.open_epochs),
        }
    }
}
