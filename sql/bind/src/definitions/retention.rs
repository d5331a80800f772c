//! The options by which a table gets rid of old rows: logical partitions and TTL.

use std::sync::Arc;

use twofold_expr::{
    budget::Kept,
    error::{Code, SqlError, codes},
    types::SqlType,
    value::Datum,
};
use twofold_proto::catalog::{Table, schema::Schema};
use twofold_sql_accounts::{name::TableName, privilege::Privilege};
use twofold_sql_syntax::{
    expiry::Expiry,
    logical_partitions::{LogicalPartitions, PartitionChange},
    parse_expression,
};

use super::{define::find_column, partition_change::PartitionWork, partition_values::key_column};
use crate::{Binder, expressions::names::Names, rewrite::local_time::localized, tree::BoundTable};

/// What a statement says about the partitions and the TTL of its table.
#[derive(Default)]
pub(super) struct Retention<'c> {
    pub partitions: Option<&'c PartitionChange>,
    pub removes_partitioning: bool,
    /// `Some(None)` for REMOVE TTL.
    pub expiry: Option<Option<Expiry>>,
}

pub(crate) fn error<T>(code: Code, text: impl Into<String>) -> Result<T, SqlError> {
    Err(SqlError::new(code, text))
}

impl Binder<'_> {
    /// The value of an expression without columns.
    pub(super) fn value_of_text(&self, text: &str) -> Result<Datum, SqlError> {
        let (parsed, expr) = parse_expression(text)?;
        let bound = Binder::new(self.tables, self.session, self.now, &parsed)
            .expr(&expr, &Names::none("definition"))?;
        let context = self.session.context(&[], Kept::default());
        localized(bound, self.session.time_zone()).evaluate(&[], &context)
    }

    /// Gives a new definition the partitions and the TTL of the statement, or else those of the old one.
    pub(super) fn set_retention(
        &self,
        name: &TableName,
        new: &mut Table,
        old: Option<&Table>,
        clauses: &Retention<'_>,
    ) -> Result<Option<PartitionWork>, SqlError> {
        let kept = old.and_then(|old| old.partitioning.as_deref()).filter(|_| !clauses.removes_partitioning);
        let kept = kept.map(LogicalPartitions::parse).transpose()?;
        let (partitions, work) = match clauses.partitions {
            Some(change) => self.change_partitions(name, new, kept, change)?,
            None => (kept, None),
        };
        let expiry = match &clauses.expiry {
            Some(declared) => declared.clone(),
            None => old.and_then(|old| old.expiry.as_deref()).map(Expiry::parse).transpose()?,
        };
        if let Some(Expiry { column, .. }) = &expiry {
            let found = find_column(&new.columns, column).map(|at| SqlType::of(&new.columns[at]));
            let problem = match found {
                None if clauses.expiry.is_none() => Some("cannot be dropped or renamed"),
                None => Some("does not exist"),
                Some(of) => (!of.is_temporal()).then_some("must be a DATE, DATETIME or TIMESTAMP column"),
            };
            if let Some(problem) = problem {
                return error(codes::WRONG_USAGE, format!("The TTL column '{column}' {problem}"));
            }
            // The rows are deleted whoever is connected.
            if clauses.expiry.is_some() && old.is_some() {
                self.session.require_on_table(Privilege::Delete, name)?;
            }
        }
        if let Some(partitions) = &partitions {
            let schema =
                Schema::new(new.clone()).map_err(|invalid| SqlError::new(codes::UNKNOWN_ERROR, invalid.0))?;
            let table = BoundTable::new(name.clone(), None, Arc::new(schema));
            [partitions]
                .into_iter()
                .chain(partitions.subpartitions.as_deref())
                .try_for_each(|level| self.check_keys(&table, level, clauses.partitions.is_some()))?;
        }
        crate::refuse([(
            (partitions.is_some() || expiry.is_some()) && self.has_temporary(name),
            "partitions or TTL in a temporary table",
        )])?;
        new.partitioning = partitions.as_ref().map(ToString::to_string);
        // The runner brings it up to date.
        new.coverage = old.and_then(|old| old.coverage.clone()).filter(|_| partitions.is_some());
        new.expiry = expiry.as_ref().map(ToString::to_string);
        Ok(work)
    }

    fn check_keys(
        &self,
        table: &BoundTable,
        partitions: &LogicalPartitions,
        is_changed: bool,
    ) -> Result<(), SqlError> {
        for key in &partitions.keys {
            let label = key.trim_matches('`');
            let unknown = || match is_changed {
                false => SqlError::new(
                    codes::PARTITION_COLUMN_NEEDED,
                    format!(
                        "The partitioning depends on '{label}', whose columns cannot be dropped or renamed"
                    ),
                ),
                true if partitions.has_columns => SqlError::new(
                    codes::PARTITION_COLUMN_UNKNOWN,
                    format!("Field '{label}' in list of fields for partition function not found in table"),
                ),
                true => SqlError::new(
                    codes::UNKNOWN_COLUMN,
                    format!("Unknown column in partition function '{label}'"),
                ),
            };
            let is_allowed = if partitions.has_columns {
                let of = SqlType::of(key_column(table.schema.table(), key).ok_or_else(unknown)?);
                let is_string = matches!(
                    of,
                    SqlType::Char(_) | SqlType::Varchar(_) | SqlType::Binary(_) | SqlType::Varbinary(_)
                );
                partitions.is_hashed()
                    || of.is_integer()
                    || is_string
                    || matches!(of, SqlType::Date | SqlType::DateTime(_) | SqlType::Time(_))
            } else {
                let bound = self.key_part(table, "partition function", key);
                let bound = bound
                    .map_err(|failed| if failed.code == codes::UNKNOWN_COLUMN { unknown() } else { failed });
                bound?.0.bound_type().is_integer()
            };
            if !is_allowed {
                return error(
                    codes::PARTITION_COLUMN_TYPE,
                    format!("Field '{label}' is of a not allowed type for this type of partitioning"),
                );
            }
        }
        Ok(())
    }
}
