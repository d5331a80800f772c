//! The interpreter threads, which start on demand, and the messages exchanged with them.

use std::io;
use std::sync::{Arc, Mutex, mpsc};
use std::thread;

use tokio::sync::mpsc::UnboundedSender;
use tokio::sync::{Semaphore, SemaphorePermit};
use twofold_apinode_common::memory::Reservation;
use twofold_redis::resp::Protocol;
use twofold_runtime::panics;

use super::limits::{Abort, INTERPRETERS, STACK_BYTES, Signal};
use super::lua::Interpreter;
use super::source::Script;
use crate::lock;

/// One permit for each interpreter thread.
pub static PERMITS: Semaphore = Semaphore::const_new(INTERPRETERS);
/// A stack, so that light traffic keeps using the threads that have its scripts compiled.
static IDLE: Mutex<Vec<mpsc::Sender<(Job, Permit)>>> = Mutex::new(Vec::new());

type Permit = SemaphorePermit<'static>;

/// One run of a script.
pub struct Job {
    /// The script.
    pub script: Arc<Script>,
    /// Without input, the script is only compiled.
    pub input: Option<Input>,
    /// The connection to the script's transaction.
    pub link: Link,
}

/// What a run of a script starts with.
pub struct Input {
    /// KEYS.
    pub keys: Vec<Vec<u8>>,
    /// ARGV.
    pub arguments: Vec<Vec<u8>>,
    /// The client's protocol, in which the result is encoded.
    pub protocol: Protocol,
    /// Pays for the keys and arguments until they are in the heap.
    pub memory: Reservation,
}

/// The interpreter's connection to the transaction. At most one message is in flight.
pub struct Link {
    /// The events, and one RESP reply for each `Call` or `MayCall`. A fiber has its own means.
    pub channels: Option<(UnboundedSender<Event>, mpsc::Receiver<Vec<u8>>)>,
    /// Stops the run.
    pub signal: Arc<Signal>,
    /// Pays for the growth of the heap and for buffers outside it, and finally for the result.
    pub memory: Arc<Mutex<Reservation>>,
    /// See `Attempt::headroom`.
    pub headroom: usize,
}

/// What an interpreter reports to the script's transaction.
pub enum Event {
    /// The script runs a command, and wants its reply in this protocol.
    Call(Vec<Vec<u8>>, Protocol),
    /// Asks whether the user has the privileges for a command.
    MayCall(Vec<Vec<u8>>),
    /// The script's RESP reply, or the error of a script that could not start. A raised signal overrides both.
    Finished(Result<Vec<u8>, String>),
}

/// Runs a job on an interpreter thread.
pub fn start(job: Job, permit: Permit) -> io::Result<()> {
    let idle = lock(&IDLE).pop();
    let thread = idle.map_or_else(spawn, Ok)?;
    thread.send((job, permit)).map_err(|_| io::ErrorKind::BrokenPipe.into())
}

impl Job {
    /// Returns the content of `Event::Finished`, and whether the interpreter can be used again.
    pub fn run_in(self, interpreter: &mut Interpreter) -> (Result<Vec<u8>, String>, bool) {
        let (signal, memory) = (self.link.signal.clone(), self.link.memory.clone());
        let run = || {
            panics::provoke("panic-in-script", &self.input.as_ref().map(|input| &input.arguments));
            interpreter.run(self)
        };
        let result = panics::catch(run).unwrap_or_else(|_| {
            let _ = signal.set(Abort::Panicked);
            Err(Abort::Panicked.fault().text().to_owned())
        });
        let is_reusable = signal.get().is_none() && interpreter.retain();
        // Only the result stays charged.
        let mut memory = lock(&memory);
        let unused = memory.bytes().saturating_sub(result.as_ref().map_or(0, Vec::len));
        memory.shrink(unused);
        (result, is_reusable)
    }
}

fn spawn() -> io::Result<mpsc::Sender<(Job, Permit)>> {
    let (sender, jobs) = mpsc::channel::<(Job, Permit)>();
    let this_thread = sender.clone();
    thread::Builder::new().name("lua".into()).stack_size(STACK_BYTES).spawn(move || {
        let mut reusable = None;
        for (job, permit) in jobs {
            let events = job.link.channels.as_ref().map(|(events, _)| events.clone());
            let result = match reusable.take().map_or_else(Interpreter::new, Ok) {
                Ok(mut interpreter) => {
                    let (result, is_reusable) = job.run_in(&mut interpreter);
                    reusable = is_reusable.then_some(interpreter);
                    result
                }
                Err(error) => Err(format!("ERR cannot create a Lua interpreter: {error}")),
            };
            // In this order, there are never more threads than permits.
            lock(&IDLE).push(this_thread.clone());
            drop(permit);
            let _ = events.map(|events| events.send(Event::Finished(result)));
        }
    })?;
    Ok(sender)
}
