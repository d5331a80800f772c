//! The requests of clients and their answers. See `docs/internals/transactions.md`.

use serde::{Deserialize, Serialize};

use crate::{
    error::{Error, ErrorCode},
    ids::{Endpoint, Epoch, Incarnation, PartitionId, TransactionId},
    wire::{Fixed, Malformed, Reader, Writer},
};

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
/// [`TransactionReq`] flag, with [`BEGIN`] and [`COMMIT`]: the client needs no results, and accepts a
/// refusal instead of a wait. It shares its bit with [`ALONE`](super::ALONE).
pub const BLIND: u8 = 32;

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

/// Appends an [`Kind::OperationRef`](super::Kind::OperationRef).
pub fn put_operation_ref(out: &mut Vec<u8>, request: u32, error: &Error) {
    out.put_u32(request);
    out.put_u16(error.code as u16);
    out.put(error.text.as_bytes());
}

/// Reads an [`Kind::OperationRef`](super::Kind::OperationRef).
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
