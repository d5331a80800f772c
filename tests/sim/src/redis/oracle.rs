//! The sequential meaning of the commands that the workload uses. It shares no logic with their handlers.

use std::{collections::BTreeMap, ops::Range, rc::Rc};

use twofold_redis::{resp::Reply, value::KeyType};

use super::{
    collections::{Members, Verb},
    scripts::{COUNTER, JOBS, LIST},
    streams::{self, GROUP_EXISTS, NO_GROUP, Stream},
};

/// The number of keys in a group.
pub const KEYS: usize = 3;

/// A key by its index in the group.
pub type Key = usize;

/// A command. All strings and list elements are numbers.
#[derive(Clone, Debug)]
pub enum Call {
    Get(Key),
    Set(Key, i64),
    Incr(Key),
    MGet,
    MSet(i64),
    Del(Range<Key>),
    /// RPUSH of consecutive numbers, each padded to this many bytes.
    Push(Key, Range<i64>, usize),
    Pop(Key, usize),
    Len(Key),
    Elements(Key),
    Move(Key, Key),
    Rename(Key, Key),
    Copy(Key, Key),
    Flush,
    /// A command on a hash, a set or a sorted set.
    Collection(KeyType, Key, Verb),
    Stream(Key, streams::Verb),
    /// The [script](super::scripts), with the number that it pushes.
    Script(i64),
    /// A connection watches a key.
    Watch(usize, Key),
    /// The key that a connection watches is unchanged. EXEC may also fail without a change, so failures are not recorded.
    Unchanged(usize),
    /// A wait for a list has timed out.
    NoList(Key),
}

pub fn ok() -> Reply {
    Reply::Simple("OK".into())
}

impl Call {
    /// Its name and arguments in a group.
    pub fn words(&self, group: usize) -> Vec<String> {
        let name = |key: Key| key_name(group, key);
        let text = match *self {
            Call::Get(key) => format!("GET {}", name(key)),
            Call::Set(key, number) => format!("SET {} {number}", name(key)),
            Call::Incr(key) => format!("INCR {}", name(key)),
            Call::MGet => (0..KEYS).fold("MGET".into(), |text, key| format!("{text} {}", name(key))),
            Call::MSet(number) => {
                (0..KEYS).fold("MSET".into(), |text, key| format!("{text} {} {number}", name(key)))
            }
            Call::Del(ref keys) => {
                keys.clone().fold("DEL".into(), |text, key| format!("{text} {}", name(key)))
            }
            Call::Push(key, ref numbers, bytes) => {
                let elements = numbers.clone().map(|number| element(number, bytes));
                return ["RPUSH".into(), name(key)].into_iter().chain(elements).collect();
            }
            Call::Pop(key, count) => format!("LPOP {} {count}", name(key)),
            Call::Len(key) => format!("LLEN {}", name(key)),
            Call::Elements(key) => format!("LRANGE {} 0 -1", name(key)),
            Call::Move(from, to) => format!("LMOVE {} {} LEFT RIGHT", name(from), name(to)),
            Call::Rename(from, to) => format!("RENAME {} {}", name(from), name(to)),
            Call::Copy(from, to) => format!("COPY {} {} REPLACE", name(from), name(to)),
            Call::Flush => "FLUSHDB".into(),
            Call::Collection(kind, key, ref verb) => return verb.words(kind, key, name),
            Call::Stream(key, ref verb) => verb.text(&name(key)),
            Call::Script(_) | Call::Watch(..) | Call::Unchanged(_) | Call::NoList(_) => {
                panic!("{self:?} is not a command")
            }
        };
        text.split(' ').map(String::from).collect()
    }

    pub fn is_read(&self) -> bool {
        matches!(
            self,
            Call::Stream(_, streams::Verb::Len)
                | Call::Get(_)
                | Call::MGet
                | Call::Len(_)
                | Call::Elements(_)
                | Call::NoList(_)
        ) || matches!(self, Call::Collection(.., verb) if verb.is_read())
    }
}

pub fn key_name(group: usize, key: Key) -> String {
    format!("{group}:{key}")
}

pub fn element(number: i64, bytes: usize) -> String {
    let prefix = format!("{number}/{bytes}/");
    let padding = "x".repeat(bytes.saturating_sub(prefix.len()));
    prefix + &padding
}

/// Replaces intact strings and elements by their numbers, and shortens errors, as [`State::apply`] returns them.
pub fn abbreviate(reply: Reply) -> Reply {
    let number_in = |text: &str| match text.split_once('/') {
        Some((number, _)) => number.parse().ok().filter(|&number| element(number, text.len()) == text),
        None => text.parse().ok(),
    };
    match reply {
        // The name of a key.
        Reply::Bulk(bytes) if bytes.contains(&b':') => ok(),
        Reply::Map(pairs) => Reply::Array(
            pairs.into_iter().map(|(key, value)| abbreviate(Reply::Array(vec![key, value]))).collect(),
        ),
        Reply::Bulk(bytes) => {
            str::from_utf8(&bytes).ok().and_then(number_in).map_or(Reply::Bulk(bytes), Reply::Integer)
        }
        Reply::Array(items) => Reply::Array(items.into_iter().map(abbreviate).collect()),
        Reply::Error(text) => {
            Reply::Error(ERRORS.into_iter().find(|known| text.starts_with(known)).map_or(text, String::from))
        }
        Reply::NullArray => Reply::Null,
        reply => reply,
    }
}

const WRONG_TYPE: &str = "WRONGTYPE";
const NO_KEY: &str = "ERR no such key";
/// The errors that the workload can cause.
pub const ERRORS: [&str; 4] = [WRONG_TYPE, NO_KEY, NO_GROUP, GROUP_EXISTS];

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
enum Value {
    Number(i64),
    List(Rc<[i64]>),
    Collection(KeyType, Rc<Members>),
    Stream(Rc<Stream>),
}

/// The keys of a group.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub struct State {
    values: [Option<Value>; KEYS],
    /// By connection, its watched key until that is modified.
    watches: BTreeMap<usize, Key>,
}

impl State {
    pub fn apply(&mut self, call: &Call) -> Reply {
        self.try_apply(call).unwrap_or_else(|error| Reply::Error(error.into()))
    }

    fn try_apply(&mut self, call: &Call) -> Result<Reply, &'static str> {
        let optional = |number: Option<i64>| number.map_or(Reply::Null, Reply::Integer);
        let array = |numbers: &[i64]| Reply::Array(numbers.iter().copied().map(Reply::Integer).collect());
        let count = |count: usize| Reply::Integer(count as i64);
        let mut reply = ok();
        match *call {
            Call::Get(key) => reply = optional(self.number(key)?),
            Call::Set(key, number) => _ = self.put(key, Some(Value::Number(number))),
            Call::Incr(key) => {
                let number = self.number(key)?.unwrap_or(0) + 1;
                self.put(key, Some(Value::Number(number)));
                reply = Reply::Integer(number);
            }
            Call::MGet => {
                reply =
                    Reply::Array((0..KEYS).map(|key| optional(self.number(key).unwrap_or(None))).collect())
            }
            Call::MSet(number) => (0..KEYS).for_each(|key| _ = self.put(key, Some(Value::Number(number)))),
            Call::Del(ref keys) => reply = count(keys.clone().filter_map(|key| self.put(key, None)).count()),
            Call::Push(key, ref numbers, _) => reply = count(self.push(key, numbers.clone())?),
            Call::Pop(key, _) | Call::Move(key, _) if self.values[key].is_none() => reply = Reply::Null,
            Call::Pop(key, most) => reply = array(&self.pop(key, most)?),
            Call::Len(key) => reply = count(self.list(key)?.len()),
            Call::Elements(key) => reply = array(&self.list(key)?),
            Call::Move(from, to) => {
                self.list(to)?;
                let number = self.pop(from, 1)?[0];
                self.push(to, number..number + 1)?;
                reply = Reply::Integer(number);
            }
            Call::Rename(from, to) => {
                let value = self.put(from, None).ok_or(NO_KEY)?;
                self.put(to, Some(value));
            }
            Call::Copy(from, _) if self.values[from].is_none() => reply = count(0),
            Call::Copy(from, to) => {
                self.put(to, self.values[from].clone());
                reply = count(1);
            }
            Call::Flush => (0..KEYS).for_each(|key| _ = self.put(key, None)),
            Call::Collection(kind, key, ref verb) => {
                let keys = [Some(key), verb.other_key()];
                let [before, other] =
                    keys.map(|key| key.map_or(Ok(Rc::default()), |key| self.members(kind, key)));
                let before = [before?, other?];
                let [mut members, mut other] = before.clone().map(Rc::unwrap_or_clone);
                reply = verb.apply(kind, &mut members, &mut other);
                for ((key, before), after) in keys.into_iter().flatten().zip(before).zip([members, other]) {
                    if *before != after {
                        self.put(key, (!after.is_empty()).then(|| Value::Collection(kind, after.into())));
                    }
                }
            }
            Call::Stream(key, ref verb) => {
                let mut stream = if let Some(Value::Stream(stream)) = &self.values[key] {
                    stream.clone()
                } else {
                    Rc::default()
                };
                reply = verb.apply(Rc::make_mut(&mut stream))?;
                self.put(key, Some(Value::Stream(stream)));
            }
            Call::Script(number) => {
                let (run, length) = (
                    self.try_apply(&Call::Incr(COUNTER))?.as_integer().unwrap_or(0),
                    self.push(LIST, number..number + 1)?,
                );
                reply = array(&[run, length as i64, (run - 1) / JOBS + 1, (run <= JOBS).into()]);
            }
            Call::Watch(connection, key) => _ = self.watches.insert(connection, key),
            Call::Unchanged(connection) => {
                _ = self.watches.remove(&connection).ok_or("the key was modified")?
            }
            Call::NoList(key) if matches!(self.values[key], Some(Value::List(_))) => {
                return Err("it is a list");
            }
            Call::NoList(_) => {}
        }
        Ok(reply)
    }

    /// Returns the old value.
    fn put(&mut self, key: Key, value: Option<Value>) -> Option<Value> {
        if value.is_some() || self.values[key].is_some() {
            self.watches.retain(|_, watched| *watched != key);
        }
        std::mem::replace(&mut self.values[key], value)
    }

    fn number(&self, key: Key) -> Result<Option<i64>, &'static str> {
        match self.values[key] {
            None => Ok(None),
            Some(Value::Number(number)) => Ok(Some(number)),
            Some(_) => Err(WRONG_TYPE),
        }
    }

    fn list(&self, key: Key) -> Result<Rc<[i64]>, &'static str> {
        match &self.values[key] {
            None => Ok(Rc::default()),
            Some(Value::List(list)) => Ok(list.clone()),
            Some(_) => Err(WRONG_TYPE),
        }
    }

    fn members(&self, kind: KeyType, key: Key) -> Result<Rc<Members>, &'static str> {
        match &self.values[key] {
            None => Ok(Rc::default()),
            Some(Value::Collection(found, members)) if *found == kind => Ok(members.clone()),
            Some(_) => Err(WRONG_TYPE),
        }
    }

    fn push(&mut self, key: Key, numbers: Range<i64>) -> Result<usize, &'static str> {
        let list: Rc<[i64]> = self.list(key)?.iter().copied().chain(numbers).collect();
        self.put(key, Some(Value::List(list.clone())));
        Ok(list.len())
    }

    fn pop(&mut self, key: Key, most: usize) -> Result<Vec<i64>, &'static str> {
        let list = self.list(key)?;
        let (popped, rest) = list.split_at(most.min(list.len()));
        self.put(key, (!rest.is_empty()).then(|| Value::List(rest.into())));
        Ok(popped.to_vec())
    }
}
