//! Applies the command stream until the cut-over.

use std::time::{Duration, Instant};

use indicatif::HumanBytes;
use twofold_proto::error::counted;
use twofold_redis::{layout::DATABASES, resp::Reply};

use super::{
    Words,
    cutover::{self, Request},
    expiry,
    rewrite::{Rewriter, is_control},
    skipped::Skipped,
    source::{Latest, Source},
    target::Target,
};
use crate::redis::{
    connection::{MESSAGE_BYTES_MAX, read_reply},
    now, parse,
    report::{self, Progress},
    stop::{Result, Stop, fail},
};

const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// A cut-over requires that the source receive no write for this long.
const QUIET_PERIOD: Duration = Duration::from_secs(1);

pub struct Follower {
    source: Source,
    target: Target,
    skipped: Skipped,
    progress: Progress,
    /// The number of commands read that change data.
    commands: usize,
    /// The number of those that cannot be the result of expiry or eviction.
    writes: usize,
    /// The number of the others.
    deletions: u64,
    /// The database of the last command read.
    db: u64,
    /// Set during a cut-over from a replica. It has no count of expired keys, so each deleted key is looked up.
    examines_deletions: bool,
}

/// The counts at a moment at which the import had caught up.
#[derive(Clone, Copy)]
struct Quiet {
    latest: Latest,
    writes: usize,
    deletions: u64,
}

impl Follower {
    pub fn new(source: Source, target: Target, skipped: Skipped) -> Follower {
        let (db, progress) = (target.state.db, Progress::new());
        Follower {
            source,
            target,
            skipped,
            progress,
            commands: 0,
            writes: 0,
            deletions: 0,
            db,
            examines_deletions: false,
        }
    }

    pub fn run(mut self, cuts_over: bool) -> Result<()> {
        if cuts_over {
            let mut request = Request::local();
            return self.await_quiet(&mut request)?.and_then(|quiet| self.finish(&mut request, quiet));
        }
        report::note("following Redis; to finish, stop its writers and run `twofold redis cutover`");
        loop {
            let polled = Instant::now();
            while polled.elapsed() < POLL_INTERVAL {
                self.step()?;
            }
            let Some(mut request) = Request::poll(&mut self.target)? else { continue };
            let outcome = match self.await_quiet(&mut request) {
                Ok(Ok(quiet)) => self.finish(&mut request, quiet),
                Ok(Err(obstacle)) => {
                    self.examines_deletions = false;
                    let text = format!("{obstacle}; the import continues");
                    report::note(&text);
                    request.answer(&mut self.target, &fail(text))?;
                    continue;
                }
                Err(stop) => Err(stop),
            };
            let answered = request.answer(&mut self.target, &outcome);
            return outcome.and(answered);
        }
    }

    /// Applies one command or transaction, or commits the batch if the stream is idle.
    fn step(&mut self) -> Result<()> {
        let timeout = if self.target.is_committed() { POLL_INTERVAL } else { Duration::ZERO };
        match self.source.stream.wait(timeout) {
            Ok(true) => self.apply()?,
            idle => self.target.commit().and(idle).map(drop)?,
        }
        let (mut link, position) = (self.source.link(), &mut self.target.state.position);
        position.history.clone_from(&link.received.history);
        if self.target.is_committed() {
            link.applied = self.target.state.position.offset;
        }
        let (behind, is_up) = (link.received.offset - self.source.stream.offset, link.is_up);
        drop(link);
        self.progress.show(|| {
            let seconds =
                if behind == 0 { 0.0 } else { (now() - self.source.stream.arrival) as f64 / 1000.0 };
            let lag = if is_up {
                format!("lag {seconds:.1} s ({})", HumanBytes(behind))
            } else {
                "disconnected".into()
            };
            format!("following: {}, {lag}", counted(self.commands, "command"))
        });
        Ok(())
    }

    fn apply(&mut self) -> Result<()> {
        let (commands, db) = (self.read_transaction()?, self.target.state.db);
        // A transaction cannot swap databases, and has to lock every key to flush one.
        let needs_steps = matches!(&commands[0][0][..], b"FLUSHALL" | b"FLUSHDB")
            || commands.iter().any(|command| command[0] == b"SWAPDB");
        let (state, arrival) = (&mut self.target.state, self.source.stream.arrival);
        let mut rewriter = Rewriter {
            skipped: &mut self.skipped,
            db,
            arrival,
            expiries: &mut state.expiries,
            output: Vec::new(),
        };
        for command in commands {
            let args: Vec<&[u8]> = command.iter().map(Vec::as_slice).collect();
            rewriter.rewrite(&args)?;
        }
        let Rewriter { db, output, .. } = rewriter;
        (state.db, state.position.offset) = (db, self.source.stream.offset);
        if needs_steps { self.target.run_in_steps(output) } else { self.target.push(output) }
    }

    /// Reads one command, or all from MULTI to EXEC.
    fn read_transaction(&mut self) -> Result<Vec<Words>> {
        let (start, mut commands) = (self.source.stream.offset, vec![self.read_command()?]);
        while commands[0][0] == b"MULTI" && commands[commands.len() - 1][0] != b"EXEC" {
            if self.source.stream.offset - start > MESSAGE_BYTES_MAX {
                return fail("Redis replicated a transaction of more than 1 GiB");
            }
            commands.push(self.read_command()?);
        }
        Ok(commands)
    }

    /// The result is not empty, and its name is in upper case.
    fn read_command(&mut self) -> Result<Words> {
        let items = read_reply(&mut self.source.stream)?.into_items().into_iter();
        let words: Option<Words> =
            items.map(|item| if let Reply::Bulk(word) = item { Some(word) } else { None }).collect();
        let Some(mut words) = words.filter(|words| !words.is_empty()) else {
            return fail("the replication stream contains something other than a command");
        };
        words[0].make_ascii_uppercase();
        if let [name, db] = &words[..]
            && name == b"SELECT"
        {
            self.db = parse(db).unwrap_or(self.db);
        }
        if !is_control(&words[0]) {
            self.commands += 1;
            match &words[..] {
                [name, key] if matches!(&name[..], b"DEL" | b"UNLINK") && self.may_have_expired(key)? => {
                    self.deletions += 1
                }
                _ => self.writes += 1,
            }
        }
        Ok(words)
    }

    fn may_have_expired(&mut self, key: &[u8]) -> Result<bool> {
        let is_imported = self.db < DATABASES.into() && !self.skipped.contains(self.db, key);
        Ok(!(self.examines_deletions && is_imported && expiry::is_alive(&mut self.target, self.db, key)?))
    }

    /// Whether a client has written since then. Deletions count as far as expiry and eviction up to `latest` do not explain them.
    fn has_writes_since(&self, quiet: Quiet, latest: Option<Latest>) -> bool {
        let removed = latest.and_then(|latest| latest.removed_keys?.checked_sub(quiet.latest.removed_keys?));
        self.writes != quiet.writes
            || removed.is_some_and(|removed| self.deletions - quiet.deletions > removed)
    }

    /// Catches up, and checks that the source is idle. After the inner error, the import can continue.
    fn await_quiet(&mut self, request: &mut Request) -> Result<Result<Quiet>> {
        let (mut first, obstacle) = (None, |stop: Stop| Ok(Err(stop.about("cannot cut over"))));
        loop {
            let (latest, sampled) = match self.source.latest() {
                Ok(latest) => (latest, Instant::now()),
                Err(stop) => return obstacle(stop),
            };
            while self.source.stream.offset < latest.offset {
                let behind = HumanBytes(latest.offset - self.source.stream.offset);
                request.report(&mut self.target, || format!("catching up: {behind} left"))?;
                self.step()?;
            }
            self.target.commit()?;
            self.examines_deletions = latest.removed_keys.is_none();
            let now = Quiet { latest, writes: self.writes, deletions: self.deletions };
            let (since, quiet) = *first.get_or_insert((sampled, now));
            if self.has_writes_since(quiet, Some(latest)) {
                return obstacle(Stop::Permanent("Redis still receives writes".into()));
            }
            if sampled - since >= QUIET_PERIOD {
                return Ok(Ok(now));
            }
            std::thread::sleep(QUIET_PERIOD.saturating_sub(since.elapsed()));
        }
    }

    fn finish(&mut self, request: &mut Request, quiet: Quiet) -> Result<()> {
        cutover::finish(&mut self.target, request)?;
        if self.skipped.count() > 0 {
            report::note(&format!("{} skipped", counted(self.skipped.count(), "key")));
        }
        // The source may have been shut down by now, which ends the stream with an error.
        let latest = self.source.latest().ok();
        while self.writes == quiet.writes
            && latest.is_none_or(|latest| self.source.stream.offset < latest.offset)
            && matches!(self.source.stream.wait(latest.map_or(Duration::ZERO, |_| POLL_INTERVAL)), Ok(true))
            && self.read_command().is_ok()
        {}
        if self.has_writes_since(quiet, latest) {
            return fail(
                "Redis received writes during the cut-over; the cluster has only the data from before them",
            );
        }
        report::note(cutover::COMPLETE);
        Ok(())
    }
}
