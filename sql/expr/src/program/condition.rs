//! Conditions compiled for many rows.
//!
//! A comparison of a column with constants becomes a test of an integer against a range or a sorted list, so the constants are
//! converted only once. Each such test keeps its expression for values that it does not expect.

use twofold_proto::row::collation::Collation;

use super::{
    cost::{KEY_GROWTH, Linear, UNIT, Usage},
    text_test::TextTest,
};
use crate::{
    decimal::SCALE_MAX,
    error::SqlError,
    expression::{Binary, Context, Unary, tree::Expr},
    temporal,
    types::SqlType,
    value::Datum,
    wide::Rounding,
};

/// Has the same value and the same warnings as its expression.
#[derive(Debug)]
pub(super) enum Condition {
    /// AND stops at the first part that is false, and OR at the first that is true.
    Logic {
        parts: Vec<Condition>,
        until: bool,
    },
    Not(Box<Condition>),
    Leaf {
        direct: Option<(usize, Test)>,
        expr: Expr,
        cost: Linear,
    },
}

/// A test of one column's value.
#[derive(Debug)]
pub(super) enum Test {
    /// The bounds are inclusive.
    Range {
        domain: Domain,
        low: i64,
        high: i64,
        inside: bool,
    },
    /// `otherwise` is the result for a value that is not in the list: false, or NULL if the list has one.
    Numbers {
        domain: Domain,
        sorted: Vec<i64>,
        otherwise: Option<bool>,
    },
    Texts {
        collation: Collation,
        sorted_keys: Vec<Vec<u8>>,
        otherwise: Option<bool>,
    },
    Text(TextTest),
}

/// A mapping of values to integers that preserves their order.
#[derive(Clone, Copy, Debug)]
pub(super) enum Domain {
    /// Exact numbers, by their digits at this scale.
    Exact(u8),
    /// Dates and date-times, by their microseconds.
    Instant,
}

impl Domain {
    fn of(sql_type: SqlType) -> Option<Domain> {
        match sql_type {
            SqlType::Decimal { scale: scale @ ..=SCALE_MAX, .. } => Some(Domain::Exact(scale)),
            _ if sql_type.is_integer() => Some(Domain::Exact(0)),
            _ => sql_type.is_temporal().then_some(Domain::Instant),
        }
    }

    #[inline(always)]
    fn integer(self, value: &Datum) -> Option<i64> {
        match (value, self) {
            (Datum::Int(value), Domain::Exact(0)) | (Datum::DateTime(value), Domain::Instant) => Some(*value),
            (Datum::UInt(value), Domain::Exact(0)) => (*value).try_into().ok(),
            (Datum::Decimal(value), Domain::Exact(scale)) if value.scale == scale => {
                value.digits.try_into().ok()
            }
            (Datum::Date(days), Domain::Instant) => Some(temporal::date_time(*days, 0)),
            _ => None,
        }
    }

    /// The nearest integers below and above a constant. They are equal if the constant is in the domain.
    fn bounds(self, constant: &Expr) -> Option<(i64, i64)> {
        let Expr::Constant(value, _) = constant else { return None };
        match (self.integer(value), self, value) {
            // The microseconds of days that are out of range saturate, so they would all equal this constant.
            (Some(i64::MIN | i64::MAX), Domain::Instant, _) => None,
            (Some(integer), ..) => Some((integer, integer)),
            (
                _,
                Domain::Exact(scale),
                Datum::Int(_) | Datum::UInt(_) | Datum::Decimal(_) | Datum::Wide(_),
            ) => {
                let exact = value.to_wide()?;
                let rounded = |rounding| exact.round(scale.into(), rounding).narrow()?.digits.try_into().ok();
                Some((rounded(Rounding::Floor)?, rounded(Rounding::Ceiling)?))
            }
            _ => None,
        }
    }
}

impl Condition {
    /// Compiles an expression for a context that has the default collation. `cost` measures an expression.
    pub fn new(expr: &Expr, cost: &dyn Fn(&Expr) -> Linear) -> Condition {
        let logic = |parts: &[Expr], until| Condition::Logic {
            parts: parts.iter().map(|part| Condition::new(part, cost)).collect(),
            until,
        };
        match expr {
            Expr::All(parts) => logic(parts, false),
            Expr::Any(parts) => logic(parts, true),
            Expr::Unary(Unary::Not, inner) => Condition::Not(Box::new(Condition::new(inner, cost))),
            _ => Condition::Leaf {
                direct: direct(expr, Collation::Binary),
                expr: expr.clone(),
                cost: cost(expr),
            },
        }
    }

    /// Its value for a row; `None` is NULL.
    #[inline(always)]
    pub fn truth(
        &self,
        row: &[Datum],
        context: &Context<'_>,
        usage: &mut Usage,
    ) -> Result<Option<bool>, Box<SqlError>> {
        if let Condition::Leaf { direct: Some((column, Test::Range { domain, low, high, inside })), .. } =
            self
            && let Some(value) = domain.integer(&row[*column])
        {
            usage.cost += UNIT;
            return Ok(Some(((*low <= value) & (value <= *high)) == *inside));
        }
        self.other_truth(row, context, usage)
    }

    fn other_truth(
        &self,
        row: &[Datum],
        context: &Context<'_>,
        usage: &mut Usage,
    ) -> Result<Option<bool>, Box<SqlError>> {
        match self {
            Condition::Logic { parts, until } => {
                let mut result = Some(!until);
                usage.cost += UNIT;
                for part in parts {
                    match part.truth(row, context, usage)? {
                        Some(found) if found == *until => return Ok(Some(found)),
                        Some(_) => {}
                        None => result = None,
                    }
                }
                Ok(result)
            }
            Condition::Not(inner) => Ok(inner.truth(row, context, usage)?.map(|truth| !truth)),
            Condition::Leaf { direct, expr, cost } => {
                if let Some(truth) =
                    direct.as_ref().and_then(|(column, test)| test.look_up(&row[*column], usage))
                {
                    return Ok(truth);
                }
                usage.charge(*cost);
                Ok(expr.truth(row, context)?)
            }
        }
    }
}

impl Test {
    /// The result of any test but that of a range; `None` if the expression must decide.
    #[inline]
    fn look_up(&self, value: &Datum, usage: &mut Usage) -> Option<Option<bool>> {
        usage.cost += 4 * UNIT;
        let (found, otherwise) = match (self, value) {
            (_, Datum::Null) => return Some(None),
            (Test::Text(test), Datum::Text(text)) => return test.holds(text.as_bytes(), usage).map(Some),
            (Test::Numbers { domain, sorted, otherwise }, _) => {
                (sorted.binary_search(&domain.integer(value)?), otherwise)
            }
            (Test::Texts { collation, sorted_keys, otherwise }, Datum::Text(text)) => {
                usage.cost += KEY_GROWTH * text.len() as u64;
                usage.buffer.clear();
                collation.put_sort_key(text, &mut usage.buffer);
                (sorted_keys.binary_search(&usage.buffer), otherwise)
            }
            _ => return None,
        };
        Some(if found.is_ok() { Some(true) } else { *otherwise })
    }
}

pub(super) fn direct(expr: &Expr, collation: Collation) -> Option<(usize, Test)> {
    match expr {
        &Expr::Collated(ref inner, collation) => direct(inner, collation),
        Expr::Binary(Binary::Equal, of, constant)
            if let Expr::Column(column, _) = **of
                && let Some(test) = TextTest::one_of(std::slice::from_ref(constant), collation) =>
        {
            Some((column, Test::Text(test)))
        }
        Expr::Like(of, pattern, escape) if let Expr::Column(column, _) = **of => {
            Some((column, Test::Text(TextTest::like(pattern, *escape, collation)?)))
        }
        Expr::Binary(operator, left, right) => match (&**left, &**right) {
            (Expr::Column(column, of), constant) => Some((*column, comparison(*operator, *of, constant)?)),
            (constant, Expr::Column(column, of)) => {
                Some((*column, comparison(operator.mirrored(), *of, constant)?))
            }
            _ => None,
        },
        Expr::Between(of, bounds) if let Expr::Column(column, of) = **of => {
            let domain = Domain::of(of)?;
            let ((_, low), (high, _)) = (domain.bounds(&bounds.0)?, domain.bounds(&bounds.1)?);
            Some((column, Test::Range { domain, low, high, inside: true }))
        }
        Expr::In(of, items) if let Expr::Column(column, of) = **of => {
            Some((column, list(of, items, collation)?))
        }
        _ => None,
    }
}

fn comparison(operator: Binary, of: SqlType, constant: &Expr) -> Option<Test> {
    let domain = Domain::of(of)?;
    let (below, above) = domain.bounds(constant)?;
    let (low, high, inside) = match operator {
        Binary::Equal => (above, below, true),
        Binary::NotEqual => (above, below, false),
        Binary::LessOrEqual => (i64::MIN, below, true),
        Binary::Greater => (i64::MIN, below, false),
        Binary::GreaterOrEqual => (above, i64::MAX, true),
        Binary::Less => (above, i64::MAX, false),
        _ => return None,
    };
    Some(Test::Range { domain, low, high, inside })
}

fn list(of: SqlType, items: &[Expr], collation: Collation) -> Option<Test> {
    let is_null = |item: &Expr| matches!(item, Expr::Constant(Datum::Null, _));
    let otherwise = if items.iter().any(is_null) { None } else { Some(false) };
    let values = items.iter().filter(|item| !is_null(item));
    if let Some(domain) = Domain::of(of) {
        let bounds: Vec<(i64, i64)> = values.map(|item| domain.bounds(item)).collect::<Option<_>>()?;
        let mut sorted: Vec<i64> =
            bounds.into_iter().filter(|(below, above)| below == above).map(|(value, _)| value).collect();
        sorted.sort_unstable();
        return Some(Test::Numbers { domain, sorted, otherwise });
    }
    if let Some(test) = TextTest::one_of(items, collation) {
        return Some(Test::Text(test));
    }
    let key = |item: &Expr| match item {
        Expr::Constant(Datum::Text(text), _) => Some(collation.sort_key(text)),
        _ => None,
    };
    let mut sorted_keys: Vec<Vec<u8>> = values.map(key).collect::<Option<_>>()?;
    sorted_keys.sort_unstable();
    Some(Test::Texts { collation, sorted_keys, otherwise })
}
