//! Functions that search and compare strings.

use std::cmp::Ordering;

use memchr::memmem;

use super::{
    Call, Function,
    call::{starts, string},
};
use crate::{
    error::{SqlError, codes},
    expression::compare::compare,
    value::Datum,
};

/// Bytes that one search compares by a collation. A call cannot be interrupted.
const COLLATED_BYTES_MAX: usize = 1 << 26;

fn check_work(call: &Call<'_>, bytes: usize) -> Result<(), SqlError> {
    if bytes <= COLLATED_BYTES_MAX {
        return Ok(());
    }
    let text = format!("Got error 'text too long for this search' from {}", call.name());
    Err(SqlError::new(codes::BAD_PATTERN, text))
}

fn is_equal(call: &Call<'_>, a: &[u8], b: &[u8]) -> bool {
    match (str::from_utf8(a), str::from_utf8(b)) {
        (Ok(a), Ok(b)) => call.context.collation().compare(a, b).is_eq(),
        _ => a == b,
    }
}

/// The offset of the first match. As in MySQL, a match has as many bytes as the needle.
fn find(call: &Call<'_>, subject: &[u8], needle: &[u8], binary: bool) -> Result<Option<usize>, SqlError> {
    let (collation, is_ascii) = (call.context.collation(), || subject.is_ascii() && needle.is_ascii());
    if binary || needle.is_empty() || collation.is_exact() || collation.is_case_sensitive() && is_ascii() {
        return Ok(memmem::find(subject, needle));
    }
    if is_ascii() {
        return Ok(memmem::find(&subject.to_ascii_lowercase(), &needle.to_ascii_lowercase()));
    }
    for (attempts, start) in starts(subject, false).enumerate() {
        let Some(window) = subject.get(start..start + needle.len()) else { break };
        check_work(call, attempts.saturating_mul(needle.len()))?;
        if is_equal(call, window, needle) {
            return Ok(Some(start));
        }
    }
    Ok(None)
}

/// LOCATE and INSTR.
pub(super) fn locate(call: &Call<'_>) -> Result<Datum, SqlError> {
    let (subject, needle) = if call.function == Function::Instr { (0, 1) } else { (1, 0) };
    let (binary, subject, needle) = (call.is_binary(subject), call.bytes(subject), call.bytes(needle));
    let position = call.count_or(2, 1)?;
    let skipped = usize::try_from(position.saturating_sub(1)).ok();
    let start = skipped.and_then(|skipped| starts(&subject, binary).chain([subject.len()]).nth(skipped));
    let Some(rest) = start.map(|start| &subject[start..]) else { return Ok(Datum::Int(0)) };
    let found = find(call, rest, &needle, binary)?;
    Ok(Datum::Int(found.map_or(0, |at| position + starts(&rest[..at], binary).count() as i64)))
}

pub(super) fn find_in_set(call: &Call<'_>) -> Result<Datum, SqlError> {
    let (wanted, list) = (call.bytes(0), call.bytes(1));
    let is_exact = call.has_binary() || call.context.collation().is_exact();
    // Trailing spaces count, whatever the collation.
    let spaces = |text: &[u8]| text.iter().rev().take_while(|byte| **byte == b' ').count();
    let wanted_spaces = spaces(&wanted);
    for (index, item) in list.split(|byte| *byte == b',').enumerate().take_while(|_| !list.is_empty()) {
        if !is_exact {
            check_work(call, index.saturating_mul(wanted.len()))?;
        }
        if item == &*wanted || !is_exact && spaces(item) == wanted_spaces && is_equal(call, item, &wanted) {
            return Ok(Datum::Int(index as i64 + 1));
        }
    }
    Ok(Datum::Int(0))
}

pub(super) fn strcmp(call: &Call<'_>) -> Result<Datum, SqlError> {
    let order = compare(&call.values[0], &call.values[1], call.context)?;
    Ok(Datum::Int(order.unwrap_or(Ordering::Equal) as i64))
}

pub(super) fn substring_index(call: &Call<'_>) -> Result<Datum, SqlError> {
    let (subject, delimiter, count) = (call.bytes(0), call.bytes(1), call.count(2)?);
    let (mut matches, wanted) = (memmem::find_iter(&subject, &delimiter), count.unsigned_abs() as usize);
    let part = match count {
        _ if count == 0 || delimiter.is_empty() => &[],
        1.. => &subject[..matches.nth(wanted - 1).unwrap_or(subject.len())],
        _ => {
            let skipped = memmem::find_iter(&subject, &delimiter).count().checked_sub(wanted);
            &subject[skipped.and_then(|skipped| matches.nth(skipped)).map_or(0, |at| at + delimiter.len())..]
        }
    };
    Ok(string(part.to_vec(), call.is_binary(0)))
}
