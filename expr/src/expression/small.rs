//! A fast path for exact arithmetic whose operands and results fit 64 bits.

use super::{Binary, Conversion, Expr};
use crate::{
    decimal::{Decimal, SCALE_MAX, power},
    types::SqlType,
    value::Datum,
};

/// A BIGINT, or the DECIMAL `digits` × 10^−`scale`.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Small {
    pub digits: i64,
    pub scale: u8,
    is_decimal: bool,
}

impl From<Small> for Datum {
    #[inline]
    fn from(Small { digits, scale, is_decimal }: Small) -> Datum {
        if is_decimal { Datum::Decimal(Decimal { digits: digits.into(), scale }) } else { Datum::Int(digits) }
    }
}

impl Small {
    #[inline(always)]
    fn of(value: &Datum) -> Option<Small> {
        match *value {
            Datum::Decimal(Decimal { digits, scale }) => {
                Some(Small { digits: digits.try_into().ok()?, scale, is_decimal: true })
            }
            Datum::Int(digits) => Some(Small { digits, scale: 0, is_decimal: false }),
            _ => None,
        }
    }

    /// The digits at a scale that is not smaller than its own.
    #[inline(always)]
    fn digits_at(self, scale: u8) -> Option<i64> {
        match scale.checked_sub(self.scale)? {
            0 => Some(self.digits),
            more @ ..=18 => self.digits.checked_mul(power(more)? as i64),
            _ => None,
        }
    }
}

impl Expr {
    /// The value of a column, a constant, or `+`, `-` and `*` of those, exactly as [`Expr::evaluate`] computes it. `None` for
    /// other expressions, for values of other types, for NULL and on overflow.
    #[inline(always)]
    pub(crate) fn small_number(&self, row: &[Datum]) -> Option<Small> {
        match self {
            Expr::Column(index, _) => Small::of(row.get(*index)?),
            Expr::Constant(value, _) => Small::of(value),
            _ => self.small_result(row),
        }
    }

    fn small_result(&self, row: &[Datum]) -> Option<Small> {
        match self {
            Expr::Binary(operator @ (Binary::Add | Binary::Subtract | Binary::Multiply), left, right) => {
                let (a, b) = (left.small_number(row)?, right.small_number(row)?);
                let scale =
                    if *operator == Binary::Multiply { a.scale + b.scale } else { a.scale.max(b.scale) };
                let digits = match operator {
                    Binary::Multiply if scale > SCALE_MAX => None,
                    Binary::Multiply => a.digits.checked_mul(b.digits),
                    Binary::Add => a.digits_at(scale)?.checked_add(b.digits_at(scale)?),
                    _ => a.digits_at(scale)?.checked_sub(b.digits_at(scale)?),
                };
                Some(Small { digits: digits?, scale, is_decimal: a.is_decimal || b.is_decimal })
            }
            Expr::Convert(inner, Conversion::Widen(SqlType::Decimal { scale: scale @ ..=SCALE_MAX, .. })) => {
                Some(Small {
                    digits: inner.small_number(row)?.digits_at(*scale)?,
                    scale: *scale,
                    is_decimal: true,
                })
            }
            _ => None,
        }
    }
}
