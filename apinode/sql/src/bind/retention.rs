//! The options by which a table gets rid of old rows: logical partitions and TTL.

use std::{collections::BTreeSet, rc::Rc, sync::Arc};

use twofold_proto::{
    catalog::TableOptions,
    schema::{Schema, Table},
};

use super::{
    Binder, BoundTable, TableName, check_text,
    define::find_column,
    extras::{PartitionCheck, RowChecks},
    names::{Names, same_name},
    partition_values::{check_reorganized, for_conditions, key_column},
};
use crate::{
    budget::Kept,
    error::{Code, SqlError, codes},
    expression::Expr,
    parse::{
        expiry::Expiry,
        logical_partitions::{LogicalPartitions, MAXVALUE, PARTITIONS_MAX, Partition, PartitionChange},
        parse_expression,
    },
    plan::local_time::localized,
    privilege::Privilege,
    types::SqlType,
    value::Datum,
};

/// What the runner does with a table's rows around a change of its partitions. Conditions are SQL text.
#[derive(Debug)]
pub(crate) struct PartitionWork {
    pub table: TableName,
    /// The rows to delete.
    pub deleted: Option<String>,
    /// Whether those then belong to no partition, so that any that were inserted meanwhile must go too.
    pub leaves_gap: bool,
    /// What all rows must satisfy.
    pub coverage: Option<String>,
}

fn error<T>(code: Code, text: impl Into<String>) -> Result<T, SqlError> {
    Err(SqlError::new(code, text))
}

fn positions(
    all: &LogicalPartitions,
    names: &[String],
    missing: impl Fn(&str) -> SqlError,
) -> Result<BTreeSet<usize>, SqlError> {
    let position = |name: &String| {
        all.partitions.iter().position(|it| same_name(&it.name, name)).ok_or_else(|| missing(name))
    };
    names.iter().map(position).collect()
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
        old: Option<&TableOptions>,
        removes_partitioning: bool,
    ) -> Result<(), SqlError> {
        let clauses = &self.parsed.mysql;
        let kept = old
            .and_then(|old| old.partitioning.as_deref())
            .filter(|_| !removes_partitioning && self.parsed.partition_by.is_none());
        let kept = kept.map(LogicalPartitions::parse).transpose()?;
        let partitions = match &clauses.partitions {
            Some(change) => Some(self.change_partitions(name, new, kept, change, old.is_some())?),
            None => kept,
        };
        let expiry = match &clauses.expiry {
            Some(declared) => declared.clone(),
            None => old.and_then(|old| old.expiry.as_deref()).map(Expiry::parse).transpose()?,
        };
        if let Some(Expiry { column, .. }) = &expiry {
            let found = find_column(&new.columns, column).map(|at| SqlType::of_column(&new.columns[at]));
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
            self.check_keys(&BoundTable::new(name.clone(), None, Arc::new(schema)), partitions)?;
        }
        super::refuse([(
            (partitions.is_some() || expiry.is_some()) && self.has_temporary(name),
            "partitions or TTL in a temporary table",
        )])?;
        new.edit_options(|options| {
            options.partitioning = partitions.as_ref().map(ToString::to_string);
            options.expiry = expiry.as_ref().map(ToString::to_string);
        });
        Ok(())
    }

    fn check_keys(&self, table: &BoundTable, partitions: &LogicalPartitions) -> Result<(), SqlError> {
        for key in &partitions.keys {
            let label = key.trim_matches('`');
            let unknown = || match &self.parsed.mysql.partitions {
                None => SqlError::new(
                    codes::PARTITION_COLUMN_NEEDED,
                    format!(
                        "The partitioning depends on '{label}', whose columns cannot be dropped or renamed"
                    ),
                ),
                Some(_) if partitions.has_columns => SqlError::new(
                    codes::PARTITION_COLUMN_UNKNOWN,
                    format!("Field '{label}' in list of fields for partition function not found in table"),
                ),
                Some(_) => SqlError::new(
                    codes::UNKNOWN_COLUMN,
                    format!("Unknown column in partition function '{label}'"),
                ),
            };
            let is_allowed = if partitions.has_columns {
                let of = SqlType::of_column(key_column(table.schema.table(), key).ok_or_else(unknown)?);
                let is_string = matches!(
                    of,
                    SqlType::Char(_) | SqlType::Varchar(_) | SqlType::Binary(_) | SqlType::Varbinary(_)
                );
                of.is_integer()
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

    fn change_partitions(
        &self,
        table: &TableName,
        definition: &Table,
        old: Option<LogicalPartitions>,
        change: &PartitionChange,
        has_rows: bool,
    ) -> Result<LogicalPartitions, SqlError> {
        let mut all = match (change, old) {
            (PartitionChange::Define(declared), _) => {
                let keys = declared
                    .keys
                    .iter()
                    .map(|key| check_text::canonical(key).unwrap_or_else(|| format!("({key})")));
                LogicalPartitions { keys: keys.collect(), partitions: Vec::new(), ..declared.clone() }
            }
            (_, Some(old)) => old,
            (_, None) => {
                return error(
                    codes::NOT_PARTITIONED,
                    "Partition management on a not partitioned table is not possible",
                );
            }
        };
        let not_listed = |verb: &'static str| {
            move |_: &str| {
                SqlError::new(codes::NO_PARTITION_TO_DROP, format!("Error in list of partitions to {verb}"))
            }
        };
        let (mut emptied, mut removed, mut added) = (BTreeSet::new(), BTreeSet::new(), &[][..]);
        match change {
            PartitionChange::Define(LogicalPartitions { partitions, .. })
            | PartitionChange::Add(partitions) => added = partitions,
            PartitionChange::Drop(names) => {
                removed = positions(&all, names, not_listed("DROP"))?;
                emptied.clone_from(&removed);
            }
            PartitionChange::Truncate(None) => emptied.extend(0..all.partitions.len()),
            PartitionChange::Truncate(Some(names)) => {
                let unknown = |name: &str| {
                    SqlError::new(
                        codes::UNKNOWN_PARTITION,
                        format!("Unknown partition '{name}' in table '{}'", table.table),
                    )
                };
                emptied = positions(&all, names, unknown)?;
            }
            PartitionChange::Reorganize(names, new) => {
                (removed, added) = (positions(&all, names, not_listed("REORGANIZE"))?, new)
            }
        }
        if !emptied.is_empty() {
            self.session.require_on_table(Privilege::Drop, table)?;
        }
        let before = for_conditions(all.clone(), definition);
        let deleted = emptied
            .iter()
            .map(|position| before.condition(*position))
            .reduce(|all, next| format!("{all} OR {next}"));
        let leaves_gap =
            !removed.is_empty() && (all.is_list || removed.contains(&(all.partitions.len() - 1)));
        let added =
            added.iter().map(|partition| self.evaluated(&all, partition)).collect::<Result<Vec<_>, _>>()?;
        if !all.is_list {
            check_reorganized(&all, &removed, &added, definition, self.session)?;
        }
        let at = removed.first().copied().unwrap_or(all.partitions.len());
        removed.iter().rev().for_each(|position| _ = all.partitions.remove(*position));
        all.partitions.splice(at..at, added);
        self.check_partitions(&all)?;
        let may_uncover = matches!(change, PartitionChange::Define(_) | PartitionChange::Reorganize(..));
        if has_rows {
            let coverage = for_conditions(all.clone(), definition).coverage().filter(|_| may_uncover);
            self.extras.borrow_mut().partition_work =
                Some(Rc::new(PartitionWork { table: table.clone(), deleted, leaves_gap, coverage }));
        }
        Ok(all)
    }

    /// A partition with literals as its values.
    fn evaluated(&self, all: &LogicalPartitions, partition: &Partition) -> Result<Partition, SqlError> {
        if partition.is_list != all.is_list {
            let (kind, values) = if partition.is_list { ("LIST", "IN") } else { ("RANGE", "LESS THAN") };
            return error(
                codes::PARTITION_VALUES_KIND,
                format!("Only {kind} PARTITIONING can use VALUES {values} in partition definition"),
            );
        }
        let invalid = |value: &str| {
            SqlError::new(
                codes::WRONG_ARGUMENTS,
                format!("Partition '{}' cannot have the value {value}", partition.name),
            )
        };
        let literal = |text: &String| match text.as_str() {
            MAXVALUE if !all.is_list => Ok(text.clone()),
            _ => match self.value_of_text(text)? {
                Datum::Null if all.is_list => Ok("NULL".to_owned()),
                number @ (Datum::Int(_) | Datum::UInt(_)) => Ok(number.text()),
                Datum::Binary(bytes) if all.has_columns && str::from_utf8(&bytes).is_err() => {
                    Ok(format!("x'{}'", bytes.iter().map(|byte| format!("{byte:02x}")).collect::<String>()))
                }
                value if all.has_columns && !value.is_null() => Ok(check_text::string(&value.text())),
                _ => Err(invalid(text)),
            },
        };
        let tuple = |tuple: &Vec<String>| match tuple.len() == all.keys.len() {
            true => tuple.iter().map(literal).collect(),
            false => Err(invalid(&format!("({})", tuple.join(",")))),
        };
        Ok(Partition {
            tuples: partition.tuples.iter().map(tuple).collect::<Result<_, _>>()?,
            ..partition.clone()
        })
    }

    fn check_partitions(&self, all: &LogicalPartitions) -> Result<(), SqlError> {
        if all.partitions.is_empty() {
            return error(codes::LAST_PARTITION, "Cannot remove all partitions, use DROP TABLE instead");
        }
        super::refuse([(all.partitions.len() > PARTITIONS_MAX, "more than 8192 partitions")])?;
        let mut names = BTreeSet::new();
        for partition in &all.partitions {
            if !names.insert(partition.name.to_lowercase()) {
                return error(
                    codes::DUPLICATE_PARTITION,
                    format!("Duplicate partition name {}", partition.name),
                );
            }
        }
        Ok(())
    }

    /// Makes the statement refuse rows of this table that belong to no partition.
    pub(super) fn check_coverage(&self, table: &BoundTable) -> Result<(), SqlError> {
        let Some(text) = &table.schema.attributes().options.partitioning else { return Ok(()) };
        // A table that is written through a view has the view's column names.
        let stored = (self.tables)(&table.schema.name).unwrap_or_else(|| table.schema.clone());
        let partitions = for_conditions(LogicalPartitions::parse(text)?, stored.table());
        let Some(coverage) = partitions.coverage() else { return Ok(()) };
        let stored = BoundTable::new(table.name.clone(), None, stored);
        let bind = |text: &str| -> Result<Expr, SqlError> {
            Ok(self.key_part(&stored, "partition function", text)?.0)
        };
        let value = (!partitions.has_columns).then(|| bind(&partitions.keys[0])).transpose()?;
        let check = PartitionCheck { table: table.schema.id, condition: bind(&coverage)?, value };
        let mut extras = self.extras.borrow_mut();
        Rc::make_mut(extras.row_checks.get_or_insert_with(Rc::<RowChecks>::default)).partitions.push(check);
        Ok(())
    }
}
