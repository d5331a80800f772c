//! The table of a cluster's incoming links. An applier updates its link's row in every transaction.

use twofold_proto::{
    catalog::{
        Column, Index, Table,
        schema::{ColumnType, Schema},
    },
    error::{Error, ErrorCode},
    operation::{Change, Operation, OperationKind, filter::Comparison},
    row::value::{Value, ValueRef},
    time::ClusterTime,
};

use super::refusal;
use crate::{Host, Position, host, rows};

/// Has a row for each link.
pub const LINKS_TABLE: &str = "mysql.replication_links";
/// The characters of a link's name.
pub const NAME_MAX: u32 = 32;
/// The characters of a recorded error.
const ERROR_MAX: u32 = 700;
/// How often a link without changes records its progress, in milliseconds.
const IDLE_COMMIT_MS: u64 = 250;

/// The stored mode of the link from a MySQL server.
const MYSQL: &str = "mysql";

const PAUSED: u16 = 2;
const GENERATION: u16 = 3;
const SEQUENCE: u16 = 4;
const POSITION: u16 = 5;
const SOURCE_TIME: u16 = 6;
const SITE: u16 = 7;
const PEER_SITES: u16 = 8;
const PEER_TIME: u16 = 9;
const CONFLICTS: u16 = 10;
const ERROR: u16 = 11;

/// How a link applies its source's changes.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Mode {
    /// The cluster is a read-only copy of the source.
    #[default]
    Standby,
    /// Both clusters write the active-active tables.
    Active,
}

impl Mode {
    /// Its name for users.
    pub fn name(self) -> &'static str {
        match self {
            Mode::Standby => "standby",
            Mode::Active => "active",
        }
    }
}

/// The state of a link.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Link {
    /// Its name.
    pub name: String,
    /// Its mode.
    pub mode: Mode,
    is_from_mysql: bool,
    /// Whether an operator has stopped it.
    pub is_paused: bool,
    /// Grows when the link is taken over, paused or reset, which fences its applier.
    pub generation: u64,
    /// Counts the applier's commits, so that it notices when a system restart has undone some.
    sequence: u64,
    /// The source's last applied checkpoint; `None` until a copy is complete.
    pub position: Option<Position>,
    /// The last position before a gap, until the copy that closes the gap is complete.
    before_gap: Option<Position>,
    /// The source's cluster time at the last applied checkpoint; 0 before the first.
    pub source_time: ClusterTime,
    /// The source's site number, if it is an active-active site.
    pub site: u8,
    /// The source's latest [`Event::Applied`](crate::Event::Applied).
    pub(super) peer_sites: u16,
    pub(super) peer_time: ClusterTime,
    /// The conflicts that it has resolved.
    pub conflicts: u64,
    /// Why its last attempt failed. The applier's next commit clears this.
    pub error: String,
}

fn definition() -> Table {
    let text = |name, max_chars| Column::new(name, ColumnType::Text { max_chars });
    let number = |name| Column::new(name, ColumnType::U64);
    let mut columns = vec![text("name", NAME_MAX), text("mode", 16)];
    columns.extend(["paused", "generation", "sequence"].map(number));
    columns.push(text("position", 128));
    columns.extend(["source_time_ms", "site", "peer_sites", "peer_time_ms", "conflicts"].map(number));
    columns.push(text("error", ERROR_MAX));
    Table { indexes: vec![Index::new("PRIMARY", vec![])], ..Table::new(LINKS_TABLE, columns, vec![0]) }
}

/// A position without a catalog asks for a copy, from a source whose history still includes that position.
pub(super) fn asks_for_copy(position: &Position) -> bool {
    position.catalog == 0
}

impl Link {
    /// Whether its source is a MySQL server. It then has neither a `mode` nor a `position` of its own.
    pub fn is_from_mysql(&self) -> bool {
        self.is_from_mysql
    }

    /// The name of its kind for users.
    pub fn kind(&self) -> &'static str {
        if self.is_from_mysql { MYSQL } else { self.mode.name() }
    }

    /// Whether its first copy is complete.
    pub fn has_copied(&self) -> bool {
        self.position.is_some() || self.is_from_mysql && self.source_time.0 > 0
    }

    /// The position for [`Source::open`](super::Source::open).
    pub fn start(&self) -> Option<Position> {
        self.position.or(self.before_gap)
    }

    /// The age of the source's latest applied state; `None` until the first copy is complete.
    pub fn lag_ms(&self, now: ClusterTime) -> Option<u64> {
        (self.source_time.0 > 0).then(|| now.0.saturating_sub(self.source_time.0))
    }

    fn from_row(row: &[Value]) -> Result<Link, Error> {
        let number = |at: u16| row.get(usize::from(at)).and_then(Value::as_integer).unwrap_or(0) as u64;
        let text = |at: u16| match row.get(usize::from(at)) {
            Some(Value::Text(text)) => text.to_string(),
            _ => String::new(),
        };
        let token = Some(text(POSITION)).filter(|token| !token.is_empty());
        let stored: Option<Position> = token.map(|token| token.parse()).transpose()?;
        Ok(Link {
            name: text(0),
            mode: if text(1) == Mode::Active.name() { Mode::Active } else { Mode::Standby },
            is_from_mysql: text(1) == MYSQL,
            is_paused: number(PAUSED) != 0,
            generation: number(GENERATION),
            sequence: number(SEQUENCE),
            position: stored.filter(|at| !asks_for_copy(at)),
            before_gap: stored.filter(asks_for_copy),
            source_time: ClusterTime(number(SOURCE_TIME)),
            site: number(SITE) as u8,
            peer_sites: number(PEER_SITES) as u16,
            peer_time: ClusterTime(number(PEER_TIME)),
            conflicts: number(CONFLICTS),
            error: text(ERROR),
        })
    }
}

/// All links, by name.
///
/// # Errors
/// If the cluster stays unavailable.
pub async fn list(host: &impl Host) -> Result<Vec<Link>, Error> {
    rows::read_all(host, LINKS_TABLE).await?.iter().map(|row| Link::from_row(row)).collect()
}

/// The link with this name.
///
/// # Errors
/// If it does not exist.
pub async fn find(host: &impl Host, name: &str) -> Result<Link, Error> {
    let found = list(host).await?.into_iter().find(|link| link.name == name);
    found.ok_or_else(|| refusal(format!("there is no replication link `{name}`")))
}

fn operation(schema: &Schema, kind: OperationKind, name: &str) -> Result<Operation, Error> {
    rows::operation(schema, kind, &[name.into()])
}

pub(super) async fn commit_durably(host: &impl Host, operation: Operation) -> Result<(), Error> {
    host::await_durable(host, rows::transact(host, &[operation]).await?.0).await
}

pub(super) async fn insert(host: &impl Host, name: &str, mode: Mode) -> Result<(), Error> {
    insert_kind(host, name, mode.name()).await
}

/// Adds the row of the link from a MySQL server.
///
/// # Errors
/// If the name is taken.
pub async fn insert_mysql(host: &impl Host, name: &str) -> Result<(), Error> {
    insert_kind(host, name, MYSQL).await
}

async fn insert_kind(host: &impl Host, name: &str, kind: &str) -> Result<(), Error> {
    let schema = rows::ensure_table(host, definition()).await?;
    let mut row = vec![ValueRef::UInt(0); usize::from(ERROR) + 1];
    (row[0], row[1]) = (name.into(), kind.into());
    (row[usize::from(POSITION)], row[usize::from(ERROR)]) = ("".into(), "".into());
    // Exceeds the generations of removed links.
    row[usize::from(GENERATION)] = ValueRef::UInt(host.time().0);
    let mut insert = rows::write(&schema, &row)?;
    insert.kind = OperationKind::Insert;
    commit_durably(host, insert).await
}

pub(super) async fn delete(host: &impl Host, name: &str) -> Result<(), Error> {
    let schema = rows::ensure_table(host, definition()).await?;
    commit_durably(host, operation(&schema, OperationKind::Delete, name)?).await
}

/// Sets a column, and fences the link's applier.
async fn interrupt(host: &impl Host, name: &str, column: u16, value: Value) -> Result<(), Error> {
    find(host, name).await?;
    let mut update = operation(&rows::ensure_table(host, definition()).await?, OperationKind::Update, name)?;
    update.assign(column, Change::Set(value)).assign(GENERATION, Change::Add(Value::UInt(1)));
    commit_durably(host, update).await
}

/// Stops or continues a link.
///
/// # Errors
/// If it does not exist.
pub async fn set_paused(host: &impl Host, name: &str, is_paused: bool) -> Result<(), Error> {
    interrupt(host, name, PAUSED, Value::UInt(is_paused.into())).await
}

/// Makes a link start again with a copy. A standby serves its old tables until the new ones are complete; a site merges the copy.
///
/// # Errors
/// If the link does not exist.
pub async fn resync(host: &impl Host, name: &str) -> Result<(), Error> {
    interrupt(host, name, POSITION, "".into()).await
}

/// Like [`resync`], after a gap. The copy is refused if the source loses its data meanwhile.
///
/// # Errors
/// If the link does not exist.
pub async fn close_gap(host: &impl Host, name: &str) -> Result<(), Error> {
    let marked = find(host, name).await?.start().map(|at| Position { catalog: 0, ..at }.to_string());
    interrupt(host, name, POSITION, marked.unwrap_or_default().into()).await
}

/// Sets [`Link::error`].
///
/// # Errors
/// If the link does not exist.
pub async fn set_error(host: &impl Host, name: &str, error: &str) -> Result<(), Error> {
    let mut update = operation(&rows::ensure_table(host, definition()).await?, OperationKind::Update, name)?;
    update.assign(ERROR, Change::Set(error.chars().take(ERROR_MAX as usize).collect::<String>().into()));
    // An error must be reported while the disks fail, too.
    rows::transact_in_memory(host, &[update]).await.map(drop)
}

/// Takes over a link that is not paused, and returns its state. No earlier applier of it can commit after this.
///
/// # Errors
/// `ConditionFalse` if it is paused, or was changed meanwhile.
pub async fn claim(host: &impl Host, name: &str) -> Result<Link, Error> {
    Ok(Progress::claim(host, name).await?.link)
}

/// An applier's hold on its link.
#[derive(Debug)]
pub(super) struct Progress {
    /// The state that the next commit records.
    pub link: Link,
    schema: Schema,
    /// The source time of the last commit.
    recorded: ClusterTime,
}

impl Progress {
    pub async fn claim(host: &impl Host, name: &str) -> Result<Progress, Error> {
        let (before, schema) = (find(host, name).await?, rows::ensure_table(host, definition()).await?);
        let mut claim = operation(&schema, OperationKind::Update, name)?;
        claim.conditions.compare(GENERATION, Comparison::Equal, &Value::UInt(before.generation));
        claim.conditions.compare(PAUSED, Comparison::Equal, &Value::UInt(0));
        claim.assign(GENERATION, Change::Add(Value::UInt(1)));
        commit_durably(host, claim).await?;
        let link = find(host, name).await?;
        if link.generation != before.generation + 1 {
            return Err(superseded());
        }
        Ok(Progress { link, schema, recorded: ClusterTime(0) })
    }

    pub fn reach(&mut self, position: Position, time: ClusterTime) {
        (self.link.position, self.link.source_time) = (Some(position), time);
    }

    /// Whether it is time to commit even without changes.
    pub fn is_stale(&self) -> bool {
        self.link.source_time.0 >= self.recorded.0 + IDLE_COMMIT_MS
    }

    /// The write that must be part of the applier's next transaction. It can be repeated after an unknown outcome.
    pub fn update(&self, conflicts: u64) -> Result<Operation, Error> {
        let link = &self.link;
        let mut update = operation(&self.schema, OperationKind::Update, &link.name)?;
        update.conditions.compare(GENERATION, Comparison::Equal, &Value::UInt(link.generation));
        update.conditions.any(|any| {
            let [before, after] = [link.sequence, link.sequence + 1].map(Value::UInt);
            any.compare(SEQUENCE, Comparison::Equal, &before).compare(SEQUENCE, Comparison::Equal, &after)
        });
        let numbers = [
            (SEQUENCE, link.sequence + 1),
            (SOURCE_TIME, link.source_time.0),
            (SITE, link.site.into()),
            (PEER_SITES, link.peer_sites.into()),
            (PEER_TIME, link.peer_time.0),
        ];
        for (column, number) in numbers {
            update.assign(column, Change::Set(Value::UInt(number)));
        }
        update
            .assign(POSITION, Change::Set(link.start().map(|at| at.to_string()).unwrap_or_default().into()));
        update.assign(CONFLICTS, Change::Add(Value::UInt(conflicts))).assign(ERROR, Change::Set("".into()));
        Ok(update)
    }

    /// Notes that [`Progress::update`] has committed.
    pub fn committed(&mut self) {
        self.link.sequence += 1;
        self.recorded = self.link.source_time;
    }
}

pub(super) fn superseded() -> Error {
    Error::new(ErrorCode::ConditionFalse, "the replication link was changed or taken over")
}
