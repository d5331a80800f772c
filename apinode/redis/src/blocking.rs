//! Blocking pops and stream reads.
//!
//! The clients that wait for a key form a queue, and only the first one polls the data node. XREAD takes nothing from
//! others, so each such client has a queue of its own. A poll takes nothing, so it
//! can be abandoned when its client disconnects or times out.

use std::{
    collections::BTreeMap,
    future::poll_fn,
    pin::pin,
    sync::{
        Arc, Mutex,
        atomic::{AtomicU64, Ordering},
    },
    task::{Context, Poll},
    time::Duration,
};

use tokio::time::{Instant, sleep, sleep_until};
use twofold_apinode_common::{
    lock,
    memory::{AwaitedRequest, Connection, Purpose},
};
use twofold_redis::{
    fault::Fault,
    layout::check_key,
    resp::Output,
    spec::{Args, Command},
    stream_read::{StreamRead, is_stream_read},
    value::KeyType,
};
use twofold_redis_engine::{Engine, Stop, multikey};

use super::{
    clients::{Client, Signal},
    memory::BufferMemory,
    session::Session,
    socket::Broken,
};

/// The most keys that one command waits for. Each takes a poll.
const KEYS_MAX: usize = 1024;
/// An estimate of the bytes of a poll and a queue entry.
const KEY_OVERHEAD: usize = 2048;
/// A blocked client that holds more bytes than this can stall.
const BLOCKED_BYTES: usize = 256 << 10;
const RETRY_WAIT: Duration = Duration::from_millis(100);

/// About 30 years. A longer timeout counts as none, so that deadlines cannot overflow.
const TIMEOUT_MS_MAX: u64 = 1_000_000_000_000;

/// What a client waits for in one key.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Wanted {
    Element(KeyType),
    /// The words of the [probe](StreamRead::probe), and for XREAD the client's ID.
    Entry(Vec<Vec<u8>>, Option<u64>),
}

type Key = (u8, Wanted, Vec<u8>);
/// Clients by their order of arrival.
type Queue = BTreeMap<u64, Arc<Client>>;

/// The blocked clients of this process.
#[derive(Default)]
pub(super) struct Queues {
    tickets: AtomicU64,
    by_key: Mutex<BTreeMap<Key, Queue>>,
}

impl Queues {
    fn all_have_waiters(&self, keys: &[Key]) -> bool {
        let queues = lock(&self.by_key);
        keys.iter().all(|key| queues.contains_key(key))
    }

    fn join(&self, ticket: u64, keys: Vec<Key>, client: Arc<Client>) -> Waiter<'_> {
        let mut queues = lock(&self.by_key);
        for key in &keys {
            let queue = queues.entry(key.clone()).or_default();
            // A later client can get here first, and must then stop polling.
            if let Some((_, overtaken)) = queue.first_key_value().filter(|(first, _)| **first > ticket) {
                overtaken.signal(Signal::Turn);
            }
            queue.insert(ticket, client.clone());
        }
        client.details().is_blocked = true;
        Waiter { queues: self, ticket, keys, client }
    }
}

/// A client's places in the queues of its keys.
struct Waiter<'q> {
    queues: &'q Queues,
    ticket: u64,
    keys: Vec<Key>,
    client: Arc<Client>,
}

impl Waiter<'_> {
    fn keys_at_front(&self) -> Vec<&Key> {
        let queues = lock(&self.queues.by_key);
        let is_first = |queue: &Queue| queue.keys().next() == Some(&self.ticket);
        self.keys.iter().filter(|key| queues.get(key).is_some_and(is_first)).collect()
    }
}

impl Drop for Waiter<'_> {
    fn drop(&mut self) {
        self.client.details().is_blocked = false;
        self.client.take(Signal::UnblockWithTimeout);
        self.client.take(Signal::UnblockWithError);
        let mut queues = lock(&self.queues.by_key);
        for key in &self.keys {
            let Some(queue) = queues.get_mut(key) else { continue };
            queue.remove(&self.ticket);
            match queue.first_key_value() {
                Some((&next, client)) if next > self.ticket => client.signal(Signal::Turn),
                Some(_) => {}
                None => drop(queues.remove(key)),
            }
        }
    }
}

enum Event {
    Ready,
    Turn,
    TimedOut,
    Unblocked,
    Cancelled,
    Closed,
}

/// Returns when an attempt is worthwhile. If the cluster fails, the attempt reports that.
async fn poll_key(engine: &Engine, (db, wanted, key): &Key) {
    loop {
        let is_ready = match wanted {
            Wanted::Element(kind) => engine.wait_for(*db, key, *kind).await,
            Wanted::Entry(probe, _) => {
                engine.wait_until(*db, &probe.iter().map(Vec::as_slice).collect::<Args<'_>>()).await
            }
        };
        match is_ready {
            Ok(true) => return,
            Ok(false) => {}
            Err(_) => return sleep(RETRY_WAIT).await,
        }
    }
}

async fn any_is_ready(engine: &Engine, keys: &[Key]) -> Result<bool, Stop> {
    for (db, wanted, key) in keys {
        let kind = match wanted {
            Wanted::Element(kind) => *kind,
            Wanted::Entry(..) => KeyType::Stream,
        };
        if engine.call(*db, &[b"type", key]).await?.as_bytes() == Some(kind.name().as_bytes()) {
            return Ok(true);
        }
    }
    Ok(false)
}

impl Session {
    pub async fn block(&mut self, command: &Command<'_>) -> Result<(), Stop> {
        if is_stream_read(command.spec.name) {
            return self.read_streams(command).await;
        }
        let blocking = multikey::blocking(command)?;
        let keys = blocking.keys.iter().map(|key| (self.db, Wanted::Element(blocking.kind), key.to_vec()));
        self.wait_for_keys(command, keys.collect(), blocking.timeout).await
    }

    async fn read_streams(&mut self, command: &Command<'_>) -> Result<(), Stop> {
        let read = StreamRead::parse(&command.args)?;
        let Some(timeout) = read.timeout else { return self.run_alone(command).await };
        // `$` means the last ID at the start of the command.
        let mut ids = Vec::new();
        for (key, id) in read.keys.iter().zip(read.ids) {
            let is_last = *id == b"$" && read.group.is_none();
            ids.push(if is_last {
                self.thread.engine.call(self.db, &[b"_xlast", key]).await?.as_bytes().map(Vec::from)
            } else {
                None
            });
        }
        let mut command = Command { spec: command.spec, args: Args::from_slice(&command.args) };
        command
            .args
            .iter_mut()
            .rev()
            .zip(ids.iter().rev())
            .for_each(|(word, id)| *word = id.as_deref().unwrap_or(word));
        let read = StreamRead::parse(&command.args)?;
        let wanted = |index| {
            Wanted::Entry(
                read.probe(index).iter().map(|word| word.to_vec()).collect(),
                read.group.is_none().then_some(self.client.id),
            )
        };
        let keys =
            read.keys.iter().enumerate().map(|(index, key)| (self.db, wanted(index), key.to_vec())).collect();
        self.wait_for_keys(
            &command,
            keys,
            (1..TIMEOUT_MS_MAX).contains(&timeout).then(|| Duration::from_millis(timeout)),
        )
        .await
    }

    async fn wait_for_keys(
        &mut self,
        command: &Command<'_>,
        keys: Vec<Key>,
        timeout: Option<Duration>,
    ) -> Result<(), Stop> {
        if keys.len() > KEYS_MAX {
            return Err(Fault::reply(format!("ERR a command can wait for at most {KEYS_MAX} keys")).into());
        }
        keys.iter().try_for_each(|(.., key)| check_key(key))?;
        let deadline = timeout.map(|timeout| Instant::now() + timeout);
        let thread = self.thread.clone();
        let queues = &thread.server.queues;
        let ticket = queues.tickets.fetch_add(1, Ordering::Relaxed);
        // A consumer may read its own pending entries, whoever else waits.
        let mut has_tried = is_stream_read(command.spec.name) || !queues.all_have_waiters(&keys);
        if has_tried && self.attempt(command, &[]).await? {
            return Ok(());
        }
        let mut memory = BufferMemory::default();
        let size = |(_, wanted, key): &Key| {
            3 * (key.len() + if let Wanted::Entry(probe, _) = wanted { probe.concat().len() } else { 0 })
        };
        memory.grow(&self.user()?.share, keys.iter().map(|key| size(key) + KEY_OVERHEAD).sum())?;
        let waiter = queues.join(ticket, keys, self.client.clone());
        loop {
            match self.wait(&thread.engine, &waiter, deadline).await {
                Event::Turn => continue,
                Event::Ready => {}
                // A null reply is true only if the keys were empty at some time during the command.
                Event::TimedOut if !has_tried => {}
                Event::TimedOut | Event::Unblocked => break,
                Event::Cancelled => {
                    return Err(Fault::reply("UNBLOCKED client unblocked via CLIENT UNBLOCK").into());
                }
                Event::Closed => return Ok(()),
            }
            has_tried = true;
            self.refresh_user();
            self.user()?.permit(self.db, command)?;
            if self.is_closing() || self.attempt(command, &waiter.keys).await? {
                return Ok(());
            }
        }
        self.output.null_array();
        Ok(())
    }

    /// Runs the command without waiting. Returns whether it replied.
    async fn attempt(&mut self, command: &Command<'_>, awaited: &[Key]) -> Result<bool, Stop> {
        let mut reply = Output::new(self.output.protocol);
        let (engine, alone) = (&self.thread.engine, std::slice::from_ref(command));
        if awaited.is_empty() || command.spec.writes() {
            engine.run(self.db, alone, &mut reply).await?;
        } else {
            // The write that has ended the wait may not have committed yet.
            engine.exec_locking(self.db, alone, &mut reply).await?;
        }
        let is_gone = reply.bytes.starts_with(b"-NOGROUP") || reply.bytes.starts_with(b"-WRONGTYPE");
        if is_gone && command.spec.name == "xreadgroup" && !awaited.is_empty() {
            for (db, _, key) in awaited {
                if engine.call(*db, &[b"type", key]).await?.as_bytes() != Some(b"stream") {
                    return Err(Fault::reply("UNBLOCKED the stream key no longer exists").into());
                }
            }
            return Err(Fault::reply(
                "NOGROUP the consumer group this client was blocked on no longer exists",
            )
            .into());
        }
        // A client that is already blocked keeps waiting when its key gets another type.
        if reply.bytes.starts_with(b"-WRONGTYPE") && !awaited.is_empty() {
            // A key may have become ready since, so the error counts only if it recurs.
            let is_ready = any_is_ready(&self.thread.engine, awaited).await?;
            return Ok(is_ready && Box::pin(self.attempt(command, &[])).await?);
        }
        let is_null = matches!(&reply.bytes[..], b"_\r\n" | b"*-1\r\n" | b"$-1\r\n");
        if !is_null {
            self.output.bytes.append(&mut reply.bytes);
        }
        Ok(!is_null)
    }

    async fn wait(&mut self, engine: &Engine, waiter: &Waiter<'_>, deadline: Option<Instant>) -> Event {
        // Earlier replies are sent meanwhile.
        self.end_deferral().await;
        let mut polls: Vec<_> =
            waiter.keys_at_front().into_iter().map(|key| Box::pin(poll_key(engine, key))).collect();
        let mut timer = pin!(deadline.map(sleep_until));
        let mut awaited = None;
        poll_fn(|context| {
            awaited = None;
            match self.serve_socket(context) {
                Ok(wait) => awaited = wait,
                Err(broken) => self.disconnect(broken),
            }
            Poll::Ready(if self.is_closing() {
                Event::Closed
            } else if self.client.has(Signal::UnblockWithError) {
                Event::Cancelled
            } else if self.client.has(Signal::UnblockWithTimeout) {
                Event::Unblocked
            } else if timer.as_mut().as_pin_mut().is_some_and(|timer| timer.poll(context).is_ready()) {
                Event::TimedOut
            } else if self.client.take(Signal::Turn) {
                Event::Turn
            } else if polls.iter_mut().any(|poll| poll.as_mut().poll(context).is_ready()) {
                Event::Ready
            } else {
                return Poll::Pending;
            })
        })
        .await
    }

    /// Sends earlier replies and published messages, and notices a disconnection. The client chooses how long it is blocked, so it can
    /// stall if it holds much memory.
    fn serve_socket(
        &mut self,
        context: &mut Context<'_>,
    ) -> Result<Option<AwaitedRequest<Arc<Connection>>>, Broken> {
        while self.socket.poll_send(context, &mut self.output.bytes)?.is_ready()
            && !self.is_muted()
            && self.receive_messages()
        {}
        if self.socket.poll_end(context)?.is_ready() {
            return Err(Broken::Disconnected);
        }
        let held = self.user.as_ref().map_or(0, |user| user.share.account().bytes(Purpose::RedisBuffers));
        (held > BLOCKED_BYTES).then(|| self.socket.await_client(context)).transpose()
    }
}
