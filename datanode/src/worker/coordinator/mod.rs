//! The coordinator (TC): drives transactions that clients began here. Statements go to the primaries, then Prepare, then the decision.
//!
//! It reaches the participant of its own worker only through tasks, as it reaches others through messages.
//!
//! | module | responsibility |
//! |---|---|
//! | `requests`, `answers` | what clients ask, and are told |
//! | `statement`, `rounds`, `segments` | sending operations, in one round or several |
//! | `entries`, `foreign_keys` | the follow-ups that primaries report |
//! | `lookups` | reads and upserts of rows by their entries in a unique index |
//! | `range_write` | a write whose rows the workers find |
//! | `routines` | the statements of a stored procedure that one request runs |
//! | `blind` | writes that are sent together with their Prepare |
//! | `commit`, `abort` | the end of a transaction |
//! | `by_worker` | small maps and sets of workers |
//! | `backfill` | the worker's own transactions that give existing rows their entries and copies |

mod abort;
mod action_order;
mod answers;
mod backfill;
mod blind;
mod by_worker;
mod commit;
mod entries;
mod foreign_keys;
mod lookups;
mod range_write;
mod requests;
mod rounds;
mod routines;
mod segments;
mod statement;

use std::{collections::BTreeMap, ops::Bound};

use twofold_expr::program::routine::RoutineCache;
use twofold_proto::{
    error::{Error, ErrorCode},
    ids::{Endpoint, Epoch, PartitionId, TransactionId},
    link::links::LinkId,
    message::{
        BEGIN, COMMIT, ExecuteRef, Kind, LockOptions, Outcome, Report, Subject, TABLE_LOCK_TIMESTAMP,
        TransactionReport, TransactionReq, TransactionStage,
    },
    partition_set::PartitionSet,
    time::Time,
};

use self::{
    answers::Reply, backfill::Entering, by_worker::Workers, entries::Entries, lookups::Lookups,
    range_write::Collected, rounds::Round, routines::Running, segments::Segments,
};
use super::{
    context::{Context, ROW_WORK},
    tasks::Task,
};

/// A participant, as its TC sees it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct Part {
    operations: u32,
    /// The primary that the TC deals with.
    endpoint: Endpoint,
    /// Prepared there, with this stamp.
    stamp: Option<Epoch>,
    /// It knows the decision, and its replicas too.
    knows: bool,
}

/// How far a transaction is.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Stage {
    /// Between statements, or in one.
    Executing,
    /// Prepare was sent: only a participant's refusal aborts now.
    Preparing,
    /// All is decided; participants are being told.
    Decided(Outcome),
}

/// A statement under way.
#[derive(Debug)]
struct Statement {
    /// The client's request.
    request: u32,
    number: u32,
    commit: bool,
    begins: bool,
    /// Workers that have not answered.
    waits: Workers,
    /// By operation; none once it has failed.
    results: Vec<Option<Vec<u8>>>,
    result_bytes: usize,
    failure: Option<ExecuteRef>,
    /// It is an independent write, and answered as such.
    alone: bool,
    entries: Entries,
    options: LockOptions,
    round: Option<Box<Round>>,
    /// The position of the first of the operations that are being sent.
    first: u16,
    segments: Option<Box<Segments>>,
    /// The routine of which it is a step.
    routine: Option<Box<Running>>,
    range_write: Option<Box<Collected>>,
    lookups: Option<Box<Lookups>>,
}

impl Statement {
    /// It is boxed, because each step of the coordinator takes it and passes it on.
    fn new(request: &TransactionReq, options: LockOptions) -> Box<Statement> {
        Box::new(Statement {
            request: request.request,
            number: request.statement,
            commit: request.has(COMMIT),
            begins: request.has(BEGIN),
            waits: Workers::default(),
            results: (0..request.operations).map(|_| None).collect(),
            result_bytes: 0,
            failure: None,
            alone: false,
            entries: Entries::default(),
            options,
            round: None,
            first: 0,
            segments: None,
            routine: None,
            range_write: None,
            lookups: None,
        })
    }

    /// Bytes that are held for it.
    fn held(&self) -> usize {
        self.result_bytes
            + self.results.len() * size_of::<Option<Vec<u8>>>()
            + self.round.as_ref().map_or(0, |round| round.operations.len())
            + self.segments.as_ref().map_or(0, |segments| segments.operations.len())
            + self.routine.as_ref().map_or(0, |routine| routine.bytes)
            + self.lookups.as_ref().map_or(0, |lookups| lookups.bytes())
    }

    /// Whether foreign keys make it take any number of rounds.
    fn is_stepwise(&self) -> bool {
        self.segments.is_some() || self.entries.foreign_keys.is_some()
    }

    /// Fails: its results are needed no more. Returns the bytes that were held for them.
    fn fail(&mut self, failure: ExecuteRef) -> usize {
        let held = self.held();
        (self.results, self.result_bytes, self.round, self.failure) = (Vec::new(), 0, None, Some(failure));
        self.segments = None;
        held - self.held()
    }
}

/// A client that waits for a commit.
#[derive(Debug)]
enum Committing {
    Transaction {
        request: u32,
        results: Vec<Option<Vec<u8>>>,
        /// Bytes of them.
        held: usize,
    },
    /// An independent write whose partition was handed over meanwhile.
    Operation { request: u32, result: Vec<u8> },
}

/// A transaction that is coordinated here.
#[derive(Debug)]
struct Coordinated {
    client: LinkId,
    timestamp: u64,
    serializable: bool,
    stage: Stage,
    /// By partition: those in which it holds locks, as far as the TC knows.
    parts: BTreeMap<PartitionId, Part>,
    /// How many of them have yet to confirm Prepare, or the decision.
    unconfirmed: usize,
    /// Workers that ran something for it, locks or not.
    workers: Workers,
    statement: Option<Box<Statement>>,
    wrote: bool,
    /// An estimate of its writes, in the units of [`Pace`](crate::worker::Pace).
    work: u64,
    /// Whether its client will wait for the commit to reach the disks.
    awaits_disk: bool,
    /// It has only asked for locks on tables, so nothing has checked yet whether the cluster accepts writes.
    is_unchecked: bool,
    /// It has locked rows of all partitions, under the view of then.
    everywhere: bool,
    /// It has read or written copies of a fully replicated table.
    uses_copies: bool,
    /// The request that asked for the commit, not answered yet.
    committing: Option<Committing>,
    reply: Reply,
    commit_number: u64,
    /// The epoch in which Prepare was sent, or the one that a large commit has reserved.
    prepared: Epoch,
    began: Time,
    last_used: Time,
}

impl Coordinated {
    /// Counts an operation in a partition, and so makes that a participant.
    fn count_operation(&mut self, partition: PartitionId, primary: Endpoint) {
        let fresh = Part { operations: 0, endpoint: primary, stamp: None, knows: false };
        self.parts.entry(partition).or_insert(fresh).operations += 1;
    }

    /// Counts the writes of rows that a worker has found itself, given their partitions. The error ends the transaction.
    fn count_added(
        &mut self,
        cx: &Context,
        sender: Endpoint,
        partitions: Vec<PartitionId>,
    ) -> Result<(), Error> {
        for partition in partitions {
            // A view that came before this result has not found the partition among the participants.
            if cx.membership.map().primary(partition) != Some(sender) {
                let text = format!("node {} has handed over partition {partition}", sender.node);
                return Err(Error::new(ErrorCode::PrimaryChanged, text));
            }
            self.count_operation(partition, sender);
            (self.wrote, self.work) = (true, self.work + ROW_WORK);
        }
        Ok(())
    }

    /// Whether a switch of the `moving` partitions would abort it, and it began by `since` or holds table locks.
    fn deserves_grace(&self, moving: &PartitionSet, since: Time) -> bool {
        self.stage == Stage::Executing
            && (self.began <= since || self.timestamp == TABLE_LOCK_TIMESTAMP)
            && (self.everywhere || self.parts.keys().any(|&partition| moving.contains(partition)))
    }

    /// What there is to tell of it.
    fn report(&self, transaction: TransactionId, client: Endpoint, now: Time) -> TransactionReport {
        let stage = match (self.stage, &self.statement) {
            (Stage::Executing, None) => TransactionStage::Idle,
            (Stage::Executing, Some(_)) => TransactionStage::Executing,
            (Stage::Preparing, _) => TransactionStage::Preparing,
            (Stage::Decided(_), _) => TransactionStage::Decided,
        };
        TransactionReport {
            transaction,
            client,
            stage,
            age_us: now.since(self.began).as_micros() as u64,
            idle_us: now.since(self.last_used).as_micros() as u64,
            operations: self.parts.values().map(|part| u64::from(part.operations)).sum(),
            partitions: self.parts.len() as u16,
        }
    }
}

/// The transactions that this worker coordinates.
///
/// Each counts as an open request of its client. From Prepare until all participants know the decision, it holds its epoch open.
#[derive(Debug, Default)]
pub(super) struct CoordinatorState {
    coordinated: BTreeMap<TransactionId, Coordinated>,
    /// Transactions that ended without their client's wish; it hears why with its next request.
    failed: BTreeMap<TransactionId, (Time, Error)>,
    /// Large commits that all replicas have logged, until every worker has reached their reserved epochs.
    logged: Vec<TransactionId>,

    entering: Entering,
    routines: RoutineCache,
}

impl CoordinatorState {
    #[inline]
    pub fn len(&self) -> usize {
        self.coordinated.len()
    }

    pub fn is_empty(&self) -> bool {
        self.coordinated.is_empty()
    }

    pub fn contains(&self, id: TransactionId) -> bool {
        self.coordinated.contains_key(&id)
    }

    pub fn entering(&self) -> &Entering {
        &self.entering
    }

    /// See [`Entering::serves`].
    pub fn restart_backfill(&mut self, partition: PartitionId) {
        self.entering.serves(partition);
    }

    /// When the oldest transaction began.
    pub fn oldest(&self) -> Option<Time> {
        self.coordinated.values().map(|transaction| transaction.began).min()
    }

    /// Whether any transaction [deserves grace](Coordinated::deserves_grace).
    pub fn deserves_grace(&self, moving: &PartitionSet, since: Time) -> bool {
        self.coordinated.values().any(|open| open.deserves_grace(moving, since))
    }

    /// The transactions that began by this time and have used copies of fully replicated tables.
    pub fn users_of_copies(&self, since: Time) -> Vec<TransactionId> {
        let users = self.coordinated.iter().filter(|(_, open)| open.uses_copies && open.began <= since);
        users.map(|(id, _)| *id).collect()
    }

    /// Bytes held for statements and their results until they are answered. For checks.
    pub fn coordinated_bytes(&self) -> usize {
        let of = |coordinated: &Coordinated| {
            let committing = match &coordinated.committing {
                Some(Committing::Transaction { held, .. }) => *held,
                _ => 0,
            };
            coordinated.statement.as_ref().map_or(0, |statement| statement.held())
                + committing
                + coordinated.reply.bytes.len()
        };
        self.coordinated.values().map(of).sum()
    }

    /// Reports at most `limit` transactions. Returns where to continue.
    pub fn report_transactions(
        &self,
        cx: &Context,
        from: TransactionId,
        limit: usize,
        report: &mut Report,
    ) -> Option<Subject> {
        for (&id, coordinated) in self.coordinated.range((Bound::Included(from), Bound::Unbounded)) {
            if report.transactions.len() >= limit {
                return Some(Subject::Transactions(id));
            }
            // Without a client it is the worker's own.
            let client = cx.links.get(coordinated.client).map_or(cx.own, |link| link.peer());
            report.transactions.push(coordinated.report(id, client, cx.now));
        }
        None
    }
}

fn tell_worker<T: serde::Serialize>(cx: &mut Context, worker: Endpoint, kind: Kind, value: &T, task: Task) {
    if worker == cx.own {
        cx.tasks.push_back(task);
    } else if let Some(&link) = cx.peers.data_links().get(&worker) {
        cx.send_control(link, kind, value);
    }
}
