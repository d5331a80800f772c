//! Trunks: one connection for the links from a thread to many workers of a node. See `docs/internals/routes.md`.
//!
//! Each link has a *channel* of the trunk, which ends in a [pipe](crate::pipe) on both sides. Its handshake, sequence numbers and
//! acknowledgements pass through unchanged.

pub(crate) mod fan_out;
mod mux;

use std::{
    cell::RefCell,
    future::poll_fn,
    io::{self, ErrorKind, IoSlice, IoSliceMut},
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, Waker},
    time::Duration,
};

use tokio::{
    sync::Mutex,
    task::coop::unconstrained,
    time::{Sleep, sleep},
};
use twofold_proto::{
    ids::{Endpoint, Incarnation, NodeId, WorkerId},
    link::{Hello, HelloReply, links::Links},
};

pub(crate) use self::mux::Purpose;
use self::mux::{Event, Mux, SEGMENT_BYTES_MAX};
use crate::{
    Mailbox,
    handshake::Failure,
    mailbox::Doors,
    pipe::Pipe,
    queue::Queue,
    transport::{Arrival, Transport},
};

/// Up to this many workers of a node each get a socket, which saves a hand-over between its threads.
const DIRECT_WORKERS_MAX: u16 = 4;
/// Likewise for the links of a client thread. They carry every key operation, which the hand-over would slow.
const DIRECT_CLIENT_LINKS_MAX: usize = 256;
/// How long the replies of some workers wait for a worker that is busy.
const GATHER_MAX: Duration = Duration::from_millis(1);

thread_local! {
    /// What is read from all trunks of the thread, one after the other.
    static BUFFER: RefCell<Vec<u8>> = RefCell::new(vec![0; 8 * SEGMENT_BYTES_MAX]);
}

fn has_worker(links: &Links, node: NodeId, worker: u16) -> bool {
    links.to_any(Endpoint::new(node, WorkerId(worker))).next().is_some()
}

/// Whether a link of a data node or a client to this endpoint uses a trunk. Workers with the same number replicate to each other, and
/// heartbeats must not queue behind rows, so those links never do.
pub fn is_shared(links: &Links, is_client: bool, to: Endpoint) -> bool {
    to.worker < WorkerId::TRUNK
        && has_worker(links, to.node, DIRECT_WORKERS_MAX)
        && if is_client {
            links.ids().nth(DIRECT_CLIENT_LINKS_MAX).is_some()
        } else {
            to.worker != links.own().worker
        }
}

/// The connecting side of a trunk. It connects for its first channel, and disconnects after its last.
#[derive(Clone, Debug, Default)]
pub(crate) struct Trunk(Arc<Mutex<Option<Arc<Queue<Event>>>>>);

impl Trunk {
    /// Sends a link's hello on a new channel. `connect` runs if the trunk has no connection.
    pub async fn open(
        &self,
        hello: &Hello,
        purpose: Purpose,
        connect: impl Future<Output = Result<Arrival, Failure>>,
    ) -> Result<Pipe, Failure> {
        let (mut current, (near, far)) = (self.0.lock().await, Pipe::pair());
        let mut event = Event::Open(far, Box::new(hello.clone()), purpose);
        if let Some(events) = &*current {
            match events.push(event) {
                Ok(()) => return Ok(near),
                Err(refused) => event = refused,
            }
        }
        let (arrival, mux) = (connect.await?, Mux::new(None));
        current.insert(mux.events.clone()).push(event).expect("the queue is new");
        spawn(arrival, mux);
        Ok(near)
    }
}

/// Accepts a trunk, and serves it on this thread. The replies to a client are gathered into one write.
pub(crate) fn accept(mut arrival: Arrival, doors: Arc<Doors>, is_client: bool) {
    if arrival.say(&HelloReply::Accepted { incarnation: Incarnation(0), received: 0 }.encode()).is_ok() {
        let mut mux = Mux::new(Some(doors));
        mux.gathers = is_client;
        spawn(arrival, mux);
    }
}

fn spawn(arrival: Arrival, mux: Mux) {
    let run = async {
        let waker = poll_fn(|context| Poll::Ready(context.waker().clone())).await;
        let mut end = End {
            transport: Transport::new(arrival, &waker)?,
            mux,
            partial: Vec::new(),
            is_blocked: false,
            gather_timer: None,
        };
        poll_fn(|context| end.poll(context.waker())).await
    };
    // Each of its links reports the loss of its channel.
    tokio::spawn(unconstrained(async {
        run.await.inspect_err(|error| tracing::debug!("a trunk has ended: {error}"))
    }));
}

/// One end of a connected trunk.
struct End {
    transport: Transport,
    mux: Mux,
    /// The beginning of a segment.
    partial: Vec<u8>,
    /// Whether the socket takes no more for now.
    is_blocked: bool,
    gather_timer: Option<Pin<Box<Sleep>>>,
}

impl End {
    /// Reads and writes once, so that the thread's machine is not kept waiting.
    fn poll(&mut self, waker: &Waker) -> Poll<io::Result<()>> {
        BUFFER.with_borrow_mut(|buffer| self.read(buffer))?;
        self.mux.collect(waker);
        if !self.is_blocked {
            self.write()?;
        }
        let has_unsent = !self.mux.unsent.is_empty() || self.transport.has_unwritten(waker);
        if self.mux.is_unused() && !has_unsent {
            return Poll::Ready(Ok(()));
        }
        self.is_blocked = has_unsent && !self.transport.takes_bytes(waker)?;
        if self.transport.has_bytes(waker) || !self.is_blocked && (has_unsent || self.mux.has_more()) {
            waker.wake_by_ref();
        }
        self.limit_gathering(waker);
        Poll::Pending
    }

    /// While the channels cannot wake the trunk, a timer does.
    fn limit_gathering(&mut self, waker: &Waker) {
        if !self.mux.gathers || !self.mux.events.is_held() {
            self.gather_timer = None;
            return;
        }
        let timer = self.gather_timer.get_or_insert_with(|| Box::pin(sleep(GATHER_MAX)));
        if timer.as_mut().poll(&mut Context::from_waker(waker)).is_ready() {
            self.gather_timer = None;
            waker.wake_by_ref();
        }
    }

    fn read(&mut self, buffer: &mut [u8]) -> io::Result<()> {
        let start = self.partial.len();
        let end = match self.transport.read(&mut [IoSliceMut::new(&mut buffer[start..])]) {
            Ok(0) => return Err(ErrorKind::UnexpectedEof.into()),
            Err(error) if error.kind() == ErrorKind::WouldBlock => return Ok(()),
            length => start + length?,
        };
        buffer[..start].copy_from_slice(&self.partial);
        let used = self.mux.receive(&buffer[..end]).map_err(io::Error::other)?;
        buffer[used..end].clone_into(&mut self.partial);
        Ok(())
    }

    fn write(&mut self) -> io::Result<()> {
        while self.transport.flush()? && !self.mux.unsent.is_empty() {
            match self.transport.write(&[IoSlice::new(&self.mux.unsent)])? {
                0 => break,
                taken => drop(self.mux.unsent.drain(..taken)),
            }
        }
        Ok(())
    }
}

/// For the fuzzer: gives the accepting side of a trunk these bytes, after a valid first channel.
pub fn fuzz(bytes: &[u8]) {
    let doors = Doors::new([(WorkerId(0), Mailbox::<()>::new().door())]);
    let (mut near, mut far, (_link, pipe)) = (Mux::new(None), Mux::new(Some(Arc::new(doors))), Pipe::pair());
    let to = Endpoint { worker: WorkerId(0), ..Endpoint::default() };
    _ = near.events.push(Event::Open(pipe, Box::new(crate::relay::hello(to.node, to)), Purpose::Connection));
    far.gathers = true;
    near.collect(Waker::noop());
    if far.receive(&[&near.unsent, bytes].concat()).is_ok() {
        far.collect(Waker::noop());
        _ = near.receive(&far.unsent);
    }
}
