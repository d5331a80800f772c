//! The values that INSERT IGNORE stores in place of invalid ones.

use twofold_proto::{schema::Column, value::Value};

use crate::sql::{
    decimal::Decimal,
    error::{SqlError, codes},
    expression::{Context, Level, store::store},
    types::SqlType,
    value::Datum,
};

/// Turns `error`, the reason why a column refused `datum`, into a warning, and returns the closest valid value.
/// `datum` is NULL if the statement gave no value.
///
/// # Errors
/// 1235 where MySQL would store a value that no column holds here, such as a zero date. Errors that IGNORE does not
/// suppress are returned as they are.
pub(super) fn closest(
    mut error: SqlError,
    datum: &Datum,
    column: &Column,
    sql_type: SqlType,
    context: &Context<'_>,
) -> Result<Value, SqlError> {
    if [codes::INVALID_JSON, codes::NOT_SUPPORTED].contains(&error.code) {
        return Err(error);
    }
    let fits = |candidate: Datum| store(&candidate, column, sql_type, 1, &Context::default()).ok();
    let Some(value) = candidates(datum, column, sql_type).into_iter().find_map(fits) else {
        return Err(SqlError::not_supported(format_args!("IGNORE of this error: {}", error.text)));
    };
    if error.code == codes::DATA_TOO_LONG {
        error = SqlError::new(codes::DATA_TRUNCATED, error.text.replacen("too long", "truncated", 1));
    }
    // A missing value is reported once per column. Its message has no row number.
    let mut warnings = context.warnings.borrow_mut();
    if !datum.is_null() || warnings.kept.iter().all(|(_, earlier)| *earlier != error) {
        warnings.push(Level::Warning, error);
    }
    Ok(value)
}

/// Substitutes for a refused value, best first.
fn candidates(datum: &Datum, column: &Column, sql_type: SqlType) -> Vec<Datum> {
    let text = if datum.is_null() { String::new() } else { datum.text() };
    let bytes = datum.as_bytes().unwrap_or(text.as_bytes());
    let representable = || {
        let valid = bytes.utf8_chunks().next().map_or("", |chunk| chunk.valid());
        valid.chars().map(|char| if column.collation.is_mb3() && char.len_utf8() > 3 { '?' } else { char })
    };
    match sql_type {
        SqlType::Char(length) | SqlType::Varchar(length) => {
            vec![Datum::Text(representable().take(length as usize).collect())]
        }
        SqlType::Text(length) => {
            let text: String = representable().collect();
            vec![text[..text.floor_char_boundary(length as usize)].into()]
        }
        SqlType::Binary(length) | SqlType::Varbinary(length) | SqlType::Blob(length) => {
            vec![Datum::Binary(bytes[..bytes.len().min(length as usize)].to_vec())]
        }
        SqlType::Time(_) if datum.is_null() => vec![Datum::Int(0)],
        _ if sql_type.is_number() => match numeric_prefix(&text) {
            Some(prefix) => {
                let bound = bound(sql_type, prefix.starts_with('-'));
                datum.is_string().then(|| prefix.into()).into_iter().chain(bound).collect()
            }
            None => vec![Datum::Int(0)],
        },
        _ => Vec::new(),
    }
}

/// The number that a text begins with.
fn numeric_prefix(text: &str) -> Option<&str> {
    let text = text.trim_start();
    let skip = |at: usize, set: &[u8]| {
        at + usize::from(text.as_bytes().get(at).is_some_and(|byte| set.contains(byte)))
    };
    let digits = |at: usize| at + text[at..].bytes().take_while(u8::is_ascii_digit).count();
    let mantissa = digits(skip(digits(skip(0, b"+-")), b"."));
    let exponent = digits(skip(skip(mantissa, b"eE"), b"+-"));
    [&text[..exponent], &text[..mantissa]].into_iter().find(|prefix| prefix.parse::<f64>().is_ok())
}

/// The value that an out-of-range number is clamped to.
fn bound(sql_type: SqlType, negative: bool) -> Option<Datum> {
    let float = |max: f64| Datum::Double(if negative { -max } else { max });
    Some(match sql_type {
        SqlType::Year => Datum::Int(0),
        SqlType::Float => float(f32::MAX.into()),
        SqlType::Double => float(f64::MAX),
        SqlType::Decimal { .. } => {
            let max = sql_type.decimal_bound()?;
            Datum::Decimal(if negative { Decimal { digits: -max.digits, ..max } } else { max })
        }
        _ => {
            let (min, max) = sql_type.integer_range()?;
            if negative { Datum::Int(min as i64) } else { Datum::UInt(max as u64) }
        }
    })
}
