//! The transaction's end of a running script: it keeps the time and can stop the interpreter.

use std::cell::Cell;
use std::sync::{Arc, Mutex, mpsc};
use std::time::{Duration, Instant};

use tokio::sync::mpsc::{UnboundedReceiver, unbounded_channel};
use tokio::time::timeout;
use twofold_apinode::redis::Stop;
use twofold_proto::error::{Error, ErrorCode};
use twofold_redis::fault::Fault;

use super::limits::{Abort, INTERPRETERS, LUA_TIME, Signal, TOTAL_TIME};
use super::pool::{self, Event, Input, Job, Link};
use super::source::Script;
use super::{Caller, lock};
use crate::memory::{Purpose, Reservation};

const INTERPRETER_WAIT: Duration = Duration::from_secs(1);
/// SCRIPT KILL spares younger scripts: unlike in Redis, healthy ones run beside the one that is stuck.
const KILLABLE_AFTER: Duration = Duration::from_secs(1);

static RUNNING: Mutex<Vec<Running>> = Mutex::new(Vec::new());

struct Running {
    user: String,
    started: Instant,
    signal: Arc<Signal>,
}

/// Dropping this stops the script.
pub(super) struct Execution {
    events: UnboundedReceiver<Event>,
    replies: mpsc::Sender<Vec<u8>>,
    signal: Arc<Signal>,
    started: Instant,
    lua_time: Duration,
    /// Keeps the result charged.
    _memory: Arc<Mutex<Reservation>>,
}

impl Execution {
    /// Waits for an interpreter and starts the script. Without `input`, it is only compiled.
    pub async fn start(
        script: Arc<Script>,
        input: Option<Input>,
        caller: &impl Caller,
    ) -> Result<Execution, Stop> {
        let Ok(Ok(permit)) = timeout(INTERPRETER_WAIT, pool::PERMITS.acquire()).await else {
            // All running scripts may be waiting for our locks, a cycle that the data nodes cannot see.
            return Err(Error::new(
                ErrorCode::Deadlock,
                format!("all {INTERPRETERS} Lua interpreters are busy"),
            )
            .into());
        };
        let (event_sender, events) = unbounded_channel();
        let (replies, reply_receiver) = mpsc::channel();
        let signal = Arc::new(Signal::new());
        let memory = Arc::new(Mutex::new(Reservation::new(caller.share().account(), Purpose::Scripts)));
        let link = Link {
            events: event_sender,
            replies: reply_receiver,
            signal: signal.clone(),
            memory: memory.clone(),
            headroom: caller.headroom().get(),
        };
        pool::start(Job { script, input, link }, permit)
            .map_err(|error| Fault::reply(format!("ERR cannot start a Lua thread: {error}")))?;
        let started = Instant::now();
        lock(&RUNNING).push(Running { user: caller.user().into(), started, signal: signal.clone() });
        Ok(Execution { events, replies, signal, started, lua_time: Duration::ZERO, _memory: memory })
    }

    /// Fails on time even if the interpreter is inside a long operation, so that locks are released. Raises `headroom` if the script
    /// needs more.
    pub async fn next(&mut self, headroom: &Cell<usize>) -> Result<Event, Fault> {
        let resumed = Instant::now();
        let event = timeout(LUA_TIME.saturating_sub(self.lua_time), self.events.recv()).await;
        self.lua_time += resumed.elapsed();
        let abort = match (self.signal.get(), event) {
            (Some(abort), _) => *abort,
            (_, Err(_)) => Abort::LuaTime,
            (_, Ok(None)) => Abort::Abandoned,
            _ if self.lua_time > LUA_TIME => Abort::LuaTime,
            _ if resumed - self.started > TOTAL_TIME => Abort::TotalTime,
            (_, Ok(Some(event))) => return Ok(event),
        };
        if let Abort::Outgrown(bytes) = abort {
            headroom.set(bytes);
        }
        Err(abort.fault())
    }

    pub fn reply(&self, resp: Vec<u8>) {
        // If the interpreter is gone, `next` reports it.
        let _ = self.replies.send(resp);
    }
}

impl Drop for Execution {
    fn drop(&mut self) {
        let _ = self.signal.set(Abort::Abandoned);
        lock(&RUNNING).retain(|running| !Arc::ptr_eq(&running.signal, &self.signal));
    }
}

/// Stops this API node's slow scripts of one user, or of all users. Returns whether there were any.
pub(super) fn kill(user: Option<&str>) -> bool {
    let mut killed = false;
    for running in lock(&RUNNING).iter() {
        if running.started.elapsed() >= KILLABLE_AFTER && user.is_none_or(|user| user == running.user) {
            killed |= running.signal.set(Abort::Killed).is_ok();
        }
    }
    killed
}
