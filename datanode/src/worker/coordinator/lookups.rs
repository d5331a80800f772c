//! Reads or writes rows by their entries in a unique index, for one request of the client. See `docs/internals/indexes.md`.

use twofold_proto::{
    catalog::unique::{self, named_row},
    error::{Error, ErrorCode},
    ids::TransactionId,
    message::{BEGIN, COMMIT, ExecuteRef, LockOptions, TransactionReq, WhenLocked},
    operation::{
        OperationKind, OperationRef,
        result::{ResultCode, ResultHead, ResultRef},
    },
    row::key::distribution_hash,
    time::Duration,
    wire::{Malformed, Reader},
};

use super::{CoordinatorState, Statement};
use crate::worker::context::Context;

/// No step that locks begins later than this after the request. The client's deadline allows for only one long wait.
const LATEST_STEP: Duration = Duration::from_millis(500);

/// A statement of [lookups](unique::Lookups) at its TC.
#[derive(Debug)]
pub(super) struct Lookups {
    purpose: Purpose,
    /// The encoded operations that the next step needs; empty during the last one. For an upsert, they begin with the running read.
    rest: Vec<u8>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Purpose {
    Read,
    Lock,
    Upsert,
}

impl Lookups {
    pub fn bytes(&self) -> usize {
        self.rest.len()
    }

    /// Turns a failure into `ConditionFalse` if the client is to run the steps itself. It must not take one for a call to assemble
    /// large values, or repeat an upsert that has met a lock.
    pub fn decline(&self, failure: &mut ExecuteRef, options: LockOptions) {
        let code = failure.error.code;
        let is_declined = match self.purpose {
            Purpose::Read => true,
            Purpose::Lock => code == ErrorCode::RowTooLarge,
            Purpose::Upsert => {
                failure.open
                    && (code != ErrorCode::LockWaitTimeout || options.when_locked != WhenLocked::Wait)
            }
        };
        if is_declined {
            let text = format!("the lookup was declined: {}", failure.error);
            failure.error = Error::new(ErrorCode::ConditionFalse, text);
        }
    }
}

/// Appends an operation for the row with this key.
fn encode_for(
    cx: &mut Context,
    operation: OperationRef<'_>,
    key: &[u8],
    out: &mut Vec<u8>,
) -> Result<(), Error> {
    let schema = cx.schema(operation.table, operation.schema_version)?;
    OperationRef { hash: distribution_hash(&schema, key)?, key, ..operation }.encode(out);
    Ok(())
}

/// The reads of the rows that these results name, and their number.
fn row_reads(cx: &mut Context, row: &[u8], entries: &[Option<Vec<u8>>]) -> Result<(u16, Vec<u8>), Error> {
    let read = OperationRef::parse(&mut Reader::new(row, "lookup"))?;
    #[cfg(feature = "mutations")]
    let read = match cx.mutated(crate::mutation::Mutation::ReadNamedRowUnlocked) {
        true => OperationRef { lock: twofold_proto::operation::LockMode::None, ..read },
        false => read,
    };
    let (mut count, mut reads) = (0, Vec::new());
    for entry in entries.iter().flatten() {
        if let Some(key) = named_row(&ResultRef::parse(&mut Reader::new(entry, "entry"))?)? {
            encode_for(cx, read, &key, &mut reads)?;
            count += 1;
        }
    }
    Ok((count, reads))
}

/// Takes the operations of an upsert from a read on, and that read's result. Returns the distance to the next operation to run, and
/// the operations from there on.
fn after_read(cx: &mut Context, operations: &[u8], result: &[u8]) -> Result<(u16, Vec<u8>), Error> {
    let mut reader = Reader::new(operations, "upsert");
    let (read, update) = (OperationRef::parse(&mut reader)?, OperationRef::parse(&mut reader)?);
    let result = ResultRef::parse(&mut Reader::new(result, "result"))?;
    let key = match read.table == update.table {
        true => (result.head.code == ResultCode::Ok).then(|| read.key.to_vec()),
        false => named_row(&result)?,
    };
    let Some(key) = key else { return Ok((2, reader.rest().to_vec())) };
    let mut write = Vec::new();
    encode_for(cx, update, &key, &mut write).map(|()| (1, write))
}

impl CoordinatorState {
    /// Sends the first step.
    pub(super) fn begin_lookups(
        &mut self,
        cx: &mut Context,
        id: TransactionId,
        (request, options): (&TransactionReq, LockOptions),
        lookups: unique::Lookups<'_>,
    ) -> Result<(), Malformed> {
        let mut statement = Statement::new(request, options);
        let is_valid = match lookups {
            unique::Lookups::Rows { locks: true, .. } => !statement.commit,
            _ => request.flags == BEGIN | COMMIT,
        };
        if !is_valid {
            return Err(Malformed("TransactionReq: only locking lookups run in an open transaction"));
        }
        match lookups {
            unique::Lookups::Rows { count, entries, row, locks } => {
                let purpose = if locks { Purpose::Lock } else { Purpose::Read };
                statement.lookups = Some(Box::new(Lookups { purpose, rest: row.to_vec() }));
                self.send_operations(cx, id, statement, count, entries)
            }
            unique::Lookups::Upsert { operations, partition } => {
                self.coordinated.get_mut(&id).expect("it has a request").reply.partition = Some(partition);
                self.send_upsert_step(cx, id, statement, operations)
            }
        }
    }

    /// Sends the first of these operations, which has the position [`Statement::first`].
    fn send_upsert_step(
        &mut self,
        cx: &mut Context,
        id: TransactionId,
        mut statement: Box<Statement>,
        operations: &[u8],
    ) -> Result<(), Malformed> {
        let mut reader = Reader::new(operations, "upsert");
        let (step, mut rest) = (OperationRef::parse(&mut reader)?, Vec::new());
        if step.writes() {
            // The replicas keep all results with the outcome, so the others should be short.
            let mut unused = Vec::new();
            ResultHead::new(ResultCode::NotFound).encode(&mut unused);
            statement.result_bytes = statement.results.len() * unused.len();
            statement.results.fill(Some(unused));
        } else {
            rest = operations.to_vec();
        }
        // A new row must wait for its keys, parents and ranges in an order that only the client knows.
        if step.kind == OperationKind::Insert {
            statement.options.when_locked = WhenLocked::Fail;
        }
        statement.lookups = Some(Box::new(Lookups { purpose: Purpose::Upsert, rest }));
        let (end, length) = (statement.first + 1, operations.len() - reader.rest().len());
        self.send_operations(cx, id, statement, end, &operations[..length])
    }

    /// Sends the next step of lookups. Returns the statement if it has nothing to wait for.
    pub(super) fn continue_lookups(
        &mut self,
        cx: &mut Context,
        id: TransactionId,
        mut statement: Box<Statement>,
    ) -> Option<Box<Statement>> {
        let Some(lookups) = statement.lookups.as_mut().filter(|lookups| !lookups.rest.is_empty()) else {
            return Some(statement);
        };
        let (purpose, rest) = (lookups.purpose, std::mem::take(&mut lookups.rest));
        let entries = statement.results.len() / 2;
        let next = match purpose {
            Purpose::Read | Purpose::Lock => row_reads(cx, &rest, &statement.results[..entries]),
            Purpose::Upsert => {
                let result = statement.results[usize::from(statement.first)].as_deref();
                after_read(cx, &rest, result.unwrap_or_default())
            }
        };
        let is_late = cx.now.since(self.coordinated[&id].last_used) > LATEST_STEP;
        let sent = match next {
            Ok((0, _)) => return Some(statement),
            Ok(_) if is_late && purpose != Purpose::Read => {
                let error = Error::new(ErrorCode::ConditionFalse, "the lookup has waited for a lock");
                self.fail_statement(cx, id, statement, Some(0), error);
                Ok(())
            }
            Ok((distance, operations)) if purpose == Purpose::Upsert => {
                statement.first += distance;
                self.send_upsert_step(cx, id, statement, &operations)
            }
            Ok((count, reads)) => {
                statement.first = entries as u16;
                self.send_operations(cx, id, statement, entries as u16 + count, &reads)
            }
            Err(error) => {
                self.fail_statement(cx, id, statement, None, error);
                Ok(())
            }
        };
        sent.expect("they were encoded or checked here");
        None
    }
}
