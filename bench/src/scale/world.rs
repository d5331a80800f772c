//! Threads that take time, and a network between them. Each thread drives one machine as `twofold-runtime` does, in turns; but
//! what a turn takes is said by tables of costs, and what comes meanwhile waits. Nothing is lost, and nobody fails.

use std::{
    cell::Cell,
    collections::{BTreeMap, BTreeSet, VecDeque},
    iter, mem,
    rc::Rc,
};

use rustix::time::{ClockId, clock_gettime};
use twofold_datanode::{
    disk::{FromDisk, ToDisk, Word},
    local::ToWorker,
};
use twofold_proto::{
    ids::Endpoint,
    link::{
        FRAME_HEADER, FrameHeader, HelloReply, Message, Messages,
        links::{LinkEffect, LinkId, LinkInput},
    },
    message::Kind,
    random::Random,
    time::{Duration, Time},
};

use super::{
    actor::{Actor, Said, Wanted},
    costs::{Bill, Clocked, Cost, Done, Way, What},
};

/// Bytes that a thread takes in in a turn at most, as in `twofold-runtime`.
const TURN_BYTES: usize = 1 << 20;
/// Until a connection that was refused for a moment is tried again.
const DIAL_AGAIN: Duration = Duration::from_millis(5);
/// Until a write is on disk for which somebody waits, and until any other is.
const FLUSH: [Duration; 2] = [Duration::from_millis(100), Duration::from_millis(1)];

/// What is on its way to a thread.
#[derive(Debug)]
#[expect(clippy::large_enum_variant, reason = "a box would cost each message an allocation")]
enum Mail {
    /// From the same process, or about a link.
    Said(Said),
    /// What was written to a link's other end at a time.
    Bytes(LinkId, Vec<u8>, Way),
    /// The other end of a link.
    Attached(LinkId, End),
}

#[derive(Debug)]
#[expect(clippy::large_enum_variant, reason = "most events are arrivals")]
enum Event {
    Arrive(usize, Mail),
    Turn(usize),
    Dial(usize, LinkId, Endpoint),
    Flush(usize),
}

/// The other end of a link.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct End {
    thread: usize,
    link: LinkId,
    /// When what was sent there last arrives: nothing overtakes it.
    last: Time,
    /// On the connecting side: whether the link always uses a trunk.
    uses_trunk: Option<bool>,
    /// How the last bytes arrived. The accepting side answers in the same way.
    way: Way,
}

/// One thread and its machine.
#[derive(Debug)]
struct Thread {
    actor: Box<dyn Actor>,
    own: Endpoint,
    said: VecDeque<Said>,
    ends: BTreeMap<LinkId, End>,
    /// Write sets that were sent on a link since something came on it.
    unconfirmed: BTreeMap<LinkId, Done>,
    /// Links that have a connection since the last turn.
    attached: Vec<LinkId>,
    /// What was not read yet, by link, in the order in which it came.
    received: BTreeMap<LinkId, Vec<u8>>,
    readable: VecDeque<LinkId>,
    /// Until when it is busy.
    free: Time,
    turn: Option<Time>,
    /// Bytes of redo that it has handed over, and whether a flush is under way.
    logged: u64,
    flushing: bool,
    work: Work,
}

/// What a thread has done.
#[derive(Clone, Copy, PartialEq, Debug, Default)]
pub struct Work {
    /// µs for which it was busy.
    pub busy: f64,
    /// Of these, those that its machine had no part in.
    pub system: f64,
    /// Turns.
    pub turns: u64,
    /// Messages read.
    pub messages: u64,
}

impl Work {
    /// What was done since `before`.
    pub fn since(&self, before: &Work) -> Work {
        Work {
            busy: self.busy - before.busy,
            system: self.system - before.system,
            turns: self.turns - before.turns,
            messages: self.messages - before.messages,
        }
    }
}

/// The threads, and what is to happen to them.
#[derive(Debug)]
pub struct World {
    now: Time,
    /// The same, for tasks of clients.
    clock: Rc<Cell<Time>>,
    /// By their time and number.
    events: BTreeMap<(Time, u64), Event>,
    next_event: u64,
    threads: Vec<Thread>,
    listening: BTreeMap<Endpoint, usize>,
    /// Who has said hello by each name, and is not answered yet.
    hellos: BTreeMap<u64, End>,
    next_hello: u64,
    latency: Duration,
    random: Random,
    costs: &'static [Cost],
    /// Whether it does.
    takes_time: bool,
    /// What steps take in truth, where that is asked for.
    pub clocked: Option<Clocked>,
}

impl World {
    /// An empty one, in which everything takes no time but the network: so long in one direction, and up to as much again.
    pub fn new(latency: Duration) -> World {
        let now = Time::from_millis(1000);
        World {
            now,
            clock: Rc::new(Cell::new(now)),
            events: BTreeMap::new(),
            next_event: 0,
            threads: Vec::new(),
            listening: BTreeMap::new(),
            hellos: BTreeMap::new(),
            next_hello: 0,
            latency,
            random: Random::new(1),
            costs: &[],
            takes_time: false,
            clocked: None,
        }
    }

    /// The time, as it will be.
    pub fn clock(&self) -> Rc<Cell<Time>> {
        self.clock.clone()
    }

    /// The time.
    pub fn now(&self) -> Time {
        self.now
    }

    /// From now on what threads do takes time.
    pub fn charge(&mut self, costs: &'static [Cost]) {
        (self.costs, self.takes_time) = (costs, true);
    }

    /// Adds a thread. The workers of a data node follow its node's thread. Returns its place.
    pub fn add(&mut self, own: Endpoint, actor: Box<dyn Actor>) -> usize {
        let place = self.threads.len();
        self.listening.insert(own, place);
        self.threads.push(Thread {
            actor,
            own,
            said: VecDeque::new(),
            ends: BTreeMap::new(),
            unconfirmed: BTreeMap::new(),
            attached: Vec::new(),
            received: BTreeMap::new(),
            readable: VecDeque::new(),
            free: self.now,
            turn: None,
            logged: 0,
            flushing: false,
            work: Work::default(),
        });
        self.plan(place, self.now);
        place
    }

    /// Tells a thread something.
    pub fn tell(&mut self, thread: usize, said: Said) {
        self.say(self.now, thread, said);
    }

    /// Has a thread take a turn, whatever it has to do.
    pub fn wake(&mut self, thread: usize) {
        self.plan(thread, self.now);
    }

    /// What a thread has done so far.
    pub fn work(&self, thread: usize) -> Work {
        self.threads[thread].work
    }

    /// Lets happen what happens until then.
    pub fn run(&mut self, until: Time) {
        while let Some(next) = self.events.first_entry()
            && next.key().0 <= until
        {
            let ((at, _), event) = next.remove_entry();
            self.now = at;
            self.clock.set(at);
            self.happen(event);
        }
        self.now = self.now.max(until);
        self.clock.set(self.now);
    }

    fn schedule(&mut self, at: Time, event: Event) {
        self.events.insert((at, self.next_event), event);
        self.next_event += 1;
    }

    fn happen(&mut self, event: Event) {
        match event {
            Event::Arrive(place, mail) => self.arrive(place, mail),
            Event::Turn(place) => {
                if self.threads[place].turn == Some(self.now) {
                    self.threads[place].turn = None;
                    self.turn(place);
                }
            }
            Event::Dial(place, link, to) => self.dial(place, link, to),
            Event::Flush(place) => {
                let thread = &mut self.threads[place];
                thread.flushing = false;
                let flushed = FromDisk::Flushed { bytes: thread.logged, lacks_spare: false };
                self.arrive(place, Mail::Said(Said::ToWorker(ToWorker::Disk(flushed))));
            }
        }
    }

    fn arrive(&mut self, place: usize, mail: Mail) {
        let thread = &mut self.threads[place];
        match mail {
            Mail::Said(said) => thread.said.push_back(said),
            Mail::Attached(link, end) => _ = thread.ends.insert(link, end),
            Mail::Bytes(link, mut bytes, way) => {
                let received = thread.received.entry(link).or_default();
                if let Some(end) = thread.ends.get_mut(&link) {
                    end.way =
                        Way { pays_call: way.pays_call || end.way.pays_call && !received.is_empty(), ..way };
                }
                if received.is_empty() {
                    thread.readable.push_back(link);
                }
                received.append(&mut bytes);
            }
        }
        self.plan(place, self.now);
    }

    /// Sees that the thread has a turn at this time at the latest, or once it is free.
    fn plan(&mut self, place: usize, at: Time) {
        let thread = &mut self.threads[place];
        let at = at.max(thread.free).max(self.now);
        if thread.turn.is_none_or(|turn| at < turn) {
            thread.turn = Some(at);
            self.schedule(at, Event::Turn(place));
        }
    }

    fn dial(&mut self, place: usize, link: LinkId, to: Endpoint) {
        let Some(hello) = self.threads[place].actor.links().hello(link) else { return };
        let Some(&listener) = self.listening.get(&to) else { panic!("{to:?} is nobody") };
        self.next_hello += 1;
        self.hellos.insert(
            self.next_hello,
            End { thread: place, link, last: self.now, uses_trunk: None, way: Way::SOCKET },
        );
        let input = LinkInput::Hello { connection: self.next_hello, hello };
        self.say(self.now + self.latency, listener, Said::Link(input));
    }

    /// One turn: the machine is stepped with all that is there; what it wants is done when the time that this takes is over.
    fn turn(&mut self, place: usize) {
        let now = self.now;
        let thread = &mut self.threads[place];
        let mut bill = Bill::default();
        if thread.free < now {
            bill.woken();
        }
        let mut wanted = Vec::new();
        for said in mem::take(&mut thread.said) {
            bill.told();
            thread.actor.step(now, said, &mut wanted);
        }
        let mut taken = 0;
        while taken < TURN_BYTES
            && let Some(link) = thread.readable.pop_front()
        {
            let bytes = thread.received.remove(&link).unwrap_or_default();
            taken += bytes.len();
            bill.transferred(thread.ends.get(&link).map_or(Way::SOCKET, |end| end.way));
            // What comes next on a link says, too, that what was sent has arrived.
            let mut done: Vec<Done> = thread.unconfirmed.remove(&link).into_iter().collect();
            for (header, payload) in frames(&bytes) {
                for message in messages(payload) {
                    let kind = Kind::from_number(message.kind).expect("machines write messages");
                    done.push(Done { what: What::Message(kind), count: 1, bytes: message.body.len() });
                    thread.work.messages += 1;
                }
                bill.frame(self.costs, &done);
                let begun = self.clocked.as_ref().map(|_| cpu_time());
                thread.actor.frame(now, LinkInput::Frame { link, header, payload }, &mut wanted);
                if let (Some(clocked), Some(begun)) = (&mut self.clocked, begun) {
                    clocked.frame(self.costs, &done, cpu_time() - begun);
                }
                done.clear();
            }
        }
        if thread.actor.next_timeout().is_some_and(|due| due <= now) {
            thread.actor.step(now, Said::Timer, &mut wanted);
        }
        thread.actor.end_turn(now, &mut wanted);
        let mut dirty = Vec::new();
        thread.actor.links().take_dirty(&mut dirty);
        dirty.append(&mut thread.attached);
        let (mut written, mut written_trunks) = (Vec::new(), BTreeSet::new());
        let fanned_out = match thread.actor.take_fan_out() {
            true => twofold_runtime::fanned_out_nodes(thread.actor.links(), &dirty),
            false => Vec::new(),
        };
        for link in dirty {
            let Some(end) = thread.ends.get(&link) else { continue };
            let Some(out) = thread.actor.links().writing(link) else { continue };
            let bytes: Vec<u8> = out.unwritten().collect::<Vec<_>>().concat();
            if !bytes.is_empty() {
                out.wrote(bytes.len());
                let node = out.peer().node;
                let way = match end.uses_trunk.map(|always| always || fanned_out.contains(&node)) {
                    _ if node == thread.own.node => Way { is_trunk: true, pays_call: false },
                    Some(true) => Way { is_trunk: true, pays_call: written_trunks.insert(node) },
                    Some(false) => Way::SOCKET,
                    None => end.way,
                };
                bill.transferred(way);
                let sent = frames(&bytes).flat_map(|(_, payload)| messages(payload));
                for set in sent.filter(|message| is_write_set(message.kind)) {
                    let none = Done { what: What::Confirmed, count: 0, bytes: 0 };
                    let unconfirmed = thread.unconfirmed.entry(link).or_insert(none);
                    unconfirmed.count += 1;
                    unconfirmed.bytes += set.body.len();
                }
                written.push((link, bytes, way));
            }
        }
        if !self.takes_time {
            bill = Bill::default();
        }
        thread.work.turns += 1;
        thread.work.busy += bill.time;
        thread.work.system += bill.system;
        thread.free = now + Duration::from_nanos((bill.time * 1000.0) as u64);
        let (done, idle) = (thread.free, thread.readable.is_empty());
        for wanted in wanted {
            self.carry_out(place, done, wanted);
        }
        for (link, bytes, way) in written {
            let more = Duration::from_nanos(self.random.below(1 + self.latency.as_nanos() as u64));
            let Some(end) = self.threads[place].ends.get_mut(&link) else { continue };
            end.last = end.last.max(done + self.latency + more);
            let (at, to) = (end.last, *end);
            self.schedule(at, Event::Arrive(to.thread, Mail::Bytes(to.link, bytes, way)));
        }
        let next = if idle { self.threads[place].actor.next_timeout() } else { Some(done) };
        if let Some(next) = next {
            self.plan(place, next);
        }
    }

    fn say(&mut self, at: Time, thread: usize, said: Said) {
        self.schedule(at, Event::Arrive(thread, Mail::Said(said)));
    }

    fn carry_out(&mut self, place: usize, at: Time, wanted: Wanted) {
        match wanted {
            Wanted::Link(effect) => self.carry_out_link(place, at, effect),
            Wanted::ToWorker(worker, message) => {
                self.say(at, place + 1 + usize::from(worker.0), Said::ToWorker(message));
            }
            Wanted::FromWorker(word) => {
                let node = place - 1 - usize::from(self.threads[place].own.worker.0);
                self.say(at, node, Said::FromWorker(word));
            }
            Wanted::Persist(id) => self.say(at, place, Said::Persisted(id)),
            Wanted::Disk(message) => self.write(place, at, message),
            Wanted::Exit(reason) => panic!("{:?} ends: {reason}", self.threads[place].own),
        }
    }

    /// Disks keep up with everything, and nothing stands on them at first.
    fn write(&mut self, place: usize, at: Time, message: ToDisk) {
        let (node, life) = (self.threads[place].own.node, self.threads[place].actor.links().incarnation());
        let workers = self.threads[place + 1..].iter().take_while(|thread| thread.own.node == node).count();
        match message {
            ToDisk::Restore(_) => {
                for worker in 1..=workers {
                    let nothing = ToWorker::Disk(FromDisk::LoadEnd(Default::default()));
                    self.say(at, place + worker, Said::ToWorker(nothing));
                }
                self.say(at, place, Said::FromDisk(Word::Restored));
            }
            ToDisk::Remember { view, catalog } => {
                let word = Word::Remembered { life, view: view.number, catalog: catalog.version };
                self.say(at, place, Said::FromDisk(word));
            }
            ToDisk::Append { records, urgent, .. } => {
                let thread = &mut self.threads[place];
                thread.logged += records.len() as u64;
                if !mem::replace(&mut thread.flushing, true) {
                    self.schedule(at + FLUSH[usize::from(urgent)], Event::Flush(place));
                }
            }
            // Its clients do not wait for the disks.
            ToDisk::Close { .. }
            | ToDisk::Config(_)
            | ToDisk::Durable(_)
            | ToDisk::Loaded(_)
            | ToDisk::Begin(..)
            | ToDisk::Rows(..)
            | ToDisk::Upgrade(_)
            | ToDisk::LogsAfter(_)
            | ToDisk::ReadLog(_)
            | ToDisk::Moved(..)
            | ToDisk::RowFiles(..)
            | ToDisk::End(..) => {}
        }
    }

    fn carry_out_link(&mut self, place: usize, at: Time, effect: LinkEffect) {
        match effect {
            LinkEffect::Connect { link, to } => self.schedule(at, Event::Dial(place, link, to)),
            LinkEffect::Answer { connection, link, reply } => {
                let Some(dialer) = self.hellos.remove(&connection) else { return };
                let arrives = at + self.latency;
                let to = self.threads[place].own;
                let input = match (reply, link) {
                    (HelloReply::Accepted { incarnation, received }, Some(link)) => {
                        self.threads[place].ends.insert(link, dialer);
                        self.threads[place].attached.push(link);
                        self.plan(place, at);
                        let Thread { actor, own: from, .. } = &mut self.threads[dialer.thread];
                        let uses_trunk =
                            Some(twofold_runtime::uses_trunk(actor.links(), from.node.0 == 0, to));
                        let own = End { thread: place, link, last: self.now, uses_trunk, way: Way::SOCKET };
                        self.schedule(
                            arrives,
                            Event::Arrive(dialer.thread, Mail::Attached(dialer.link, own)),
                        );
                        LinkInput::Connected { link: dialer.link, incarnation, received }
                    }
                    (HelloReply::Refused { temporary: true, reason }, _) => {
                        self.schedule(arrives + DIAL_AGAIN, Event::Dial(dialer.thread, dialer.link, to));
                        LinkInput::Refused { link: dialer.link, temporary: true, reason }
                    }
                    (reply, _) => panic!("{to:?} answers {:?}: {reply:?}", self.threads[dialer.thread].own),
                };
                self.say(arrives, dialer.thread, Said::Link(input));
            }
            LinkEffect::Close { link } => _ = self.threads[place].ends.remove(&link),
            LinkEffect::Disconnect { link } => {
                panic!("{:?} disconnects {link:?}, and nothing fails here", self.threads[place].own)
            }
        }
    }
}

/// What this thread has had of a core so far.
fn cpu_time() -> Duration {
    Duration::try_from(clock_gettime(ClockId::ThreadCPUTime)).unwrap_or_default()
}

/// The frames of what was written at a time.
fn frames(mut bytes: &[u8]) -> impl Iterator<Item = (FrameHeader, &[u8])> {
    iter::from_fn(move || {
        let header = FrameHeader::parse(bytes).expect("machines write frames")?;
        let (frame, rest) = bytes.split_at(header.length);
        bytes = rest;
        Some((header, &frame[FRAME_HEADER..]))
    })
}

fn messages(payload: &[u8]) -> impl Iterator<Item = Message<'_>> {
    Messages::new(payload).map(|message| message.expect("machines write messages"))
}

fn is_write_set(kind: u8) -> bool {
    kind == Kind::WriteSetReq as u8 || kind == Kind::CommitOrd as u8
}
