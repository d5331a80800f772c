//! Blocking pops.
//!
//! The clients that wait for a key form a queue, and only the first one polls the data node. A poll takes nothing, so it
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
use twofold_apinode::redis::{Engine, Stop, multikey};
use twofold_redis::{fault::Fault, layout::check_key, resp::Output, spec::Command, value::Type};

use super::{
    clients::{Client, Signal},
    memory::BufferMemory,
    session::Session,
    socket::Broken,
};
use crate::{
    auth::lock,
    memory::{AwaitedRequest, Connection, Purpose},
};

/// The most keys that one command waits for. Each takes a poll.
const KEYS_MAX: usize = 1024;
/// An estimate of the bytes of a poll and a queue entry.
const KEY_OVERHEAD: usize = 2048;
/// A blocked client that holds more bytes than this can stall.
const BLOCKED_BYTES: usize = 256 << 10;
const RETRY_WAIT: Duration = Duration::from_millis(100);

type Key = (u8, Type, Vec<u8>);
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
async fn poll_key(engine: &Engine, (db, kind, key): &Key) {
    loop {
        match engine.wait_for(*db, key, *kind).await {
            Ok(true) => return,
            Ok(false) => {}
            Err(_) => return sleep(RETRY_WAIT).await,
        }
    }
}

async fn any_is_ready(engine: &Engine, keys: &[Key]) -> Result<bool, Stop> {
    for (db, kind, key) in keys {
        if engine.call(*db, &[b"type", key]).await?.as_bytes() == Some(kind.name().as_bytes()) {
            return Ok(true);
        }
    }
    Ok(false)
}

impl Session {
    pub async fn block(&mut self, command: &Command<'_>) -> Result<(), Stop> {
        let blocking = multikey::blocking(command)?;
        if blocking.keys.len() > KEYS_MAX {
            return Err(Fault::reply(format!("ERR a command can wait for at most {KEYS_MAX} keys")).into());
        }
        blocking.keys.iter().try_for_each(|key| check_key(key))?;
        let deadline = blocking.timeout.map(|timeout| Instant::now() + timeout);
        let keys: Vec<Key> = blocking.keys.iter().map(|key| (self.db, blocking.kind, key.to_vec())).collect();
        let thread = self.thread.clone();
        let queues = &thread.server.queues;
        let ticket = queues.tickets.fetch_add(1, Ordering::Relaxed);
        let mut has_tried = !queues.all_have_waiters(&keys);
        if has_tried && self.attempt(command, &[]).await? {
            return Ok(());
        }
        let mut memory = BufferMemory::default();
        memory
            .grow(&self.user()?.share, blocking.keys.iter().map(|key| 3 * key.len() + KEY_OVERHEAD).sum())?;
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
        self.thread.engine.run(self.db, std::slice::from_ref(command), &mut reply).await?;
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
