//! A model of epochs that each node closes by itself, so that a durable commit costs one flush. See `docs/internals/model.md`.
//!
//! A node has one worker, and a node group has one row, which each transaction reads and overwrites. A power loss is not a step:
//! the properties examine every restart that could follow each state.

mod restart;
mod scenarios;
mod steps;

use stateright::{Model, Property};

pub use scenarios::Scenario;

const NODES: usize = 4;
const GROUPS: usize = 2;
const TRANSACTIONS: usize = 3;

/// Epochs start at 1. As a mark on a disk, 0 is the state before the first transaction.
type Epoch = u8;

/// No acknowledged commit is undone.
pub const COMMITS_SURVIVE: &str = "an acknowledged commit survives a power loss";
/// No result of a read is undone.
pub const READS_SURVIVE: &str = "a row that was returned survives a power loss";
/// A restart restores whole transactions, and all that they read, on every replica.
pub const CONSISTENT_CUT: &str = "a restart restores a consistent cut";
/// `Closed(e)` follows all of a member's commits up to e.
pub const CLOSED_IS_FINAL: &str = "a member logs no commit of an epoch that it has closed";
/// Once nothing is in flight, the replicas of a row have the same commits.
pub const REPLICAS_AGREE: &str = "replicas agree";

/// A rule of the protocol that a check can leave out.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Rule {
    /// `CloseOrd(e)` waits until the sender's write sets stamped e or earlier are decided.
    AwaitDecisions,
    /// A worker closes e only when it has logged such write sets, including those sent as `CommitOrd`.
    AwaitOwnCommits,
    /// A worker closes e only with `CloseOrd(e)` from every peer.
    AwaitCloseOrd,
    /// A `CloseOrd` counts only under the view in which it was sent.
    SameView,
    /// A worker that is taking over sends and closes nothing.
    PauseInTakeover,
    /// Nor does one that has sent `IncludeOrd` in its view.
    PauseAfterInclude,
    /// Nor does one whose view has a `ready` member.
    PauseWhileReady,
    /// A joining node becomes `up` only when the epoch in which its copy ended is durable.
    AwaitCopiedEpoch,
    /// It becomes `ready` only with an `IncludeOrd` of the latest view.
    IncludeInLatestView,
    /// An epoch is safe only when all `up` members have flushed it, not one of each group.
    AwaitAllDisks,
    /// A read waits until its row's epoch is safe.
    HoldReads,
    /// A system restart counts `Closed` records.
    RestartFromClosed,
    /// A rejoining node loads its disk only up to its `Complete` record.
    RejoinFromComplete,
}

/// The model of one scenario, with at most one rule left out.
#[derive(Clone, Debug)]
pub struct ClosedEpochs {
    /// The nodes, views and transactions.
    pub scenario: Scenario,
    /// The rule to leave out.
    pub without: Option<Rule>,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
enum Role {
    Absent,
    Syncing,
    Ready,
    Up,
}

#[derive(Clone, Copy, Debug)]
struct View {
    roles: [Role; NODES],
    primaries: [usize; GROUPS],
}

#[derive(Clone, Copy, Debug)]
struct Transaction {
    groups: &'static [usize],
    /// A `memory` commit is acknowledged at once, and may be undone.
    is_durable: bool,
}

/// A replica's record of a transaction's write set.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
enum Record {
    /// Never received, dropped or aborted.
    #[default]
    Absent,
    /// Undecided, with its stamp.
    Open(Epoch),
    /// At a primary: sent as `CommitOrd` with this stamp, and not acknowledged.
    Ordered(Epoch),
    /// Applied and logged, with the commit's epoch.
    Committed(Epoch),
}

impl Record {
    fn open_stamp(self) -> Option<Epoch> {
        match self {
            Record::Open(stamp) | Record::Ordered(stamp) => Some(stamp),
            Record::Absent | Record::Committed(_) => None,
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
enum Message {
    /// A write set, a decision, a `CommitOrd` or a copied row, for this transaction.
    Replicate(u8, Record),
    Close(Epoch),
    Include,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
struct Frame {
    from: u8,
    to: u8,
    view: u8,
    epoch: Epoch,
    message: Message,
}

/// The latest `Closed` and `Complete` records in a log.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
struct Marks {
    closed: Epoch,
    complete: Epoch,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
struct Node {
    view: u8,
    /// The first view of this incarnation.
    joined_in: u8,
    /// 0 for a node that takes no steps.
    epoch: Epoch,
    records: [Record; TRANSACTIONS],
    /// The commits that were logged behind a `Closed` record of their epoch, and that a flush of that record therefore misses.
    is_late: [bool; TRANSACTIONS],
    is_taking_over: bool,
    /// The latest `CloseOrd` that it has sent in its view, and the latest from each peer.
    announced: Epoch,
    heard: [Epoch; NODES],
    /// The latest `Closed` record, flushed or not.
    closed: Epoch,
    flushed: Marks,
    /// The view under which it reported `flushed.closed`.
    reported_in: u8,
    /// At a primary: whether it streams to the joining node, and whether it has sent `IncludeOrd` in its view.
    is_streaming: bool,
    has_included: bool,
    /// At a joining node: the epoch that it loaded, and the view and its own epoch when `IncludeOrd` last arrived.
    loaded: Epoch,
    copied: Option<(u8, Epoch)>,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
enum Outcome {
    Committed(Epoch),
    Aborted,
}

/// The course of one transaction, in each group.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
struct Progress {
    stamps: [Option<Epoch>; GROUPS],
    is_confirmed: [bool; GROUPS],
    /// The transaction that wrote the row which this one read.
    read_from: [Option<u8>; GROUPS],
    outcome: Option<Outcome>,
}

/// The state of the cluster, its disks and its clients.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub struct State {
    /// The latest view of the metadata store.
    view: u8,
    nodes: [Node; NODES],
    /// Sorted by link, and within a link by age.
    frames: Vec<Frame>,
    transactions: [Progress; TRANSACTIONS],
    complete: Epoch,
    durable: Epoch,
    safe: Epoch,
    /// The writer and the epoch of the row that the read outside a transaction found.
    read: Option<(u8, Epoch)>,
}

/// Something that can happen next. Unless stated otherwise, the number is a node.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Step {
    /// The metadata store gets the scenario's next view.
    NextView,
    /// The node learns of its next view from the management nodes.
    Adopt(usize),
    /// It leaves its epoch.
    Leave(usize),
    /// As primary, it stamps and replicates the next transaction's write set.
    Prepare(usize),
    /// As primary, it learns the outcome of its open write set.
    Decide(usize),
    /// As primary, it serves the read outside a transaction.
    Read(usize),
    /// As a new primary, it reconciles its replicas and starts to serve.
    TakeOver(usize),
    /// As primary, it copies its row to the joining node.
    Copy(usize),
    /// As primary, it sends `IncludeOrd`.
    Include(usize),
    /// It logs `Closed`.
    Close(usize),
    /// It flushes its log, and reports that.
    Flush(usize),
    /// The next epoch becomes complete.
    Complete,
    /// The oldest frame from the first node arrives at the second.
    Deliver(usize, usize),
}

impl ClosedEpochs {
    fn obeys(&self, rule: Rule) -> bool {
        self.without != Some(rule)
    }

    fn view(&self, number: u8) -> &View {
        &self.scenario.views[usize::from(number)]
    }

    fn group(&self, node: usize) -> usize {
        self.scenario.groups[node]
    }

    /// The nodes that have at least this role in a view.
    fn members(&self, view: u8, role: Role) -> impl Iterator<Item = usize> + Clone {
        (0..NODES).filter(move |&node| self.view(view).roles[node] >= role)
    }

    /// The other such nodes of a node's group.
    fn buddies(&self, view: u8, role: Role, node: usize) -> impl Iterator<Item = usize> + Clone {
        self.members(view, role).filter(move |&other| other != node && self.group(other) == self.group(node))
    }

    /// Whether all transactions have ended, and all members have the latest view and every frame.
    fn is_at_rest(&self, state: &State) -> bool {
        let is_idle = |node: &Node| {
            (node.view == state.view || node.epoch == 0)
                && !node.is_taking_over
                && node.records.iter().all(|record| record.open_stamp().is_none())
        };
        let primaries = self.view(state.view).primaries;
        state.frames.is_empty()
            && primaries.iter().all(|&primary| self.serves(state, primary))
            && self.members(state.view, Role::Ready).all(|node| is_idle(&state.nodes[node]))
    }

    fn replicas_agree(&self, state: &State) -> bool {
        let agrees = |node: usize| {
            let primary = self.view(state.view).primaries[self.group(node)];
            state.nodes[node].records == state.nodes[primary].records
        };
        !self.is_at_rest(state) || self.members(state.view, Role::Ready).all(agrees)
    }

    /// The durable transactions whose clients can have been told of the commit.
    fn acknowledged(&self, state: &State) -> impl Iterator<Item = usize> {
        let is_safe = |index: usize| matches!(state.transactions[index].outcome, Some(Outcome::Committed(epoch)) if epoch <= state.safe);
        let transactions = &self.scenario.transactions;
        (0..transactions.len()).filter(move |&index| transactions[index].is_durable && is_safe(index))
    }

    /// The transaction whose row a client can have received.
    fn returned(&self, state: &State) -> Option<usize> {
        let (writer, epoch) = state.read?;
        (epoch <= state.safe || !self.obeys(Rule::HoldReads)).then_some(usize::from(writer))
    }
}

impl Model for ClosedEpochs {
    type State = State;
    type Action = Step;

    fn init_states(&self) -> Vec<State> {
        let mut state = State::default();
        for node in self.members(0, Role::Up) {
            if self.group(node) == 0 || self.scenario.has_second_group {
                state.nodes[node].epoch = 1;
            } else {
                state.nodes[node].flushed = Marks { closed: Epoch::MAX, complete: Epoch::MAX };
            }
        }
        vec![state]
    }

    fn actions(&self, state: &State, actions: &mut Vec<Step>) {
        use Step::*;
        actions.extend([NextView, Complete]);
        for node in (0..NODES).filter(|&node| state.nodes[node].epoch > 0) {
            actions.extend([Adopt, Leave, Close, Flush].map(|step| step(node)));
            if self.is_primary(state, node) {
                actions.extend([Prepare, Decide, Read, TakeOver, Copy, Include].map(|step| step(node)));
            }
        }
        let links = state.frames.chunk_by(|a, b| (a.from, a.to) == (b.from, b.to));
        actions.extend(links.map(|link| Deliver(link[0].from.into(), link[0].to.into())));
    }

    fn next_state(&self, state: &State, step: Step) -> Option<State> {
        let mut next = state.clone();
        self.take(&mut next, step)?;
        self.conclude(&mut next);
        Some(next)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always(COMMITS_SURVIVE, |model: &Self, state| {
                model.acknowledged(state).all(|index| model.survives(state, index))
            }),
            Property::always(READS_SURVIVE, |model: &Self, state| {
                model.returned(state).is_none_or(|index| model.survives(state, index))
            }),
            Property::always(CONSISTENT_CUT, Self::restarts_are_consistent),
            Property::always(CLOSED_IS_FINAL, |model: &Self, state: &State| {
                model
                    .members(state.view, Role::Syncing)
                    .all(|node| !state.nodes[node].is_late.contains(&true))
            }),
            Property::always(REPLICAS_AGREE, Self::replicas_agree),
            Property::sometimes(
                "the last view is reached, and all is acknowledged before its epoch is complete",
                |model: &Self, state: &State| {
                    let scenario = &model.scenario;
                    let durable = scenario.transactions.iter().filter(|each| each.is_durable).count();
                    usize::from(state.view) + 1 == scenario.views.len()
                        && model.is_at_rest(state)
                        && model.acknowledged(state).count() == durable
                        && model.returned(state).is_some() == scenario.has_read
                        && state.safe > state.complete
                },
            ),
        ]
    }
}
