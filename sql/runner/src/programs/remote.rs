//! Lets the transaction's coordinator run the next statements of a procedure, and continues from where it has stopped. See
//! `docs/internals/routines.md`.

use std::{collections::VecDeque, rc::Rc, time::Duration};

use twofold_expr::{
    error::SqlError,
    expression::{Level, Warnings},
    program::routine::{Call, Ending, Frame, Outcome, Run, Settings, Tally},
};
use twofold_proto::{
    error::{Error, ErrorCode},
    failure::Failure,
    operation::{Operation, metadata_lock},
};
use twofold_sql_bind::{
    program::machine::{Machine, Values},
    tree::Statement,
};
use twofold_sql_exec::{Consistency, statement::Compiled};
use twofold_sql_syntax::counter::Counter;

use super::{
    cache::{Binding, Loaded},
    drive::Invocation,
    translation::{Sendable, Translated},
};
use crate::{
    delivery::no_data,
    programs::Interpreter,
    run::{error_warnings, is_cancellation, uses_tables},
};

/// How often an invocation translates its procedure. The first one binds each statement when it reaches it, and a loop would
/// otherwise be translated again after each.
pub(super) const TRANSLATIONS_MAX: u8 = 4;

/// A procedure that the TC has entered and not left.
pub(super) struct Callee {
    pub loaded: Rc<Loaded>,
    /// The CALL, as it was bound for the routine.
    pub call: Binding,
    frame: Frame,
}

/// What remains of the instruction at which the TC has stopped.
pub(super) enum Remainder {
    /// All of it.
    Whole,
    /// The warning of a SELECT that has found no row.
    NoRow,
    /// Its error.
    Failed(Failure),
}

/// The state in which the TC has left the running procedure and its callees.
pub(super) struct Resumed {
    /// Outermost first.
    callees: VecDeque<Callee>,
    remainder: Remainder,
    row_count: i64,
}

impl Resumed {
    /// The procedure that the interpreter must call next.
    pub fn callee(&self) -> Option<&Callee> {
        self.callees.front()
    }
}

/// Why a run would end before its first operation.
#[derive(PartialEq, Eq)]
enum Obstacle {
    NoSnapshot,
    Other,
}

/// The first operation of a call, which shows that the request is worth sending, and where.
fn first_operation(
    routine: &Sendable,
    call: &Call,
    binding: metadata_lock::Binding,
) -> Result<Operation, Obstacle> {
    let mut run =
        Run::new(routine.prepared.clone(), call.clone(), binding, false).map_err(|_| Obstacle::Other)?;
    let first = run.advance(&[], Duration::ZERO).map(|step| step.operation.clone());
    first.ok_or(if run.lacks_snapshot() { Obstacle::NoSnapshot } else { Obstacle::Other })
}

impl Interpreter<'_> {
    /// The routine with which the TC should continue at the current instruction, and the binding of that instruction.
    pub(super) fn routine_at(
        &self,
        invocation: &mut Invocation<'_>,
        machine: &Machine<'_>,
    ) -> Option<(Rc<Translated>, Rc<Compiled>)> {
        let (loaded, version, scope) = (invocation.loaded, invocation.version, &invocation.scope);
        let is_possible = self.programs.frozen_now.is_none() && self.transaction.can_call_routine(&self.cx);
        let number = loaded.program.statement_at(machine.position()).filter(|_| is_possible)?;
        let statement = loaded.binding(number, version, scope)?.statement;
        if !(uses_tables(&statement) || matches!(**statement, Statement::Call(_)))
            || version != self.version()
        {
            return None;
        }
        let mut known = loaded.routine.borrow().clone().filter(|known| known.applies(version, scope));
        if !known.as_ref().is_some_and(|known| known.is_complete())
            && invocation.translations < TRANSLATIONS_MAX
        {
            invocation.translations += 1;
            known = Some(Rc::new(self.translate(loaded, version, scope)));
            loaded.routine.replace(known.clone());
        }
        known
            .filter(|known| {
                known.sendable.as_ref().is_some_and(|routine| routine.entries[machine.position()])
            })
            .zip(Some(statement))
    }

    /// Runs a routine from the current instruction, whose statement is `first`, and moves the machine to where it has stopped.
    pub(super) async fn run_remotely(
        &mut self,
        (translated, first): (Rc<Translated>, Rc<Compiled>),
        machine: &mut Machine<'_>,
    ) -> Result<Remainder, SqlError> {
        let members: Option<Vec<Rc<Loaded>>> =
            translated.members.iter().map(|member| member.loaded.upgrade()).collect();
        let (Some(members), Some(routine), Some(binding)) =
            (members, &translated.sendable, self.transaction.binding_of(&self.cx, &first))
        else {
            return Ok(Remainder::Whole);
        };
        let is_running = |callee: &Rc<Loaded>| {
            let (own, mut frames) = (&callee.program.stored, self.programs.frames.iter());
            frames.any(|frame| frame.program.stored.name == own.name)
        };
        if members[1..].iter().any(is_running) || self.user_locks.check().is_err() {
            return Ok(Remainder::Whole);
        }
        let now = self.programs.statement_time(&self.cx);
        let mut call = Call {
            digest: routine.digest,
            routine: Vec::new(),
            frame: Frame { procedure: 0, position: machine.position(), values: machine.values().to_vec() },
            settings: Settings {
                now,
                zone_offset: self.session.time_zone().local(now) - now,
                is_time_fixed: self.session.fixed_time().is_some(),
                counts_found_rows: self.found_rows,
                reads_snapshot: self.transaction.read_consistency(&self.cx) == Consistency::Transaction,
                snapshot: self.transaction.transaction_moment(binding.catalog).await,
            },
            held: self.transaction.held_tables(),
        };
        let mut first = first_operation(routine, &call, binding);
        let has_new_snapshot = first == Err(Obstacle::NoSnapshot)
            && self.runner.transaction.open_snapshot_early(&self.runner.cx).await;
        if has_new_snapshot {
            call.settings.snapshot = self.transaction.transaction_moment(binding.catalog).await;
            first = first_operation(routine, &call, binding);
        }
        let outcome = match first {
            Ok(first) => self.send_call(routine, call, &first, binding).await,
            Err(_) => Ok(None),
        };
        let has_read = |outcome: &Outcome| outcome.tally.selects > 0 || outcome.ending == Ending::NoRow;
        if has_new_snapshot && !outcome.as_ref().is_ok_and(|outcome| outcome.as_ref().is_some_and(has_read)) {
            self.transaction.close_unused_snapshot();
        }
        match outcome {
            Ok(Some(outcome)) => self
                .continue_from(outcome, &translated, &members, machine)
                .inspect_err(|_| self.transaction.discard()),
            Ok(None) => Ok(Remainder::Whole),
            Err(failure) => Ok(Remainder::Failed(failure)),
        }
    }

    /// Sends a call, and sends it again with its routine if the TC lacks that.
    async fn send_call(
        &mut self,
        routine: &Sendable,
        mut call: Call,
        first: &Operation,
        binding: metadata_lock::Binding,
    ) -> Result<Option<Outcome>, Failure> {
        loop {
            let request = twofold_proto::operation::routine::request(
                first,
                routine.prepared.may_write,
                &call.to_bytes(),
            );
            match self
                .runner
                .transaction
                .call_routine(&self.runner.cx, request, binding, &routine.tables)
                .await?
            {
                Some(Outcome { ending: Ending::UnknownRoutine, .. }) if call.routine.is_empty() => {
                    call.routine.clone_from(&routine.bytes);
                }
                outcome => return Ok(outcome),
            }
        }
    }

    fn continue_from(
        &mut self,
        Outcome { ending, frames, tally, row_count, .. }: Outcome,
        translated: &Translated,
        members: &[Rc<Loaded>],
        machine: &mut Machine<'_>,
    ) -> Result<Remainder, SqlError> {
        let mut frames = frames.into_iter();
        let Some(own) = frames.next() else { return Ok(Remainder::Whole) };
        self.count_remote(tally);
        let (mut caller, mut callees) = ((0, own.position), VecDeque::new());
        for frame in frames {
            let call = translated.members[caller.0].calls.iter().find(|(position, _)| *position == caller.1);
            let (Some((_, call)), Some(loaded)) = (call, members.get(frame.procedure)) else {
                return Err(
                    Error::new(ErrorCode::Malformed, "a data node has returned an invalid call").into()
                );
            };
            caller = (frame.procedure, frame.position);
            callees.push_back(Callee { loaded: loaded.clone(), call: call.clone(), frame });
        }
        let remainder = match ending {
            Ending::Exit | Ending::UnknownRoutine => Remainder::Whole,
            Ending::NoRow => Remainder::NoRow,
            Ending::LockTimeout(text) => {
                Remainder::Failed(Error::new(ErrorCode::LockWaitTimeout, text).into())
            }
        };
        let row_count = row_count.map_or(self.session.row_count, i64::from);
        self.resume(own, Box::new(Resumed { callees, remainder, row_count }), machine)
    }

    /// Gives a procedure that has just been called the state that the TC has left it in, if there is one.
    pub(super) fn resume_callee(&mut self, machine: &mut Machine<'_>) -> Result<Option<Remainder>, SqlError> {
        let Some(mut resumed) = self.programs.resumed.take() else { return Ok(None) };
        resumed.callees.pop_front().map(|callee| self.resume(callee.frame, resumed, machine)).transpose()
    }

    /// A frame that has a callee stands at its CALL. The interpreter runs that again, and so enters the callee.
    fn resume(
        &mut self,
        frame: Frame,
        resumed: Box<Resumed>,
        machine: &mut Machine<'_>,
    ) -> Result<Remainder, SqlError> {
        machine.restore(frame)?;
        if resumed.callees.is_empty() {
            self.session.row_count = resumed.row_count;
            return Ok(resumed.remainder);
        }
        self.programs.resumed = Some(resumed);
        Ok(Remainder::Whole)
    }

    /// Leaves the session as the statements would have that the TC has completed.
    fn count_remote(&mut self, tally: Tally) {
        let statements = tally.row_statements().saturating_add(tally.calls);
        for (counter, count) in [
            (Counter::ProgramStatements, statements),
            (Counter::Select, tally.selects),
            (Counter::Insert, tally.inserts),
            (Counter::Update, tally.updates),
            (Counter::Delete, tally.deletes),
            (Counter::CallProcedure, tally.calls),
            (Counter::RowsInserted, tally.inserts),
            (Counter::RowsUpdated, tally.rows_updated),
            (Counter::RowsDeleted, tally.rows_deleted),
        ] {
            self.presence.count(counter, count.into());
        }
        (0..statements).for_each(|_| self.share.spend_operation());
        if tally.selects > 0 {
            self.session.found_rows = 1;
        }
        if statements > 0 {
            self.session.warnings = Warnings::default();
        }
    }

    /// Finishes the statement at which the TC has stopped: with its failure, or else as a SELECT that has found no row.
    pub(super) fn finish_remote(
        &mut self,
        failure: Option<Failure>,
        invocation: &Invocation<'_>,
        machine: &mut Machine<'_>,
    ) -> Result<(), SqlError> {
        let program = &invocation.loaded.program;
        self.count_statement(
            program.statement_at(machine.position()).and_then(|number| program.statements[number].kind),
        );
        let Some(failure) = failure else {
            (self.session.row_count, self.session.found_rows, self.session.warnings) = Default::default();
            let context = self.assigning(&[], &invocation.memory);
            context.warnings.borrow_mut().push(Level::Warning, no_data());
            return machine.complete(&Values::new(), &context, &mut self.session.warnings, 0);
        };
        self.count(Counter::Errors);
        self.transaction.discard_if_ended();
        let killed = self.presence.check().err().filter(|_| is_cancellation(&failure.error));
        let error = killed.unwrap_or_else(|| self.wait_failed(failure));
        if self.is_rolled_back_by_schema_change(&error) {
            return Err(self.explain_rollback(error));
        }
        self.session.warnings = error_warnings(&error);
        Err(error)
    }
}
