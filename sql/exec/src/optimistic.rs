//! Runs a short query in an optimistic snapshot, which takes no round trip to open. See `docs/internals/snapshots.md`.
//!
//! Any read in it can fail, so the query sends nothing until it has ended. It starts again in an ordinary snapshot if a read fails,
//! or once it turns out not to be short.

use std::{cell::Cell, io};

use twofold_expr::{error::SqlError, value::Datum};
use twofold_proto::error::{Error, ErrorCode};
use twofold_sql_plan::statement::Footprint;
use twofold_sql_wire::result::{DefinitionCache, ResultColumn};

use super::{Consistency, Halt, Pending, ResultWriter, backend::Backend};

/// The round trips after which an attempt is given up, so that a conflict wastes little work.
const ROUND_TRIPS_MAX: u64 = 48;
/// The bytes of values that are held back beyond the writer's own buffer.
const WITHHELD_BYTES_MAX: usize = 128 << 10;
/// After this many failures, a statement makes an attempt in one of 256 executions.
const FAILURES_MAX: u8 = 8;

/// Keeps a statement whose attempts fail from making many.
#[derive(Debug, Default)]
pub(super) struct Backoff {
    /// Each success takes one off.
    failures: Cell<u8>,
    /// The executions that precede the next attempt.
    pause: Cell<u8>,
}

impl Backoff {
    /// Counts an execution, and returns whether it makes an attempt.
    fn admits(&self) -> bool {
        self.pause.replace(self.pause.get().saturating_sub(1)) == 0
    }

    pub fn record(&self, has_failed: bool) {
        let failures = self.failures.get();
        if has_failed {
            self.pause.set(((1u16 << failures) - 1) as u8);
        }
        self.failures.set(if has_failed {
            FAILURES_MAX.min(failures + 1)
        } else {
            failures.saturating_sub(1)
        });
    }
}

/// One execution that may use an optimistic snapshot.
#[derive(Default)]
pub(super) struct Attempt {
    /// The session's round trips when it opened that snapshot.
    opened_at: Cell<Option<u64>>,
    /// Whether its result is too large to be held back.
    has_overflowed: Cell<bool>,
    is_forgone: Cell<bool>,
}

impl Attempt {
    /// An attempt at a query, if it can start again unnoticed. Nothing may have been written for it yet.
    pub fn new(
        footprint: &Footprint,
        backoff: &Backoff,
        backend: &dyn Backend,
        writer: &mut dyn ResultWriter,
    ) -> Option<Attempt> {
        let is_repeatable = !footprint.is_write && !footprint.has_locking_reads && !backend.runs_programs();
        let is_possible = is_repeatable
            && matches!(backend.consistency(), Consistency::Statement | Consistency::StrictStatement);
        (is_possible && backoff.admits() && writer.rewind()).then(Attempt::default)
    }

    /// Makes the query open an ordinary snapshot, unless it has one already.
    pub fn forgo(&self) {
        self.is_forgone.set(true);
    }

    /// The query opens its snapshot. Returns whether that is optimistic.
    pub fn open(&self, round_trips: u64) -> bool {
        self.opened_at.set(Some(round_trips).filter(|_| !self.is_forgone.get()));
        !self.is_forgone.get()
    }

    /// Fails like a read in the snapshot once the attempt has taken too long.
    pub fn check_length(&self, round_trips: u64) -> Result<(), SqlError> {
        match self.opened_at.get() {
            Some(start) if round_trips - start > ROUND_TRIPS_MAX => {
                Err(Error::new(ErrorCode::SnapshotTooOld, "the query needs an ordinary snapshot").into())
            }
            _ => Ok(()),
        }
    }

    /// Whether the query must start again after this result; `None` if it has not used the snapshot.
    pub fn has_failed<T>(&self, result: &Result<T, Halt>) -> Option<bool> {
        self.opened_at.get()?;
        Some(match result {
            Err(Halt::Failed(error)) => {
                error.failure.as_ref().is_some_and(|failure| failure.error.code == ErrorCode::SnapshotTooOld)
            }
            _ => self.has_overflowed.get(),
        })
    }
}

/// Keeps a writer from sending rows while an attempt can fail.
pub(super) struct Withheld<'w> {
    writer: &'w mut dyn ResultWriter,
    attempt: Option<&'w Attempt>,
    bytes: usize,
}

impl<'w> Withheld<'w> {
    pub fn new(writer: &'w mut dyn ResultWriter, attempt: Option<&'w Attempt>) -> Withheld<'w> {
        Withheld { writer, attempt, bytes: 0 }
    }

    fn open_attempt(&self) -> Option<&'w Attempt> {
        self.attempt.filter(|attempt| attempt.opened_at.get().is_some())
    }

    /// Whether to send after a row of so many bytes that has found the writer full.
    fn must_send(&mut self, bytes: impl FnOnce() -> usize) -> bool {
        if self.open_attempt().is_none() {
            return true;
        }
        self.bytes += bytes();
        self.bytes > WITHHELD_BYTES_MAX
    }
}

impl ResultWriter for Withheld<'_> {
    fn begin(&mut self, columns: &[ResultColumn]) {
        self.writer.begin(columns);
    }

    fn begin_cached(&mut self, columns: &[ResultColumn], cache: &DefinitionCache) {
        self.writer.begin_cached(columns, cache);
    }

    fn row(&mut self, columns: &[ResultColumn], row: &[Datum]) -> bool {
        let is_full = self.writer.row(columns, row);
        is_full && self.must_send(|| row.iter().map(Datum::bytes).sum())
    }

    fn stored_row(&mut self, columns: &[ResultColumn], row: &super::StoredRow<'_>) -> Option<bool> {
        Some(self.writer.stored_row(columns, row)? && self.must_send(|| row.bytes()))
    }

    fn send(&mut self) -> Pending<'_, io::Result<()>> {
        match self.open_attempt() {
            Some(attempt) => {
                attempt.has_overflowed.set(true);
                Box::pin(std::future::ready(Err(io::ErrorKind::Interrupted.into())))
            }
            None => {
                // Rows that were sent cannot be taken back, so a later read gets an ordinary snapshot.
                self.attempt.inspect(|attempt| attempt.forgo());
                self.writer.send()
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The attempts in 2,000 executions, if each attempt has this outcome.
    fn attempts(backoff: &Backoff, fails: bool) -> usize {
        (0..2000).filter(|_| backoff.admits()).inspect(|_| backoff.record(fails)).count()
    }

    #[test]
    fn failures_make_attempts_rare_until_one_succeeds() {
        let backoff = Backoff::default();
        assert_eq!(attempts(&backoff, true), 15);
        assert!(attempts(&backoff, false) > 2000 - 256);
        backoff.record(true);
        assert!(backoff.admits(), "a single failure causes no pause");
    }
}
