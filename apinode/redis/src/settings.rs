//! The settings that `CONFIG SET` changes for the whole cluster.
//!
//! They are the last entry of a stream in the internal database, for which every API node with Redis clients waits.

use std::{
    sync::atomic::{AtomicBool, AtomicU32, AtomicUsize, Ordering},
    time::Duration,
};

use tokio::{
    sync::{Notify, watch},
    time::{sleep, timeout},
};
use twofold_proto::format::ClusterVersion;
use twofold_redis::{layout::INTERNAL, rdb::Format, resp::Reply};
use twofold_redis_engine::{Stop, Transaction};

use super::Thread;

pub(super) const NOTIFY: &str = "notify-keyspace-events";
pub(super) const ORDER: &str = "pipeline-order";
pub(super) const RDB_FORMAT: &str = "rdb-format";
const STREAM: &[u8] = b"settings";
const READ: [&[u8]; 6] = [b"xrevrange", STREAM, b"+", b"-", b"count", b"1"];
/// How often a node looks for the internal database before it exists, and tries again after an error.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// `CONFIG SET` gives the other API nodes this long to follow.
const PROPAGATION: Duration = Duration::from_millis(250);
/// A connection does not wait longer for the first reading.
const LOAD_WAIT: Duration = Duration::from_secs(5);

/// The letters of `notify-keyspace-events`, in the order in which Redis reports them. `A` stands for the first ten.
const LETTERS: &str = "g$lshzxetdnKE";
const ALL_CLASSES: u32 = (1 << 10) - 1;

/// The value of `notify-keyspace-events`, with a bit for each letter.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(super) struct Notifications(u32);

fn needed_version(name: &str, value: &[u8]) -> ClusterVersion {
    match name {
        RDB_FORMAT if Format::parse(value) == Ok(Format::Redis7) => ClusterVersion::V25,
        _ => ClusterVersion::OLDEST,
    }
}

impl Notifications {
    pub fn parse(text: &[u8]) -> Result<Notifications, &'static str> {
        let bits = |letter: &u8| match letter {
            b'A' => Ok(ALL_CLASSES),
            b'm' => Err("Twofold does not report key misses, because reads are not in its change stream"),
            _ => LETTERS
                .find(char::from(*letter))
                .map(|at| 1 << at)
                .ok_or("Invalid event class character. Use 'Ag$lshzxeKEtdn'."),
        };
        text.iter().try_fold(0, |all, letter| Ok(all | bits(letter)?)).map(Notifications)
    }

    pub fn has(self, letter: char) -> bool {
        LETTERS.find(letter).is_some_and(|at| self.0 >> at & 1 == 1)
    }

    pub fn is_enabled(self) -> bool {
        self.has('K') || self.has('E')
    }

    pub fn text(self) -> String {
        let (all, others) =
            if self.0 & ALL_CLASSES == ALL_CLASSES { ("A", &LETTERS[10..]) } else { ("", LETTERS) };
        all.chars().chain(others.chars().filter(|&letter| self.has(letter))).collect()
    }
}

/// Parses `pipeline-order`, and returns whether only commands on the same key keep their order.
pub(super) fn parse_order(text: &[u8]) -> Result<bool, &'static str> {
    match &text.to_ascii_lowercase()[..] {
        b"connection" => Ok(false),
        b"key" => Ok(true),
        _ => Err("argument(s) must be one of the following: connection, key"),
    }
}

/// This node's copy.
#[derive(Default)]
pub(super) struct Settings {
    notifications: AtomicU32,
    orders_by_key: AtomicBool,
    /// An index into [`Format::ALL`].
    rdb_format: AtomicUsize,
    /// The ID of the entry that is in effect, once the settings have been read.
    entry: watch::Sender<Option<(u64, u64)>>,
    is_wanted: Notify,
}

/// The ID and the fields of the entry in the reply to [`READ`].
fn last_entry(reply: Reply) -> ((u64, u64), Vec<Reply>) {
    let mut entry = reply.into_items().into_iter().flat_map(Reply::into_items);
    let id = entry.next().and_then(|id| {
        let (time, sequence) = str::from_utf8(id.as_bytes()?).ok()?.split_once('-')?;
        time.parse().ok().zip(sequence.parse().ok())
    });
    (id.unwrap_or_default(), entry.flat_map(Reply::into_items).collect())
}

impl Settings {
    #[inline]
    pub(crate) fn notifications(&self) -> Notifications {
        Notifications(self.notifications.load(Ordering::Relaxed))
    }

    #[inline]
    pub(crate) fn orders_by_key(&self) -> bool {
        self.orders_by_key.load(Ordering::Relaxed)
    }

    pub(crate) fn rdb_format(&self) -> Format {
        Format::ALL[self.rdb_format.load(Ordering::Relaxed)]
    }

    /// Waits until they have been read once. A node without clients never reads them.
    pub async fn load(&self) {
        if self.entry.borrow().is_none() {
            self.is_wanted.notify_one();
            // The client's commands will report what is wrong with the cluster.
            let _ = timeout(LOAD_WAIT, self.entry.subscribe().wait_for(Option::is_some)).await;
        }
    }

    /// Runs forever.
    pub async fn follow(&self, thread: &Thread) {
        self.is_wanted.notified().await;
        loop {
            if self.follow_once(thread).await.is_err() {
                sleep(POLL_INTERVAL).await;
            }
        }
    }

    async fn follow_once(&self, thread: &Thread) -> Result<(), Stop> {
        if thread.engine.existing(INTERNAL).is_none() {
            self.entry.send_modify(|entry| _ = entry.get_or_insert_default());
            sleep(POLL_INTERVAL).await;
            return Ok(());
        }
        let (time, sequence) = self.read(thread).await?;
        // A restart of the cluster or a restore can also bring an older entry back.
        thread
            .engine
            .wait_until(INTERNAL, &[b"_xready", STREAM, format!("{time}-{sequence}").as_bytes()])
            .await
            .map(drop)
    }

    /// Applies the stored settings, and returns the ID of their entry.
    async fn read(&self, thread: &Thread) -> Result<(u64, u64), Stop> {
        let before = *self.entry.borrow();
        let (id, fields) = last_entry(thread.engine.call(INTERNAL, &READ).await?);
        let value = |name: &str| {
            fields.chunks(2).find(|pair| pair[0].as_bytes() == Some(name.as_bytes()))?.get(1)?.as_bytes()
        };
        // A restored backup can bring this setting to a cluster whose data nodes lack the formats.
        let format = value(RDB_FORMAT)
            .filter(|name| thread.handle.cluster_version() >= needed_version(RDB_FORMAT, name));
        let format = format.and_then(|name| Format::parse(name).ok()).unwrap_or_default();
        self.entry.send_modify(|entry| {
            // Another reading may have overtaken this one.
            if *entry == before || *entry < Some(id) {
                let notifications =
                    value(NOTIFY).and_then(|text| Notifications::parse(text).ok()).unwrap_or_default();
                self.notifications.store(notifications.0, Ordering::Relaxed);
                self.orders_by_key.store(value(ORDER).map(parse_order) == Some(Ok(true)), Ordering::Relaxed);
                self.rdb_format.store(format as usize, Ordering::Relaxed);
                *entry = Some(id);
            }
        });
        thread.server.changes.reconsider();
        Ok(id)
    }

    /// Stores valid values for some settings.
    pub async fn change(&self, thread: &Thread, changes: &[(&str, &[u8])]) -> Result<(), Stop> {
        let version = thread.handle.cluster_version();
        for &(name, value) in changes {
            let needed = needed_version(name, value);
            if version < needed {
                return Err(version.unsupported(name, needed).into());
            }
        }
        // Earlier writes are reported by the earlier setting.
        if self.notifications().is_enabled() {
            thread.server.changes.catch_up(thread).await?;
        }
        let store = async |tx: &mut Transaction<'_>| {
            tx.lock([(INTERNAL, STREAM, true)]).await?;
            let (_, old) = last_entry(tx.call(INTERNAL, &READ).await?);
            let old = old.chunks(2).filter_map(|pair| {
                Some((str::from_utf8(pair[0].as_bytes()?).ok()?, pair.get(1)?.as_bytes()?))
            });
            let all: std::collections::BTreeMap<_, _> = old.chain(changes.iter().copied()).collect();
            let mut add: Vec<&[u8]> = vec![b"xadd", STREAM, b"maxlen", b"1", b"*"];
            add.extend(all.into_iter().flat_map(|(name, value)| [name.as_bytes(), value]));
            tx.call(INTERNAL, &add).await
        };
        thread.engine.transact(store).await?;
        self.read(thread).await?;
        sleep(PROPAGATION).await;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn notification_classes_are_reported_as_redis_does() {
        for (given, reported) in [("KA", "AK"), ("gKE$", "g$KE"), ("Ezx", "zxE"), ("", "")] {
            assert_eq!(Notifications::parse(given.as_bytes()).unwrap().text(), reported);
        }
        assert!(Notifications::parse(b"Kq").is_err() && Notifications::parse(b"Km").is_err());
    }
}
