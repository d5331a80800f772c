//! Commands that pop from the first non-empty key, or move an element between keys. All blocking commands are among them.

use twofold_proto::time::Duration;
use twofold_redis::{
    fault::Fault,
    number,
    resp::{Output, Reply},
    spec::{Args, Command},
    value::KeyType,
};

use super::support::{at_least, checked, count, is, on_each, optional, together};
use crate::{Stop, Transaction};

/// About 30 years. A longer timeout counts as none, so that deadlines cannot overflow.
const TIMEOUT_MS_MAX: f64 = 1e12;

/// What a blocking command waits for.
#[derive(Debug)]
pub struct Blocking<'a> {
    /// The keys, any of which can serve it.
    pub keys: Args<'a>,
    /// The type that the key must have.
    pub kind: KeyType,
    /// `None` waits indefinitely.
    pub timeout: Option<Duration>,
}

/// Validates a blocking command.
///
/// # Errors
/// The command's reply, if an argument is invalid.
pub fn blocking<'a>(command: &Command<'a>) -> Result<Blocking<'a>, Fault> {
    Ok(Pop::parse(command)?.source)
}

/// The left end of a list or the lowest scores of a sorted set, or the opposite.
#[derive(Clone, Copy, PartialEq, Eq)]
enum End {
    First,
    Last,
}

impl End {
    fn parse(word: &[u8], kind: KeyType) -> Result<End, Fault> {
        let [first, last] = if kind == KeyType::List { ["left", "right"] } else { ["min", "max"] };
        match word {
            _ if is(word, first) => Ok(End::First),
            _ if is(word, last) => Ok(End::Last),
            _ => Err(Fault::SYNTAX),
        }
    }

    fn choose(self, first: &'static str, last: &'static str) -> &'static [u8] {
        if self == End::First { first.as_bytes() } else { last.as_bytes() }
    }
}

enum Action<'a> {
    One,
    /// Up to this validated count.
    Several(&'a [u8]),
    /// One element, which is pushed to this list.
    Move(&'a [u8], End),
}

struct Pop<'a> {
    source: Blocking<'a>,
    end: End,
    action: Action<'a>,
}

impl<'a> Pop<'a> {
    fn parse(command: &Command<'a>) -> Result<Pop<'a>, Fault> {
        let (name, args) = (command.spec.name, &command.args[1..]);
        let (name, split) = match name.strip_prefix('b') {
            Some(name @ ("lmpop" | "zmpop")) => (name, args.split_first()),
            Some(name) => (name, args.split_last()),
            None => (name, None),
        };
        let args = split.map_or(args, |(_, rest)| rest);
        let kind = if name.starts_with('z') { KeyType::SortedSet } else { KeyType::List };
        let (keys, end, action) = match (name, args) {
            ("lpop" | "zpopmin", _) => (args, End::First, Action::One),
            ("rpop" | "zpopmax", _) => (args, End::Last, Action::One),
            ("rpoplpush", [_, target]) => (&args[..1], End::Last, Action::Move(target, End::First)),
            ("lmove", [_, target, from, to]) => {
                (&args[..1], End::parse(from, kind)?, Action::Move(target, End::parse(to, kind)?))
            }
            ("lmpop" | "zmpop", [keys, rest @ ..]) => {
                let keys = at_least(1, keys, "ERR numkeys should be greater than 0")?;
                let Some((keys, [end, options @ ..])) = rest.split_at_checked(keys) else {
                    return Err(Fault::SYNTAX);
                };
                (keys, End::parse(end, kind)?, Action::Several(count_option(options)?))
            }
            _ => return Err(Fault::SYNTAX),
        };
        let timeout = split.map_or(Ok(None), |(seconds, _)| timeout(seconds))?;
        Ok(Pop { source: Blocking { keys: Args::from_slice(keys), kind, timeout }, end, action })
    }
}

fn count_option<'a>(options: &[&'a [u8]]) -> Result<&'a [u8], Fault> {
    match options {
        [] => Ok(b"1"),
        [word, count, rest @ ..] if is(word, "count") => {
            at_least(1, count, "ERR count should be greater than 0")?;
            if rest.is_empty() { Ok(count) } else { Err(Fault::SYNTAX) }
        }
        _ => Err(Fault::SYNTAX),
    }
}

fn timeout(seconds: &[u8]) -> Result<Option<Duration>, Fault> {
    let seconds = number::long_float(seconds)
        .ok_or_else(|| Fault::reply("ERR timeout is not a float or out of range"))?;
    let milliseconds = (seconds * 1000.0).ceil();
    // Redis also reports a number that overflows as negative.
    if !(0.0..i64::MAX as f64).contains(&milliseconds) {
        return Err(Fault::reply("ERR timeout is negative"));
    }
    Ok((1.0..TIMEOUT_MS_MAX).contains(&milliseconds).then(|| Duration::from_millis(milliseconds as u64)))
}

pub(super) async fn run(
    tx: &mut Transaction<'_>,
    db: u8,
    command: &Command<'_>,
    out: &mut Output,
) -> Result<(), Stop> {
    let Pop { source: Blocking { keys, kind, .. }, end, action } = Pop::parse(command)?;
    let count = match action {
        Action::Move(target, to) => return lmove(tx, db, (keys[0], end), (target, to), out).await,
        Action::Several(count) => Some(count),
        Action::One => None,
    };
    let name =
        if kind == KeyType::List { end.choose("lpop", "rpop") } else { end.choose("zpopmin", "zpopmax") };
    let Some(key) = candidate(tx, db, &keys).await? else {
        out.null_array();
        return Ok(());
    };
    let pop: Args<'_> = [name, key].into_iter().chain(count).collect();
    let items = match tx.call(db, &pop).await? {
        element @ Reply::Bulk(_) => vec![element],
        several => several.into_items(),
    };
    if items.is_empty() {
        out.null_array();
        return Ok(());
    }
    let items = if count.is_some() { vec![Reply::Array(items)] } else { items };
    out.array(1 + items.len() as u64);
    out.bulk(key);
    items.iter().for_each(|item| out.reply(item));
    Ok(())
}

/// The first key that exists. A sole key is not checked, which saves a round trip.
async fn candidate<'a>(
    tx: &mut Transaction<'_>,
    db: u8,
    keys: &[&'a [u8]],
) -> Result<Option<&'a [u8]>, Stop> {
    if let [key] = keys {
        return Ok(Some(key));
    }
    for (key, reply) in keys.iter().zip(on_each(tx, db, "exists", keys).await?) {
        if count(reply)? > 0 {
            return Ok(Some(key));
        }
    }
    Ok(None)
}

async fn lmove(
    tx: &mut Transaction<'_>,
    db: u8,
    (source, from): (&[u8], End),
    (target, to): (&[u8], End),
    out: &mut Output,
) -> Result<(), Stop> {
    let element = optional(tx.call(db, &[b"lindex", source, from.choose("0", "-1")]).await?)?;
    if let Some(element) = &element {
        // Only the push can fail. Pushing first also preserves the expiry when a list of one element is rotated.
        tx.call(db, &[to.choose("lpush", "rpush"), target, element]).await?;
        tx.call(db, &[from.choose("lpop", "rpop"), source]).await?;
    }
    out.optional(element.as_deref());
    Ok(())
}

pub(super) async fn smove(
    tx: &mut Transaction<'_>,
    db: u8,
    args: &[&[u8]],
    out: &mut Output,
) -> Result<(), Stop> {
    let (source, target, member) = (args[1], args[2], args[3]);
    let [source_len, target_len, found] =
        together(tx, db, [&[b"scard", source], &[b"scard", target], &[b"sismember", source, member]]).await?;
    if count(source_len)? > 0 {
        checked(target_len)?;
    }
    let is_member = count(found)? > 0;
    if is_member && source != target {
        tx.call(db, &[b"sadd", target, member]).await?;
        tx.call(db, &[b"srem", source, member]).await?;
    }
    out.integer(is_member.into());
    Ok(())
}
