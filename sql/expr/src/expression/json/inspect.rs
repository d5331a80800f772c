//! Functions that read parts and properties of a document.

use twofold_proto::catalog::DeclaredType;

use super::{
    arguments::Arguments,
    document::{Json, Layout, is_spelled_as_decimal},
    typed::{self, NumberType, ScalarType, is_spelled_as_unsigned},
};
use crate::{
    error::{SqlError, codes},
    expression::{
        Context,
        cast::cast,
        convert::warn_json,
        function::{Argument, Call, Definition, Typed, newer},
        string::check_length,
    },
    types::SqlType,
    value::Datum,
};

pub(crate) const TEMPORAL: Definition = newer(&[Argument::Any; 2], SqlType::Json, temporal);

fn temporal(call: &Call<'_>) -> Result<Datum, SqlError> {
    let (document, wants_time) = (&call.values[0], call.values[1].truth() == Some(true));
    let fits = match matches!(document, Datum::Json(..)).then(|| super::parsed(document)).flatten() {
        Some(Json::Typed(_, ScalarType::Binary(_))) => false,
        Some(Json::Typed(_, of)) => (of == ScalarType::Time) == wants_time,
        _ => true,
    };
    if fits {
        Ok(document.clone())
    } else {
        warn_json("a date or time", document, call.context).map(|()| Datum::Null)
    }
}

/// The values at the paths from the second argument on, and whether there could have been several.
fn select<'d, 'c>(
    arguments: &Arguments<'c>,
    document: &'d Json<'c>,
) -> Result<(Vec<&'d Json<'c>>, bool), SqlError> {
    let (mut found, count) = (Vec::new(), arguments.call.values.len());
    let mut is_list = count > 2;
    for index in 1..count {
        let path = arguments.path(index)?;
        is_list |= path.has_wildcard();
        let more = path.find(document, &arguments.meter)?;
        arguments.meter.hold(size_of_val(&more[..]))?;
        found.extend(more);
    }
    Ok((found, is_list))
}

pub(in crate::expression) fn extract(call: &Call<'_>) -> Result<Datum, SqlError> {
    let arguments = Arguments::of(call);
    let document = arguments.document(0)?;
    let (found, is_list) = select(&arguments, &document)?;
    if found.is_empty() || !is_list {
        return found.first().map_or(Ok(Datum::Null), |value| value.to_datum());
    }
    array_text(&found)
}

/// The array of one or more values.
pub(super) fn array_text(values: &[&Json<'_>]) -> Result<Datum, SqlError> {
    let mut text = String::new();
    for value in values {
        text += if text.is_empty() { "[" } else { ", " };
        value.write(&mut text, 1, Layout::Marked)?;
    }
    check_length(text.len() + 1).map(|()| typed::datum(text + "]"))
}

pub(in crate::expression) fn length(call: &Call<'_>) -> Result<Datum, SqlError> {
    let arguments = Arguments::of(call);
    let document = arguments.document(0)?;
    let (found, is_list) =
        if call.values.len() > 1 { select(&arguments, &document)? } else { (vec![&document], false) };
    Ok(match found[..] {
        [] => Datum::Null,
        [Json::Object(members)] if !is_list => Datum::Int(members.len() as i64),
        [value] if !is_list => Datum::Int(value.elements().len() as i64),
        _ => Datum::Int(found.len() as i64),
    })
}

pub(in crate::expression) fn keys(call: &Call<'_>) -> Result<Datum, SqlError> {
    let arguments = Arguments::of(call);
    let document = arguments.document(0)?;
    // Unlike the other functions with a path, it does not treat a value as an array of one element.
    let found = match call.values.len() {
        1 => Some(&document),
        _ => arguments.simple_path(1)?.find_unwrapped(&document, &arguments.meter)?.pop(),
    };
    let Some(Json::Object(members)) = found else { return Ok(Datum::Null) };
    Json::Array(members.iter().map(|(name, _)| Json::String(name.as_ref().into())).collect()).to_datum()
}

pub(in crate::expression) fn depth(call: &Call<'_>) -> Result<Datum, SqlError> {
    let arguments = Arguments::of(call);
    Ok(Datum::Int(arguments.document(0)?.depth(&arguments.meter)? as i64))
}

pub(in crate::expression) fn type_name(call: &Call<'_>) -> Result<Datum, SqlError> {
    Ok(Datum::from(match Arguments::of(call).document(0)? {
        Json::Null => "NULL",
        Json::Bool(_) => "BOOLEAN",
        Json::String(_) => "STRING",
        Json::Typed(_, of) => of.name(),
        Json::Array(_) => "ARRAY",
        Json::Object(_) => "OBJECT",
        Json::Number(digits, of) if of == NumberType::Decimal || is_spelled_as_decimal(&digits) => "DECIMAL",
        Json::Number(digits, of)
            if is_spelled_as_unsigned(&digits) != (of == NumberType::OtherSignedness) =>
        {
            "UNSIGNED INTEGER"
        }
        Json::Number(digits, _) if digits.parse::<i64>().is_ok() => "INTEGER",
        Json::Number(..) => "DOUBLE",
    }))
}

/// The type after RETURNING, which the third argument of JSON_VALUE names.
fn returned(name: &Datum) -> SqlType {
    SqlType::of_declared(&DeclaredType::named(&name.text())).unwrap_or(SqlType::Null)
}

pub(in crate::expression) fn value_type(call: &Typed<'_>) -> SqlType {
    match returned(&call.literal(2).unwrap_or_default()) {
        SqlType::Varchar(u32::MAX) => SqlType::Text(u32::MAX),
        SqlType::Varbinary(u32::MAX) => SqlType::Blob(u32::MAX),
        other => other,
    }
}

/// JSON_VALUE. After the document, the path and the type come ON EMPTY and ON ERROR, each as a flag for ERROR and a default.
pub(in crate::expression) fn value(call: &Call<'_>) -> Result<Datum, SqlError> {
    let (arguments, to) = (Arguments::of(call), returned(&call.values[2]));
    let convert = |value: Datum| {
        let mut strict = Context::default();
        strict.strict.set(true);
        strict.time_zone = call.context.time_zone.clone();
        cast(value, to, &strict)
    };
    let fallback = |clause: usize, error: SqlError| match call.values[clause].truth() {
        Some(true) => Err(error),
        _ => convert(call.values[clause + 1].clone()),
    };
    if call.values[1].is_null() {
        return Ok(Datum::Null);
    }
    let (path, document) = match (arguments.path(1)?, arguments.document(0)) {
        (path, Ok(document)) => (path, document),
        (_, Err(error)) if error.code == codes::INVALID_JSON_ARGUMENT => return fallback(5, error),
        (_, Err(error)) => return Err(error),
    };
    let error = |code, count| {
        SqlError::new(code, format!("{count} was found by 'json_value' on the specified path."))
    };
    let value = match path.find(&document, &arguments.meter)?[..] {
        [] => return fallback(3, error(codes::JSON_VALUE_MISSING, "No value")),
        [Json::Null] => return Ok(Datum::Null),
        [value] if to == SqlType::Json => return value.to_datum(),
        [value @ (Json::Bool(_) | Json::Number(..))] if to.is_string() => value.to_datum()?.untyped(),
        [value] if let Some(exact) = value.decimal().filter(|_| to.is_number()) => exact,
        [value] => value.scalar().map_or_else(|| value.to_datum().map(Datum::untyped), Ok)?,
        _ => return fallback(5, error(codes::JSON_VALUES_SEVERAL, "More than one value")),
    };
    match to.is_unsigned() && value.to_f64() < 0.0 {
        true => {
            Err(SqlError::new(codes::NUMBER_OUT_OF_RANGE, "UNSIGNED value is out of range in 'json_value'"))
        }
        false => convert(value),
    }
    .or_else(|error| fallback(5, error))
}
