//! Rows, memory and operations of each table, for the metrics.

use std::{collections::BTreeMap, sync::Arc};

use twofold_proto::{
    figure::{Figure, FigureKind},
    ids::{PartitionId, TableId, ViewNumber},
};

use crate::worker::{Worker, context::Context};

/// Tables that have figures of their own, the oldest first: whoever collects metrics keeps as many series for each thread of each node.
const TABLES_TOLD: usize = 100;
/// Fragments that are looked at in one go, which takes some hundred microseconds.
const VISITED_MAX: usize = 16_384;

#[derive(Clone, Copy, Debug, Default)]
struct Sum {
    rows: u64,
    bytes: u64,
    reads: u64,
    writes: u64,
    /// All reads that were ever found: `reads` falls when an index goes, with what was read by it.
    reads_told: u64,
}

/// Sums over all fragments. Where there are many they are gone through bit by bit.
#[derive(Debug, Default)]
pub(in crate::worker) struct TableSums {
    /// The catalog's version that all of it is about.
    catalog: u64,
    names: BTreeMap<TableId, Arc<str>>,
    /// By tables of the store, those of entries and copies included: to which one each belongs.
    owners: Vec<(TableId, TableId)>,
    /// How many have no figures.
    untold: usize,
    /// Where to go on, and what was found so far.
    next: u16,
    found: BTreeMap<TableId, Sum>,
    /// What was found when all had been gone through last.
    told: BTreeMap<TableId, Sum>,
    /// The state of an idle worker when that last pass began.
    idle_state: Option<[u64; 7]>,
    /// The partitions with a replica here, in a view.
    replicas: Option<(ViewNumber, usize)>,
}

impl TableSums {
    /// The number of partitions with a replica on this worker.
    pub fn replicas(&mut self, cx: &Context) -> usize {
        let view = cx.membership.view().number;
        self.replicas.take_if(|(counted, _)| *counted != view);
        self.replicas.get_or_insert_with(|| (view, cx.membership.map().partitions_at(cx.own).count())).1
    }
}

impl Worker {
    /// While the worker is idle, whatever changes the sums also changes this.
    fn idle_state(&self) -> Option<[u64; 7]> {
        let (cx, counters) = (&self.cx, &self.cx.counters);
        self.idleness.is_idle().then(|| {
            let (requests, served) = (counters.reads + counters.scans, cx.partitions.served().len() as u64);
            let (rows, bytes) = (cx.store.rows(), cx.store.used_bytes());
            [
                self.idleness.periods,
                cx.tables.catalog_version(),
                counters.views,
                served,
                requests,
                rows,
                bytes,
            ]
        })
    }

    pub(in crate::worker) fn table_figures(&self, tell: &mut dyn FnMut(Figure)) {
        let mut sums = self.table_sums.borrow_mut();
        let (state, is_between_passes) = (self.idle_state(), sums.next == 0);
        if state.is_none() || state != sums.idle_state || !is_between_passes {
            go_on_with_table_sums(&self.cx, &mut sums);
        }
        if is_between_passes {
            sums.idle_state = state;
        }
        let mut figure = |kind, name, help, value: fn(&Sum) -> u64| {
            for (table, sum) in &sums.told {
                let label = Some(("table", sums.names[table].clone()));
                tell(Figure { kind, label, ..Figure::gauge("table", name, help, value(sum)) });
            }
        };
        let (gauge, counter) = (FigureKind::Gauge, FigureKind::Counter);
        figure(gauge, "rows", "Rows in this worker's primary partitions", |sum| sum.rows);
        figure(gauge, "bytes", "Memory used by rows and indexes, as primary or replica", |sum| sum.bytes);
        figure(counter, "reads", "Key lookups (including misses) and rows examined by scans", |sum| {
            sum.reads_told
        });
        figure(counter, "writes", "Rows written, as primary or replica", |sum| sum.writes);
        let help = "Tables without per-table metrics, which only the oldest tables have";
        tell(Figure::gauge("worker", "tables_untold", help, sums.untold as u64));
    }
}

fn begin_table_sums(cx: &Context, sums: &mut TableSums) {
    let parts_of = |table: TableId| {
        let schema = &cx.tables[table];
        schema.entry_table_ids().chain(schema.copies).chain(schema.parts()).map(move |part| (part, table))
    };
    let told: Vec<TableId> = cx.tables.catalog().tables().take(TABLES_TOLD).map(|table| table.id).collect();
    let mut owners: Vec<(TableId, TableId)> =
        told.iter().flat_map(|&id| parts_of(id).chain([(id, id)])).collect();
    owners.sort_unstable();
    let names = told.iter().map(|&id| (id, Arc::from(&*cx.tables[id].name))).collect();
    let (catalog, untold) = (cx.tables.catalog_version(), cx.tables.catalog().table_count() - told.len());
    let former = std::mem::take(&mut sums.told);
    *sums = TableSums { catalog, names, owners, untold, told: former, ..TableSums::default() };
    sums.told.retain(|id, _| sums.names.contains_key(id));
}

fn go_on_with_table_sums(cx: &Context, sums: &mut TableSums) {
    // Not in the midst of it: where tables come and go all the time it would never end.
    if sums.next == 0 && sums.catalog != cx.tables.catalog_version() {
        begin_table_sums(cx, sums);
    }
    let mut visited = 0;
    while let Some(partition) = cx.partitions.get(PartitionId(sums.next)) {
        if visited >= VISITED_MAX {
            return;
        }
        for fragment in cx.store.unsorted_fragments(PartitionId(sums.next)) {
            visited += 1;
            let place = sums.owners.binary_search_by_key(&fragment.table, |(part, _)| *part);
            let Ok((part, table)) = place.map(|place| sums.owners[place]) else { continue };
            let sum = sums.found.entry(table).or_default();
            sum.bytes += fragment.bytes;
            if part == table {
                sum.rows += if partition.serving { fragment.rows } else { 0 };
                sum.reads += fragment.reads;
                sum.writes += fragment.writes;
            }
        }
        sums.next += 1;
    }
    for index in cx.store.indexes() {
        if let Some(sum) = sums.found.get_mut(&index.table) {
            sum.bytes += index.bytes;
            sum.reads += index.reads;
        }
    }
    for (table, sum) in std::mem::take(&mut sums.found) {
        let told = sums.told.entry(table).or_default();
        *told = Sum { reads_told: told.reads_told + sum.reads.saturating_sub(told.reads), ..sum };
    }
    sums.next = 0;
}
