//! Failed requests, and the tokens with which a client asks for an unknown outcome.

use serde::{Deserialize, Serialize};

use crate::{
    error::{Error, ErrorCode},
    ids::{Epoch, PartitionId, TransactionId},
    limits::PARTITIONS,
    message::{Coordinator, TransactionState, control, put_control},
};

/// Why a request, or one of its independent operations, failed.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Failure {
    /// What went wrong.
    pub error: Error,
    /// The operation that it went wrong with, where it is one of many.
    pub operation: Option<u16>,
    /// Of a statement: `Open` if it is undone and its transaction can go on.
    pub state: TransactionState,
    /// If the outcome is unknown: what to ask with.
    pub token: Option<TransactionToken>,
    /// Of a transaction: its age, for the `timestamp` of a retry; else 0.
    pub timestamp: u64,
}

impl Failure {
    /// Whether the request was applied and only this result is missing. It must not be repeated. The state tells whether
    /// its transaction is committed or still open.
    pub fn is_applied(&self) -> bool {
        self.error.code == ErrorCode::OutcomePending && self.state != TransactionState::Aborted
    }
}

impl From<Error> for Failure {
    /// A failure that left nothing.
    fn from(error: Error) -> Failure {
        Failure { error, operation: None, state: TransactionState::Aborted, token: None, timestamp: 0 }
    }
}

/// Names a transaction whose outcome may be asked for. Opaque to users, as bytes.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default, Serialize, Deserialize)]
pub struct TransactionToken {
    /// The transaction.
    pub transaction: TransactionId,
    /// Its session's commit number.
    pub commit_number: u64,
    /// Its TC.
    pub coordinator: Coordinator,
    /// A partition that it may have locked.
    pub partition: PartitionId,
    /// The client's epoch when it asked for the commit.
    pub epoch: Epoch,
    /// Whether it counts as committed only once it is on all disks.
    pub durable: bool,
}

impl TransactionToken {
    /// The bytes that [`TransactionToken::decode`] reads.
    pub fn encode(&self) -> Vec<u8> {
        let mut bytes = Vec::new();
        put_control(&mut bytes, self);
        bytes.extend_from_slice(&check(&bytes));
        bytes
    }

    /// Reads what [`TransactionToken::encode`] wrote. The signature that API nodes append for gRPC clients is ignored.
    ///
    /// # Errors
    /// [`ErrorCode::Malformed`] for any other bytes.
    pub fn decode(bytes: &[u8]) -> Result<TransactionToken, Error> {
        const SIGNATURE_BYTES: usize = 32;
        let read = |bytes: &[u8]| {
            let (body, _) = bytes.split_last_chunk().filter(|(body, sum)| check(body) == **sum)?;
            control::<TransactionToken>(body).ok()
        };
        let token = read(bytes).or_else(|| read(bytes.split_last_chunk::<SIGNATURE_BYTES>()?.0));
        token.filter(|token| token.partition.0 < PARTITIONS).ok_or_else(|| {
            let text = format!("invalid transaction token ({} bytes)", bytes.len());
            Error::new(ErrorCode::Malformed, text)
        })
    }
}

/// So that other bytes are not taken for a token: a transaction that never was would be «pending» for ever. FNV-1a.
fn check(bytes: &[u8]) -> [u8; 4] {
    let mix = |hash: u32, &byte: &u8| (hash ^ u32::from(byte)).wrapping_mul(0x0100_0193);
    bytes.iter().fold(0x811c_9dc5, mix).to_le_bytes()
}
