//! Rows and indexes hold a TIMESTAMP as an instant in UTC, whereas statements see it in the session's time zone.

use twofold_expr::{
    expression::{Conversion, function::Argument, tree::Expr},
    time_zone::TimeZone,
    types::SqlType,
};

use super::conditions::contains;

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

/// Whether an expression reads a date from a string that is not constant. Such a string can have an offset, which is converted to
/// the session's time zone.
pub fn parses_dates(expr: &Expr) -> bool {
    use twofold_expr::expression::Function::{Earlier, Later, Part, SignedPart, YearOf};
    let is_string = |operand: &Expr| operand.bound_type().is_string() && !operand.is_constant();
    contains(expr, &|part| match part {
        Expr::Convert(_, Conversion::Declare(_)) => false,
        Expr::Convert(operand, _) | Expr::Cast(operand, _) => {
            is_string(operand) && part.bound_type().is_date_or_time()
        }
        Expr::Call(function, arguments) => arguments.iter().enumerate().any(|(at, argument)| {
            let takes_any_time = matches!(function, Later | Earlier | Part | SignedPart | YearOf);
            is_string(argument)
                && (takes_any_time || matches!(function.argument(at), Argument::Date | Argument::Time))
        }),
        _ => false,
    })
}
