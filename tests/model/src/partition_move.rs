//! A model of a partition that moves between two groups of two nodes, and back. See `docs/internals/model.md`.
//!
//! A commit is one step; its protocol has its own model. A node that is killed or cut off simply adopts no more views, so it
//! may go on serving under its lease after it was dropped.

use stateright::{Model, Property};

const NODES: usize = 4;
const WRITES: u8 = 2;
/// The moves that are started, including cancelled ones.
const MOVES: u8 = 2;

/// A rule of the protocol that a check can leave out.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Rule {
    /// A step waits until all members have adopted the previous one.
    AwaitMembers,
    /// Commits count the destination from the joint phase on.
    CountDestination,
    /// The switch waits until the copy is durable.
    AwaitDurableCopy,
    /// The source's lease needs the destination from the joint phase on.
    JointLeases,
    /// The destination waits for the lease of a dropped source node.
    FenceSource,
    /// A membership change before the switch cancels the move.
    CancelOnFailure,
    /// The destination voids its old rows on disk before it copies.
    LogReset,
}

/// The model, with at most one rule left out.
#[derive(Clone, Copy, Debug)]
pub struct PartitionMove(pub Option<Rule>);

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
enum Phase {
    #[default]
    Idle,
    Copying,
    Joint,
    Switched,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
struct View {
    phase: Phase,
    /// The group of the primary. Node n is in group n / 2.
    owner: usize,
    dropped: Option<usize>,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
struct Node {
    view: usize,
    /// The last write that its copy has, in memory and on disk.
    memory: Option<u8>,
    disk: Option<u8>,
    /// Whether it has missed the end of a former primary's stream.
    has_gap: bool,
    /// Whether its disk has rows from an earlier stay of the partition.
    has_old_rows: bool,
}

/// The state of the cluster.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub struct State {
    /// From the oldest one that a node still uses.
    views: Vec<View>,
    /// The moves that were started, and those that were switched.
    started: u8,
    switched: u8,
    nodes: [Node; NODES],
    committed: u8,
    durable: u8,
    /// Whether the lease of the dropped node has ended.
    has_expired: bool,
    has_lost_power: bool,
}

/// Something that can happen next.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Step {
    /// The leader starts the next phase.
    Advance,
    /// The leader drops a node.
    Drop(usize),
    /// The dropped node's lease ends.
    Expire,
    /// A node adopts its next view.
    Adopt(usize),
    /// A node commits a write as primary.
    Commit(usize),
    /// A node of the destination receives the rows, or the writes that followed them.
    Receive(usize),
    /// All commits become durable.
    Flush,
    /// All nodes restart from their disks.
    LosePower,
}

impl View {
    fn members(self) -> impl Iterator<Item = usize> {
        (0..NODES).filter(move |&node| self.dropped != Some(node))
    }

    fn group(self, is_owner: bool) -> impl Iterator<Item = usize> {
        self.members().filter(move |node| (node / 2 == self.owner) == is_owner)
    }

    fn primary(self) -> usize {
        self.group(true).next().expect("a group loses at most one node")
    }

    fn counted(self) -> impl Iterator<Item = usize> {
        self.members().filter(move |node| node / 2 == self.owner || self.phase >= Phase::Joint)
    }
}

impl State {
    fn latest(&self) -> View {
        self.views[self.views.len() - 1]
    }

    /// Discards what can no longer affect anything, so that equivalent states are explored once.
    fn forget_history(&mut self) {
        let latest = self.latest();
        if let Some(dropped) = latest.dropped
            && self.has_expired
            && latest.members().all(|node| self.view_of(node).dropped.is_some())
        {
            self.nodes[dropped] = Node { view: self.views.len() - 1, ..Node::default() };
        }
        let oldest = self.nodes.iter().map(|node| node.view).min().unwrap_or(0);
        self.views.drain(..oldest);
        self.nodes.iter_mut().for_each(|node| node.view -= oldest);
    }

    fn view_of(&self, node: usize) -> View {
        self.views[self.nodes[node].view]
    }

    /// Whether a node takes a message of a primary. The primary's view precedes it.
    fn accepts(&self, node: usize, primary: usize) -> bool {
        let (own, senders) = (self.nodes[node].view, self.nodes[primary].view);
        own >= senders
            && self.views[senders..=own]
                .iter()
                .all(|view| view.primary() == primary && view.phase >= self.views[senders].phase)
    }
}

impl PartitionMove {
    fn obeys(self, rule: Rule) -> bool {
        self.0 != Some(rule)
    }

    fn serves(self, state: &State, node: usize) -> bool {
        let (view, adopted) = (state.view_of(node), &state.views[..=state.nodes[node].view]);
        let since = adopted.iter().rposition(|view| view.primary() != node).map_or(0, |last| last + 1);
        let is_fenced = |dropped: usize| {
            let grants_lease = state.view_of(dropped).phase >= Phase::Joint && self.obeys(Rule::JointLeases);
            let waits = dropped / 2 == node / 2 || (grants_lease && self.obeys(Rule::FenceSource));
            state.has_expired || !waits
        };
        view.primary() == node
            && !(state.has_expired && state.latest().dropped == Some(node))
            && view.counted().all(|other| state.nodes[other].view >= since)
            && view.dropped.is_none_or(is_fenced)
    }

    fn next_view(self, state: &State) -> Option<View> {
        let view = state.latest();
        let destination_has =
            |has: &dyn Fn(&Node) -> bool| view.group(false).all(|node| has(&state.nodes[node]));
        let (is_ready, phase) = match view.phase {
            Phase::Idle => (state.started < MOVES, Phase::Copying),
            Phase::Copying => (destination_has(&|node| node.memory.is_some()), Phase::Joint),
            Phase::Joint => {
                let is_durable =
                    destination_has(&|node| node.disk.is_some()) || !self.obeys(Rule::AwaitDurableCopy);
                (is_durable && destination_has(&|node| node.memory == Some(state.committed)), Phase::Switched)
            }
            Phase::Switched => (true, Phase::Idle),
        };
        let is_adopted = view.members().all(|node| state.nodes[node].view + 1 == state.views.len());
        let owner = if phase == Phase::Switched { 1 - view.owner } else { view.owner };
        (is_ready && self.serves(state, view.primary()) && (is_adopted || !self.obeys(Rule::AwaitMembers)))
            .then_some(View { phase, owner, ..view })
    }

    fn adopt(state: &mut State, id: usize) -> Option<()> {
        let (before, node) = (state.view_of(id), &mut state.nodes[id]);
        node.view += 1;
        let view = state.views.get(node.view)?;
        node.has_gap |=
            view.primary() != before.primary() && node.memory.is_some_and(|last| last < state.committed);
        if view.phase == Phase::Idle && id / 2 != view.owner {
            *node = Node {
                view: node.view,
                has_old_rows: node.has_old_rows || node.disk.is_some(),
                ..Node::default()
            };
        }
        Some(())
    }
}

impl Model for PartitionMove {
    type State = State;
    type Action = Step;

    fn init_states(&self) -> Vec<State> {
        let (owner, other) = (Node { memory: Some(0), disk: Some(0), ..Node::default() }, Node::default());
        vec![State { views: vec![View::default()], nodes: [owner, owner, other, other], ..State::default() }]
    }

    fn actions(&self, _: &State, actions: &mut Vec<Step>) {
        actions.extend([Step::Advance, Step::Expire, Step::Flush, Step::LosePower]);
        actions.extend(
            (0..NODES).flat_map(|node| {
                [Step::Drop, Step::Adopt, Step::Commit, Step::Receive].map(|step| step(node))
            }),
        );
    }

    fn next_state(&self, state: &State, step: Step) -> Option<State> {
        let (mut next, latest) = (state.clone(), state.latest());
        match step {
            Step::Advance => {
                let view = self.next_view(state)?;
                next.started += u8::from(view.phase == Phase::Copying);
                next.switched += u8::from(view.phase == Phase::Switched);
                next.views.push(view);
            }
            Step::Drop(node) if latest.dropped.is_none() => {
                let is_cancelled = latest.phase < Phase::Switched && self.obeys(Rule::CancelOnFailure);
                next.views.push(View {
                    phase: if is_cancelled { Phase::Idle } else { latest.phase },
                    dropped: Some(node),
                    ..latest
                });
            }
            Step::Expire if latest.dropped.is_some() => next.has_expired = true,
            Step::Adopt(node) if latest.dropped != Some(node) => Self::adopt(&mut next, node)?,
            Step::Commit(primary) if state.committed < WRITES && self.serves(state, primary) => {
                next.committed += 1;
                for node in state
                    .view_of(primary)
                    .counted()
                    .filter(|node| node / 2 == primary / 2 || self.obeys(Rule::CountDestination))
                {
                    *next.nodes[node].memory.as_mut().filter(|_| state.accepts(node, primary))? =
                        next.committed;
                }
            }
            Step::Receive(node) => {
                let (view, primary) = (state.view_of(node), state.view_of(node).primary());
                let is_sent = matches!(state.view_of(primary).phase, Phase::Copying | Phase::Joint)
                    && state.accepts(node, primary);
                next.nodes[node].memory =
                    Some(state.nodes[primary].memory.filter(|_| is_sent && node / 2 != view.owner)?);
                next.nodes[node].has_old_rows &= !self.obeys(Rule::LogReset);
            }
            // An epoch completes only once every member has processed the messages sent to it.
            Step::Flush
                if latest
                    .members()
                    .all(|node| state.nodes[node].memory.is_none_or(|last| last == state.committed)) =>
            {
                latest.members().for_each(|node| next.nodes[node].disk = state.nodes[node].memory);
                next.durable = state.committed;
            }
            Step::LosePower if !state.has_lost_power => {
                next.views.push(View { phase: Phase::Idle, ..latest });
                for id in 0..NODES {
                    let node = &mut next.nodes[id];
                    (node.view, node.memory) =
                        (state.views.len() - 1, node.disk.filter(|_| !node.has_old_rows));
                    next.committed = state.durable;
                    Self::adopt(&mut next, id)?;
                }
                (next.has_lost_power, next.has_expired) = (true, latest.dropped.is_some());
            }
            _ => return None,
        }
        next.forget_history();
        Some(next)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always(
                "at most one node serves, and it has every commit",
                |model: &Self, state: &State| {
                    let mut serving =
                        (0..NODES).filter(|&node| model.serves(state, node)).map(|node| state.nodes[node]);
                    serving.next().is_none_or(|node| node.memory == Some(state.committed) && !node.has_gap)
                        && serving.next().is_none()
                },
            ),
            Property::sometimes(
                "the partition returns despite a failure and a power loss",
                |model: &Self, state: &State| {
                    state.switched == MOVES
                        && state.has_lost_power
                        && state.committed == WRITES
                        && state.view_of(1) == state.latest()
                        && model.serves(state, 1)
                },
            ),
        ]
    }
}
