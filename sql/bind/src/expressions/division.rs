//! `div_precision_increment`. Evaluation always adds the default digits to a quotient, so other values change its operands or type.

use twofold_expr::{
    decimal::Decimal,
    expression::{Binary, Conversion, Function, tree::Expr, typing::decimal_type},
    types::SqlType,
    value::Datum,
};

use crate::{Binder, constant};

const DEFAULT_DIGITS: u8 = 4;

impl Binder<'_> {
    pub(super) fn quotient(&self, dividend: Expr, divisor: Expr) -> Expr {
        let is_whole = self.session.functions.division_digits == Some(0)
            && [&dividend, &divisor].iter().all(|side| side.bound_type().decimals() == 0);
        let quotient = Expr::binary(Binary::Divide, self.dividend(dividend), divisor);
        match is_whole && matches!(quotient.bound_type(), SqlType::Decimal { .. }) {
            // MySQL then computes no fractional digit that it could round.
            true => Expr::Call(Function::Truncate, vec![quotient, constant(&Datum::Int(0))]),
            false => self.with_fewer_digits(quotient),
        }
    }

    /// Gives an exact dividend, or an argument of AVG, the digits beyond the default.
    pub(super) fn dividend(&self, value: Expr) -> Expr {
        let more =
            self.session.functions.division_digits.and_then(|digits| digits.checked_sub(DEFAULT_DIGITS));
        match more.filter(|_| {
            value.bound_type().is_integer() || matches!(value.bound_type(), SqlType::Decimal { .. })
        }) {
            Some(scale) => Expr::binary(
                Binary::Multiply,
                value,
                constant(&Datum::Decimal(Decimal { digits: 10i128.pow(scale.into()), scale })),
            ),
            None => value,
        }
    }

    /// Adjusts the value of the aggregate with this name, if that is AVG.
    pub(super) fn with_average_scale(&self, name: &str, value: Expr) -> Expr {
        if name == "avg" { self.with_fewer_digits(value) } else { value }
    }

    fn with_fewer_digits(&self, quotient: Expr) -> Expr {
        let Some(digits @ ..DEFAULT_DIGITS) = self.session.functions.division_digits else { return quotient };
        let SqlType::Decimal { precision, scale } = quotient.bound_type() else { return quotient };
        let shown =
            decimal_type(precision.saturating_sub(scale), scale.saturating_sub(DEFAULT_DIGITS - digits));
        Expr::Convert(Box::new(quotient), Conversion::Declare(shown))
    }
}
