//! Steps through a routine, and hands out the operations of its row statements one at a time.
//!
//! Throughout this file, `None` ends the run before the current instruction. An instruction therefore changes variables only
//! after everything that can fail.

use std::{sync::Arc, time::Duration};

use twofold_proto::{
    catalog::{Column, schema::ColumnType},
    error::{Error, ErrorCode},
    message::Optimistic,
    operation::{
        Change, Columns, LockMode, Operation, OperationKind,
        metadata_lock::{Binding, Intent, MetadataRequest},
        result::{ResultCode, ResultRef},
        routine::Writes,
    },
    placement::KeyHash,
    row::{encode_row, key::encode_key, value::Value},
    wire::{Malformed, Reader},
};

use super::{
    Assignments, Call, Ending, Frame, Instruction, Outcome, RowStatement, Settings, VALUE_BYTES_MAX,
    prepared::{PreparedRoutine, Table},
};
use crate::{
    expression::{Context, store::stored_value, tree::Expr},
    program::{check::require, cost::Linear},
    temporal,
    types::SqlType,
    value::Datum,
};

/// The [cost](crate::program::cost) of a run. A worker cannot interrupt the instructions between two row statements. Since the
/// cost counts the bytes of all values, it also bounds the memory of the variables.
const COST_MAX: u64 = 1 << 20;
/// The row statements of a run.
const STATEMENTS_MAX: u32 = 256;
/// Nested calls.
const FRAMES_MAX: usize = 16;
/// The time after which a run begins no row statement. The client's deadline allows for only one long wait for a lock.
const TIME_MAX: Duration = Duration::from_millis(200);
/// The encoded size of one write.
const WRITE_BYTES_MAX: usize = 256 << 10;

/// An operation that the TC must run in the transaction.
#[derive(Debug)]
pub struct Step<'r> {
    /// The operation.
    pub operation: &'r Operation,
    /// Its binding.
    pub binding: Binding,
    /// The snapshot in which it reads.
    pub snapshot: Option<Optimistic>,
    /// The row statements that precede its own. The read and the write of an update share a statement number.
    pub completed: u32,
    /// Whether it must fail instead of waiting for a lock.
    pub is_trial: bool,
}

/// A routine in progress.
#[derive(Debug)]
pub struct Run {
    routine: Arc<PreparedRoutine>,
    settings: Settings,
    binding: Binding,
    is_serializable: bool,
    outcome: Outcome,
    writes: Writes,
    /// The operation whose result is due, and whether it is a trial.
    sent: Option<(Operation, bool)>,
    /// The hash of the first operation. Tables are held there, which adds at most one participant to the commit.
    first_hash: Option<KeyHash>,
    /// The time of the current statement, in microseconds since 1970.
    now: i64,
    cost: u64,
    /// The length of the longest string that a variable or a column has held.
    longest: usize,
    lacks_snapshot: bool,
}

fn length(value: &Datum) -> usize {
    value.as_bytes().map_or(0, <[u8]>::len)
}

/// A result without a warning is the same in every SQL mode.
fn unless_warned<T, E>(result: Result<T, E>, context: &Context<'_>) -> Option<T> {
    result.ok().filter(|_| context.warnings.borrow().count == 0)
}

fn stored(
    value: &Expr,
    row: &[Datum],
    column: &Column,
    sql_type: SqlType,
    context: &Context<'_>,
) -> Option<Value> {
    let value =
        value.evaluate(row, context).and_then(|value| stored_value(&value, column, sql_type, 1, context));
    unless_warned(value, context)
}

/// The values that assignments give these variables.
fn converted(
    assignments: &Assignments,
    row: &[Datum],
    variables: &[(Column, SqlType)],
    context: &Context<'_>,
) -> Option<Vec<(usize, Datum)>> {
    let convert = |(slot, value): &(usize, Expr)| {
        let (column, sql_type) = &variables[*slot];
        let value = stored(value, row, column, *sql_type, context)?;
        Some((*slot, Datum::from_column(value, column.column_type, *sql_type)))
    };
    assignments.iter().map(convert).collect()
}

/// The key of a statement, if each of its values is of its column's own kind.
fn key_of(statement: &RowStatement, table: &Table, row: &[Datum], context: &Context<'_>) -> Option<Vec<u8>> {
    let value = |(value, &column): (&Expr, &u16)| {
        let (sql_type, column_type) = (
            table.columns[usize::from(column)].sql_type,
            table.schema.columns[usize::from(column)].column_type,
        );
        let is_integer = sql_type.is_integer() && column_type != ColumnType::Bool;
        Some(match (unless_warned(value.evaluate(row, context), context)?, sql_type) {
            (Datum::Int(number), _) if is_integer => Value::Int(number),
            (Datum::UInt(number), _) if is_integer => {
                i64::try_from(number).map_or(Value::UInt(number), Value::Int)
            }
            (Datum::Text(text), _) if sql_type.is_text() => text.into(),
            (Datum::Binary(bytes), _) if sql_type.is_binary() => bytes.into(),
            (Datum::Date(days), SqlType::Date) => Value::Int(days.into()),
            (Datum::DateTime(at), SqlType::DateTime(_)) => Value::Int(at),
            _ => return None,
        })
    };
    let values: Vec<Value> =
        statement.key.iter().zip(&table.schema.primary_key).map(value).collect::<Option<_>>()?;
    let mut key = Vec::new();
    encode_key(&table.schema, &values, &mut key).ok().map(|()| key)
}

impl Run {
    /// Starts a call in a transaction. The operations get copies of `binding`.
    ///
    /// # Errors
    /// If the call does not fit the routine.
    pub fn new(
        routine: Arc<PreparedRoutine>,
        call: Call,
        binding: Binding,
        is_serializable: bool,
    ) -> Result<Run, Malformed> {
        let Call { frame, settings, held, .. } = call;
        let procedure =
            routine.procedures.get(frame.procedure).ok_or(Malformed("routine call: procedure"))?;
        let fits =
            |(value, (_, sql_type)): (&Datum, &(Column, SqlType))| !value.is_string() || sql_type.is_string();
        let is_valid = frame.values.len() == procedure.variables.len()
            && frame.values.iter().zip(&procedure.variables).all(fits)
            && frame.values.iter().map(length).sum::<usize>() <= VALUE_BYTES_MAX
            && [settings.now, settings.zone_offset]
                .iter()
                .all(|time| time.unsigned_abs() < temporal::END as u64 / 4);
        require(is_valid, "routine call: invalid values")?;
        Ok(Run {
            longest: frame.values.iter().map(length).max().unwrap_or(0),
            outcome: Outcome { frames: vec![frame], held, ..Outcome::default() },
            routine,
            settings,
            binding,
            is_serializable,
            writes: Writes::default(),
            sent: None,
            first_hash: None,
            now: settings.now,
            cost: 0,
            lacks_snapshot: false,
        })
    }

    /// The cost so far, which is about the bytes that its expressions have processed.
    pub fn cost(&self) -> u64 {
        self.cost
    }

    /// Whether it has ended at a read for which the transaction's snapshot must be opened.
    pub fn lacks_snapshot(&self) -> bool {
        self.lacks_snapshot
    }

    /// About the memory that it holds.
    pub fn bytes(&self) -> usize {
        let values = self.outcome.frames.iter().flat_map(|frame| &frame.values);
        self.writes.bytes() + values.map(|value| size_of::<Datum>() + length(value)).sum::<usize>()
    }

    /// The number of row statements that it has completed.
    pub fn completed(&self) -> u32 {
        self.outcome.tally.row_statements()
    }

    /// Takes the result of the last step, if there was one, and runs up to the next. Returns `None` when the run has ended.
    /// `elapsed` is the time since its start.
    pub fn advance(&mut self, result: &[u8], elapsed: Duration) -> Option<Step<'_>> {
        let (routine, context) = (self.routine.clone(), Context::default());
        context.strict.set(true);
        let mut next = match self.sent.take() {
            Some((sent, _)) => self.receive(&routine, &sent, result, &context)?,
            None => None,
        };
        if next.is_none() && !self.settings.is_time_fixed {
            self.now = self.settings.now + elapsed.as_micros() as i64;
        }
        let operation = loop {
            match next {
                Some(operation) if operation.body_bytes() > WRITE_BYTES_MAX => return None,
                Some(operation) => break operation,
                None => next = self.run_instruction(&routine, elapsed, &context)?,
            }
        };
        // These choices are those of the API node's executor.
        let schema = &routine.tables[&operation.table].schema;
        // Only the API node can show a wait for a table, and limit it by `lock_wait_timeout`.
        let is_trial = operation.kind == OperationKind::Insert && schema.has_unique()
            || MetadataRequest::is_hold(&operation);
        self.first_hash.get_or_insert(operation.hash);
        let intent = match operation.kind {
            OperationKind::Read if self.row_statement(&routine)?.kind.writes() => Intent::Row,
            OperationKind::Read => Intent::Any,
            _ if is_trial || schema.constraints().to_parents.is_empty() => Intent::Any,
            _ => Intent::Child,
        };
        let binding =
            Binding { holds_table: self.outcome.held.contains(&operation.table), intent, ..self.binding };
        let completed = self.completed();
        let is_plain_read = operation.kind == OperationKind::Read && operation.lock == LockMode::None;
        let snapshot = self.settings.snapshot.filter(|_| is_plain_read);
        let operation = &self.sent.insert((operation, is_trial)).0;
        Some(Step { operation, binding, snapshot, completed, is_trial })
    }

    /// Ends the run after its last step has failed and has been undone.
    pub fn fail(&mut self, error: &Error) {
        let Some((operation, is_trial)) = self.sent.take() else { return };
        if operation.kind.writes() {
            self.writes.push(&operation, false);
        }
        // The API node would wait as long again.
        if error.code == ErrorCode::LockWaitTimeout && !is_trial {
            self.note_held(&operation);
            self.outcome.ending = Ending::LockTimeout(error.text.clone());
        }
    }

    /// The result of the request.
    pub fn to_result(&self) -> Vec<u8> {
        self.outcome.to_result(&self.writes)
    }

    fn frame(&mut self) -> &mut Frame {
        self.outcome.frames.last_mut().expect("the outermost frame stays")
    }

    fn row_statement<'r>(&mut self, routine: &'r PreparedRoutine) -> Option<&'r RowStatement> {
        let frame = self.frame();
        match routine.procedures[frame.procedure].instructions.get(frame.position)? {
            (Instruction::Row(statement), _) => Some(statement),
            _ => None,
        }
    }

    fn charge(&mut self, cost: Linear) -> Option<()> {
        self.cost = self.cost.saturating_add(cost.at(self.longest)).min(COST_MAX);
        (self.cost < COST_MAX).then_some(())
    }

    fn note_held(&mut self, operation: &Operation) {
        if (operation.lock != LockMode::None || self.is_serializable)
            && !self.outcome.held.contains(&operation.table)
        {
            self.outcome.held.push(operation.table);
        }
    }

    fn assign(&mut self, values: Vec<(usize, Datum)>) {
        for (slot, value) in values {
            self.longest = self.longest.max(length(&value));
            self.frame().values[slot] = value;
        }
    }

    /// The value of CURRENT_TIMESTAMP for a column or variable of this type.
    fn current_time(&self, sql_type: SqlType) -> i64 {
        let now =
            self.now + if matches!(sql_type, SqlType::DateTime(_)) { self.settings.zone_offset } else { 0 };
        crate::temporal::truncate(now, sql_type.decimals())
    }

    /// Runs the current instruction. Of a row statement, it only returns the first operation.
    fn run_instruction(
        &mut self,
        routine: &PreparedRoutine,
        elapsed: Duration,
        context: &Context<'_>,
    ) -> Option<Option<Operation>> {
        self.frame().values[0] = Datum::DateTime(self.current_time(SqlType::DateTime(0)));
        let procedure = &routine.procedures[self.frame().procedure];
        let Some((instruction, cost)) = procedure.instructions.get(self.frame().position) else {
            return self.leave_procedure(routine, context).map(|()| None);
        };
        self.charge(*cost)?;
        let (has_room, frame) = (self.outcome.frames.len() < FRAMES_MAX, self.frame());
        let evaluate = |value: &Expr| unless_warned(value.evaluate(&frame.values, context), context);
        let next = frame.position + 1;
        self.frame().position = match instruction {
            Instruction::Exit => return None,
            Instruction::Jump(target) => *target,
            Instruction::Unless(condition, _) if evaluate(condition)? == Datum::from(true) => next,
            Instruction::Unless(_, target) => *target,
            Instruction::Switch(choice, targets) => {
                *targets.get(usize::try_from(evaluate(choice)?.to_i128()?).ok()?)?
            }
            Instruction::Assign(assignments) => {
                let values = converted(assignments, &frame.values, &procedure.variables, context)?;
                self.assign(values);
                next
            }
            Instruction::Call { procedure, arguments, .. } => {
                let variables = &routine.procedures[*procedure].variables;
                let arguments =
                    converted(arguments, &frame.values, variables, context).filter(|_| has_room)?;
                let values = vec![Datum::Null; variables.len()];
                self.outcome.frames.push(Frame { procedure: *procedure, position: 0, values });
                self.assign(arguments);
                self.outcome.row_count = Some(false);
                0
            }
            Instruction::Row(_) if self.completed() == STATEMENTS_MAX || elapsed > TIME_MAX => return None,
            Instruction::Row(statement) => {
                return self.first_operation(statement, &routine.tables[&statement.table], context).map(Some);
            }
        };
        Some(None)
    }

    fn leave_procedure(&mut self, routine: &PreparedRoutine, context: &Context<'_>) -> Option<()> {
        let [.., caller, _] = &self.outcome.frames[..] else { return None };
        let procedure = &routine.procedures[caller.procedure];
        let (Instruction::Call { outputs, .. }, cost) = &procedure.instructions[caller.position] else {
            return None;
        };
        // The strings may have grown since the call was charged.
        self.charge(Linear { fixed: 0, ..*cost })?;
        let values = converted(outputs, &self.frame().values, &procedure.variables, context)?;
        self.outcome.frames.pop();
        self.assign(values);
        self.frame().position += 1;
        self.outcome.tally.calls += 1;
        Some(())
    }

    /// The insert of a statement, the read with which any other begins, or the hold request that must precede that read.
    fn first_operation(
        &mut self,
        statement: &RowStatement,
        table: &Table,
        context: &Context<'_>,
    ) -> Option<Operation> {
        if statement.kind == OperationKind::Insert {
            return self.insert(statement, table, context);
        }
        let lock = if statement.kind.writes() { LockMode::Exclusive } else { statement.lock };
        if lock == LockMode::None && self.settings.reads_snapshot && self.settings.snapshot.is_none() {
            self.lacks_snapshot = true;
            return None;
        }
        let key = key_of(statement, table, &self.frame().values, context)?;
        let mut read = Operation::new(OperationKind::Read, &table.schema, key).ok()?;
        // Under the InnoDB profile, a read without a lock needs a request that holds its table.
        if lock == LockMode::None && self.binding.waits_to_read && !self.outcome.held.contains(&read.table) {
            let hash = self.first_hash.unwrap_or(read.hash);
            return Some(MetadataRequest::Hold { writes: false }.operation(
                read.table,
                read.schema_version,
                hash,
            ));
        }
        (read.lock, read.before) = (lock, Columns::List(statement.columns.clone()));
        Some(read)
    }

    fn insert(
        &mut self,
        statement: &RowStatement,
        table: &Table,
        context: &Context<'_>,
    ) -> Option<Operation> {
        let (columns, mut given) = (&table.schema.columns, vec![None; table.columns.len()]);
        for (column, value) in &statement.assignments {
            let sql_type = table.columns[*column].sql_type;
            given[*column] = Some(stored(value, &self.frame().values, &columns[*column], sql_type, context)?);
        }
        let mut values = Vec::with_capacity(given.len());
        for ((value, column), declared) in given.iter().zip(columns).zip(&table.columns) {
            values.push(match (value, &column.default) {
                (None, _) if declared.default_now => Value::Int(self.current_time(declared.sql_type)),
                (Some(value), _) | (None, Some(value)) => value.borrowed(),
                (None, None) => column.nullable.then_some(Value::Null)?,
            });
        }
        let (key, body) = encode_row(&table.schema, &values).ok()?;
        // Padding and defaults are not in the cost of the expressions.
        self.charge(Linear::fixed(body.len() as u64))?;
        let mut insert = Operation::new(OperationKind::Insert, &table.schema, key).ok()?;
        insert.row = Some(body);
        Some(insert)
    }

    /// Takes the result of an operation. Returns the statement's next operation, unless it is complete.
    fn receive(
        &mut self,
        routine: &PreparedRoutine,
        sent: &Operation,
        result: &[u8],
        context: &Context<'_>,
    ) -> Option<Option<Operation>> {
        self.note_held(sent);
        if MetadataRequest::is_hold(sent) {
            // The instruction starts again.
            return Some(None);
        }
        let statement = self.row_statement(routine)?;
        let result = ResultRef::parse(&mut Reader::new(result, "result")).ok()?;
        if sent.kind.writes() {
            self.writes.push(sent, result.head.changed);
            self.outcome.tally.bytes_written += (sent.key.len() + sent.body_bytes()) as u32;
            if result.head.code != ResultCode::Ok {
                return None;
            }
            self.complete(sent.kind, true, result.head.changed);
            return Some(None);
        }
        let Some(found) = result.before else {
            if result.head.code != ResultCode::NotFound {
                return None;
            }
            // At READ COMMITTED, the API node releases a shared lock on a missing row.
            if statement.kind == OperationKind::Read && statement.lock != LockMode::Shared {
                self.outcome.ending = Ending::NoRow;
            }
            if !statement.kind.writes() {
                return None;
            }
            self.complete(statement.kind, false, false);
            return Some(None);
        };
        let (table, procedure) =
            (&routine.tables[&statement.table], &routine.procedures[self.frame().procedure]);
        let (mut found, mut values) = (found.values(), Vec::with_capacity(statement.columns.len()));
        for column in statement.columns.iter().map(|column| usize::from(*column)) {
            let (column_type, sql_type) =
                (table.schema.columns[column].column_type, table.columns[column].sql_type);
            values.push(Datum::from_column(found.next()?.ok()?, column_type, sql_type));
        }
        let longest = values.iter().map(length).max().unwrap_or(0);
        if longest > self.longest {
            self.longest = longest;
            let position = self.frame().position;
            self.charge(procedure.instructions[position].1)?;
        }
        // The row's columns follow the variables, which must be back in their frame whatever the result.
        let mut row = std::mem::take(&mut self.frame().values);
        row.append(&mut values);
        let holds = |condition: &Expr| unless_warned(condition.holds(&row, context), context) == Some(true);
        let effect = match statement.kind {
            _ if !statement.filter.iter().all(holds) => None,
            OperationKind::Read => {
                converted(&statement.assignments, &row, &procedure.variables, context).map(Effect::Assign)
            }
            _ => self.write(statement, table, &sent.key, &mut row, context).map(Effect::Write),
        };
        row.truncate(procedure.variables.len());
        self.frame().values = row;
        Some(match effect? {
            Effect::Write(write) => Some(write),
            Effect::Assign(values) => {
                self.assign(values);
                self.complete(OperationKind::Read, true, false);
                None
            }
        })
    }

    /// The update or the delete of a row that has been locked and read.
    fn write(
        &mut self,
        statement: &RowStatement,
        table: &Table,
        key: &[u8],
        row: &mut [Datum],
        context: &Context<'_>,
    ) -> Option<Operation> {
        let mut write = Operation::new(statement.kind, &table.schema, key.to_vec()).ok()?;
        let first = row.len() - statement.columns.len();
        for (column, value) in &statement.assignments {
            let (definition, sql_type) = (table.schema.column(*column), table.columns[*column].sql_type);
            let value = stored(value, row, definition, sql_type, context)?;
            if let Ok(position) = statement.columns.binary_search(&(*column as u16)) {
                let datum = Datum::from_column(value.borrowed(), definition.column_type, sql_type);
                // The statement was charged for shorter strings. Charging all of it again bounds a chain of growing ones.
                if length(&datum) > self.longest {
                    self.longest = length(&datum);
                    let (routine, frame) = (self.routine.clone(), self.frame());
                    let cost = routine.procedures[frame.procedure].instructions[frame.position].1;
                    self.charge(cost)?;
                }
                row[first + position] = datum;
            }
            write.assign(*column as u16, Change::Set(value));
        }
        for (column, declared) in table.columns.iter().enumerate() {
            let is_assigned = || statement.assignments.iter().any(|(assigned, _)| *assigned == column);
            if declared.update_now && statement.kind == OperationKind::Update && !is_assigned() {
                write.set_if_changed(column as u16, &Value::Int(self.current_time(declared.sql_type)));
            }
        }
        Some(write)
    }

    /// Counts a row statement and moves past it.
    fn complete(&mut self, kind: OperationKind, has_found: bool, has_changed: bool) {
        let tally = &mut self.outcome.tally;
        match kind {
            OperationKind::Insert => tally.inserts += 1,
            OperationKind::Update => {
                tally.updates += 1;
                tally.rows_updated += u32::from(has_changed);
            }
            OperationKind::Delete => {
                tally.deletes += 1;
                tally.rows_deleted += u32::from(has_found);
            }
            _ => tally.selects += 1,
        }
        let counts_changes = kind == OperationKind::Update && !self.settings.counts_found_rows;
        self.outcome.row_count = Some(if counts_changes { has_changed } else { has_found });
        self.frame().position += 1;
    }
}

/// What a statement does with the row that it has read.
enum Effect {
    Assign(Vec<(usize, Datum)>),
    Write(Operation),
}

impl Outcome {
    /// The result of a request that has made these writes.
    pub fn to_result(&self, writes: &Writes) -> Vec<u8> {
        let mut result = Vec::new();
        writes.encode(&mut result);
        self.encode(&mut result);
        result
    }
}
