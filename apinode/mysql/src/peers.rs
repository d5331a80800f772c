//! Follows a lock to its client, and ends connections, on all API nodes. See "Requests between API nodes" in `docs/internals/frontends.md`.

use std::{
    any::Any,
    collections::BTreeMap,
    io,
    sync::{Arc, Mutex, OnceLock},
    time::Duration,
};

use base64::{Engine, prelude::BASE64_URL_SAFE_NO_PAD};
use tokio::{
    sync::{mpsc, oneshot},
    task::JoinSet,
};
use twofold_apinode_common::{host, lock, memory};
use twofold_client_driver::{
    connect::{ClientOwner, cancel_commits, open_transactions},
    handle::{Handle, Holder},
};
use twofold_cluster_client::{
    client as cluster,
    request::{Answer, Request, ResultDemand},
};
use twofold_expr::{
    error::{SqlError, codes},
    expression::function::Host,
};
use twofold_proto::{
    config::{Address, ApiNodeConfig, ClusterConfig},
    error::{Error, ErrorCode},
    ids::NodeId,
};
use twofold_runtime::{Credentials, Local, scrape};
use twofold_sql_accounts::{
    account::{Account, Identity},
    privilege::Privilege,
};
use twofold_sql_bind::system::lock_waits::{Client, Clients};

use super::{
    Presence, Server,
    connections::{not_owner, unknown},
    host::Process,
};

/// How long another API node may take to respond.
const PATIENCE: Duration = Duration::from_secs(2);

/// By the text of their transaction's ID.
type OwnClients = BTreeMap<String, Client>;

#[derive(Debug, Default)]
pub struct Peers {
    pub credentials: OnceLock<Credentials>,
    threads: Mutex<Vec<mpsc::UnboundedSender<Task>>>,
}

/// What only a thread's own cluster client can do.
#[derive(Debug)]
enum Task {
    ListClients(oneshot::Sender<OwnClients>),
    /// Keeps the autocommit write of a connection that was killed from committing once it gets its lock.
    Cancel(u64),
}

/// The account of a session in the process list. Its transactions lead back to it.
#[derive(Debug)]
struct Session {
    account: Arc<memory::Account>,
    presence: Arc<Presence>,
}

impl Holder for Session {
    fn hold(&self, bytes: usize) {
        Holder::hold(&*self.account, bytes);
    }

    fn release(&self, bytes: usize) {
        Holder::release(&*self.account, bytes);
    }

    fn admits(&self, demand: ResultDemand) -> bool {
        Holder::admits(&*self.account, demand)
    }
}

impl Presence {
    /// A handle whose results are charged to `account`, and whose transactions count as this connection's.
    pub fn handle(self: &Arc<Presence>, handle: &Handle, account: &Arc<memory::Account>) -> Handle {
        handle.charged_to(Arc::new(Session { account: account.clone(), presence: self.clone() }))
    }
}

fn client_of(holder: &dyn Holder) -> Option<Client> {
    let session = (holder as &dyn Any).downcast_ref::<Session>();
    let account = session.map(|session| &*session.account).or_else(|| (holder as &dyn Any).downcast_ref())?;
    let label = &account.connection.label;
    let client = session.map(|session| session.presence.client()).unwrap_or_default();
    Some(Client {
        protocol: Some(label.protocol?.into()),
        user: client.user.or_else(|| account.user.as_ref().map(|user| user.name.user.clone())),
        host: label.peer.map(|peer| format!("{}:{}", host(peer), peer.port())),
        ..client
    })
}

impl Server {
    /// Serves KILL and `twofold.lock_waits` with the calling thread's client, for as long as it runs.
    pub async fn watch_transactions(self: Arc<Server>, client: Local<cluster::Client, ClientOwner>) {
        let (sender, mut tasks) = mpsc::unbounded_channel();
        lock(&self.peers.threads).push(sender);
        while let Some(task) = tasks.recv().await {
            match task {
                Task::ListClients(answer) => {
                    let open = open_transactions(&client).into_iter();
                    let clients =
                        open.filter_map(|(id, holder)| Some((format!("{id:?}"), client_of(&*holder)?)));
                    _ = answer.send(clients.collect());
                }
                // After KILL QUERY, the connection may have begun its next statement by now.
                Task::Cancel(number) => cancel_commits(&client, |holder| {
                    let presence =
                        (holder as &dyn Any).downcast_ref().map(|session: &Session| &session.presence);
                    presence.is_some_and(|presence| {
                        u64::from(presence.number) == number && presence.check().is_err()
                    })
                }),
            }
        }
    }

    fn kill_own(&self, number: u64, statement_alone: bool, owner: Option<&Account>) -> Result<(), SqlError> {
        self.connections.kill(number, statement_alone, owner)?;
        lock(&self.peers.threads).iter().for_each(|thread| _ = thread.send(Task::Cancel(number)));
        Ok(())
    }

    /// The clients of this node's open transactions.
    pub async fn own_clients(&self) -> OwnClients {
        let (threads, mut clients) = (lock(&self.peers.threads).clone(), OwnClients::new());
        for thread in threads {
            let (sender, answer) = oneshot::channel();
            _ = thread.send(Task::ListClients(sender));
            clients.extend(answer.await.unwrap_or_default());
        }
        clients
    }

    /// The clients of all API nodes' open transactions.
    pub async fn clients(&self, handle: &Handle, config: &ClusterConfig) -> Clients {
        let others = config.api_nodes.iter().filter(|node| node.id.0 != Process.node_id());
        let ask = |node: &ApiNodeConfig| {
            let (id, answer) = (node.id, self.post(handle, node, "/transactions".into()));
            async move { (id, answer.await) }
        };
        let mut answers: JoinSet<_> = others.map(ask).collect();
        let mut clients = Clients { by_transaction: self.own_clients().await, problems: Vec::new() };
        while let Some(Ok((node, answer))) = answers.join_next().await {
            match answer.and_then(|text| Ok(serde_json::from_str::<OwnClients>(&text)?)) {
                Ok(more) => clients.by_transaction.extend(more),
                Err(error) => clients.problems.push(unreachable(node, &error)),
            }
        }
        clients.problems.sort();
        clients
    }

    /// Ends a connection of any API node, or only its statement. Without SUPER, it must be the caller's own.
    pub(crate) async fn kill(
        &self,
        handle: &Handle,
        number: u64,
        statement_alone: bool,
        by: &Identity,
    ) -> Result<(), SqlError> {
        let owner = (!by.grants.has(Privilege::Super)).then_some(&by.account);
        let id = NodeId::of_connection(u32::try_from(number).map_err(|_| unknown(number))?);
        if id.0 == Process.node_id() {
            return self.kill_own(number, statement_alone, owner);
        }
        let config = match handle.submit(Request::Inspect(None)).await {
            Answer::Inspected(inspected) => inspected.config,
            Answer::Failed(failure) => return Err(failure.into()),
            other => {
                return Err(Error::new(ErrorCode::Internal, format!("unexpected response: {other:?}")).into());
            }
        };
        let node = config.api_nodes.iter().find(|node| node.id == id).ok_or_else(|| unknown(number))?;
        let mut target = format!("/kill?connection={number}");
        target.extend(statement_alone.then_some("&statement"));
        if let Some(Account { user, host }) = owner {
            let [user, host] = [user, host].map(|part| BASE64_URL_SAFE_NO_PAD.encode(part));
            target += &format!("&user={user}&host={host}");
        }
        match self.post(handle, node, target).await.as_deref() {
            Ok("") => Ok(()),
            Ok(NOT_OWNER) => Err(not_owner(number)),
            Ok(_) => Err(unknown(number)),
            Err(error) => Err(Error::new(ErrorCode::NotServing, unreachable(id, error)).into()),
        }
    }

    /// Performs the signed request `/kill`, and returns the body of its response: empty, or the reason for a refusal.
    pub fn kill_for_peer(&self, query: &str) -> &'static str {
        let value = |name| query.split('&').find_map(|part| part.strip_prefix(name));
        let decoded = |name| String::from_utf8(BASE64_URL_SAFE_NO_PAD.decode(value(name)?).ok()?).ok();
        let number = value("connection=").and_then(|number| number.parse().ok()).unwrap_or(0);
        let owner = value("user=").map(|_| {
            Account::new(decoded("user=").unwrap_or_default(), decoded("host=").unwrap_or_default())
        });
        match self.kill_own(number, value("statement").is_some(), owner.as_ref()) {
            Ok(()) => "",
            Err(error) if error.code == codes::NOT_OWNER => NOT_OWNER,
            Err(_) => "The connection has already ended.",
        }
    }

    fn post(
        &self,
        handle: &Handle,
        node: &ApiNodeConfig,
        target: String,
    ) -> impl Future<Output = io::Result<String>> + use<> {
        let address = Address { host: node.host.clone(), port: node.metrics_port };
        let (tables, credentials) = (handle.tables().newest(), self.peers.credentials.get().cloned());
        async move {
            let key = tables.token_key().ok_or_else(|| io::Error::other("the cluster has no token key"))?;
            scrape::post_signed(&address, &credentials.unwrap_or_default(), key, &target, PATIENCE).await
        }
    }
}

const NOT_OWNER: &str = "The connection belongs to another account.";

fn unreachable(node: NodeId, error: &io::Error) -> String {
    format!("cannot reach the metrics port of API node {node}: {error}")
}
