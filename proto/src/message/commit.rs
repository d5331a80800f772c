//! Between a TC and the primaries: execution, two-phase commit, and the resolution of a transaction whose TC has failed. See
//! `docs/internals/transactions.md`.

use serde::{Deserialize, Serialize};

use super::{Coordinator, Outcome, put_transaction, transaction};
use crate::{
    error::Error,
    ids::{Epoch, PartitionId, TransactionId},
    wire::{Malformed, Reader, Writer},
};

/// A partition in which a transaction holds locks.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
pub struct Participant {
    /// The partition.
    pub partition: PartitionId,
    /// How many operations were sent to it since the transaction began, undone ones too. It only grows, so a
    /// primary that lost some has fewer.
    pub operations: u32,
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

/// [`ExecuteReq`] flag: what an operation refuses stands in its result, as that of an independent write, and is no error.
pub const ALONE: u8 = 32;
/// [`ExecuteReq`] flag: the rows that are read are to have all their entries in unique indexes.
pub const ENTER: u8 = 64;
/// [`ExecuteReq`] flag: stop at an operation that would wait for a lock, and be ready for a [`YieldOrd`](super::YieldOrd).
pub const TENTATIVE: u8 = 128;
/// [`ExecuteReq`] flag: prepare as soon as the operations have run. They are preceded by a bincode
/// [`PrepareReq`] and a block with the reply to keep. It shares its bit with [`BEGIN`](super::BEGIN).
pub const PREPARE: u8 = 16;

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
    /// [`SERIALIZABLE`](super::SERIALIZABLE), [`ALONE`], [`ENTER`], [`TENTATIVE`].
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
/// and the copies that are to be changed ([`crate::catalog::unique::EntryChange`]).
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
