//! Statement statistics, grouped by default database and normalized text.
//!
//! Each thread counts in its own table, whose lock is contended only while a reader copies it. Cached plans and prepared
//! statements hold a [`Digest`], which remembers its position in that table.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, HashMap},
    sync::{Arc, Mutex},
};

use ring::digest::{SHA256, digest};
use serde_json::{Value, json};
use twofold_apinode_common::lock;
use twofold_cluster_client::tables::Tables;
use twofold_expr::value::Datum;
use twofold_proto::{
    ids::{IndexId, TableId},
    time::Time,
};
use twofold_runtime::clock::Clock;
use twofold_sql_runner::{Digest, DigestKey};

use super::host;

/// The digests in one thread's table, and in a summary.
const DIGESTS_MAX: usize = 1000;
/// A full table keeps this many, so that new statements can still accumulate time.
const DIGESTS_KEPT: usize = DIGESTS_MAX * 3 / 4;

/// The statistics of one or more executions.
#[derive(Clone, Copy, Debug)]
pub(super) struct Totals {
    count: u64,
    total_ns: u64,
    min_ns: u64,
    max_ns: u64,
    pub errors: u64,
    pub rows_affected: u64,
    pub rows_sent: u64,
    /// An index that would have saved a request to every worker if it were global.
    pub local_lookup: Option<(TableId, IndexId)>,
    first: Time,
    last: Time,
}

impl Totals {
    /// One successful execution without rows.
    pub fn one(began: Time, ns: u64) -> Totals {
        Totals {
            count: 1,
            total_ns: ns,
            min_ns: ns,
            max_ns: ns,
            errors: 0,
            rows_affected: 0,
            rows_sent: 0,
            local_lookup: None,
            first: began,
            last: began,
        }
    }

    fn plus(self, other: Totals) -> Totals {
        Totals {
            count: self.count + other.count,
            total_ns: self.total_ns.saturating_add(other.total_ns),
            min_ns: self.min_ns.min(other.min_ns),
            max_ns: self.max_ns.max(other.max_ns),
            errors: self.errors + other.errors,
            rows_affected: self.rows_affected + other.rows_affected,
            rows_sent: self.rows_sent + other.rows_sent,
            local_lookup: if other.last >= self.last { other.local_lookup } else { self.local_lookup },
            first: self.first.min(other.first),
            last: self.last.max(other.last),
        }
    }
}

#[derive(Clone, Debug, Default)]
struct Summary {
    entries: Vec<(Arc<DigestKey>, Totals)>,
    /// Statements that were evicted, or that ended before they were parsed.
    other: Option<Totals>,
}

impl Summary {
    /// Keeps the entries with the most total time.
    fn shrink_to(&mut self, kept: usize) {
        self.entries.sort_by_key(|(_, totals)| Reverse(totals.total_ns));
        let evicted = self.entries.drain(kept.min(self.entries.len())..);
        self.other = evicted.map(|(_, totals)| totals).chain(self.other).reduce(Totals::plus);
    }

    fn add_other(&mut self, totals: Totals) {
        self.other = Some(self.other.map_or(totals, |other| other.plus(totals)));
    }

    fn iter(&self) -> impl Iterator<Item = (Option<&DigestKey>, Totals)> {
        let entries = self.entries.iter().map(|(key, totals)| (Some(&**key), *totals));
        entries.chain(self.other.map(|other| (None, other)))
    }
}

/// The statistics of one thread.
#[derive(Debug, Default)]
pub(super) struct DigestTable {
    summary: Summary,
    positions: HashMap<Arc<DigestKey>, usize>,
    /// Incremented when positions change.
    generation: u64,
}

impl DigestTable {
    pub fn record(&mut self, digest: Option<&Digest>, execution: Totals) {
        let Some(digest) = digest else { return self.summary.add_other(execution) };
        let position = match digest.slot.get() {
            Some((generation, position)) if generation == self.generation => position,
            _ => match self.positions.get(&digest.key) {
                Some(&position) => position,
                None => return self.insert(&digest.key, execution),
            },
        };
        digest.slot.set(Some((self.generation, position)));
        let (_, totals) = &mut self.summary.entries[position];
        *totals = totals.plus(execution);
    }

    fn insert(&mut self, key: &Arc<DigestKey>, execution: Totals) {
        if self.summary.entries.len() == DIGESTS_MAX {
            self.summary.shrink_to(DIGESTS_KEPT);
            self.positions = self.summary.entries.iter().map(|(key, _)| key.clone()).zip(0..).collect();
            self.generation += 1;
        }
        self.positions.insert(key.clone(), self.summary.entries.len());
        self.summary.entries.push((key.clone(), execution));
    }
}

/// The tables of all threads.
#[derive(Debug)]
pub struct Digests {
    tables: Mutex<Vec<Arc<Mutex<DigestTable>>>>,
    started: Time,
    /// The same moment in microseconds since 1970.
    started_us: i64,
}

impl Digests {
    pub(super) fn new() -> Digests {
        Digests { tables: Mutex::default(), started: Clock.now(), started_us: host::now() }
    }

    pub(super) fn add_table(&self) -> Arc<Mutex<DigestTable>> {
        let table = Arc::<Mutex<DigestTable>>::default();
        lock(&self.tables).push(table.clone());
        table
    }

    fn summary(&self) -> Summary {
        let (mut summary, mut merged) = (Summary::default(), BTreeMap::<_, Totals>::new());
        let tables = lock(&self.tables).clone();
        for table in tables {
            let Summary { entries, other } = lock(&table).summary.clone();
            for (key, totals) in entries {
                merged.entry(key).and_modify(|sum| *sum = sum.plus(totals)).or_insert(totals);
            }
            if let Some(other) = other {
                summary.add_other(other);
            }
        }
        summary.entries.extend(merged);
        summary.shrink_to(DIGESTS_MAX);
        summary
    }

    /// The rows of `performance_schema.events_statements_summary_by_digest`.
    pub(super) fn rows(&self) -> Vec<Vec<Datum>> {
        let picoseconds = |ns: u64| Datum::UInt(ns.saturating_mul(1000));
        let time = |at: Time| Datum::DateTime(self.started_us + at.since(self.started).as_micros() as i64);
        let hash = |text: &str| {
            digest(&SHA256, text.as_bytes()).as_ref().iter().map(|byte| format!("{byte:02x}")).collect()
        };
        let row = |(key, totals): (Option<&DigestKey>, Totals)| {
            vec![
                key.and_then(|key| key.database.clone()).map_or(Datum::Null, Datum::Text),
                key.map_or(Datum::Null, |key| Datum::Text(hash(&key.text))),
                key.map_or(Datum::Null, |key| Datum::Text(key.text.clone())),
                Datum::UInt(totals.count),
                picoseconds(totals.total_ns),
                picoseconds(totals.min_ns),
                picoseconds(totals.total_ns / totals.count),
                picoseconds(totals.max_ns),
                Datum::UInt(totals.errors),
                Datum::UInt(totals.rows_affected),
                Datum::UInt(totals.rows_sent),
                time(totals.first),
                time(totals.last),
            ]
        };
        self.summary().iter().map(row).collect()
    }

    /// The same rows for the web console and `twofold doctor`.
    pub fn json(&self, tables: &Tables) -> Value {
        let index = |(table, index)| {
            let schema = tables.with_id(table)?;
            Some(json!({ "table": schema.name, "index": schema.index(index)?.name }))
        };
        let row = |(key, totals): (Option<&DigestKey>, Totals)| {
            json!({
                "database": key.map(|key| &key.database),
                "text": key.map(|key| &key.text),
                "count": totals.count,
                "total_us": totals.total_ns / 1000,
                "max_us": totals.max_ns / 1000,
                "errors": totals.errors,
                "rows_affected": totals.rows_affected,
                "rows_sent": totals.rows_sent,
                "local_lookup": totals.local_lookup.and_then(index),
            })
        };
        self.summary().iter().map(row).collect()
    }
}
