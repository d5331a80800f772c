//! A cluster, to which programs connect.

use std::{
    path::PathBuf,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::{Duration, Instant},
};

use tokio::{
    sync::{Mutex, Semaphore, SemaphorePermit, oneshot},
    task::spawn_local,
    time::{sleep, timeout},
};
use twofold_client_driver::{
    admission::PLACES,
    assemble::{self, Assembled, Shape},
    connect::{ClientOwner, Connect, Message, connect, connect_evaluating},
    find::Found,
    handle::{Handle, SharedTables},
    truncation::redirect,
    whole_rows::Keys,
};
use twofold_cluster_client::{
    client::{Bounds, Client, DEFAULT_DEADLINE, Evaluator},
    request::{Answer, Isolation, Locking, Options, Request, Results, Scope},
};
use twofold_proto::{
    Durability,
    access::{Grant, Right},
    catalog::{Column, redefine::Redefinition},
    error::ErrorCode,
    format::ClusterVersion,
    ids::{Endpoint, NodeId, TableSet, WorkerId},
    message::{self, CatalogChange, Status},
    operation::metadata_lock::NameCheck,
};
use twofold_runtime::{Credentials, Directory, Driver, Mailbox, Metrics, thread};

use crate::{
    error::{Error, Token},
    operation::{NewTable, Operation, Table},
    row::{Outcome, SharedColumns},
    scan::Scan,
    snapshot::Snapshot,
    transaction::{Commit, Transaction},
};

/// Between two attempts at a transaction.
const RETRY_REST: Duration = Duration::from_millis(1);

/// What became of a transaction.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum TransactionOutcome {
    /// It is committed.
    Committed,
    /// Nothing of it was or will be applied.
    Aborted,
    /// It is not decided yet: ask again.
    Pending,
    /// It was decided so long ago that it has been forgotten.
    Forgotten,
}

/// How to connect; see [`Cluster::builder`].
#[derive(Clone, Debug)]
#[must_use = "a builder does nothing until `connect`"]
pub struct Builder {
    management: Vec<String>,
    credentials: Option<PathBuf>,
    secret_file: Option<PathBuf>,
    name: Option<String>,
    zone: String,
    threads: u16,
    patience: Duration,
    deadline: Option<Duration>,
    in_flight: usize,
}

impl Builder {
    /// The availability zone of this process. Reads of `READ_BACKUP` tables then go to a replica in that zone.
    pub fn zone(self, zone: impl Into<String>) -> Builder {
        Builder { zone: zone.into(), ..self }
    }

    /// The cluster must have this name; without it any may answer.
    pub fn name(self, name: impl Into<String>) -> Builder {
        Builder { name: Some(name.into()), ..self }
    }

    /// The directory of this program's certificate, made by `twofold certs`: wanted by a cluster whose nodes speak TLS.
    pub fn tls(self, directory: impl Into<PathBuf>) -> Builder {
        Builder { credentials: Some(directory.into()), ..self }
    }

    /// The file with the secret of a cluster whose nodes were started with `--secret-file`.
    pub fn secret_file(self, file: impl Into<PathBuf>) -> Builder {
        Builder { secret_file: Some(file.into()), ..self }
    }

    /// Uses the same files as `credentials`.
    #[doc(hidden)]
    pub fn credentials(self, credentials: &Credentials) -> Builder {
        let (directory, file) = (credentials.dir(), credentials.secret_file());
        Builder { credentials: directory.map(Into::into), secret_file: file.map(Into::into), ..self }
    }

    /// How many threads speak with the cluster; 1, if not said. One has enough to do with some hundred thousand operations a
    /// second.
    ///
    /// # Panics
    /// If it is 0.
    pub fn threads(self, threads: u16) -> Builder {
        assert!(threads > 0, "threads must be at least 1");
        Builder { threads, ..self }
    }

    /// How long [`Builder::connect`] waits for a cluster that serves; 10 s, if not said.
    pub fn patience(self, patience: Duration) -> Builder {
        Builder { patience, ..self }
    }

    /// How long requests are tried; 5 s, if not said. See [`Cluster::with_deadline`].
    pub fn deadline(self, deadline: Duration) -> Builder {
        Builder { deadline: Some(deadline), ..self }
    }

    /// How many operations are under way at a time; 8,192 at most and if not said. Those that ask for more wait.
    ///
    /// # Panics
    /// If it is 0.
    pub fn in_flight(self, operations: usize) -> Builder {
        assert!(operations > 0, "in_flight must be at least 1");
        Builder { in_flight: operations.min(PLACES), ..self }
    }

    /// Finds the cluster, and waits until all of it can be reached.
    ///
    /// # Errors
    /// If there is no such cluster, or it does not serve in time.
    pub async fn connect(self) -> Result<Cluster, Error> {
        let found = self.find().await?;
        let (tables, metrics) = (SharedTables::new(), Metrics::new());
        let mut threads = Vec::new();
        for place in 0..self.threads {
            threads.push(start(&found, place, &tables, &metrics).await?);
        }
        self.serving(&found, threads, tables).await
    }

    /// The same with no thread but the one that calls this, in which local tasks must be able to run: a program whose own
    /// tasks are there, too, wakes up no other thread for a request.
    ///
    /// # Errors
    /// As [`Builder::connect`].
    pub async fn connect_here(self) -> Result<Cluster, Error> {
        self.connect_here_with(None).await
    }

    /// Like [`Builder::connect_here`], for a program that uses [`Operation::set_computed`].
    #[doc(hidden)]
    pub async fn connect_here_with(self, evaluator: Option<Evaluator>) -> Result<Cluster, Error> {
        let found = self.find().await?;
        let tables = SharedTables::new();
        let own = own(&found, 0, &tables);
        let mailbox = own.mailbox.clone();
        let (driver, handle) = connect_evaluating(
            own,
            Bounds::default(),
            Metrics::new().driver("twofold"),
            None,
            evaluator,
            None,
        );
        let (alive, ended) = oneshot::channel();
        let directory = found.directory.clone();
        spawn_local(async move {
            live(driver, directory).await;
            drop::<oneshot::Sender<()>>(alive);
        });
        let thread = Thread { handle, mailbox, ended: Mutex::new(Some(ended)) };
        self.serving(&found, vec![thread], tables).await
    }

    async fn find(&self) -> Result<Found, Error> {
        let credentials = Credentials::load(self.credentials.as_deref())
            .and_then(|credentials| credentials.with_secret(self.secret_file.as_deref(), Default::default()));
        let credentials = credentials.map_err(|text| Error::new(ErrorCode::BadConfig, text))?;
        let zone =
            twofold_runtime::zone_name(&self.zone).map_err(|text| Error::new(ErrorCode::BadConfig, text))?;
        let mut found = Found::find(&self.management, &credentials, self.patience).await?;
        found.directory = found.directory.with_zone(Some(&zone));
        let name = &found.config.name;
        if let Some(other) = self.name.as_ref().filter(|other| *other != name) {
            return Err(Error::new(
                ErrorCode::BadConfig,
                format!("connected to cluster '{name}', but expected '{other}'"),
            ));
        }
        Ok(found)
    }

    async fn serving(
        self,
        found: &Found,
        threads: Vec<Thread>,
        tables: SharedTables,
    ) -> Result<Cluster, Error> {
        let permits = Semaphore::new(self.in_flight);
        let shared = Arc::new(Shared {
            threads,
            tables,
            next: AtomicUsize::new(0),
            permits,
            grant: found.directory.credentials().grant(),
        });
        let cluster = Cluster {
            snapshot: None,
            shared,
            deadline: self.deadline,
            durability: None,
            choosing: None,
            in_flight: self.in_flight,
        };
        let serves = async {
            for thread in &cluster.shared.threads {
                let mut serving = thread.handle.serving().subscribe();
                // The sender lives in the handle.
                let _ = serving.wait_for(|&serves| serves).await;
            }
        };
        timeout(self.patience, serves).await.map_err(|_| {
            let text = format!(
                "cluster '{}' did not become available within {:?}",
                found.config.name, self.patience
            );
            Error::new(ErrorCode::NotServing, text)
        })?;
        Ok(cluster)
    }
}

/// A thread with a client.
#[derive(Debug)]
struct Thread {
    handle: Handle,
    mailbox: Mailbox<Message>,
    /// Fires when the thread has ended; taken by who waits for it.
    ended: Mutex<Option<oneshot::Receiver<()>>>,
}

fn own(found: &Found, place: u16, tables: &SharedTables) -> Connect {
    Connect {
        own: Endpoint::new(NodeId(0), WorkerId(place)),
        config: found.config.clone(),
        directory: found.directory.clone(),
        tables: tables.clone(),
        mailbox: Mailbox::new(),
    }
}

/// Runs a client to its end, and reads its certificate anew meanwhile.
async fn live(driver: Driver<Client, ClientOwner>, directory: Directory) {
    tokio::select! {
        () = driver.run() => (),
        () = directory.credentials().clone().follow() => (),
    }
}

async fn start(found: &Found, place: u16, tables: &SharedTables, metrics: &Metrics) -> Result<Thread, Error> {
    let own = own(found, place, tables);
    let mailbox = own.mailbox.clone();
    let name = format!("twofold{place}");
    let metrics = metrics.driver(&name);
    let ((made, handle), (alive, ended)) = (oneshot::channel(), oneshot::channel());
    let run = move || async move {
        let directory = own.directory.clone();
        let (driver, handle) = connect(own, metrics);
        // Who waits for it lives as long as the thread is wanted.
        let _ = made.send(handle);
        live(driver, directory).await;
        drop::<oneshot::Sender<()>>(alive);
    };
    thread::spawn(&name, run).map_err(|error| no_thread(&name, &error.to_string()))?;
    let handle = handle.await.map_err(|_| no_thread(&name, "exited during startup"))?;
    Ok(Thread { handle, mailbox, ended: Mutex::new(Some(ended)) })
}

fn no_thread(name: &str, why: &str) -> Error {
    Error::new(ErrorCode::Internal, format!("thread {name}: {why}"))
}

#[derive(Debug)]
struct Shared {
    threads: Vec<Thread>,
    tables: SharedTables,
    /// The thread that is asked next, before the remainder is taken.
    next: AtomicUsize,
    permits: Semaphore,
    /// Set if the certificate is restricted. It only improves errors; the nodes enforce it.
    grant: Option<Arc<Grant>>,
}

impl Shared {
    fn stop(&self) {
        for thread in &self.threads {
            // One that has ended needs not be told.
            let _ = thread.mailbox.send(Message::Stop);
        }
    }
}

impl Drop for Shared {
    fn drop(&mut self) {
        self.stop();
    }
}

/// A cluster. Clones share their threads and connections; dropping the last of them, of transactions and of scans ends these
/// in the background.
#[derive(Clone, Debug)]
pub struct Cluster {
    shared: Arc<Shared>,
    deadline: Option<Duration>,
    durability: Option<Durability>,
    /// The threads' handles with that choice, or with the option to skip triggers.
    choosing: Option<Arc<[Handle]>>,
    in_flight: usize,
    /// In a [`Snapshot`], the handle that all requests use.
    snapshot: Option<Handle>,
}

impl Cluster {
    /// How to connect to the cluster of these management nodes, any of them: `host` or `host:port` each.
    pub fn builder(management: impl IntoIterator<Item = impl Into<String>>) -> Builder {
        Builder {
            management: management.into_iter().map(Into::into).collect(),
            credentials: None,
            secret_file: None,
            zone: String::new(),
            name: None,
            threads: 1,
            patience: Duration::from_secs(10),
            deadline: None,
            in_flight: PLACES,
        }
    }

    /// A cluster whose requests come out at the other end of this handle, for whoever made it to answer: simulations and tests.
    #[doc(hidden)]
    pub fn by_hand(handle: Handle, in_flight: usize) -> Cluster {
        let tables = handle.tables().clone();
        let threads = vec![Thread { handle, mailbox: Mailbox::new(), ended: Mutex::new(None) }];
        let permits = Semaphore::new(in_flight);
        let shared = Arc::new(Shared { threads, tables, next: AtomicUsize::new(0), permits, grant: None });
        Cluster { shared, deadline: None, durability: None, choosing: None, snapshot: None, in_flight }
    }

    /// Connects to the cluster of these management nodes, with all else as usual. In a tokio runtime.
    ///
    /// # Errors
    /// As [`Builder::connect`].
    pub async fn connect(management: impl IntoIterator<Item = impl Into<String>>) -> Result<Cluster, Error> {
        Cluster::builder(management).connect().await
    }

    /// The same cluster and threads, with another time for which requests are tried. What fails for a moment is tried again
    /// until then. After it nothing waits for a lock any more: it is not applied, or its outcome is to be asked for.
    pub fn with_deadline(&self, deadline: Duration) -> Cluster {
        Cluster { deadline: Some(deadline), ..self.clone() }
    }

    /// The same cluster and threads, with a choice of when commits are answered. Without one, the tables and the cluster
    /// decide, and their default is [`Durability::Disk`].
    pub fn with_durability(&self, durability: Durability) -> Cluster {
        Cluster {
            durability: Some(durability),
            ..self.with_handles(|handle| handle.with_durability(Some(durability)))
        }
    }

    /// The same cluster and threads, whose writes are accepted by tables with triggers, and fire none. Otherwise they fail with
    /// [`ErrorCode::HasTrigger`]. A client with a restricted certificate cannot write this way.
    pub fn skipping_triggers(&self) -> Cluster {
        let scope = Scope::Locking(Locking { skips_triggers: true, ..Locking::default() });
        Cluster { snapshot: self.snapshot.clone(), ..self.with_handles(|handle| handle.within(scope)) }
    }

    fn with_handles(&self, change: impl Fn(&Handle) -> Handle) -> Cluster {
        let handles = (0..self.shared.threads.len()).map(|place| change(self.handle_at(place)));
        Cluster {
            choosing: Some(handles.collect()),
            snapshot: self.snapshot.as_ref().map(&change),
            ..self.clone()
        }
    }

    /// Whether all of the cluster can be reached now.
    pub fn is_serving(&self) -> bool {
        self.shared.threads.iter().all(|thread| *thread.handle.serving().borrow())
    }

    /// The values of SQL's SET GLOBAL. A restricted client sees only the durability and the time zone.
    #[doc(hidden)]
    pub fn globals(&self) -> Arc<twofold_proto::catalog::globals::Globals> {
        self.shared.tables.newest().definitions().globals.clone()
    }

    /// The names of the tables.
    pub fn tables(&self) -> Vec<String> {
        self.shared.tables.newest().names().map(String::from).collect()
    }

    /// The table of this name.
    ///
    /// # Errors
    /// [`ErrorCode::NoSuchTable`].
    pub fn table(&self, name: &str) -> Result<Table, Error> {
        match (self.shared.tables.newest().table(name), &self.shared.grant) {
            (Err(_), Some(grant)) if !grant.permits(Right::Read, name) => {
                Err(grant.denial(format_args!("access table `{name}`")).into())
            }
            (table, _) => Ok(Table(table?.clone())),
        }
    }

    /// Creates a table. When this returns, every serving node knows it.
    ///
    /// # Errors
    /// [`ErrorCode::TableExists`], or what is wrong with it.
    pub async fn create_table(&self, table: NewTable) -> Result<Table, Error> {
        let table = table.checked()?;
        let name = table.name.clone();
        self.change(CatalogChange::CreateTable(table)).await?;
        self.table(&name)
    }

    /// Gives a table columns, while others read and write it, and returns it with them. Rows that are there hold their defaults, and NULL
    /// where there is none. Who has the table from before goes on with it, and leaves them as they are.
    ///
    /// # Errors
    /// [`ErrorCode::NoSuchTable`], [`ErrorCode::ColumnExists`], or what is wrong with them. [`ErrorCode::OutcomePending`] if a data node
    /// has not heard of them by the deadline: they come once all have.
    pub async fn add_columns(
        &self,
        table: &str,
        columns: impl IntoIterator<Item = Column>,
    ) -> Result<Table, Error> {
        let before = self.table(table)?.0;
        let columns: Vec<Column> = columns.into_iter().collect();
        let Some(first) = columns.first().map(|column| column.name.clone()) else { return Ok(Table(before)) };
        self.change(CatalogChange::AddColumns { table: table.into(), columns }).await?;
        let known = self.shared.tables.wait_for_column(&before, &first);
        match timeout(self.deadline.unwrap_or(DEFAULT_DEADLINE), known).await {
            Ok(after) => Ok(Table(after?)),
            Err(_) => {
                let text = format!("the new columns of table `{table}` are not known to all data nodes yet");
                Err(Error::new(ErrorCode::OutcomePending, text))
            }
        }
    }

    /// Gives a table an index, while others read and write it, and returns the table once the index is built: a unique one, or an ordered one
    /// alone, as [`NewTable::unique`] and [`NewTable::index`] describe them. It takes as long as it takes.
    ///
    /// # Errors
    /// [`ErrorCode::NoSuchTable`], [`ErrorCode::IndexExists`], or what is wrong with it; [`ErrorCode::DuplicateEntry`] if it is to be unique and
    /// two rows have the same values, [`ErrorCode::TableFull`] if a data node lacks the memory. There is no such index then.
    /// [`ErrorCode::NotSupported`] for a column of a disk table that is not in its key or another index; use SQL's CREATE INDEX.
    pub async fn create_index<'n>(
        &self,
        table: &str,
        name: &str,
        columns: impl IntoIterator<Item = &'n str>,
        unique: bool,
    ) -> Result<Table, Error> {
        let before = self.table(table)?.0;
        let columns: Vec<String> = columns.into_iter().map(String::from).collect();
        let index = assemble::index(before.table(), name, &columns, unique)?;
        self.change(CatalogChange::CreateIndex { table: table.into(), index }).await?;
        Ok(Table(self.shared.tables.wait_for_index(&before, name).await?))
    }

    /// Drops an index of a table, built or not.
    ///
    /// # Errors
    /// [`ErrorCode::NoSuchTable`], [`ErrorCode::NoSuchIndex`].
    pub async fn drop_index(&self, table: &str, name: &str) -> Result<(), Error> {
        let before = self.table(table)?.0;
        self.change(CatalogChange::DropIndex { table: table.into(), index: name.into() }).await?;
        self.shared.tables.wait_for_drop(&before).await?;
        Ok(())
    }

    /// Makes a table a disk table, and returns it. No rows are copied, and existing [`Table`] handles stay valid.
    ///
    /// The reverse conversion rebuilds the table, which an API node does for `ALTER TABLE … STORAGE MEMORY`.
    ///
    /// # Errors
    /// [`ErrorCode::NoSuchTable`]; [`ErrorCode::NotSupported`] for a cache table;
    /// [`ErrorCode::TableChanged`] during another change of the table's definition.
    pub async fn move_to_disk(&self, table: &str) -> Result<Table, Error> {
        let pages = self.table(table)?.schema().redis_pages().and_then(|name| self.table(&name).ok());
        let convert = |table: Table| {
            let old = table.definition();
            (!table.schema().is_on_disk()).then(|| Redefinition {
                old: old.clone(),
                new: old.clone().on_disk(),
                constraints: None,
            })
        };
        let tables: Vec<_> = [self.table(table)?].into_iter().chain(pages).filter_map(convert).collect();
        if !tables.is_empty() {
            self.change(CatalogChange::Redefine { tables, views: Vec::new() }).await?;
        }
        self.table(table)
    }

    /// Drops a table with all its rows.
    ///
    /// # Errors
    /// [`ErrorCode::NoSuchTable`].
    pub async fn drop_table(&self, name: &str) -> Result<(), Error> {
        self.change(CatalogChange::DropTable(name.into())).await
    }

    async fn change(&self, change: CatalogChange) -> Result<(), Error> {
        match self.handle().submit(Request::Change(change.into())).await {
            Answer::Catalog(version) => {
                self.shared.tables.wait_for(version).await;
                Ok(())
            }
            Answer::Failed(failure) => Err(failure.into()),
            other => Err(unexpected(&other)),
        }
    }

    /// Runs one operation, as a transaction of its own.
    ///
    /// # Errors
    /// Why it was not done.
    pub async fn run(&self, operation: Operation) -> Result<Outcome, Error> {
        let outcome = self.batch([operation]).await?.into_iter().next();
        outcome.unwrap_or_else(|| Err(Error::new(ErrorCode::Internal, "the response has no result")))
    }

    /// Runs operations, each as a transaction of its own and in any order, in one request: what many rows cost least by.
    ///
    /// # Errors
    /// If one of them makes no sense: nothing is done then. Why one was not done is in its place.
    pub async fn batch(
        &self,
        operations: impl IntoIterator<Item = Operation>,
    ) -> Result<Vec<Result<Outcome, Error>>, Error> {
        let handle = self.handle();
        let assembled = assembled(operations, handle)?;
        if assembled.locks {
            let text = "an independent read cannot take a lock; run it in a transaction";
            return Err(Error::new(ErrorCode::Malformed, text));
        }
        let keys = Keys::of(&assembled);
        let _permits = self.admit(assembled.shapes.len()).await;
        let places = handle.admit(assembled.shapes.len()).await;
        let (shapes, results, _held) = handle.execute_assembled(assembled, self.options(), places).await;
        let explained = |(result, shape): (Result<Outcome, Error>, &Shape)| match result {
            Err(error) if error.code() == ErrorCode::TableChanged => {
                Err(error.explained(handle, [&shape.schema]))
            }
            result => result,
        };
        Ok(each(&shapes, &keys, &results).zip(&shapes).map(explained).collect())
    }

    /// Runs operations as one transaction, in one request: all of them or none.
    ///
    /// # Errors
    /// Why it was not done. Of class [`Unknown`](crate::ErrorClass::Unknown): ask [`Cluster::status`].
    pub async fn transaction(
        &self,
        operations: impl IntoIterator<Item = Operation>,
    ) -> Result<Commit, Error> {
        Transaction::new(self.clone(), Isolation::ReadCommitted, 0).commit_with(operations).await
    }

    /// Begins a transaction of several statements. It holds its locks until it ends, and is ended by the cluster when it is
    /// idle for long (`idle_transaction_ms`).
    pub fn begin(&self, isolation: Isolation) -> Transaction {
        Transaction::new(self.clone(), isolation, 0)
    }

    /// Begins a transaction anew that has failed with this error: it keeps its age, so it wins in the end.
    /// [`Cluster::transact`] does that by itself.
    pub fn begin_again(&self, isolation: Isolation, after: &Error) -> Transaction {
        Transaction::new(self.clone(), isolation, after.age())
    }

    /// Runs a transaction of several statements, and commits it; again and again, while it loses to others or to the loss of a
    /// node. It keeps its age, so it wins in the end. The body must not do what cannot be done twice.
    ///
    /// # Errors
    /// What the body, or the commit, has failed with and what trying again does not help with, or did not in the
    /// cluster's deadline (5 s, if not said).
    ///
    /// ```no_run
    /// # async fn example(cluster: &twofold_client::Cluster) -> Result<(), twofold_client::Error> {
    /// use twofold_client::{Isolation, Lock};
    ///
    /// let accounts = cluster.table("accounts")?;
    /// let moved = cluster
    ///     .transact(Isolation::ReadCommitted, async |transaction| {
    ///         let found = transaction.run(accounts.read([1]).lock(Lock::Exclusive)).await?;
    ///         let balance = found.row.and_then(|row| row["balance"].as_integer()).unwrap_or(0) as i64;
    ///         transaction.batch([accounts.update([1]).add("balance", -balance), accounts.update([2]).add("balance", balance)]).await?;
    ///         Ok(balance)
    ///     })
    ///     .await?;
    /// # Ok(())
    /// # }
    /// ```
    pub async fn transact<T>(
        &self,
        isolation: Isolation,
        mut body: impl AsyncFnMut(&mut Transaction) -> Result<T, Error>,
    ) -> Result<T, Error> {
        let begun = Instant::now();
        let mut age = 0;
        loop {
            let mut transaction = Transaction::new(self.clone(), isolation, age);
            let result = body(&mut transaction).await;
            age = age.max(transaction.age());
            let error = match result {
                Ok(value) => match transaction.commit().await {
                    Ok(_) => return Ok(value),
                    Err(error) => error,
                },
                Err(error) => error,
            };
            let Some(delay) = self.retry_delay(&error, begun) else { return Err(error) };
            age = age.max(error.age());
            sleep(delay).await;
        }
    }

    /// The pause before the next attempt at a transaction that first began at `begun`; `None` if it should not be retried.
    #[doc(hidden)]
    pub fn retry_delay(&self, error: &Error, begun: Instant) -> Option<Duration> {
        let has_time = begun.elapsed() < self.deadline.unwrap_or(DEFAULT_DEADLINE);
        (error.is_temporary() && !error.code().is_out_of_space() && has_time).then_some(RETRY_REST)
    }

    /// The committed rows of a table.
    pub fn scan(&self, table: &Table) -> Scan {
        Scan::new(self.clone(), table)
    }

    /// Opens a snapshot of all tables. It contains every commit acknowledged before this call, and none begun after it returns.
    ///
    /// # Errors
    /// If a data node does not respond in time, or the cluster version is below 6.
    pub async fn snapshot(&self) -> Result<Snapshot, Error> {
        let (handle, epoch) = self.handle().open_snapshot(TableSet::ALL, true).await?;
        Ok(Snapshot { cluster: Cluster { snapshot: Some(handle), ..self.clone() }, epoch })
    }

    /// What became of a transaction whose answer was lost. It can always be learned, unless that was asked for long ago.
    ///
    /// # Errors
    /// If nobody answers in time.
    pub async fn status(&self, token: &Token) -> Result<TransactionOutcome, Error> {
        match self.handle().submit(Request::Status(token.0)).await {
            Answer::Status(Status::Decided(message::Outcome::Committed(_))) => {
                Ok(TransactionOutcome::Committed)
            }
            Answer::Status(Status::Decided(message::Outcome::Aborted)) => Ok(TransactionOutcome::Aborted),
            Answer::Status(Status::Finished) => Ok(TransactionOutcome::Forgotten),
            Answer::Status(_) => Ok(TransactionOutcome::Pending),
            Answer::Failed(failure) => Err(failure.into()),
            other => Err(unexpected(&other)),
        }
    }

    /// Ends, for all clones: what is under way is answered, what comes after that is refused, and the data nodes are told that
    /// nobody will ask for outcomes any more.
    pub async fn close(self) {
        self.shared.stop();
        self.ended().await;
    }

    /// Waits until the client has stopped, which it does on its own only after a panic. It can be cancelled.
    #[doc(hidden)]
    pub async fn ended(&self) {
        for thread in &self.shared.threads {
            let mut ended = thread.ended.lock().await;
            if let Some(ended) = ended.as_mut() {
                // Its sender is dropped at the end.
                let _ = ended.await;
            }
            *ended = None;
        }
    }

    /// The cluster version that this client has learned.
    #[doc(hidden)]
    pub fn version(&self) -> ClusterVersion {
        self.shared.threads[0].handle.cluster_version()
    }

    /// The [`Host`](twofold_stream::Host) for backups, restores and replication. It works while this cluster is open.
    #[doc(hidden)]
    pub fn stream_host(&self) -> Handle {
        self.handle().clone()
    }

    /// The way to one of the threads, each in turn.
    pub(crate) fn handle(&self) -> &Handle {
        if let Some(handle) = &self.snapshot {
            return handle;
        }
        self.handle_at(self.shared.next.fetch_add(1, Ordering::Relaxed) % self.shared.threads.len())
    }

    fn handle_at(&self, place: usize) -> &Handle {
        self.choosing.as_ref().map_or(&self.shared.threads[place].handle, |handles| &handles[place])
    }

    pub(crate) fn options(&self) -> Options {
        Options { deadline: self.deadline, durability: self.durability, ..Options::default() }
    }

    /// Waits until so many operations more may be under way; a batch that is larger than all may be alone.
    pub(crate) async fn admit(&self, operations: usize) -> Option<SemaphorePermit<'_>> {
        let count = u32::try_from(operations.min(self.in_flight)).unwrap_or(u32::MAX);
        // Nobody closes it.
        self.shared.permits.acquire_many(count).await.ok()
    }
}

pub(crate) fn assembled(
    operations: impl IntoIterator<Item = Operation>,
    handle: &Handle,
) -> Result<Assembled, Error> {
    let operations: Vec<Operation> = operations.into_iter().collect();
    let resolved = operations.into_iter().map(|operation| operation.resolve(|| handle.cluster_time()));
    let tables = handle.tables().newest();
    let mut assembled =
        Assembled::with_name_check(resolved, Some(NameCheck { catalog: tables.version.number }))?;
    for run in assembled.shapes.chunk_by(|a, b| Arc::ptr_eq(&a.schema, &b.schema)) {
        if run.iter().any(|shape| shape.kind.writes()) {
            tables.check_not_retired(&run[0].schema)?;
        }
    }
    redirect(&mut assembled.operations, &assembled.shapes, &tables);
    Ok(assembled)
}

/// What each operation has done, or why it was not.
pub(crate) fn each(
    shapes: &[Shape],
    keys: &Keys,
    results: &Results,
) -> impl Iterator<Item = Result<Outcome, Error>> {
    let mut columns = SharedColumns::default();
    shapes.iter().zip(results.iter()).enumerate().map(move |(position, (shape, result))| match result {
        Ok(bytes) => Ok(Outcome::read(shape, keys.get(position), bytes, &mut columns)?),
        Err(failure) => Err(failure.clone().into()),
    })
}

fn unexpected(answer: &Answer) -> Error {
    Error::new(ErrorCode::Internal, format!("unexpected response from the cluster client: {answer:?}"))
}
