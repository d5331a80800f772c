//! A model of finalizing an upgrade while nodes crash and are rolled back at any moment. See `docs/internals/model.md`.
//!
//! There are three management nodes and one data node. Raft is reduced to the finalizing entry: voters store it one
//! by one, it commits on a majority, and until then a new leader may discard it.

use stateright::{Model, Property};

const VOTERS: usize = 3;
const DATA_NODE: usize = VOTERS;

/// A rule of the protocol that a check can leave out.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Rule {
    /// The leader proposes only when every node has announced the new release.
    WaitForAllNodes,
    /// A running old node is not sent the new format, or does not store it.
    RefuseNewerMessages,
    /// An old release does not open a directory marked as new.
    RefuseNewerFiles,
    /// A management node marks its directory before it stores the entry.
    MarkBeforeWriting,
    /// A data node migrates only after the commit.
    MigrateAfterCommit,
}

/// The model, with at most one rule left out.
#[derive(Clone, Copy, Debug)]
pub struct Upgrade(pub Option<Rule>);

#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
struct Node {
    new_release: bool,
    running: bool,
    /// Whether the leader believes that it runs the new release. The belief can outlive the process.
    announced: bool,
    /// Its directory declares the new version.
    marked: bool,
    /// Its directory holds data in the new format.
    new_data: bool,
}

/// The state of the cluster.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
pub struct State {
    nodes: [Node; VOTERS + 1],
    proposed: bool,
    committed: bool,
    rolled_back: bool,
}

/// A step of one node.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Step {
    /// The process dies.
    Crash,
    /// The operator installs the other release on a stopped node.
    SwitchRelease,
    /// The process opens its directory.
    Start,
    /// The leader notices the node's current connection, or its absence.
    Announce,
    /// The leader accepts the operator's request.
    Propose,
    /// A voter raises its format file.
    Mark,
    /// A voter stores the entry, or the data node replaces its manifest.
    Store,
    /// The leader sees a majority.
    Commit,
    /// A later leader overwrites a voter's uncommitted entry.
    Discard,
}

impl Upgrade {
    fn requires(&self, rule: Rule, condition: bool) -> bool {
        condition || self.0 == Some(rule)
    }
}

impl Model for Upgrade {
    type State = State;
    type Action = (usize, Step);

    fn init_states(&self) -> Vec<State> {
        vec![State::default()]
    }

    fn actions(&self, state: &State, actions: &mut Vec<(usize, Step)>) {
        let all_announced = state.nodes.iter().all(|node| node.announced);
        let stored = state.nodes[..VOTERS].iter().filter(|node| node.new_data).count();
        for (index, node) in state.nodes.iter().enumerate() {
            let is_voter = index < VOTERS;
            let may_lead = is_voter && node.running && node.new_release;
            let accepts = node.running && self.requires(Rule::RefuseNewerMessages, node.new_release);
            let opens = self.requires(Rule::RefuseNewerFiles, node.new_release || !node.marked);
            let may_store = match is_voter {
                true => state.proposed && self.requires(Rule::MarkBeforeWriting, node.marked),
                false => self.requires(Rule::MigrateAfterCommit, state.committed),
            };
            let steps = [
                (Step::Crash, node.running),
                (Step::SwitchRelease, !node.running),
                (Step::Start, !node.running && opens),
                (Step::Announce, true),
                (Step::Propose, may_lead && self.requires(Rule::WaitForAllNodes, all_announced)),
                (Step::Mark, is_voter && accepts && state.proposed),
                (Step::Store, accepts && may_store),
                (Step::Commit, may_lead && stored > VOTERS / 2),
                (Step::Discard, is_voter && node.running && !state.committed),
            ];
            actions.extend(steps.into_iter().filter(|(_, enabled)| *enabled).map(|(step, _)| (index, step)));
        }
    }

    fn next_state(&self, state: &State, (index, step): (usize, Step)) -> Option<State> {
        let mut next = *state;
        let node = &mut next.nodes[index];
        match step {
            Step::Crash => node.running = false,
            Step::SwitchRelease => {
                next.rolled_back |= node.new_release;
                node.new_release = !node.new_release;
            }
            Step::Start => node.running = true,
            Step::Announce => node.announced = node.running && node.new_release,
            Step::Propose => next.proposed = true,
            Step::Mark => node.marked = true,
            Step::Store => {
                node.new_data = true;
                // A manifest holds the version and the data in one file.
                node.marked |= index == DATA_NODE;
            }
            Step::Commit => next.committed = true,
            Step::Discard => node.new_data = false,
        }
        (next != *state).then_some(next)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always("any node can be rolled back until finalization", |_, state: &State| {
                state.proposed || state.nodes.iter().all(|node| !node.marked && !node.new_data)
            }),
            Property::always("an old release never runs on new data", |_, state: &State| {
                state.nodes.iter().all(|node| node.new_release || !node.running || !node.new_data)
            }),
            Property::always("only a rollback leaves a node behind", |_, state: &State| {
                !state.proposed || state.rolled_back || state.nodes.iter().all(|node| node.new_release)
            }),
            Property::sometimes("the upgrade completes after a rollback", |_, state: &State| {
                state.rolled_back && state.nodes.iter().all(|node| node.running && node.new_data)
            }),
        ]
    }
}
