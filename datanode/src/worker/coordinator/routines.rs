//! Runs the statements of a stored procedure without a round trip to the client for each. See `docs/internals/routines.md`.
//!
//! Each step is an ordinary statement of one operation, so participants know nothing of routines.

use twofold_expr::program::routine::{Call, Ending, Outcome, Run};
use twofold_proto::{
    error::Error,
    ids::TransactionId,
    link::links::LinkId,
    message::{COMMIT, LockOptions, TransactionReq, WhenLocked},
    operation::{metadata_lock::Binding, routine::Writes},
    time::Time,
    wire::Malformed,
};

use super::{CoordinatorState, Statement, answers::answer_open};
use crate::worker::context::{BYTES_PER_UNIT, Context};

/// A routine, and the request that has started it.
#[derive(Debug)]
pub(super) struct Running {
    run: Run,
    request: TransactionReq,
    options: LockOptions,
    began: Time,
    /// The memory that is held for it during the current step.
    pub bytes: usize,
}

impl Running {
    /// Tells the client how far it has come.
    pub fn answer(&self, cx: &mut Context, client: LinkId) {
        answer_open(cx, client, self.request.request, self.run.to_result());
    }

    /// Likewise, after its step has failed and has been undone.
    pub fn fail(mut self, cx: &mut Context, client: LinkId, error: &Error) {
        self.run.fail(error);
        self.answer(cx, client);
    }
}

impl CoordinatorState {
    /// Starts the routine of a request.
    pub(super) fn begin_routine(
        &mut self,
        cx: &mut Context,
        id: TransactionId,
        request: TransactionReq,
        options: LockOptions,
        (binding, call): (Binding, &[u8]),
    ) -> Result<(), Malformed> {
        if request.has(COMMIT) {
            return Err(Malformed("TransactionReq: a routine cannot commit"));
        }
        let (call, coordinated) = (Call::decode(call)?, &self.coordinated[&id]);
        cx.pacing.charge(call.routine.len() as u64);
        // A worker whose catalog is behind or ahead cannot prepare the routine, and the client then runs the statement itself.
        let Some(routine) = self.routines.find(&call, &|table| cx.tables.get(table).cloned()) else {
            let ending = if call.routine.is_empty() { Ending::UnknownRoutine } else { Ending::Exit };
            let outcome = Outcome { ending, held: call.held, ..Outcome::default() };
            answer_open(cx, coordinated.client, request.request, outcome.to_result(&Writes::default()));
            return Ok(());
        };
        let run = Run::new(routine, call, binding, coordinated.serializable)?;
        self.continue_routine(
            cx,
            id,
            Box::new(Running { run, request, options, began: cx.now, bytes: 0 }),
            &[],
        );
        Ok(())
    }

    /// Gives a routine the result of its last step. Sends the next one, or answers the client.
    pub(super) fn continue_routine(
        &mut self,
        cx: &mut Context,
        id: TransactionId,
        mut routine: Box<Running>,
        result: &[u8],
    ) {
        let (cost, mut operation) = (routine.run.cost(), Vec::new());
        let step = routine.run.advance(result, cx.now.since(routine.began)).map(|step| {
            step.binding.encode_in(step.snapshot, step.operation, &mut operation);
            (step.completed, step.is_trial)
        });
        cx.pacing.charge((routine.run.cost() - cost) / BYTES_PER_UNIT as u64);
        let Some((completed, is_trial)) = step else {
            let coordinated = self.coordinated.get_mut(&id).expect("it has a routine");
            coordinated.last_used = cx.now;
            return routine.answer(cx, coordinated.client);
        };
        #[cfg(feature = "mutations")]
        let completed = if cx.mutated(crate::mutation::Mutation::UndoWholeRoutine) { 0 } else { completed };
        let mut statement = Statement::new(&routine.request, routine.options);
        statement.number = statement.number.saturating_add(completed);
        if is_trial {
            statement.options.when_locked = WhenLocked::Fail;
        }
        routine.bytes = routine.run.bytes();
        statement.routine = Some(routine);
        self.send_operations(cx, id, statement, 1, &operation).expect("it was encoded here");
    }
}
