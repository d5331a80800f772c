//! Membership: which data nodes are in, and in what state.

mod groups;

use minicbor::{Decode, Encode};
use serde::{Deserialize, Serialize};

use crate::{
    config::ClusterConfig,
    ids::{Epoch, Incarnation, NodeId, ViewNumber},
    limits::{WORKERS_MAX, with_drift},
    message::{control_with_tail, put_control},
    time::Duration,
    topology::Topology,
    wire::Malformed,
};

/// What a member of a view may do.
#[derive(
    Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize, Encode, Decode,
)]
pub enum MemberState {
    /// Gets every write and counts for nothing.
    #[n(0)]
    Syncing,
    /// Counted by its buddies for commits and leases, but serves nothing.
    #[n(1)]
    Ready,
    /// Does all.
    #[n(2)]
    Up,
}

impl MemberState {
    /// As people read it.
    pub fn name(self) -> &'static str {
        match self {
            MemberState::Syncing => "syncing",
            MemberState::Ready => "ready",
            MemberState::Up => "up",
        }
    }
}

/// One data node in a view.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Serialize, Deserialize, Encode, Decode)]
pub struct Member {
    /// Its id in the config.
    #[n(0)]
    pub node: NodeId,
    /// The life of it that is meant; another life is not in the view.
    #[n(1)]
    pub incarnation: Incarnation,
    /// What it may do.
    #[n(2)]
    pub state: MemberState,
    /// How many workers it runs, 1 at least.
    #[n(3)]
    pub workers: u16,
    /// Its former life with whose rows, on disk, it began a system restart as `up`. Until its disk is its own, what stands
    /// there is that life's.
    #[n(4)]
    pub restored: Option<Incarnation>,
}

/// A numbered membership: an entry of the register. Void there if its predecessor is not the newest.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default, Serialize, Deserialize, Encode, Decode)]
pub struct View {
    /// Its number; 0 is the view before the first, without members.
    #[n(0)]
    pub number: ViewNumber,
    /// How many system restarts there were; the restart number of epochs.
    #[n(1)]
    pub restart: u16,
    /// The members, by ascending node id.
    #[n(2)]
    pub members: Vec<Member>,
    /// The views before it, the oldest first, [`HISTORY_MAX`] at most: who missed some must go through them one by one.
    #[n(3)]
    pub history: Vec<PastView>,
    /// What system restarts went back to, the oldest first, `CUTS_MAX` at most.
    #[n(4)]
    pub cuts: Vec<Cut>,
    /// The last view of the generation before, which the register was rebuilt from; 0 in the first generation.
    #[n(5)]
    pub rebuilt_from: ViewNumber,
    /// How long leases last.
    #[n(6)]
    pub leases: Leases,
    /// `None` until node groups or placement are first changed.
    #[cbor(n(7), decode_with = "crate::format::strict")]
    #[serde(skip)]
    pub topology: Option<Box<Topology>>,
}

/// How long leases last, in milliseconds. Members may know two views that follow each other, so a change takes two steps:
/// `docs/internals/membership.md`.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Serialize, Deserialize, Encode, Decode)]
pub struct Leases {
    /// How long an acknowledged heartbeat lets a member serve as primary.
    #[n(0)]
    pub held_ms: u32,
    /// For how long a lease is waited for that somebody else may have: never less than anybody holds one.
    #[n(1)]
    pub feared_ms: u32,
}

impl Leases {
    /// All hold them for as long as this, and know it.
    pub const fn of(lease_ms: u32) -> Leases {
        Leases { held_ms: lease_ms, feared_ms: lease_ms }
    }

    /// [`Leases::held_ms`] as a duration.
    pub fn held(self) -> Duration {
        Duration::from_millis(self.held_ms.into())
    }

    /// After which a lease of somebody else has ended, by any clock.
    pub fn feared(self) -> Duration {
        with_drift(Duration::from_millis(self.feared_ms.into()))
    }

    /// The next step to leases that last as long as this; none if they do. Whoever goes by one step and whoever goes by the next
    /// are safe from each other: neither holds a lease for longer than the other fears.
    pub fn towards(self, lease_ms: u32) -> Option<Leases> {
        let Leases { held_ms, feared_ms } = self;
        match held_ms == feared_ms {
            true if held_ms == lease_ms => None,
            true => Some(Leases { held_ms: held_ms.min(lease_ms), feared_ms: held_ms.max(lease_ms) }),
            false if feared_ms == lease_ms => Some(Leases::of(feared_ms)),
            false => Some(Leases::of(held_ms)),
        }
    }
}

/// Those of a config that does not say otherwise.
impl Default for Leases {
    fn default() -> Leases {
        Leases::of(250)
    }
}

/// What a system restart went back to.
#[derive(
    Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize, Encode, Decode,
)]
pub struct Cut {
    /// The restart number from then on.
    #[n(0)]
    pub restart: u16,
    /// The last epoch of before that counts: what was committed later never was. 0: nothing counts.
    #[n(1)]
    pub epoch: Epoch,
}

/// How many system restarts a view remembers. A node that has missed more begins without its data.
pub(crate) const CUTS_MAX: usize = 64;

/// A view that another has followed.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default, Serialize, Deserialize, Encode, Decode)]
pub struct PastView {
    /// Its number.
    #[n(0)]
    pub number: ViewNumber,
    /// Its restart number.
    #[n(1)]
    pub restart: u16,
    /// Its members.
    #[n(2)]
    pub members: Vec<Member>,
    /// Its topology.
    #[cbor(n(3), decode_with = "crate::format::strict")]
    #[serde(skip)]
    pub topology: Option<Box<Topology>>,
}

/// How many past views a view tells.
pub const HISTORY_MAX: usize = 8;

impl View {
    /// Appends the body of a `ViewOrd`: the view in bincode and, if it has a topology, a CBOR array with those of its
    /// history and its own.
    ///
    /// # Panics
    /// Never: writing to a vector cannot fail.
    pub fn put(&self, out: &mut Vec<u8>) {
        put_control(out, self);
        if self.topology.is_some() {
            let all: Vec<_> =
                self.history.iter().map(|past| &past.topology).chain([&self.topology]).collect();
            minicbor::encode(all, out).expect("writing to a vector cannot fail");
        }
    }

    /// Reads the body of a `ViewOrd`.
    pub fn parse(body: &[u8]) -> Result<View, Malformed> {
        let (mut view, tail) = control_with_tail::<View>(body)?;
        if !tail.is_empty() {
            let all = minicbor::decode::<Vec<_>>(tail).ok().filter(|all| all.len() == view.history.len() + 1);
            let places = view.history.iter_mut().map(|past| &mut past.topology).chain([&mut view.topology]);
            places
                .zip(all.ok_or(Malformed("ViewOrd: topology"))?)
                .for_each(|(place, topology)| *place = topology);
        }
        Ok(view)
    }

    /// The view with the same members that a register begins with which is rebuilt from this one; none past 255
    /// rebuilds.
    pub fn rebuilt(&self) -> Option<View> {
        let number = self.number.next_generation()?;
        Some(View { number, rebuilt_from: self.number, ..self.next(self.restart, self.members.clone()) })
    }

    /// Whether a view of this number can have led to this one. If not, it was followed by others that were given up when
    /// the register was rebuilt.
    pub fn descends_from(&self, former: ViewNumber) -> bool {
        let (generation, of_former) = (self.number.generation(), former.generation());
        let last = match generation == of_former {
            true => self.number,
            false => self.rebuilt_from,
        };
        of_former == last.generation() && former <= last
    }

    /// The view that follows this one with these members.
    pub fn next(&self, restart: u16, members: Vec<Member>) -> View {
        let mut history = self.history.clone();
        if self.number.0 > 0 {
            history.push(PastView {
                number: self.number,
                restart: self.restart,
                members: self.members.clone(),
                topology: self.topology.clone(),
            });
        }
        let old = history.len().saturating_sub(HISTORY_MAX);
        history.drain(..old);
        View {
            number: self.number.next(),
            restart,
            members,
            history,
            cuts: self.cuts.clone(),
            rebuilt_from: self.rebuilt_from,
            leases: self.leases,
            topology: self.topology.clone(),
        }
    }

    /// The first view after a system restart.
    ///
    /// # Panics
    /// Panics past 65,535 restarts.
    pub fn restarted(&self, epoch: Epoch, members: Vec<Member>) -> View {
        let restart = self.restart.checked_add(1).expect("fewer than 65,536 restarts");
        let mut view = self.next(restart, members);
        view.cuts.push(Cut { restart, epoch });
        let old = view.cuts.len().saturating_sub(CUTS_MAX);
        view.cuts.drain(..old);
        view
    }

    /// The newest epoch up to this one that system restarts have left.
    pub fn last_kept(&self, epoch: Epoch) -> Epoch {
        let later = self.cuts.iter().filter(|cut| cut.restart > epoch.restart());
        later.map(|cut| cut.epoch).min().map_or(epoch, |cut| epoch.min(cut))
    }

    /// Whether it tells of all system restarts after this epoch.
    pub fn knows_cuts_since(&self, epoch: Epoch) -> bool {
        self.cuts.len() < CUTS_MAX || self.cuts.iter().any(|cut| cut.restart <= epoch.restart() + 1)
    }

    /// Whether what was committed in this epoch was not undone by a system restart.
    pub fn keeps(&self, epoch: Epoch) -> bool {
        self.last_kept(epoch) == epoch
    }

    /// The views that this one tells of, itself last.
    pub fn told(&self) -> Vec<View> {
        let past = self.history.iter().enumerate().map(|(place, past)| View {
            number: past.number,
            restart: past.restart,
            members: past.members.clone(),
            history: self.history[..place].to_vec(),
            cuts: self.cuts.iter().copied().filter(|cut| cut.restart <= past.restart).collect(),
            rebuilt_from: match past.number.generation() == self.number.generation() {
                true => self.rebuilt_from,
                false => ViewNumber::default(),
            },
            leases: self.leases,
            topology: past.topology.clone(),
        });
        past.chain([self.clone()]).collect()
    }

    /// The views between one that is known and this one, this one last. `None` if some of them are forgotten, or if the known one
    /// did not lead here.
    pub fn since(&self, known: ViewNumber) -> Option<Vec<View>> {
        let mut views = self.told();
        let first = views.iter().position(|view| view.number > known)?;
        let follows = first > 0 && views[first - 1].number == known || views[first].number == known.next();
        views.drain(..first);
        follows.then_some(views)
    }

    /// The member with this id.
    pub fn member(&self, node: NodeId) -> Option<&Member> {
        self.members.iter().find(|member| member.node == node)
    }

    /// Whether exactly this life of the node is a member.
    pub fn contains(&self, node: NodeId, incarnation: Incarnation) -> bool {
        self.member(node).is_some_and(|member| member.incarnation == incarnation)
    }

    /// The member's state, if exactly this life of the node is a member.
    pub fn state(&self, node: NodeId, incarnation: Incarnation) -> Option<MemberState> {
        self.member(node).filter(|member| member.incarnation == incarnation).map(|member| member.state)
    }

    /// Whether commits and leases count this node: `ready` or `up`.
    pub fn counts(&self, node: NodeId) -> bool {
        self.member(node).is_some_and(|member| member.state >= MemberState::Ready)
    }

    /// Whether the node is `up`.
    pub fn is_up(&self, node: NodeId) -> bool {
        self.member(node).is_some_and(|member| member.state == MemberState::Up)
    }

    /// Whether it can be a view of this config: a cheap check of what comes from outside.
    pub fn fits(&self, config: &ClusterConfig) -> bool {
        let fits = |members: &[Member], topology: Option<&Topology>| {
            // Nodes can have been removed since a past view, or added before the configuration arrives.
            let is_known = |node| match topology {
                Some(topology) => topology.has_node(node),
                None => config.group_of(node).is_some() || self.topology.is_some(),
            };
            members.iter().all(|member| is_known(member.node) && (1..=WORKERS_MAX).contains(&member.workers))
                && members.is_sorted_by(|one, other| one.node < other.node)
                && topology.is_none_or(|topology| topology.fits(config.partitions))
        };
        fits(&self.members, self.topology.as_deref())
            && self.history.len() <= HISTORY_MAX
            && self
                .history
                .iter()
                .all(|past| past.number < self.number && fits(&past.members, past.topology.as_deref()))
            && self.cuts.len() <= CUTS_MAX
            && self.cuts.is_sorted_by(|one, other| one.restart < other.restart)
            && self.leases.held_ms <= self.leases.feared_ms
    }

    /// The members that are `up`, by id.
    pub fn up_members(&self) -> impl Iterator<Item = &Member> {
        self.members.iter().filter(|member| member.state == MemberState::Up)
    }

    /// The data node that drives epochs: the lowest `up` id.
    pub fn president(&self) -> Option<NodeId> {
        self.up_members().next().map(|member| member.node)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn who_missed_some_views_goes_through_them() {
        let mut views = vec![View::default()];
        for number in 1..20u64 {
            let incarnation = Incarnation(number);
            let member =
                Member { node: NodeId(1), incarnation, state: MemberState::Up, workers: 1, restored: None };
            let next = views.last().unwrap().next(1, vec![member]);
            views.push(next);
        }
        let newest = views.last().unwrap();
        assert_eq!((newest.number, newest.history.len()), (ViewNumber(19), HISTORY_MAX));
        let missed = newest.since(ViewNumber(15)).unwrap();
        assert_eq!(missed.iter().map(|view| view.number.0).collect::<Vec<_>>(), [16, 17, 18, 19]);
        assert!(missed.iter().all(|view| view.members == views[view.number.0 as usize].members));
        let again = missed[1].since(ViewNumber(15)).unwrap();
        assert_eq!(again[0].number, ViewNumber(16), "a view that is passed on tells what was before it");
        assert_eq!(newest.since(ViewNumber(18)).unwrap(), std::slice::from_ref(newest));
        assert_eq!(newest.since(ViewNumber(3)), None);
    }

    #[test]
    fn a_rebuilt_register_goes_on_from_the_view_that_it_was_rebuilt_from() {
        let member = Member {
            node: NodeId(1),
            incarnation: Incarnation(7),
            state: MemberState::Up,
            workers: 1,
            restored: None,
        };
        let known = (0..5).fold(View::default(), |view, _| view.next(1, vec![member]));
        let unheard_of = known.next(1, vec![]);
        let rebuilt = known.rebuilt().unwrap();
        assert_eq!((rebuilt.number.to_string(), rebuilt.rebuilt_from), ("1.1".into(), known.number));
        assert_eq!(rebuilt.since(known.number).unwrap(), std::slice::from_ref(&rebuilt));
        let numbers = |views: Vec<View>| views.iter().map(|view| view.number.to_string()).collect::<Vec<_>>();
        assert_eq!(numbers(rebuilt.since(ViewNumber(3)).unwrap()), ["4", "5", "1.1"]);
        assert_eq!(rebuilt.since(unheard_of.number), None, "a view that was given up leads nowhere");
        let next = rebuilt.next(1, vec![]);
        assert_eq!(numbers(next.since(known.number).unwrap()), ["1.1", "1.2"]);
        assert_eq!(next.since(unheard_of.number), None);
        for (former, leads_here) in [(known.number, true), (unheard_of.number, false), (rebuilt.number, true)]
        {
            assert_eq!(next.descends_from(former), leads_here, "{former}");
        }
        assert!(!known.descends_from(next.number) && known.descends_from(ViewNumber(2)));
        let again = next.rebuilt().unwrap();
        assert_eq!(again.number.to_string(), "2.1");
        // Of what came before the last but one nobody knows any more; it counts as given up.
        assert!(again.descends_from(next.number) && !again.descends_from(known.number));
    }

    #[test]
    fn leases_change_in_steps_that_are_safe_from_each_other() {
        for (from, to) in [(250, 400), (400, 250), (250, 250), (3, 60_000)] {
            let mut leases = vec![Leases::of(from)];
            while let Some(next) = leases.last().unwrap().towards(to) {
                leases.push(next);
            }
            assert_eq!(
                (leases.len(), leases.last()),
                (if from == to { 1 } else { 3 }, Some(&Leases::of(to)))
            );
            for pair in leases.windows(2) {
                assert!(
                    pair[0].held_ms <= pair[1].feared_ms && pair[1].held_ms <= pair[0].feared_ms,
                    "{pair:?}"
                );
            }
        }
        // The wish has changed meanwhile.
        let between = Leases { held_ms: 250, feared_ms: 400 };
        assert_eq!(between.towards(300), Some(Leases::of(250)));
    }
}
