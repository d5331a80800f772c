//! `twofold redis cutover`, which talks to the running import through a key of the cluster.

use std::{
    thread::sleep,
    time::{Duration, Instant},
};

use clap::Args;
use twofold_proto::error::counted;

use super::{
    START_OVER, expiry,
    state::{CUTOVER_KEY, Expiries, Phase, SKIPPED_KEY},
    target::Target,
    words,
};
use crate::redis::{
    endpoint::ClusterAccess,
    report::{self, Progress},
    stop::{Result, fail},
};

pub const COMPLETE: &str = "cut-over complete: applications can now use the cluster";

/// The values of the key. Any other value describes progress.
const REQUESTED: &str = "requested";
const DONE: &str = "done";
const FAILED: &str = "failed: ";
/// The key expires, so that neither side waits for a process that has exited.
const LIFETIME_SECONDS: &str = "30";
const REPORT_INTERVAL: Duration = Duration::from_secs(1);
const POLL_INTERVAL: Duration = Duration::from_millis(50);
const PATIENCE: Duration = Duration::from_secs(60);

/// Ends a running import, after you have stopped all writes to Redis.
///
/// Waits until the cluster has every write, and lets its keys expire from then on. Fails, and leaves the import running, if Redis
/// still receives writes.
#[derive(Args)]
pub struct Cutover {
    #[command(flatten)]
    cluster: ClusterAccess,
    /// Keep what has been applied so far, without the import process or Redis; later writes are lost
    #[arg(long)]
    force: bool,
}

impl Cutover {
    pub(in crate::redis) fn run(self) -> Result<()> {
        let mut target = Target::open(self.cluster.endpoint()?, PATIENCE)?;
        match target.state.phase {
            Phase::Absent => fail("no import is following a Redis server in this cluster"),
            Phase::Loading => fail("the import has not finished loading its snapshot"),
            Phase::Failed => fail(format!("the import has failed; {START_OVER}")),
            _ if self.force => finish(&mut target, &mut Request::local()),
            _ => ask(&mut target),
        }?;
        report::note(COMPLETE);
        Ok(())
    }
}

fn write(target: &mut Target, text: &str) -> Result<()> {
    target
        .request(|connection| connection.call(&["SET", CUTOVER_KEY, text, "EX", LIFETIME_SECONDS]))
        .map(drop)
}

fn read(target: &mut Target) -> Result<Option<String>> {
    target.request(|connection| connection.text(&["GET", CUTOVER_KEY]))
}

fn ask(target: &mut Target) -> Result<()> {
    write(target, REQUESTED)?;
    let mut progress = Progress::new();
    loop {
        sleep(POLL_INTERVAL);
        let Some(text) = read(target)? else {
            return fail(
                "the import does not respond; check its output, and run it again if it has exited, or specify --force",
            );
        };
        if text == DONE || text.starts_with(FAILED) {
            target.request(|connection| connection.call(&["DEL", CUTOVER_KEY]))?;
            return text.strip_prefix(FAILED).map_or(Ok(()), fail);
        }
        progress.show(|| if text == REQUESTED { "waiting for the import process".into() } else { text });
    }
}

/// A cut-over in progress.
pub struct Request {
    /// When to report to the process that waits for it, if there is one.
    report_due: Option<Instant>,
}

impl Request {
    /// A cut-over for which no other process waits.
    pub fn local() -> Request {
        Request { report_due: None }
    }

    pub fn poll(target: &mut Target) -> Result<Option<Request>> {
        Ok(read(target)?
            .filter(|text| text == REQUESTED)
            .map(|_| Request { report_due: Some(Instant::now()) }))
    }

    pub fn report(&mut self, target: &mut Target, text: impl FnOnce() -> String) -> Result<()> {
        let Some(due) = self.report_due.as_mut().filter(|due| Instant::now() >= **due) else { return Ok(()) };
        *due = Instant::now() + REPORT_INTERVAL;
        write(target, &text())
    }

    pub fn answer(self, target: &mut Target, outcome: &Result<()>) -> Result<()> {
        write(target, &outcome.as_ref().map_or_else(|stop| format!("{FAILED}{stop}"), |()| DONE.into()))
    }
}

/// Sets the real expiry times and removes the import's keys.
pub fn finish(target: &mut Target, request: &mut Request) -> Result<()> {
    target.enter(Phase::Finishing)?;
    if target.state.expiries != Expiries::Nothing {
        let mut progress = Progress::new();
        expiry::activate(target, |target, keys| {
            let text = || format!("setting expiry times: {} checked", counted(keys, "key"));
            progress.show(text);
            request.report(target, text)
        })?;
    }
    target.push(vec![(0, words(&[b"DEL", SKIPPED_KEY.as_bytes()]))])?;
    target.enter(Phase::Absent)
}
