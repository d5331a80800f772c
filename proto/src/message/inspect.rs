//! What workers tell of themselves to people, who ask for it by SQL's system tables. Each answer is bounded: it says what is left to ask.

use serde::{Deserialize, Serialize};

use crate::{
    catalog::disk_table::{ColdRows, DiskTableReport},
    ids::{Endpoint, Epoch, IndexId, NodeId, PartitionId, TableId, TransactionId, ViewNumber},
};

/// What a worker is asked for.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Subject {
    /// The worker as a whole.
    Worker,
    /// Its fragments, from this partition on; with the first its ordered indexes.
    Fragments(PartitionId),
    /// Locks on keys, from this place on; with the first those on ranges.
    Locks(u32),
    /// Transactions of which it is the TC, from this one on.
    Transactions(TransactionId),
    /// The rows that it has evicted.
    Evictions,
    /// Its row cache and row files.
    DiskTables,
    /// The tables that have rows with an expiry time. Requires cluster version 25.
    ExpiringTables,
}

/// The question.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct InspectReq {
    /// Comes back in the answer.
    pub request: u32,
    /// What is asked for.
    pub subject: Subject,
}

/// The answer.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct InspectConf {
    /// The question's number.
    pub request: u32,
    /// What is left to ask.
    pub rest: Option<Subject>,
    /// What it tells.
    pub report: Report,
}

/// What a worker tells; what was not asked for is empty.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Report {
    /// The worker as a whole.
    pub worker: Option<WorkerReport>,
    /// Its fragments, by partition and table.
    pub fragments: Vec<FragmentReport>,
    /// Its ordered indexes.
    pub indexes: Vec<IndexReport>,
    /// Locks that are held or waited for.
    pub locks: Vec<LockReport>,
    /// Transactions of which it is the TC.
    pub transactions: Vec<TransactionReport>,
    /// For each cache table, the rows that it has evicted as primary since its start. They travel in a message of their own.
    #[serde(skip)]
    pub evictions: Vec<(TableId, u64)>,
    /// Its row cache and row files. They travel in a message of their own.
    #[serde(skip)]
    pub disk_tables: Option<DiskTableReport>,
    /// The tables that have cold rows, in the same message.
    #[serde(skip)]
    pub cold_rows: Vec<(TableId, ColdRows)>,
    /// The tables that have rows with an expiry time. They travel in a message of their own.
    #[serde(skip)]
    pub expiring_tables: Vec<TableId>,
}

impl Report {
    /// Adds what else the worker has told.
    pub fn extend(&mut self, more: Report) {
        self.worker = self.worker.take().or(more.worker);
        self.fragments.extend(more.fragments);
        self.indexes.extend(more.indexes);
        self.locks.extend(more.locks);
        self.transactions.extend(more.transactions);
        self.evictions.extend(more.evictions);
        self.cold_rows.extend(more.cold_rows);
        self.expiring_tables.extend(more.expiring_tables);
        self.disk_tables = self.disk_tables.or(more.disk_tables);
    }
}

/// A worker as a whole.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct WorkerReport {
    /// Its view.
    pub view: ViewNumber,
    /// Its epoch, the newest complete one and the newest durable one that it knows.
    pub epoch: Epoch,
    /// See `epoch`.
    pub complete: Epoch,
    /// See `epoch`.
    pub durable: Epoch,
    /// Rows of all tables, as primary or replica.
    pub rows: u64,
    /// Bytes of rows and indexes, without the row cache of disk tables.
    pub used_bytes: u64,
    /// Bytes that they may take.
    pub data_memory: u64,
    /// Bytes that open transactions would write.
    pub pending_bytes: u64,
    /// Bytes held for statements under way.
    pub statement_bytes: u64,
    /// Nodes whose threads are connected as clients, ascending.
    pub clients: Vec<NodeId>,
}

/// One table's rows in one partition.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct FragmentReport {
    /// The partition.
    pub partition: PartitionId,
    /// The table.
    pub table: TableId,
    /// How many rows there are.
    pub rows: u64,
    /// Bytes of memory that they take, with their places in the hash index.
    pub bytes: u64,
    /// Rows read by key, there or not, and looked at by scans of the partition, since the fragment has been there.
    pub reads: u64,
    /// Rows written, copied and loaded ones too.
    pub writes: u64,
}

/// An ordered index at one worker.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct IndexReport {
    /// Its table.
    pub table: TableId,
    /// The index.
    pub index: IndexId,
    /// Bytes of memory that it takes.
    pub bytes: u64,
    /// Rows looked at by it.
    pub reads: u64,
}

/// How a transaction has to do with a lock.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct LockReport {
    /// The table.
    pub table: TableId,
    /// The partition.
    pub partition: PartitionId,
    /// The encoded key; none of a range of rows.
    pub key: Option<Vec<u8>>,
    /// Whether others may not even read it under lock.
    pub exclusive: bool,
    /// Whether it has the lock, or waits for it.
    pub granted: bool,
    /// The transaction.
    pub transaction: TransactionId,
}

/// An open transaction, as its TC sees it.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct TransactionReport {
    /// The transaction.
    pub transaction: TransactionId,
    /// Whose it is: a thread of an API node, or of node 0.
    pub client: Endpoint,
    /// How far it is.
    pub stage: TransactionStage,
    /// For how long it has been open, in microseconds.
    pub age_us: u64,
    /// How long ago its client was heard of last, in microseconds.
    pub idle_us: u64,
    /// Operations that may have taken locks, undone ones too.
    pub operations: u64,
    /// In how many partitions.
    pub partitions: u16,
}

/// How far a transaction is.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum TransactionStage {
    /// It waits for its client.
    Idle,
    /// A statement runs.
    Executing,
    /// It is being committed.
    Preparing,
    /// It is decided, and not all participants know.
    Decided,
}
