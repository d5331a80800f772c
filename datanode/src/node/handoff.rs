//! How the node passes its catalog to the workers and the disk.

use std::sync::Arc;

use twofold_proto::{
    catalog::Definitions,
    ids::{Incarnation, WorkerId},
    view::View,
};

use super::{Effect, Node};
use crate::{disk::ToDisk, local::ToWorker};

/// Output that [`Effect`] cannot express, or only with a copy of the whole catalog.
#[derive(Clone, PartialEq, Debug)]
pub enum Handoff {
    /// For [`Worker::adopt_definitions`](crate::worker::Worker::adopt_definitions).
    Worker(WorkerId, Definitions),
    /// For [`Disk::remember`](crate::disk::Disk::remember).
    Disk(Arc<View>, Definitions),
    /// For [`Worker::note_exit_notice`](crate::worker::Worker::note_exit_notice).
    ExitNotice(WorkerId, Incarnation),
}

impl Node {
    /// The same node for a driver that calls [`Node::take_handoffs`].
    #[must_use]
    pub fn with_handoffs(self) -> Node {
        Node { handoffs: Some(Vec::new()), ..self }
    }

    /// What the driver must deliver after the effects of a step, through the same queues.
    pub fn take_handoffs(&mut self) -> Vec<Handoff> {
        self.handoffs.as_mut().map(std::mem::take).unwrap_or_default()
    }

    pub(super) fn hand_off(&mut self, handoff: Handoff, effects: &mut Vec<Effect>) {
        if let Some(handoffs) = &mut self.handoffs {
            return handoffs.push(handoff);
        }
        effects.push(match handoff {
            Handoff::Worker(worker, catalog) => {
                Effect::Worker { worker, message: ToWorker::Catalog(catalog.catalog().clone()) }
            }
            Handoff::Disk(view, catalog) => {
                Effect::Disk(ToDisk::Remember { view, catalog: catalog.catalog().clone() })
            }
            // The workers then go by the missing heartbeats.
            Handoff::ExitNotice(..) => return,
        });
    }
}
