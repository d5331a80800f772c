//! Moves the writes from the source to this cluster.

use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};

use twofold_binlog::table::qualified;
use twofold_stream::{feed, replication::sources};

use super::{
    Console, Session, accounts,
    apply::has_changes,
    channels::{Channel, WAY_BACK},
    check::{Exceptions, Findings, Level, Subject},
    events::Enabled,
    globals, inventory,
    link::{self, State},
    marks::Marks,
    source::{Settings, Source},
    verify::verify,
    way_back::WayBack,
    writer,
};
use crate::{Error, Result};

const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// The most differences that an error quotes.
const QUOTED_MAX: usize = 20;
/// The source's writes are stopped only once the link catches up within this time.
const LAG_MAX: Duration = Duration::from_millis(700);
/// Where `read_only` does not stop every writer, the databases must go without a change for this long.
const QUIET_TIME: Duration = Duration::from_secs(1);
const REFUSED: &str = "the cutover has not begun";

/// The options of `twofold mysql cutover`.
pub struct Cutover<'a> {
    /// The link's name.
    pub name: &'a str,
    /// The source.
    pub settings: &'a Settings,
    /// Whether to make the source read-only. Otherwise the user has stopped its writers.
    pub stops_writes: bool,
    /// Whether the user has stopped the writers that `read_only` does not stop.
    pub are_writers_stopped: bool,
    /// The host and the SQL port of an API node, from which the source is to replicate afterwards.
    pub way_back: Option<(String, u16)>,
    /// What may differ from the source.
    pub exceptions: Exceptions,
    /// The longest wait for the link to catch up.
    pub timeout: Duration,
    /// The longest pause, after which the source becomes writable again.
    pub pause_max: Duration,
    /// Unless the comparison of both sides is to be skipped, its connections on each side.
    pub verify_jobs: Option<usize>,
}

impl Cutover<'_> {
    /// Runs the cutover. If it fails before the databases are writable here, the source is as it was.
    pub async fn run(self, console: &dyn Console) -> Result<()> {
        let mut has_idle_channel = false;
        let result = self.switch(console, &mut has_idle_channel).await;
        if has_idle_channel
            && let Err(error) =
                async { WayBack::discard(console.handle(), &mut Source::open(self.settings).await?).await }
                    .await
        {
            console.warn(&format!("cannot remove the source's replication channel 'twofold': {error}"));
        }
        result
    }

    /// `has_idle_channel` is set while the way back is prepared, but the source still has the only writable copy.
    async fn switch(&self, console: &dyn Console, has_idle_channel: &mut bool) -> Result<()> {
        let (handle, name) = (console.handle(), self.name);
        let (State { origin, .. }, applied) = link::following(handle, name).await?;
        let mut source = Source::open(self.settings).await?;
        origin.check_server(&mut source, &applied).await?;
        source.execute(&format!("SET lock_wait_timeout = {}", self.pause_max.as_secs().max(1))).await?;
        let mut session = writer(console).await?;
        let gap = gap_of_read_only(&mut source).await?;
        if let Some(gap) = gap.as_ref().filter(|_| self.stops_writes && !self.are_writers_stopped) {
            return Err(Error::new(format!("{REFUSED}: {gap}, and specify --writers-stopped")));
        }
        let (first, began) = (source.position().await?, Instant::now());
        self.catch_up(console, &mut source, &mut *session).await?;
        let (scope, databases) = (origin.scope(), self.databases(console).await?);
        let subject =
            Subject { scope: &scope, databases: &databases, follows: true, exceptions: self.exceptions };
        let mut findings = Findings::default();
        self.verify(console, &subject, &mut findings).await?;
        let globals = globals::Changes::find(console, &mut source, &subject, &mut findings).await?;
        let events = Enabled::read(&mut source, &mut *session, &subject, &mut findings).await?;
        if events.are_running() && !self.stops_writes {
            let text = "the source would go on running its events; disable them there, and enable them here afterwards";
            findings.add(Level::Problem, text);
        }
        std::mem::take(&mut findings).report(console, REFUSED)?;
        globals.apply(console).await?;
        let way_back = match &self.way_back {
            Some(address) => Some(
                WayBack::prepare(console, &mut source, &mut *session, address, &origin, self.stops_writes)
                    .await?,
            ),
            None => None,
        };
        *has_idle_channel = way_back.is_some();
        self.catch_up(console, &mut source, &mut *session).await?;

        // They can have changed during that wait.
        let events = Enabled::read(&mut source, &mut *session, &subject, &mut Findings::default()).await?;
        let switch = if source.is_mariadb { "read_only" } else { "super_read_only" };
        let mut stop = format!("SET GLOBAL {switch} = ON");
        let mut restore = format!(
            "SET GLOBAL {switch} = {}, read_only = {}",
            source.variable(switch).await?,
            source.variable("read_only").await?
        );
        // MariaDB's read_only does not stop the events of an administrator.
        if source.is_mariadb && events.are_running() {
            stop += ", event_scheduler = OFF";
            restore += ", event_scheduler = ON";
        }
        let start = Instant::now();
        if self.stops_writes {
            source.execute(&stop).await.map_err(|error| {
                let remedy = "use --from with an administrator, or stop the writers and specify --keep-source-writable";
                Error::new(format!("cannot make the source read-only: {error}; {remedy}"))
            })?;
        }
        let drain = async {
            await_primaries(&mut source, async || Ok(())).await?;
            let (end, ended) = (source.position().await?, Instant::now());
            link::await_settled(handle, name, &end, async || Ok(())).await?;
            self.advance_counters(console, &mut source, &mut *session).await?;
            if gap.is_some() || !self.stops_writes {
                let quiet = if first.has_reached(&end) { began } else { ended }.elapsed();
                tokio::time::sleep(QUIET_TIME.min(self.pause_max / 2).saturating_sub(quiet)).await;
                await_primaries(&mut source, async || Ok(())).await?;
            }
            if has_changes(handle, self.settings, &mut source, scope.clone(), &end).await? {
                return Err(Error::new(
                    "the source still takes writes for these databases; stop their writers",
                ));
            }
            if let Some(way_back) = &way_back {
                way_back.record(handle).await?;
                way_back.lock_resent(&mut *session).await?;
            }
            // This makes the rows durable, and separates them from the writes that the way back must carry.
            Ok((end, feed::head(handle).await?.epoch))
        };
        let late = Error::new(format!("the link did not catch up within {} s", self.pause_max.as_secs()));
        let (end, epoch) = match tokio::time::timeout(self.pause_max, drain).await.unwrap_or(Err(late)) {
            Ok(drained) => drained,
            Err(error) if !self.stops_writes => return Err(error),
            Err(error) => {
                let restored = async { Source::open(self.settings).await?.execute(&restore).await };
                return Err(match restored.await {
                    Ok(()) => error.within("the cutover was undone, and the source takes writes again"),
                    Err(other) => Error::new(format!(
                        "{error}; the source is still read-only ({other}), so run {restore}"
                    )),
                });
            }
        };
        let mut origin = State::read(handle, name).await?.origin;
        link::remove(handle, name).await?;
        *has_idle_channel = false;
        console.note(&format!(
            "the databases are writable here, after a pause of {:.2} s, at {end}",
            start.elapsed().as_secs_f64()
        ));
        sources::remove_unused(handle).await?;
        // The log lacks changes that were made with `sql_log_bin = 0`, or directly in the source's tables.
        if origin.accounts.is_some()
            && let Err(error) = accounts::follow(console, &mut source, None, &mut origin).await
        {
            findings.add(Level::Problem, format!("the accounts may differ from the source's: {error}"));
        }
        if let Some(way_back) = &way_back
            && let Err(error) = way_back.resend(console, &mut *session).await
        {
            console.warn(&format!(
                "{error}; run ALTER TABLE … FORCE for the tables without a key, or the way back can stop at their rows"
            ));
            session = writer(console).await?;
        }
        events.enable(console, &mut *session, &subject, &mut findings).await;

        if self.stops_writes && !source.is_mariadb {
            match source.execute("SET PERSIST super_read_only = ON").await {
                Ok(()) => console.note("the source is read-only"),
                Err(error) => findings.add(
                    Level::Problem,
                    format!(
                        "the source is read-only until it restarts ({error}); set {switch} in its option file"
                    ),
                ),
            }
        }
        match has_changes(handle, self.settings, &mut source, scope.clone(), &end).await {
            Ok(false) => {}
            Ok(true) => findings.add(
                Level::Problem,
                format!("the cluster lacks writes that the source has logged after {end}"),
            ),
            Err(error) => {
                findings.add(Level::Problem, format!("the source may have taken writes after {end}: {error}"))
            }
        }
        if let Some(way_back) = way_back
            && let Err(error) = way_back.start(console, &mut source, epoch).await
        {
            findings.add(Level::Problem, format!("the way back has not started: {error}"));
        }
        findings.report(console, "the cutover is complete, but")
    }

    async fn databases(&self, console: &dyn Console) -> Result<Vec<String>> {
        Ok(State::read(console.handle(), self.name).await?.origin.databases.into_iter().collect())
    }

    /// Compares both sides. An earlier comparison does not count, because the source can have taken writes that it has not logged.
    async fn verify(
        &self,
        console: &dyn Console,
        subject: &Subject<'_>,
        findings: &mut Findings,
    ) -> Result<()> {
        let Some(jobs) = self.verify_jobs else { return Ok(()) };
        let verified = verify(console, self.name, self.settings, jobs).await.map_err(|error| {
            Error::new(format!(
                "cannot compare both sides: {error}; nothing was changed, and --no-verify skips this step"
            ))
        })?;
        verified.wrong_definitions.iter().for_each(|line| findings.add_unsupported(subject, line));
        console.note(&verified.summary());
        match &verified.wrong_rows[..] {
            [] => Ok(()),
            lines => Err(Error::new(format!(
                "rows differ, so nothing was changed; `twofold mysql recopy DATABASE.TABLE` copies a table again:\n{}",
                lines[..lines.len().min(QUOTED_MAX)].join("\n")
            ))),
        }
    }

    /// Waits until the link is close behind the source.
    async fn catch_up(
        &self,
        console: &dyn Console,
        source: &mut Source,
        session: &mut (dyn Session + 'static),
    ) -> Result<()> {
        self.advance_counters(console, source, session).await?;
        let start = Instant::now();
        let check_time = async || match start.elapsed() < self.timeout {
            true => Ok(()),
            false => Err(Error::new(format!(
                "the link is still behind after {} s; nothing was changed",
                self.timeout.as_secs()
            ))),
        };
        loop {
            let round = Instant::now();
            await_primaries(source, &check_time).await?;
            link::await_position(console.handle(), self.name, &source.position().await?, &check_time).await?;
            if round.elapsed() <= LAG_MAX && Marks::read(console.handle(), self.name).await?.stale.is_empty()
            {
                return Ok(());
            }
            check_time().await?;
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// The source's AUTO_INCREMENT counters can be ahead of its rows, and their values must not be used again.
    async fn advance_counters(
        &self,
        console: &dyn Console,
        source: &mut Source,
        session: &mut (dyn Session + 'static),
    ) -> Result<()> {
        let databases = self.databases(console).await?;
        let (theirs, ours) =
            (inventory::counters(source, &databases).await?, inventory::counters(session, &databases).await?);
        for (table, next) in
            theirs.iter().filter(|(table, next)| ours.get(table).is_some_and(|own| own < next))
        {
            session.execute(format!("ALTER TABLE {} AUTO_INCREMENT = {next}", qualified(table))).await?;
        }
        Ok(())
    }
}

/// Why `read_only` would not keep out all writes, with the remedy.
async fn gap_of_read_only(source: &mut Source) -> Result<Option<String>> {
    let channels = Channel::list(source).await?;
    let channel = channels.iter().flatten().find(|channel| channel.name() != WAY_BACK);
    let gaps = [
        channel.map(|channel| {
            format!("the source is a replica of {}; stop the writers and events there", channel.primary())
        }),
        channels
            .is_none()
            .then(|| "the user cannot see whether the source is a replica; if so, let it catch up".into()),
        (!source.variable("group_replication_group_name").await?.is_empty())
            .then(|| "the source is in a replication group; stop the writers of the other members".into()),
        source.is_mariadb.then(|| "MariaDB's read_only exempts administrators; stop such writers".into()),
        (source.variable("persisted_globals_load").await? != "ON")
            .then(|| "read_only ends when the source restarts; add it to its option file".into()),
    ];
    Ok(gaps.into_iter().flatten().reduce(|all, gap: String| format!("{all}; {gap}")))
}

/// If the source is itself a replica, waits until it has applied what it has received. `meanwhile` can end the wait with an error.
async fn await_primaries(source: &mut Source, mut meanwhile: impl AsyncFnMut() -> Result<()>) -> Result<()> {
    let mut wanted = BTreeMap::new();
    loop {
        let mut is_behind = false;
        for channel in
            Channel::list(source).await?.iter().flatten().filter(|channel| channel.name() != WAY_BACK)
        {
            let primary = channel.primary();
            if !channel.is_receiving() || !channel.is_applying() {
                return Err(Error::new(format!(
                    "the source is a replica of {primary} that is not running, and may lack rows; start it, or remove its channel with \
                     RESET REPLICA ALL"
                )));
            }
            is_behind |= channel.applied()
                < *wanted.entry(channel.name().to_owned()).or_insert_with(|| channel.received());
        }
        if !is_behind {
            return Ok(());
        }
        meanwhile().await.map_err(|error| error.within("the source is a replica that has not caught up"))?;
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}
