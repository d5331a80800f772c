//! `CONFIG`: the Redis settings that describe this server's behavior.

use std::{
    collections::BTreeMap,
    sync::{Mutex, atomic::Ordering},
};

use twofold_apinode_common::lock;
use twofold_redis::{
    fault::{Fault, Result, check_size},
    glob,
    layout::{DATABASES, heads_name},
    number,
    rdb::Format,
    request::BULK_MAX,
    resp::Output,
    spec::Command,
};
use twofold_redis_engine::Stop;
use twofold_sql_accounts::privilege::Privilege;

use super::slowlog;
use crate::{
    Thread,
    pubsub::MAILBOX_BYTES_MAX,
    settings::{NOTIFY, Notifications, ORDER, RDB_FORMAT, parse_order},
    tracking,
    user::User,
    words::{keyword, other_subcommand},
};

const USAGE: &[&str] =
    &["GET <pattern> [<pattern> ...]", "SET <name> <value> [<name> <value> ...]", "RESETSTAT"];
const PATTERN_BYTES_MAX: usize = 4096;
const SLOW_THRESHOLD: &str = "slowlog-log-slower-than";
const TRACKED_KEYS: &str = "tracking-table-max-keys";
const SLOW_LENGTH: &str = "slowlog-max-len";

const FIXED: &[(&str, &str)] = &[
    ("appendonly", "yes"),
    ("busy-reply-threshold", "5000"),
    ("client-query-buffer-limit", "1073741824"),
    ("cluster-enabled", "no"),
    ("lua-time-limit", "5000"),
    ("maxmemory", "0"),
    ("min-replicas-to-write", "0"),
    ("replica-read-only", "yes"),
    ("save", ""),
    ("stream-node-max-entries", "100"),
    ("slave-read-only", "yes"),
    ("timeout", "0"),
];

/// The settings that tune Redis's memory layout. Applications set them at startup, so they are stored, without effect.
pub(crate) struct Thresholds(Mutex<BTreeMap<String, i64>>);

impl Default for Thresholds {
    fn default() -> Thresholds {
        let defaults = [
            ("hash-max-listpack-entries", 512),
            ("hash-max-listpack-value", 64),
            ("list-compress-depth", 0),
            ("list-max-listpack-size", -2),
            ("set-max-intset-entries", 512),
            ("zset-max-listpack-entries", 128),
            ("zset-max-listpack-value", 64),
        ];
        Thresholds(Mutex::new(defaults.map(|(name, value)| (name.to_owned(), value)).into()))
    }
}

pub(super) fn eviction_policy(thread: &Thread) -> &'static str {
    let tables = thread.handle.tables().newest();
    let is_cache = |db| tables.table(&heads_name(db)).is_ok_and(|heads| heads.is_cache());
    if (0..DATABASES).any(is_cache) { "allkeys-lru" } else { "noeviction" }
}

fn settings(thread: &Thread) -> BTreeMap<String, String> {
    let derived = [
        ("appendfsync", if thread.handle.durability().is_disk() { "always" } else { "everysec" }.into()),
        ("databases", DATABASES.to_string()),
        ("maxclients", thread.server.seats.most().to_string()),
        ("maxmemory-policy", eviction_policy(thread).into()),
        ("port", thread.server.port.to_string()),
        ("proto-max-bulk-len", BULK_MAX.to_string()),
        (
            "client-output-buffer-limit",
            format!("normal {} 0 0 slave 0 0 0 pubsub {MAILBOX_BYTES_MAX} 0 0", 1 << 30),
        ),
        (TRACKED_KEYS, thread.server.tracking.keys_max().to_string()),
        (NOTIFY, thread.server.settings.notifications().text()),
        (ORDER, if thread.server.settings.orders_by_key() { "key" } else { "connection" }.into()),
        (RDB_FORMAT, thread.server.settings.rdb_format().name().into()),
        (SLOW_THRESHOLD, thread.server.slow_log.threshold.load(Ordering::Relaxed).to_string()),
        (SLOW_LENGTH, thread.server.slow_log.length.load(Ordering::Relaxed).to_string()),
    ];
    let fixed = FIXED.iter().map(|&(name, value)| (name, value.to_owned()));
    let mut settings: BTreeMap<_, _> =
        fixed.chain(derived).map(|(name, value)| (name.to_owned(), value)).collect();
    for (name, value) in lock(&thread.server.thresholds.0).iter() {
        settings.extend(
            [name.clone(), name.replace("listpack", "ziplist")].map(|name| (name, value.to_string())),
        );
    }
    settings
}

pub(super) async fn run(
    thread: &Thread,
    user: &User,
    command: &Command<'_>,
    out: &mut Output,
) -> Result<(), Stop> {
    match (keyword(command.args[1]).as_str(), &command.args[2..]) {
        ("get", patterns @ [_, ..]) => {
            check_size(
                "a list of patterns",
                patterns.iter().map(|pattern| pattern.len() + 1).sum(),
                PATTERN_BYTES_MAX,
            )?;
            let mut settings = settings(thread);
            settings.retain(|name, _| {
                patterns.iter().any(|pattern| glob::matches(&pattern.to_ascii_lowercase(), name.as_bytes()))
            });
            out.map(settings.len() as u64);
            settings
                .iter()
                .flat_map(|(name, value)| [name, value])
                .for_each(|word| out.bulk(word.as_bytes()));
        }
        ("set", pairs @ [_, _, ..]) => {
            user.require_global(Privilege::Super)?;
            set(thread, pairs).await?;
            out.ok();
        }
        ("resetstat", []) => {
            user.require_global(Privilege::Super)?;
            thread.server.seats.reset();
            thread.server.stats.iter().for_each(|stats| stats.reset());
            out.ok();
        }
        _ => other_subcommand(command, USAGE, out)?,
    }
    Ok(())
}

/// Applies all pairs or none.
async fn set(thread: &Thread, pairs: &[&[u8]]) -> Result<(), Stop> {
    let (settings, server) = (settings(thread), &thread.server);
    let (mut numbers, mut shared) = (Vec::new(), Vec::new());
    for pair in pairs.chunks(2) {
        let [name, value] = pair else { return Err(Fault::SYNTAX.into()) };
        let name = keyword(name);
        let failed = |reason: &str| {
            Fault::reply(format!("ERR CONFIG SET failed (possibly related to argument '{name}') - {reason}"))
        };
        let Some(current) = settings.get(&name) else {
            return Err(Fault::reply(format!(
                "ERR Unknown option or number of arguments for CONFIG SET - '{name}'"
            ))
            .into());
        };
        let canonical = name.replace("ziplist", "listpack");
        match name.as_str() {
            NOTIFY => shared.extend(
                (Notifications::parse(value).map_err(failed)? != server.settings.notifications())
                    .then_some((NOTIFY, *value)),
            ),
            ORDER => shared.extend(
                (parse_order(value).map_err(failed)? != server.settings.orders_by_key())
                    .then_some((ORDER, *value)),
            ),
            RDB_FORMAT => shared.extend(
                (Format::parse(value).map_err(failed)? != server.settings.rdb_format())
                    .then_some((RDB_FORMAT, *value)),
            ),
            name if [SLOW_THRESHOLD, SLOW_LENGTH, TRACKED_KEYS].contains(&name)
                || lock(&server.thresholds.0).contains_key(&canonical) =>
            {
                let number = number::integer(value)
                    .map_err(|_| failed("argument couldn't be parsed into an integer"))?;
                let (least, most) = match name {
                    SLOW_LENGTH => (0, slowlog::LENGTH_MAX),
                    TRACKED_KEYS => (1, tracking::KEYS_MAX as i64),
                    _ => (i64::MIN, i64::MAX),
                };
                if !(least..=most).contains(&number) {
                    return Err(
                        failed(&format!("argument must be between {least} and {most} inclusive")).into()
                    );
                }
                numbers.push((canonical, number));
            }
            _ if *current == keyword(value) => {}
            _ => return Err(failed(&format!("CONFIG cannot change it from '{current}' in Twofold")).into()),
        }
    }
    if !shared.is_empty() {
        server.settings.change(thread, &shared).await?;
    }
    for (name, number) in numbers {
        match name.as_str() {
            SLOW_THRESHOLD => server.slow_log.threshold.store(number, Ordering::Relaxed),
            TRACKED_KEYS => server.tracking.set_keys_max(number as usize, &thread.stats),
            SLOW_LENGTH => server.slow_log.length.store(number, Ordering::Relaxed),
            _ => _ = lock(&server.thresholds.0).insert(name, number),
        }
    }
    Ok(())
}
