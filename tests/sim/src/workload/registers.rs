//! Few rows, read, written, deleted and compared-and-set: alone, in batches of independent operations, and in
//! transactions. The table may be fully replicated: then transactions read copies.

use twofold_cluster_client::request::{Answer, End, Isolation, Request};
use twofold_proto::{
    catalog::{
        Table, TableComment,
        schema::{ColumnType, Schema},
    },
    message::TransactionState,
    operation::{Change, LockMode, Operation as Wire, filter::Comparison},
    row::value::Value,
};

use super::{
    Step, large, rows,
    users::{Evidence, User, Work},
};
use crate::{
    checkers::{self, Verdict},
    history::{Condition, FinalContent, Operation},
};

/// What a user waits for.
#[derive(Debug)]
pub enum Waits {
    /// Each operation is a transaction.
    Independent,
    /// All operations are one.
    Transaction,
    /// All operations are the first statement of an interactive transaction.
    Statement,
}

/// The workload.
#[derive(Debug)]
pub struct Registers {
    rows: u64,
    /// One in so many requests is of independent operations, of which no epoch is told.
    lone: u64,
    /// Whether the table is fully replicated.
    copied: bool,
    /// The comment of the table.
    comment: &'static str,
    /// Set if the values are binary, and some of them large.
    large: Option<large::Values>,
    /// Whether the users of a combined node only read, and so go on while its workers stand still.
    has_local_readers: bool,
}

impl Registers {
    /// On so many rows; `restarts`: the cluster may lose what was committed last; `copied`: the table is fully replicated.
    pub fn new(rows: u64, restarts: bool, copied: bool) -> Registers {
        Registers {
            rows,
            lone: if restarts { 12 } else { 1 },
            copied,
            comment: "",
            large: None,
            has_local_readers: false,
        }
    }

    /// The same with reads from backup replicas.
    pub fn with_backup_reads(self) -> Registers {
        Registers { comment: "twofold=READ_BACKUP", ..self }
    }

    /// The same, in which the users of a combined node only read if that is asked for.
    #[must_use]
    pub fn with_local_readers(self, has_local_readers: bool) -> Registers {
        Registers { has_local_readers, ..self }
    }

    /// The same with large values.
    #[must_use]
    pub fn with_large_values(self) -> Registers {
        Registers { large: Some(large::Values::default()), ..self }
    }

    /// The same with rows of up to 100 KB.
    #[must_use]
    pub fn with_wide_rows(self) -> Registers {
        Registers { large: Some(large::Values::wide()), ..self }
    }

    fn name(&self) -> &'static str {
        if self.large.is_some() { "large registers" } else { "registers" }
    }

    fn encoded(&self, number: u64) -> Value {
        self.large.as_ref().map_or(Value::UInt(number), |values| values.encode(number).into())
    }

    /// One operation, for the wire and for the record. `lone`: it is a transaction of its own.
    fn operation(
        &mut self,
        row: u64,
        lone: bool,
        schema: &Schema,
        user: &mut User<'_, Waits>,
    ) -> (Wire, Operation) {
        let key = rows::key(schema, row);
        let value = user.fresh();
        let random = &mut *user.random;
        let (kind, recent) =
            (random.below(if lone { 10 } else { 6 }), self.large.as_ref().and_then(large::Values::latest));
        if let Some(values) = self.large.as_mut().filter(|_| kind >= 3 && kind != 7) {
            values.choose(value, user.now, random);
        }
        let encoded = self.encoded(value);
        match kind {
            0..3 => {
                let lock = match random.below(3) {
                    _ if lone => LockMode::None,
                    0 => LockMode::None,
                    1 => LockMode::Shared,
                    _ => LockMode::Exclusive,
                };
                let read = Operation::read(key);
                let read = if lock == LockMode::None { read } else { read.locking() };
                let mut wire = rows::read(schema, row, lock);
                // Copies have versions of their own, so whoever asks for one does not get there.
                wire.version = lone || !self.copied;
                (wire, read)
            }
            3..6 => (rows::write(schema, row, encoded), Operation::write(key, value)),
            6 => {
                let recorded = Operation::write_if(key, Condition::Absent, Some(value));
                (rows::insert(schema, row, encoded), recorded)
            }
            7 => (rows::delete(schema, row), Operation::delete(key)),
            _ => {
                // A value that may be there: one of the last that were handed out.
                let expected = recent.unwrap_or(value.saturating_sub(random.below(40)));
                let wire = rows::update_if(
                    schema,
                    row,
                    Comparison::Equal,
                    self.encoded(expected),
                    Change::Set(encoded),
                );
                (wire, Operation::write_if(key, Condition::Is(expected), Some(value)))
            }
        }
    }

    fn independent(&mut self, schema: &Schema, user: &mut User<'_, Waits>) -> Step {
        let count = if user.random.one_in(4) { user.random.between(2, 4) } else { 1 };
        let first = user.random.below(self.rows);
        let mut wires = Vec::new();
        for place in 0..count.min(self.rows) {
            let (wire, operation) = self.operation((first + place) % self.rows, true, schema, user);
            let handle = user.begin(Isolation::ReadCommitted);
            user.record.history.push(handle, operation);
            wires.push(wire);
        }
        if wires.len() == 1 && self.large.is_none() && user.random.one_in(2) {
            return user.operate(Waits::Independent, &wires[0]);
        }
        let (operations, options) = (rows::operations(&wires), user.options());
        user.ask(Waits::Independent, Request::Independent { operations, options })
    }

    fn transaction(&mut self, schema: &Schema, user: &mut User<'_, Waits>) -> Step {
        let serializable = user.random.one_in(2);
        let handle =
            user.begin(if serializable { Isolation::Serializable } else { Isolation::ReadCommitted });
        let mut wires = Vec::new();
        for _ in 0..user.random.between(1, 4) {
            let row = user.random.below(self.rows);
            let (wire, operation) = self.operation(row, false, schema, user);
            user.record.history.push(handle, operation);
            wires.push(wire);
        }
        if self.large.is_some() && user.random.one_in(2) {
            let options = user.options();
            return user.statement(Waits::Statement, &wires, End::Stay, options);
        }
        user.ask_whole(Waits::Transaction, &wires)
    }
}

fn commit(user: &mut User<'_, Waits>) -> Step {
    let options = user.options();
    user.statement(Waits::Transaction, &[], End::Commit, options)
}

impl Work for Registers {
    type Waits = Waits;

    fn tables(&self) -> Vec<Table> {
        let table = rows::table(
            self.name(),
            if self.large.is_some() { ColumnType::Binary { max_bytes: u32::MAX } } else { ColumnType::U64 },
        );
        let table = Table { comment: TableComment::new(self.comment), ..table };
        vec![if self.copied { table.fully_replicated() } else { table }]
    }

    fn next(&mut self, user: &mut User<'_, Waits>) -> Step {
        let schema = user.schema(self.name());
        if self.has_local_readers && user.has_only_local_primaries() {
            let (row, handle) = (user.random.below(self.rows), user.begin(Isolation::ReadCommitted));
            user.record.history.push(handle, Operation::read(rows::key(&schema, row)));
            let mut read = rows::read(&schema, row, LockMode::None);
            read.version = true;
            let (operations, options) = (rows::operations(&[read]), user.options());
            return user.ask(Waits::Independent, Request::Independent { operations, options });
        }
        match user.random.below(3) {
            1.. if user.random.one_in(self.lone) => self.independent(&schema, user),
            _ => self.transaction(&schema, user),
        }
    }

    fn answered(&mut self, waits: Waits, answer: &Answer, user: &mut User<'_, Waits>) -> Step {
        let schema = user.schema(self.name());
        match waits {
            Waits::Independent => _ = user.ended_alone(answer, &[], &schema),
            Waits::Transaction => {
                user.note(0, answer, &schema);
                user.ended(answer, &[]);
            }
            Waits::Statement => {
                user.note(0, answer, &schema);
                match answer {
                    Answer::Failed(failure) if failure.state != TransactionState::Open => {}
                    // The commit shows whether the statement has left anything behind.
                    Answer::Failed(failure) => {
                        user.undo(0, failure, &[]);
                        user.record.mark("a statement with large values was undone");
                        return commit(user);
                    }
                    _ if user.random.one_in(5) => return user.roll_back(),
                    _ => return commit(user),
                }
                user.ended(answer, &[]);
            }
        }
        Step::Rest
    }

    fn content(&self) -> Option<fn(&Value) -> FinalContent> {
        Some(|value| FinalContent::Value(rows::number(value)))
    }

    fn judge(&mut self, evidence: Evidence<'_>) -> Verdict {
        checkers::registers::check(&evidence.history)?;
        checkers::epochs::check(&evidence.history)
    }
}
