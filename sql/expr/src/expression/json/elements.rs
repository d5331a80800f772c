//! The values of multi-valued indexes: `CAST(document AS type ARRAY)`.
//!
//! Such an index covers a hidden generated column, whose value lists the converted elements. Equal JSON values convert alike, so
//! a row that has a value also has its element. The reverse need not hold, since the JSON predicate is evaluated as well.

use twofold_proto::{
    catalog::DeclaredType,
    search::{elements, put_element},
};

use super::{arguments::Arguments, document::Json};
use crate::{
    error::{SqlError, codes},
    expression::{
        Context, Function,
        cast::cast,
        function::{Argument, BYTES, Call, Definition, Nulls, Size, newer},
        tree::Expr,
    },
    types::SqlType,
    value::Datum,
};

pub(crate) const ELEMENTS: Definition = newer(&[Argument::Any; 2], BYTES, of_document);
pub(crate) const WANTED_ELEMENTS: Definition = newer(&[Argument::Any; 2], BYTES, wanted);
pub(crate) const HAS_ELEMENTS: Definition =
    newer(&[Argument::Any; 3], SqlType::BIGINT, has).nulls(Nulls::Handled).pushed(Size::Scalar);

/// Bytes of a row's elements in one index, about as in MySQL.
const BYTES_MAX: usize = 128 << 10;

impl Expr {
    /// `CAST(document AS element ARRAY)`, or the function [`Function::WantedElements`].
    pub fn elements(function: Function, document: Expr, element: SqlType) -> Expr {
        let element = Expr::Constant(element.to_string().as_str().into(), SqlType::Varchar(64));
        Expr::Call(function, vec![document, element])
    }
}

fn element_type(call: &Call<'_>) -> Result<SqlType, SqlError> {
    SqlType::of_declared(&DeclaredType::named(&call.text(1))).ok_or_else(|| call.wrong_arguments())
}

fn element(value: &Json<'_>, sql_type: SqlType) -> Result<Vec<u8>, SqlError> {
    let invalid =
        || SqlError::new(codes::INVALID_ARRAY_ELEMENT, "Invalid JSON value for CAST for functional index.");
    let out_of_range =
        || SqlError::new(codes::ARRAY_ELEMENT_RANGE, "Value is out of range for functional index.");
    let datum = match value {
        Json::Array(_) | Json::Object(_) => {
            let text = "Cannot store an array or an object in a scalar key part of the index.";
            return Err(SqlError::new(codes::NESTED_ARRAY_ELEMENT, text));
        }
        Json::Null => return Err(invalid()),
        Json::Bool(value) if sql_type.is_string() => value.to_string().as_str().into(),
        Json::Bool(value) => Datum::Int((*value).into()),
        Json::String(text) | Json::Typed(text, _) => Datum::Text(text.to_string()),
        // 1e3 and 1000 are equal, and must round alike.
        Json::Number(digits, _) => Datum::parse_exact(digits)
            .or_else(|| Datum::parse_exact(&digits.parse::<f64>().ok()?.to_string()))
            .ok_or_else(out_of_range)?,
    };
    let length = match sql_type {
        SqlType::Char(most) | SqlType::Varchar(most) => Some((datum.text().chars().count(), most)),
        SqlType::Binary(most) | SqlType::Varbinary(most) => Some((datum.text().len(), most)),
        _ => None,
    };
    if let Some((length, most)) = length {
        let too_long = || SqlError::new(codes::ARRAY_ELEMENT_TOO_LONG, "Data too long for functional index.");
        return (length <= most as usize).then(|| datum.text().into_bytes()).ok_or_else(too_long);
    }
    let (context, number) = (Context::default(), datum.to_f64());
    let is_outside =
        |(least, most): (i128, i128)| number.round() < least as f64 || number.round() > most as f64;
    if sql_type.integer_range().is_some_and(is_outside) {
        return Err(out_of_range());
    }
    match cast(datum, sql_type, &context) {
        Ok(value) if !value.is_null() && context.warnings.borrow().count == 0 => {
            Ok(value.render(sql_type).into_bytes())
        }
        _ if sql_type.is_number() && matches!(value, Json::Number(..)) => Err(out_of_range()),
        _ => Err(invalid()),
    }
}

fn encoded(values: &[Json<'_>], sql_type: SqlType) -> Result<Datum, SqlError> {
    let mut all = values.iter().map(|value| element(value, sql_type)).collect::<Result<Vec<_>, _>>()?;
    all.sort_unstable();
    all.dedup();
    let mut bytes = Vec::new();
    all.iter().for_each(|element| put_element(element, &mut bytes));
    if bytes.len() > BYTES_MAX {
        let text = format!(
            "Exceeded max total length of values per record for multi-valued index: {BYTES_MAX} bytes."
        );
        return Err(SqlError::new(codes::TOO_MANY_ARRAY_ELEMENTS, text));
    }
    Ok(Datum::Binary(bytes))
}

fn of_document(call: &Call<'_>) -> Result<Datum, SqlError> {
    match Arguments::of(call).document(0)? {
        Json::Object(_) => Err(SqlError::not_supported("CAST-ing JSON OBJECT type to array")),
        document => encoded(document.elements(), element_type(call)?),
    }
}

fn wanted(call: &Call<'_>) -> Result<Datum, SqlError> {
    let (arguments, sql_type) = (Arguments::of(call), element_type(call)?);
    let Ok(document) = arguments.document(0) else { return Ok(Datum::Null) };
    // As text, the equal numbers 1 and 1.0 differ.
    let is_suitable =
        |value: &Json<'_>| sql_type.is_number() || matches!(value, Json::String(_) | Json::Typed(..));
    let values =
        Some(document.elements()).filter(|values| !values.is_empty() && values.iter().all(is_suitable));
    Ok(values.and_then(|values| encoded(values, sql_type).ok()).unwrap_or(Datum::Null))
}

fn has(call: &Call<'_>) -> Result<Datum, SqlError> {
    let Some(wanted) = call.values[1].as_bytes() else { return Ok(true.into()) };
    let mut own: Vec<&[u8]> = elements(call.values[0].as_bytes().unwrap_or_default()).collect();
    own.sort_unstable();
    let (mut wanted, is_present) = (elements(wanted), |element| own.binary_search(&element).is_ok());
    Ok(if call.values[2].truth() == Some(true) { wanted.all(is_present) } else { wanted.any(is_present) }
        .into())
}
