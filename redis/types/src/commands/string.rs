//! Strings and counters.

use std::ops::Range;

use super::{
    float_sum, integer_sum, is,
    key::{EX, PX, TimeFormat, remove_expiry},
    long_double, string_range,
};
use crate::{
    fault::{Fault, Result},
    number::{self, LongDouble},
    resp::Output,
    value::Value,
};

/// The options of `SET` and `GETEX`. Each may be repeated.
#[derive(Default)]
struct Options<'a> {
    /// Whether the key must exist (`XX`) or must not (`NX`).
    must_exist: Option<bool>,
    get: bool,
    keep_ttl: bool,
    persist: bool,
    expiry: Option<(TimeFormat, &'a [u8])>,
}

impl<'a> Options<'a> {
    fn parse(words: &[&'a [u8]]) -> Result<Options<'a>> {
        let mut options = Options::default();
        let mut words = words.iter();
        while let Some(word) = words.next() {
            match TimeFormat::named(word) {
                Some(format) if options.expiry.is_none_or(|(earlier, _)| earlier == format) => {
                    options.expiry = Some((format, words.next().ok_or(Fault::SYNTAX)?));
                }
                _ if is(word, "nx") && options.must_exist != Some(true) => options.must_exist = Some(false),
                _ if is(word, "xx") && options.must_exist != Some(false) => options.must_exist = Some(true),
                _ if is(word, "get") => options.get = true,
                _ if is(word, "keepttl") => options.keep_ttl = true,
                _ if is(word, "persist") => options.persist = true,
                _ => return Err(Fault::SYNTAX),
            }
        }
        if options.expiry.is_some() && (options.keep_ttl || options.persist) {
            return Err(Fault::SYNTAX);
        }
        Ok(options)
    }

    fn expiry_time(&self, now: u64, command: &[u8]) -> Result<Option<u64>> {
        self.expiry.map(|(format, text)| format.parse_positive(text, now, command)).transpose()
    }
}

pub(crate) fn get(value: &mut Value<'_>, _: &[&[u8]], out: &mut Output) -> Result<()> {
    if value.key_type().is_none() {
        out.null();
        return Ok(());
    }
    let len = value.string()?.len();
    reply_range(value, 0..len, out)
}

pub(crate) fn getrange(value: &mut Value<'_>, args: &[&[u8]], out: &mut Output) -> Result<()> {
    let (first, last) = (number::integer(args[2])?, number::integer(args[3])?);
    let len = value.string()?.len();
    let range = if last < first && first < 0 { 0..0 } else { string_range(first, last, len) };
    reply_range(value, range, out)
}

#[inline]
fn reply_range(value: &mut Value<'_>, range: Range<u64>, out: &mut Output) -> Result<()> {
    value.check_output((range.end - range.start) as usize)?;
    out.bulk(&value.string()?.read(range)?);
    Ok(())
}

pub(crate) fn getdel(value: &mut Value<'_>, args: &[&[u8]], out: &mut Output) -> Result<()> {
    get(value, args, out)?;
    value.delete();
    Ok(())
}

pub(crate) fn getex(value: &mut Value<'_>, args: &[&[u8]], out: &mut Output) -> Result<()> {
    let options = Options::parse(&args[2..])?;
    if options.must_exist.is_some() || options.get || options.keep_ttl {
        return Err(Fault::SYNTAX);
    }
    get(value, args, out)?;
    if options.persist {
        remove_expiry(value);
    } else if value.key_type().is_some() && options.expiry.is_some() {
        value.set_expiry(options.expiry_time(value.now(), args[0])?);
    }
    Ok(())
}

pub(crate) fn getset(value: &mut Value<'_>, args: &[&[u8]], out: &mut Output) -> Result<()> {
    get(value, args, out)?;
    replace(value, args[2], None)
}

pub(crate) fn set(value: &mut Value<'_>, args: &[&[u8]], out: &mut Output) -> Result<()> {
    if let [_, _, bytes] = args {
        out.ok();
        return replace(value, bytes, None);
    }
    let options = Options::parse(&args[3..])?;
    if options.persist {
        return Err(Fault::SYNTAX);
    }
    let expiry = if options.keep_ttl { value.expiry() } else { options.expiry_time(value.now(), args[0])? };
    let applies = options.must_exist.is_none_or(|must_exist| must_exist == value.key_type().is_some());
    match (options.get, applies) {
        (true, _) => get(value, args, out)?,
        (false, true) => out.ok(),
        (false, false) => out.null(),
    }
    if applies { replace(value, args[2], expiry) } else { Ok(()) }
}

pub(crate) fn setnx(value: &mut Value<'_>, args: &[&[u8]], out: &mut Output) -> Result<()> {
    let is_new = value.key_type().is_none();
    out.count(is_new.into());
    if is_new { value.set_string(args[2]) } else { Ok(()) }
}

pub(crate) fn setex(value: &mut Value<'_>, args: &[&[u8]], out: &mut Output) -> Result<()> {
    set_expiring(value, args, out, EX)
}

pub(crate) fn psetex(value: &mut Value<'_>, args: &[&[u8]], out: &mut Output) -> Result<()> {
    set_expiring(value, args, out, PX)
}

fn set_expiring(value: &mut Value<'_>, args: &[&[u8]], out: &mut Output, format: TimeFormat) -> Result<()> {
    let expiry = format.parse_positive(args[2], value.now(), args[0])?;
    out.ok();
    replace(value, args[3], Some(expiry))
}

fn replace(value: &mut Value<'_>, bytes: &[u8], expiry: Option<u64>) -> Result<()> {
    value.set_string(bytes)?;
    value.set_expiry(expiry);
    Ok(())
}

pub(crate) fn strlen(value: &mut Value<'_>, _: &[&[u8]], out: &mut Output) -> Result<()> {
    out.count(value.string()?.len());
    Ok(())
}

pub(crate) fn append(value: &mut Value<'_>, args: &[&[u8]], out: &mut Output) -> Result<()> {
    let mut string = value.string()?;
    string.write(string.len(), args[2])?;
    out.count(string.len());
    Ok(())
}

pub(crate) fn setrange(value: &mut Value<'_>, args: &[&[u8]], out: &mut Output) -> Result<()> {
    let offset =
        u64::try_from(number::integer(args[2])?).map_err(|_| Fault::reply("ERR offset is out of range"))?;
    let mut string = value.string()?;
    if !args[3].is_empty() {
        string.write(offset, args[3])?;
    }
    out.count(string.len());
    Ok(())
}

pub(crate) fn incr(value: &mut Value<'_>, _: &[&[u8]], out: &mut Output) -> Result<()> {
    add(value, 1, out)
}

pub(crate) fn decr(value: &mut Value<'_>, _: &[&[u8]], out: &mut Output) -> Result<()> {
    add(value, -1, out)
}

pub(crate) fn incrby(value: &mut Value<'_>, args: &[&[u8]], out: &mut Output) -> Result<()> {
    add(value, number::integer(args[2])?, out)
}

pub(crate) fn decrby(value: &mut Value<'_>, args: &[&[u8]], out: &mut Output) -> Result<()> {
    let increment = number::integer(args[2])?.checked_neg();
    add(value, increment.ok_or_else(|| Fault::reply("ERR decrement would overflow"))?, out)
}

fn add(value: &mut Value<'_>, increment: i64, out: &mut Output) -> Result<()> {
    let sum = integer_sum(stored_number(value, number::integer)?, increment)?;
    out.integer(sum);
    value.set_string(itoa::Buffer::new().format(sum).as_bytes())
}

pub(crate) fn incrbyfloat(value: &mut Value<'_>, args: &[&[u8]], out: &mut Output) -> Result<()> {
    let sum = float_sum(stored_number(value, long_double)?, long_double(args[2])?)?;
    out.bulk(sum.as_bytes());
    value.set_string(sum.as_bytes())
}

/// A missing key is zero. Of a long string, this reads just enough for `parse` to refuse it.
fn stored_number<T>(value: &mut Value<'_>, parse: fn(&[u8]) -> Result<T>) -> Result<T> {
    if value.key_type().is_none() {
        return parse(b"0");
    }
    parse(&value.string()?.read(0..LongDouble::MAX_TEXT as u64 + 1)?)
}
