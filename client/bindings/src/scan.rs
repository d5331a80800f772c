//! Scans, read in chunks.

use std::sync::Arc;

use tokio::sync::Mutex;
use twofold_client::{Outcome, Rows};

use crate::{Call, Error, Object, Outcomes, Result, Table, Term, Value};

/// A chunk ends at either limit.
const CHUNK_ROWS: usize = 512;
const CHUNK_BYTES: usize = 1 << 20;

/// The rows that a scan returns.
#[derive(Clone, Default, Debug)]
pub struct Range<'a> {
    /// An ordered index. If it is empty, the scan returns all rows in no particular order.
    pub index: &'a str,
    /// The values of the index's leading columns.
    pub prefix: Vec<Value<'a>>,
    /// The inclusive lower bound of the next column.
    pub start: Option<Value<'a>>,
    /// Its exclusive upper bound.
    pub end: Option<Value<'a>>,
    /// Whether the order is reversed.
    pub descending: bool,
    /// Conditions, which the data nodes evaluate.
    pub conditions: Vec<Term<'a>>,
    /// The most rows.
    pub limit: Option<u64>,
}

/// A scan of committed rows.
pub struct Scan {
    table: Arc<Table>,
    /// `None` at the end. A failed or cancelled read has lost rows, so it leaves an error.
    rows: Mutex<Result<Option<Rows>>>,
}

impl Object for Scan {
    const NAME: &str = "scan";
}

impl Scan {
    /// Checks the range. Nothing is sent before the first read.
    pub fn open(table: Arc<Table>, range: &Range<'_>) -> Result<Scan> {
        let mut scan = table.connection.live()?.cluster.scan(&table.stored).columns(table.names());
        let is_bounded = range.start.is_some() || range.end.is_some();
        if !range.index.is_empty() {
            let columns: Vec<_> = table.index_columns(range.index)?.collect();
            if range.prefix.len() + usize::from(is_bounded) > columns.len() {
                return Err(Error::misuse(format!(
                    "the scan has more values than index `{}` has columns",
                    range.index
                )));
            }
            let prefix = columns.iter().zip(&range.prefix).map(|(column, value)| column.operand(value));
            scan = scan.by_index(range.index, prefix.collect::<Result<Vec<_>>>()?);
            if let Some(start) = &range.start {
                scan = scan.from(columns[range.prefix.len()].operand(start)?);
            }
            if let Some(end) = &range.end {
                scan = scan.before(columns[range.prefix.len()].operand(end)?);
            }
            if range.descending {
                scan = scan.descending();
            }
        } else if is_bounded || range.descending || !range.prefix.is_empty() {
            return Err(Error::misuse("a scan with a prefix, a bound or an order needs an index"));
        }
        for term in &range.conditions {
            scan = scan.when(term.condition(&table)?);
        }
        let rows = scan.limit(range.limit.unwrap_or(0)).rows()?;
        Ok(Scan { table, rows: Mutex::new(Ok((range.limit != Some(0)).then_some(rows))) })
    }

    /// The next rows, or none at the end.
    pub fn read(self: Arc<Self>) -> Result<Call<Outcomes>> {
        self.table.connection.clone().call(|_| async move {
            let mut state = self.rows.lock().await;
            let lost =
                Err(Error::misuse("the scan is closed, because an earlier read failed or was cancelled"));
            let (mut rows, mut results, mut bytes) = (std::mem::replace(&mut *state, lost)?, Vec::new(), 0);
            while let Some(open) = rows.as_mut().filter(|_| results.len() < CHUNK_ROWS && bytes < CHUNK_BYTES)
            {
                let Some(row) = open.next().await? else {
                    rows = None;
                    break;
                };
                bytes +=
                    row.values().iter().filter_map(|value| value.as_bytes()).map(<[u8]>::len).sum::<usize>();
                let mut outcome = Outcome::default();
                outcome.row = Some(row);
                results.push(Ok(outcome));
            }
            *state = Ok(rows);
            Ok(Outcomes { tables: vec![(self.table.clone(), results.len())], results })
        })
    }
}
