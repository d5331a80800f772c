//! MySQL's binary DECIMAL: groups of nine digits on both sides of the point, with all bits inverted if it is negative.

use std::{fmt::Write as _, iter::repeat_n};

use twofold_proto::wire::{Malformed, Reader};

use crate::bytes::Write;

const GROUP_DIGITS: usize = 9;
/// The bytes of a group, by its number of digits.
const GROUP_BYTES: [usize; GROUP_DIGITS + 1] = [0, 1, 1, 2, 2, 3, 3, 4, 4, 4];
const SIGN: u8 = 0x80;

/// The digits of each group.
fn groups(precision: u8, scale: u8) -> impl Iterator<Item = usize> + Clone {
    let (whole, scale) = (usize::from(precision.saturating_sub(scale)), usize::from(scale));
    let full = repeat_n(GROUP_DIGITS, whole / GROUP_DIGITS + scale / GROUP_DIGITS);
    [whole % GROUP_DIGITS].into_iter().chain(full).chain([scale % GROUP_DIGITS]).filter(|digits| *digits > 0)
}

/// Appends the number as text.
pub(crate) fn decode(
    reader: &mut Reader<'_>,
    precision: u8,
    scale: u8,
    out: &mut String,
) -> Result<(), Malformed> {
    let groups = groups(precision, scale);
    let bytes = reader.bytes(groups.clone().map(|digits| GROUP_BYTES[digits]).sum())?;
    let is_negative = bytes.first().ok_or(Malformed("DECIMAL"))? & SIGN == 0;
    let mask = if is_negative { 0xff } else { 0 };
    let mut plain = bytes.iter().enumerate().map(|(at, byte)| byte ^ mask ^ if at == 0 { SIGN } else { 0 });
    let mut digits = String::with_capacity(precision.into());
    for width in groups {
        let group =
            plain.by_ref().take(GROUP_BYTES[width]).fold(0u32, |all, byte| all << 8 | u32::from(byte));
        _ = write!(digits, "{group:0width$}");
    }
    let (whole, fraction) = digits.split_at(digits.len() - usize::from(scale));
    let whole = Some(whole.trim_start_matches('0')).filter(|whole| !whole.is_empty()).unwrap_or("0");
    out.extend([if is_negative { "-" } else { "" }, whole, if scale > 0 { "." } else { "" }, fraction]);
    Ok(())
}

/// Appends a number that is written with `scale` digits after the point.
pub(crate) fn encode(text: &str, precision: u8, scale: u8, out: &mut Vec<u8>) {
    let digits = text.bytes().filter(u8::is_ascii_digit);
    let count = digits.clone().count();
    let padding = repeat_n(b'0', usize::from(precision).saturating_sub(count));
    let (mut digits, start) = (padding.chain(digits.skip(count.saturating_sub(precision.into()))), out.len());
    for width in groups(precision, scale) {
        let group = digits.by_ref().take(width).fold(0, |all, digit| all * 10 + u64::from(digit - b'0'));
        out.big(group, GROUP_BYTES[width]);
    }
    if text.starts_with('-') {
        out[start..].iter_mut().for_each(|byte| *byte = !*byte);
    }
    out[start..].iter_mut().take(1).for_each(|byte| *byte ^= SIGN);
}
