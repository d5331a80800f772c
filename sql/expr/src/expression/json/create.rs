//! Functions that convert between SQL values and JSON, and that build documents.

use std::borrow::Cow;

use super::{
    arguments::{Arguments, binary_string, text_of},
    document::{Json, Layout, Meter, double_digits, is_spelled_as_decimal, write_string},
    normal::{normal_input, normal_value},
    parse::{Invalid, Numbers, parse},
    typed::{NumberType, ScalarType, binary_text, is_spelled_as_unsigned},
};
use crate::{
    error::{SqlError, codes},
    expression::{
        Function,
        function::{Argument, Call, Definition, Nulls, newer},
        string::check_length,
    },
    kind::Kind,
    types::SqlType,
    value::Datum,
};

pub(crate) const ELEMENT: Definition =
    newer(&[Argument::Any], SqlType::Text(u32::MAX), element).nulls(Nulls::Handled);

/// Parses a string. The other arguments are the number of the argument and the function that it is meant for.
///
/// There can instead be one other argument, which is true for the text of a column and false for a value that
/// is about to be stored. The result is then the normal form, or the value itself if it has none.
pub(in crate::expression) fn from_text(call: &Call<'_>) -> Result<Datum, SqlError> {
    if let [value, is_column] = call.values {
        let normal = match value {
            Datum::Text(text) if is_column.truth() == Some(true) => normal_value(text),
            Datum::Text(text) | Datum::Json(text, _) if is_column.truth() != Some(true) => {
                normal_input(text).map(Datum::Text)
            }
            _ => None,
        };
        return Ok(normal.unwrap_or_else(|| value.clone()));
    }
    let (number, function) = (call.count(1)?, call.text(2));
    let text = text_of(&call.values[0], number, &function)?;
    let meter = Meter::new(call.context);
    parse(text, Numbers::Normalized, &meter)
        .map_err(|invalid| invalid.in_argument(number, &function))?
        .to_datum()
}

/// Converts a value to a JSON scalar. The second argument is the protocol's code of its type; [`Kind::Tiny`] is a truth value.
///
/// With a third argument, which needs cluster version 25, dates, times, binary strings and numbers keep their types. A DECIMAL is then
/// passed as its text, and the third argument tells whether an integer is unsigned.
pub(in crate::expression) fn from_value(call: &Call<'_>) -> Result<Datum, SqlError> {
    let (value, kind) = (&call.values[0], call.count(1)?);
    let typed = |text: String, of| match call.values.len() {
        2 => Json::String(text.into()),
        _ => Json::Typed(text.into(), of),
    };
    let temporal = |of| typed(value.render(SqlType::Time(6)), of);
    let scalar = match value {
        Datum::Text(digits) if kind == Kind::NewDecimal as i64 => {
            let of = if is_spelled_as_decimal(digits) { NumberType::AsSpelled } else { NumberType::Decimal };
            Json::Number(digits.into(), of)
        }
        Datum::Text(text) | Datum::Json(text, _) => Json::String(text.into()),
        Datum::Binary(bytes) => typed(binary_text(bytes, kind as u8), ScalarType::Binary(kind as u8)),
        Datum::Date(_) => temporal(ScalarType::Date),
        Datum::DateTime(_) if kind == Kind::Timestamp as i64 => temporal(ScalarType::Timestamp),
        Datum::DateTime(_) => temporal(ScalarType::DateTime),
        Datum::Time(_) => temporal(ScalarType::Time),
        _ if kind == Kind::Tiny as i64 => Json::Bool(value.truth() == Some(true)),
        Datum::Double(value) => Json::Number(double_digits(*value).into(), NumberType::AsSpelled),
        Datum::Int(_) | Datum::UInt(_) if let Some(flag) = call.values.get(2) => {
            let (digits, is_unsigned) =
                (value.text(), matches!(value, Datum::UInt(_)) || flag.truth() == Some(true));
            let is_as_spelled = is_unsigned == is_spelled_as_unsigned(&digits);
            Json::Number(
                digits.into(),
                if is_as_spelled { NumberType::AsSpelled } else { NumberType::OtherSignedness },
            )
        }
        _ => Json::Number(value.text().into(), NumberType::AsSpelled),
    };
    scalar.to_datum()
}

pub(in crate::expression) fn array(call: &Call<'_>) -> Result<Datum, SqlError> {
    let arguments = Arguments::of(call);
    Json::Array((0..call.values.len()).map(|index| arguments.document(index)).collect::<Result<_, _>>()?)
        .to_datum()
}

fn member_name<'c>(call: &Call<'c>, index: usize) -> Result<Cow<'c, str>, SqlError> {
    match call.values[index] {
        Datum::Null => {
            Err(SqlError::new(codes::JSON_NULL_NAME, "JSON documents may not contain NULL member names."))
        }
        Datum::Binary(_) => Err(binary_string()),
        _ => Ok(call.text(index)),
    }
}

pub(in crate::expression) fn object(call: &Call<'_>) -> Result<Datum, SqlError> {
    let arguments = Arguments::of(call);
    let member = |pair: usize| Ok((member_name(call, 2 * pair)?, arguments.document(2 * pair + 1)?));
    Json::object((0..call.values.len() / 2).map(member).collect::<Result<_, SqlError>>()?).to_datum()
}

/// The text of one member, which JSON_OBJECTAGG joins with others.
pub(in crate::expression) fn member(call: &Call<'_>) -> Result<Datum, SqlError> {
    let mut text = String::new();
    write_string(&member_name(call, 0)?, &mut text)?;
    text.push(':');
    text += &marked_text(call, 1);
    check_length(text.len()).map(|()| Datum::Text(text))
}

fn element(call: &Call<'_>) -> Result<Datum, SqlError> {
    Ok(Datum::Text(marked_text(call, 0).into_owned()))
}

fn marked_text<'c>(call: &Call<'c>, index: usize) -> Cow<'c, str> {
    match &call.values[index] {
        Datum::Null => "null".into(),
        Datum::Json(_, marked) => (&**marked).into(),
        _ => call.text(index),
    }
}

/// The result of JSON_ARRAYAGG or JSON_OBJECTAGG, from its elements or members with commas between them.
pub(in crate::expression) fn enclose(call: &Call<'_>) -> Result<Datum, SqlError> {
    let list = call.text(0);
    check_length(list.len())?;
    let text =
        if call.function == Function::JsonOfElements { format!("[{list}]") } else { format!("{{{list}}}") };
    let meter = Meter::new(call.context);
    meter.hold(text.len())?;
    parse(&text, Numbers::Marked, &meter).map_err(|invalid| invalid.in_argument(1, call.name()))?.to_datum()
}

fn string_argument<'c>(call: &Call<'c>) -> Result<&'c str, SqlError> {
    match &call.values[0] {
        Datum::Text(text) | Datum::Json(text, _) => Ok(text),
        Datum::Binary(_) => Err(binary_string()),
        _ => {
            let text = format!("Incorrect type for argument 1 in function {}.", call.name());
            Err(SqlError::new(codes::INCORRECT_TYPE, text))
        }
    }
}

pub(in crate::expression) fn quote(call: &Call<'_>) -> Result<Datum, SqlError> {
    Json::String(string_argument(call)?.into()).to_datum()
}

/// JSON_UNQUOTE of a string, which stays as it is unless it is in quotes.
pub(in crate::expression) fn unquote(call: &Call<'_>) -> Result<Datum, SqlError> {
    match string_argument(call)?.as_bytes() {
        [b'"', .., b'"'] => unquote_document(call),
        _ => Ok(call.values[0].clone().untyped()),
    }
}

pub(in crate::expression) fn unquote_document(call: &Call<'_>) -> Result<Datum, SqlError> {
    match Arguments::of(call).document(0)? {
        Json::String(text) | Json::Typed(text, _) => Ok(Datum::Text(text.into_owned())),
        other => other.to_datum().map(Datum::untyped),
    }
}

pub(in crate::expression) fn pretty(call: &Call<'_>) -> Result<Datum, SqlError> {
    let (arguments, mut text) = (Arguments::of(call), String::new());
    arguments.document(0)?.write(&mut text, 0, Layout::Pretty).map(|()| Datum::Text(text))
}

pub(in crate::expression) fn is_valid(call: &Call<'_>) -> Result<Datum, SqlError> {
    let (Datum::Text(text) | Datum::Json(text, _)) = &call.values[0] else { return Ok(false.into()) };
    match parse(text, Numbers::Normalized, &Meter::new(call.context)) {
        Err(Invalid::Limit(error)) => Err(error),
        result => Ok(result.is_ok().into()),
    }
}
