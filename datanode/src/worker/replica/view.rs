//! Adopts a membership view, in the order given in `docs/internals/membership.md`.

use std::{collections::BTreeSet, sync::Arc};

use twofold_proto::{
    ids::{Endpoint, NodeId, ViewNumber, WorkerId},
    link::links::{LinkEffect, LinkId},
    message::Life,
    placement::PartitionMap,
    view::{MemberState, View},
};

use super::copy::Copies;
use crate::{
    local::Word,
    worker::{
        Worker,
        context::{Action, Context, outstanding},
    },
};

impl Worker {
    /// Learns of a view, and goes through it and those that it missed before it.
    ///
    /// A view that is left out could hide that a partition's primary was another for a while, and that a replica which
    /// knew has discarded what this one sent meanwhile.
    pub(in crate::worker) fn adopt_view(&mut self, view: Arc<View>) {
        if view.number <= self.cx.membership.view.number {
            return;
        }
        self.redis.reset_redis_history(&mut self.cx);
        let is_member = self.cx.membership.state.is_some();
        let Some(missed) = view.since(self.cx.membership.view.number).filter(|_| is_member) else {
            if is_member {
                // Too many: what this life has cannot be told from what others have discarded.
                self.cx.tell_node(Word::Lost(view.number));
                return;
            }
            return self.adopt_next_view(view);
        };
        for view in missed {
            self.adopt_next_view(Arc::new(view));
        }
    }

    fn adopt_next_view(&mut self, view: Arc<View>) {
        self.cx.counters.views += 1;
        self.cx.enter_reserved_epochs();
        #[cfg(feature = "mutations")]
        let promotes = !self.cx.mutated(crate::mutation::Mutation::KeepBatchesAtView);
        #[cfg(not(feature = "mutations"))]
        let promotes = true;
        if promotes {
            self.batches.promote_all(&mut self.cx, &mut self.participant, &mut self.write_sets);
        }
        let before = std::mem::replace(&mut self.cx.membership.view, view.clone());
        let was_member = self.cx.membership.state.is_some();
        // A view that changes only the length of leases moves no primary, so no lock is lost.
        if (&view.members, &view.topology) != (&before.members, &before.topology) {
            self.participant.note_new_view();
        }
        self.cx.membership.group = view.group_of(&self.cx.config, self.cx.own.node);
        self.cx.membership.state = view.state(self.cx.own.node, self.cx.life.incarnation);
        let gone = update_links(&mut self.cx, &mut self.copies, &before);
        for link in self.cx.links.ids().collect::<Vec<_>>() {
            self.cx.announce_view(link);
        }
        self.cx.tell_node(Word::View(view.clone()));
        self.marker.reset();
        // Rows that were copied or loaded came in no write set.
        self.cx.epochs.reset_newest(self.cx.epoch);
        self.cx.divide_memory();
        // They are put to wait again.
        self.write_sets.unremembered.clear();
        if self.cx.membership.state.is_none() {
            // Out: serves nothing from here on; the node ends this life.
            for partition in self.cx.partitions.iter_mut() {
                (partition.serving, partition.primary) = (false, None);
            }
            self.cx.partitions.update_served();
            self.cx.membership.map = PartitionMap::default();
            return self.closing.adopt_view(&self.cx);
        }
        let held = self.cx.membership.map.partitions_at(self.cx.own).collect();
        self.cx.membership.map = PartitionMap::new(&self.cx.config, &view);
        self.cx.membership.spread = self.cx.membership.map.spread();
        self.closing.adopt_view(&self.cx);
        self.safety.adopt_view(&mut self.cx, self.closing.flushed());
        self.takeover.remember_unfenced(&self.cx, &mut self.write_sets, &before);
        self.moves.adopt_batch(&self.cx, &mut self.reclaim, &before);
        let changed = self.update_partitions(&before, &held);
        self.steps.adopt_step(&mut self.cx, &mut self.coordinator, was_member.then_some(&before));
        self.cx.partitions.note_new_primaries();
        self.cx.partitions.update_served();
        self.participant.drop_orphans(&mut self.cx, &mut self.write_sets);
        self.doubt_orphans();
        self.coordinator.redirect_coordinated(&mut self.cx, &changed, &gone);
        self.write_sets.ask_again(&mut self.cx, &changed);
        await_counted(&mut self.cx);
        self.try_serve_all();
        self.copies.include_joining(&mut self.cx);
        self.continue_copy_in();
        self.report_step();
        self.run_tasks();
    }

    /// Starts the search for the outcomes of write sets whose TC is gone.
    fn doubt_orphans(&mut self) {
        let in_doubt: Vec<u32> = self
            .write_sets
            .iter()
            .filter(|(_, set)| {
                set.doubt().is_none() && !self.cx.is_coordinator_alive(&set.header.coordinator)
            })
            .filter(|(_, set)| !set.header.refusal && set.applying().is_none())
            .filter(|(_, set)| self.cx.partitions.serves(set.header.partition))
            .map(|(slot, _)| slot)
            .collect();
        for slot in in_doubt {
            self.doubt(slot);
        }
    }
}

/// The endpoint of worker `worker` of this life's node.
fn worker_of(life: Life, worker: u16) -> Endpoint {
    Endpoint::new(life.node, WorkerId(worker))
}

/// Makes and ends links so that there is one to each other worker of each member, also of this node. Returns whose
/// ended.
fn update_links(cx: &mut Context, copies: &mut Copies, before: &View) -> BTreeSet<Endpoint> {
    let view = cx.membership.view.clone();
    let mut gone = BTreeSet::new();
    for member in &before.members {
        if view.contains(member.node, member.incarnation) {
            continue;
        }
        for worker in 0..member.workers {
            let endpoint = worker_of(Life { node: member.node, incarnation: member.incarnation }, worker);
            gone.insert(endpoint);
            if let Some(link) = cx.peers.remove_worker(endpoint) {
                cx.links.remove(link);
                cx.link_effect(LinkEffect::Close { link });
                cx.waits.link_gone(link, &mut cx.tasks);
                copies.retain(|to, _| to != link);
            }
        }
    }
    if cx.membership.state.is_none() {
        return gone;
    }
    for member in &view.members {
        let life = Life { node: member.node, incarnation: member.incarnation };
        for worker in 0..member.workers {
            let endpoint = worker_of(life, worker);
            if endpoint == cx.own || cx.peers.data_links().contains_key(&endpoint) {
                continue;
            }
            let link = cx.links.add(endpoint, life.incarnation);
            cx.peers.add_worker(link, life, endpoint);
            if cx.own > endpoint {
                cx.link_effect(LinkEffect::Connect { link, to: endpoint });
            }
        }
    }
    gone
}

/// Reports a buddy that became `ready` once it has all that was sent to it before.
fn await_counted(cx: &mut Context) {
    if cx.membership.state != Some(MemberState::Up) {
        return;
    }
    let view = cx.membership.view.clone();
    let buddies: BTreeSet<NodeId> = view.buddies(&cx.config, cx.own.node).collect();
    for member in &view.members {
        if member.state != MemberState::Ready || !buddies.contains(&member.node) {
            continue;
        }
        let life = Life { node: member.node, incarnation: member.incarnation };
        let links = (0..member.workers).filter_map(|worker| {
            outstanding(&cx.links, *cx.peers.data_links().get(&worker_of(life, worker))?)
        });
        let positions: Vec<(LinkId, u64)> = links.collect();
        for &(link, _) in &positions {
            if let Some(link) = cx.links.get_mut(link) {
                link.want_acknowledgement();
            }
        }
        let action = Action::Counted { view: view.number, life };
        cx.waits.add(positions.into_iter(), action, &mut cx.tasks);
    }
}

pub(in crate::worker) fn on_counted(cx: &mut Context, view: ViewNumber, life: Life) {
    if view == cx.membership.view.number {
        cx.tell_node(Word::Counts(view, life));
    }
}
