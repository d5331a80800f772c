//! Tells a worker that is short of CPU time from one that hangs.

use std::{
    fs,
    path::PathBuf,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

/// What a worker's thread publishes. Aligned, so that workers share no cache line.
#[derive(Debug, Default)]
#[repr(align(128))]
pub struct Pulse {
    steps: AtomicU64,
    /// The thread's directory in `/proc`.
    task: OnceLock<PathBuf>,
}

impl Pulse {
    /// Names the calling thread as the worker's.
    pub fn attach(&self) {
        if let Ok(task) = fs::canonicalize("/proc/thread-self") {
            self.task.get_or_init(|| task);
        }
    }

    /// Counts a step. Only the worker's thread calls this.
    #[inline]
    pub fn beat(&self) {
        self.steps.store(self.steps.load(Ordering::Relaxed).wrapping_add(1), Ordering::Relaxed);
    }

    /// Whether the thread is running or waiting for a CPU, and its CPU time so far. See proc_pid_stat(5).
    fn scheduling(&self) -> Option<(bool, Duration)> {
        let read = |name| fs::read_to_string(self.task.get()?.join(name)).ok();
        let is_runnable = read("stat")?.rsplit_once(") ")?.1.starts_with('R');
        let nanos = read("schedstat")?.split(' ').next()?.parse().ok()?;
        Some((is_runnable, Duration::from_nanos(nanos)))
    }
}

/// Follows one worker from the node's thread.
#[derive(Debug)]
pub struct Vitals {
    pulse: Arc<Pulse>,
    /// The steps at the last look that found progress, and the thread's CPU time then.
    progressed: (u64, Duration),
}

impl Vitals {
    pub fn new(pulse: Arc<Pulse>) -> Vitals {
        Vitals { pulse, progressed: Default::default() }
    }

    /// The CPU time that the worker has used without finishing a step. `None` if it is blocked, or if that is unknown.
    pub fn stuck_for(&mut self) -> Option<Duration> {
        let (steps, scheduling) = (self.pulse.steps.load(Ordering::Relaxed), self.pulse.scheduling());
        if steps != self.progressed.0 {
            self.progressed = (steps, scheduling.unwrap_or_default().1);
            return Some(Duration::ZERO);
        }
        let (is_runnable, cpu_time) = scheduling?;
        is_runnable.then(|| cpu_time.saturating_sub(self.progressed.1))
    }
}

#[cfg(test)]
mod tests {
    use std::{sync::mpsc, thread};

    use super::*;

    #[test]
    fn a_worker_that_spins_or_blocks_is_not_excused() {
        let pulse = Arc::new(Pulse::default());
        let mut vitals = Vitals::new(pulse.clone());
        let ((commands, received), (attached, is_attached)) = (mpsc::channel::<()>(), mpsc::channel());
        let worker = thread::spawn(move || {
            pulse.attach();
            pulse.beat();
            attached.send(()).unwrap();
            while received.try_recv().is_err() {}
            _ = received.recv();
        });
        is_attached.recv().unwrap();
        assert_eq!(vitals.stuck_for(), Some(Duration::ZERO), "it has made a step");
        let mut reaches = |is_reached: fn(Option<Duration>) -> bool| {
            (0..10_000).any(|_| {
                thread::sleep(Duration::from_millis(2));
                is_reached(vitals.stuck_for())
            })
        };
        assert!(reaches(|stuck| stuck.is_none_or(|span| span > Duration::from_millis(20))), "it spins");
        commands.send(()).unwrap();
        assert!(reaches(|stuck| stuck.is_none()), "it blocks");
        drop(commands);
        worker.join().unwrap();
    }
}
