//! The reply to an INSERT or REPLACE: affected rows, insert id and info string, by MySQL's rules.

use twofold_expr::error::{SqlError, codes};
use twofold_sql_bind::tree::{Conflict, Insert, NewRows};
use twofold_sql_syntax::counter::Counter;
use twofold_sql_wire::result::Done;

/// What an INSERT or REPLACE did with one row.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Effect {
    /// The row was inserted, after REPLACE deleted this many rows.
    Inserted(u64),
    /// IGNORE skipped the row.
    Ignored,
    /// ON DUPLICATE KEY UPDATE changed an existing row.
    Updated,
    /// ON DUPLICATE KEY UPDATE left an existing row as it was.
    Unchanged,
}

/// The value of a row's AUTO_INCREMENT column.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum RowId {
    /// The table has no such column.
    #[default]
    Absent,
    /// The statement specified it, or an existing row has it.
    Explicit(i128),
    /// It came from the counter.
    Generated(u64),
}

impl RowId {
    /// The id, unless it is negative.
    pub fn unsigned(self) -> Option<u64> {
        match self {
            RowId::Absent => None,
            RowId::Explicit(id) => u64::try_from(id).ok(),
            RowId::Generated(id) => Some(id),
        }
    }

    /// Whether the id came from the counter.
    pub fn is_generated(self) -> bool {
        matches!(self, RowId::Generated(_))
    }
}

/// The effects of a statement's rows so far.
#[derive(Clone, Debug, Default)]
pub struct Tally {
    inserted: u64,
    deleted: u64,
    ignored: u64,
    updated: u64,
    unchanged: u64,
    /// The ignored rows that a CHECK constraint or a check option has rejected. MySQL does not count them as records.
    pub rejected: u64,
    last: RowId,
    /// The first generated id that was inserted: the new value of `LAST_INSERT_ID()`.
    pub first_generated: Option<u64>,
    /// The largest explicit id that was inserted and that the counter has yet to pass.
    pub largest_explicit: Option<u64>,
}

impl Tally {
    /// Counts a row. Rows must be counted in the statement's order.
    pub fn count(&mut self, id: RowId, effect: Effect) {
        self.last = id;
        match effect {
            Effect::Inserted(deleted) => {
                self.inserted += 1;
                self.deleted += deleted;
                match id {
                    RowId::Generated(id) => self.first_generated = self.first_generated.or(Some(id)),
                    _ => self.largest_explicit = self.largest_explicit.max(id.unsigned()),
                }
            }
            Effect::Ignored => self.ignored += 1,
            Effect::Updated => self.updated += 1,
            Effect::Unchanged => self.unchanged += 1,
        }
    }

    /// Counts a row that IGNORE has skipped because of this error.
    pub fn skip(&mut self, id: RowId, error: &SqlError) {
        self.count(id, Effect::Ignored);
        self.rejected += u64::from(matches!(error.code, codes::CHECK_VIOLATED | codes::CHECK_OPTION_FAILED));
    }

    /// Notes a row that may be a duplicate. As in InnoDB, `INSERT … SELECT` moves the counter past its id regardless.
    pub fn note_attempt(&mut self, insert: &Insert, id: RowId) {
        if matches!(insert.source, NewRows::Select(_)) && !id.is_generated() {
            self.largest_explicit = self.largest_explicit.max(id.unsigned());
        }
    }

    /// The numbers of rows that were inserted, updated and deleted, unless they are zero.
    pub fn written(&self) -> impl Iterator<Item = (Counter, u64)> {
        let all = [
            (Counter::RowsInserted, self.inserted),
            (Counter::RowsUpdated, self.updated),
            (Counter::RowsDeleted, self.deleted),
        ];
        all.into_iter().filter(|(_, rows)| *rows > 0)
    }

    /// The reply. `found_rows` is CLIENT_FOUND_ROWS; `assigned_id` is the argument of the statement's last call of
    /// `LAST_INSERT_ID(expr)`.
    pub fn outcome(
        &self,
        insert: &Insert,
        found_rows: bool,
        assigned_id: Option<u64>,
        warnings: usize,
    ) -> Done {
        let selects = matches!(insert.source, NewRows::Select(_));
        let matched = self.updated + if found_rows { self.unchanged } else { 0 };
        let written = self.inserted + self.updated;
        let last = match self.last {
            _ if written == 0 || (selects && matches!(insert.conflict, Conflict::Update(_))) => 0,
            // A negative id is sent in two's complement.
            RowId::Explicit(id) => id as u64,
            other => other.unsigned().unwrap_or(0),
        };
        let mut done = Done {
            affected: written + self.deleted + matched,
            insert_id: self.first_generated.or(assigned_id).unwrap_or(last),
            ..Done::default()
        };
        let records = written + self.ignored + self.unchanged;
        if records > 1 || selects {
            let records = records - self.rejected;
            let duplicates =
                self.ignored - self.rejected + self.deleted + if selects { self.updated } else { matched };
            done.info = format!("Records: {records}  Duplicates: {duplicates}  Warnings: {warnings}");
        }
        done
    }
}
