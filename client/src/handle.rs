//! What frontends hold: the way to a thread's cluster client, and what the process knows of the tables.

use std::{
    collections::{BTreeMap, BTreeSet},
    future::poll_fn,
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicU16, AtomicU64, AtomicUsize, Ordering},
    },
    task::{Context, Poll},
    time::{SystemTime, UNIX_EPOCH},
};

use tokio::{
    runtime,
    sync::{
        mpsc::{self, error::TrySendError},
        oneshot, watch,
    },
};
use twofold_cluster_client::request::{
    self, Answer, CatalogVersion, Failure, Operations, Options, Request, Results, Scope,
};
use twofold_proto::{
    config::MemcachedPrefix,
    error::{Error, ErrorCode},
    format::ClusterVersion,
    hidden::is_hidden,
    ids::{Epoch, TableId, TableSet},
    message::{Catalog, FailedBuild},
    schema::Schema,
    sql_profile::{SQL_SETTINGS_TABLE, SqlProfile, SqlSettings},
    sql_view::SqlView,
    stored_program::{ProgramKey, StoredProgram},
    time::ClusterTime,
    value::Value,
};
use twofold_runtime::{clock::Clock, panics};

use crate::{
    admission::{self, Admission, Places},
    clock::SharedClock,
};

/// Requests that wait for the client's thread to take them; past these their senders wait.
const WAITING_MAX: usize = 1024;

/// The catalog entry that holds the key for signing transaction tokens. [`Tables`] hides it from all frontends.
pub const TOKEN_KEY_TABLE: &str = "mysql.token_key";

/// Counts the bytes of results that a client has handed to frontends, and that these have not written yet.
#[derive(Clone, Default, Debug)]
pub struct HandedOut(Arc<AtomicUsize>);

impl HandedOut {
    /// So many more, until what this returns is dropped.
    pub fn hold(&self, bytes: usize) -> Held {
        self.0.fetch_add(bytes, Ordering::Relaxed);
        Held { bytes, of: self.clone() }
    }
}

impl request::HandedOut for HandedOut {
    fn bytes(&self) -> usize {
        self.0.load(Ordering::Relaxed)
    }
}

/// Results that are counted as handed out while this is there.
#[derive(Debug)]
pub struct Held {
    bytes: usize,
    of: HandedOut,
}

impl Drop for Held {
    fn drop(&mut self) {
        self.of.0.fetch_sub(self.bytes, Ordering::Relaxed);
    }
}

/// What frontends hand to a thread's client.
#[derive(Debug)]
#[expect(
    clippy::large_enum_variant,
    reason = "nearly all are requests, and a box would cost each an allocation"
)]
pub enum Submission {
    /// A request, and what takes its answer.
    Request(Request, Reply),
    /// Nobody waits for the transaction of this handle any more.
    Abandon(u64),
}

/// Takes the answer to a request.
#[derive(Debug)]
pub struct Reply {
    answer: oneshot::Sender<(Answer, Held)>,
    handed_out: HandedOut,
    /// What the request takes until it is answered.
    _places: Places,
}

impl Reply {
    /// Answers. Its results count as handed out until the frontend has written them, or is found to be gone.
    pub fn send(self, answer: Answer) {
        let held = self.handed_out.hold(answer.result_bytes());
        // A frontend that has gone needs no answer.
        let _ = self.answer.send((answer, held));
    }
}

/// What the process knows of the cluster's tables.
#[derive(Clone, Debug, Default)]
pub struct Tables {
    /// Version of the catalog.
    pub version: CatalogVersion,
    /// How many partitions a table has; 0 before anything is known.
    pub partitions: u16,
    /// Which of memcached's keys live in which of them, by the config.
    pub prefixes: Vec<MemcachedPrefix>,
    by_name: BTreeMap<String, Arc<Schema>>,
    views: BTreeMap<String, Arc<SqlView>>,
    programs: BTreeMap<ProgramKey, Arc<StoredProgram>>,
    /// By the name of their table, in the order in which they fire.
    triggers: BTreeMap<String, Vec<Arc<StoredProgram>>>,
    failed_builds: Vec<FailedBuild>,
    token_key: Option<Arc<Schema>>,
    sql_settings: SqlSettings,
    generated: BTreeSet<TableId>,
    /// See [`Catalog::first_ids`].
    pub(crate) first_ids: BTreeMap<TableId, TableId>,
}

impl Tables {
    /// The tables of a catalog, laid out. Its cluster began at this time.
    ///
    /// # Errors
    /// The first table whose definition makes no sense.
    pub fn new(begun: u32, catalog: &Catalog, partitions: u16) -> Result<Tables, Error> {
        let (mut by_name, mut constraints) = (BTreeMap::new(), twofold_proto::constraint::resolve(catalog));
        let sql_settings = SqlSettings::of(catalog);
        for table in &catalog.tables {
            let schema =
                Schema::new(table.clone()).map_err(|invalid| Error::new(ErrorCode::BadTable, invalid.0))?;
            let parts = catalog.parts.get(&table.id).copied();
            let schema =
                schema.with_constraints(constraints.remove(&table.id)).with_role(catalog.role(table.id));
            let schema = schema.with_normal_json(sql_settings.profile == SqlProfile::Innodb);
            let is_closed = catalog.closed.contains_key(&table.id);
            by_name.insert(table.name.clone(), Arc::new(schema.with_parts(parts).with_closed(is_closed)));
        }
        let version = CatalogVersion { begun, number: catalog.version };
        let failed_builds = catalog.failed_builds.clone();
        let token_key = by_name.remove(TOKEN_KEY_TABLE);
        by_name.remove(twofold_stream::replication::sources::SOURCES_TABLE);
        by_name.remove(SQL_SETTINGS_TABLE);
        let views = catalog.views.iter().map(|view| (view.name.clone(), Arc::new(view.clone()))).collect();
        let (prefixes, first_ids) = (Vec::new(), catalog.first_ids.clone());
        let generated = catalog.with_generated_columns();
        let (mut programs, mut triggers) = (BTreeMap::new(), BTreeMap::<String, Vec<_>>::new());
        for program in catalog.programs.iter().cloned().map(Arc::new) {
            if let Some(activation) = &program.activation {
                triggers.entry(activation.table.clone()).or_default().push(program.clone());
            }
            programs.insert(program.key(), program);
        }
        Ok(Tables {
            programs,
            triggers,
            generated,
            version,
            partitions,
            prefixes,
            by_name,
            views,
            failed_builds,
            token_key,
            sql_settings,
            first_ids,
        })
    }

    /// Whether the table with this ID has generated columns.
    pub fn has_generated_columns(&self, table: TableId) -> bool {
        self.generated.contains(&table)
    }

    /// The key with which API nodes sign transaction tokens, once one of them has created it.
    pub fn token_key(&self) -> Option<&[u8]> {
        match &self.token_key.as_ref()?.columns.get(1)?.default {
            Some(Value::Binary(key)) => Some(key),
            _ => None,
        }
    }

    /// The cluster's `sql_profile`.
    #[doc(hidden)]
    pub fn sql_settings(&self) -> SqlSettings {
        self.sql_settings
    }

    /// Whether this is more than nothing.
    pub fn is_known(&self) -> bool {
        self.partitions > 0
    }

    /// The table of this name.
    ///
    /// # Errors
    /// [`ErrorCode::NoSuchTable`], or [`ErrorCode::NotServing`] before anything is known.
    pub fn table(&self, name: &str) -> Result<&Arc<Schema>, Error> {
        if !self.is_known() {
            return Err(Error::new(ErrorCode::NotServing, "the catalog has not been loaded yet"));
        }
        self.by_name.get(name).ok_or_else(|| {
            let text = if name.is_empty() {
                "no table specified".into()
            } else {
                format!("table `{name}` does not exist")
            };
            Error::new(ErrorCode::NoSuchTable, text)
        })
    }

    /// The SQL view of this name.
    pub fn view(&self, name: &str) -> Option<&Arc<SqlView>> {
        self.views.get(name)
    }

    /// All SQL views, by ascending name.
    pub fn views(&self) -> impl Iterator<Item = &Arc<SqlView>> {
        self.views.values()
    }

    /// The stored procedure, function or trigger with this key.
    pub fn program(&self, key: &ProgramKey) -> Option<&Arc<StoredProgram>> {
        self.programs.get(key)
    }

    /// All stored programs, by ascending key.
    pub fn programs(&self) -> impl Iterator<Item = &Arc<StoredProgram>> {
        self.programs.values()
    }

    /// The triggers of the table with this name, in the order in which they fire.
    pub fn triggers(&self, table: &str) -> &[Arc<StoredProgram>] {
        self.triggers.get(table).map_or(&[], Vec::as_slice)
    }

    /// All tables that are not [hidden](twofold_proto::hidden), by ascending name.
    pub fn schemas(&self) -> impl Iterator<Item = &Arc<Schema>> {
        self.by_name.values().filter(|schema| !is_hidden(&schema.name))
    }

    /// The names of all tables that are not [hidden](twofold_proto::hidden), ascending.
    pub fn names(&self) -> impl Iterator<Item = &str> {
        self.by_name.keys().map(String::as_str).filter(|name| !is_hidden(name))
    }

    /// The names of the [hidden](twofold_proto::hidden) tables, ascending.
    pub fn hidden_names(&self) -> impl Iterator<Item = &str> {
        self.by_name.keys().map(String::as_str).filter(|name| is_hidden(name))
    }
}

/// The tables that all threads of the process know: whoever learns of a newer catalog publishes it to all.
#[derive(Clone, Debug, Default)]
pub struct SharedTables(watch::Sender<Arc<Tables>>);

impl SharedTables {
    /// Nothing yet.
    pub fn new() -> SharedTables {
        SharedTables::default()
    }

    /// Publishes these unless newer ones are known. Where memcached's keys live stays.
    pub fn publish(&self, tables: Tables) {
        self.0.send_if_modified(|known| {
            let newer = !known.is_known() || tables.version > known.version;
            if newer {
                *known = Arc::new(Tables { prefixes: known.prefixes.clone(), ..tables });
            }
            newer
        });
    }

    /// Publishes which of memcached's keys live in which tables.
    pub fn map_keys(&self, prefixes: &[MemcachedPrefix]) {
        self.0.send_if_modified(|known| {
            let changed = known.prefixes != prefixes;
            if changed {
                *known = Arc::new(Tables { prefixes: prefixes.to_vec(), ..Tables::clone(known) });
            }
            changed
        });
    }

    /// The newest.
    pub fn newest(&self) -> Arc<Tables> {
        self.0.borrow().clone()
    }

    /// Waits for this version of the catalog, or a newer one.
    pub async fn wait_for(&self, version: CatalogVersion) -> Arc<Tables> {
        let mut receiver = self.0.subscribe();
        let tables = receiver.wait_for(|tables| tables.version >= version).await;
        tables.expect("the sender lives in self").clone()
    }

    /// The table, once it has this column, which was added to it.
    ///
    /// # Errors
    /// [`ErrorCode::NoSuchTable`] if it was dropped meanwhile.
    pub async fn wait_for_column(&self, table: &Schema, column: &str) -> Result<Arc<Schema>, Error> {
        self.wait_until(table, |_, newest| Ok(newest.column_index(column).is_some())).await
    }

    /// The table, once this index can be asked, which was given to it.
    ///
    /// # Errors
    /// Why it cannot be built: [`ErrorCode::DuplicateEntry`] for a unique one if two rows have the same, [`ErrorCode::TableFull`] if a data
    /// node lacks the memory. [`ErrorCode::StaleSchema`] if index or table were dropped meanwhile.
    pub async fn wait_for_index(&self, table: &Schema, index: &str) -> Result<Arc<Schema>, Error> {
        let is_built = |tables: &Tables, newest: &Schema| {
            if let Some(place) = newest.index_named(index) {
                return Ok(newest.indexes[place].is_public());
            }
            if is_losing_index(newest) {
                return Ok(false);
            }
            let is_meant = |failed: &&FailedBuild| failed.table == newest.id && failed.index == index;
            Err(match tables.failed_builds.iter().rfind(is_meant) {
                Some(failed) => failed.error.clone(),
                None => {
                    let text = format!("index `{index}` of table `{}` was dropped concurrently", table.name);
                    Error::new(ErrorCode::StaleSchema, text)
                }
            })
        };
        self.wait_until(table, is_built).await
    }

    /// The table, once no data node refuses a value by a unique index that it had.
    ///
    /// # Errors
    /// [`ErrorCode::NoSuchTable`] if it was dropped meanwhile.
    pub async fn wait_for_drop(&self, table: &Schema) -> Result<Arc<Schema>, Error> {
        self.wait_until(table, |_, newest| Ok(!is_losing_index(newest))).await
    }

    async fn wait_until(
        &self,
        table: &Schema,
        is_so: impl Fn(&Tables, &Schema) -> Result<bool, Error>,
    ) -> Result<Arc<Schema>, Error> {
        loop {
            let tables = self.newest();
            let newest = tables.table(&table.name)?;
            if newest.id != table.id && tables.successor(table).is_none() {
                let text = format!("table `{}` was dropped and recreated concurrently", table.name);
                return Err(Error::new(ErrorCode::NoSuchTable, text));
            }
            if is_so(&tables, newest)? {
                return Ok(newest.clone());
            }
            self.wait_for(tables.version.next()).await;
        }
    }
}

fn is_losing_index(table: &Schema) -> bool {
    table.indexes.iter().any(|index| index.state.is_going())
}

/// The way to a thread's cluster client.
#[derive(Clone, Debug)]
pub struct Handle {
    submissions: mpsc::Sender<Submission>,
    tables: SharedTables,
    transactions: Arc<AtomicU64>,
    handed_out: HandedOut,
    serving: watch::Sender<bool>,
    admission: Option<Admission>,
    pub(crate) clock: SharedClock,
    pub(crate) version: Arc<AtomicU16>,
    scope: Option<Scope>,
    /// The snapshot of that scope, which stays open while a handle has it.
    _snapshot: Option<Arc<Transaction>>,
}

impl Handle {
    /// A handle, and the end from which the client's thread takes requests.
    /// Results are counted in `handed_out` until they are written.
    pub fn new(tables: SharedTables, handed_out: HandedOut) -> (Handle, mpsc::Receiver<Submission>) {
        let (submissions, receiver) = mpsc::channel(WAITING_MAX);
        let (transactions, serving) = (Arc::default(), watch::Sender::new(false));
        let clock = SharedClock::default();
        let version = Arc::new(AtomicU16::new(ClusterVersion::OLDEST.0));
        let admission = None;
        (
            Handle {
                submissions,
                tables,
                transactions,
                handed_out,
                serving,
                admission,
                clock,
                version,
                scope: None,
                _snapshot: None,
            },
            receiver,
        )
    }

    /// The cluster version that the thread's client has learned. It never decreases.
    pub fn cluster_version(&self) -> ClusterVersion {
        ClusterVersion(self.version.load(Ordering::Relaxed))
    }

    /// Records the cluster version, for programs that drive the client themselves.
    pub fn set_cluster_version(&self, version: ClusterVersion) {
        self.version.fetch_max(version.0, Ordering::Relaxed);
    }

    /// Whether the thread's client reaches all of the cluster; `false` at first.
    pub fn serving(&self) -> &watch::Sender<bool> {
        &self.serving
    }

    /// Counts bytes that a frontend has made of results as handed out, until what this returns is dropped.
    pub fn hold(&self, bytes: usize) -> Held {
        self.handed_out.hold(bytes)
    }

    /// The tables.
    pub fn tables(&self) -> &SharedTables {
        &self.tables
    }

    /// A number that no other transaction or query scan of this thread's client has.
    pub(crate) fn new_id(&self) -> u64 {
        self.transactions.fetch_add(1, Ordering::Relaxed)
    }

    /// A name for an interactive transaction that no other one of this thread's client has.
    pub fn new_transaction(&self) -> Transaction {
        let handle = self.new_id();
        Transaction { handle, submissions: self.submissions.clone(), ended: false }
    }

    /// A handle whose requests run in this scope.
    #[must_use]
    pub fn within(&self, scope: Scope) -> Handle {
        Handle { scope: Some(scope), ..self.clone() }
    }

    /// Opens a snapshot; see [`Request::OpenSnapshot`]. Returns its epoch and a handle whose reads and scans see it. The snapshot
    /// is closed when that handle and its clones are dropped.
    ///
    /// # Errors
    /// If a data node does not respond, or the cluster version is below 6.
    pub async fn open_snapshot(&self, tables: TableSet, is_exact: bool) -> Result<(Handle, Epoch), Failure> {
        let name = self.new_transaction();
        match self.submit(Request::OpenSnapshot { handle: name.handle, tables, is_exact }).await {
            Answer::Snapshot(epoch) => Ok((
                Handle {
                    scope: Some(Scope::Snapshot(name.handle)),
                    _snapshot: Some(Arc::new(name)),
                    ..self.clone()
                },
                epoch,
            )),
            Answer::Failed(failure) => Err(failure),
            other => Err(Error::new(
                ErrorCode::Internal,
                format!("unexpected response to a snapshot request: {other:?}"),
            )
            .into()),
        }
    }

    /// A handle whose requests have to be admitted. Without it all are.
    #[must_use]
    pub fn with_admission(self, admission: Admission) -> Handle {
        Handle { admission: Some(admission), ..self }
    }

    /// Waits until so many operations are admitted.
    ///
    /// # Errors
    /// [`ErrorCode::Overloaded`] if that takes too long.
    pub async fn admit(&self, operations: usize) -> Result<Places, Error> {
        match &self.admission {
            Some(admission) => admission.admit(operations).await,
            None => Ok(None),
        }
    }

    /// Whether another call may come while so many of this thread are not answered, and so many operations of theirs wait to be
    /// admitted.
    ///
    /// # Errors
    /// [`ErrorCode::Overloaded`] if not.
    pub fn check_calls(&self, open: usize, waiting: usize) -> Result<(), Error> {
        self.admission.as_ref().map_or(Ok(()), |admission| admission.check_calls(open, waiting))
    }

    /// Hands a request over, when there is room for it; what is handed over from one task arrives in order. The answer
    /// comes through `Pending`.
    pub async fn begin(&self, request: Request) -> Pending {
        let places = self.admit(admission::operations(&request)).await;
        self.begin_admitted(request, places).await
    }

    /// Hands over a request that has been admitted, or has not.
    pub async fn begin_admitted(&self, request: Request, places: Result<Places, Error>) -> Pending {
        panics::provoke("panic-in-request", &request);
        let request = match self.scope {
            Some(scope) => Request::Within(scope, Box::new(request)),
            None => request,
        };
        let (answer, receiver) = oneshot::channel();
        let reply = |_places| Reply { answer, handed_out: self.handed_out.clone(), _places };
        match places {
            Ok(places) => {
                // If the client is gone, so is the sender of the answer.
                let _ = self.submissions.send(Submission::Request(request, reply(places))).await;
            }
            Err(error) => reply(None).send(Answer::Failed(error.into())),
        }
        Pending(receiver)
    }

    /// Hands a request over and waits for its answer. For those who have done with its results at once.
    pub async fn submit(&self, request: Request) -> Answer {
        self.begin(request).await.answer().await
    }

    /// Runs operations, each on its own.
    pub async fn execute(&self, operations: Operations, options: Options) -> (Results, Option<Held>) {
        let places = self.admit(operations.count.into()).await;
        self.execute_admitted(operations, options, places).await
    }

    /// Runs operations that have been admitted; those that have not fail.
    pub async fn execute_admitted(
        &self,
        operations: Operations,
        options: Options,
        places: Result<Places, Error>,
    ) -> (Results, Option<Held>) {
        let count = usize::from(operations.count);
        let pending = self.begin_admitted(Request::Independent { operations, options }, places).await;
        match pending.delivery().await {
            (Answer::Operations(results), held) => (results, held),
            (Answer::Failed(failure), _) => (Results::failed(count, &failure), None),
            (other, _) => panic!("unexpected response to independent operations: {other:?}"),
        }
    }

    /// Cluster time, by which rows expire. Relative expiry times count from it, so they hold even if this machine's
    /// wall clock is wrong. Until a data node has reported the time, this is the wall clock.
    pub fn cluster_time(&self) -> ClusterTime {
        self.clock.read(Clock.now(), Handle::now())
    }

    /// Now, by this machine's wall clock.
    pub fn now() -> ClusterTime {
        let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        ClusterTime(u64::try_from(since.as_millis()).unwrap_or(u64::MAX))
    }
}

/// The name of an interactive transaction. To drop it gives the transaction up: it ends at once, unless its commit is under
/// way.
#[derive(Debug)]
pub struct Transaction {
    handle: u64,
    submissions: mpsc::Sender<Submission>,
    ended: bool,
}

impl Transaction {
    /// As statements have it.
    pub fn handle(&self) -> u64 {
        self.handle
    }

    /// An answer has said that it is over: there is nothing to give up.
    pub fn ended(mut self) {
        self.ended = true;
    }
}

impl Drop for Transaction {
    fn drop(&mut self) {
        if self.ended {
            return;
        }
        // Without a client or a runtime the thread is about to end, and the session with it.
        if let Err(TrySendError::Full(abandon)) = self.submissions.try_send(Submission::Abandon(self.handle))
            && let Ok(runtime) = runtime::Handle::try_current()
        {
            let submissions = self.submissions.clone();
            runtime.spawn(async move { drop(submissions.send(abandon).await) });
        }
    }
}

/// An answer that is awaited.
#[derive(Debug)]
pub struct Pending(oneshot::Receiver<(Answer, Held)>);

impl Pending {
    /// The answer; [`ErrorCode::Stopping`] if the client has gone.
    pub async fn answer(self) -> Answer {
        self.delivery().await.0
    }

    /// The answer, as [`Pending::answer`] has it, and what is to be kept until its results are written.
    pub async fn delivery(mut self) -> (Answer, Option<Held>) {
        poll_fn(|context| self.poll_delivery(context)).await
    }

    pub(crate) fn poll_delivery(&mut self, context: &mut Context<'_>) -> Poll<(Answer, Option<Held>)> {
        Pin::new(&mut self.0).poll(context).map(|delivered| match delivered {
            Ok((answer, held)) => (answer, Some(held)),
            Err(_) => (Answer::Failed(stopping()), None),
        })
    }
}

fn stopping() -> Failure {
    Error::new(ErrorCode::Stopping, "the API node is stopping").into()
}
