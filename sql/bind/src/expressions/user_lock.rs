//! GET_LOCK and its relatives. [`user_lock`] explains how statements wait for them.

use twofold_expr::{
    error::SqlError,
    expression::{Function, tree::Expr, user_lock},
};
use twofold_sql_syntax::ast::{self, Expr as Ast};

use super::{
    call::{position, wrong_count},
    names::Names,
};
use crate::{
    Binder,
    queries::evaluation::Calls,
    tree::{Given, Select, Statement},
};

impl Binder<'_> {
    /// Binds a call of a lock function. Returns `None` for other functions.
    pub(super) fn user_lock_call(
        &self,
        name: &str,
        call: &ast::Call,
        arguments: &[&Ast],
        names: &Names<'_>,
    ) -> Result<Option<Expr>, SqlError> {
        let function = match name {
            "get_lock" => Function::GetLock,
            "release_lock" => Function::ReleaseLock,
            "release_all_locks" => Function::ReleaseAllLocks,
            "is_free_lock" => Function::IsFreeLock,
            "is_used_lock" => Function::IsUsedLock,
            "sleep" => Function::Sleep,
            _ => return Ok(None),
        };
        if 1 + arguments.len() != function.arguments().0 {
            return Err(wrong_count(name));
        }
        if self.within.is_some() {
            return Err(user_lock::misplaced());
        }
        let mut bound = vec![position(call)];
        for argument in arguments {
            bound.push(self.expr(argument, names)?);
        }
        let call = self.call(function, bound, names)?;
        let Some(programs) = self.programs.filter(|_| self.parsed.uses_rows) else {
            self.calls_user_locks.set(true);
            return Ok(Some(call));
        };
        programs.note_use();
        self.calls_functions.set(true);
        self.count_volatile(Calls::OTHER);
        Ok(Some(user_lock::call_per_row(call)))
    }

    /// Refuses a statement that waits for a lock function by being evaluated again, if that could repeat other effects.
    pub(crate) fn check_user_locks(&self, statement: &Statement) -> Result<(), SqlError> {
        match statement {
            _ if !self.calls_user_locks.get() => Ok(()),
            // Evaluating the statement again would run them again.
            _ if self.calls_functions.get() => {
                Err(SqlError::not_supported("SLEEP and user lock functions together with a stored function"))
            }
            Statement::Set(_) => Ok(()),
            Statement::Select(select) if reads_nothing(select) => Ok(()),
            _ => Err(user_lock::misplaced()),
        }
    }
}

/// Whether neither a query nor any of its subqueries has a source of rows.
fn reads_nothing(select: &Select) -> bool {
    let given = select.given.iter().filter_map(|given| match given {
        Given::Subquery(subquery) => Some(&subquery.select),
        Given::Outer(_) => None,
    });
    let applied = select.applied.iter().chain(select.group.iter().flat_map(|group| &group.applied));
    select.from.sources.is_empty()
        && given.chain(applied.map(|apply| &apply.subquery.select)).all(reads_nothing)
}
