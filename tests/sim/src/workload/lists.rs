//! Lists that are appended to and read, several in one transaction: in one request or statement by statement, with
//! statements that fail or are taken back. The whole of a transaction takes effect, or nothing.

use std::collections::BTreeSet;

use twofold_cluster_client::request::{self, Answer, Begin, End, Isolation, Request};
use twofold_proto::{
    catalog::{
        Table,
        schema::{ColumnType, Schema},
    },
    error::{ErrorClass, ErrorCode},
    failure::Failure,
    ids::TransactionId,
    message::TransactionState,
    operation::{LockMode, Operation as Wire},
    row::value::{Value, ValueRef},
    time::Time,
};

use super::{
    Step, rows,
    users::{Evidence, User, Work},
};
use crate::{
    checkers::{self, Verdict, serializability},
    history::{FinalContent, Operation, Outcome, SystemRestart},
};

/// An interactive transaction of a user.
#[derive(Debug)]
pub struct Interactive {
    handle: u64,
    /// The next statement's number.
    number: u32,
    /// How many statements are to come.
    left: u32,
    /// With the first statement.
    begin: Option<Begin>,
    /// Where the operations of each statement begin in the record.
    starts: Vec<(u32, usize)>,
    /// How the statement under way is expected to end.
    doomed: bool,
    ends: bool,
}

/// What a user waits for.
#[derive(Debug)]
pub enum Waits {
    /// A transaction in one request.
    Whole,
    /// A statement.
    Statement(Interactive),
}

/// The workload.
#[derive(Debug)]
pub struct Lists {
    name: &'static str,
    lists: u64,
    isolation: Isolation,
    /// Lists that are there for sure.
    present: BTreeSet<u64>,
    /// The permanent errors that any statement may have.
    expected: &'static [ErrorCode],
}

impl Lists {
    /// On so many lists.
    pub fn new(lists: u64, isolation: Isolation) -> Lists {
        let name = match isolation {
            Isolation::Serializable => "lists",
            Isolation::ReadCommitted => "lists_read_committed",
        };
        Lists { name, lists, isolation, present: BTreeSet::new(), expected: &[] }
    }

    /// Accepts `TooLarge` if `transaction_memory` is small, which several versions of a long list can exceed.
    #[must_use]
    pub fn with_small_memory(self, is_small: bool) -> Lists {
        Lists { expected: if is_small { &[ErrorCode::TooLarge] } else { &[] }, ..self }
    }

    /// A few reads and appends. Only lists that are there are read: to read what is not fails a statement.
    fn operations(&self, schema: &Schema, user: &mut User<'_, Waits>) -> (Vec<Wire>, Vec<Operation>) {
        let (mut wires, mut recorded) = (Vec::new(), Vec::new());
        for _ in 0..user.random.between(1, 4) {
            let row = user.random.below(self.lists);
            let key = rows::key(schema, row);
            if user.random.one_in(2) && self.present.contains(&row) {
                let lock = match user.random.below(3) {
                    0 => LockMode::Shared,
                    1 => LockMode::Exclusive,
                    _ => LockMode::None,
                };
                let read = Operation::read_list(key);
                let locks = lock != LockMode::None || self.isolation == Isolation::Serializable;
                recorded.push(if locks { read.locking() } else { read });
                wires.push(rows::read(schema, row, lock));
            } else {
                let value = user.fresh();
                recorded.push(Operation::append(key, value));
                wires.push(rows::append(schema, row, &value.to_be_bytes()));
            }
        }
        (wires, recorded)
    }

    fn whole(&mut self, schema: &Schema, user: &mut User<'_, Waits>) -> Step {
        user.begin(self.isolation);
        let (wires, recorded) = self.operations(schema, user);
        user.transaction().operations = recorded;
        user.ask_whole(Waits::Whole, &wires)
    }

    fn interactive(&mut self, schema: &Schema, user: &mut User<'_, Waits>) -> Step {
        user.begin(self.isolation);
        let interactive = Interactive {
            handle: user.fresh(),
            number: 1,
            left: user.random.between(1, 4) as u32,
            begin: Some(Begin { isolation: self.isolation, timestamp: user.take_age() }),
            starts: Vec::new(),
            doomed: false,
            ends: false,
        };
        self.statement(interactive, schema, user)
    }

    /// The next statement of the user's transaction.
    fn statement(
        &mut self,
        mut interactive: Interactive,
        schema: &Schema,
        user: &mut User<'_, Waits>,
    ) -> Step {
        // A savepoint: takes back some of the last statements, and goes on from there.
        let undo = interactive.number > 1 && user.random.one_in(5);
        if undo {
            let back = user.random.below(interactive.starts.len() as u64) as usize;
            let (number, start) = interactive.starts[back];
            user.transaction().operations.truncate(start);
            interactive.starts.truncate(back);
            interactive.number = number;
        }
        let start = user.transaction().operations.len();
        let (mut wires, recorded) = self.operations(schema, user);
        let ends = interactive.left == 0;
        let rolls_back = ends && user.random.one_in(12);
        // An insert of a row that is there fails the statement, and only it.
        let doomed = !ends && !self.present.is_empty() && user.random.one_in(6);
        if doomed {
            let row = *self.present.iter().next().expect("some list is there");
            let place = user.random.below(wires.len() as u64 + 1) as usize;
            wires.insert(place, rows::insert(schema, row, ValueRef::Binary(Vec::new().into())));
        } else if !rolls_back {
            user.transaction().operations.extend(recorded);
        }
        interactive.starts.push((interactive.number, start));
        let statement = request::Statement {
            handle: interactive.handle,
            begin: interactive.begin.take(),
            number: interactive.number,
            undo,
            operations: rows::operations(&wires),
            end: match (ends, rolls_back) {
                (false, _) => End::Stay,
                (true, false) => End::Commit,
                (true, true) => End::Rollback,
            },
            options: user.options(),
        };
        interactive.number += 1;
        interactive.left = interactive.left.saturating_sub(1);
        (interactive.doomed, interactive.ends) = (doomed, ends);
        user.ask(Waits::Statement(interactive), Request::Statement(statement))
    }

    /// A transaction has ended.
    fn ended(&mut self, answer: &Answer, user: &mut User<'_, Waits>) {
        let appended = user.transaction().operations.iter().filter(|operation| operation.changes());
        let appended: Vec<u64> = appended.map(|operation| operation.key.row).collect();
        let outcome = match answer {
            Answer::Failed(failure) => user.fail(failure, self.expected),
            _ => user.ended(answer, self.expected),
        };
        if let Outcome::Committed { .. } = outcome {
            self.present.extend(appended);
        }
    }

    /// The statement is undone; the transaction goes on.
    fn undone(
        &mut self,
        mut interactive: Interactive,
        failure: &Failure,
        user: &mut User<'_, Waits>,
    ) -> Step {
        let (number, start) = interactive.starts.pop().expect("it has a statement");
        let doom = [&[ErrorCode::DuplicateKey], self.expected].concat();
        user.undo(start, failure, if interactive.doomed { &doom } else { self.expected });
        interactive.number = number + 1;
        interactive.starts.push((number, start));
        interactive.left = interactive.left.max(u32::from(interactive.ends && user.random.one_in(2)));
        self.statement(interactive, &user.schema(self.name), user)
    }
}

impl Work for Lists {
    type Waits = Waits;

    fn tables(&self) -> Vec<Table> {
        vec![rows::table(self.name, ColumnType::Binary { max_bytes: 1 << 20 })]
    }

    fn next(&mut self, user: &mut User<'_, Waits>) -> Step {
        let schema = user.schema(self.name);
        match user.random.below(2) {
            0 => self.whole(&schema, user),
            _ => self.interactive(&schema, user),
        }
    }

    fn answered(&mut self, waits: Waits, answer: &Answer, user: &mut User<'_, Waits>) -> Step {
        let schema = user.schema(self.name);
        let interactive = match waits {
            Waits::Whole => {
                user.note(0, answer, &schema);
                self.ended(answer, user);
                return Step::Rest;
            }
            Waits::Statement(interactive) => interactive,
        };
        let start = interactive.starts.last().expect("it has a statement").1;
        user.note(start, answer, &schema);
        match answer {
            Answer::Failed(failure) if failure.state == TransactionState::Open => {
                return self.undone(interactive, failure, user);
            }
            // Half of them are tried again as what they were, the others are new.
            Answer::Failed(failure)
                if failure.error.code.class() == ErrorClass::Temporary && user.random.one_in(2) =>
            {
                user.retry(failure);
            }
            Answer::Statement { .. } if interactive.doomed => {
                panic!("an insert of a row that is there succeeded: {answer:?}")
            }
            Answer::Statement { state: TransactionState::Open, .. } => {
                // The user thinks now and then, and may be too slow.
                return match user.random.one_in(30) {
                    true => user.rest(Waits::Statement(interactive)),
                    false => self.statement(interactive, &schema, user),
                };
            }
            _ => {}
        }
        self.ended(answer, user);
        Step::Rest
    }

    fn rested(&mut self, waits: Waits, user: &mut User<'_, Waits>) -> Step {
        let Waits::Statement(mut interactive) = waits else { panic!("nobody rests in {waits:?}") };
        if user.ending {
            interactive.left = 0;
        }
        self.statement(interactive, &user.schema(self.name), user)
    }

    fn restarted(&mut self, _: SystemRestart) {
        self.present.clear();
    }

    fn content(&self) -> Option<fn(&Value) -> FinalContent> {
        Some(|value| FinalContent::List(rows::list(value)))
    }

    fn judge(&mut self, evidence: Evidence<'_>) -> Verdict {
        let Evidence { mut history, finals, now, .. } = evidence;
        // What is there in the end is one more read of everything.
        if !finals.is_empty() {
            let last = history.begin(TransactionId::default(), self.isolation, now);
            for (key, row) in &finals {
                let FinalContent::List(content) = &row.content else { panic!("{row:?} is no list") };
                let mut read = Operation::read_list(*key).locking();
                read.saw_list(content.clone(), row.version);
                history.push(last, read);
            }
            history.answer(last, Time(now.0 + 1), Outcome::Committed { epoch: None });
        }
        let options = serializability::Options { isolation: self.isolation, strict: true };
        serializability::check(&history, options)?;
        checkers::epochs::check(&history)
    }
}
