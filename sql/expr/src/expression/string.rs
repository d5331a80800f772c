//! String functions. They count characters in text and bytes in binary strings.

use std::borrow::Cow;

use memchr::memmem;

use super::{
    Context, Function,
    convert::{to_count, to_integer},
    function::{Call, Typed},
};
use crate::{
    error::{SqlError, codes},
    types::SqlType,
    value::Datum,
};

/// Bytes of a string that a function returns.
const STRING_MAX: usize = twofold_proto::limits::VALUE_BYTES_MAX;

pub(super) fn check_length(bytes: usize) -> Result<(), SqlError> {
    if bytes <= STRING_MAX {
        return Ok(());
    }
    let text = format!("Result of a string function is longer than {STRING_MAX} bytes");
    Err(SqlError::new(codes::OUT_OF_SORT_MEMORY, text))
}

/// The result type of a function that returns a string.
pub(super) fn sql_type(call: &Typed<'_>) -> SqlType {
    use Function::*;
    let first = call.length(0);
    call.string(match call.function {
        Concat => call.total(0),
        ConcatWs => call.total(1).saturating_add(first.saturating_mul(call.types.len() as u32 - 2)),
        Left | Right => first.min(call.count(1)),
        Substring => first.min(call.count(2)),
        Repeat => first.saturating_mul(call.count(1)),
        Replace => first.saturating_mul(call.length(2).max(1)),
        Hex if call.types[0].is_number() => 16,
        Hex => call.bytes(0).saturating_mul(2),
        _ => first.div_ceil(2),
    })
}

/// Computes a string function. No argument is NULL, except the items of CONCAT_WS.
pub(super) fn call(&Call { function, values, context, .. }: &Call<'_>) -> Result<Datum, SqlError> {
    use Function::*;
    let is_binary = |value: &Datum| matches!(value, Datum::Binary(_));
    let binary = if matches!(function, Concat | ConcatWs) {
        values.iter().any(is_binary)
    } else {
        is_binary(&values[0])
    };
    let first = &*bytes(&values[0]);
    let count = |index: usize| values.get(index).map_or(Ok(i64::MAX), |value| to_count(value, context));
    let starts = || (0..first.len()).filter(|&at| binary || first[at] & 0xc0 != 0x80);
    let slice = |skip: i64, take: i64| {
        let offset = |index: i64| starts().nth(index as usize).unwrap_or(first.len());
        if skip < 0 || take < 0 {
            Vec::new()
        } else {
            first[offset(skip)..offset(skip.saturating_add(take))].to_vec()
        }
    };
    let characters = || starts().count() as i64;
    let text = || String::from_utf8_lossy(first);
    let result = match function {
        Length => return Ok(Datum::Int(first.len() as i64)),
        CharLength => return Ok(Datum::Int(characters())),
        Hex => return hex(&values[0], context).map(Datum::Text),
        Unhex => {
            let Some(bytes) = unhex(&text()) else {
                let text = format!("Incorrect string value: '{:.128}' for function unhex", text());
                return context.warn(codes::WRONG_VALUE_FOR_FUNCTION, text).map(|()| Datum::Null);
            };
            return Ok(Datum::Binary(bytes));
        }
        Concat => join(values, &[])?,
        ConcatWs => join(&values[1..], first)?,
        Upper | Lower if binary => first.to_vec(),
        Upper | Lower => {
            // The binder adds the last code point that has a case in the text's character set.
            let (last, convert) = (count(1)?, if function == Upper { upper } else { lower });
            let within = |char: char| {
                Some(convert(char))
                    .filter(|other| i64::from(u32::from(char.max(*other))) <= last)
                    .unwrap_or(char)
            };
            text().chars().map(within).collect::<String>().into_bytes()
        }
        Substring => match count(1)? {
            from @ ..0 => slice(characters() + from, count(2)?),
            from => slice(from - 1, count(2)?),
        },
        Left => slice(0, count(1)?),
        Right => slice(characters() - count(1)?.clamp(0, characters()), i64::MAX),
        Replace => replace(first, &bytes(&values[1]), &bytes(&values[2]))?,
        Repeat => {
            let times = count(1)?.max(0) as usize;
            check_length(first.len().saturating_mul(times))?;
            first.repeat(times.min(STRING_MAX))
        }
        Reverse if binary => first.iter().rev().copied().collect(),
        Reverse => text().chars().rev().collect::<String>().into_bytes(),
        _ => trim(first, function != RTrim, function != LTrim).to_vec(),
    };
    Ok(match binary {
        true => Datum::Binary(result),
        false => {
            String::from_utf8(result).map_or_else(|error| Datum::Binary(error.into_bytes()), Datum::Text)
        }
    })
}

fn bytes(value: &Datum) -> Cow<'_, [u8]> {
    value.as_bytes().map_or_else(|| value.text().into_bytes().into(), Cow::Borrowed)
}

/// MySQL maps one character to one character, so `ß` stays as it is.
fn upper(char: char) -> char {
    let mut mapped = char.to_uppercase();
    if mapped.len() == 1 { mapped.next().unwrap_or(char) } else { char }
}

fn lower(char: char) -> char {
    char.to_lowercase().next().unwrap_or(char)
}

fn trim(mut bytes: &[u8], leading: bool, trailing: bool) -> &[u8] {
    while let (true, [b' ', rest @ ..]) = (leading, bytes) {
        bytes = rest;
    }
    while let (true, [rest @ .., b' ']) = (trailing, bytes) {
        bytes = rest;
    }
    bytes
}

fn join(values: &[Datum], separator: &[u8]) -> Result<Vec<u8>, SqlError> {
    let parts: Vec<Cow<'_, [u8]>> = values.iter().filter(|value| !value.is_null()).map(bytes).collect();
    let separators = separator.len() * parts.len().saturating_sub(1);
    check_length(parts.iter().map(|part| part.len()).sum::<usize>() + separators)?;
    Ok(parts.join(separator))
}

fn replace(subject: &[u8], from: &[u8], to: &[u8]) -> Result<Vec<u8>, SqlError> {
    let (mut result, mut copied) = (Vec::new(), 0);
    for at in memmem::find_iter(subject, from).take_while(|_| !from.is_empty()) {
        result.extend_from_slice(&subject[copied..at]);
        result.extend_from_slice(to);
        check_length(result.len())?;
        copied = at + from.len();
    }
    result.extend_from_slice(&subject[copied..]);
    check_length(result.len()).map(|()| result)
}

fn hex(value: &Datum, context: &Context<'_>) -> Result<String, SqlError> {
    let Some(bytes) = value.as_bytes() else {
        return Ok(format!("{:X}", to_integer(value, context)? as u64));
    };
    check_length(2 * bytes.len())?;
    let digit = |nibble: u8| char::from(b"0123456789ABCDEF"[usize::from(nibble)]);
    Ok(bytes.iter().flat_map(|byte| [digit(byte >> 4), digit(byte & 15)]).collect())
}

/// `None` for anything but hexadecimal digits.
pub fn unhex(text: &str) -> Option<Vec<u8>> {
    let digits: Option<Vec<u8>> =
        text.chars().map(|char| char.to_digit(16).map(|digit| digit as u8)).collect();
    let mut digits = digits?;
    if digits.len() % 2 == 1 {
        digits.insert(0, 0);
    }
    Some(digits.as_chunks::<2>().0.iter().map(|[high, low]| high << 4 | low).collect())
}
