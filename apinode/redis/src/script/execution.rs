//! The transaction's end of a running script: it keeps the time and can stop the interpreter.

use std::sync::{Arc, Mutex, mpsc};
use std::time::{Duration, Instant};

use tokio::sync::mpsc::{UnboundedReceiver, unbounded_channel};
use tokio::task::coop::consume_budget;
use tokio::time::timeout;
use twofold_apinode_common::memory::{Purpose, Reservation};
use twofold_proto::error::{Error, ErrorCode};
use twofold_redis::fault::Fault;
use twofold_redis_engine::Stop;
use twofold_redis_lua::{
    fiber::{BusyFiber, Resume},
    limits::{Abort, INTERPRETERS, LUA_TIME, Signal, TOTAL_TIME},
    lock,
    pool::{self, Event, Input, Job, Link},
    source::Script,
};

use super::{Attempt, Caller};

const INTERPRETER_WAIT: Duration = Duration::from_secs(1);
/// SCRIPT KILL spares younger scripts: unlike in Redis, healthy ones run beside the one that is stuck.
const KILLABLE_AFTER: Duration = Duration::from_secs(1);

static RUNNING: Mutex<Vec<Running>> = Mutex::new(Vec::new());

struct Running {
    user: String,
    started: Instant,
    signal: Arc<Signal>,
}

/// Where a script runs.
enum Place {
    /// With what it gets when it is resumed next.
    Fiber(BusyFiber, Option<Resume>),
    Thread(UnboundedReceiver<Event>, mpsc::Sender<Vec<u8>>),
}

/// Dropping this stops the script.
pub(super) struct Execution {
    place: Place,
    script: Arc<Script>,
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
        let signal = Arc::new(Signal::new());
        let memory = Arc::new(Mutex::new(Reservation::new(caller.share().account(), Purpose::Scripts)));
        let Attempt { headroom, needs_thread, .. } = caller.attempt();
        let link =
            Link { channels: None, signal: signal.clone(), memory: memory.clone(), headroom: headroom.get() };
        let suits_fiber =
            input.is_some() && script.suits_fiber() && !needs_thread.get() && headroom.get() == 0;
        let job = Job { script: script.clone(), input, link };
        let place = match suits_fiber.then(BusyFiber::take).flatten() {
            Some(fiber) => Place::Fiber(fiber, Some(Resume::Run(job))),
            None => Box::pin(start_thread(job)).await?,
        };
        let started = Instant::now();
        lock(&RUNNING).push(Running { user: caller.user().into(), started, signal: signal.clone() });
        Ok(Execution { place, script, signal, started, lua_time: Duration::ZERO, _memory: memory })
    }

    /// Fails on time even if the interpreter is inside a long operation, so that locks are released. Records in `attempt` what the
    /// script needs to succeed.
    pub async fn next(&mut self, attempt: &Attempt) -> Result<Event, Fault> {
        consume_budget().await;
        let resumed = Instant::now();
        let event = match &mut self.place {
            Place::Fiber(fiber, resume) => Ok(resume.take().and_then(|resume| fiber.resume(resume))),
            Place::Thread(events, _) => {
                let event = timeout(LUA_TIME.saturating_sub(self.lua_time), events.recv()).await;
                self.lua_time += resumed.elapsed();
                event
            }
        };
        let abort = match (self.signal.get(), event) {
            (Some(abort), _) => *abort,
            (_, Err(_)) => Abort::LuaTime,
            (_, Ok(None)) => Abort::Abandoned,
            _ if self.lua_time > LUA_TIME => Abort::LuaTime,
            _ if resumed - self.started > TOTAL_TIME => Abort::TotalTime,
            (_, Ok(Some(event))) => return Ok(event),
        };
        match abort {
            Abort::Outgrown(bytes) => attempt.headroom.set(bytes),
            Abort::NeedsThread => {
                attempt.needs_thread.set(true);
                self.script.record_outgrown_fiber();
            }
            Abort::Killed | Abort::TotalTime | Abort::Panicked => attempt.is_killed.set(true),
            _ => {}
        }
        Err(abort.fault())
    }

    pub fn reply(&mut self, resp: Vec<u8>) {
        match &mut self.place {
            Place::Fiber(_, resume) => *resume = Some(Resume::Reply(resp)),
            // If the interpreter is gone, `next` reports it.
            Place::Thread(_, replies) => _ = replies.send(resp),
        }
    }
}

async fn start_thread(mut job: Job) -> Result<Place, Stop> {
    let Ok(Ok(permit)) = timeout(INTERPRETER_WAIT, pool::PERMITS.acquire()).await else {
        // All running scripts may be waiting for our locks, a cycle that the data nodes cannot see.
        return Err(
            Error::new(ErrorCode::Deadlock, format!("all {INTERPRETERS} Lua interpreters are busy")).into()
        );
    };
    let ((event_sender, events), (replies, reply_receiver)) = (unbounded_channel(), mpsc::channel());
    job.link.channels = Some((event_sender, reply_receiver));
    job.script.record_thread_run();
    pool::start(job, permit)
        .map_err(|error| Fault::reply(format!("ERR cannot start a Lua thread: {error}")))?;
    Ok(Place::Thread(events, replies))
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
