//! Opens snapshots on both sides that have the same transactions.

use std::time::{Duration, Instant};

use twofold_binlog::{read::Scope, table::literal};
use twofold_stream::replication::link as links;

use crate::{
    Error, Result,
    inbound::{
        Console, Session,
        channels::{Channel, LogPlace, WAY_BACK, log_place},
        link::{self, Hold},
        marks::Marks,
        snapshot::Snapshots,
        source::{Settings, Source},
    },
};

/// If this command dies, the link goes on after this time.
const HOLD_TIME: Duration = Duration::from_secs(180);
/// How often snapshots are opened, if each time a schema change has just made the link copy a table.
const LINK_ATTEMPTS: u32 = 30;
/// How often the old server is tried without stopping its replication.
const QUIET_ATTEMPTS: u32 = 3;
/// The way back is given up if it applies nothing for this long.
const STALL_TIME: Duration = Duration::from_secs(50);
const POLL_INTERVAL: Duration = Duration::from_millis(20);
const BEGIN: &str = "START TRANSACTION WITH CONSISTENT SNAPSHOT, READ ONLY";

/// A snapshot on each side.
pub(super) struct Pair {
    pub source: Source,
    pub session: Box<dyn Session>,
}

pub(super) struct Opened {
    pub position: String,
    pub pairs: Vec<Pair>,
    /// A further connection, which under a link keeps out the source's schema changes.
    pub source: Source,
}

async fn begin_here(console: &dyn Console) -> Result<Box<dyn Session>> {
    let mut session = crate::inbound::open(console).await?;
    session.execute("SET transaction_isolation = 'REPEATABLE-READ'").await?;
    session.execute(BEGIN).await?;
    Ok(session)
}

/// Holds a link at the position of the source's snapshots.
pub(super) async fn of_link(
    console: &dyn Console,
    name: &str,
    settings: &Settings,
    scope: &Scope,
    count: usize,
) -> Result<Opened> {
    let handle = console.handle();
    for _ in 0..LINK_ATTEMPTS {
        // The source's snapshots should not have to stay open through a backlog or a copy.
        let end = Source::open(settings).await?.position().await?;
        link::await_position(handle, name, &end, async || Ok(())).await?;
        while !Marks::read(handle, name).await?.stale.is_empty() {
            link::following(handle, name).await?;
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        let opened = hold(console, name, settings, scope, count).await;
        link::set_hold(handle, name, &Hold::None, HOLD_TIME).await?;
        if let Some(opened) = opened? {
            return Ok(opened);
        }
    }
    Err(Error::new(
        "the source's schema changes keep making the link copy tables; try again when they have ended",
    ))
}

async fn hold(
    console: &dyn Console,
    name: &str,
    settings: &Settings,
    scope: &Scope,
    count: usize,
) -> Result<Option<Opened>> {
    let handle = console.handle();
    link::set_hold(handle, name, &Hold::Now, HOLD_TIME).await?;
    // This fences the running applier, and the next one sees the hold.
    links::set_paused(handle, name, false).await?;
    let Snapshots { readers, position, blocker, .. } =
        Snapshots::open(console, settings, scope, count, true, |_| false).await?;
    let position = position.expect("it was asked for");
    let (hold, mut renewed) = (Hold::At(position.clone()), Instant::now());
    link::set_hold(handle, name, &hold, HOLD_TIME).await?;
    let mut renew = async || {
        if renewed.elapsed() > HOLD_TIME / 4 {
            renewed = Instant::now();
            link::set_hold(handle, name, &hold, HOLD_TIME).await?;
        }
        Ok(())
    };
    loop {
        link::await_position(handle, name, &position, &mut renew).await?;
        match Marks::read(handle, name).await? {
            marks if !marks.stale.is_empty() => return Ok(None),
            marks if marks.is_settled() => break,
            _ => tokio::time::sleep(POLL_INTERVAL).await,
        }
        renew().await?;
    }
    let mut pairs = Vec::new();
    for source in readers {
        pairs.push(Pair { source, session: begin_here(console).await? });
    }
    let (state, applied) = link::following(handle, name).await?;
    if state.hold != hold || !position.has_reached(&applied) {
        return Err(Error::new(format!(
            "link `{name}` did not stay at {position}; is another `twofold mysql verify` running?"
        )));
    }
    Ok(Some(Opened { position: position.to_string(), pairs, source: blocker }))
}

/// Each pair has a position of its own. If the cluster takes writes, the old server's replication stops at each for a moment.
pub(super) async fn of_way_back(console: &dyn Console, settings: &Settings, count: usize) -> Result<Opened> {
    let mut replica = Replica(Source::open(settings).await?);
    let (mut pairs, mut position, mut failures) = (Vec::new(), String::new(), 0);
    // A snapshot should not have to stay open through a backlog.
    replica.await_applied(&place_of(&mut *crate::inbound::open(console).await?).await?).await?;
    while pairs.len() < count {
        let mut source = Source::open(settings).await?;
        source.execute("SET SESSION TRANSACTION ISOLATION LEVEL REPEATABLE READ").await?;
        let opened = match failures < QUIET_ATTEMPTS {
            true => replica.open_if_quiet(console, &mut source).await?,
            false => Some(replica.open_stopped(console, &mut source).await?),
        };
        match opened {
            Some((session, (_, file, offset))) => {
                position = format!("{file}:{offset}");
                pairs.push(Pair { source, session });
            }
            None => failures += 1,
        }
    }
    Ok(Opened { position, pairs, source: replica.0 })
}

/// The position in this cluster's log of a session's snapshot, or else of the log's end.
async fn place_of(session: &mut (dyn Session + 'static)) -> Result<LogPlace> {
    match &session.rows("SHOW BINARY LOG STATUS").await?.concat()[..] {
        [file, offset, ..] => Ok(log_place(file, offset)),
        _ => Err(Error::new("this cluster's binary log is disabled")),
    }
}

/// The old server.
struct Replica(Source);

impl Replica {
    async fn channel(&mut self) -> Result<Channel> {
        let denied = || {
            Error::new("the user may not see the old server's replication; use --from with an administrator")
        };
        let found = Channel::list(&mut self.0)
            .await?
            .ok_or_else(denied)?
            .into_iter()
            .find(|channel| channel.name() == WAY_BACK);
        found.ok_or_else(|| {
            Error::new(format!("this server is not the way back: it has no replication channel '{WAY_BACK}'"))
        })
    }

    async fn await_applied(&mut self, wanted: &LogPlace) -> Result<()> {
        let (mut last, mut progressed) = (LogPlace::default(), Instant::now());
        loop {
            let channel = self.channel().await?;
            if channel.applied() >= *wanted {
                return Ok(());
            }
            if channel.applied() != std::mem::replace(&mut last, channel.applied()) {
                progressed = Instant::now();
            }
            if progressed.elapsed() > STALL_TIME || !channel.is_applying() {
                let cause = channel.error().unwrap_or("start its replication channel".into());
                return Err(Error::new(format!("the way back does not advance: {cause}")));
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Succeeds if no later transaction arrives meanwhile.
    async fn open_if_quiet(
        &mut self,
        console: &dyn Console,
        reader: &mut Source,
    ) -> Result<Option<(Box<dyn Session>, LogPlace)>> {
        let mut session = begin_here(console).await?;
        let place = place_of(&mut *session).await?;
        self.await_applied(&place).await?;
        reader.execute(BEGIN).await?;
        let is_quiet = self.channel().await?.received() == place
            || place_of(&mut *crate::inbound::open(console).await?).await? == place;
        Ok(is_quiet.then_some((session, place)))
    }

    async fn open_stopped(
        &mut self,
        console: &dyn Console,
        reader: &mut Source,
    ) -> Result<(Box<dyn Session>, LogPlace)> {
        self.control("STOP", "").await.map_err(|error| {
            Error::new(format!("cannot pause the way back while the cluster takes writes: {error}; use --from with an administrator"))
        })?;
        let open = async {
            let mut session = begin_here(console).await?;
            let place = place_of(&mut *session).await?;
            if self.channel().await?.applied() < place {
                let prefix = if self.0.is_mariadb { "MASTER" } else { "SOURCE" };
                let until = format!(
                    "UNTIL {prefix}_LOG_FILE = {}, {prefix}_LOG_POS = {}",
                    literal(&place.1),
                    place.2
                );
                self.control("START", &until).await?;
                self.await_applied(&place).await?;
                self.control("STOP", "").await?;
            }
            reader.execute(BEGIN).await?;
            Ok((session, place))
        };
        let opened = open.await;
        self.control("STOP", "").await?;
        self.control("START", "").await.map_err(|error| error.within("cannot start the way back again"))?;
        opened
    }

    /// Starts or stops the channel's applier.
    async fn control(&mut self, verb: &str, until: &str) -> Result<()> {
        let statement = match self.0.is_mariadb {
            true => format!("{verb} REPLICA '{WAY_BACK}' SQL_THREAD {until}"),
            false => format!("{verb} REPLICA SQL_THREAD {until} FOR CHANNEL '{WAY_BACK}'"),
        };
        self.0.execute(&statement).await
    }
}
