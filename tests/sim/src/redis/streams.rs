//! The commands on a stream with one consumer group, and their sequential meaning.

use std::{collections::BTreeMap, ops::Range};

use twofold_proto::random::Random;
use twofold_redis::resp::Reply;

use super::oracle::{element, ok};

pub const NO_GROUP: &str = "NOGROUP";
pub const GROUP_EXISTS: &str = "BUSYGROUP";
/// A few entries of this size fill a page.
const ENTRY_BYTES: usize = 150;
/// XAUTOCLAIM takes this many entries.
const CLAIMED: usize = 2;

/// A command on a stream. Entry `n` has the ID `1-n`, and consumers are numbers.
#[derive(Clone, Debug)]
pub enum Verb {
    CreateGroup,
    Add(i64),
    /// Delivers at most so many new entries to a consumer.
    Read(i64, usize),
    /// Reads a consumer's pending entries again.
    History(i64),
    Acknowledge(Range<i64>),
    /// Gives a consumer the oldest pending entries.
    Claim(i64),
    Trim(usize),
    Len,
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub struct Stream {
    entries: BTreeMap<i64, i64>,
    added: i64,
    /// The next entry to deliver, once the group exists.
    undelivered: Option<i64>,
    /// The consumer of each pending entry.
    pending: BTreeMap<i64, i64>,
}

fn id(number: i64) -> Reply {
    Reply::Bulk(format!("1-{number}").into())
}

impl Verb {
    pub fn generate(consumer: i64, random: &mut Random) -> Verb {
        let first = random.below(60) as i64;
        match random.below(16) {
            0 => Verb::CreateGroup,
            1..7 => Verb::Add(random.below(1_000_000) as i64),
            7..10 => Verb::Read(consumer, *random.pick(&[1, 1, 4])),
            10 => Verb::History(consumer),
            11 | 12 => Verb::Acknowledge(first..first + 6),
            13 => Verb::Claim(consumer),
            14 => Verb::Trim(*random.pick(&[3, 30, 30, 60])),
            _ => Verb::Len,
        }
    }

    /// The command, with its words separated by spaces.
    pub fn text(&self, key: &str) -> String {
        match self {
            Verb::CreateGroup => format!("XGROUP CREATE {key} g 0 MKSTREAM"),
            Verb::Add(number) => format!("XADD {key} 1-* 0 {}", element(*number, ENTRY_BYTES)),
            Verb::Read(consumer, count) => {
                format!("XREADGROUP GROUP g {consumer} COUNT {count} STREAMS {key} >")
            }
            Verb::History(consumer) => format!("XREADGROUP GROUP g {consumer} STREAMS {key} 0"),
            Verb::Acknowledge(numbers) => {
                numbers.clone().fold(format!("XACK {key} g"), |text, number| format!("{text} 1-{number}"))
            }
            Verb::Claim(consumer) => format!("XAUTOCLAIM {key} g {consumer} 0 0 COUNT {CLAIMED} JUSTID"),
            Verb::Trim(length) => format!("XTRIM {key} MAXLEN {length}"),
            Verb::Len => format!("XLEN {key}"),
        }
    }

    /// Applies it. An absent key is an empty stream without a group.
    pub fn apply(&self, stream: &mut Stream) -> Result<Reply, &'static str> {
        let count = |count: usize| Reply::Integer(count as i64);
        Ok(match *self {
            Verb::CreateGroup if stream.undelivered.is_some() => return Err(GROUP_EXISTS),
            Verb::CreateGroup => {
                stream.undelivered = Some(0);
                ok()
            }
            Verb::Add(number) => {
                stream.entries.insert(stream.added, number);
                stream.added += 1;
                id(stream.added - 1)
            }
            Verb::Read(consumer, most) => {
                let new = stream.entries.range(stream.undelivered.ok_or(NO_GROUP)?..).take(most);
                let numbers: Vec<i64> = new.map(|(number, _)| *number).collect();
                let Some(last) = numbers.last() else { return Ok(Reply::Null) };
                stream.undelivered = Some(last + 1);
                stream.pending.extend(numbers.iter().map(|&number| (number, consumer)));
                stream.delivery(numbers.into_iter())
            }
            Verb::History(consumer) => {
                stream.undelivered.ok_or(NO_GROUP)?;
                stream.delivery(
                    stream.pending.iter().filter(|(_, owner)| **owner == consumer).map(|(number, _)| *number),
                )
            }
            Verb::Acknowledge(ref numbers) => {
                count(numbers.clone().filter_map(|number| stream.pending.remove(&number)).count())
            }
            Verb::Claim(consumer) => {
                stream.undelivered.ok_or(NO_GROUP)?;
                let oldest: Vec<i64> = stream.pending.keys().copied().take(CLAIMED + 1).collect();
                let (claimed, trimmed): (Vec<i64>, _) =
                    oldest.iter().take(CLAIMED).partition(|number| stream.entries.contains_key(number));
                stream.pending.extend(claimed.iter().map(|&number| (number, consumer)));
                stream.pending.retain(|number, _| !trimmed.contains(number));
                let cursor = oldest.get(CLAIMED).map_or(Reply::Bulk(b"0-0".into()), |&number| id(number));
                let [claimed, trimmed] =
                    [claimed, trimmed].map(|numbers| Reply::Array(numbers.into_iter().map(id).collect()));
                Reply::Array(vec![cursor, claimed, trimmed])
            }
            Verb::Trim(length) => {
                count((length..stream.entries.len()).filter_map(|_| stream.entries.pop_first()).count())
            }
            Verb::Len => count(stream.entries.len()),
        })
    }
}

impl Stream {
    /// The reply to XREADGROUP. A trimmed entry has no fields.
    fn delivery(&self, numbers: impl Iterator<Item = i64>) -> Reply {
        let fields = |number| {
            self.entries
                .get(&number)
                .map_or(Reply::Null, |&value| Reply::Array([0, value].map(Reply::Integer).into()))
        };
        let entries = numbers.map(|number| Reply::Array(vec![id(number), fields(number)]));
        Reply::Array(vec![Reply::Array(vec![ok(), Reply::Array(entries.collect())])])
    }
}
