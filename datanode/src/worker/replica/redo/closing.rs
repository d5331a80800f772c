//! Closes epochs for the commits that wait for the disks. See `docs/internals/durability.md`.

use std::collections::BTreeMap;

use twofold_proto::{
    format::ClusterVersion,
    ids::{Endpoint, Epoch, PartitionId, WorkerId},
    link::links::{LinkId, Links},
    message::{CloseOrd, Kind},
    view::MemberState,
};

use crate::{
    local::Word,
    worker::{
        Worker,
        context::{Context, Said},
    },
};

/// A step that is taken once for a series of wanted epochs. It waits for the first of them, so that it causes no flush that nobody
/// needs, and is not put off by later ones.
#[derive(Clone, Copy, Debug, Default)]
struct Step {
    done: Epoch,
    goal: Option<Epoch>,
}

impl Step {
    fn want(&mut self, epoch: Epoch) {
        self.goal = self.goal.or(Some(epoch).filter(|_| epoch > self.done));
    }

    /// Returns whether the step is to be taken for the new value of `done`. That never exceeds `wanted`, so that each demand is passed on.
    fn advance(&mut self, reached: Epoch, wanted: Epoch) -> bool {
        let is_due = self.goal.take_if(|goal| reached >= *goal).is_some();
        if is_due {
            self.done = reached.min(wanted);
            self.want(wanted);
        }
        is_due
    }
}

/// How far this worker has closed the wanted epochs.
#[derive(Debug, Default)]
pub(in crate::worker) struct Closing {
    /// The newest epoch that any worker is known to want closed.
    wanted: Epoch,
    /// Whether all workers of the cluster, or those of this node, are yet to be told of it.
    tells_all: bool,
    tells_node: bool,
    /// The links to its *peers*, the workers with which it shares a partition, and what each has decided under the adopted view.
    peers: BTreeMap<LinkId, Epoch>,
    /// Telling the peers what is decided here, under the adopted view.
    decided: Step,
    /// Telling the disk.
    closed: Step,
    /// What the node has closed and flushed.
    flushed: Epoch,
    /// Whether the adopted view leaves commits to complete epochs.
    is_barred: bool,
    /// The newest epoch whose completion it has asked for instead.
    expedited: Epoch,
}

impl Closing {
    pub fn flushed(&self) -> Epoch {
        self.flushed
    }

    pub(super) fn note_flushed(&mut self, epoch: Epoch) {
        self.flushed = epoch;
    }

    /// Starts over, because a replica may have discarded the decisions that a former primary sent.
    pub fn adopt_view(&mut self, cx: &Context) {
        let view = cx.membership.view();
        let peers = peers(cx).filter_map(|peer| Some((*cx.peers.data_links().get(&peer)?, Epoch::default())));
        let _heard = std::mem::replace(&mut self.peers, peers.collect());
        #[cfg(feature = "mutations")]
        if cx.mutated(crate::mutation::Mutation::CloseAcrossViews) {
            self.peers
                .iter_mut()
                .for_each(|(link, decided)| *decided = _heard.get(link).copied().unwrap_or_default());
        }
        self.is_barred = cx.membership.state() != Some(MemberState::Up)
            || view.members.iter().any(|member| member.state == MemberState::Ready)
            || view.topology.as_ref().is_some_and(|topology| !topology.is_settled());
        (self.decided, self.expedited) = Default::default();
        self.decided.want(self.wanted);
        self.tells_all = self.wanted > Epoch::default();
    }

    pub fn on_close_ord(&mut self, cx: &Context, (link, said): (LinkId, Said), order: CloseOrd) {
        let is_current = said.under == cx.membership.view().number;
        #[cfg(feature = "mutations")]
        let is_current = is_current || cx.mutated(crate::mutation::Mutation::CloseAcrossViews);
        match self.peers.get_mut(&link) {
            Some(decided) if is_current => *decided = order.decided.max(*decided),
            Some(_) => {}
            None => self.tells_node |= order.wanted > self.wanted && said.sender.node != cx.own.node,
        }
        self.want(order.wanted);
    }

    fn want(&mut self, epoch: Epoch) {
        self.wanted = self.wanted.max(epoch);
        self.decided.want(epoch);
        self.closed.want(epoch);
    }

    /// Tells the peers what is decided here, and other workers what is wanted.
    fn send(&mut self, cx: &mut Context, has_decided: bool) {
        let order = CloseOrd { wanted: self.wanted, decided: self.decided.done };
        let (tells_all, tells_node) =
            (std::mem::take(&mut self.tells_all), std::mem::take(&mut self.tells_node));
        let (view, own) = (cx.membership.view(), cx.own);
        let send = |links: &mut Links, link| {
            links.get_mut(link).into_iter().for_each(|link| link.send_control(Kind::CloseOrd, &order));
        };
        if has_decided || tells_all {
            self.peers.keys().for_each(|&link| send(&mut cx.links, link));
        }
        if !(tells_all || tells_node) {
            return;
        }
        // Every worker of a buddy has a peer here. Other groups pass the word on within their nodes.
        let is_relay = |to: &Endpoint| {
            view.member(to.node).is_some_and(|member| {
                member.state == MemberState::Up && to.worker.0 == own.worker.0 % member.workers
            }) && view.group_of(&cx.config, to.node) != cx.membership.group()
        };
        for (to, &link) in cx.peers.data_links() {
            if to.node == own.node || tells_all && is_relay(to) {
                send(&mut cx.links, link);
            }
        }
    }
}

/// The workers of `up` nodes that share a partition with this one. A counterpart in each buddy counts even if they share none, so
/// that demands reach all workers. The relation is symmetric.
fn peers(cx: &Context) -> impl Iterator<Item = Endpoint> {
    let (view, map, own) = (cx.membership.view(), cx.membership.map(), cx.own);
    let replicas = (0..map.partitions()).map(|number| map.replicas(PartitionId(number)));
    let shared = replicas.filter(move |replicas| replicas.iter().any(|replica| replica.endpoint == own));
    let own_workers = cx.node_workers();
    let buddies = view.buddies(&cx.config, own.node).filter_map(|buddy| view.member(buddy));
    let counterparts = buddies.flat_map(move |buddy| {
        let is_counterpart = move |&worker: &u16| {
            worker % own_workers == own.worker.0 || own.worker.0 % buddy.workers == worker
        };
        (0..buddy.workers).filter(is_counterpart).map(|worker| Endpoint::new(buddy.node, WorkerId(worker)))
    });
    let all = shared.flatten().map(|replica| replica.endpoint).chain(counterparts);
    all.filter(move |peer| *peer != own && view.is_up(peer.node))
}

impl Worker {
    /// Runs at the end of each event-loop iteration, so that its commits share an epoch.
    #[inline]
    pub(in crate::worker) fn close_epochs(&mut self) {
        let Closing { wanted, decided, closed, .. } = self.closing;
        if self.cx.demand.newest() > wanted || decided.goal.is_some() || closed.goal.is_some() {
            self.continue_closing();
        }
    }

    fn continue_closing(&mut self) {
        let (demanded, durable) = (self.cx.demand.newest(), self.redo.durable());
        let closing = &mut self.closing;
        // Commits that arrive during a flush share the next one.
        if demanded > closing.wanted && closing.wanted <= closing.flushed.max(durable) {
            closing.want(demanded);
            self.cx.epoch = self.cx.epoch.max(demanded.next());
            closing.tells_all |= self.cx.commit_order.is_first_to_close(demanded);
        }
        if closing.wanted <= durable {
            (closing.decided.goal, closing.closed.goal, closing.tells_all, closing.tells_node) =
                Default::default();
            return;
        }
        if !self.can_close() {
            let newest = demanded.max(self.closing.wanted);
            if std::mem::replace(&mut self.closing.expedited, newest) < newest {
                self.cx.tell_node(Word::Expedite(newest));
            }
            // The others would wait for this worker in vain.
            (self.closing.tells_all, self.closing.tells_node) = (false, false);
            return;
        }
        if self.closing.decided.goal.is_none() && self.closing.closed.goal.is_none() {
            return self.closing.send(&mut self.cx, false);
        }
        let (decided, logged) = self.settled_epochs();
        let closing = &mut self.closing;
        let has_decided = closing.decided.advance(decided, closing.wanted);
        closing.send(&mut self.cx, has_decided);
        let heard = closing.peers.values().copied();
        #[cfg(feature = "mutations")]
        let heard = heard.filter(|_| !self.cx.mutated(crate::mutation::Mutation::CloseWithoutPeers));
        if closing.closed.advance(heard.fold(logged, Epoch::min), closing.wanted) {
            self.redo.log_closed(&mut self.cx, closing.closed.done);
        }
    }

    /// A lease shows that the manifest names this incarnation. A joining node can become `up` once it has the epoch of its last
    /// `IncludeOrd` on disk, so no later one may be safe without it.
    fn can_close(&mut self) -> bool {
        self.cx.version >= ClusterVersion::V25
            && !self.closing.is_barred
            && !self.copies.has_included(&self.cx)
            && self.cx.has_lease()
            && self.redo.is_loaded()
            && self.cx.partitions.serves_all(self.cx.own)
    }

    /// The newest epochs whose write sets in this worker's primary partitions are all decided for the other replicas, and all logged
    /// here. A `CommitOrd` is decided as soon as it is sent.
    fn settled_epochs(&self) -> (Epoch, Epoch) {
        let (mut undecided, mut unlogged) =
            (self.cx.epoch, self.batches.oldest_stamp().unwrap_or(self.cx.epoch));
        #[cfg(feature = "mutations")]
        if self.cx.mutated(crate::mutation::Mutation::ClosePastOpenStamp) {
            return (undecided.previous(), undecided.previous());
        }
        for (_, write_set) in self.write_sets.iter() {
            if write_set.applying().is_none() && self.cx.partitions.serves(write_set.header.partition) {
                let oldest = if write_set.commits_at.is_some() { &mut unlogged } else { &mut undecided };
                *oldest = write_set.header.stamp.min(*oldest);
            }
        }
        (undecided.previous(), unlogged.min(undecided).previous())
    }
}
