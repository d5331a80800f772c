//! Scans of a table or of an ordered index.

use std::{ops::Bound, sync::Arc, vec};

use twofold_client_driver::{
    assemble::columns,
    handle::Held,
    scan::{ByIndex, Step, Steps},
};
use twofold_cluster_client::{
    request::Operations,
    scan::{Ranges, locks, program},
};
use twofold_proto::{
    catalog::schema::Schema,
    error::{self, ErrorCode},
    failure::Failure,
    operation::{
        filter::{FILTER_DEPTH_MAX, FilterBuilder},
        result::ResultRef,
    },
    row::value::ValueRef,
    wire::Reader,
};

use crate::{
    cluster::Cluster,
    error::Error,
    operation::{Condition, Table, owned},
    row::Row,
};

/// A scan of a table's committed rows, before it runs.
#[derive(Clone, Debug)]
#[must_use = "a scan does nothing until it is run"]
pub struct Scan {
    cluster: Cluster,
    pub(crate) table: Table,
    columns: Vec<String>,
    conditions: Vec<Condition>,
    limit: u64,
    by_index: Option<ByIndex>,
}

impl Scan {
    pub(crate) fn new(cluster: Cluster, table: &Table) -> Scan {
        let (columns, conditions) = (Vec::new(), Vec::new());
        Scan { cluster, table: table.clone(), columns, conditions, limit: 0, by_index: None }
    }

    /// Goes through an ordered index, in its order: through the rows whose first columns there, and then the primary key's,
    /// have these values, in all of them without any. Where they fix the columns that place rows, one worker is asked.
    pub fn by_index<'v>(self, name: &str, equal: impl IntoIterator<Item = impl Into<ValueRef<'v>>>) -> Scan {
        let equal = equal.into_iter().map(|value| value.into().into_owned()).collect();
        let (lower, upper) = (Bound::Unbounded, Bound::Unbounded);
        let by_index = ByIndex { name: name.into(), equal, lower, upper, descending: false };
        Scan { by_index: Some(by_index), ..self }
    }

    /// Of a scan by index: the next column is not less than this.
    pub fn from<'v>(mut self, value: impl Into<ValueRef<'v>>) -> Scan {
        if let Some(by_index) = &mut self.by_index {
            by_index.lower = Bound::Included(value.into().into_owned());
        }
        self
    }

    /// Of a scan by index: the next column is less than this.
    pub fn before<'v>(mut self, value: impl Into<ValueRef<'v>>) -> Scan {
        if let Some(by_index) = &mut self.by_index {
            by_index.upper = Bound::Excluded(value.into().into_owned());
        }
        self
    }

    /// Of a scan by index: the last row comes first.
    pub fn descending(mut self) -> Scan {
        if let Some(by_index) = &mut self.by_index {
            by_index.descending = true;
        }
        self
    }

    /// Returns these columns; all, if there are none.
    pub fn columns<'n>(self, names: impl IntoIterator<Item = &'n str>) -> Scan {
        Scan { columns: owned(names), ..self }
    }

    /// Only rows for which this holds, too. It is looked at where the rows are.
    pub fn when(mut self, condition: Condition) -> Scan {
        self.conditions.push(condition);
        self
    }

    /// At most so many rows.
    pub fn limit(self, rows: u64) -> Scan {
        Scan { limit: rows, ..self }
    }

    /// The table, or its successor if it has been truncated.
    fn present(&self) -> Arc<Schema> {
        self.cluster.handle().tables().newest().successor(&self.table.0).unwrap_or(&self.table.0).clone()
    }

    fn ranges(&self, schema: &Schema) -> Result<Option<Ranges>, Error> {
        let partitions = self.cluster.handle().tables().newest().partitions;
        Ok(self.by_index.as_ref().map(|by_index| by_index.ranges(schema, partitions)).transpose()?)
    }

    /// The operations that lock what it goes through.
    pub(crate) fn locks(&self) -> Result<Operations, Error> {
        let mut operations = Operations::default();
        let present = self.present();
        for lock in locks(&present, self.ranges(&present)?.as_ref()) {
            lock.encode(&mut operations.bytes);
            operations.count += 1;
        }
        Ok(operations)
    }

    /// Runs it. The cluster's deadline is that of each step, not of the scan.
    ///
    /// # Errors
    /// If it names columns or values that the table does not have.
    pub fn rows(self) -> Result<Rows, Error> {
        let schema = &self.table.0;
        let columns = columns(schema, &self.columns)?;
        let mut filter = FilterBuilder::new();
        for condition in &self.conditions {
            condition.build(schema, &mut filter, FILTER_DEPTH_MAX)?;
        }
        let handle = self.cluster.handle();
        let present = self.present();
        let mut steps = Steps::new(handle, &present, program(&columns, &filter, None), self.limit, 0);
        if let Some(ranges) = self.ranges(&present)? {
            steps = steps.by_index(ranges);
        }
        steps.deadline = self.cluster.options().deadline;
        Ok(Rows {
            steps,
            schema: schema.clone(),
            columns: columns.into(),
            ready: Vec::new().into_iter(),
            held: None,
        })
    }
}

/// The rows of a scan: by index in its order, else in none. One that is there throughout comes exactly once. Some are fetched ahead; where nobody
/// asks for more, no more are.
#[derive(Debug)]
pub struct Rows {
    steps: Steps,
    schema: Arc<Schema>,
    columns: Arc<[u16]>,
    ready: vec::IntoIter<Row>,
    /// For the rows that are ready.
    held: Option<Held>,
}

impl Rows {
    /// The next row; `None`: there are no more. Where this is dropped while it waits, rows are lost.
    ///
    /// # Errors
    /// What a data node has said; the scan is over then.
    pub async fn next(&mut self) -> Result<Option<Row>, Error> {
        loop {
            if let Some(row) = self.ready.next() {
                return Ok(Some(row));
            }
            self.held = None;
            let Some(Step { rows, count, held }) = self.steps.next_following().await? else {
                return Ok(None);
            };
            self.held = held;
            let row = |result: Result<&[u8], &Failure>| {
                let bytes = result.map_err(|failure| failure.error.clone())?;
                let result = ResultRef::parse(&mut Reader::new(bytes, "scanned row"))?;
                let nothing = || error::Error::new(ErrorCode::Internal, "a scanned row is empty");
                Row::new(&self.schema, &self.columns, &[], &result.before.ok_or_else(nothing)?)
            };
            let ready: Vec<Row> = rows.iter().take(count).map(row).collect::<Result<_, _>>()?;
            self.ready = ready.into_iter();
        }
    }
}

#[cfg(test)]
mod tests {
    use twofold_proto::{
        catalog::{Column, schema::ColumnType},
        row::value::Value,
    };

    use super::*;
    use crate::operation::NewTable;

    /// Orders, placed by their shop; by customer.
    fn orders() -> Schema {
        let column = |name| Column::new(name, ColumnType::I32);
        let table =
            NewTable::new("orders").column(column("shop")).column(column("id")).column(column("customer"));
        let table = table.primary_key(["shop", "id"]).distribution_key(["shop"]).index("by_key", []);
        Schema::new(table.index("by_customer", ["customer"]).checked().unwrap()).unwrap()
    }

    fn by_index(name: &str, equal: &[i32]) -> ByIndex {
        let equal = equal.iter().map(|&value| value.into()).collect();
        ByIndex {
            name: name.into(),
            equal,
            lower: Bound::Unbounded,
            upper: Bound::Unbounded,
            descending: false,
        }
    }

    #[test]
    fn an_index_is_gone_through_where_its_rows_can_be() {
        let schema = orders();
        let ranges = |by_index: &ByIndex| by_index.ranges(&schema, 100).unwrap();
        // All shops; those of one, which is first in the key; and last in what the other index has been fixed to.
        assert_eq!(ranges(&by_index("BY_KEY", &[])).partition, None);
        let of_shop = ranges(&by_index("by_key", &[7]));
        assert!(of_shop.partition.is_some());
        assert_eq!(ranges(&by_index("by_customer", &[1])).partition, None);
        assert_eq!(ranges(&by_index("by_customer", &[1, 7])).partition, of_shop.partition);
        let upper = Bound::Excluded(Value::Int(5));
        let below =
            ranges(&ByIndex { lower: Bound::Included(Value::Int(3)), upper, ..by_index("by_key", &[7]) });
        assert_ne!(below.ranges, of_shop.ranges);
        assert_eq!(below.partition, of_shop.partition);
    }

    #[test]
    fn what_is_wrong_with_an_index_is_named() {
        let wrong = |by_index: ByIndex| by_index.ranges(&orders(), 100).unwrap_err().to_string();
        assert!(wrong(by_index("by_name", &[])).contains("no index `by_name`"));
        assert!(!wrong(by_index("by_key", &[1, 2, 3])).is_empty());
        let missing = NewTable::new("t").column(Column::new("id", ColumnType::I32)).primary_key(["id"]);
        let error = missing.index("i", ["x"]).checked().unwrap_err().to_string();
        assert!(error.contains("index `i`: there is no column `x`"), "{error}");
    }
}
