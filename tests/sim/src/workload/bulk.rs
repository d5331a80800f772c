//! Transactions that take many slices. Each inserts fresh rows, so whatever a replica, a copy or a checkpoint misses stays
//! visible until the end. One of the rows is then deleted at once, while replicas may still be applying the insert.

use std::{collections::BTreeMap, ops::Range};

use twofold_cluster_client::request::{Answer, End, Isolation, Options};
use twofold_proto::{
    catalog::{Table, schema::ColumnType},
    error::ErrorCode,
    ids::TransactionId,
    message::TransactionState,
    row::value::ValueRef,
};

use super::{
    Step, rows,
    users::{Evidence, User, Work, failed_with},
};
use crate::{
    checkers::{Verdict, Violation},
    history::{Outcome, Transaction},
};

const TABLE: &str = "bulk";
/// The rows of a large transaction, and of each of its statements.
pub const LARGE_ROWS: u64 = 900;
const STATEMENT_ROWS: u64 = 150;
/// Large transactions in a run. The invariants of a worker with many locks take long to check.
const LARGE_MAX: u64 = 3;
/// The most rows of any other transaction.
const BATCH_ROWS: u64 = 40;
/// Long enough to fill the redo, so that there are checkpoints.
const VALUE: &[u8] = &[7; 200];
const EXPECTED: &[ErrorCode] = &[ErrorCode::TooLarge];

/// The rows of one transaction.
#[derive(Debug)]
struct Batch {
    id: TransactionId,
    /// The rows that it inserts if it commits.
    rows: Range<u64>,
    /// The transaction that deletes the last of them.
    deleter: Option<TransactionId>,
}

/// What a user waits for, with the index of its batch.
#[derive(Debug)]
pub enum Waits {
    /// A statement that inserts the rows before this one.
    Insert(usize, u64),
    /// The undo of statements.
    Undo(usize),
    /// The commit.
    Commit(usize),
    /// The deletion of a row.
    Delete,
}

/// The workload.
#[derive(Debug)]
pub struct Bulk {
    one_in: u64,
    batches: Vec<Batch>,
    next_row: u64,
    large: u64,
}

impl Bulk {
    /// Users begin a transaction at one in so many opportunities.
    pub fn new(one_in: u64) -> Bulk {
        Bulk { one_in, batches: Vec::new(), next_row: 0, large: 0 }
    }

    /// Inserts the rows of a batch from this one on.
    fn insert(&mut self, batch: usize, from: u64, user: &mut User<'_, Waits>) -> Step {
        let (schema, rows) = (user.schema(TABLE), &mut self.batches[batch].rows);
        let to = rows.end.min(from + STATEMENT_ROWS);
        let inserts: Vec<_> =
            (from..to).map(|row| rows::insert(&schema, row, ValueRef::Binary(VALUE.into()))).collect();
        if rows.end - rows.start <= BATCH_ROWS {
            return user.ask_whole(Waits::Commit(batch), &inserts);
        }
        if !inserts.is_empty() {
            return user.statement(Waits::Insert(batch, to), &inserts, End::Stay, Options::default());
        }
        match user.random.below(6) {
            0 => user.roll_back(),
            1 | 2 => {
                rows.end = rows.start + STATEMENT_ROWS;
                user.undo_from(Waits::Undo(batch), 2)
            }
            _ => Bulk::commit(batch, user),
        }
    }

    fn commit(batch: usize, user: &mut User<'_, Waits>) -> Step {
        let options = user.options();
        user.statement(Waits::Commit(batch), &[], End::Commit, options)
    }
}

impl Work for Bulk {
    type Waits = Waits;

    fn tables(&self) -> Vec<Table> {
        vec![rows::table(TABLE, ColumnType::Binary { max_bytes: 1 << 20 })]
    }

    fn next(&mut self, user: &mut User<'_, Waits>) -> Step {
        if !user.random.one_in(self.one_in) {
            return Step::Rest;
        }
        let is_large = self.large < LARGE_MAX && self.batches.len() % 4 == 1;
        self.large += u64::from(is_large);
        let from = self.next_row;
        self.next_row += if is_large { LARGE_ROWS } else { user.random.between(2, BATCH_ROWS) };
        user.begin(Isolation::ReadCommitted);
        self.batches.push(Batch { id: user.transaction().id, rows: from..self.next_row, deleter: None });
        self.insert(self.batches.len() - 1, from, user)
    }

    fn answered(&mut self, waits: Waits, answer: &Answer, user: &mut User<'_, Waits>) -> Step {
        if failed_with(answer, ErrorCode::TooLarge) {
            user.record.mark("a transaction exceeded transaction_memory");
        }
        match (waits, answer) {
            (_, Answer::Failed(failure)) if failure.state == TransactionState::Open => {
                user.undo(0, failure, EXPECTED);
                return user.roll_back();
            }
            (Waits::Insert(batch, next), Answer::Statement { .. }) => return self.insert(batch, next, user),
            (Waits::Undo(batch), Answer::Statement { .. }) => {
                user.record.mark("statements of a large transaction were undone");
                return Bulk::commit(batch, user);
            }
            (Waits::Commit(batch), _) => {
                if let Outcome::Committed { .. } = user.ended(answer, EXPECTED) {
                    let Batch { rows, deleter, .. } = &mut self.batches[batch];
                    if rows.end - rows.start == LARGE_ROWS {
                        user.record.mark("a large transaction was committed");
                    }
                    user.begin(Isolation::ReadCommitted);
                    *deleter = Some(user.transaction().id);
                    return user.ask_whole(Waits::Delete, &[rows::delete(&user.schema(TABLE), rows.end - 1)]);
                }
            }
            _ => _ = user.ended(answer, EXPECTED),
        }
        Step::Rest
    }

    fn judge(&mut self, evidence: Evidence<'_>) -> Verdict {
        let by_id: BTreeMap<_, &Transaction> =
            evidence.seen.transactions().iter().map(|seen| (seen.id, seen)).collect();
        // `None` if that is unknown.
        let has_effect = |id: &TransactionId| match by_id[id].outcome() {
            Outcome::Committed { epoch } => {
                epoch.map(|epoch| !evidence.restarts.iter().any(|restart| restart.lost(epoch)))
            }
            Outcome::Aborted => Some(false),
            Outcome::Unknown => None,
        };
        let (found, mut explained) = (&evidence.rows[TABLE], 0);
        for batch in &self.batches {
            let (Range { start, end }, is_there) =
                (batch.rows.clone(), found.contains_key(&batch.rows.start));
            let (count, has_last) =
                (found.range(start..end - 1).count() as u64, found.contains_key(&(end - 1)));
            let is_deleted = batch.deleter.as_ref().map_or(Some(false), has_effect);
            let is_right = match is_there {
                true => count == end - 1 - start && is_deleted != Some(has_last),
                false => count == 0 && !has_last,
            };
            if !is_right || has_effect(&batch.id) == Some(!is_there) {
                let transaction = by_id[&batch.id];
                let explanation = format!(
                    "{count} rows of {batch:?} exist, and the last: {has_last}, after {transaction:?}"
                );
                return Err(Violation { anomaly: "partial transaction", explanation });
            }
            explained += count + u64::from(has_last);
        }
        match found.len() as u64 - explained {
            0 => Ok(()),
            extra => Err(Violation {
                anomaly: "partial transaction",
                explanation: format!("{extra} undone rows exist"),
            }),
        }
    }
}
