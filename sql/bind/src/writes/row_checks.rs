//! What the binder learns about a statement as a whole, and the conditions that it puts on written rows.

use std::{rc::Rc, time::Duration};

use twofold_expr::{
    error::{SqlError, codes},
    expression::{Context, tree::Expr},
    value::Datum,
};
use twofold_proto::{
    catalog::constraint::Check,
    error::{Error, ErrorCode},
    ids::TableId,
};
use twofold_sql_accounts::name::TableName;

use super::{Binder, expressions::variable_copies::VariableCopies};

/// What the executor needs besides a [`Statement`](super::tree::Statement).
#[derive(Clone, Debug, Default)]
pub struct Extras {
    /// Whether it only evaluates expressions: SET, DO, the arguments of CALL, or a condition or value in a stored program.
    pub is_evaluation: bool,
    /// Whether its subqueries read as with FOR SHARE.
    pub shares_sources: bool,
    /// Whether EXPLAIN has FORMAT=JSON.
    pub explains_as_json: bool,
    /// The hint MAX_EXECUTION_TIME.
    pub time_limit: Option<Duration>,
    /// Whether it has SET_VAR hints.
    pub has_variable_hints: bool,

    /// The conditions on the rows that it writes.
    pub row_checks: Option<Rc<RowChecks>>,
    /// The condition of the view that it inserts through. REPLACE must not delete other rows.
    pub replaceable: Option<Rc<Expr>>,
    /// What a change of partitions does to the rows.
    pub partition_work: Option<Rc<super::definitions::partition_change::PartitionWork>>,
    /// Set if its copies of user variables are large enough to be charged.
    pub variable_copies: Option<Rc<VariableCopies>>,
}

/// The conditions that the API node tests on each row that a statement writes, as it is stored.
#[derive(Clone, Debug, Default)]
pub struct RowChecks {
    /// The view that it writes through, and the condition of its WITH CHECK OPTION.
    pub view: Option<(TableName, Expr)>,
    pub partitions: Vec<PartitionCheck>,
    /// The CHECK constraints that read a TIMESTAMP outside UTC, and the conditions under which they are violated.
    pub local: Vec<(TableId, Check, Expr)>,
}

/// A condition that the logical partitions of a table put on its new rows.
#[derive(Clone, Debug)]
pub struct PartitionCheck {
    pub table: TableId,
    pub condition: Expr,
    pub rule: PartitionRule,
}

#[derive(Clone, Debug)]
pub enum PartitionRule {
    /// The row has a partition. This is the partitioning expression, unless that is a list of columns.
    Covered(Option<Expr>),
    /// It is in a partition that the statement names.
    Selected,
    /// The purge of a dropped or truncated partition would not delete it.
    NotPurged,
}

/// The runner waits for the end of the purge, and then repeats the statement.
pub fn purge_in_progress() -> SqlError {
    Error::new(
        ErrorCode::TableChanged,
        "the rows of a dropped or truncated partition are still being deleted",
    )
    .into()
}

impl RowChecks {
    /// Error 1369 if the view would not show this row, 3819 if it violates a CHECK constraint, and 1526 if it has no partition.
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
        for (_, check, violation) in self.local.iter().filter(|(own, ..)| *own == table) {
            if violation.holds(row, context)? {
                return Ok(Some(check.violation().into()));
            }
        }
        for check in self.partitions.iter().filter(|check| check.table == table) {
            if !check.condition.holds(row, context)? {
                let value = match &check.rule {
                    PartitionRule::Covered(value) => value,
                    PartitionRule::Selected => {
                        let text = "Found a row not matching the given partition set";
                        return Ok(Some(SqlError::new(codes::OUTSIDE_SELECTED_PARTITIONS, text)));
                    }
                    PartitionRule::NotPurged => return Err(purge_in_progress()),
                };
                let value = value.as_ref().map(|value| value.evaluate(row, context)).transpose()?;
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
    pub fn take_extras(&self) -> Extras {
        Extras {
            variable_copies: self.variable_copies.take(),
            time_limit: self.parsed.time_limit,
            has_variable_hints: !self.parsed.variable_hints.is_empty(),
            ..self.extras.take()
        }
    }
}
