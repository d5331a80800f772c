//! A fast path for exact arithmetic whose operands and results fit 64 bits.

use std::num::NonZeroU8;

use super::{Binary, Conversion, tree::Expr};
use crate::{
    decimal::{Decimal, SCALE_MAX, power},
    types::SqlType,
    value::Datum,
};

/// A BIGINT, or the DECIMAL `digits` × 10^−scale. An `Option` of it is returned in two registers.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Small {
    pub digits: i64,
    /// The scale, [`DECIMAL`] for a DECIMAL, and [`PRESENT`].
    kind: NonZeroU8,
}

const PRESENT: NonZeroU8 = NonZeroU8::new(0x80).unwrap();
const DECIMAL: u8 = 0x40;

impl From<Small> for Datum {
    #[inline]
    fn from(small: Small) -> Datum {
        match small.kind.get() & DECIMAL {
            0 => Datum::Int(small.digits),
            _ => Datum::Decimal(Decimal { digits: small.digits.into(), scale: small.scale() }),
        }
    }
}

impl Small {
    #[inline(always)]
    fn of(value: &Datum) -> Option<Small> {
        match *value {
            Datum::Decimal(Decimal { digits, scale }) => {
                Some(Small { digits: digits.try_into().ok()?, kind: PRESENT | DECIMAL | scale })
            }
            Datum::Int(digits) => Some(Small { digits, kind: PRESENT }),
            _ => None,
        }
    }

    #[inline(always)]
    pub fn scale(self) -> u8 {
        self.kind.get() % DECIMAL
    }

    /// The digits at a scale that is not smaller than its own.
    #[inline(always)]
    fn digits_at(self, scale: u8) -> Option<i64> {
        match scale.wrapping_sub(self.scale()) {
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
                if *operator == Binary::Multiply {
                    let scale = Some(a.scale() + b.scale()).filter(|scale| *scale <= SCALE_MAX)?;
                    let kind = PRESENT | (a.kind | b.kind).get() & DECIMAL | scale;
                    return Some(Small { digits: a.digits.checked_mul(b.digits)?, kind });
                }
                let kind = a.kind.max(b.kind);
                let (a, b) = (a.digits_at(kind.get() % DECIMAL)?, b.digits_at(kind.get() % DECIMAL)?);
                Some(Small {
                    digits: if *operator == Binary::Add { a.checked_add(b) } else { a.checked_sub(b) }?,
                    kind,
                })
            }
            Expr::Convert(inner, Conversion::Widen(SqlType::Decimal { scale: scale @ ..=SCALE_MAX, .. })) => {
                Some(Small {
                    digits: inner.small_number(row)?.digits_at(*scale)?,
                    kind: PRESENT | DECIMAL | *scale,
                })
            }
            _ => None,
        }
    }
}
