//! GET_LOCK and its relatives, as far as expressions are concerned.
//!
//! Evaluation cannot wait. A call without an answer therefore records a [`Request`] and fails. The statement's runner
//! performs the request, stores the answer and evaluates the statement again. This preserves the order of calls and
//! the laziness of CASE, IF, AND and OR, and is valid only for statements that have no other effects before they finish.
//!
//! A statement that uses tables instead waits for each call [as for a stored function](super::stored_call); see [`call_per_row`].

use std::{cell::RefCell, collections::BTreeMap, time::Duration};

use super::{
    Context, Function,
    convert::{escaped, to_count},
    function::Call,
    stored_call::{Awaited, Callee},
    tree::Expr,
};
use crate::{
    error::{SqlError, codes},
    value::Datum,
};

/// The most characters in a lock's name.
pub const NAME_MAX: usize = 64;
/// The most calls in one statement. Each costs another evaluation of the statement.
pub(crate) const CALLS_MAX: usize = 1024;

/// What a call asks for. Names are in lower case.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Request {
    /// GET_LOCK, with how long it may wait; `None` waits forever.
    Get(String, Option<Duration>),
    /// RELEASE_LOCK.
    Release(String),
    /// RELEASE_ALL_LOCKS.
    ReleaseAll,
    /// IS_FREE_LOCK.
    IsFree(String),
    /// IS_USED_LOCK.
    IsUsed(String),
    /// SLEEP.
    Sleep(Duration),
}

/// The lock calls of one statement.
///
/// A call is identified by its position in the statement's text, so it runs once even if its expression was copied.
#[derive(Debug, Default)]
pub struct Calls {
    answers: RefCell<BTreeMap<u64, Datum>>,
    pending: RefCell<Option<(u64, Request)>>,
}

impl Calls {
    /// The request at which evaluation has stopped, if any.
    pub fn pending(&self) -> Option<Request> {
        self.pending.borrow().as_ref().map(|(_, request)| request.clone())
    }

    /// Whether a call after this position has been answered.
    pub(super) fn has_answers_after(&self, position: u64) -> bool {
        self.answers.borrow().range(position..).next().is_some()
    }

    /// Stores the result of the pending request.
    pub fn answer(&self, value: Datum) {
        if let Some((position, _)) = self.pending.take() {
            self.answers.borrow_mut().insert(position, value);
        }
    }
}

/// The error for a call in a statement that cannot be evaluated repeatedly.
pub fn misplaced() -> SqlError {
    SqlError::not_supported("SLEEP and user lock functions in this position")
}

/// Evaluates a call. Its first value is its position.
pub(super) fn call(&Call { function, values, context, .. }: &Call<'_>) -> Result<Datum, SqlError> {
    // Failing outside a running statement also keeps the planner from folding the call.
    let (Some(calls), [Datum::UInt(position), arguments @ ..]) = (context.user_locks, values) else {
        return Err(misplaced());
    };
    let request = request(function, arguments, context)?;
    let answers = calls.answers.borrow();
    if let Some(answer) = answers.get(position) {
        return Ok(answer.clone());
    }
    if answers.len() >= CALLS_MAX {
        return Err(SqlError::not_supported(format_args!(
            "more than {CALLS_MAX} user lock calls in a statement"
        )));
    }
    calls.pending.borrow_mut().get_or_insert((*position, request));
    Err(SqlError::new(codes::INTERNAL, "a user lock call has not been answered"))
}

/// Turns a call into one that the executor waits for each time that it is evaluated.
pub fn call_per_row(call: Expr) -> Expr {
    let returns = call.bound_type();
    match call {
        Expr::Call(function, mut values) => {
            let call = Awaited { callee: Callee::UserLock(function), returns, view: None };
            Expr::Awaited(Box::new(call), values.split_off(1))
        }
        other => other,
    }
}

/// What a call with these arguments asks for.
pub fn request(function: Function, arguments: &[Datum], context: &Context<'_>) -> Result<Request, SqlError> {
    Ok(match (function, arguments) {
        (Function::GetLock, [lock, timeout]) => {
            let seconds = if timeout.is_null() { 0 } else { to_count(timeout, context)? };
            Request::Get(name(lock)?, u64::try_from(seconds).ok().map(Duration::from_secs))
        }
        (Function::ReleaseLock, [lock]) => Request::Release(name(lock)?),
        (Function::IsFreeLock, [lock]) => Request::IsFree(name(lock)?),
        (Function::IsUsedLock, [lock]) => Request::IsUsed(name(lock)?),
        (Function::ReleaseAllLocks, []) => Request::ReleaseAll,
        (Function::Sleep, [seconds]) if seconds.is_null() || seconds.to_f64() < 0.0 => {
            return Err(SqlError::new(codes::WRONG_ARGUMENTS, "Incorrect arguments to sleep."));
        }
        (Function::Sleep, [seconds]) => {
            Request::Sleep(Duration::try_from_secs_f64(seconds.to_f64()).unwrap_or(Duration::MAX))
        }
        _ => return Err(misplaced()),
    })
}

/// Validates a name, which MySQL keeps in `utf8mb3`, and converts it to lower case.
fn name(value: &Datum) -> Result<String, SqlError> {
    let incorrect = |shown: &str| {
        let text = format!(
            "Incorrect user-level lock name '{shown:.192}'. The name is empty, NULL, or can not be expressed in the \
             current character-set."
        );
        SqlError::new(codes::USER_LOCK_WRONG_NAME, text)
    };
    let text = match value {
        Datum::Null => return Err(incorrect("NULL")),
        Datum::Binary(bytes) => str::from_utf8(bytes).map_err(|_| incorrect(&escaped(bytes)))?.to_owned(),
        other => other.text(),
    };
    if text.chars().count() > NAME_MAX {
        let text = format!("User-level lock name '{text:.192}' should not exceed {NAME_MAX} characters.");
        return Err(SqlError::new(codes::USER_LOCK_NAME_TOO_LONG, text));
    }
    if text.is_empty() || text.chars().any(|character| character.len_utf8() > 3) {
        return Err(incorrect(&text));
    }
    Ok(text.chars().map(|character| character.to_lowercase().next().unwrap_or(character)).collect())
}
