//! CAST and CONVERT.

use super::{
    Context,
    arithmetic::out_of_range,
    convert::{escaped, to_exact, to_float, to_integer, to_span, to_time_or_zero, warn_truncated},
    string::check_length,
};
use crate::{
    error::{SqlError, codes},
    temporal,
    types::SqlType,
    value::Datum,
    wide::{Rounding, Wide},
};

/// Converts a value to `wanted`, truncating it with a warning if it does not fit. A length of `u32::MAX` means that none was given.
///
/// # Errors
/// Warnings that are errors in this context, and 1690 for a number that does not fit a FLOAT.
pub fn cast(datum: Datum, wanted: SqlType, context: &Context<'_>) -> Result<Datum, SqlError> {
    if datum.is_null() {
        return Ok(datum);
    }
    Ok(match wanted {
        SqlType::Integer { unsigned, .. } => {
            let number = match (&datum, datum.to_i128()) {
                (Datum::Decimal(_) | Datum::Wide(_), Some(number @ 0..)) if unsigned => {
                    if number > u64::MAX.into() {
                        warn_truncated("DECIMAL", &datum, context)?;
                    }
                    number.min(u64::MAX.into())
                }
                _ => to_integer(&datum, context)?,
            };
            if unsigned { Datum::UInt(number as u64) } else { Datum::Int(number as i64) }
        }
        SqlType::Decimal { precision, scale } => {
            let rounded = to_exact(&datum, context)?.round(scale.into(), Rounding::Nearest);
            if rounded.integer_digits() <= precision.saturating_sub(scale).into() {
                return Ok(rounded.into());
            }
            context.warn(codes::OUT_OF_RANGE, format!("Out of range value for {wanted}: '{rounded}'"))?;
            Wide::limit(precision, scale, rounded.sign().is_lt()).into()
        }
        SqlType::Float => match to_float(&datum, context)? {
            value if value.abs() > f32::MAX.into() => {
                return Err(out_of_range("DOUBLE", format_args!("cast({value:e} as float)")));
            }
            value => Datum::Double(f64::from(value as f32)),
        },
        SqlType::Double => Datum::Double(to_float(&datum, context)?),
        SqlType::Date => {
            to_time_or_zero(&datum, context)?.map_or(Datum::Null, |at| Datum::Date(temporal::split(at).0))
        }
        SqlType::DateTime(digits) => {
            let rounded = to_time_or_zero(&datum, context)?.map(|at| temporal::round(at, digits));
            rounded.filter(|at| *at < temporal::END).map_or(Datum::Null, Datum::DateTime)
        }
        SqlType::Time(digits) => to_span(&datum, context)?
            .map_or(Datum::Null, |span| Datum::Time(temporal::round_span(span, digits))),
        SqlType::Char(most) | SqlType::Varchar(most) => match String::from_utf8(datum.into_bytes()) {
            Ok(mut text) => {
                if let Some((end, _)) = text.char_indices().nth(most as usize) {
                    warn_truncated(&format!("CHAR({most})"), &text.as_str().into(), context)?;
                    text.truncate(end);
                }
                Datum::Text(text)
            }
            Err(error) => {
                let text = format!("Invalid utf8mb4 character string: '{}'", escaped(error.as_bytes()));
                // As in MySQL, a strict mode does not make it an error.
                context
                    .warnings
                    .borrow_mut()
                    .push(super::Level::Warning, SqlError::new(codes::NOT_UTF8, text));
                Datum::Null
            }
        },
        SqlType::Varbinary(u32::MAX) => Datum::Binary(datum.into_bytes()),
        SqlType::Binary(length) | SqlType::Varbinary(length) => {
            check_length(length as usize)?;
            let mut bytes = datum.clone().into_bytes();
            if bytes.len() > length as usize {
                warn_truncated(&format!("BINARY({length})"), &datum, context)?;
            }
            bytes.resize(length as usize, 0);
            Datum::Binary(bytes)
        }
        _ => datum,
    })
}
