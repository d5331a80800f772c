//! What the page shows: the cluster, what its nodes do and have done lately, and what was in the log.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use hyper::body::Bytes;
use serde_json::{Value, json};
use tokio::{
    sync::watch,
    task::{AbortHandle, JoinSet},
    time::{self, MissedTickBehavior},
};
use tonic::Request;
use twofold_grpc::{
    management::{Condition, ShowRequest, ShowResponse, management_server::Management},
    show,
};
use twofold_mgmnode::{events::Entry, status::web_addresses};
use twofold_proto::{
    config::{Address, ClusterConfig, NodeKind},
    ids::NodeId,
};
use twofold_runtime::{
    Clock, Credentials,
    clock::wall_clock_ms,
    scrape::{self, Follower, Threads},
};

use crate::{conditions, owner::Administration, service::Service};

/// How often the nodes are asked what they do, and the page is told; it is told at once of what the log says.
pub const EVERY: Duration = Duration::from_secs(2);
/// A node whose metrics could not be read this many times in a row is reported.
const FAILURES_MAX: u32 = 3;
/// How far back the page's charts go: 10 minutes.
const HISTORY_MAX: usize = 300;
/// So many entries of the cluster's log are shown.
const LOG_MAX: usize = 100;
/// What counts as operations of the data nodes.
const OPERATIONS: [&str; 4] = ["worker_reads", "worker_writes", "worker_statements", "worker_scans"];
/// Of API nodes: how many calls to data nodes took up to so many seconds.
const CALLS: &str = "client_call_duration_seconds_bucket ";
/// Figures that the page is told beside [`OPERATIONS`].
const SHOWN: [&str; 30] = [
    "backup_age_seconds",
    "backup_archive_age_seconds",
    "client_answered",
    "client_transactions",
    "disk_free_bytes",
    "disk_redo_bytes",
    "disk_redo_bytes_max",
    "disk_table_cached_bytes",
    "disk_table_cold_rows",
    "disk_table_compacting",
    "disk_table_file_bytes",
    "disk_table_full",
    "disk_table_hits",
    "disk_table_live_bytes",
    "disk_table_misses",
    "disk_table_read_bytes",
    "disk_table_written_bytes",
    "process_cpu_seconds",
    "process_resident_memory_bytes",
    "worker_complete_epoch",
    "worker_coordinated",
    "worker_data_memory_bytes",
    "worker_epoch",
    "worker_lock_waits",
    "worker_locks",
    "worker_longest_transaction_ms",
    "worker_partitions",
    "worker_partitions_served",
    "worker_rows",
    "worker_used_bytes",
];
/// Counters that the page shows as totals instead of rates.
const TOTALS: [&str; 3] =
    ["disk_table_compactions_total", "disk_table_damaged_rows_total", "disk_table_repaired_rows_total"];

/// What each node does, by its name; nothing of one that does not answer.
type Figures = BTreeMap<String, Threads>;

/// The replication metrics of one node, by link and name.
type Links = BTreeMap<String, BTreeMap<String, f64>>;

/// The latest metrics of all nodes.
#[derive(Default)]
struct Scraped {
    figures: Figures,
    /// By node. All API nodes report the same links.
    links: BTreeMap<String, Links>,
    /// By node.
    conditions: BTreeMap<String, Vec<Condition>>,
}

fn links(metrics: &str) -> Links {
    let mut links = Links::new();
    for figure in scrape::figures(metrics) {
        if let Some((link, name)) = figure.of.zip(figure.name.strip_prefix("twofold_replication_")) {
            links.entry(link.into()).or_default().insert(name.into(), figure.value);
        }
    }
    links
}

/// A node's gauges, rates and [`TOTALS`].
fn read_threads(follower: &mut Follower, metrics: &str) -> Threads {
    let mut threads = follower.hear(Clock.now(), metrics);
    for figure in scrape::figures(metrics) {
        if let Some(name) = figure.name.strip_prefix("twofold_").filter(|name| TOTALS.contains(name)) {
            let thread = threads.entry(figure.thread.unwrap_or_default().into()).or_default();
            thread.insert(name.into(), figure.value);
        }
    }
    threads
}

/// Follows one node's metrics and certificate. `running` names the nodes that should answer.
async fn follow(
    (node, name): (NodeId, String),
    address: Address,
    credentials: Credentials,
    administration: Administration,
    running: watch::Receiver<BTreeSet<String>>,
    all: Arc<Mutex<Scraped>>,
) {
    let (mut follower, mut failures) = (Follower::default(), 0);
    let (mut logged, mut awaits_certificate) = (administration.logged(), credentials.are_given());
    loop {
        let answer = scrape::read(&address, &credentials).await.map(|answer| {
            if let Some(id) = answer.certificate {
                administration.observe_certificate(node, address.clone(), id);
            }
            without_unused(&answer.text)
        });
        awaits_certificate &= answer.is_err();
        let is_running = running.borrow().contains(&name);
        failures = if answer.is_err() && is_running { failures + 1 } else { 0 };
        let revoked = answer.as_ref().err().and_then(|error| conditions::revoked(&name, error));
        let found = match &answer {
            Ok(answer) => Some(conditions::find(&name, answer, wall_clock_ms())),
            Err(_) if revoked.is_some() => Some(Vec::from_iter(revoked)),
            Err(_) if !is_running => Some(Vec::new()),
            Err(error) => {
                (failures >= FAILURES_MAX).then(|| vec![conditions::unreadable(&name, &error.to_string())])
            }
        };
        let links = answer.as_ref().map(|answer| links(answer)).unwrap_or_default();
        let mut threads = answer.map(|answer| read_threads(&mut follower, &answer)).unwrap_or_default();
        let is_used = |name: &str| is_shown(name) || name.starts_with(CALLS);
        threads.values_mut().for_each(|figures| figures.retain(|name, _| is_used(name)));
        {
            let mut all = all.lock().unwrap_or_else(PoisonError::into_inner);
            all.figures.insert(name.clone(), threads);
            all.links.insert(name.clone(), links);
            all.conditions.extend(found.map(|found| (name.clone(), found)));
        }
        tokio::select! {
            () = time::sleep(EVERY) => (),
            // The log reports that the node has joined, and it may fail before the next round.
            Ok(()) = logged.changed(), if awaits_certificate => (),
        }
    }
}

/// Drops the families that every worker has, unless the page or a condition uses them. They are most of the text.
fn without_unused(metrics: &str) -> String {
    let is_used = |family: &str| {
        let name = family.split(' ').next().unwrap_or_default().trim_start_matches("twofold_");
        let is_of_workers =
            ["worker_", "table_", "driver_", "disk_table_"].iter().any(|group| name.starts_with(group));
        !is_of_workers
            || is_shown(name)
            || TOTALS.iter().any(|total| total.strip_suffix("_total") == Some(name))
            || conditions::WORKER_METRICS.contains(&name)
    };
    let used = metrics.split("# HELP ").filter(|family| is_used(family));
    used.flat_map(|family| ["# HELP ", family]).collect()
}

fn is_shown(name: &str) -> bool {
    SHOWN.contains(&name) || OPERATIONS.contains(&name) || TOTALS.contains(&name)
}

/// What the page is told of them.
fn for_page(figures: &Figures) -> Value {
    let thread = |figures: &BTreeMap<String, f64>| -> Value {
        figures
            .iter()
            .filter(|(name, _)| is_shown(name))
            .map(|(name, &value)| (name.as_str(), value))
            .collect()
    };
    let node = |threads: &Threads| -> Value {
        threads.iter().map(|(name, figures)| (name.as_str(), thread(figures))).collect()
    };
    figures.iter().map(|(name, threads)| (name.as_str(), node(threads))).collect()
}

/// A point of the charts: the time in ms since 1970, operations per second of all data nodes, and how long the calls of API nodes
/// to them took, in microseconds, if there were any: half of them no longer than the first, 99 of 100 no longer than the second.
type Point = (u64, u64, Option<u64>, Option<u64>);

fn point(at: u64, figures: &Figures) -> Point {
    let threads = || figures.values().flat_map(Threads::values);
    let of = |name: &'static str| threads().filter_map(move |thread| thread.get(name).copied());
    let operations = OPERATIONS.iter().flat_map(|name| of(name)).sum::<f64>() as u64;
    let mut calls = BTreeMap::new();
    for (name, rate) in threads().flatten() {
        if let Some(Ok(bound)) = name.strip_prefix(CALLS).map(str::parse::<f64>) {
            *calls.entry((1e6 * bound).round() as u64).or_default() += rate;
        }
    }
    (at, operations, quantile(&calls, 0.5), quantile(&calls, 0.99))
}

/// What this share of times does not exceed, as `histogram_quantile` of Prometheus reckons it: evenly within a bucket, and those past
/// the last bound at it. The buckets: up to which time they reach, and how many times are no longer.
fn quantile(buckets: &BTreeMap<u64, f64>, share: f64) -> Option<u64> {
    let wanted = share * buckets.values().next_back().filter(|&&all| all > 0.0)?;
    let (mut below, mut from) = (0.0, 0);
    for (&bound, &within) in buckets.range(..u64::MAX) {
        if within >= wanted {
            return Some(from + ((bound - from) as f64 * (wanted - below) / (within - below)) as u64);
        }
        (below, from) = (within, bound);
    }
    Some(from)
}

/// The tasks that read the nodes' metrics. They end when this is dropped.
#[derive(Default)]
struct Scrapers {
    scraped: Arc<Mutex<Scraped>>,
    running: watch::Sender<BTreeSet<String>>,
    tasks: JoinSet<()>,
    by_node: BTreeMap<String, (Address, AbortHandle)>,
}

impl Scrapers {
    /// The names of the nodes that refuse inserts into disk tables.
    fn full_disks(&self) -> BTreeSet<String> {
        let scraped = self.scraped.lock().unwrap_or_else(PoisonError::into_inner);
        let is_full = |thread: &BTreeMap<String, f64>| thread.get("disk_table_full") > Some(&0.0);
        let full = scraped.figures.iter().filter(|(_, threads)| threads.values().any(is_full));
        full.map(|(name, _)| name.clone()).collect()
    }

    /// The conditions of the nodes that are running, and of those that a revoked certificate keeps out.
    fn conditions(&self, shown: &ShowResponse) -> Vec<Condition> {
        let running: BTreeSet<String> =
            shown.nodes.iter().filter(|node| show::is_good(node)).map(|node| node.name.clone()).collect();
        let scraped = self.scraped.lock().unwrap_or_else(PoisonError::into_inner);
        let mut all =
            conditions::merge(running.iter().filter_map(|name| Some(&scraped.conditions.get(name)?[..])));
        let absent = scraped.conditions.iter().filter(|(name, _)| !running.contains(*name));
        all.extend(
            absent.flat_map(|(_, found)| found).filter(|found| conditions::is_revocation(found)).cloned(),
        );
        all.retain(|condition| !conditions::is_shown(condition, shown));
        self.running.send_replace(running);
        all
    }

    /// Follows the node lists. Unchanged nodes keep their tasks: a new task has no rates yet, which the charts would show
    /// as an outage.
    fn update(&mut self, config: &ClusterConfig, credentials: &Credentials, administration: &Administration) {
        let nodes: BTreeMap<String, Address> =
            web_addresses(config).map(|(_, name, address)| (name, address)).collect();
        self.by_node.retain(|name, (address, task)| {
            let is_current = nodes.get(name) == Some(&*address);
            if !is_current {
                task.abort();
            }
            is_current
        });
        while self.tasks.try_join_next().is_some() {}
        for ((id, ..), (_, name, address)) in config.nodes().zip(web_addresses(config)) {
            self.by_node.entry(name.clone()).or_insert_with(|| {
                let task = follow(
                    (id, name),
                    address.clone(),
                    credentials.clone(),
                    administration.clone(),
                    self.running.subscribe(),
                    self.scraped.clone(),
                );
                (address, self.tasks.spawn(task))
            });
        }
        let mut scraped = self.scraped.lock().unwrap_or_else(PoisonError::into_inner);
        scraped.figures.retain(|name, _| self.by_node.contains_key(name));
        scraped.links.retain(|name, _| self.by_node.contains_key(name));
        scraped.conditions.retain(|name, _| self.by_node.contains_key(name));
    }
}

/// Tells the page how the cluster is, every [`EVERY`] and whenever the log says something.
pub async fn publish(credentials: Credentials, service: Arc<Service>, page: watch::Sender<Bytes>) {
    let mut logged = service.logged();
    let mut scrapers = Scrapers::default();
    let mut history: VecDeque<Point> = VecDeque::new();
    let mut ticks = time::interval(EVERY);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        let is_tick = tokio::select! {
            _ = ticks.tick() => true,
            Ok(()) = logged.changed() => false,
        };
        let config = service.config();
        scrapers.update(&config, &credentials, &service.administration);
        service.set_full_disks(scrapers.full_disks());
        let consoles: BTreeMap<String, String> = web_addresses(&config)
            .filter(|(kind, ..)| *kind == NodeKind::Management)
            .map(|(_, name, address)| (name, credentials.url(&address)))
            .collect();
        // The machine has ended: so will this.
        let Ok(shown) = service.show(Request::new(ShowRequest {})).await else { continue };
        let shown = shown.into_inner();
        let conditions = scrapers.conditions(&shown);
        service.set_conditions(conditions.clone());
        let log = service.entries(0, LOG_MAX).await.unwrap_or_default();
        let entry = |Entry { at_ms, event }: Entry| json!({ "at": at_ms, "warning": event.warning, "text": event.text });
        let scraped = scrapers.scraped.lock().unwrap_or_else(PoisonError::into_inner);
        if is_tick {
            if history.len() == HISTORY_MAX {
                history.pop_front();
            }
            history.push_back(point(wall_clock_ms(), &scraped.figures));
        }
        let state = json!({
            "node": shown.nodes.iter().find(|node| node.id == shown.node).map(|node| &node.name),
            "consoles": consoles,
            "cluster": twofold_grpc::conditions::json(&shown, &conditions),
            "figures": for_page(&scraped.figures),
            "links": scraped.links,
            "history": history,
            "log": log.into_iter().map(entry).collect::<Value>(),
        });
        drop(scraped);
        // Whoever loses the connection comes back after so many milliseconds.
        page.send_replace(format!("retry: 500\ndata: {state}\n\n").into());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_unused_families_of_workers_are_dropped() {
        let kept = [
            "worker_reads",
            "worker_cache_bytes",
            "disk_table_compactions",
            "thread_told_ms",
            "api_read_only",
        ];
        let family = |name: &&str| {
            format!("# HELP twofold_{name} Text.\n# TYPE twofold_{name} gauge\ntwofold_{name} 1\n")
        };
        let text = without_unused(
            &["worker_holes"].iter().chain(&kept).chain(&["table_rows"]).map(family).collect::<String>(),
        );
        assert!(scrape::figures(&text).map(|figure| &figure.name["twofold_".len()..]).eq(kept), "{text}");
    }

    #[test]
    fn points_are_of_all_nodes() {
        let thread = |figures: &[(&str, f64)]| {
            figures.iter().map(|(name, value)| (name.to_string(), *value)).collect::<BTreeMap<_, _>>()
        };
        let node = |threads: &[(&str, f64)]| Threads::from([("thread0".into(), thread(threads))]);
        let calls = |within: [f64; 3]| {
            let names = ["0.0001", "0.0002", "+Inf"].map(|bound| format!("{CALLS}{bound}"));
            node(&[(&names[0], within[0]), (&names[1], within[1]), (&names[2], within[2])])
        };
        let mut figures = Figures::from([
            ("data1".into(), node(&[("worker_reads", 10.0), ("worker_writes", 5.0)])),
            ("data2".into(), node(&[("worker_reads", 20.0)])),
            ("api1".into(), calls([0.0, 0.0, 0.0])),
        ]);
        assert_eq!(point(7, &figures), (7, 35, None, None));
        figures.insert("api2".into(), calls([10.0, 40.0, 40.0]));
        figures.insert("api3".into(), calls([30.0, 60.0, 60.0]));
        assert_eq!(point(7, &figures), (7, 35, Some(100 + 100 / 6), Some(100 + 100 * 59 / 60)));
        figures.insert("api3".into(), calls([0.0, 0.0, 60.0]));
        assert_eq!(point(7, &figures), (7, 35, Some(200), Some(200)), "longer than any bound");
        let told = for_page(&figures);
        assert_eq!(told["data1"]["thread0"], json!({ "worker_reads": 10.0, "worker_writes": 5.0 }));
        assert_eq!(told["api2"]["thread0"], json!({}));
    }
}
