//! Making connections: where a node listens, and one attempt after the other until it answers.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError, RwLock, Weak},
    time::{Duration, Instant},
};

use tokio::{task::AbortHandle, time};
use twofold_proto::{
    config::{Address, ApiNodeConfig, ClusterConfig},
    figure::Figure,
    ids::{Endpoint, NodeId, WorkerId},
    link::{
        Hello,
        links::LinkId,
        route::{Route, Routes, Watch},
    },
    time::Time,
};

use crate::{
    Clock, Credentials,
    connection::Token,
    handshake::{Connected, Failure, HANDSHAKE_TIMEOUT, read_reply, say_hello},
    local,
    mailbox::Doors,
    pipe::Pipe,
    queue::Queue,
    relay, resolver, revocation,
    tls::{LINKS, host, said},
    transport::Arrival,
    trunk::{Purpose, Trunk},
};

/// Wait before the second attempt; it doubles with each.
const BACKOFF_MIN: Duration = Duration::from_millis(5);
const BACKOFF_MAX: Duration = Duration::from_millis(500);
/// Wait after a refusal that is not temporary: only people can change that.
const BACKOFF_REFUSED: Duration = Duration::from_secs(5);
/// How long nothing is logged of a node that still cannot be reached; it doubles.
const QUIET_MIN: Duration = Duration::from_secs(5);
const QUIET_MAX: Duration = Duration::from_secs(600);
/// How long connecting to one IP address may take.
pub(crate) const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);

/// Checks the name of an availability zone. An empty one means none.
pub fn zone_name(text: &str) -> Result<String, String> {
    match text.len() <= 63 && text.chars().all(|c| c.is_ascii_alphanumeric() || "-_.".contains(c)) {
        true => Ok(text.into()),
        false => {
            Err("the name of a zone has at most 63 letters, digits, hyphens, underscores and dots".into())
        }
    }
}

/// Where the nodes listen; shared by all drivers of a process, and changed when the config does.
#[derive(Clone, Default, Debug)]
pub struct Directory {
    places: Arc<RwLock<BTreeMap<NodeId, Place>>>,
    routing: Arc<Mutex<Routing>>,
    /// The node of this process, and its machines.
    own: Arc<OnceLock<(NodeId, Arc<Doors>)>>,
    credentials: Credentials,
    /// The availability zone of this process, or empty.
    zone: Arc<str>,
}

#[derive(Default, Debug)]
struct Routing {
    routes: Routes,
    /// The names of all nodes.
    names: BTreeMap<NodeId, String>,
    /// An address on the host of each API node.
    api_nodes: BTreeMap<NodeId, String>,
    /// The drivers to tell of a changed route.
    drivers: Vec<Weak<Queue<Dialed>>>,
}

#[derive(Default, Debug)]
struct Place {
    /// Empty while it is not known.
    address: String,
    /// While it cannot be reached: when that is worth another line in the log, and how long the wait for it was.
    quiet: Option<(Instant, Duration)>,
}

impl Directory {
    /// An empty one, of nodes that speak without TLS.
    pub fn new() -> Directory {
        Directory::default()
    }

    /// An empty one, of nodes that want to see these.
    pub fn with_credentials(credentials: Credentials) -> Directory {
        Directory { credentials, ..Directory::default() }
    }

    /// The same for a process in this availability zone.
    #[must_use]
    pub fn with_zone(self, zone: Option<&str>) -> Directory {
        Directory { zone: zone.unwrap_or_default().into(), ..self }
    }

    pub(crate) fn zone(&self) -> &str {
        &self.zone
    }

    /// What its nodes are shown.
    pub fn credentials(&self) -> &Credentials {
        &self.credentials
    }

    /// Says where the management and data nodes of a config listen, and refuses the certificates that it refuses.
    pub fn publish(&self, config: &ClusterConfig) {
        revocation::refuse(&config.certificates.refused);
        let management = config.management_nodes.iter().map(|node| (node.id, &node.address));
        for (id, address) in management.chain(config.data_nodes.iter().map(|node| (node.id, &node.address))) {
            resolver::prefetch(&address.to_string());
            self.set(id, address.to_string());
        }
        let mut routing = self.routing();
        routing.routes.set_nodes(config);
        routing.names = config.nodes().map(|(id, _, name)| (id, name)).collect();
        let address =
            |api: &ApiNodeConfig| Address { host: api.host.clone(), port: api.grpc_port }.to_string();
        routing.api_nodes = config.api_nodes.iter().map(|api| (api.id, address(api))).collect();
    }

    /// Reports the zone of this process, and the nodes that it reaches only through a relay.
    pub fn figures(&self, tell: &mut dyn FnMut(Figure)) {
        if !self.zone.is_empty() {
            let figure = Figure::gauge("zone", "member", "1 for the availability zone of this process", 1);
            tell(Figure { label: Some(("zone", self.zone.clone())), ..figure });
        }
        let routing = self.routing();
        for (_, name) in routing.names.iter().filter(|(id, _)| routing.routes.route(**id) != Route::Direct) {
            let help = "1 for each node that this process reaches only through another node";
            tell(Figure {
                label: Some(("peer", name.clone().into())),
                ..Figure::gauge("route", "relayed", help, 1)
            });
        }
    }

    pub(crate) fn set_doors(&self, own: NodeId, doors: Arc<Doors>) {
        self.own.get_or_init(|| (own, doors));
    }

    /// The same directory for a second node in the process of `other`, which it then reaches through pipes.
    #[must_use]
    pub fn beside(self, other: &Directory) -> Directory {
        Directory { own: other.own.clone(), ..self }
    }

    /// The doors of a node, if it is this process.
    pub(crate) fn doors(&self, node: NodeId) -> Option<Arc<Doors>> {
        self.own.get().filter(|(own, _)| *own == node).map(|(_, doors)| doors.clone())
    }

    fn routing(&self) -> MutexGuard<'_, Routing> {
        self.routing.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn address(&self, node: NodeId) -> Result<String, Failure> {
        self.get(node).ok_or_else(|| Failure::Unreachable(format!("the address of node {node} is unknown")))
    }

    /// An address on the host of any kind of node.
    pub(crate) fn host_of(&self, node: NodeId) -> Option<String> {
        self.get(node).or_else(|| self.routing().api_nodes.get(&node).cloned())
    }

    pub(crate) fn is_data_node(&self, node: NodeId) -> bool {
        self.routing().routes.is_data_node(node)
    }

    pub(crate) fn has_relays(&self) -> bool {
        self.routing().routes.has_relays()
    }

    pub(crate) fn route(&self, node: NodeId) -> Route {
        self.routing().routes.route(node)
    }

    /// Has [`Dialed::Rerouted`] pushed to a driver's queue after each change of a route.
    pub(crate) fn subscribe(&self, driver: &Arc<Queue<Dialed>>) {
        let drivers = &mut self.routing().drivers;
        drivers.retain(|driver| driver.strong_count() > 0);
        drivers.push(Arc::downgrade(driver));
    }

    /// Starts a probe for a link of the node `own` that is stalled or relayed, if one is due.
    pub(crate) fn probe(&self, now: Time, own: NodeId, target: NodeId, is_stalled: bool) {
        let Some(probe) = self.routing().routes.probe(now, own, target, is_stalled) else { return };
        let directory = self.clone();
        tokio::spawn(async move {
            let winner = relay::race(&directory, own, &probe).await;
            let mut routing = directory.routing();
            if !routing.routes.finish(Clock.now(), target, winner) {
                return;
            }
            match winner {
                Some(Route::Via(relay)) => {
                    tracing::warn!("cannot reach node {target} directly; connecting through node {relay}");
                }
                _ => tracing::info!("node {target} can be reached directly again"),
            }
            for driver in routing.drivers.iter().filter_map(Weak::upgrade) {
                // A driver that has ended needs no route.
                let _ = driver.push(Dialed::Rerouted);
            }
        });
    }

    /// Says where a node listens: «host:port».
    pub fn set(&self, node: NodeId, address: impl Into<String>) {
        self.places.write().unwrap_or_else(PoisonError::into_inner).entry(node).or_default().address =
            address.into();
    }

    /// Where a node listens, if that is known.
    pub fn get(&self, node: NodeId) -> Option<String> {
        let places = self.places.read().unwrap_or_else(PoisonError::into_inner);
        places.get(&node).map(|place| place.address.clone()).filter(|address| !address.is_empty())
    }

    /// Some link of this process has reached the node.
    pub(crate) fn reached(&self, node: NodeId) {
        let mut places = self.places.write().unwrap_or_else(PoisonError::into_inner);
        if let Some(place) = places.get_mut(&node) {
            place.quiet = None;
        }
    }

    /// Some link of this process has not reached the node; whether to log that. An outage's first failure is logged,
    /// whatever the number of links, and then ever fewer.
    fn is_news(&self, node: NodeId, now: Instant) -> bool {
        let mut places = self.places.write().unwrap_or_else(PoisonError::into_inner);
        let place = places.entry(node).or_default();
        let wait = match place.quiet {
            Some((until, _)) if now < until => return false,
            Some((_, wait)) => (wait * 2).min(QUIET_MAX),
            None => QUIET_MIN,
        };
        place.quiet = Some((now + wait, wait));
        true
    }
}

/// What a driver learns about the connections that it makes.
#[derive(Debug)]
pub(crate) enum Dialed {
    Attempted(Attempted),
    /// The peer has accepted a fan-out channel beside this connection.
    FanOut(Token, Pipe),
    /// The route to some node has changed.
    Rerouted,
}

/// How an attempt went.
#[derive(Debug)]
pub(crate) struct Attempted {
    pub link: LinkId,
    /// Which attempt of the driver.
    pub serial: u64,
    pub result: Result<(Arrival, Connected), Failure>,
}

/// The connecting side's efforts for one link.
#[derive(Debug)]
pub(crate) struct Dialing {
    to: Endpoint,
    /// Of the connection, or of the attempt in flight.
    pub route: Route,
    pub watch: Watch,
    /// The attempt under way, and its serial.
    attempt: Option<(u64, AbortHandle)>,
    /// Attempts in a row that brought no working connection.
    failures: u32,
    refused_for_good: bool,
}

impl Dialing {
    pub fn new(to: Endpoint) -> Dialing {
        Dialing {
            to,
            route: Route::Direct,
            watch: Watch::default(),
            attempt: None,
            failures: 0,
            refused_for_good: false,
        }
    }

    pub fn to(&self) -> Endpoint {
        self.to
    }

    /// Whether the peer has answered, and only people can change its answer.
    pub fn is_refused(&self) -> bool {
        self.refused_for_good
    }

    /// Begins an attempt, after the wait that is due. Its result goes to `results`. `trunk` gives the trunk for a route, if the link shares one.
    pub fn begin(
        &mut self,
        link: LinkId,
        serial: u64,
        hello: Hello,
        directory: &Directory,
        results: &Arc<Queue<Dialed>>,
        trunk: impl FnOnce(Route) -> Option<Trunk>,
    ) {
        self.cancel();
        let route = directory.route(self.to.node);
        if std::mem::replace(&mut self.route, route) != route {
            (self.failures, self.watch) = (0, Watch::default());
        }
        let (delay, directory, results) = (self.delay(), directory.clone(), results.clone());
        let trunk = trunk(route);
        let task = tokio::spawn(async move {
            time::sleep(delay).await;
            let result = attempt(&hello, &directory, route, trunk).await;
            // A driver that is gone needs no link.
            let _ = results.push(Dialed::Attempted(Attempted { link, serial, result }));
        });
        self.attempt = Some((serial, task.abort_handle()));
    }

    /// Whether this is the result of the attempt under way, which then is over.
    pub fn finish(&mut self, serial: u64) -> bool {
        let current = self.attempt.as_ref().is_some_and(|(other, _)| *other == serial);
        if current {
            self.attempt = None;
        }
        current
    }

    /// Notes that an attempt failed.
    pub fn failed(&mut self, failure: &Failure, directory: &Directory) {
        let was_refused = self.refused_for_good;
        self.failures = self.failures.saturating_add(1);
        self.refused_for_good = matches!(failure, Failure::Refused { temporary: false, .. });
        let to = self.to;
        match (self.refused_for_good, directory.is_news(to.node, Instant::now())) {
            (true, news) if news || !was_refused => tracing::error!("cannot connect to {to}: {failure}"),
            (false, true) => tracing::info!("not connected to node {} yet: {failure}", to.node),
            _ => tracing::debug!("not connected to {to} yet: {failure}"),
        }
    }

    /// Notes that a connection ended; `proven` if a frame had come over it.
    pub fn ended(&mut self, proven: bool) {
        self.failures = if proven { 0 } else { self.failures.saturating_add(1) };
        self.refused_for_good = false;
    }

    fn delay(&self) -> Duration {
        match self.failures {
            _ if self.refused_for_good => BACKOFF_REFUSED,
            0 => Duration::ZERO,
            n => (BACKOFF_MIN * (1 << (n - 1).min(10))).min(BACKOFF_MAX),
        }
    }

    fn cancel(&mut self) {
        if let Some((_, task)) = self.attempt.take() {
            task.abort();
        }
    }
}

impl Drop for Dialing {
    fn drop(&mut self) {
        self.cancel();
    }
}

/// Connects a link by a pipe, a trunk or a socket of its own.
async fn attempt(
    hello: &Hello,
    directory: &Directory,
    route: Route,
    trunk: Option<Trunk>,
) -> Result<(Arrival, Connected), Failure> {
    let mut pipe = match (directory.doors(hello.to.node), trunk) {
        (Some(doors), _) => {
            let (near, far) = Pipe::pair();
            doors.enter(Arrival::Pipe(far), hello.clone());
            near
        }
        (None, Some(trunk)) => match open_channel(hello, directory, route, &trunk, Purpose::Connection).await
        {
            // Earlier releases have no trunks.
            Err(Failure::Refused { .. }) => return connect(hello, directory, route).await,
            opened => opened?,
        },
        (None, None) => return connect(hello, directory, route).await,
    };
    let connected = await_reply(&mut pipe, hello).await?;
    Ok((Arrival::Pipe(pipe), connected))
}

/// Opens a fan-out channel beside a link's connection. If that fails, the link works without one.
pub(crate) fn add_fan_out(
    (beside, hello): (Token, Hello),
    directory: &Directory,
    (route, trunk): (Route, Trunk),
    results: &Arc<Queue<Dialed>>,
) {
    let (directory, results) = (directory.clone(), results.clone());
    tokio::spawn(async move {
        let opened = async {
            let mut pipe = open_channel(&hello, &directory, route, &trunk, Purpose::FanOut).await?;
            await_reply(&mut pipe, &hello).await.map(|_| pipe)
        };
        match opened.await {
            Ok(pipe) => _ = results.push(Dialed::FanOut(beside, pipe)),
            Err(failure) => tracing::debug!("no fan-out channel to {}: {failure}", hello.to),
        }
    });
}

async fn open_channel(
    hello: &Hello,
    directory: &Directory,
    route: Route,
    trunk: &Trunk,
    purpose: Purpose,
) -> Result<Pipe, Failure> {
    let request = relay::hello(hello.from.node, Endpoint::new(hello.to.node, WorkerId::TRUNK));
    trunk.open(hello, purpose, async { Ok(connect(&request, directory, route).await?.0) }).await
}

async fn await_reply(pipe: &mut Pipe, hello: &Hello) -> Result<Connected, Failure> {
    let late = |_| Failure::Unreachable(format!("{}: no response", hello.to));
    time::timeout(HANDSHAKE_TIMEOUT, read_reply(pipe)).await.map_err(late)?
}

/// Opens a socket, and completes its handshake.
async fn connect(
    hello: &Hello,
    directory: &Directory,
    route: Route,
) -> Result<(Arrival, Connected), Failure> {
    let address = directory.address(hello.to.node)?;
    let late = |_| Failure::Unreachable(format!("{address}: no response"));
    let unreachable = |error: std::io::Error| Failure::Unreachable(format!("{address}: {}", said(&error)));
    let stream = relay::connect(directory, hello.from.node, hello.to.node, route).await?;
    let shaking = async {
        if route == Route::Direct
            && directory.credentials.are_absent()
            && let Some(mut local) = local::connect(&stream).await
        {
            // Who has accepted it waits for a hello.
            drop(stream);
            let connected = say_hello(&mut local, hello).await?;
            return Ok((Arrival::Plain(local.into_std()?.into()), connected));
        }
        let secured = directory.credentials.connect(stream, host(&address), LINKS).await;
        let mut stream = secured.map_err(unreachable)?;
        let connected = say_hello(&mut stream, hello).await?;
        Ok((stream.into_arrival()?, connected))
    };
    time::timeout(HANDSHAKE_TIMEOUT, shaking).await.map_err(late)?
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn waits_double_up_to_a_bound_and_begin_anew_after_a_connection_that_worked() {
        let mut dialing = Dialing::new(Endpoint::default());
        let unreachable = Failure::Unreachable("test".into());
        let mut waits = vec![dialing.delay()];
        for _ in 0..8 {
            dialing.failed(&unreachable, &Directory::new());
            waits.push(dialing.delay());
        }
        assert_eq!(
            waits.iter().map(Duration::as_millis).collect::<Vec<_>>(),
            [0, 5, 10, 20, 40, 80, 160, 320, 500]
        );
        let refused = Failure::Refused { temporary: false, reason: "test".into() };
        dialing.failed(&refused, &Directory::new());
        assert_eq!(dialing.delay(), BACKOFF_REFUSED);
        dialing.ended(true);
        assert_eq!(dialing.delay(), Duration::ZERO);
        dialing.ended(false);
        assert_eq!(dialing.delay(), BACKOFF_MIN);
    }

    #[test]
    fn an_outage_gets_ever_fewer_lines_whatever_the_number_of_links() {
        let (directory, begin) = (Directory::new(), Instant::now());
        let (node, other) = (NodeId(11), NodeId(12));
        let news = |node, seconds| directory.is_news(node, begin + Duration::from_secs(seconds));
        let lines: Vec<u64> =
            (0..100).filter(|&second| [(); 8].iter().any(|()| news(node, second))).collect();
        assert_eq!(lines, [0, 5, 15, 35, 75]);
        assert!(news(other, 99));
        directory.reached(node);
        assert!(news(node, 99) && !news(node, 99) && !news(other, 99));
    }
}
