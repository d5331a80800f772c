//! Uniques: rows come, go and change their value, of which a unique index has each once; there are fewer values than rows, and all are
//! written otherwise each time. Who is refused one is so because of a row that had it. Unique indexes are made and dropped meanwhile: while there is none
//! rows may have the same value, and then the next one cannot be built. In the end every run compares the indexes with the rows.

use twofold_cluster_client::request::{Answer, End, Isolation, Request};
use twofold_proto::{
    catalog::{
        Index, Table,
        schema::{ColumnType, Schema},
    },
    error::ErrorCode,
    failure::Failure,
    message::{CatalogChange, TransactionState},
    operation::{Change, Operation as Wire},
    row::{
        collation::Collation,
        value::{Value, ValueRef},
    },
};

use super::{
    Step, rows,
    users::{Evidence, User, Work},
};
use crate::{
    checkers::{
        self, Verdict,
        entries::{self, Refusal},
    },
    history::{Condition, FinalContent, Operation},
};

const TABLE: &str = "uniques";
const ROWS: u64 = 8;
/// How many values there are for the index.
const LETTERS: u64 = 5;
/// The unique indexes, all of the value: as long as one is there, others can be built.
const UNIQUE: [&str; 2] = ["each once", "each once again"];
/// Why an operation may fail and be refused for good: another row has the value; the row is there; it is not.
const EXPECTED: &[ErrorCode] = &[ErrorCode::DuplicateEntry, ErrorCode::DuplicateKey, ErrorCode::NoSuchRow];

/// What a user waits for.
#[derive(Debug)]
pub enum Waits {
    /// An operation alone.
    Alone,
    /// A statement, whose operations begin there in the record; whether it is the last.
    Statement(usize, bool),
    /// An index to come or go.
    Index,
}

/// The workload.
#[derive(Debug, Default)]
pub struct Uniques {
    refusals: Vec<Refusal>,
}

/// What the index has of a write's value.
fn entry(value: u64) -> u64 {
    value % LETTERS
}

/// The text that a write puts, which no other one does: a letter, and the write's number in accents, which the index does not see.
fn text(value: u64) -> String {
    let letter = if value.is_multiple_of(2) { b'a' } else { b'A' } + entry(value) as u8;
    let digits = std::iter::successors(Some(value), |rest| Some(rest >> 6)).take_while(|rest| *rest > 0);
    let accents = digits.map(|rest| char::from_u32(0x300 + (rest & 63) as u32).expect("an accent"));
    std::iter::once(letter.into()).chain(accents).collect()
}

/// The number of the write that put this text.
fn number(value: &Value) -> u64 {
    let Value::Text(text) = value else { panic!("{value:?} is no text") };
    let accents = text.char_indices().rev().take_while(|(place, _)| *place > 0);
    accents.fold(0, |number, (_, accent)| number << 6 | (u64::from(accent) - 0x300))
}

impl Uniques {
    /// Some writes, which are in the record.
    fn writes(count: u64, schema: &Schema, user: &mut User<'_, Waits>) -> Vec<Wire> {
        let write = |_| {
            let (row, value) = (user.random.below(ROWS), user.fresh() * LETTERS + user.random.below(LETTERS));
            let (key, text) = (rows::key(schema, row), text(value));
            let (text, put) = (ValueRef::from(&*text), |when| Operation::write_if(key, when, Some(value)));
            let (wire, operation) = match user.random.below(8) {
                0..3 => (rows::insert(schema, row, text), put(Condition::Absent)),
                3..5 => (rows::write(schema, row, text), put(Condition::Always)),
                5 => (rows::update(schema, row, Change::Set(text)), put(Condition::Present)),
                _ => (rows::delete(schema, row), Operation::delete(key)),
            };
            user.transaction().operations.push(operation);
            wire
        };
        (0..count).map(write).collect()
    }

    /// Makes or drops a unique index; most often one beside another.
    fn change_indexes(schema: &Schema, user: &mut User<'_, Waits>) -> Step {
        let name = UNIQUE[usize::from(!user.random.one_in(6))];
        let table = TABLE.to_owned();
        let change = match schema.table().index_named(name) {
            Some(_) => CatalogChange::DropIndex { table, index: name.to_owned() },
            None => CatalogChange::CreateIndex { table, index: Index::unique(name, vec![1]) },
        };
        user.ask(Waits::Index, Request::Change(change.into()))
    }

    fn statement(count: u64, end: End, schema: &Schema, user: &mut User<'_, Waits>) -> Step {
        let waits = Waits::Statement(user.transaction().operations.len(), end != End::Stay);
        let (writes, options) = (Uniques::writes(count, schema, user), user.options());
        user.statement(waits, &writes, end, options)
    }

    /// An operation has failed, of those from this one on. Its own transaction may have given the value to another row.
    fn note_refusal(&mut self, first: usize, failure: &Failure, user: &mut User<'_, Waits>) {
        if failure.error.code != ErrorCode::DuplicateEntry {
            return;
        }
        let (until, transaction) = (user.now, user.transaction());
        let refused = &transaction.operations[first + usize::from(failure.operation.unwrap_or_default())];
        let entry = refused.written().map(entry);
        let is_other =
            |other: &Operation| other.key != refused.key && other.written().map(self::entry) == entry;
        if !transaction.operations.iter().any(is_other) {
            let (by, key, since) = (transaction.id, refused.key, transaction.invoked);
            let entry = entry.expect("a delete is refused nothing");
            self.refusals.push(Refusal { by, key, entry, since, until });
        }
    }
}

impl Work for Uniques {
    type Waits = Waits;

    fn tables(&self) -> Vec<Table> {
        let mut table = rows::table(TABLE, ColumnType::Text { max_chars: 700 });
        // A cluster that has yet to be upgraded has only this variant.
        table.columns[1].collation = Collation::ContractingAiCi;
        table.indexes = vec![
            Index::new("by key", vec![]),
            Index::new("by value", vec![1]),
            Index::unique(UNIQUE[0], vec![1]),
        ];
        vec![table]
    }

    fn next(&mut self, user: &mut User<'_, Waits>) -> Step {
        let schema = user.schema(TABLE);
        if user.random.one_in(30) {
            return Uniques::change_indexes(&schema, user);
        }
        user.begin(Isolation::ReadCommitted);
        if user.random.one_in(2) {
            let operations = rows::operations(&Uniques::writes(1, &schema, user));
            let options = user.options();
            return user.ask(Waits::Alone, Request::Independent { operations, options });
        }
        let end = if user.random.one_in(2) { End::Commit } else { End::Stay };
        Uniques::statement(user.random.between(1, 4), end, &schema, user)
    }

    fn answered(&mut self, waits: Waits, answer: &Answer, user: &mut User<'_, Waits>) -> Step {
        let schema = user.schema(TABLE);
        if matches!(waits, Waits::Index) {
            // Another one may have been faster, or there may be no leader.
            assert!(matches!(answer, Answer::Catalog(_) | Answer::Failed(_)), "{answer:?}");
            return Step::Rest;
        }
        let Waits::Statement(first, last) = waits else {
            if let Answer::Operations(results) = answer
                && let Err(failure) = results.get(0)
            {
                self.note_refusal(0, failure, user);
            }
            user.ended_alone(answer, EXPECTED, &schema);
            return Step::Rest;
        };
        user.note(first, answer, &schema);
        let state = match answer {
            Answer::Statement { state, .. } => *state,
            Answer::Failed(failure) => {
                self.note_refusal(first, failure, user);
                if failure.state == TransactionState::Open {
                    user.undo(first, failure, EXPECTED);
                }
                failure.state
            }
            other => panic!("{other:?} answers no statement"),
        };
        if state != TransactionState::Open {
            user.ended(answer, EXPECTED);
            return Step::Rest;
        }
        if last || user.random.one_in(4) {
            return user.roll_back();
        }
        Uniques::statement(user.random.below(3), End::Commit, &schema, user)
    }

    fn content(&self) -> Option<fn(&Value) -> FinalContent> {
        Some(|value| FinalContent::Value(number(value)))
    }

    fn judge(&mut self, evidence: Evidence<'_>) -> Verdict {
        checkers::epochs::check(&evidence.history)?;
        // A row may have come back with a restart that lost what had changed it.
        entries::check(&[evidence.seen, &evidence.history], evidence.restarts, &self.refusals, entry)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_text_tells_its_write_and_the_index_only_its_letter() {
        for value in [0, 1, 4, 5, 63, 64, 4096, 123_456_789] {
            let text = text(value);
            let letter = char::from(b'a' + entry(value) as u8).to_string();
            assert_eq!(
                Collation::ContractingAiCi.sort_key(&text),
                Collation::ContractingAiCi.sort_key(&letter),
                "{value}"
            );
            assert_eq!(number(&Value::from(text)), value);
        }
    }
}
