//! Decodes one value in any of its encodings, an item at a time.

use std::io::Read;

use super::{
    Error, Piece, Unsupported,
    input::{Input, VALKEY_VERSION_MIN},
    packed::{Packed, Packing},
    skip, stream,
};
use crate::{number, value::field_expiry::TIME_MAX};

pub const STRING: u8 = 0;
pub const LIST: u8 = 1;
pub const SET: u8 = 2;
const SORTED_SET_TEXT: u8 = 3;
pub const HASH: u8 = 4;
pub const SORTED_SET: u8 = 5;
const MODULE: u8 = 7;
const LIST_ZIPLIST: u8 = 10;
const SET_INTSET: u8 = 11;
const SORTED_SET_ZIPLIST: u8 = 12;
const HASH_ZIPLIST: u8 = 13;
const LIST_OF_ZIPLISTS: u8 = 14;
const HASH_LISTPACK: u8 = 16;
const SORTED_SET_LISTPACK: u8 = 17;
const LIST_OF_LISTPACKS: u8 = 18;
const SET_LISTPACK: u8 = 20;
pub const VALKEY_HASH_EXPIRING: u8 = 22;
pub const HASH_EXPIRING: u8 = 24;
const HASH_LISTPACK_EXPIRING: u8 = 25;
const ARRAY: u8 = 28;
/// The revisions of the stream encoding, oldest first.
pub const STREAMS: [u8; 5] = [15, 19, 21, 26, 27];

const PLAIN_NODE: u64 = 1;
const PACKED_NODE: u64 = 2;

/// Reads a value of type `code`. If it turns out to be unsupported, the items already visited must be discarded.
pub fn read<E: From<Error>>(
    input: &mut Input<impl Read>,
    code: u8,
    visit: &mut dyn FnMut(Piece<'_>) -> Result<(), E>,
) -> Result<Option<Unsupported>, E> {
    // The two projects assign the later codes independently.
    let is_valkey = input.version >= VALKEY_VERSION_MIN;
    if code >= VALKEY_HASH_EXPIRING && is_valkey != (code == VALKEY_HASH_EXPIRING) {
        return Err(Error::UnknownType(code).into());
    }
    match code {
        STRING => visit(Piece::String(&input.string()?))?,
        LIST | SET | HASH | SORTED_SET | SORTED_SET_TEXT => plain(input, code, visit)?,
        LIST_ZIPLIST => packed(input, Packing::Ziplist, LIST, visit)?,
        SET_INTSET => packed(input, Packing::Intset, SET, visit)?,
        SET_LISTPACK => packed(input, Packing::Listpack, SET, visit)?,
        HASH_ZIPLIST => packed(input, Packing::Ziplist, HASH, visit)?,
        HASH_LISTPACK => packed(input, Packing::Listpack, HASH, visit)?,
        SORTED_SET_ZIPLIST => packed(input, Packing::Ziplist, SORTED_SET, visit)?,
        SORTED_SET_LISTPACK => packed(input, Packing::Listpack, SORTED_SET, visit)?,
        LIST_OF_ZIPLISTS => {
            (0..input.length()?).try_for_each(|_| packed(input, Packing::Ziplist, LIST, visit))?
        }
        LIST_OF_LISTPACKS => (0..input.length()?).try_for_each(|_| match input.length()? {
            PLAIN_NODE => visit(Piece::Element(&input.string()?)),
            PACKED_NODE => packed(input, Packing::Listpack, LIST, visit),
            _ => Err(Error::Damaged("unknown kind of list node").into()),
        })?,
        HASH_EXPIRING | HASH_LISTPACK_EXPIRING | VALKEY_HASH_EXPIRING => expiring_hash(input, code, visit)?,
        ARRAY => {
            skip::array(input)?;
            return Ok(Some("arrays"));
        }
        MODULE => {
            skip::module(input)?;
            return Ok(Some("module types"));
        }
        _ => {
            let index = STREAMS.iter().position(|stream| *stream == code).ok_or(Error::UnknownType(code))?;
            return stream::read(input, index + 1, visit);
        }
    }
    Ok(None)
}

fn plain<E: From<Error>>(
    input: &mut Input<impl Read>,
    code: u8,
    visit: &mut dyn FnMut(Piece<'_>) -> Result<(), E>,
) -> Result<(), E> {
    (0..input.length()?).try_for_each(|_| {
        let first = input.string()?;
        match code {
            LIST => visit(Piece::Element(&first)),
            SET => visit(Piece::Member(&first)),
            HASH => visit(Piece::Field(&first, &input.string()?)),
            SORTED_SET => visit(scored(&first, f64::from_le_bytes(input.array()?))?),
            _ => {
                let score = match input.byte()? {
                    253 => f64::NAN,
                    254 => f64::INFINITY,
                    255 => f64::NEG_INFINITY,
                    length => parse_score(&input.bytes(length.into())?),
                };
                visit(scored(&first, score)?)
            }
        }
    })
}

/// `code` is that of the collection's plain encoding.
fn packed<E: From<Error>>(
    input: &mut Input<impl Read>,
    packing: Packing,
    code: u8,
    visit: &mut dyn FnMut(Piece<'_>) -> Result<(), E>,
) -> Result<(), E> {
    let bytes = input.string()?;
    let mut entries = Packed::new(packing, &bytes)?;
    while !entries.is_finished() {
        let first = entries.entry()?;
        match code {
            LIST => visit(Piece::Element(&first))?,
            SET => visit(Piece::Member(&first))?,
            HASH => visit(Piece::Field(&first, &entries.entry()?))?,
            _ => visit(scored(&first, parse_score(&entries.entry()?))?)?,
        }
    }
    Ok(())
}

/// A hash can keep this encoding after its last expiry time is removed.
fn expiring_hash<E: From<Error>>(
    input: &mut Input<impl Read>,
    code: u8,
    visit: &mut dyn FnMut(Piece<'_>) -> Result<(), E>,
) -> Result<(), E> {
    let mut visit = |field: &[u8], value: &[u8], time: Option<u64>| {
        visit(time.map_or(Piece::Field(field, value), |time| {
            Piece::ExpiringField(field, value, time.min(TIME_MAX))
        }))
    };
    let earliest = if code == VALKEY_HASH_EXPIRING { 0 } else { u64::from_le_bytes(input.array()?) };
    if code == HASH_LISTPACK_EXPIRING {
        let bytes = input.string()?;
        let mut entries = Packed::new(Packing::Listpack, &bytes)?;
        while !entries.is_finished() {
            let (field, value, time) = (entries.entry()?, entries.entry()?, entries.entry()?);
            let time =
                number::unsigned(&time, "").map_err(|_| Error::Damaged("invalid expiry time of a field"))?;
            visit(&field, &value, (time != 0).then_some(time))?;
        }
        return Ok(());
    }
    for _ in 0..input.length()? {
        let offset = if code == HASH_EXPIRING { input.length()?.checked_sub(1) } else { None };
        let (field, value) = (input.string()?, input.string()?);
        let time = match code {
            HASH_EXPIRING => offset.map(|offset| earliest.saturating_add(offset)),
            _ => i64::from_le_bytes(input.array()?).try_into().ok(),
        };
        visit(&field, &value, time)?;
    }
    Ok(())
}

fn parse_score(text: &[u8]) -> f64 {
    str::from_utf8(text).ok().and_then(|text| text.parse().ok()).unwrap_or(f64::NAN)
}

fn scored(member: &[u8], score: f64) -> Result<Piece<'_>, Error> {
    if score.is_nan() {
        Err(Error::Damaged("a score is not a number"))
    } else {
        Ok(Piece::Scored(member, score))
    }
}
