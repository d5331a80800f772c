//! Measures callers that each wait for a response before they send their next request.

use std::{error::Error, time::Duration};

use tokio::{
    task::JoinSet,
    time::{sleep, timeout},
};
use twofold_runtime::Clock;

use crate::{
    cpu::Processes,
    measure::{Schedule, Tally, Window},
    report::PhaseResult,
};

/// How long connecting, or the last response, may take.
pub const PATIENCE: Duration = Duration::from_secs(30);

pub type Fallible<T> = Result<T, Box<dyn Error>>;

/// One measurement.
pub struct Load {
    pub phase: &'static str,
    /// Requests per second of all callers, if they are limited.
    pub rate: Option<f64>,
    pub warm_up: Duration,
    pub measure: Duration,
}

impl Load {
    /// Each caller sends one request, notes its failures, and returns the number of operations that succeeded.
    pub async fn run(
        &self,
        callers: Vec<impl AsyncFnMut(&mut Tally) -> Fallible<u64> + 'static>,
        processes: &Processes,
    ) -> Fallible<PhaseResult> {
        let window = Window::timed(Clock.now(), self.warm_up, self.measure, Duration::from_millis(100));
        let (count, mut tasks) = (callers.len(), JoinSet::new());
        for (number, mut call) in callers.into_iter().enumerate() {
            let mut schedule = self.rate.map(|rate| Schedule::new(window.start, rate, number, count));
            tasks.spawn_local(async move {
                let mut tally = Tally::default();
                while Clock.now() < window.end {
                    let began = Schedule::wait(&mut schedule, window.end).await;
                    let done = call(&mut tally).await?;
                    let now = Clock.now();
                    if window.counts(now) {
                        tally.done += done;
                        tally.latencies.add(now.since(began).as_nanos() as u64);
                    }
                }
                Fallible::Ok(tally)
            });
        }
        sleep(window.from.since(Clock.now())).await;
        let before = processes.sample();
        sleep(window.until.since(Clock.now())).await;
        let (usage, mut tally) = (processes.between(&before, &processes.sample()), Tally::default());
        for part in timeout(PATIENCE, tasks.join_all()).await? {
            tally.merge(part?);
        }
        Ok(PhaseResult::new(self.phase, 1, self.measure.as_secs_f64(), tally, &usage))
    }
}
