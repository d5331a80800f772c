//! The handlers of single-key commands.
//!
//! A handler checks its arguments and the key's type in the same order as Redis, so that a request with several
//! mistakes gets the same error. It may index `args` as far as the command's arity guarantees.

pub(crate) mod bitfield;
pub(crate) mod bitmap;
pub(crate) mod geo;
pub(crate) mod hash;
pub(crate) mod hash_expiry;
pub(crate) mod key;
pub(crate) mod list;
pub(crate) mod sample;
pub(crate) mod scan;
pub(crate) mod set;
pub(crate) mod sorted_range;
pub(crate) mod sorted_set;
pub(crate) mod stream;
pub(crate) mod stream_group;
pub(crate) mod stream_info;
pub(crate) mod string;

use std::ops::Range;

use crate::{
    fault::{Fault, Result},
    number,
    resp::Output,
};

/// Whether an argument is this keyword, in any case.
pub(crate) fn is(word: &[u8], keyword: &str) -> bool {
    word.eq_ignore_ascii_case(keyword.as_bytes())
}

/// Resolves an index that counts from the end if it is negative. The result can be out of bounds.
fn from_start(index: i64, len: u64) -> i64 {
    if index < 0 { index.saturating_add_unsigned(len) } else { index }
}

/// The elements of a collection between two inclusive indexes.
fn element_range(first: i64, last: i64, len: u64) -> Range<u64> {
    let clamp = |index: i64| (index.max(0) as u64).min(len);
    let end = clamp(from_start(last, len).saturating_add(1));
    clamp(from_start(first, len)).min(end)..end
}

/// Like [`element_range`] for bytes or bits, where a last index before the start selects the first unit.
fn string_range(first: i64, last: i64, len: u64) -> Range<u64> {
    element_range(first, from_start(last, len).max(0), len)
}

/// The part of a range that remains after skipping `offset` and taking `count`, from its start or its end.
fn window(range: Range<u64>, offset: u64, count: u64, reverse: bool) -> Range<u64> {
    let offset = offset.min(range.end - range.start);
    let count = count.min(range.end - range.start - offset);
    let start = if reverse { range.end - offset - count } else { range.start + offset };
    start..start + count
}

/// The optional count after the key of a pop.
fn pop_count(args: &[&[u8]]) -> Result<Option<u64>> {
    match args {
        [_, _] => Ok(None),
        [_, _, count] => number::unsigned(count, "ERR value is out of range, must be positive").map(Some),
        _ => Err(Fault::SYNTAX),
    }
}

/// Applies a change to each item and counts those for which it returns true.
fn count_changed<T>(items: &[T], mut change: impl FnMut(&T) -> Result<bool>) -> Result<u64> {
    items.iter().try_fold(0, |count, item| Ok(count + u64::from(change(item)?)))
}

fn integer_sum(a: i64, b: i64) -> Result<i64> {
    a.checked_add(b).ok_or_else(|| Fault::reply("ERR increment or decrement would overflow"))
}

fn long_double(text: &[u8]) -> Result<number::LongDouble> {
    number::LongDouble::parse(text).ok_or_else(|| Fault::reply(number::NOT_A_FLOAT))
}

fn float_sum(a: number::LongDouble, b: number::LongDouble) -> Result<String> {
    a.sum(b).ok_or_else(|| Fault::reply("ERR increment would produce NaN or Infinity"))
}

/// How a reply lists members, which may each have a score or value.
#[derive(Clone, Copy, PartialEq)]
enum Listing {
    Members,
    FlatPairs,
    NestedPairs,
}

impl Listing {
    fn new(has_pairs: bool, out: &Output) -> Listing {
        match (has_pairs, out.is_resp3()) {
            (false, _) => Listing::Members,
            (true, false) => Listing::FlatPairs,
            (true, true) => Listing::NestedPairs,
        }
    }

    fn header(self, count: u64, out: &mut Output) {
        out.array(if self == Listing::FlatPairs { count.saturating_mul(2) } else { count });
    }

    fn entry(self, member: &[u8], out: &mut Output, second: impl FnOnce(&mut Output)) {
        if self == Listing::NestedPairs {
            out.array(2);
        }
        out.bulk(member);
        if self != Listing::Members {
            second(out);
        }
    }
}
