//! Rows and indexes hold a TIMESTAMP as an instant in UTC, whereas statements see it in the session's time zone.

use crate::{expression::tree::Expr, time_zone::TimeZone, types::SqlType};

/// An expression of stored rows that sees each TIMESTAMP as a local time.
pub fn localized(expr: Expr, zone: &TimeZone) -> Expr {
    if zone.is_utc() {
        return expr;
    }
    expr.with_columns(&|index, sql_type| match sql_type {
        SqlType::Timestamp(_) => Expr::Column(index, sql_type).from_utc(zone),
        _ => Expr::Column(index, sql_type),
    })
}
