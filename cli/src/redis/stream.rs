//! The commands that rebuild a stream in either server.
//!
//! They cannot restore the pending state of an entry that has been deleted, or when a consumer was last seen.

use twofold_redis::value::{
    groups::Record,
    stream::{Id, State},
};

/// A command's name and arguments.
type Words = Vec<Vec<u8>>;

fn command(first: &[&[u8]], text: &str) -> Words {
    first.iter().copied().chain(text.split_whitespace().map(str::as_bytes)).map(Vec::from).collect()
}

pub fn add(key: &[u8], id: Id, fields: &[&[u8]]) -> Words {
    command(&[&[b"XADD", key, id.to_string().as_bytes()], fields].concat(), "")
}

/// Creates a stream without entries. Its state must be set next.
pub fn create(key: &[u8]) -> Words {
    command(&[b"XADD", key], "MAXLEN 0 0-1 x y")
}

pub fn set_state(key: &[u8], State { last_id, max_deleted, entries_added }: State) -> Words {
    command(&[b"XSETID", key], &format!("{last_id} ENTRIESADDED {entries_added} MAXDELETEDID {max_deleted}"))
}

/// Creates or changes what a record describes. Groups must precede their consumers and pending entries.
pub fn put(key: &[u8], record: &Record<'_>, is_new: bool) -> Option<Words> {
    Some(match record {
        Record::Group(name, group) => {
            let (subcommand, read): (&[u8], _) = (
                if is_new { b"CREATE" } else { b"SETID" },
                group.entries_read.map_or(-1, |read| read as i64),
            );
            command(&[b"XGROUP", subcommand, key, name], &format!("{} ENTRIESREAD {read}", group.last_id))
        }
        Record::Consumer(group, name, _) if is_new => {
            command(&[b"XGROUP", b"CREATECONSUMER", key, group, name], "")
        }
        Record::Pending(group, pending) => command(
            &[b"XCLAIM", key, group, &pending.consumer],
            &format!("0 {} TIME {} RETRYCOUNT {} FORCE JUSTID", pending.id, pending.time, pending.deliveries),
        ),
        Record::Consumer(..) | Record::Owned(_) => return None,
    })
}

/// Removes what a record describes. Groups must follow their consumers and pending entries.
pub fn remove(key: &[u8], record: &Record<'_>) -> Option<Words> {
    Some(match record {
        Record::Group(name, _) => command(&[b"XGROUP", b"DESTROY", key, name], ""),
        Record::Consumer(group, name, _) => command(&[b"XGROUP", b"DELCONSUMER", key, group, name], ""),
        Record::Pending(group, pending) => command(&[b"XACK", key, group], &pending.id.to_string()),
        Record::Owned(_) => return None,
    })
}
