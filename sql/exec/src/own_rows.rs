//! Merges the rows that a transaction has written into an ordered scan, which sees only committed rows.

use std::{cmp::Ordering, collections::VecDeque};

use twofold_expr::{
    batch::Batch,
    budget::{Kept, size},
    error::SqlError,
    value::Datum,
};
use twofold_proto::row::collation::Collation;
use twofold_sql_plan::operators::Scan;

use super::{
    Demand, Env,
    pipeline::{TIDY_BYTES_MAX, TIDY_ROWS_MAX},
    read::{Path, key_index},
    scan::may_read_parts,
};

/// The most written rows of a table that are merged. With more, the whole range is read and sorted instead.
const ROWS_MAX: usize = 1024;

/// One column of a scan's order.
struct OrderColumn {
    /// Its position in the scan's rows.
    position: usize,
    collation: Collation,
    descending: bool,
}

/// The written rows that satisfy a scan's filter and have not been returned yet.
pub(super) struct OwnRows {
    order: Vec<OrderColumn>,
    /// The position of the scanned index, if its order is only a courtesy. Each row then ends with its entry.
    pub index: Option<usize>,
    rows: VecDeque<Vec<Datum>>,
    /// The number and the bytes of all rows that were added.
    added: (usize, usize),
    /// Whether rows are still being read.
    is_filling: bool,
    memory: Kept,
}

impl OwnRows {
    /// Returns `None` if the written rows cannot be merged into this scan.
    pub fn for_scan(scan: &Scan, env: &Env<'_>) -> Option<OwnRows> {
        let schema = &scan.table.schema;
        let count = env.backend.transaction()?.written.count(schema.id)?;
        if count > ROWS_MAX || may_read_parts(scan) {
            return None;
        }
        let column = |&(column, descending): &(usize, bool)| {
            let position = scan.read.binary_search(&(column as u16)).ok()?;
            Some(OrderColumn { position, collation: schema.column(column).collation, descending })
        };
        let order = scan.wish.order.iter().map(column).collect::<Option<_>>()?;
        Some(OwnRows::new(order, None, env))
    }

    /// Keeps a small result without ORDER BY in the order of its index. Returns `None` if that is not worth its cost.
    pub fn for_tidy_result(scan: &Scan, path: &Path, demand: &Demand, env: &Env<'_>) -> Option<OwnRows> {
        let schema = &scan.table.schema;
        let count = env.backend.transaction()?.written.count(schema.id)?;
        // Under a LIMIT, the scan might otherwise not read the written rows at all.
        if !demand.visible || demand.rows.is_some() && count > TIDY_ROWS_MAX {
            return None;
        }
        let (index, descending) = match path {
            Path::Ranges { index, descending, .. } => (*index, *descending),
            Path::Table => (key_index(schema)?, false),
            Path::Keys(_) | Path::Unique(_) => return None,
        };
        let entry = OrderColumn { position: scan.read.len(), collation: Collation::Binary, descending };
        Some(OwnRows::new(vec![entry], Some(index), env))
    }

    fn new(order: Vec<OrderColumn>, index: Option<usize>, env: &Env<'_>) -> OwnRows {
        let memory = env.context.keep();
        OwnRows { order, index, rows: VecDeque::new(), added: (0, 0), is_filling: true, memory }
    }

    /// Whether the place of a committed row matters.
    pub fn has_rows(&self) -> bool {
        !self.rows.is_empty()
    }

    pub fn is_filling(&self) -> bool {
        self.is_filling
    }

    /// Returns the rows that are not kept, because the result has become too large to be put into order.
    pub fn add(&mut self, mut batch: Batch) -> Result<Option<Batch>, SqlError> {
        self.added = (self.added.0 + batch.len(), self.added.1 + batch.bytes());
        if self.index.is_some() && (self.added.0 > TIDY_ROWS_MAX || self.added.1 > TIDY_BYTES_MAX) {
            self.rows.drain(..).for_each(|row| batch.push(row));
            return Ok(Some(batch));
        }
        for row in batch.rows() {
            self.memory.more(size(row))?;
            self.rows.push_back(row.to_vec());
        }
        Ok(None)
    }

    /// Sorts the rows, once all have been added.
    pub fn seal(&mut self) {
        self.rows.make_contiguous().sort_by(|a, b| compare(&self.order, a, b));
        self.is_filling = false;
    }

    /// Inserts the written rows that precede any of these committed ones.
    pub fn merge(&mut self, mut committed: Batch) -> Batch {
        if self.rows.is_empty() {
            return committed;
        }
        let mut merged = Batch::with_capacity(committed.width(), committed.len());
        for index in 0..committed.len() {
            let row = committed.row_mut(index);
            while let Some(own) = self.rows.pop_front_if(|own| compare(&self.order, own, row).is_lt()) {
                merged.push(own);
            }
            merged.push(row.iter_mut().map(std::mem::take));
        }
        merged
    }

    /// Appends the rows that follow all committed ones.
    pub fn finish(self, batch: &mut Batch) {
        self.rows.into_iter().for_each(|row| batch.push(row));
    }
}

fn compare(order: &[OrderColumn], a: &[Datum], b: &[Datum]) -> Ordering {
    let by_column = order.iter().map(|column| {
        let ascending = match (&a[column.position], &b[column.position]) {
            (Datum::Text(a) | Datum::Json(a, _), Datum::Text(b) | Datum::Json(b, _)) => {
                column.collation.compare(a, b)
            }
            (a, b) => a.sort_order(b),
        };
        if column.descending { ascending.reverse() } else { ascending }
    });
    by_column.fold(Ordering::Equal, Ordering::then)
}
