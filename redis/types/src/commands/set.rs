//! Sets.

use super::count_changed;
use crate::{
    fault::Result,
    number,
    resp::Output,
    value::{Dictionary, Value},
};

/// Redis lists a set of up to this many integers in numeric order, and applications rely on that by accident.
const ORDERED_INTEGERS_MAX: u64 = 512;

pub(crate) fn sadd(value: &mut Value<'_>, args: &[&[u8]], out: &mut Output) -> Result<()> {
    let mut set = value.set()?;
    out.count(count_changed(&args[2..], |member| set.insert(member, b""))?);
    Ok(())
}

pub(crate) fn srem(value: &mut Value<'_>, args: &[&[u8]], out: &mut Output) -> Result<()> {
    let mut set = value.set()?;
    out.count(count_changed(&args[2..], |member| set.remove(member))?);
    Ok(())
}

pub(crate) fn scard(value: &mut Value<'_>, _: &[&[u8]], out: &mut Output) -> Result<()> {
    out.count(value.set()?.len());
    Ok(())
}

pub(crate) fn sismember(value: &mut Value<'_>, args: &[&[u8]], out: &mut Output) -> Result<()> {
    let set = value.set()?;
    for member in &args[2..] {
        out.count(set.get(member)?.is_some().into());
    }
    Ok(())
}

pub(crate) fn smismember(value: &mut Value<'_>, args: &[&[u8]], out: &mut Output) -> Result<()> {
    out.array(args.len() as u64 - 2);
    sismember(value, args, out)
}

pub(crate) fn smembers(value: &mut Value<'_>, _: &[&[u8]], out: &mut Output) -> Result<()> {
    let set = value.set()?;
    out.set(set.len());
    write_members(&set, out)
}

pub(super) fn write_members(set: &Dictionary<'_, '_>, out: &mut Output) -> Result<()> {
    if visit_integers(set, |member| out.bulk(member))? {
        return Ok(());
    }
    set.each(0..set.len(), |member, _| {
        out.bulk(member);
        Ok(true)
    })
}

/// Visits a small set of integers in numeric order. For any other set, visits nothing and returns false.
pub(super) fn visit_integers(set: &Dictionary<'_, '_>, mut visit: impl FnMut(&[u8])) -> Result<bool> {
    let mut integers = Vec::new();
    if set.len() <= ORDERED_INTEGERS_MAX {
        set.each(0..set.len(), |member, _| {
            Ok(number::integer(member).map(|integer| integers.push(integer)).is_ok())
        })?;
    }
    if integers.len() as u64 != set.len() {
        return Ok(false);
    }
    integers.sort_unstable();
    integers.into_iter().for_each(|integer| visit(itoa::Buffer::new().format(integer).as_bytes()));
    Ok(true)
}
