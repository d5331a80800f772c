//! A table as a statement uses it.

pub(crate) mod row_checks;
pub mod rows;

use std::sync::Arc;

use twofold_expr::{declared::Declared, expression::tree::Expr, time_zone::TimeZone, types::SqlType};
use twofold_proto::catalog::{
    constraint::{CheckState, Constraints},
    schema::Schema,
};
use twofold_sql_accounts::name::TableName;

use super::Triggers;
use crate::rewrite::{json_text::normalized, local_time::localized};

/// A table that a statement uses.
#[derive(Clone, PartialEq, Debug)]
pub struct BoundTable {
    /// Its name.
    pub name: TableName,
    /// The name that it has in the statement.
    pub alias: String,
    /// Its columns and keys.
    pub schema: Arc<Schema>,
    /// What SQL knows of its columns.
    pub columns: Vec<Declared>,
    /// In a table that the statement writes: the expressions of the generated columns and of the defaults that it needs, each
    /// after those that it reads.
    pub computed: Vec<(usize, Expr)>,
    /// In such a table, the session's time zone, in which errors show TIMESTAMP values.
    pub time_zone: TimeZone,
    /// In such a table, the triggers that the statement can fire.
    pub triggers: Triggers,
    /// In such a table, the conditions on the written rows.
    pub row_checks: Option<Arc<row_checks::RowChecks>>,
    /// The names that a view or a row alias gives its columns. The statement cannot refer to a column that has none.
    pub(crate) column_aliases: Option<Arc<[Option<String>]>>,
    /// Whether the statement assigns values that another table has already stored.
    pub(crate) copies_values: bool,
    /// The VIRTUAL columns that depend on the session's time zone, unless that is UTC, in which rows hold them. Each has an
    /// expression of the row's other columns.
    pub local_columns: Vec<(usize, Expr)>,
}

impl BoundTable {
    /// The table of this name.
    pub fn new(name: TableName, alias: Option<String>, schema: Arc<Schema>) -> BoundTable {
        let columns = schema.columns.iter().map(Declared::of).collect();
        BoundTable {
            alias: alias.unwrap_or_else(|| name.table.clone()),
            name,
            schema,
            columns,
            computed: Vec::new(),
            time_zone: TimeZone::default(),
            triggers: Triggers::default(),
            row_checks: None,
            column_aliases: None,
            copies_values: false,
            local_columns: Vec::new(),
        }
    }

    /// The expression of one of the `local_columns`.
    pub fn local_column(&self, column: usize) -> Option<&Expr> {
        self.local_columns.iter().find(|(at, _)| *at == column).map(|(_, expr)| expr)
    }

    /// An expression of a stored row that sees its columns as a session in this zone does. In an upsert, the new row follows, and
    /// then columns of other tables.
    pub(crate) fn as_seen(&self, expr: &Expr, zone: &TimeZone) -> Expr {
        let width = self.columns.len();
        expr.with_columns(&|index, of| match self.local_column(index % width).filter(|_| index < 2 * width) {
            Some(local) => local.with_columns(&|at, of| Expr::Column(index - index % width + at, of)),
            None => localized(normalized(Expr::Column(index, of), &self.schema), zone),
        })
    }

    /// The name of a column in the statement, or else its own.
    pub(crate) fn column_name(&self, column: usize) -> &str {
        let alias = self.column_aliases.as_ref().and_then(|aliases| aliases[column].as_deref());
        alias.unwrap_or(&self.schema.column(column).name)
    }

    /// Whether the statement can refer to a column by name.
    pub(crate) fn exposes(&self, column: usize) -> bool {
        self.column_aliases.as_ref().is_none_or(|aliases| aliases[column].is_some())
    }

    /// The type of a column.
    pub fn sql_type(&self, column: usize) -> SqlType {
        self.columns[column].sql_type
    }

    /// The column that counts by itself.
    pub fn auto_increment(&self) -> Option<usize> {
        self.columns.iter().position(|column| column.auto_increment)
    }

    /// The columns that a statement means when it lists none: all but the hidden and the invisible ones.
    pub(crate) fn visible_columns(&self) -> impl Iterator<Item = usize> + '_ {
        (0..self.columns.len()).filter(|&column| self.is_visible(column))
    }

    pub(super) fn is_visible(&self, column: usize) -> bool {
        !self.columns[column].is_hidden && !self.schema.column(column).is_invisible
    }

    /// Whether these assignments can change the primary key.
    pub fn may_move(&self, assignments: &[(usize, Option<Expr>)]) -> bool {
        self.schema.primary_key.iter().map(|&column| usize::from(column)).any(|column| {
            let declared = self.columns[column];
            declared.update_now
                || declared.is_generated()
                || assignments.iter().any(|(assigned, _)| *assigned == column)
        })
    }
}

/// The constraints that users see, each kind by ascending name. Those that are being added are left out, and a CHECK constraint
/// that is being enabled is not enforced yet.
pub fn published(constraints: &Constraints) -> Constraints {
    let mut shown = constraints.clone();
    shown.foreign_keys.retain(|key| !key.is_pending);
    shown.checks.retain(|check| check.state != CheckState::Adding);
    for check in shown.checks.iter_mut().filter(|check| check.state == CheckState::Enabling) {
        check.state = CheckState::NotEnforced;
    }
    shown.foreign_keys.sort_by_cached_key(|key| key.name.to_uppercase());
    shown.checks.sort_by_cached_key(|check| check.name.to_uppercase());
    shown
}
