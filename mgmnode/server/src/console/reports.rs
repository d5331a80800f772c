//! The reports on tables, statements and lock waits. They are fetched from the API nodes only while a page shows them.

use std::{
    collections::{BTreeMap, btree_map::Entry},
    sync::Arc,
    time::{Duration, Instant},
};

use hyper::body::Bytes;
use serde_json::{Map, Value, json};
use tokio::{sync::Mutex, task::JoinSet};
use twofold_proto::config::Address;
use twofold_runtime::{Credentials, clock::wall_clock_ms, scrape};

/// How long a report is reused, so that more viewers cause no more load.
const REUSE_TIME: Duration = Duration::from_secs(4);
/// A report on the whole cluster makes all workers search, so it is also reused for this multiple of its duration.
const CLUSTER_REUSE_FACTOR: u32 = 10;
const CLUSTER_TIMEOUT: Duration = Duration::from_secs(10);
const NODE_TIMEOUT: Duration = Duration::from_secs(3);

/// Names and metrics addresses of the API nodes.
pub type ApiNodes = Arc<[(String, Address)]>;
type Row = Map<String, Value>;

/// A report, and when it expires.
#[derive(Debug, Default)]
struct Cached(Mutex<Option<(Bytes, Instant)>>);

impl Cached {
    async fn get(&self, reuse_factor: u32, fetch: impl Future<Output = Value>) -> Bytes {
        let mut cached = self.0.lock().await;
        let began = Instant::now();
        if let Some((report, _)) = cached.as_ref().filter(|(_, expiry)| began < *expiry) {
            return report.clone();
        }
        let mut report = fetch.await;
        report["at"] = wall_clock_ms().into();
        let report = Bytes::from(report.to_string());
        *cached = Some((report.clone(), Instant::now() + REUSE_TIME.max(reuse_factor * began.elapsed())));
        report
    }

    /// The report of the first API node that reports itself healthy.
    async fn of_any_node(&self, nodes: &ApiNodes, credentials: &Credentials, path: &str) -> Bytes {
        let (mut checks, mut problems) = (get_from_all(nodes, credentials, "/health"), Vec::new());
        while let Some(Ok((position, health))) = checks.join_next().await {
            let (name, address) = &nodes[position];
            if let Err(error) = health {
                problems.push(format!("{name}: {error}"));
                continue;
            }
            let fetch = async {
                let text = scrape::get(address, credentials, path, CLUSTER_TIMEOUT).await;
                match text.and_then(|text| Ok(serde_json::from_str(&text)?)) {
                    Ok(report) => Value::Object(report),
                    Err(error) => json!({ "rows": [], "problems": [format!("{name}: {error}")] }),
                }
            };
            return self.get(CLUSTER_REUSE_FACTOR, fetch).await;
        }
        problems.sort();
        json!({ "rows": [], "problems": problems, "at": wall_clock_ms() }).to_string().into()
    }
}

/// Each report is a JSON object with `rows`, `problems` that make them incomplete, and its time `at` in ms since 1970.
#[derive(Debug, Default)]
pub struct Reports {
    tables: Cached,
    statements: Cached,
    lock_waits: Cached,
}

impl Reports {
    /// All tables.
    pub async fn tables(&self, nodes: &ApiNodes, credentials: &Credentials) -> Bytes {
        self.tables.of_any_node(nodes, credentials, "/tables").await
    }

    /// The statements that wait for locks, and their blockers.
    pub async fn lock_waits(&self, nodes: &ApiNodes, credentials: &Credentials) -> Bytes {
        self.lock_waits.of_any_node(nodes, credentials, "/locks").await
    }

    /// The statement statistics of all API nodes together.
    pub async fn statements(&self, nodes: &ApiNodes, credentials: &Credentials) -> Bytes {
        let fetch = async {
            let mut answers = get_from_all(nodes, credentials, "/statements");
            let (mut merged, mut problems) = (BTreeMap::new(), Vec::new());
            while let Some(Ok((position, text))) = answers.join_next().await {
                match text.and_then(|text| Ok(serde_json::from_str::<Vec<Row>>(&text)?)) {
                    Ok(rows) => rows.into_iter().for_each(|row| merge(&mut merged, row)),
                    Err(error) => problems.push(format!("{}: {error}", nodes[position].0)),
                }
                // The management service shares this thread.
                tokio::task::yield_now().await;
            }
            problems.sort();
            json!({ "rows": merged.into_values().collect::<Value>(), "problems": problems })
        };
        self.statements.get(0, fetch).await
    }
}

/// Requests a path from all nodes at once. Each result has its node's position.
fn get_from_all(
    nodes: &ApiNodes,
    credentials: &Credentials,
    path: &'static str,
) -> JoinSet<(usize, std::io::Result<String>)> {
    let get = |position: usize| {
        let (address, credentials) = (nodes[position].1.clone(), credentials.clone());
        async move { (position, scrape::get(&address, &credentials, path, NODE_TIMEOUT).await) }
    };
    (0..nodes.len()).map(get).collect()
}

/// Adds one node's statistics of a statement to those of the others.
fn merge(merged: &mut BTreeMap<[Option<String>; 2], Row>, row: Row) {
    let key = ["database", "text"].map(|name| row.get(name)?.as_str().map(String::from));
    match merged.entry(key) {
        Entry::Vacant(entry) => _ = entry.insert(row),
        Entry::Occupied(entry) => {
            for (name, value) in entry.into_mut() {
                if let Some((sum, more)) = value.as_u64().zip(row.get(name).and_then(Value::as_u64)) {
                    *value = if name == "max_us" { sum.max(more) } else { sum.saturating_add(more) }.into();
                }
            }
        }
    }
}
