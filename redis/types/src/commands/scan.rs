//! Incremental iteration over a collection.

use super::{is, set};
use crate::{
    fault::{Fault, Result},
    glob, number,
    resp::Output,
    value::{KeyType, Value},
};

const DEFAULT_COUNT: u64 = 10;
/// Matching may take this many steps, plus [`STEPS_PER_BYTE`] for the members, so that no pattern stalls a worker.
const BASE_STEPS: usize = 8 << 20;
const STEPS_PER_BYTE: usize = 8;

/// One step of a scan.
struct Scan<'a> {
    cursor: u64,
    count: u64,
    pattern: &'a [u8],
    omits_values: bool,
    /// The matching steps that are left, or `None` once they have run out.
    budget: Option<usize>,
    items: Output,
    item_count: u64,
}

impl<'a> Scan<'a> {
    /// Redis ignores the options if the key is missing, and reports a wrong type before their errors.
    fn new(value: &Value<'_>, args: &[&'a [u8]], kind: KeyType) -> Result<Scan<'a>> {
        let cursor = number::cursor(args[2])?;
        let (mut count, mut pattern) = (DEFAULT_COUNT, &b"*"[..]);
        let (mut options, mut omits_values) =
            (if value.key_type() == Some(kind) { &args[3..] } else { &[] }, false);
        while let Some(first) = options.first() {
            let is_flag = kind == KeyType::Hash && is(first, "novalues");
            let option = options.split_off(..if is_flag { 1 } else { 2 }).ok_or(Fault::SYNTAX)?;
            match option {
                [_] => omits_values = true,
                [name, text] if is(name, "match") => pattern = text,
                [name, text] if is(name, "count") => match number::integer(text)? {
                    positive @ 1.. => count = positive as u64,
                    _ => return Err(Fault::SYNTAX),
                },
                _ => return Err(Fault::SYNTAX),
            }
        }
        Ok(Scan {
            cursor,
            count,
            pattern,
            omits_values,
            budget: Some(BASE_STEPS),
            items: Output::default(),
            item_count: 0,
        })
    }

    /// Adds a member, and its value or score if it has one, provided that the member matches.
    fn offer(&mut self, entry: &[&[u8]]) {
        let Some(budget) = &mut self.budget else { return };
        *budget += entry[0].len() * STEPS_PER_BYTE;
        match glob::matches_within(self.pattern, entry[0], budget) {
            Some(true) => {
                let entry = if self.omits_values { &entry[..1] } else { entry };
                entry.iter().for_each(|item| self.items.bulk(item));
                self.item_count += entry.len() as u64;
            }
            Some(false) => {}
            None => self.budget = None,
        }
    }

    fn reply(self, next_cursor: u64, out: &mut Output) -> Result<()> {
        if self.budget.is_none() {
            return Err(Fault::reply("ERR MATCH takes too many steps; shorten the pattern or lower COUNT"));
        }
        out.array(2);
        out.bulk(itoa::Buffer::new().format(next_cursor).as_bytes());
        out.array(self.item_count);
        out.bytes.extend_from_slice(&self.items.bytes);
        Ok(())
    }
}

pub(crate) fn hscan(value: &mut Value<'_>, args: &[&[u8]], out: &mut Output) -> Result<()> {
    let mut scan = Scan::new(value, args, KeyType::Hash)?;
    let next = value.hash()?.scan(scan.cursor, scan.count, |field, content| scan.offer(&[field, content]))?;
    scan.reply(next, out)
}

pub(crate) fn sscan(value: &mut Value<'_>, args: &[&[u8]], out: &mut Output) -> Result<()> {
    let mut scan = Scan::new(value, args, KeyType::Set)?;
    let set = value.set()?;
    if set::visit_integers(&set, |member| scan.offer(&[member]))? {
        return scan.reply(0, out);
    }
    let next = set.scan(scan.cursor, scan.count, |member, _| scan.offer(&[member]))?;
    scan.reply(next, out)
}

pub(crate) fn zscan(value: &mut Value<'_>, args: &[&[u8]], out: &mut Output) -> Result<()> {
    let mut scan = Scan::new(value, args, KeyType::SortedSet)?;
    let next = value.sorted_set()?.scan(scan.cursor, scan.count, |member, score| {
        scan.offer(&[member, number::format_double(score).as_bytes()]);
    })?;
    scan.reply(next, out)
}
