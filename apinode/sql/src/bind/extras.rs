//! The clauses of a bound statement that the released types have no place for.

use std::rc::Rc;

use super::{Binder, TableName, variable_copies::VariableCopies};
use crate::{
    error::{SqlError, codes},
    expression::{Context, Expr},
    value::Datum,
};

/// What the executor needs besides a [`Statement`](super::Statement).
#[doc(hidden)]
#[derive(Clone, Debug, Default)]
pub struct Extras {
    /// Whether COMMIT or ROLLBACK closes the connection.
    pub releases: bool,
    /// Whether INSERT … ON DUPLICATE KEY UPDATE has IGNORE.
    pub(crate) ignores: bool,
    /// Whether it only evaluates expressions: SET, DO, the arguments of CALL, or a condition or value in a stored program.
    pub(crate) is_evaluation: bool,
    /// Whether its subqueries read as with FOR SHARE.
    pub(crate) shares_sources: bool,
    /// Whether SHOW STATUS has GLOBAL.
    pub(crate) shows_global: bool,
    pub(crate) view_check: Option<Rc<ViewCheck>>,
    /// Set if its copies of user variables are large enough to be charged.
    pub(crate) variable_copies: Option<Rc<VariableCopies>>,
}

/// The WITH CHECK OPTION of the view that a statement writes through.
#[derive(Debug)]
pub(crate) struct ViewCheck {
    pub view: TableName,
    /// A condition on the table's rows, as they are stored.
    pub condition: Expr,
}

impl ViewCheck {
    /// Error 1369 if the view would not show this row.
    pub fn violation(&self, row: &[Datum], context: &Context<'_>) -> Result<Option<SqlError>, SqlError> {
        let error =
            || SqlError::new(codes::CHECK_OPTION_FAILED, format!("CHECK OPTION failed '{}'", self.view));
        Ok((!self.condition.holds(row, context)?).then(error))
    }
}

impl Binder<'_> {
    /// Takes those of the statement that has been bound.
    #[doc(hidden)]
    pub fn take_extras(&self) -> Extras {
        Extras { variable_copies: self.variable_copies.take(), ..self.extras.take() }
    }
}
