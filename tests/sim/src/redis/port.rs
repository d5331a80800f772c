//! Connects engines to the simulated clients.

use std::{
    any::Any,
    cell::{Cell, RefCell},
    collections::BTreeMap,
    future::poll_fn,
    rc::Rc,
    sync::Arc,
    task::Poll,
};

use twofold_cluster_client::request::{Answer, CatalogVersion, End, Request};
use twofold_proto::{
    catalog::schema::Schema,
    error::{Error, ErrorCode},
    format::ClusterVersion,
    ids::Incarnation,
    message::Catalog,
    operation::OperationRef,
    time::{ClusterTime, Duration, Time},
    wire::Reader,
};
use twofold_redis_engine::{Cluster, Pending};

use crate::world::{World, process::State};

/// The upper half of the workload's tokens and handles, and the name of its wakes.
pub const TOKENS: u64 = 0x7ffe_0000 << 32;

type Slot = Rc<RefCell<Option<Answer>>>;

/// The state of the executor that all tasks share.
#[derive(Default)]
pub struct Scheduler {
    pub now: Cell<Time>,
    pub alarms: RefCell<Vec<Time>>,
    /// How many requests the running task has submitted, and how many of them have failed.
    pub requests: Cell<(u64, u64)>,
    /// Transactions that have staged pages.
    pub stagings: Cell<u64>,
    /// Blind transactions that have committed, and that have failed.
    pub blind: [Cell<u64>; 2],
    numbers: Cell<u64>,
}

impl Scheduler {
    pub async fn sleep(&self, duration: Duration) {
        let end = self.now.get() + duration;
        self.alarms.borrow_mut().push(end);
        poll_fn(|_| if self.now.get() >= end { Poll::Ready(()) } else { Poll::Pending }).await;
    }

    /// An odd number, because the world abandons some transactions with even handles.
    fn number(&self) -> u64 {
        TOKENS | self.numbers.replace(self.numbers.get() + 2) | 1
    }
}

enum Command {
    Submit(Box<Request>, Slot),
    Abandon(u64),
}

#[derive(Default)]
struct Exchange {
    commands: Vec<Command>,
    /// By token, with the error that the client's death causes.
    in_flight: BTreeMap<u64, (Slot, ErrorCode)>,
    catalog: Arc<Catalog>,
    begun: u32,
    time: ClusterTime,
}

/// One incarnation of a client. After its death, all requests fail.
#[derive(Clone)]
pub struct Port {
    place: usize,
    session: Incarnation,
    partitions: u16,
    scheduler: Rc<Scheduler>,
    exchange: Rc<RefCell<Exchange>>,
}

impl Port {
    pub fn new(world: &World, place: usize, scheduler: Rc<Scheduler>) -> Port {
        let (session, partitions) = (world.processes()[place].incarnation, world.config().partitions);
        Port { place, session, partitions, scheduler, exchange: Rc::default() }
    }

    pub fn is_alive(&self, world: &World) -> bool {
        let process = &world.processes()[self.place];
        process.state != State::Down && process.incarnation == self.session
    }

    pub fn answered(&self, token: u64, answer: Answer) {
        if let Some((slot, _)) = self.exchange.borrow_mut().in_flight.remove(&token) {
            slot.replace(Some(answer));
        }
    }

    /// Reads the client's catalog and clock.
    pub fn observe(&self, world: &World) {
        let (process, mut exchange) = (&world.processes()[self.place], self.exchange.borrow_mut());
        if let Some(client) = process.client_machine() {
            (exchange.catalog, exchange.begun) = (client.catalog().clone(), client.view().number.begun());
            exchange.time = client.clock().read(process.clock.local(world.now())).unwrap_or(exchange.time);
        }
    }

    /// Submits the new requests. Returns whether any request has failed because the client is dead.
    pub fn flush(&self, world: &mut World) -> bool {
        let (is_alive, mut exchange, mut failed) =
            (self.is_alive(world), self.exchange.borrow_mut(), Vec::new());
        for command in std::mem::take(&mut exchange.commands) {
            match command {
                Command::Submit(request, slot) if is_alive => {
                    let stays_open =
                        matches!(&*request, Request::Statement(statement) if statement.end == End::Stay);
                    let code = if stays_open { ErrorCode::Stopping } else { ErrorCode::OutcomePending };
                    let token = self.scheduler.number();
                    exchange.in_flight.insert(token, (slot, code));
                    world.submit(self.place, token, *request);
                }
                Command::Abandon(handle) if is_alive => world.abandon(self.place, handle),
                Command::Submit(_, slot) => failed.push((slot, ErrorCode::Stopping)),
                Command::Abandon(_) => {}
            }
        }
        if !is_alive {
            failed.extend(std::mem::take(&mut exchange.in_flight).into_values());
        }
        for (slot, code) in &failed {
            slot.replace(Some(Answer::Failed(Error::new(*code, "the client died").into())));
        }
        !failed.is_empty()
    }
}

struct Guard(Port, u64);

impl Drop for Guard {
    fn drop(&mut self) {
        self.0.exchange.borrow_mut().commands.push(Command::Abandon(self.1));
    }
}

impl Cluster for Port {
    fn submit(&self, request: Request) -> Pending<'_, Answer> {
        Box::pin(async move {
            let slot = Slot::default();
            let is_blind = matches!(request, Request::BlindTransaction(..));
            self.exchange.borrow_mut().commands.push(Command::Submit(Box::new(request), slot.clone()));
            let answer = poll_fn(|_| slot.take().map_or(Poll::Pending, Poll::Ready)).await;
            let has_failed = match &answer {
                Answer::Operations(results) => results.iter().any(|result| result.is_err()),
                answer => matches!(answer, Answer::Failed(_)),
            };
            self.scheduler.blind[usize::from(has_failed)].update(|count| count + u64::from(is_blind));
            let (all, failed) = self.scheduler.requests.get();
            self.scheduler.requests.set((all + 1, failed + u64::from(has_failed)));
            answer
        })
    }

    fn submit_unmetered(&self, request: Request) -> Pending<'_, Answer> {
        if let Request::Transaction { operations, .. } = &request {
            let first = OperationRef::parse(&mut Reader::new(&operations.bytes, "operations"));
            let stages = first.is_ok_and(|first| !twofold_redis::operation::is_command(&first));
            self.scheduler.stagings.set(self.scheduler.stagings.get() + u64::from(stages));
        }
        self.submit(request)
    }

    fn new_transaction(&self) -> (u64, Box<dyn Any>) {
        let handle = self.scheduler.number();
        (handle, Box::new(Guard(self.clone(), handle)))
    }

    fn reserve(&self, _: usize) -> Result<Box<dyn Any>, Error> {
        Ok(Box::new(()))
    }

    fn sleep(&self, duration: Duration) -> Pending<'_, ()> {
        Box::pin(self.scheduler.sleep(duration))
    }

    fn time(&self) -> ClusterTime {
        self.exchange.borrow().time
    }

    fn version(&self) -> ClusterVersion {
        ClusterVersion::NEWEST
    }

    fn catalog_version(&self) -> CatalogVersion {
        let exchange = self.exchange.borrow();
        CatalogVersion { begun: exchange.begun, number: exchange.catalog.version }
    }

    fn table(&self, name: &str) -> Option<Arc<Schema>> {
        let catalog = &self.exchange.borrow().catalog;
        let schema = Schema::new(catalog.table(name)?.clone()).expect("the catalog is valid");
        let is_closed = catalog.closed.contains_key(&schema.id);
        Some(Arc::new(schema.with_closed(is_closed)))
    }

    fn partitions(&self) -> u16 {
        self.partitions
    }
}
