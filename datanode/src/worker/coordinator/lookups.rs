//! Reads rows by their entries in a unique index, for one request of the client. See `docs/internals/indexes.md`.

use twofold_proto::{
    error::{Error, ErrorCode},
    ids::TransactionId,
    key::distribution_hash,
    operation::{OperationRef, ResultRef},
    unique::{self, named_row},
    wire::{Malformed, Reader},
};

use super::{CoordinatorState, Statement};
use crate::worker::context::Context;

/// A statement of [lookups](unique::lookups_in) at its TC.
#[derive(Debug)]
pub(super) struct Lookups {
    /// The read of a row, without its key. `None` once the entries have been read.
    row: Option<Vec<u8>>,
}

impl Lookups {
    pub fn bytes(&self) -> usize {
        self.row.as_ref().map_or(0, Vec::len)
    }
}

/// The client reads the entries and rows itself after any failure. It must not take this one for a call to assemble large values.
pub(super) fn declined(error: &Error) -> Error {
    Error::new(ErrorCode::ConditionFalse, format!("the lookup was declined: {error}"))
}

/// The reads of the rows that these results name, and their number.
fn row_reads(cx: &mut Context, row: &[u8], entries: &[Option<Vec<u8>>]) -> Result<(u16, Vec<u8>), Error> {
    let read = OperationRef::parse(&mut Reader::new(row, "lookup"))?;
    let schema = cx.schema(read.table, read.schema_version)?;
    let (mut count, mut reads) = (0, Vec::new());
    for entry in entries.iter().flatten() {
        if let Some(key) = named_row(&ResultRef::parse(&mut Reader::new(entry, "entry"))?)? {
            OperationRef { hash: distribution_hash(&schema, &key)?, key: &key, ..read }.encode(&mut reads);
            count += 1;
        }
    }
    Ok((count, reads))
}

impl CoordinatorState {
    /// Sends the reads of the entries.
    pub(super) fn begin_lookups(
        &mut self,
        cx: &mut Context,
        id: TransactionId,
        mut statement: Statement,
        lookups: &unique::Lookups<'_>,
    ) -> Result<(), Malformed> {
        statement.lookups = Some(Box::new(Lookups { row: Some(lookups.row.to_vec()) }));
        self.send_operations(cx, id, statement, lookups.count, lookups.entries)
    }

    /// Sends the reads of the rows, if the entries have just been read. Returns the statement if it has nothing to wait for.
    pub(super) fn read_named_rows(
        &mut self,
        cx: &mut Context,
        id: TransactionId,
        mut statement: Statement,
    ) -> Option<Statement> {
        let Some(row) = statement.lookups.as_mut().and_then(|lookups| lookups.row.take()) else {
            return Some(statement);
        };
        let entries = statement.results.len() / 2;
        match row_reads(cx, &row, &statement.results[..entries]) {
            Ok((0, _)) => return Some(statement),
            Ok((count, reads)) => {
                statement.first = entries as u16;
                self.send_operations(cx, id, statement, entries as u16 + count, &reads)
                    .expect("they were encoded here");
            }
            Err(error) => self.fail_statement(cx, id, statement, None, error),
        }
        None
    }
}
