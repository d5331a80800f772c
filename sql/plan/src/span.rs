//! The values that a condition allows in one column.

use std::ops::Bound;

use twofold_expr::{
    error::SqlError,
    expression::{Binary, Context, Unary, evaluate::is_numeric_between, tree::Expr},
    temporal,
    types::SqlType,
    value::Datum,
};
use twofold_proto::{
    catalog::schema::ColumnType,
    operation::filter::Comparison,
    row::value::{Value, ValueRef},
};
use twofold_sql_bind::{rewrite::conditions::column, tree::BoundTable};

use super::{
    access_path::{Held, as_own, values_of},
    filter::{compared, comparison_of},
    like_prefix,
};

/// A longer NOT IN list is left to the filter.
const EXCLUDED_VALUES_MAX: usize = 32;

/// An interval of values. It never contains NULL.
#[derive(Clone, PartialEq, Debug)]
pub(super) enum Span {
    Between(Bounds),
    NotNull,
    /// The strings that begin with this one.
    Prefix(Value),
}

/// The ends of an interval, each with whether it is included.
#[derive(Clone, PartialEq, Debug, Default)]
pub(super) struct Bounds {
    pub lower: Option<(Value, bool)>,
    pub upper: Option<(Value, bool)>,
}

pub(super) fn bound(bound: &Option<(Value, bool)>) -> Bound<&Value> {
    match bound {
        None => Bound::Unbounded,
        Some((value, true)) => Bound::Included(value),
        Some((value, false)) => Bound::Excluded(value),
    }
}

/// A column's value must lie in one of these spans. They may allow more than their condition, which is tested anyway.
pub(super) struct Restriction {
    pub spans: Vec<Span>,
    /// Whether it only excludes some values, as `<>` does. Most rows then usually satisfy it.
    pub is_exclusion: bool,
}

/// Analyzes conditions for one column.
#[derive(Clone, Copy)]
pub(super) struct Restrictor<'r> {
    pub table: &'r BoundTable,
    pub column: usize,
    pub context: &'r Context<'r>,
}

impl Restrictor<'_> {
    fn is_column(&self, expr: &Expr) -> bool {
        column(expr) == Some(self.column)
    }

    /// The operator and the constant of a comparison, with the column on the left.
    fn comparison<'e>(&self, condition: &'e Expr) -> Option<(Binary, &'e Expr)> {
        match condition {
            Expr::Binary(operator, left, right) if self.is_column(left) && right.is_constant() => {
                Some((*operator, right))
            }
            Expr::Binary(operator, left, right) if self.is_column(right) && left.is_constant() => {
                Some((operator.mirrored(), left))
            }
            _ => None,
        }
    }

    /// The values that these conjuncts allow, NULL among them; `None` if they are not known.
    pub fn values(&self, conjuncts: &[Expr]) -> Result<Option<Vec<Value>>, SqlError> {
        for part in conjuncts {
            let is_null = match as_own(self.table, part) {
                Expr::Unary(Unary::IsNull, inner) => self.is_column(inner),
                other if let Some((Binary::NullSafeEqual, value)) = self.comparison(other) => {
                    value.evaluate(&[], self.context)?.is_null()
                }
                _ => false,
            };
            if is_null {
                return Ok(Some(vec![ValueRef::Null]));
            }
        }
        values_of(self.table, self.column, conjuncts, self.context)
    }

    /// The restrictions that these conjuncts impose, other than by equalities and OR.
    pub fn restrictions(&self, conjuncts: &[Expr]) -> Result<Vec<Restriction>, SqlError> {
        let mut found = Vec::new();
        for part in conjuncts {
            match as_own(self.table, part) {
                Expr::Unary(Unary::Not, inner) => self.add_negated(as_own(self.table, inner), &mut found)?,
                part => self.add(part, &mut found)?,
            }
        }
        Ok(found)
    }

    /// The first lower and the first upper bound that these conjuncts impose.
    pub fn bounds(&self, conjuncts: &[Expr]) -> Result<Bounds, SqlError> {
        let mut all = Bounds::default();
        for mut restriction in self.restrictions(conjuncts)? {
            if let [Span::Between(bounds)] = &mut restriction.spans[..] {
                all = Bounds {
                    lower: all.lower.or(bounds.lower.take()),
                    upper: all.upper.or(bounds.upper.take()),
                };
            }
        }
        Ok(all)
    }

    fn add(&self, condition: &Expr, found: &mut Vec<Restriction>) -> Result<(), SqlError> {
        match condition {
            _ if let Some((operator, value)) = self.comparison(condition) => {
                let Some(how) = comparison_of(operator) else { return Ok(()) };
                let is_exclusion = how == Comparison::NotEqual;
                found.extend(self.spans(how, value)?.map(|spans| Restriction { spans, is_exclusion }));
            }
            Expr::Between(of, ends) => {
                for (low, high) in [(&ends.0, &**of), (&**of, &ends.1)] {
                    let spans = match (self.is_column(low), self.is_column(high)) {
                        (false, false) => None,
                        _ if is_numeric_between(of, ends, self.context) => None,
                        (true, _) => self.spans(Comparison::LessOrEqual, high)?,
                        (_, true) => self.spans(Comparison::GreaterOrEqual, low)?,
                    };
                    found.extend(spans.map(|spans| Restriction { spans, is_exclusion: false }));
                }
            }
            Expr::Like(of, pattern, escape) if self.is_column(of) && pattern.is_constant() => {
                let spans = match pattern.evaluate(&[], self.context)? {
                    Datum::Null => Some(Vec::new()),
                    pattern => like_prefix::of(self.table, self.column, &pattern, *escape)
                        .map(|prefix| vec![Span::Prefix(prefix)]),
                };
                found.extend(spans.map(|spans| Restriction { spans, is_exclusion: false }));
            }
            // Texts that a binary collation finds equal differ at most in their trailing spaces.
            Expr::Collated(inner, collation) if collation.is_by_code_point() => {
                let values = match &**inner {
                    _ if let Some((Binary::Equal, value)) = self.comparison(inner) => {
                        std::slice::from_ref(value)
                    }
                    Expr::In(of, list) if self.is_column(of) && list.iter().all(Expr::is_constant) => list,
                    _ => return Ok(()),
                };
                let mut spans = Vec::with_capacity(values.len());
                for value in values {
                    let (Datum::Text(text) | Datum::Json(text, _)) = value.evaluate(&[], self.context)?
                    else {
                        return Ok(());
                    };
                    let start =
                        like_prefix::of_text(self.table, self.column, text.trim_end_matches(' ').chars());
                    let Some(start) = start else { return Ok(()) };
                    spans.push(Span::Prefix(start));
                }
                found.push(Restriction { spans, is_exclusion: false });
            }
            _ => {}
        }
        Ok(())
    }

    /// Adds the restrictions of `NOT condition`.
    fn add_negated(&self, condition: &Expr, found: &mut Vec<Restriction>) -> Result<(), SqlError> {
        let mut exclude = |spans: Option<Vec<Span>>| {
            found.extend(spans.map(|spans| Restriction { spans, is_exclusion: true }));
        };
        match condition {
            Expr::Unary(Unary::IsNull, of) if self.is_column(of) => {
                exclude(self.table.schema.columns[self.column].nullable.then(|| vec![Span::NotNull]));
            }
            Expr::Between(of, ends) if self.is_column(of) && !is_numeric_between(of, ends, self.context) => {
                let (below, above) =
                    (self.spans(Comparison::Less, &ends.0)?, self.spans(Comparison::Greater, &ends.1)?);
                exclude(below.zip(above).map(|(below, above)| [below, above].concat()));
            }
            Expr::In(of, list) if self.is_column(of) && list.len() <= EXCLUDED_VALUES_MAX => {
                for value in list.iter() {
                    exclude(self.spans(Comparison::NotEqual, value)?);
                }
            }
            _ => {}
        }
        Ok(())
    }

    /// The values for which a comparison with this one can hold; `None` if it can hold for any.
    fn spans(&self, how: Comparison, value: &Expr) -> Result<Option<Vec<Span>>, SqlError> {
        if how == Comparison::Equal || !value.is_constant() {
            return Ok(None);
        }
        let datum = value.evaluate(&[], self.context)?;
        if datum.is_null() {
            return Ok(Some(Vec::new()));
        }
        let Some((value, is_exact)) = self.stored(&datum) else {
            return Ok(self.is_beyond(how, &datum).then(Vec::new));
        };
        let is_included = !is_exact || matches!(how, Comparison::GreaterOrEqual | Comparison::LessOrEqual);
        let above = |value| Span::Between(Bounds { lower: Some((value, is_included)), upper: None });
        let below = |value| Span::Between(Bounds { lower: None, upper: Some((value, is_included)) });
        Ok(match how {
            Comparison::Greater | Comparison::GreaterOrEqual => Some(vec![above(value)]),
            Comparison::Less | Comparison::LessOrEqual => Some(vec![below(value)]),
            Comparison::NotEqual if is_exact => Some(vec![below(value.clone()), above(value)]),
            Comparison::NotEqual | Comparison::Equal => None,
        })
    }

    /// A value as the column holds it, and whether that is exact. If not, it is a neighbor: rounding keeps the order of values,
    /// so the neighbor is a valid bound if it is included.
    fn stored(&self, datum: &Datum) -> Option<(Value, bool)> {
        let (value, is_exact) = match compared(self.table, self.column, datum) {
            Held::Value(value) => (value, true),
            Held::Nothing => match compared(self.table, self.column, &self.rounded(datum)?) {
                Held::Value(value) => (value, false),
                _ => return None,
            },
            Held::Several => return None,
        };
        let fitted = self.table.schema.columns[self.column].column_type.fit(value.borrowed()).ok()?;
        match (fitted.compare(&value), &fitted) {
            (Ok(Some(std::cmp::Ordering::Equal)), _) => Some((value.clone(), is_exact)),
            (_, ValueRef::Float(nearest)) => Some((ValueRef::Float(*nearest), false)),
            _ => None,
        }
    }

    /// Whether a comparison asks for integers beyond the column's type.
    fn is_beyond(&self, how: Comparison, datum: &Datum) -> bool {
        let (sql_type, stored) =
            (self.table.sql_type(self.column), self.table.schema.columns[self.column].column_type);
        let (is_negative, value) = match (sql_type, datum) {
            (SqlType::Integer { .. } | SqlType::Bool, Datum::Int(value)) => {
                (*value < 0, ValueRef::Int(*value))
            }
            (SqlType::Integer { .. } | SqlType::Bool, Datum::UInt(value)) => (false, ValueRef::UInt(*value)),
            _ => return false,
        };
        let is_outward = match how {
            Comparison::Less | Comparison::LessOrEqual => is_negative,
            Comparison::Greater | Comparison::GreaterOrEqual => !is_negative,
            Comparison::Equal | Comparison::NotEqual => false,
        };
        is_outward && stored != ColumnType::Bool && stored.fit(value).is_err()
    }

    /// A value without the digits or the time of day that the column lacks.
    fn rounded(&self, datum: &Datum) -> Option<Datum> {
        match (self.table.sql_type(self.column), datum) {
            (SqlType::Integer { .. }, Datum::Decimal(_) | Datum::Double(_)) => {
                Some(Datum::Double(datum.to_f64().floor()))
            }
            (SqlType::Decimal { scale, .. }, Datum::Decimal(value)) => {
                value.rescale(scale).map(Datum::Decimal)
            }
            (SqlType::Date, Datum::DateTime(at)) => Some(Datum::Date(temporal::split(*at).0)),
            _ => None,
        }
    }
}
