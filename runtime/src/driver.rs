//! Drives one machine, turn by turn.

use std::{
    cell::{Ref, RefCell},
    fmt,
    future::poll_fn,
    io, mem,
    rc::Rc,
    sync::Arc,
    task::{Context, Poll, Waker, ready},
    time::Duration,
};

use tokio::task::{coop::unconstrained, spawn_local};
use twofold_proto::{
    access::Grant,
    ids::{Endpoint, WorkerId},
    link::{
        FrameHeader, Hello, HelloReply,
        links::{LinkEffect, LinkId, LinkInput, Linked},
        route::WATCH_EVERY,
    },
    time::Time,
};

use crate::{
    alarm::Alarm,
    clock::Clock,
    connection::{READ_BYTES, Received, Token, first_frame},
    dial::{Dialed, Directory},
    handshake::{Connected, Failure},
    latch::{Latch, Lendable},
    mailbox::{Delivery, Mailbox},
    metrics::DriverMetrics,
    network::Network,
    recorder::{self, Input},
    sending::AdaptiveSending,
    transport::Arrival,
};

/// Bytes read in a turn at most; what else is there waits for the next, so that answers leave meanwhile.
const TURN_BYTES: usize = 1 << 20;
/// A long turn empties the mailbox again after this time. A worker would otherwise refuse requests although its lease has been renewed.
const MAILBOX_DELAY_MAX: Duration = Duration::from_millis(10);
/// How long a driver that was asked to stop tries to write what its links hold.
const STOP_TIME: Duration = Duration::from_secs(1);
/// A yield that takes longer than this has given the core to other programs. The next one waits for a multiple of that time, or
/// background work would nearly stop on a busy machine.
const YIELD_MAX: Duration = Duration::from_millis(5);
const YIELD_PAUSE: u32 = 20;
/// How often sizes are looked at for the metrics.
const SIZES_EVERY: Duration = Duration::from_secs(1);

/// What a process adds to a machine: where its other inputs come from, and where its other effects go.
pub trait Owner<M: Linked> {
    /// What other threads send to the machine; see [`Mailbox`].
    type Message;

    /// The input that a message is for the machine.
    fn input(message: Self::Message) -> M::Input<'static>;

    /// The machine's timer input.
    fn timer() -> M::Input<'static>;

    /// Carries out an effect that is not about links. It must not block, nor step the machine: an answer comes by
    /// mailbox, or from a task that this wakes.
    fn effect(&mut self, effect: M::Effect);

    /// Steps the machine with a message. An owner overrides this for messages that the machine's input type cannot express.
    fn deliver(message: Self::Message, machine: &mut M, now: Time, effects: &mut Vec<M::Effect>) {
        machine.step(now, Self::input(message), effects);
    }

    /// Completes a step with work that needs both the machine and the owner, before the effects are carried out.
    #[inline]
    fn complete_step(&mut self, _machine: &mut M, _now: Time, _effects: &mut Vec<M::Effect>) {}

    /// Whether the steps since the last turn have left nothing for the end of a turn to do. `false` is always safe.
    #[inline]
    fn has_nothing_to_send(_machine: &M) -> bool {
        false
    }

    /// The effects of a step have been carried out. The owner can collect output that the effect type cannot express.
    #[inline]
    fn stepped(&mut self, _machine: &mut M) {}

    /// Whether the turn that is ending has sent a part of a request to many workers, whose frames may then share a write.
    #[inline]
    fn take_fan_out(_machine: &mut M) -> bool {
        false
    }

    /// The turn is over: its effects have all been handed over, its frames are about to be written.
    fn end_turn(&mut self) {}
}

/// Drives a machine in the thread that runs it.
pub struct Driver<M: Linked, O: Owner<M>>(Rc<RefCell<Core<M, O>>>);

/// A hand on a machine for the tasks of its driver's thread.
///
/// The steps of all tasks that run before the driver's next turn are one turn: what they send leaves in one frame
/// and one write per link. Tasks that an answer wakes run before the frames of the answer's turn are written, so what they
/// ask next leaves with those.
pub struct Local<M: Linked, O: Owner<M>>(Rc<RefCell<Core<M, O>>>);

impl<M: Linked, O: Owner<M>> Clone for Local<M, O> {
    fn clone(&self) -> Local<M, O> {
        Local(self.0.clone())
    }
}

impl<M: Linked, O: Owner<M>> fmt::Debug for Driver<M, O> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Driver")
    }
}

impl<M: Linked, O: Owner<M>> fmt::Debug for Local<M, O> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Local")
    }
}

impl<M: Linked, O: Owner<M>> Local<M, O> {
    /// Steps the machine. Its effects are carried out before this returns; its frames leave when the turn ends.
    ///
    /// # Panics
    /// Panics if called from [`Owner::effect`].
    pub fn step(&self, input: M::Input<'_>) {
        let mut core = self.0.borrow_mut();
        let (was_open, now) = (core.open, core.clock.now());
        core.step(now, Input::Local, input);
        if was_open {
            return;
        }
        if core.can_sleep_on() {
            core.open = false;
            core.sending.forget_input();
        } else if let Some(waker) = &core.waker {
            waker.wake_by_ref();
        }
    }

    /// Like [`Local::step`], after a change of the machine that has no effects of its own.
    pub fn step_after(&self, change: impl FnOnce(&mut M), input: M::Input<'_>) {
        change(&mut self.0.borrow_mut().machine);
        self.step(input);
    }

    /// Looks at the machine.
    pub fn machine(&self) -> Ref<'_, M> {
        Ref::map(self.0.borrow(), |core| &*core.machine)
    }

    /// Looks at the owner.
    pub fn owner(&self) -> Ref<'_, O> {
        Ref::map(self.0.borrow(), |core| &core.owner)
    }
}

impl<M: Linked + 'static, O: Owner<M> + 'static> Driver<M, O> {
    /// Drives `machine`, whose mailbox this is, and whose nodes listen where the directory says.
    pub fn new(
        mut machine: M,
        owner: O,
        mailbox: Mailbox<O::Message>,
        directory: Directory,
        metrics: DriverMetrics,
    ) -> Driver<M, O> {
        machine.links().set_zone(directory.zone());
        Driver(Rc::new(RefCell::new(Core {
            machine: Lendable::new(machine),
            owner,
            mailbox,
            network: Network::new(directory, metrics),
            clock: Clock,
            effects: Vec::new(),
            open: false,
            sending: AdaptiveSending::default(),
            is_looking: false,
            has_locals: false,
            waker: None,
            timer: Timer::default(),
            delivered_at: Time(0),
            stop_time: STOP_TIME,
            stopping: None,
            sizes_told: Time(0),
            sizes_due: None,
            watch_due: None,
            buffer: vec![0; READ_BYTES],
            dirty: Vec::new(),
            deliveries: Vec::new(),
            attempts: Vec::new(),
            ready: Vec::new(),
        })))
    }

    /// Sets how long the driver keeps writing after [`Mailbox::stop`], for tests that must not depend on the host's speed.
    #[must_use]
    pub fn with_stop_time(self, time: Duration) -> Driver<M, O> {
        self.0.borrow_mut().stop_time = time;
        self
    }

    /// Lets other threads use the machine between its steps. Such a driver can have no [`Local`].
    #[must_use]
    pub fn with_latch(self, latch: Arc<Latch<M>>) -> Driver<M, O> {
        self.0.borrow_mut().machine.set_latch(latch);
        self
    }

    /// A hand on the machine for the thread's own tasks.
    pub fn local(&self) -> Local<M, O> {
        self.0.borrow_mut().has_locals = true;
        Local(self.0.clone())
    }

    /// Runs until [`Mailbox::stop`]. To be called in a runtime of [`crate::thread`]; the machine is then one
    /// task among the thread's others.
    ///
    /// # Panics
    /// Panics if the machine does.
    pub async fn run(self) {
        let core = self.0;
        let turns = spawn_local(unconstrained(poll_fn(move |context| core.borrow_mut().poll(context))));
        if let Err(error) = turns.await
            && let Ok(panic) = error.try_into_panic()
        {
            std::panic::resume_unwind(panic);
        }
    }
}

struct Core<M: Linked, O: Owner<M>> {
    machine: Lendable<M>,
    owner: O,
    mailbox: Mailbox<O::Message>,
    network: Network,
    clock: Clock,
    /// Reused; empty between steps.
    effects: Vec<M::Effect>,
    /// The machine was stepped since the last end of turn.
    open: bool,
    sending: AdaptiveSending,
    /// The turn is held open until the sockets have been polled again.
    is_looking: bool,
    /// Other tasks step the machine, too.
    has_locals: bool,
    /// Of the driver's task.
    waker: Option<Waker>,
    timer: Timer,
    /// When the mailbox was last emptied.
    delivered_at: Time,
    stop_time: Duration,
    /// Until when to try to write, once asked to stop.
    stopping: Option<Time>,
    /// When sizes were looked at for the metrics, and when they are to be again, if there was a turn since.
    sizes_told: Time,
    sizes_due: Option<Time>,
    /// When to look for stalled links, if one may have stalled since the last look.
    watch_due: Option<Time>,
    /// What is read from all connections, one after the other.
    buffer: Vec<u8>,
    // Reused, empty between turns.
    dirty: Vec<LinkId>,
    deliveries: Vec<Delivery<O::Message>>,
    attempts: Vec<Dialed>,
    ready: Vec<Token>,
}

impl<M: Linked, O: Owner<M>> Core<M, O> {
    fn poll(&mut self, context: &mut Context<'_>) -> Poll<()> {
        self.machine.reclaim();
        let polled = self.poll_turn(context);
        self.machine.lend();
        polled
    }

    #[inline]
    fn poll_turn(&mut self, context: &mut Context<'_>) -> Poll<()> {
        // The driver is one task, whose waker never changes.
        let waker = context.waker();
        if self.waker.is_none() {
            self.waker = Some(waker.clone());
        }
        let (has_looked, mut now) = (mem::take(&mut self.is_looking), self.clock.now());
        if self.open && !has_looked {
            ready!(self.poll_end_turn(now, context));
        }
        if self.take_inputs(now, waker) {
            now = self.clock.now();
        }
        self.open |= self.network.has_to_write();
        let mut timeout = self.take_timer(&mut now);
        if self.open && (!self.has_locals || self.has_nothing_to_share()) {
            ready!(self.poll_end_turn(now, context));
            timeout = self.machine.next_timeout();
        }
        if self.open {
            // The tasks that were woken meanwhile run first. The poll that ends the turn sets the timer.
            waker.wake_by_ref();
            return Poll::Pending;
        }
        if self.network.has_broken() || self.network.has_to_write() {
            waker.wake_by_ref();
        } else if let Some(deadline) = self.stopping
            && (now >= deadline || !self.network.has_unwritten(self.machine.links()))
        {
            self.mailbox.queue().close();
            return Poll::Ready(());
        }
        self.tell_sizes(now);
        let due = earlier(earlier(timeout, self.stopping), earlier(self.sizes_due, self.watch_due));
        self.machine.lend();
        self.timer.arm(due, now, context);
        Poll::Pending
    }

    /// Whether a step by another task needs no turn: it has sent nothing, and the timer will wake the driver soon enough.
    #[inline]
    fn can_sleep_on(&self) -> bool {
        O::has_nothing_to_send(&self.machine)
            && !self.network.has_to_write()
            && !self.network.has_broken()
            && earlier(self.machine.next_timeout(), self.timer.due) == self.timer.due
    }

    /// Whether the turn can end before the tasks that it has woken have run, which spares a lone caller one poll of the driver.
    #[inline]
    fn has_nothing_to_share(&mut self) -> bool {
        self.sending.is_lone(self.network.tally.bytes_in)
            && !self.network.has_to_write()
            && !self.machine.links().wants_seal()
    }

    /// Steps the machine with all that has arrived. Returns false if there was certainly nothing.
    #[inline]
    fn take_inputs(&mut self, now: Time, waker: &Waker) -> bool {
        let has_deliveries = !self.mailbox.queue().is_drained();
        let has_attempts = self.network.may_have_attempts();
        self.delivered_at = now;
        if !(has_deliveries || has_attempts || self.network.may_have_ready() || self.network.has_broken()) {
            return false;
        }
        self.take_broken();
        if has_deliveries {
            self.take_deliveries(now, waker);
        }
        if has_attempts {
            self.take_attempts(waker);
        }
        if self.network.may_have_ready() {
            self.take_frames(waker);
        }
        self.take_broken();
        true
    }

    fn step(&mut self, now: Time, record: Input, input: M::Input<'_>) {
        self.step_with(now, record, |machine, effects| machine.step(now, input, effects));
    }

    #[inline(always)]
    fn step_with(&mut self, now: Time, record: Input, step: impl FnOnce(&mut M, &mut Vec<M::Effect>)) {
        recorder::record(now, record);
        self.open = true;
        self.sending.note_input();
        step(&mut self.machine, &mut self.effects);
        self.owner.complete_step(&mut self.machine, now, &mut self.effects);
        if !self.effects.is_empty() {
            self.carry_out();
        }
        self.owner.stepped(&mut self.machine);
    }

    fn carry_out(&mut self) {
        let mut effects = mem::take(&mut self.effects);
        for effect in effects.drain(..) {
            match M::link_effect(effect) {
                Ok(effect) => self.network.carry_out(self.machine.links(), effect),
                Err(effect) => self.owner.effect(effect),
            }
        }
        self.effects = effects;
    }

    /// Ends the turn, unless it is to look for more input first.
    fn poll_end_turn(&mut self, now: Time, context: &mut Context<'_>) -> Poll<()> {
        if self.sending.holds(now, self.network.tally.bytes_in) {
            self.is_looking = true;
            wake_after_sockets(context);
            return Poll::Pending;
        }
        self.end_turn(now);
        Poll::Ready(())
    }

    fn end_turn(&mut self, now: Time) {
        recorder::record(now, Input::EndTurn);
        self.open = false;
        self.machine.end_turn(now, &mut self.effects);
        self.carry_out();
        self.owner.end_turn();
        let mut dirty = mem::take(&mut self.dirty);
        self.machine.links().take_dirty(&mut dirty);
        let fans_out = O::take_fan_out(&mut self.machine);
        self.machine.with_links(|links| self.network.write(links, &mut dirty, fans_out));
        dirty.clear();
        self.dirty = dirty;
        self.network.tally.turns += 1;
        self.network.publish();
        if self.network.may_stall {
            self.watch_due.get_or_insert(now + WATCH_EVERY);
        }
        self.sizes_due.get_or_insert(self.sizes_told + SIZES_EVERY);
        self.tell_sizes(now);
    }

    /// Once a second where there are turns; and once more after the last one.
    #[inline]
    fn tell_sizes(&mut self, now: Time) {
        if self.sizes_due.is_some_and(|due| due <= now) {
            (self.sizes_due, self.sizes_told) = (None, now);
            self.network.publish_sizes(&mut *self.machine, self.mailbox.queue().len());
        }
    }

    fn peer(&mut self, link: LinkId) -> Endpoint {
        self.machine.links().get(link).map(|link| link.peer()).unwrap_or_default()
    }

    #[inline]
    fn take_broken(&mut self) {
        while let Some(link) = self.network.next_broken() {
            let record = Input::Disconnected { peer: self.peer(link) };
            self.step(self.clock.now(), record, M::link_input(LinkInput::Disconnected { link }));
            self.network.redial(self.machine.links(), link);
        }
    }

    fn take_deliveries(&mut self, now: Time, waker: &Waker) {
        self.delivered_at = now;
        let mut deliveries = mem::take(&mut self.deliveries);
        self.mailbox.queue().take(&mut deliveries, waker);
        if !deliveries.is_empty() {
            // A message must not seem to arrive before it was sent.
            let now = self.clock.now();
            for delivery in deliveries.drain(..) {
                self.deliver(now, delivery);
            }
        }
        self.deliveries = deliveries;
    }

    fn deliver(&mut self, now: Time, delivery: Delivery<O::Message>) {
        match delivery {
            Delivery::Message(message) => {
                self.network.tally.messages += 1;
                self.step_with(now, Input::Message, |machine, effects| {
                    O::deliver(message, machine, now, effects)
                });
            }
            Delivery::Connection(socket, hello) if let Some(grant) = socket.grant() => {
                self.greet_restricted(now, socket, &hello, grant)
            }
            Delivery::Connection(socket, hello) if hello.to.worker == WorkerId::TRUNK => {
                self.network.accept_trunk(socket, &hello);
            }
            Delivery::Connection(channel @ Arrival::FanOut(_), hello) => {
                self.network.accept_fan_out(self.machine.links(), channel, &hello);
            }
            Delivery::Connection(socket, hello) => {
                let connection = self.network.greeted(socket);
                let record = Input::Hello { peer: hello.from };
                self.step(now, record, M::link_input(LinkInput::Hello { connection, hello }));
            }
            Delivery::Stop => {
                self.stopping.get_or_insert(now + self.stop_time);
                self.open = true;
            }
        }
    }

    fn greet_restricted(&mut self, now: Time, socket: Arrival, hello: &Hello, grant: Arc<Grant>) {
        let connection = self.network.greeted(socket);
        // The channels of a trunk would arrive without the grant.
        let mut admitted = Err(grant.denial("open a trunk"));
        if hello.to.worker != WorkerId::TRUNK {
            self.step_with(now, Input::Hello { peer: hello.from }, |machine, effects| {
                admitted = machine.restricted_hello(now, connection, hello, grant, effects);
            });
        }
        if let Err(error) = admitted {
            let reply = HelloReply::Refused { temporary: false, reason: error.text };
            self.network
                .carry_out(self.machine.links(), LinkEffect::Answer { connection, link: None, reply });
        }
    }

    fn take_attempts(&mut self, waker: &Waker) {
        let mut attempts = mem::take(&mut self.attempts);
        self.network.take_attempts(&mut attempts, waker);
        for dialed in attempts.drain(..) {
            let attempted = match dialed {
                Dialed::Attempted(attempted) => attempted,
                Dialed::FanOut(beside, pipe) => {
                    self.network.attach_fan_out(beside, Arrival::FanOut(pipe));
                    continue;
                }
                Dialed::Rerouted => {
                    self.network.follow_routes(self.machine.links());
                    continue;
                }
            };
            let Some((link, result)) = self.network.attempted(self.machine.links(), attempted) else {
                continue;
            };
            let (now, peer) = (self.clock.now(), self.peer(link));
            match result {
                Ok(Connected { incarnation, received, zone }) => {
                    self.machine.links().set_peer_zone(link, &zone);
                    let input = LinkInput::Connected { link, incarnation, received };
                    self.step(now, Input::Connected { peer }, M::link_input(input));
                }
                Err(failure) => {
                    if let Failure::Refused { temporary, reason } = failure {
                        let input = LinkInput::Refused { link, temporary, reason };
                        self.step(now, Input::Refused { peer }, M::link_input(input));
                    }
                    self.network.redial(self.machine.links(), link);
                }
            }
        }
        self.attempts = attempts;
    }

    fn take_frames(&mut self, waker: &Waker) {
        let mut ready = mem::take(&mut self.ready);
        let mut buffer = mem::take(&mut self.buffer);
        self.network.take_ready(&mut ready, waker);
        let mut bytes = 0;
        for token in ready.drain(..) {
            if bytes >= TURN_BYTES {
                self.network.put_off(token);
                continue;
            }
            let now = self.clock.now();
            if now.since(self.delivered_at) > MAILBOX_DELAY_MAX {
                self.take_deliveries(now, waker);
            }
            bytes += self.serve(token, &mut buffer);
        }
        self.buffer = buffer;
        self.ready = ready;
    }

    /// Looks at a connection whose socket is ready; returns how many bytes it had.
    fn serve(&mut self, token: Token, buffer: &mut [u8]) -> usize {
        let Some(connection) = self.network.connection(token) else { return 0 };
        connection.unlist();
        let (link, crosses_zones) = (connection.link, connection.crosses_zones);
        let unblocked = match connection.unblock() {
            Ok(unblocked) => unblocked,
            Err(error) => {
                self.network.lose(token, &error);
                return 0;
            }
        };
        self.machine.lend();
        let received = connection.receive(buffer);
        self.machine.reclaim();
        if let Ok(Received::Nothing) = received {
            connection.await_bytes();
        }
        if unblocked {
            self.network.unblocked(link);
        }
        match received {
            Ok(Received::Bytes { bytes, frame, total }) => {
                self.network.note_read(token);
                self.network.tally.reads += 1;
                self.network.tally.bytes_in += total as u64;
                if crosses_zones {
                    self.network.tally.cross_zone_bytes += total as u64;
                }
                if let Err(error) = self.take_in(token, frame, &buffer[..bytes]) {
                    self.network.tally.malformed += 1;
                    self.network.lose(token, &error);
                }
                total
            }
            Ok(Received::Nothing) => 0,
            Ok(Received::End) => {
                self.network.lose(token, &"closed by the peer");
                0
            }
            Err(error) => {
                self.network.lose(token, &error);
                0
            }
        }
    }

    /// Steps the machine with the frames of a read; the beginning of another is kept.
    fn take_in(&mut self, token: Token, frame: bool, bytes: &[u8]) -> io::Result<()> {
        let now = self.clock.now();
        let Some(connection) = self.network.connection(token) else { return Ok(()) };
        let (link, peer) = (connection.link, connection.peer);
        if frame {
            connection.proven = true;
            let buffer = connection.take_frame();
            if let Some((header, payload)) = first_frame(&buffer)? {
                self.step_frame(now, link, peer, header, payload);
            }
            let Some(connection) = self.network.connection(token) else { return Ok(()) };
            connection.return_buffer(buffer);
        }
        let mut rest = bytes;
        while let Some((header, payload)) = first_frame(rest)? {
            rest = &rest[header.length..];
            self.step_frame(now, link, peer, header, payload);
            // The machine may have closed it.
            let Some(connection) = self.network.connection(token) else { return Ok(()) };
            connection.proven = true;
        }
        if let Some(connection) = self.network.connection(token) {
            connection.keep(rest);
            connection.await_bytes();
        }
        Ok(())
    }

    #[inline]
    fn step_frame(&mut self, now: Time, link: LinkId, peer: Endpoint, header: FrameHeader, payload: &[u8]) {
        self.network.tally.frames_in += 1;
        let record = Input::frame(peer, &header, payload);
        self.step(now, record, M::link_input(LinkInput::Frame { link, header, payload }));
    }

    /// Runs the timers that are due. Returns the machine's next timeout, which is outdated if the turn is open afterwards.
    fn take_timer(&mut self, now: &mut Time) -> Option<Time> {
        let timeout = self.machine.next_timeout();
        if timeout.is_some_and(|due| due <= *now) {
            self.step(*now, Input::Timer, O::timer());
            *now = self.clock.now();
        }
        if self.watch_due.take_if(|due| due <= now).is_some() {
            self.open |= self.network.watch(*now, self.machine.links());
        }
        timeout
    }
}

#[inline]
fn earlier(a: Option<Time>, b: Option<Time>) -> Option<Time> {
    match (a, b) {
        (Some(a), Some(b)) => Some(a.min(b)),
        _ => a.or(b),
    }
}

/// Unlike a plain wake-up, this lets the runtime poll the sockets first, and run the tasks that they wake.
fn wake_after_sockets(context: &mut Context<'_>) {
    let _ = std::pin::pin!(tokio::task::yield_now()).poll(context);
}

/// The timer of the driver's task.
#[derive(Default)]
struct Timer {
    alarm: Alarm,
    /// The task is woken at this time or earlier.
    due: Option<Time>,
    /// The thread does not yield its core before this time.
    next_yield: Time,
}

impl Timer {
    /// Wakes the task at `due`, or earlier.
    #[inline]
    fn arm(&mut self, due: Option<Time>, now: Time, context: &mut Context<'_>) {
        self.due = due;
        if due.is_none_or(|due| due > now && self.alarm.poll_until(due, context).is_pending()) {
            return;
        }
        // A machine that works through a queue by asking for the timer must still see new requests.
        wake_after_sockets(context);
        // Where threads outnumber cores, one that has just woken would otherwise wait for this one's time slice.
        let now = Clock.now();
        if now >= self.next_yield {
            std::thread::yield_now();
            let lost = Clock.now().since(now);
            self.next_yield = if lost > YIELD_MAX { now + lost * YIELD_PAUSE } else { now };
        }
    }
}
