//! Uniformly random members of sets, hashes and sorted sets.

use std::{collections::BTreeMap, ops::Range};

use super::{Listing, is, pop_count, set, sorted_set};
use crate::{
    fault::{Fault, Result},
    number,
    resp::Output,
    value::{KeyType, Value},
};

/// The size of an empty string in a reply.
const MIN_MEMBER_BYTES: u64 = 6;

pub(crate) fn spop(value: &mut Value<'_>, args: &[&[u8]], out: &mut Output) -> Result<()> {
    let count = pop_count(args)?;
    let len = value.set()?.len();
    match count {
        Some(count) if count >= len => {
            set::smembers(value, args, out)?;
            value.delete();
            return Ok(());
        }
        Some(count) => out.set(count),
        None if len == 0 => out.null(),
        None => {}
    }
    let mut popped = Vec::new();
    for done in 0..count.unwrap_or(1).min(len) {
        let rank = value.random(len - done);
        let mut set = value.set()?;
        set.each(rank..rank + 1, |member, _| {
            member.clone_into(&mut popped);
            Ok(false)
        })?;
        if !set.remove(&popped)? {
            return Err(Fault::Corrupt);
        }
        out.bulk(&popped);
    }
    Ok(())
}

pub(crate) fn srandmember(value: &mut Value<'_>, args: &[&[u8]], out: &mut Output) -> Result<()> {
    if args.len() > 3 {
        return Err(Fault::SYNTAX);
    }
    sample(value, args, out, KeyType::Set)
}

pub(crate) fn hrandfield(value: &mut Value<'_>, args: &[&[u8]], out: &mut Output) -> Result<()> {
    sample(value, args, out, KeyType::Hash)
}

pub(crate) fn zrandmember(value: &mut Value<'_>, args: &[&[u8]], out: &mut Output) -> Result<()> {
    sample(value, args, out, KeyType::SortedSet)
}

fn parse_count(words: &[&[u8]], kind: KeyType) -> Result<Option<i64>> {
    let [count, options @ ..] = words else { return Ok(None) };
    let (count, max) = (number::integer(count)?, i64::MAX);
    if count < -max {
        return Err(Fault::reply(format!("ERR value is out of range, value must between -{max} and {max}")));
    }
    match options {
        [] => Ok(Some(count)),
        [option] if is(option, if kind == KeyType::Hash { "withvalues" } else { "withscores" }) => {
            if count.abs() > max / 2 {
                Err(Fault::reply("ERR value is out of range"))
            } else {
                Ok(Some(count))
            }
        }
        _ => Err(Fault::SYNTAX),
    }
}

/// A negative count allows a member to be chosen more than once.
fn sample(value: &mut Value<'_>, args: &[&[u8]], out: &mut Output, kind: KeyType) -> Result<()> {
    let requested = parse_count(&args[2..], kind)?;
    let len = match kind {
        KeyType::Set => value.set()?.len(),
        KeyType::Hash => value.hash()?.len(),
        _ => value.sorted_set()?.len(),
    };
    let repeats = len > 0 && requested.is_none_or(i64::is_negative);
    let count = requested.map_or(1, i64::unsigned_abs).min(if repeats { u64::MAX } else { len });
    value.check_output(count.saturating_mul(MIN_MEMBER_BYTES) as usize)?;
    let (listing, start) = (Listing::new(args.len() > 3, out), out.bytes.len());
    if requested.is_some() {
        listing.header(count, out);
    } else if len == 0 {
        out.null();
    }
    if count == len && !repeats {
        return write_ranks(value, kind, 0..len, listing, out);
    }
    // A Fisher-Yates shuffle that stores only the displaced ranks.
    let mut displaced = BTreeMap::new();
    for done in 0..count {
        let rank = if repeats {
            value.random(len)
        } else {
            let chosen = done + value.random(len - done);
            let first = displaced.get(&done).copied().unwrap_or(done);
            displaced.insert(chosen, first).unwrap_or(chosen)
        };
        write_ranks(value, kind, rank..rank + 1, listing, out)?;
        value.check_output(out.bytes.len() - start)?;
    }
    Ok(())
}

fn write_ranks(
    value: &mut Value<'_>,
    kind: KeyType,
    ranks: Range<u64>,
    listing: Listing,
    out: &mut Output,
) -> Result<()> {
    let dictionary = match kind {
        KeyType::Set => value.set()?,
        KeyType::Hash => value.hash()?,
        _ => return sorted_set::write_ranks(&value.sorted_set()?, ranks, false, listing, out),
    };
    if kind == KeyType::Set && ranks == (0..dictionary.len()) {
        return set::write_members(&dictionary, out);
    }
    dictionary.each(ranks, |field, content| {
        listing.entry(field, out, |out| out.bulk(content));
        Ok(true)
    })
}
