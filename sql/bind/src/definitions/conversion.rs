//! Binds the conversion of a table's rows to a new definition.

use std::sync::Arc;

use twofold_expr::{declared::Computed, expression::tree::Expr, time_zone::TimeZone, types::SqlType};
use twofold_proto::catalog::{Column, schema::Schema};
use twofold_sql_accounts::name::TableName;

use super::alter_method::geometry;
use crate::{
    Binder,
    expressions::names::Names,
    rewrite::{json_text::normalized, local_time::localized},
    table::rows,
    tree::{BoundTable, From},
};

/// How a row of one table becomes a row of another.
#[derive(Clone, Debug)]
pub struct Conversion {
    /// The source.
    pub old: BoundTable,
    /// The destination. It has the source's name, which error messages show.
    pub new: BoundTable,
    /// For each column of `new`, where its value comes from.
    pub sources: Vec<ColumnSource>,
}

/// See [`Conversion::sources`].
#[derive(Clone, PartialEq, Debug)]
pub enum ColumnSource {
    /// The stored value of this old column. It is not validated again, so it may be one that the session's mode refuses.
    Unchanged(usize),
    /// An expression of the old row.
    Converted(Expr),
    /// The value that the column has in a new row.
    Added,
}

impl Binder<'_> {
    /// Binds the conversion of rows. `copied` pairs new columns with old ones.
    pub fn row_conversion(&self, old: &Arc<Schema>, new: &Arc<Schema>, copied: &[(u16, u16)]) -> Conversion {
        let name = TableName::from_catalog(&old.name);
        let renamed =
            Schema::new(twofold_proto::catalog::Table { name: old.name.clone(), ..new.table().clone() });
        let new = renamed.map_or_else(|_| new.clone(), Arc::new);
        let [old, mut new] = [old.clone(), new].map(|schema| BoundTable::new(name.clone(), None, schema));
        // The definition has been checked. If an expression is missing nevertheless, the first row fails.
        new.computed = self.computed_columns(&new, |_| true).unwrap_or_default();
        let from = From::of_table(old.clone());
        let names = Names::of(&from, "field list");
        let mut sources = vec![ColumnSource::Added; new.columns.len()];
        for (to, source) in copied.iter().map(|&(to, source)| (usize::from(to), usize::from(source))) {
            let (before, after) = (old.schema.column(source), new.schema.column(to));
            let is_unchanged = old.sql_type(source) == new.sql_type(to)
                && (before.column_type, before.collation) == (after.column_type, after.collation)
                && (old.columns[source].format, old.columns[source].is_set)
                    == (new.columns[to].format, new.columns[to].is_set)
                && geometry(before) == geometry(after)
                && before.vector_dimensions() == after.vector_dimensions()
                && before.members() == after.members()
                && (after.nullable || !before.nullable)
                && (old.columns[source].auto_increment || !new.columns[to].auto_increment);
            sources[to] = if new.columns[to].is_generated() {
                ColumnSource::Added
            } else if is_unchanged {
                ColumnSource::Unchanged(source)
            } else {
                let column = Expr::Column(source, old.sql_type(source));
                // The executor has the other rules, which need no binder.
                let value = match (old.sql_type(source), new.sql_type(to)) {
                    (SqlType::Enum(_), to) if to.is_number() => names.number(column),
                    (SqlType::Json, SqlType::Decimal { .. } | SqlType::Bit(_)) => names.number(column),
                    (SqlType::Time(_), to) if to.is_temporal() => self.dated(column),
                    _ => column,
                };
                ColumnSource::Converted(localized(normalized(value, &old.schema), self.session.time_zone()))
            };
        }
        self.keep_zoned_values(&old, &new, &mut sources);
        Conversion { old, new, sources }
    }

    /// Copies the STORED values that came from their writers' time zones, unless their definitions or inputs change.
    fn keep_zoned_values(&self, old: &BoundTable, new: &BoundTable, sources: &mut [ColumnSource]) {
        let Ok(is_zoned) = self.zoned_columns(new) else { return };
        let mut is_same: Vec<bool> =
            sources.iter().map(|it| matches!(it, ColumnSource::Unchanged(_))).collect();
        for (to, after) in new.schema.columns.iter().enumerate().filter(|(_, it)| it.generated.is_some()) {
            let is_same_column = |before: &Column| {
                (&before.name, &before.generated, &before.declared_type, before.collation)
                    == (&after.name, &after.generated, &after.declared_type, after.collation)
                    && (after.nullable || !before.nullable)
            };
            let Some(source) = old.schema.columns.iter().position(is_same_column) else { continue };
            let reads =
                self.column_expression(new, to, &TimeZone::default()).map(|expr| rows::needed([&expr]));
            is_same[to] = reads.is_ok_and(|reads| reads.iter().all(|&at| is_same[usize::from(at)]));
            if is_same[to] && is_zoned[to] && new.columns[to].computed == Some(Computed::Stored) {
                sources[to] = ColumnSource::Unchanged(source);
            }
        }
    }
}
