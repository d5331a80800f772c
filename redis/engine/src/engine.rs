//! The state that a thread's connections share, and requests that concern one key.

use std::{
    cell::{Cell, RefCell},
    rc::Rc,
    sync::Arc,
};

use twofold_cluster_client::request::{Answer, CatalogVersion, Operations, Options, Request};
use twofold_proto::{
    Durability,
    catalog::schema::Schema,
    error::{Error, ErrorCode},
    ids::Epoch,
    message::CatalogChange,
    operation::LockMode,
    placement::KeyHash,
    random::Random,
    wire::Malformed,
};
use twofold_redis::{
    fault::Fault,
    layout::{self, INTERNAL},
    operation::{self, Outcome, Program, Task, put_command},
    rdb::Format,
    resp::{Output, Protocol, Reply},
    spec::{Args, Command},
    value::KeyType,
};

use super::{
    Cluster, Hooks, Stop,
    blind::Backoff,
    lanes::Lanes,
    multikey::checked,
    stop::{Retries, results},
};

/// The tables of a Redis database.
#[derive(Debug)]
pub struct Database {
    /// One row per key.
    pub heads: Arc<Schema>,
    /// The pages of large values.
    pub pages: Arc<Schema>,
}

/// A watched key and its state at the time of WATCH.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Watch {
    /// Its database.
    pub db: u8,
    /// The key.
    pub key: Vec<u8>,
    pub(super) token: Vec<u8>,
}

/// Runs the commands of one thread's connections.
pub struct Engine {
    cluster: Box<dyn Cluster>,
    catalog_version: Cell<CatalogVersion>,
    databases: RefCell<[Option<Rc<Database>>; INTERNAL as usize + 1]>,
    pub(super) lanes: Rc<Lanes>,
    /// The latest epoch that a worker has reported to be complete.
    pub(super) complete: Cell<Epoch>,
    /// Each pipeline that is running holds a clone.
    pub(super) pipelines: Rc<()>,
    pub(super) blind_backoff: Backoff,
    random: RefCell<Random>,
    hooks: Option<Box<dyn Hooks>>,
}

impl Engine {
    /// `seed` must differ between all engines of a cluster, past and present.
    pub fn new(cluster: Box<dyn Cluster>, seed: u64) -> Engine {
        Engine {
            cluster,
            catalog_version: Cell::default(),
            databases: RefCell::default(),
            lanes: Rc::default(),
            complete: Cell::default(),
            pipelines: Rc::default(),
            blind_backoff: Backoff::default(),
            random: RefCell::new(Random::new(seed)),
            hooks: None,
        }
    }

    /// The same engine, for a frontend with these hooks.
    pub fn with_hooks(self, hooks: Box<dyn Hooks>) -> Engine {
        Engine { hooks: Some(hooks), ..self }
    }

    #[inline]
    pub(super) fn hooks(&self, db: u8) -> Option<&dyn Hooks> {
        self.hooks.as_deref().filter(|_| db != INTERNAL)
    }

    pub(super) fn rdb_format(&self) -> Format {
        self.hooks.as_ref().map_or_else(Format::default, |hooks| hooks.rdb_format())
    }

    /// The options of the operations that run commands in a database.
    #[inline]
    pub(super) fn options(&self, db: u8) -> operation::Options {
        match self.hooks(db) {
            Some(hooks) => {
                operation::Options { counts_misses: true, origin: hooks.origin(), ..Default::default() }
            }
            None => operation::Options::default(),
        }
    }

    /// Its cluster.
    pub fn cluster(&self) -> &dyn Cluster {
        &*self.cluster
    }

    /// 64 random bits.
    pub fn random(&self) -> u64 {
        self.random.borrow_mut().next_u64()
    }

    /// A database, if it has been used and its tables are intact.
    pub fn existing(&self, db: u8) -> Option<Rc<Database>> {
        self.find(db).ok().flatten()
    }

    fn find(&self, db: u8) -> Result<Option<Rc<Database>>, Stop> {
        let (version, mut databases) = (self.cluster.catalog_version(), self.databases.borrow_mut());
        if self.catalog_version.replace(version) != version {
            *databases = Default::default();
            // Epoch numbers restart when the cluster is reinitialized.
            self.complete.take();
        }
        let known =
            databases.get_mut(usize::from(db)).ok_or_else(|| Fault::reply("ERR DB index is out of range"))?;
        if known.is_none()
            && let Some(heads) = self.cluster.table(&layout::heads_name(db))
            && let Some(pages) = self.cluster.table(&layout::pages_name(db))
        {
            layout::check_tables(db, &heads, &pages)?;
            *known = Some(Rc::new(Database { heads, pages }));
        }
        Ok(known.clone())
    }

    /// A database, whose tables are created if it has never been used.
    pub async fn database(&self, db: u8) -> Result<Rc<Database>, Stop> {
        match self.find(db)? {
            Some(database) => Ok(database),
            None => Box::pin(self.create(db)).await,
        }
    }

    /// Creates the SQL views of Redis data, unless they exist. Commands do not need them, so a failure is not reported.
    async fn create_views(&self) {
        for view in twofold_sql_bind::redis::views() {
            let change = CatalogChange::CreateView { view, replace: false };
            if let Answer::Failed(failure) = self.cluster.submit(Request::Change(change.into())).await
                && failure.error.code != ErrorCode::TableExists
            {
                break;
            }
        }
    }

    async fn create(&self, db: u8) -> Result<Rc<Database>, Stop> {
        if db != INTERNAL {
            self.create_views().await;
        }
        let mut retries = Retries::default();
        loop {
            let mut error = Error::new(ErrorCode::StaleSchema, format!("database {db} is being created"));
            let mut pages = layout::pages_table(db);
            pages.durability = self.cluster.table(&layout::heads_name(db)).and_then(|heads| heads.durability);
            for table in [pages, layout::heads_table(db)] {
                if self.cluster.table(&table.name).is_none()
                    && let Answer::Failed(failure) =
                        self.cluster.submit(Request::Change(CatalogChange::CreateTable(table).into())).await
                    && ![ErrorCode::TableExists, ErrorCode::OutcomePending].contains(&failure.error.code)
                {
                    error = failure.error;
                    break;
                }
            }
            match self.find(db)? {
                Some(database) => return Ok(database),
                None => retries.after(self.cluster(), error.into()).await?,
            }
        }
    }

    /// Runs one command in its own transaction. An error reply is returned as [`Stop::Fault`].
    pub async fn call(&self, db: u8, args: &[&[u8]]) -> Result<Reply, Stop> {
        let mut out = Output::new(Protocol::Resp3);
        Box::pin(self.exec(db, &[Command::internal(Args::from_slice(args))?], &mut out)).await?;
        Ok(checked(parse_reply(&out.bytes)?)?)
    }

    /// Records the state of a key, for [`Transaction::is_unchanged`](super::Transaction::is_unchanged).
    pub async fn watch(&self, db: u8, key: &[u8]) -> Result<Watch, Stop> {
        Ok(Watch { db, key: key.to_vec(), token: self.ask(db, key, Task::Watch, &[]).await? })
    }

    /// Returns true as soon as a key may have this type, or false after a second at the latest.
    pub async fn wait_for(&self, db: u8, key: &[u8], kind: KeyType) -> Result<bool, Stop> {
        Ok(!self.ask(db, key, Task::Await(kind), &[]).await?.is_empty())
    }

    /// Returns true as soon as a single-key read may return 1, or false after a second at the latest.
    pub async fn wait_until(&self, db: u8, probe: &[&[u8]]) -> Result<bool, Stop> {
        let (probe, mut commands) = (Command::internal(Args::from_slice(probe))?, Vec::new());
        put_command(probe.spec.name, &probe.args[2..], Protocol::Resp2, &mut commands);
        Ok(!self.ask(db, probe.args[1], Task::Await(KeyType::List), &commands).await?.is_empty())
    }

    async fn ask(&self, db: u8, key: &[u8], task: Task, commands: &[u8]) -> Result<Vec<u8>, Stop> {
        layout::check_key(key)?;
        let mut retries = Retries::default();
        loop {
            let (table, mut operations) =
                (self.database(db).await?.heads.id, Operations { count: 1, bytes: Vec::new() });
            Program { commands, ..Program::new(task, self.cluster.time().0) }.encode(
                (db, table),
                (key, KeyHash::of(key)),
                LockMode::None,
                &mut operations.bytes,
            );
            // No client sees the result: the command or EXEC that follows reads the key again.
            let options = Options { durability: Some(Durability::Memory), ..Options::default() };
            let answer = self.cluster.submit_unmetered(Request::Independent { operations, options }).await;
            match results(answer).and_then(|results| Ok(token(results.get(0)?)?.to_vec())) {
                Ok(token) => return Ok(token),
                Err(stop) => retries.after(self.cluster(), stop).await?,
            }
        }
    }
}

pub(super) fn token(result: &[u8]) -> Result<&[u8], Stop> {
    match Outcome::parse(result)? {
        Outcome::Token(token) => Ok(token),
        _ => Err(Stop::overflow()),
    }
}

pub(super) fn parse_reply(bytes: &[u8]) -> Result<Reply, Stop> {
    Ok(Reply::parse(bytes).ok().flatten().ok_or(Malformed("Redis reply"))?.0)
}
