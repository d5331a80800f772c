//! A table that is rebuilt again and again, by the real procedure, while users write, delete and read its rows. Every read, and
//! the final table, must show each row's last acknowledged write.

use std::{
    cell::RefCell,
    collections::{BTreeMap, BTreeSet},
    future::ready,
    rc::Rc,
    sync::Arc,
};

use twofold_apinode::{
    request::{Answer, Durability, End, Failure, Isolation, Operations, Options, Request, Results, Scope},
    sql::{
        bind::Binder,
        error::SqlError,
        exec::{
            Backend, ClusterState, DatedSnapshot, IndexScan, Pending, Progress, Rebuild, RebuildHost,
            Replies, Route, Snapshot,
        },
        parse::parse,
        session::{Identity, Session},
    },
};
use twofold_datanode::mutation::Mutation;
use twofold_proto::{
    error::ErrorCode,
    format::ClusterVersion,
    ids::{Epoch, TableId, TableSet},
    message::{CatalogChange, Outcome as Decision, Status, Swap},
    operation::{LockMode, Operation},
    placement::KeyHash,
    range_lock::LockedRange,
    schema::{Schema, Table},
    value::ValueRef,
};

use super::{
    Problem, Waits,
    backend::{PlainScan, Port, SimulatedBackend},
    connection::{context, table},
};
use crate::{
    checkers::{Verdict, Violation},
    history::SystemRestart,
    workload::{
        Step,
        cursor::Cursor,
        rows,
        users::{Evidence, User, Work},
    },
};

const TABLE: &str = "d.rebuilt";
/// The definitions that the table takes in turn. They differ in layout, placement and indexes.
const DEFINITIONS: [&str; 3] = [
    "(id BIGINT UNSIGNED PRIMARY KEY, value BIGINT UNSIGNED NOT NULL)",
    "(id INT UNSIGNED PRIMARY KEY, value BIGINT UNSIGNED NOT NULL, extra BIGINT UNSIGNED, UNIQUE (value))",
    "(id BIGINT UNSIGNED PRIMARY KEY, value INT UNSIGNED, KEY (value)) COMMENT 'twofold=FULLY_REPLICATED'",
];
/// The rows that are in use at a time.
const ROWS: usize = 24;

/// What a row may hold. `None` stands for a missing row.
#[derive(Debug, Default)]
struct Row {
    /// Its values since the last durable one, which comes first. A row that has none has always been missing.
    history: Vec<Option<u64>>,
    /// Whether a write is in flight, or its outcome is unknown. Nobody else then uses the row.
    is_taken: bool,
    /// Whether a system restart may have left any value of the history, instead of the last.
    is_uncertain: bool,
}

impl Row {
    fn allows(&self, value: Option<u64>) -> bool {
        let latest = if self.is_uncertain { usize::MAX } else { 1 + usize::from(self.is_taken) };
        self.history.iter().rev().take(latest).any(|known| *known == value)
    }
}

/// The workload.
#[derive(Debug)]
pub struct Rebuilds {
    partitions: u16,
    fault: Option<Mutation>,
    rows: Rc<RefCell<BTreeMap<u64, Row>>>,
    /// Held by the running rebuilds. Two can overlap.
    running: Rc<()>,
}

/// A user's script, or its wait for the catalog to have the shadow with this name.
#[derive(Debug)]
pub enum State {
    /// A script runs.
    Script(Waits),
    /// The shadow is being created.
    Creating(String, Rc<()>),
}

impl Rebuilds {
    /// For a cluster with so many partitions. The host commits the deliberate `fault`, if that is one of its own.
    pub fn new(partitions: u16, fault: Option<Mutation>) -> Rebuilds {
        Rebuilds { partitions, fault, rows: Rc::default(), running: Rc::default() }
    }

    fn backend(&self, user: &mut User<'_, State>) -> SimulatedBackend {
        let cluster =
            ClusterState { partitions: self.partitions, has_query_scans: true, version: user.version };
        SimulatedBackend::new(user.fresh(), cluster, Default::default(), Rc::default())
    }

    /// Takes a free row, which may be a new one.
    fn take_row(&self, user: &mut User<'_, State>) -> u64 {
        let mut rows = self.rows.borrow_mut();
        let free: Vec<u64> = rows.iter().filter(|(_, row)| !row.is_taken).map(|(id, _)| *id).collect();
        let id = if free.len() < ROWS { user.fresh() } else { *user.random.pick(&free) };
        let row = rows.entry(id).or_insert_with(|| Row { history: vec![None], ..Row::default() });
        // The last value is repeated until the script replaces it.
        row.history.extend(row.history.last().copied());
        row.is_taken = true;
        id
    }

    fn access(&self, schema: Schema, user: &mut User<'_, State>) -> Step {
        let (id, rows, mut backend) = (self.take_row(user), self.rows.clone(), self.backend(user));
        let (port, kind, is_durable) = (backend.port.clone(), user.random.below(8), user.random.one_in(30));
        let retires = self.rows.borrow().len() < 2 * ROWS;
        let value = (kind > 0).then(|| user.fresh());
        let script = async move {
            let change =
                |change: &dyn Fn(&mut Row)| change(rows.borrow_mut().get_mut(&id).expect("it is taken"));
            let free = |row: &mut Row| {
                row.history.pop();
                row.is_taken = false;
            };
            if kind >= 5 {
                let found =
                    backend.execute(&[rows::read(&schema, id, LockMode::None)], Route::Independent).await;
                change(&free);
                let Ok(found) = found?.get(0).map(|found| rows::result(&schema, found).before) else {
                    return Ok(());
                };
                let (found, row) = (found.as_ref().map(rows::number), &rows.borrow()[&id]);
                let wrong = || Problem::Wrong(format!("row {id} was read as {found:?}: {row:?}"));
                return if row.allows(found) { Ok(()) } else { Err(wrong()) };
            }
            change(&|row| *row.history.last_mut().expect("it has a value") = value);
            let write = match value {
                Some(value) => rows::write(&schema, id, ValueRef::UInt(value)),
                None => rows::delete(&schema, id),
            };
            let failure = if kind == 4 {
                backend.begin(Isolation::ReadCommitted);
                let written = backend.execute(&[write], Route::Transaction(End::Stay)).await;
                let ended = backend.end(if written.is_ok() { End::Commit } else { End::Rollback }).await;
                written.and(ended).err()
            } else {
                let durability = if is_durable { Durability::Disk } else { Durability::Memory };
                let options = Options { durability, ..Options::default() };
                let request = Request::Independent { operations: rows::operations(&[write]), options };
                results(backend.port.ask(request).await, 1).get(0).err().cloned()
            };
            match failure.map(|failure| failure.error.code) {
                None => change(&|row| {
                    // A delete that finds no row waits for no disk.
                    if is_durable && kind != 4 && value.is_some() {
                        row.history = vec![value];
                        // The first such rows are never written again, so no system restart may lose them.
                        if retires {
                            return;
                        }
                    }
                    (row.is_taken, row.is_uncertain) = (false, row.is_uncertain && value.is_none());
                }),
                Some(ErrorCode::OutcomePending) => {}
                Some(_) => change(&free),
            }
            Ok(())
        };
        Waits { port, script: Box::pin(script) }.poll_as(user, State::Script)
    }

    fn rebuild(&self, old: Schema, shadow: Schema, running: Rc<()>, user: &mut User<'_, State>) -> Step {
        let (session, parsed) = (Session::new(1, Identity::root()), parse("DO 0").expect("it is valid"));
        let (old, shadow) = (Arc::new(old), Arc::new(shadow));
        let rebuild = Rebuild {
            conversion: Binder::new(&|_| None, &session, 0, &parsed).conversion(
                &old,
                &shadow,
                &[(0, 0), (1, 1)],
            ),
            swap: Swap {
                old: old.table().clone(),
                shadow: shadow.id,
                name: TABLE.into(),
                constraints: Default::default(),
            },
            blocks_writes: user.random.one_in(5),
            last_pass_rows: *user.random.pick(&[1, 8, 100]),
            now: 0,
        };
        let handles = (0..16).map(|_| user.fresh()).collect();
        let (partitions, fault, dies) = (self.partitions, self.fault, user.random.one_in(12));
        let mut host = Host { backend: self.backend(user), handles, partitions, fault, dies, passes: 0 };
        let port = host.backend.port.clone();
        let script = async move {
            let result = rebuild.run(&context(), &mut host).await;
            drop(running);
            let port = host.backend.port.clone();
            _ = host.backend.end(End::Rollback).await;
            let Err(error) = result else {
                port.mark("a table was rebuilt");
                if host.passes > 0 {
                    port.mark("a rebuild caught up with concurrent writes");
                }
                return Ok(());
            };
            port.mark("a rebuild failed");
            if !host.dies {
                _ = port.ask(Request::Change(CatalogChange::DropTable(shadow.name.clone()))).await;
            }
            // Another rebuild may have replaced the table.
            let is_replaced =
                error.failure.as_ref().is_some_and(|it| it.error.code == ErrorCode::NoSuchTable);
            if is_replaced { Ok(()) } else { Err(error.into()) }
        };
        Waits { port, script: Box::pin(script) }.poll_as(user, State::Script)
    }
}

fn results(answer: Result<Answer, Failure>, count: usize) -> Results {
    match answer {
        Ok(Answer::Operations(results)) => results,
        Ok(other) => panic!("{other:?} answers no operations"),
        Err(failure) => Results::failed(count, &failure),
    }
}

struct Host {
    backend: SimulatedBackend,
    /// Unused names for snapshots.
    handles: Vec<u64>,
    partitions: u16,
    fault: Option<Mutation>,
    /// Whether it stops once the table is closed, like an API node that dies.
    dies: bool,
    passes: u32,
}

impl RebuildHost for Host {
    fn submit(&mut self, request: Request) -> Pending<'_, Answer> {
        Box::pin(async move {
            match request {
                Request::AwaitDurable(epoch) if self.fault == Some(Mutation::SwapBeforeDurable) => {
                    Answer::Status(Status::Decided(Decision::Committed(epoch)))
                }
                Request::Change(CatalogChange::SwapTable(_)) if self.dies => {
                    self.backend.port.mark("a rebuild stopped with its table closed");
                    Answer::Failed(twofold_proto::error::Error::new(ErrorCode::Timeout, "it has died").into())
                }
                request => self.backend.port.ask(request).await.unwrap_or_else(Answer::Failed),
            }
        })
    }

    fn snapshot(&mut self, table: TableId) -> Pending<'_, Result<DatedSnapshot, Failure>> {
        Box::pin(async move {
            let (handle, port) = (self.handles.pop().expect("passes are limited"), self.backend.port.clone());
            let open = Request::OpenSnapshot { handle, tables: TableSet::from_iter([table]), is_exact: true };
            let Answer::Snapshot(epoch) = port.ask(open).await? else { panic!("no snapshot was opened") };
            let snapshot =
                SimulatedSnapshot { port, scope: Scope::Snapshot(handle), partitions: self.partitions };
            Ok((Rc::new(snapshot) as Rc<dyn Snapshot>, epoch))
        })
    }

    fn lock<'a>(&'a mut self, table: &'a Schema) -> Pending<'a, Result<(), SqlError>> {
        Box::pin(async move {
            let all = LockedRange { everywhere: true, of_index: None };
            let mut lock = Operation::lock_range(table, KeyHash::of(TABLE.as_bytes()), &all);
            lock.lock = LockMode::Exclusive;
            self.backend.begin(Isolation::ReadCommitted);
            Ok(self.backend.execute(&[lock], Route::Transaction(End::Stay)).await.map(drop)?)
        })
    }

    fn unlock(&mut self) -> Pending<'_, Result<(), SqlError>> {
        Box::pin(async move {
            let committed = self.backend.end(End::Commit).await;
            if self.fault == Some(Mutation::SwapWithoutLock) { Ok(()) } else { Ok(committed?) }
        })
    }

    fn carry_counter(&mut self, largest_id: u64) -> Pending<'_, Result<(), SqlError>> {
        assert_eq!(largest_id, 0, "the table has no AUTO_INCREMENT column");
        Box::pin(ready(Ok(())))
    }

    fn pause(&mut self, progress: Progress) -> Pending<'_, Result<(), SqlError>> {
        self.passes += u32::from(progress == Progress::CatchingUp);
        Box::pin(ready(Ok(())))
    }
}

struct SimulatedSnapshot {
    port: Rc<Port>,
    scope: Scope,
    partitions: u16,
}

impl Snapshot for SimulatedSnapshot {
    fn read<'a>(&'a self, reads: &'a [Operation]) -> Pending<'a, Results> {
        let request =
            Request::Independent { operations: Operations::encode(reads), options: Options::default() };
        Box::pin(async move {
            results(self.port.ask(Request::Within(self.scope, request.into())).await, reads.len())
        })
    }

    fn scan(&self, scan: IndexScan) -> Box<dyn Replies<Results>> {
        let cursors = [Cursor::rows(0..self.partitions)].into();
        Box::new(PlainScan { port: self.port.clone(), scan, cursors, scope: Some(self.scope) })
    }

    fn query(&self, _: twofold_apinode::query::Query) -> Box<dyn Replies<Vec<u8>>> {
        unreachable!("a rebuild runs no query scans")
    }
}

impl Work for Rebuilds {
    type Waits = State;

    fn tables(&self) -> Vec<Table> {
        vec![table(&format!("CREATE TABLE {TABLE} {}", DEFINITIONS[0]))]
    }

    fn next(&mut self, user: &mut User<'_, State>) -> Step {
        let odds = match Rc::strong_count(&self.running) {
            1 => 10,
            _ => 1000,
        };
        if user.version < ClusterVersion::V8 || !user.random.one_in(odds) {
            return self.access(user.schema(TABLE), user);
        }
        let name = format!("d.shadow{}", user.fresh());
        let shadow = table(&format!("CREATE TABLE {name} {}", user.random.pick(&DEFINITIONS)));
        user.ask(
            State::Creating(name, self.running.clone()),
            Request::Change(CatalogChange::CreateTable(shadow)),
        )
    }

    fn answered(&mut self, state: State, answer: &Answer, user: &mut User<'_, State>) -> Step {
        match state {
            State::Script(waits) => {
                waits.port.answer.set(Some(answer.clone()));
                match waits.poll_as(user, State::Script) {
                    Step::Rest => Step::CloseSnapshot,
                    step => step,
                }
            }
            State::Creating(name, running) => match user.table(&name) {
                Some(shadow) => self.rebuild(user.schema(TABLE), shadow, running, user),
                None => Step::Rest,
            },
        }
    }

    fn restarted(&mut self, restart: SystemRestart) {
        for row in self.rows.borrow_mut().values_mut() {
            row.is_uncertain = true;
            if restart.cut == Epoch::default() {
                row.history.insert(0, None);
            }
        }
    }

    fn judge(&mut self, evidence: Evidence<'_>) -> Verdict {
        let (found, rows) = (&evidence.rows[TABLE], self.rows.borrow());
        let ids: BTreeSet<u64> = found.keys().chain(rows.keys()).copied().collect();
        for id in ids {
            let value = found.get(&id).map(|row| rows::number(&row.value));
            if !rows.get(&id).is_some_and(|row| row.allows(value)) {
                let explanation = format!("row {id} ends as {value:?}: {:?}", rows.get(&id));
                return Err(Violation { anomaly: "write lost in a rebuild", explanation });
            }
        }
        Ok(())
    }
}
