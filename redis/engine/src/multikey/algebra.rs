//! Unions, intersections and differences of sets and sorted sets, and ZRANGESTORE.
//!
//! An intersection reads only its smallest operand and a difference only its first. They look those members up in the others.

use std::collections::{BTreeMap, btree_map};

use twofold_redis::{
    fault::Fault,
    number,
    resp::Output,
    spec::{Args, Command},
    value::KeyType,
};

use super::{
    operand::{BATCH_MEMBERS, Entry, Operand, entries},
    support::{Budget, ELEMENTS_PER_PAUSE, at_least, is, pace, store_result},
};
use crate::{Stop, Transaction};

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Operator {
    Union,
    Intersection,
    Difference,
}

#[derive(Clone, Copy)]
enum Aggregate {
    Sum,
    Min,
    Max,
}

impl Aggregate {
    fn parse(word: &[u8]) -> Result<Aggregate, Fault> {
        match word {
            _ if is(word, "sum") => Ok(Aggregate::Sum),
            _ if is(word, "min") => Ok(Aggregate::Min),
            _ if is(word, "max") => Ok(Aggregate::Max),
            _ => Err(Fault::SYNTAX),
        }
    }

    fn add(self, total: &mut f64, score: f64) {
        match self {
            Aggregate::Sum => *total = zero_if_nan(*total + score),
            Aggregate::Min if score < *total => *total = score,
            Aggregate::Max if score > *total => *total = score,
            Aggregate::Min | Aggregate::Max => {}
        }
    }
}

fn zero_if_nan(score: f64) -> f64 {
    if score.is_nan() { 0.0 } else { score }
}

/// The destination of a command that stores its result, and the remaining arguments.
fn split_target<'c>(command: &'c Command<'_>) -> (Option<&'c [u8]>, &'c [&'c [u8]]) {
    let args = &command.args[1..];
    if command.spec.writes() { (Some(args[0]), &args[1..]) } else { (None, args) }
}

pub(super) async fn sets(
    tx: &mut Transaction<'_>,
    db: u8,
    command: &Command<'_>,
    operator: Operator,
    out: &mut Output,
) -> Result<(), Stop> {
    let (target, keys) = split_target(command);
    let operands = Operand::open(tx, db, keys, false).await?;
    let result = combine(tx, operator, operands, Aggregate::Sum).await?;
    if let Some(target) = target {
        return store(tx, (db, target), command.spec.name, KeyType::Set, result, out).await;
    }
    out.set(result.len() as u64);
    result.iter().for_each(|(member, _)| out.bulk(member));
    Ok(())
}

pub(super) async fn sorted_sets(
    tx: &mut Transaction<'_>,
    db: u8,
    command: &Command<'_>,
    operator: Operator,
    out: &mut Output,
) -> Result<(), Stop> {
    let (target, args) = split_target(command);
    let count = key_count(command.spec.name, args)?;
    let mut operands = Operand::open(tx, db, &args[1..=count], true).await?;
    let (mut aggregate, mut with_scores, mut options) = (Aggregate::Sum, false, args[1 + count..].iter());
    while let Some(word) = options.next() {
        match word {
            _ if is(word, "withscores") && target.is_none() => with_scores = true,
            _ if operator == Operator::Difference => return Err(Fault::SYNTAX.into()),
            _ if is(word, "aggregate") => aggregate = Aggregate::parse(options.next().ok_or(Fault::SYNTAX)?)?,
            _ if is(word, "weights") && options.len() >= count => {
                for (operand, weight) in operands.iter_mut().zip(&mut options) {
                    operand.weight =
                        number::float(weight).map_err(|_| Fault::reply("ERR weight value is not a float"))?;
                }
            }
            _ => return Err(Fault::SYNTAX.into()),
        }
    }
    let mut result = combine(tx, operator, operands, aggregate).await?;
    // Adding zero makes -0 equal to 0.
    result.sort_unstable_by(|a, b| (a.1 + 0.0).total_cmp(&(b.1 + 0.0)).then_with(|| a.0.cmp(&b.0)));
    if let Some(target) = target {
        return store(tx, (db, target), command.spec.name, KeyType::SortedSet, result, out).await;
    }
    out.array(result.len() as u64 * if with_scores && !out.is_resp3() { 2 } else { 1 });
    for (member, score) in result {
        if with_scores && out.is_resp3() {
            out.array(2);
        }
        out.bulk(&member);
        if with_scores {
            out.double(score);
        }
    }
    Ok(())
}

/// Parses the number of keys with which the arguments of a sorted set command begin.
fn key_count(name: &str, args: &[&[u8]]) -> Result<usize, Fault> {
    match number::integer(args[0])? {
        ..=0 => Err(Fault::reply(format!("ERR at least 1 input key is needed for '{name}' command"))),
        count => usize::try_from(count).ok().filter(|count| *count < args.len()).ok_or(Fault::SYNTAX),
    }
}

pub(super) async fn sintercard(
    tx: &mut Transaction<'_>,
    db: u8,
    args: &[&[u8]],
    out: &mut Output,
) -> Result<(), Stop> {
    let (keys, options) = args[2..]
        .split_at_checked(at_least(1, args[1], "ERR numkeys should be greater than 0")?)
        .ok_or_else(|| Fault::reply("ERR Number of keys can't be greater than number of args"))?;
    let limit = limit_option(options)?;
    let operands = Operand::open(tx, db, keys, false).await?;
    out.count(cardinality(tx, operands, limit).await? as u64);
    Ok(())
}

pub(super) async fn zintercard(
    tx: &mut Transaction<'_>,
    db: u8,
    args: &[&[u8]],
    out: &mut Output,
) -> Result<(), Stop> {
    let (keys, options) = args[2..].split_at(key_count("zintercard", &args[1..])?);
    let operands = Operand::open(tx, db, keys, true).await?;
    out.count(cardinality(tx, operands, limit_option(options)?).await? as u64);
    Ok(())
}

fn limit_option(options: &[&[u8]]) -> Result<usize, Fault> {
    let limit = options.chunks(2).try_fold(0, |_, option| match option {
        [word, limit] if is(word, "limit") => at_least(0, limit, "ERR LIMIT can't be negative"),
        _ => Err(Fault::SYNTAX),
    })?;
    Ok(if limit == 0 { usize::MAX } else { limit })
}

async fn cardinality(
    tx: &mut Transaction<'_>,
    mut operands: Vec<Operand<'_>>,
    limit: usize,
) -> Result<usize, Stop> {
    operands.sort_by_key(|operand| operand.len);
    let (mut cursor, mut total) = (b"0".to_vec(), 0);
    loop {
        // The key is locked, so the scan returns each member once.
        let members = operands[0].scan(tx, &mut cursor).await?;
        total += intersect(tx, members, &operands[1..], Aggregate::Sum).await?.len();
        if cursor == b"0" || total >= limit {
            return Ok(total.min(limit));
        }
    }
}

async fn combine(
    tx: &mut Transaction<'_>,
    operator: Operator,
    mut operands: Vec<Operand<'_>>,
    aggregate: Aggregate,
) -> Result<Vec<Entry>, Stop> {
    if operator == Operator::Difference {
        return subtract(tx, &operands[0], &operands[1..]).await;
    }
    // Redis adds scores in this order too, which determines their rounding.
    operands.sort_by_key(|operand| operand.len);
    if operator == Operator::Union {
        return unite(tx, &operands, aggregate).await;
    }
    let mut smallest = operands[0].read(tx).await?;
    smallest.iter_mut().for_each(|(_, score)| *score = zero_if_nan(*score * operands[0].weight));
    intersect(tx, smallest, &operands[1..], aggregate).await
}

/// `operands` must be in ascending order of size.
async fn unite(
    tx: &mut Transaction<'_>,
    mut operands: &[Operand<'_>],
    aggregate: Aggregate,
) -> Result<Vec<Entry>, Stop> {
    let (mut result, mut budget) = (BTreeMap::new(), Budget::new(tx));
    while let Some(first) = operands.first() {
        let fitting = operands
            .iter()
            .zip(1..)
            .take_while(|(operand, count)| operand.len * count <= BATCH_MEMBERS)
            .count();
        let (group, rest) = operands.split_at(fitting.max(1));
        let reads: Vec<_> = group.iter().map(Operand::read_command).collect();
        for (operand, reply) in group.iter().zip(tx.calls(first.db, &reads).await?) {
            for (step, (member, score)) in entries(reply)?.into_iter().enumerate() {
                let score = zero_if_nan(score * operand.weight);
                match result.entry(member) {
                    btree_map::Entry::Occupied(total) => aggregate.add(total.into_mut(), score),
                    btree_map::Entry::Vacant(place) => {
                        budget.hold(place.key())?;
                        place.insert(score);
                    }
                }
                pace(tx, step, ELEMENTS_PER_PAUSE).await;
            }
        }
        operands = rest;
    }
    Ok(result.into_iter().collect())
}

async fn intersect(
    tx: &mut Transaction<'_>,
    mut result: Vec<Entry>,
    others: &[Operand<'_>],
    aggregate: Aggregate,
) -> Result<Vec<Entry>, Stop> {
    for other in others {
        let mut scores = other.scores(tx, &result).await?.into_iter();
        result.retain_mut(|(_, total)| {
            let Some(score) = scores.next().flatten() else { return false };
            aggregate.add(total, score * other.weight);
            true
        });
    }
    Ok(result)
}

async fn subtract(
    tx: &mut Transaction<'_>,
    first: &Operand<'_>,
    others: &[Operand<'_>],
) -> Result<Vec<Entry>, Stop> {
    // Reading an operand that is smaller than the first is cheaper than searching it.
    let (smaller, larger): (Vec<&Operand<'_>>, Vec<_>) =
        others.iter().filter(|other| other.len > 0).partition(|other| other.len < first.len);
    let mut remaining = BTreeMap::from_iter(first.read(tx).await?);
    for other in smaller {
        for (step, (member, _)) in other.read(tx).await?.into_iter().enumerate() {
            remaining.remove(&member);
            pace(tx, step, ELEMENTS_PER_PAUSE).await;
        }
    }
    let mut result = Vec::from_iter(remaining);
    for other in larger {
        let mut scores = other.scores(tx, &result).await?.into_iter();
        result.retain(|_| scores.next().flatten().is_none());
    }
    Ok(result)
}

pub(super) async fn zrangestore(
    tx: &mut Transaction<'_>,
    db: u8,
    args: &[&[u8]],
    out: &mut Output,
) -> Result<(), Stop> {
    let mut range = Args::from_slice(&args[1..]);
    range[0] = b"zrange";
    // This command has no WITHSCORES. An empty word makes ZRANGE fail at the same argument.
    range[4..].iter_mut().filter(|word| is(word, "withscores")).for_each(|word| *word = b"");
    // ZRANGE refuses to return scores with BYLEX.
    let is_by_member = range[4..].iter().any(|word| is(word, "bylex"));
    if !is_by_member {
        range.insert(4, b"withscores");
    }
    let mut result = entries(tx.call(db, &range).await?)?;
    if is_by_member {
        let source = Operand::open(tx, db, &args[2..3], true).await?[0];
        for (score, entry) in source.scores(tx, &result).await?.into_iter().zip(&mut result) {
            entry.1 = score.unwrap_or_default();
        }
    }
    store(tx, (db, args[1]), "zrangestore", KeyType::SortedSet, result, out).await
}

/// GEOSEARCHSTORE, and GEORADIUS or GEORADIUSBYMEMBER with a destination.
pub(super) async fn geo_store(
    tx: &mut Transaction<'_>,
    db: u8,
    command: &Command<'_>,
    out: &mut Output,
) -> Result<(), Stop> {
    let (name, args) = (command.spec.name, &command.args[..]);
    let (internal, target, search): (&[u8], _, _) = match name {
        "geosearchstore" => (b"_geosearchstore", args[1], &args[2..]),
        "georadius" => (b"_georadius", command.keys()[1], &args[1..]),
        _ => (b"_georadiusbymember", command.keys()[1], &args[1..]),
    };
    let result = entries(tx.call(db, &[&[internal], search].concat()).await?)?;
    store(tx, (db, target), name, KeyType::SortedSet, result, out).await
}

async fn store(
    tx: &mut Transaction<'_>,
    (db, key): (u8, &[u8]),
    command: &str,
    kind: KeyType,
    result: Vec<Entry>,
    out: &mut Output,
) -> Result<(), Stop> {
    let (mut value, len) = (tx.new_value(), result.len());
    for (step, (member, score)) in result.into_iter().enumerate() {
        if kind == KeyType::Set {
            value.set()?.insert(&member, b"")?;
        } else {
            value.sorted_set()?.insert(&member, score)?;
        }
        pace(tx, step, ELEMENTS_PER_PAUSE).await;
    }
    store_result(tx, db, key, value, command).await?;
    out.count(len as u64);
    Ok(())
}
