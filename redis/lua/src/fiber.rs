//! Interpreters that run on a connection's own thread, each on a stack of its own.
//!
//! A switch to such a *fiber* costs far less than one to another thread, and a script switches twice for each command. But a fiber
//! holds up all of the thread's connections, so a script that turns out to be large runs again in the
//! [pool](super::pool).

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::{Duration, Instant};

use corosensei::stack::DefaultStack;
use corosensei::{Coroutine, Yielder};
use rustix::time::{ClockId, clock_gettime};

use super::limits::{FIBER_TIME, FIBERS, STACK_BYTES};
use super::lua::Interpreter;
use super::pool::{Event, Job};

thread_local! {
    /// A stack, so that light traffic keeps using the fibers that have its scripts compiled.
    static IDLE: RefCell<Vec<Fiber>> = const { RefCell::new(Vec::new()) };
    static BUSY: Cell<usize> = const { Cell::new(0) };
}

/// Why a fiber is resumed.
pub enum Resume {
    /// Starts a script.
    Run(Job),
    /// The RESP reply to its last event.
    Reply(Vec<u8>),
    /// Abandons the script, if there is one, and ends the fiber.
    Exit,
}

/// Suspends the fiber in which it is called. Lua's callbacks must be `'static`, so they reach the fiber through a scoped function.
pub(super) struct Exchange {
    suspend: mlua::Function,
    event: Rc<Cell<Option<Event>>>,
    reply: Rc<Cell<Option<Vec<u8>>>>,
}

impl Exchange {
    /// Returns the reply, or `None` if the script is abandoned.
    pub fn ask(&self, event: Event) -> Option<Vec<u8>> {
        self.event.set(Some(event));
        self.suspend.call::<()>(()).ok().and_then(|()| self.reply.take())
    }
}

/// The [`FIBER_TIME`] of one run, which excludes its waits for commands.
///
/// On a busy machine, the thread can be preempted for that long. Reading its CPU time takes a system call, so only the second half
/// is measured that way.
pub(super) struct Allowance {
    next_reading: Cell<Instant>,
    /// The thread's CPU time at which it ends, once the first half has passed.
    end: Cell<Option<Duration>>,
}

impl Allowance {
    pub fn new() -> Allowance {
        Allowance { next_reading: Cell::new(Instant::now() + FIBER_TIME / 2), end: Cell::new(None) }
    }

    pub fn extend(&self, waited: Duration) {
        self.next_reading.set(self.next_reading.get() + waited);
    }

    pub fn is_spent(&self) -> bool {
        let now = Instant::now();
        if now < self.next_reading.get() {
            return false;
        }
        let used = Duration::try_from(clock_gettime(ClockId::ThreadCPUTime)).unwrap_or_default();
        let end = self.end.get().unwrap_or(used + FIBER_TIME / 2);
        self.end.set(Some(end));
        self.next_reading.set(now + end.saturating_sub(used));
        used >= end
    }
}

pub(super) struct Fiber {
    coroutine: Coroutine<Resume, Event, Option<Event>>,
}

/// A fiber that has a script.
pub struct BusyFiber {
    fiber: Option<Fiber>,
    is_finished: bool,
}

/// Runs jobs until the interpreter must be discarded, and returns the last one's result.
fn serve(yielder: &Yielder<Resume, Event>, mut resume: Resume) -> Option<Event> {
    let failed = |error| Some(Event::Finished(Err(format!("ERR cannot create a Lua interpreter: {error}"))));
    let mut interpreter = match Interpreter::new() {
        Ok(interpreter) => interpreter,
        Err(error) => return failed(error),
    };
    let (lua, event, reply) = (interpreter.lua(), Rc::new(Cell::new(None)), Rc::new(Cell::new(None)));
    let served = lua.scope(|scope| {
        let suspend = scope.create_function(|_, ()| {
            if let Some(Resume::Reply(resp)) = event.take().map(|event| yielder.suspend(event)) {
                reply.set(Some(resp));
            }
            Ok(())
        })?;
        lua.set_app_data(Rc::new(Exchange { suspend, event: event.clone(), reply: reply.clone() }));
        while let Resume::Run(job) = resume {
            let (result, is_reusable) = job.run_in(&mut interpreter);
            if !is_reusable {
                return Ok(Some(Event::Finished(result)));
            }
            resume = yielder.suspend(Event::Finished(result));
        }
        Ok(None)
    });
    served.unwrap_or_else(failed)
}

impl Drop for Fiber {
    /// Dropping a suspended coroutine would unwind its stack, which must not happen to the frames of Lua's C code.
    fn drop(&mut self) {
        while self.coroutine.started() && !self.coroutine.done() {
            self.coroutine.resume(Resume::Exit);
        }
    }
}

impl BusyFiber {
    /// Takes one of this thread's fibers, unless all are busy.
    pub fn take() -> Option<BusyFiber> {
        let new =
            || Some(Fiber { coroutine: Coroutine::with_stack(DefaultStack::new(STACK_BYTES).ok()?, serve) });
        let fiber = Some((BUSY.get() < FIBERS).then(|| IDLE.with_borrow_mut(Vec::pop).or_else(new))??);
        BUSY.set(BUSY.get() + 1);
        Some(BusyFiber { fiber, is_finished: false })
    }

    /// Runs the script up to its next event.
    pub fn resume(&mut self, resume: Resume) -> Option<Event> {
        let coroutine = &mut self.fiber.as_mut().filter(|fiber| !fiber.coroutine.done())?.coroutine;
        let event = match coroutine.resume(resume) {
            corosensei::CoroutineResult::Yield(event) => Some(event),
            corosensei::CoroutineResult::Return(event) => event,
        };
        self.is_finished = matches!(event, Some(Event::Finished(_)));
        event
    }
}

impl Drop for BusyFiber {
    fn drop(&mut self) {
        BUSY.set(BUSY.get() - 1);
        if let Some(fiber) = self.fiber.take().filter(|fiber| self.is_finished && !fiber.coroutine.done()) {
            // The list is gone only when the thread exits.
            let _ = IDLE.try_with(|idle| idle.borrow_mut().push(fiber));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn time_without_the_processor_does_not_count() {
        let allowance = Allowance::new();
        for _ in 0..4 {
            std::thread::sleep(FIBER_TIME);
            assert!(!allowance.is_spent());
        }
        let start = Instant::now();
        while !allowance.is_spent() {
            assert!(start.elapsed() < Duration::from_secs(60));
        }
    }
}
