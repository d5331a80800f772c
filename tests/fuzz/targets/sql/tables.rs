//! A backend for the executor that keeps a few rows in memory. It makes no attempt to return correct results: scans ignore their
//! ranges and joins, and only inserts change anything.

use std::{collections::BTreeMap, rc::Rc, sync::Arc, time::Duration};

use twofold_cluster_client::{query::Query, request::Results};
use twofold_expr::{
    budget::KeptRows,
    error::{SqlError, codes},
    expression::{Context, tree::Expr},
    program::{Limits, NoPartners, Prepared, Runner, tree::Program},
};
use twofold_proto::{
    catalog::schema::Schema,
    failure::Failure,
    ids::{TableId, TableSet, Version},
    operation::{
        BodyRef, Operation, OperationKind, OperationRef,
        evaluate::{CurrentRow, append_scanned},
        result::{ResultCode, ResultHead},
    },
    row::RowRef,
    time::ClusterTime,
    wire::Reader,
};
use twofold_sql_bind::system::table::SystemTable;
use twofold_sql_exec::{
    ClusterState, Entered, IndexScan, Pending, Replies, Route, TempFile, Transaction,
    backend::{Backend, Consistency, Snapshot},
};
use twofold_sql_plan::statistics::TableStatistics;

/// Rows per table. Joins and correlated subqueries multiply it.
const ROWS_MAX: usize = 3;
/// A statement is cancelled after this many pauses, as `max_execution_time` would do.
const PAUSES_MAX: usize = 200;

#[derive(Clone, Default)]
pub struct Tables {
    /// By table ID.
    pub schemas: Vec<Arc<Schema>>,
    pub pauses: usize,
    rows: BTreeMap<TableId, BTreeMap<Vec<u8>, Vec<u8>>>,
}

fn ready<'a, T: 'a>(value: T) -> Pending<'a, T> {
    Box::pin(async { value })
}

/// A scan's only reply.
struct Once<T>(Option<T>);

impl<T> Replies<T> for Once<T> {
    fn next(&mut self, _: u32) -> Pending<'_, Result<Option<T>, Failure>> {
        ready(Ok(self.0.take()))
    }
}

fn result_of(row: RowRef<'_>, body: &BodyRef<'_>) -> Vec<u8> {
    let (schema_version, mut out) = (row.schema().version, Vec::new());
    let current = CurrentRow { row, schema_version, version: Version::default(), expiry: ClusterTime(0) };
    append_scanned(&current, schema_version, body, &mut out).unwrap();
    out
}

impl Tables {
    fn rows_of<'t>(&'t self, schema: &'t Schema) -> impl Iterator<Item = RowRef<'t>> {
        let rows = self.rows.get(&schema.id).into_iter().flatten();
        rows.map(|(key, body)| RowRef::new(schema, schema.version, key, body).unwrap())
    }

    fn run(&mut self, operation: &Operation) -> Vec<u8> {
        let bytes = operation.to_bytes();
        let parsed = OperationRef::parse(&mut Reader::new(&bytes, "operation")).unwrap();
        let mut stored = self.rows_of(&self.schemas[operation.table.0 as usize]);
        if let Some(row) =
            stored.find(|row| operation.kind == OperationKind::Read && row.key() == operation.key)
        {
            return result_of(row, &parsed.parse_body().unwrap());
        }
        drop(stored);
        let rows = self.rows.entry(operation.table).or_default();
        if let Some(body) = operation.row.clone().filter(|_| rows.len() < ROWS_MAX) {
            rows.insert(operation.key.clone(), body);
        }
        let mut out = Vec::new();
        ResultHead::new(ResultCode::Ok).encode(&mut out);
        out
    }
}

impl Snapshot for Tables {
    fn read<'a>(&'a self, reads: &'a [Operation]) -> Pending<'a, Results> {
        let (mut tables, mut results) = (self.clone(), Results::new(0));
        reads.iter().for_each(|read| results.push(&tables.run(read)));
        ready(results)
    }

    fn scan(&self, scan: IndexScan) -> Box<dyn Replies<Results>> {
        let (body, mut results) =
            (BodyRef::parse(OperationKind::Read, &scan.program).unwrap(), Results::new(0));
        self.rows_of(&scan.schema).for_each(|row| results.push(&result_of(row, &body)));
        Box::new(Once(Some(results)))
    }

    fn query(&self, query: Query) -> Box<dyn Replies<Vec<u8>>> {
        let (program, ..) =
            Program::decode_whole(&query.program).expect("the executor sends only valid programs");
        let partner = |table: TableId, _| self.schemas.get(table.0 as usize).map(|schema| &**schema);
        let prepared = Prepared::compile(program, &query.schema, partner).expect("a program fits its tables");
        let mut runner =
            Runner::new(&prepared, Limits { work: u64::MAX, bytes: usize::MAX, rows: usize::MAX });
        let examined = self.rows_of(&query.schema).inspect(|row| _ = runner.push(row, &NoPartners)).count();
        let mut reply = Vec::new();
        runner.finish(examined as u64, &mut reply);
        Box::new(Once(Some(reply)))
    }
}

impl Backend for Tables {
    fn cluster(&self) -> ClusterState {
        ClusterState { partitions: 4, version: twofold_proto::format::ClusterVersion::NEWEST }
    }

    fn transaction(&self) -> Option<Transaction<'_>> {
        None
    }

    fn enter(&mut self) -> Entered {
        Entered::OWN
    }

    fn leave(&mut self, _: Entered, _: bool) -> Pending<'_, Result<(), SqlError>> {
        ready(Ok(()))
    }

    fn execute<'a>(
        &'a mut self,
        operations: &'a [Operation],
        _: Route,
    ) -> Pending<'a, Result<Results, Failure>> {
        let mut results = Results::new(0);
        operations.iter().for_each(|operation| results.push(&self.run(operation)));
        ready(Ok(results))
    }

    fn consistency(&self) -> Consistency {
        Consistency::Statement
    }

    fn snapshot(&mut self, _: TableSet) -> Pending<'_, Result<Rc<dyn Snapshot>, Failure>> {
        ready(Ok(Rc::new(self.clone()) as Rc<dyn Snapshot>))
    }

    fn scan(&mut self, scan: IndexScan) -> Box<dyn Replies<Results>> {
        Snapshot::scan(self, scan)
    }

    fn query(&mut self, query: Query) -> Box<dyn Replies<Vec<u8>>> {
        Snapshot::query(self, query)
    }

    fn temp_file(&mut self) -> Result<Box<dyn TempFile>, SqlError> {
        Err(SqlError::not_supported("temporary files"))
    }

    fn pause(&mut self) -> Pending<'_, Result<(), SqlError>> {
        self.pauses += 1;
        ready(if self.pauses > PAUSES_MAX {
            Err(SqlError::new(codes::INTERRUPTED, "cancelled"))
        } else {
            Ok(())
        })
    }

    fn clock(&self) -> Duration {
        Duration::ZERO
    }

    fn statistics(&self, _: TableId) -> Option<Arc<TableStatistics>> {
        None
    }

    fn store_statistics(&mut self, _: Arc<TableStatistics>) {}

    fn reserve_ids<'a>(&'a mut self, _: &'a Schema, _: u64) -> Pending<'a, Result<u64, SqlError>> {
        ready(Ok(1))
    }

    fn reserve_row_ids(&mut self, _: u64) -> Pending<'_, Result<u64, SqlError>> {
        ready(Ok(1))
    }

    fn pass_id<'a>(&'a mut self, _: &'a Schema, _: u64) -> Pending<'a, Result<(), SqlError>> {
        ready(Ok(()))
    }

    fn largest_id<'a>(&'a mut self, _: &'a Arc<Schema>) -> Pending<'a, Result<u64, SqlError>> {
        ready(Ok(0))
    }

    fn system_rows<'a>(
        &'a mut self,
        _: SystemTable,
        _: &'a [bool],
        _: Option<&'a Expr>,
        context: &'a Context<'_>,
    ) -> Pending<'a, Result<KeptRows, SqlError>> {
        ready(Ok(KeptRows::new(context.keep())))
    }
}
