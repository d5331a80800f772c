//! Result types of expressions.

use super::{
    Binary, Conversion, Function, Unary,
    convert::{read_date, read_span},
    tree::Expr,
};
use crate::{
    decimal::{self, SCALE_MAX},
    types::SqlType,
    value::Datum,
    wide::PRECISION_MAX,
};

/// Bytes of the longest result that is reported as VARCHAR or VARBINARY.
const VARCHAR_BYTES_MAX: u32 = 65_535;

/// A type, and a bound on the digits before the point. Every integer expression is a BIGINT, so the type alone would overstate
/// the precision of a DECIMAL that is computed from one.
#[derive(Clone, Copy)]
struct Inferred {
    sql_type: SqlType,
    digits: u8,
}

impl From<SqlType> for Inferred {
    fn from(sql_type: SqlType) -> Inferred {
        Inferred { sql_type, digits: integer_digits(sql_type).unwrap_or(PRECISION_MAX) }
    }
}

impl Expr {
    /// The type of its value. A placeholder that was bound without a value takes its type from `parameters`, or else is text.
    pub fn sql_type(&self, parameters: &[Datum]) -> SqlType {
        self.infer(parameters).sql_type
    }

    fn infer(&self, parameters: &[Datum]) -> Inferred {
        let of = |expr: &Expr| expr.sql_type(parameters);
        let sql_type = match self {
            Expr::Constant(_, SqlType::Bool) => return Inferred { sql_type: SqlType::BIGINT, digits: 1 },
            Expr::Constant(Datum::Int(value), sql_type) => {
                return Inferred {
                    sql_type: *sql_type,
                    digits: value.unsigned_abs().max(1).ilog10() as u8 + 1,
                };
            }
            Expr::Binary(operator, left, right) if operator.is_arithmetic() => {
                return arithmetic(*operator, left.infer(parameters), right.infer(parameters));
            }
            Expr::Binary(operator, left, right) if operator.is_bitwise() => {
                let (left, right) = (of(left), if operator.is_shift() { SqlType::Null } else { of(right) });
                let is_bytes = |operand: SqlType| operand.is_binary() || operand == SqlType::Null;
                match common_type(left, right) {
                    both if both.is_binary() && is_bytes(left) && is_bytes(right) => {
                        string_type(bytes(both), true)
                    }
                    _ => SqlType::UNSIGNED,
                }
            }
            Expr::Cast(inner, SqlType::Varchar(u32::MAX)) => string_type(characters(of(inner)), false),
            Expr::Cast(inner, SqlType::Varbinary(u32::MAX)) => string_type(bytes(of(inner)), true),
            Expr::Constant(_, sql_type)
            | Expr::Column(_, sql_type)
            | Expr::Given(_, sql_type)
            | Expr::Cast(_, sql_type)
            | Expr::Convert(_, Conversion::Declare(sql_type) | Conversion::Widen(sql_type)) => *sql_type,
            Expr::Convert(inner, conversion) => conversion.sql_type(of(inner)),
            Expr::Parameter(index) => parameters.get(*index).map_or(SqlType::Varchar(0), datum_type),
            Expr::Unary(Unary::Negate, inner) => match inner.infer(parameters) {
                inner if inner.sql_type.is_integer() => {
                    return Inferred { sql_type: SqlType::BIGINT, ..inner };
                }
                Inferred { sql_type: sql_type @ SqlType::Decimal { .. }, .. } => sql_type,
                _ => SqlType::Double,
            },
            Expr::Unary(Unary::BitNot, inner) => match of(inner) {
                inner if inner.is_binary() => string_type(characters(inner), true),
                _ => SqlType::UNSIGNED,
            },
            Expr::Collated(inner, _) | Expr::SortKey(inner, _) => return inner.infer(parameters),
            Expr::Case(_, cases, otherwise) => {
                let results = cases.iter().map(|(_, result)| result).chain(otherwise.as_deref());
                return merged(results, parameters);
            }
            Expr::Call(Function::Coalesce | Function::IfNull, arguments) => {
                return merged(arguments, parameters);
            }
            Expr::Awaited(call, _) => call.returns,
            Expr::Declared(_, declaration) => declaration.sql_type,
            Expr::Call(function, arguments) => {
                let types: Vec<SqlType> = arguments.iter().map(of).collect();
                let sql_type = function.result_type(&types, arguments);
                if let Some(digits) = function.result_digits() {
                    return Inferred { sql_type, digits };
                }
                sql_type
            }
            Expr::Unary(..)
            | Expr::Binary(..)
            | Expr::Among(..)
            | Expr::All(_)
            | Expr::Any(_)
            | Expr::In(..)
            | Expr::Between(..)
            | Expr::Like(..) => return Inferred { sql_type: SqlType::BIGINT, digits: 1 },
        };
        sql_type.into()
    }
}

/// The type of an expression that returns one of `alternatives`.
pub fn type_of_alternatives<'e>(alternatives: impl IntoIterator<Item = &'e Expr>) -> SqlType {
    merged(alternatives, &[]).sql_type
}

fn merged<'e>(alternatives: impl IntoIterator<Item = &'e Expr>, parameters: &[Datum]) -> Inferred {
    let (mut sql_type, mut digits) = (SqlType::Null, 0);
    for one in alternatives.into_iter().map(|expr| expr.infer(parameters)) {
        if one.sql_type != SqlType::Null {
            (sql_type, digits) = (common_type(sql_type, one.sql_type), one.digits.max(digits));
        }
    }
    match sql_type {
        SqlType::Decimal { scale, .. } => decimal_type(digits, scale).into(),
        SqlType::Enum(length) => SqlType::Varchar(length).into(),
        _ => Inferred { sql_type, digits },
    }
}

/// The type of a value that has no declared type.
pub fn datum_type(datum: &Datum) -> SqlType {
    match datum {
        Datum::Null => SqlType::Null,
        Datum::Int(_) => SqlType::BIGINT,
        Datum::UInt(_) => SqlType::UNSIGNED,
        Datum::Decimal(value) => decimal_type(value.shape().0, value.scale),
        Datum::Wide(value) => SqlType::Decimal {
            precision: (value.integer_digits() + value.scale()) as u8,
            scale: value.scale() as u8,
        },
        Datum::Double(_) => SqlType::Double,
        Datum::Text(text) | Datum::Json(text, _) => SqlType::Varchar(text.chars().count() as u32),
        Datum::Binary(bytes) => SqlType::Varbinary(bytes.len() as u32),
        Datum::Date(_) => SqlType::Date,
        Datum::DateTime(at) => SqlType::DateTime(if at % 1_000_000 == 0 { 0 } else { 6 }),
        Datum::Time(span) => SqlType::Time(if span % 1_000_000 == 0 { 0 } else { 6 }),
    }
}

/// DECIMAL with this many digits before and after the point, within MySQL's limits.
pub fn decimal_type(integer_digits: u8, scale: u8) -> SqlType {
    let scale = scale.min(SCALE_MAX);
    SqlType::Decimal { precision: integer_digits.saturating_add(scale).clamp(1, PRECISION_MAX), scale }
}

/// The type of a computed string of at most `length` characters, or bytes if it is `binary`.
pub(crate) fn string_type(length: u32, binary: bool) -> SqlType {
    match binary {
        true if length > VARCHAR_BYTES_MAX => SqlType::Blob(length),
        true => SqlType::Varbinary(length),
        false if length > VARCHAR_BYTES_MAX / 4 => SqlType::Text(length),
        false => SqlType::Varchar(length),
    }
}

/// The most characters that a value has as a string.
pub fn characters(sql_type: SqlType) -> u32 {
    match sql_type {
        SqlType::Char(length) | SqlType::Varchar(length) | SqlType::Enum(length) | SqlType::Text(length) => {
            length
        }
        other => other.display_width(),
    }
}

/// The most bytes that a value has as a string.
pub fn bytes(sql_type: SqlType) -> u32 {
    characters(sql_type).saturating_mul(if sql_type.is_text() { 4 } else { 1 })
}

/// Digits before the point when a value is used as an exact number; `None` for types that compute as DOUBLE.
pub fn integer_digits(sql_type: SqlType) -> Option<u8> {
    match sql_type {
        SqlType::Decimal { precision, scale } => Some(precision.saturating_sub(scale)),
        SqlType::Date => Some(8),
        SqlType::DateTime(_) | SqlType::Timestamp(_) => Some(14),
        SqlType::Time(_) => Some(7),
        other => other.integer_range().map(|(_, most)| most.ilog10() as u8 + 1),
    }
}

/// Fractional digits when a value is used as a time or a number of seconds.
pub(crate) fn second_digits(sql_type: SqlType) -> u8 {
    match sql_type {
        SqlType::Null => 0,
        exact if integer_digits(exact).is_some() => exact.decimals().min(6),
        _ => 6,
    }
}

/// Fractional digits when `expr`, of type `of`, is read as a DATETIME. A string literal has as many as were written.
pub fn second_digits_of(expr: Option<&Expr>, of: SqlType) -> u8 {
    let literal = expr.filter(|_| of.is_string()).and_then(Expr::literal_value);
    let date = literal.as_ref().and_then(read_date).filter(|read| !read.value.is_beyond_month());
    date.map_or(unwritten_digits(expr, of), |read| read.value.precision)
}

/// Likewise when it is read as a TIME.
pub(crate) fn time_digits_of(expr: Option<&Expr>, of: SqlType) -> u8 {
    let literal = expr.filter(|_| of.is_string()).and_then(Expr::literal_value);
    let Some(text) = literal.filter(|text| read_span(text).is_some()).map(|text| text.text()) else {
        return unwritten_digits(expr, of);
    };
    text.split_once('.')
        .map_or(0, |(_, rest)| rest.bytes().take_while(u8::is_ascii_digit).count().min(6) as u8)
}

/// The fractional digits of anything but a valid literal. A hexadecimal literal has the scale of an integer.
fn unwritten_digits(expr: Option<&Expr>, of: SqlType) -> u8 {
    if expr.is_some_and(Expr::is_hex_literal) { 0 } else { second_digits(of) }
}

fn arithmetic(operator: Binary, left: Inferred, right: Inferred) -> Inferred {
    let (a, b) = (left.sql_type, right.sql_type);
    let (digits, scale) = match operator {
        Binary::Multiply => (left.digits + right.digits, a.decimals() + b.decimals()),
        Binary::Divide | Binary::IntegerDivide => {
            (left.digits + b.decimals(), decimal::quotient_scale(a.decimals()))
        }
        Binary::Remainder => (left.digits.max(right.digits), a.decimals().max(b.decimals())),
        _ => (left.digits.max(right.digits) + 1, a.decimals().max(b.decimals())),
    };
    if operator == Binary::IntegerDivide || a.is_integer() && b.is_integer() && operator != Binary::Divide {
        let unsigned = a.is_unsigned() || b.is_unsigned() && operator != Binary::Remainder;
        return Inferred { sql_type: SqlType::Integer { bytes: 8, unsigned }, digits: digits.min(20) };
    }
    integer_digits(a).and(integer_digits(b)).map_or(SqlType::Double, |_| decimal_type(digits, scale)).into()
}

/// The type that can hold the values of both: the result of CASE, COALESCE or a UNION.
pub fn common_type(a: SqlType, b: SqlType) -> SqlType {
    use SqlType::*;
    let scale = a.decimals().max(b.decimals());
    match (a, b) {
        (Null, other) | (other, Null) => other,
        (Enum(a), Enum(b)) => Varchar(a.max(b)),
        _ if a == b => a,
        (Bit(a), Bit(b)) => Bit(a.max(b)),
        _ if a.is_integer() && b.is_integer() => common_integer(a, b),
        (Float, Bool | Year | Integer { bytes: ..4 | 8, .. })
        | (Bool | Year | Integer { bytes: ..4, .. }, Float) => Float,
        _ if a.is_number() && b.is_number() => match (integer_digits(a), integer_digits(b)) {
            (Some(a), Some(b)) => decimal_type(a.max(b), scale),
            _ => Double,
        },
        (Time(_), Time(_)) => Time(scale),
        (Timestamp(_), Timestamp(_)) => Timestamp(scale),
        _ if a.is_date_or_time() && b.is_date_or_time() => DateTime(scale),
        _ => {
            let binary = a.is_binary() || b.is_binary();
            let length = if binary { bytes(a).max(bytes(b)) } else { characters(a).max(characters(b)) };
            match (binary, a.is_long() || b.is_long()) {
                (true, true) => Blob(length),
                (false, true) => Text(length),
                (_, false) => string_type(length, binary),
            }
        }
    }
}

fn common_integer(a: SqlType, b: SqlType) -> SqlType {
    let holds = |outer: SqlType, inner: SqlType| {
        outer
            .integer_range()
            .zip(inner.integer_range())
            .is_some_and(|(outer, inner)| outer.0 <= inner.0 && inner.1 <= outer.1)
    };
    let unsigned = a.is_unsigned() && b.is_unsigned();
    let mut candidates = [1, 2, 3, 4, 8].into_iter().map(|bytes| SqlType::Integer { bytes, unsigned });
    candidates.find(|wider| holds(*wider, a) && holds(*wider, b)).unwrap_or(decimal_type(20, 0))
}
