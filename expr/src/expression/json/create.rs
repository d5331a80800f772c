//! Functions that convert between SQL values and JSON, and that build documents.

use std::borrow::Cow;

use base64::{Engine, engine::general_purpose::STANDARD};

use super::{
    arguments::{Arguments, binary_string, text_of},
    document::{Json, Meter, double_digits, write_string},
    normal::{normal_column, normal_input},
    parse::{Invalid, Numbers, parse},
};
use crate::{
    error::{SqlError, codes},
    expression::{Function, function::Call, string::check_length},
    kind::Kind,
    types::SqlType,
    value::Datum,
};

/// The bytes that make a line of 76 characters.
const BASE64_LINE_BYTES: usize = 57;

/// Parses a string. The other arguments are the number of the argument and the function that it is meant for.
///
/// From cluster version 14 there can instead be one other argument, which is true for the text of a column and false for a value that
/// is about to be stored. The result is then the normal form, or the value itself if it has none.
pub(in crate::expression) fn from_text(call: &Call<'_>) -> Result<Datum, SqlError> {
    if let [value, is_column] = call.values {
        let normal = match value {
            Datum::Text(text) if is_column.truth() == Some(true) => normal_column(text),
            Datum::Text(text) => normal_input(text),
            _ => None,
        };
        return Ok(normal.map_or_else(|| value.clone(), Datum::Text));
    }
    let (number, function) = (call.count(1)?, call.text(2));
    let text = text_of(&call.values[0], number, &function)?;
    let meter = Meter::new(call.context);
    parse(text, Numbers::Normalized, &meter)
        .map_err(|invalid| invalid.in_argument(number, &function))?
        .to_datum()
}

/// Converts a value to a JSON scalar. The second argument is the protocol's code of its type; [`Kind::Tiny`] is a truth value.
pub(in crate::expression) fn from_value(call: &Call<'_>) -> Result<Datum, SqlError> {
    let (value, kind) = (&call.values[0], call.count(1)?);
    let scalar = match value {
        Datum::Text(text) => Json::String(text.into()),
        Datum::Binary(bytes) => {
            let lines: Vec<String> =
                bytes.chunks(BASE64_LINE_BYTES).map(|line| STANDARD.encode(line)).collect();
            Json::String(format!("base64:type{kind}:{}", lines.join("\n")).into())
        }
        Datum::Date(_) | Datum::DateTime(_) | Datum::Time(_) => {
            Json::String(value.render(SqlType::Time(6)).into())
        }
        _ if kind == Kind::Tiny as i64 => Json::Bool(value.truth() == Some(true)),
        Datum::Double(value) => Json::Number(double_digits(*value).into()),
        _ => Json::Number(value.text().into()),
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
    text += &if call.values[1].is_null() { "null".into() } else { call.text(1) };
    check_length(text.len()).map(|()| Datum::Text(text))
}

/// The result of JSON_ARRAYAGG or JSON_OBJECTAGG, from its elements or members with commas between them.
pub(in crate::expression) fn enclose(call: &Call<'_>) -> Result<Datum, SqlError> {
    let list = call.text(0);
    check_length(list.len())?;
    let text =
        if call.function == Function::JsonOfElements { format!("[{list}]") } else { format!("{{{list}}}") };
    let meter = Meter::new(call.context);
    meter.hold(text.len())?;
    parse(&text, Numbers::AsWritten, &meter)
        .map_err(|invalid| invalid.in_argument(1, call.name()))?
        .to_datum()
}

fn string_argument<'c>(call: &Call<'c>) -> Result<&'c str, SqlError> {
    match &call.values[0] {
        Datum::Text(text) => Ok(text),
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
        _ => Ok(call.values[0].clone()),
    }
}

pub(in crate::expression) fn unquote_document(call: &Call<'_>) -> Result<Datum, SqlError> {
    match Arguments::of(call).document(0)? {
        Json::String(text) => Ok(Datum::Text(text.into_owned())),
        other => other.to_datum(),
    }
}

pub(in crate::expression) fn pretty(call: &Call<'_>) -> Result<Datum, SqlError> {
    let (arguments, mut text) = (Arguments::of(call), String::new());
    arguments.document(0)?.write(&mut text, 0, true).map(|()| Datum::Text(text))
}

pub(in crate::expression) fn is_valid(call: &Call<'_>) -> Result<Datum, SqlError> {
    let Datum::Text(text) = &call.values[0] else { return Ok(false.into()) };
    match parse(text, Numbers::Normalized, &Meter::new(call.context)) {
        Err(Invalid::Limit(error)) => Err(error),
        result => Ok(result.is_ok().into()),
    }
}
