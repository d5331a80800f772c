//! Keeps a task for each incoming link that is not paused. Every API node does so, and the holder of a link's lease runs it.

use std::{collections::BTreeMap, rc::Rc, sync::Arc, time::Duration};

use tokio::{
    sync::watch,
    task::{JoinHandle, spawn_local},
    time::sleep,
};
use twofold_apinode_common::monitor::read_links;
use twofold_apinode_mysql::Server;
use twofold_client_driver::{connect::Connect, handle::Handle};
use twofold_proto::{error::Error, ids::NodeId};
use twofold_runtime::clock::random_seed;
use twofold_stream::replication::{
    Mode,
    election::{self, Candidate},
    purge_tombstones, sources,
};

use super::{leases::Leases, mysql::Sql, receiver::Receiver};

/// How often the links are read.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// The name of the lease for writing the binary log. No link can have it.
const BINARY_LOG: &str = "binary log";
const PURGE_INTERVAL: Duration = Duration::from_secs(600);

/// A link's name and encoded settings. A change of the settings restarts its task.
type Assignment = (String, Vec<u8>);

/// Aborts a task when it is dropped.
struct Task(JoinHandle<()>);

impl Drop for Task {
    fn drop(&mut self) {
        self.0.abort();
    }
}

/// Runs forever, on one thread of the API node with this ID. With `sql`, it also runs the links from MySQL and the binary log,
/// and connects a separate client that renews the leases.
pub async fn supervise_with_sql(handle: Handle, node: NodeId, sql: Option<(Arc<Server>, Connect)>) {
    let (sql, connect) = sql.map(|(server, connect)| (Rc::new(Sql::new(server)), connect)).unzip();
    let candidate = Candidate { node, process: random_seed() };
    let leases = Leases::new(candidate, handle.clone(), connect);
    let _purger = Task(spawn_local(purge_regularly(handle.clone(), candidate)));
    let mut tasks: BTreeMap<Assignment, Task> = BTreeMap::new();
    loop {
        match assignments(&handle, sql.is_some()).await {
            Ok(wanted) => {
                tasks.retain(|assignment, task| wanted.contains(assignment) && !task.0.is_finished());
                for assignment in wanted {
                    let start = |key: &Assignment| {
                        Task(spawn_local(compete(
                            handle.clone(),
                            key.clone(),
                            leases.compete(&key.0),
                            sql.clone(),
                        )))
                    };
                    tasks.entry(assignment).or_insert_with_key(start);
                }
            }
            Err(error) => tracing::debug!("cannot read the replication links: {error}"),
        }
        sleep(POLL_INTERVAL).await;
    }
}

async fn assignments(handle: &Handle, has_sql: bool) -> Result<Vec<Assignment>, Error> {
    let mut links = read_links(handle).await?;
    links.retain(|link| !link.is_paused && (has_sql || !link.is_from_mysql()));
    let mut settings = if links.is_empty() { BTreeMap::new() } else { sources::list(handle).await? };
    let log = handle.tables().newest().binary_log().filter(|_| has_sql);
    let log = log.map(|log| (BINARY_LOG.into(), log.uuid.to_be_bytes().into()));
    Ok(links.iter().filter_map(|link| settings.remove_entry(&link.name)).chain(log).collect())
}

/// Waits for a link's lease, and runs the link until another API node has taken the lease.
async fn compete(
    handle: Handle,
    (name, settings): Assignment,
    mut is_held: watch::Receiver<bool>,
    sql: Option<Rc<Sql>>,
) {
    if is_held.wait_for(|is_held| *is_held).await.is_err() {
        return;
    }
    let work = async {
        match sql.as_deref() {
            Some(sql) if name == BINARY_LOG => sql.write_log(&handle).await,
            sql => Receiver::new(&handle, &name, &settings, sql).run().await,
        }
    };
    tokio::select! {
        biased;
        _ = is_held.changed() => tracing::info!("another API node has taken over replication link `{name}`"),
        () = work => {}
    }
}

async fn purge_regularly(handle: Handle, candidate: Candidate) {
    loop {
        sleep(PURGE_INTERVAL).await;
        if let Err(error) = purge(&handle, candidate).await {
            tracing::warn!("cannot remove obsolete replication tombstones: {error}");
        }
    }
}

/// One API node is enough, so this is left to the one that runs the first link.
async fn purge(handle: &Handle, candidate: Candidate) -> Result<(), Error> {
    let first =
        read_links(handle).await?.into_iter().find(|link| link.mode == Mode::Active && !link.is_paused);
    if let Some(link) = first
        && election::take(handle, &link.name, candidate).await?
    {
        let purged = purge_tombstones(handle).await?;
        tracing::debug!("removed {purged} obsolete replication tombstones");
    }
    Ok(())
}
