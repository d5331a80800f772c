//! Conditions that are decided on a stored row, without decoding its columns.

use twofold_proto::row::{Accessor, RowRef};

use super::{
    condition::{Condition, Domain, Test},
    cost::{UNIT, Usage},
    source::{Form, Source},
    text_test::TextTest,
};
use crate::{
    expression::{Binary, Unary, evaluate::holds, tree::Expr},
    temporal::DAY,
    value::is_stored_invalid_member,
};

#[derive(Debug)]
pub(super) enum StoredTest {
    /// The bounds are inclusive, and in the column's stored unit.
    Range { column: Accessor, low: i64, high: i64, inside: bool },
    /// Two columns with the same unit.
    Pair { left: Accessor, right: Accessor, operator: Binary },
    /// The condition holds if the test's result is `wanted`.
    Text { column: Accessor, test: TextTest, wanted: bool },
    /// The condition holds if the column's being in the list is `wanted`.
    Numbers { column: Accessor, sorted: Vec<i64>, wanted: bool },
    /// The first part whose result is `until` decides.
    Logic { parts: Vec<StoredTest>, until: bool },
}

impl StoredTest {
    /// The test for a condition, if it has one. `sources` are the columns of the scanned table.
    pub fn new(expr: &Expr, condition: &Condition, sources: &[Source]) -> Option<StoredTest> {
        StoredTest::of(expr, condition, sources, true)
    }

    fn of(expr: &Expr, condition: &Condition, sources: &[Source], wanted: bool) -> Option<StoredTest> {
        match (expr, condition) {
            (Expr::Unary(Unary::Not, expr), Condition::Not(condition)) => {
                StoredTest::of(expr, condition, sources, !wanted)
            }
            (_, Condition::Logic { parts, until }) => {
                let exprs = if let Expr::Any(exprs) = expr { exprs } else { expr.conjuncts() };
                let parts =
                    exprs.iter().zip(parts).map(|(expr, part)| StoredTest::of(expr, part, sources, wanted));
                // A negation exchanges AND and OR.
                Some(StoredTest::Logic { parts: parts.collect::<Option<_>>()?, until: *until == wanted })
            }
            (_, Condition::Leaf { direct: Some((column, test)), .. }) => {
                let Source { accessor: column, form, .. } = *sources.get(*column)?;
                match *test {
                    Test::Range { domain, low, high, inside } => {
                        let (low, high) = stored_bounds(form, domain, low, high)?;
                        Some(StoredTest::Range { column, low, high, inside: inside == wanted })
                    }
                    Test::Numbers { domain: Domain::Exact(0), ref sorted, otherwise: Some(false) }
                        if form == Form::Int =>
                    {
                        Some(StoredTest::Numbers { column, sorted: sorted.clone(), wanted })
                    }
                    Test::Text(ref test) if form == Form::Text => {
                        Some(StoredTest::Text { column, test: test.clone(), wanted })
                    }
                    _ => None,
                }
            }
            (Expr::Binary(operator, left, right), _) if wanted && operator.is_comparison() => {
                let (Expr::Column(left, _), Expr::Column(right, _)) = (&**left, &**right) else {
                    return None;
                };
                let (left, right) = (sources.get(*left)?, sources.get(*right)?);
                let is_signed =
                    matches!(left.form, Form::Int | Form::Decimal(_) | Form::Date | Form::DateTime);
                (is_signed && left.form == right.form).then_some(StoredTest::Pair {
                    left: left.accessor,
                    right: right.accessor,
                    operator: *operator,
                })
            }
            _ => None,
        }
    }

    /// Whether the condition holds; `None` if the columns must be decoded to find out.
    #[inline(always)]
    pub fn holds(&self, row: &RowRef<'_>, usage: &mut Usage) -> Option<bool> {
        usage.cost += UNIT;
        match self {
            StoredTest::Range { column, low, high, inside } => {
                let value = column.integer(row)?;
                Some(((*low <= value) & (value <= *high)) == *inside)
            }
            StoredTest::Pair { left, right, operator } => {
                Some(holds(*operator, left.integer(row)?.cmp(&right.integer(row)?)))
            }
            StoredTest::Text { column, test, wanted } => {
                let text = column.bytes(row).filter(|text| !is_stored_invalid_member(text))?;
                Some(test.holds(text, usage)? == *wanted)
            }
            StoredTest::Numbers { column, sorted, wanted } => {
                usage.cost += 4 * UNIT;
                Some(sorted.binary_search(&column.integer(row)?).is_ok() == *wanted)
            }
            StoredTest::Logic { parts, until } => StoredTest::combine(parts, *until, row, usage),
        }
    }

    #[inline(never)]
    fn combine(parts: &[StoredTest], until: bool, row: &RowRef<'_>, usage: &mut Usage) -> Option<bool> {
        for part in parts {
            if part.holds(row, usage)? == until {
                return Some(until);
            }
        }
        Some(!until)
    }
}

pub(super) fn stored_bounds(form: Form, domain: Domain, low: i64, high: i64) -> Option<(i64, i64)> {
    match (form, domain) {
        (Form::Int, Domain::Exact(0)) | (Form::DateTime, Domain::Instant) => Some((low, high)),
        (Form::Decimal(stored), Domain::Exact(scale)) if stored == scale => Some((low, high)),
        // An open end stays open, because the microseconds of days that are out of range saturate.
        (Form::Date, Domain::Instant) => Some((
            if low == i64::MIN { low } else { (low - 1).div_euclid(DAY) + 1 },
            if high == i64::MAX { high } else { high.div_euclid(DAY) },
        )),
        _ => None,
    }
}
