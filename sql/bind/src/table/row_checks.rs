//! The conditions that a statement puts on the rows that it writes.

use twofold_expr::{
    error::{SqlError, codes},
    expression::{Context, tree::Expr},
    value::Datum,
};
use twofold_proto::{
    catalog::constraint::Check,
    error::{Error, ErrorCode},
};
use twofold_sql_accounts::name::TableName;

use crate::{Binder, tree::BoundTable};

/// The conditions that the API node tests on each row that a statement writes to a table, as it is stored.
#[derive(Clone, PartialEq, Debug, Default)]
pub struct RowChecks {
    /// The view that it writes through, and the condition of its WITH CHECK OPTION.
    pub view: Option<(TableName, Expr)>,
    pub partitions: Vec<PartitionCheck>,
    /// The CHECK constraints that read a TIMESTAMP outside UTC, and the conditions under which they are violated.
    pub local: Vec<(Check, Expr)>,
}

/// A condition that the logical partitions of a table put on its new rows.
#[derive(Clone, PartialEq, Debug)]
pub struct PartitionCheck {
    pub condition: Expr,
    pub rule: PartitionRule,
}

#[derive(Clone, PartialEq, Debug)]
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
    pub fn violation(&self, row: &[Datum], context: &Context<'_>) -> Result<Option<SqlError>, SqlError> {
        if let Some((view, condition)) = &self.view
            && !condition.holds(row, context)?
        {
            return Ok(Some(SqlError::new(
                codes::CHECK_OPTION_FAILED,
                format!("CHECK OPTION failed '{view}'"),
            )));
        }
        for (check, violation) in &self.local {
            if violation.holds(row, context)? {
                return Ok(Some(check.violation().into()));
            }
        }
        for check in &self.partitions {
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
    /// Changes the checks of a table that the statement writes.
    pub(crate) fn add_row_check(&self, table: &BoundTable, add: impl FnOnce(&mut RowChecks)) {
        add(self.row_checks.borrow_mut().entry(table.schema.id).or_default());
    }
}
