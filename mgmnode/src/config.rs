//! Reading `twofold.toml`: one file for the whole cluster, complete with defaults, every fault with its line.

pub(crate) mod roster;
mod sql_profile;

use std::{collections::BTreeMap, fmt, ops::RangeInclusive};

use toml::{
    Spanned,
    de::{DeTable, DeValue},
};
use twofold_proto::{
    Durability,
    catalog::{schema::NAME_BYTES_MAX, sql_profile::SqlSettings},
    config::{Address, ApiNodeConfig, ClusterConfig, DataNodeConfig, ManagementNodeConfig, MemcachedPrefix},
    error::Error,
    format::ClusterVersion,
    ids::NodeId,
    limits::{DATA_NODES_MAX, REPLICAS_MAX, WORKERS_MAX},
};

pub use self::sql_profile::{parse_profile, write_with_sql};
pub(crate) use self::{
    roster::check_nodes,
    sql_profile::{DURABILITY, LOCK_WAIT_TIMEOUT, REPEATABLE_READ, SQL_PROFILE, in_effect},
};

/// The most management nodes that a cluster can have.
pub const MANAGEMENT_NODES_MAX: usize = 5;
/// The largest id of a listed node.
pub const NODE_ID_MAX: u16 = 255;
/// The least that a data node can work with, in bytes.
const DATA_MEMORY_MIN: u64 = 16 << 20;
/// Least [`ClusterConfig::redo_bytes`]: some segments, and room for checkpoints to keep pace.
const REDO_MIN: u64 = 256 << 20;
/// The minimum of `change_retention`, in bytes.
const RETENTION_MIN: u64 = 64 << 20;
/// The minimum of `transaction_memory` and `snapshot_memory`, in bytes.
const BUDGET_MIN: u64 = 1 << 20;
/// The maximum of `lease_ms`.
pub(crate) const LEASE_MS_MAX: u32 = 60_000;
/// A setting that only `twofold config set` and SQL can change. The catalog holds it.
pub(crate) const READ_ONLY: &str = "read_only";
const LOOPBACK: &str = "127.0.0.1";

/// What `twofold.toml` can say: one key of one section.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Setting {
    /// The section: `cluster`, `mgm`, `data`, `api`, `memcached` or `nodes`.
    pub section: &'static str,
    /// The key.
    pub key: &'static str,
    /// The default as it would be written; empty where there is none.
    pub default: &'static str,
    /// What it means and what it may be.
    pub meaning: &'static str,
}

macro_rules! settings {
    ($($section:literal: $key:literal = $default:literal, $meaning:literal;)*) => {
        /// All settings, in the order in which they are explained.
        pub const SETTINGS: &[Setting] =
            &[$(Setting { section: $section, key: $key, default: $default, meaning: $meaning }),*];
    };
}

settings! {
    "cluster": "name" = "\"local\"", "cluster name, 1 to 63 letters, digits, '-', '_', '.'; nodes with another cluster name are rejected";
    "cluster": "replicas" = "2", "copies of each row, 1 to 4; the number of data nodes must be a multiple of it";
    "cluster": "data_memory" = "\"1GiB\"", "memory for rows and indexes of each data node, 16MiB or more";
    "cluster": "redo_bytes" = "\"1GiB\"", "redo log size per data node, 256MiB or more; writes wait when it is nearly full";
    "cluster": "flush_ms" = "100", "time within which commits are flushed to disk, 1 to 1000";
    "cluster": "heartbeat_ms" = "50", "interval between a data node's heartbeats to other data nodes and management nodes, 1 to 10000";
    "cluster": "lease_ms" = "250", "how long an acknowledged heartbeat lets a node serve, from 3 times heartbeat_ms to 60000; under overload, up to 8 times as long";
    "cluster": "failure_ms" = "500", "time without a heartbeat after which a node is declared failed, from lease_ms to 600000; under overload, up to 8 times as long";
    "cluster": "epoch_ms" = "20", "duration of an epoch, 1 to 10000";
    "cluster": "lock_wait_timeout_ms" = "5000", "how long an operation waits for a lock, 1 to 3600000";
    "cluster": "idle_transaction_ms" = "60000", "idle time after which a transaction is rolled back, 1 to 86400000";
    "cluster": "transaction_memory" = "\"512MiB\"", "memory of each data node for the locks and pending writes of open transactions, 1MiB or more";
    "cluster": "snapshot_memory" = "\"256MiB\"", "memory of each data node for old row versions that snapshots need, 1MiB or more";
    "cluster": "repeatable_read" = "\"serializable\"", "default behavior of SQL's REPEATABLE READ: \"serializable\" or \"snapshot\"";
    "cluster": "change_retention" = "\"1GiB\"", "recent redo that each data node keeps on disk for change streams, backups and replication, 64MiB or more";
    "cluster": "durability" = "\"disk\"", "when commits are acknowledged, unless the client, API node or table chooses: \"disk\", once all replicas have flushed them, or \"memory\"";
    "cluster": "sql_profile" = "\"innodb\"", "defaults for SQL: \"innodb\" gives MySQL's isolation level and lock waits, \"twofold\" READ COMMITTED and short waits; an upgraded cluster keeps its value; repeatable_read and lock_wait_timeout_ms override it if they are given";
    "mgm": "id" = "1", "management node ID, 1 to 255; without any [[mgm]] section, node 1 is implied";
    "mgm": "host" = "\"127.0.0.1\"", "host name or address at which other nodes reach this node";
    "mgm": "port" = "1186", "port for nodes, the command line and gRPC";
    "mgm": "web_port" = "1188", "port of the web console and the Prometheus metrics";
    "data": "id" = "", "data node ID, 1 to 255; node groups are formed in ID order";
    "data": "host" = "", "host name or address at which other nodes reach this node";
    "data": "port" = "2202 + index", "port to listen on; index is the data node's position in ID order, from 0";
    "data": "workers" = "0", "number of worker threads, up to 64; 0: one per core";
    "api": "id" = "21", "API node ID, 1 to 255; without any [[api]] section, node 21 is implied";
    "api": "host" = "\"127.0.0.1\"", "address that its frontends listen on";
    "api": "grpc_port" = "50051", "gRPC port";
    "api": "memcached_port" = "11211", "port of the memcached protocol";
    "api": "sql_port" = "3306", "SQL port (MySQL protocol)";
    "api": "redis_port" = "", "port of the Redis protocol, usually 6379; disabled if omitted";
    "api": "http_port" = "", "port of the HTTP/JSON API, usually 4406; disabled if omitted";
    "api": "metrics_port" = "9464", "port of the Prometheus metrics";
    "api": "threads" = "0", "number of threads, up to 64; 0: one per core";
    "memcached": "prefix" = "", "memcached keys with this prefix, 1 to 100 printable characters, are stored in a separate table";
    "memcached": "table" = "", "table for these keys; looked up when such a key is used";
    "memcached": "key" = "", "the table's single primary key column; holds the part of the key after the prefix";
    "memcached": "value" = "", "value column, or several columns separated by |; their values are then separated by | too";
    "memcached": "flags" = "\"\"", "flags column; if omitted, flags must be 0";
    "nodes": "revision" = "", "number of online node changes; `twofold config show` generates this section";
    "nodes": "names" = "", "names of present and removed nodes, by ID";
    "nodes": "joining" = "", "ID of a management node that does not vote yet, if any";
    "nodes": "leaving" = "", "ID of a management node that is being removed, if any";
}

/// A line of text for each setting, grouped by section.
pub fn explain() -> String {
    let mut text = String::new();
    let mut section = "";
    for setting in SETTINGS {
        if setting.section != section {
            let gap = if section.is_empty() { "" } else { "\n" };
            section = setting.section;
            text += &match section {
                "cluster" | "nodes" => format!("{gap}[{section}]\n"),
                _ => format!("{gap}[[{section}]]\n"),
            };
        }
        text += &explained(setting);
    }
    text += "\nAll [cluster] settings except name and replicas can be changed online with `twofold config set \
     KEY VALUE`; `config unset KEY` reverts the change\n";
    text
}

fn explained(setting: &Setting) -> String {
    let default = if setting.default.is_empty() { "no default" } else { setting.default };
    format!("{:<21} {:<13} {}\n", setting.key, default, setting.meaning)
}

/// The same of one setting, with its section; some are in several.
///
/// # Errors
/// If there is none of this name.
pub fn explain_one(key: &str) -> Result<String, String> {
    let of_key = SETTINGS.iter().filter(|setting| setting.key == key);
    let text: String = of_key
        .map(|setting| format!("{:<9} {}", format!("[{}]", setting.section), explained(setting)))
        .collect();
    if text.is_empty() {
        let keys = SETTINGS.iter().map(|setting| setting.key);
        let all = "`twofold config explain` lists all settings";
        return Err(format!("unknown setting `{key}`; {}", suggestion(key, keys, all)));
    }
    Ok(text)
}

/// What stays as it is once there is data, and why.
const FIXED: [(&str, &str); 3] = [
    ("name", "it identifies the cluster to all nodes and in their data directories"),
    ("replicas", "it determines which nodes hold which rows; use `twofold replicas add` or `remove`"),
    ("partitions", "each key is permanently assigned to one partition"),
];
const NODE_KEYS: [&str; 9] = ["id", "mgm", "data", "api", "nodes", "revision", "names", "joining", "leaving"];
const LONGEST_VALUE: usize = 100;

/// The settings of `[cluster]`, and their values as a file has them.
fn cluster_settings(config: &ClusterConfig) -> [(&'static str, String); 16] {
    let repeatable_read = if config.snapshot_repeatable_read { "snapshot" } else { "serializable" };
    [
        ("name", format!("\"{}\"", config.name)),
        ("replicas", config.replicas.to_string()),
        ("data_memory", format!("\"{}\"", size_text(config.data_memory))),
        ("redo_bytes", format!("\"{}\"", size_text(config.redo_bytes))),
        ("flush_ms", config.flush_ms.to_string()),
        ("heartbeat_ms", config.heartbeat_ms.to_string()),
        ("lease_ms", config.lease_ms.to_string()),
        ("failure_ms", config.failure_ms.to_string()),
        ("epoch_ms", config.epoch_ms.to_string()),
        ("lock_wait_timeout_ms", config.lock_wait_timeout_ms.to_string()),
        ("idle_transaction_ms", config.idle_transaction_ms.to_string()),
        ("transaction_memory", format!("\"{}\"", size_text(config.transaction_memory))),
        ("snapshot_memory", format!("\"{}\"", size_text(config.snapshot_memory))),
        ("repeatable_read", format!("\"{repeatable_read}\"")),
        ("change_retention", format!("\"{}\"", size_text(config.change_retention))),
        ("durability", format!("\"{}\"", config.durability)),
    ]
}

/// Checks that every node of a cluster at `version` knows the setting `key`.
pub(crate) fn check_supported(key: &str, version: ClusterVersion) -> Result<(), Error> {
    let since = match key {
        DURABILITY => ClusterVersion::V25,
        _ => ClusterVersion::OLDEST,
    };
    if version < since { Err(version.unsupported(&format!("the setting `{key}`"), since)) } else { Ok(()) }
}

/// Returns `config` with defaults in place of the settings that `version` lacks.
pub(crate) fn supported_part(config: &ClusterConfig, version: ClusterVersion) -> ClusterConfig {
    if version >= ClusterVersion::V25 {
        return config.clone();
    }
    ClusterConfig { durability: Durability::Disk, ..config.clone() }
}

/// The value of a setting of `[cluster]`, as a file has it.
pub fn value(config: &ClusterConfig, key: &str) -> Option<String> {
    cluster_settings(config).into_iter().find_map(|(other, value)| (other == key).then_some(value))
}

/// The settings of `[cluster]` that two configs have differently, with both values.
pub(crate) fn differences(
    one: &ClusterConfig,
    other: &ClusterConfig,
) -> impl Iterator<Item = (&'static str, String, String)> {
    let pairs = cluster_settings(one).into_iter().zip(cluster_settings(other));
    pairs.filter(|((_, one), (_, other))| one != other).map(|((key, one), (_, other))| (key, one, other))
}

/// The key of a setting that can be changed while the cluster runs.
///
/// # Errors
/// Why it cannot, or that there is none of this name.
pub(crate) fn changeable(key: &str) -> Result<&'static str, String> {
    if NODE_KEYS.contains(&key) {
        return Err(format!(
            "`{key}` is not a [cluster] setting: change nodes with `twofold node` and `twofold group`"
        ));
    }
    if let Some((_, why)) = FIXED.iter().find(|(fixed, _)| *fixed == key) {
        return Err(format!(
            "`{key}` cannot be changed: {why}. To use another value, create a new cluster and copy \
             the tables to it"
        ));
    }
    let is_fixed = |key: &str| FIXED.iter().any(|(fixed, _)| *fixed == key);
    let of_cluster = SETTINGS.iter().filter(|setting| setting.section == "cluster" && !is_fixed(setting.key));
    let keys: Vec<&'static str> = of_cluster.map(|setting| setting.key).chain([READ_ONLY]).collect();
    if let Some(known) = keys.iter().find(|known| **known == key) {
        return Ok(known);
    }
    if SETTINGS.iter().any(|setting| setting.key == key) {
        return Err(format!(
            "`{key}` is not a [cluster] setting: change it in the twofold.toml of all management \
             nodes, restart them, and then restart the affected nodes"
        ));
    }
    let all = format!("these can be changed: {}", keys.join(", "));
    Err(format!("unknown setting `{key}`; {}", suggestion(key, keys.into_iter(), &all)))
}

/// The config with other values of some settings of `[cluster]`, as a file has them.
///
/// # Errors
/// What is wrong with them, or with what they make together with the others.
pub fn change<'s>(
    config: &ClusterConfig,
    settings: impl Iterator<Item = (&'s str, &'s str)>,
) -> Result<ClusterConfig, String> {
    let text: String = settings.map(|(key, value)| format!("{key} = {value}\n")).collect();
    let table = DeTable::parse(&text).map_err(|error| error.message().to_string())?;
    let mut reader = Reader { text: &text, problems: Vec::new() };
    let section = Section { kind: "cluster", line: 1, table: Some(table.get_ref()) };
    reader.unknown_keys(&section);
    let changed = reader.settings(&section, config);
    reader.sql_settings(&section);
    if reader.problems.is_empty() {
        reader.relations(&changed, &Lines::default());
    }
    let problems: Vec<String> = reader.problems.into_iter().map(|problem| problem.text).collect();
    if problems.is_empty() { Ok(changed) } else { Err(problems.join("; ")) }
}

/// What people say as a value, as a file has it: they leave out quotes.
///
/// # Errors
/// If it is no value of any setting.
pub fn quoted(value: &str) -> Result<String, String> {
    let value = value.trim().trim_matches('"');
    if value.len() > LONGEST_VALUE || !value.chars().all(|c| c.is_ascii_alphanumeric() || " _.+-".contains(c))
    {
        return Err("the value must be a number, a word, or a size such as 1GiB".into());
    }
    let is_number = value.bytes().all(|c| c.is_ascii_digit()) && !value.is_empty();
    Ok(if is_number { value.into() } else { format!("\"{value}\"") })
}

/// One fault.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Problem {
    /// Its line, from 1.
    pub line: usize,
    /// What is wrong, and what would be right.
    pub text: String,
}

/// Why a config is refused.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ConfigError {
    /// The file.
    pub file: String,
    /// What is wrong with it, by line; never empty.
    pub problems: Vec<Problem>,
}

impl fmt::Display for ConfigError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (index, problem) in self.problems.iter().enumerate() {
            let end = if index == 0 { "" } else { "\n" };
            write!(f, "{end}{}:{}: {}", self.file, problem.line, problem.text)?;
        }
        Ok(())
    }
}

/// Reads a config. `file` is its name for error texts.
///
/// # Errors
/// All faults that can be told from each other; those between settings only once each setting for itself is right.
pub fn read(file: &str, text: &str) -> Result<ClusterConfig, ConfigError> {
    read_with_sql(file, text).map(|(config, _)| config)
}

/// Like [`read`], with what the file says about SQL.
///
/// # Errors
/// As [`read`].
pub fn read_with_sql(file: &str, text: &str) -> Result<(ClusterConfig, SqlSettings), ConfigError> {
    let parsed = DeTable::parse(text);
    let mut reader = Reader { text, problems: Vec::new() };
    let config = match &parsed {
        Ok(table) => reader.config(table.get_ref()),
        Err(error) => {
            let line = error.span().map_or(1, |span| reader.line_at(span.start));
            let message = error.message().lines().collect::<Vec<_>>().join(", ");
            reader.fault(line, format!("invalid TOML: {message}"));
            None
        }
    };
    reader.problems.sort();
    match config {
        Some(config) if reader.problems.is_empty() => Ok(config),
        _ => Err(ConfigError { file: file.into(), problems: reader.problems }),
    }
}

/// The config as a file that says everything. [`read`] gives the same config again. `source`: what is said beside a setting of `[cluster]`.
pub fn write(config: &ClusterConfig, source: impl Fn(&str) -> String) -> String {
    write_cluster(cluster_settings(config), |_| true, source) + &write_nodes(config)
}

/// The section `[cluster]`. Settings that are not given are comments.
fn write_cluster(
    settings: impl IntoIterator<Item = (&'static str, String)>,
    is_given: impl Fn(&str) -> bool,
    source: impl Fn(&str) -> String,
) -> String {
    let mut text = String::from("[cluster]\n");
    for (key, value) in settings {
        let line = format!("{}{key} = {value}", if is_given(key) { "" } else { "# " });
        text += &match source(key) {
            said if said.is_empty() => line + "\n",
            said => format!("{line:<30} # {said}\n"),
        };
    }
    text
}

/// The sections after `[cluster]`.
fn write_nodes(config: &ClusterConfig) -> String {
    let mut text = String::new();
    let mut section = |head: &str, settings: &[(&str, String)]| {
        text += &format!("\n{head}\n");
        for (key, value) in settings {
            text += &format!("{key} = {value}\n");
        }
    };
    // Names and hosts are of characters that need no escape.
    let quoted = |text: &str| format!("\"{text}\"");
    for node in &config.management_nodes {
        let settings = [
            ("id", node.id.to_string()),
            ("host", quoted(&node.address.host)),
            ("port", node.address.port.to_string()),
            ("web_port", node.web_port.to_string()),
        ];
        section("[[mgm]]", &settings);
    }
    for node in &config.data_nodes {
        let settings = [
            ("id", node.id.to_string()),
            ("host", quoted(&node.address.host)),
            ("port", node.address.port.to_string()),
            ("workers", node.workers.to_string()),
        ];
        section("[[data]]", &settings);
    }
    for node in &config.api_nodes {
        let mut settings = vec![("id", node.id.to_string()), ("host", quoted(&node.host))];
        settings.extend(node.ports().map(|(key, port)| (key, port.to_string())));
        settings.push(("threads", node.threads.to_string()));
        section("[[api]]", &settings);
    }
    for mapping in &config.memcached {
        let quoted = |text: &str| format!("{text:?}");
        let mut settings = vec![
            ("prefix", quoted(&mapping.prefix)),
            ("table", quoted(&mapping.table)),
            ("key", quoted(&mapping.key)),
            ("value", quoted(&mapping.values.join("|"))),
        ];
        settings.extend(mapping.flags.as_deref().map(|flags| ("flags", quoted(flags))));
        section("[[memcached]]", &settings);
    }
    text + &roster::write(&config.roster)
}

/// A size in the largest unit that tells it exactly; [`read`] takes whole KiB only.
fn size_text(bytes: u64) -> String {
    let units = [(40, "TiB"), (30, "GiB"), (20, "MiB")];
    let exact = units.into_iter().find(|(shift, _)| bytes.is_multiple_of(1 << shift));
    let (shift, unit) = exact.unwrap_or((10, "KiB"));
    format!("{}{unit}", bytes >> shift)
}

/// A table of the file that holds settings; without one, all are defaults.
#[derive(Clone, Copy)]
struct Section<'a> {
    kind: &'static str,
    line: usize,
    table: Option<&'a DeTable<'a>>,
}

impl fmt::Display for Section<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.kind {
            "cluster" | "nodes" => write!(f, "[{}]", self.kind),
            kind => write!(f, "[[{kind}]]"),
        }
    }
}

/// Where each setting stands, for faults that are found later.
#[derive(Default)]
struct Lines {
    cluster: BTreeMap<&'static str, usize>,
    nodes: BTreeMap<NodeId, usize>,
    data: usize,
    mgm: usize,
}

struct Reader<'a> {
    text: &'a str,
    problems: Vec<Problem>,
}

impl<'a> Reader<'a> {
    fn line_at(&self, offset: usize) -> usize {
        1 + self.text.bytes().take(offset).filter(|&byte| byte == b'\n').count()
    }

    fn fault(&mut self, line: usize, text: String) {
        self.problems.push(Problem { line, text });
    }

    fn config(&mut self, root: &'a DeTable<'a>) -> Option<(ClusterConfig, SqlSettings)> {
        const KINDS: [&str; 6] = ["cluster", "mgm", "data", "api", "memcached", "nodes"];
        for (name, _) in root {
            if !KINDS.contains(&&**name.get_ref()) {
                let line = self.line_at(name.span().start);
                let wanted = suggestion(
                    name.get_ref(),
                    KINDS.into_iter(),
                    "the sections are [cluster], [[mgm]], [[data]], [[api]], [[memcached]]",
                );
                self.fault(line, format!("unknown section `{}`; {wanted}", name.get_ref()));
            }
        }
        let cluster = self.single_section(root, "cluster");
        let (mgm, data, api) =
            (self.sections(root, "mgm"), self.sections(root, "data"), self.sections(root, "api"));
        let prefixes = self.sections(root, "memcached");
        let mut lines = Lines {
            mgm: mgm.first().map_or(1, |section| section.line),
            data: data.first().map_or(1, |section| section.line),
            ..Lines::default()
        };
        if let Some(table) = cluster.table {
            for setting in SETTINGS.iter().filter(|setting| setting.section == "cluster") {
                let line = table.get_key_value(setting.key).map(|(key, _)| self.line_at(key.span().start));
                lines.cluster.insert(setting.key, line.unwrap_or(cluster.line));
            }
        }
        if data.is_empty() && self.problems.is_empty() {
            self.fault(1, "no data node is defined; add a [[data]] section with id and host".into());
        }
        let management_nodes = self.management_nodes(&mgm, &mut lines);
        let data_nodes = self.data_nodes(&data, &mut lines);
        let api_nodes = self.api_nodes(&api, &mut lines);
        let memcached = self.prefixes(&prefixes);
        let defaults =
            ClusterConfig { management_nodes, data_nodes, api_nodes, memcached, ..ClusterConfig::default() };
        let mut config = ClusterConfig {
            name: self.cluster_name(&cluster),
            replicas: self.integer(&cluster, "replicas", 1..=REPLICAS_MAX.into(), Some(2)) as u8,
            ..self.settings(&cluster, &defaults)
        };
        let sql = self.sql_settings(&cluster);
        self.roster(root, &mut config);
        if self.problems.is_empty() {
            self.relations(&config, &lines);
            self.addresses(&config, &lines);
        }
        self.problems.is_empty().then_some((config, sql))
    }

    /// What of `[cluster]` can be changed later; `others`: all that is not said.
    fn settings(&mut self, cluster: &Section<'a>, others: &ClusterConfig) -> ClusterConfig {
        let mut number = |key, range: RangeInclusive<u32>, other: u32| {
            let range = (*range.start()).into()..=(*range.end()).into();
            self.integer(cluster, key, range, Some(other.into())) as u32
        };
        ClusterConfig {
            flush_ms: number("flush_ms", 1..=1000, others.flush_ms),
            heartbeat_ms: number("heartbeat_ms", 1..=10_000, others.heartbeat_ms),
            lease_ms: number("lease_ms", 3..=LEASE_MS_MAX, others.lease_ms),
            failure_ms: number("failure_ms", 3..=600_000, others.failure_ms),
            epoch_ms: number("epoch_ms", 1..=10_000, others.epoch_ms),
            lock_wait_timeout_ms: number("lock_wait_timeout_ms", 1..=3_600_000, others.lock_wait_timeout_ms),
            idle_transaction_ms: number("idle_transaction_ms", 1..=86_400_000, others.idle_transaction_ms),
            data_memory: self.size(cluster, "data_memory", DATA_MEMORY_MIN, others.data_memory),
            redo_bytes: self.size(cluster, "redo_bytes", REDO_MIN, others.redo_bytes),
            transaction_memory: self.size(
                cluster,
                "transaction_memory",
                BUDGET_MIN,
                others.transaction_memory,
            ),
            snapshot_memory: self.size(cluster, "snapshot_memory", BUDGET_MIN, others.snapshot_memory),
            snapshot_repeatable_read: self.snapshot_repeatable_read(cluster, others.snapshot_repeatable_read),
            change_retention: self.size(cluster, "change_retention", RETENTION_MIN, others.change_retention),
            durability: self.durability(cluster, others.durability),
            ..others.clone()
        }
    }

    fn durability(&mut self, cluster: &Section<'a>, default: Durability) -> Durability {
        let Some((value, line)) = self.value(cluster, "durability", true) else { return default };
        value.as_str().unwrap_or_default().parse().unwrap_or_else(|wanted| {
            self.fault(line, format!("`durability` is {}; {wanted}", shown(value)));
            default
        })
    }

    fn snapshot_repeatable_read(&mut self, cluster: &Section<'a>, default: bool) -> bool {
        let Some((value, line)) = self.value(cluster, "repeatable_read", true) else { return default };
        match value.as_str() {
            Some("serializable") => false,
            Some("snapshot") => true,
            _ => {
                let wanted = "it must be \"serializable\" or \"snapshot\"";
                self.fault(line, format!("`repeatable_read` is {}; {wanted}", shown(value)));
                default
            }
        }
    }

    fn single_section(&mut self, root: &'a DeTable<'a>, kind: &'static str) -> Section<'a> {
        let mut section = Section { kind, line: 1, table: None };
        if let Some(value) = root.get(kind) {
            section.line = self.line_at(value.span().start);
            match value.get_ref() {
                DeValue::Table(table) => section.table = Some(table),
                _ => self.fault(section.line, format!("`{kind}` must be a single section; write [{kind}]")),
            }
        }
        self.unknown_keys(&section);
        section
    }

    fn sections(&mut self, root: &'a DeTable<'a>, kind: &'static str) -> Vec<Section<'a>> {
        let Some(value) = root.get(kind) else { return Vec::new() };
        let line = self.line_at(value.span().start);
        let DeValue::Array(array) = value.get_ref() else {
            self.fault(line, format!("`{kind}` is a repeatable section; write [[{kind}]]"));
            return Vec::new();
        };
        let mut sections = Vec::new();
        for element in array.iter() {
            let line = self.line_at(element.span().start);
            match element.get_ref() {
                DeValue::Table(table) => {
                    let section = Section { kind, line, table: Some(table) };
                    self.unknown_keys(&section);
                    sections.push(section);
                }
                _ => self.fault(line, format!("`{kind}` must be a list of sections; write [[{kind}]]")),
            }
        }
        sections
    }

    fn unknown_keys(&mut self, section: &Section<'a>) {
        for (key, _) in section.table.into_iter().flatten() {
            let known =
                SETTINGS.iter().filter(|setting| setting.section == section.kind).map(|setting| setting.key);
            if known.clone().any(|name| name == key.get_ref()) {
                continue;
            }
            let line = self.line_at(key.span().start);
            let all = format!("{section} accepts {}", known.clone().collect::<Vec<_>>().join(", "));
            let wanted = suggestion(key.get_ref(), known, &all);
            self.fault(line, format!("unknown key `{}` in {section}; {wanted}", key.get_ref()));
        }
    }

    /// The value of a key with its line; a fault if it is missing and has to be there.
    fn value(
        &mut self,
        section: &Section<'a>,
        key: &str,
        optional: bool,
    ) -> Option<(&'a DeValue<'a>, usize)> {
        if let Some(value) = section.table.and_then(|table| table.get(key)) {
            let value: &'a Spanned<DeValue<'a>> = value;
            return Some((value.get_ref(), self.line_at(value.span().start)));
        }
        if !optional {
            self.fault(section.line, format!("{section} lacks `{key}`"));
        }
        None
    }

    fn integer(
        &mut self,
        section: &Section<'a>,
        key: &str,
        range: RangeInclusive<u64>,
        default: Option<u64>,
    ) -> u64 {
        let (low, high) = (*range.start(), *range.end());
        let Some((value, line)) = self.value(section, key, default.is_some()) else {
            return default.unwrap_or(low);
        };
        let number = value.as_integer().and_then(|number| {
            let digits = number.as_str().replace('_', "");
            u64::from_str_radix(digits.trim_start_matches('+'), number.radix()).ok()
        });
        match number {
            Some(number) if range.contains(&number) => number,
            _ => {
                self.fault(
                    line,
                    format!("`{key}` is {}; it must be a number from {low} to {high}", shown(value)),
                );
                low
            }
        }
    }

    fn port(&mut self, section: &Section<'a>, key: &str, default: u64) -> u16 {
        self.integer(section, key, 1..=u16::MAX.into(), Some(default)) as u16
    }

    fn optional_port(&mut self, section: &Section<'a>, key: &str) -> Option<u16> {
        self.value(section, key, true)?;
        Some(self.integer(section, key, 1..=u16::MAX.into(), None) as u16)
    }

    fn string(&mut self, section: &Section<'a>, key: &str, default: Option<&str>) -> Option<(String, usize)> {
        let Some((value, line)) = self.value(section, key, default.is_some()) else {
            return default.map(|text| (text.into(), section.line));
        };
        if value.as_str().is_none() {
            self.fault(line, format!("`{key}` is {}; it must be a quoted string", shown(value)));
        }
        Some((value.as_str()?.into(), line))
    }

    fn cluster_name(&mut self, section: &Section<'a>) -> String {
        let Some((name, line)) = self.string(section, "name", Some("local")) else { return String::new() };
        let fits = |c: char| c.is_ascii_alphanumeric() || "-_.".contains(c);
        if name.is_empty() || name.len() > 63 || !name.chars().all(fits) {
            self.fault(
                line,
                format!("`name` is \"{name}\"; it must be 1 to 63 letters, digits, '-', '_' or '.'"),
            );
        }
        name
    }

    fn host(&mut self, section: &Section<'a>, default: Option<&str>) -> String {
        let Some((host, line)) = self.string(section, "host", default) else { return String::new() };
        if !is_host(&host) {
            self.fault(
                line,
                format!("`host` is \"{host}\"; it must be a name or an IP address, without port"),
            );
        }
        host
    }

    fn size(&mut self, section: &Section<'a>, key: &str, least: u64, default: u64) -> u64 {
        let Some((value, line)) = self.value(section, key, true) else { return default };
        match value.as_str().and_then(bytes) {
            Some(size) if size >= least => return size,
            Some(_) => {
                let least = size_text(least);
                self.fault(line, format!("`{key}` is {}; the minimum is \"{least}\"", shown(value)));
            }
            None => self.fault(
                line,
                format!(
                    "`{key}` is {}; write a number and one of KiB, MiB, GiB, TiB, as in \"1GiB\"",
                    shown(value)
                ),
            ),
        }
        default
    }

    /// The id of a node's section, unique.
    fn id(&mut self, section: &Section<'a>, lines: &mut Lines) -> NodeId {
        let before = self.problems.len();
        let id = NodeId(self.integer(section, "id", 1..=NODE_ID_MAX.into(), None) as u16);
        if self.problems.len() == before
            && let Some(other) = lines.nodes.insert(id, section.line)
        {
            self.fault(
                section.line,
                format!("id {id} is already used by the node at line {other}; node IDs must be unique"),
            );
        }
        id
    }

    fn management_nodes(&mut self, sections: &[Section<'a>], lines: &mut Lines) -> Vec<ManagementNodeConfig> {
        let mut nodes: Vec<ManagementNodeConfig> = sections
            .iter()
            .map(|section| ManagementNodeConfig {
                id: self.id(section, lines),
                address: Address {
                    host: self.host(section, Some(LOOPBACK)),
                    port: self.port(section, "port", 1186),
                },
                web_port: self.port(section, "web_port", 1188),
            })
            .collect();
        if nodes.is_empty() {
            let section = Section { kind: "mgm", line: 1, table: None };
            lines.nodes.insert(NodeId(1), section.line);
            let address = Address { host: LOOPBACK.into(), port: 1186 };
            nodes.push(ManagementNodeConfig { id: NodeId(1), address, web_port: 1188 });
        }
        nodes.sort_by_key(|node| node.id);
        nodes
    }

    fn data_nodes(&mut self, sections: &[Section<'a>], lines: &mut Lines) -> Vec<DataNodeConfig> {
        let mut ids: Vec<(NodeId, Section<'a>)> =
            sections.iter().map(|section| (self.id(section, lines), *section)).collect();
        ids.sort_by_key(|(id, _)| *id);
        let node = |(place, (id, section)): (usize, &(NodeId, Section<'a>))| DataNodeConfig {
            id: *id,
            address: Address {
                host: self.host(section, None),
                port: self.port(section, "port", 2202 + place as u64),
            },
            workers: self.integer(section, "workers", 0..=WORKERS_MAX.into(), Some(0)) as u16,
        };
        ids.iter().enumerate().map(node).collect()
    }

    fn api_nodes(&mut self, sections: &[Section<'a>], lines: &mut Lines) -> Vec<ApiNodeConfig> {
        let default = [Section { kind: "api", line: 1, table: None }];
        let sections = if sections.is_empty() { &default } else { sections };
        let mut nodes: Vec<ApiNodeConfig> = sections
            .iter()
            .map(|section| ApiNodeConfig {
                id: match section.table {
                    Some(_) => self.id(section, lines),
                    None => *lines.nodes.entry(NodeId(21)).insert_entry(section.line).key(),
                },
                host: self.host(section, Some(LOOPBACK)),
                grpc_port: self.port(section, "grpc_port", 50051),
                memcached_port: self.port(section, "memcached_port", 11211),
                sql_port: self.port(section, "sql_port", 3306),
                metrics_port: self.port(section, "metrics_port", 9464),
                redis_port: self.optional_port(section, "redis_port"),
                http_port: self.optional_port(section, "http_port"),
                threads: self.integer(section, "threads", 0..=WORKERS_MAX.into(), Some(0)) as u16,
            })
            .collect();
        nodes.sort_by_key(|node| node.id);
        nodes
    }

    fn prefixes(&mut self, sections: &[Section<'a>]) -> Vec<MemcachedPrefix> {
        let mut taken: BTreeMap<String, usize> = BTreeMap::new();
        let mut prefixes = Vec::new();
        for section in sections {
            let (prefix, line) = self.string(section, "prefix", None).unwrap_or_default();
            if line > 0 && !(1..=100).contains(&prefix.len()) || !prefix.bytes().all(|b| b.is_ascii_graphic())
            {
                let wanted = "it must be 1 to 100 printable ASCII characters, without spaces";
                self.fault(line, format!("`prefix` is {prefix:?}; {wanted}"));
            } else if let Some(other) = taken.insert(prefix.clone(), line).filter(|_| line > 0) {
                self.fault(
                    line,
                    format!("`prefix` {prefix:?} is already used at line {other}; prefixes must be unique"),
                );
            }
            let (table, key) = (self.name(section, "table"), self.name(section, "key"));
            let flags = section.table.is_some_and(|table| table.contains_key("flags"));
            let flags = flags.then(|| self.name(section, "flags"));
            let (values, line) = self.string(section, "value", None).unwrap_or_default();
            let values: Vec<String> = values.split('|').map(str::to_owned).collect();
            let mut seen = vec![&key];
            seen.extend(&flags);
            for value in values.iter().filter(|_| line > 0) {
                if value.is_empty() || value.len() > NAME_BYTES_MAX {
                    let wanted = "it must be column names separated by |, as in \"name|city\"";
                    self.fault(line, format!("`value` is {:?}; {wanted}", values.join("|")));
                    break;
                }
                if seen.contains(&value) {
                    self.fault(
                        line,
                        format!(
                            "`value` has column `{value}`, which is already mapped; use each column once"
                        ),
                    );
                    break;
                }
                seen.push(value);
            }
            prefixes.push(MemcachedPrefix { prefix, table, key, values, flags });
        }
        prefixes
    }

    /// The name of a table or a column.
    fn name(&mut self, section: &Section<'a>, key: &str) -> String {
        let (name, line) = self.string(section, key, None).unwrap_or_default();
        if line > 0 && !(1..=NAME_BYTES_MAX).contains(&name.len()) {
            self.fault(line, format!("`{key}` is {name:?}; a name must be 1 to {NAME_BYTES_MAX} bytes"));
        }
        name
    }

    /// What must hold between settings.
    fn relations(&mut self, config: &ClusterConfig, lines: &Lines) {
        let line = |key: &str| lines.cluster.get(key).copied().unwrap_or(1);
        let (count, replicas) = (config.data_nodes.len(), usize::from(config.replicas));
        if count > DATA_NODES_MAX {
            self.fault(lines.data, format!("there are {count} data nodes; the maximum is {DATA_NODES_MAX}"));
        } else if count % replicas != 0 {
            let (fewer, more) = (count / replicas * replicas, count.next_multiple_of(replicas));
            let right = if fewer == 0 { more.to_string() } else { format!("{fewer} or {more}") };
            self.fault(
                line("replicas"),
                format!(
                    "{count} data nodes cannot form node groups of {replicas} replicas; configure {right} \
                 data nodes, or change `replicas`"
                ),
            );
        }
        let count = config.management_nodes.len();
        // Online changes pass through even numbers.
        if count > MANAGEMENT_NODES_MAX || (count.is_multiple_of(2) && config.roster.is_initial()) {
            self.fault(
                lines.mgm,
                format!("there are {count} management nodes; use 1, 3 or 5, so that one side of a network split has a majority"),
            );
        }
        if config.lease_ms < 3 * config.heartbeat_ms {
            let (lease, heartbeat) = (config.lease_ms, config.heartbeat_ms);
            self.fault(
                line("lease_ms"),
                format!("`lease_ms` is {lease}; it must be at least 3 times heartbeat_ms = {heartbeat}: {} or more", 3 * heartbeat),
            );
        }
        if config.failure_ms < config.lease_ms {
            let (failure, lease) = (config.failure_ms, config.lease_ms);
            self.fault(
                line("failure_ms"),
                format!("`failure_ms` is {failure}; it must be at least lease_ms = {lease}"),
            );
        }
    }

    /// No two listeners on one host and port.
    fn addresses(&mut self, config: &ClusterConfig, lines: &Lines) {
        let mut taken: BTreeMap<(String, u16), (NodeId, &str)> = BTreeMap::new();
        let mut listen = |node: NodeId, host: &str, key: &'static str, port: u16| {
            let host = canonical_host(host);
            let Some((other, other_key)) = taken.insert((host.clone(), port), (node, key)) else { return };
            let line = lines.nodes.get(&node).copied().unwrap_or(1);
            self.fault(
                line,
                format!("`{key}` of node {node} and `{other_key}` of node {other} are both {host}:{port}; change one of the ports"),
            );
        };
        for node in &config.management_nodes {
            listen(node.id, &node.address.host, "port", node.address.port);
            listen(node.id, &node.address.host, "web_port", node.web_port);
        }
        for node in &config.data_nodes {
            listen(node.id, &node.address.host, "port", node.address.port);
        }
        for node in &config.api_nodes {
            node.ports().for_each(|(key, port)| listen(node.id, &node.host, key, port));
        }
    }
}

/// The spelling by which hosts are compared.
pub(crate) fn canonical_host(host: &str) -> String {
    if host.eq_ignore_ascii_case("localhost") { LOOPBACK.into() } else { host.to_ascii_lowercase() }
}

fn is_host(host: &str) -> bool {
    let fits = |c: char| c.is_ascii_alphanumeric() || "-_.".contains(c);
    host.parse::<std::net::IpAddr>().is_ok() || ((1..=253).contains(&host.len()) && host.chars().all(fits))
}

/// A size such as `1GiB`, in bytes.
pub fn bytes(text: &str) -> Option<u64> {
    let digits = text.bytes().take_while(u8::is_ascii_digit).count();
    let (number, unit) = text.split_at(digits);
    let shift = match unit.trim_start() {
        "KiB" => 10,
        "MiB" => 20,
        "GiB" => 30,
        "TiB" => 40,
        _ => return None,
    };
    number.parse::<u64>().ok()?.checked_mul(1 << shift)
}

/// A value as an error text shows it.
fn shown(value: &DeValue<'_>) -> String {
    match value {
        DeValue::String(text) => format!("{text:?}"),
        DeValue::Integer(number) => number.to_string(),
        DeValue::Float(number) => number.to_string(),
        DeValue::Boolean(value) => value.to_string(),
        other => format!("a {}", other.type_str()),
    }
}

/// «Did you mean», if a known name is near; else what is known.
fn suggestion<'k>(name: &str, known: impl Iterator<Item = &'k str>, otherwise: &str) -> String {
    let nearest = known.map(|known| (distance(name, known), known)).min();
    match nearest {
        Some((distance, known)) if distance <= 1 + known.len() / 4 => format!("did you mean `{known}`?"),
        _ => otherwise.into(),
    }
}

/// Edits between two words (Levenshtein 1966).
fn distance(a: &str, b: &str) -> usize {
    let b: Vec<char> = b.chars().collect();
    let mut row: Vec<usize> = (0..=b.len()).collect();
    for (i, x) in a.chars().enumerate() {
        let mut diagonal = std::mem::replace(&mut row[0], i + 1);
        for (j, &y) in b.iter().enumerate() {
            let changed = diagonal + usize::from(x != y);
            diagonal = row[j + 1];
            row[j + 1] = changed.min(row[j] + 1).min(diagonal + 1);
        }
    }
    row[b.len()]
}

#[cfg(test)]
#[path = "config_tests.rs"]
mod tests;
