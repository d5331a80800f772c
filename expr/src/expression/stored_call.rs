//! Calls of stored functions, as far as expressions are concerned.
//!
//! Evaluation cannot wait, and a stored function can run queries. A call without a result therefore records a [`Request`]
//! and fails. The executor runs the function, stores the result and evaluates that one expression again. This preserves the
//! order of calls and the laziness of CASE, IF, AND and OR.

use twofold_proto::stored_program::{ProgramKey, ProgramKind};

use super::{Function, function::Call, named_function::NamedFunction, tree::Expr};
use crate::{
    error::{SqlError, codes},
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
#[doc(hidden)]
#[derive(Clone, PartialEq, Debug)]
pub struct CallingView {
    /// The catalog name of the outermost view around the call, which errors name.
    pub name: String,
    /// The user and host of the innermost SQL SECURITY DEFINER view around the call. That account is the caller.
    pub definer: Option<(String, String)>,
}

/// The position of a call's first argument. Before it come the result's type, the function's database and name, and the three
/// values of a [`CallingView`].
pub(super) const FIRST_ARGUMENT: usize = 6;

/// The calls that one expression makes for one row.
#[derive(Debug, Default)]
pub struct Calls {
    /// The results so far, in the order of the calls.
    results: Vec<(ProgramKey, Datum)>,
    /// How many of them the present evaluation has used.
    used: usize,
    /// The call at which evaluation has stopped.
    pub pending: Option<Request>,
    /// The view that makes that call.
    view: Option<CallingView>,
}

impl Calls {
    /// Takes the view that makes the pending call.
    #[doc(hidden)]
    pub fn take_view(&mut self) -> Option<CallingView> {
        self.view.take()
    }

    /// Stores the result of the call that was pending, for the next evaluation.
    pub fn answer(&mut self, key: ProgramKey, value: Datum) {
        self.results.truncate(self.used);
        self.results.push((key, value));
        self.used = 0;
    }
}

impl Expr {
    /// A call of a stored function whose result has this type.
    pub fn stored_call(key: &ProgramKey, returns: SqlType, arguments: Vec<Expr>) -> Expr {
        Expr::stored_call_from(None, key, returns, arguments)
    }

    /// Like [`Expr::stored_call`], for a call that may be in the query of a view.
    #[doc(hidden)]
    pub fn stored_call_from(
        view: Option<&CallingView>,
        key: &ProgramKey,
        returns: SqlType,
        arguments: Vec<Expr>,
    ) -> Expr {
        let name = |name: &str| Expr::Constant(name.into(), SqlType::Varchar(64));
        let definer = view.and_then(|view| view.definer.as_ref());
        let head: [Expr; FIRST_ARGUMENT] = [
            Expr::Constant(Datum::Null, returns),
            name(&key.database),
            name(&key.name),
            view.map_or(Expr::NULL, |view| name(&view.name)),
            definer.map_or(Expr::NULL, |(user, _)| name(user)),
            definer.map_or(Expr::NULL, |(_, host)| name(host)),
        ];
        Expr::Call(Function::Stored, head.into_iter().chain(arguments).collect())
    }

    /// Whether it contains a call of a stored function.
    pub fn calls_stored(&self) -> bool {
        let mut calls = matches!(self, Expr::Call(Function::Stored, _)) && self.as_named().is_none();
        self.each_child(&mut |child| calls = calls || child.calls_stored());
        calls
    }
}

/// The error for a call where the executor cannot wait for it.
pub fn misplaced() -> SqlError {
    SqlError::not_supported("a stored function in this position")
}

/// Evaluates the expression that [`Expr::stored_call`] builds.
pub(super) fn call(call: &Call<'_>) -> Result<Datum, SqlError> {
    if let Some(function) = NamedFunction::of(&call.values[1], &call.values[2]) {
        return function.evaluate(&call.values[FIRST_ARGUMENT..], call.context);
    }
    let mut calls = call.context.stored_calls.borrow_mut();
    let calls = calls.as_mut().ok_or_else(misplaced)?;
    let key = ProgramKey::new(ProgramKind::Function, &call.text(1), &call.text(2));
    // A condition with RAND() can take another branch this time.
    if let Some((_, value)) = calls.results.get(calls.used).filter(|(called, _)| *called == key) {
        calls.used += 1;
        return Ok(value.clone());
    }
    if calls.pending.is_none() {
        let name = |index: usize| (call.values[index] != Datum::Null).then(|| call.text(index).into_owned());
        calls.view = name(3).map(|view| CallingView { name: view, definer: name(4).zip(name(5)) });
        calls.pending = Some(Request { key, arguments: call.values[FIRST_ARGUMENT..].to_vec() });
    }
    Err(SqlError::new(codes::INTERNAL, "a stored function has not been run"))
}
