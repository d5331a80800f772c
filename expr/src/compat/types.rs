//! A constant of release 0.1.0.

use crate::decimal;

/// The most digits of a DECIMAL column in release 0.1.0.
#[deprecated = "a column can have `wide::PRECISION_MAX` digits"]
pub const COLUMN_DIGITS_MAX: u8 = decimal::DIGITS_MAX;
