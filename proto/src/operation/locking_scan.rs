//! Steps of an index scan whose rows a transaction is about to lock. See `docs/internals/transactions.md`.
//!
//! Such a step takes no locks. It is a `RangeReq` with a [`LockingProgram`], and the result of each of its rows is a [`Candidate`].

use crate::wire::{Malformed, Reader, Writer};

/// The body of a read that declares no parts cannot continue, and a [`changes_program`](crate::message::changes_program) is shorter.
const MARK: [u8; 2] = [0, b'L'];

/// What a step returns for rows that other transactions have locked.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Contended {
    /// Every version of a row that is locked exclusively, whether or not it passes the filter.
    AllVersions,
    /// The committed version, if it passes the filter.
    Committed,
    /// Nothing, unless the holders are prepared.
    Omitted,
}

/// The program of a step.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct LockingProgram<'a> {
    /// The transaction. Callers give its handle, and the cluster client sends its number, or 0 if it has not begun.
    pub transaction: u64,
    /// Whether the rows will be locked exclusively.
    pub is_exclusive: bool,
    /// Whether to return every version of the rows that the transaction has locked exclusively.
    pub includes_own: bool,
    /// What to return for the rows of others.
    pub contended: Contended,
    /// The indexed columns to return of rows that need not pass the filter, each a little-endian u16.
    pub indexed: &'a [u8],
    /// The filter and the columns of the other rows: the body of a read.
    pub body: &'a [u8],
}

impl<'a> LockingProgram<'a> {
    /// Its bytes.
    pub fn to_bytes(&self) -> Vec<u8> {
        let mut out = MARK.to_vec();
        out.put_u64(self.transaction);
        out.put(&[self.is_exclusive.into(), self.includes_own.into(), self.contended as u8]);
        out.put_block(self.indexed);
        out.put(self.body);
        out
    }

    /// Returns `None` for any other program.
    pub fn parse(program: &'a [u8]) -> Option<LockingProgram<'a>> {
        let mut reader = Reader::new(program.strip_prefix(&MARK)?, "locking program");
        let (transaction, flags) = (reader.u64().ok()?, reader.bytes(3).ok()?);
        let all = [Contended::AllVersions, Contended::Committed, Contended::Omitted];
        Some(LockingProgram {
            transaction,
            is_exclusive: flags[0] != 0,
            includes_own: flags[1] != 0,
            contended: *all.get(usize::from(flags[2]))?,
            indexed: reader.block().ok()?,
            body: reader.rest(),
        })
    }
}

/// The holder of the lock on a candidate.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Claim {
    /// Nobody that the transaction would wait for. The row passes the filter.
    Free,
    /// Another transaction. The committed row passes the filter.
    Busy,
    /// Another transaction, exclusively. The filter was not applied.
    Pending,
    /// The transaction itself, exclusively. The filter was not applied.
    Own,
    /// Another transaction. The committed row fails the filter. A step of a primary key's index reports only its first such row.
    Unmatched,
}

/// An entry that a row has in the index, or will have if its writer commits.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Candidate<'a> {
    /// The holder of the lock on the row.
    pub claim: Claim,
    /// The entry.
    pub entry: &'a [u8],
    /// The primary key, unless the row is [`Claim::Free`].
    pub key: &'a [u8],
    /// A scan's result for each version with this entry. Empty if the versions are too large to return.
    pub versions: Vec<&'a [u8]>,
}

impl<'a> Candidate<'a> {
    /// Appends it. The first byte differs from that of a deferred row.
    pub fn encode(&self, out: &mut Vec<u8>) {
        out.put_u8(self.claim as u8);
        [self.entry, self.key].iter().chain(&self.versions).for_each(|bytes| out.put_block(bytes));
    }

    /// Reads it.
    pub fn parse(result: &'a [u8]) -> Result<Candidate<'a>, Malformed> {
        let mut reader = Reader::new(result, "candidate");
        let all = [Claim::Free, Claim::Busy, Claim::Pending, Claim::Own, Claim::Unmatched];
        let claim = *all.get(usize::from(reader.u8()?)).ok_or(Malformed("candidate: unknown claim"))?;
        let mut candidate =
            Candidate { claim, entry: reader.block()?, key: reader.block()?, versions: Vec::new() };
        while !reader.is_empty() {
            candidate.versions.push(reader.block()?);
        }
        Ok(candidate)
    }
}
