//! A model of one snapshot that is opened and read during commits, a failover and a rejoin. See `docs/internals/model.md`.
//!
//! Partitions p and q have one row each. Only p is replicated. A request is handled at any time after it was sent, and its
//! reply arrives at once. A frame raises its receiver's epoch as little as possible, and `Step::Tick` covers the rest.

use stateright::{Model, Property};

const P: usize = 0;
const Q: usize = 1;

/// The first primary of p, which fails.
const FIRST: usize = 0;
/// The first backup of p.
const SECOND: usize = 1;
/// The next incarnation of `FIRST`.
const REJOINED: usize = 2;
/// The primary of q.
const OTHER: usize = 3;
const WORKERS: usize = 4;

/// The primary and the `up` backup of p in each view: the start, a failover, a handover after the rejoin, and another failover.
const VIEWS: [(usize, Option<usize>); 4] =
    [(FIRST, Some(SECOND)), (SECOND, None), (REJOINED, Some(SECOND)), (REJOINED, None)];
/// The view in which `REJOINED` copies p and becomes `ready`.
const COPY_VIEW: u8 = 1;

/// The epoch of the initial rows.
const FIRST_EPOCH: u8 = 1;
/// The last epoch that the president starts. A seal can start one more.
const LAST_EPOCH: u8 = 2;
const MAX_TRANSACTIONS: usize = 2;

/// A rule of the protocol that a check can leave out.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Rule {
    /// Backups are pinned as well as primaries.
    PinBackups,
    /// A worker answers a pin only after it has adopted the client's view.
    PinNeedsView,
    /// A worker answers a pin only while it has a lease.
    PinNeedsLease,
    /// The snapshot's epoch is the maximum of all replies, including those of backups.
    MaximumOfAll,
    /// `newest` includes the stamps of received write sets. `PinNeedsView` and `ResetNewestAtView` make this redundant.
    CountReceived,
    /// `newest` includes the commit epochs of applied write sets.
    CountApplied,
    /// A worker sets `newest` to its epoch when it adopts a view.
    ResetNewestAtView,
    /// Backups are sealed as well as primaries.
    SealBackups,
    /// A worker handles the seal before any read.
    ReadFollowsSeal,
    /// A transaction-level snapshot is open only when all needed seals are acknowledged.
    AwaitSeals,
    /// A snapshot with unacknowledged seals fails when the client adopts a view.
    FailUnsealed,
    /// A worker announces its view to a client before replying.
    AnnounceToClients,
    /// A worker announces its view to another worker before any later message.
    AnnounceToWorkers,
    /// A frame raises its receiver's epoch to the sender's.
    FramesRaiseEpoch,
    /// A read at the primary waits for open write sets stamped at or below the snapshot's epoch.
    WaitForOpen,
    /// That includes single-partition write sets that the primary coordinates.
    WaitForLocal,
    /// Any other replica answers only when the snapshot's epoch is complete.
    BackupAwaitsCompletion,
    /// A worker without the pin refuses reads.
    RefuseUnpinned,
}

/// The kind of a transaction. Each one reads p, so it depends on its predecessor.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Kind {
    /// Writes p and q.
    Both,
    /// Writes p, is coordinated by its primary, and is applied by the backup on arrival.
    Local,
    /// Writes only q.
    Dependent,
}

impl Kind {
    fn writes(self, partition: usize) -> bool {
        match self {
            Kind::Both => true,
            Kind::Local => partition == P,
            Kind::Dependent => partition == Q,
        }
    }
}

/// The model of one scenario.
#[derive(Clone, Copy, Debug)]
pub struct Snapshot {
    /// The initial view: 0 before the failover, or 1 after it.
    pub first_view: u8,
    /// The last view: 1 after the failover, 2 after the rejoin, or 3 after the second failover.
    pub last_view: u8,
    /// One or two transactions in lock order. The first must write p, and at most one may write q.
    pub transactions: &'static [Kind],
    /// Whether a replica of p may drop its pin for lack of memory.
    pub memory_runs_out: bool,
    /// The rule that is left out.
    pub without: Option<Rule>,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
enum WriteSet {
    #[default]
    Absent,
    Open,
    Decided,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
struct Worker {
    view: u8,
    epoch: u8,
    newest: u8,
    /// The latest epoch that this worker knows to be complete.
    complete: u8,
    pinned: bool,
    write_sets: [WriteSet; MAX_TRANSACTIONS],
    /// A bit for each stored version. Version 0 is the initial row, and transaction t writes version t + 1.
    versions: u8,
}

impl Worker {
    fn discard_replaced_versions(&mut self) {
        self.versions = 1 << self.versions.ilog2();
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
enum Outcome {
    #[default]
    NotBegun,
    Pending,
    Acknowledged,
    Aborted,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
struct Transaction {
    outcome: Outcome,
    /// The view of p's primary when the transaction ran there.
    view: u8,
    /// The stamp in each partition, or 0.
    stamps: [u8; 2],
}

impl Transaction {
    fn commit_epoch(self) -> u8 {
        self.stamps[P].max(self.stamps[Q])
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
struct Client {
    view: u8,
    /// The view in which the snapshot was requested.
    first_view: u8,
    /// The snapshot's epoch, S. It is final once `unpinned` is empty.
    epoch: u8,
    /// A bit for each worker that has not answered the pin.
    unpinned: u8,
    /// The epoch in each pin reply, until all have arrived.
    replies: [u8; WORKERS],
    /// A bit for each worker whose seal is needed and not acknowledged.
    unsealed: u8,
    /// A bit for each transaction that was acknowledged before the request.
    earlier: u8,
    /// A bit for each transaction that began after the snapshot was open.
    later: u8,
    /// A bit for each version that a read of the partition returned.
    seen: [u8; 2],
    /// Whether a read found no version at or below S.
    missed: bool,
    /// Whether a primary refused a read although it was `up` at the request and memory never ran out.
    refused: bool,
}

/// The state of the cluster and the client.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct State {
    workers: [Worker; WORKERS],
    transactions: [Transaction; MAX_TRANSACTIONS],
    /// The serving primary of p.
    primary: usize,
    copied: bool,
    out_of_memory: bool,
    /// Present once the snapshot is requested.
    client: Option<Client>,
}

/// Something that can happen next.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Step {
    /// This worker learns of the next epoch.
    Tick(usize),
    /// This worker adopts its next view.
    Adopt(usize),
    /// The rejoined node copies p and becomes `ready`.
    Copy,
    /// A transaction is stamped in a partition. It takes all its locks with its first stamp.
    Stamp(usize, usize),
    /// The backup of p receives the next write set or decision.
    Replicate,
    /// This transaction is confirmed everywhere and acknowledged.
    Commit(usize),
    /// A transaction's decision reaches the primary of a partition.
    Decide(usize, usize),
    /// The client requests the snapshot under this view.
    Request(u8),
    /// This worker answers the pin.
    Pin(usize),
    /// This worker acknowledges the seal.
    Seal(usize),
    /// This worker answers a read.
    Read(usize),
    /// This worker drops its pin.
    DropPin(usize),
    /// The client learns its next view from the management nodes.
    Learn,
}

fn has(bits: u8, index: usize) -> bool {
    bits >> index & 1 != 0
}

fn bits(count: usize, is_set: impl Fn(usize) -> bool) -> u8 {
    (0..count).map(|index| u8::from(is_set(index)) << index).sum()
}

fn is_backup(view: u8, worker: usize) -> bool {
    VIEWS[usize::from(view)].1 == Some(worker)
}

fn is_up(view: u8, worker: usize) -> bool {
    worker == OTHER || VIEWS[usize::from(view)].0 == worker || is_backup(view, worker)
}

fn partition_of(worker: usize) -> usize {
    if worker == OTHER { Q } else { P }
}

impl State {
    fn primary_of(&self, partition: usize) -> usize {
        if partition == P { self.primary } else { OTHER }
    }

    /// The `ready` or `up` replica that the serving primary of p waits for.
    fn backup(&self) -> Option<usize> {
        match self.workers[self.primary].view {
            COPY_VIEW => self.copied.then_some(REJOINED),
            view => VIEWS[usize::from(view)].1,
        }
    }

    /// A removed worker loses its lease when its successor starts serving.
    fn has_lease(&self, worker: usize) -> bool {
        worker == OTHER || worker == self.primary || self.backup() == Some(worker)
    }

    fn version_epoch(&self, version: usize) -> u8 {
        version.checked_sub(1).map_or(FIRST_EPOCH, |writer| self.transactions[writer].commit_epoch())
    }

    /// Tells the replicas of p of a complete epoch as early as possible.
    fn complete_epochs(&mut self) {
        let mut unfinished = u8::MAX;
        for worker in (0..WORKERS).filter(|&worker| self.has_lease(worker)) {
            unfinished = unfinished.min(self.workers[worker].epoch);
            for (transaction, write_set) in self.transactions.iter().zip(self.workers[worker].write_sets) {
                let stamp = transaction.stamps[partition_of(worker)];
                if stamp != 0 && write_set != WriteSet::Decided {
                    unfinished = unfinished.min(stamp);
                }
            }
        }
        for worker in self.backup().into_iter().chain([self.primary]) {
            self.workers[worker].complete = self.workers[worker].complete.max(unfinished - 1);
        }
    }

    /// Clears workers that can no longer be reached, so that equivalent states are equal.
    fn clear_unreachable(&mut self) {
        let Some(client) = self.client else { return };
        for worker in [FIRST, SECOND] {
            if !self.has_lease(worker) && !is_up(client.view, worker) {
                self.workers[worker] = Worker::default();
            }
        }
    }

    /// Whether a read returned the version that this transaction wrote.
    fn is_seen(&self, transaction: usize) -> bool {
        self.client.is_some_and(|client| has(client.seen[P] | client.seen[Q], transaction + 1))
    }
}

impl Snapshot {
    fn obeys(&self, rule: Rule) -> bool {
        self.without != Some(rule)
    }

    fn view_exists(&self, state: &State, view: u8) -> bool {
        view <= self.last_view && (view <= COPY_VIEW || state.copied)
    }

    fn receive_frame(&self, worker: &mut Worker, epoch: u8) {
        if self.obeys(Rule::FramesRaiseEpoch) {
            worker.epoch = worker.epoch.max(epoch);
        }
    }

    fn enter_view(&self, worker: &mut Worker, view: u8) {
        worker.view = view;
        if self.obeys(Rule::ResetNewestAtView) {
            worker.newest = worker.epoch;
        }
    }

    fn adopt(&self, state: &mut State, worker: usize) {
        let view = state.workers[worker].view + 1;
        self.enter_view(&mut state.workers[worker], view);
        let (primary, backup) = VIEWS[usize::from(view)];
        let hands_over = worker == state.primary && backup == Some(worker);
        let takes_over = worker == primary && !is_up(view, state.primary);
        if hands_over {
            while self.replicate(state, primary).is_some() {}
            let epoch = state.workers[worker].epoch;
            self.receive_frame(&mut state.workers[primary], epoch);
            if state.workers[primary].view < view {
                self.enter_view(&mut state.workers[primary], view);
            }
        } else if !takes_over {
            return;
        }
        state.primary = primary;
        for (index, kind) in self.transactions.iter().enumerate() {
            let is_lost = kind.writes(P) && state.workers[primary].write_sets[index] == WriteSet::Absent;
            if is_lost && state.transactions[index].outcome == Outcome::Pending {
                state.transactions[index].outcome = Outcome::Aborted;
                for replica in backup.into_iter().chain([primary]) {
                    state.workers[replica].write_sets[index] = WriteSet::Decided;
                }
            }
        }
    }

    fn stamp(&self, state: &mut State, index: usize, partition: usize) -> Option<()> {
        let at_p = state.workers[state.primary];
        if index > 0 && at_p.write_sets[index - 1] != WriteSet::Decided {
            return None;
        }
        if state.transactions[index].outcome == Outcome::NotBegun {
            state.transactions[index].outcome = Outcome::Pending;
            state.transactions[index].view = at_p.view;
            if let Some(client) = &mut state.client
                && client.unpinned == 0
                && (client.unsealed == 0 || !self.obeys(Rule::AwaitSeals))
            {
                client.later |= 1 << index;
            }
        }
        let worker = &mut state.workers[if partition == P { state.primary } else { OTHER }];
        // Prepare carries at least the view and the epoch of the row that the transaction read in p.
        if worker.view < state.transactions[index].view && self.obeys(Rule::AnnounceToWorkers) {
            self.enter_view(worker, state.transactions[index].view);
        }
        if index > 0 && state.transactions[index - 1].outcome != Outcome::Aborted {
            self.receive_frame(worker, state.transactions[index - 1].commit_epoch());
        }
        worker.write_sets[index] = WriteSet::Open;
        worker.newest = worker.newest.max(worker.epoch);
        state.transactions[index].stamps[partition] = worker.epoch;
        Some(())
    }

    fn replicate(&self, state: &mut State, backup: usize) -> Option<()> {
        let sent = state.workers[state.primary].write_sets;
        let worker = &mut state.workers[backup];
        let index = (0..MAX_TRANSACTIONS).find(|&index| worker.write_sets[index] < sent[index])?;
        if worker.write_sets[index] == WriteSet::Open || self.transactions[index] == Kind::Local {
            self.decide(state, index, backup);
        } else {
            let stamp = state.transactions[index].stamps[P];
            self.receive_frame(worker, stamp);
            worker.write_sets[index] = WriteSet::Open;
            if self.obeys(Rule::CountReceived) {
                worker.newest = worker.newest.max(stamp);
            }
        }
        Some(())
    }

    fn commit(&self, state: &mut State, index: usize) -> Option<()> {
        let kind = self.transactions[index];
        let mut replicas = state.backup().into_iter().chain([state.primary, OTHER]);
        if replicas.any(|worker| {
            kind.writes(partition_of(worker)) && state.workers[worker].write_sets[index] == WriteSet::Absent
        }) {
            return None;
        }
        state.transactions[index].outcome = Outcome::Acknowledged;
        if kind == Kind::Local && state.workers[state.primary].write_sets[index] == WriteSet::Open {
            self.decide(state, index, state.primary);
        }
        Some(())
    }

    fn decide(&self, state: &mut State, index: usize, worker: usize) {
        let (transaction, worker) = (state.transactions[index], &mut state.workers[worker]);
        worker.write_sets[index] = WriteSet::Decided;
        if transaction.outcome == Outcome::Aborted {
            return;
        }
        self.receive_frame(worker, transaction.commit_epoch());
        if self.obeys(Rule::CountApplied) {
            worker.newest = worker.newest.max(transaction.commit_epoch());
        }
        worker.versions |= 1 << (index + 1);
        if !worker.pinned {
            worker.discard_replaced_versions();
        }
    }

    /// Lets the client adopt a view. Returns `None` if the snapshot fails, since nothing is read from it afterwards.
    fn learn(&self, client: &mut Client, view: u8) -> Option<()> {
        if view > client.view {
            if client.unpinned != 0 || (client.unsealed != 0 && self.obeys(Rule::FailUnsealed)) {
                return None;
            }
            client.view = view;
        }
        Some(())
    }

    /// Returns the client after it has processed the view that precedes this worker's reply.
    fn client_at_reply(&self, state: &State, worker: usize) -> Option<Client> {
        let mut client = state.client?;
        if self.obeys(Rule::AnnounceToClients) {
            self.learn(&mut client, state.workers[worker].view)?;
        }
        Some(client)
    }

    fn pin(&self, state: &mut State, worker: usize) -> Option<Client> {
        let mut client = self.client_at_reply(state, worker)?;
        if (state.workers[worker].view < client.view && self.obeys(Rule::PinNeedsView))
            || (!state.has_lease(worker) && self.obeys(Rule::PinNeedsLease))
        {
            return None;
        }
        state.workers[worker].pinned = true;
        client.unpinned &= !(1 << worker);
        client.replies[worker] = state.workers[worker].epoch;
        if !is_backup(client.view, worker) || self.obeys(Rule::MaximumOfAll) {
            client.epoch = client.epoch.max(state.workers[worker].newest);
        }
        if client.unpinned == 0 {
            client.unsealed = bits(WORKERS, |worker| {
                is_up(client.view, worker)
                    && client.replies[worker] <= client.epoch
                    && (!is_backup(client.view, worker) || self.obeys(Rule::SealBackups))
            });
            client.replies = [0; WORKERS];
        }
        Some(client)
    }

    /// Returns the client after a read, or `None` if the read waits or is rightly refused.
    fn read(&self, state: &State, index: usize) -> Option<Client> {
        let mut client = self.client_at_reply(state, index)?;
        let (worker, partition) = (state.workers[index], partition_of(index));
        let is_primary = index == state.primary_of(partition);
        if client.unpinned != 0 || (has(client.unsealed, index) && self.obeys(Rule::ReadFollowsSeal)) {
            return None;
        }
        if !worker.pinned && self.obeys(Rule::RefuseUnpinned) {
            client.refused = is_primary && is_up(client.first_view, index) && !state.out_of_memory;
            return client.refused.then_some(client);
        }
        let waits = if is_primary {
            self.transactions.iter().enumerate().any(|(transaction, &kind)| {
                worker.write_sets[transaction] == WriteSet::Open
                    && state.transactions[transaction].stamps[partition] <= client.epoch
                    && self.obeys(if kind == Kind::Local { Rule::WaitForLocal } else { Rule::WaitForOpen })
            })
        } else {
            worker.complete < client.epoch && self.obeys(Rule::BackupAwaitsCompletion)
        };
        if waits {
            return None;
        }
        match (0..=MAX_TRANSACTIONS)
            .rfind(|&version| has(worker.versions, version) && state.version_epoch(version) <= client.epoch)
        {
            Some(version) => client.seen[partition] |= 1 << version,
            None => client.missed = true,
        }
        Some(client)
    }

    /// Whether a read returned a version that this transaction replaced.
    fn is_missed(&self, state: &State, transaction: usize) -> bool {
        let Some(client) = state.client else { return false };
        let older = (1 << (transaction + 1)) - 1;
        state.transactions[transaction].outcome != Outcome::Aborted
            && [P, Q]
                .into_iter()
                .any(|at| self.transactions[transaction].writes(at) && client.seen[at] & older != 0)
    }

    /// Whether `SECOND` can answer for a snapshot from the initial view while `primary` serves p.
    fn survives(&self, state: &State, primary: usize) -> bool {
        state.primary == primary
            && self
                .read(state, SECOND)
                .is_some_and(|client| client.first_view == self.first_view && client.seen[P] > 1)
    }
}

impl Model for Snapshot {
    type State = State;
    type Action = Step;

    fn init_states(&self) -> Vec<State> {
        let view = self.first_view;
        let up = Worker { view, epoch: FIRST_EPOCH, newest: FIRST_EPOCH, versions: 1, ..Worker::default() };
        vec![State {
            workers: std::array::from_fn(|worker| if is_up(view, worker) { up } else { Worker::default() }),
            transactions: Default::default(),
            primary: VIEWS[usize::from(view)].0,
            copied: false,
            out_of_memory: false,
            client: None,
        }]
    }

    fn actions(&self, state: &State, actions: &mut Vec<Step>) {
        for (index, worker) in state.workers.iter().enumerate().filter(|&(index, _)| state.has_lease(index)) {
            if worker.epoch < LAST_EPOCH {
                actions.push(Step::Tick(index));
            }
            if self.view_exists(state, worker.view + 1) && is_up(worker.view + 1, index) {
                actions.push(Step::Adopt(index));
            }
            if self.memory_runs_out && !state.out_of_memory && worker.pinned && index != OTHER {
                actions.push(Step::DropPin(index));
            }
        }
        if self.last_view > COPY_VIEW && state.primary == SECOND && !state.copied {
            actions.push(Step::Copy);
        }
        actions.push(Step::Replicate);
        for (index, (kind, transaction)) in self.transactions.iter().zip(state.transactions).enumerate() {
            let is_decided = matches!(transaction.outcome, Outcome::Acknowledged | Outcome::Aborted);
            for partition in [P, Q].into_iter().filter(|&partition| kind.writes(partition)) {
                match state.workers[state.primary_of(partition)].write_sets[index] {
                    WriteSet::Absent if !is_decided => actions.push(Step::Stamp(index, partition)),
                    WriteSet::Open if is_decided => actions.push(Step::Decide(index, partition)),
                    _ => {}
                }
            }
            if transaction.outcome == Outcome::Pending {
                actions.push(Step::Commit(index));
            }
        }
        let Some(client) = state.client else {
            let views = (self.first_view..).take_while(|&view| self.view_exists(state, view));
            actions.extend(views.map(Step::Request));
            return;
        };
        for worker in (0..WORKERS).filter(|&worker| is_up(client.view, worker)) {
            actions.push(if has(client.unpinned, worker) { Step::Pin(worker) } else { Step::Read(worker) });
            if has(client.unsealed, worker) {
                actions.push(Step::Seal(worker));
            }
        }
        if self.view_exists(state, client.view + 1) {
            actions.push(Step::Learn);
        }
    }

    fn next_state(&self, state: &State, step: Step) -> Option<State> {
        let mut next = state.clone();
        match step {
            Step::Tick(worker) => next.workers[worker].epoch += 1,
            Step::Adopt(worker) => self.adopt(&mut next, worker),
            Step::Copy => {
                let mut copy = Worker { pinned: false, newest: 0, ..state.workers[SECOND] };
                copy.discard_replaced_versions();
                self.enter_view(&mut copy, COPY_VIEW);
                next.workers[REJOINED] = copy;
                next.copied = true;
            }
            Step::Stamp(transaction, partition) => self.stamp(&mut next, transaction, partition)?,
            Step::Replicate => self.replicate(&mut next, state.backup()?)?,
            Step::Commit(transaction) => self.commit(&mut next, transaction)?,
            Step::Decide(transaction, partition) => {
                self.decide(&mut next, transaction, state.primary_of(partition));
            }
            Step::Request(view) => {
                let unpinned = bits(WORKERS, |worker| {
                    is_up(view, worker) && (!is_backup(view, worker) || self.obeys(Rule::PinBackups))
                });
                let earlier = bits(MAX_TRANSACTIONS, |index| {
                    state.transactions[index].outcome == Outcome::Acknowledged
                });
                next.client = Some(Client { view, first_view: view, unpinned, earlier, ..Client::default() });
            }
            Step::Pin(worker) => next.client = Some(self.pin(&mut next, worker)?),
            Step::Seal(worker) => {
                let client = self.client_at_reply(state, worker)?;
                next.workers[worker].epoch = state.workers[worker].epoch.max(client.epoch + 1);
                next.client = Some(Client { unsealed: client.unsealed & !(1 << worker), ..client });
            }
            Step::Read(worker) => next.client = Some(self.read(state, worker)?),
            Step::DropPin(worker) => {
                next.workers[worker].pinned = false;
                next.workers[worker].discard_replaced_versions();
                next.out_of_memory = true;
            }
            Step::Learn => self.learn(next.client.as_mut()?, state.client?.view + 1)?,
        }
        next.complete_epochs();
        next.clear_unreachable();
        (next != *state).then_some(next)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        let mut properties = vec![
            Property::always("repeated reads agree", |_, state: &State| {
                state.client.is_none_or(|client| client.seen.iter().all(|seen| seen.count_ones() <= 1))
            }),
            Property::always("a read finds its version", |_, state: &State| {
                state.client.is_none_or(|client| !client.missed)
            }),
            Property::always("a transaction is seen everywhere or nowhere", |model: &Self, state: &State| {
                (0..model.transactions.len()).all(|at| !(state.is_seen(at) && model.is_missed(state, at)))
            }),
            Property::always("a transaction is seen with its dependencies", |model: &Self, state: &State| {
                !(state.is_seen(1) && model.is_missed(state, 0))
            }),
            Property::always("earlier commits are seen", |model: &Self, state: &State| {
                let earlier = state.client.map_or(0, |client| client.earlier);
                (0..MAX_TRANSACTIONS).all(|at| !(has(earlier, at) && model.is_missed(state, at)))
            }),
            Property::always("later transactions are not seen", |_, state: &State| {
                let later = state.client.map_or(0, |client| client.later);
                (0..MAX_TRANSACTIONS).all(|at| !(has(later, at) && state.is_seen(at)))
            }),
            Property::always("a failover keeps the snapshot readable", |_, state: &State| {
                state.client.is_none_or(|client| !client.refused)
            }),
            Property::sometimes("a commit is read before all seals are acknowledged", |_, state: &State| {
                state.is_seen(0) && state.client.is_some_and(|client| client.unsealed != 0)
            }),
        ];
        if self.first_view == 0 {
            properties.push(Property::sometimes(
                "a commit is read after a failover",
                |model: &Self, state: &State| model.survives(state, SECOND),
            ));
        }
        if self.last_view > COPY_VIEW {
            properties.push(Property::sometimes(
                "a backup answers after a rejoin",
                |model: &Self, state: &State| model.survives(state, REJOINED),
            ));
        }
        properties
    }
}
