//! What a frontend asks of the cluster client, and what it is told.
//!
//! Each request is submitted with a token that its frontend chose, and is answered exactly once under that token.

mod dependency;

use std::{collections::BTreeMap, fmt, sync::Arc};

use twofold_proto::{
    Durability,
    config::ClusterConfig,
    failure::{Failure, TransactionToken},
    ids::{Endpoint, Epoch, IndexId, NodeId, PartitionId, TableId, TableSet},
    message::{
        Catalog, CatalogChange, Optimistic, QueryConf, QueryReq, QueryTarget, Report, Status, StreamReply,
        StreamRequest, Subject, TransactionState, WhenLocked,
    },
    operation::{Operation, OperationRef},
    partition_set::PartitionSet,
    placement::KeyHash,
    row::index::EntryRange,
    time::Duration,
    view::View,
    wire::Reader,
};

pub use self::dependency::{Dependency, Policy};

/// Operations, encoded one after the other as `proto::operation` lays them out, each with its hash.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Operations {
    /// The encoded operations.
    pub bytes: Vec<u8>,
    /// How many they are.
    pub count: u16,
}

impl Operations {
    /// Encodes operations in the given order.
    pub fn encode(operations: impl IntoIterator<Item = impl std::borrow::Borrow<Operation>>) -> Operations {
        let mut encoded = Operations::default();
        for operation in operations {
            operation.borrow().encode(&mut encoded.bytes);
            encoded.count += 1;
        }
        encoded
    }

    /// Parses operations that this process has encoded.
    pub fn iter(&self) -> impl Iterator<Item = OperationRef<'_>> {
        let mut reader = Reader::new(&self.bytes, "operations");
        (0..self.count).map_while(move |_| OperationRef::parse_large(&mut reader).ok())
    }
}

/// What a transaction's reads are protected from.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
pub enum Isolation {
    /// Plain reads take no locks.
    #[default]
    ReadCommitted,
    /// Every read is a locking read.
    Serializable,
}

/// What goes for every kind of request that runs operations.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
pub struct Options {
    /// When a commit is answered; `None` leaves that to the tables and the cluster.
    pub durability: Option<Durability>,
    /// How long to try; `None`: the client's default.
    pub deadline: Option<Duration>,
    /// Coordinate where this distribution key lives; `None`: where the first operation's does.
    pub hint: Option<KeyHash>,
    /// Bytes that the results of [`Request::Independent`] may have; `None`: `TRANSACTION_BYTES_MAX`. Past them reads
    /// fail as too large, and writes are applied but lose their results ([`Failure::is_applied`]).
    pub result_bytes: Option<usize>,
}

/// What an interactive transaction begins with.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
pub struct Begin {
    /// What its reads are protected from.
    pub isolation: Isolation,
    /// The age of the transaction that this one is a retry of: [`Answer::Statement`] tells it.
    pub timestamp: Option<u64>,
}

impl Begin {
    /// The timestamp of a transaction that holds only table locks.
    pub const YIELDING: u64 = twofold_proto::message::TABLE_LOCK_TIMESTAMP;
}

/// What follows the operations of a statement.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
pub enum End {
    /// The transaction stays open.
    #[default]
    Stay,
    /// Commit.
    Commit,
    /// Roll back. Operations and undo are not sent.
    Rollback,
}

/// A step of an interactive transaction. Its requests are answered in order; several may be under way.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Statement {
    /// The frontend's name for the transaction. Free for another one once an answer says that it has ended.
    pub handle: u64,
    /// With the first statement of a transaction, and only there.
    pub begin: Option<Begin>,
    /// The statement's number: ascending within the transaction, from 1.
    pub number: u32,
    /// First undo all statements from this number on: back to a savepoint.
    pub undo: bool,
    /// What to run; may be empty.
    pub operations: Operations,
    /// What then.
    pub end: End,
    /// The hint counts with `begin`. Without a choice of durability, a commit is durable if one of its statements was.
    pub options: Options,
}

/// A step of a scan by index.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct RangeStep {
    /// The table.
    pub table: TableId,
    /// The version of its schema that the program was made for.
    pub schema_version: u32,
    /// Its index.
    pub index: IndexId,
    /// Of the rows of this partition alone.
    pub partition: Option<PartitionId>,
    /// What of the index; then what the last answer has left of it.
    pub range: EntryRange,
    /// Whether the last row comes first.
    pub descending: bool,
    /// At most so many rows; 0: as many as fit the answers of those who have them.
    pub rows: u32,
    /// Filter and projection: the body of a Read operation.
    pub program: Vec<u8>,
    /// How long to try; `None`: the client's default.
    pub deadline: Option<Duration>,
}

/// An encoded step of a query scan. [`crate::query::Streams`] makes them.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct QueryStep {
    pub(crate) target: QueryTarget,
    /// One of the step's partitions, by which it is routed.
    pub(crate) partition: PartitionId,
    /// The message without its request number.
    pub(crate) body: Vec<u8>,
}

impl QueryStep {
    pub(crate) fn new(step: &QueryReq<'_>) -> QueryStep {
        let mut body = Vec::new();
        step.encode_unnumbered(&mut body);
        let partition = step.partitions.iter().next().expect("a stream has a partition");
        QueryStep { target: step.target, partition, body }
    }
}

/// A version of the catalog. Those of a cluster that is begun anew count from 1 again, and are newer than all of the former one.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct CatalogVersion {
    /// When the cluster began, as `ViewNumber::begun` has it.
    pub begun: u32,
    /// Grows with every change.
    pub number: u64,
}

impl CatalogVersion {
    /// The least that is newer.
    #[must_use]
    pub fn next(self) -> CatalogVersion {
        CatalogVersion { number: self.number + 1, ..self }
    }
}

/// How a request waits for locks.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Locking {
    /// What happens at a conflict.
    pub when_locked: WhenLocked,
    /// The longest wait for one lock; `None` for the cluster's `lock_wait_timeout_ms`.
    pub timeout: Option<Duration>,
    /// The handle of an open transaction whose range locks the request may pass. It fails if they are lost.
    pub table_locks: Option<u64>,
    /// Whether writes neither check foreign keys nor take their actions.
    pub skips_foreign_keys: bool,
    /// See [`LockOptions::applies_sql_rules`](twofold_proto::message::LockOptions::applies_sql_rules).
    pub applies_sql_rules: bool,
    /// See [`LockOptions::is_verbatim`](twofold_proto::message::LockOptions::is_verbatim).
    pub is_verbatim: bool,
    /// Whether tables with triggers accept the writes, which fire none.
    pub skips_triggers: bool,
}

/// What changes the way in which a request runs.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Scope {
    /// Reads and scans see the snapshot of this handle. Nothing else can run in it.
    Snapshot(u64),
    /// Writes and statements take their locks so.
    Locking(Locking),
}

/// What a frontend asks.
#[derive(Clone, PartialEq, Debug)]
pub enum Request {
    /// Run each operation as a transaction of its own, in any order. [`Answer::Operations`].
    Independent {
        /// What to run.
        operations: Operations,
        /// How.
        options: Options,
    },
    /// Run all operations as one transaction and commit it. [`Answer::Statement`] or [`Answer::Failed`].
    Transaction {
        /// What to run.
        operations: Operations,
        /// What its reads are protected from.
        isolation: Isolation,
        /// How.
        options: Options,
    },
    /// Like [`Request::Transaction`], for writes whose results do not matter, in one round trip less. It fails instead of waiting,
    /// and is not retried.
    BlindTransaction(Operations, Option<Durability>),
    /// A step of an interactive transaction. [`Answer::Statement`] or [`Answer::Failed`].
    Statement(Statement),
    /// Committed rows of one partition, from a cursor on. [`Answer::Scan`] or [`Answer::Failed`].
    ScanStep {
        /// The table.
        table: TableId,
        /// The version of its schema that the program was made for.
        schema_version: u32,
        /// The partition.
        partition: PartitionId,
        /// 0 at the start, then the last answer's.
        cursor: u64,
        /// At most so many rows; 0: as many as fit an answer.
        rows: u32,
        /// Filter and projection: the body of a Read operation.
        program: Vec<u8>,
        /// How long to try; `None`: the client's default.
        deadline: Option<Duration>,
    },
    /// The next committed rows of a range of an ordered index, in its order. [`Answer::Range`] or [`Answer::Failed`].
    RangeStep(RangeStep),
    /// What became of a transaction? [`Answer::Status`] or [`Answer::Failed`].
    Status(TransactionToken),
    /// Waits until an epoch is complete and on all disks. [`Answer::Status`], as for a commit in that epoch, or [`Answer::Failed`].
    AwaitDurable(Epoch),
    /// Waits until no restart can undo what deferred answers rest on. [`Answer::Safe`], or [`Answer::Failed`] with the error that
    /// replaces them.
    AwaitSafe(Dependency),
    /// Change the catalog. [`Answer::Catalog`] or [`Answer::Failed`].
    Change(Box<CatalogChange>),
    /// What the client knows of the cluster, and what every worker tells of this. [`Answer::Inspected`] or [`Answer::Failed`].
    Inspect(Option<Subject>),
    /// Groups the partitions by their primary, for a query scan. [`Answer::Primaries`] or [`Answer::Failed`].
    Primaries,
    /// A step of a query scan. [`Answer::Query`], [`Answer::Failed`], or [`Answer::Primaries`] if the step's partitions no
    /// longer have the same primary.
    QueryStep(QueryStep),
    /// Opens a snapshot that contains every commit acknowledged so far. [`Answer::Snapshot`] or [`Answer::Failed`]. It stays open
    /// until [`Input::Abandon`](crate::client::Input::Abandon).
    OpenSnapshot {
        /// The frontend's name for it, which no open transaction has. An exact request can name an open snapshot, and then waits
        /// until that is exact.
        handle: u64,
        /// The tables that it will read, with those of their unique indexes.
        tables: TableSet,
        /// Whether it must exclude every commit that begins after the answer. Otherwise it opens a round trip earlier, and the
        /// moment that it shows can be slightly later.
        is_exact: bool,
    },
    /// Opens an optimistic snapshot, which takes no round trip. Its reads fail with `SnapshotTooOld` if they meet a later change.
    /// Otherwise it is like [`Request::OpenSnapshot`], which it becomes where the cluster has no such snapshots.
    OpenOptimisticSnapshot {
        /// The frontend's name for it.
        handle: u64,
        /// The tables that it will read.
        tables: TableSet,
        /// Whether it must exclude every commit that begins after the answer.
        is_exact: bool,
    },
    /// Describes the open snapshot with this handle, without a round trip. [`Answer::Described`] or [`Answer::Failed`].
    DescribeSnapshot(u64),
    /// Runs a request in a scope. It is answered as usual.
    Within(Scope, Box<Request>),
    /// A request of the change stream, which is not retried. [`Answer::Stream`] or [`Answer::Failed`].
    Stream(Box<StreamRequest>),
    /// The client's catalog. [`Answer::Schema`] or [`Answer::Failed`].
    Schema,
}

/// An open snapshot.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct SnapshotDescription {
    /// The optimistic snapshot that shows the same moment.
    pub moment: Optimistic,
    /// The round trips that opening it has taken.
    pub round_trips: u8,
}

/// What a frontend is told.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Answer {
    /// A result or a failure for each operation of [`Request::Independent`].
    Operations(Results),
    /// A transaction or a statement of it has run.
    Statement {
        /// Whether it is open or has ended.
        state: TransactionState,
        /// The epoch of the commit, if committed.
        epoch: Epoch,
        /// Names the transaction in [`Request::Status`]; once it has tried to commit, unless it has only read.
        token: Option<TransactionToken>,
        /// Its age, for [`Begin::timestamp`] of a retry.
        timestamp: u64,
        /// A result for each operation.
        results: Results,
    },
    /// Rows.
    Scan {
        /// Where to go on; `None` when the partition is through.
        cursor: Option<u64>,
        /// A result for each row.
        rows: Results,
    },
    /// Rows in the index's order, and no others are between them.
    Range {
        /// What is left of the range; `None`: nothing.
        rest: Option<EntryRange>,
        /// A result for each row.
        rows: Results,
    },
    /// What became of the transaction: never `AskElsewhere`.
    Status(Status),
    /// The change is in this version of the catalog, which the client knows by now.
    Catalog(CatalogVersion),
    /// How the cluster is.
    Inspected(Box<Inspected>),
    /// The request failed as a whole.
    Failed(Failure),
    /// The partitions of each primary worker. Those without a primary form one more set.
    Primaries(Arc<[PartitionSet]>),
    /// A step of a query scan has run.
    Query(QueryConf),
    /// The snapshot is open. It contains the commits up to this epoch.
    Snapshot(Epoch),
    /// The answer to [`Request::DescribeSnapshot`].
    Described(SnapshotDescription),
    /// The reply to [`Request::Stream`], and its data.
    Stream(Box<StreamReply>, Vec<u8>),
    /// The catalog.
    Schema(Arc<Catalog>),
    /// No restart can undo the commits of [`Request::AwaitSafe`].
    Safe,
}

impl Answer {
    /// How much memory its results take, about.
    pub fn result_bytes(&self) -> usize {
        let results = match self {
            Answer::Operations(results) | Answer::Statement { results, .. } => results,
            Answer::Scan { rows, .. } | Answer::Range { rows, .. } => rows,
            Answer::Query(conf) => return conf.reply.len(),
            _ => return 0,
        };
        results.bytes() + results.len() * RESULT_OVERHEAD
    }
}

/// The cluster as a client sees it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Inspected {
    /// The node of the client.
    pub own: NodeId,
    /// The config.
    pub config: Arc<ClusterConfig>,
    /// The view.
    pub view: Arc<View>,
    /// Management nodes that the client is connected to, ascending.
    pub management: Vec<NodeId>,
    /// What each worker of the view has told, if it was asked; `None` if it has not answered in time.
    pub reports: BTreeMap<Endpoint, Option<Report>>,
}

/// What a result takes beside its bytes, about.
const RESULT_OVERHEAD: usize = 64;

/// Knows how many bytes of results a client's frontends have been handed and have not written yet.
pub trait HandedOut: fmt::Debug + Send {
    /// So many.
    fn bytes(&self) -> usize;

    /// Whether a further result may be buffered for the request with this token, if it is known. The client asks only when more
    /// than half of its limit would be in use.
    fn admits(&self, _token: Option<u64>, demand: ResultDemand) -> bool {
        demand.fits()
    }
}

/// A result that needs memory. All sizes are in bytes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ResultDemand {
    /// Its size.
    pub bytes: usize,
    /// The results of the same request that the client has collected and not handed out yet.
    pub collected: usize,
    /// All results of the client, including those that it has handed out.
    pub used: usize,
    /// The limit on `used`.
    pub limit: usize,
}

impl ResultDemand {
    /// Whether it is within the limit.
    pub fn fits(self) -> bool {
        self.used + self.bytes <= self.limit
    }
}

#[derive(Clone, PartialEq, Eq, Debug)]
enum Slot {
    Missing,
    Done { start: usize, length: usize },
    Failed(Box<Failure>),
}

/// The results of operations, by the operations' order; filled in any order. One buffer holds all.
#[derive(Clone, PartialEq, Eq, Default)]
pub struct Results {
    bytes: Vec<u8>,
    slots: Vec<Slot>,
    /// Whether a slot is [`Slot::Failed`].
    has_failure: bool,
}

impl Results {
    /// Nothing yet, of so many operations.
    pub fn new(operations: usize) -> Results {
        Results {
            bytes: Vec::new(),
            slots: (0..operations).map(|_| Slot::Missing).collect(),
            has_failure: false,
        }
    }

    /// No results yet, and room for so many, of so many bytes in all.
    pub(crate) fn with_capacity(results: usize, bytes: usize) -> Results {
        Results { bytes: Vec::with_capacity(bytes), slots: Vec::with_capacity(results), has_failure: false }
    }

    /// The result of one operation.
    pub(crate) fn of(result: Result<&[u8], Failure>) -> Results {
        let mut results = Results::new(1);
        match result {
            Ok(result) => results.set(0, result),
            Err(failure) => results.fail(0, failure),
        }
        results
    }

    /// This failure, of so many operations.
    pub fn failed(operations: usize, failure: &Failure) -> Results {
        let slots = vec![Slot::Failed(Box::new(failure.clone())); operations];
        Results { bytes: Vec::new(), slots, has_failure: operations > 0 }
    }

    /// The operation answered this (`proto::result`).
    ///
    /// # Panics
    /// Panics if there is no such operation, or it was answered before.
    #[inline(always)]
    pub fn set(&mut self, operation: usize, result: &[u8]) {
        /// The results of a request tend to have the size of the first, but a large one is no reason to reserve more than this.
        const RESERVED_BYTES_MAX: usize = 32 << 10;
        let start = self.bytes.len();
        if start == 0 {
            self.bytes.reserve((result.len() * self.slots.len()).min(RESERVED_BYTES_MAX));
        }
        self.bytes.extend_from_slice(result);
        self.fill(operation, Slot::Done { start, length: result.len() });
    }

    /// The operation was not run, or its outcome is unknown.
    ///
    /// # Panics
    /// As [`Results::set`].
    pub fn fail(&mut self, operation: usize, failure: Failure) {
        self.has_failure = true;
        self.fill(operation, Slot::Failed(Box::new(failure)));
    }

    /// Withdraws what an operation answered.
    pub(crate) fn replace(&mut self, operation: usize, failure: Failure) {
        self.slots[operation] = Slot::Missing;
        self.fail(operation, failure);
    }

    /// The failures among the results. This takes constant time if there are none.
    pub fn failures(&self) -> impl Iterator<Item = &Failure> {
        let slots = if self.has_failure { &self.slots[..] } else { &[] };
        slots.iter().filter_map(|slot| if let Slot::Failed(failure) = slot { Some(&**failure) } else { None })
    }

    /// Appends a result behind the last one.
    #[inline]
    pub fn push(&mut self, result: &[u8]) {
        self.slots.push(Slot::Done { start: self.bytes.len(), length: result.len() });
        self.bytes.extend_from_slice(result);
    }

    /// The results of all operations but the first `count`.
    #[must_use]
    pub fn without_first(mut self, count: usize) -> Results {
        self.slots.drain(..count);
        let has_failure = self.failures().next().is_some();
        self.has_failure = has_failure;
        self
    }

    /// How many operations there are.
    pub fn len(&self) -> usize {
        self.slots.len()
    }

    /// Whether there are none.
    pub fn is_empty(&self) -> bool {
        self.slots.is_empty()
    }

    /// Bytes of all results.
    pub fn bytes(&self) -> usize {
        self.bytes.len()
    }

    /// What the operation answered.
    ///
    /// # Panics
    /// Panics if there is no such operation, or it has not been answered.
    #[inline]
    pub fn get(&self, operation: usize) -> Result<&[u8], &Failure> {
        match &self.slots[operation] {
            Slot::Done { start, length } => Ok(&self.bytes[*start..][..*length]),
            Slot::Failed(failure) => Err(failure),
            Slot::Missing => panic!("operation {operation} of {} has not been answered", self.slots.len()),
        }
    }

    /// What each operation answered, in order.
    pub fn iter(&self) -> impl Iterator<Item = Result<&[u8], &Failure>> {
        (0..self.slots.len()).map(|operation| self.get(operation))
    }

    #[inline(always)]
    fn fill(&mut self, operation: usize, slot: Slot) {
        let place = &mut self.slots[operation];
        assert!(matches!(place, Slot::Missing), "operation {operation} is answered twice");
        *place = slot;
    }
}

impl fmt::Debug for Results {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Results of {} in {} bytes", self.slots.len(), self.bytes.len())
    }
}

#[cfg(test)]
mod tests {
    use twofold_proto::{
        error::{Error, ErrorCode},
        ids::TransactionId,
        message::Coordinator,
    };

    use super::*;

    #[test]
    fn results_keep_the_operations_order() {
        let mut results = Results::new(3);
        results.set(2, b"two");
        let failure = Failure::from(Error::new(ErrorCode::TableFull, "no memory for table t"));
        results.fail(1, failure.clone());
        results.set(0, b"");
        results.push(b"three");
        let all: Vec<_> = results.iter().collect();
        assert_eq!(all, [Ok(&b""[..]), Err(&failure), Ok(b"two"), Ok(b"three")]);
        assert_eq!(Vec::from_iter(results.failures()), [&failure]);
        assert_eq!(results.without_first(2).failures().count(), 0);
    }

    #[test]
    #[should_panic(expected = "answered twice")]
    fn an_operation_is_answered_once() {
        let mut results = Results::new(1);
        results.set(0, b"a");
        results.set(0, b"b");
    }

    #[test]
    fn tokens_survive_and_others_are_refused() {
        let token = TransactionToken {
            transaction: TransactionId::default(),
            commit_number: 300,
            coordinator: Coordinator::default(),
            partition: PartitionId(7),
            epoch: Epoch::new(1, 9),
            durable: true,
        };
        assert_eq!(TransactionToken::decode(&token.encode()), Ok(token));
        let error = TransactionToken::decode(b"\xff").unwrap_err();
        assert_eq!(error.to_string(), "TF-1001: invalid transaction token (1 bytes); correct the request");
        // As many bytes as a token may have, each a number as tokens hold them.
        for length in 0..40 {
            assert!(TransactionToken::decode(&vec![b'n'; length]).is_err(), "{length}");
        }
        let mut changed = token.encode();
        changed[0] ^= 1;
        assert!(TransactionToken::decode(&changed).is_err());
        let nowhere = TransactionToken { partition: PartitionId(u16::MAX), ..token };
        assert!(TransactionToken::decode(&nowhere.encode()).is_err());
    }
}
