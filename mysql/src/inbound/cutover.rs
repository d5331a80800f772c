//! Moves the writes from the source to this cluster.

use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};

use twofold_binlog::table::qualified;
use twofold_sql::bind::TableName;
use twofold_stream::{feed, replication::sources};

use super::{
    Console, Session,
    inventory::in_list,
    link::{self, State},
    source::{Settings, Source},
    way_back::WayBack,
    writer,
};
use crate::{Error, Result};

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
    /// The longest wait for the link to catch up.
    pub timeout: Duration,
    /// The longest pause, after which the source becomes writable again.
    pub pause_max: Duration,
}

impl Cutover<'_> {
    /// Runs the cutover. If it fails before the databases are writable here, the source is as it was.
    pub async fn run(self, console: &dyn Console) -> Result<()> {
        let mut has_idle_channel = false;
        let result = self.switch(console, &mut has_idle_channel).await;
        if has_idle_channel
            && let Err(error) =
                async { WayBack::discard(&mut Source::open(self.settings).await?).await }.await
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
        let way_back = match &self.way_back {
            Some(address) => {
                Some(WayBack::prepare(console, &mut source, &mut *session, address, &origin).await?)
            }
            None => None,
        };
        *has_idle_channel = way_back.is_some();
        self.catch_up(console, &mut source, &mut *session).await?;

        let switch = if source.is_mariadb { "read_only" } else { "super_read_only" };
        let restore = format!(
            "SET GLOBAL {switch} = {}, read_only = {}",
            source.variable(switch).await?,
            source.variable("read_only").await?
        );
        let start = Instant::now();
        if self.stops_writes {
            source.execute(&format!("SET GLOBAL {switch} = ON")).await.map_err(|error| {
                let remedy = "use --from with an administrator, or stop the writers and specify --keep-source-writable";
                Error::new(format!("cannot make the source read-only: {error}; {remedy}"))
            })?;
        }
        let drain = async {
            let end = source.position().await?;
            link::await_position(handle, name, &end, async || Ok(())).await?;
            self.advance_counters(console, &mut source, &mut *session).await?;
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
        link::remove(handle, name).await?;
        *has_idle_channel = false;
        console.note(&format!(
            "the databases are writable here, after a pause of {:.2} s, at {end}",
            start.elapsed().as_secs_f64()
        ));
        sources::remove_unused(handle).await?;

        if self.stops_writes {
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
            let (round, end) = (Instant::now(), source.position().await?);
            link::await_position(console.handle(), self.name, &end, &check_time).await?;
            if round.elapsed() <= LAG_MAX {
                return Ok(());
            }
            check_time().await?;
        }
    }

    /// The source's AUTO_INCREMENT counters can be ahead of its rows, and their values must not be used again.
    async fn advance_counters(
        &self,
        console: &dyn Console,
        source: &mut Source,
        session: &mut (dyn Session + 'static),
    ) -> Result<()> {
        let databases: Vec<String> =
            State::read(console.handle(), self.name).await?.origin.databases.into_iter().collect();
        let query = format!(
            "SELECT TABLE_SCHEMA, TABLE_NAME, AUTO_INCREMENT FROM information_schema.TABLES WHERE TABLE_SCHEMA {} AND AUTO_INCREMENT > 0",
            in_list(&databases)
        );
        let by_name = |rows: Vec<Vec<String>>| -> BTreeMap<TableName, u64> {
            let counter = |row: Vec<String>| {
                (TableName { database: row[0].clone(), table: row[1].clone() }, row[2].parse().unwrap_or(0))
            };
            rows.into_iter().map(counter).collect()
        };
        let (theirs, ours) = (by_name(source.rows(&query).await?), by_name(session.rows(query).await?));
        for (table, next) in
            theirs.iter().filter(|(table, next)| ours.get(table).is_some_and(|own| own < next))
        {
            session.execute(format!("ALTER TABLE {} AUTO_INCREMENT = {next}", qualified(table))).await?;
        }
        Ok(())
    }
}
