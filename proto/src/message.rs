//! The messages, named as NDB names them: REQ is answered by CONF or REF, ORD by nothing, REP reports.
//!
//! [`Kind`] lists them all, with sender and receiver. Each submodule has the bodies of one protocol. Those of the hot path are
//! laid out by hand; the rest is bincode or [versioned](crate::format).

use serde::{Serialize, de::DeserializeOwned};

use crate::{
    limits::MESSAGE_BYTES_MAX,
    link::Link,
    wire::{Malformed, Writer},
};

mod catalog;
mod commit;
mod epoch;
mod inspect;
mod locking;
mod membership;
mod moves;
mod query;
mod replica;
mod scan;
mod snapshot;
mod stream;
mod transaction;
mod waits;

pub use catalog::{Catalog, CatalogChange, CatalogConf, CatalogReq, FailedBuild, Swap};
pub use commit::PREPARE;
pub use commit::{
    ALONE, DecideConf, DecideReq, ENTER, ExecuteConf, ExecuteRef, ExecuteReq, Known, OutcomeConf, OutcomeReq,
    Participant, PrepareConf, PrepareRef, PrepareReq, TENTATIVE, UndoOrd, WoundOrd,
};
pub use epoch::{CloseOrd, EpochDoneRep, EpochOrd};
pub use inspect::{
    FragmentReport, IndexReport, InspectConf, InspectReq, LockReport, Report, Subject, TransactionReport,
    TransactionStage, WorkerReport,
};
pub use locking::{CycleOrd, LockOptions, LockWait, ProbeOrd, WhenLocked, YieldOrd};
pub use membership::{DiskRep, GoneOrd, Life, RegisterConf, ReportOrd, Restorable, StopOrd};
pub use moves::{Awaiting, DataSize, StepOrd, Usage};
pub use query::{ALL_TAGS, QueryConf, QueryRef, QueryReq, QueryTarget, StepRange, StepSource};
pub use replica::{
    CopyBeginOrd, CopyRow, DecideOrd, Image, KeptOutcome, ReplicaState, ReplicaStateOrd, WriteSetHeader,
};
pub use scan::{RangeConf, RangeReq, ScanConf, ScanReq};
pub use snapshot::Optimistic;
pub use snapshot::{PinConf, PinReq, Pinned, SealReq, SnapshotReq, changes_program, changes_through};
pub use stream::{Export, LogPage, LogRead, LoggedCommit, StreamReply, StreamRequest, StreamResult};
pub use transaction::BLIND;
pub use transaction::{
    BEGIN, COMMIT, Coordinator, IndependentWrite, Outcome, ROLLBACK, SERIALIZABLE, Status, StatusConf,
    StatusReq, TABLE_LOCK_TIMESTAMP, TransactionConf, TransactionRef, TransactionReq, TransactionState, UNDO,
    operation_ref, put_operation_ref, put_transaction, transaction,
};
pub use waits::{AwaitedLock, WaitReport};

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
    /// Anyone to anyone, before the first message under a new view: see [`View::put`](crate::view::View::put).
    ViewOrd = 1;

    /// Client to TC: a [`TransactionReq`] and its operations. A commit may end with a u16 partition: the participant
    /// that the client would ask for the outcome, which keeps the [reply](crate::operation::reply).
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
    /// TC or primary to client: a bincode [`StatusConf`], then the [reply](crate::operation::reply) if the commit is the session's own.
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
    /// TC to primary: a bincode [`TransactionId`](crate::ids::TransactionId) that has ended without Prepare, or was refused.
    EndOrd = 35;
    /// TC to primary: a bincode [`PrepareReq`], then the [reply](crate::operation::reply), if any, that the first of its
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

    /// Primary to replica: a [`WriteSetHeader`], its images, then the [reply](crate::operation::reply) if the partition keeps it.
    /// The flag 1 makes it a `PrepareConf` as well, for a TC that is the only other replica.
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
    /// Primary to syncing replica: a bincode [`CopyBeginOrd`], then a block with the [reply](crate::operation::reply) of each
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

    /// Between buddies, in bincode: asks for a row of a disk table that is damaged at the sender.
    RepairReq = 141;
    /// The answer, followed by the row's body if it was found.
    RepairConf = 142;
    /// Between workers, in bincode: whether the sender's disk has room for disk tables.
    SpaceOrd = 143;
    /// The answer to [`Subject::DiskTables`], in bincode: the request's number, the worker's statistics and its cold rows by table.
    DiskTablesConf = 144;

    /// Client to primary: a [`QueryReq`].
    QueryReq = 54;
    /// The answer: a [`QueryConf`].
    QueryConf = 55;
    /// The refusal: a [`QueryRef`].
    QueryRef = 56;

    /// Node to node: u64 the sender's time when it sent it. Also API node to worker: the sessions of its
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
    /// Management node to all, at the start of a link and on change: a [versioned](crate::format) [`ClusterConfig`](crate::config::ClusterConfig).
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
    /// Management nodes to data nodes: a life that is provably gone, a bincode [`GoneOrd`]. Also the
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

    /// Client to worker, or TC to primary: [`LockOptions`], then the kind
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

    /// Client to node: a bincode request number and [`StreamRequest`].
    StreamReq = 110;
    /// The answer: in bincode, that number and a [`StreamReply`] or an error; then the reply's data.
    StreamConf = 111;
    /// Worker to worker: a bincode epoch, and a catalog version that a primary uses in that epoch.
    CatalogMarkOrd = 112;
    /// Client to the workers that have its pins: the u64 version of a catalog that it has just adopted.
    ClientCatalogOrd = 113;

    /// Data or management node to management node: the sender's versioned configuration, once its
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

    /// From cluster version 25, like all later kinds. Worker to worker: a bincode [`CloseOrd`].
    CloseOrd = 150;
    /// A node's first worker to the president's: the bincode epoch that its node has closed and flushed.
    ClosedRep = 151;
    /// Client to the president's first worker: the u64 epoch that it waits for to be safe.
    SafeReq = 152;
    /// The answer, each time that more epochs are safe until that one is: u64 the newest.
    SafeConf = 153;
    /// Worker to client, before the answer to a request that has read recent commits: u32 request number, u64 their newest epoch.
    DependencyOrd = 154;
    /// Primary to TC, likewise for a statement: in bincode, the transaction's ID and that epoch.
    StatementDependencyOrd = 155;
    /// Data node to management nodes, after each `ReportOrd`: a bincode [`DiskRep`].
    DiskRep = 160;
    /// The answer to [`Subject::ExpiringTables`], in bincode: the request's number and [`Report::expiring_tables`].
    ExpiringTablesConf = 161;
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ids::{Incarnation, NodeId};

    #[test]
    fn a_huge_string_length_is_malformed() {
        for length in [1 << 46, u64::MAX] {
            let mut body = Vec::new();
            put_control(&mut body, &(Life { node: NodeId(1), incarnation: Incarnation(1) }, length));
            assert!(control::<GoneOrd>(&body).is_err());
        }
    }
}
