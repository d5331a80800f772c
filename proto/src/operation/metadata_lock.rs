//! Metadata locks, which order SQL statements and schema changes. See `docs/internals/locking.md`.
//!
//! ```text
//! binding: u8 0xff, u8 flags (1 holds the table, 2 waits to read, 4 READ COMMITTED, 8 has a snapshot, intent in the high half),
//!          u64 catalog version, the snapshot if it has one
//! name check: u8 0xff, u8 0xf0, u64 catalog version
//! request: u8 whether for all workers, u8 16, u8 action; for a gate: u8 barred, u64 admits before; for writers: u64 began before
//! ```
//!
//! A binding or a name check precedes the body of an operation, where no combination of parts is 0xff. A request stands where a
//! [`LockRange`](OperationKind::LockRange) has its range.

use crate::{
    ids::TableId,
    message::Optimistic,
    operation::{Operation, OperationKind, OperationRef},
    placement::KeyHash,
    wire::{Malformed, Reader, Writer},
};

const BINDING_MARK: u8 = 0xff;
const HOLDS_TABLE: u8 = 1;
const WAITS_TO_READ: u8 = 2;
const READ_COMMITTED: u8 = 4;
const HAS_SNAPSHOT: u8 = 8;
const INTENT_SHIFT: u8 = 4;
/// The second byte of a name check, which distinguishes it from a binding.
const NAME_CHECK_MARK: u8 = 0xf0;
/// The second byte of a request, which distinguishes it from a range.
pub(crate) const REQUEST_MARK: u8 = 16;

/// The state of the SQL statement that has made an operation.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Binding {
    /// The version of the catalog under which the statement was bound.
    pub catalog: u64,
    /// Whether its transaction or its LOCK TABLES already holds the operation's table, so that schema changes wait for it.
    pub holds_table: bool,
    /// Whether gates also stop the operation if it takes no lock.
    pub waits_to_read: bool,
    /// Whether its transaction tolerates phantoms.
    pub is_read_committed: bool,
    /// Why the operation takes its locks.
    pub intent: Intent,
}

/// The purpose of an operation, which can let it lock less.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
#[repr(u8)]
pub enum Intent {
    /// The key stays locked whether or not it has a row.
    #[default]
    Any = 0,
    /// Only an existing row will be used. A key without one gets a shared lock, or none at READ COMMITTED.
    Row = 1,
    /// A row will be inserted. Undoing that insert releases the lock.
    Insert = 2,
    /// A scan waits at an entry of the row. The read fails with `ConditionFalse` if an undo may have removed that entry.
    Candidate = 3,
    /// The row's reference to a parent is tested. Other columns may change.
    Reference = 4,
    /// A write whose foreign key checks do not wait. It fails with `NoParentRow` if a parent is locked.
    Child = 5,
    /// The action of a foreign key on a child. As for any SQL write, a key without a row gets only a shared lock.
    Cascade = 6,
    /// The read of a unique index entry, after which the TC reads the row. See [`crate::catalog::unique::Lookups`]. If it takes a lock and
    /// [waits to read](Binding::waits_to_read), it also holds the index's table.
    Entry = 7,
    /// The client has tested the row against the CHECK constraints of the binding's catalog, because it has values in parts.
    Checked = 8,
    /// A [range write](crate::operation::range_write) that also locks its ranges.
    Ranges = 9,
    /// The first operation of an [upsert](crate::catalog::unique::Lookups::Upsert). The read of an entry also holds the index's table.
    Upsert = 10,
}

impl Binding {
    /// Its encoded size.
    pub const BYTES: usize = 10;

    /// Its encoding, which a body follows.
    #[inline]
    pub fn to_bytes(self) -> [u8; Binding::BYTES] {
        let mut bytes = [BINDING_MARK; Binding::BYTES];
        bytes[1] = u8::from(self.holds_table) * HOLDS_TABLE
            + u8::from(self.waits_to_read) * WAITS_TO_READ
            + u8::from(self.is_read_committed) * READ_COMMITTED
            + ((self.intent as u8) << INTENT_SHIFT);
        bytes[2..].copy_from_slice(&self.catalog.to_le_bytes());
        bytes
    }

    /// Splits the body of an operation into its binding, if it has one, and the rest. A [`NameCheck`] is skipped.
    #[inline]
    pub fn split(body: &[u8]) -> (Option<Binding>, &[u8]) {
        match body.split_first_chunk::<{ Binding::BYTES }>() {
            Some(([BINDING_MARK, NAME_CHECK_MARK, ..], rest)) => (None, rest),
            Some(([BINDING_MARK, flags, catalog @ ..], rest)) => {
                let (holds_table, waits_to_read) = (flags & HOLDS_TABLE != 0, flags & WAITS_TO_READ != 0);
                let (catalog, is_read_committed) =
                    (u64::from_le_bytes(*catalog), flags & READ_COMMITTED != 0);
                let intent = match flags >> INTENT_SHIFT {
                    1 => Intent::Row,
                    2 => Intent::Insert,
                    3 => Intent::Candidate,
                    4 => Intent::Reference,
                    5 => Intent::Child,
                    6 => Intent::Cascade,
                    7 => Intent::Entry,
                    8 => Intent::Checked,
                    9 => Intent::Ranges,
                    10 => Intent::Upsert,
                    _ => Intent::Any,
                };
                let rest = match flags & HAS_SNAPSHOT {
                    0 => rest,
                    _ => rest.get(Optimistic::BYTES..).unwrap_or_default(),
                };
                (Some(Binding { catalog, holds_table, waits_to_read, is_read_committed, intent }), rest)
            }
            _ => (None, body),
        }
    }

    /// The snapshot in which the operation with this body must run, if its binding has one.
    #[inline]
    pub fn snapshot(body: &[u8]) -> Result<Option<Optimistic>, Malformed> {
        match body.split_first_chunk::<{ Binding::BYTES }>() {
            Some(([BINDING_MARK, flags, ..], rest)) if flags & HAS_SNAPSHOT != 0 => {
                Optimistic::split(rest).map(|(snapshot, _)| Some(snapshot))
            }
            _ => Ok(None),
        }
    }

    /// Removes the binding from an operation.
    #[inline]
    pub fn take(operation: &mut OperationRef<'_>) -> Option<Binding> {
        let binding;
        (binding, operation.body) = Binding::split(operation.body);
        binding
    }

    /// Appends an operation with this binding.
    #[inline]
    pub fn encode(self, operation: &Operation, out: &mut Vec<u8>) {
        operation.encode_with_prefix(&self.to_bytes(), out);
    }

    /// Likewise for an operation whose body is encoded already.
    #[inline]
    pub fn encode_ref(self, operation: &OperationRef<'_>, out: &mut Vec<u8>) {
        operation.encode_with_prefix(&self.to_bytes(), out);
    }

    /// Like [`Binding::encode`]. With a snapshot, the operation must be a statement's read without a lock. It then fails if its row has changed
    /// since.
    ///
    /// It can also be a reader's [`MetadataRequest::Hold`]. That never waits, and fails if a gate has stopped
    /// the table's readers at any time since.
    pub fn encode_in(self, snapshot: Option<Optimistic>, operation: &Operation, out: &mut Vec<u8>) {
        let Some(snapshot) = snapshot else { return self.encode(operation, out) };
        let mut prefix = self.to_bytes().to_vec();
        prefix[1] |= HAS_SNAPSHOT;
        snapshot.encode(&mut prefix);
        operation.encode_with_prefix(&prefix, out);
    }
}

/// States that no other table had the name by which a native client knows the table of a write.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct NameCheck {
    /// The version of the catalog in which the client has checked that.
    pub catalog: u64,
}

impl NameCheck {
    /// Its encoding, which a body follows.
    #[inline]
    pub fn to_bytes(self) -> [u8; Binding::BYTES] {
        let mut bytes = [BINDING_MARK; Binding::BYTES];
        bytes[1] = NAME_CHECK_MARK;
        bytes[2..].copy_from_slice(&self.catalog.to_le_bytes());
        bytes
    }

    /// The check that precedes the body of an operation.
    #[inline]
    pub fn of(body: &[u8]) -> Option<NameCheck> {
        match body.first_chunk::<{ Binding::BYTES }>()? {
            [BINDING_MARK, NAME_CHECK_MARK, catalog @ ..] => {
                Some(NameCheck { catalog: u64::from_le_bytes(*catalog) })
            }
            _ => None,
        }
    }
}

/// The statements that a gate stops.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[repr(u8)]
pub enum Barred {
    /// Those that write or lock rows exclusively.
    Writers = 0,
    /// All.
    All = 1,
    /// Like `Writers`, for a rebuild that has locked the table and will wait for its readers. A reader that begins to write is in
    /// a deadlock with it. The reader loses, because the rebuild has more work to lose.
    WritersOfRebuild = 2,
    /// Like `All`, while such a rebuild waits for the readers.
    AllOfRebuild = 3,
}

impl Barred {
    /// Whether it includes statements that only read.
    pub fn has_readers(self) -> bool {
        matches!(self, Barred::All | Barred::AllOfRebuild)
    }

    /// Whether a transaction that holds the table fails when it writes.
    pub fn fails_writers(self) -> bool {
        matches!(self, Barred::WritersOfRebuild | Barred::AllOfRebuild)
    }
}

/// A request about a table's metadata lock.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum MetadataRequest {
    /// Holds the table until the transaction ends, after waiting for the gates that stop it.
    Hold {
        /// Whether the transaction is about to write or lock rows exclusively.
        writes: bool,
    },
    /// Stops bound operations of transactions that do not hold the table yet. Replaces the transaction's earlier gate.
    Gate {
        /// What it stops.
        barred: Barred,
        /// Transactions with an earlier timestamp pass.
        admits_before: u64,
    },
    /// Waits until no other transaction holds the table or has an earlier gate on it.
    Drain,
    /// Waits until no other transaction holds the table in order to write.
    AwaitWriters {
        /// Only transactions with an earlier timestamp count.
        before: u64,
    },
}

impl MetadataRequest {
    /// The operation that makes this request. `hash` selects the worker of a `Hold`; the others go to all workers.
    pub fn operation(self, table: TableId, schema_version: u32, hash: KeyHash) -> Operation {
        let mut row = vec![u8::from(!matches!(self, MetadataRequest::Hold { .. })), REQUEST_MARK];
        match self {
            MetadataRequest::Hold { writes } => row.put_u8(writes.into()),
            MetadataRequest::Drain => row.put_u8(2),
            MetadataRequest::AwaitWriters { before } => {
                row.put_u8(4);
                row.put_u64(before);
            }
            MetadataRequest::Gate { barred, admits_before } => {
                row.put(&[3, barred as u8]);
                row.put_u64(admits_before);
            }
        }
        Operation::lock_with(table, schema_version, hash, row)
    }

    /// The request that an operation makes, if it is a well-formed one.
    pub fn of(operation: &OperationRef<'_>) -> Option<MetadataRequest> {
        if operation.kind != OperationKind::LockRange || !operation.key.is_empty() {
            return None;
        }
        match operation.parse_body().ok()?.row? {
            [_, REQUEST_MARK, rest @ ..] => {
                let mut reader = Reader::new(rest, "metadata lock");
                MetadataRequest::parse(&mut reader).ok().filter(|_| reader.is_empty())
            }
            _ => None,
        }
    }

    /// Whether an operation is a [`MetadataRequest::Hold`].
    pub fn is_hold(operation: &Operation) -> bool {
        operation.kind == OperationKind::LockRange
            && matches!(operation.row.as_deref(), Some([_, REQUEST_MARK, 0 | 1]))
    }

    /// Whether an operation is any other request, none of which holds the table.
    pub fn is_for_change(operation: &Operation) -> bool {
        operation.kind == OperationKind::LockRange
            && matches!(operation.row.as_deref(), Some([_, REQUEST_MARK, 2..=4, ..]))
    }

    /// Reads what follows [`REQUEST_MARK`].
    pub(crate) fn parse(reader: &mut Reader<'_>) -> Result<MetadataRequest, Malformed> {
        match reader.u8()? {
            action @ (0 | 1) => Ok(MetadataRequest::Hold { writes: action == 1 }),
            2 => Ok(MetadataRequest::Drain),
            3 => {
                let all = [Barred::Writers, Barred::All, Barred::WritersOfRebuild, Barred::AllOfRebuild];
                let barred = *all.get(usize::from(reader.u8()?)).ok_or(Malformed("metadata lock: gate"))?;
                Ok(MetadataRequest::Gate { barred, admits_before: reader.u64()? })
            }
            4 => Ok(MetadataRequest::AwaitWriters { before: reader.u64()? }),
            _ => Err(Malformed("metadata lock: action")),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::operation::range_lock::LockedRange;

    #[test]
    fn bound_requests_survive_the_wire() {
        let gate = MetadataRequest::Gate { barred: Barred::WritersOfRebuild, admits_before: 1 << 50 };
        let binding = Binding {
            catalog: 1 << 40,
            holds_table: false,
            waits_to_read: true,
            is_read_committed: true,
            intent: Intent::Reference,
        };
        for (request, everywhere) in [
            (MetadataRequest::Hold { writes: true }, false),
            (gate, true),
            (MetadataRequest::Drain, true),
            (MetadataRequest::AwaitWriters { before: 7 }, true),
        ] {
            let (operation, mut bytes) = (request.operation(TableId(3), 1, KeyHash::of(b"x")), Vec::new());
            binding.encode(&operation, &mut bytes);
            let mut parsed = OperationRef::parse(&mut Reader::new(&bytes, "operation")).unwrap();
            assert_eq!(MetadataRequest::of(&parsed), Some(request));
            assert_eq!(LockedRange::of(&parsed).unwrap().everywhere, everywhere);
            assert_eq!(Binding::take(&mut parsed), Some(binding));
            let plain = operation.to_bytes();
            assert_eq!(parsed, OperationRef::parse(&mut Reader::new(&plain, "operation")).unwrap());
            assert_eq!(Binding::take(&mut parsed), None);
        }
    }
}
