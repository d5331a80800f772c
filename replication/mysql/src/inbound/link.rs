//! The state of a link from a MySQL server, beside its row among the cluster's replication links.

use std::{
    collections::{BTreeMap, BTreeSet},
    mem::discriminant,
    time::{Duration, Instant},
};

use serde::{Deserialize, Serialize};
use twofold_binlog::{
    position::{Gtids, Position},
    read::Scope,
};
use twofold_client_driver::handle::Handle;
use twofold_proto::{
    catalog::{Column, Index, Table, mysql_replication::set_targets, schema::ColumnType},
    error::ErrorCode,
    operation::{Change, OperationKind},
    row::value::Value,
};
use twofold_stream::{
    host,
    replication::{Link, admin, link, sources},
    rows,
};

use super::{
    accounts::Followed,
    marks::{self, Marks},
    source::{Settings, Source},
};
use crate::{Error, Result};

/// The applier updates its row in each of its transactions.
pub(super) const TABLE: &str = "mysql.replication_mysql";
const POLL_INTERVAL: Duration = Duration::from_millis(10);
/// A failing link gets this long to recover, as it does by itself after a lost connection or a change of its API node.
const RECOVERY_TIME: Duration = Duration::from_secs(10);

const ORIGIN: u16 = 1;
const POSITION: u16 = 2;
const DEFINITION: u16 = 3;
const HOLD: u16 = 4;
const HOLD_UNTIL: u16 = 5;

/// [`State::definition`] after the statement has failed, and after an operator has asked to skip it.
pub(super) const FAILED: &str = "failed";
pub(super) const SKIPPED: &str = "skipped";

/// What a link follows.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Origin {
    /// Whether it also follows databases that are created later.
    pub is_whole_server: bool,
    pub databases: BTreeSet<String>,
    /// The server's [identity](Source::identity).
    server: String,
    /// Its [installation](Source::installation).
    #[serde(default)]
    installation: Option<String>,
    /// If a copy could not block the source's schema changes, the encoded position after it. The copy may have the effects of those
    /// up to there, so their tables are copied again.
    #[serde(default)]
    pub unblocked_until: Option<String>,
    /// The source's accounts by their quoted names, if they are followed.
    #[serde(default)]
    pub accounts: Option<BTreeMap<String, Followed>>,
}

impl Origin {
    /// One without a server.
    pub fn new(is_whole_server: bool, databases: BTreeSet<String>) -> Origin {
        Origin {
            is_whole_server,
            databases,
            server: String::new(),
            installation: None,
            unblocked_until: None,
            accounts: None,
        }
    }

    pub fn scope(&self) -> Scope {
        if self.is_whole_server { Scope::All } else { Scope::Named(self.databases.clone()) }
    }

    /// Makes this its server.
    pub async fn identify(&mut self, source: &mut Source) -> Result<()> {
        (self.server, self.installation) = (source.identity().await?, source.installation().await?);
        Ok(())
    }

    async fn is_server(&self, source: &mut Source) -> Result<bool> {
        let installations = self.installation.clone().zip(source.installation().await?);
        Ok(source.identity().await? == self.server
            && installations.is_none_or(|(stored, found)| stored == found))
    }

    /// Refuses another server, unless MySQL's GTIDs prove that it continues the same history. MariaDB's are not unique.
    pub async fn check_server(&self, source: &mut Source, position: &Position) -> Result<()> {
        let is_successor = async |source: &mut Source| -> Result<bool> {
            let end = source.position().await?;
            let are_unique = matches!((&position.gtids, &end.gtids), (Gtids::Mysql(_), Gtids::Mysql(_)));
            Ok(are_unique && has_gtids(position) && end.has_reached(position))
        };
        if self.is_server(source).await? || is_successor(source).await? {
            return Ok(());
        }
        Err(match has_gtids(position) {
            true => Error::new(
                "this is not the server that the link follows; after a failover, run `twofold mysql change --from URL`",
            ),
            false => lacks_gtids(),
        })
    }
}

fn has_gtids(position: &Position) -> bool {
    !position.gtids.to_string().is_empty()
}

fn lacks_gtids() -> Error {
    Error::new("this is not the server that was copied, and the link has no GTIDs to find its position there")
}

/// The error that makes an applier start again, and is not reported.
pub(super) fn superseded() -> Error {
    Error { code: Some(ErrorCode::ConditionFalse), ..Error::new("the link was changed or taken over") }
}

/// Keeps the applier from going further.
#[derive(Clone, PartialEq, Debug)]
pub(super) enum Hold {
    None,
    Now,
    At(Position),
}

/// The row of a link.
#[derive(Clone, Debug)]
pub(super) struct State {
    pub origin: Origin,
    /// After the last applied transaction; `None` until the copy is complete.
    pub position: Option<Position>,
    /// Empty, unless the next transaction is a schema change that has been tried. It is then [`FAILED`], [`SKIPPED`], or a digest
    /// of the definitions before the attempt, which shows whether it has taken effect.
    pub definition: String,
    pub hold: Hold,
}

fn table() -> Table {
    let text = |name, max_chars| Column::new(name, ColumnType::Text { max_chars });
    let columns = vec![
        text("name", link::NAME_MAX),
        Column::new("origin", ColumnType::Binary { max_bytes: 500_000 }),
        text("position", 60_000),
        text("definition", 64),
        text("hold", 60_000),
        Column::new("hold_until_ms", ColumnType::U64),
    ];
    Table { indexes: vec![Index::new("PRIMARY", vec![])], ..Table::new(TABLE, columns, vec![0]) }
}

fn text(row: &[Value], column: u16) -> &str {
    if let Some(Value::Text(text)) = row.get(usize::from(column)) { text } else { "" }
}

impl State {
    fn from_row(handle: &Handle, row: &[Value]) -> Result<State> {
        let is_held = row[usize::from(HOLD_UNTIL)].as_integer() > Some(handle.cluster_time().0.into());
        Ok(State {
            origin: serde_json::from_slice(row[usize::from(ORIGIN)].as_bytes().unwrap_or_default())?,
            position: Some(text(row, POSITION))
                .filter(|text| !text.is_empty())
                .map(Position::decode)
                .transpose()?,
            definition: text(row, DEFINITION).into(),
            hold: match text(row, HOLD) {
                _ if !is_held => Hold::None,
                "" => Hold::Now,
                position => Hold::At(Position::decode(position)?),
            },
        })
    }

    pub async fn read(handle: &Handle, name: &str) -> Result<State> {
        let row = rows::read(handle, &rows::ensure_table(handle, table()).await?, &[name.into()]).await?;
        State::from_row(
            handle,
            &row.ok_or_else(|| Error::new(format!("link `{name}` is incomplete; run the import again")))?,
        )
    }

    /// The states of all links, with their names.
    pub async fn list(handle: &Handle) -> Result<Vec<(String, State)>> {
        let rows = rows::read_all(handle, TABLE).await?;
        rows.iter().map(|row| Ok((text(row, 0).into(), State::from_row(handle, row)?))).collect()
    }
}

/// The link with this name, which must be from MySQL.
pub async fn find(handle: &Handle, name: &str) -> Result<Link> {
    let found = link::list(handle).await?.into_iter().find(|link| link.name == name && link.is_from_mysql());
    found.ok_or_else(|| {
        Error::new(format!("there is no link `{name}` from MySQL; `twofold mysql import --follow` adds one, and a cutover removes it"))
    })
}

/// The position of a link, as users see it.
pub async fn position(handle: &Handle, name: &str) -> Result<Option<String>> {
    Ok(State::read(handle, name).await?.position.map(|position| position.to_string()))
}

/// The tables and views that a link is copying again.
pub async fn stale_tables(handle: &Handle, name: &str) -> Result<Vec<String>> {
    Ok(Marks::read(handle, name).await?.stale.iter().map(ToString::to_string).collect())
}

/// The state of a link that is applying its source's log.
pub(super) async fn following(handle: &Handle, name: &str) -> Result<(State, Position)> {
    let start = Instant::now();
    let problem = loop {
        let (link, state) = (find(handle, name).await?, State::read(handle, name).await?);
        match state.position.clone() {
            None => break "has not finished its copy".into(),
            Some(_) if link.is_paused => break format!("is paused; run `twofold replication resume {name}`"),
            Some(position) if link.error.is_empty() => return Ok((state, position)),
            Some(_) if start.elapsed() > RECOVERY_TIME => break format!("is failing: {}", link.error),
            Some(_) => tokio::time::sleep(10 * POLL_INTERVAL).await,
        }
    };
    Err(Error::new(format!("link `{name}` {problem}")))
}

/// Waits until a link has applied a position. `meanwhile` can end the wait with an error.
pub(super) async fn await_position(
    handle: &Handle,
    name: &str,
    wanted: &Position,
    mut meanwhile: impl AsyncFnMut() -> Result<()>,
) -> Result<Position> {
    loop {
        let (_, position) = following(handle, name).await?;
        if position.has_reached(wanted) {
            return Ok(position);
        }
        meanwhile().await?;
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Like [`await_position`], and also waits until the link has checked its schema changes and copied its stale tables.
pub(super) async fn await_settled(
    handle: &Handle,
    name: &str,
    wanted: &Position,
    mut meanwhile: impl AsyncFnMut() -> Result<()>,
) -> Result<()> {
    loop {
        await_position(handle, name, wanted, &mut meanwhile).await?;
        if Marks::read(handle, name).await?.is_settled() {
            return Ok(());
        }
        meanwhile().await?;
        tokio::time::sleep(5 * POLL_INTERVAL).await;
    }
}

async fn update(handle: &Handle, name: &str, values: Vec<(u16, Value)>) -> Result<()> {
    let mut update =
        rows::operation(&rows::ensure_table(handle, table()).await?, OperationKind::Update, &[name.into()])?;
    for (column, value) in values {
        update.assign(column, Change::Set(value));
    }
    Ok(host::await_durable(handle, rows::transact(handle, &[update]).await?.0).await?)
}

/// Makes exactly the databases of the links read-only.
async fn protect_databases(handle: &Handle) -> Result<()> {
    let databases =
        State::list(handle).await?.into_iter().flat_map(|(_, state)| state.origin.databases).collect();
    host::initialized_catalog(handle).await?;
    host::patch(handle, |catalog| {
        set_targets(catalog, &databases);
        Ok(())
    })
    .await?;
    Ok(())
}

/// Adds a link that has not copied anything yet, or resets it to that state.
pub(super) async fn create(handle: &Handle, name: &str, origin: &Origin) -> Result<()> {
    if find(handle, name).await.is_err() {
        // Only a link with settings runs, and an interrupted removal may have left some.
        sources::remove_unused(handle).await?;
        admin::check_name(name)?;
        link::insert_mysql(handle, name).await?;
    }
    marks::remove_all(handle, name).await?;
    let origin = Value::Binary(serde_json::to_vec(origin)?.into());
    let row = [name.into(), origin, "".into(), "".into(), "".into(), Value::UInt(0)];
    let write = rows::write(&rows::ensure_table(handle, table()).await?, &row)?;
    host::await_durable(handle, rows::transact(handle, &[write]).await?.0).await?;
    protect_databases(handle).await
}

/// Lets the API nodes follow the source from a position. `settings` are the encoded and possibly encrypted [`Settings`].
pub(super) async fn start(handle: &Handle, name: &str, position: &Position, settings: Vec<u8>) -> Result<()> {
    update(handle, name, vec![(POSITION, position.encode().into())]).await?;
    Ok(sources::store(handle, name, settings).await?)
}

pub(super) async fn set_origin(handle: &Handle, name: &str, origin: &Origin) -> Result<()> {
    update(handle, name, vec![(ORIGIN, Value::Binary(serde_json::to_vec(origin)?.into()))]).await?;
    protect_databases(handle).await
}

/// Sets the hold for some time. A running applier looks at it only when it starts, or while it is held.
pub(super) async fn set_hold(handle: &Handle, name: &str, hold: &Hold, time: Duration) -> Result<()> {
    let until = if *hold == Hold::None { 0 } else { handle.cluster_time().0 + time.as_millis() as u64 };
    let position = if let Hold::At(position) = hold { position.encode() } else { String::new() };
    update(handle, name, vec![(HOLD, position.into()), (HOLD_UNTIL, Value::UInt(until))]).await
}

/// Removes a link and its settings, and makes its databases writable. Returns the tables that it was copying again, which are missing.
pub async fn remove(handle: &Handle, name: &str) -> Result<Vec<String>> {
    if find(handle, name).await.is_ok() {
        admin::remove_link(handle, name).await?;
    }
    if State::list(handle).await?.iter().any(|(other, _)| other == name) {
        let delete = rows::operation(
            &rows::ensure_table(handle, table()).await?,
            OperationKind::Delete,
            &[name.into()],
        )?;
        rows::transact(handle, &[delete]).await?;
    }
    protect_databases(handle).await?;
    let incomplete = stale_tables(handle, name).await?;
    marks::remove_all(handle, name).await.map(|()| incomplete)
}

/// Makes a link pass the schema change at which it has stopped.
pub async fn skip(handle: &Handle, name: &str) -> Result<()> {
    let link = find(handle, name).await?;
    link::set_paused(handle, name, true).await?;
    let attempt = State::read(handle, name).await?.definition;
    let result = match ["", SKIPPED].contains(&&*attempt) || link.error.is_empty() {
        true => Err(Error::new(format!("link `{name}` has not stopped at a statement"))),
        false => update(handle, name, vec![(DEFINITION, SKIPPED.into())]).await,
    };
    link::set_paused(handle, name, link.is_paused).await?;
    result
}

/// Gives a link another address or account. `stored` are its encoded and possibly encrypted settings.
pub async fn change(handle: &Handle, name: &str, settings: &Settings, stored: Vec<u8>) -> Result<()> {
    let link = find(handle, name).await?;
    // The link must not advance at the old server after the comparison.
    link::set_paused(handle, name, true).await?;
    let result = async {
        let State { mut origin, position, .. } = State::read(handle, name).await?;
        let position =
            position.ok_or_else(|| Error::new(format!("link `{name}` has not finished its copy")))?;
        let mut source = Source::open(settings).await?;
        if !has_gtids(&position) && source.identity().await? != origin.server {
            return Err(lacks_gtids());
        }
        let end = source.position().await?;
        if discriminant(&end.gtids) != discriminant(&position.gtids) && has_gtids(&position)
            || !end.has_reached(&position)
        {
            return Err(Error::new(format!(
                "{settings} lacks transactions that the link has applied, up to {position}"
            )));
        }
        origin.identify(&mut source).await?;
        set_origin(handle, name, &origin).await?;
        Ok(sources::store(handle, name, stored).await?)
    };
    let result = result.await;
    link::set_paused(handle, name, link.is_paused).await?;
    result
}
