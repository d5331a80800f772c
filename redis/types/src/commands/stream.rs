//! Adding, reading and removing the entries of a stream.

use std::ops::{Range, RangeInclusive};

use super::{count_changed, is, window};
use crate::{
    event::Event,
    fault::{Fault, Result, arity_error},
    number,
    resp::Output,
    value::{
        Value,
        stream::{Id, State, Stream, parse_fields},
    },
};

/// The limits of a node in Redis, by default. Approximate trimming removes whole nodes.
pub(super) const NODE_ENTRIES: u64 = 100;
const NODE_BYTES: usize = 4096;
const DEFAULT_TRIM_LIMIT: u64 = 100 * NODE_ENTRIES;

#[derive(Clone, Copy)]
enum Threshold {
    Length(u64),
    Id(Id),
}

/// The options of XADD and XTRIM.
#[derive(Default)]
struct Options {
    threshold: Option<Threshold>,
    is_approximate: bool,
    limit: Option<u64>,
    must_exist: bool,
}

fn at_least_zero(text: &[u8], option: &str) -> Result<u64> {
    number::integer(text)?
        .try_into()
        .map_err(|_| Fault::reply(format!("ERR The {option} argument must be >= 0.")))
}

impl Options {
    /// Consumes the options at the start of `words`.
    fn parse(words: &mut &[&[u8]], is_add: bool) -> Result<Options> {
        let mut options = Options::default();
        loop {
            *words = match *words {
                [word, first, rest @ ..] if is(word, "maxlen") || is(word, "minid") => {
                    if options.threshold.is_some() {
                        return Err(Fault::reply(
                            "ERR syntax error, MAXLEN and MINID options at the same time are not compatible",
                        ));
                    }
                    let (text, rest) = match (*first, rest) {
                        (b"~" | b"=", [text, rest @ ..]) => (text, rest),
                        _ => (first, rest),
                    };
                    options.is_approximate = *first == b"~";
                    options.threshold = Some(match is(word, "maxlen") {
                        true => Threshold::Length(at_least_zero(text, "MAXLEN")?),
                        false => Threshold::Id(Id::parse(text, 0)?),
                    });
                    rest
                }
                [word, limit, rest @ ..] if is(word, "limit") => {
                    options.limit = Some(at_least_zero(limit, "LIMIT")?);
                    rest
                }
                [word, rest @ ..] if is_add && is(word, "nomkstream") => {
                    options.must_exist = true;
                    rest
                }
                [_, ..] if !is_add => return Err(Fault::SYNTAX),
                _ => return Ok(options),
            };
        }
    }

    fn check(&self, is_add: bool) -> Result<()> {
        let problem = match (self.threshold, self.limit) {
            (None, Some(1..)) => "LIMIT cannot be used without specifying a trimming strategy",
            (None, _) if !is_add => "XTRIM must be called with a trimming strategy",
            (_, Some(_)) if !self.is_approximate => "LIMIT cannot be used without the special ~ option",
            _ => return Ok(()),
        };
        Err(Fault::reply(format!("ERR syntax error, {problem}")))
    }

    /// Returns the number of removed entries. XADD passes its fields, whose size spares it a read of the oldest entries.
    fn trim(&self, stream: &mut Stream<'_, '_>, added: Option<&[&[u8]]>) -> Result<u64> {
        let mut count = match self.threshold {
            None => 0,
            Some(Threshold::Length(length)) => stream.len().saturating_sub(length),
            Some(Threshold::Id(id)) => stream.rank(id)?,
        };
        if self.is_approximate {
            count = count.min(
                Some(self.limit.unwrap_or(DEFAULT_TRIM_LIMIT)).filter(|&limit| limit > 0).unwrap_or(u64::MAX),
            );
            if (1..stream.len()).contains(&count) {
                let mut node = added.map_or(NODE_ENTRIES, node_entries);
                if added.is_none() {
                    stream.each(count - 1..count, false, |_, stored| {
                        parse_fields(stored).map(|words| node = node_entries(&words))
                    })?;
                }
                let removed = stream.state().entries_added.saturating_sub(stream.len());
                count = count.saturating_sub((removed % node + count) % node);
            }
        }
        stream.trim(count).map(|()| count)
    }
}

/// About how many entries like this one fill a node, which stores the names of their fields only once.
fn node_entries(words: &[&[u8]]) -> u64 {
    const ENTRY_OVERHEAD: usize = 8;
    const VALUE_OVERHEAD: usize = 2;
    let values: usize = words.iter().skip(1).step_by(2).map(|value| value.len() + VALUE_OVERHEAD).sum();
    ((NODE_BYTES / (values + ENTRY_OVERHEAD)) as u64).clamp(1, NODE_ENTRIES)
}

/// The ID argument of XADD.
#[derive(Clone, Copy, PartialEq)]
enum NewId {
    Automatic,
    InMillisecond(u64),
    Exactly(Id),
}

impl NewId {
    fn parse(text: &[u8]) -> Result<NewId> {
        Ok(match text.strip_suffix(b"-*") {
            _ if text == b"*" => NewId::Automatic,
            Some(time) if !time.contains(&b'-') => NewId::InMillisecond(Id::parse(time, 0)?.milliseconds()),
            _ => NewId::Exactly(Id::parse(text, 0)?),
        })
    }

    /// IDs increase even if the clock does not, because the last one is stored.
    fn resolve(self, last: Id, now: u64) -> Result<Id> {
        let next = last.next().ok_or_else(|| {
            Fault::reply("ERR The stream has exhausted the last possible ID, unable to add more items")
        })?;
        let id = match self {
            NewId::Automatic => Some(Id::new(now, 0).max(next)),
            NewId::InMillisecond(time) => {
                Some(Id::new(time, 0).max(next)).filter(|id| id.milliseconds() == time)
            }
            NewId::Exactly(id) => Some(id).filter(|&id| id > last),
        };
        id.ok_or_else(|| {
            Fault::reply("ERR The ID specified in XADD is equal or smaller than the target stream top item")
        })
    }
}

pub(crate) fn xadd(value: &mut Value<'_>, args: &[&[u8]], out: &mut Output) -> Result<()> {
    let mut words = &args[2..];
    let options = Options::parse(&mut words, true)?;
    let id = words.split_off_first().map(|text| NewId::parse(text)).transpose()?;
    options.check(true)?;
    let id = id
        .filter(|_| !words.is_empty() && words.len().is_multiple_of(2))
        .ok_or_else(|| arity_error("xadd"))?;
    if id == NewId::Exactly(Id::ZERO) {
        return Err(Fault::reply("ERR The ID specified in XADD must be greater than 0-0"));
    }
    let mut stream = value.stream()?;
    if options.must_exist && !stream.exists() {
        out.null();
        return Ok(());
    }
    let id = id.resolve(stream.state().last_id, stream.now())?;
    stream.append(id, words)?;
    id.write(out);
    if options.trim(&mut stream, Some(words))? > 0 {
        value.notify(Event::Xtrim);
    }
    Ok(())
}

pub(crate) fn xtrim(value: &mut Value<'_>, args: &[&[u8]], out: &mut Output) -> Result<()> {
    let options = Options::parse(&mut &args[2..], false)?;
    options.check(false)?;
    out.count(options.trim(&mut value.stream()?, None)?);
    Ok(())
}

pub(crate) fn xlen(value: &mut Value<'_>, _: &[&[u8]], out: &mut Output) -> Result<()> {
    out.count(value.stream()?.len());
    Ok(())
}

pub(super) fn parse_ids(texts: &[&[u8]]) -> Result<Vec<Id>> {
    texts.iter().map(|text| Id::parse(text, 0)).collect()
}

pub(crate) fn xdel(value: &mut Value<'_>, args: &[&[u8]], out: &mut Output) -> Result<()> {
    let mut stream = value.stream()?;
    let ids = parse_ids(if stream.exists() { &args[2..] } else { &[] })?;
    out.count(count_changed(&ids, |&id| stream.remove(id))?);
    Ok(())
}

pub(crate) fn xsetid(value: &mut Value<'_>, args: &[&[u8]], out: &mut Output) -> Result<()> {
    let smaller =
        |other: &str| Err(Fault::reply(format!("ERR The ID specified in XSETID is smaller than {other}")));
    let (last_id, mut added, mut deleted) = (Id::parse(args[2], 0)?, None, Id::ZERO);
    for option in args[3..].chunks(2) {
        match option {
            [name, text] if is(name, "entriesadded") => {
                added = Some(
                    u64::try_from(number::integer(text)?)
                        .map_err(|_| Fault::reply("ERR entries_added must be positive"))?,
                );
            }
            [name, text] if is(name, "maxdeletedid") => deleted = Id::parse(text, 0)?,
            _ => return Err(Fault::SYNTAX),
        }
        if last_id < deleted {
            return smaller("the provided max_deleted_entry_id");
        }
    }
    let mut stream = value.stream()?;
    let state = stream.state();
    if !stream.exists() {
        return Err(Fault::reply("ERR no such key"));
    }
    if last_id < stream.id_at(stream.len().saturating_sub(1))? {
        return smaller("the target stream top item");
    }
    if added.is_some_and(|added| added < stream.len()) {
        return Err(Fault::reply(
            "ERR The entries_added specified in XSETID is smaller than the target stream length",
        ));
    }
    let max_deleted = if deleted == Id::ZERO { state.max_deleted } else { deleted };
    stream.set_state(State { last_id, max_deleted, entries_added: added.unwrap_or(state.entries_added) });
    out.ok();
    Ok(())
}

/// Parses the first ID of an interval. A parenthesis excludes it.
pub(super) fn interval_start(text: &[u8]) -> Result<Id> {
    match text {
        [b'(', id @ ..] => {
            Id::parse(id, 0)?.next().ok_or_else(|| Fault::reply("ERR invalid start ID for the interval"))
        }
        _ => Id::parse_bound(text, 0),
    }
}

pub(super) fn interval(first: &[u8], last: &[u8]) -> Result<RangeInclusive<Id>> {
    let first = interval_start(first)?;
    let last = match last {
        [b'(', id @ ..] => Id::parse(id, u64::MAX)?.0.checked_sub(1).map(Id),
        _ => Some(Id::parse_bound(last, u64::MAX)?),
    };
    Ok(first..=last.ok_or_else(|| Fault::reply("ERR invalid end ID for the interval"))?)
}

/// Writes an entry. One that has been deleted has no fields.
pub(super) fn write_entry(id: Id, stored: Option<&[u8]>, out: &mut Output) -> Result<()> {
    out.array(2);
    id.write(out);
    match stored {
        Some(stored) => out.bulks(&parse_fields(stored)?),
        None => out.null_array(),
    }
    Ok(())
}

pub(super) fn write_entries(
    stream: &Stream<'_, '_>,
    ranks: Range<u64>,
    reverse: bool,
    out: &mut Output,
) -> Result<()> {
    out.array(ranks.end - ranks.start);
    stream.each(ranks, reverse, |id, stored| write_entry(id, Some(stored), out))
}

pub(crate) fn xrange(value: &mut Value<'_>, args: &[&[u8]], out: &mut Output) -> Result<()> {
    range(value, interval(args[2], args[3])?, &args[4..], false, out)
}

pub(crate) fn xrevrange(value: &mut Value<'_>, args: &[&[u8]], out: &mut Output) -> Result<()> {
    range(value, interval(args[3], args[2])?, &args[4..], true, out)
}

fn range(
    value: &mut Value<'_>,
    ids: RangeInclusive<Id>,
    options: &[&[u8]],
    reverse: bool,
    out: &mut Output,
) -> Result<()> {
    let mut count = u64::MAX;
    for option in options.chunks(2) {
        match option {
            [name, text] if is(name, "count") => count = number::integer(text)?.max(0) as u64,
            _ => return Err(Fault::SYNTAX),
        }
    }
    let stream = value.stream()?;
    if count == 0 && stream.exists() {
        out.null_array();
        return Ok(());
    }
    write_entries(&stream, window(stream.ranks(ids)?, 0, count, reverse), reverse, out)
}

/// The COUNT of a read, where anything below 1 means all.
pub(super) fn read_count(text: &[u8]) -> Result<u64> {
    Ok(u64::try_from(number::integer(text)?).ok().filter(|&count| count > 0).unwrap_or(u64::MAX))
}

/// Begins the reply to a read of one stream. The entries follow.
pub(super) fn write_stream_name(key: &[u8], out: &mut Output) {
    if out.is_resp3() {
        out.map(1);
    } else {
        out.array(1);
        out.array(2);
    }
    out.bulk(key);
}

/// The ID after which XREAD reads.
pub(super) fn read_position(stream: &Stream<'_, '_>, text: &[u8]) -> Result<Id> {
    match text {
        b"$" => Ok(stream.state().last_id),
        b">" => Err(Fault::reply(
            "ERR The > ID can be specified only when calling XREADGROUP using the GROUP <group> <consumer> option.",
        )),
        _ => Id::parse(text, 0),
    }
}

/// `_xread key id count`
pub(crate) fn read(value: &mut Value<'_>, args: &[&[u8]], out: &mut Output) -> Result<()> {
    let stream = value.stream()?;
    let ranks = window(stream.ranks_after(read_position(&stream, args[2])?)?, 0, read_count(args[3])?, false);
    if ranks.is_empty() {
        out.null_array();
        return Ok(());
    }
    write_stream_name(args[1], out);
    write_entries(&stream, ranks, false, out)
}

/// `_xlast key` returns the ID for which `$` stands.
pub(crate) fn last_id(value: &mut Value<'_>, _: &[&[u8]], out: &mut Output) -> Result<()> {
    value.stream()?.state().last_id.write(out);
    Ok(())
}
