//! `twofold.disk_tables` and `twofold.disk_usage`.

use std::{collections::BTreeMap, sync::Arc};

use twofold_expr::{error::SqlError, types::SqlType, value::Datum};
use twofold_proto::{
    catalog::{disk_table::DiskTableReport, schema::Schema},
    ids::Endpoint,
    message::Report,
};
use twofold_sql_accounts::name::TableName;

use super::{NUMBER, Part, TEXT, Take, id, names, owners};

pub(super) const COLUMNS: &[(&str, SqlType)] = &[
    ("node_id", NUMBER),
    ("worker", NUMBER),
    ("hit_rate", SqlType::Double),
    ("hits", NUMBER),
    ("misses", NUMBER),
    ("cached_bytes", NUMBER),
    ("cold_rows", NUMBER),
    ("file_bytes", NUMBER),
    ("live_bytes", NUMBER),
    ("reads", NUMBER),
    ("read_bytes", NUMBER),
    ("written_bytes", NUMBER),
    ("compactions", NUMBER),
    ("compacted_bytes", NUMBER),
    ("damaged_rows", NUMBER),
    ("repaired_rows", NUMBER),
    ("is_compacting", SqlType::Bool),
    ("is_full", SqlType::Bool),
];

pub(super) fn row(worker: Endpoint, report: &DiskTableReport) -> Vec<Datum> {
    let hit_rate = match report.hits.saturating_add(report.misses) {
        0 => Datum::Null,
        lookups => Datum::Double(report.hits as f64 / lookups as f64),
    };
    let numbers = [
        report.hits,
        report.misses,
        report.cached_bytes,
        report.cold_rows,
        report.file_bytes,
        report.live_bytes,
        report.reads,
        report.read_bytes,
        report.written_bytes,
        report.compactions,
        report.compacted_bytes,
        report.damaged_rows,
        report.repaired_rows,
    ];
    let mut row = vec![id(worker.node.0), id(worker.worker.0), hit_rate];
    row.extend(numbers.map(Datum::UInt));
    row.extend([report.is_compacting, report.is_full].map(Datum::from));
    row
}

pub(super) const USAGE_COLUMNS: &[(&str, SqlType)] = &[
    ("table_schema", TEXT),
    ("table_name", TEXT),
    ("node_id", NUMBER),
    ("cold_rows", NUMBER),
    ("cold_bytes", NUMBER),
];

pub(super) fn usage<'r>(
    reports: impl Iterator<Item = (&'r Endpoint, &'r Report)>,
    tables: &[(TableName, Arc<Schema>)],
    take: &mut Take<'_>,
) -> Result<(), SqlError> {
    let (owners, mut sums) = (owners(tables), BTreeMap::<_, [u64; 2]>::new());
    for (worker, report) in reports {
        for table in (0..tables.len()).filter(|&table| tables[table].1.is_on_disk()) {
            sums.entry((table, worker.node)).or_default();
        }
        for (table, cold) in &report.cold_rows {
            let Some((table, part)) = owners.get(table) else { continue };
            let [rows, bytes] = sums.entry((*table, worker.node)).or_default();
            *rows += if matches!(part, Part::Rows | Part::Copies) { cold.rows } else { 0 };
            *bytes += cold.bytes;
        }
    }
    sums.into_iter().try_for_each(|((table, node), [rows, bytes])| {
        take([names(&tables[table].0), vec![id(node.0), Datum::UInt(rows), Datum::UInt(bytes)]].concat())
    })
}
