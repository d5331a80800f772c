//! Row counts, sizes and cardinalities. They are gathered only for queries that read them.

use std::collections::BTreeMap;

use twofold_expr::value::Datum;
use twofold_proto::catalog::schema::Schema;
use twofold_sql_accounts::name::TableName;
use twofold_sql_bind::{
    information::{View, keys, statistics_rows},
    system::TableUsage,
};
use twofold_sql_plan::statistics::TableStatistics;

/// InnoDB's page, of which all its sizes are multiples.
const PAGE_BYTES: u64 = 16 << 10;
const SIZE_COLUMNS: [&str; 6] =
    ["TABLE_ROWS", "AVG_ROW_LENGTH", "DATA_LENGTH", "INDEX_LENGTH", "MAX_DATA_LENGTH", "DATA_FREE"];
const CARDINALITY: &str = "CARDINALITY";

/// The size of one replica of a table.
#[derive(Clone, Copy, Debug)]
pub(crate) struct TableSize {
    rows: u64,
    data_bytes: u64,
    index_bytes: u64,
}

impl TableSize {
    fn put(&self, positions: [Option<usize>; SIZE_COLUMNS.len()], row: &mut [Datum]) {
        let average = self.data_bytes.checked_div(self.rows).unwrap_or(0);
        let values = [self.rows, average, self.data_bytes, self.index_bytes, 0, 0];
        for (position, value) in positions.into_iter().flatten().zip(values) {
            row[position] = Datum::UInt(value);
        }
    }

    /// `usage` and `disk_bytes` count all `replicas`.
    pub fn new(schema: &Schema, usage: &TableUsage, disk_bytes: u64, replicas: u64) -> TableSize {
        let pages = |bytes: u64| (bytes / replicas.max(1)).div_ceil(PAGE_BYTES).max(1) * PAGE_BYTES;
        let data = usage.row_bytes + disk_bytes;
        match schema.shown_indexes().next() {
            Some(_) => {
                TableSize { rows: usage.rows, data_bytes: pages(data), index_bytes: pages(usage.index_bytes) }
            }
            None => {
                TableSize { rows: usage.rows, data_bytes: pages(data + usage.index_bytes), index_bytes: 0 }
            }
        }
    }
}

pub(crate) fn position(view: View, column: &str) -> Option<usize> {
    view.columns().iter().position(|(name, _)| name == column)
}

/// Whether a query reads one of these columns, given whether it reads each of the view's.
pub(crate) fn reads_any(view: View, columns: &[&str], is_read: &[bool]) -> bool {
    view.columns().iter().zip(is_read).any(|((name, _), is_read)| *is_read && columns.contains(&&**name))
}

/// Whether a query needs [`add_sizes`].
pub(crate) fn reads_sizes(view: View, is_read: &[bool]) -> bool {
    matches!(view, View::Tables | View::Partitions) && reads_any(view, &SIZE_COLUMNS, is_read)
}

/// Whether a query needs [`index_rows`].
pub(crate) fn reads_cardinality(view: View, is_read: &[bool]) -> bool {
    view == View::Statistics && reads_any(view, &[CARDINALITY], is_read)
}

/// Completes rows of `TABLES` or `PARTITIONS`.
pub(crate) fn add_sizes(view: View, rows: &mut [Vec<Datum>], sizes: &BTreeMap<TableName, TableSize>) {
    let positions = SIZE_COLUMNS.map(|column| position(view, column));
    for row in rows.iter_mut().filter(|row| view != View::Partitions || row[3].is_null()) {
        if let Some(size) = sizes.get(&TableName { database: row[1].text(), table: row[2].text() }) {
            size.put(positions, row);
        }
    }
}

/// Completes the rows of one table's logical partitions, which have these numbers of rows. Each gets its share of the table's bytes.
pub(crate) fn add_partition_sizes(rows: &mut [Vec<Datum>], counts: &[u64], table: TableSize) {
    let (positions, total) =
        (SIZE_COLUMNS.map(|column| position(View::Partitions, column)), counts.iter().sum::<u64>());
    for (row, &rows) in rows.iter_mut().zip(counts) {
        let share = |bytes: u64| ((bytes / PAGE_BYTES * rows / total.max(1)).max(1) * PAGE_BYTES).min(bytes);
        TableSize { rows, data_bytes: share(table.data_bytes), index_bytes: share(table.index_bytes) }
            .put(positions, row);
    }
}

/// Like [`statistics_rows`], with the estimated number of distinct values in each prefix of each key.
pub(crate) fn index_rows(
    name: &TableName,
    schema: &Schema,
    statistics: Option<&TableStatistics>,
) -> Vec<Vec<Datum>> {
    let mut rows = statistics_rows(name, schema);
    let (Some(statistics), Some(position)) = (statistics, position(View::Statistics, CARDINALITY)) else {
        return rows;
    };
    let prefixes = keys(schema)
        .into_iter()
        .flat_map(|key| (1..=key.columns.len()).map(move |length| &key.columns[..length]));
    for (row, prefix) in rows.iter_mut().zip(prefixes) {
        let columns: Vec<usize> = prefix.iter().copied().map(usize::from).collect();
        row[position] =
            Datum::Int(if statistics.is_empty() { 0 } else { statistics.distinct(&columns).round() as i64 });
    }
    rows
}
