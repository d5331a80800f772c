//! Hashes.

use super::{count_changed, float_sum, integer_sum, long_double};
use crate::{
    fault::{Fault, Result, arity_error},
    number,
    resp::Output,
    value::Value,
};

pub(crate) fn hset(value: &mut Value<'_>, args: &[&[u8]], out: &mut Output) -> Result<()> {
    out.count(set_fields(value, args, "hset")?);
    Ok(())
}

pub(crate) fn hmset(value: &mut Value<'_>, args: &[&[u8]], out: &mut Output) -> Result<()> {
    set_fields(value, args, "hmset")?;
    out.ok();
    Ok(())
}

/// Returns the number of new fields.
fn set_fields(value: &mut Value<'_>, args: &[&[u8]], command: &str) -> Result<u64> {
    let (pairs, []) = args[2..].as_chunks() else { return Err(arity_error(command)) };
    let mut hash = value.hash()?;
    count_changed(pairs, |[field, content]| hash.insert(field, content))
}

pub(crate) fn hsetnx(value: &mut Value<'_>, args: &[&[u8]], out: &mut Output) -> Result<()> {
    let mut hash = value.hash()?;
    out.count((hash.get(args[2])?.is_none() && hash.insert(args[2], args[3])?).into());
    Ok(())
}

pub(crate) fn hdel(value: &mut Value<'_>, args: &[&[u8]], out: &mut Output) -> Result<()> {
    let mut hash = value.hash()?;
    out.count(count_changed(&args[2..], |field| hash.remove(field))?);
    Ok(())
}

pub(crate) fn hget(value: &mut Value<'_>, args: &[&[u8]], out: &mut Output) -> Result<()> {
    out.optional(value.hash()?.get(args[2])?.as_deref());
    Ok(())
}

pub(crate) fn hmget(value: &mut Value<'_>, args: &[&[u8]], out: &mut Output) -> Result<()> {
    let hash = value.hash()?;
    out.array(args.len() as u64 - 2);
    for field in &args[2..] {
        out.optional(hash.get(field)?.as_deref());
    }
    Ok(())
}

pub(crate) fn hexists(value: &mut Value<'_>, args: &[&[u8]], out: &mut Output) -> Result<()> {
    out.count(value.hash()?.get(args[2])?.is_some().into());
    Ok(())
}

pub(crate) fn hstrlen(value: &mut Value<'_>, args: &[&[u8]], out: &mut Output) -> Result<()> {
    out.count(value.hash()?.get(args[2])?.map_or(0, |content| content.len() as u64));
    Ok(())
}

pub(crate) fn hlen(value: &mut Value<'_>, _: &[&[u8]], out: &mut Output) -> Result<()> {
    out.count(value.hash()?.len());
    Ok(())
}

pub(crate) fn hgetall(value: &mut Value<'_>, _: &[&[u8]], out: &mut Output) -> Result<()> {
    let hash = value.hash()?;
    out.map(hash.len());
    hash.each(0..hash.len(), |field, content| {
        out.bulk(field);
        out.bulk(content);
        Ok(true)
    })
}

pub(crate) fn hkeys(value: &mut Value<'_>, _: &[&[u8]], out: &mut Output) -> Result<()> {
    let hash = value.hash()?;
    out.array(hash.len());
    hash.each(0..hash.len(), |field, _| {
        out.bulk(field);
        Ok(true)
    })
}

pub(crate) fn hvals(value: &mut Value<'_>, _: &[&[u8]], out: &mut Output) -> Result<()> {
    let hash = value.hash()?;
    out.array(hash.len());
    hash.each(0..hash.len(), |_, content| {
        out.bulk(content);
        Ok(true)
    })
}

pub(crate) fn hincrby(value: &mut Value<'_>, args: &[&[u8]], out: &mut Output) -> Result<()> {
    let increment = number::integer(args[3])?;
    let mut hash = value.hash()?;
    let old = number::integer(hash.get(args[2])?.as_deref().unwrap_or(b"0"));
    let sum = integer_sum(old.map_err(|_| Fault::reply("ERR hash value is not an integer"))?, increment)?;
    hash.update(args[2], itoa::Buffer::new().format(sum).as_bytes())?;
    out.integer(sum);
    Ok(())
}

pub(crate) fn hincrbyfloat(value: &mut Value<'_>, args: &[&[u8]], out: &mut Output) -> Result<()> {
    let increment = long_double(args[3])?;
    if !increment.is_finite() {
        return Err(Fault::reply("ERR value is NaN or Infinity"));
    }
    let mut hash = value.hash()?;
    let old = long_double(hash.get(args[2])?.as_deref().unwrap_or(b"0"));
    let sum = float_sum(old.map_err(|_| Fault::reply("ERR hash value is not a float"))?, increment)?;
    hash.update(args[2], sum.as_bytes())?;
    out.bulk(sum.as_bytes());
    Ok(())
}
