//! Strings as bitmaps. Bit 0 is the most significant bit of the first byte.

use std::ops::Range;

use super::{is, string_range};
use crate::{
    fault::{Fault, Result},
    layout::STRING_BYTES_MAX,
    number,
    resp::Output,
    value::{ByteString, Value},
};

/// Long ranges are read in pieces of this size.
const PIECE_BYTES: u64 = 16 << 10;

/// Parses an offset in units of `unit` bits, and returns it in bits.
pub(super) fn bit_offset(text: &[u8], unit: u64) -> Result<u64> {
    const ERROR: &str = "ERR bit offset is not an integer or out of range";
    let offset = number::unsigned(text, ERROR)?.saturating_mul(unit);
    if offset / 8 < STRING_BYTES_MAX { Ok(offset) } else { Err(Fault::reply(ERROR)) }
}

fn byte_at(string: &ByteString<'_, '_>, index: u64) -> Result<Option<u8>> {
    Ok(string.read(index..index + 1)?.first().copied())
}

pub(crate) fn getbit(value: &mut Value<'_>, args: &[&[u8]], out: &mut Output) -> Result<()> {
    let offset = bit_offset(args[2], 1)?;
    let byte = byte_at(&value.string()?, offset / 8)?.unwrap_or(0);
    out.count((byte & (0x80 >> (offset % 8)) != 0).into());
    Ok(())
}

pub(crate) fn setbit(value: &mut Value<'_>, args: &[&[u8]], out: &mut Output) -> Result<()> {
    let offset = bit_offset(args[2], 1)?;
    let mask = 0x80 >> (offset % 8);
    let bit = match args[3] {
        b"0" => 0,
        b"1" => mask,
        _ => return Err(Fault::reply("ERR bit is not an integer or out of range")),
    };
    let mut string = value.string()?;
    let old = byte_at(&string, offset / 8)?;
    let new = (old.unwrap_or(0) & !mask) | bit;
    if old != Some(new) {
        string.write(offset / 8, &[new])?;
    }
    out.count((old.unwrap_or(0) & mask != 0).into());
    Ok(())
}

/// The number of bits in the unit of a range.
fn unit_bits(word: Option<&[u8]>) -> Result<u64> {
    match word.unwrap_or(b"byte") {
        word if is(word, "byte") => Ok(8),
        word if is(word, "bit") => Ok(1),
        _ => Err(Fault::SYNTAX),
    }
}

fn bit_range(string: &ByteString<'_, '_>, first: i64, last: i64, unit: u64) -> Range<u64> {
    let units = string_range(first, last, string.len().min(STRING_BYTES_MAX) * 8 / unit);
    units.start * unit..units.end * unit
}

/// The bytes that cover a range of bits, in pieces with the offset of their first bit. Bits outside the range are
/// replaced by those of `padding`.
fn pieces(
    string: &ByteString<'_, '_>,
    bits: Range<u64>,
    padding: u8,
) -> impl Iterator<Item = Result<(u64, Vec<u8>)>> {
    let end = bits.end.div_ceil(8);
    (bits.start / 8..end).step_by(PIECE_BYTES as usize).map(move |start| {
        let end = end.min(start + PIECE_BYTES);
        let mut piece = string.read(start..end)?.into_owned();
        let keep = |byte: Option<&mut u8>, mask: u8| {
            if let Some(byte) = byte {
                *byte = (*byte & mask) | (padding & !mask);
            }
        };
        keep(piece.first_mut(), 0xff >> bits.start.saturating_sub(start * 8));
        keep(piece.last_mut(), 0xff << (end * 8).saturating_sub(bits.end));
        Ok((start * 8, piece))
    })
}

pub(crate) fn bitcount(value: &mut Value<'_>, args: &[&[u8]], out: &mut Output) -> Result<()> {
    let exists = value.key_type().is_some();
    let string = value.string()?;
    let bits = match args.len() {
        _ if !exists => 0..0,
        2 => bit_range(&string, 0, -1, 8),
        4 | 5 => match (number::integer(args[2])?, number::integer(args[3])?) {
            (first, last) if last < first && first < 0 => 0..0,
            (first, last) => bit_range(&string, first, last, unit_bits(args.get(4).copied())?),
        },
        _ => return Err(Fault::SYNTAX),
    };
    out.count(pieces(&string, bits, 0).map(|piece| Ok(count_ones(&piece?.1))).sum::<Result<u64>>()?);
    Ok(())
}

fn count_ones(bytes: &[u8]) -> u64 {
    let (words, rest) = bytes.as_chunks();
    let words = words.iter().map(|word| u64::from_ne_bytes(*word).count_ones());
    words.chain(rest.iter().map(|byte| byte.count_ones())).map(u64::from).sum()
}

pub(crate) fn bitpos(value: &mut Value<'_>, args: &[&[u8]], out: &mut Output) -> Result<()> {
    let wanted = match number::integer(args[2])? {
        bit @ (0 | 1) => bit == 1,
        _ => return Err(Fault::reply("ERR The bit argument must be 1 or 0.")),
    };
    if value.key_type().is_none() {
        out.integer(if wanted { -1 } else { 0 });
        return Ok(());
    }
    let string = value.string()?;
    if args.len() > 6 {
        return Err(Fault::SYNTAX);
    }
    let first = args.get(3).copied().map_or(Ok(0), number::integer)?;
    let unit = unit_bits(args.get(5).copied())?;
    let last = args.get(4).copied().map(number::integer).transpose()?;
    let bits = bit_range(&string, first, last.unwrap_or(-1), unit);
    // Without an explicit end, zeros follow the string.
    let after_end = (!wanted && last.is_none() && !bits.is_empty()).then_some(bits.end);
    out.integer(find_bit(&string, bits, wanted)?.or(after_end).map_or(-1, |position| position as i64));
    Ok(())
}

fn find_bit(string: &ByteString<'_, '_>, bits: Range<u64>, wanted: bool) -> Result<Option<u64>> {
    let skipped = if wanted { 0 } else { 0xff };
    for piece in pieces(string, bits, skipped) {
        let (offset, bytes) = piece?;
        if let Some(index) = bytes.iter().position(|&byte| byte != skipped) {
            return Ok(Some(offset + index as u64 * 8 + u64::from((bytes[index] ^ skipped).leading_zeros())));
        }
    }
    Ok(None)
}
