//! The encoded form of declarations, and of the calls of stored functions, user locks and [newer](Function::is_newer) functions.
//!
//! Each is written as a call of [`Function::Stored`]. Six constants precede its arguments: a NULL of the result's type, a database, a
//! name, and the name, user and host of a calling view. Only a stored function has a database. The name of a function that SQL cannot
//! call by that name alone begins with [`SIGN`].

use std::borrow::Cow;

use twofold_proto::catalog::{
    DeclaredType,
    stored_program::{ProgramKey, ProgramKind},
};

use crate::{
    expression::{
        Function,
        declaration::Declaration,
        stored_call::{Awaited, Callee, CallingView},
        tree::Expr,
    },
    types::SqlType,
    value::Datum,
};

/// The position of the first argument.
pub(crate) const FIRST_ARGUMENT: usize = 6;
const SIGN: &str = "+ ";
/// The name of [`Expr::Declared`], whose arguments are the value and the declared type.
const DECLARED: &str = "+ declared";

/// The arguments of [`Function::Stored`] for such a call; empty for any other expression.
pub(crate) fn flattened(call: &Expr) -> Vec<Expr> {
    let text = |text: &str| Expr::Constant(text.into(), SqlType::Varchar(64));
    let with_head = |returns, database: &str, name: &str, view: Option<&CallingView>, arguments: &[Expr]| {
        let definer = view.and_then(|view| view.definer.as_ref());
        let head: [Expr; FIRST_ARGUMENT] = [
            Expr::Constant(Datum::Null, returns),
            text(database),
            text(name),
            view.map_or(Expr::NULL, |view| text(&view.name)),
            definer.map_or(Expr::NULL, |(user, _)| text(user)),
            definer.map_or(Expr::NULL, |(_, host)| text(host)),
        ];
        head.into_iter().chain(arguments.iter().cloned()).collect()
    };
    match call {
        Expr::Call(function, arguments) => with_head(
            function.fixed_type().unwrap_or(SqlType::Null),
            "",
            &encoded_name(*function),
            None,
            arguments,
        ),
        Expr::Awaited(call, arguments) => match &call.callee {
            Callee::Stored(key) => {
                with_head(call.returns, &key.database, &key.name, call.view.as_ref(), arguments)
            }
            Callee::UserLock(function) => {
                with_head(call.returns, "", &encoded_name(*function), None, arguments)
            }
        },
        Expr::Declared(value, declaration) => {
            let declared =
                Expr::Constant(Datum::Text(declaration.declared_type.to_string()), SqlType::Text(u32::MAX));
            with_head(declaration.sql_type, "", DECLARED, None, &[(**value).clone(), declared])
        }
        _ => Vec::new(),
    }
}

/// Reverses [`flattened`]. Other values remain a call of [`Function::Stored`], which no worker evaluates.
pub(crate) fn restored(mut values: Vec<Expr>) -> Expr {
    let text = |at: usize| match values.get(at) {
        Some(Expr::Constant(Datum::Text(text), _)) => Some(text.clone()),
        _ => None,
    };
    let (Some([Expr::Constant(_, returns), ..]), Some(database), Some(name)) =
        (values.get(..FIRST_ARGUMENT), text(1), text(2))
    else {
        return Expr::Call(Function::Stored, values);
    };
    let (returns, declared) = (*returns, text(FIRST_ARGUMENT + 1));
    let view = text(3).map(|name| CallingView { name, definer: text(4).zip(text(5)) });
    let mut arguments = values.split_off(FIRST_ARGUMENT);
    if database.is_empty() {
        if let Some(function) = decoded_name(&name).filter(|function| function.is_newer()) {
            return Expr::Call(function, arguments);
        }
        if let Some(text) = declared.filter(|_| name == DECLARED) {
            let declaration = Declaration { sql_type: returns, declared_type: DeclaredType::named(&text) };
            return Expr::Declared(Box::new(arguments.swap_remove(0)), Box::new(declaration));
        }
        if let Some(function) = decoded_name(&name) {
            return Expr::Awaited(
                Box::new(Awaited { callee: Callee::UserLock(function), returns, view }),
                arguments,
            );
        }
    }
    Expr::stored_call(ProgramKey::new(ProgramKind::Function, &database, &name), view, returns, arguments)
}

/// The size of the constants before a function's arguments, if each takes `unit` bytes besides its text.
pub(super) fn head_bytes(function: Function, unit: u64) -> u64 {
    FIRST_ARGUMENT as u64 * unit + encoded_name(function).len() as u64
}

/// How programs name a function.
pub(super) fn encoded_name(function: Function) -> Cow<'static, str> {
    if function.is_internal() { [SIGN, function.name()].concat().into() } else { function.name().into() }
}

/// Reverses [`encoded_name`].
pub(super) fn decoded_name(name: &str) -> Option<Function> {
    name.strip_prefix(SIGN).map_or_else(|| Function::from_name(name), |name| Function::find(name, true))
}
