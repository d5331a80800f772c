//! A model of a schema change beside a transaction that writes at two workers. See `docs/internals/model.md`.
//!
//! The workers and the transaction's API node learn of the change separately. The commit is atomic here.
//! A query in an optimistic snapshot holds no table, and reads at any one worker.

use stateright::{Model, Property};

const WORKERS: usize = 2;

/// A rule of the protocol that a check can leave out.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Rule {
    /// A gate stops transactions that do not hold the table.
    Gate,
    /// The change waits for the holders at every worker.
    Drain,
    /// The gates stay until all workers have the change.
    KeepUntilKnown,
    /// A worker that has the change refuses older bindings.
    CheckBinding,
    /// A worker that adopts the change rolls back the holders.
    FailHolders,
    /// The API node rolls back a holder whose next statement finds another table under the name.
    CheckName,
    /// A worker refuses the query while it has a gate.
    QueryChecksGates,
    /// It also does if its catalog differs from the query's.
    QueryChecksCatalog,
}

/// The model, with at most one rule left out.
#[derive(Clone, Copy, Debug)]
pub struct MetadataLock {
    /// The rule to leave out.
    pub without: Option<Rule>,
    /// Whether a failover can release the gates.
    pub fails: bool,
}

/// The next step of the schema change.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
enum Phase {
    Gate(usize),
    Drain(usize),
    Change,
    Release,
    Acknowledged,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
enum Transaction {
    Open,
    RolledBack,
    /// Whether the change had been acknowledged before.
    Committed(bool),
}

/// The state of the cluster and its clients.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct State {
    phase: Phase,
    gates: [bool; WORKERS],
    /// Whether each worker has adopted the change.
    workers: [bool; WORKERS],
    api_node: bool,
    transaction: Transaction,
    /// For each worker where the transaction has written, whether that statement was bound after the change.
    writes: [Option<bool>; WORKERS],
}

/// Something that can happen next.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Step {
    /// The schema change takes its next step.
    Change,
    /// A statement is bound, and writes at this worker.
    Write(usize),
    /// The transaction commits.
    Commit,
    /// This worker adopts the change.
    Adopt(usize),
    /// The API node learns of it.
    Learn,
    /// A failover releases the gates.
    LoseLock,
}

impl MetadataLock {
    fn obeys(self, rule: Rule) -> bool {
        self.without != Some(rule)
    }

    /// Whether some worker would answer a query that the API node binds now.
    fn admits_query(self, state: &State) -> bool {
        (0..WORKERS).any(|worker| {
            let is_stopped = state.gates[worker] && self.obeys(Rule::QueryChecksGates);
            let is_stale = state.workers[worker] != state.api_node && self.obeys(Rule::QueryChecksCatalog);
            !is_stopped && !is_stale
        })
    }

    /// Takes the next step of the schema change, unless it has to wait.
    fn advance(self, state: &mut State) -> Option<Phase> {
        let is_known = state.workers == [true; WORKERS];
        Some(match state.phase {
            Phase::Gate(worker) => {
                state.gates[worker] = self.obeys(Rule::Gate);
                if worker + 1 < WORKERS { Phase::Gate(worker + 1) } else { Phase::Drain(0) }
            }
            Phase::Drain(worker) if state.holds(worker) && self.obeys(Rule::Drain) => return None,
            Phase::Drain(worker) if worker + 1 < WORKERS => Phase::Drain(worker + 1),
            Phase::Drain(_) => Phase::Change,
            Phase::Change if !is_known && self.obeys(Rule::KeepUntilKnown) => return None,
            Phase::Change => {
                state.gates = [false; WORKERS];
                Phase::Release
            }
            Phase::Release if is_known => Phase::Acknowledged,
            Phase::Release | Phase::Acknowledged => return None,
        })
    }
}

impl State {
    fn holds(&self, worker: usize) -> bool {
        self.transaction == Transaction::Open && self.writes[worker].is_some()
    }

    fn is_changed(&self) -> bool {
        matches!(self.phase, Phase::Change | Phase::Release | Phase::Acknowledged)
    }
}

impl Model for MetadataLock {
    type State = State;
    type Action = Step;

    fn init_states(&self) -> Vec<State> {
        let (phase, transaction) = (Phase::Gate(0), Transaction::Open);
        let (gates, workers) = ([false; WORKERS], [false; WORKERS]);
        vec![State { phase, gates, workers, api_node: false, transaction, writes: [None; WORKERS] }]
    }

    fn actions(&self, _: &State, actions: &mut Vec<Step>) {
        actions.extend([Step::Change, Step::Commit, Step::Learn]);
        actions.extend((0..WORKERS).flat_map(|worker| [Step::Write(worker), Step::Adopt(worker)]));
        actions.extend(self.fails.then_some(Step::LoseLock));
    }

    fn next_state(&self, state: &State, step: Step) -> Option<State> {
        let (mut next, is_open) = (state.clone(), state.transaction == Transaction::Open);
        match step {
            Step::Change => next.phase = self.advance(&mut next)?,
            Step::Write(_)
                if is_open
                    && state.api_node
                    && state.writes.contains(&Some(false))
                    && self.obeys(Rule::CheckName) =>
            {
                next.transaction = Transaction::RolledBack;
            }
            Step::Write(worker) if is_open && !state.holds(worker) => {
                let is_stale = state.workers[worker] && !state.api_node && self.obeys(Rule::CheckBinding);
                let is_holder = (0..WORKERS).any(|worker| state.holds(worker));
                next.writes[worker] =
                    Some((is_holder || !(state.gates[worker] || is_stale)).then_some(state.api_node)?);
            }
            Step::Commit if (0..WORKERS).all(|worker| state.holds(worker)) => {
                next.transaction = Transaction::Committed(state.phase == Phase::Acknowledged);
            }
            Step::Adopt(worker) if state.is_changed() && !state.workers[worker] => {
                next.workers[worker] = true;
                if state.holds(worker) && self.obeys(Rule::FailHolders) {
                    next.transaction = Transaction::RolledBack;
                }
            }
            Step::Learn if state.is_changed() => next.api_node = true,
            Step::LoseLock => next.gates = [false; WORKERS],
            _ => return None,
        }
        Some(next)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always("a write precedes the change or was bound after it", |_, state: &State| {
                state.transaction != Transaction::Committed(true) || !state.writes.contains(&Some(false))
            }),
            Property::always("a transaction sees one definition", |_, state: &State| {
                !matches!(state.transaction, Transaction::Committed(_)) || state.writes[0] == state.writes[1]
            }),
            Property::always("only a failover rolls a holder back", |model: &MetadataLock, state: &State| {
                model.fails || state.transaction != Transaction::RolledBack
            }),
            Property::always("no query reads during the change", |model: &MetadataLock, state: &State| {
                model.fails || state.phase != Phase::Change || !model.admits_query(state)
            }),
            Property::always("a query sees an acknowledged change", |model: &MetadataLock, state: &State| {
                state.phase != Phase::Acknowledged || model.admits_query(state) == state.api_node
            }),
            Property::sometimes("a transaction commits after the change", |_, state: &State| {
                state.transaction == Transaction::Committed(true)
            }),
        ]
    }
}
