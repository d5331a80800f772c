//! The arguments of a running call.

use std::borrow::Cow;

use super::Function;
use crate::{
    error::{Code, SqlError, codes},
    expression::{
        Context,
        convert::{to_count, to_float, to_integer},
    },
    value::Datum,
};

/// A call of a function. Programs come from clients, so a value can have any type, whatever the function's declaration says.
pub(crate) struct Call<'c> {
    pub function: Function,
    pub values: &'c [Datum],
    pub context: &'c Context<'c>,
}

impl<'c> Call<'c> {
    /// The function's name in messages.
    pub fn name(&self) -> &'static str {
        self.function.name()
    }

    pub fn bytes(&self, index: usize) -> Cow<'c, [u8]> {
        let value = &self.values[index];
        value.as_bytes().map_or_else(|| value.text().into_bytes().into(), Cow::Borrowed)
    }

    pub fn text(&self, index: usize) -> Cow<'c, str> {
        match &self.values[index] {
            Datum::Text(text) | Datum::Json(text, _) => text.into(),
            other => other.text().into(),
        }
    }

    pub fn is_binary(&self, index: usize) -> bool {
        matches!(self.values[index], Datum::Binary(_))
    }

    pub(crate) fn has_binary(&self) -> bool {
        self.values.iter().any(|value| matches!(value, Datum::Binary(_)))
    }

    pub fn count(&self, index: usize) -> Result<i64, SqlError> {
        to_count(&self.values[index], self.context)
    }

    /// An optional count.
    pub(crate) fn count_or(&self, index: usize, default: i64) -> Result<i64, SqlError> {
        self.values.get(index).map_or(Ok(default), |value| to_count(value, self.context))
    }

    /// The 64 bits of an integer, signed or not.
    pub fn bits(&self, index: usize) -> Result<u64, SqlError> {
        Ok(to_integer(&self.values[index], self.context)? as u64)
    }

    pub fn float(&self, index: usize) -> Result<f64, SqlError> {
        to_float(&self.values[index], self.context)
    }

    /// NULL with a warning, or the error where warnings are errors.
    pub(crate) fn null_with(&self, code: Code, text: impl Into<String>) -> Result<Datum, SqlError> {
        self.context.warn(code, text).map(|()| Datum::Null)
    }

    /// The error about a first argument that is not a valid value of this kind.
    pub fn incorrect(&self, kind: &str) -> SqlError {
        let text = format!("Incorrect {kind} value: '{:.128}' for function {}", self.text(0), self.name());
        SqlError::new(codes::WRONG_VALUE_FOR_FUNCTION, text)
    }

    /// [`Call::incorrect`] as a warning.
    pub(crate) fn null_for_incorrect(&self, kind: &str) -> Result<Datum, SqlError> {
        let error = self.incorrect(kind);
        self.null_with(error.code, error.text)
    }

    pub fn wrong_arguments(&self) -> SqlError {
        SqlError::new(codes::WRONG_ARGUMENTS, format!("Incorrect arguments to {}", self.name()))
    }
}

/// A string result. Bytes that are not UTF-8 stay binary.
pub(super) fn string(bytes: Vec<u8>, binary: bool) -> Datum {
    match binary {
        true => Datum::Binary(bytes),
        false => String::from_utf8(bytes).map_or_else(|error| Datum::Binary(error.into_bytes()), Datum::Text),
    }
}

/// The offsets at which the characters of a string start.
pub(super) fn starts(bytes: &[u8], binary: bool) -> impl Iterator<Item = usize> + Clone {
    (0..bytes.len()).filter(move |&at| binary || bytes[at] & 0xc0 != 0x80)
}

/// The first `count` characters of a string.
pub(super) fn prefix(bytes: &[u8], count: usize, binary: bool) -> &[u8] {
    &bytes[..starts(bytes, binary).nth(count).unwrap_or(bytes.len())]
}

/// Lowercase hexadecimal digits.
pub(super) fn hex_digits(bytes: &[u8]) -> String {
    let digit = |nibble: u8| char::from(b"0123456789abcdef"[usize::from(nibble)]);
    bytes.iter().flat_map(|byte| [digit(byte >> 4), digit(byte & 15)]).collect()
}
