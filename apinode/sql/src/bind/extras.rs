//! The clauses of a bound statement that the released types have no place for.

use std::rc::Rc;

use twofold_proto::{collation::Strength, ids::TableId};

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
    /// The strength of the collation of CREATE DATABASE or ALTER DATABASE.
    pub(crate) database_strength: Strength,
    pub(crate) account: Option<Rc<crate::role::AccountClauses>>,
    pub(crate) row_checks: Option<Rc<RowChecks>>,
    /// The condition of the view that it inserts through. REPLACE must not delete other rows.
    pub(crate) replaceable: Option<Rc<Expr>>,
    pub(crate) partition_work: Option<Rc<super::retention::PartitionWork>>,
    /// Set if its copies of user variables are large enough to be charged.
    pub(crate) variable_copies: Option<Rc<VariableCopies>>,
}

/// The conditions that the API node tests on each row that a statement writes, as it is stored.
#[derive(Clone, Debug, Default)]
pub(crate) struct RowChecks {
    /// The view that it writes through, and the condition of its WITH CHECK OPTION.
    pub view: Option<(TableName, Expr)>,
    pub partitions: Vec<PartitionCheck>,
}

/// That a row belongs to some logical partition of its table.
#[derive(Clone, Debug)]
pub(crate) struct PartitionCheck {
    pub table: TableId,
    pub condition: Expr,
    /// The partitioning expression, unless it is a list of columns.
    pub value: Option<Expr>,
}

impl RowChecks {
    /// Error 1369 if the view would not show this row, and 1526 if it has no partition.
    pub fn violation(
        &self,
        table: TableId,
        row: &[Datum],
        context: &Context<'_>,
    ) -> Result<Option<SqlError>, SqlError> {
        if let Some((view, condition)) = &self.view
            && !condition.holds(row, context)?
        {
            return Ok(Some(SqlError::new(
                codes::CHECK_OPTION_FAILED,
                format!("CHECK OPTION failed '{view}'"),
            )));
        }
        for check in self.partitions.iter().filter(|check| check.table == table) {
            if !check.condition.holds(row, context)? {
                let value = check.value.as_ref().map(|value| value.evaluate(row, context)).transpose()?;
                let value = value.map_or("from column_list".to_owned(), |value| value.text());
                return Ok(Some(SqlError::new(
                    codes::NO_PARTITION_FOR_VALUE,
                    format!("Table has no partition for value {value}"),
                )));
            }
        }
        Ok(None)
    }
}

impl Binder<'_> {
    /// Takes those of the statement that has been bound.
    #[doc(hidden)]
    pub fn take_extras(&self) -> Extras {
        Extras { variable_copies: self.variable_copies.take(), ..self.extras.take() }
    }
}
