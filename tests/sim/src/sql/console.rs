//! A cluster without random faults or workloads, whose SQL sessions a test drives statement by statement.

use std::{
    cell::RefCell,
    future::poll_fn,
    rc::Rc,
    task::{Poll, Waker},
};

use twofold_proto::{
    config::ClusterConfig,
    random::Random,
    time::{Duration, Time},
};

use super::{
    Shared,
    node::ApiNode,
    session::{Problem, Rows, Session},
};
use crate::{
    fault::are_all_up,
    world::{Output, World, process::Kind},
};

const PATIENCE: Duration = Duration::from_secs(60);

/// The rows of a statement, or the number of its error.
pub type Reply = Result<Rows, u16>;

#[derive(Default)]
struct Exchange {
    text: Option<String>,
    reply: Option<Reply>,
    waker: Option<Waker>,
}

/// A session of a [`Console`].
#[derive(Clone, Default)]
pub struct Terminal(Rc<RefCell<Exchange>>);

impl Terminal {
    /// Whether the statement that it has started has ended.
    pub fn has_reply(&self) -> bool {
        self.0.borrow().reply.is_some()
    }

    async fn serve(self, mut session: Session) {
        loop {
            let next = poll_fn(|task| {
                let mut exchange = self.0.borrow_mut();
                exchange.waker = Some(task.waker().clone());
                exchange.text.take().map_or(Poll::Pending, Poll::Ready)
            });
            let reply = session.run(&next.await).await.map_err(|problem| match problem {
                Problem::Failed(error) => error.number(),
                Problem::Wrong(violation) => panic!("{violation:?}"),
            });
            self.0.borrow_mut().reply = Some(reply);
        }
    }
}

/// The cluster. Each data node has one worker.
pub struct Console {
    /// Its processes and its network.
    pub world: World,
    /// The API node whose sessions stand still while its cluster client runs on.
    pub stalled: Option<usize>,
    /// With the place of each client.
    nodes: Vec<(usize, ApiNode)>,
}

impl Console {
    /// Starts all nodes, and waits until they serve.
    pub fn new(config: ClusterConfig, has_innodb_profile: bool) -> Console {
        Console::with(config, has_innodb_profile, |_| {})
    }

    /// Likewise, in a world that is configured first.
    pub fn with(
        config: ClusterConfig,
        has_innodb_profile: bool,
        configure: impl FnOnce(&mut World),
    ) -> Console {
        let (workers, mut random) = (vec![1; config.data_nodes.len()], Random::new(1));
        let mut world = World::new(config, &workers, random.fork(), None, None);
        configure(&mut world);
        for kind in [Kind::Management, Kind::Data, Kind::Client] {
            world.places(kind).into_iter().for_each(|place| world.start(place));
        }
        let mut console = Console { world, stalled: None, nodes: Vec::new() };
        console.until(|console| are_all_up(&console.world));
        console.pass(Duration::from_secs(1));
        let shared = Rc::new(Shared { is_calm: true, has_innodb_profile, ..Shared::default() });
        for place in console.world.places(Kind::Client) {
            let node = ApiNode::start(&console.world, place, &shared, &mut random);
            console.nodes.push((place, node.expect("its client is ready")));
        }
        console
    }

    /// Opens a session on the API node with this index.
    pub fn connect(&mut self, node: usize) -> Terminal {
        let terminal = Terminal::default();
        self.nodes[node].1.connect(Random::new(1), |session| Box::pin(terminal.clone().serve(session)));
        terminal
    }

    /// Runs a statement until it has sent its first request.
    pub fn start(&mut self, terminal: &Terminal, text: &str) {
        terminal.0.borrow_mut().text = Some(text.into());
        terminal.0.borrow_mut().waker.take().into_iter().for_each(Waker::wake);
        self.run_sessions();
    }

    /// Waits for the end of the statement that a session has started.
    pub fn finish(&mut self, terminal: &Terminal) -> Reply {
        self.run_sessions();
        self.until(|_| terminal.has_reply());
        terminal.0.borrow_mut().reply.take().expect("it has ended")
    }

    /// Runs a statement that must succeed.
    pub fn run(&mut self, terminal: &Terminal, text: &str) -> Rows {
        self.start(terminal, text);
        self.finish(terminal).unwrap_or_else(|number| panic!("`{text}` fails with error {number}"))
    }

    /// Lets time pass.
    pub fn pass(&mut self, span: Duration) {
        let end = self.world.now() + span;
        while self.step(end) {}
    }

    /// Runs until a condition holds.
    pub fn until(&mut self, condition: impl Fn(&Console) -> bool) {
        let end = self.world.now() + PATIENCE;
        while !condition(self) {
            assert!(self.step(end), "no progress");
        }
    }

    /// Lets the next thing happen, unless that would be after `end`.
    fn step(&mut self, end: Time) -> bool {
        let mut outputs = Vec::new();
        let has_advanced = self.world.advance(end, &mut outputs);
        for output in outputs {
            if let Output::Answer { process, token, answer, dependency } = output
                && let Some((_, node)) = self.nodes.iter().find(|(place, _)| *place == process)
            {
                node.answered(token, answer, dependency);
            }
        }
        self.run_sessions();
        has_advanced
    }

    fn run_sessions(&mut self) {
        for (index, (_, node)) in self.nodes.iter_mut().enumerate() {
            if self.stalled != Some(index) {
                node.run(&mut self.world);
            }
        }
    }
}
