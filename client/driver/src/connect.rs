//! A thread's cluster client, and what connects the frontends' handles with it.

use std::{
    cell::RefCell,
    collections::BTreeMap,
    collections::BTreeSet,
    sync::{Arc, atomic::Ordering},
};

use tokio::{sync::watch, task::spawn_local};
use twofold_cluster_client::{
    client::{Bounds, Client, Effect, Evaluator, Input, Origin, Setup},
    request::{self, ResultDemand},
};
use twofold_proto::{
    catalog::Definitions,
    config::ClusterConfig,
    ids::{Endpoint, TransactionId},
    link::direct::LocalWorkers,
    message::Life,
    time::Time,
};
use twofold_runtime::{Directory, Driver, Local, Mailbox, Owner, clock::Clock, metrics::DriverMetrics};

use crate::{
    clock::SharedClock,
    find::setup,
    handle::{HandedOut, Handle, Holder, Learned, Reply, SharedTables},
    submitter::{Begun, Submitter, Waiting},
};

thread_local! {
    /// The requests of this thread's client, if it has accounts. A [`Client`] must be `Send`, so it cannot refer to them.
    static ACCOUNTED: RefCell<Waiting> = RefCell::default();
}

/// Lets the account of each request decide about its results. Requests without one use that of the thread.
#[derive(Debug)]
struct Accounted(HandedOut);

impl request::HandedOut for Accounted {
    fn bytes(&self) -> usize {
        self.0.bytes()
    }

    fn admits(&self, token: Option<u64>, demand: ResultDemand) -> bool {
        let Some(thread) = &self.0.holder else { return demand.fits() };
        let own = ACCOUNTED.with_borrow(|waiting| waiting.borrow().get(&token?)?.handed_out.holder.clone());
        own.as_ref().unwrap_or(thread).admits(demand)
    }
}

/// What other threads tell a thread's client.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Message {
    /// Answer what is there, and end.
    Stop,
}

/// The data node in a client's process.
pub struct LocalNode {
    /// Its ID and incarnation.
    pub life: Life,
    /// The way to its workers.
    pub workers: Box<dyn LocalWorkers>,
}

impl std::fmt::Debug for LocalNode {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.life.fmt(f)
    }
}

/// Carries out what a client wants done.
#[derive(Debug)]
pub struct ClientOwner {
    waiting: Waiting,
    begun: Begun,
    mailbox: Mailbox<Message>,
    directory: Directory,
    tables: SharedTables,
    serving: watch::Sender<bool>,
    /// The last [`Effect::Serves`].
    connected: bool,
    /// `serving` changes only after the step's catalog has been published.
    is_serving_stale: bool,
    /// The start time of the cluster, and the client's last catalog.
    catalog: Option<(u32, Definitions)>,
    clock: SharedClock,
    learned: Arc<Learned>,
    partitions: u16,
    local: Option<LocalNode>,
}

impl ClientOwner {
    fn publish_catalog(&mut self, (begun, catalog): (u32, Definitions)) {
        let previous = self.catalog.as_ref().map(|(begun, previous)| (*begun, previous));
        if let Err(error) = self.tables.update((begun, &catalog), previous, self.partitions) {
            tracing::error!("catalog {} cannot be used: {error}", catalog.version);
        }
        self.catalog = Some((begun, catalog));
    }

    /// The client serves once it is connected and can compute expiry times.
    fn publish_serving(&mut self) {
        self.is_serving_stale = false;
        let serves = self.connected && self.clock.is_known();
        self.serving.send_if_modified(|serving| std::mem::replace(serving, serves) != serves);
    }
}

impl Owner<Client> for ClientOwner {
    type Message = Message;

    fn input(message: Message) -> Input<'static> {
        match message {
            Message::Stop => Input::Stop,
        }
    }

    fn timer() -> Input<'static> {
        Input::Timer
    }

    fn effect(&mut self, effect: Effect) {
        match effect {
            Effect::Answer { token, answer, dependency } => {
                let waiting = self.waiting.borrow_mut().remove(&token);
                let waiting =
                    waiting.unwrap_or_else(|| panic!("request {token} is answered twice, or was not made"));
                waiting.send_dependent(answer, dependency);
            }
            Effect::Config(config) => {
                self.directory.publish(&config);
                self.tables.map_keys(&config.memcached);
            }
            Effect::Serves(serves) => (self.connected, self.is_serving_stale) = (serves, true),
            Effect::Clock(clock) => {
                self.clock.publish(Clock.now(), clock);
                self.is_serving_stale = true;
            }
            Effect::Version(version) => self.learned.version.store(version.0, Ordering::Relaxed),
            Effect::Ended => self.mailbox.stop(),
            Effect::Replies(replies) => unreachable!("no single operations are submitted: {replies:?}"),
            Effect::Link(effect) => unreachable!("the driver carries out {effect:?}"),
        }
    }

    #[inline]
    fn complete_step(&mut self, client: &mut Client, now: Time, effects: &mut Vec<Effect>) {
        if let Some(node) = &mut self.local {
            client.read_directly(now, &mut *node.workers, effects);
        }
        // Whoever gets an answer of this step must find its epoch here.
        self.learned.epoch.store(client.epoch().0, Ordering::Relaxed);
        self.learned.is_memory_default.store(!client.default_durability().is_disk(), Ordering::Relaxed);
    }

    #[inline]
    fn has_nothing_to_send(client: &Client) -> bool {
        client.has_nothing_to_send()
    }

    #[inline]
    fn stepped(&mut self, client: &mut Client) {
        self.learned.restart.store(client.view().restart, Ordering::Relaxed);
        self.learned.view.store(client.view().number.0, Ordering::Relaxed);
        self.learned.expired_keys.store(client.expired_keys(), Ordering::Relaxed);
        if self.local.is_some() {
            self.learned.is_all_local.store(client.has_only_local_primaries(), Ordering::Relaxed);
        }
        if let Some(catalog) = client.take_catalog() {
            self.publish_catalog(catalog);
        }
        if self.is_serving_stale {
            self.publish_serving();
        }
    }

    #[inline]
    fn take_fan_out(client: &mut Client) -> bool {
        client.take_fan_out()
    }

    fn end_turn(&mut self) {
        if self.is_serving_stale {
            self.publish_serving();
        }
    }
}

/// What a thread's client is made with.
#[derive(Clone, Debug)]
pub struct Connect {
    /// The thread.
    pub own: Endpoint,
    /// The config.
    pub config: Arc<ClusterConfig>,
    /// Where nodes listen.
    pub directory: Directory,
    /// What the process knows of the tables.
    pub tables: SharedTables,
    /// How other threads reach the client.
    pub mailbox: Mailbox<Message>,
}

/// Makes a client in this thread, and a handle on it. The driver is to be run.
pub fn connect(connect: Connect, metrics: DriverMetrics) -> (Driver<Client, ClientOwner>, Handle) {
    connect_bounded(connect, Bounds::default(), metrics)
}

/// Like [`connect`], with these limits on the client's memory.
pub(crate) fn connect_bounded(
    connect: Connect,
    bounds: Bounds,
    metrics: DriverMetrics,
) -> (Driver<Client, ClientOwner>, Handle) {
    connect_accounted(connect, bounds, metrics, None)
}

/// Like [`connect_bounded`]. With a `holder`, [accounts](Handle::charged_to) decide about results; a thread can have one such client.
pub(crate) fn connect_accounted(
    connect: Connect,
    bounds: Bounds,
    metrics: DriverMetrics,
    holder: Option<Arc<dyn Holder>>,
) -> (Driver<Client, ClientOwner>, Handle) {
    connect_evaluating(connect, bounds, metrics, holder, None, None)
}

/// Like `connect_accounted`; see [`Client::set_evaluator`] and [`Client::set_local_node`].
pub fn connect_evaluating(
    connect: Connect,
    bounds: Bounds,
    metrics: DriverMetrics,
    holder: Option<Arc<dyn Holder>>,
    evaluator: Option<Evaluator>,
    local: Option<LocalNode>,
) -> (Driver<Client, ClientOwner>, Handle) {
    let Connect { own, config, directory, tables, mailbox } = connect;
    let mut client =
        Client::with_grant(Setup { bounds, ..setup(own, &config) }, directory.credentials().grant());
    client.set_evaluator(evaluator);
    local.iter().for_each(|node| client.set_local_node(node.life));
    let (waiting, mut handed_out) = (Waiting::default(), HandedOut::default());
    if holder.is_some() {
        ACCOUNTED.set(waiting.clone());
    }
    handed_out.holder = holder;
    client.count_handed_out(Box::new(Accounted(handed_out.clone())));
    let (handle, submissions) = Handle::new(tables.clone(), handed_out);
    let begun = Begun::default();
    let owner = ClientOwner {
        waiting: waiting.clone(),
        begun: begun.clone(),
        mailbox: mailbox.clone(),
        directory: directory.clone(),
        tables,
        serving: handle.serving().clone(),
        connected: false,
        is_serving_stale: false,
        catalog: None,
        clock: handle.clock.clone(),
        learned: handle.learned.clone(),
        partitions: config.partitions,
        local,
    };
    let driver = Driver::new(client, owner, mailbox, directory, metrics);
    spawn_local(Submitter::new(driver.local(), &handle, waiting, begun).serve(submissions));
    (driver, handle)
}

/// The open transactions of a thread's client, each with the [account](Handle::charged_to) of its requests.
pub fn open_transactions(client: &Local<Client, ClientOwner>) -> BTreeMap<TransactionId, Arc<dyn Holder>> {
    let owner = client.owner();
    let holder = |origin| match origin {
        Origin::Request(token) => owner.waiting.borrow().get(&token)?.handed_out.holder.clone(),
        Origin::Handle(handle) => owner.begun.borrow().get(&handle)?.upgrade(),
    };
    let origins = client.machine().origins().into_iter();
    origins.filter_map(|(transaction, origin)| Some((transaction, holder(origin)?))).collect()
}

/// Cancels the commits in flight of the accounts that `is_chosen` accepts. See [`Client::cancel_commits`].
pub fn cancel_commits(client: &Local<Client, ClientOwner>, is_chosen: impl Fn(&dyn Holder) -> bool) {
    cancel_requests(client, |reply| reply.handed_out.holder.as_deref().is_some_and(&is_chosen));
}

pub(crate) fn cancel_requests(client: &Local<Client, ClientOwner>, is_chosen: impl Fn(&mut Reply) -> bool) {
    let waiting = client.owner().waiting.clone();
    let tokens: BTreeSet<u64> = waiting
        .borrow_mut()
        .iter_mut()
        .filter_map(|(token, reply)| is_chosen(reply).then_some(*token))
        .collect();
    client.step_after(|client| client.cancel_commits(&tokens), Input::Timer);
}
