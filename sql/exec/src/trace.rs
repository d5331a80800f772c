//! What EXPLAIN learns while operators are opened and run.

use std::{collections::BTreeMap, time::Duration};

use twofold_expr::batch::Batch;
use twofold_sql_plan::operators::Plan;

use super::{Env, Flow, Opened, Pending, Sink};

/// The reports of a statement's nodes.
#[derive(Default)]
pub(super) struct Trace {
    /// Operators are only opened. Those that would be opened later are opened at once, with estimated keys.
    pub dry: bool,
    pub spilled_bytes: u64,
    /// The session's count when the execution began.
    pub round_trips: u64,
    /// By the address of the node.
    reports: BTreeMap<*const Plan, Report>,
}

/// What is known about one node.
#[derive(Clone, Default)]
pub(super) struct Report {
    /// Of a scan: the access path that was chosen last.
    pub access: Option<AccessReport>,
    /// The decisions of `open`.
    pub notes: Vec<String>,
    /// Its work is part of a program on the data nodes.
    pub is_remote: bool,
    pub loops: u64,
    pub rows: u64,
    /// Of a query scan: the rows that the workers examined.
    pub examined: u64,
    /// Includes its inputs.
    pub time: Duration,
}

/// An access path, in the terms of MySQL's EXPLAIN.
#[derive(Clone, Default)]
pub(super) struct AccessReport {
    pub kind: &'static str,
    pub key: Option<String>,
    /// The length of the key columns that constants restrict.
    pub key_bytes: Option<usize>,
    /// The number of partitions, if it is known.
    pub partitions: Option<usize>,
    /// The most rows, if keys determine it.
    pub rows: Option<usize>,
    /// Where the filter is evaluated, and the requests that are made.
    pub extra: Vec<String>,
}

impl Trace {
    pub fn new(dry: bool, round_trips: u64) -> Trace {
        Trace { dry, round_trips, ..Trace::default() }
    }

    /// The report of a node that has been opened.
    pub fn get(&self, plan: &Plan) -> Option<&Report> {
        self.reports.get(&std::ptr::from_ref(plan))
    }
}

impl Env<'_> {
    /// The report of a node, if the statement is being explained.
    pub(super) fn report(&mut self, plan: &Plan) -> Option<&mut Report> {
        Some(self.trace.as_mut()?.reports.entry(std::ptr::from_ref(plan)).or_default())
    }

    pub(super) fn note(&mut self, plan: &Plan, note: impl FnOnce() -> String) {
        if let Some(report) = self.report(plan) {
            let note = note();
            if !report.notes.contains(&note) {
                report.notes.push(note);
            }
        }
    }

    pub(super) fn is_dry(&self) -> bool {
        self.trace.as_ref().is_some_and(|trace| trace.dry)
    }
}

/// Makes an operator count its rows and its time, if the statement is being explained.
pub(super) fn measured<'e>(plan: &'e Plan, mut opened: Opened<'e>, env: &mut Env<'e>) -> Opened<'e> {
    let Some(report) = env.report(plan) else { return opened };
    if let Some(pipeline) = opened.pipeline() {
        // Wrapping it would keep its parent from adding to the program.
        (report.is_remote, pipeline.top) = (true, plan);
        return opened;
    }
    let sorted = opened.sorted;
    timed(plan, opened).sorted(sorted)
}

pub(super) fn timed<'e>(plan: &'e Plan, opened: Opened<'e>) -> Opened<'e> {
    Opened::new(async move |env, sink| {
        let (start, mut timed) = (env.backend.clock(), Timed { rows: 0, time: Duration::ZERO, sink });
        let flow = opened.run(env, &mut timed).await;
        let Timed { rows, time: downstream, .. } = timed;
        let time = (env.backend.clock() - start).saturating_sub(downstream);
        if let Some(report) = env.report(plan) {
            (report.loops, report.rows, report.time) =
                (report.loops + 1, report.rows + rows, report.time + time);
        }
        flow
    })
}

/// Counts the rows that a consumer gets, and the time that it takes.
struct Timed<'s, 'e> {
    rows: u64,
    time: Duration,
    sink: &'s mut dyn Sink<'e>,
}

impl<'e> Sink<'e> for Timed<'_, 'e> {
    fn push<'a>(&'a mut self, env: &'a mut Env<'e>, batch: Batch) -> Pending<'a, Flow> {
        Box::pin(async move {
            if batch.is_empty() {
                return Ok(());
            }
            let start = env.backend.clock();
            self.rows += batch.len() as u64;
            let flow = self.sink.push(env, batch).await;
            self.time += env.backend.clock() - start;
            flow
        })
    }

    fn offset(&mut self) -> Option<&mut u64> {
        self.sink.offset()
    }
}
