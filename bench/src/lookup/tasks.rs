//! The workload of a thread through the ordinary client: one task for each definer, which sends batches.

use std::{
    cell::RefCell,
    rc::Rc,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
        mpsc::Sender,
    },
    time::Duration,
};

use tokio::{
    sync::mpsc::{UnboundedSender, unbounded_channel},
    task::JoinSet,
    time::sleep,
};
use twofold_client::{Builder, Cluster, Table, TypedTable};
use twofold_proto::operation::OperationKind;
use twofold_runtime::{Clock, thread};

use super::{
    definers::{Outcome, Plan},
    records::{self, Row},
};
use crate::{
    Failure,
    measure::{Schedule, Tally},
};

/// How often, and how many times, a thread looks for a table that another client has just created.
const TABLE_POLL: Duration = Duration::from_millis(1);
const TABLE_POLLS_MAX: usize = 10_000;

/// A thread with its own client. It ends when this is dropped.
#[derive(Debug)]
pub struct Tasks(UnboundedSender<Plan>);

impl Tasks {
    /// Connects, and then runs each plan on `table`, with records if `is_typed`. `progress` counts the results of the current plan.
    ///
    /// # Errors
    /// If the thread cannot start or connect.
    pub fn start(
        builder: Builder,
        (table, is_typed): (String, bool),
        outcomes: Sender<Outcome>,
        progress: Arc<AtomicU64>,
    ) -> Result<Tasks, Failure> {
        let ((plans, mut planned), (connected, connecting)) =
            (unbounded_channel(), std::sync::mpsc::channel());
        let serve = move || async move {
            let cluster = builder.connect_here().await;
            connected.send(cluster.as_ref().map(drop).map_err(ToString::to_string)).ok()?;
            let cluster = cluster.ok()?;
            while let Some(plan) = planned.recv().await {
                outcomes.send(run(&cluster, (&table, is_typed), plan, &progress).await).ok()?;
            }
            Some(())
        };
        thread::spawn("tasks", serve).map_err(|error| format!("cannot start a client thread: {error}"))?;
        connecting.recv().map_err(|_| "a client thread exited unexpectedly")??;
        Ok(Tasks(plans))
    }

    /// Starts a phase. If the thread has exited, the caller notices that no results arrive.
    pub fn tell(&self, plan: Plan) {
        let _ = self.0.send(plan);
    }
}

async fn find_table(cluster: &Cluster, name: &str, plan: &Plan) -> Option<Table> {
    for _ in 0..TABLE_POLLS_MAX {
        match cluster.table(name) {
            Ok(table) if plan.operations.is_for(&table) => return Some(table),
            _ => sleep(TABLE_POLL).await,
        }
    }
    None
}

async fn run(
    cluster: &Cluster,
    (name, is_typed): (&str, bool),
    plan: Plan,
    progress: &Arc<AtomicU64>,
) -> Outcome {
    let mut outcome = Outcome { tally: Tally::default(), finished: plan.window.start };
    progress.store(0, Ordering::Relaxed);
    let Some(table) = find_table(cluster, name, &plan).await else {
        outcome.tally.fail("the table was dropped or replaced");
        return outcome;
    };
    let typed = match is_typed.then(|| table.typed()).transpose() {
        Ok(typed) => typed,
        Err(error) => {
            outcome.tally.fail(error.to_string());
            return outcome;
        }
    };
    sleep(plan.window.start.since(Clock.now())).await;
    let (cluster, definers, schedule) =
        (cluster.with_durability(plan.durability), plan.definers, plan.schedule);
    let (shared, mut tasks) = (Rc::new(RefCell::new((plan, outcome))), JoinSet::new());
    for number in 0..definers {
        let schedule = schedule.map(|schedule| schedule.share(number, definers));
        let tables = (table.clone(), typed.clone());
        tasks.spawn_local(define(cluster.clone(), tables, schedule, shared.clone(), progress.clone()));
    }
    tasks.join_all().await;
    Rc::into_inner(shared).expect("all tasks have ended").into_inner().1
}

/// Sends one batch after another until the phase ends.
async fn define(
    cluster: Cluster,
    (table, typed): (Table, Option<TypedTable<Row>>),
    mut schedule: Option<Schedule>,
    shared: Rc<RefCell<(Plan, Outcome)>>,
    progress: Arc<AtomicU64>,
) {
    let (window, kind, mut keys) =
        (shared.borrow().0.window, shared.borrow().0.operations.kind(), Vec::new());
    loop {
        let began = Schedule::wait(&mut schedule, window.end).await;
        {
            let plan = &mut shared.borrow_mut().0;
            keys.clear();
            keys.extend((0..plan.next_batch(Clock.now())).map_while(|_| plan.draw.next()));
        }
        if keys.is_empty() {
            return;
        }
        let faults = match typed.as_ref().filter(|_| kind != OperationKind::Delete) {
            Some(typed) => {
                let counter = progress.load(Ordering::Relaxed) as u32;
                records::run_batch((&cluster, typed), kind, (&keys, counter)).await
            }
            None => run_batch(&cluster, &table, &keys, &shared).await,
        };
        let (now, outcome) = (Clock.now(), &mut shared.borrow_mut().1);
        if window.counts(now) {
            for _ in faults.len()..keys.len() {
                outcome.tally.done += 1;
                outcome.tally.latencies.add(now.since(began).as_nanos() as u64);
            }
        }
        faults.into_iter().for_each(|reason| outcome.tally.fail(reason));
        outcome.finished = now;
        progress.fetch_add(keys.len() as u64, Ordering::Relaxed);
    }
}

/// Runs one batch by the names of columns, and describes each operation that has failed.
async fn run_batch(
    cluster: &Cluster,
    table: &Table,
    keys: &[u64],
    shared: &RefCell<(Plan, Outcome)>,
) -> Vec<String> {
    let operations: Vec<_> =
        keys.iter().map(|&key| shared.borrow_mut().0.operations.by_names(table, key)).collect();
    let results = cluster.batch(operations).await.unwrap_or_else(|error| vec![Err(error); keys.len()]);
    let operations = &shared.borrow().0.operations;
    keys.iter()
        .zip(&results)
        .filter_map(|(&key, result)| operations.check_outcome(key, result).err())
        .collect()
}
