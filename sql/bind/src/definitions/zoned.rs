//! Generated columns and CHECK constraints that depend on the time zone.
//!
//! A STORED column is computed in its writer's zone. A VIRTUAL one is kept in UTC, for indexes, partitions and other protocols,
//! and a reader in another zone computes it again.

use twofold_expr::{
    declared::Computed,
    error::SqlError,
    expression::{Unary, tree::Expr},
    program::RowCheck,
    time_zone::TimeZone,
    types::SqlType,
};
use twofold_proto::catalog::constraint::CheckState;
use twofold_sql_syntax::parse_expression;

use crate::{
    Binder,
    expressions::names::Names,
    queries::from::From,
    rewrite::{
        conditions::contains,
        local_time::{localized, parses_dates},
    },
    table::rows,
    tree::BoundTable,
};

/// The most parts of a VIRTUAL column's expression, with those of the others that it reads.
const EXPANDED_MAX: usize = 10_000;

/// An expression of a stored row that sees TIMESTAMP columns in this zone, and takes the `local` columns from their expressions.
pub(super) fn in_zone(expr: &Expr, zone: &TimeZone, local: &[(usize, Expr)]) -> Expr {
    expr.with_columns(&|column, of| match local.iter().find(|(at, _)| *at == column) {
        Some((_, computed)) => computed.clone(),
        None => localized(Expr::Column(column, of), zone),
    })
}

impl Binder<'_> {
    /// For each column, whether it is generated and depends on the time zone.
    pub(crate) fn zoned_columns(&self, table: &BoundTable) -> Result<Vec<bool>, SqlError> {
        let mut is_zoned = vec![false; table.columns.len()];
        for (at, declared) in
            table.columns.iter().enumerate().filter(|(_, it)| it.is_generated() && !it.is_hidden)
        {
            let expr = self.column_expression(table, at, &TimeZone::default())?;
            let is_virtual = |at: usize| table.columns[at].computed == Some(Computed::Virtual);
            // Few strings have an offset. In MySQL too, an index does not follow the reader's zone.
            let may_see_offset = (parses_dates(&expr)
                || declared.sql_type.is_temporal() && expr.bound_type().is_string())
                && !(is_virtual(at)
                    && table.schema.indexes.iter().any(|index| index.columns.contains(&(at as u16))));
            is_zoned[at] = may_see_offset
                || matches!(declared.sql_type, SqlType::Timestamp(_))
                || contains(&expr, &|part| matches!(part, Expr::Column(_, SqlType::Timestamp(_))))
                || rows::needed([&expr])
                    .into_iter()
                    .map(usize::from)
                    .any(|read| is_zoned[read] && is_virtual(read))
                || expr != self.column_expression(table, at, &TimeZone::fixed(3600))?;
        }
        Ok(is_zoned)
    }

    /// Makes the statement refuse the rows that violate a CHECK constraint in the session's zone. Data nodes test them in the
    /// global zone. That is enough in UTC, in which dumps are loaded.
    pub(super) fn check_in_local_time(&self, table: &BoundTable) -> Result<(), SqlError> {
        let zone = self.session.time_zone();
        if zone.is_utc() || self.session.is_replica {
            return Ok(());
        }
        let is_global = table.schema.time_zone().and_then(TimeZone::parse).as_ref() == Some(zone);
        let is_zoned = |at: u16| {
            !is_global && matches!(table.sql_type(at.into()), SqlType::Timestamp(_))
                || table.local_column(at.into()).is_some()
        };
        let checks = table.schema.constraints().declared.checks.iter();
        for check in checks.filter(|check| check.state != CheckState::NotEnforced) {
            if RowCheck::columns(&check.program).into_iter().any(is_zoned) {
                let (session, (parsed, condition)) =
                    (self.session.with_defaults_in(zone), parse_expression(&check.text)?);
                let from = From::of_table(BoundTable::new(table.name.clone(), None, table.schema.clone()));
                let condition = Binder::new(&|_| None, &session, 0, &parsed)
                    .condition(&condition, &Names::of(&from, "check constraint"))?;
                let violation = Expr::Unary(Unary::IsFalse, Box::new(table.as_seen(&condition, zone)));
                self.add_row_check(table, |checks| checks.local.push((check.clone(), violation)));
            }
        }
        Ok(())
    }

    /// See [`BoundTable::local_columns`].
    pub(crate) fn local_columns(&self, table: &BoundTable) -> Result<Vec<(usize, Expr)>, SqlError> {
        let zone = self.session.time_zone();
        if zone.is_utc() { Ok(Vec::new()) } else { self.zoned_virtuals(table, zone) }
    }

    /// Replaces the table's local columns by expressions of the values that its rows hold.
    pub(crate) fn with_stored_virtuals(&self, table: &BoundTable, expr: Expr) -> Result<Expr, SqlError> {
        if table.local_columns.is_empty() {
            return Ok(expr);
        }
        let utc = TimeZone::default();
        Ok(in_zone(&expr, &utc, &self.zoned_virtuals(table, &utc)?))
    }

    fn zoned_virtuals(&self, table: &BoundTable, zone: &TimeZone) -> Result<Vec<(usize, Expr)>, SqlError> {
        let is_virtual = |at: &usize| table.columns[*at].computed == Some(Computed::Virtual);
        let (mut virtuals, mut local) = ((0..table.columns.len()).filter(is_virtual).peekable(), Vec::new());
        let is_zoned = if virtuals.peek().is_some() { self.zoned_columns(table)? } else { Vec::new() };
        for at in virtuals.filter(|at| is_zoned[*at]) {
            let (expr, column) =
                (in_zone(&self.column_expression(table, at, zone)?, zone, &local), table.schema.column(at));
            if expr.size() > EXPANDED_MAX {
                let what = format_args!(
                    "generated column '{}' with over {EXPANDED_MAX} terms, outside UTC",
                    column.name
                );
                return Err(SqlError::not_supported(what));
            }
            local.push((at, expr.as_column(column)));
        }
        Ok(local)
    }
}
