//! A model of lock queues, batched lock requests and deadlock detection by edge chasing. See `docs/internals/model.md`.
//!
//! Each key is on its own worker. A request is handled at any time after it was sent, and its reply arrives at once. A probe
//! reaches a holder's wait in one step, because the holder's TC only forwards it. Instead of carrying wait IDs, a probe is
//! marked when a wait on its path ends.

use stateright::{Model, Property};

const KEYS: usize = 3;
const MAX_TRANSACTIONS: usize = 3;

/// A rule of the protocol that a check can leave out.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Rule {
    /// An upgrade is queued ahead of other requests.
    UpgradesFirst,
    /// A blocked batch releases the locks that it took for later operations.
    ReleaseLaterLocks,
    /// The TC waits for the acknowledgements of those releases before it requests the blocked lock.
    AwaitReleases,
    /// Probes go to all other holders, not only to those in a conflicting mode.
    ProbeAllHolders,
    /// A candidate cycle is confirmed in a second round.
    ConfirmCycle,
    /// The second round also checks that the next member still holds the lock.
    ConfirmHolders,
    /// The victim is aborted only if it is still in the same wait.
    AbortSameWait,
}

/// The mode in which a lock is held or requested.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub enum Mode {
    /// Not locked.
    #[default]
    Free,
    /// Compatible with other shared locks.
    Shared,
    /// Compatible with no other lock.
    Exclusive,
}

impl Mode {
    fn conflicts(self, other: Mode) -> bool {
        self.min(other) != Mode::Free && self.max(other) == Mode::Exclusive
    }
}

/// The key and mode of each operation of a statement. The keys are distinct.
type Statement = Vec<(usize, Mode)>;

/// The model of one scenario.
#[derive(Clone, Debug)]
pub struct Deadlock {
    /// The statements of each transaction, from the oldest transaction to the youngest.
    programs: Vec<Vec<Statement>>,
    /// Whether all transactions request keys in strictly ascending order.
    ascending: bool,
    timeouts: u8,
    without: Option<Rule>,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
enum Phase {
    /// The remaining operations are tried without waiting. `tried` and `blocked` have a bit for each operation.
    Trying { tried: u8, blocked: u8 },
    /// The next operation is requested alone, and may wait.
    Requesting,
    /// The next operation is queued. `deadlocked` records whether this wait was ever in a true cycle.
    Waiting { deadlocked: bool },
    #[default]
    Ended,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
struct Transaction {
    statement: u8,
    /// The first operation of the statement that is not finished.
    operation: u8,
    phase: Phase,
    held: [Mode; KEYS],
    /// The previous mode of each lock that the current round took.
    taken: [Option<Mode>; KEYS],
    /// The mode to which a release in flight returns each lock.
    releases: [Option<Mode>; KEYS],
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
enum Stage {
    /// In flight to the wait of this holder.
    Chase(u8),
    /// In flight to the wait at this position of the cycle.
    Confirm(u8),
    /// In flight to the wait of the youngest member.
    Abort,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
struct Probe {
    stage: Stage,
    path: [u8; MAX_TRANSACTIONS],
    length: u8,
    /// A bit for each transaction on the path whose recorded wait has ended.
    stale: u8,
}

impl Probe {
    fn new(stage: Stage, members: &[u8], stale: u8) -> Probe {
        let mut path = [0; MAX_TRANSACTIONS];
        path[..members.len()].copy_from_slice(members);
        let on_path: u8 = members.iter().map(|member| 1 << member).sum();
        Probe { stage, path, length: members.len() as u8, stale: stale & on_path }
    }

    fn path(&self) -> &[u8] {
        &self.path[..usize::from(self.length)]
    }

    fn is_stale(&self, member: u8) -> bool {
        self.stale >> member & 1 != 0
    }
}

/// The state of the transactions, locks and probes.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub struct State {
    transactions: [Transaction; MAX_TRANSACTIONS],
    /// All waiting transactions, sorted by key and then in queue order.
    waiters: Vec<usize>,
    probes: Vec<Probe>,
    timeouts: u8,
    /// Whether the transactions are in a true cycle now.
    deadlocked: bool,
    has_victim: bool,
    has_innocent_victim: bool,
}

/// Something that can happen next.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Step {
    /// A worker tries an operation of a transaction's statement without waiting.
    Try(usize, u8),
    /// A worker grants or queues this transaction's next operation.
    Request(usize),
    /// A transaction's release of a key arrives.
    Release(usize, usize),
    /// This transaction's wait times out, and it continues with its next statement.
    TimeOut(usize),
    /// This transaction's wait times out, and it ends.
    GiveUp(usize),
    /// This probe arrives.
    Deliver(usize),
}

impl Deadlock {
    /// Creates a scenario with up to three transactions, oldest first, and at most `timeouts` timeouts.
    ///
    /// Spaces separate a transaction's statements. The letters `a` to `c` lock a key in shared mode, and `A` to `C` in
    /// exclusive mode. For example, `"a Bc"` locks a, and then b and c in one batch.
    pub fn new(programs: &[&str], timeouts: u8, without: Option<Rule>) -> Deadlock {
        let operation = |letter: u8| {
            let mode = if letter.is_ascii_uppercase() { Mode::Exclusive } else { Mode::Shared };
            (usize::from(letter.to_ascii_lowercase() - b'a'), mode)
        };
        let programs: Vec<Vec<Statement>> = programs
            .iter()
            .map(|program| program.split(' ').map(|text| text.bytes().map(operation).collect()).collect())
            .collect();
        let ascending =
            programs.iter().all(|program| program.iter().flatten().is_sorted_by(|a, b| a.0 < b.0));
        Deadlock { programs, ascending, timeouts, without }
    }

    fn obeys(&self, rule: Rule) -> bool {
        self.without != Some(rule)
    }

    fn statement(&self, state: &State, index: usize) -> &Statement {
        &self.programs[index][usize::from(state.transactions[index].statement)]
    }

    /// The key and mode of a transaction's next operation.
    fn wanted(&self, state: &State, index: usize) -> (usize, Mode) {
        self.statement(state, index)[usize::from(state.transactions[index].operation)]
    }

    /// Continues a transaction at an operation, or at the next statement if that is past the end.
    fn continue_at(&self, state: &mut State, index: usize, statement: u8, operation: u8) {
        let Some(operations) = self.programs[index].get(usize::from(statement)) else {
            return Self::end(state, index);
        };
        let phase = match operations.len() - usize::from(operation) {
            0 => return self.continue_at(state, index, statement + 1, 0),
            1 => Phase::Requesting,
            _ => Phase::Trying { tried: 0, blocked: 0 },
        };
        let transaction = &mut state.transactions[index];
        *transaction = Transaction { statement, operation, phase, taken: [None; KEYS], ..*transaction };
    }

    fn end(state: &mut State, index: usize) {
        let held = state.transactions[index].held;
        let releases = held.map(|mode| (mode != Mode::Free).then_some(Mode::Free));
        state.transactions[index] = Transaction { held, releases, ..Transaction::default() };
    }

    /// The position in `waiters` at which a new request would be queued.
    fn position(&self, state: &State, index: usize, key: usize) -> usize {
        let is_upgrade = |waiter: usize| state.transactions[waiter].held[key] != Mode::Free;
        let goes_first = is_upgrade(index) && self.obeys(Rule::UpgradesFirst);
        state.waiters.partition_point(|&waiter| {
            let other = self.wanted(state, waiter).0;
            other < key || (other == key && (!goes_first || is_upgrade(waiter)))
        })
    }

    /// A bit for each transaction that blocks a request at this position: conflicting holders and earlier waiters.
    fn blockers(&self, state: &State, index: usize, (key, mode): (usize, Mode), position: usize) -> u8 {
        if state.transactions[index].held[key] >= mode {
            return 0;
        }
        let holders = (0..MAX_TRANSACTIONS)
            .filter(|&other| other != index && state.transactions[other].held[key].conflicts(mode));
        let waiters = state.waiters[..position].iter().copied().filter(|&waiter| {
            let (other_key, other_mode) = self.wanted(state, waiter);
            other_key == key && other_mode.conflicts(mode)
        });
        holders.chain(waiters).fold(0, |blockers, other| blockers | 1 << other)
    }

    fn try_operation(&self, state: &mut State, index: usize, operation: u8) -> Option<()> {
        let Phase::Trying { mut tried, mut blocked } = state.transactions[index].phase else { return None };
        let statement = self.statement(state, index);
        let (key, mode) = statement[usize::from(operation)];
        let is_blocked = self.blockers(state, index, (key, mode), self.position(state, index, key)) != 0;
        let transaction = &mut state.transactions[index];
        tried |= 1 << operation;
        if is_blocked {
            blocked |= 1 << operation;
        } else if transaction.held[key] < mode {
            transaction.taken[key] = Some(transaction.held[key]);
            transaction.held[key] = mode;
        }
        if (usize::from(transaction.operation)..statement.len()).any(|other| tried >> other & 1 == 0) {
            transaction.phase = Phase::Trying { tried, blocked };
        } else if blocked == 0 {
            let next = transaction.statement + 1;
            self.continue_at(state, index, next, 0);
        } else {
            transaction.operation = blocked.trailing_zeros() as u8;
            transaction.phase = Phase::Requesting;
            let taken = std::mem::take(&mut transaction.taken);
            if self.obeys(Rule::ReleaseLaterLocks) {
                for &(key, _) in &statement[usize::from(transaction.operation)..] {
                    transaction.releases[key] = taken[key];
                }
            }
        }
        Some(())
    }

    fn request(&self, state: &mut State, index: usize) {
        let wanted = self.wanted(state, index);
        let position = self.position(state, index, wanted.0);
        if self.blockers(state, index, wanted, position) == 0 {
            self.grant(state, index);
        } else {
            state.waiters.insert(position, index);
            state.transactions[index].phase = Phase::Waiting { deadlocked: false };
            self.chase(state, &[], 0, index);
        }
    }

    fn grant(&self, state: &mut State, index: usize) {
        let (key, mode) = self.wanted(state, index);
        let Transaction { statement, operation, held, .. } = state.transactions[index];
        state.transactions[index].held[key] = held[key].max(mode);
        self.continue_at(state, index, statement, operation + 1);
    }

    fn end_wait(state: &mut State, index: usize) {
        state.waiters.retain(|&waiter| waiter != index);
        for probe in state.probes.iter_mut().filter(|probe| probe.path().contains(&(index as u8))) {
            probe.stale |= 1 << index;
        }
    }

    fn grant_unblocked(&self, state: &mut State) {
        while let Some((_, &waiter)) = state.waiters.iter().enumerate().find(|&(position, &waiter)| {
            self.blockers(state, waiter, self.wanted(state, waiter), position) == 0
        }) {
            Self::end_wait(state, waiter);
            self.grant(state, waiter);
        }
    }

    /// Adds a waiter to a probe's path, and forwards the probe to the holders of its lock.
    fn chase(&self, state: &mut State, path: &[u8], stale: u8, waiter: usize) {
        let path = [path, &[waiter as u8]].concat();
        let (key, mode) = self.wanted(state, waiter);
        for holder in (0..MAX_TRANSACTIONS).filter(|&holder| holder != waiter) {
            let held = state.transactions[holder].held[key];
            if held == Mode::Free || !(held.conflicts(mode) || self.obeys(Rule::ProbeAllHolders)) {
                continue;
            }
            state.probes.push(match path.iter().position(|&member| usize::from(member) == holder) {
                None => Probe::new(Stage::Chase(holder as u8), &path, stale),
                Some(start) if self.obeys(Rule::ConfirmCycle) => {
                    Probe::new(Stage::Confirm(0), &path[start..], stale)
                }
                Some(start) => Self::abort_order(&path[start..], stale),
            });
        }
    }

    fn abort_order(cycle: &[u8], stale: u8) -> Probe {
        let youngest = cycle.iter().copied().fold(0, u8::max);
        Probe::new(Stage::Abort, &[youngest], stale)
    }

    fn deliver(&self, state: &mut State, probe: Probe) {
        let path = probe.path();
        match probe.stage {
            Stage::Chase(holder) => {
                if state.waiters.contains(&usize::from(holder)) {
                    self.chase(state, path, probe.stale, usize::from(holder));
                }
            }
            Stage::Confirm(position) => {
                let member = path[usize::from(position)];
                if probe.is_stale(member) {
                    return;
                }
                let next = (position + 1) % probe.length;
                let holder = state.transactions[usize::from(path[usize::from(next)])];
                let (key, _) = self.wanted(state, usize::from(member));
                if holder.held[key] != Mode::Free || !self.obeys(Rule::ConfirmHolders) {
                    state.probes.push(match next {
                        0 => Self::abort_order(path, probe.stale),
                        _ => Probe { stage: Stage::Confirm(next), ..probe },
                    });
                }
            }
            Stage::Abort => {
                let victim = usize::from(path[0]);
                if let Phase::Waiting { deadlocked } = state.transactions[victim].phase
                    && !(probe.is_stale(path[0]) && self.obeys(Rule::AbortSameWait))
                {
                    state.has_victim = true;
                    state.has_innocent_victim |= !deadlocked;
                    Self::end_wait(state, victim);
                    Self::end(state, victim);
                }
            }
        }
    }

    /// Records the cycles of the true wait-for graph, for the properties.
    fn mark_cycles(&self, state: &mut State) {
        let mut reachable = [0; MAX_TRANSACTIONS];
        for (position, &waiter) in state.waiters.iter().enumerate() {
            reachable[waiter] = self.blockers(state, waiter, self.wanted(state, waiter), position);
        }
        for via in 0..MAX_TRANSACTIONS {
            reachable = reachable.map(|set| if set >> via & 1 != 0 { set | reachable[via] } else { set });
        }
        state.deadlocked = false;
        for index in (0..MAX_TRANSACTIONS).filter(|&index| reachable[index] >> index & 1 != 0) {
            state.transactions[index].phase = Phase::Waiting { deadlocked: true };
            state.deadlocked = true;
        }
    }
}

impl Model for Deadlock {
    type State = State;
    type Action = Step;

    fn init_states(&self) -> Vec<State> {
        let mut state = State::default();
        for index in 0..self.programs.len() {
            self.continue_at(&mut state, index, 0, 0);
        }
        vec![state]
    }

    fn actions(&self, state: &State, actions: &mut Vec<Step>) {
        for (index, transaction) in state.transactions.iter().enumerate() {
            // A request follows a release on the link to the same worker, even if the TC does not wait.
            let may_request = |key: usize| {
                if self.obeys(Rule::AwaitReleases) {
                    transaction.releases == [None; KEYS]
                } else {
                    transaction.releases[key].is_none()
                }
            };
            match transaction.phase {
                Phase::Trying { tried, .. } => {
                    for (operation, &(key, _)) in (0..).zip(self.statement(state, index)) {
                        if operation >= transaction.operation
                            && tried >> operation & 1 == 0
                            && may_request(key)
                        {
                            actions.push(Step::Try(index, operation));
                        }
                    }
                }
                Phase::Requesting if may_request(self.wanted(state, index).0) => {
                    actions.push(Step::Request(index));
                }
                Phase::Waiting { .. } if state.timeouts < self.timeouts => {
                    actions.extend([Step::TimeOut(index), Step::GiveUp(index)]);
                }
                _ => {}
            }
            let released = (0..KEYS).filter(|&key| transaction.releases[key].is_some());
            actions.extend(released.map(|key| Step::Release(index, key)));
        }
        actions.extend((0..state.probes.len()).map(Step::Deliver));
    }

    fn next_state(&self, state: &State, step: Step) -> Option<State> {
        let mut next = state.clone();
        match step {
            Step::Try(index, operation) => self.try_operation(&mut next, index, operation)?,
            Step::Request(index) => self.request(&mut next, index),
            Step::Release(index, key) => {
                next.transactions[index].held[key] = next.transactions[index].releases[key].take()?;
            }
            Step::TimeOut(index) => {
                next.timeouts += 1;
                Self::end_wait(&mut next, index);
                self.continue_at(&mut next, index, state.transactions[index].statement + 1, 0);
            }
            Step::GiveUp(index) => {
                next.timeouts += 1;
                Self::end_wait(&mut next, index);
                Self::end(&mut next, index);
            }
            Step::Deliver(index) => {
                let probe = next.probes.remove(index);
                self.deliver(&mut next, probe);
            }
        }
        self.grant_unblocked(&mut next);
        self.mark_cycles(&mut next);
        next.probes.sort_unstable();
        next.probes.dedup();
        Some(next)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always("every victim was in a cycle", |_, state: &State| !state.has_innocent_victim),
            // Every probe ends after a bounded number of steps, so a deadlock that always has one cannot last.
            Property::always("every deadlock is broken", |_, state: &State| {
                !state.deadlocked || !state.probes.is_empty()
            }),
            Property::always("ascending transactions never deadlock", |model: &Self, state: &State| {
                !(model.ascending && state.deadlocked)
            }),
            Property::always("ascending transactions are never victims", |model: &Self, state: &State| {
                !(model.ascending && state.has_victim)
            }),
            Property::sometimes("a victim is aborted", |_, state: &State| state.has_victim),
        ]
    }
}
