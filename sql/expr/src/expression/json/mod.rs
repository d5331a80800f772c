//! JSON documents as operands. A document is stored and passed as text, but compares and converts by its value.
//! The submodules implement the JSON functions.

mod arguments;
pub(super) mod create;
mod document;
pub mod elements;
pub(super) mod inspect;
pub(super) mod modify;
mod normal;
mod parse;
mod path;
pub(super) mod schema;
pub(super) mod search;
mod table;
pub(crate) mod typed;

pub(crate) use self::normal::column_value;
pub use self::normal::{normal_column, normal_input, normalize_column, without_false_decimals};
pub(crate) use self::path::is_simple_path;
pub use self::table::{JsonColumn, JsonTable, ValueColumn};
use self::{
    document::{Json, Meter},
    parse::Numbers,
};
use crate::{
    error::{SqlError, codes},
    types::SqlType,
    value::{Datum, split_number},
};

/// The document that this text stands for.
pub(crate) fn normal_text(text: &str, context: &super::Context<'_>) -> Result<Datum, SqlError> {
    let values = [Datum::from(text)];
    let call = super::function::Call { function: super::Function::JsonOfText, values: &values, context };
    arguments::Arguments::of(&call).document(0)?.to_datum()
}

/// Fails if a valid document is nested too deeply for the JSON functions.
pub(super) fn check_depth(text: &str) -> Result<(), crate::error::SqlError> {
    let (mut depth, mut is_quoted, mut bytes) = (0usize, false, text.bytes());
    while let Some(byte) = bytes.next() {
        match byte {
            b'\\' => _ = bytes.next(),
            b'"' => is_quoted = !is_quoted,
            _ if is_quoted => {}
            b'[' | b'{' if depth == document::DEPTH_MAX => return Err(document::too_deep()),
            b'[' | b'{' => depth += 1,
            b']' | b'}' => depth = depth.saturating_sub(1),
            _ => {}
        }
    }
    Ok(())
}

/// Kinds of JSON values, in MySQL's order. Zero ends an array, an object or a string.
#[derive(Clone, Copy)]
enum Rank {
    Null = 1,
    Number,
    String,
    Object,
    Array,
    Boolean,
    Date,
    Time,
    DateTime,
    Binary,
}

/// The text from which a document is parsed, with its [marks](typed); `None` unless it is a character string.
fn source(document: &Datum) -> Option<(&str, Numbers)> {
    match document {
        Datum::Json(_, marked) => Some((marked, Numbers::Marked)),
        Datum::Text(text) => Some((text, Numbers::AsWritten)),
        _ => None,
    }
}

fn parsed(document: &Datum) -> Option<Json<'_>> {
    let (text, numbers) = match document {
        Datum::Binary(bytes) => (str::from_utf8(bytes).ok()?, Numbers::AsWritten),
        other => source(other)?,
    };
    parse::parse(text, numbers, &Meter::unlimited()).ok()
}

/// A number, string or boolean as a value of SQL.
fn plain_scalar(value: Json<'_>) -> Option<Datum> {
    match value {
        Json::Number(digits, _) if document::is_long_decimal(&digits) => {
            Some(Datum::Text(digits.into_owned()))
        }
        Json::Typed(..) => None,
        other => other.scalar().filter(|scalar| !scalar.is_null()),
    }
}

/// The number, string or boolean in a document. Any other document becomes its text.
pub(super) fn scalar(document: Datum) -> Datum {
    parsed(&document).and_then(plain_scalar).unwrap_or_else(|| document.untyped())
}

/// Like [`scalar`], but a date or time also becomes its spelling.
pub(super) fn string(document: Datum) -> Datum {
    let scalar = parsed(&document).and_then(|value| match value {
        Json::String(text) | Json::Typed(text, _) => Some(Datum::Text(text.into_owned())),
        other => plain_scalar(other),
    });
    scalar.unwrap_or_else(|| document.untyped())
}

/// Implements [`Expr::json_for_integer`](super::tree::Expr::json_for_integer).
pub(super) fn for_integer(call: &super::function::Call<'_>) -> Result<Datum, SqlError> {
    let document = &call.values[0];
    let value = parsed(document);
    if let Some(rounded) = value.as_ref().and_then(|value| value.decimal()?.rescaled(0)) {
        return Ok(Datum::Text(rounded.text()));
    }
    let Datum::Text(text) = value.and_then(plain_scalar).unwrap_or_else(|| document.clone().untyped()) else {
        return Ok(document.clone());
    };
    let digits = split_number(&text).0.split(['.', 'e', 'E']).next().unwrap_or_default();
    if !digits.is_empty() && digits == text.trim_ascii_start() {
        return Ok(document.clone());
    }
    call.context.warn(codes::JSON_CAST, format!("Invalid JSON value for CAST to INTEGER: '{text:.128}'"))?;
    Ok(Datum::Text(Datum::parse_exact(digits).unwrap_or(Datum::Int(0)).text()))
}

/// Bytes that compare as the value does in a comparison with JSON. [`SqlType::Bool`] stands for a condition.
pub fn sort_key(value: &Datum, sql_type: SqlType) -> Vec<u8> {
    let mut key = Vec::new();
    match (value, (sql_type == SqlType::Json).then(|| parsed(value)).flatten()) {
        (_, Some(document)) => put_value(&document, &mut key),
        (Datum::Text(text) | Datum::Json(text, _), _) => put_string(text, &mut key),
        // The binder converts these to JSON if documents can contain them.
        (Datum::Binary(_) | Datum::Date(_) | Datum::DateTime(_) | Datum::Time(_), _) => {
            key.push(Rank::Binary as u8)
        }
        _ if sql_type == SqlType::Bool => put_value(&Json::Bool(value.truth() == Some(true)), &mut key),
        _ => put_number(value, &mut key),
    }
    key
}

/// The parser limits nesting, which bounds the recursion.
fn put_value(value: &Json<'_>, key: &mut Vec<u8>) {
    match value {
        Json::Null => key.push(Rank::Null as u8),
        Json::Bool(value) => key.extend([Rank::Boolean as u8, u8::from(*value)]),
        Json::Number(digits, _) if document::is_long_decimal(digits) => {
            put_number(&Datum::from(&**digits), key)
        }
        Json::Number(digits, _) => put_number(&document::number(digits), key),
        Json::String(text) => put_string(text, key),
        Json::Typed(text, of) => of.put_key(text, key),
        Json::Array(items) => {
            key.push(Rank::Array as u8);
            items.iter().for_each(|item| put_value(item, key));
            key.push(0);
        }
        Json::Object(members) => {
            key.push(Rank::Object as u8);
            key.extend((members.len() as u32).to_be_bytes());
            for (name, value) in members {
                put_string(name, key);
                put_value(value, key);
            }
        }
    }
}

fn put_string(text: &str, key: &mut Vec<u8>) {
    key.push(Rank::String as u8);
    // UTF-8 never contains 0xff, so this frees zero for the terminator.
    key.extend(text.bytes().map(|byte| byte + 1));
    key.push(0);
}

/// Writes the sign, the decimal exponent and the significant digits, so that integers and doubles compare exactly.
fn put_number(value: &Datum, key: &mut Vec<u8>) {
    let text = if let Datum::Double(value) = value { value.to_string() } else { value.text() };
    let unsigned = text.trim_start_matches('-');
    let (whole, fraction) = unsigned.split_once('.').unwrap_or((unsigned, ""));
    let digits = [whole, fraction].concat();
    let significant = digits.trim_start_matches('0');
    if significant.is_empty() {
        return key.extend([Rank::Number as u8, 1]);
    }
    let exponent = (0x8000 + significant.len() - fraction.len()) as u16;
    let (sign, mask) = if text.starts_with('-') { (0, 0xff) } else { (2, 0) };
    key.extend([Rank::Number as u8, sign]);
    let magnitude =
        exponent.to_be_bytes().into_iter().chain(significant.trim_end_matches('0').bytes()).chain([0]);
    key.extend(magnitude.map(|byte| byte ^ mask));
}

/// A value of another type than JSON, as it is stored in a JSON column. An invalid one is left for the column to refuse.
pub fn stored_input(value: Datum) -> Datum {
    match &value {
        Datum::Text(text) | Datum::Json(text, _) => normal_input(text).map_or(value, Datum::Text),
        _ => value,
    }
}
