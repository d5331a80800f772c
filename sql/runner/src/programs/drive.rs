//! Performs the tasks of a running program.

use std::rc::Rc;

use twofold_cluster_client::request::CatalogVersion;
use twofold_expr::{
    budget::Kept,
    error::{SqlError, codes as common},
    expression::{Context, Level, Warnings, tree::Expr},
    sql_mode::SqlMode,
    time_zone::TimeZone,
    value::Datum,
};
use twofold_sql_bind::{
    needs_statement,
    program::{
        self,
        machine::{Machine, Task, Values},
    },
    rewrite::conditions::contains,
    session::BindScope,
    tree::{Setting, Statement},
};
use twofold_sql_exec::{backend::Backend, statement::Compiled};
use twofold_sql_syntax::{counter::Counter, program::codes};

use super::{
    cache::{Binding, Loaded},
    cursor::Rows,
    remote::Remainder,
};
use crate::{
    Outcome, Output, Stop, Writer, accounts::revoked, delivery::no_data, output::Collected,
    programs::Interpreter, run::error_warnings, statement::Attempt,
};

/// The instructions between two checks for KILL, for time limits and for the turn of other connections.
const PAUSE_EVERY: u32 = 64;

/// The state of one invocation beside its machine.
pub(super) struct Invocation<'i> {
    pub loaded: &'i Rc<Loaded>,
    cursors: Vec<Option<Rows>>,
    pub memory: Kept,
    /// Whether the client can read result sets of a procedure.
    accepts_results: bool,
    /// What bound statements must have been bound for. Only statements change the scope.
    pub scope: Rc<BindScope>,
    pub version: CatalogVersion,
    /// The zone in which its TIMESTAMP variables are held.
    time_zone: TimeZone,
    /// How often it has translated its procedure into a routine.
    pub translations: u8,
}

/// Whether a statement is one expression that has no effects and needs no state of a running statement.
fn is_plain(statement: &Statement) -> bool {
    let needs_state = |part: &Expr| match part {
        Expr::Call(function, _) => function.is_volatile(),
        other => other.is_call(),
    };
    matches!(statement, Statement::Set(settings) if matches!(&settings[..], [Setting::Local(_, value)] if !needs_statement(value) && !contains(value, &needs_state)))
}

fn closed() -> SqlError {
    SqlError::new(codes::CURSOR_CLOSED, "Cursor is not open")
}

impl Interpreter<'_> {
    /// A context for a program's expressions and assignments. They fail or warn as the values of an INSERT do.
    pub(super) fn assigning<'c>(&self, values: &'c [Datum], memory: &Kept) -> Context<'c> {
        let context = self.session.context(values, memory.another());
        context.strict.set(true);
        context.ignore.set(!self.session.sql_mode.has(SqlMode::STRICT));
        context
    }

    /// Runs a program, whose frame has been pushed, to its end. Its result sets go to `writer`.
    pub(super) async fn drive(
        &mut self,
        loaded: &Rc<Loaded>,
        machine: &mut Machine<'_>,
        memory: Kept,
        writer: &mut dyn Writer,
    ) -> Result<(), Stop> {
        let cursors = std::iter::repeat_with(|| None).take(loaded.program.cursors).collect();
        let (scope, version) = (Rc::new(self.session.bind_scope()), self.version());
        let mut invocation = Invocation {
            loaded,
            cursors,
            memory,
            accepts_results: writer.begin_results(),
            scope,
            version,
            time_zone: self.session.time_zone().clone(),
            translations: 0,
        };
        let (mut steps, mut remainder) = (0u32, self.resume_callee(machine)?);
        while let Some(task) = machine.task() {
            if remainder.is_none() {
                if steps.is_multiple_of(PAUSE_EVERY) {
                    Backend::pause(self.runner).await?;
                }
                steps = steps.wrapping_add(1);
                if let Some(routine) = self.routine_at(&mut invocation, machine) {
                    // It may have taken long, so the next instruction after its remainder pauses.
                    (steps, remainder) = (0, Some(Box::pin(self.run_remotely(routine, machine)).await?));
                    continue;
                }
            }
            let result = match remainder.take() {
                None | Some(Remainder::Whole) => match task {
                    Task::Run(number) | Task::Evaluate(number) | Task::Open(_, number)
                        if let hints @ [_, ..] = &loaded.program.statements[number].variable_hints[..] =>
                    {
                        Box::pin(self.hinted_step(hints, task, &mut invocation, machine, writer)).await
                    }
                    _ => self.step(task, &mut invocation, machine, writer).await,
                },
                Some(Remainder::NoRow) => self.finish_remote(None, &invocation, machine).map_err(Stop::from),
                Some(Remainder::Failed(failure)) => {
                    self.finish_remote(Some(failure), &invocation, machine).map_err(Stop::from)
                }
            };
            // A CALL can fail before its procedure resumes.
            self.programs.resumed = None;
            let error = match result {
                Ok(()) => continue,
                Err(Stop::Failed(error)) => error,
                Err(gone) => return Err(gone),
            };
            let area = &mut self.session.warnings;
            if area.kept.last().is_none_or(|(level, last)| (*level, last.code) != (Level::Error, error.code))
            {
                *area = error_warnings(&error);
            }
            self.session.row_count = -1;
            if self.is_fatal(&error) || !machine.handle(&error, &self.session.warnings) {
                return Err(error.into());
            }
            // The statement may have failed within its result set.
            if !writer.rewind() {
                writer.end_result(self.status(), 0).await?;
            }
            // The error may have been a symptom of KILL or of a deadline.
            steps = 0;
        }
        Ok(())
    }

    /// Whether no handler may take an error: the statement must stop, or a function or trigger has lost its transaction.
    fn is_fatal(&self, error: &SqlError) -> bool {
        [common::INTERRUPTED, common::QUERY_TIMEOUT, common::ACCESS_DENIED].contains(&error.code)
            || error.failure.as_ref().is_some_and(|failure| failure.error == revoked())
            || self.programs.frozen_now.is_some()
                && self.programs.needs_transaction
                && Backend::transaction(self.runner).is_none()
    }

    /// A step whose statement has SET_VAR hints.
    async fn hinted_step(
        &mut self,
        hints: &[(String, Datum)],
        task: Task<'_>,
        invocation: &mut Invocation<'_>,
        machine: &mut Machine<'_>,
        writer: &mut dyn Writer,
    ) -> Result<(), Stop> {
        let hinted = self.session.apply_hints(hints)?;
        self.refresh(invocation, machine);
        let result = self.step(task, invocation, machine, writer).await;
        self.session.end_hints(hinted);
        self.refresh(invocation, machine);
        result
    }

    async fn step(
        &mut self,
        task: Task<'_>,
        invocation: &mut Invocation<'_>,
        machine: &mut Machine<'_>,
        writer: &mut dyn Writer,
    ) -> Result<(), Stop> {
        let (mut values, mut warnings) = (Values::new(), Warnings::default());
        let is_statement = !matches!(task, Task::Nothing | Task::Release(_));
        if is_statement {
            machine.set_clock(self.session.time_zone().local(self.programs.statement_time(&self.cx)));
        }
        match task {
            Task::Nothing => {}
            Task::Release(cursors) => invocation.cursors[cursors].fill_with(|| None),
            Task::Evaluate(number) => {
                let binding = self.binding(number, invocation, machine).await?;
                if let ([Setting::Local(slot, value)], true) =
                    (binding.statement.settings(), binding.is_plain)
                {
                    let context = self.assigning(machine.values(), &invocation.memory);
                    // Only assignments are strict.
                    context.strict.set(!machine.is_testing());
                    self.session.warnings = Warnings::default();
                    values.push((*slot, value.evaluate(&[], &context)?));
                    warnings = context.warnings.take();
                } else {
                    let counts = (self.session.row_count, self.session.found_rows);
                    let none = &mut Collected::default();
                    Box::pin(self.run_step(number, binding, invocation, machine, none)).await?;
                    values = std::mem::take(&mut self.programs.assigned);
                    (self.session.row_count, self.session.found_rows) = counts;
                    warnings = std::mem::take(&mut self.session.warnings);
                }
            }
            Task::Run(number) => {
                let program = &invocation.loaded.program;
                if let Some(audited) = program.audited.get(&number) {
                    self.presence.audit(audited, &program.stored.database);
                }
                let binding = match self.programs.resumed.as_ref().and_then(|resumed| resumed.callee()) {
                    Some(callee) => callee.call.clone(),
                    None => self.binding(number, invocation, machine).await?,
                };
                let is_diagnostic = binding.statement.is_diagnostic();
                if binding.statement.returns_rows() {
                    self.check_result(invocation)?;
                }
                let outcome = Box::pin(self.run_step(number, binding, invocation, machine, writer)).await?;
                values = std::mem::take(&mut self.programs.assigned);
                for ((slot, value), from) in values.iter_mut().zip(std::mem::take(&mut self.programs.sources))
                {
                    self.prepare_copy(
                        value,
                        &from,
                        &invocation.loaded.program.variables[*slot],
                        &invocation.memory,
                    )?;
                }
                self.end_result(outcome, invocation, writer).await?;
                if is_diagnostic {
                    let context = self.assigning(&[], &invocation.memory);
                    return Ok(machine.complete(&values, &context, &mut self.session.warnings, 0)?);
                }
                warnings = std::mem::take(&mut self.session.warnings);
            }
            Task::RunNamed(text) => {
                if self.programs.substatement().is_some() {
                    return Err(program::dynamic_sql_forbidden().into());
                }
                self.programs.caught = None;
                self.count(Counter::ProgramStatements);
                let result = Box::pin(self.run_named(text, &mut Output::new(writer))).await;
                self.refresh(invocation, machine);
                self.end_result(result?, invocation, writer).await?;
                warnings = std::mem::take(&mut self.session.warnings);
            }
            Task::Open(cursor, number) => {
                if invocation.cursors[cursor].is_some() {
                    return Err(SqlError::new(codes::CURSOR_OPEN, "Cursor is already open").into());
                }
                let binding = self.binding(number, invocation, machine).await?;
                let mut rows = Rows::new(self.handle().clone(), invocation.memory.another());
                let result = Box::pin(self.run_step(number, binding, invocation, machine, &mut rows)).await;
                rows.failure.take().map_or(result, |failure| Err(failure.into()))?;
                Box::pin(rows.finish()).await?;
                invocation.cursors[cursor] = Some(rows);
                warnings = std::mem::take(&mut self.session.warnings);
            }
            Task::Fetch(cursor, count) => {
                self.session.warnings = Warnings::default();
                let rows = invocation.cursors[cursor].as_mut().ok_or_else(closed)?;
                if rows.width != count {
                    return Err(
                        SqlError::new(codes::FETCH_COUNT, "Incorrect number of FETCH variables").into()
                    );
                }
                values.extend(
                    rows.next().await?.ok_or_else(no_data)?.iter_mut().map(std::mem::take).enumerate(),
                );
                for (((_, value), from), to) in
                    values.iter_mut().zip(&rows.sources).zip(machine.fetch_targets())
                {
                    self.prepare_copy(value, from, to, &invocation.memory)?;
                }
            }
            Task::Close(cursor) => drop(invocation.cursors[cursor].take().ok_or_else(closed)?),
        }
        if is_statement {
            self.session.warnings = Warnings::default();
        }
        let context = self.assigning(&[], &invocation.memory);
        context.warnings.replace(warnings);
        let session = &mut self.session;
        Ok(machine.complete(&values, &context, &mut session.warnings, session.row_count)?)
    }

    /// Ends the result set of a statement, if it has returned one.
    async fn end_result(
        &self,
        outcome: Outcome,
        invocation: &Invocation<'_>,
        writer: &mut dyn Writer,
    ) -> Result<(), Stop> {
        if let Outcome::Rows = outcome {
            self.check_result(invocation).inspect_err(|_| _ = writer.rewind())?;
            writer.end_result(self.status(), self.session.warnings.told()).await?;
        }
        Ok(())
    }

    /// Checks that the running program may return a result set.
    fn check_result(&self, invocation: &Invocation<'_>) -> Result<(), SqlError> {
        if let Some(kind) = self.programs.substatement() {
            return Err(program::result_forbidden(kind));
        }
        if !invocation.accepts_results {
            let stored = &invocation.loaded.program.stored;
            let text = format!(
                "PROCEDURE {}.{} can't return a result set in the given context",
                stored.database, stored.name
            );
            return Err(SqlError::new(codes::RESULT_NOT_ACCEPTED, text));
        }
        Ok(())
    }

    /// Notes the changes of the catalog and of the session that a statement may have made.
    fn refresh(&self, invocation: &mut Invocation<'_>, machine: &mut Machine<'_>) {
        let zone = self.session.time_zone();
        if *zone != invocation.time_zone {
            machine.change_time_zone(&std::mem::replace(&mut invocation.time_zone, zone.clone()), zone);
        }
        let scope = self.session.bind_scope();
        if scope != *invocation.scope {
            invocation.scope = Rc::new(scope);
        }
        invocation.version = self.version();
    }

    /// A statement of the program, bound for the present catalog and session.
    async fn binding(
        &mut self,
        number: usize,
        invocation: &Invocation<'_>,
        machine: &Machine<'_>,
    ) -> Result<Binding, SqlError> {
        let cell = &invocation.loaded.bindings[number];
        if let Some(known) = cell.borrow_mut().as_mut().filter(|known| known.version == invocation.version)
            && (Rc::ptr_eq(&known.scope, &invocation.scope) || known.scope == invocation.scope)
            && (!known.statement.is_evaluation()
                || known.statement.shares_sources == self.evaluates_with_locks())
        {
            known.scope = invocation.scope.clone();
            return Ok(known.clone());
        }
        let parsed = &invocation.loaded.program.statements[number];
        let (statement, keep) = Box::pin(self.bind_to_run(parsed, machine.values())).await?;
        let (scope, version) = (Rc::new(self.session.bind_scope()), invocation.version);
        let binding = Binding { scope, version, is_plain: is_plain(&statement), statement };
        if cell.replace(keep.map(|_| binding.clone())).is_some() || cell.borrow().is_some() {
            invocation.loaded.generation.update(|generation| generation + 1);
        }
        Ok(binding)
    }

    /// Counts a statement of this kind, or an expression.
    pub(super) fn count_statement(&self, kind: Option<Counter>) {
        if let Some(kind) = kind {
            self.count(Counter::ProgramStatements);
            self.count(kind);
        }
        self.share.spend_operation();
    }

    /// Makes the assignments of SELECT … INTO one after the other. As in MySQL, one that fails leaves its variable NULL.
    fn assign_row(
        &mut self,
        settings: &[Setting],
        row: &[Datum],
        invocation: &Invocation<'_>,
        machine: &mut Machine<'_>,
    ) -> Result<(), SqlError> {
        for setting in settings {
            let Setting::Local(slot, value) = setting else { continue };
            let context = self.assigning(machine.values(), &invocation.memory);
            let variable = &invocation.loaded.program.variables[*slot];
            let value = value.evaluate(row, &context).and_then(|value| variable.convert(&value, &context));
            self.session.warnings.append(context.warnings.take());
            drop(context);
            machine.load_or_clear(*slot, value)?;
        }
        Ok(())
    }

    /// Runs a statement of the program, and binds it again if its tables change. It leaves its assignments in
    /// [`super::Invocations::assigned`].
    async fn run_step(
        &mut self,
        number: usize,
        binding: Binding,
        invocation: &mut Invocation<'_>,
        machine: &mut Machine<'_>,
        writer: &mut dyn Writer,
    ) -> Result<Outcome, Stop> {
        let (in_transaction, mut output) = (self.transaction.is_open(), Output::new(writer));
        let (mut attempt, mut statement): (_, Rc<Compiled>) =
            (Attempt::new(binding.version, in_transaction, self), binding.statement);
        self.count_statement(invocation.loaded.program.statements[number].kind);
        self.user_locks.check()?;
        loop {
            self.programs.check_substatement(&self.cx, &statement)?;
            self.programs.caught = machine.caught().cloned();
            self.programs.assigned.clear();
            let result = self.run(&statement, machine.values(), &mut output).await;
            if let Some(row) = self.programs.selected.take() {
                self.assign_row(statement.settings(), &row, invocation, machine)?;
            }
            let is_repeated =
                result.is_err() && self.again(&mut attempt, &statement, &result, &mut output).await;
            self.refresh(invocation, machine);
            match result {
                _ if is_repeated => statement = self.binding(number, invocation, machine).await?.statement,
                Ok(outcome) => return Ok(outcome),
                Err(Stop::Failed(error)) if in_transaction && self.is_rolled_back_by(&statement, &error) => {
                    return Err(self.explain_rollback(error).into());
                }
                Err(stop) => return Err(stop),
            }
        }
    }
}
