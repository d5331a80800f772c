//! Applies the source's log. Each transaction here has whole transactions of the source, and advances the link's position.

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
    Header, Invalid,
    position::Position,
    read::{Definition, Follower, Step},
    table::literal,
};
use twofold_client::handle::Handle;
use twofold_proto::{error::ErrorCode, placement::KeyHash};
use twofold_sql::{
    bind::{TableName, show_create_with_constraints},
    parse::text::quoted,
};
use twofold_stream::{
    host,
    replication::{
        Link,
        link::{self as links, LINKS_TABLE},
    },
};

use super::{
    Session, WRITER_SETTINGS,
    link::{self, FAILED, Hold, SKIPPED, State, TABLE},
    source::{Settings, Source},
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

/// Runs a link until it fails. The error has the code `ConditionFalse` if the link was changed or taken over.
pub fn apply<'a>(
    handle: &'a Handle,
    name: &'a str,
    settings: &'a [u8],
    session: Box<dyn Session>,
) -> LocalBoxFuture<'a, Error> {
    Box::pin(async move {
        let mut applier = match Applier::start(handle, name, settings, session).await {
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
        Error { text: format!("after {}: {error}{remedy}", applier.follower.position()), ..error }
    })
}

struct Applier<'a> {
    handle: &'a Handle,
    link: Link,
    state: State,
    session: Box<dyn Session>,
    checks_foreign_keys: bool,
    events: BinlogStream,
    follower: Follower,
    /// The position that the link's row has.
    committed: Position,
    /// The end of the source's log when the applier started. Heartbeats before it only accompany skipped transactions.
    backlog: Position,
    /// This cluster's time minus the source's, in milliseconds.
    clock_offset: i64,
    /// The source's time zone SYSTEM, as an offset.
    system_time_zone: String,
}

fn superseded() -> Error {
    Error { code: Some(ErrorCode::ConditionFalse), ..Error::new("the link was changed or taken over") }
}

impl<'a> Applier<'a> {
    async fn start(
        handle: &'a Handle,
        name: &str,
        settings: &[u8],
        mut session: Box<dyn Session>,
    ) -> Result<Applier<'a>> {
        let mut source = Source::open(&Settings::decode(settings)?).await?;
        let (link, state) = (links::claim(handle, name).await?, State::read(handle, name).await?);
        let committed = state.position.clone().ok_or_else(superseded)?;
        state.origin.check_server(&mut source, &committed).await?;
        let clocks = "SELECT ROUND(UNIX_TIMESTAMP(NOW(3)) * 1000), TIMESTAMPDIFF(MINUTE, NOW(), CONVERT_TZ(NOW(), '+00:00', 'SYSTEM'))";
        let [now, minutes] = source.row(clocks).await?.map(|text| text.parse::<i64>().unwrap_or(0));
        let clock_offset = handle.cluster_time().0 as i64 - now;
        let system_time_zone = format!(
            "{}{:02}:{:02}",
            if minutes < 0 { '-' } else { '+' },
            minutes.abs() / 60,
            minutes.abs() % 60
        );
        let (backlog, identity) = (source.position().await?, host::catalog(handle).await?.identity);
        // The source ends an earlier stream of the same replica.
        let hash = KeyHash::of(format!("{identity} {name}").as_bytes()).0;
        let events = source.events(&committed, u128::from_le_bytes(hash) as u32 | 1 << 30).await?;
        session
            .execute(format!("{WRITER_SETTINGS}, autocommit = 0, transaction_isolation = 'READ-COMMITTED'"))
            .await?;
        let follower = Follower::new(state.origin.scope(), committed.clone(), handle.tables().newest());
        Ok(Applier {
            handle,
            link,
            state,
            session,
            checks_foreign_keys: false,
            events,
            follower,
            committed,
            backlog,
            clock_offset,
            system_time_zone,
        })
    }

    async fn run(&mut self) -> Result<Infallible> {
        let (mut batch_start, mut is_at_boundary) = (None::<Instant>, true);
        loop {
            if is_at_boundary && self.is_held() {
                self.commit_batch().await?;
                batch_start = None;
                self.await_release().await?;
            }
            let can_commit = is_at_boundary && batch_start.is_some();
            let is_due = can_commit && batch_start.is_some_and(|start| start.elapsed() >= BATCH_TIME);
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
            let step = match self.follower.event(header_of(&event), event.data())? {
                Step::Define(definition) => self.define(definition).await?,
                step => step,
            };
            match step {
                Step::Idle if self.follower.position().has_reached(&self.backlog) => {
                    self.commit(Some(self.handle.cluster_time().0)).await?;
                    batch_start = None;
                }
                Step::Account => tracing::warn!(
                    "replication link `{}` does not apply the change of an account at {}",
                    self.link.name,
                    self.follower.position()
                ),
                _ => {}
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
        let checksum = event
            .checksum()
            .filter(|_| event.header().log_pos() != 0 && event.footer().get_checksum_enabled());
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
            let context = format!("cannot write table `{}`", write.table);
            let affected = self.session.execute(write.sql).await.map_err(|error| error.within(&context))?;
            if !write.affected.contains(&affected) {
                let text = "it lacks a row that the source has changed; remove the link and its databases, and import them again";
                return Err(Error::new(text).within(context));
            }
        }
        Ok(())
    }

    async fn commit_batch(&mut self) -> Result<()> {
        let time = Some(self.follower.time_ms()).filter(|time| *time > 0);
        self.commit(time.map(|time| time.saturating_add_signed(self.clock_offset))).await
    }

    /// Commits the changes with their position. `time` is that of the source's state, if the link has made progress.
    async fn commit(&mut self, time: Option<u64>) -> Result<()> {
        self.write().await?;
        let (name, position) = (literal(&self.link.name), self.follower.position().clone());
        let progress =
            time.map(|time| format!(", error = '', source_time_ms = GREATEST(source_time_ms, {time})"));
        let fence = format!(
            "UPDATE {LINKS_TABLE} SET sequence = sequence + 1{} WHERE name = {name} AND generation = {}",
            progress.unwrap_or_default(),
            self.link.generation
        );
        // After a restart of the whole cluster, the row can have an earlier position.
        let advance = format!(
            "UPDATE {TABLE} SET position = {}, definition = {} WHERE name = {name} AND position = {}",
            literal(&position.encode()),
            literal(&self.state.definition),
            literal(&self.committed.encode())
        );
        if self.session.execute(fence).await? != 1
            || self.session.execute(advance).await? != 1 && position != self.committed
        {
            return Err(superseded());
        }
        self.session.execute("COMMIT").await?;
        self.committed = position;
        Ok(())
    }

    /// Records an attempt at the next schema change. A restart of the cluster undoes rows but not the catalog, so this is durable.
    async fn note_attempt(&mut self, note: String) -> Result<()> {
        self.state.definition = note;
        self.session.execute("SET durability = 'DISK'").await?;
        self.commit(None).await?;
        self.session.execute("SET durability = 'MEMORY'").await.map(drop)
    }

    async fn define(&mut self, definition: std::result::Result<Definition, Invalid>) -> Result<Step> {
        let is_done = match (&*self.state.definition, &definition) {
            (SKIPPED, _) => true,
            ("" | FAILED, _) | (_, Err(_) | Ok(Definition { is_repeatable: true, .. })) => false,
            (before, _) => before != self.settled_digest().await?,
        };
        if !is_done {
            self.note_attempt(self.digest()).await?;
            let result = match definition {
                Ok(definition) => self.run_definition(definition).await,
                Err(refusal) => Err(refusal.into()),
            };
            self.session.execute(WRITER_SETTINGS).await?;
            self.checks_foreign_keys = false;
            match result {
                Err(error) if error.is_temporary => return Err(error),
                Err(error) => {
                    self.note_attempt(FAILED.into()).await?;
                    return Err(Error::new(format!(
                        "{error}; make an equivalent change after SET twofold_replica = ON, if one is needed, and run `twofold mysql skip`"
                    )));
                }
                Ok(()) => {}
            }
        }
        self.state.definition.clear();
        Ok(self.follower.defined(self.handle.tables().newest()))
    }

    async fn run_definition(&mut self, definition: Definition) -> Result<()> {
        if let Some(name) = definition.new_database
            && self.state.origin.databases.insert(name)
        {
            link::set_origin(self.handle, &self.link.name, &self.state.origin).await?;
        }
        let statement = format!("{:.200}", definition.statements.join("; "));
        let failed = |error: Error| error.within(format_args!("the statement `{statement}` has failed"));
        // Unqualified names must not resolve in the database of an earlier statement.
        if self
            .session
            .execute(format!("USE {}", quoted(&definition.database.unwrap_or_default())))
            .await
            .is_err()
        {
            self.session.execute("USE mysql").await?;
        }
        self.session.execute(definition.settings).await.map_err(failed)?;
        if let Some(zone) = definition.time_zone {
            let zone = if zone == "SYSTEM" { &self.system_time_zone } else { &zone };
            self.session.execute(format!("SET time_zone = {}", literal(zone))).await.map_err(failed)?;
        }
        for statement in definition.statements {
            self.session.execute(statement).await.map_err(failed)?;
        }
        Ok(())
    }

    /// A digest of the definitions in the link's databases. It has the tables' IDs, so that an exchange of names changes it.
    fn digest(&self) -> String {
        let (tables, databases) = (self.handle.tables().newest(), &self.state.origin.databases);
        let is_own = |name: &str| databases.contains(&TableName::from_catalog(name).database);
        let mut text = String::new();
        for table in tables.schemas().filter(|table| is_own(&table.name)) {
            text += &table.id.to_string();
            text += &show_create_with_constraints(&table.name, table, None, &table.constraints().declared);
        }
        for view in tables.views().filter(|view| is_own(&view.name)) {
            text.extend([&*view.name, &view.query]);
        }
        for program in tables.programs().filter(|program| databases.contains(&program.database)) {
            text.extend([&*program.database, &program.name, program.kind.keyword()]);
        }
        format!("{:032x}", u128::from_le_bytes(KeyHash::of(text.as_bytes()).0))
    }

    /// The digest of the latest catalog, once the index builds of an earlier applier have ended.
    async fn settled_digest(&self) -> Result<String> {
        host::patch(self.handle, |_| Ok(())).await?;
        let is_building = || {
            let tables = self.handle.tables().newest();
            let mut own = tables.schemas().filter(|table| table.is_link_target());
            own.any(|table| table.is_closed() || table.indexes.iter().any(|index| !index.is_public()))
        };
        while is_building() {
            sleep(HOLD_POLL_INTERVAL).await;
        }
        Ok(self.digest())
    }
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
