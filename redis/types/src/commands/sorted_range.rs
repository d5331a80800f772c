//! Ranges of a sorted set. Every range is first converted to ranks, so counts and offsets take logarithmic time.

use std::ops::Range;

use super::{Listing, element_range, is, sorted_set::write_ranks, window};
use crate::{
    fault::{Fault, Result},
    number,
    resp::Output,
    value::{SortedSet, Value},
};

#[derive(Clone, Copy, PartialEq)]
enum By {
    Rank,
    Score,
    Member,
}

/// A position between two entries.
enum Cut {
    Start,
    BeforeScore(f64),
    BeforeMember(Vec<u8>),
    End,
}

impl Cut {
    /// An inclusive maximum or an exclusive minimum becomes the position before the next possible score or member.
    fn parse(by: By, text: &[u8], is_max: bool) -> Result<Cut> {
        let is_after = is_max != text.starts_with(b"(");
        if by == By::Score {
            return match number::lenient_float(text.strip_prefix(b"(").unwrap_or(text)) {
                Some(f64::INFINITY) if is_after => Ok(Cut::End),
                Some(score) => Ok(Cut::BeforeScore(if is_after { score.next_up() } else { score })),
                None => Err(Fault::reply("ERR min or max is not a float")),
            };
        }
        match text {
            b"-" => Ok(Cut::Start),
            b"+" => Ok(Cut::End),
            [b'(' | b'[', member @ ..] => {
                Ok(Cut::BeforeMember([member, if is_after { &[0] } else { &[] }].concat()))
            }
            _ => Err(Fault::reply("ERR min or max not valid string range item")),
        }
    }

    fn rank(&self, set: &SortedSet<'_, '_>) -> Result<u64> {
        match self {
            Cut::Start => Ok(0),
            Cut::BeforeScore(score) => set.rank(*score, b""),
            Cut::BeforeMember(member) if !set.is_empty() => member_rank(set, member),
            Cut::BeforeMember(_) | Cut::End => Ok(set.len()),
        }
    }
}

/// The number of members below `bound` in a set that is not empty. Redis defines this only if all scores are equal,
/// but it also works there if the scores rise with the members.
fn member_rank(set: &SortedSet<'_, '_>, bound: &[u8]) -> Result<u64> {
    let probe = |rank| {
        let mut found = None;
        set.each(rank..rank + 1, false, |member, score| {
            found = Some((score, member < bound));
            Ok(false)
        })?;
        found.ok_or(Fault::Corrupt)
    };
    let (mut low, mut high) = (0, set.len());
    let ((lowest_score, _), (highest_score, _)) = (probe(low)?, probe(high - 1)?);
    if lowest_score == highest_score {
        return set.rank(lowest_score, bound);
    }
    while low < high {
        let middle = low.midpoint(high);
        let (_, is_below) = probe(middle)?;
        (low, high) = if is_below { (middle + 1, high) } else { (low, middle) };
    }
    Ok(low)
}

/// The ascending ranks of the range from `args[2]` to `args[3]`.
fn ranks(value: &mut Value<'_>, args: &[&[u8]], by: By, reverse: bool) -> Result<Range<u64>> {
    if by == By::Rank {
        let (first, last) = (number::integer(args[2])?, number::integer(args[3])?);
        let len = value.sorted_set()?.len();
        let range = element_range(first, last, len);
        return Ok(if reverse { len - range.end..len - range.start } else { range });
    }
    let (min, max) = if reverse { (args[3], args[2]) } else { (args[2], args[3]) };
    let (min, max) = (Cut::parse(by, min, false)?, Cut::parse(by, max, true)?);
    let set = value.sorted_set()?;
    let end = max.rank(&set)?;
    Ok(min.rank(&set)?.min(end)..end)
}

/// The options of `ZRANGE` and its older forms.
struct Query {
    by: By,
    reverse: bool,
    with_scores: bool,
    offset: u64,
    count: u64,
}

impl Query {
    /// The name of an older command fixes `by` and `reverse`.
    fn parse(mut words: &[&[u8]], mut by: Option<By>, mut reverse: Option<bool>) -> Result<Query> {
        let (mut with_scores, mut offset, mut count) = (false, 0i64, -1i64);
        while let Some(word) = words.split_off_first() {
            match words {
                [first, second, rest @ ..] if is(word, "limit") => {
                    (offset, count, words) = (number::integer(first)?, number::integer(second)?, rest);
                }
                _ if is(word, "withscores") => with_scores = true,
                _ if is(word, "rev") && reverse.is_none() => reverse = Some(true),
                _ if is(word, "byscore") && by.is_none() => by = Some(By::Score),
                _ if is(word, "bylex") && by.is_none() => by = Some(By::Member),
                _ => return Err(Fault::SYNTAX),
            }
        }
        match by.unwrap_or(By::Rank) {
            By::Rank if count != -1 => Err(Fault::reply(
                "ERR syntax error, LIMIT is only supported in combination with either BYSCORE or BYLEX",
            )),
            By::Member if with_scores => {
                Err(Fault::reply("ERR syntax error, WITHSCORES not supported in combination with BYLEX"))
            }
            by => Ok(Query {
                by,
                reverse: reverse.unwrap_or(false),
                with_scores,
                // A negative offset skips everything, and a negative count takes everything.
                offset: if by == By::Rank { 0 } else { offset.cast_unsigned() },
                count: count.cast_unsigned(),
            }),
        }
    }
}

pub(crate) fn zrange(value: &mut Value<'_>, args: &[&[u8]], out: &mut Output) -> Result<()> {
    read(value, args, out, None, None)
}

pub(crate) fn zrevrange(value: &mut Value<'_>, args: &[&[u8]], out: &mut Output) -> Result<()> {
    read(value, args, out, Some(By::Rank), Some(true))
}

pub(crate) fn zrangebyscore(value: &mut Value<'_>, args: &[&[u8]], out: &mut Output) -> Result<()> {
    read(value, args, out, Some(By::Score), Some(false))
}

pub(crate) fn zrevrangebyscore(value: &mut Value<'_>, args: &[&[u8]], out: &mut Output) -> Result<()> {
    read(value, args, out, Some(By::Score), Some(true))
}

pub(crate) fn zrangebylex(value: &mut Value<'_>, args: &[&[u8]], out: &mut Output) -> Result<()> {
    read(value, args, out, Some(By::Member), Some(false))
}

pub(crate) fn zrevrangebylex(value: &mut Value<'_>, args: &[&[u8]], out: &mut Output) -> Result<()> {
    read(value, args, out, Some(By::Member), Some(true))
}

fn read(
    value: &mut Value<'_>,
    args: &[&[u8]],
    out: &mut Output,
    by: Option<By>,
    reverse: Option<bool>,
) -> Result<()> {
    let Query { by, reverse, with_scores, offset, count } = Query::parse(&args[4..], by, reverse)?;
    let ranks = window(ranks(value, args, by, reverse)?, offset, count, reverse);
    let listing = Listing::new(with_scores, out);
    listing.header(ranks.end - ranks.start, out);
    write_ranks(&value.sorted_set()?, ranks, reverse, listing, out)
}

pub(crate) fn zcount(value: &mut Value<'_>, args: &[&[u8]], out: &mut Output) -> Result<()> {
    count(value, args, out, By::Score).map(drop)
}

pub(crate) fn zlexcount(value: &mut Value<'_>, args: &[&[u8]], out: &mut Output) -> Result<()> {
    count(value, args, out, By::Member).map(drop)
}

/// Replies with the size of a range, and returns its ranks.
fn count(value: &mut Value<'_>, args: &[&[u8]], out: &mut Output, by: By) -> Result<Range<u64>> {
    ranks(value, args, by, false).inspect(|ranks| out.count(ranks.end - ranks.start))
}

pub(crate) fn zremrangebyrank(value: &mut Value<'_>, args: &[&[u8]], out: &mut Output) -> Result<()> {
    remove(value, args, out, By::Rank)
}

pub(crate) fn zremrangebyscore(value: &mut Value<'_>, args: &[&[u8]], out: &mut Output) -> Result<()> {
    remove(value, args, out, By::Score)
}

pub(crate) fn zremrangebylex(value: &mut Value<'_>, args: &[&[u8]], out: &mut Output) -> Result<()> {
    remove(value, args, out, By::Member)
}

fn remove(value: &mut Value<'_>, args: &[&[u8]], out: &mut Output, by: By) -> Result<()> {
    let ranks = count(value, args, out, by)?;
    value.sorted_set()?.remove_ranks(ranks)
}
