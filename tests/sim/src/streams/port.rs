//! Connects async stream code to a simulated cluster.

use std::{cell::RefCell, collections::BTreeMap, future::poll_fn, rc::Rc, task::Poll};

use twofold_cluster_client::request::{Answer, Request};
use twofold_proto::{
    error::{Error, ErrorCode},
    ids::Incarnation,
    time::{ClusterTime, Duration, Time},
};
use twofold_stream::Host;

use crate::world::{
    World,
    process::{Kind, State},
};

/// The upper half of a port's tokens and handles.
pub const TOKENS: u64 = 0x7fff_0000 << 32;

type Slot = Rc<RefCell<Option<Answer>>>;

enum Command {
    Submit(Box<Request>, Slot),
    Abandon(u64),
}

#[derive(Default)]
struct Exchange {
    commands: Vec<Command>,
    in_flight: BTreeMap<u64, Slot>,
    /// The client that has those requests.
    client: Incarnation,
    numbers: u64,
    now: Time,
    time: ClusterTime,
}

/// The first client of a world. If it dies, its requests fail with `Stopping`.
#[derive(Clone, Default)]
pub struct Port(Rc<RefCell<Exchange>>);

impl Port {
    fn number(&self) -> u64 {
        let mut exchange = self.0.borrow_mut();
        exchange.numbers += 1;
        TOKENS | exchange.numbers
    }

    pub fn now(&self) -> Time {
        self.0.borrow().now
    }

    pub fn answered(&self, token: u64, answer: Answer) {
        if let Some(slot) = self.0.borrow_mut().in_flight.remove(&token) {
            slot.replace(Some(answer));
        }
    }

    /// Submits the new requests, and reads the clocks.
    pub fn exchange(&self, world: &mut World) {
        let place = world.places(Kind::Client)[0];
        let process = &world.processes()[place];
        let (is_down, client) = (process.state == State::Down, process.incarnation);
        let fail = |slot: Slot| {
            drop(
                slot.replace(Some(Answer::Failed(Error::new(ErrorCode::Stopping, "the client died").into()))),
            )
        };
        let mut exchange = self.0.borrow_mut();
        (exchange.now, exchange.time) =
            (world.now(), world.client_times().next().map_or(exchange.time, ClusterTime));
        if std::mem::replace(&mut exchange.client, client) != client || is_down {
            std::mem::take(&mut exchange.in_flight).into_values().for_each(fail);
        }
        let commands = std::mem::take(&mut exchange.commands);
        drop(exchange);
        for command in commands {
            match command {
                Command::Submit(_, slot) if is_down => fail(slot),
                Command::Abandon(_) if is_down => {}
                Command::Submit(request, slot) => {
                    let token = self.number();
                    self.0.borrow_mut().in_flight.insert(token, slot);
                    world.submit(place, token, *request);
                }
                Command::Abandon(handle) => world.abandon(place, handle),
            }
        }
    }
}

pub struct Guard(Port, u64);

impl Drop for Guard {
    fn drop(&mut self) {
        self.0.0.borrow_mut().commands.push(Command::Abandon(self.1));
    }
}

impl Host for Port {
    type Pending = Slot;
    type Guard = Guard;

    async fn start(&self, request: Request) -> Slot {
        let slot = Slot::default();
        self.0.borrow_mut().commands.push(Command::Submit(Box::new(request), slot.clone()));
        slot
    }

    async fn finish(slot: Slot) -> Answer {
        poll_fn(|_| slot.take().map_or(Poll::Pending, Poll::Ready)).await
    }

    fn new_handle(&self) -> (u64, Guard) {
        let handle = self.number();
        (handle, Guard(self.clone(), handle))
    }

    async fn sleep(&self, duration: Duration) {
        let end = self.now() + duration;
        poll_fn(|_| if self.now() >= end { Poll::Ready(()) } else { Poll::Pending }).await;
    }

    fn time(&self) -> ClusterTime {
        self.0.borrow().time
    }
}
