//! Evaluates expressions that call stored functions. [`twofold_expr::expression::stored_call`] explains how they wait.

use twofold_expr::{
    error::SqlError,
    expression::{
        Context,
        stored_call::{Callee, Request},
        tree::Expr,
        user_lock,
    },
};
use twofold_sql_plan::operators::ColumnId;

use super::{Env, Opened, Output, rows::all_hold};

impl Env<'_> {
    /// Whether one of these expressions calls a stored function.
    pub(super) fn must_wait_for<'x>(&self, exprs: impl IntoIterator<Item = &'x Expr>) -> bool {
        self.backend.runs_programs() && exprs.into_iter().any(Expr::calls_stored)
    }

    /// Repeats a computation on one row until all functions that it calls have run. Only the last repetition has effects.
    pub(super) async fn with_calls<T>(
        &mut self,
        mut compute: impl FnMut(&Context<'_>) -> Result<T, SqlError>,
    ) -> Result<T, SqlError> {
        let (context, mut calls) = (&self.context, Some(Box::default()));
        loop {
            let warnings = context.warnings.take();
            let variables = context.variables.map(|variables| variables.borrow().clone());
            context.stored_calls.replace(calls);
            let result = compute(context);
            calls = context.stored_calls.take();
            let own = context.warnings.replace(warnings);
            let Some(((callee, view, arguments), calls)) =
                calls.as_mut().and_then(|calls| Some((calls.take_pending()?, calls)))
            else {
                context.warnings.borrow_mut().append(own);
                return result;
            };
            if let (Some(assigned), Some(before)) = (context.variables, variables) {
                assigned.replace(before);
            }
            let value = match &callee {
                Callee::Stored(key) => {
                    let request = Request { key: key.clone(), arguments };
                    match view {
                        Some(view) => self.backend.call_function_from(&view, &request, context).await?,
                        None => self.backend.call_function(&request, context).await?,
                    }
                }
                Callee::UserLock(function) => {
                    let request = user_lock::request(*function, &arguments, context)?;
                    self.backend.call_lock_function(request).await?
                }
            };
            calls.complete(callee, value);
        }
    }
}

/// A filter whose conditions call functions. Like [`project`], it passes each row on by itself, so that a LIMIT stops the calls.
pub(super) fn filter<'e>(input: Opened<'e>, conditions: &'e [Expr]) -> Opened<'e> {
    let sorted = input.sorted;
    let filtered = Opened::new(async move |env, sink| {
        input
            .each(env, async |env, batch| {
                let mut output = Output::new(batch.width());
                for row in batch.rows() {
                    if env.with_calls(|context| all_hold(conditions, row, context)).await? {
                        _ = output.push(row.iter().cloned());
                        output.pass(env, sink).await?;
                    }
                }
                Ok(())
            })
            .await
    });
    filtered.sorted(sorted)
}

/// A projection whose values call functions.
pub(super) fn project<'e>(input: Opened<'e>, exprs: &'e [(ColumnId, Expr)]) -> Opened<'e> {
    let sorted = input.sorted;
    let projected = Opened::new(async move |env, sink| {
        let mut output = Output::new(exprs.len());
        input
            .each(env, async |env, batch| {
                for row in batch.rows() {
                    let (mut values, mut memory) = (Vec::with_capacity(exprs.len()), env.context.keep());
                    for (_, expr) in exprs {
                        let value = env.with_calls(|context| expr.evaluate(row, context)).await?;
                        memory.more_for(&value)?;
                        values.push(value);
                    }
                    drop(memory);
                    _ = output.push(values);
                    output.pass(env, sink).await?;
                }
                Ok(())
            })
            .await
    });
    projected.sorted(sorted)
}
