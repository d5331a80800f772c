//! The channels of a trunk and their flow control, without its socket.
//!
//! ```text
//! segment: u32 channel, u8 kind, u32 amount, and that many bytes for the kinds OPEN, OPEN_FAN_OUT and DATA
//! ```

use std::{
    collections::{BTreeMap, VecDeque},
    io::{IoSlice, IoSliceMut},
    sync::Arc,
    task::{Wake, Waker},
};

use twofold_proto::{
    link::Hello,
    wire::{Malformed, Reader, Writer},
};

use crate::{
    mailbox::Doors,
    pipe::{CAPACITY, Pipe},
    queue::Queue,
    transport::Arrival,
};

/// Opens a channel, with the hello of its link. Only the connecting side sends it.
const OPEN: u8 = 1;
const DATA: u8 = 2;
/// Lets the receiver send so many more bytes. Each channel starts with the capacity of a pipe.
const CREDIT: u8 = 3;
const CLOSE: u8 = 4;
/// Like [`OPEN`], for a link that keeps its own socket.
const OPEN_FAN_OUT: u8 = 5;

const HEADER_BYTES: usize = 9;
/// Channels take turns after this many bytes.
pub(super) const SEGMENT_BYTES_MAX: usize = 32 << 10;
/// No further segment is added to this many unsent bytes.
const UNSENT_BYTES_MAX: usize = 128 << 10;
/// Several times the workers of a node, because a link can reconnect before its old channel has closed.
const CHANNELS_MAX: usize = 512;

/// What a channel is to its link.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Purpose {
    Connection,
    /// See [`super::fan_out`].
    FanOut,
}

/// What other tasks and threads leave for a trunk.
#[derive(Debug)]
pub(super) enum Event {
    Open(Pipe, Box<Hello>, Purpose),
    /// The pipe of this channel was read, written or closed.
    Ready(u32),
}

struct Signal(u32, Arc<Queue<Event>>);

impl Wake for Signal {
    fn wake(self: Arc<Self>) {
        // A trunk that has ended has closed its pipes.
        _ = self.1.gather(Event::Ready(self.0));
    }
}

struct Channel {
    pipe: Pipe,
    waker: Waker,
    /// The bytes that the peer can take.
    credit: usize,
    /// Received bytes for which the peer has not been given new credit.
    uncredited: usize,
    /// Whether it is in [`Mux::due`].
    is_due: bool,
}

/// One end of a trunk. Received bytes always fit their pipe, so a worker that does not read delays no other channel.
pub(super) struct Mux {
    pub events: Arc<Queue<Event>>,
    /// Where the accepting side delivers new channels.
    doors: Option<Arc<Doors>>,
    /// Whether the channels that were given bytes answer together: they wake the trunk only when the last has had its turn.
    pub gathers: bool,
    channels: BTreeMap<u32, Channel>,
    opened: u32,
    /// The channels that may have something to send.
    due: VecDeque<u32>,
    /// Reused; empty between calls.
    taken: Vec<Event>,
    pub unsent: Vec<u8>,
}

fn put_header(out: &mut Vec<u8>, channel: u32, kind: u8, amount: usize) {
    out.put_u32(channel);
    out.put_u8(kind);
    out.put_u32(amount as u32);
}

impl Mux {
    pub fn new(doors: Option<Arc<Doors>>) -> Mux {
        Mux {
            // Each channel has at most two wakers registered, so this bounds itself.
            events: Arc::new(Queue::new(usize::MAX)),
            doors,
            gathers: false,
            channels: BTreeMap::new(),
            opened: 0,
            due: VecDeque::new(),
            taken: Vec::new(),
            unsent: Vec::new(),
        }
    }

    /// Whether this is the connecting side, and all of its links are gone.
    pub fn is_unused(&self) -> bool {
        self.doors.is_none() && self.channels.is_empty()
    }

    /// Whether [`Mux::collect`] has left something because of [`Mux::unsent`].
    pub fn has_more(&self) -> bool {
        !self.due.is_empty()
    }

    fn add(&mut self, id: u32, pipe: Pipe) {
        let waker = Arc::new(Signal(id, self.events.clone())).into();
        self.channels.insert(id, Channel { pipe, waker, credit: CAPACITY, uncredited: 0, is_due: false });
        self.schedule(id);
    }

    fn schedule(&mut self, id: u32) {
        if self.channels.get_mut(&id).is_some_and(|channel| !std::mem::replace(&mut channel.is_due, true)) {
            self.due.push_back(id);
        }
    }

    /// Handles the whole segments at the start of `bytes`, and returns their length.
    pub fn receive(&mut self, bytes: &[u8]) -> Result<usize, Malformed> {
        let mut rest = bytes;
        // The first worker can answer before the second has been given its bytes.
        let _hold = self.gathers.then(|| self.events.hold());
        while let Some((header, after)) = rest.split_at_checked(HEADER_BYTES) {
            let mut header = Reader::new(header, "trunk");
            let (id, kind, amount) = (header.u32()?, header.u8()?, header.u32()? as usize);
            let length = if matches!(kind, OPEN | OPEN_FAN_OUT | DATA) { amount } else { 0 };
            if length > SEGMENT_BYTES_MAX {
                return Err(Malformed("trunk: segment too long"));
            }
            let Some((payload, after)) = after.split_at_checked(length) else { break };
            self.handle(id, kind, amount, payload)?;
            rest = after;
        }
        Ok(bytes.len() - rest.len())
    }

    fn handle(&mut self, id: u32, kind: u8, amount: usize, payload: &[u8]) -> Result<(), Malformed> {
        let has_room = self.channels.len() < CHANNELS_MAX;
        match (kind, self.channels.get_mut(&id), &self.doors) {
            (OPEN | OPEN_FAN_OUT, None, Some(doors)) if has_room => {
                let (near, far) = Pipe::pair();
                let arrival = if kind == OPEN { Arrival::Pipe(far) } else { Arrival::FanOut(far) };
                doors.enter(arrival, Hello::decode(Reader::new(payload, "trunk").block()?)?);
                self.add(id, near);
            }
            (DATA, Some(channel), _) if channel.uncredited + amount <= CAPACITY => {
                channel.uncredited += amount;
                // If the other end has gone, `serve` closes the channel.
                _ = channel
                    .pipe
                    .write_holding(&[IoSlice::new(payload)], self.gathers.then(|| self.events.hold()));
                if channel.uncredited >= CAPACITY / 2 {
                    self.schedule(id);
                }
            }
            (CREDIT, Some(channel), _) if channel.credit + amount <= CAPACITY => {
                channel.credit += amount;
                self.schedule(id);
            }
            (CLOSE, ..) => {
                self.channels.remove(&id);
                self.due.retain(|due| *due != id);
            }
            // This side's CLOSE is on its way.
            (DATA | CREDIT, None, _) => {}
            _ => return Err(Malformed("trunk: unexpected segment")),
        }
        Ok(())
    }

    /// Adds what the channels have to send to [`Mux::unsent`]. The waker is told when they have more.
    pub fn collect(&mut self, waker: &Waker) {
        let mut taken = std::mem::take(&mut self.taken);
        self.events.take(&mut taken, waker);
        for event in taken.drain(..) {
            match event {
                Event::Ready(id) => self.schedule(id),
                Event::Open(pipe, hello, purpose) => {
                    let (hello, kind) =
                        (hello.encode(), if purpose == Purpose::FanOut { OPEN_FAN_OUT } else { OPEN });
                    self.opened = self.opened.wrapping_add(1);
                    put_header(&mut self.unsent, self.opened, kind, hello.len());
                    self.unsent.put(&hello);
                    self.add(self.opened, pipe);
                }
            }
        }
        self.taken = taken;
        while self.unsent.len() < UNSENT_BYTES_MAX
            && let Some(id) = self.due.pop_front()
        {
            self.serve(id);
        }
    }

    fn serve(&mut self, id: u32) {
        let Some(channel) = self.channels.get_mut(&id) else { return };
        channel.is_due = false;
        if channel.uncredited >= CAPACITY / 2
            && let read @ 1.. = channel.uncredited - channel.pipe.unread(&channel.waker)
        {
            put_header(&mut self.unsent, id, CREDIT, read);
            channel.uncredited -= read;
        }
        match channel.pipe.readable(&channel.waker) {
            Some(0) => {
                put_header(&mut self.unsent, id, CLOSE, 0);
                self.channels.remove(&id);
            }
            Some(readable) if channel.credit > 0 => {
                let length = readable.min(channel.credit).min(SEGMENT_BYTES_MAX);
                put_header(&mut self.unsent, id, DATA, length);
                let start = self.unsent.len();
                self.unsent.resize(start + length, 0);
                let read = channel.pipe.read(&mut [IoSliceMut::new(&mut self.unsent[start..])]);
                channel.credit -= read.expect("nobody else reads this pipe");
                self.schedule(id);
            }
            _ => {}
        }
    }
}

impl Drop for Mux {
    fn drop(&mut self) {
        self.events.close();
    }
}

#[cfg(test)]
mod tests {
    use twofold_proto::ids::{Endpoint, NodeId, WorkerId};

    use super::*;
    use crate::{Mailbox, mailbox::Delivery, relay::hello};

    struct Ends {
        muxes: [Mux; 2],
        worker: Mailbox<()>,
    }

    impl Ends {
        fn new() -> Ends {
            let worker = Mailbox::new();
            let doors = Arc::new(Doors::new([(WorkerId(0), worker.door())]));
            Ends { muxes: [Mux::new(None), Mux::new(Some(doors))], worker }
        }

        /// Delivers bytes in both directions until none are left. They arrive in pieces that split segments.
        fn settle(&mut self) {
            loop {
                self.muxes.iter_mut().for_each(|mux| mux.collect(Waker::noop()));
                if self.muxes.iter().all(|mux| mux.unsent.is_empty()) {
                    return;
                }
                for from in 0..2 {
                    let mut arrived = Vec::new();
                    for piece in std::mem::take(&mut self.muxes[from].unsent).chunks(4099) {
                        arrived.extend(piece);
                        let used = self.muxes[1 - from].receive(&arrived).unwrap();
                        arrived.drain(..used);
                    }
                    assert!(arrived.is_empty());
                }
            }
        }

        fn open(&mut self) -> (Pipe, Pipe) {
            let ((near, far), mut deliveries) = (Pipe::pair(), Vec::new());
            let hello = hello(NodeId(1), Endpoint::new(NodeId(2), WorkerId(0)));
            self.muxes[0].events.push(Event::Open(far, Box::new(hello), Purpose::Connection)).unwrap();
            self.settle();
            self.worker.queue().take(&mut deliveries, Waker::noop());
            let Some(Delivery::Connection(Arrival::Pipe(accepted), _)) = deliveries.pop() else {
                panic!("no channel")
            };
            (near, accepted)
        }
    }

    fn read(pipe: &Pipe, most: usize) -> Vec<u8> {
        let mut bytes = vec![0; most];
        let length = pipe.read(&mut [IoSliceMut::new(&mut bytes)]).unwrap();
        bytes[..length].to_vec()
    }

    #[test]
    fn a_channel_that_is_not_read_is_bounded_and_delays_no_other() {
        let mut ends = Ends::new();
        let ((sender, slow), (other, prompt)) = (ends.open(), ends.open());
        let bytes: Vec<u8> = (0..5 * CAPACITY).map(|at| (at % 251) as u8).collect();
        let (mut sent, mut received) = (0, Vec::new());
        for _ in 0..5 {
            sent += sender.write(&[IoSlice::new(&bytes[sent..])]).unwrap();
            ends.settle();
        }
        assert_eq!(sent, 2 * CAPACITY);
        other.write(&[IoSlice::new(b"ping")]).unwrap();
        ends.settle();
        assert_eq!(read(&prompt, 9), b"ping");
        while received.len() < bytes.len() {
            received.extend(read(&slow, 70_001));
            sent += sender.write(&[IoSlice::new(&bytes[sent..])]).unwrap();
            ends.settle();
        }
        assert!(received == bytes);
    }

    #[test]
    fn a_close_follows_the_last_bytes() {
        let mut ends = Ends::new();
        let (near, accepted) = ends.open();
        accepted.write(&[IoSlice::new(b"no")]).unwrap();
        drop(accepted);
        ends.settle();
        assert_eq!([read(&near, 9), read(&near, 9)], [&b"no"[..], b""]);
        assert!(ends.muxes[0].is_unused());
        let (near, accepted) = ends.open();
        drop(ends);
        assert!(read(&near, 9).is_empty() && accepted.write(&[IoSlice::new(b"x")]).is_err());
    }

    #[test]
    fn a_peer_cannot_exceed_its_credit() {
        let (mut ends, mut segment) = (Ends::new(), Vec::new());
        let _pipes = ends.open();
        put_header(&mut segment, 1, DATA, SEGMENT_BYTES_MAX);
        segment.resize(HEADER_BYTES + SEGMENT_BYTES_MAX, 0);
        let accepted = (0..100).take_while(|_| ends.muxes[1].receive(&segment).is_ok()).count();
        assert_eq!(accepted * SEGMENT_BYTES_MAX, CAPACITY);
    }
}
