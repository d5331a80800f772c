//! XPENDING and XINFO.

use super::{
    is,
    stream::{NODE_ENTRIES, interval, write_entries, write_entry},
    stream_group::{existing_group, no_such_group, subcommand_error},
};
use crate::{
    fault::{Fault, Result},
    number,
    resp::Output,
    value::{
        Value,
        groups::{Group, Pending},
        stream::{Id, Stream},
    },
};

/// The pending entries that are read at once when most may be filtered out.
const STEP_ENTRIES: u64 = 256;
/// The entries of each list in the reply to XINFO STREAM FULL, by default.
const FULL_COUNT: u64 = 10;

pub(crate) fn xpending(value: &mut Value<'_>, args: &[&[u8]], out: &mut Output) -> Result<()> {
    let (min_idle, query) = match &args[3..] {
        [] => return summarize(&value.stream()?, args, out),
        words if !(3..=6).contains(&words.len()) => return Err(Fault::SYNTAX),
        [word, time, rest @ ..] if is(word, "idle") => (number::integer(time)?.max(0) as u64, rest),
        words => (0, words),
    };
    let [first, last, count, consumer @ ..] = query else { return Err(Fault::SYNTAX) };
    let (count, ids) = (number::integer(count)?.max(0) as usize, interval(first, last)?);
    let (stream, consumer, mut found) = (value.stream()?, consumer.first().copied(), Vec::new());
    existing_group(&stream, args[1], args[2], "")?;
    let idle = |pending: &Pending| stream.now().saturating_sub(pending.time);
    let mut next = Some(*ids.start());
    while let Some(first) = next.filter(|_| found.len() < count) {
        let step = if min_idle > 0 { STEP_ENTRIES } else { count as u64 };
        let some = stream.pending_in(args[2], consumer, first..=*ids.end(), step)?;
        next = some.last().and_then(|last| last.id.next());
        found.extend(some.into_iter().filter(|pending| idle(pending) >= min_idle).take(count - found.len()));
    }
    out.array(found.len() as u64);
    for pending in found {
        out.array(4);
        pending.id.write(out);
        out.bulk(&pending.consumer);
        out.count(idle(&pending));
        out.counter(pending.deliveries);
    }
    Ok(())
}

fn summarize(stream: &Stream<'_, '_>, args: &[&[u8]], out: &mut Output) -> Result<()> {
    let group = args[2];
    existing_group(stream, args[1], group, "")?;
    out.array(4);
    out.count(stream.count_pending(group, None)?);
    let Some(bounds) = stream.pending_bounds(group)? else {
        (0..2).for_each(|_| out.null());
        out.null_array();
        return Ok(());
    };
    bounds.into_iter().for_each(|id| id.write(out));
    let mut owners = Vec::new();
    for (name, _) in stream.consumers(group)? {
        let count = stream.count_pending(group, Some(&name))?;
        owners.extend((count > 0).then(|| [name, count.to_string().into()]));
    }
    out.array(owners.len() as u64);
    owners.iter().for_each(|owner| out.bulks(owner));
    Ok(())
}

/// Writes the key of a map, and returns the output for its value.
fn field<'o>(out: &'o mut Output, name: &str) -> &'o mut Output {
    out.bulk(name.as_bytes());
    out
}

/// `_xinfo key subcommand ...`
pub(crate) fn xinfo(value: &mut Value<'_>, args: &[&[u8]], out: &mut Output) -> Result<()> {
    let (stream, subcommand) = (value.stream()?, args[2]);
    match &args[3..] {
        _ if !stream.exists() => Err(Fault::reply("ERR no such key")),
        [] if is(subcommand, "groups") => list_groups(&stream, out),
        [group] if is(subcommand, "consumers") => {
            stream.group(group)?.ok_or_else(|| no_such_group(args[1], group))?;
            list_consumers(&stream, group, out)
        }
        [] => describe(&stream, out),
        [word] if is(word, "full") => describe_fully(&stream, FULL_COUNT, out),
        [word, option, count] if is(word, "full") && is(option, "count") => match number::integer(count)? {
            ..0 => describe_fully(&stream, FULL_COUNT, out),
            0 => describe_fully(&stream, u64::MAX, out),
            count => describe_fully(&stream, count as u64, out),
        },
        _ => Err(subcommand_error("XINFO", subcommand)),
    }
}

fn write_progress(stream: &Stream<'_, '_>, group: Group, out: &mut Output) -> Result<()> {
    group.last_id.write(field(out, "last-delivered-id"));
    for (name, number) in
        [("entries-read", group.entries_read.map(|read| read as i64)), ("lag", stream.lag(group)?)]
    {
        match number {
            Some(number) => field(out, name).integer(number),
            None => field(out, name).null(),
        }
    }
    Ok(())
}

fn list_groups(stream: &Stream<'_, '_>, out: &mut Output) -> Result<()> {
    let groups = stream.groups()?;
    out.array(groups.len() as u64);
    for (name, group) in groups {
        out.map(6);
        field(out, "name").bulk(&name);
        field(out, "consumers").count(stream.consumers(&name)?.len() as u64);
        field(out, "pending").count(stream.count_pending(&name, None)?);
        write_progress(stream, group, out)?;
    }
    Ok(())
}

fn list_consumers(stream: &Stream<'_, '_>, group: &[u8], out: &mut Output) -> Result<()> {
    let consumers = stream.consumers(group)?;
    out.array(consumers.len() as u64);
    for (name, seen) in consumers {
        out.map(3);
        field(out, "name").bulk(&name);
        field(out, "pending").count(stream.count_pending(group, Some(&name))?);
        field(out, "idle").count(stream.now().saturating_sub(seen));
    }
    Ok(())
}

/// Begins the map of XINFO STREAM, which has `more` further fields.
fn write_state(stream: &Stream<'_, '_>, more: u64, out: &mut Output) -> Result<()> {
    let (state, nodes) = (stream.state(), stream.len().div_ceil(NODE_ENTRIES));
    out.map(7 + more);
    field(out, "length").count(stream.len());
    // There is no radix tree, but libraries fail to parse a reply without these.
    field(out, "radix-tree-keys").count(nodes);
    field(out, "radix-tree-nodes").count(nodes + 1);
    state.last_id.write(field(out, "last-generated-id"));
    state.max_deleted.write(field(out, "max-deleted-entry-id"));
    field(out, "entries-added").counter(state.entries_added);
    stream.id_at(0)?.write(field(out, "recorded-first-entry-id"));
    Ok(())
}

fn describe(stream: &Stream<'_, '_>, out: &mut Output) -> Result<()> {
    write_state(stream, 3, out)?;
    field(out, "groups").count(stream.groups()?.len() as u64);
    for (name, rank) in [("first-entry", 0), ("last-entry", stream.len().saturating_sub(1))] {
        let out = field(out, name);
        match stream.len() {
            0 => out.null(),
            _ => stream.each(rank..rank + 1, false, |id, stored| write_entry(id, Some(stored), out))?,
        }
    }
    Ok(())
}

fn describe_fully(stream: &Stream<'_, '_>, count: u64, out: &mut Output) -> Result<()> {
    write_state(stream, 2, out)?;
    write_entries(stream, 0..count.min(stream.len()), false, field(out, "entries"))?;
    let groups = stream.groups()?;
    field(out, "groups").array(groups.len() as u64);
    for (name, group) in groups {
        out.map(7);
        field(out, "name").bulk(&name);
        write_progress(stream, group, out)?;
        write_pending(stream, &name, None, count, out)?;
        let consumers = stream.consumers(&name)?;
        field(out, "consumers").array(consumers.len() as u64);
        for (consumer, seen) in consumers {
            out.map(4);
            field(out, "name").bulk(&consumer);
            field(out, "seen-time").count(seen);
            write_pending(stream, &name, Some(&consumer), count, out)?;
        }
    }
    Ok(())
}

fn write_pending(
    stream: &Stream<'_, '_>,
    group: &[u8],
    consumer: Option<&[u8]>,
    count: u64,
    out: &mut Output,
) -> Result<()> {
    field(out, "pel-count").count(stream.count_pending(group, consumer)?);
    let entries = stream.pending_in(group, consumer, Id::ZERO..=Id::MAX, count)?;
    field(out, "pending").array(entries.len() as u64);
    for pending in entries {
        out.array(3 + u64::from(consumer.is_none()));
        pending.id.write(out);
        if consumer.is_none() {
            out.bulk(&pending.consumer);
        }
        out.count(pending.time);
        out.counter(pending.deliveries);
    }
    Ok(())
}
