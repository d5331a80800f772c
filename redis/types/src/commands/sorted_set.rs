//! Commands on individual members of a sorted set.

use std::ops::Range;

use smallvec::SmallVec;

use super::{Listing, count_changed, is, pop_count, window};
use crate::{
    event::Event,
    fault::{Fault, Result},
    number,
    resp::Output,
    value::{SortedSet, Value},
};

/// The options of `ZADD`.
#[derive(Default)]
struct Options {
    nx: bool,
    xx: bool,
    gt: bool,
    lt: bool,
    ch: bool,
    incr: bool,
}

impl Options {
    /// Returns false if the word is not an option.
    fn accept(&mut self, word: &[u8]) -> bool {
        match word {
            _ if is(word, "nx") => self.nx = true,
            _ if is(word, "xx") => self.xx = true,
            _ if is(word, "gt") => self.gt = true,
            _ if is(word, "lt") => self.lt = true,
            _ if is(word, "ch") => self.ch = true,
            _ if is(word, "incr") => self.incr = true,
            _ => return false,
        }
        true
    }

    fn check(&self, pairs: usize) -> Result<()> {
        if self.nx && self.xx {
            return Err(Fault::reply("ERR XX and NX options at the same time are not compatible"));
        }
        if u8::from(self.nx) + u8::from(self.gt) + u8::from(self.lt) > 1 {
            return Err(Fault::reply("ERR GT, LT, and/or NX options at the same time are not compatible"));
        }
        if self.incr && pairs > 1 {
            return Err(Fault::reply("ERR INCR option supports a single increment-element pair"));
        }
        Ok(())
    }

    /// The score to store, or `None` if a condition excludes the member.
    fn new_score(&self, set: &SortedSet<'_, '_>, member: &[u8], given: f64) -> Result<Option<f64>> {
        if !(self.nx || self.xx || self.gt || self.lt || self.incr) {
            return Ok(Some(given));
        }
        let Some(old) = set.score(member)? else { return Ok((!self.xx).then_some(given)) };
        let new = if self.incr { old + given } else { given };
        if self.nx || (self.gt && new <= old) || (self.lt && new >= old) {
            return Ok(None);
        }
        if new.is_nan() {
            return Err(Fault::reply("ERR resulting score is not a number (NaN)"));
        }
        Ok(Some(new))
    }
}

pub(crate) fn zadd(value: &mut Value<'_>, args: &[&[u8]], out: &mut Output) -> Result<()> {
    add(value, args, out, Options::default())
}

pub(crate) fn zincrby(value: &mut Value<'_>, args: &[&[u8]], out: &mut Output) -> Result<()> {
    add(value, args, out, Options { incr: true, ..Options::default() })
}

fn add(value: &mut Value<'_>, args: &[&[u8]], out: &mut Output, mut options: Options) -> Result<()> {
    let first_score = 2 + args[2..].iter().take_while(|word| options.accept(word)).count();
    let (pairs @ [_, ..], []) = args[first_score..].as_chunks() else { return Err(Fault::SYNTAX) };
    options.check(pairs.len())?;
    let mut entries = SmallVec::<[(f64, &[u8]); 4]>::with_capacity(pairs.len());
    for [score, member] in pairs {
        entries.push((number::float(score)?, member));
    }
    let (changes, mut set, mut stored) = (value.changes(), value.sorted_set()?, None);
    let changed = count_changed(&entries, |&(given, member)| {
        stored = options.new_score(&set, member, given)?;
        let Some(score) = stored else { return Ok(false) };
        Ok(set.insert(member, score)?.is_none_or(|old| options.ch && old != score))
    })?;
    if options.incr {
        write_score(stored, out);
        if value.changes() != changes {
            value.notify(Event::Zincr);
        }
    } else {
        out.count(changed);
    }
    Ok(())
}

pub(crate) fn zrem(value: &mut Value<'_>, args: &[&[u8]], out: &mut Output) -> Result<()> {
    let mut set = value.sorted_set()?;
    out.count(count_changed(&args[2..], |member| set.remove(member))?);
    Ok(())
}

pub(crate) fn zcard(value: &mut Value<'_>, _: &[&[u8]], out: &mut Output) -> Result<()> {
    out.count(value.sorted_set()?.len());
    Ok(())
}

pub(crate) fn zscore(value: &mut Value<'_>, args: &[&[u8]], out: &mut Output) -> Result<()> {
    let set = value.sorted_set()?;
    for member in &args[2..] {
        write_score(set.score(member)?, out);
    }
    Ok(())
}

pub(crate) fn zmscore(value: &mut Value<'_>, args: &[&[u8]], out: &mut Output) -> Result<()> {
    out.array(args.len() as u64 - 2);
    zscore(value, args, out)
}

fn write_score(score: Option<f64>, out: &mut Output) {
    match score {
        Some(score) => out.double(score),
        None => out.null(),
    }
}

pub(crate) fn zrank(value: &mut Value<'_>, args: &[&[u8]], out: &mut Output) -> Result<()> {
    rank(value, args[2], out, false)
}

pub(crate) fn zrevrank(value: &mut Value<'_>, args: &[&[u8]], out: &mut Output) -> Result<()> {
    rank(value, args[2], out, true)
}

fn rank(value: &mut Value<'_>, member: &[u8], out: &mut Output, reverse: bool) -> Result<()> {
    let set = value.sorted_set()?;
    match set.score(member)?.map(|score| set.rank(score, member)).transpose()? {
        Some(rank) if reverse => out.count(set.len().saturating_sub(rank).saturating_sub(1)),
        Some(rank) => out.count(rank),
        None => out.null(),
    }
    Ok(())
}

pub(crate) fn zpopmin(value: &mut Value<'_>, args: &[&[u8]], out: &mut Output) -> Result<()> {
    pop(value, args, out, false)
}

pub(crate) fn zpopmax(value: &mut Value<'_>, args: &[&[u8]], out: &mut Output) -> Result<()> {
    pop(value, args, out, true)
}

fn pop(value: &mut Value<'_>, args: &[&[u8]], out: &mut Output, reverse: bool) -> Result<()> {
    let count = pop_count(args)?;
    let mut set = value.sorted_set()?;
    let ranks = window(0..set.len(), 0, count.unwrap_or(1), reverse);
    let listing = if count.is_some() { Listing::new(true, out) } else { Listing::FlatPairs };
    listing.header(ranks.end - ranks.start, out);
    write_ranks(&set, ranks.clone(), reverse, listing, out)?;
    set.remove_ranks(ranks)
}

pub(super) fn write_ranks(
    set: &SortedSet<'_, '_>,
    ranks: Range<u64>,
    reverse: bool,
    listing: Listing,
    out: &mut Output,
) -> Result<()> {
    set.each(ranks, reverse, |member, score| {
        listing.entry(member, out, |out| out.double(score));
        Ok(true)
    })
}
