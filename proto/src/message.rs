//! The messages, named as NDB names them: REQ is answered by CONF or REF, ORD by nothing, REP reports.
//!
//! Those of the hot path are laid out by hand; the rest is bincode or [versioned](crate::format).
//! The doc of each says who sends it to whom. What
//! they mean together is in `docs/internals/transactions.md` and `docs/internals/membership.md`.

use std::borrow::Cow;

use minicbor::{Decode, Encode};
use serde::{Deserialize, Serialize, de::DeserializeOwned};

use crate::{
    config::ClusterConfig,
    copies::copies_table,
    error::{Error, ErrorCode},
    ids::{
        Endpoint, Epoch, Incarnation, IndexId, NodeId, PartitionId, TableId, TransactionId, ViewNumber,
        WorkerId,
    },
    limits::MESSAGE_BYTES_MAX,
    link::Link,
    schema::{Column, Index, Table},
    sql_view::SqlView,
    time::ClusterTime,
    view::View,
    wire::{Fixed, Malformed, Reader, Writer},
};

mod inspect;
mod locking;
mod moves;
mod query;
mod scan;
mod snapshot;
mod stream;

pub use inspect::{
    FragmentReport, IndexReport, InspectConf, InspectReq, LockReport, Report, Subject, TransactionReport,
    TransactionStage, WorkerReport,
};
pub use locking::{CycleOrd, LockOptions, LockWait, ProbeOrd, WhenLocked, YieldOrd};
pub use moves::{Awaiting, DataSize, StepOrd, Usage};
pub use query::{ALL_TAGS, QueryConf, QueryRef, QueryReq, QueryTarget, StepRange, StepSource};
pub use scan::{RangeConf, RangeReq, ScanConf, ScanReq};
#[doc(hidden)]
pub use snapshot::Optimistic;
pub use snapshot::{PinConf, PinReq, Pinned, SealReq, SnapshotReq, changes_program, changes_through};
pub use stream::{Export, LogPage, LogRead, LoggedCommit, StreamReply, StreamRequest, StreamResult};

macro_rules! kinds {
    ($($(#[$doc:meta])* $name:ident = $number:literal;)*) => {
        /// What a message is: the kind byte of its header.
        #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
        #[repr(u8)]
        pub enum Kind {
            $($(#[$doc])* $name = $number,)*
        }

        impl Kind {
            /// The kind of this number.
            #[inline]
            pub fn from_number(number: u8) -> Result<Kind, Malformed> {
                match number {
                    $($number => Ok(Kind::$name),)*
                    _ => Err(Malformed("message kind")),
                }
            }
        }
    };
}

kinds! {
    /// Anyone to anyone, before the first message under a new view: see [`View::put`].
    ViewOrd = 1;

    /// Client to TC: a [`TransactionReq`] and its operations. A commit may end with a u16 partition: the participant
    /// that the client would ask for the outcome, which keeps the [reply](crate::reply).
    TransactionReq = 10;
    /// Client to primary: request number, then a Read operation without a transaction.
    ReadReq = 11;
    /// Client to primary: an [`IndependentWrite`] and its operation.
    WriteReq = 12;
    /// Client to primary: a [`ScanReq`].
    ScanReq = 13;
    /// Client to the TC, or to the primary of a participant if the TC is gone: a bincode [`StatusReq`].
    StatusReq = 14;
    /// Client to every worker: u64, the commit number up to which it has all answers.
    MarkOrd = 15;
    /// Client to every worker: it ends; nobody will ask for its outcomes.
    SessionEndOrd = 16;
    /// Client to the TC, or to the primary of an independent write: u64, the number of a transaction that nobody waits
    /// for any more. It is undone, unless Prepare was sent; the answer to its request says which.
    CancelOrd = 17;
    /// Client to a worker, best of the president's node: u64 epoch, which is wanted on all disks as soon as can be.
    DurableReq = 18;
    /// Client to primary: a [`RangeReq`].
    RangeReq = 19;

    /// TC to client: a [`TransactionConf`] and its results.
    TransactionConf = 20;
    /// TC to client: a bincode [`TransactionRef`].
    TransactionRef = 21;
    /// Primary to client, for an operation that has written nothing: u32 request number, then its result.
    OperationConf = 22;
    /// Primary to client, for an operation or scan that was not tried: u32 request number, u16 code, text.
    OperationRef = 23;
    /// Primary to client: a [`ScanConf`] and its rows.
    ScanConf = 24;
    /// TC or primary to client: a bincode [`StatusConf`], then the [reply](crate::reply) if the commit is the session's own.
    StatusConf = 25;
    /// Primary to client, for an independent write: u32 request number, u64 epoch of the commit, then the result.
    WriteConf = 26;
    /// The answer to `DurableReq`, each time that more epochs are on all disks until that one is: u64 the newest.
    DurableConf = 27;
    /// Primary to client: a [`RangeConf`] and its rows.
    RangeConf = 28;
    /// Worker to client, at the start of a link and periodically: u64 cluster time.
    TimeOrd = 29;

    /// TC to primary: an [`ExecuteReq`] and its operations.
    ExecuteReq = 30;
    /// Primary to TC: an [`ExecuteConf`] and its results.
    ExecuteConf = 31;
    /// Primary to TC: a bincode [`ExecuteRef`].
    ExecuteRef = 32;
    /// TC to primary: a bincode [`UndoOrd`].
    UndoOrd = 33;
    /// Primary to TC: a bincode [`WoundOrd`].
    WoundOrd = 34;
    /// TC to primary: a bincode [`TransactionId`] that has ended without Prepare, or was refused.
    EndOrd = 35;
    /// TC to primary: a bincode [`PrepareReq`], then the [reply](crate::reply), if any, that the first of its
    /// `partitions` keeps.
    PrepareReq = 36;
    /// Primary to TC: a bincode [`PrepareConf`].
    PrepareConf = 37;
    /// Primary to TC: a bincode [`PrepareRef`].
    PrepareRef = 38;
    /// TC to primary: a bincode [`DecideReq`].
    DecideReq = 39;
    /// Primary to TC: a bincode [`DecideConf`].
    DecideConf = 40;

    /// Primary to replica: a [`WriteSetHeader`], its images, then the [reply](crate::reply) if the partition keeps it.
    /// From cluster version 23, the flag 1 makes it a `PrepareConf` as well, for a TC that is the only other replica.
    WriteSetReq = 41;
    /// Primary to replica: a [`DecideOrd`].
    DecideOrd = 42;
    /// Primary to the only other replica: as `WriteSetReq`, and committed by being there.
    CommitOrd = 51;
    /// Primary in doubt to the primary of another participant: a bincode [`OutcomeReq`].
    OutcomeReq = 43;
    /// The answer: a bincode [`OutcomeConf`].
    OutcomeConf = 44;
    /// Replica to new primary: a bincode [`ReplicaStateOrd`].
    ReplicaStateOrd = 45;
    /// Syncing replica to primary: u16 partition, u64 the epoch up to which it has the rows.
    CopyReq = 46;
    /// Primary to syncing replica: a bincode [`CopyBeginOrd`], then a block with the [reply](crate::reply) of each
    /// outcome; the open write sets and the rows follow.
    CopyBeginOrd = 47;
    /// Primary to syncing replica: u16 partition, a block of [`CopyRow`]s, u32 table and u64 tag of the first row that is not told
    /// of yet, then u64 fingerprints of rows that the replica has.
    CopyRowsOrd = 48;
    /// Primary to syncing replica: u16 partition, which is complete.
    CopyEndOrd = 49;
    /// Primary to syncing replica: it has all that it has to get a copy of from this worker. From here on epochs wait for it.
    IncludeOrd = 50;

    /// Client to any worker: a bincode [`InspectReq`].
    InspectReq = 52;
    /// The answer: a bincode [`InspectConf`].
    InspectConf = 53;
    /// The answer to [`Subject::Evictions`], in bincode: the request's number and [`Report::evictions`].
    EvictionsConf = 140;

    /// Between buddies, from cluster version 13, in bincode: asks for a row of a disk table that is damaged at the sender.
    RepairReq = 141;
    /// The answer, followed by the row's body if it was found.
    RepairConf = 142;
    /// Between workers, from cluster version 13, in bincode: whether the sender's disk has room for disk tables.
    SpaceOrd = 143;
    /// The answer to [`Subject::DiskTables`], in bincode: the request's number, the worker's statistics and its cold rows by table.
    DiskTablesConf = 144;

    /// Client to primary, from cluster version 5: a [`QueryReq`].
    QueryReq = 54;
    /// The answer: a [`QueryConf`].
    QueryConf = 55;
    /// The refusal: a [`QueryRef`].
    QueryRef = 56;

    /// Node to node: u64 the sender's time when it sent it. From cluster version 24 also API node to worker: the sessions of its
    /// threads, in bincode.
    HeartbeatReq = 60;
    /// The answer: that time.
    HeartbeatConf = 61;
    /// President to every node: a bincode [`EpochOrd`].
    EpochOrd = 62;
    /// Node to president: a bincode [`EpochDoneRep`].
    EpochDoneRep = 63;

    /// Data node to management nodes: a bincode [`ReportOrd`].
    ReportOrd = 70;
    /// Management node to all, at the start of a link and on change: a [versioned](crate::format) [`ClusterConfig`].
    ConfigOrd = 71;
    /// Management node to all, at the start of a link and on change: a [versioned](crate::format) [`Catalog`].
    CatalogOrd = 72;
    /// Client to management node: a [versioned](crate::format) [`CatalogReq`].
    CatalogReq = 73;
    /// The answer: a bincode [`CatalogConf`].
    CatalogConf = 74;
    /// The angel of a data node to management nodes, or the node itself when it stops: a bincode [`GoneOrd`].
    GoneOrd = 75;
    /// Management node to management node: a Raft message in protobuf.
    RaftOrd = 76;
    /// Management leader to a node that may not join, or must stop: a bincode [`StopOrd`].
    StopOrd = 77;
    /// Management nodes to data nodes: a life that is provably gone, a bincode [`GoneOrd`]. From cluster version 24 also the
    /// session that sends an API node's heartbeats, when its connection has closed.
    GoneRep = 78;
    /// Management node with an empty directory to another: what is it that I may have promised?
    VoterReq = 79;
    /// The answer.
    VoterConf = 80;
    /// Management leader without its register to a data node: what do you know of it?
    RegisterReq = 81;
    /// The answer: a [versioned](crate::format) [`RegisterConf`].
    RegisterConf = 82;
    /// Management node to another that has connected to it: u16, the newest cluster version that the sender supports.
    VersionRep = 83;

    /// From cluster version 6, like all later kinds. Client to worker, or TC to primary: [`LockOptions`], then the kind
    /// and body of a `TransactionReq`, `WriteReq` or `ExecuteReq`.
    LockingReq = 90;
    /// Primary to TC, if an operation of a [`TENTATIVE`] request would have to wait: its u16 index, then an `ExecuteConf`
    /// for the operations before it.
    BlockedConf = 91;
    /// TC to primary: a bincode [`YieldOrd`].
    YieldOrd = 92;
    /// Worker to worker: a bincode [`ProbeOrd`].
    ProbeOrd = 93;
    /// Worker to worker: a bincode [`CycleOrd`].
    CycleOrd = 94;
    /// Worker to client, once a second while it works on a large commit: answers can be late, though the worker is healthy.
    BusyOrd = 95;
    /// Client to every worker of the `up` nodes: a bincode [`PinReq`].
    PinReq = 96;
    /// The answer: a bincode [`PinConf`].
    PinConf = 97;
    /// Client to the same workers: a bincode [`SealReq`].
    SealReq = 98;
    /// The answer, if one is wanted: the u64 pin.
    SealConf = 99;
    /// Client to the same workers: the u64 pin of a snapshot that has ended.
    UnpinOrd = 100;
    /// Client to a worker that has the pin: a [`SnapshotReq`].
    SnapshotReq = 101;

    /// From cluster version 10, like all later kinds. Client to node: a bincode request number and [`StreamRequest`].
    StreamReq = 110;
    /// The answer: in bincode, that number and a [`StreamReply`] or an error; then the reply's data.
    StreamConf = 111;
    /// Worker to worker: a bincode epoch, and a catalog version that a primary uses in that epoch.
    CatalogMarkOrd = 112;
    /// Client to the workers that have its pins: the u64 version of a catalog that it has just adopted.
    ClientCatalogOrd = 113;

    /// From cluster version 11, like all later kinds. Data or management node to management node: the sender's versioned configuration, once its
    /// node lists have been changed online.
    NodesRep = 114;
    /// Data node to management nodes, during a topology change: a bincode [`StepOrd`].
    StepOrd = 120;
    /// Management node to data node: a bincode request number.
    UsageReq = 121;
    /// The answer: in bincode, that number and a [`Usage`].
    UsageConf = 122;
    /// Data node to the president: the bincode epoch that a step waits to become durable.
    ExpediteOrd = 123;
}

/// Appends the bincode of a control message.
///
/// # Panics
/// Panics if the value cannot be serialized, which no type here can cause.
pub fn put_control<T: Serialize>(out: &mut Vec<u8>, value: &T) {
    bincode::serde::encode_into_std_write(value, out, bincode::config::standard())
        .expect("our own types serialize into memory");
}

/// Reads the bincode of a control message. Memory is bounded by the message's length.
pub fn control<T: DeserializeOwned>(body: &[u8]) -> Result<T, Malformed> {
    let (value, tail) = control_with_tail(body)?;
    if tail.is_empty() { Ok(value) } else { Err(Malformed(std::any::type_name::<T>())) }
}

/// Reads the bincode at the start of a control message, and returns the bytes after it as well.
pub fn control_with_tail<T: DeserializeOwned>(body: &[u8]) -> Result<(T, &[u8]), Malformed> {
    // bincode allocates a string's claimed length before reading it. Its limit counts decoded bytes, and one byte
    // on the wire can decode to eight.
    let config = bincode::config::standard().with_limit::<{ 8 * MESSAGE_BYTES_MAX }>();
    let (value, read) =
        bincode::serde::decode_from_slice(body, config).map_err(|_| Malformed(std::any::type_name::<T>()))?;
    Ok((value, &body[read..]))
}

impl Link {
    /// Sends a control message.
    pub fn send_control<T: Serialize>(&mut self, kind: Kind, value: &T) {
        self.send(kind as u8, 0, |out| put_control(out, value));
    }

    /// Sends a request that takes locks, within a [`Kind::LockingReq`] unless the options are the default.
    #[inline]
    pub fn send_locking(&mut self, kind: Kind, options: LockOptions, write: impl FnOnce(&mut Vec<u8>)) {
        let is_plain = options == LockOptions::default();
        self.send(if is_plain { kind } else { Kind::LockingReq } as u8, 0, |out| {
            if !is_plain {
                options.encode(out);
                out.put_u8(kind as u8);
            }
            write(out);
        });
    }
}

/// One life of a node.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
pub struct Life {
    /// The node.
    pub node: NodeId,
    /// Which life of it.
    pub incarnation: Incarnation,
}

/// Where a transaction's TC is.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default, Serialize, Deserialize)]
pub struct Coordinator {
    /// The worker.
    pub endpoint: Endpoint,
    /// Which life of its node.
    pub incarnation: Incarnation,
}

/// What became of a transaction.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub enum Outcome {
    /// It is committed, in this epoch.
    Committed(Epoch),
    /// It has left and will leave nothing.
    Aborted,
}

/// A partition in which a transaction holds locks.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
pub struct Participant {
    /// The partition.
    pub partition: PartitionId,
    /// How many operations were sent to it since the transaction began, undone ones too. It only grows, so a
    /// primary that lost some has fewer.
    pub operations: u32,
}

/// [`TransactionReq`] flag: commit after the operations.
pub const COMMIT: u8 = 1;
/// [`TransactionReq`] flag: roll back.
pub const ROLLBACK: u8 = 2;
/// [`TransactionReq`] flag: every read is a locking read.
pub const SERIALIZABLE: u8 = 4;
/// [`TransactionReq`] flag: first undo all statements from `statement` on.
pub const UNDO: u8 = 8;
/// [`TransactionReq`] flag: the transaction begins here.
pub const BEGIN: u8 = 16;
/// [`ExecuteReq`] flag: what an operation refuses stands in its result, as that of an independent write, and is no error.
pub const ALONE: u8 = 32;
/// [`ExecuteReq`] flag: the rows that are read are to have all their entries in unique indexes.
pub const ENTER: u8 = 64;
/// [`ExecuteReq`] flag, from cluster version 6: stop at an operation that would wait for a lock, and be ready for a [`YieldOrd`].
pub const TENTATIVE: u8 = 128;
/// [`TransactionReq`] flag, with [`BEGIN`] and [`COMMIT`], from cluster version 20: the client needs no results, and accepts a
/// refusal instead of a wait. It shares its bit with [`ALONE`].
#[doc(hidden)]
pub const BLIND: u8 = 32;
/// [`ExecuteReq`] flag, from cluster version 20: prepare as soon as the operations have run. They are preceded by a bincode
/// [`PrepareReq`] and a block with the reply to keep. It shares its bit with [`BEGIN`].
#[doc(hidden)]
pub const PREPARE: u8 = 16;

/// The [timestamp](TransactionReq::timestamp) of a transaction that holds only table locks. It is the victim of every deadlock
/// with another transaction, and it outlives a locked table that is dropped or truncated.
pub const TABLE_LOCK_TIMESTAMP: u64 = u64::MAX - 1;

/// A statement of a transaction, or all of it. `operations` encoded operations follow (`crate::operation`).
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct TransactionReq {
    /// Comes back in the answer.
    pub request: u32,
    /// [`COMMIT`], [`ROLLBACK`], [`SERIALIZABLE`], [`UNDO`], [`BEGIN`].
    pub flags: u8,
    /// Second half of the transaction's id; the first is the link's peer.
    pub number: u64,
    /// Its age, by which deadlock victims are chosen: microseconds since 1970 when it was first begun; a retry keeps it.
    pub timestamp: u64,
    /// With [`COMMIT`]: the session's commit number.
    pub commit_number: u64,
    /// Number of this statement, ascending; with [`UNDO`] also the first one to undo.
    pub statement: u32,
    /// How many operations follow.
    pub operations: u16,
}

impl TransactionReq {
    /// Appends it.
    pub fn encode(&self, out: &mut Vec<u8>) {
        out.put_u32(self.request);
        out.put_u8(self.flags);
        out.put_u64(self.number);
        out.put_u64(self.timestamp);
        out.put_u64(self.commit_number);
        out.put_u32(self.statement);
        out.put_u16(self.operations);
    }

    /// Reads it; the operations are next.
    pub fn parse(reader: &mut Reader<'_>) -> Result<TransactionReq, Malformed> {
        Ok(TransactionReq {
            request: reader.u32()?,
            flags: reader.u8()?,
            number: reader.u64()?,
            timestamp: reader.u64()?,
            commit_number: reader.u64()?,
            statement: reader.u32()?,
            operations: reader.u16()?,
        })
    }

    /// Whether the flag is set.
    pub fn has(&self, flag: u8) -> bool {
        self.flags & flag != 0
    }
}

/// A write that is a transaction of its own. The operation follows.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct IndependentWrite {
    /// Comes back in the answer.
    pub request: u32,
    /// Second half of the transaction's id.
    pub number: u64,
    /// Its age, as in [`TransactionReq`].
    pub timestamp: u64,
    /// The session's commit number.
    pub commit_number: u64,
}

impl IndependentWrite {
    const BYTES: usize = 28;

    /// Appends it.
    #[inline]
    pub fn encode(&self, out: &mut Vec<u8>) {
        let mut fields = Fixed::<{ IndependentWrite::BYTES }>::new();
        fields.put_u32(self.request);
        fields.put_u64(self.number);
        fields.put_u64(self.timestamp);
        fields.put_u64(self.commit_number);
        fields.append_to(out);
    }

    /// Reads it; the operation is next.
    #[inline]
    pub fn parse(reader: &mut Reader<'_>) -> Result<IndependentWrite, Malformed> {
        let reader = &mut reader.fixed::<{ IndependentWrite::BYTES }>()?;
        Ok(IndependentWrite {
            request: reader.u32()?,
            number: reader.u64()?,
            timestamp: reader.u64()?,
            commit_number: reader.u64()?,
        })
    }
}

/// What state a transaction is in after an answer.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
#[repr(u8)]
pub enum TransactionState {
    /// It goes on.
    Open = 0,
    /// It is committed.
    Committed = 1,
    /// It is aborted.
    Aborted = 2,
}

/// The answer to a statement. `results` results follow, each a u32 length and the result, in the operations' order.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct TransactionConf {
    /// The request's number.
    pub request: u32,
    /// What became of the transaction.
    pub state: TransactionState,
    /// The epoch of the commit, if committed.
    pub epoch: Epoch,
    /// How many results follow.
    pub results: u16,
}

impl TransactionConf {
    /// Appends it.
    pub fn encode(&self, out: &mut Vec<u8>) {
        out.put_u32(self.request);
        out.put_u8(self.state as u8);
        out.put_u64(self.epoch.0);
        out.put_u16(self.results);
    }

    /// Reads it; the results are next.
    pub fn parse(reader: &mut Reader<'_>) -> Result<TransactionConf, Malformed> {
        let request = reader.u32()?;
        let state = match reader.u8()? {
            0 => TransactionState::Open,
            1 => TransactionState::Committed,
            2 => TransactionState::Aborted,
            _ => return Err(Malformed("transaction state")),
        };
        Ok(TransactionConf { request, state, epoch: Epoch(reader.u64()?), results: reader.u16()? })
    }
}

/// A statement failed. It is undone; the transaction may be open still.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct TransactionRef {
    /// The request's number.
    pub request: u32,
    /// `Open` or `Aborted`.
    pub state: TransactionState,
    /// Index of the operation that failed, if one did.
    pub operation: Option<u16>,
    /// Why.
    pub error: Error,
}

/// Appends an [`Kind::OperationRef`].
pub fn put_operation_ref(out: &mut Vec<u8>, request: u32, error: &Error) {
    out.put_u32(request);
    out.put_u16(error.code as u16);
    out.put(error.text.as_bytes());
}

/// Reads an [`Kind::OperationRef`].
pub fn operation_ref(body: &[u8]) -> Result<(u32, Error), Malformed> {
    let mut reader = Reader::new(body, "OperationRef");
    let request = reader.u32()?;
    let code = ErrorCode::from_number(reader.u16()?).ok_or(Malformed("OperationRef"))?;
    let text = std::str::from_utf8(reader.rest()).map_err(|_| Malformed("OperationRef"))?;
    Ok((request, Error::new(code, text)))
}

/// What became of a transaction?
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct StatusReq {
    /// Comes back in the answer.
    pub request: u32,
    /// The transaction.
    pub transaction: TransactionId,
    /// Its commit number.
    pub commit_number: u64,
    /// Where the client sent it.
    pub coordinator: Coordinator,
    /// The partition that is asked; one that the transaction may have locked.
    pub partition: PartitionId,
    /// The client's epoch when it asked for the commit.
    pub epoch: Epoch,
    /// The TC has answered [`Status::Disowned`].
    pub disowned: bool,
}

/// The answer.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct StatusConf {
    /// The request's number.
    pub request: u32,
    /// What became of it.
    pub status: Status,
}

/// What became of a transaction, as far as the one who was asked can say.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Status {
    /// Decided.
    Decided(Outcome),
    /// Still open at its TC.
    Pending,
    /// So old that it has been forgotten: the session had confirmed the answer.
    Finished,
    /// Not asked at the right place under the newest view: look again and ask again.
    AskElsewhere,
    /// Its TC has nothing of it, and will not take it from now on: what the partition's primary knows is all there is.
    Disowned,
}

/// Operations of a statement for the partitions of one worker. `operations` times a u16 index in the statement and
/// the operation follow.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ExecuteReq {
    /// The transaction.
    pub transaction: TransactionId,
    /// Its age.
    pub timestamp: u64,
    /// The statement.
    pub statement: u32,
    /// [`SERIALIZABLE`], [`ALONE`], [`ENTER`], [`TENTATIVE`].
    pub flags: u8,
    /// How many operations follow.
    pub operations: u16,
}

impl ExecuteReq {
    /// Appends it.
    pub fn encode(&self, out: &mut Vec<u8>) {
        put_transaction(out, self.transaction);
        out.put_u64(self.timestamp);
        out.put_u32(self.statement);
        out.put_u8(self.flags);
        out.put_u16(self.operations);
    }

    /// Reads it; the operations are next.
    pub fn parse(reader: &mut Reader<'_>) -> Result<ExecuteReq, Malformed> {
        Ok(ExecuteReq {
            transaction: transaction(reader)?,
            timestamp: reader.u64()?,
            statement: reader.u32()?,
            flags: reader.u8()?,
            operations: reader.u16()?,
        })
    }
}

/// The answer. `results` times a u16 index in the statement, a u32 length and the result follow, then the entries of unique indexes
/// and the copies that are to be changed ([`crate::unique::EntryChange`]).
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ExecuteConf {
    /// The transaction.
    pub transaction: TransactionId,
    /// The statement.
    pub statement: u32,
    /// How many results follow.
    pub results: u16,
}

impl ExecuteConf {
    /// Appends it.
    pub fn encode(&self, out: &mut Vec<u8>) {
        put_transaction(out, self.transaction);
        out.put_u32(self.statement);
        out.put_u16(self.results);
    }

    /// Reads it; the results are next.
    pub fn parse(reader: &mut Reader<'_>) -> Result<ExecuteConf, Malformed> {
        Ok(ExecuteConf {
            transaction: transaction(reader)?,
            statement: reader.u32()?,
            results: reader.u16()?,
        })
    }
}

/// A primary could not run its part of a statement.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ExecuteRef {
    /// The transaction.
    pub transaction: TransactionId,
    /// The statement.
    pub statement: u32,
    /// Index of the operation that failed, if one did.
    pub operation: Option<u16>,
    /// Whether the transaction can go on after the statement is undone.
    pub open: bool,
    /// Why.
    pub error: Error,
}

/// Undo all statements from this one on.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct UndoOrd {
    /// The transaction.
    pub transaction: TransactionId,
    /// The first statement to undo.
    pub statement: u32,
}

/// A participant has taken the transaction's locks away.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct WoundOrd {
    /// The transaction that is to abort.
    pub transaction: TransactionId,
    /// «deadlock», with table and key.
    pub error: Error,
}

/// Hold these operations' effects and locks for good.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct PrepareReq {
    /// The transaction.
    pub transaction: TransactionId,
    /// The session's commit number.
    pub commit_number: u64,
    /// Whether nothing was written anywhere: check the locks, release them, leave no trace.
    pub read_only: bool,
    /// The TC's epoch.
    pub epoch: Epoch,
    /// All participants, by partition.
    pub participants: Vec<Participant>,
    /// Those that this message is for.
    pub partitions: Vec<PartitionId>,
}

/// Prepared, on all replicas that count.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct PrepareConf {
    /// The transaction.
    pub transaction: TransactionId,
    /// The partition.
    pub partition: PartitionId,
    /// The epoch of the write set.
    pub stamp: Epoch,
}

/// Not prepared, and never will be.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct PrepareRef {
    /// The transaction.
    pub transaction: TransactionId,
    /// The partition.
    pub partition: PartitionId,
    /// Why.
    pub error: Error,
}

/// What became of a prepared transaction.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct DecideReq {
    /// The transaction.
    pub transaction: TransactionId,
    /// Commit or abort.
    pub outcome: Outcome,
    /// Which partitions this is for.
    pub partitions: Vec<PartitionId>,
}

/// The partition's replicas know the decision.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct DecideConf {
    /// The transaction.
    pub transaction: TransactionId,
    /// The partition.
    pub partition: PartitionId,
}

/// Appends a transaction's id.
pub fn put_transaction(out: &mut Vec<u8>, transaction: TransactionId) {
    out.put_u64(transaction.session.0);
    out.put_u64(transaction.number);
}

/// Reads a transaction's id.
#[inline]
pub fn transaction(reader: &mut Reader<'_>) -> Result<TransactionId, Malformed> {
    Ok(TransactionId { session: Incarnation(reader.u64()?), number: reader.u64()? })
}

/// Head of a write set; participants and images follow.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct WriteSetHeader {
    /// The partition.
    pub partition: PartitionId,
    /// The write set's number in it.
    pub number: u64,
    /// The transaction.
    pub transaction: TransactionId,
    /// The session's commit number.
    pub commit_number: u64,
    /// The TC.
    pub coordinator: Coordinator,
    /// The TC's epoch when it sent Prepare.
    pub prepared: Epoch,
    /// The primary's epoch when it stamped the write set.
    pub stamp: Epoch,
    /// A planted refusal: there are no images, and the transaction can't be prepared here any more.
    pub refusal: bool,
    /// How many participants follow, 6 bytes each. The first participant lists all; the others may list only it and themselves.
    pub participants: u16,
    /// How many images follow.
    pub images: u32,
}

impl WriteSetHeader {
    const BYTES: usize = 69;

    /// Appends it; the participants are next.
    #[inline]
    pub fn encode(&self, out: &mut Vec<u8>) {
        let mut fields = Fixed::<{ WriteSetHeader::BYTES }>::new();
        fields.put_u16(self.partition.0);
        fields.put_u64(self.number);
        fields.put_u64(self.transaction.session.0);
        fields.put_u64(self.transaction.number);
        fields.put_u64(self.commit_number);
        fields.put_u16(self.coordinator.endpoint.node.0);
        fields.put_u16(self.coordinator.endpoint.worker.0);
        fields.put_u64(self.coordinator.incarnation.0);
        fields.put_u64(self.prepared.0);
        fields.put_u64(self.stamp.0);
        fields.put_u8(u8::from(self.refusal));
        fields.put_u16(self.participants);
        fields.put_u32(self.images);
        fields.append_to(out);
    }

    /// Reads it; the participants are next.
    #[inline]
    pub fn parse(reader: &mut Reader<'_>) -> Result<WriteSetHeader, Malformed> {
        let reader = &mut reader.fixed::<{ WriteSetHeader::BYTES }>()?;
        Ok(WriteSetHeader {
            partition: PartitionId(reader.u16()?),
            number: reader.u64()?,
            transaction: transaction(reader)?,
            commit_number: reader.u64()?,
            coordinator: Coordinator {
                endpoint: Endpoint::new(NodeId(reader.u16()?), WorkerId(reader.u16()?)),
                incarnation: Incarnation(reader.u64()?),
            },
            prepared: Epoch(reader.u64()?),
            stamp: Epoch(reader.u64()?),
            refusal: reader.u8()? != 0,
            participants: reader.u16()?,
            images: reader.u32()?,
        })
    }
}

impl Participant {
    /// Appends it.
    #[inline]
    pub fn encode(&self, out: &mut Vec<u8>) {
        out.put_u16(self.partition.0);
        out.put_u32(self.operations);
    }

    /// Reads it.
    #[inline]
    pub fn parse(reader: &mut Reader<'_>) -> Result<Participant, Malformed> {
        Ok(Participant { partition: PartitionId(reader.u16()?), operations: reader.u32()? })
    }
}

/// What a write set does to one key: the row after it, or its absence.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Image<'a> {
    /// The table.
    pub table: TableId,
    /// The schema version of `body`.
    pub schema_version: u16,
    /// The tag in the hash index.
    pub tag: u32,
    /// The encoded primary key.
    pub key: &'a [u8],
    /// The row without its key and when it expires (0: never); `None`: deleted.
    pub row: Option<(ClusterTime, &'a [u8])>,
}

impl<'a> Image<'a> {
    /// Bytes of an encoded image beyond its key and its body, at most.
    pub const HEADER_BYTES: usize = 27;
    const BYTES_BEFORE_KEY: usize = 15;
    /// The position of the flags, whose lowest bit is set if there is a row.
    pub(crate) const FLAGS_OFFSET: usize = 10;
    /// The flag of an image that ends with [notes](crate::change).
    pub(crate) const HAS_NOTES: u8 = 2;

    /// Appends it.
    #[inline]
    pub fn encode(&self, out: &mut Vec<u8>) {
        let mut fields = Fixed::<{ Image::BYTES_BEFORE_KEY }>::new();
        fields.put_u32(self.table.0);
        fields.put_u16(self.schema_version);
        fields.put_u32(self.tag);
        fields.put_u8(u8::from(self.row.is_some()));
        fields.put_u32(u32::try_from(self.key.len()).expect("keys are below 4 GiB"));
        fields.append_to(out);
        out.put(self.key);
        if let Some((expiry, body)) = self.row {
            out.put_u64(expiry.0);
            out.put_block(body);
        }
    }

    /// Reads it.
    #[inline]
    pub fn parse(reader: &mut Reader<'a>) -> Result<Image<'a>, Malformed> {
        Image::parse_with_notes(reader).map(|(image, _)| image)
    }

    #[inline]
    pub(crate) fn parse_with_notes(reader: &mut Reader<'a>) -> Result<(Image<'a>, &'a [u8]), Malformed> {
        let mut fields = reader.fixed::<{ Image::BYTES_BEFORE_KEY }>()?;
        let table = TableId(fields.u32()?);
        let schema_version = fields.u16()?;
        let tag = fields.u32()?;
        let flags = fields.u8()?;
        let key = reader.bytes(fields.u32()? as usize)?;
        let row = if flags & 1 != 0 { Some((ClusterTime(reader.u64()?), reader.block()?)) } else { None };
        let notes = if flags & Image::HAS_NOTES != 0 { reader.block()? } else { &[] };
        Ok((Image { table, schema_version, tag, key, row }, notes))
    }
}

/// What became of a write set.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct DecideOrd {
    /// The partition.
    pub partition: PartitionId,
    /// The write set's number in it.
    pub number: u64,
    /// Its transaction.
    pub transaction: TransactionId,
    /// Commit or abort.
    pub outcome: Outcome,
}

impl DecideOrd {
    /// Appends it.
    pub fn encode(&self, out: &mut Vec<u8>) {
        out.put_u16(self.partition.0);
        out.put_u64(self.number);
        put_transaction(out, self.transaction);
        match self.outcome {
            Outcome::Committed(epoch) => {
                out.put_u8(1);
                out.put_u64(epoch.0);
            }
            Outcome::Aborted => out.put_u8(0),
        }
    }

    /// Reads it.
    pub fn parse(body: &[u8]) -> Result<DecideOrd, Malformed> {
        let mut reader = Reader::new(body, "DecideOrd");
        let partition = PartitionId(reader.u16()?);
        let number = reader.u64()?;
        let transaction = transaction(&mut reader)?;
        let outcome = match reader.u8()? {
            1 => Outcome::Committed(Epoch(reader.u64()?)),
            0 => Outcome::Aborted,
            _ => return Err(Malformed("DecideOrd")),
        };
        reader.finish()?;
        Ok(DecideOrd { partition, number, transaction, outcome })
    }
}

/// Someone is in doubt about a transaction whose TC is gone.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct OutcomeReq {
    /// The transaction.
    pub transaction: TransactionId,
    /// The session's commit number.
    pub commit_number: u64,
    /// Its TC, which the asker knows to be gone.
    pub coordinator: Coordinator,
    /// The TC's epoch when it sent Prepare.
    pub prepared: Epoch,
    /// The participant that is asked.
    pub asked: PartitionId,
    /// The participant that is in doubt.
    pub asking: PartitionId,
}

/// What a participant knows.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct OutcomeConf {
    /// The transaction.
    pub transaction: TransactionId,
    /// The participant that was asked.
    pub asked: PartitionId,
    /// The participant that is in doubt.
    pub asking: PartitionId,
    /// What it knows.
    pub known: Known,
}

/// What a participant knows of a transaction.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Known {
    /// Prepared in this epoch, on all replicas that count.
    Prepared(Epoch),
    /// Decided.
    Decided(Outcome),
}

/// A replica has adopted a view that changed primaries, and serves their partitions no more if it did.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ReplicaStateOrd {
    /// The view.
    pub view: ViewNumber,
    /// Each partition whose primary the receiver now is.
    pub partitions: Vec<(PartitionId, ReplicaState)>,
}

/// What a replica knows of a partition's write sets.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct ReplicaState {
    /// Those that are open here: number and transaction.
    pub open: Vec<(u64, TransactionId)>,
    /// What became of others lately: of all that may be open at some replica still.
    pub decided: Vec<(u64, TransactionId, Outcome)>,
    /// Whether more is said of the partition in a later message.
    pub goes_on: bool,
}

/// A partition's copy begins, or that goes on: outcomes, in as many messages as they need. Open write sets follow, then
/// rows.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct CopyBeginOrd {
    /// The partition.
    pub partition: PartitionId,
    /// The number of the newest write set.
    pub number: u64,
    /// The outcomes that somebody may yet ask for.
    pub outcomes: Vec<KeptOutcome>,
    /// The commit numbers up to which sessions have all answers: their outcomes may be missing. With the first message.
    pub marks: Vec<(Incarnation, u64)>,
    /// The newest epoch of which an outcome was forgotten that its session had not confirmed.
    pub forgotten: Epoch,
}

/// What became of a transaction, as a replica keeps it.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct KeptOutcome {
    /// The epoch in which Prepare was sent.
    pub prepared: Epoch,
    /// Number of the write set.
    pub number: u64,
    /// The transaction.
    pub transaction: TransactionId,
    /// The session's commit number.
    pub commit_number: u64,
    /// What became of it.
    pub outcome: Outcome,
}

/// A row that is copied.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct CopyRow<'a> {
    /// The table.
    pub table: TableId,
    /// The schema version of `body`.
    pub schema_version: u16,
    /// The tag in the hash index.
    pub tag: u32,
    /// The epoch of its last commit.
    pub epoch: Epoch,
    /// Low bits of the write set's number.
    pub number: u32,
    /// When it expires; 0: never.
    pub expiry: ClusterTime,
    /// The encoded primary key.
    pub key: &'a [u8],
    /// The rest.
    pub body: &'a [u8],
}

impl<'a> CopyRow<'a> {
    /// What it does to its key.
    pub fn image(&self) -> Image<'a> {
        let row = Some((self.expiry, self.body));
        Image { table: self.table, schema_version: self.schema_version, tag: self.tag, key: self.key, row }
    }

    /// Appends it.
    pub fn encode(&self, out: &mut Vec<u8>) {
        out.put_u32(self.table.0);
        out.put_u16(self.schema_version);
        out.put_u32(self.tag);
        out.put_u64(self.epoch.0);
        out.put_u32(self.number);
        out.put_u64(self.expiry.0);
        out.put_block(self.key);
        out.put_block(self.body);
    }

    /// Reads it.
    pub fn parse(reader: &mut Reader<'a>) -> Result<CopyRow<'a>, Malformed> {
        Ok(CopyRow {
            table: TableId(reader.u32()?),
            schema_version: reader.u16()?,
            tag: reader.u32()?,
            epoch: Epoch(reader.u64()?),
            number: reader.u32()?,
            expiry: ClusterTime(reader.u64()?),
            key: reader.block()?,
            body: reader.block()?,
        })
    }
}

/// An epoch begins.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct EpochOrd {
    /// The view in which the sender is president.
    pub view: ViewNumber,
    /// The epoch.
    pub epoch: Epoch,
    /// The newest complete one.
    pub complete: Epoch,
    /// The newest that is on the disks of all members that are `ready` or `up`.
    pub durable: Epoch,
    /// Commits up to this epoch wait for the disks: what they wait for is to be done at once.
    pub wanted: Epoch,
    /// Whether some disk cannot keep up: writes are to be refused.
    pub congested: bool,
    /// Whether it is the last: nobody serves any more, and no epoch follows.
    pub last: bool,
    /// Cluster time.
    pub time: ClusterTime,
}

/// What a node is done with.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct EpochDoneRep {
    /// Under which view.
    pub view: ViewNumber,
    /// The newest epoch that all its workers are done with.
    pub epoch: Epoch,
    /// The newest of which it has everything on disk.
    pub durable: Epoch,
    /// Whether its disk cannot keep up.
    pub congested: bool,
    /// Whether its workers have stopped serving for good: it ends once what it has is durable.
    pub stopped: bool,
}

/// What a data node knows, for the leader's decisions. Sent every `heartbeat_ms` and when something changed.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ReportOrd {
    /// Who reports.
    pub life: Life,
    /// How many workers it runs.
    pub workers: u16,
    /// The newest view that it has adopted.
    pub view: ViewNumber,
    /// The newest version of the catalog that all its workers have adopted.
    pub catalog: u64,
    /// The newest version of the catalog whose indexes all its workers have built.
    pub indexed: u64,
    /// Whether some worker has no memory to build an index on.
    pub index_full: bool,
    /// Under this view: the newest version of the catalog of whose unique indexes all entries are there, and durable, of rows whose
    /// primaries are its workers. Only told while some are being built.
    pub entered: u64,
    /// A unique index that cannot be built, and why.
    pub unbuildable: Option<(IndexId, Error)>,
    /// The lives of data nodes in its view that it heard of within `failure_ms`, itself not among them.
    pub hears: Vec<Life>,
    /// Syncing: the view under which all its partitions are copied from their primaries.
    pub copied: Option<ViewNumber>,
    /// Up: the `ready` buddies that all its workers count, and that have all it sent them before.
    pub counts: Vec<Life>,
    /// Why it wants to leave, if it does.
    pub leaving: Option<String>,
    /// Whether what it knows to be durable in the cluster, from the president under this view, is on its disk too.
    pub durable: bool,
    /// What it can restore from its disk.
    pub restorable: Option<Restorable>,
    /// Whether it was told to begin without what its directory has.
    pub initial: bool,
}

/// What stands on a data node's disk. The default: nothing, of nobody.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Restorable {
    /// The life whose rows these are.
    pub life: Incarnation,
    /// The last complete epoch of which all stands there.
    pub complete: Epoch,
    /// The newest view that this life had adopted.
    pub view: ViewNumber,
    /// The version of its catalog.
    pub catalog: u64,
}

/// A life of a data node has ended, or is about to for good.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct GoneOrd {
    /// Which.
    pub life: Life,
    /// How, for people: such as «it was killed by signal 9».
    pub how: String,
}

/// The schemas.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize, Encode, Decode)]
pub struct Catalog {
    /// Grows with every change.
    #[n(0)]
    pub version: u64,
    /// The tables, by id.
    #[n(1)]
    pub tables: Vec<Table>,
    /// The id of the next table or index.
    #[n(2)]
    pub next_table: u32,
    /// The last indexes that could not be built, for those who wait for them.
    #[n(3)]
    pub failed_builds: Vec<FailedBuild>,
    /// The SQL views. No view has the name of a table.
    #[cbor(n(4), default)]
    #[serde(skip)]
    pub views: Vec<SqlView>,
    /// For each table that has been truncated, by its present ID: the ID with which it was created. Requires cluster
    /// version 6.
    #[cbor(n(5), default)]
    #[serde(skip)]
    pub first_ids: std::collections::BTreeMap<TableId, TableId>,
    /// For each table that has needed one, the table of the parts of its [large values](crate::large). Requires cluster
    /// version 7.
    #[cbor(n(6), default)]
    #[serde(skip)]
    pub parts: std::collections::BTreeMap<TableId, TableId>,
    /// The constraints of each table that has any. Requires cluster version 8.
    #[cbor(n(7), default)]
    #[serde(skip)]
    pub constraints: std::collections::BTreeMap<TableId, crate::constraint::Constraints>,
    /// The tables that refuse locks and writes during the cutover of a rebuild. Each has the shadow that is to replace it, or
    /// `None` if it is such a replacement. Requires cluster version 8.
    #[cbor(n(9), default)]
    #[serde(skip)]
    pub closed: std::collections::BTreeMap<TableId, Option<TableId>>,
    /// The stored procedures, functions and triggers. Triggers fire in this order. Requires cluster version 9.
    #[cbor(n(10), default)]
    #[serde(skip)]
    pub programs: Vec<crate::stored_program::StoredProgram>,
    /// A random number that identifies the cluster in stream positions. It is 0 until the first change at cluster version 10.
    #[cbor(n(11), default)]
    #[serde(skip)]
    pub identity: u64,
    /// The cluster's role in replication. Requires cluster version 10.
    #[cbor(n(12), default)]
    #[serde(skip)]
    pub replication: crate::replication::Replication,
}

/// An index that could not be built, and was dropped.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize, Encode, Decode)]
pub struct FailedBuild {
    /// Its table.
    #[n(0)]
    pub table: TableId,
    /// Its name.
    #[n(1)]
    pub index: String,
    /// Why.
    #[n(2)]
    pub error: Error,
}

impl Catalog {
    /// All tables that have rows, including the internal ones for unique indexes, copies, large values and stamps.
    pub fn stored(&self) -> impl Iterator<Item = Cow<'_, Table>> {
        self.tables.iter().flat_map(|table| {
            let entries = table.indexes.iter().filter_map(|index| table.entry_table(index));
            let parts = self.parts.get(&table.id).copied().map(crate::large::parts_table);
            let parts = parts.map(|parts| parts.with_storage(table.storage()));
            let active = self.replication.active.get(&table.id);
            let stamps = active.map(|active| crate::replication::stamps_table(table, active.stamps));
            let internal = entries.chain(copies_table(table)).chain(parts).chain(stamps);
            std::iter::once(Cow::Borrowed(table)).chain(internal.map(Cow::Owned))
        })
    }

    /// The table of this name.
    pub fn table(&self, name: &str) -> Option<&Table> {
        self.tables.iter().find(|table| table.name == name)
    }

    /// The SQL view of this name.
    pub fn view(&self, name: &str) -> Option<&SqlView> {
        self.views.iter().find(|view| view.name == name)
    }
}

/// What a data node knows of the register, from its memory or its disk, whatever is newer.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize, Encode, Decode)]
pub struct RegisterConf {
    /// The newest view.
    #[n(0)]
    pub view: View,
    /// The newest catalog.
    #[n(1)]
    pub catalog: Catalog,
    /// Whether it has ever been in a view, as far as it remembers: it is in this one, or its disk has rows of a life that was
    /// in one. A directory that is empty or damaged remembers nothing.
    #[n(2)]
    pub took_part: bool,
    /// The config that it goes by.
    #[n(3)]
    pub config: ClusterConfig,
}

/// A change of the catalog.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize, Encode, Decode)]
pub struct CatalogReq {
    /// Comes back in the answer.
    #[n(0)]
    pub request: u32,
    /// What to do.
    #[n(1)]
    pub change: CatalogChange,
}

/// A change of the catalog.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize, Encode, Decode)]
pub enum CatalogChange {
    /// Create this table; id and version are filled in.
    #[n(0)]
    CreateTable(#[n(0)] Table),
    /// Drop the table of this name.
    #[n(1)]
    DropTable(#[n(0)] String),
    /// Give a table an index, which is built while reads and writes go on; id and state are filled in.
    #[n(2)]
    CreateIndex {
        /// The table's name.
        #[n(0)]
        table: String,
        /// The index.
        #[n(1)]
        index: Index,
    },
    /// Drop an index, built or not.
    #[n(3)]
    DropIndex {
        /// The table's name.
        #[n(0)]
        table: String,
        /// The index's name, whatever the case of its letters.
        #[n(1)]
        index: String,
    },
    /// From the management leader alone: the build of an index is over.
    #[n(4)]
    EndBuild {
        /// The index.
        #[n(0)]
        index: IndexId,
        /// The view; void under any other.
        #[n(1)]
        view: ViewNumber,
        /// Why it could not be built: then it is dropped. Else it can be asked now.
        #[cbor(n(2), decode_with = "crate::format::strict")]
        failure: Option<Error>,
    },
    /// Give a table columns; `since` is filled in. They come with its next version, once all data nodes know of it.
    #[n(5)]
    AddColumns {
        /// The table's name.
        #[n(0)]
        table: String,
        /// The columns.
        #[n(1)]
        columns: Vec<Column>,
    },
    /// From the management leader alone: all that are in this view know this catalog, so what comes in steps takes its next one: versions
    /// of tables, and unique indexes.
    #[n(6)]
    Advance {
        /// The view; void under any other.
        #[n(0)]
        view: ViewNumber,
        /// The version of the catalog; void under any other.
        #[n(1)]
        catalog: u64,
    },
    /// Create an SQL view.
    #[n(7)]
    CreateView {
        /// The view.
        #[n(0)]
        view: SqlView,
        /// Whether it replaces a view of the same name.
        #[n(1)]
        replace: bool,
    },
    /// Drop the SQL view of this name.
    #[n(8)]
    DropView(#[n(0)] String),
    /// Replace the table of this name by an empty one with the same definition and new IDs. Requires cluster version 6.
    #[n(9)]
    TruncateTable(#[n(0)] String),
    /// Give this table a table for the parts of large values, unless it has one. Requires cluster version 7.
    #[n(10)]
    AddParts(#[n(0)] TableId),
    /// Create a table together with its constraints. Requires cluster version 8.
    #[n(11)]
    CreateConstrained {
        /// The table, as for [`CatalogChange::CreateTable`].
        #[n(0)]
        table: Table,
        /// Its constraints.
        #[n(1)]
        constraints: Box<crate::constraint::Constraints>,
    },
    /// Replace a table's constraints. Existing rows are not validated. Requires cluster version 8.
    #[n(12)]
    ReplaceConstraints {
        /// The table.
        #[n(0)]
        table: TableId,
        /// The constraints that it must have now.
        #[n(1)]
        old: crate::constraint::Constraints,
        /// The new ones.
        #[n(2)]
        new: crate::constraint::Constraints,
    },
    /// Drop the table of this name, even if foreign keys reference it. Requires cluster version 8.
    #[n(13)]
    DropReferenced(#[n(0)] String),
    /// Truncate the table of this name, even if foreign keys reference it. Requires cluster version 8.
    #[n(14)]
    TruncateReferenced(#[n(0)] String),
    /// Change or rename tables and views, all at once and without touching rows. Fails with `TableChanged` if one of them
    /// no longer has the expected definition. Requires cluster version 8.
    #[n(15)]
    Redefine {
        /// The tables.
        #[n(0)]
        tables: Vec<crate::redefine::Redefinition>,
        /// The views.
        #[n(1)]
        views: Vec<crate::redefine::ViewRename>,
    },
    /// Close a table until it is swapped or its shadow is dropped. Requires cluster version 8.
    #[n(19)]
    CloseTable {
        /// The table.
        #[n(0)]
        table: TableId,
        /// Its rebuilt copy.
        #[n(1)]
        shadow: TableId,
    },
    /// Replace a closed table by its shadow. Requires cluster version 8.
    #[n(20)]
    SwapTable(#[n(0)] Box<Swap>),
    /// Create, alter or drop a stored procedure, function or trigger. Requires cluster version 9.
    #[n(21)]
    Program(#[n(0)] Box<crate::stored_program::ProgramChange>),
    /// Apply an encoded [`CatalogDelta`](crate::catalog_delta::CatalogDelta), or fail with `TableChanged` if the catalog has
    /// another version. The sender assigns IDs. The answer also waits for joining nodes. Requires cluster version 10.
    #[n(22)]
    Patch(#[cbor(n(0), with = "minicbor::bytes")] Vec<u8>),
}

/// See [`CatalogChange::SwapTable`].
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize, Encode, Decode)]
pub struct Swap {
    /// The table that is dropped. The change is refused unless it still has this definition.
    #[n(0)]
    pub old: Table,
    /// The table that replaces it.
    #[n(1)]
    pub shadow: TableId,
    /// The name that the shadow gets.
    #[n(2)]
    pub name: String,
    /// The change of the table's constraints. Those of the shadow are discarded.
    #[n(3)]
    pub constraints: crate::constraint::Revision,
}

/// Whether it was done. By then every `up` data node knows the new catalog.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct CatalogConf {
    /// The request's number.
    pub request: u32,
    /// The catalog's version with the change, or why not.
    pub result: Result<u64, Error>,
}

/// A node may not join, or is to stop.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct StopOrd {
    /// The life that is meant.
    pub life: Life,
    /// Whether its angel starts it again.
    pub restart: bool,
    /// Why.
    pub error: Error,
}

/// Everything that a management node publishes, as its gRPC hands it out.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Published {
    /// The config.
    pub config: ClusterConfig,
    /// The newest view.
    pub view: View,
    /// The catalog.
    pub catalog: Catalog,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_huge_string_length_is_malformed() {
        for length in [1 << 46, u64::MAX] {
            let mut body = Vec::new();
            put_control(&mut body, &(Life { node: NodeId(1), incarnation: Incarnation(1) }, length));
            assert!(control::<GoneOrd>(&body).is_err());
        }
    }
}
