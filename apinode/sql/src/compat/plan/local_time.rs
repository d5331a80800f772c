//! See `plan::zones`.

use twofold_expr::compat::{expression::Expr, released::Released};

use crate::{plan::zones, rewrite::local_time, time_zone::TimeZone};

pub fn localized(expr: Expr, zone: &TimeZone) -> Expr {
    Expr::of(&local_time::localized(expr.current(), zone))
}

pub fn parses_dates(expr: &Expr) -> bool {
    local_time::parses_dates(&expr.current())
}

pub fn restated(expr: Expr, zone: &TimeZone) -> Expr {
    Expr::of(&zones::restated(expr.current(), zone))
}

pub fn stored(expr: &Expr) -> &Expr {
    expr.part(zones::stored)
}
