//! Managing consumer groups, and reading, acknowledging and claiming their entries.

use super::{
    count_changed, is,
    stream::{interval_start, parse_ids, read_count, read_position, write_entry, write_stream_name},
    window,
};
use crate::{
    event::Event,
    fault::{Fault, MAX_EXCERPT, Result, excerpt},
    number,
    resp::Output,
    value::{
        Value,
        groups::{Group, Pending, check_name},
        stream::{Id, State, Stream},
    },
};

/// Reading an empty history renews its consumer's time only this often, so that polling seldom writes.
const SEEN_PRECISION_MS: u64 = 1000;
/// XAUTOCLAIM examines this many entries for each that it may claim.
const ATTEMPTS_PER_CLAIM: u64 = 10;
const AUTOCLAIM_COUNT_MAX: u64 = i64::MAX as u64 / 16;

pub(super) fn existing_group(
    stream: &Stream<'_, '_>,
    key: &[u8],
    name: &[u8],
    context: &str,
) -> Result<Group> {
    stream.group(name)?.ok_or_else(|| {
        let [key, name] = [key, name].map(|word| excerpt(word, MAX_EXCERPT));
        Fault::reply(format!("NOGROUP No such key '{key}' or consumer group '{name}'{context}"))
    })
}

pub(super) fn no_such_group(key: &[u8], name: &[u8]) -> Fault {
    let [key, name] = [key, name].map(|word| excerpt(word, MAX_EXCERPT));
    Fault::reply(format!("NOGROUP No such consumer group '{name}' for key name '{key}'"))
}

pub(super) fn subcommand_error(command: &str, subcommand: &[u8]) -> Fault {
    let subcommand = excerpt(subcommand, MAX_EXCERPT);
    Fault::reply(format!(
        "ERR unknown subcommand or wrong number of arguments for '{subcommand}'. Try {command} HELP."
    ))
}

/// Records that a consumer is active, and creates it if necessary.
fn see_consumer(stream: &mut Stream<'_, '_>, group: &[u8], name: &[u8], precision_ms: u64) -> Result<()> {
    let seen = stream.consumer(group, name)?;
    if seen.is_none_or(|seen| stream.now().saturating_sub(seen) >= precision_ms) {
        stream.set_consumer(group, name, stream.now())?;
    }
    if seen.is_none() {
        stream.value().notify(Event::XgroupCreateconsumer);
    }
    Ok(())
}

/// `_xgroup key subcommand group ...`
pub(crate) fn xgroup(value: &mut Value<'_>, args: &[&[u8]], out: &mut Output) -> Result<()> {
    let (subcommand, name) = (args[2], args[3]);
    let (creates, sets_id) = (is(subcommand, "create"), is(subcommand, "setid"));
    let (mut makes_stream, mut entries_read, mut options) = (false, None, args.get(5..).unwrap_or_default());
    while let Some(word) = options.split_off_first() {
        if creates && is(word, "mkstream") {
            makes_stream = true;
        } else if let Some(text) = options.split_off_first().filter(|_| is(word, "entriesread")) {
            entries_read = match number::integer(text)? {
                ..-1 => return Err(Fault::reply("ERR value for ENTRIESREAD must be positive or -1")),
                read => u64::try_from(read).ok(),
            };
        } else {
            return Err(subcommand_error("XGROUP", subcommand));
        }
    }
    let mut stream = value.stream()?;
    if !stream.exists() && !makes_stream {
        return Err(Fault::reply(
            "ERR The XGROUP subcommand requires the key to exist. Note that for CREATE you may want to use the MKSTREAM option \
             to create an empty stream automatically.",
        ));
    }
    let exists = stream.group(name)?.is_some();
    let event = match &args[4..] {
        [] if is(subcommand, "destroy") => {
            out.count(stream.remove_group(name)?.into());
            exists.then_some(Event::XgroupDestroy)
        }
        _ if !exists && !creates => return Err(no_such_group(args[1], name)),
        [id, options @ ..] if creates && options.len() <= 3 || sets_id && matches!(options.len(), 0 | 2) => {
            let parse = if creates { Id::parse } else { Id::parse_bound };
            let last_id = if *id == b"$" { stream.state().last_id } else { parse(id, 0)? };
            if creates && exists {
                return Err(Fault::reply("BUSYGROUP Consumer Group name already exists"));
            }
            stream.set_group(name, Group { last_id, entries_read })?;
            stream.set_state(if stream.exists() { stream.state() } else { State::default() });
            out.ok();
            Some(if creates { Event::XgroupCreate } else { Event::XgroupSetid })
        }
        [consumer] if is(subcommand, "createconsumer") => {
            out.count(stream.consumer(name, consumer)?.is_none().into());
            return see_consumer(&mut stream, name, consumer, u64::MAX);
        }
        [consumer] if is(subcommand, "delconsumer") => {
            let existed = stream.consumer(name, consumer)?.is_some();
            out.count(stream.remove_consumer(name, consumer)?);
            existed.then_some(Event::XgroupDelconsumer)
        }
        _ => return Err(subcommand_error("XGROUP", subcommand)),
    };
    event.into_iter().for_each(|event| value.notify(event));
    Ok(())
}

/// The group of `name key id group`, and the ID after which its consumer reads its own history, if it does.
fn group_position(stream: &Stream<'_, '_>, args: &[&[u8]]) -> Result<(Group, Option<Id>)> {
    let group = existing_group(stream, args[1], args[3], " in XREADGROUP with GROUP option")?;
    match args[2] {
        b">" => Ok((group, None)),
        b"$" => Err(Fault::reply(
            "ERR The $ ID is meaningless in the context of XREADGROUP: you want to read the history of this consumer by \
             specifying a proper ID, or use the > ID to get new messages. The $ ID would just return an empty result set.",
        )),
        text => Ok((group, Some(Id::parse(text, 0)?).filter(|&id| id != Id::MAX))),
    }
}

/// `_xreadgroup key id group consumer count [noack]`
pub(crate) fn read(value: &mut Value<'_>, args: &[&[u8]], out: &mut Output) -> Result<()> {
    let (name, consumer, count, mut stream) = (args[3], args[4], read_count(args[5])?, value.stream()?);
    let ((group, history), now) = (group_position(&stream, args)?, stream.now());
    if let Some(first) = history.and_then(Id::next) {
        let owned = stream.pending_in(name, Some(consumer), first..=Id::MAX, count)?;
        see_consumer(&mut stream, name, consumer, if owned.is_empty() { SEEN_PRECISION_MS } else { 0 })?;
        write_stream_name(args[1], out);
        out.array(owned.len() as u64);
        for pending in owned {
            let stored = stream.get(pending.id)?;
            write_entry(pending.id, stored, out)?;
            if stored.is_some() {
                stream.set_pending(
                    name,
                    &Pending { time: now, deliveries: pending.deliveries.saturating_add(1), ..pending },
                )?;
            }
        }
        return Ok(());
    }
    let (ranks, mut ids) = (window(stream.ranks_after(group.last_id)?, 0, count, false), Vec::new());
    if ranks.is_empty() {
        out.null_array();
        return Ok(());
    }
    see_consumer(&mut stream, name, consumer, 0)?;
    write_stream_name(args[1], out);
    out.array(ranks.end - ranks.start);
    stream.each(ranks, false, |id, stored| {
        ids.push(id);
        write_entry(id, Some(stored), out)
    })?;
    stream.set_group(name, stream.advanced(group, &ids)?)?;
    let mut pending = Pending { id: Id::ZERO, consumer: consumer.to_vec(), time: now, deliveries: 1 };
    for id in ids.into_iter().filter(|_| args.len() == 6) {
        pending.id = id;
        stream.set_pending(name, &pending)?;
    }
    Ok(())
}

/// Whether the read that `name key id [group]` describes has a reply.
fn has_reply(value: &mut Value<'_>, args: &[&[u8]]) -> Result<bool> {
    let stream = value.stream()?;
    let after = match args.len() {
        3 => read_position(&stream, args[2])?,
        _ => match group_position(&stream, args)? {
            (group, None) => group.last_id,
            (_, Some(_)) => return Ok(true),
        },
    };
    Ok(!stream.ranks_after(after)?.is_empty())
}

/// `_xcheck key id [group]`
pub(crate) fn check(value: &mut Value<'_>, args: &[&[u8]], out: &mut Output) -> Result<()> {
    out.count(has_reply(value, args)?.into());
    Ok(())
}

/// `_xready key id [group]`. Only a group's consumers stop waiting when their stream is gone.
pub(crate) fn probe(value: &mut Value<'_>, args: &[&[u8]], out: &mut Output) -> Result<()> {
    out.count(has_reply(value, args).unwrap_or(args.len() > 3).into());
    Ok(())
}

pub(crate) fn xack(value: &mut Value<'_>, args: &[&[u8]], out: &mut Output) -> Result<()> {
    let mut stream = value.stream()?;
    let ids = parse_ids(if stream.group(args[2])?.is_some() { &args[3..] } else { &[] })?;
    out.count(count_changed(&ids, |&id| stream.acknowledge(args[2], id))?);
    Ok(())
}

fn argument(text: &[u8], what: &str, command: &str) -> Result<i64> {
    number::integer(text).map_err(|_| Fault::reply(format!("ERR Invalid {what} argument for {command}")))
}

/// The transfer of pending entries to a consumer, and its reply.
struct Claim<'c> {
    group: &'c [u8],
    consumer: &'c [u8],
    min_idle: u64,
    /// The new time of delivery.
    time: u64,
    deliveries: Option<u64>,
    returns_only_ids: bool,
    claimed: u64,
    entries: Output,
}

impl<'c> Claim<'c> {
    /// `args` start with the command, the key, the group, the consumer and the idle time.
    fn new(args: &[&'c [u8]], command: &str, now: u64, out: &Output) -> Result<Claim<'c>> {
        check_name(args[3])?;
        Ok(Claim {
            group: args[2],
            consumer: args[3],
            min_idle: argument(args[4], "min-idle-time", command)?.max(0) as u64,
            time: now,
            deliveries: None,
            returns_only_ids: false,
            claimed: 0,
            entries: Output::new(out.protocol),
        })
    }

    /// Claims an entry if it has been idle long enough. If the stream no longer has it, forgets it and returns false.
    fn offer(&mut self, stream: &mut Stream<'_, '_>, pending: Pending) -> Result<bool> {
        let Some(stored) = stream.get(pending.id)? else {
            return stream.acknowledge(self.group, pending.id).map(|_| false);
        };
        if stream.now().saturating_sub(pending.time) < self.min_idle {
            return Ok(true);
        }
        match self.returns_only_ids {
            true => pending.id.write(&mut self.entries),
            false => write_entry(pending.id, Some(stored), &mut self.entries)?,
        }
        if self.claimed == 0 {
            see_consumer(stream, self.group, self.consumer, 0)?;
        }
        self.claimed += 1;
        let deliveries =
            self.deliveries.unwrap_or(pending.deliveries.saturating_add((!self.returns_only_ids).into()));
        stream.set_pending(
            self.group,
            &Pending { consumer: self.consumer.to_vec(), time: self.time, deliveries, ..pending },
        )?;
        Ok(true)
    }

    fn write(&self, out: &mut Output) {
        out.array(self.claimed);
        out.bytes.extend_from_slice(&self.entries.bytes);
    }
}

pub(crate) fn xclaim(value: &mut Value<'_>, args: &[&[u8]], out: &mut Output) -> Result<()> {
    let mut stream = value.stream()?;
    let (group, now) = (existing_group(&stream, args[1], args[2], "")?, stream.now());
    let mut claim = Claim::new(args, "XCLAIM", now, out)?;
    let ids: Vec<Id> = args[5..].iter().map_while(|text| Id::parse(text, 0).ok()).collect();
    let (mut options, mut is_forced, mut time, mut last_id) = (&args[5 + ids.len()..], false, -1, Id::ZERO);
    while let Some(word) = options.split_off_first() {
        let number = |text, option: &str| argument(text, &format!("{option} option"), "XCLAIM");
        if is(word, "force") {
            is_forced = true;
        } else if is(word, "justid") {
            claim.returns_only_ids = true;
        } else {
            match options.split_off_first() {
                Some(text) if is(word, "idle") => time = (now as i64).wrapping_sub(number(text, "IDLE")?),
                Some(text) if is(word, "time") => time = number(text, "TIME")?,
                Some(text) if is(word, "retrycount") => {
                    claim.deliveries = number(text, "RETRYCOUNT")?.try_into().ok()
                }
                Some(text) if is(word, "lastid") => last_id = Id::parse(text, 0)?,
                _ => {
                    return Err(Fault::reply(format!(
                        "ERR Unrecognized XCLAIM option '{}'",
                        excerpt(word, MAX_EXCERPT)
                    )));
                }
            }
        }
    }
    claim.time = u64::try_from(time).map_or(now, |time| time.min(now));
    if last_id > group.last_id {
        stream.set_group(claim.group, Group { last_id, ..group })?;
    }
    for id in ids {
        if let Some(pending) = stream.pending(claim.group, id)? {
            claim.offer(&mut stream, pending)?;
        } else if is_forced {
            // An entry without an owner need not have been idle.
            let min_idle = std::mem::take(&mut claim.min_idle);
            claim.offer(&mut stream, Pending { id, consumer: Vec::new(), time: now, deliveries: 1 })?;
            claim.min_idle = min_idle;
        }
    }
    claim.write(out);
    Ok(())
}

pub(crate) fn xautoclaim(value: &mut Value<'_>, args: &[&[u8]], out: &mut Output) -> Result<()> {
    let mut claim = Claim::new(args, "XAUTOCLAIM", value.now(), out)?;
    let (first, mut count, mut options) = (interval_start(args[5])?, 100, &args[6..]);
    while let Some(word) = options.split_off_first() {
        if is(word, "justid") {
            claim.returns_only_ids = true;
            continue;
        }
        let text = options.split_off_first().filter(|_| is(word, "count")).ok_or(Fault::SYNTAX)?;
        count = number::unsigned(text, "")
            .ok()
            .filter(|count| (1..=AUTOCLAIM_COUNT_MAX).contains(count))
            .ok_or_else(|| Fault::reply("ERR COUNT must be > 0"))?;
    }
    let mut stream = value.stream()?;
    existing_group(&stream, args[1], claim.group, "")?;
    let (attempts, mut deleted, mut cursor) = (count * ATTEMPTS_PER_CLAIM, Vec::new(), Id::ZERO);
    for (pending, attempt) in
        stream.pending_in(claim.group, None, first..=Id::MAX, attempts + 1)?.into_iter().zip(0..)
    {
        let id = pending.id;
        if attempt == attempts || claim.claimed + deleted.len() as u64 == count {
            cursor = id;
            break;
        }
        if !claim.offer(&mut stream, pending)? {
            deleted.push(id);
        }
    }
    out.array(3);
    cursor.write(out);
    claim.write(out);
    out.array(deleted.len() as u64);
    deleted.into_iter().for_each(|id| id.write(out));
    Ok(())
}
