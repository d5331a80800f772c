//! The commands of Redis 8 that set and report the expiry times of hash fields.

use super::{
    is,
    key::{EX, EXAT, PX, PXAT, TimeFormat, invalid_time},
};
use crate::{
    event::Event,
    fault::{Fault, MAX_EXCERPT, Result, excerpt},
    number,
    rdb::Piece,
    resp::Output,
    value::{Dictionary, Value, field_expiry::TIME_MAX},
};

const NO_FIELD: i64 = -2;
const NO_EXPIRY: i64 = -1;

fn parse_time(format: TimeFormat, text: &[u8], now: u64, command: &[u8]) -> Result<u64> {
    let time = number::integer(text)?;
    if time < 0 {
        return Err(Fault::reply("ERR invalid expire time, must be >= 0"));
    }
    format.to_unix(time, now).filter(|&time| time <= TIME_MAX).ok_or_else(|| invalid_time(command))
}

fn positive(text: &[u8], error: &'static str) -> Result<usize> {
    number::unsigned(text, error)
        .and_then(|count| if count > 0 { Ok(count as usize) } else { Err(Fault::reply(error)) })
}

/// The fields of `name key FIELDS count field ...`.
fn only_fields<'c, 'a>(args: &'c [&'a [u8]]) -> Result<&'c [&'a [u8]]> {
    if !is(args[2], "fields") {
        return Err(Fault::reply("ERR Mandatory argument FIELDS is missing or not at the right position"));
    }
    if positive(args[3], "ERR Number of fields must be a positive integer")? != args.len() - 4 {
        return Err(Fault::reply("ERR The `numfields` parameter must match the number of arguments"));
    }
    Ok(&args[4..])
}

/// A command's syntax of `FIELDS count ...`, with the errors that Redis gives for it.
struct FieldList {
    words_per_field: usize,
    bad_count: &'static str,
    /// Fewer words than this after `FIELDS` give `too_short`.
    min_words: usize,
    too_short: &'static str,
}

const HEXPIRE_FIELDS: FieldList = FieldList {
    words_per_field: 1,
    bad_count: "ERR Parameter `numFields` should be greater than 0",
    min_words: 2,
    too_short: "ERR FIELDS requires at least numfields and one field argument",
};
const HGETEX_FIELDS: FieldList = FieldList {
    words_per_field: 1,
    bad_count: "ERR invalid number of fields",
    min_words: 1,
    too_short: "ERR wrong number of arguments for 'hgetex' command",
};
const HSETEX_FIELDS: FieldList = FieldList {
    words_per_field: 2,
    too_short: "ERR wrong number of arguments for 'hsetex' command",
    ..HGETEX_FIELDS
};

/// Finds `FIELDS count ...` anywhere among the options. `option` consumes the arguments of any other word, and returns whether it
/// knows that word.
fn fields_among<'c, 'a>(
    mut words: &'c [&'a [u8]],
    list: &FieldList,
    mut option: impl FnMut(&[u8], &mut &'c [&'a [u8]]) -> Result<bool>,
) -> Result<&'c [&'a [u8]]> {
    let mut fields = None;
    while let Some(word) = words.split_off_first() {
        if !is(word, "fields") {
            if !option(word, &mut words)? {
                return Err(Fault::reply(format!("ERR unknown argument: {}", excerpt(word, MAX_EXCERPT))));
            }
            continue;
        }
        let count = match words {
            _ if fields.is_some() => return Err(Fault::reply("ERR FIELDS keyword specified multiple times")),
            [count, ..] if words.len() >= list.min_words => positive(count, list.bad_count)?,
            _ => return Err(Fault::reply(list.too_short)),
        };
        if count > i32::MAX as usize {
            return Err(Fault::reply(list.bad_count));
        }
        let split = words[1..].split_at_checked(count.saturating_mul(list.words_per_field));
        let (given, rest) = split.ok_or_else(|| Fault::reply("ERR wrong number of arguments"))?;
        (fields, words) = (Some(given), rest);
    }
    fields.ok_or_else(|| Fault::reply("ERR missing FIELDS argument"))
}

/// Sets the time of a field that exists. A time that has passed deletes the field.
fn expire_field(hash: &mut Dictionary<'_, '_>, field: &[u8], time: u64, now: u64) -> Result<Event> {
    if time <= now {
        hash.remove(field).map(|_| Event::Hdel)
    } else {
        hash.set_expiry(field, Some(time)).map(|()| Event::Hexpire)
    }
}

pub(crate) fn hexpire(value: &mut Value<'_>, args: &[&[u8]], out: &mut Output) -> Result<()> {
    expire(value, args, out, EX)
}

pub(crate) fn hpexpire(value: &mut Value<'_>, args: &[&[u8]], out: &mut Output) -> Result<()> {
    expire(value, args, out, PX)
}

pub(crate) fn hexpireat(value: &mut Value<'_>, args: &[&[u8]], out: &mut Output) -> Result<()> {
    expire(value, args, out, EXAT)
}

pub(crate) fn hpexpireat(value: &mut Value<'_>, args: &[&[u8]], out: &mut Output) -> Result<()> {
    expire(value, args, out, PXAT)
}

fn expire(value: &mut Value<'_>, args: &[&[u8]], out: &mut Output, format: TimeFormat) -> Result<()> {
    let (now, mut hash) = (value.now(), value.hash()?);
    let (time, mut condition, mut event) = (parse_time(format, args[2], now, args[0])?, None, None);
    let mut conflicts = false;
    let fields = fields_among(&args[3..], &HEXPIRE_FIELDS, |word, _| {
        let Some(name) = ["nx", "xx", "gt", "lt"].into_iter().find(|name| is(word, name)) else {
            return Ok(false);
        };
        conflicts |= condition.replace(name).is_some_and(|earlier| earlier != name);
        Ok(true)
    })?;
    if conflicts {
        return Err(Fault::reply("ERR Multiple condition flags specified"));
    }
    out.array(fields.len() as u64);
    for field in fields {
        let is_met = match (condition, hash.expiry(field)?) {
            (Some("nx"), old) => old.is_none(),
            (Some("xx"), old) => old.is_some(),
            (Some("gt"), old) => old.is_some_and(|old| time > old),
            (Some(_), old) => old.is_none_or(|old| time < old),
            (None, _) => true,
        };
        out.integer(match hash.get(field)? {
            None => NO_FIELD,
            Some(_) if !is_met => 0,
            Some(_) => {
                1 + i64::from(*event.insert(expire_field(&mut hash, field, time, now)?) == Event::Hdel)
            }
        });
    }
    event.into_iter().for_each(|event| value.notify(event));
    Ok(())
}

pub(crate) fn httl(value: &mut Value<'_>, args: &[&[u8]], out: &mut Output) -> Result<()> {
    report(value, args, out, EX)
}

pub(crate) fn hpttl(value: &mut Value<'_>, args: &[&[u8]], out: &mut Output) -> Result<()> {
    report(value, args, out, PX)
}

pub(crate) fn hexpiretime(value: &mut Value<'_>, args: &[&[u8]], out: &mut Output) -> Result<()> {
    report(value, args, out, EXAT)
}

pub(crate) fn hpexpiretime(value: &mut Value<'_>, args: &[&[u8]], out: &mut Output) -> Result<()> {
    report(value, args, out, PXAT)
}

fn report(value: &mut Value<'_>, args: &[&[u8]], out: &mut Output, format: TimeFormat) -> Result<()> {
    let (now, hash, fields) = (value.now(), value.hash()?, only_fields(args)?);
    out.array(fields.len() as u64);
    for field in fields {
        match (hash.get(field)?, hash.expiry(field)?) {
            (None, _) => out.integer(NO_FIELD),
            (_, None) => out.integer(NO_EXPIRY),
            (_, Some(time)) => out.count(format.rounded_up(time, now)),
        }
    }
    Ok(())
}

pub(crate) fn hpersist(value: &mut Value<'_>, args: &[&[u8]], out: &mut Output) -> Result<()> {
    let (mut hash, fields) = (value.hash()?, only_fields(args)?);
    out.array(fields.len() as u64);
    for field in fields {
        out.integer(match (hash.get(field)?, hash.expiry(field)?) {
            (None, _) => NO_FIELD,
            (_, None) => NO_EXPIRY,
            _ => hash.set_expiry(field, None).map(|()| 1)?,
        });
    }
    Ok(())
}

pub(crate) fn hgetdel(value: &mut Value<'_>, args: &[&[u8]], out: &mut Output) -> Result<()> {
    let (mut hash, fields) = (value.hash()?, only_fields(args)?);
    out.array(fields.len() as u64);
    for field in fields {
        out.optional(hash.get(field)?.as_deref());
        hash.remove(field)?;
    }
    Ok(())
}

/// The expiry option of HGETEX or HSETEX.
struct Expiry<'c> {
    command: &'c [u8],
    now: u64,
    /// PERSIST or KEEPTTL.
    keyword: &'static str,
    has_keyword: bool,
    time: Option<u64>,
}

impl Expiry<'_> {
    fn accept(&mut self, word: &[u8], rest: &mut &[&[u8]]) -> Result<bool> {
        let format = TimeFormat::named(word);
        if format.is_none() && !is(word, self.keyword) {
            return Ok(false);
        }
        if self.has_keyword || self.time.is_some() {
            let keyword = self.keyword;
            return Err(Fault::reply(format!(
                "ERR Only one of EX, PX, EXAT, PXAT or {keyword} arguments can be specified"
            )));
        }
        self.has_keyword = format.is_none();
        if let Some(format) = format {
            let text = rest.split_off_first().ok_or_else(|| Fault::reply("ERR missing expire time"))?;
            self.time = Some(parse_time(format, text, self.now, self.command)?);
        }
        Ok(true)
    }
}

pub(crate) fn hgetex(value: &mut Value<'_>, args: &[&[u8]], out: &mut Output) -> Result<()> {
    let mut expiry =
        Expiry { command: args[0], now: value.now(), keyword: "PERSIST", has_keyword: false, time: None };
    let (mut hash, mut event) = (value.hash()?, None);
    let fields = fields_among(&args[2..], &HGETEX_FIELDS, |word, rest| expiry.accept(word, rest))?;
    out.array(fields.len() as u64);
    for field in fields {
        let content = hash.get(field)?;
        out.optional(content.as_deref());
        match (content, expiry.time) {
            (Some(_), Some(time)) => event = Some(expire_field(&mut hash, field, time, expiry.now)?),
            (Some(_), None) if expiry.has_keyword && hash.expiry(field)?.is_some() => {
                event = hash.set_expiry(field, None).map(|()| Some(Event::Hpersist))?;
            }
            _ => {}
        }
    }
    event.into_iter().for_each(|event| value.notify(event));
    Ok(())
}

pub(crate) fn hsetex(value: &mut Value<'_>, args: &[&[u8]], out: &mut Output) -> Result<()> {
    let mut expiry =
        Expiry { command: args[0], now: value.now(), keyword: "KEEPTTL", has_keyword: false, time: None };
    let mut must_exist = None;
    let words =
        fields_among(&args[2..], &HSETEX_FIELDS, |word, rest| match is(word, "fxx") || is(word, "fnx") {
            true if must_exist.replace(is(word, "fxx")).is_some() => {
                Err(Fault::reply("ERR Only one of FXX or FNX arguments can be specified"))
            }
            true => Ok(true),
            false => expiry.accept(word, rest),
        })?;
    let (mut hash, pairs, mut event) = (value.hash()?, words.as_chunks().0, None);
    for [field, content] in pairs {
        Piece::Field(field, content).check_size()?;
        if must_exist.is_some() && must_exist != Some(hash.get(field)?.is_some()) {
            out.count(0);
            return Ok(());
        }
    }
    for [field, content] in pairs {
        if expiry.has_keyword || expiry.time.is_some() {
            hash.update(field, content)
        } else {
            hash.insert(field, content)
        }?;
        event = expiry.time.map(|time| expire_field(&mut hash, field, time, expiry.now)).transpose()?;
    }
    [Event::Hset].into_iter().chain(event).for_each(|event| value.notify(event));
    out.count(1);
    Ok(())
}

/// `_hpurge key` removes some expired fields.
pub(crate) fn purge(value: &mut Value<'_>, _: &[&[u8]], out: &mut Output) -> Result<()> {
    out.ok();
    value.purge_some_fields()
}
