//! Finds the epochs in which this worker has nothing left to decide, and reports them once the replicas agree.

use std::collections::BTreeSet;

use twofold_proto::{
    ids::{Epoch, ViewNumber},
    link::links::LinkId,
    view::MemberState,
};

use crate::{
    local::Word,
    worker::{
        Worker,
        context::{Action, Context, outstanding},
        replica::{Part, WriteSets},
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

    /// Looks which epochs all is decided of here, and has the replicas confirm that they know.
    pub(super) fn continue_marker(&mut self, cx: &mut Context, write_sets: &WriteSets) {
        let open = cx.epochs.oldest_open();
        let decided = open.map_or(cx.epoch, |open| open.min(cx.epoch)).previous();
        if cx.membership.state().is_none()
            || self.pending.is_some()
            || decided <= self.done
            || is_taking_over(cx, write_sets)
        {
            return;
        }
        self.pending = Some(decided);
        let action = Action::Marked { view: cx.membership.view().number, epoch: decided };
        let excluded = excluded(cx);
        let links = &cx.links;
        let replicas = cx.peers.data_links().values().filter(|link| !excluded.contains(link));
        let unconfirmed = replicas.filter_map(|&link| outstanding(links, link));
        cx.waits.add(unconfirmed, action, &mut cx.tasks);
    }

    pub fn on_marked(&mut self, cx: &mut Context, view: ViewNumber, epoch: Epoch) {
        if view == cx.membership.view().number && self.pending == Some(epoch) {
            *self = Marker { pending: None, done: epoch };
            cx.tell_node(Word::Done(view, epoch));
        }
    }
}

impl Worker {
    /// While commits wait for the disks: goes on with what their epoch waits for, as soon as it can.
    pub(in crate::worker) fn hasten(&mut self) {
        if self.redo.is_hurried() {
            self.marker.continue_marker(&mut self.cx, &self.write_sets);
            self.run_tasks();
            ask_for_acknowledgements(&mut self.cx);
        }
    }
}

/// Decisions go when something else does, at the latest now; who waits for them to have arrived is not to wait for
/// the replica to have something to say.
pub(super) fn ask_for_acknowledgements(cx: &mut Context) {
    if !cx.waits.is_empty() {
        for &link in cx.peers.data_links().values() {
            if cx.waits.ask(link)
                && let Some(link) = cx.links.get_mut(link)
            {
                link.want_acknowledgement();
            }
        }
    }
    // Who is being copied to is not waited for, yet what it has taken in need not be kept.
    for link in excluded(cx) {
        if let Some(link) = cx.links.get_mut(link).filter(|link| link.kept_bytes() > 0) {
            link.want_acknowledgement();
        }
    }
}

/// Links to joining nodes for which nobody waits yet: they know what they have not taken in.
fn excluded(cx: &Context) -> BTreeSet<LinkId> {
    // This runs after every step while a commit waits for the disks.
    if cx.membership.view().members.iter().all(|member| member.state != MemberState::Syncing) {
        return BTreeSet::new();
    }
    let mut joining: BTreeSet<LinkId> = cx.joining().collect();
    let led = cx.partitions.iter().filter(|partition| partition.primary == Some(cx.own));
    for link in led.flat_map(|partition| partition.replicas(Part::Included)) {
        joining.remove(&link);
    }
    joining
}

/// Whether the view's takeovers are not done here yet.
fn is_taking_over(cx: &mut Context, write_sets: &WriteSets) -> bool {
    !cx.partitions.serves_all(cx.own) || write_sets.iter().any(|(_, write_set)| write_set.doubt().is_some())
}
