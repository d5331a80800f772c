//! Moves the writes from the source to this cluster.

use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};

use twofold_binlog::table::qualified;
use twofold_stream::{feed, replication::sources};

use super::{
    Console, Session, accounts,
    channels::{Channel, WAY_BACK},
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

/// The options of `twofold mysql cutover`.
pub struct Cutover<'a> {
    /// The link's name.
    pub name: &'a str,
    /// The source.
    pub settings: &'a Settings,
    /// Whether to make the source read-only. Otherwise the user has stopped its writers.
    pub stops_writes: bool,
    /// The host and the SQL port of an API node, from which the source is to replicate afterwards.
    pub way_back: Option<(String, u16)>,
    /// Whether to leave the cluster's global variables as they are.
    pub keeps_globals: bool,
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
        match Channel::list(&mut source).await? {
            Some(channels) => {
                channels.iter().filter(|channel| channel.name() != WAY_BACK).for_each(|channel| {
                    console.warn(&format!(
                        "the source is a replica of {}, whose writers you must have stopped",
                        channel.primary()
                    ));
                })
            }
            None => console.warn(
                "the user cannot see whether the source is a replica; if it is, it must have caught up",
            ),
        }
        self.catch_up(console, &mut source, &mut *session).await?;
        self.verify(console).await?;
        if !self.keeps_globals {
            let databases = self.databases(console).await?;
            globals::Changes::find(console, &mut source, &databases).await?.apply(console).await?;
        }
        let way_back = match &self.way_back {
            Some(address) => {
                Some(WayBack::prepare(console, &mut source, &mut *session, address, &origin).await?)
            }
            None => None,
        };
        *has_idle_channel = way_back.is_some();
        self.catch_up(console, &mut source, &mut *session).await?;

        let events = Enabled::read(console, &mut source, &self.databases(console).await?).await?;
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
            let end = source.position().await?;
            link::await_settled(handle, name, &end, async || Ok(())).await?;
            self.advance_counters(console, &mut source, &mut *session).await?;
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
            console.warn(&format!("cannot compare the accounts once more: {error}"));
        }
        if let Some(way_back) = &way_back
            && let Err(error) = way_back.resend(console, &mut *session).await
        {
            console.warn(&format!(
                "{error}; run ALTER TABLE … FORCE for the tables without a key, or the way back can stop at their rows"
            ));
            session = writer(console).await?;
        }
        events.enable(console, &mut *session).await;
        if events.are_running() && !self.stops_writes {
            console.warn("the source still runs its events; disable them there");
        }

        if self.stops_writes
            && !source.is_mariadb
            && source.execute("SET PERSIST super_read_only = ON").await.is_ok()
        {
            console.note("the source is read-only, also after a restart");
        } else if self.stops_writes {
            let exempt = if source.is_mariadb { ", except for administrators" } else { "" };
            console.note(&format!("the source is read-only until it restarts{exempt}; set {switch} in its option file to keep that"));
        }
        if !end.has_reached(&source.position().await?) {
            console.warn(&format!(
                "the source has logged further writes after {end}, which were not applied here"
            ));
        }
        match way_back {
            Some(way_back) => way_back
                .start(console, &mut source, epoch)
                .await
                .map_err(|error| error.within("the cutover is complete, but not the way back")),
            None => Ok(()),
        }
    }

    async fn databases(&self, console: &dyn Console) -> Result<Vec<String>> {
        Ok(State::read(console.handle(), self.name).await?.origin.databases.into_iter().collect())
    }

    /// Compares both sides, unless that was done since the last schema change. Only lost or wrong rows stop the cutover.
    async fn verify(&self, console: &dyn Console) -> Result<()> {
        let is_verified = Marks::read(console.handle(), self.name).await?.is_verified;
        let Some(jobs) = self.verify_jobs.filter(|_| !is_verified) else { return Ok(()) };
        let verified = verify(console, self.name, self.settings, jobs).await.map_err(|error| {
            Error::new(format!(
                "cannot compare both sides: {error}; nothing was changed, and --no-verify skips this step"
            ))
        })?;
        verified.wrong_definitions.iter().for_each(|line| console.warn(line));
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
