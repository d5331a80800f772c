//! The envelope of a request that runs statements of a stored procedure at the TC. See `docs/internals/routines.md`.
//!
//! ```text
//! request: u8 0, u8 17, the call
//! result:  u16 number of writes, u32 bytes, the writes, the outcome
//! write:   an operation whose body is one byte: whether it has changed its row
//! ```
//!
//! The request is the only operation of a statement, and stands where a [`LockRange`](OperationKind::LockRange) has its range.
//! The call and the outcome are encoded by `twofold_expr::program::routine`.

use crate::{
    operation::{LockMode, Operation, OperationKind, OperationRef, metadata_lock::Binding},
    wire::{Malformed, Reader, Writer},
};

/// The start of a request, which distinguishes it from a range and from a metadata lock.
const MARK: [u8; 2] = [0, 17];

/// The request for an encoded call. The call's `first` operation chooses the TC of a new transaction.
pub fn request(first: &Operation, may_write: bool, call: &[u8]) -> Operation {
    let mut request =
        Operation::lock_with(first.table, first.schema_version, first.hash, [&MARK, call].concat());
    if may_write {
        request.lock = LockMode::Exclusive;
    }
    request
}

/// The binding and the call of a statement that consists of such a request.
#[inline]
pub fn call_in(count: u16, operations: &[u8]) -> Option<(Binding, &[u8])> {
    if count != 1 || operations.first() != Some(&(OperationKind::LockRange as u8)) {
        return None;
    }
    let operation = OperationRef::parse(&mut Reader::new(operations, "operation")).ok()?;
    Binding::split(operation.body).0.zip(operation.parse_body().ok()?.row?.strip_prefix(&MARK))
}

/// The writes that the TC has sent for a request, including one that has failed. The client needs them to find a participant
/// of the transaction, and to read its own writes.
#[derive(Clone, Debug, Default)]
pub struct Writes {
    count: u16,
    bytes: Vec<u8>,
}

impl Writes {
    /// Adds a write.
    pub fn push(&mut self, write: &Operation, has_changed: bool) {
        let Operation { kind, lock, table, schema_version, hash, ref key, .. } = *write;
        OperationRef { kind, lock, table, schema_version, hash, key, body: &[has_changed.into()] }
            .encode(&mut self.bytes);
        self.count += 1;
    }

    /// Their encoded size.
    pub fn bytes(&self) -> usize {
        self.bytes.len()
    }

    /// Appends the start of a result, which the outcome follows.
    pub fn encode(&self, out: &mut Vec<u8>) {
        out.put_u16(self.count);
        out.put_block(&self.bytes);
    }
}

/// The result of a request, read in place.
#[derive(Clone, Copy, Debug)]
pub struct RoutineResult<'a> {
    /// The number of [`Writes`].
    pub count: u16,
    /// That many well-formed operations.
    pub writes: &'a [u8],
    /// The encoded outcome.
    pub outcome: &'a [u8],
}

impl<'a> RoutineResult<'a> {
    /// Delimits its parts, and checks the writes.
    pub fn parse(result: &'a [u8]) -> Result<RoutineResult<'a>, Malformed> {
        let mut reader = Reader::new(result, "routine result");
        let (count, writes) = (reader.u16()?, reader.block()?);
        let mut list = Reader::new(writes, "routine writes");
        (0..count).try_for_each(|_| OperationRef::parse(&mut list).map(drop))?;
        list.finish()?;
        Ok(RoutineResult { count, writes, outcome: reader.rest() })
    }

    /// The writes that have changed their rows.
    pub fn changes(&self) -> impl Iterator<Item = OperationRef<'a>> + use<'a> {
        let mut reader = Reader::new(self.writes, "routine writes");
        std::iter::from_fn(move || OperationRef::parse(&mut reader).ok()).filter(|write| write.body == [1])
    }
}
