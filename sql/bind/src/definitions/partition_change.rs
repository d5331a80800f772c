//! Binds the definition of logical partitions, and the clauses of ALTER TABLE that manage them.

use std::collections::BTreeSet;

use twofold_expr::{
    declared::type_text,
    error::{SqlError, codes},
    value::Datum,
};
use twofold_proto::catalog::{Purge, Table, schema::Schema};
use twofold_sql_accounts::{name::TableName, privilege::Privilege};
use twofold_sql_syntax::{
    ast,
    logical_partitions::{LogicalPartitions, MAXVALUE, PARTITIONS_MAX, Partition, PartitionChange, Scheme},
};

use super::{
    check_text,
    partition_values::{check_reorganized, for_conditions},
    retention::error,
};
use crate::{
    Binder,
    expressions::names::same_name,
    writes::partition_rows::{condition_of, partitions_of, unknown_partition},
};

/// What the runner does with a table's rows when its partitions change. Conditions are SQL text.
#[derive(Clone, PartialEq, Debug)]
pub enum PartitionWork {
    /// All rows must satisfy this condition.
    Check(String),
    /// These rows are deleted.
    Delete(Purge),
    /// Deletes all rows.
    DeleteAll,
    /// The rows that satisfy this condition change places with all rows of another table.
    Exchange(String, TableName),
}

fn not_partitioned() -> SqlError {
    SqlError::new(codes::NOT_PARTITIONED, "Partition management on a not partitioned table is not possible")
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

fn with_canonical_keys(mut all: LogicalPartitions) -> LogicalPartitions {
    for key in &mut all.keys {
        *key = check_text::canonical(key).unwrap_or_else(|| format!("({key})"));
    }
    LogicalPartitions {
        subpartitions: all.subpartitions.map(|sub| Box::new(with_canonical_keys(*sub))),
        ..all
    }
}

/// Whether each table could hold the rows of the other.
fn is_exchangeable(one: &Schema, other: &Schema) -> bool {
    let layout = |table: &Table| {
        let columns = table.shown_columns().map(|(_, column)| {
            (
                column.name.to_lowercase(),
                type_text(column),
                column.nullable,
                column.collation,
                column.generated.clone(),
            )
        });
        let indexes = table.shown_indexes().map(|index| (index.columns.clone(), index.is_unique()));
        (Vec::from_iter(columns), table.primary_key.clone(), BTreeSet::from_iter(indexes))
    };
    layout(one.table()) == layout(other.table())
}

impl Binder<'_> {
    /// The partitions of a table after the statement. Also returns what that means for its rows.
    pub(super) fn change_partitions(
        &self,
        table: &TableName,
        definition: &Table,
        old: Option<LogicalPartitions>,
        change: &PartitionChange,
    ) -> Result<(Option<LogicalPartitions>, Option<PartitionWork>), SqlError> {
        let mut all = match change {
            PartitionChange::Define(declared) if !self.is_recorded(declared, definition)? => {
                return Ok((None, None));
            }
            PartitionChange::Define(declared) => {
                with_canonical_keys(LogicalPartitions { partitions: Vec::new(), ..declared.clone() })
            }
            _ => old.ok_or_else(not_partitioned)?,
        };
        let listed = |names: &[String], verb: &str| {
            let wrong = || {
                SqlError::new(codes::NO_PARTITION_TO_DROP, format!("Error in list of partitions to {verb}"))
            };
            Some(positions(&all, names, |_| wrong())?)
                .filter(|found| found.len() == names.len())
                .ok_or_else(wrong)
        };
        let condition =
            |names: &[String]| condition_of(&for_conditions(all.clone(), definition), table, names);
        let (count, mut removed, mut added, mut work) =
            (all.partitions.len(), BTreeSet::new(), Vec::new(), None);
        match change {
            PartitionChange::Define(LogicalPartitions { partitions, .. })
            | PartitionChange::Add(partitions) => added.clone_from(partitions),
            PartitionChange::Drop(_) if all.is_hashed() => {
                return error(
                    codes::ONLY_RANGE_OR_LIST,
                    "DROP PARTITION can only be used on RANGE/LIST partitions",
                );
            }
            PartitionChange::Drop(names) if names.len() >= count => removed.extend(0..count),
            PartitionChange::Drop(names) => {
                removed = listed(names, "DROP")?;
                work = Some(PartitionWork::Delete(self.purge_of(table, condition(names)?)?));
            }
            PartitionChange::Truncate(None) => work = Some(PartitionWork::DeleteAll),
            PartitionChange::Truncate(Some(names)) => {
                let (rows, mut partitions) = (condition(names)?, all.partitions.iter());
                let is_all =
                    partitions.all(|partition| names.iter().any(|name| same_name(name, &partition.name)));
                work = Some(match is_all {
                    true => PartitionWork::DeleteAll,
                    false => PartitionWork::Delete(self.purge_of(table, rows)?),
                });
            }
            PartitionChange::Reorganize(names, new) => {
                (removed, added) = (listed(names, "REORGANIZE")?, new.clone())
            }
            PartitionChange::Resize(..0) if !all.is_hashed() => {
                return error(
                    codes::ONLY_HASH_OR_KEY,
                    "COALESCE PARTITION can only be used on HASH/KEY partitions",
                );
            }
            PartitionChange::Resize(_) if !all.is_hashed() => {
                return error(
                    codes::PARTITIONS_UNDEFINED,
                    format!("For {} partitions each partition must be defined", all.method()),
                );
            }
            PartitionChange::Resize(difference) => {
                let wanted = count.saturating_add_signed(*difference);
                removed.extend(wanted..count);
                added.extend((count..wanted).map(Partition::numbered));
            }
            PartitionChange::Exchange(name, other) => {
                let other = self.exchanged(table, other)?;
                work = Some(PartitionWork::Exchange(condition(std::slice::from_ref(name))?, other));
            }
            PartitionChange::Maintain(names) => {
                drop(listed(names.as_deref().unwrap_or_default(), "REBUILD")?)
            }
        }
        if work.is_some() {
            self.session.require_on_table(Privilege::Drop, table)?;
        }
        let added =
            added.iter().map(|partition| self.evaluated(&all, partition)).collect::<Result<Vec<_>, _>>()?;
        if all.scheme == Scheme::Range {
            check_reorganized(&all, &removed, &added, definition, self.session)?;
        }
        let at = removed.first().copied().unwrap_or(count);
        removed.iter().rev().for_each(|position| _ = all.partitions.remove(*position));
        all.partitions.splice(at..at, added);
        self.check_partitions(&all)?;
        if matches!(change, PartitionChange::Define(_))
            || all.is_list() && matches!(change, PartitionChange::Reorganize(..))
        {
            work = for_conditions(all.clone(), definition).coverage().map(PartitionWork::Check);
        }
        Ok((Some(all), work))
    }

    /// Whether the catalog keeps these partitions. A clause that only places the rows needs none.
    fn is_recorded(&self, declared: &LogicalPartitions, definition: &Table) -> Result<bool, SqlError> {
        let placing = declared.placement();
        if placing.is_some_and(|placing| placing.columns.is_empty() || !definition.is_keyless()) {
            return Ok(declared.partitions.len() > 1);
        }
        Ok(true)
    }

    /// Checks the other table of EXCHANGE PARTITION.
    fn exchanged(&self, table: &TableName, other: &ast::Name) -> Result<TableName, SqlError> {
        let needed = Privilege::Alter | Privilege::Insert | Privilege::Create | Privilege::Drop;
        self.session.require_on_table(needed, table)?;
        let name = self.changed_with(needed, other)?;
        let (own, other) =
            (self.table_of(table.clone(), None)?.schema, self.table_of(name.clone(), None)?.schema);
        let has_foreign_keys = |table: &Schema| {
            table.constraints().is_referenced() || !table.constraints().to_parents.is_empty()
        };
        let (code, problem) = if other.partitioning.is_some() {
            (codes::EXCHANGE_PARTITIONED, "is partitioned")
        } else if other.is_hidden() {
            (codes::EXCHANGE_TEMPORARY, "is temporary")
        } else if has_foreign_keys(&own) || has_foreign_keys(&other) {
            (codes::EXCHANGE_FOREIGN_KEY, "has foreign key references")
        } else if !is_exchangeable(&own, &other) {
            return error(codes::EXCHANGE_DIFFERENT, "Tables have different definitions");
        } else {
            return Ok(name);
        };
        error(code, format!("Table to exchange with partition {problem}: '{}'", name.table))
    }

    /// Checks the names after ANALYZE PARTITION and the like.
    pub(crate) fn check_maintained(
        &self,
        table: &ast::Name,
        names: Option<&[String]>,
    ) -> Result<(), SqlError> {
        let table = self.table_of(self.changed_with(Privilege::Select, table)?, None)?;
        let all = partitions_of(&table.schema)?.ok_or_else(not_partitioned)?;
        positions(&all, names.unwrap_or_default(), |name| unknown_partition(name, &table.name)).map(drop)
    }

    /// A partition with literals as its values.
    fn evaluated(&self, all: &LogicalPartitions, partition: &Partition) -> Result<Partition, SqlError> {
        if partition.tuples.is_empty() && !all.is_hashed() {
            let text = format!(
                "Syntax error: {} PARTITIONING requires definition of VALUES for each partition",
                all.method()
            );
            return error(codes::PARTITION_VALUES_MISSING, text);
        }
        if partition.is_list != all.is_list() || all.is_hashed() && !partition.tuples.is_empty() {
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
            MAXVALUE if !all.is_list() => Ok(text.clone()),
            _ => match self.value_of_text(text)? {
                Datum::Null if all.is_list() => Ok("NULL".to_owned()),
                number @ (Datum::Int(_) | Datum::UInt(_)) => Ok(number.text()),
                Datum::Binary(bytes) if all.has_columns && str::from_utf8(&bytes).is_err() => {
                    Ok(format!("x'{}'", bytes.iter().map(|byte| format!("{byte:02x}")).collect::<String>()))
                }
                value if all.has_columns && !value.is_null() => Ok(ast::string_literal(&value.text())),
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
        crate::refuse([(
            all.partitions.len() * all.subpartitions.as_ref().map_or(1, |sub| sub.partitions.len())
                > PARTITIONS_MAX,
            "more than 8192 partitions",
        )])?;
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
}
