//! A cluster in memory: it executes what frontends ask as the data nodes would, one request after the other.

pub mod conversation;
pub mod mysql;
pub mod real;

use std::{
    borrow::Cow,
    collections::{BTreeMap, BTreeSet},
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, AtomicUsize, Ordering},
    },
    time::Duration,
};

use tokio::{net::TcpListener, sync::mpsc};
use twofold_apinode_common::auth::{Authenticator, access::Access};
use twofold_apinode_mysql::{self as sql, triggers::Triggers};
use twofold_apinode_server::memcached;
use twofold_client_driver::handle::{HandedOut, Handle, SharedTables, Submission};
use twofold_cluster_client::{
    request::{
        Answer, Begin, CatalogVersion, End, Inspected, Operations, RangeStep, Request, Results, Scope,
        Statement,
    },
    tables::Tables,
};
use twofold_memcached::item;
use twofold_proto::{
    catalog::{
        Column, Index, Table,
        schema::Schema,
        unique::{EntryChange, entry_changes, entry_text},
    },
    config::{Address, ClusterConfig, DataNodeConfig},
    error::{Error, ErrorCode},
    failure::{Failure, TransactionToken},
    ids::{
        Endpoint, Epoch, Incarnation, IndexId, NodeId, PartitionId, TableId, TransactionId, Version,
        ViewNumber, WorkerId,
    },
    message::{
        Catalog, CatalogChange, Coordinator, FailedBuild, FragmentReport, Outcome, Report, Status,
        TransactionState, WorkerReport,
    },
    operation::{
        Operation, OperationKind, OperationRef,
        evaluate::{Action, CurrentRow, evaluate},
        result::{Refusal, ResultCode, ResultRef},
    },
    row::{RowRef, encode_row, index::encode_entry, key::distribution_hash, value::Value},
    time::ClusterTime,
    view::{Member, MemberState, View},
    wire::Reader,
};
use twofold_storage::{scan::Taken, store::ScanLimit};

/// A SQL server for one thread, with the default settings.
pub fn sql_server(connections_max: usize) -> Arc<sql::Server> {
    let auth = Authenticator::new(sql::Settings::default());
    sql::Server::with_resources(1, connections_max, auth, sql::Resources::default())
}

/// How clients of a server come in: as in a cluster without users.
pub fn access(handle: &Handle) -> Access {
    Access::new(sql_server(10), handle.clone())
}

/// Serves memcached's protocol in a thread of this place.
pub async fn serve(server: Arc<memcached::Server>, place: usize, listener: TcpListener, handle: Handle) {
    let (access, triggers) = (access(&handle), Triggers::new(sql_server(10), handle.clone()));
    server.serve(place, listener, handle, access, triggers).await;
}

/// Few, so that a scan has more than one row in a partition.
const PARTITIONS: u16 = 4;
const EPOCH: Epoch = Epoch::new(1, 7);
/// The handle of an operation that is a transaction of its own.
const ALONE: u64 = u64::MAX - 1;

#[derive(Clone, Debug)]
struct Stored {
    body: Vec<u8>,
    version: Version,
    expiry: ClusterTime,
}

type Place = (TableId, Vec<u8>);

/// The cluster.
pub struct Fake {
    begun: u32,
    /// Statements of open transactions without operations.
    stays: Arc<AtomicUsize>,
    /// What a step of a scan takes.
    pub scan_time: Duration,
    /// Where a step of a scan ends. It is soon, so that even small tests need their cursors.
    pub step_limit: ScanLimit,
    sent: Arc<Mutex<Sent>>,
    /// Whether another cluster has taken its place.
    is_another: Arc<AtomicBool>,
    catalog: Catalog,
    schemas: BTreeMap<TableId, Arc<Schema>>,
    tables: SharedTables,
    rows: BTreeMap<Place, Stored>,
    commits: u64,
    /// What to put back, newest last, with the number of the statement that changed it.
    open: BTreeMap<u64, Vec<(u32, Place, Option<Stored>)>>,
    /// What the statement under way does to entries of unique indexes, encoded.
    entries: Vec<u8>,
    /// Errors for the requests to come.
    faults: Faults,

    /// Tables that another API node truncates, one just before each of the next requests.
    pub truncations: Arc<Mutex<Vec<&'static str>>>,
    /// The IDs that truncated tables had.
    retired: BTreeSet<TableId>,
    handed_out: HandedOut,
}

/// What was sent to and fro, as with data nodes of one worker.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct Sent {
    /// Operations and steps of scans.
    pub requests: usize,
    /// Rows, or groups of them.
    pub rows: usize,
}

/// Errors that the next requests fail with, first come first served.
pub type Faults = Arc<Mutex<Vec<Error>>>;

impl Fake {
    /// An empty one, which has the table for memcached's items.
    pub fn new() -> Fake {
        let mut fake = Fake {
            begun: 1,
            stays: Arc::default(),
            scan_time: Duration::ZERO,
            step_limit: ScanLimit { rows: 2, bytes: usize::MAX / 2, visited: 5 },
            sent: Arc::default(),
            is_another: Arc::default(),
            catalog: Catalog::default(),
            schemas: BTreeMap::new(),
            tables: SharedTables::new(),
            rows: BTreeMap::new(),
            commits: 0,
            open: BTreeMap::new(),
            entries: Vec::new(),
            faults: Faults::default(),

            truncations: Arc::default(),
            retired: BTreeSet::new(),
            handed_out: HandedOut::default(),
        };
        assert!(matches!(
            fake.answer(Request::Change(CatalogChange::CreateTable(item::table()).into())),
            Answer::Catalog(CatalogVersion { number: 1, .. })
        ));
        fake
    }

    pub fn tables(&self) -> &SharedTables {
        &self.tables
    }

    pub fn faults(&self) -> Faults {
        self.faults.clone()
    }

    /// Where it is counted what was answered and not written yet.
    pub fn handed_out(&self) -> HandedOut {
        self.handed_out.clone()
    }

    /// A table's rows, by key.
    pub fn rows(&self, table: &str) -> Vec<Vec<Value>> {
        let id = self.catalog.table(table).unwrap().id;
        let of_table = self.rows.iter().filter(|((of, _), _)| *of == id);
        of_table
            .map(|((_, key), stored)| current(&self.schemas[&id], key, stored).row.values().unwrap())
            .collect()
    }

    /// Starts answering, as a task of this runtime.
    pub fn start(mut self) -> Handle {
        let (handle, mut submissions) = Handle::new(self.tables.clone(), self.handed_out.clone());
        handle.serving().send_replace(true);

        tokio::spawn(async move {
            let submissions: &mut mpsc::Receiver<Submission> = &mut submissions;
            while let Some(submission) = submissions.recv().await {
                match submission {
                    Submission::Request(request, reply) => {
                        let requests = match &request {
                            Request::Independent { operations, .. }
                            | Request::Transaction { operations, .. }
                            | Request::Statement(Statement { operations, .. }) => operations.count.into(),
                            // The client answers this itself.
                            Request::Inspect(None) => 0,
                            _ => 1,
                        };
                        let answer = self.answer(request);
                        let mut sent = self.sent.lock().unwrap();
                        sent.requests += requests;
                        sent.rows += rows_in(&answer);
                        drop(sent);
                        reply.send(answer);
                    }
                    Submission::Abandon(handle) => self.end(handle),
                }
            }
        });
        handle
    }

    pub fn answer(&mut self, request: Request) -> Answer {
        if self.is_another.swap(false, Ordering::SeqCst) {
            self.begun += 1;
            self.catalog = Catalog::default();
            self.schemas.clear();
            self.rows.clear();
            self.answer(Request::Change(CatalogChange::CreateTable(item::table()).into()));
        }
        // A session refreshes its settings at any time, which must not use up a fault.
        let is_refresh = matches!(request, Request::Inspect(None));
        let fault = self.faults.lock().unwrap().pop_if(|_| !is_refresh);
        if let Some(error) = fault {
            return Answer::Failed(error.into());
        }
        let truncation = self.truncations.lock().unwrap().pop();
        if let Some(name) = truncation {
            self.truncate(name);
        }
        match request {
            Request::ScanStep { table, .. } | Request::RangeStep(RangeStep { table, .. })
                if self.retired.contains(&table) =>
            {
                Answer::Failed(retired().into())
            }
            // Nothing waits here, so a timeout has no effect.
            Request::Within(Scope::Locking(locking), request) if locking.timeout.is_some() => {
                self.answer(*request)
            }
            Request::Change(change) => self.change(*change),
            Request::Independent { operations, .. } => Answer::Operations(self.independent(&operations)),
            Request::Transaction { operations, .. } => {
                let statement = Statement {
                    handle: u64::MAX,
                    begin: Some(Begin::default()),
                    operations,
                    end: End::Commit,
                    ..Statement::default()
                };
                self.open.insert(u64::MAX, Vec::new());
                self.statement(statement)
            }
            Request::Statement(statement) => {
                if statement.begin.is_some() {
                    assert!(
                        self.open.insert(statement.handle, Vec::new()).is_none(),
                        "a handle is used twice"
                    );
                }
                if statement.operations.count == 0 && statement.end == End::Stay && !statement.undo {
                    self.stays.fetch_add(1, Ordering::SeqCst);
                }
                self.statement(statement)
            }
            Request::ScanStep { table, partition, cursor, rows, program, .. } => {
                std::thread::sleep(self.scan_time);
                self.scan(table, partition, cursor, rows, &program)
            }
            Request::RangeStep(step) => {
                std::thread::sleep(self.scan_time);
                self.range(&step)
            }
            Request::Status(token) => Answer::Status(match token.commit_number <= self.commits {
                true => Status::Decided(Outcome::Committed(EPOCH)),
                false => Status::Decided(Outcome::Aborted),
            }),
            Request::Primaries | Request::QueryStep(_) => panic!("the fake cluster has no query scans"),
            Request::Inspect(_) => Answer::Inspected(Box::new(self.inspected())),
            Request::Schema => Answer::Schema(self.tables.newest().definitions().to_catalog().into()),
            Request::OpenSnapshot { .. }
            | Request::OpenOptimisticSnapshot { .. }
            | Request::DescribeSnapshot(_)
            | Request::BlindTransaction(..)
            | Request::AwaitDurable(_)
            | Request::AwaitSafe(_)
            | Request::Within(..)
            | Request::Stream(_) => {
                panic!("the fake cluster has neither snapshots nor lock options")
            }
        }
    }

    /// Adds a table to the catalog, with new IDs.
    fn add_table(&mut self, mut table: Table) {
        self.catalog.next_table += 1;
        table.id = TableId(self.catalog.next_table);
        for index in &mut table.indexes {
            self.catalog.next_table += 1;
            index.id = IndexId(self.catalog.next_table);
            if let Some(entries) = &mut index.entries {
                self.catalog.next_table += 1;
                *entries = TableId(self.catalog.next_table);
            }
        }
        if let Some(copies) = &mut table.copies {
            self.catalog.next_table += 1;
            *copies = TableId(self.catalog.next_table);
        }
        self.catalog.tables.push(table);
    }

    fn change(&mut self, change: CatalogChange) -> Answer {
        match change {
            CatalogChange::TruncateTable(name) => self.truncate(&name),
            CatalogChange::CreateTable(table) => {
                if self.catalog.table(&table.name).is_some() || self.catalog.view(&table.name).is_some() {
                    return failed(ErrorCode::TableExists, format!("there is a table `{}`", table.name));
                }
                self.add_table(table);
                self.define();
                self.publish()
            }
            CatalogChange::DropTable(name) => match self.catalog.table(&name).map(|table| table.id) {
                Some(id) => {
                    self.catalog.tables.retain(|table| table.id != id);
                    self.rows.retain(|place, _| place.0 != id);
                    self.publish()
                }
                None => failed(ErrorCode::NoSuchTable, format!("table `{name}` does not exist")),
            },
            // Of a table without rows: they would have to be read by the version that they are of.
            CatalogChange::AddColumns { table, columns } => {
                let found = self.catalog.tables.iter_mut().find(|known| known.name == table).unwrap();
                assert!(self.rows.keys().all(|(of, _)| *of != found.id), "table `{table}` has rows");
                found.version += 1;
                let since = found.version;
                found.columns.extend(columns.into_iter().map(|column| Column { since, ..column }));
                self.define();
                self.publish()
            }
            CatalogChange::CreateIndex { table, index } => self.create_index(&table, index),
            CatalogChange::DropIndex { table, index } => {
                let found = self.catalog.tables.iter_mut().find(|known| known.name == table).unwrap();
                let place = found.index_named(&index).unwrap();
                let entries = found.indexes.remove(place).entries;
                self.rows.retain(|place, _| Some(place.0) != entries);
                self.define();
                self.publish()
            }
            CatalogChange::CreateView { view, replace } => {
                if self.catalog.table(&view.name).is_some()
                    || !replace && self.catalog.view(&view.name).is_some()
                {
                    return failed(ErrorCode::TableExists, format!("`{}` exists", view.name));
                }
                self.catalog.views.retain(|known| known.name != view.name);
                self.catalog.views.push(view);
                self.publish()
            }
            CatalogChange::DropView(name) => {
                self.catalog.views.retain(|known| known.name != name);
                self.publish()
            }
            other => panic!("the fake cluster does not do {other:?}"),
        }
    }

    fn truncate(&mut self, name: &str) -> Answer {
        let old = self.catalog.table(name).unwrap().clone();
        let first = self.catalog.first_ids.remove(&old.id).unwrap_or(old.id);
        self.retired.insert(old.id);
        self.catalog.tables.retain(|table| table.id != old.id);
        self.add_table(old);
        self.catalog.first_ids.insert(self.catalog.table(name).unwrap().id, first);
        self.define();
        self.publish()
    }

    /// Data node 11 has all, in one worker, and node 12 is silent.
    fn inspected(&self) -> Inspected {
        let address = Address { host: "127.0.0.1".into(), port: 1 };
        let data_node = |id| DataNodeConfig { id: NodeId(id), address: address.clone(), workers: 1 };
        let config = ClusterConfig {
            name: "fake".into(),
            partitions: PARTITIONS,
            redo_bytes: 64 << 20,
            lock_wait_timeout_ms: 2000,
            data_nodes: vec![data_node(11), data_node(12)],
            ..ClusterConfig::default()
        };
        let state = MemberState::Up;
        let member =
            Member { node: NodeId(11), incarnation: Incarnation(1), state, workers: 1, restored: None };
        let view = View { number: ViewNumber(1), restart: 1, members: vec![member], ..View::default() };
        let mut fragments: BTreeMap<(PartitionId, TableId), FragmentReport> = BTreeMap::new();
        for (table, key) in self.rows.keys() {
            let partition = distribution_hash(&self.schemas[table], key).unwrap().partition(PARTITIONS);
            let fragment = FragmentReport { partition, table: *table, ..FragmentReport::default() };
            let fragment = fragments.entry((partition, *table)).or_insert(fragment);
            (fragment.rows, fragment.bytes) = (fragment.rows + 1, fragment.bytes + 100);
        }
        let report = Report {
            worker: Some(WorkerReport {
                used_bytes: 1 << 20,
                data_memory: 4 << 20,
                ..WorkerReport::default()
            }),
            fragments: fragments.into_values().collect(),
            ..Report::default()
        };
        let worker = |node| Endpoint::new(NodeId(node), WorkerId(0));
        Inspected {
            own: NodeId(21),
            config: Arc::new(config),
            view: Arc::new(view),
            management: vec![],
            reports: [(worker(11), Some(report)), (worker(12), None)].into(),
        }
    }

    /// Lays the tables out as the catalog has them. Those that were dropped may be asked for yet.
    fn define(&mut self) {
        let schema = |table: Cow<'_, Table>| Arc::new(Schema::new(table.into_owned()).unwrap());
        self.schemas.extend(self.catalog.stored().map(|table| (table.id, schema(table))));
    }

    /// Gives a table an index, and makes the entries of a unique one; where two rows have the same it goes again.
    fn create_index(&mut self, table: &str, mut index: Index) -> Answer {
        let found = self.catalog.tables.iter().position(|known| known.name == table).unwrap();
        index.id = IndexId(self.catalog.next_table + 1);
        index.entries = index.entries.map(|_| TableId(self.catalog.next_table + 2));
        self.catalog.next_table += 2;
        let (id, name) = (self.catalog.tables[found].id, index.name.clone());
        self.catalog.tables[found].indexes.push(index.clone());
        self.define();
        let schema = self.schemas[&id].clone();
        let alone = Schema::new(Table { indexes: vec![index], ..schema.table().clone() }).unwrap();
        for ((_, key), stored) in self.rows.iter().filter(|((of, _), _)| *of == id) {
            let row = current(&alone, key, stored).row;
            entry_changes(&alone, 0, None, Some(&row), &mut self.entries).unwrap();
        }
        self.open.insert(ALONE, Vec::new());
        if let Err((_, error)) = self.change_entries((ALONE, 1)) {
            self.undo(ALONE, 0);
            self.catalog.tables[found].indexes.pop();
            self.catalog.failed_builds.push(FailedBuild { table: id, index: name, error });
            self.define();
        }
        self.open.remove(&ALONE);
        self.publish()
    }

    fn publish(&mut self) -> Answer {
        self.catalog.version += 1;
        let tables = Tables::new(self.begun, &self.catalog, PARTITIONS).unwrap();
        let version = tables.version;
        self.tables.publish(tables);
        Answer::Catalog(version)
    }

    fn independent(&mut self, operations: &Operations) -> Results {
        let mut results = Results::new(operations.count.into());
        let mut reader = Reader::new(&operations.bytes, "operations");
        for index in 0..usize::from(operations.count) {
            let operation = OperationRef::parse(&mut reader).unwrap();
            if self.retired.contains(&operation.table) {
                results.fail(index, retired().into());
                continue;
            }
            self.commits += 1;
            // What a refusal says is in the result.
            self.open.insert(ALONE, Vec::new());
            let (result, _) = self.run(index as u16, &operation, (ALONE, 1));
            match self.change_entries((ALONE, 1)) {
                Ok(()) => results.set(index, &result),
                Err((_, error)) => {
                    self.undo(ALONE, 0);
                    results.fail(index, error.into());
                }
            }
            self.open.remove(&ALONE);
        }
        reader.finish().unwrap();
        results
    }

    fn statement(&mut self, statement: Statement) -> Answer {
        let Statement { handle, begin, number, undo, operations, end, .. } = statement;
        if !self.open.contains_key(&handle) {
            return failed(ErrorCode::NoSuchTransaction, "no such transaction is open");
        }
        if undo {
            self.undo(handle, number);
        }
        let whole = begin.is_some() && end == End::Commit;
        let mut results = Results::new(operations.count.into());
        let mut reader = Reader::new(&operations.bytes, "operations");
        for index in 0..usize::from(operations.count) {
            let operation = OperationRef::parse(&mut reader).unwrap();
            if self.retired.contains(&operation.table) {
                self.entries.clear();
                return self.statement_failed(handle, number, whole, index as u16, retired());
            }
            let (result, refusal) = self.run(index as u16, &operation, (handle, number));
            if let Some(refusal) = refusal.filter(|_| operation.kind != OperationKind::Read) {
                let error = refusal.error(&self.schemas[&operation.table], Some(operation.key));
                self.entries.clear();
                return self.statement_failed(handle, number, whole, index as u16, error);
            }
            results.set(index, &result);
        }
        if let Err((index, error)) = self.change_entries((handle, number)) {
            return self.statement_failed(handle, number, whole, index, error);
        }
        let mut answer = |state, epoch, token| Answer::Statement {
            state,
            epoch,
            token,
            timestamp: 77,
            results: std::mem::take(&mut results),
        };
        match end {
            End::Stay => answer(TransactionState::Open, Epoch(0), None),
            End::Commit => {
                self.commits += 1;
                self.open.remove(&handle);
                let token = TransactionToken {
                    transaction: TransactionId::default(),
                    commit_number: self.commits,
                    epoch: EPOCH,
                    coordinator: Coordinator::default(),
                    partition: PartitionId(0),
                    durable: false,
                };
                answer(TransactionState::Committed, EPOCH, Some(token))
            }
            End::Rollback => {
                self.undo(handle, 0);
                self.open.remove(&handle);
                answer(TransactionState::Aborted, Epoch(0), None)
            }
        }
    }

    fn statement_failed(
        &mut self,
        handle: u64,
        number: u32,
        whole: bool,
        operation: u16,
        error: Error,
    ) -> Answer {
        self.undo(handle, number);
        if whole {
            self.end(handle);
        }
        let state = if whole { TransactionState::Aborted } else { TransactionState::Open };
        Answer::Failed(Failure { operation: Some(operation), state, ..error.into() })
    }

    /// Changes the entries of unique indexes that the operations so far concern, as a TC does; else the operation and its error.
    fn change_entries(&mut self, log: (u64, u32)) -> Result<(), (u16, Error)> {
        type Entry<'a> = (TableId, &'a [u8], &'a [u8]);
        let changes = std::mem::take(&mut self.entries);
        let mut reader = Reader::new(&changes, "entries");
        let mut net: BTreeMap<Entry<'_>, (i32, u16)> = BTreeMap::new();
        while !reader.is_empty() {
            let change = EntryChange::parse(&mut reader).unwrap();
            let (count, operation) = net.entry((change.table, change.entry, change.row)).or_default();
            *count += if change.comes { 1 } else { -1 };
            *operation = change.operation;
        }
        for (kind, sign) in [(OperationKind::Delete, -1), (OperationKind::Insert, 1)] {
            for (&(table, entry, row), &(_, index)) in net.iter().filter(|(_, (count, _))| *count == sign) {
                let schema = self.schemas[&table].clone();
                let values = [entry, row].map(|bytes| Value::Binary(bytes.to_vec().into()));
                let (key, body) = encode_row(&schema, &values).unwrap();
                let mut operation = Operation::new(kind, &schema, key).unwrap();
                operation.row = Some(body).filter(|_| kind == OperationKind::Insert);
                let bytes = operation.to_bytes();
                let parsed = OperationRef::parse(&mut Reader::new(&bytes, "operation")).unwrap();
                if let (_, Some(refusal)) = self.run(index, &parsed, log) {
                    assert_eq!((refusal.code, kind), (ResultCode::AlreadyExists, OperationKind::Insert));
                    let of = |index: &&Index| index.entries == Some(table);
                    let found = self
                        .schemas
                        .values()
                        .find_map(|schema| Some((schema, schema.indexes.iter().find(of)?)));
                    let (schema, index_of) = found.unwrap();
                    let (name, values) = (&index_of.name, entry_text(schema, index_of, entry));
                    let text = format!(
                        "table `{}`, unique index `{name}`: another row has {values} already",
                        schema.name
                    );
                    return Err((index, Error::new(ErrorCode::DuplicateEntry, text)));
                }
            }
        }
        Ok(())
    }

    fn end(&mut self, handle: u64) {
        self.undo(handle, 0);
        self.open.remove(&handle);
    }

    fn undo(&mut self, handle: u64, from: u32) {
        let Some(log) = self.open.get_mut(&handle) else { return };
        while let Some((_, place, before)) = log.pop_if(|entry| entry.0 >= from) {
            match before {
                Some(row) => self.rows.insert(place, row),
                None => self.rows.remove(&place),
            };
        }
    }

    fn run(
        &mut self,
        index: u16,
        operation: &OperationRef<'_>,
        (handle, statement): (u64, u32),
    ) -> (Vec<u8>, Option<Refusal>) {
        let place = (operation.table, operation.key.to_vec());
        let schema = self.schemas[&operation.table].clone();
        // A range has no key.
        let hash = (operation.kind != OperationKind::LockRange)
            .then(|| distribution_hash(&schema, operation.key).unwrap());
        assert!(hash.is_none_or(|hash| hash == operation.hash));
        let before = self.rows.get(&place).cloned();
        let current = before.as_ref().map(|stored| current(&schema, operation.key, stored));
        let (mut body, mut result) = (Vec::new(), Vec::new());
        let action = evaluate(&schema, operation, current.as_ref(), Handle::now(), &mut body, &mut result);
        let version = Version { epoch: EPOCH, number: self.commits + 1 };
        let was = current.as_ref().filter(|row| row.is_live(Handle::now())).map(|row| row.row);
        let after = match action {
            Ok(Action::Put { .. }) => {
                Some(RowRef::new(&schema, schema.version, operation.key, &body).unwrap())
            }
            _ => None,
        };
        if matches!(action, Ok(Action::Put { .. } | Action::Delete)) {
            entry_changes(&schema, index, was.as_ref(), after.as_ref(), &mut self.entries).unwrap();
        }
        match action {
            Ok(Action::Put { expiry }) => {
                self.rows.insert(place.clone(), Stored { body, version, expiry });
            }
            Ok(Action::Delete) => {
                self.rows.remove(&place);
            }
            Ok(Action::Nothing) | Err(_) => return (result, action.err()),
        }
        self.open.get_mut(&handle).unwrap().push((statement, place, before));
        (result, None)
    }

    /// In the order of an index.
    fn range(&self, step: &RangeStep) -> Answer {
        let schema = &self.schemas[&step.table];
        let index = schema.index(step.index).unwrap();
        let mut entries: Vec<(Vec<u8>, CurrentRow<'_>)> = Vec::new();
        for ((_, key), stored) in self.rows.iter().filter(|((of, _), _)| *of == step.table) {
            let row = current(schema, key, stored);
            let mut entry = Vec::new();
            encode_entry(schema, index, &row.row, &mut entry).unwrap();
            let within = entry >= step.range.from && step.range.to.as_ref().is_none_or(|to| entry < *to);
            let partition = distribution_hash(schema, key).unwrap().partition(PARTITIONS);
            if within && step.partition.is_none_or(|only| only == partition) {
                entries.push((entry, row));
            }
        }
        entries.sort_unstable_by(|(a, _), (b, _)| if step.descending { b.cmp(a) } else { a.cmp(b) });
        let (mut rest, mut out) = (None, Vec::new());
        let mut taken = Taken::new(&step.program, schema.version, self.limit(step.rows), &mut out).unwrap();
        for (entry, row) in entries {
            if taken.is_full() {
                rest = Some(step.range.rest(entry, step.descending));
                break;
            }
            taken.look(&row, Handle::now(), |_| ()).unwrap();
        }
        taken.end(false);
        Answer::Range { rest, rows: results(&out) }
    }

    /// In the order of a hash, as data nodes do: a cursor stays good whatever is deleted meanwhile.
    fn scan(&self, table: TableId, partition: PartitionId, cursor: u64, rows: u32, program: &[u8]) -> Answer {
        let schema = &self.schemas[&table];
        let mut here: Vec<(u64, &Vec<u8>, &Stored)> = Vec::new();
        for ((_, key), stored) in self.rows.iter().filter(|((of, _), _)| *of == table) {
            let hash = distribution_hash(schema, key).unwrap();
            if hash.partition(PARTITIONS) == partition && hash.index_seed() >= cursor {
                here.push((hash.index_seed(), key, stored));
            }
        }
        here.sort_unstable_by_key(|(seed, ..)| *seed);
        let (mut next, mut out) = (None, Vec::new());
        let mut taken = Taken::new(program, schema.version, self.limit(rows), &mut out).unwrap();
        for (seed, key, stored) in here {
            if taken.is_full() {
                next = Some(seed);
                break;
            }
            taken.look(&current(schema, key, stored), Handle::now(), |_| ()).unwrap();
        }
        taken.end(false);
        Answer::Scan { cursor: next, rows: results(&out) }
    }

    /// Where a step ends that is to give so many rows; 0: as many as it can.
    fn limit(&self, rows: u32) -> ScanLimit {
        let most = self.step_limit.rows;
        ScanLimit { rows: if rows == 0 { most } else { rows.min(most) }, ..self.step_limit }
    }
}

/// How many rows are in an answer.
fn rows_in(answer: &Answer) -> usize {
    let has_row = |result: &[u8]| {
        let result = ResultRef::parse(&mut Reader::new(result, "result")).unwrap();
        result.before.is_some() || result.after.is_some()
    };
    match answer {
        Answer::Operations(results)
        | Answer::Statement { results, .. }
        | Answer::Scan { rows: results, .. }
        | Answer::Range { rows: results, .. } => {
            results.iter().filter(|result| result.as_ref().is_ok_and(|result| has_row(result))).count()
        }
        _ => 0,
    }
}

/// From results with their lengths.
fn results(bytes: &[u8]) -> Results {
    let (mut reader, mut results) = (Reader::new(bytes, "results"), Results::default());
    while !reader.is_empty() {
        results.push(reader.block().unwrap());
    }
    results
}

fn current<'a>(schema: &'a Schema, key: &'a [u8], stored: &'a Stored) -> CurrentRow<'a> {
    let row = RowRef::new(schema, schema.version, key, &stored.body).unwrap();
    CurrentRow { row, schema_version: schema.version, version: stored.version, expiry: stored.expiry }
}

fn failed(code: ErrorCode, text: impl Into<String>) -> Answer {
    Answer::Failed(Error::new(code, text).into())
}

/// What a data node answers to the old ID of a truncated table.
fn retired() -> Error {
    Error::new(ErrorCode::NoSuchTable, "the table with this number was dropped")
}
