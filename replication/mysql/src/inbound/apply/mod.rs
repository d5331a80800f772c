//! Applies the source's log. Each transaction here has whole transactions of the source, and advances the link's position.

mod checks;
mod define;
mod stale;

use std::{convert::Infallible, time::Duration};

use futures_util::{FutureExt, StreamExt, future::LocalBoxFuture};
use mysql_async::{
    BinlogStream,
    binlog::{BinlogChecksumAlg::BINLOG_CHECKSUM_ALG_CRC32, events::Event},
};
use tokio::{
    task::coop::consume_budget,
    time::{Instant, sleep, timeout},
};
use twofold_binlog::{
    Header,
    position::Position,
    read::{Follower, Local, Scope, Step, Upstream},
    table::literal,
};
use twofold_client_driver::handle::Handle;
use twofold_proto::placement::KeyHash;
use twofold_stream::{
    host,
    replication::{
        Link,
        link::{self as links, LINKS_TABLE},
        sources,
    },
};

use self::{checks::Checks, stale::Recopy};
use super::{
    Console, Session, WRITER_SETTINGS, accounts, inventory,
    link::{Hold, State, TABLE, superseded},
    marks::{self, Mark, Marks},
    source::{HEARTBEAT, Settings, Source},
};
use crate::{Error, Result};

/// Changes are written once they take this much memory, also in the middle of a transaction.
const PENDING_BYTES_MAX: usize = 4 << 20;
/// A batch is committed at the first boundary after this time, or as soon as the source pauses for [`PAUSE`].
const BATCH_TIME: Duration = Duration::from_millis(250);
const PAUSE: Duration = Duration::from_millis(2);
/// The source is given up if not even a heartbeat arrives for this long.
const SILENCE_MAX: Duration = Duration::from_secs(20);
const HOLD_POLL_INTERVAL: Duration = Duration::from_millis(50);
const LOG_UNREADABLE: u16 = 1236;

/// Runs a link until it fails. The error has the code `ConditionFalse` if the applier only has to start again.
///
/// `stored` are the link's settings as the caller has read them, and `settings` the same, decrypted.
pub fn apply<'a>(
    console: &'a dyn Console,
    name: &'a str,
    stored: &'a [u8],
    settings: &'a [u8],
) -> LocalBoxFuture<'a, Error> {
    Box::pin(async move {
        let mut applier = match Applier::start(console, name, stored, settings).await {
            Ok(applier) => applier,
            Err(error) => return error,
        };
        let Err(error) = applier.run().await;
        let remedy = match error.number {
            LOG_UNREADABLE => {
                "; if the log was purged, remove the link and its databases, and import them again"
            }
            _ => "",
        };
        // A link records only the start of an error, so GTIDs could displace the remedy.
        let Position { file, offset, .. } = applier.follower.position();
        Error { text: format!("after {file}:{offset}: {error}{remedy}"), ..error }
    })
}

struct Applier<'a> {
    console: &'a dyn Console,
    handle: &'a Handle,
    settings: Settings,
    /// A connection for queries.
    source: Source,
    link: Link,
    state: State,
    marks: Marks,
    session: Box<dyn Session>,
    checks_foreign_keys: bool,
    /// Whether the batch has a statement about accounts.
    changes_accounts: bool,
    events: BinlogStream,
    follower: Follower,
    checks: Checks,
    recopy: Recopy,
    /// The position that the link's row has.
    committed: Position,
    /// The end of the source's log when the applier started. Heartbeats before it only accompany skipped transactions.
    backlog: Position,
    /// This cluster's time minus the source's, in milliseconds.
    clock_offset: i64,
}

impl<'a> Applier<'a> {
    async fn start(
        console: &'a dyn Console,
        name: &str,
        stored: &[u8],
        settings: &[u8],
    ) -> Result<Applier<'a>> {
        let (handle, settings) = (console.handle(), Settings::decode(settings)?);
        let (mut source, mut stream) = (Source::open(&settings).await?, Source::open(&settings).await?);
        marks::schema(handle).await?;
        let (link, state) = (links::claim(handle, name).await?, State::read(handle, name).await?);
        let marks = Marks::read(handle, name).await?;
        // The name may belong to a new link by now. Any later one has another generation.
        sources::check(handle, name, stored).await?;
        let committed = state.position.clone().ok_or_else(superseded)?;
        // Behind a proxy, the two connections can reach different servers.
        state.origin.check_server(&mut source, &committed).await?;
        state.origin.check_server(&mut stream, &committed).await?;
        let now = source.value("SELECT ROUND(UNIX_TIMESTAMP(NOW(3)) * 1000)").await?;
        let clock_offset = handle.cluster_time().0 as i64 - now.parse::<i64>().unwrap_or(0);
        let (backlog, upstream) =
            (source.position().await?, upstream(&mut source, state.origin.scope()).await?);
        // The source ends an earlier stream of the same replica. This also brings the catalog up to date.
        let identity = host::patch(handle, |_| Ok(())).await?.identity;
        let hash = KeyHash::of(format!("{identity} {name}").as_bytes()).0;
        let events = stream.events(&committed, u128::from_le_bytes(hash) as u32 | 1 << 30).await?;
        let mut session = crate::inbound::open(console).await?;
        session
            // The position commits with the rows, so the source sends again what a restart undoes.
            .execute(format!("{WRITER_SETTINGS}, durability = 'MEMORY', autocommit = 0"))
            .await?;
        Ok(Applier {
            follower: Follower::new(upstream, committed.clone(), local(handle, &marks)),
            checks: Checks::default(),
            recopy: Recopy::After(backlog.clone()),
            checks_foreign_keys: false,
            changes_accounts: false,
            console,
            handle,
            settings,
            source,
            link,
            state,
            marks,
            session,
            events,
            committed,
            backlog,
            clock_offset,
        })
    }

    async fn run(&mut self) -> Result<Infallible> {
        self.drop_stale().await?;
        let (mut batch_start, mut is_at_boundary) = (None::<Instant>, true);
        loop {
            if is_at_boundary && (self.is_held() || self.is_recopy_due() || self.is_check_due()) {
                self.commit_batch().await?;
                batch_start = None;
                self.tend(false).await?;
            }
            let can_commit = is_at_boundary && batch_start.is_some();
            let is_due = can_commit && batch_start.is_some_and(|start| start.elapsed() >= BATCH_TIME);
            let asked = Instant::now();
            let event = if is_due {
                None
            } else {
                self.next_event(if can_commit { PAUSE } else { SILENCE_MAX }).await?
            };
            let Some(event) = event else {
                if !can_commit {
                    return Err(Error::new(format!(
                        "the source has sent nothing for {} s",
                        SILENCE_MAX.as_secs()
                    )));
                }
                self.commit_batch().await?;
                batch_start = None;
                continue;
            };
            // A heartbeat that was waiting in the socket says nothing about the present.
            let is_fresh = asked.elapsed() > HEARTBEAT / 10;
            let step = self.take(&event).await?;
            if step == Step::Idle && is_fresh && self.follower.position().has_reached(&self.backlog) {
                self.rest().await?;
                batch_start = None;
            }
            // Only a transaction starts a batch. The first events of a stream must not look like progress.
            if !is_at_boundary {
                batch_start.get_or_insert_with(Instant::now);
            }
            is_at_boundary = step != Step::Continue;
            if self.follower.pending_bytes() >= PENDING_BYTES_MAX {
                self.write().await?;
            }
            // This thread also serves clients.
            consume_budget().await;
        }
    }

    /// Passes an event to the follower, and does what it requires.
    async fn take(&mut self, event: &Event) -> Result<Step> {
        let step = match self.follower.event(header_of(event), event.data())? {
            Step::Define(definition) => self.define(definition).await?,
            step => step,
        };
        match &step {
            Step::Account if self.state.origin.accounts.is_some() => self.changes_accounts = true,
            Step::Account => {
                self.console.warn(&format!(
                    "the change of an account at {} is not applied",
                    self.follower.position()
                ));
            }
            Step::Prepared(xid) => self.mark(Mark::Prepared(xid.clone()), true).await?,
            Step::Resolved { xid, commits } if !commits || self.marks.prepared.contains(xid) => {
                self.mark(Mark::Prepared(xid.clone()), false).await?;
            }
            Step::Resolved { xid, .. } => {
                self.distrust_all(&format!("XA transaction {xid} was prepared before the import")).await?
            }
            Step::Undo(tables) => {
                return Err(self
                    .restart_without(tables.clone(), "the source has rolled back part of a large transaction")
                    .await);
            }
            Step::Unreadable(table, problem) => {
                return Err(self.table_failed(table, problem.clone().into()).await);
            }
            Step::Continue | Step::Boundary | Step::Idle | Step::Define(_) => {}
        }
        Ok(step)
    }

    /// Records that the link has everything that the source has.
    async fn rest(&mut self) -> Result<()> {
        let now = self.handle.cluster_time().0;
        if !self.marks.is_settled() {
            self.commit(None).await?;
            self.tend(true).await?;
        }
        self.commit(self.marks.is_settled().then_some(now)).await
    }

    /// Does the work between two batches.
    async fn tend(&mut self, is_idle: bool) -> Result<()> {
        if is_idle || self.is_check_due() || self.is_held() {
            self.check_definitions().await?;
        }
        self.await_release().await?;
        while self.is_recopy_due() {
            self.advance_recopy().await?;
        }
        Ok(())
    }

    async fn next_event(&mut self, patience: Duration) -> Result<Option<Event>> {
        let next = match self.events.next().now_or_never() {
            Some(next) => next,
            None => match timeout(patience, self.events.next()).await {
                Ok(next) => next,
                Err(_) => return Ok(None),
            },
        };
        let event = next.ok_or_else(|| Error::new("the source has ended the stream"))??;
        // The library does not verify checksums. Events inside a compressed transaction have neither one nor an offset.
        let has_checksums = event.footer().get_checksum_alg() == Ok(Some(BINLOG_CHECKSUM_ALG_CRC32));
        let checksum = event.checksum().filter(|_| {
            has_checksums && event.header().log_pos() != 0 && event.footer().get_checksum_enabled()
        });
        if checksum.is_some_and(|stored| {
            u32::from_le_bytes(stored) != event.calc_checksum(BINLOG_CHECKSUM_ALG_CRC32)
        }) {
            return Err(Error::new("an event has a wrong checksum"));
        }
        Ok(Some(event))
    }

    fn is_held(&self) -> bool {
        match &self.state.hold {
            Hold::None => false,
            Hold::Now => true,
            Hold::At(position) => self.follower.position().has_reached(position),
        }
    }

    async fn await_release(&mut self) -> Result<()> {
        while self.is_held() {
            sleep(HOLD_POLL_INTERVAL).await;
            self.state.hold = State::read(self.handle, &self.link.name).await?.hold;
        }
        Ok(())
    }

    async fn write(&mut self) -> Result<()> {
        for write in self.follower.take_writes() {
            if std::mem::replace(&mut self.checks_foreign_keys, write.checks_foreign_keys)
                != write.checks_foreign_keys
            {
                self.session
                    .execute(format!("SET foreign_key_checks = {}", u8::from(write.checks_foreign_keys)))
                    .await?;
            }
            let problem = match self.session.execute(write.sql).await {
                Ok(affected) if write.affected.contains(&affected) => continue,
                Ok(_) => Error::new("it lacks a row that the source has changed"),
                Err(error) => error,
            };
            return Err(self.table_failed(&write.table, problem).await);
        }
        Ok(())
    }

    async fn commit_batch(&mut self) -> Result<()> {
        let time = Some(self.follower.time_ms()).filter(|time| *time > 0 && self.marks.stale.is_empty());
        self.commit(time.map(|time| time.saturating_add_signed(self.clock_offset))).await
    }

    /// Commits the changes with their position. `time` is that of the source's state, if the link has made progress.
    async fn commit(&mut self, time: Option<u64>) -> Result<()> {
        self.write().await?;
        if std::mem::take(&mut self.changes_accounts) {
            let followed = accounts::follow(
                self.console,
                &mut self.source,
                Some(&self.link.name),
                &mut self.state.origin,
            );
            followed.await.map_err(|error| error.within("cannot follow the source's accounts"))?;
        }
        let (name, position) = (literal(&self.link.name), self.follower.position().clone());
        let progress = match time {
            Some(time) => format!(", error = '', source_time_ms = GREATEST(source_time_ms, {time})"),
            None => String::new(),
        };
        self.fence(&progress).await?;
        // After a restart of the whole cluster, the row can have an earlier position.
        let advance = format!(
            "UPDATE {TABLE} SET position = {}, definition = {} WHERE name = {name} AND position = {}",
            literal(&position.encode()),
            literal(&self.state.definition),
            literal(&self.committed.encode())
        );
        if self.session.execute(advance).await? != 1 && position != self.committed {
            return Err(superseded());
        }
        self.session.execute("COMMIT").await?;
        self.committed = position;
        Ok(())
    }

    /// Commits what the session has written without advancing the position, on disk.
    async fn record(&mut self) -> Result<()> {
        self.session.execute("SET durability = 'DISK'").await?;
        self.fence("").await?;
        self.session.execute("COMMIT").await?;
        self.session.execute("SET durability = 'MEMORY'").await.map(drop)
    }

    /// Fails unless this is still the link's applier. `assignments` are further ones for its row.
    async fn fence(&mut self, assignments: &str) -> Result<()> {
        let update =
            format!("UPDATE {LINKS_TABLE} SET sequence = sequence + 1{assignments} WHERE {}", self.own_row());
        if self.session.execute(update).await? == 1 { Ok(()) } else { Err(superseded()) }
    }

    fn own_row(&self) -> String {
        format!("name = {} AND generation = {}", literal(&self.link.name), self.link.generation)
    }

    /// Adds or removes a mark in the open transaction.
    async fn mark(&mut self, mark: Mark, is_set: bool) -> Result<()> {
        let statement = if is_set { mark.insertion(&self.link.name) } else { mark.deletion(&self.link.name) };
        if self.marks.set(mark, is_set) {
            self.session.execute(statement).await?;
        }
        Ok(())
    }

    async fn reset_session(&mut self) -> Result<()> {
        self.checks_foreign_keys = false;
        self.session.execute(WRITER_SETTINGS).await.map(drop)
    }

    fn local(&self) -> Local {
        local(self.handle, &self.marks)
    }
}

async fn upstream(source: &mut Source, scope: Scope) -> Result<Upstream> {
    Ok(Upstream {
        is_mariadb: source.is_mariadb,
        folds_names: source.variable("lower_case_table_names").await? == "1",
        has_outside_writers: inventory::has_outside_writers(source, &scope).await?,
        scope,
    })
}

/// Whether the source has logged a change of the databases in a scope after a position.
pub(super) async fn has_changes(
    handle: &Handle,
    settings: &Settings,
    source: &mut Source,
    scope: Scope,
    after: &Position,
) -> Result<bool> {
    let end = source.position().await?;
    if after.has_reached(&end) {
        return Ok(false);
    }
    let mut follower =
        Follower::new(upstream(source, scope).await?, after.clone(), local(handle, &Marks::default()));
    let server_id = crate::log::random_number()? as u32 | 1 << 30;
    let mut events = Source::open(settings).await?.events(after, server_id).await?;
    while !follower.position().has_reached(&end) {
        let event = timeout(SILENCE_MAX, events.next()).await.ok().flatten();
        let event = event.ok_or_else(|| Error::new("the source has ended the stream"))??;
        let step = follower.event(header_of(&event), event.data())?;
        if follower.pending_bytes() > 0 || matches!(step, Step::Define(_) | Step::Unreadable(..)) {
            return Ok(true);
        }
    }
    Ok(false)
}

fn local(handle: &Handle, marks: &Marks) -> Local {
    let unchecked =
        marks.unchecked.iter().filter(|object| object.kind.is_relation()).map(|object| object.name.clone());
    Local { tables: handle.tables().newest(), stale: marks.stale.clone(), unchecked: unchecked.collect() }
}

fn header_of(event: &Event) -> Header {
    let header = event.header();
    Header {
        time: header.timestamp(),
        kind: header.event_type_raw(),
        server: header.server_id(),
        length: header.event_size(),
        end: header.log_pos(),
        flags: header.flags_raw(),
    }
}
