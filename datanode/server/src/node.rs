//! The child process: the node's machine and its workers, a thread each, and the port.

use std::{sync::Arc, thread::available_parallelism, time::Duration};

use rustix::fs::statvfs;
use tokio::{sync::mpsc, task::spawn_local, time};
use twofold_datanode::{
    disk::{self, Disk, FromDisk, FromRowFiles},
    local::{FromWorker, ToWorker, Word},
    node::{self, Event, Handoff, Node, Settings},
    worker::{self, Worker},
};
use twofold_proto::{
    catalog::Definitions,
    config::{ClusterConfig, DataNodeConfig},
    figure::Figure,
    ids::{Endpoint, Incarnation, NodeId, WorkerId},
    limits::WORKERS_MAX,
    machine::Machine,
    message::Life,
    time::Time,
};
use twofold_runtime::{
    Clock, Credentials, Directory, Driver, EXIT_RESTART, Listener, Mailbox, Metrics, Owner, angel,
    clock::{random_seed, wall_clock_ms},
    http, listener,
    mailbox::Hold,
    memory::exit_before_oom,
    resolver,
    signals::StopRequests,
    thread,
};

use crate::{
    Failure,
    arguments::Arguments,
    contacts, directory,
    disk::{DiskMailbox, mailbox as disk_mailbox, start as start_disk},
    frontends::{Frontends, LocalNode, Running},
    latches::Latches,
    memory::Share,
    row_reads::{OpenFiles, RowReader},
    shared_epoch::SharedEpoch,
    vitals::{Pulse, Vitals},
};

/// Bytes of a segment of redo.
const SEGMENT_BYTES: usize = 16 << 20;
/// How often the node is told what the wall clock says.
const WALL_CLOCK_EVERY: Duration = Duration::from_secs(1);

/// What the node's machine is told by this process.
#[derive(Debug)]
#[expect(
    clippy::large_enum_variant,
    reason = "only the variant with a catalog is large, and few messages are queued"
)]
enum ToNode {
    Worker(FromWorker),
    Disk(disk::Word),
    WallClock(u64),
    Stop,
}

/// How the node wants to end.
#[derive(Debug)]
struct Exit {
    restart: bool,
    refused: bool,
    reason: String,
}

/// What the node's threads are started with, besides the configuration.
struct Process {
    life: Life,
    directory: Directory,
    memory: Share,
    /// The API node of a combined node, and the latches by which it reads.
    frontends: Option<(NodeId, Latches)>,
}

/// Runs this life of the node; returns the exit code.
pub fn run(
    arguments: &Arguments,
    incarnation: Incarnation,
    frontends: Option<Frontends>,
) -> Result<u8, Failure> {
    angel::die_with_parent()?;
    let _lock = directory::lock(&arguments.dir, "node.lock")?;
    let credentials = arguments.credentials().map_err(Failure::Setting)?;
    let config = Arc::new(contacts::learn_config(arguments, &credentials));
    let section = arguments.section(&config)?;
    directory::check_owner(&arguments.dir, section.id, &config.name)?;
    let (data_memory, workers) =
        (arguments.data_memory.unwrap_or(config.data_memory), workers(arguments, section));
    let memory = Share::new(data_memory, workers, frontends.is_some()).map_err(Failure::Setting)?;
    memory.check(data_memory).map_err(Failure::Setting)?;
    exit_before_oom("raise the limit: a data node must hold all rows of its node group")?;
    let process = Process {
        life: Life { node: section.id, incarnation },
        directory: Directory::with_credentials(credentials.clone()).with_zone(arguments.zone.as_deref()),
        memory,
        frontends: frontends.as_ref().map(|frontends| (frontends.id, Latches::new(workers))),
    };
    let exit = thread::run(|| live(arguments, &credentials, &config, section, process, frontends))??;
    if exit.restart {
        tracing::info!("restarting: {}", exit.reason);
        Ok(EXIT_RESTART)
    } else if exit.refused {
        Err(Failure::Setting(exit.reason))
    } else {
        tracing::info!("exiting: {}", exit.reason);
        Ok(0)
    }
}

/// Starts everything, and waits for the end.
async fn live(
    arguments: &Arguments,
    credentials: &Credentials,
    config: &Arc<ClusterConfig>,
    section: &DataNodeConfig,
    process: Process,
    frontends: Option<Frontends>,
) -> Result<Exit, Failure> {
    let host = arguments.bind.as_ref().unwrap_or(&section.address.host);
    // A member that cannot reach its peers within `failure_ms` is dropped, so their names are resolved before joining.
    let management = config.management_nodes.iter().map(|node| &node.address);
    let peers = resolver::warm(management.chain(config.data_nodes.iter().map(|node| &node.address)));
    let (port, ()) = tokio::join!(listener::bind_when_available(host, section.address.port), peers);
    let port = port.map_err(Failure::of_binding)?;
    credentials.allow(port.local_addr()?, arguments.insecure).map_err(Failure::Setting)?;
    spawn_local(credentials.clone().follow());
    let (metrics, own) = (Metrics::new(), credentials.clone());
    metrics.ask(move |tell| own.figures(tell));
    let frontends = match frontends.zip(process.frontends.clone()) {
        Some((frontends, (_, latches))) => {
            let node = LocalNode { life: process.life, directory: process.directory.clone(), latches };
            Some(frontends.start(config.clone(), node, process.memory.of_frontends()).await?)
        }
        None => None,
    };
    let stops = StopRequests::catch()?;
    let (workers, memory) = (workers(arguments, section), process.memory);
    metrics.ask(move |tell| memory.figures(tell));
    let (mailbox, exits) = start(config, credentials, arguments, section, process, &metrics, port)?;
    tracing::info!(
        "node {} of cluster '{}' is listening on {host}:{} with {workers} workers",
        section.id,
        config.name,
        section.address.port
    );
    await_exit(mailbox, exits, stops, frontends).await
}

/// Passes signals and the wall clock to the node until it exits. Frontends stop before a signal reaches the node, and after it
/// has left for any other reason.
async fn await_exit(
    mailbox: Mailbox<ToNode>,
    mut exits: mpsc::UnboundedReceiver<Exit>,
    mut stops: StopRequests,
    mut frontends: Option<Running>,
) -> Result<Exit, Failure> {
    let lost = || Failure::System("the node thread exited unexpectedly".into());
    let (mut clock, mut of_frontends) = (time::interval(WALL_CLOCK_EVERY), Ok(()));
    loop {
        let message = tokio::select! {
            exit = exits.recv() => {
                if let Some(frontends) = frontends {
                    frontends.finish().await;
                }
                return of_frontends.and(exit.ok_or_else(lost));
            }
            Some(ended) = async { Some(frontends.as_mut()?.ended().await) } => {
                (frontends, of_frontends) = (None, ended);
                ToNode::Stop
            }
            () = stops.next() => match &frontends {
                Some(frontends) => {
                    frontends.request_stop();
                    continue;
                }
                None => ToNode::Stop,
            },
            _ = clock.tick() => ToNode::WallClock(wall_clock_ms()),
        };
        mailbox.send(message).map_err(|_| lost())?;
    }
}

fn workers(arguments: &Arguments, section: &DataNodeConfig) -> u16 {
    let cores =
        || available_parallelism().map_or(1, |cores| cores.get().min(usize::from(WORKERS_MAX)) as u16);
    let configured = Some(section.workers).filter(|&workers| workers > 0);
    arguments.workers.or(configured).unwrap_or_else(cores)
}

/// Starts the threads of the machines, and opens the port.
fn start(
    config: &Arc<ClusterConfig>,
    credentials: &Credentials,
    arguments: &Arguments,
    section: &DataNodeConfig,
    Process { life: Life { incarnation, .. }, directory, memory: share, frontends }: Process,
    metrics: &Metrics,
    port: tokio::net::TcpListener,
) -> Result<(Mailbox<ToNode>, mpsc::UnboundedReceiver<Exit>), Failure> {
    let (id, dir, workers) = (section.id, &*arguments.dir, workers(arguments, section));
    directory.publish(config);
    let node = Mailbox::<ToNode>::new();
    let mailboxes: Vec<Mailbox<WorkerMessage>> = (0..workers).map(|_| Mailbox::new()).collect();
    let (exit, exits) = mpsc::unbounded_channel();
    let (disk, inputs) = disk_mailbox();
    let (open_files, use_io_uring) = (Arc::new(OpenFiles::new(dir)), !arguments.no_io_uring);
    // It knows the time before its first step.
    let _ = node.send(ToNode::WallClock(wall_clock_ms()));
    let (data_memory, own_data_memory) =
        (arguments.data_memory.unwrap_or(config.data_memory), arguments.data_memory);
    let mut vitals = Vec::new();
    let epoch = Arc::new(SharedEpoch::default());
    for (place, mailbox) in mailboxes.iter().enumerate() {
        let pulse = Arc::new(Pulse::default());
        vitals.push(Vitals::new(pulse.clone()));
        let (config, mailbox, directory) = (config.clone(), mailbox.clone(), directory.clone());
        let name = format!("worker{place}");
        let (metrics, node, disk) = (metrics.driver(&name), node.clone(), disk.clone());
        let (open_files, to_worker) = (open_files.clone(), mailbox.clone());
        let own = Endpoint::new(id, WorkerId(place as u16));
        let (memory, epoch) = (data_memory / u64::from(workers), epoch.clone());
        let latches = frontends.as_ref().map(|(_, latches)| latches.clone());
        thread::spawn(&name, move || {
            let rows = RowReader::start(open_files, use_io_uring, move |results| {
                let message = ToWorker::Disk(FromDisk::RowFiles(FromRowFiles::Read(results)));
                _ = to_worker.send(WorkerMessage::Node(message, None));
            });
            pulse.attach();
            let owner = WorkerOwner { node, disk, rows, pulse };
            let worker = Worker::new(config, own, incarnation, memory).with_node_epoch(epoch);
            let driver = Driver::new(worker, owner, mailbox, directory, metrics);
            match latches {
                Some(latches) => driver.with_latch(latches.of(own.worker)).run(),
                None => driver.run(),
            }
        })?;
    }
    let mut doors = vec![(WorkerId::NODE, node.door())];
    doors.extend((0..).map(WorkerId).zip(mailboxes.iter().map(Mailbox::door)));
    let listener =
        Listener::new(doors).with_credentials(credentials.clone()).with_tcp_only(arguments.tcp_only);
    let mut listener = listener.with_relay(id, directory.clone());
    let routes = directory.clone();
    metrics.ask(move |tell| routes.figures(tell));
    spawn_local(metrics.clone().serve(listener.others(http::HTTP)));
    let settings = disk::Settings {
        cluster: config.name.clone(),
        node: id,
        life: incarnation,
        key: random_seed(),
        workers,
        segment_bytes: SEGMENT_BYTES,
        redo_bytes: config.redo_bytes,
        flush: config.flush(),
    };
    let (to_workers, to_node, held, files) =
        (mailboxes.clone(), node.clone(), node.clone(), dir.to_path_buf());
    metrics.ask(move |tell| {
        if let Ok(system) = statvfs(&files) {
            let bytes = |blocks: u64| blocks.saturating_mul(system.f_frsize);
            let (free, size) = (bytes(system.f_bavail), bytes(system.f_blocks));
            tell(Figure::gauge("disk", "free_bytes", "Free space on the data directory's file system", free));
            tell(Figure::gauge("disk", "size_bytes", "Size of the data directory's file system", size));
        }
    });
    start_disk(
        Disk::new(settings).with_retention(config.change_retention),
        dir,
        open_files,
        (disk.clone(), inputs),
        metrics.clone(),
        move |worker, message, hold| {
            _ = to_workers[usize::from(worker.0)].send(WorkerMessage::Node(ToWorker::Disk(message), hold));
        },
        (move |word| _ = to_node.send(ToNode::Disk(word)), move || held.hold()),
    )?;
    let settings = Settings { config: config.clone(), id, incarnation, workers };
    let (mailbox, metrics) = (node.clone(), metrics.driver("node"));
    let contacts = contacts::Recorder::start(dir.to_path_buf())?;
    contacts.record(config);
    let api_node = frontends.map(|(id, _)| id);
    thread::spawn("node", move || {
        let machine = Node::new(Clock.now(), settings).with_handoffs().with_frontends(api_node);
        let owner = NodeOwner {
            addresses: directory.clone(),
            contacts,
            own: mailbox.clone(),
            workers: mailboxes,
            holds: Vec::new(),
            vitals,
            next_tick: None,
            disk,
            exit,
            memory: share,
            data_memory,
            own_data_memory,
            lowered: None,
        };
        Driver::new(machine, owner, mailbox, directory, metrics).run()
    })?;
    spawn_local(listener.serve(port));
    Ok((node, exits))
}

struct NodeOwner {
    addresses: Directory,
    contacts: contacts::Recorder,
    own: Mailbox<ToNode>,
    workers: Vec<Mailbox<WorkerMessage>>,
    /// On the workers' mailboxes, until the end of the turn.
    holds: Vec<Hold>,
    vitals: Vec<Vitals>,
    /// The node's timeout after its last step. Workers are examined only when that has moved.
    next_tick: Option<Time>,
    disk: DiskMailbox,
    exit: mpsc::UnboundedSender<Exit>,
    memory: Share,
    /// The `data_memory` in effect on this node.
    data_memory: u64,
    /// The value of `--data-memory`.
    own_data_memory: Option<u64>,
    /// The workers' configuration, if the memory limit is too low for the published one.
    lowered: Option<Arc<ClusterConfig>>,
}

impl NodeOwner {
    /// Adopts a new `data_memory`, unless it is an increase beyond the memory limit. Exiting instead would let one
    /// edit of the configuration file stop every data node at once.
    fn adopt_data_memory(&mut self, wanted: u64) {
        if wanted > self.data_memory
            && let Err(error) = self.memory.check(wanted)
        {
            tracing::error!("keeping the previous data_memory: {error}");
        } else {
            self.data_memory = wanted;
        }
    }
}

impl Owner<Node> for NodeOwner {
    type Message = ToNode;

    fn input(message: ToNode) -> node::Input<'static> {
        match message {
            ToNode::Worker(said) => node::Input::Worker(said),
            ToNode::Disk(word) => node::Input::Disk(word),
            ToNode::WallClock(millis) => node::Input::WallClock(millis),
            ToNode::Stop => node::Input::Stop { graceful: true },
        }
    }

    fn timer() -> node::Input<'static> {
        node::Input::Timer
    }

    fn effect(&mut self, effect: node::Effect) {
        match effect {
            // Only requests need a lease. One that is shortened is followed by a question, which wakes the worker.
            node::Effect::Worker { worker, message: message @ ToWorker::Lease(_) } => {
                self.workers[usize::from(worker.0)].send_lazily(WorkerMessage::Node(message, None));
            }
            // Each worker wakes once for these, and the node once for all the replies.
            node::Effect::Worker {
                worker,
                message: message @ (ToWorker::Epoch { .. } | ToWorker::AreYouThere(_)),
            } => {
                let mailbox = &self.workers[usize::from(worker.0)];
                self.holds.push(mailbox.hold());
                mailbox.gather(WorkerMessage::Node(message, Some(self.own.hold())));
            }
            node::Effect::Worker { worker, mut message } => {
                if let ToWorker::Config { config, data_memory } = &mut message {
                    // All workers get the same config, in order.
                    if worker == WorkerId(0) {
                        self.addresses.publish(config);
                        self.contacts.record(config);
                        self.adopt_data_memory(self.own_data_memory.unwrap_or(config.data_memory));
                        self.lowered = self.memory.lower_budgets(config, self.data_memory).map(Arc::new);
                    }
                    if let Some(lowered) = &self.lowered {
                        *config = lowered.clone();
                    }
                    *data_memory = self.data_memory / self.workers.len() as u64;
                }
                // A worker that has ended does not answer, which the node notices.
                let _ = self.workers[usize::from(worker.0)].send(WorkerMessage::Node(message, None));
            }
            node::Effect::Disk(message) => self.disk.send(message),
            node::Effect::Exit { restart, refused, reason } => {
                // Who waits for it ends the process.
                let _ = self.exit.send(Exit { restart, refused, reason });
            }
            node::Effect::Event(event) => log(&event),
            node::Effect::Link(effect) => unreachable!("the driver carries out {effect:?}"),
        }
    }

    fn end_turn(&mut self) {
        self.holds.clear();
    }

    fn stepped(&mut self, node: &mut Node) {
        if std::mem::replace(&mut self.next_tick, node.next_timeout()) != node.next_timeout() {
            node.excuse_late_workers(|worker| self.vitals[usize::from(worker.0)].stuck_for());
        }
        for handoff in node.take_handoffs() {
            match handoff {
                Handoff::Worker(worker, catalog) => {
                    _ = self.workers[usize::from(worker.0)].send(WorkerMessage::Catalog(Box::new(catalog)));
                }
                Handoff::Disk(view, catalog) => self.disk.remember(view, catalog),
                Handoff::ExitNotice(worker, session) => {
                    _ = self.workers[usize::from(worker.0)].send(WorkerMessage::ExitNotice(session));
                }
            }
        }
    }
}

fn log(event: &Event) {
    match event {
        Event::Damaged(_) | Event::DiskFailed(_) => tracing::error!("{event}"),
        Event::Malformed { .. } | Event::Hangs { .. } | Event::StopsServing | Event::ClockDiffers { .. } => {
            tracing::warn!("{event}")
        }
        _ => tracing::info!("{event}"),
    }
}

/// What a worker's machine is told by this process.
#[derive(Debug)]
enum WorkerMessage {
    /// The hold is on the node's mailbox, and ends when the worker takes the message.
    Node(ToWorker, Option<Hold>),
    Catalog(Box<Definitions>),
    ExitNotice(Incarnation),
}

struct WorkerOwner {
    node: Mailbox<ToNode>,
    disk: DiskMailbox,
    rows: RowReader,
    pulse: Arc<Pulse>,
}

impl Owner<Worker> for WorkerOwner {
    type Message = WorkerMessage;

    fn input(message: WorkerMessage) -> worker::Input<'static> {
        match message {
            WorkerMessage::Node(message, _hold) => worker::Input::Node(message),
            other => unreachable!("`deliver` handles {other:?}"),
        }
    }

    fn deliver(message: WorkerMessage, worker: &mut Worker, now: Time, effects: &mut Vec<worker::Effect>) {
        match message {
            WorkerMessage::Catalog(catalog) => worker.adopt_definitions(now, &catalog, effects),
            WorkerMessage::ExitNotice(session) => worker.note_exit_notice(now, session),
            message => worker.step(now, Self::input(message), effects),
        }
    }

    fn timer() -> worker::Input<'static> {
        worker::Input::Timer
    }

    #[inline]
    fn stepped(&mut self, _: &mut Worker) {
        self.pulse.beat();
    }

    fn effect(&mut self, effect: worker::Effect) {
        match effect {
            // The node acts on the minimum of these, so it can as well wait for the other workers.
            worker::Effect::Node(
                said @ FromWorker { word: Word::Alive(_) | Word::Done(..) | Word::Durable(_), .. },
            ) => {
                self.node.gather(ToNode::Worker(said));
            }
            worker::Effect::Node(said) => {
                // Without the node's thread the process is about to end.
                let _ = self.node.send(ToNode::Worker(said));
            }
            worker::Effect::Disk(message) => self.disk.send(message),
            worker::Effect::ReadRows(reads) => self.rows.read(reads),
            worker::Effect::Warn(text) => tracing::warn!("{text}"),
            worker::Effect::Link(effect) => unreachable!("the driver carries out {effect:?}"),
        }
    }
}
