//! Functions that build, pad and encode strings.

use base64::{
    Engine,
    engine::{GeneralPurpose, GeneralPurposeConfig},
};

use super::{
    Call, Function,
    call::{prefix, starts, string},
};
use crate::{
    charset::Charset,
    error::{SqlError, codes},
    expression::{convert::escaped, string::check_length},
    value::Datum,
};

const BASE64: GeneralPurpose = GeneralPurpose::new(
    &base64::alphabet::STANDARD,
    GeneralPurposeConfig::new().with_decode_allow_trailing_bits(true),
);
/// Characters in a line of TO_BASE64.
const BASE64_LINE: usize = 76;

pub(super) fn ascii(call: &Call<'_>) -> Result<Datum, SqlError> {
    Ok(Datum::Int(call.bytes(0).first().map_or(0, |byte| (*byte).into())))
}

pub(super) fn ord(call: &Call<'_>) -> Result<Datum, SqlError> {
    let bytes = call.bytes(0);
    let first = prefix(&bytes, 1, call.is_binary(0));
    Ok(Datum::Int(first.iter().fold(0, |code, byte| code << 8 | i64::from(*byte))))
}

pub(super) fn bit_length(call: &Call<'_>) -> Result<Datum, SqlError> {
    Ok(Datum::Int(8 * call.bytes(0).len() as i64))
}

pub(super) fn char(call: &Call<'_>) -> Result<Datum, SqlError> {
    let mut bytes = Vec::new();
    for index in (0..call.values.len()).filter(|index| !call.values[*index].is_null()) {
        let code = call.bits(index)? as u32;
        bytes.extend(&code.to_be_bytes()[(code.leading_zeros() as usize / 8).min(3)..]);
    }
    Ok(Datum::Binary(bytes))
}

pub(super) fn space(call: &Call<'_>) -> Result<Datum, SqlError> {
    let count = call.count(0)?.max(0) as usize;
    check_length(count)?;
    Ok(Datum::Text(" ".repeat(count)))
}

pub(super) fn pad(call: &Call<'_>) -> Result<Datum, SqlError> {
    let (subject, filler, binary) = (call.bytes(0), call.bytes(2), call.is_binary(0));
    let Ok(wanted) = usize::try_from(call.count(1)?) else { return Ok(Datum::Null) };
    let (length, unit) = (starts(&subject, binary).count(), starts(&filler, binary).count());
    if wanted <= length {
        return Ok(string(prefix(&subject, wanted, binary).to_vec(), binary));
    }
    if unit == 0 {
        return Ok(string(Vec::new(), binary));
    }
    let (whole, rest) = ((wanted - length) / unit, prefix(&filler, (wanted - length) % unit, binary));
    check_length(whole.saturating_mul(filler.len()).saturating_add(rest.len() + subject.len()))?;
    let padding = filler.repeat(whole);
    let parts: [&[u8]; 3] =
        if call.function == Function::LPad { [&padding, rest, &subject] } else { [&subject, &padding, rest] };
    Ok(string(parts.concat(), binary))
}

pub(super) fn insert(call: &Call<'_>) -> Result<Datum, SqlError> {
    let (subject, new, binary) = (call.bytes(0), call.bytes(3), call.is_binary(0));
    let (position, length) = (call.count(1)?, call.count(2)?);
    let skipped = usize::try_from(position.saturating_sub(1)).ok();
    let Some(start) = skipped.and_then(|skipped| starts(&subject, binary).nth(skipped)) else {
        return Ok(string(subject.into_owned(), binary));
    };
    let end = start + prefix(&subject[start..], length.try_into().unwrap_or(usize::MAX), binary).len();
    check_length(subject.len() - (end - start) + new.len())?;
    Ok(string([&subject[..start], &new, &subject[end..]].concat(), binary))
}

/// `TRIM(side text FROM subject)`.
pub(super) fn strip(call: &Call<'_>) -> Result<Datum, SqlError> {
    let (subject, unwanted) = (call.bytes(0), call.bytes(1));
    let mut rest = &subject[..];
    if !unwanted.is_empty() {
        while let Some(after) = rest.strip_prefix(&*unwanted).filter(|_| call.function != Function::StripEnd)
        {
            rest = after;
        }
        while let Some(front) =
            rest.strip_suffix(&*unwanted).filter(|_| call.function != Function::StripStart)
        {
            rest = front;
        }
    }
    Ok(string(rest.to_vec(), call.is_binary(0)))
}

pub(super) fn quote(call: &Call<'_>) -> Result<Datum, SqlError> {
    if call.values[0].is_null() {
        return Ok("NULL".into());
    }
    let mut quoted = vec![b'\''];
    for &byte in call.bytes(0).iter() {
        match byte {
            b'\\' | b'\'' => quoted.extend([b'\\', byte]),
            0 => quoted.extend(b"\\0"),
            0x1a => quoted.extend(b"\\Z"),
            _ => quoted.push(byte),
        }
    }
    quoted.push(b'\'');
    check_length(quoted.len())?;
    Ok(string(quoted, false))
}

/// Joins some of the arguments, by their indexes.
fn joined(call: &Call<'_>, indexes: &[usize], separator: &[u8], binary: bool) -> Result<Datum, SqlError> {
    let parts: Vec<_> = indexes.iter().map(|index| call.bytes(*index)).collect();
    check_length(parts.iter().map(|part| part.len() + separator.len()).sum())?;
    Ok(string(parts.join(separator), binary))
}

pub(super) fn make_set(call: &Call<'_>) -> Result<Datum, SqlError> {
    let (bits, items) = (call.bits(0)?, 1..call.values.len());
    let is_chosen = |index: &usize| bits >> (index - 1) & 1 == 1 && !call.values[*index].is_null();
    let chosen: Vec<usize> = items.clone().take(64).filter(is_chosen).collect();
    joined(call, &chosen, b",", items.into_iter().any(|index| call.is_binary(index)))
}

pub(super) fn export_set(call: &Call<'_>) -> Result<Datum, SqlError> {
    let (bits, count) = (call.bits(0)?, (call.count_or(4, 64)? as u64).min(64));
    let separator = if call.values.len() > 3 { call.bytes(3) } else { b",".into() };
    let chosen: Vec<usize> = (0..count).map(|bit| if bits >> bit & 1 == 1 { 1 } else { 2 }).collect();
    joined(call, &chosen, &separator, (1..call.values.len().min(4)).any(|index| call.is_binary(index)))
}

/// The original Soundex algorithm, with a result of any length. Characters beyond ASCII count as vowels.
pub(super) fn soundex(call: &Call<'_>) -> Result<Datum, SqlError> {
    const GROUPS: [&str; 6] = ["BFPV", "CGJKQSXZ", "DT", "L", "MN", "R"];
    let group = |letter: char| GROUPS.iter().position(|group| group.contains(letter));
    let (text, binary) = (call.text(0), call.is_binary(0));
    let is_letter = |letter: &char| letter.is_ascii_alphabetic() || !binary && *letter >= '\u{c0}';
    let mut letters = text.chars().filter(is_letter).map(|letter| letter.to_ascii_uppercase());
    let Some(first) = letters.next() else { return Ok(string(Vec::new(), binary)) };
    let (mut digits, mut last) = (String::new(), group(first));
    for next in letters.filter_map(group) {
        if last.replace(next) != Some(next) {
            digits.push(char::from(b'1' + next as u8));
        }
    }
    Ok(string(format!("{first}{digits:0<3}").into_bytes(), binary))
}

pub(super) fn to_base64(call: &Call<'_>) -> Result<Datum, SqlError> {
    let encoded = BASE64.encode(call.bytes(0));
    check_length(encoded.len() + encoded.len() / BASE64_LINE)?;
    let lines: Vec<&[u8]> = encoded.as_bytes().chunks(BASE64_LINE).collect();
    Ok(string(lines.join(&b'\n'), false))
}

pub(super) fn from_base64(call: &Call<'_>) -> Result<Datum, SqlError> {
    let mut digits = call.bytes(0).into_owned();
    digits.retain(|byte| !matches!(byte, b' ' | b'\t'..=b'\r'));
    Ok(BASE64.decode(digits).map_or(Datum::Null, Datum::Binary))
}

/// `CONVERT(value USING charset)`. Bytes are read in that character set; in text, characters that it lacks become `?`.
pub(super) fn recode(call: &Call<'_>) -> Result<Datum, SqlError> {
    let name = call.text(1);
    let decoded = match (&call.values[0], &*name) {
        (Datum::Binary(bytes), "utf16" | "ucs2") => {
            char::decode_utf16(code_units(bytes).map(u16::from_be_bytes)).map(Result::ok).collect()
        }
        (Datum::Binary(bytes), "utf32") => {
            code_units(bytes).map(|unit| char::from_u32(u32::from_be_bytes(unit))).collect()
        }
        (Datum::Binary(bytes), _) => {
            let charset = Charset::from_name(&name)?;
            let fits =
                |text: &String| charset != Charset::Utf8mb3 || text.chars().all(|one| one.len_utf8() < 4);
            charset.decode(bytes).map(|text| text.into_owned()).filter(fits)
        }
        _ => {
            let charset = Charset::from_name(&name)?;
            charset.decode(&charset.encode(&call.text(0))).map(|text| text.into_owned())
        }
    };
    let Some(text) = decoded else {
        let text = format!("Invalid {name} character string: '{}'", escaped(&call.bytes(0)));
        return call.null_with(codes::NOT_UTF8, text);
    };
    check_length(text.len()).map(|()| Datum::Text(text))
}

/// Splits bytes into units of `N`, after padding them with zeros at the front.
fn code_units<const N: usize>(bytes: &[u8]) -> impl Iterator<Item = [u8; N]> {
    bytes.rchunks(N).rev().map(|chunk| {
        let mut unit = [0; N];
        unit[N - chunk.len()..].copy_from_slice(chunk);
        unit
    })
}
