//! Argument parsing, reply decoding and resource limits that the composed commands share.

use std::{any::Any, time::Duration};

use twofold_redis::{
    event::Event,
    fault::Fault,
    layout::DATABASES,
    number,
    resp::Reply,
    spec::Args,
    value::{KeyType, OwnedValue},
};

use crate::{Cluster, Stop, Transaction};

/// Bytes of intermediate results that one command may hold.
const MEMORY_MAX: usize = 512 << 20;
/// Memory is reserved in steps of this size.
const RESERVED_STEP: usize = 256 << 10;
/// Approximate bytes of bookkeeping for each element held.
const ELEMENT_OVERHEAD: usize = 48;
/// Elements that a command processes between pauses.
pub const ELEMENTS_PER_PAUSE: usize = 16_384;

/// The memory of a command's intermediate results, which is reserved on the API node until this is dropped.
pub struct Budget<'e> {
    cluster: &'e dyn Cluster,
    bytes: usize,
    reserved: usize,
    reservations: Vec<Box<dyn Any>>,
}

impl<'e> Budget<'e> {
    pub fn new(tx: &Transaction<'e>) -> Budget<'e> {
        Budget { cluster: tx.engine().cluster(), bytes: 0, reserved: 0, reservations: Vec::new() }
    }

    pub fn hold(&mut self, element: &[u8]) -> Result<(), Fault> {
        self.add(element.len() + ELEMENT_OVERHEAD)
    }

    pub fn add(&mut self, bytes: usize) -> Result<(), Fault> {
        self.bytes += bytes;
        if self.bytes > MEMORY_MAX {
            return Err(Fault::reply(format!(
                "ERR the command needs more than {} MiB of memory",
                MEMORY_MAX >> 20
            )));
        }
        if self.bytes >= self.reserved + RESERVED_STEP {
            let reservation = self.cluster.reserve(self.bytes - self.reserved);
            self.reservations.push(reservation.map_err(|error| Fault::reply(Stop::from(error).text()))?);
            self.reserved = self.bytes;
        }
        Ok(())
    }
}

/// Lets the thread's other connections run.
pub async fn pause(tx: &Transaction<'_>) {
    tx.engine().cluster().sleep(Duration::from_millis(1)).await;
}

/// Pauses once in `interval` steps of a long computation.
pub async fn pace(tx: &Transaction<'_>, step: usize, interval: usize) {
    if (step + 1).is_multiple_of(interval) {
        pause(tx).await;
    }
}

/// Whether an argument is this keyword, in any case.
pub fn is(argument: &[u8], keyword: &str) -> bool {
    argument.eq_ignore_ascii_case(keyword.as_bytes())
}

/// Parses an integer of at least `min`. Anything else is `error`.
pub fn at_least(min: usize, argument: &[u8], error: &'static str) -> Result<usize, Fault> {
    let number = number::integer(argument).ok().and_then(|number| usize::try_from(number).ok());
    number.filter(|number| *number >= min).ok_or_else(|| Fault::reply(error))
}

pub fn int32(argument: &[u8]) -> Result<i32, Fault> {
    i32::try_from(number::integer(argument)?)
        .map_err(|_| Fault::reply("ERR value is out of range, value must between -2147483648 and 2147483647"))
}

pub fn database(index: i32) -> Result<u8, Fault> {
    u8::try_from(index)
        .ok()
        .filter(|db| *db < DATABASES)
        .ok_or_else(|| Fault::reply("ERR DB index is out of range"))
}

/// Parses the number of a database that clients can select.
pub fn parse_database(argument: &[u8]) -> Result<u8, Fault> {
    database(int32(argument)?)
}

/// Turns an error reply into a fault.
pub fn checked(reply: Reply) -> Result<Reply, Fault> {
    match reply {
        Reply::Error(text) => Err(Fault::reply(text)),
        reply => Ok(reply),
    }
}

pub fn count(reply: Reply) -> Result<usize, Fault> {
    checked(reply)?.as_integer().and_then(|count| usize::try_from(count).ok()).ok_or(Fault::Corrupt)
}

/// The contents of a bulk reply, or `None` for a null.
pub fn optional(reply: Reply) -> Result<Option<Vec<u8>>, Fault> {
    match checked(reply)? {
        Reply::Bulk(bytes) => Ok(Some(bytes)),
        _ => Ok(None),
    }
}

pub fn bulk(reply: Reply) -> Result<Vec<u8>, Fault> {
    optional(reply)?.ok_or(Fault::Corrupt)
}

pub fn bulks(reply: Reply) -> Result<Vec<Vec<u8>>, Fault> {
    checked(reply)?.into_items().into_iter().map(bulk).collect()
}

pub fn pair(reply: Reply) -> Result<[Reply; 2], Fault> {
    checked(reply)?.into_items().try_into().map_err(|_| Fault::Corrupt)
}

pub fn is_wrong_type(reply: &Reply) -> bool {
    matches!(reply, Reply::Error(text) if text.starts_with("WRONGTYPE"))
}

/// Decodes the reply to TYPE.
pub fn kind(reply: Reply) -> Result<Option<KeyType>, Fault> {
    let Reply::Simple(name) = checked(reply)? else { return Err(Fault::Corrupt) };
    Ok(KeyType::BY_KIND.into_iter().find(|kind| kind.name() == name))
}

/// Runs single-key commands in one round trip.
pub async fn together<const N: usize>(
    tx: &mut Transaction<'_>,
    db: u8,
    commands: [&[&[u8]]; N],
) -> Result<[Reply; N], Stop> {
    let replies = tx.calls(db, &commands.map(Args::from_slice)).await?;
    Ok(replies.try_into().map_err(|_| Fault::Corrupt)?)
}

/// Runs a command that takes only a key on each of the keys, in one round trip.
pub async fn on_each(
    tx: &mut Transaction<'_>,
    db: u8,
    name: &str,
    keys: &[impl AsRef<[u8]>],
) -> Result<Vec<Reply>, Stop> {
    let commands: Vec<_> =
        keys.iter().map(|key| Args::from_slice(&[name.as_bytes(), key.as_ref()])).collect();
    tx.calls(db, &commands).await
}

/// Replaces a key by the result of a command, which deletes it if the result is empty.
pub async fn store_result(
    tx: &mut Transaction<'_>,
    db: u8,
    key: &[u8],
    value: OwnedValue,
    command: &str,
) -> Result<(), Stop> {
    let event = Event::of_command(command).filter(|_| value.key_type().is_some());
    tx.replace(db, key, value, event.unwrap_or(Event::Del)).await
}

pub async fn exists(tx: &mut Transaction<'_>, db: u8, key: &[u8]) -> Result<bool, Stop> {
    Ok(count(tx.call(db, &[b"exists", key]).await?)? > 0)
}
