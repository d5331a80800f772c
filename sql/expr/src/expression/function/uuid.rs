//! The text and binary forms of UUIDs.

use super::{Call, call::hex_digits};
use crate::{error::SqlError, expression::string::unhex, value::Datum};

/// Reads 32 digits, or the form with hyphens, with or without braces.
fn parse(text: &str) -> Option<[u8; 16]> {
    let inner = text.strip_prefix('{').and_then(|rest| rest.strip_suffix('}')).unwrap_or(text);
    let is_grouped = inner.len() == 36 && inner.split('-').map(str::len).eq([8, 4, 4, 4, 12]);
    match text.len() {
        32 => unhex(text),
        _ if is_grouped => unhex(&inner.replace('-', "")),
        _ => None,
    }?
    .try_into()
    .ok()
}

pub(super) fn text(bytes: &[u8; 16]) -> String {
    [0..4, 4..6, 6..8, 8..10, 10..16].map(|group| hex_digits(&bytes[group])).join("-")
}

/// Whether the second argument asks for the most significant part of the time first.
fn is_swapped(call: &Call<'_>) -> Result<bool, SqlError> {
    Ok(call.values.get(1).is_some_and(|flag| !flag.is_null()) && call.count(1)? != 0)
}

pub(super) fn is_uuid(call: &Call<'_>) -> Result<Datum, SqlError> {
    Ok(parse(&call.text(0)).is_some().into())
}

pub(super) fn to_bin(call: &Call<'_>) -> Result<Datum, SqlError> {
    let mut bytes = parse(&call.text(0)).ok_or_else(|| call.incorrect("string"))?;
    if is_swapped(call)? {
        bytes[..8].rotate_left(4);
        bytes[..4].rotate_left(2);
    }
    Ok(Datum::Binary(bytes.to_vec()))
}

pub(super) fn from_bin(call: &Call<'_>) -> Result<Datum, SqlError> {
    let mut bytes = <[u8; 16]>::try_from(&*call.bytes(0)).map_err(|_| call.incorrect("string"))?;
    if is_swapped(call)? {
        bytes[..4].rotate_left(2);
        bytes[..8].rotate_left(4);
    }
    Ok(Datum::Text(text(&bytes)))
}
