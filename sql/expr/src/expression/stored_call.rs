//! Calls of stored functions, as far as expressions are concerned.
//!
//! Evaluation cannot wait, and a stored function can run queries. A call without a result therefore records a [`Request`]
//! and fails. The executor runs the function, stores the result and evaluates that one expression again. This preserves the
//! order of calls and the laziness of CASE, IF, AND and OR.

use twofold_proto::catalog::stored_program::ProgramKey;

use super::{Context, Function, function::Call, tree::Expr};
use crate::{
    error::{SqlError, codes},
    program::call_codec,
    types::SqlType,
    value::Datum,
};

/// A function to run.
#[derive(Clone, PartialEq, Debug)]
pub struct Request {
    /// The function.
    pub key: ProgramKey,
    /// The values of its parameters.
    pub arguments: Vec<Datum>,
}

/// The view whose query contains a call.
#[derive(Clone, PartialEq, Debug)]
pub struct CallingView {
    /// The catalog name of the outermost view around the call, which errors name.
    pub name: String,
    /// The user and host of the innermost SQL SECURITY DEFINER view around the call. That account is the caller.
    pub definer: Option<(String, String)>,
}

/// The subject of an [`Awaited`] call.
#[derive(Clone, PartialEq, Debug)]
pub enum Callee {
    /// A stored function.
    Stored(ProgramKey),
    /// SLEEP, GET_LOCK or one of its relatives, in a statement that uses tables.
    UserLock(Function),
}

impl Callee {
    pub(super) fn name(&self) -> &str {
        match self {
            Callee::Stored(key) => &key.name,
            Callee::UserLock(function) => function.name(),
        }
    }
}

/// A call that the executor waits for.
#[derive(Clone, PartialEq, Debug)]
pub struct Awaited {
    /// The function.
    pub callee: Callee,
    /// The type of its result.
    pub returns: SqlType,
    /// The view whose query has the call, if any.
    pub view: Option<CallingView>,
}

/// The calls that one expression makes for one row.
#[derive(Debug, Default)]
pub struct Calls {
    /// The results so far, in the order of the calls.
    results: Vec<(Callee, Datum)>,
    /// How many of them the present evaluation has used.
    used: usize,
    /// The call at which evaluation has stopped, if it is that of a stored function.
    pub pending: Option<Request>,
    /// The view that makes that call.
    view: Option<CallingView>,
    /// Otherwise the lock function at which it has stopped, and its arguments.
    pending_lock: Option<(Function, Vec<Datum>)>,
}

impl Calls {
    /// Takes the call at which evaluation has stopped, its view and its arguments.
    pub fn take_pending(&mut self) -> Option<(Callee, Option<CallingView>, Vec<Datum>)> {
        match self.pending.take() {
            Some(Request { key, arguments }) => Some((Callee::Stored(key), self.view.take(), arguments)),
            None => {
                self.pending_lock.take().map(|(function, values)| (Callee::UserLock(function), None, values))
            }
        }
    }

    /// Stores the result of the stored function that was pending, for the next evaluation.
    pub fn answer(&mut self, key: ProgramKey, value: Datum) {
        self.complete(Callee::Stored(key), value);
    }

    /// Like [`Calls::answer`], for any call.
    pub fn complete(&mut self, callee: Callee, value: Datum) {
        self.results.truncate(self.used);
        self.results.push((callee, value));
        self.used = 0;
    }
}

impl Context<'_> {
    /// Whether evaluation may be passing again through this position of the text, which preceded a call that it had to wait for.
    pub(super) fn is_repeating(&self, position: u64) -> bool {
        self.user_locks.is_some_and(|calls| calls.has_answers_after(position))
            || self.stored_calls.borrow().as_ref().is_some_and(|calls| calls.used < calls.results.len())
    }
}

impl Expr {
    /// A call of a stored function whose result has this type.
    pub fn stored_call(
        key: ProgramKey,
        view: Option<CallingView>,
        returns: SqlType,
        arguments: Vec<Expr>,
    ) -> Expr {
        Expr::Awaited(Box::new(Awaited { callee: Callee::Stored(key), returns, view }), arguments)
    }

    /// Whether it contains a call that the executor waits for.
    pub fn calls_stored(&self) -> bool {
        let mut calls = matches!(self, Expr::Awaited(..));
        self.each_child(&mut |child| calls = calls || child.calls_stored());
        calls
    }
}

/// The error for a call where the executor cannot wait for it.
pub fn misplaced() -> SqlError {
    SqlError::not_supported("a stored function in this position")
}

impl Awaited {
    #[inline(never)]
    pub(super) fn evaluate(
        &self,
        arguments: &[Expr],
        row: &[Datum],
        context: &Context<'_>,
    ) -> Result<Datum, SqlError> {
        let arguments = context.together(arguments.iter().map(|argument| argument.evaluate(row, context)))?;
        let mut calls = context.stored_calls.borrow_mut();
        let calls = calls.as_mut().ok_or_else(misplaced)?;
        // A condition with RAND() can take another branch this time.
        if let Some((_, value)) = calls.results.get(calls.used).filter(|(called, _)| *called == self.callee) {
            calls.used += 1;
            return Ok(value.clone());
        }
        match &self.callee {
            _ if calls.pending.is_some() || calls.pending_lock.is_some() => {}
            Callee::Stored(key) => {
                (calls.pending, calls.view) =
                    (Some(Request { key: key.clone(), arguments }), self.view.clone());
            }
            Callee::UserLock(function) => calls.pending_lock = Some((*function, arguments)),
        }
        Err(SqlError::new(codes::INTERNAL, "a stored function has not been run"))
    }
}

/// The body of [`Function::Stored`], which only a caller of [`Function::call`] reaches.
pub(super) fn call(call: &Call<'_>) -> Result<Datum, SqlError> {
    let values = call.values.iter().map(|value| Expr::Constant(value.clone(), SqlType::Null));
    match call_codec::restored(values.collect()) {
        Expr::Call(..) => Err(misplaced()),
        restored => restored.evaluate(&[], call.context),
    }
}
