//! Finds the epochs in which this worker has nothing left to decide, and reports them once the replicas agree.

use std::collections::BTreeSet;

use twofold_proto::{
    ids::{Epoch, ViewNumber},
    links::LinkId,
};

use crate::{
    local::Word,
    worker::{
        Worker,
        context::{Action, outstanding},
        replica::Part,
    },
};

/// The newest epoch that is being marked: all of it is decided, and the replicas are yet to confirm.
#[derive(Debug, Default)]
pub(in crate::worker) struct Marker {
    pending: Option<Epoch>,
    done: Epoch,
}

impl Marker {
    /// Under a new view all is to be shown anew.
    pub fn reset(&mut self) {
        *self = Marker::default();
    }
}

impl Worker {
    /// While commits wait for the disks: goes on with what their epoch waits for, as soon as it can.
    pub(in crate::worker) fn hasten(&mut self) {
        if self.is_hurried() {
            self.continue_marker();
            self.run_tasks();
            self.ask_for_acknowledgements();
        }
    }

    /// Decisions go when something else does, at the latest now; who waits for them to have arrived is not to wait for
    /// the replica to have something to say.
    pub(super) fn ask_for_acknowledgements(&mut self) {
        for &link in self.cx.peers.data_links().values() {
            if self.cx.waits.ask(link)
                && let Some(link) = self.cx.links.get_mut(link)
            {
                link.want_acknowledgement();
            }
        }
        // Who is being copied to is not waited for, yet what it has taken in need not be kept.
        for link in self.excluded() {
            if let Some(link) = self.cx.links.get_mut(link).filter(|link| link.kept_bytes() > 0) {
                link.want_acknowledgement();
            }
        }
    }

    /// Looks which epochs all is decided of here, and has the replicas confirm that they know.
    pub(super) fn continue_marker(&mut self) {
        let open = self.cx.epochs.oldest_open();
        let decided = open.map_or(self.cx.epoch, |open| open.min(self.cx.epoch)).previous();
        if self.cx.membership.state().is_none()
            || self.marker.pending.is_some()
            || decided <= self.marker.done
            || self.is_taking_over()
        {
            return;
        }
        self.marker.pending = Some(decided);
        let action = Action::Marked { view: self.cx.membership.view().number, epoch: decided };
        let excluded = self.excluded();
        let links = &self.cx.links;
        let replicas = self.cx.peers.data_links().values().filter(|link| !excluded.contains(link));
        let unconfirmed = replicas.filter_map(|&link| outstanding(links, link));
        self.cx.waits.add(unconfirmed, action, &mut self.cx.tasks);
    }

    /// Links to joining nodes for which nobody waits yet: they know what they have not taken in.
    fn excluded(&self) -> BTreeSet<LinkId> {
        let mut joining: BTreeSet<LinkId> = self.joining().collect();
        if !joining.is_empty() {
            let led = self.cx.partitions.iter().filter(|partition| partition.primary == Some(self.cx.own));
            for link in led.flat_map(|partition| partition.replicas(Part::Included)) {
                joining.remove(&link);
            }
        }
        joining
    }

    /// Whether the view's takeovers are not done here yet.
    fn is_taking_over(&mut self) -> bool {
        !self.cx.partitions.serves_all(self.cx.own)
            || self.write_sets.iter().any(|(_, write_set)| write_set.doubt().is_some())
    }

    pub(in crate::worker) fn on_marked(&mut self, view: ViewNumber, epoch: Epoch) {
        if view == self.cx.membership.view().number && self.marker.pending == Some(epoch) {
            self.marker = Marker { pending: None, done: epoch };
            self.tell_node(Word::Done(view, epoch));
        }
    }
}
