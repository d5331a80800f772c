//! Translates a procedure and its bound statements into a [routine](twofold_expr::program::routine).
//!
//! Throughout this file, `None` leaves an instruction to the API node.

use std::rc::Rc;

use twofold_expr::{
    declared::{Declared, NumberFormat},
    expression::{Conversion, tree::Expr},
    program::{
        cost::is_pushable_at,
        routine::{Assignments, Instruction, Procedure, Routine, RowStatement, is_variable_type},
    },
    types::SqlType,
    value::Datum,
};
use twofold_proto::{
    catalog::schema::ColumnType,
    format::ClusterVersion,
    message::WhenLocked,
    operation::{LockMode, OperationKind},
};
use twofold_sql_bind::{
    Receiver,
    program::{Action, Program},
    rewrite::{conditions::contains, json_text::normalized, local_time::parses_dates},
    table::rows,
    tree::{
        BoundTable, Call, Conflict, Delete, Delivery, Insert, NewRows, Rows, Select, Setting, Statement,
        Update,
    },
    variable_slot,
};
use twofold_sql_exec::statement::Compiled;
use twofold_sql_plan::{access_path::as_own, point::equated};
use twofold_sql_syntax::program::variable::{CLOCK_SLOT, Variable};

/// Adds the procedure of a call to the routine, and returns it with its position there.
type Callees<'c> = dyn FnMut(&Call) -> Option<(usize, Rc<Program>)> + 'c;

/// What the translation of one procedure needs.
pub(crate) struct Translator<'t> {
    pub program: &'t Program,
    pub version: ClusterVersion,
    /// Whether the session's time zone is that of the workers.
    pub is_utc: bool,
}

/// The parts of a statement that names one row by its key.
struct ByKey<'s> {
    kind: OperationKind,
    lock: LockMode,
    table: &'s BoundTable,
    filter: Option<&'s Expr>,
    assignments: Assignments,
}

/// Whether a routine holds and converts a variable's values as the API node does.
fn is_assignable(variable: &Variable) -> bool {
    is_variable_type(variable.sql_type)
        && variable.column.column_type == variable.sql_type.column_type()
        && (variable.sql_type.is_integer()
            || Declared::of(&variable.column).format == NumberFormat::default())
}

fn has_columns(expr: &Expr) -> bool {
    contains(expr, &|part| matches!(part, Expr::Column(..)))
}

/// Whether writes to a table need nothing that only the API node has.
fn is_writable(table: &BoundTable) -> bool {
    table.triggers.is_empty()
        && table.computed.is_empty()
        && !table.columns.iter().any(|column| column.is_generated() || column.is_hidden)
}

fn local_settings(settings: &[Setting]) -> Option<Assignments> {
    let local = |setting: &Setting| match setting {
        Setting::Local(slot, value) => Some((*slot, value.clone())),
        _ => None,
    };
    settings.iter().map(local).collect()
}

impl Translator<'_> {
    /// `bound` returns a statement if it has been bound.
    pub fn procedure(
        &self,
        bound: &dyn Fn(usize) -> Option<Rc<Compiled>>,
        callee: &mut Callees<'_>,
    ) -> Procedure {
        let value = |number: usize| match &**bound(number)? {
            Statement::Set(settings) => Some(local_settings(settings)?.pop()?.1),
            _ => None,
        };
        let mut translate = |position: usize, action: &Action| {
            Some(match action {
                Action::Jump(target) => Instruction::Jump(*target),
                Action::Release(cursors) if cursors.is_empty() => Instruction::Jump(position + 1),
                Action::Unless(condition, target) => {
                    Instruction::Unless(self.expr(&value(*condition)?, &[])?, *target)
                }
                Action::Switch(choice, targets) => {
                    Instruction::Switch(self.expr(&value(*choice)?, &[])?, targets.clone())
                }
                Action::Reset(slots) => {
                    Instruction::Assign(slots.clone().map(|slot| (slot, Expr::NULL)).collect())
                }
                Action::Assign(number, slots) => {
                    let value = value(*number)?;
                    let assignments = slots.clone().map(|slot| (slot, value.clone())).collect();
                    Instruction::Assign(self.to_variables(assignments, self.program, &[])?)
                }
                Action::Run(number) => self.statement(&*bound(*number)?, callee)?,
                _ => return None,
            })
        };
        let instructions = self.program.instructions.iter().enumerate();
        let variable = |variable: &Variable| match variable.value_type() {
            _ if variable.slot == CLOCK_SLOT => (SqlType::DateTime(0), variable.column.collation),
            sql_type if is_variable_type(sql_type) => (sql_type, variable.column.collation),
            // No expression reads or assigns it.
            _ => (SqlType::Blob(u32::MAX), variable.column.collation),
        };
        Procedure {
            instructions: instructions
                .map(|(position, instruction)| {
                    translate(position, &instruction.action).unwrap_or(Instruction::Exit)
                })
                .collect(),
            variables: self.program.variables.iter().map(|own| variable(own)).collect(),
        }
    }

    /// Makes an expression read the variables, followed by these columns of a table.
    fn expr(&self, expr: &Expr, columns: &[u16]) -> Option<Expr> {
        let placed = self.placed(expr.clone(), columns)?;
        let needs_zone = || {
            parses_dates(&placed)
                || contains(&placed, &|part| matches!(part, Expr::Column(_, SqlType::Timestamp(_))))
        };
        (is_pushable_at(&placed, self.version) && (self.is_utc || !needs_zone())).then_some(placed)
    }

    fn placed(&self, expr: Expr, columns: &[u16]) -> Option<Expr> {
        let variables = &self.program.variables;
        let variable = |slot: usize| {
            let sql_type = variables.get(slot)?.value_type();
            is_variable_type(sql_type).then_some(Expr::Column(slot, sql_type))
        };
        match expr {
            Expr::Parameter(slot) => variable(slot),
            // A column has a type by itself, and is faster without the wrappers of `Variable::typed`.
            Expr::Convert(_, Conversion::Declare(declared))
                if let Some(slot) = variable_slot(&expr)
                    && variables.get(slot).is_some_and(|own| own.value_type() == declared) =>
            {
                variable(slot)
            }
            Expr::Column(column, sql_type) => {
                Some(Expr::Column(variables.len() + columns.binary_search(&(column as u16)).ok()?, sql_type))
            }
            other => {
                let mut is_whole = true;
                let mapped = other.map_children(&mut |child| {
                    let placed = self.placed(child, columns);
                    is_whole &= placed.is_some();
                    Ok(placed.unwrap_or(Expr::NULL))
                });
                mapped.ok().filter(|_| is_whole)
            }
        }
    }

    /// Like [`Translator::expr`], for a value that is converted to this type.
    fn value(&self, value: &Expr, sql_type: SqlType, columns: &[u16]) -> Option<Expr> {
        let value = self.expr(value, columns)?;
        // A string can have a zone offset.
        let needs_zone = matches!(sql_type, SqlType::Timestamp(_))
            || sql_type.is_date_or_time() && value.bound_type().is_string();
        (self.is_utc || !needs_zone).then_some(value)
    }

    /// Translates assignments to the variables of `target`.
    fn to_variables(
        &self,
        assignments: Assignments,
        target: &Program,
        columns: &[u16],
    ) -> Option<Assignments> {
        let translate = |(slot, value): (usize, Expr)| {
            let variable = target.variables.get(slot).filter(|variable| is_assignable(variable))?;
            Some((slot, self.value(&value, variable.sql_type, columns)?))
        };
        assignments.into_iter().map(translate).collect()
    }

    fn to_columns(
        &self,
        assignments: Assignments,
        table: &BoundTable,
        columns: &[u16],
    ) -> Option<Assignments> {
        let translate = |(column, value): (usize, Expr)| {
            Some((column, self.value(&value, table.sql_type(column), columns)?))
        };
        assignments.into_iter().map(translate).collect()
    }

    fn statement(&self, statement: &Compiled, callee: &mut Callees<'_>) -> Option<Instruction> {
        let has_row_checks = match &**statement {
            Statement::Insert(insert) => insert.table.row_checks.is_some(),
            Statement::Update(update) => update.table.row_checks.is_some(),
            _ => false,
        };
        if statement.program_tables.is_some()
            || has_row_checks
            || statement.is_evaluation()
            || matches!(&**statement, Statement::Insert(insert) if insert.ignores_updates)
            || statement.has_variable_hints
        {
            return None;
        }
        let row = match &**statement {
            Statement::Call(call) => return self.call(call, callee),
            Statement::Select(select) => self.by_key(selected(select)?),
            Statement::Update(update) => self.by_key(updated(update)?),
            Statement::Delete(delete) => self.by_key(deleted(delete)?),
            Statement::Insert(insert) => self.insert(insert),
            _ => None,
        };
        Some(Instruction::Row(Box::new(row?)))
    }

    fn call(&self, call: &Call, callee: &mut Callees<'_>) -> Option<Instruction> {
        let Statement::Set(settings) = &call.arguments else { return None };
        let (procedure, program) = callee(call)?;
        let parameter = |position: usize| Some(&program.parameters.get(position)?.1);
        let argument = |(position, value): (usize, Expr)| Some((parameter(position)?.slot, value));
        let output = |(position, receiver): &(usize, Receiver)| match receiver {
            Receiver::Local(slot) => Some((*slot, Expr::Parameter(parameter(*position)?.slot))),
            _ => None,
        };
        let arguments = local_settings(settings)?.into_iter().map(argument).collect::<Option<_>>()?;
        let outputs = call.receivers.iter().map(output).collect::<Option<_>>()?;
        Some(Instruction::Call {
            procedure,
            arguments: self.to_variables(arguments, &program, &[])?,
            outputs: Translator { program: &program, ..*self }.to_variables(outputs, self.program, &[])?,
        })
    }

    fn insert(&self, insert: &Insert) -> Option<RowStatement> {
        let (table, NewRows::Rows(rows)) = (&insert.table, &insert.source) else { return None };
        let [row] = &rows[..] else { return None };
        let is_plain = is_writable(table)
            && table.auto_increment().is_none()
            && insert.conflict == Conflict::Fail
            && insert.more.count() == 0
            && insert.given.is_empty()
            && !row.iter().flatten().any(has_columns);
        let given =
            insert.columns.iter().zip(row).filter_map(|(column, value)| Some((*column, value.clone()?)));
        let assignments = self.to_columns(given.collect(), table, &[]).filter(|_| is_plain)?;
        Some(RowStatement { assignments, ..statement_on(table, OperationKind::Insert)? })
    }

    fn by_key(&self, ByKey { kind, lock, table, filter, assignments }: ByKey<'_>) -> Option<RowStatement> {
        let (mut conditions, mut key): (Vec<&Expr>, _) = (filter?.conjuncts().iter().collect(), Vec::new());
        for column in table.schema.primary_key.iter().map(|column| usize::from(*column)) {
            let (position, value) = conditions.iter().enumerate().find_map(|(position, condition)| {
                Some((position, equated(as_own(table, condition), column, |value| !has_columns(value))?))
            })?;
            key.push(self.expr(value, &[])?);
            // Encoding a key can trim a string, which the comparison would not.
            if table.sql_type(column).is_integer()
                && table.schema.columns[column].column_type != ColumnType::Bool
            {
                conditions.remove(position);
            }
        }
        let columns =
            rows::needed(assignments.iter().map(|(_, value)| value).chain(conditions.iter().copied()));
        let stored = |expr: &Expr| normalized(expr.clone(), &table.schema);
        let filter = conditions.into_iter().map(|condition| self.expr(&stored(condition), &columns));
        let filter = filter.collect::<Option<_>>()?;
        let assignments = assignments.iter().map(|(target, value)| (*target, stored(value))).collect();
        let assignments = match kind {
            OperationKind::Read => self.to_variables(assignments, self.program, &columns)?,
            _ => self.to_columns(assignments, table, &columns)?,
        };
        Some(RowStatement { lock, key, columns, filter, assignments, ..statement_on(table, kind)? })
    }
}

/// A statement without expressions.
fn statement_on(table: &BoundTable, kind: OperationKind) -> Option<RowStatement> {
    // The cluster client assembles large values, and the runner tracks temporary tables.
    (table.schema.parts().is_none() && !table.schema.is_hidden() && table.local_columns.is_empty()).then(
        || RowStatement {
            kind,
            lock: LockMode::None,
            table: table.schema.id,
            schema_version: table.schema.version,
            key: Vec::new(),
            columns: Vec::new(),
            filter: Vec::new(),
            assignments: Vec::new(),
        },
    )
}

fn selected(select: &Select) -> Option<ByKey<'_>> {
    let ([source], Delivery::Assign { settings, .. }) = (&select.from.sources[..], &select.delivery) else {
        return None;
    };
    let Rows::Table(table) = &source.rows else { return None };
    let is_plain = source.when_locked == WhenLocked::Wait
        && source.hints.ignored.is_empty()
        && select.given.is_empty()
        && select.applied.is_empty()
        && select.group.is_none()
        && select.windows.is_empty()
        && select.order.is_empty()
        && select.offset.is_none()
        && matches!(select.limit, None | Some(Expr::Constant(Datum::Int(1..), _)));
    let output = |(slot, value): (usize, Expr)| {
        (slot, value.with_columns(&|index, _| select.output[index].expr.clone()))
    };
    let assignments: Assignments =
        local_settings(settings).filter(|_| is_plain)?.into_iter().map(output).collect();
    // A routine evaluates all values before it assigns any.
    for (at, (_, value)) in assignments.iter().enumerate() {
        let is_assigned = |part: &Expr| matches!(part, Expr::Parameter(read) if assignments[..at].iter().any(|(slot, _)| slot == read));
        if twofold_sql_bind::rewrite::conditions::contains(value, &is_assigned) {
            return None;
        }
    }
    Some(ByKey {
        kind: OperationKind::Read,
        lock: source.lock,
        table,
        filter: select.filter.as_ref(),
        assignments,
    })
}

fn updated(update: &Update) -> Option<ByKey<'_>> {
    let table = &update.table;
    // The API node must learn of the rows that a foreign key's action changes, and of a new AUTO_INCREMENT value.
    let is_special = |column: usize| {
        table.columns[column].auto_increment || table.schema.constraints().is_referenced_column(column as u16)
    };
    let is_plain = is_writable(table)
        && !table.may_move(&update.assignments)
        && !(0..table.columns.len()).any(|column| table.columns[column].update_now && is_special(column))
        && update.given.is_empty()
        && update.applied.is_empty()
        && update.order.is_empty()
        && update.limit.is_none()
        && !update.ignore;
    let assignment = |(column, value): &(usize, Option<Expr>)| {
        Some((*column, value.clone().filter(|_| !is_special(*column))?))
    };
    let assignments =
        update.assignments.iter().map(assignment).collect::<Option<_>>().filter(|_| is_plain)?;
    Some(ByKey {
        kind: OperationKind::Update,
        lock: LockMode::None,
        table,
        filter: update.filter.as_ref(),
        assignments,
    })
}

fn deleted(delete: &Delete) -> Option<ByKey<'_>> {
    let (table, filter) = (&delete.table, delete.filter.as_ref());
    let is_plain = is_writable(table)
        && !table.schema.constraints().is_referenced()
        && delete.given.is_empty()
        && delete.applied.is_empty()
        && delete.order.is_empty()
        && delete.limit.is_none()
        && !delete.ignore;
    is_plain.then(|| ByKey {
        kind: OperationKind::Delete,
        lock: LockMode::None,
        table,
        filter,
        assignments: Vec::new(),
    })
}

/// For each instruction of a routine's first procedure, whether a run should start there: at a call that can reach a row statement,
/// or at a row statement that another can follow. A single statement takes one round trip anyway.
pub(crate) fn entries(routine: &Routine) -> Vec<bool> {
    // Whether a row statement can be reached from each position, and whether the end of its procedure can.
    let mut reach: Vec<Vec<(bool, bool)>> = Vec::new();
    for procedure in &routine.procedures {
        reach.push(
            std::iter::repeat_n((false, false), procedure.instructions.len())
                .chain([(false, true)])
                .collect(),
        );
    }
    let mut has_changed = true;
    while std::mem::take(&mut has_changed) {
        for (number, procedure) in routine.procedures.iter().enumerate().rev() {
            for (position, instruction) in procedure.instructions.iter().enumerate().rev() {
                let at = |target: &usize| reach[number].get(*target).copied().unwrap_or((false, true));
                let either = |a: (bool, bool), b: (bool, bool)| (a.0 || b.0, a.1 || b.1);
                let next = at(&(position + 1));
                let found = match instruction {
                    Instruction::Exit => (false, false),
                    Instruction::Row(_) => (true, false),
                    Instruction::Assign(_) => next,
                    Instruction::Jump(target) => at(target),
                    Instruction::Unless(_, target) => either(next, at(target)),
                    Instruction::Switch(_, targets) => targets.iter().map(at).fold((false, false), either),
                    Instruction::Call { procedure, .. } => match reach[*procedure][0] {
                        (has_row, true) => either((has_row, false), next),
                        inside => inside,
                    },
                };
                has_changed |= std::mem::replace(&mut reach[number][position], found) != found;
            }
        }
    }
    let is_entry = |(position, instruction): (usize, &Instruction)| match instruction {
        Instruction::Row(_) => reach[0][position + 1].0,
        Instruction::Call { .. } => reach[0][position].0,
        _ => false,
    };
    routine.procedures[0].instructions.iter().enumerate().map(is_entry).collect()
}
