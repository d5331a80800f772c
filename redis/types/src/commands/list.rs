//! Lists.

use std::ops::Range;

use super::{element_range, from_start, is, pop_count, window};
use crate::{
    fault::{Fault, Result, arity_error},
    number,
    resp::Output,
    value::{List, Value},
};

#[derive(Clone, Copy, PartialEq)]
enum End {
    Left,
    Right,
}

pub(crate) fn lpush(value: &mut Value<'_>, args: &[&[u8]], out: &mut Output) -> Result<()> {
    push(value, args, out, End::Left)
}

pub(crate) fn rpush(value: &mut Value<'_>, args: &[&[u8]], out: &mut Output) -> Result<()> {
    push(value, args, out, End::Right)
}

pub(crate) fn lpushx(value: &mut Value<'_>, args: &[&[u8]], out: &mut Output) -> Result<()> {
    if value.key_type().is_some() { lpush(value, args, out) } else { llen(value, args, out) }
}

pub(crate) fn rpushx(value: &mut Value<'_>, args: &[&[u8]], out: &mut Output) -> Result<()> {
    if value.key_type().is_some() { rpush(value, args, out) } else { llen(value, args, out) }
}

fn push(value: &mut Value<'_>, args: &[&[u8]], out: &mut Output, end: End) -> Result<()> {
    let mut list = value.list()?;
    for element in &args[2..] {
        list.insert(if end == End::Left { 0 } else { list.len() }, element)?;
    }
    out.count(list.len());
    Ok(())
}

pub(crate) fn lpop(value: &mut Value<'_>, args: &[&[u8]], out: &mut Output) -> Result<()> {
    pop(value, args, out, End::Left)
}

pub(crate) fn rpop(value: &mut Value<'_>, args: &[&[u8]], out: &mut Output) -> Result<()> {
    pop(value, args, out, End::Right)
}

fn pop(value: &mut Value<'_>, args: &[&[u8]], out: &mut Output, end: End) -> Result<()> {
    if args.len() > 3 {
        return Err(arity_error(if end == End::Left { "lpop" } else { "rpop" }));
    }
    let count = pop_count(args)?;
    let mut list = value.list()?;
    let range = window(0..list.len(), 0, count.unwrap_or(1), end == End::Right);
    match (count, list.is_empty()) {
        (None, true) => out.null(),
        (Some(_), true) => out.null_array(),
        (Some(_), false) => out.array(range.end - range.start),
        (None, false) => {}
    }
    write_elements(&list, range.clone(), end, out)?;
    list.remove(range)
}

fn write_elements(list: &List<'_, '_>, range: Range<u64>, from: End, out: &mut Output) -> Result<()> {
    list.each(range, from == End::Right, |element| {
        out.bulk(element);
        Ok(true)
    })
}

pub(crate) fn llen(value: &mut Value<'_>, _: &[&[u8]], out: &mut Output) -> Result<()> {
    out.count(value.list()?.len());
    Ok(())
}

/// Returns `None` if the index is out of bounds.
fn parse_index(text: &[u8], len: u64) -> Result<Option<u64>> {
    Ok(u64::try_from(from_start(number::integer(text)?, len)).ok().filter(|&index| index < len))
}

pub(crate) fn lindex(value: &mut Value<'_>, args: &[&[u8]], out: &mut Output) -> Result<()> {
    let list = value.list()?;
    let index = if list.is_empty() { None } else { parse_index(args[2], list.len())? };
    out.optional(index.map(|index| list.get(index)).transpose()?.as_deref());
    Ok(())
}

pub(crate) fn lset(value: &mut Value<'_>, args: &[&[u8]], out: &mut Output) -> Result<()> {
    let mut list = value.list()?;
    if list.is_empty() {
        return Err(Fault::reply("ERR no such key"));
    }
    let index = parse_index(args[2], list.len())?.ok_or_else(|| Fault::reply("ERR index out of range"))?;
    out.ok();
    list.set(index, args[3])
}

pub(crate) fn lrange(value: &mut Value<'_>, args: &[&[u8]], out: &mut Output) -> Result<()> {
    let (first, last) = (number::integer(args[2])?, number::integer(args[3])?);
    let list = value.list()?;
    let range = element_range(first, last, list.len());
    out.array(range.end - range.start);
    write_elements(&list, range, End::Left, out)
}

pub(crate) fn ltrim(value: &mut Value<'_>, args: &[&[u8]], out: &mut Output) -> Result<()> {
    let (first, last) = (number::integer(args[2])?, number::integer(args[3])?);
    let mut list = value.list()?;
    let kept = Some(element_range(first, last, list.len())).filter(|kept| !kept.is_empty()).unwrap_or(0..0);
    out.ok();
    list.remove(kept.end..list.len())?;
    list.remove(0..kept.start)
}

/// A search for the occurrences of an element.
#[derive(Default)]
struct Search {
    reverse: bool,
    /// Occurrences to pass over.
    skip: u64,
    /// Occurrences to find, or 0 for all.
    count: u64,
    /// Elements to examine, or 0 for all.
    max_len: u64,
}

impl Search {
    /// The indexes in the order in which they were found.
    fn run(mut self, list: &List<'_, '_>, wanted: &[u8]) -> Result<Vec<u64>> {
        let examined = if self.max_len == 0 { u64::MAX } else { self.max_len };
        let mut indexes = window(0..list.len(), 0, examined, self.reverse);
        let mut found = Vec::new();
        list.each(indexes.clone(), self.reverse, |element| {
            let index = if self.reverse { indexes.next_back() } else { indexes.next() };
            if element == wanted {
                found.extend(index.filter(|_| self.skip == 0));
                self.skip = self.skip.saturating_sub(1);
            }
            Ok(self.count == 0 || (found.len() as u64) < self.count)
        })?;
        Ok(found)
    }
}

pub(crate) fn linsert(value: &mut Value<'_>, args: &[&[u8]], out: &mut Output) -> Result<()> {
    let after = is(args[2], "after");
    if !after && !is(args[2], "before") {
        return Err(Fault::SYNTAX);
    }
    let mut list = value.list()?;
    let search = Search { count: 1, ..Search::default() };
    if let Some(pivot) = search.run(&list, args[3])?.first() {
        list.insert(pivot + u64::from(after), args[4])?;
        out.count(list.len());
    } else {
        out.integer(if list.is_empty() { 0 } else { -1 });
    }
    Ok(())
}

pub(crate) fn lrem(value: &mut Value<'_>, args: &[&[u8]], out: &mut Output) -> Result<()> {
    let count = number::integer(args[2])?;
    let mut list = value.list()?;
    let search = Search { reverse: count < 0, count: count.unsigned_abs(), ..Search::default() };
    let mut found = search.run(&list, args[3])?;
    found.sort_unstable();
    out.count(found.len() as u64);
    found
        .chunk_by(|a, b| a + 1 == *b)
        .rev()
        .try_for_each(|run| list.remove(run[0]..run[0] + run.len() as u64))
}

pub(crate) fn lpos(value: &mut Value<'_>, args: &[&[u8]], out: &mut Output) -> Result<()> {
    const ZERO_RANK: &str = "ERR RANK can't be zero: use 1 to start from the first match, 2 from the second ... \
                             or use negative to start from the end of the list";
    let (mut search, mut count) = (Search::default(), None);
    for option in args[3..].chunks(2) {
        match option {
            [name, text] if is(name, "rank") => {
                let rank = number::integer(text)?;
                search.skip = rank.unsigned_abs().checked_sub(1).ok_or_else(|| Fault::reply(ZERO_RANK))?;
                search.reverse = rank < 0;
            }
            [name, text] if is(name, "count") => {
                count = Some(number::unsigned(text, "ERR COUNT can't be negative")?)
            }
            [name, text] if is(name, "maxlen") => {
                search.max_len = number::unsigned(text, "ERR MAXLEN can't be negative")?
            }
            _ => return Err(Fault::SYNTAX),
        }
    }
    search.count = count.unwrap_or(1);
    let found = search.run(&value.list()?, args[2])?;
    if count.is_some() {
        out.array(found.len() as u64);
    } else if found.is_empty() {
        out.null();
    }
    found.into_iter().for_each(|index| out.count(index));
    Ok(())
}
