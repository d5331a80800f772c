//! `twofold.disk_tables`: each worker's row cache and row files.

use twofold_proto::{disk_table::DiskTableReport, ids::Endpoint};

use super::{NUMBER, id};
use crate::{types::SqlType, value::Datum};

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
