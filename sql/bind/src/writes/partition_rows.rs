//! The conditions that logical partitions put on the rows that a statement reads and writes.

use std::{collections::BTreeSet, sync::Arc};

use twofold_expr::{
    error::{SqlError, codes},
    expression::{function::Repeated, tree::Expr},
    program::RowCheck,
    types::SqlType,
};
use twofold_proto::catalog::{Coverage, Purge, Table, schema::Schema};
use twofold_sql_accounts::name::TableName;
use twofold_sql_syntax::{Syntax, ast, logical_partitions::LogicalPartitions, parse, view::parse_query};

use crate::{
    Binder,
    definitions::partition_values::for_conditions,
    expressions::names::same_name,
    session::{Duty, Session},
    table::row_checks::{PartitionCheck, PartitionRule},
    tree::{BoundTable, Rows, Source},
};

/// The longest condition that the catalog keeps for data nodes.
const COVERAGE_BYTES_MAX: usize = 256 << 10;

/// The same for the table with this alias, wherever it is in a join.
pub(super) fn selection_in<'t>(tables: &'t ast::Tables, wanted: &str) -> Option<&'t [String]> {
    let mut factors = [&tables.first].into_iter().chain(tables.joins.iter().map(|join| &join.table));
    factors.find_map(|factor| match factor {
        ast::Table::Joined(tables) => selection_in(tables, wanted),
        ast::Table::Named(ast::NamedTable { name, alias, partitions, .. }) if !partitions.is_empty() => {
            (alias.as_ref().map_or(name.last(), |alias| &alias.name) == wanted).then_some(partitions)
        }
        _ => None,
    })
}

/// The partitions of a table, in the form from which conditions are built.
pub fn partitions_of(table: &Schema) -> Result<Option<LogicalPartitions>, SqlError> {
    let text = table.partitioning.as_deref();
    text.map(|text| Ok(for_conditions(LogicalPartitions::parse(text)?, table.table()))).transpose()
}

/// Sets the [`Coverage`] of a definition. The collations of its columns must be final.
pub fn record_coverage(table: &mut Table, session: &Session) -> Result<(), SqlError> {
    let mut coverage = None;
    if table.partitioning.is_some() {
        let schema =
            Schema::new(table.clone()).map_err(|invalid| SqlError::new(codes::UNKNOWN_ERROR, invalid.0))?;
        let bound = BoundTable::new(TableName::from_catalog(&table.name), None, Arc::new(schema));
        let condition = Binder::new(&|_| None, session, 0, &parse("DO 0")?).coverage_of(&bound)?;
        coverage = Some(condition.map_or(Coverage::All, |condition| {
            let check = RowCheck::encode_at(&condition, session.cluster_version);
            check
                .filter(|check| check.len() <= COVERAGE_BYTES_MAX)
                .map_or(Coverage::OnlyInSql, Coverage::Checked)
        }));
    }
    table.coverage = coverage;
    Ok(())
}

pub(crate) fn unknown_partition(name: &str, table: &TableName) -> SqlError {
    SqlError::new(codes::UNKNOWN_PARTITION, format!("Unknown partition '{name}' in table '{}'", table.table))
}

/// Holds for the rows of the partitions and subpartitions with these names.
pub(crate) fn condition_of(
    all: &LogicalPartitions,
    table: &TableName,
    names: &[String],
) -> Result<String, SqlError> {
    let position = |name: &str| all.partitions.iter().position(|partition| same_name(&partition.name, name));
    let subpartition = |name: &str| {
        let (sub, (parent, number)) = all.subpartitions.as_ref().zip(name.rsplit_once("sp"))?;
        Some((position(parent)?, sub, number.parse().ok().filter(|number| *number < sub.partitions.len())?))
    };
    let condition = |name: &String| match (position(name), subpartition(&name.to_lowercase())) {
        (Some(at), _) => all.condition(at),
        (None, Some((at, sub, number))) => {
            Ok(format!("{} AND {}", all.condition(at)?, sub.condition(number)?))
        }
        (None, None) => Err(unknown_partition(name, table)),
    };
    let distinct = BTreeSet::from_iter(names);
    Ok(distinct.into_iter().map(condition).collect::<Result<Vec<_>, _>>()?.join(" OR "))
}

pub(crate) fn not_partitioned() -> SqlError {
    SqlError::new(codes::SELECTION_NOT_PARTITIONED, "PARTITION () clause on non partitioned table")
}

fn selected_condition(table: &BoundTable, selected: &[String]) -> Result<Option<String>, SqlError> {
    if selected.is_empty() {
        return Ok(None);
    }

    condition_of(&partitions_of(&table.schema)?.ok_or_else(not_partitioned)?, &table.name, selected).map(Some)
}

impl Binder<'_> {
    /// An expression of a row as it is stored, with each TIMESTAMP in UTC.
    fn on_row(&self, table: &BoundTable, text: &str) -> Result<Expr, SqlError> {
        Ok(self.key_part(table, "partition function", text)?.0)
    }

    /// The conditions that keep a source to its `selected` partitions, and hide the rows of dropped partitions that are not deleted yet.
    pub(crate) fn partition_conditions(
        &self,
        source: &Source,
        selected: &[String],
    ) -> Result<Vec<Expr>, SqlError> {
        let Rows::Table(table) = &source.rows else {
            return if selected.is_empty() { Ok(Vec::new()) } else { Err(not_partitioned()) };
        };
        let placed =
            |condition: &Expr| condition.with_columns(&|column, of| Expr::Column(source.offset + column, of));
        Ok(self.conditions_of_table(table, selected)?.iter().map(placed).collect())
    }

    fn conditions_of_table(&self, table: &BoundTable, selected: &[String]) -> Result<Vec<Expr>, SqlError> {
        let purge = table.schema.purge.as_ref().map(|purge| &*purge.condition);
        let visible = match self.session.duty {
            // A purge that has been overtaken must delete nothing.
            Duty::Purge => Some(purge.unwrap_or("FALSE").to_owned()),
            _ => purge.map(|purge| format!("NOT ({purge})")),
        };
        let mut conditions = Vec::new();
        for text in [visible, selected_condition(table, selected)?].into_iter().flatten() {
            // The planner makes each TIMESTAMP a local time, but a row's partition is the same in every time zone.
            let condition = self.with_stored_virtuals(table, self.on_row(table, &text)?)?;
            let condition = condition.with_columns(&|at, of| match of {
                SqlType::Timestamp(_) => {
                    Expr::Column(at, of).to_utc(self.session.time_zone(), Repeated::First)
                }
                _ => Expr::Column(at, of),
            });
            conditions.extend_from_slice(condition.conjuncts());
        }
        Ok(conditions)
    }

    /// Adds those conditions to the filter of an UPDATE or DELETE.
    pub(crate) fn within_partitions(
        &self,
        filter: Option<Expr>,
        table: &BoundTable,
        selected: &[String],
    ) -> Result<Option<Expr>, SqlError> {
        let mut all = self.conditions_of_table(table, selected)?;
        if all.is_empty() {
            return Ok(filter);
        }
        all.extend(filter.iter().flat_map(Expr::conjuncts).cloned());
        Ok(if all.len() > 1 { Some(Expr::All(all)) } else { all.pop() })
    }

    /// Makes the statement refuse to write rows outside the `selected` partitions.
    pub(super) fn check_selected(&self, table: &BoundTable, selected: &[String]) -> Result<(), SqlError> {
        if !selected.is_empty() && self.written_view.borrow().is_some() {
            return Err(not_partitioned());
        }
        selected_condition(table, selected)?
            .map_or(Ok(()), |text| self.add_check(table, &text, PartitionRule::Selected))
    }

    /// Does the same for the PARTITION clause that a view has for its table.
    pub(super) fn check_selected_by_view(
        &self,
        table: &BoundTable,
        view: &TableName,
    ) -> Result<(), SqlError> {
        if table.schema.partitioning.is_some()
            && let Some(view) = self.catalog_view(view)
            && let Syntax::Query(query) = &parse_query(&view.query)?.statement
            && let Some(select) = query.body.first_select()
            && let Some(selected) = select.from.iter().find_map(|tables| selection_in(tables, &table.alias))
        {
            return self.check_selected(table, selected);
        }
        Ok(())
    }

    /// Makes the statement refuse rows of this table that belong to no partition, or that a purge would delete.
    pub(crate) fn check_coverage(&self, table: &BoundTable) -> Result<(), SqlError> {
        let Some(partitions) = partitions_of(&table.schema)? else { return Ok(()) };
        if let Some(Purge { condition: purge, .. }) = &table.schema.purge {
            // Any row could be the duplicate of a hidden one, unless each unique key has the columns of the condition.
            let (schema, mut is_separate) = (&table.schema, true);
            let unique = schema.indexes.iter().filter(|index| index.is_unique()).map(|index| &index.columns);
            let keys = unique.chain((!schema.is_keyless()).then_some(&schema.primary_key));
            self.on_row(table, purge)?.each_column(&mut |column| {
                is_separate &= keys.clone().all(|key| key.contains(&(column as u16)))
            });
            let allowed = if is_separate { format!("NOT ({purge})") } else { "FALSE".into() };
            self.add_check(table, &allowed, PartitionRule::NotPurged)?;
        }
        let Some(coverage) = partitions.coverage() else { return Ok(()) };
        let value = (!partitions.has_columns).then(|| self.on_row(table, &partitions.keys[0])).transpose()?;
        self.add_check(table, &coverage, PartitionRule::Covered(value))
    }

    /// The purge of a table's rows with this condition.
    pub(crate) fn purge_of(&self, table: &TableName, condition: String) -> Result<Purge, SqlError> {
        let kept = self.on_row(&self.table_of(table.clone(), None)?, &format!("NOT ({condition})"))?;
        let check = RowCheck::encode_at(&kept, self.session.cluster_version);
        let skips_foreign_keys = !self.session.checks_foreign_keys();
        Ok(Purge { condition, check, skips_foreign_keys, former_partitioning: None })
    }

    /// The check of `Binder::check_coverage`, for the rows that a rebuild writes.
    pub fn coverage_of(&self, table: &BoundTable) -> Result<Option<Expr>, SqlError> {
        let coverage = partitions_of(&table.schema)?.and_then(|partitions| partitions.coverage());
        coverage.map(|text| self.on_row(table, &text)).transpose()
    }

    /// The latest check is tested first.
    fn add_check(&self, table: &BoundTable, text: &str, rule: PartitionRule) -> Result<(), SqlError> {
        let check = PartitionCheck { condition: self.on_row(table, text)?, rule };
        self.add_row_check(table, |checks| checks.partitions.insert(0, check));
        Ok(())
    }
}
