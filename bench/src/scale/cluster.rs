//! A whole cluster: one management node, data nodes of two replicas, and clients on machines of their own.

use std::{rc::Rc, sync::mpsc::Sender};

use twofold_client::embed::Load;
use twofold_client_driver::handle::{HandedOut, Handle, SharedTables};
use twofold_cluster_client::client::{Bounds, Client, Setup};
use twofold_datanode::{
    disk::Word,
    node::{Node, Settings},
    worker::Worker,
};
use twofold_mgmnode::{log::Stored, node::ManagementNode};
use twofold_proto::{
    Durability,
    config::{Address, ClusterConfig, DataNodeConfig, ManagementNodeConfig},
    ids::{Endpoint, Incarnation, NodeId, WorkerId},
    time::Duration,
};

use super::{
    Series, Size,
    actor::{Programs, Said, Tasks, actor},
    world::{Work, World},
};
use crate::{
    lookup::definers::{Definers, Outcome},
    measure::Window,
};

const MANAGEMENT: NodeId = NodeId(1);
/// The id of the first data node.
const FIRST: u16 = 11;
/// Milliseconds since 1970 when it begins, so that all runs are alike.
const WALL_CLOCK: u64 = 1_767_225_600_000;
/// How long a cluster may take to serve.
const PATIENCE: u32 = 60;

/// It.
#[derive(Debug)]
pub struct Cluster {
    /// Its threads.
    pub world: World,
    /// Tasks of its clients.
    pub tasks: Rc<Tasks>,
    config: Rc<ClusterConfig>,
    workers: Vec<usize>,
    clients: Vec<usize>,
}

impl Cluster {
    /// A cluster that starts.
    pub fn new(size: &Size<'_>) -> Cluster {
        let (workers, latency) = (size.count(Series::Workers), Duration::from_micros(size.arguments.latency));
        let address = || Address { host: "simulated".into(), port: 1 };
        let data_node = |place| DataNodeConfig { id: NodeId(FIRST + place), address: address(), workers };
        let config = ClusterConfig {
            data_memory: 16 << 30,
            durability: Durability::Memory,
            management_nodes: vec![ManagementNodeConfig { id: MANAGEMENT, address: address(), web_port: 1 }],
            data_nodes: (0..size.count(Series::DataNodes)).map(data_node).collect(),
            ..ClusterConfig::default()
        };
        let mut world = World::new(latency);
        let management = ManagementNode::new(config.clone(), MANAGEMENT, Incarnation(1), &Stored::default());
        let management = management.expect("the config is sound");
        let place = world.add(Endpoint::node(MANAGEMENT), actor(management));
        world.tell(place, Said::WallClock(WALL_CLOCK));
        let shared = std::sync::Arc::new(config.clone());
        let mut places = Vec::new();
        for node in &config.data_nodes {
            let incarnation = Incarnation(node.id.0.into());
            let settings = Settings { config: shared.clone(), id: node.id, incarnation, workers };
            let place = world.add(Endpoint::node(node.id), actor(Node::new(world.now(), settings)));
            world.tell(place, Said::WallClock(WALL_CLOCK));
            world.tell(place, Said::FromDisk(Word::Found(None)));
            for worker in 0..workers {
                let own = Endpoint::new(node.id, WorkerId(worker));
                let memory = config.data_memory / u64::from(workers);
                let worker = Worker::new(shared.clone(), own, incarnation, memory);
                places.push(world.add(own, actor(worker)));
            }
        }
        let (tasks, config) = (Rc::new(Tasks::new()), Rc::new(config));
        Cluster { world, tasks, config, workers: places, clients: Vec::new() }
    }

    /// Who the next client is.
    fn next_client(&self) -> Endpoint {
        Endpoint::new(NodeId(0), WorkerId(self.clients.len() as u16))
    }

    fn client(&self) -> Client {
        let own = self.next_client();
        let number = own.worker.0;
        Client::new(Setup {
            own,
            incarnation: Incarnation(1000 + u64::from(number)),
            cluster: self.config.name.clone(),
            management: vec![Endpoint::node(MANAGEMENT)],
            wall_clock_offset: WALL_CLOCK * 1000,
            seed: number.into(),
            bounds: Bounds::default(),
        })
    }

    /// Adds so many clients for programs, and waits until they reach all of the cluster.
    pub fn handles(&mut self, count: u64) -> Vec<Handle> {
        let add = |_| {
            let (handle, submissions) = Handle::new(SharedTables::new(), HandedOut::default());
            let own = self.next_client();
            let programs = Programs::new(
                self.client(),
                self.tasks.clone(),
                handle.clone(),
                self.config.partitions,
                submissions,
            );
            self.clients.push(self.world.add(own, Box::new(programs)));
            handle
        };
        let (handles, begun): (Vec<_>, _) = ((0..count).map(add).collect(), self.world.now());
        while !handles.iter().all(|handle| *handle.serving().borrow()) {
            assert!(
                self.world.now() < begun + PATIENCE * Duration::from_secs(1),
                "the cluster does not serve"
            );
            self.world.run(self.world.now() + Duration::from_millis(10));
        }
        handles
    }

    /// The same with the ordinary client's interface.
    pub fn programs(&mut self, count: u64) -> Vec<twofold_client::Cluster> {
        self.handles(count)
            .into_iter()
            .map(|handle| twofold_client::Cluster::by_hand(handle, 1 << 13))
            .collect()
    }

    /// Starts tasks. Each holds a reference to the result until it ends.
    pub fn spawn_all(&mut self, tasks: impl Iterator<Item = impl Future<Output = ()> + 'static>) -> Rc<()> {
        let running = Rc::new(());
        for (task, own) in tasks.zip(std::iter::repeat(running.clone())) {
            self.tasks.spawn(async move {
                task.await;
                drop(own);
            });
        }
        self.wake_clients();
        running
    }

    /// Runs until the tasks of [`Cluster::spawn_all`] have ended.
    pub fn finish(&mut self, running: &Rc<()>) {
        while Rc::strong_count(running) > 1 {
            self.world.run(self.world.now() + Duration::from_millis(1));
        }
    }

    /// Adds a client with definers in it, which send what comes of their plans here. Returns its thread.
    pub fn definers(&mut self, outcomes: Sender<Outcome>) -> usize {
        let own = self.next_client();
        let load = Load::new(self.client(), Definers::new(outcomes, Default::default()));
        let place = self.world.add(own, actor(load));
        self.clients.push(place);
        place
    }

    /// Runs a task, whatever time it takes.
    pub fn block_on<T: 'static>(&mut self, task: impl Future<Output = T> + 'static) -> T {
        let result = Rc::new(std::cell::RefCell::new(None));
        let own = result.clone();
        self.tasks.spawn(async move { *own.borrow_mut() = Some(task.await) });
        loop {
            self.wake_clients();
            self.world.run(self.world.now() + Duration::from_millis(1));
            if let Some(result) = result.borrow_mut().take() {
                return result;
            }
        }
    }

    /// Has tasks run that no answer has woken.
    pub fn wake_clients(&mut self) {
        self.clients.iter().for_each(|&client| self.world.wake(client));
    }

    /// Runs until the end of what counts; what workers and clients did in that time.
    pub fn measure(&mut self, window: Window, clock: bool) -> [Vec<Work>; 2] {
        self.world.run(window.from);
        self.world.clocked = clock.then(Default::default);
        let before = [&self.workers, &self.clients].map(|threads| self.work(threads));
        self.world.run(window.until);
        if let Some(clocked) = self.world.clocked.take() {
            println!("{clocked}");
        }
        let mut after = [&self.workers, &self.clients].map(|threads| self.work(threads));
        for (after, before) in after.iter_mut().flatten().zip(before.iter().flatten()) {
            *after = after.since(before);
        }
        after
    }

    fn work(&self, threads: &[usize]) -> Vec<Work> {
        threads.iter().map(|&thread| self.world.work(thread)).collect()
    }
}
