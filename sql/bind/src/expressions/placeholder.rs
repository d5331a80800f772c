//! Types of placeholders.
//!
//! A placeholder has the type of its value, so a statement is bound for the types that it is executed with. The binder records
//! the types that it relied on, and the plan is reused for as long as they hold.

use std::collections::BTreeMap;

use twofold_expr::{
    expression::{Conversion, convert::exact_number, datum_type, tree::Expr, typing},
    temporal,
    temporal_input::{date_from_number, date_from_text},
    types::SqlType,
    value::Datum,
};

use crate::Binder;

/// The types that a bound statement assumes for the values of its placeholders; `None` if it was bound without values.
#[derive(Clone, PartialEq, Debug, Default)]
pub struct PlaceholderTypes(
    BTreeMap<Use, Option<SqlType>>,
    /// The type of the column that each placeholder is compared with, if it is.
    BTreeMap<usize, SqlType>,
);

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
struct Use {
    index: usize,
    reading: Reading,
}

/// What a value counts as.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
enum Reading {
    Itself,
    /// A string counts as the number in it.
    Number,
    /// A DATE, or a DATETIME if it has a time of day.
    Date,
    /// Likewise for a number that spells one, such as 20240131.
    DateInNumber,
}

impl PlaceholderTypes {
    /// Whether the statement can run with these values.
    pub fn hold_for(&self, values: &[Datum]) -> bool {
        self.0
            .iter()
            .all(|(of, assumed)| values.get(of.index).map(|value| type_of(value, of.reading)) == *assumed)
    }

    /// Whether the placeholders at these positions are compared with columns exactly as literals of their values would be.
    pub fn compare_as_literals(&self, positions: &[usize], values: &[Datum]) -> bool {
        positions
            .iter()
            .all(|at| self.1.get(at).is_some_and(|column| compares_as_literal(*column, &values[*at])))
    }
}

/// Literals and placeholders differ in how they convert a value that the column's type cannot hold as it is.
fn compares_as_literal(column: SqlType, value: &Datum) -> bool {
    let is_exact = matches!(column, SqlType::Integer { .. } | SqlType::Bool | SqlType::Decimal { .. });
    match value {
        Datum::Int(_) | Datum::UInt(_) | Datum::Decimal(_) => is_exact,
        Datum::Text(text) if is_exact => {
            (1..=18).contains(&text.len()) && text.bytes().all(|byte| byte.is_ascii_digit())
        }
        Datum::Text(text) if column.is_temporal() => is_iso_date(text),
        Datum::Text(_) => column.is_text() && column != SqlType::Json,
        _ => false,
    }
}

/// Whether a text is a valid `YYYY-MM-DD`, with or without a time of day.
fn is_iso_date(text: &str) -> bool {
    const SHAPE: &[u8] = b"0000-00-00 00:00:00.000000";
    let has_shape =
        |(byte, shape): (u8, &u8)| if *shape == b'0' { byte.is_ascii_digit() } else { byte == *shape };
    matches!(text.len(), 10 | 19 | 21..=26)
        && text.bytes().zip(SHAPE).all(has_shape)
        && !text.starts_with('0')
        && temporal::parse(text).is_some_and(|(_, is_complete)| is_complete)
}

/// The type of a value, without the lengths that would differ between executions.
fn type_of(value: &Datum, reading: Reading) -> SqlType {
    match value {
        _ if reading == Reading::Number
            && let Some(number) = exact_number(value) =>
        {
            type_of(&number, Reading::Itself)
        }
        _ if reading == Reading::DateInNumber
            && let Some(number) = value.to_i128()
            && let Some(read) = date_from_number(number, 0) =>
        {
            if read.value.has_time || number == 0 {
                SqlType::DateTime(6)
            } else {
                SqlType::Date
            }
        }
        _ if reading == Reading::Date && has_time_of_day(value) => SqlType::DateTime(6),
        _ if reading == Reading::Date => SqlType::Date,
        Datum::Text(_) | Datum::Json(..) => SqlType::Varchar(16_383),
        Datum::Binary(_) => SqlType::Varbinary(65_535),
        Datum::Decimal(_) | Datum::Wide(_) => typing::decimal_type(u8::MAX, datum_type(value).decimals()),
        _ => datum_type(value),
    }
}

fn has_time_of_day(value: &Datum) -> bool {
    value.as_bytes().and_then(date_from_text).is_some_and(|read| read.value.has_time)
}

impl<'a> Binder<'a> {
    /// Binds for these values of the placeholders.
    #[must_use]
    pub fn with_values(self, values: &'a [Datum]) -> Binder<'a> {
        Binder { values, ..self }
    }

    /// The types that the bound statement relies on.
    pub fn placeholder_types(self) -> PlaceholderTypes {
        self.placeholder_types.into_inner()
    }

    /// The type of a placeholder's value, on which the statement now relies.
    fn assumed_type(&self, index: usize, reading: Reading) -> Option<SqlType> {
        let sql_type = self.values.get(index).map(|value| type_of(value, reading));
        self.placeholder_types.borrow_mut().0.insert(Use { index, reading }, sql_type);
        sql_type
    }

    /// Records that an operand is compared with a column of this type.
    pub(super) fn note_comparison(&self, operand: &Expr, column: SqlType) {
        if let Some(index) = operand.placeholder() {
            self.placeholder_types.borrow_mut().1.insert(index, column);
        }
    }

    pub(crate) fn placeholder(&self, index: usize, numeric: bool) -> Expr {
        let sql_type = self.assumed_type(index, if numeric { Reading::Number } else { Reading::Itself });
        let conversions = [numeric.then_some(Conversion::Exact), sql_type.map(Conversion::Declare)];
        conversions
            .into_iter()
            .flatten()
            .fold(Expr::Parameter(index), |inner, conversion| Expr::Convert(Box::new(inner), conversion))
    }

    /// The value of a literal or a placeholder, where the plan itself depends on it.
    pub(crate) fn known_value(&self, expr: &Expr) -> Option<Datum> {
        let Some(index) = expr.placeholder() else { return expr.literal_value() };
        self.volatile.set(true);
        Some(self.values.get(index).cloned().unwrap_or_default())
    }

    /// Drops the type of a placeholder whose value is used as it is, so that another type does not need another plan.
    pub(crate) fn untyped(&self, expr: Expr) -> Expr {
        let Some(index) = expr.placeholder() else { return expr };
        self.placeholder_types.borrow_mut().0.remove(&Use { index, reading: Reading::Itself });
        Expr::Parameter(index)
    }

    /// Reads a string placeholder beside an exact number as an exact number. Drivers send decimals and large integers as strings.
    pub(super) fn typed_like(&self, expr: Expr, other: SqlType) -> Expr {
        let is_exact = other.is_integer() || matches!(other, SqlType::Decimal { .. });
        match expr.placeholder().and_then(|index| Some((index, self.values.get(index)?))) {
            Some((index, value)) if is_exact && value.is_string() => {
                let numeric = self.placeholder(index, true);
                if numeric.bound_type().is_number() { numeric } else { expr }
            }
            _ => expr,
        }
    }

    /// Applies [`Binder::typed_like`] with the common type of the operands that are not placeholders.
    pub(super) fn typed_by_neighbours(&self, operands: Vec<Expr>) -> Vec<Expr> {
        let others =
            typing::type_of_alternatives(operands.iter().filter(|operand| operand.placeholder().is_none()));
        operands.into_iter().map(|operand| self.typed_like(operand, others)).collect()
    }

    /// Gives placeholders the common type of the other operands, of which one is returned as in COALESCE.
    pub(super) fn typed_as_alternatives(&self, operands: Vec<Expr>) -> Vec<Expr> {
        // The variables of stored programs and of LOAD DATA are parameters too, but have types of their own.
        if self.parsed.placeholders == 0 {
            return operands;
        }
        let others =
            typing::type_of_alternatives(operands.iter().filter(|operand| operand.placeholder().is_none()));
        let typed = |operand: Expr| match operand.placeholder() {
            Some(index) => self.alternative(operand, index, others),
            None => operand,
        };
        operands.into_iter().map(typed).collect()
    }

    /// Converts a placeholder to the type of the other alternatives, unless its value has a type that MySQL keeps.
    fn alternative(&self, placeholder: Expr, index: usize, others: SqlType) -> Expr {
        let placeholder = self.typed_like(placeholder, others);
        let own = placeholder.bound_type();
        let to = match (others, own) {
            (SqlType::Time(_), _) if !own.is_temporal() => SqlType::Time(6),
            _ if own.is_number() => {
                let spelled = others.is_temporal().then(|| self.assumed_type(index, Reading::DateInNumber));
                match spelled.flatten().filter(|spelled| spelled.is_temporal()) {
                    // A cast would make the zero date NULL.
                    Some(to @ SqlType::DateTime(_)) => {
                        return Expr::Cast(Box::new(placeholder.converted(Conversion::DateTimeOrZero)), to);
                    }
                    Some(spelled) if others == SqlType::Date => spelled,
                    Some(_) => SqlType::DateTime(6),
                    None => return placeholder,
                }
            }
            (_, SqlType::Time(_)) => return placeholder,
            (SqlType::Date, SqlType::DateTime(_)) | (SqlType::DateTime(_) | SqlType::Timestamp(_), _) => {
                SqlType::DateTime(6)
            }
            (SqlType::Date, _) => self.assumed_type(index, Reading::Date).unwrap_or(others),
            (SqlType::Json, _) if own.is_text() => return placeholder.converted(Conversion::Declare(others)),
            (SqlType::Float | SqlType::Double, _)
                if self.assumed_type(index, Reading::Number).is_some_and(SqlType::is_number) =>
            {
                return placeholder.converted(Conversion::Double);
            }
            _ => return placeholder,
        };
        Expr::Cast(Box::new(placeholder), to)
    }
}
