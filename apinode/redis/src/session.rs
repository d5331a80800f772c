//! The loop of one connection: read, execute, reply.

use std::{
    borrow::Cow,
    future::poll_fn,
    pin::pin,
    rc::Rc,
    sync::Arc,
    task::Poll,
    time::{Duration, Instant},
};

use smallvec::SmallVec;
use tokio::task::JoinHandle;
use twofold_apinode_common::durations::{self, Slow};
use twofold_proto::error::Error;
use twofold_redis::{
    fault::Fault,
    request::{Parser, ProtocolError, Request},
    resp::Output,
    spec::{Class, Command},
};
use twofold_redis_engine::Stop;
use twofold_runtime::panics::{Panicked, contain};

use super::{
    Thread,
    admin::Handshake,
    clients::{Client, Signal},
    deferral::Deferral,
    discovery::{Topology, is_divided},
    memory::SMALL_BUFFER,
    multi::{Multi, Watches},
    pubsub::{self, Store, Subscriptions},
    script,
    socket::{Broken, Input, Socket},
    stats::Counter,
    tracking::Tracker,
    user::User,
};

/// The most commands that are executed together.
const BATCH_MAX: usize = 1024;
/// How long a connection waits for a starting node to reach the cluster.
const STARTUP_WAIT: Duration = Duration::from_secs(5);
const STARTUP_POLL: Duration = Duration::from_millis(5);
/// A batch takes at most this fraction of a second's rate limit, because a user who gets far ahead of it is refused.
const BATCHES_PER_SECOND: usize = 100;

pub(super) const NOT_AUTHENTICATED: Fault = Fault::Reply(Cow::Borrowed("NOAUTH Authentication required."));

/// The mode set by `CLIENT REPLY`.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Replies {
    On,
    Off,
    SkipNext,
    SkipThis,
}

pub(super) struct Session {
    pub thread: Rc<Thread>,
    pub client: Arc<Client>,
    pub socket: Socket,
    pub output: Output,
    /// Set while a pipeline runs. The output must then wait for it.
    pub deferral: Option<Rc<Deferral>>,
    /// `None` until the client authenticates.
    pub user: Option<User>,
    /// Closes the connection when its login is revoked or overdue.
    pub watchdog: Option<JoinHandle<()>>,
    pub db: u8,
    pub multi: Option<Multi>,
    pub watches: Watches,
    pub subscriptions: Subscriptions,
    pub replies: Replies,
    pub tracker: Option<Arc<Tracker>>,
    /// Whether `CLIENT CACHING` applies to the next command.
    pub has_caching_hint: bool,
    /// On the discovery port, the topology at the time of connecting.
    pub topology: Option<Arc<Topology>>,
    pub handshake: Handshake,
}

impl Drop for Session {
    fn drop(&mut self) {
        self.stop_observing();
        self.client.signal(Signal::Close);
        self.thread.server.clients.remove(&self.client);
        self.watchdog.iter().for_each(JoinHandle::abort);
    }
}

impl Session {
    pub fn new(thread: Rc<Thread>, client: Arc<Client>, socket: Socket) -> Session {
        let discovery =
            thread.server.discovery.get().filter(|discovery| discovery.own.port == client.local.port());
        Session {
            topology: discovery.map(|discovery| discovery.topology()),
            tracker: None,
            has_caching_hint: false,
            handshake: Handshake::default(),
            thread,
            client,
            socket,
            output: Output::default(),
            deferral: None,
            user: None,
            watchdog: None,
            db: 0,
            multi: None,
            watches: Watches::default(),
            subscriptions: Subscriptions::default(),
            replies: Replies::On,
        }
    }

    pub async fn serve(&mut self) {
        let ended = {
            let requests = pin!(self.serve_requests());
            contain(requests).await
        };
        if let Err(panicked) = ended {
            self.report_panic(panicked);
        }
        self.user = None;
        self.stop_observing();
        Box::pin(self.drop_subscriptions()).await;
        Box::pin(self.socket.close(&self.output.bytes)).await;
    }

    /// Ends tracking and monitoring.
    pub fn stop_observing(&mut self) {
        self.stop_tracking();
        self.thread.server.monitors.set(&self.client, false);
    }

    /// Replaces the unsent output, which may end within a reply, by an error.
    fn report_panic(&mut self, panicked: Panicked) {
        self.output.bytes.clear();
        if !self.socket.is_sending() {
            self.output.error(&format!("ERR {}", Error::from(panicked)));
        }
        self.client.signal(Signal::Close);
    }

    /// A thread that has just started waits until it has learned the catalog.
    async fn await_catalog(&self) -> Result<(), &'static str> {
        let (handle, start) = (&self.thread.handle, Instant::now());
        while !handle.tables().newest().is_known() {
            if start.elapsed() > STARTUP_WAIT {
                return Err("LOADING this node has not reached the cluster yet");
            }
            tokio::time::sleep(STARTUP_POLL).await;
        }
        Ok(())
    }

    async fn serve_requests(&mut self) {
        if let Err(text) = Box::pin(self.await_catalog()).await {
            self.close_with(text);
        } else if let Err(stop) = Box::pin(self.log_in_anonymously()).await {
            self.close_with(&stop.text());
        }
        Box::pin(self.thread.server.settings.load()).await;
        let (mut input, mut parser) = (Input::default(), Parser::default());
        while !self.is_closing() {
            if let Err(broken) = self.receive(&mut input).await {
                self.disconnect(broken);
            }
            // A reply must not overtake an earlier invalidation or message.
            if self.client.has(Signal::Mail) {
                self.receive_messages();
                self.flush().await;
            }
            let length = self.answer(input.bytes(), &mut parser).await;
            input.consume(length);
            if self.deferral.is_some() {
                self.end_deferral().await;
            }
            self.subscriptions.holds.advance();
            if self.thread.server.tracking.is_active() {
                self.thread.server.tracking.broadcast(&self.thread.stats);
            }
            self.receive_messages();
            self.flush().await;
        }
    }

    /// Waits for input or a signal. A client can stall here if its unfinished request or transaction holds memory.
    async fn receive(&mut self, input: &mut Input) -> Result<(), Broken> {
        let mut awaited = None;
        poll_fn(|context| {
            // A connection that counts as stalled could not take memory from others.
            awaited = None;
            let received = self.socket.poll_receive(context, input);
            if received.is_pending() {
                self.subscriptions.holds.release();
            }
            match received {
                Poll::Pending if self.is_closing() || self.client.has(Signal::Mail) => Poll::Ready(Ok(())),
                Poll::Pending if input.holds_memory() || self.transaction_holds_memory() => {
                    awaited = Some(self.socket.await_client(context)?);
                    Poll::Pending
                }
                other => other,
            }
        })
        .await
    }

    /// Executes the complete requests in `input`, and returns their length.
    async fn answer(&mut self, input: &[u8], parser: &mut Parser) -> usize {
        let mut batch = SmallVec::<[Command<'_>; 16]>::new();
        let rate = self.user.as_ref().and_then(|user| user.share.rate());
        let batch_max =
            rate.map_or(BATCH_MAX, |rate| (rate as usize / BATCHES_PER_SECOND).clamp(1, BATCH_MAX));
        let (mut consumed, mut error) = (0, None);
        while !self.is_closing() {
            let parsed = parser.parse(&input[consumed..], self.user.is_some());
            let Ok(Some((request, length))) = parsed else {
                error = parsed.err();
                break;
            };
            consumed += length;
            if consumed < input.len() {
                self.defer();
            }
            let words;
            let command = match request {
                Request::Borrowed(args) if args.is_empty() => continue,
                Request::Borrowed(args) => match Command::new(args) {
                    Ok(command) if self.can_batch(&command) => {
                        if batch.len() == batch_max
                            || batch.first().is_some_and(|first| first.spec.class != command.spec.class)
                        {
                            self.execute_batch(&batch).await;
                            batch.clear();
                        }
                        batch.push(command);
                        continue;
                    }
                    other => other
                        .map(|Command { spec, args }| Command { spec, args: SmallVec::from_slice(&args) }),
                },
                Request::Quoted(quoted) => {
                    words = quoted;
                    Command::new(words.iter().map(Vec::as_slice).collect())
                }
            };
            self.execute_batch(&batch).await;
            batch.clear();
            self.execute(command).await;
        }
        if error != Some(ProtocolError::Http) {
            self.execute_batch(&batch).await;
        }
        if let Some(error) = error {
            self.refuse_input(error).await;
        }
        consumed
    }

    async fn refuse_input(&mut self, error: ProtocolError) {
        self.thread.stats.add(Counter::ProtocolErrors, 1);
        tracing::debug!("Redis: closing the connection from {}: {error}", self.client.way.peer);
        self.flush().await;
        match error {
            ProtocolError::Http => self.client.signal(Signal::Close),
            _ => self.close_with(&format!("ERR {error}")),
        }
    }

    /// Whether the command needs none of the special cases of [`Session::execute`].
    #[inline]
    fn can_batch(&self, command: &Command<'_>) -> bool {
        (command.spec.class == Class::Data || pubsub::is_publish(command) || script::is_eval(command))
            && !self.has_caching_hint
            && (self.topology.is_none() || !is_divided(command) && self.check_slot(command).is_ok())
            && self.multi.is_none()
            && self.replies == Replies::On
            && !self.is_subscriber_only()
            && self
                .user
                .as_ref()
                .is_some_and(|user| user.is_current() && user.permit(self.db, command).is_ok())
    }

    /// Executes permitted commands, which all operate on data, all publish or all run scripts.
    async fn execute_batch(&mut self, batch: &[Command<'_>]) {
        let (mut rest, mut unpaid, mut most) = (batch, batch.len(), batch.len());
        self.observe(batch);
        while let Some(last) = rest.last()
            && !self.is_closing()
        {
            let (began, start) = (Instant::now(), self.output.bytes.len());
            self.client.record(last.spec, began);
            self.await_subscriptions().await;
            let result = match self.charge(unpaid).await.map(|()| unpaid = 0) {
                Ok(()) if last.spec.class == Class::Data => {
                    // After large replies, offering all the rest again would only overflow again.
                    let offered = &rest[..most.min(rest.len())];
                    let run = self.thread.engine.run(self.db, offered, &mut self.output).await;
                    run.inspect(|&count| most = if count < offered.len() { count } else { most })
                }
                Ok(()) if last.spec.class == Class::Script => Box::pin(self.run_scripts(rest)).await,
                Ok(()) => {
                    Box::pin(pubsub::publish(
                        &mut Store::Autocommit(&self.thread.volatile),
                        rest,
                        &mut self.output,
                    ))
                    .await
                }
                Err(stop) => Err(stop),
            };
            let answered = result.unwrap_or_else(|stop| {
                self.output.bytes.truncate(start);
                self.fail(&stop);
                1
            });
            self.thread.stats.add(Counter::Commands, answered);
            self.record(began.elapsed(), &rest[..answered], start);
            rest = &rest[answered..];
            self.flush_if_large().await;
        }
    }

    pub fn user(&self) -> Result<&User, Fault> {
        self.user.as_ref().ok_or(NOT_AUTHENTICATED)
    }

    /// Applies changes to the account, and closes the connection if its login is no longer valid.
    pub fn refresh_user(&mut self) {
        if self.user.as_mut().is_some_and(|user| !user.is_current() && user.refresh().is_err()) {
            self.client.signal(Signal::Close);
        }
    }

    /// Waits for the unfinished subscriptions of the client's host.
    pub async fn await_subscriptions(&mut self) {
        let barrier = &self.thread.server.barrier;
        if barrier.is_raised() {
            // Otherwise the connection would wait for itself.
            self.subscriptions.holds.release();
            Box::pin(barrier.wait(self.client.way.peer.ip())).await;
        }
    }

    /// Waits until the user's rate limit allows these commands.
    pub async fn charge(&self, commands: usize) -> Result<(), Stop> {
        match &self.user {
            Some(user) if commands > 0 && user.share.is_limited() => Ok(user.share.take(commands).await?),
            _ => Ok(()),
        }
    }

    /// Shows commands that are about to run to the monitors, and tracks the keys that they read.
    #[inline]
    pub fn observe(&self, commands: &[Command<'_>]) {
        self.track(commands);
        commands.iter().for_each(|command| {
            self.thread.server.monitors.show(self.db, &self.client.way.peer, command, &self.thread.stats)
        });
    }

    /// Accounts for commands that ran together, and whose replies start at this offset of the output.
    pub fn record(&self, duration: Duration, commands: &[Command<'_>], start: usize) {
        let (microseconds, slow_log) = (duration.as_micros() as u64, &self.thread.server.slow_log);
        self.thread.stats.count_batch(
            commands,
            microseconds,
            self.output.bytes.get(start..).unwrap_or_default(),
        );
        let mean = microseconds / commands.len().max(1) as u64;
        if slow_log.is_slow(mean) {
            commands.iter().for_each(|command| slow_log.add(&self.client, self.db, command, mean));
        }
        // The node's log gets only command names, because arguments can be secret.
        durations::REDIS.record(duration.as_nanos() as u64, None, || {
            let mut names: Vec<_> = commands.iter().map(|command| command.spec.name).collect();
            names.dedup();
            Slow {
                user: self.user.as_ref().map(|user| user.identity.account.plain()),
                peer: Some(self.client.way.peer),
                what: names.join(", "),
                operations: Some(commands.len() as u64),
                ..Slow::default()
            }
        });
    }

    pub fn update_details(&self) {
        let mut details = self.client.details();
        details.db = self.db;
        details.is_resp3 = self.output.is_resp3();
        details.queued = self.multi.as_ref().map(Multi::commands);
        details.subscriptions = self.subscriptions.counts();
        if self.topology.is_some() {
            self.note_listening(&mut details.listening);
        }
    }

    /// Makes the connection the last to be closed when stalled clients must give up their memory, or an ordinary one again.
    pub fn set_no_evict(&self, is_on: bool) {
        self.client.details().is_spared = is_on;
        self.socket.memory.is_spared.store(is_on, std::sync::atomic::Ordering::Relaxed);
    }

    /// Clients take an error reply to mean that nothing changed, so an unknown outcome closes the connection instead.
    pub fn fail(&mut self, stop: &Stop) {
        if stop.is_in_doubt() {
            tracing::warn!("Redis: closing the connection from {}: {}", self.client.way.peer, stop.text());
            self.client.signal(Signal::Close);
        } else {
            self.output.error(&stop.text());
        }
    }

    pub fn is_muted(&self) -> bool {
        matches!(self.replies, Replies::Off | Replies::SkipThis)
    }

    /// Drops the current command's reply if the client asked for none. Earlier output has been flushed in that case.
    pub fn discard_if_muted(&mut self) {
        if self.is_muted() {
            self.output.bytes.clear();
        }
    }

    pub async fn flush_if_large(&mut self) {
        if self.output.bytes.len() >= SMALL_BUFFER {
            self.flush().await;
        }
    }

    pub async fn flush(&mut self) {
        if self.deferral.is_some() {
            self.await_deferred().await;
        }
        let sent = poll_fn(|context| match self.is_closing() {
            true => Poll::Ready(Ok(())),
            false => self.socket.poll_send(context, &mut self.output.bytes),
        });
        if let Err(broken) = sent.await {
            self.disconnect(broken);
        }
    }

    pub fn is_closing(&self) -> bool {
        self.client.has(Signal::Close)
    }

    fn close_with(&mut self, error: &str) {
        if !self.is_closing() {
            self.output.error(error);
            self.client.signal(Signal::Close);
        }
    }

    pub fn disconnect(&mut self, broken: Broken) {
        if let Broken::Overflow(fault) = broken {
            self.thread.stats.add(Counter::Overflows, 1);
            tracing::warn!("Redis: closing the connection from {}: {}", self.client.way.peer, fault.text());
            // Unsent output may end in the middle of a reply.
            if self.output.bytes.is_empty() {
                self.close_with(fault.text());
            }
        }
        self.client.signal(Signal::Close);
    }
}
