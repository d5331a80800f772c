//! `INFO`. Memory and keys are the cluster's; the rest describes this API node.

use std::{
    fmt::Display,
    sync::{
        LazyLock,
        atomic::{AtomicU64, Ordering},
    },
    time::{Duration, Instant},
};

use tokio::sync::Mutex;
use twofold_apinode_common::evictions;
use twofold_redis::{
    layout::{DATABASES, heads_name, pages_name},
    spec,
};
use twofold_runtime::clock::random_seed;
use twofold_sql_accounts::name::TableName;
use twofold_sql_bind::system::{System, table_usage};

use super::{config::eviction_policy, inspect};
use crate::{
    Server, Thread, pubsub,
    stats::{Counter, command_totals, error_totals, total},
    user::User,
};

const SECTIONS: [&str; 10] = [
    "Server",
    "Clients",
    "Memory",
    "Persistence",
    "Stats",
    "Replication",
    "Commandstats",
    "Errorstats",
    "Cluster",
    "Keyspace",
];
/// Some libraries send a plain `INFO` on every connection, which must not query every worker each time.
const USAGE_AGE_MAX: Duration = Duration::from_secs(1);

/// Identifies this run of the process, in 40 hexadecimal digits.
static RUN_ID: LazyLock<String> =
    LazyLock::new(|| (0..5).map(|_| format!("{:08x}", random_seed() as u32)).collect());

#[derive(Clone, Copy, Default)]
struct Usage {
    keys: [u64; DATABASES as usize],
    bytes: u64,
    evicted: u64,
    expired: u64,
    /// The most `bytes` that this node has measured.
    peak_bytes: u64,
    channels: usize,
}

/// The latest usage, and when it was requested.
#[derive(Default)]
pub(crate) struct UsageCache {
    latest: Mutex<Option<(Instant, Option<Usage>)>>,
    peak_bytes: AtomicU64,
}

/// The usage as of at most `age` before `now`, or `None` if the cluster does not respond.
async fn usage(thread: &Thread, now: Instant, age: Duration) -> Option<Usage> {
    let mut cached = thread.server.usage.latest.lock().await;
    if cached.is_none_or(|(requested, _)| requested + age < now) {
        *cached = Some((Instant::now(), measure(thread).await));
    }
    cached.and_then(|(_, usage)| usage)
}

async fn measure(thread: &Thread) -> Option<Usage> {
    let (catalog, mut usage) = (thread.handle.tables().newest(), Usage::default());
    let names = (0..DATABASES).flat_map(|db| [(Some(db), heads_name(db)), (None, pages_name(db))]);
    let (databases, tables): (Vec<_>, Vec<_>) = names
        .filter_map(|(db, name)| {
            Some((db, (TableName::from_catalog(&name), catalog.table(&name).ok()?.clone())))
        })
        .unzip();
    let inspected = inspect(thread, System::Tables.subject()).await.ok()?;
    for (db, table) in databases.into_iter().zip(table_usage(&inspected, &tables)) {
        usage.bytes += table.row_bytes + table.index_bytes;
        if let Some(db) = db {
            usage.keys[usize::from(db)] = table.rows;
        }
    }
    (usage.evicted, usage.expired) = evictions::count_keys(&thread.handle).await;
    usage.peak_bytes =
        thread.server.usage.peak_bytes.fetch_max(usage.bytes, Ordering::Relaxed).max(usage.bytes);
    usage.channels = pubsub::count_channels(&thread.volatile).await.unwrap_or(0);
    Some(usage)
}

/// `is_cluster` is whether the client has connected to the discovery port.
pub(super) async fn report(thread: &Thread, user: &User, requested: &[&[u8]], is_cluster: bool) -> String {
    let is_named = |name: &str| requested.iter().any(|word| word.eq_ignore_ascii_case(name.as_bytes()));
    let wants_all = requested.is_empty() || ["default", "all", "everything"].into_iter().any(is_named);
    let usage = match ["memory", "stats", "keyspace"].into_iter().any(is_named) {
        true => usage(thread, Instant::now(), Duration::ZERO).await,
        false if wants_all => usage(thread, Instant::now(), USAGE_AGE_MAX).await,
        false => None,
    };
    let is_wanted = |name: &&str| {
        is_named(name) || wants_all && (*name != "Commandstats" || is_named("all") || is_named("everything"))
    };
    let sections = SECTIONS.into_iter().filter(is_wanted).map(|name| {
        let mut section = Section(format!("# {name}\r\n"));
        match name {
            "Server" => section.server(thread, is_cluster),
            "Clients" => section.clients(&thread.server),
            "Memory" => section.memory(thread, usage),
            "Persistence" => {
                section.zeros(&["loading", "rdb_bgsave_in_progress", "aof_rewrite_in_progress"]);
                section.field("aof_enabled", 1);
            }
            "Stats" => section.stats(&thread.server, usage),
            "Replication" => {
                section.field("role", "master");
                section.zeros(&["connected_slaves", "master_repl_offset"]);
            }
            "Commandstats" => section.commands(&thread.server),
            "Errorstats" => error_totals(&thread.server.stats).iter().for_each(|(code, count)| {
                section.field(&format!("errorstat_{code}"), format!("count={count}"))
            }),
            "Cluster" => section.field("cluster_enabled", u8::from(is_cluster)),
            _ => section.keyspace(user, &usage.unwrap_or_default()),
        }
        section.0
    });
    sections.collect::<Vec<_>>().join("\r\n")
}

struct Section(String);

impl Section {
    fn field(&mut self, name: &str, value: impl Display) {
        self.0 += &format!("{name}:{value}\r\n");
    }

    fn zeros(&mut self, names: &[&str]) {
        names.iter().for_each(|name| self.field(name, 0));
    }

    fn server(&mut self, thread: &Thread, is_cluster: bool) {
        let uptime = thread.server.started.elapsed().as_secs();
        self.field("redis_version", thread.server.version());
        self.field("twofold_version", env!("CARGO_PKG_VERSION"));
        self.field("redis_mode", if is_cluster { "cluster" } else { "standalone" });
        self.field("os", std::env::consts::OS);
        self.field("arch_bits", usize::BITS);
        self.field("process_id", std::process::id());
        self.field("run_id", &*RUN_ID);
        self.field("tcp_port", thread.server.port);
        self.field("server_time_usec", thread.handle.cluster_time().0 * 1000);
        self.field("uptime_in_seconds", uptime);
        self.field("uptime_in_days", uptime / 86_400);
    }

    fn clients(&mut self, server: &Server) {
        self.field("connected_clients", server.seats.taken());
        self.field("maxclients", server.seats.most());
        self.field("blocked_clients", server.clients.blocked());
        self.field("tracking_clients", server.tracking.clients());
    }

    fn memory(&mut self, thread: &Thread, usage: Option<Usage>) {
        if let Some(Usage { bytes, peak_bytes, .. }) = usage {
            for (name, bytes) in [("used_memory", bytes), ("used_memory_peak", peak_bytes)] {
                self.field(name, bytes);
                self.field(&format!("{name}_human"), format!("{:.2}M", bytes as f64 / f64::from(1 << 20)));
            }
        }
        self.field("number_of_cached_scripts", crate::script::cached_scripts());
        self.field("maxmemory", 0);
        self.field("maxmemory_policy", eviction_policy(thread));
        self.field(
            "mem_clients_normal",
            twofold_apinode_common::memory::used(twofold_apinode_common::memory::Purpose::RedisBuffers),
        );
    }

    fn stats(&mut self, server: &Server, usage: Option<Usage>) {
        let [accepted, refused] = server.seats.counted();
        self.field("total_connections_received", accepted);
        self.field("total_commands_processed", total(&server.stats, Counter::Commands));
        self.field("instantaneous_ops_per_sec", server.rate.update(total(&server.stats, Counter::Commands)));
        self.field("total_net_input_bytes", total(&server.stats, Counter::ReadBytes));
        self.field("total_net_output_bytes", total(&server.stats, Counter::WrittenBytes));
        self.field("rejected_connections", refused);
        self.field("evicted_clients", total(&server.stats, Counter::Overflows));
        if let Some(usage) = usage {
            self.field("expired_keys", usage.expired);
            self.field("evicted_keys", usage.evicted);
            self.field("pubsub_channels", usage.channels);
        }
        let [reads, misses] = [Counter::Reads, Counter::Misses].map(|counter| total(&server.stats, counter));
        self.field("keyspace_hits", reads.saturating_sub(misses));
        self.field("keyspace_misses", misses);
        for (name, count) in ["keys", "items", "prefixes"].into_iter().zip(server.tracking.totals()) {
            self.field(&format!("tracking_total_{name}"), count);
        }
        self.field("total_error_replies", total(&server.stats, Counter::ErrorReplies));
    }

    fn commands(&mut self, server: &Server) {
        for spec in spec::all() {
            let [calls, time, rejected, failed] = command_totals(&server.stats, spec);
            if calls + rejected > 0 {
                let mean = time as f64 / calls.max(1) as f64;
                let totals = format!(
                    "calls={calls},usec={time},usec_per_call={mean:.2},rejected_calls={rejected},failed_calls={failed}"
                );
                self.field(&format!("cmdstat_{}", spec.name), totals);
            }
        }
    }

    fn keyspace(&mut self, user: &User, usage: &Usage) {
        for (db, keys) in (0..DATABASES).zip(usage.keys).filter(|&(db, keys)| keys > 0 && user.may_read(db)) {
            // Expiry times are not counted, but parsers of this line require all three fields.
            self.field(&format!("db{db}"), format!("keys={keys},expires=0,avg_ttl=0"));
        }
    }
}
