//! JSON documents as operands. A document is stored and passed as text, but compares and converts by its value.
//! The submodules implement the JSON functions.

mod arguments;
pub(super) mod create;
mod document;
#[doc(hidden)]
pub mod elements;
pub(super) mod inspect;
pub(super) mod modify;
mod normal;
mod parse;
mod path;
pub(super) mod schema;
pub(super) mod search;
mod table;

use serde_json::Value;

#[doc(hidden)]
pub use self::normal::{normal_column, normal_input};
pub(crate) use self::path::is_simple_path;
pub use self::table::{JsonColumn, JsonTable, ValueColumn};
use crate::{types::SqlType, value::Datum};

/// The document that this text stands for.
pub(crate) fn normal_text(text: &str, context: &super::Context<'_>) -> Result<Datum, crate::error::SqlError> {
    let values = [Datum::from(text)];
    let call = super::function::Call {
        function: super::Function::JsonOfText,
        named: None,
        values: &values,
        context,
    };
    arguments::Arguments::of(&call).document(0)?.to_datum()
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
    /// Dates, times and binary strings, which no stored document contains.
    Opaque,
}

fn parse(document: &Datum) -> Option<Value> {
    serde_json::from_slice(document.as_bytes()?).ok()
}

fn number(number: &serde_json::Number) -> Datum {
    let integer = number.as_i64().map(Datum::Int).or(number.as_u64().map(Datum::UInt));
    integer.unwrap_or_else(|| Datum::Double(number.as_f64().unwrap_or_default()))
}

/// The number, string or boolean in a document. Any other document stays text.
pub(super) fn scalar(document: Datum) -> Datum {
    match parse(&document) {
        Some(Value::Number(value)) => number(&value),
        Some(Value::String(text)) => Datum::Text(text),
        Some(Value::Bool(value)) => value.into(),
        _ => document,
    }
}

/// Bytes that compare as the value does in a comparison with JSON. [`SqlType::Bool`] stands for a condition.
pub fn sort_key(value: &Datum, sql_type: SqlType) -> Vec<u8> {
    let mut key = Vec::new();
    match (value, (sql_type == SqlType::Json).then(|| parse(value)).flatten()) {
        (_, Some(document)) => put_value(&document, &mut key),
        (Datum::Text(text), _) => put_string(text, &mut key),
        (Datum::Binary(_) | Datum::Date(_) | Datum::DateTime(_) | Datum::Time(_), _) => {
            key.push(Rank::Opaque as u8)
        }
        _ if sql_type == SqlType::Bool => put_value(&Value::Bool(value.truth() == Some(true)), &mut key),
        _ => put_number(value, &mut key),
    }
    key
}

/// The parser limits nesting, which bounds the recursion.
fn put_value(value: &Value, key: &mut Vec<u8>) {
    match value {
        Value::Null => key.push(Rank::Null as u8),
        Value::Bool(value) => key.extend([Rank::Boolean as u8, u8::from(*value)]),
        Value::Number(value) => put_number(&number(value), key),
        Value::String(text) => put_string(text, key),
        Value::Array(items) => {
            key.push(Rank::Array as u8);
            items.iter().for_each(|item| put_value(item, key));
            key.push(0);
        }
        Value::Object(members) => {
            key.push(Rank::Object as u8);
            key.extend((members.len() as u32).to_be_bytes());
            let mut members: Vec<_> = members.iter().collect();
            members.sort_unstable_by_key(|(name, _)| (name.len(), *name));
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
