//! Reads the documents and paths among the arguments of a call.

use super::{
    document::{Json, Meter},
    parse::{Invalid, parse},
    path::Path,
};
use crate::{
    error::{SqlError, codes},
    expression::function::Call,
    value::Datum,
};

/// A call of a JSON function.
pub(super) struct Arguments<'c> {
    pub call: &'c Call<'c>,
    pub meter: Meter,
}

/// The text of a value that must be a character string, as argument number `number` of `function`.
pub(super) fn text_of<'v>(value: &'v Datum, number: i64, function: &str) -> Result<&'v str, SqlError> {
    match value {
        Datum::Text(text) | Datum::Json(text, _) => Ok(text),
        _ => Err(not_text(value, number, function)),
    }
}

fn not_text(value: &Datum, number: i64, function: &str) -> SqlError {
    match value {
        Datum::Binary(_) => binary_string(),
        _ => SqlError::new(
            codes::JSON_ARGUMENT_TYPE,
            format!(
                "Invalid data type for JSON data in argument {number} to function {function}; a JSON string or JSON type is \
                 required."
            ),
        ),
    }
}

pub(super) fn binary_string() -> SqlError {
    SqlError::new(
        codes::JSON_CHARSET,
        "Cannot create a JSON value from a string with CHARACTER SET 'binary'.",
    )
}

impl Invalid {
    pub(super) fn in_argument(self, number: i64, function: &str) -> SqlError {
        match self {
            Invalid::Limit(error) => error,
            Invalid::Syntax(problem, at) => SqlError::new(
                codes::INVALID_JSON_ARGUMENT,
                format!(
                    "Invalid JSON text in argument {number} to function {function}: \"{problem}\" at position {at}."
                ),
            ),
        }
    }
}

impl<'c> Arguments<'c> {
    pub fn of(call: &'c Call<'c>) -> Arguments<'c> {
        Arguments { call, meter: Meter::new(call.context) }
    }

    /// An argument that the binder has converted to JSON. SQL's NULL is JSON's.
    pub fn document(&self, index: usize) -> Result<Json<'c>, SqlError> {
        let (value, number, function) = (&self.call.values[index], index as i64 + 1, self.call.name());
        if value.is_null() {
            return Ok(Json::Null);
        }
        let (text, numbers) = super::source(value).ok_or_else(|| not_text(value, number, function))?;
        parse(text, numbers, &self.meter).map_err(|invalid| invalid.in_argument(number, function))
    }

    pub fn path(&self, index: usize) -> Result<Path<'c>, SqlError> {
        let bytes = self.call.values[index].as_bytes().unwrap_or_default();
        Path::parse(str::from_utf8(bytes).unwrap_or_default())
    }

    /// A path that must not have wildcards.
    pub fn simple_path(&self, index: usize) -> Result<Path<'c>, SqlError> {
        let text =
            "In this situation, path expressions may not contain the * and ** tokens or an array range.";
        Some(self.path(index)?)
            .filter(|path| !path.has_wildcard())
            .ok_or_else(|| SqlError::new(codes::JSON_WILDCARD, text))
    }

    /// The part of a document at the optional path in the argument at `index`.
    pub fn part<'d>(&self, document: &'d Json<'c>, index: usize) -> Result<Option<&'d Json<'c>>, SqlError> {
        match self.call.values.get(index) {
            None => Ok(Some(document)),
            Some(_) => Ok(self.simple_path(index)?.find(document, &self.meter)?.pop()),
        }
    }

    /// Whether the argument at `index` is `'all'` and not `'one'`.
    pub fn wants_all(&self, index: usize) -> Result<bool, SqlError> {
        let word = self.call.text(index);
        if word.eq_ignore_ascii_case("all") || word.eq_ignore_ascii_case("one") {
            return Ok(word.eq_ignore_ascii_case("all"));
        }
        let text =
            format!("The oneOrAll argument to {} may take these values: 'one' or 'all'.", self.call.name());
        Err(SqlError::new(codes::JSON_ONE_OR_ALL, text))
    }
}
