//! The vector functions of MySQL 9 and MariaDB.

use twofold_proto::search::vector::{DIMENSIONS_MAX, Metric, components, dimensions};

use super::{
    Function,
    function::{Argument, Call},
    tree::Expr,
};
use crate::{
    error::{SqlError, codes},
    expression::function::{Body, Definition, Size, newer},
    types::SqlType,
    value::{Datum, float_text},
};

const VECTOR: SqlType = SqlType::Varbinary(4 * DIMENSIONS_MAX as u32);
const TEXT: SqlType = SqlType::Text(0xff_ffff);
const ONE: &[Argument] = &[Argument::Text];
const TWO: &[Argument] = &[Argument::Text; 2];

pub(crate) const STRING_TO_VECTOR: Definition = newer(ONE, VECTOR, from_text);
pub(crate) const VECTOR_TO_STRING: Definition = newer(ONE, TEXT, |call| to_text(call, scientific));
pub(crate) const VEC_TO_TEXT: Definition = newer(ONE, TEXT, |call| to_text(call, float_text));
pub(crate) const VECTOR_DIM: Definition =
    newer(ONE, SqlType::BIGINT, |call| Ok(Datum::Int(components(vector(call, 0)?).count() as i64)));
pub(crate) const DISTANCE: Definition =
    newer(&[Argument::Text; 3], SqlType::Double, |call| distance(call, metric_named(&call.text(2))?));
pub(crate) const VEC_DISTANCE_EUCLIDEAN: Definition =
    distance_function(|call| distance(call, Metric::Euclidean));
pub(crate) const VEC_DISTANCE_COSINE: Definition = distance_function(|call| distance(call, Metric::Cosine));
pub(crate) const DOT: Definition = distance_function(|call| distance(call, Metric::Dot));

const fn distance_function(body: Body) -> Definition {
    newer(TWO, SqlType::Double, body).pushed(Size::Scalar)
}

const DISTANCES: [(Metric, Function); 3] = [
    (Metric::Euclidean, Function::VecDistanceEuclidean),
    (Metric::Cosine, Function::VecDistanceCosine),
    (Metric::Dot, Function::Dot),
];

/// The metric that the third argument of DISTANCE names.
///
/// # Errors
/// 1210 if there is none.
pub fn metric_named(name: &str) -> Result<Metric, SqlError> {
    Metric::from_name(name).ok_or_else(|| {
        let text = format!("Incorrect arguments to distance: '{name:.32}' is not COSINE, DOT or EUCLIDEAN");
        SqlError::new(codes::WRONG_ARGUMENTS, text)
    })
}

impl Expr {
    /// The distance of two vectors.
    pub fn distance(metric: Metric, a: Expr, b: Expr) -> Expr {
        Expr::Call(DISTANCES[metric as usize].1, vec![a, b])
    }

    /// If it is the distance of a column from a constant vector: the metric, the column and the vector.
    pub fn as_distance(&self) -> Option<(Metric, usize, &[u8])> {
        let Expr::Call(function, arguments) = self else { return None };
        let (metric, _) = DISTANCES.into_iter().find(|(_, own)| own == function)?;
        match &arguments[..] {
            [Expr::Column(column, _), Expr::Constant(value, _)]
            | [Expr::Constant(value, _), Expr::Column(column, _)] => {
                Some((metric, *column, value.as_bytes().filter(|bytes| dimensions(bytes).is_some())?))
            }
            _ => None,
        }
    }
}

fn vector<'c>(call: &Call<'c>, index: usize) -> Result<&'c [u8], SqlError> {
    call.values[index].as_bytes().filter(|bytes| dimensions(bytes).is_some()).ok_or_else(|| {
        let text = format!(
            "Argument {} is not a vector of finite 32-bit floats; convert text with STRING_TO_VECTOR()",
            index + 1
        );
        SqlError::new(codes::INVALID_VECTOR, text)
    })
}

fn distance(call: &Call<'_>, metric: Metric) -> Result<Datum, SqlError> {
    let (a, b) = (vector(call, 0)?, vector(call, 1)?);
    if a.len() != b.len() {
        let text = format!("Vectors of {} and {} dimensions have no distance", a.len() / 4, b.len() / 4);
        return Err(SqlError::new(codes::WRONG_ARGUMENTS, text));
    }
    Ok(Some(metric.distance(a, b)).filter(|distance| distance.is_finite()).map_or(Datum::Null, Datum::Double))
}

fn from_text(call: &Call<'_>) -> Result<Datum, SqlError> {
    parse(&call.text(0))
}

/// The vector of a text such as `[1, 0.5]`.
pub(super) fn parse(text: &str) -> Result<Datum, SqlError> {
    let invalid = || {
        SqlError::new(
            codes::INVALID_VECTOR,
            format!("Data cannot be converted to a valid vector: '{text:.128}'"),
        )
    };
    let list = text.trim().strip_prefix('[').and_then(|rest| rest.strip_suffix(']')).ok_or_else(invalid)?;
    let mut bytes = Vec::new();
    for (count, number) in list.split(',').enumerate() {
        if count == DIMENSIONS_MAX {
            let text = format!("A vector can have at most {DIMENSIONS_MAX} dimensions");
            return Err(SqlError::new(codes::TOO_MANY_DIMENSIONS, text));
        }
        let value =
            number.trim().parse::<f32>().ok().filter(|value| value.is_finite()).ok_or_else(invalid)?;
        bytes.extend(value.to_le_bytes());
    }
    Ok(Datum::Binary(bytes))
}

fn to_text(call: &Call<'_>, format: fn(f32) -> String) -> Result<Datum, SqlError> {
    Ok(Datum::Text(format!("[{}]", components(vector(call, 0)?).map(format).collect::<Vec<_>>().join(","))))
}

/// As C's `%.5e`.
fn scientific(value: f32) -> String {
    let text = format!("{value:.5e}");
    let (digits, exponent) = text.split_once('e').unwrap_or((&text, "0"));
    format!("{digits}e{:+03}", exponent.parse::<i32>().unwrap_or(0))
}
