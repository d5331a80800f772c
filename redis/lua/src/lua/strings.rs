//! `string.find`, `string.match`, and `string.gsub` with a template. `sandbox.lua` builds the rest on these.

use memchr::memmem;
use mlua::{MultiValue, Result, Value};

use super::native::{Call, Library};
use super::pattern::{Capture, Matcher};

pub(super) fn install(string: &Library<'_>) -> Result<()> {
    string.add("find", |call| {
        let plain = !matches!(call.value(4), Value::Nil | Value::Boolean(false));
        find(call, plain || !call.bytes(2)?.iter().any(|byte| b"^$*+?.([%-".contains(byte)))
    })?;
    string.add("match", first_match)?;
    string.add("gsub", substitute)
}

/// The offset given by the third argument, which counts from the end if it is negative.
fn start(call: &Call<'_>, text: &[u8]) -> Result<usize> {
    let (position, length) = (call.integer_or(3, 1)?, text.len() as i64);
    let offset = if position < 0 { length + position } else { position - 1 };
    Ok(offset.clamp(0, length) as usize)
}

pub(super) fn find(call: &Call<'_>, plain: bool) -> Result<MultiValue> {
    let (text, pattern) = (call.bytes(1)?, call.bytes(2)?);
    let from = start(call, &text)?;
    let mut matcher = Matcher::new(call, &text, &pattern);
    let found = if plain {
        memmem::find(&text[from..], &pattern).map(|skipped| from + skipped..from + skipped + pattern.len())
    } else {
        matcher.find(from)?
    };
    match found {
        Some(found) => {
            call.lua.pack_multi((found.start + 1, found.end, values(call, &text, &matcher.captures)?))
        }
        None => call.lua.pack_multi(Value::Nil),
    }
}

fn first_match(call: &Call<'_>) -> Result<MultiValue> {
    let (text, pattern) = (call.bytes(1)?, call.bytes(2)?);
    let mut matcher = Matcher::new(call, &text, &pattern);
    match matcher.find(start(call, &text)?)? {
        Some(found) if matcher.captures.is_empty() => call.lua.pack_multi(call.string(&text[found])?),
        Some(_) => values(call, &text, &matcher.captures),
        None => call.lua.pack_multi(Value::Nil),
    }
}

fn values(call: &Call<'_>, text: &[u8], captures: &[Capture]) -> Result<MultiValue> {
    let value = |capture: &Capture| match *capture {
        Capture::Text(start, end) => call.string(&text[start..end]),
        Capture::Position(offset) => call.lua.pack(offset + 1),
        Capture::Open(_) => Err(call.error("unfinished capture")),
    };
    captures.iter().map(value).collect()
}

fn substitute(call: &Call<'_>) -> Result<(Value, i64)> {
    let (text, pattern) = (call.bytes(1)?, call.bytes(2)?);
    let template = call.bytes(3).map_err(|_| call.bad_argument(3, "string/function/table expected"))?;
    let mut matcher = Matcher::new(call, &text, &pattern);
    let limit = call.integer_or(4, i64::MAX)?.min(if matcher.anchored { 1 } else { i64::MAX });
    let (mut result, mut copied, mut from, mut count) = (Vec::new(), 0, 0, 0);
    while count < limit
        && let Some(found) = matcher.find(from)?
    {
        let mut append = |bytes: &[u8]| call.run.append(&mut result, bytes);
        append(&text[copied..found.start])?;
        let mut template = template.iter().copied();
        while let Some(byte) = template.next() {
            match (byte == b'%').then(|| template.next().unwrap_or(0)) {
                Some(b'0') => append(&text[found.clone()])?,
                Some(b'1') if matcher.captures.is_empty() => append(&text[found.clone()])?,
                Some(digit @ b'1'..=b'9') => match matcher.captures.get(usize::from(digit - b'1')) {
                    Some(&Capture::Text(start, end)) => append(&text[start..end])?,
                    Some(Capture::Position(offset)) => append((offset + 1).to_string().as_bytes())?,
                    Some(Capture::Open(_)) => return Err(call.error("unfinished capture")),
                    None => return Err(call.error("invalid capture index")),
                },
                escaped => append(&[escaped.unwrap_or(byte)])?,
            }
        }
        (copied, from, count) = (found.end, found.end.max(found.start + 1), count + 1);
    }
    call.run.append(&mut result, &text[copied..])?;
    Ok((call.string(&result)?, count))
}
