//! The values of numeric literals.

use twofold_expr::value::Datum;

/// The value of a numeric literal: a DOUBLE if it has an exponent, otherwise exact. `None` if it is too large.
pub fn checked_number(text: &str) -> Option<Datum> {
    match text.contains(['e', 'E']) {
        true => text.parse::<f64>().ok().filter(|value| value.is_finite()).map(Datum::Double),
        false => Datum::parse_exact(text),
    }
}

/// The value of a numeric literal. One that is too large for its type becomes the nearest DOUBLE.
pub fn number(text: &str) -> Datum {
    checked_number(text).unwrap_or_else(|| Datum::Double(Datum::from(text).to_f64()))
}
