//! The commands on hashes, sets and sorted sets, and their sequential meaning.

use std::{collections::BTreeMap, ops::Range};

use twofold_proto::random::Random;
use twofold_redis::{resp::Reply, value::KeyType};

use super::oracle::{Key, element};

/// Members are the numbers below this. About half of them outgrow the small form of a value.
const MEMBERS: i64 = 96;

/// The value or score of each member. Those of a set are zero.
pub type Members = BTreeMap<i64, i64>;

/// A command on a collection.
#[derive(Clone, Debug)]
pub enum Verb {
    /// Adds or overwrites these members.
    Put(Range<i64>, i64),
    Remove(Range<i64>),
    Count,
    /// Reads every member.
    List,
    /// HINCRBY.
    Increment(i64),
    /// ZREMRANGEBYRANK of the lowest members.
    Trim(usize),
    /// ZRANK.
    Rank(i64),
    /// SMOVE of a member to another key.
    Move(i64, Key),
    /// Stores the union with another key in this one.
    Merge(Key),
}

fn member(number: i64) -> String {
    element(number, if number % 3 == 0 { 240 } else { 12 })
}

/// No two members have the same score, so their order does not depend on their names.
fn value_of(kind: KeyType, member: i64, value: i64) -> i64 {
    match kind {
        KeyType::Set => 0,
        KeyType::SortedSet => (value + member * 7) % 10 * MEMBERS + member,
        _ => value,
    }
}

impl Verb {
    pub fn generate(kind: KeyType, other: Key, random: &mut Random) -> Verb {
        let first = random.below(MEMBERS as u64) as i64;
        let range = first..MEMBERS.min(first + *random.pick(&[1, 2, 10, 60]));
        match (kind, random.below(16)) {
            (_, 0..5) => Verb::Put(range, random.below(1000) as i64),
            (_, 5..8) => Verb::Remove(range),
            (_, 8) => Verb::Count,
            (_, 9..12) => Verb::List,
            (KeyType::Hash, _) => Verb::Increment(first % 4),
            (_, 12) => Verb::Merge(other),
            (KeyType::Set, _) => Verb::Move(first, other),
            (_, 13) => Verb::Trim(*random.pick(&[1, 20])),
            _ => Verb::Rank(first),
        }
    }

    pub fn is_read(&self) -> bool {
        matches!(self, Verb::Count | Verb::List | Verb::Rank(_))
    }

    /// The command's name and arguments.
    pub fn words(&self, kind: KeyType, key: Key, name: impl Fn(Key) -> String) -> Vec<String> {
        let by_kind = |[hash, set, sorted]: [&'static str; 3]| match kind {
            KeyType::Hash => hash,
            KeyType::Set => set,
            _ => sorted,
        };
        let names = |members: Range<i64>| members.map(member).collect::<Vec<_>>().join(" ");
        let (command, arguments) = match *self {
            Verb::Put(ref members, value) => {
                let entry = |number| match kind {
                    KeyType::Hash => format!("{} {value}", member(number)),
                    KeyType::Set => member(number),
                    _ => format!("{} {}", value_of(kind, number, value), member(number)),
                };
                (by_kind(["HSET", "SADD", "ZADD"]), members.clone().map(entry).collect::<Vec<_>>().join(" "))
            }
            Verb::Remove(ref members) => (by_kind(["HDEL", "SREM", "ZREM"]), names(members.clone())),
            Verb::Count => (by_kind(["HLEN", "SCARD", "ZCARD"]), String::new()),
            Verb::List if kind == KeyType::SortedSet => ("ZRANGE", "0 -1".into()),
            Verb::List => (if kind == KeyType::Hash { "HMGET" } else { "SMISMEMBER" }, names(0..MEMBERS)),
            Verb::Increment(number) => ("HINCRBY", format!("{} 1", member(number))),
            Verb::Trim(count) => ("ZREMRANGEBYRANK", format!("0 {}", count - 1)),
            Verb::Rank(number) => ("ZRANK", member(number)),
            Verb::Move(number, to) => ("SMOVE", format!("{} {}", name(to), member(number))),
            Verb::Merge(other) if kind == KeyType::Set => {
                ("SUNIONSTORE", format!("{} {}", name(key), name(other)))
            }
            Verb::Merge(other) => ("ZUNIONSTORE", format!("2 {} {} AGGREGATE MAX", name(key), name(other))),
        };
        format!("{command} {} {arguments}", name(key)).split_whitespace().map(String::from).collect()
    }

    /// The second key that it uses.
    pub fn other_key(&self) -> Option<Key> {
        match *self {
            Verb::Move(_, key) | Verb::Merge(key) => Some(key),
            _ => None,
        }
    }

    /// Applies it to the members of its key and of its second key.
    pub fn apply(&self, kind: KeyType, members: &mut Members, other: &mut Members) -> Reply {
        let count = |count: usize| Reply::Integer(count as i64);
        let optional = |number: Option<i64>| number.map_or(Reply::Null, Reply::Integer);
        let ranked = |members: &Members| {
            let mut ranked: Vec<i64> = members.keys().copied().collect();
            ranked.sort_by_key(|number| members[number]);
            ranked.into_iter()
        };
        match *self {
            Verb::Put(ref numbers, value) => count(
                numbers
                    .clone()
                    .filter(|&number| members.insert(number, value_of(kind, number, value)).is_none())
                    .count(),
            ),
            Verb::Remove(ref numbers) => {
                count(numbers.clone().filter_map(|number| members.remove(&number)).count())
            }
            Verb::Count => count(members.len()),
            Verb::List => Reply::Array(match kind {
                KeyType::Hash => (0..MEMBERS).map(|number| optional(members.get(&number).copied())).collect(),
                KeyType::Set => {
                    (0..MEMBERS).map(|number| count(members.contains_key(&number).into())).collect()
                }
                _ => ranked(members).map(Reply::Integer).collect(),
            }),
            Verb::Increment(number) => {
                Reply::Integer(*members.entry(number).and_modify(|value| *value += 1).or_insert(1))
            }
            Verb::Trim(most) => {
                count(ranked(members).take(most).filter_map(|number| members.remove(&number)).count())
            }
            Verb::Rank(number) => ranked(members).position(|each| each == number).map_or(Reply::Null, count),
            Verb::Move(number, _) => {
                count(members.remove(&number).map(|value| other.insert(number, value)).is_some().into())
            }
            Verb::Merge(_) => {
                for (&number, &score) in &*other {
                    members.entry(number).and_modify(|own| *own = score.max(*own)).or_insert(score);
                }
                count(members.len())
            }
        }
    }
}
