//! Keyspace events, and their form in the notes of a head row's image. Their numbers are a stored format.
//!
//! ```text
//! note  EVENTS_MARK, u32 origin, one byte for each event
//! ```
//!
//! The *origin* identifies the API node that has written the key, or is 0.

use twofold_proto::operation::change::{BeforeImage, EVENTS_MARK};

use crate::value::Value;

/// The events of one key in one transaction. Beyond this number, only the last of each kind is kept.
const EVENTS_MAX: usize = 1024;

macro_rules! events {
    ($($variant:ident $name:literal $class:literal,)*) => {
        /// What has happened to a key.
        #[derive(Clone, Copy, PartialEq, Eq, Debug)]
        #[repr(u8)]
        pub enum Event { $(#[doc = $name] $variant,)* }

        const EVENTS: &[(Event, &str, char)] = &[$((Event::$variant, $name, $class),)*];
    };
}

// New events go at the end.
events! {
    Del "del" 'g', Expire "expire" 'g', Persist "persist" 'g', RenameFrom "rename_from" 'g', RenameTo "rename_to" 'g',
    MoveFrom "move_from" 'g', MoveTo "move_to" 'g', CopyTo "copy_to" 'g', Restore "restore" 'g',
    New "new" 'n', Expired "expired" 'x', Evicted "evicted" 'e',
    Set "set" '$', Setrange "setrange" '$', Append "append" '$', Incrby "incrby" '$', Incrbyfloat "incrbyfloat" '$',
    Setbit "setbit" '$', Pfadd "pfadd" '$',
    Lpush "lpush" 'l', Rpush "rpush" 'l', Lpop "lpop" 'l', Rpop "rpop" 'l', Linsert "linsert" 'l', Lset "lset" 'l',
    Lrem "lrem" 'l', Ltrim "ltrim" 'l', Sortstore "sortstore" 'l',
    Hset "hset" 'h', Hincrby "hincrby" 'h', Hincrbyfloat "hincrbyfloat" 'h', Hdel "hdel" 'h', Hexpire "hexpire" 'h',
    Hpersist "hpersist" 'h', Hexpired "hexpired" 'h',
    Sadd "sadd" 's', Srem "srem" 's', Spop "spop" 's', Sinterstore "sinterstore" 's', Sunionstore "sunionstore" 's',
    Sdiffstore "sdiffstore" 's',
    Zadd "zadd" 'z', Zincr "zincr" 'z', Zrem "zrem" 'z', Zremrangebyscore "zremrangebyscore" 'z',
    Zremrangebyrank "zremrangebyrank" 'z', Zremrangebylex "zremrangebylex" 'z', Zpopmin "zpopmin" 'z', Zpopmax "zpopmax" 'z',
    Zinterstore "zinterstore" 'z', Zunionstore "zunionstore" 'z', Zdiffstore "zdiffstore" 'z', Zrangestore "zrangestore" 'z',
    Georadiusstore "georadiusstore" 'z', Geosearchstore "geosearchstore" 'z',
    Xadd "xadd" 't', Xtrim "xtrim" 't', Xdel "xdel" 't', Xsetid "xsetid" 't', XgroupCreate "xgroup-create" 't',
    XgroupSetid "xgroup-setid" 't', XgroupDestroy "xgroup-destroy" 't', XgroupCreateconsumer "xgroup-createconsumer" 't',
    XgroupDelconsumer "xgroup-delconsumer" 't',
}

impl Event {
    /// The event with this stored code.
    pub fn of_code(code: u8) -> Option<Event> {
        EVENTS.get(usize::from(code)).map(|(event, ..)| *event)
    }

    /// Its name in notifications.
    pub fn name(self) -> &'static str {
        EVENTS[self as usize].1
    }

    /// The letter that enables it in `notify-keyspace-events`.
    pub fn class(self) -> char {
        EVENTS[self as usize].2
    }

    /// The event of a command that has changed a key, unless its handler reports events itself. Most have the command's name.
    pub fn of_command(name: &str) -> Option<Event> {
        let name = match name {
            "setnx" | "setex" | "psetex" | "getset" | "bitop" => "set",
            "incr" | "decr" | "decrby" => "incrby",
            "bitfield" => "setbit",
            "_pfmerge" => "pfadd",
            "lpushx" => "lpush",
            "rpushx" => "rpush",
            "sort" => "sortstore",
            "hmset" | "hsetnx" => "hset",
            "hgetdel" => "hdel",
            "geoadd" => "zadd",
            "georadius" | "georadiusbymember" => "georadiusstore",
            // These follow from the state of the key.
            "del" | "expire" | "persist" => return None,
            _ => name,
        };
        EVENTS.iter().find(|(_, own, _)| *own == name).map(|(event, ..)| *event)
    }
}

/// A key before a command.
#[derive(Clone, Copy)]
pub(crate) struct Before {
    exists: bool,
    expiry: Option<u64>,
    /// The number of earlier events.
    events: usize,
}

impl Before {
    pub fn new(value: &Value<'_>, events: usize) -> Before {
        Before { exists: value.key_type().is_some(), expiry: value.expiry(), events }
    }

    /// Adds the events of a command that has changed the key to those that its handler has reported.
    #[cold]
    pub fn complete(self, command: &str, after: Before, events: &mut Vec<Event>) {
        if events[self.events..].iter().all(|event| matches!(event, Event::Hexpired | Event::Xtrim)) {
            events.splice(self.events..self.events, Event::of_command(command));
        }
        let sets_expiry =
            matches!(command, "expire" | "pexpire" | "expireat" | "pexpireat" | "getex" | "persist");
        match (self.exists, after.exists) {
            (false, true) => events.insert(self.events, Event::New),
            (true, false) => return events.push(Event::Del),
            _ => {}
        }
        match after.expiry {
            Some(_) if sets_expiry || after.expiry != self.expiry && command != "restore" => {
                events.push(Event::Expire)
            }
            None if sets_expiry => events.push(Event::Persist),
            _ => {}
        }
    }
}

/// The events that are noted with an image.
#[derive(Clone, Copy, Debug)]
pub struct Note<'a> {
    /// Identifies the API node that ran the command.
    pub origin: u32,
    codes: &'a [u8],
}

impl<'a> Note<'a> {
    /// The note in an image's `key_values`, if there is one.
    pub fn parse(key_values: &'a [u8]) -> Option<Note<'a>> {
        let (origin, codes) =
            BeforeImage::split(key_values).ok()?.1.strip_prefix(&[EVENTS_MARK])?.split_first_chunk()?;
        Some(Note { origin: u32::from_le_bytes(*origin), codes })
    }

    /// Its events in order, without unknown ones.
    pub fn events(self) -> impl Iterator<Item = Event> + 'a {
        self.codes.iter().filter_map(|&code| Event::of_code(code))
    }

    /// The bytes of a note. Beyond a limit, repeated events are dropped.
    pub fn encode(origin: u32, events: impl IntoIterator<Item = Event>) -> Vec<u8> {
        let mut codes: Vec<u8> = events.into_iter().map(|event| event as u8).collect();
        if codes.len() > EVENTS_MAX {
            let mut is_seen = [false; EVENTS.len()];
            codes.reverse();
            codes.retain(|&code| !std::mem::replace(&mut is_seen[usize::from(code)], true));
            codes.reverse();
        }
        [&[EVENTS_MARK], &origin.to_le_bytes()[..], &codes].concat()
    }

    /// The note of an image that replaces this one in its transaction. Both saw the same committed row expire.
    pub fn followed_by(self, later: Option<Note<'_>>) -> Vec<u8> {
        let added = later.into_iter().flat_map(Note::events).filter(|&event| event != Event::Expired);
        Note::encode(later.unwrap_or(self).origin, self.events().chain(added))
    }
}
