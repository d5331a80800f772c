//! The machines behind one face, and clients whose programs are tasks.

use std::{
    collections::HashMap,
    fmt, mem,
    pin::pin,
    rc::Rc,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    task::{Context, Wake, Waker},
};

use tokio::{sync::mpsc, task::LocalSet};
use twofold_client::embed::{self, Load, Say};
use twofold_client_driver::handle::{Handle, Reply, Submission};
use twofold_cluster_client::{
    client::{self, Client},
    tables::Tables,
};
use twofold_datanode::{
    disk::{self, ToDisk},
    local::{FromWorker, ToWorker},
    node::{self, Node},
    worker::{self, Worker},
};
use twofold_mgmnode::node::{self as management, ManagementNode};
use twofold_proto::{
    ids::WorkerId,
    link::links::{LinkEffect, LinkInput, Linked, Links},
    machine::Machine,
    time::Time,
};

use crate::lookup::definers::{Definers, Plan};

/// What happens to a machine other than by frames.
#[derive(Debug)]
#[expect(clippy::large_enum_variant, reason = "the large variant occurs once, at startup")]
pub enum Said {
    /// To a link.
    Link(LinkInput<'static>),
    /// A node says something to its worker.
    ToWorker(ToWorker),
    /// A worker says something to its node.
    FromWorker(FromWorker),
    /// The disk says something to its node.
    FromDisk(disk::Word),
    /// The wall clock, to a node.
    WallClock(u64),
    /// A write of a management node is on disk.
    Persisted(u64),
    /// What definers are to do.
    Plan(Box<Plan>),
    /// The time that it asked for has come.
    Timer,
}

/// What a machine wants.
#[derive(Debug)]
pub enum Wanted {
    /// Of its links.
    Link(LinkEffect),
    /// A node tells its worker something.
    ToWorker(WorkerId, ToWorker),
    /// A worker tells its node something.
    FromWorker(FromWorker),
    /// A node or a worker tells its disk something.
    Disk(ToDisk),
    /// A management node writes, and wants to hear when that is done.
    Persist(u64),
    /// Its process ends.
    Exit(String),
}

/// A machine of any kind.
pub trait Actor: fmt::Debug {
    /// Steps it.
    fn step(&mut self, now: Time, said: Said, wanted: &mut Vec<Wanted>);
    /// Steps it with a frame.
    fn frame(&mut self, now: Time, frame: LinkInput<'_>, wanted: &mut Vec<Wanted>);
    /// Ends a turn.
    fn end_turn(&mut self, now: Time, wanted: &mut Vec<Wanted>);
    /// When it wants to be stepped.
    fn next_timeout(&self) -> Option<Time>;
    /// Its links.
    fn links(&mut self) -> &mut Links;
    /// See [`twofold_runtime::Owner::take_fan_out`].
    fn take_fan_out(&mut self) -> bool {
        false
    }
}

/// How a kind of machine is told things, and what its effects are.
trait Role: Linked + fmt::Debug {
    fn input(said: Said) -> Self::Input<'static>;
    fn wanted(effect: Self::Effect) -> Option<Wanted>;
}

fn not_for(said: &Said, whom: &str) -> ! {
    panic!("{said:?} is not for {whom}")
}

impl Role for ManagementNode {
    fn input(said: Said) -> management::Input<'static> {
        match said {
            Said::Link(input) => management::Input::Link(input),
            Said::WallClock(millis) => management::Input::WallClock(millis),
            Said::Persisted(id) => management::Input::Persisted { id },
            Said::Timer => management::Input::Timer,
            other => not_for(&other, "a management node"),
        }
    }

    fn wanted(effect: management::Effect) -> Option<Wanted> {
        match effect {
            management::Effect::Link(effect) => Some(Wanted::Link(effect)),
            management::Effect::Persist { id, .. } => Some(Wanted::Persist(id)),
            management::Effect::Admin { .. } | management::Effect::Notice(_) => None,
        }
    }
}

impl Role for Node {
    fn input(said: Said) -> node::Input<'static> {
        match said {
            Said::Link(input) => node::Input::Link(input),
            Said::FromWorker(word) => node::Input::Worker(word),
            Said::FromDisk(word) => node::Input::Disk(word),
            Said::WallClock(millis) => node::Input::WallClock(millis),
            Said::Timer => node::Input::Timer,
            other => not_for(&other, "a node"),
        }
    }

    fn wanted(effect: node::Effect) -> Option<Wanted> {
        match effect {
            node::Effect::Link(effect) => Some(Wanted::Link(effect)),
            node::Effect::Worker { worker, message } => Some(Wanted::ToWorker(worker, message)),
            node::Effect::Disk(message) => Some(Wanted::Disk(message)),
            node::Effect::Exit { reason, .. } => Some(Wanted::Exit(reason)),
            node::Effect::Event(_) => None,
        }
    }
}

impl Role for Worker {
    fn input(said: Said) -> worker::Input<'static> {
        match said {
            Said::Link(input) => worker::Input::Link(input),
            Said::ToWorker(message) => worker::Input::Node(message),
            Said::Timer => worker::Input::Timer,
            other => not_for(&other, "a worker"),
        }
    }

    fn wanted(effect: worker::Effect) -> Option<Wanted> {
        Some(match effect {
            worker::Effect::Link(effect) => Wanted::Link(effect),
            worker::Effect::Node(word) => Wanted::FromWorker(word),
            worker::Effect::Disk(message) => Wanted::Disk(message),
            worker::Effect::ReadRows(_) => unreachable!("the modelled workloads have no disk tables"),
            worker::Effect::Warn(_) => return None,
        })
    }
}

impl Role for Load<Definers> {
    fn input(said: Said) -> embed::Input<'static, Plan> {
        match said {
            Said::Link(input) => embed::Input::Link(input),
            Said::Plan(plan) => embed::Input::Say(Say::Workload(*plan)),
            Said::Timer => embed::Input::Timer,
            other => not_for(&other, "definers"),
        }
    }

    fn wanted(effect: embed::Effect) -> Option<Wanted> {
        match effect {
            embed::Effect::Link(effect) => Some(Wanted::Link(effect)),
            embed::Effect::Config(_) => None,
        }
    }
}

#[derive(Debug)]
struct Plain<M: Role> {
    machine: M,
    effects: Vec<M::Effect>,
}

/// An actor of this machine.
#[allow(private_bounds, reason = "which machines there are is said here")]
pub fn actor<M: Role + 'static>(machine: M) -> Box<dyn Actor> {
    Box::new(Plain { machine, effects: Vec::new() })
}

impl<M: Role> Actor for Plain<M> {
    fn step(&mut self, now: Time, said: Said, wanted: &mut Vec<Wanted>) {
        self.machine.step(now, M::input(said), &mut self.effects);
        wanted.extend(self.effects.drain(..).filter_map(M::wanted));
    }

    fn frame(&mut self, now: Time, frame: LinkInput<'_>, wanted: &mut Vec<Wanted>) {
        self.machine.step(now, M::link_input(frame), &mut self.effects);
        wanted.extend(self.effects.drain(..).filter_map(M::wanted));
    }

    fn end_turn(&mut self, now: Time, wanted: &mut Vec<Wanted>) {
        self.machine.end_turn(now, &mut self.effects);
        wanted.extend(self.effects.drain(..).filter_map(M::wanted));
    }

    fn next_timeout(&self) -> Option<Time> {
        self.machine.next_timeout()
    }

    fn links(&mut self) -> &mut Links {
        self.machine.links()
    }
}

/// The tasks of all programs. They run when a client's turn has woken them, until each of them waits.
#[derive(Debug)]
pub struct Tasks {
    set: std::cell::RefCell<LocalSet>,
    woken: Arc<Woken>,
}

#[derive(Debug)]
struct Woken(AtomicBool);

impl Wake for Woken {
    fn wake(self: Arc<Self>) {
        self.0.store(true, Ordering::Relaxed);
    }
}

impl Tasks {
    /// None yet.
    pub fn new() -> Tasks {
        Tasks { set: LocalSet::new().into(), woken: Arc::new(Woken(true.into())) }
    }

    /// Adds one.
    pub fn spawn(&self, task: impl Future<Output = ()> + 'static) {
        self.set.borrow().spawn_local(task);
        self.woken.0.store(true, Ordering::Relaxed);
    }

    fn run(&self) {
        let waker = Waker::from(self.woken.clone());
        let mut context = Context::from_waker(&waker);
        let mut set = self.set.borrow_mut();
        while self.woken.0.swap(false, Ordering::Relaxed) {
            // It is ready when there are no tasks, and goes on when there are some again.
            let _ = pin!(&mut *set).poll(&mut context);
        }
    }
}

/// A client with programs beside it, as `twofold_client_driver::connect` makes it: what they ask after an answer leaves in the turn that
/// has brought it.
#[derive(Debug)]
pub struct Programs {
    client: Client,
    tasks: Rc<Tasks>,
    handle: Handle,
    partitions: u16,
    submissions: mpsc::Receiver<Submission>,
    waiting: HashMap<u64, Reply>,
    next: u64,
    effects: Vec<client::Effect>,
}

impl Programs {
    /// A client that is asked by this handle, whose other end `submissions` is.
    pub fn new(
        client: Client,
        tasks: Rc<Tasks>,
        handle: Handle,
        partitions: u16,
        submissions: mpsc::Receiver<Submission>,
    ) -> Programs {
        let (waiting, effects) = (HashMap::new(), Vec::new());
        Programs { client, tasks, handle, partitions, submissions, waiting, next: 0, effects }
    }

    /// Has programs go on, and hands over what they ask.
    fn go_on(&mut self, now: Time, wanted: &mut Vec<Wanted>) {
        self.tasks.run();
        while let Ok(submission) = self.submissions.try_recv() {
            let input = match submission {
                Submission::Request(request, reply) => {
                    self.next += 1;
                    self.waiting.insert(self.next, reply);
                    client::Input::Submit { token: self.next, request, policy: Default::default() }
                }
                Submission::Abandon(handle) => client::Input::Abandon { handle },
            };
            self.client.step(now, input, &mut self.effects);
            self.settle(wanted);
            self.tasks.run();
        }
    }

    fn settle(&mut self, wanted: &mut Vec<Wanted>) {
        if let Some((begun, catalog)) = self.client.take_catalog() {
            let tables = Tables::new(begun, catalog.catalog(), self.partitions);
            self.handle.tables().publish(tables.expect("management nodes check tables"));
        }
        for effect in mem::take(&mut self.effects) {
            match effect {
                client::Effect::Link(effect) => wanted.push(Wanted::Link(effect)),
                client::Effect::Answer { token, answer, .. } => {
                    self.waiting.remove(&token).expect("each request is answered once").send(answer);
                }
                client::Effect::Serves(serves) => _ = self.handle.serving().send_replace(serves),
                client::Effect::Version(version) => self.handle.set_cluster_version(version),
                client::Effect::Config(_) | client::Effect::Clock(_) => {}
                client::Effect::Replies(_) | client::Effect::Ended => unreachable!("nobody has asked for it"),
            }
        }
    }
}

impl Actor for Programs {
    fn step(&mut self, now: Time, said: Said, wanted: &mut Vec<Wanted>) {
        let input = match said {
            Said::Link(input) => client::Input::Link(input),
            Said::Timer => client::Input::Timer,
            other => not_for(&other, "a client"),
        };
        self.client.step(now, input, &mut self.effects);
        self.settle(wanted);
    }

    fn frame(&mut self, now: Time, frame: LinkInput<'_>, wanted: &mut Vec<Wanted>) {
        self.client.step(now, client::Input::Link(frame), &mut self.effects);
        self.settle(wanted);
        self.go_on(now, wanted);
    }

    fn end_turn(&mut self, now: Time, wanted: &mut Vec<Wanted>) {
        self.go_on(now, wanted);
        self.client.end_turn(now, &mut self.effects);
        self.settle(wanted);
    }

    fn next_timeout(&self) -> Option<Time> {
        self.client.next_timeout()
    }

    fn links(&mut self) -> &mut Links {
        self.client.links()
    }

    fn take_fan_out(&mut self) -> bool {
        self.client.take_fan_out()
    }
}
