//! The running totals of SUM, AVG and the variances.

use crate::{
    decimal::Decimal,
    error::SqlError,
    expression::{
        Binary, Context,
        arithmetic::{calculate, out_of_range},
    },
    value::Datum,
    wide::Wide,
};

/// A total and the number of values in it. Each variant holds the count, so that the whole takes 32 bytes.
#[derive(Debug)]
pub(super) enum Sum {
    Exact { digits: i128, scale: u8, count: i64 },
    Double { total: f64, count: i64 },
    Wide { total: Box<Wide>, count: i64 },
}

impl Default for Sum {
    /// Starting from a DECIMAL keeps a sum of integers from overflowing.
    fn default() -> Sum {
        Sum::Exact { digits: 0, scale: 0, count: 0 }
    }
}

impl Sum {
    /// Adds one value if that needs no rescaling and the total fits. Returns whether it did.
    #[inline]
    pub fn try_add(&mut self, more_digits: i128, more_scale: u8) -> bool {
        if let Sum::Exact { digits, scale, count } = self
            && (*scale == more_scale || *count == 0)
            && let Some(total) = digits.checked_add(more_digits)
        {
            (*digits, *scale, *count) = (total, more_scale, count.wrapping_add(1));
            return true;
        }
        false
    }

    /// Adds `value`, which is not NULL and is the total of `values` values.
    pub fn add(&mut self, value: &Datum, values: i64, context: &Context<'_>) -> Result<(), SqlError> {
        if values == 1
            && let Some(exact) = value.to_decimal()
            && self.try_add(exact.digits, exact.scale)
        {
            return Ok(());
        }
        if let (Sum::Double { total, count }, Datum::Double(value)) = (&mut *self, value)
            && (*total + value).is_finite()
        {
            (*total, *count) = (*total + value, count.wrapping_add(values));
            return Ok(());
        }
        let (total, count) = std::mem::take(self).into_parts();
        let count = count.wrapping_add(values);
        *self = match calculate(Binary::Add, &total, value, context)? {
            Datum::Decimal(Decimal { digits, scale }) => Sum::Exact { digits, scale, count },
            Datum::Wide(total) => Sum::Wide { total, count },
            other => Sum::Double { total: other.to_f64(), count },
        };
        Ok(())
    }

    /// The total with all its digits, and the count.
    pub fn into_parts(self) -> (Datum, i64) {
        match self {
            Sum::Exact { digits, scale, count } => (Datum::Decimal(Decimal { digits, scale }), count),
            Sum::Double { total, count } => (Datum::Double(total), count),
            Sum::Wide { total, count } => (Datum::Wide(total), count),
        }
    }
}

/// The state of Welford's algorithm for the variance, which MySQL uses too.
#[derive(Clone, Copy, Default, Debug)]
pub(super) struct Moments {
    pub count: i64,
    pub mean: f64,
    /// The sum of the squared distances from the mean.
    pub squares: f64,
}

impl Moments {
    pub fn add(&mut self, value: f64) -> Result<(), SqlError> {
        let count = self.count.saturating_add(1);
        let distance = value - self.mean;
        let mean = self.mean + distance / count as f64;
        self.set(Moments { count, mean, squares: self.squares + distance * (value - mean) })
    }

    pub fn merge(&mut self, other: Moments) -> Result<(), SqlError> {
        if self.count == 0 || other.count == 0 {
            return self.set(if self.count == 0 { other } else { *self });
        }
        let count = self.count.saturating_add(other.count);
        let (distance, share) = (other.mean - self.mean, other.count as f64 / count as f64);
        let squares = self.squares + other.squares + distance * distance * self.count as f64 * share;
        self.set(Moments { count, mean: self.mean + distance * share, squares })
    }

    fn set(&mut self, moments: Moments) -> Result<(), SqlError> {
        if !moments.mean.is_finite() || !moments.squares.is_finite() {
            return Err(out_of_range("DOUBLE", "variance"));
        }
        *self = moments;
        Ok(())
    }

    /// The variance of a sample or of the population; `None` if there are too few values.
    pub fn variance(self, sample: bool) -> Option<f64> {
        let divisor = self.count - i64::from(sample);
        (divisor > 0).then(|| self.squares.max(0.0) / divisor as f64)
    }
}
