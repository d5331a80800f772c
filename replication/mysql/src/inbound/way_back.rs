//! Turns the source into a replica of this cluster.

use std::{
    collections::BTreeSet,
    time::{Duration, Instant},
};

use mysql_async::prelude::Queryable;
use twofold_binlog::{
    read::Scope,
    table::{literal, qualified},
};
use twofold_client_driver::handle::Handle;
use twofold_proto::{
    catalog::{
        mysql_replication::{BinaryLog, LogPoint, LogStatus},
        way_back::{self, Databases, WayBacks},
    },
    ids::Epoch,
};
use twofold_sql_accounts::name::{TableName, quoted};
use twofold_stream::host;

use super::{
    Console, Session, WRITER_SETTINGS, inventory,
    link::Origin,
    source::Source,
    values::{describe, is_negative_zero},
};
use crate::{Error, Result, log};

/// The name of the source's replication channel.
const CHANNEL: &str = "twofold";
const DO_FILTER: &str = "replicate_wild_do_table";
const IGNORE_FILTER: &str = "replicate_wild_ignore_table";
const START_TIME: Duration = Duration::from_secs(15);

/// 32 characters, which is the most that a replica accepts.
pub(super) fn random_password() -> Result<String> {
    log::random_number().map(|number| format!("{number:032x}"))
}

/// A channel that is configured, but does not run yet.
pub(super) struct WayBack {
    log: BinaryLog,
    has_gtids: bool,
    /// The server options that keep it working through a restart.
    options: Vec<String>,
    record: way_back::WayBack,
    /// See [`with_typed_documents`].
    resent: Vec<String>,
}

/// The databases that the ways back carry; `None` if there is none.
pub(super) async fn moved(handle: &Handle) -> Result<Option<Scope>> {
    let mut all = BTreeSet::new();
    for way_back in log::way_backs(handle).await?.0 {
        match way_back.databases {
            Databases::Only(names) => all.extend(names),
            Databases::AllBut(_) => return Ok(Some(Scope::All)),
        }
    }
    Ok((!all.is_empty()).then_some(Scope::Named(all)))
}

/// The user of this cluster as whom a server replicates.
async fn user_of(source: &mut Source) -> Result<String> {
    Ok(format!("way_back_{}", source.value("SELECT @@server_id").await?))
}

/// Replaces or removes the catalog's record of the way back that has this user.
async fn set_record(handle: &Handle, user: &str, record: Option<&way_back::WayBack>) -> Result<()> {
    host::patch(handle, |catalog| {
        let mut all = WayBacks::of(catalog);
        all.0.retain(|way_back| way_back.user != user);
        all.0.extend(record.cloned());
        all.store(catalog);
        Ok(())
    })
    .await?;
    Ok(())
}

/// A table that was imported before cluster version 24 lacks the condition by which data nodes check its partitions.
async fn add_coverage(handle: &Handle, session: &mut (dyn Session + 'static), origin: &Origin) -> Result<()> {
    for table in &host::catalog(handle).await?.tables {
        let name = TableName::from_catalog(&table.name);
        if origin.databases.contains(&name.database)
            && table.partitioning.is_some()
            && table.coverage.is_none()
        {
            session.execute(format!("ALTER TABLE {} ALGORITHM = DEFAULT", qualified(&name))).await?;
        }
    }
    Ok(())
}

/// The tables without a key in which the source has a value that the log would write differently: a document that differs from its own
/// text, as one with a date does, or in MariaDB a negative zero. A replica finds such rows by all their values, so the old server must
/// get our rows before any of them changes.
async fn with_other_images(handle: &Handle, source: &mut Source, origin: &Origin) -> Result<Vec<String>> {
    let (mut found, is_mariadb) = (Vec::new(), source.is_mariadb);
    for table in inventory::tables(source, &Vec::from_iter(origin.databases.clone())).await? {
        let tests = table.columns.iter().filter_map(|column| {
            let name = quoted(&column.name);
            match &*column.data_type {
                "json" => Some(format!("{name} <> CAST(CAST({name} AS CHAR) AS JSON)")),
                "float" | "double" if is_mariadb => Some(is_negative_zero(&name)),
                _ => None,
            }
        });
        let tests: Vec<String> = tests.collect();
        if !tests.is_empty() && describe(handle, &table.name).is_ok_and(|own| own.key.is_empty()) {
            let name = qualified(&table.name);
            if !source
                .rows(&format!("SELECT 1 FROM {name} WHERE {} LIMIT 1", tests.join(" OR ")))
                .await?
                .is_empty()
            {
                found.push(name);
            }
        }
    }
    Ok(found)
}

/// A pattern for all tables of a database. A comma would separate two of MariaDB's, so it becomes a wildcard.
fn pattern(database: &str) -> String {
    format!("{}.%", database.replace('_', "\\_").replace('%', "\\%").replace(',', "_"))
}

impl WayBack {
    /// Does all that can fail for lack of a privilege or a connection, before the source's writes stop. `is_retired` is whether
    /// the source stops serving its other databases too.
    pub async fn prepare(
        console: &dyn Console,
        source: &mut Source,
        session: &mut (dyn Session + 'static),
        (host, port): &(String, u16),
        origin: &Origin,
        is_retired: bool,
    ) -> Result<WayBack> {
        let user = user_of(source).await?;
        let (account, password) = (format!("'{user}'@'%'"), literal(&random_password()?));
        let tls = u8::from(session.rows("SELECT @@have_ssl").await?.concat().concat() == "YES");
        let mut others = session.rows("SHOW DATABASES").await?.concat();
        others.retain(|name| !origin.databases.contains(name));
        others.extend((!others.iter().any(|name| name == "redis")).then(|| "redis".into()));
        // The filter of `mysql` decides whether the old server locks accounts, which its other databases may still need.
        let (filter, patterns): (_, Vec<String>) = match origin.is_whole_server {
            true => (
                IGNORE_FILTER,
                others.iter().filter(|name| *name != "mysql").map(|name| pattern(name)).collect(),
            ),
            false => {
                let names = origin.databases.iter().map(String::as_str).chain(is_retired.then_some("mysql"));
                (DO_FILTER, names.map(pattern).collect())
            }
        };

        add_coverage(console.handle(), session, origin).await?;
        let databases = match origin.is_whole_server {
            true => Databases::AllBut(others.into_iter().chain(["mysql".into()]).collect()),
            false => Databases::Only(origin.databases.clone()),
        };
        let record = way_back::WayBack { user: user.clone(), is_mariadb: source.is_mariadb, databases };
        let (host, mode) = (literal(host), source.variable("gtid_mode").await?);
        let mut statements = Vec::new();
        if source.is_mariadb {
            statements.push(format!(
                "CHANGE MASTER '{CHANNEL}' TO MASTER_HOST = {host}, MASTER_PORT = {port}, MASTER_USER = '{user}', \
                 MASTER_PASSWORD = {password}, MASTER_SSL = {tls}, MASTER_CONNECT_RETRY = 2, MASTER_USE_GTID = no"
            ));
            // The filters of an earlier way back outlive its channel.
            statements.extend(
                [DO_FILTER, IGNORE_FILTER].map(|filter| format!("SET GLOBAL {CHANNEL}.{filter} = ''")),
            );
            statements.push(format!("SET GLOBAL {CHANNEL}.{filter} = {}", literal(&patterns.join(","))));
        } else {
            // With OFF, a replica refuses transactions that have GTIDs.
            statements.extend((mode == "OFF").then(|| "SET PERSIST gtid_mode = OFF_PERMISSIVE".into()));
            statements.push(format!(
                "CHANGE REPLICATION SOURCE TO SOURCE_HOST = {host}, SOURCE_PORT = {port}, SOURCE_USER = '{user}', SOURCE_PASSWORD = \
                 {password}, SOURCE_SSL = {tls}, SOURCE_CONNECT_RETRY = 2, SOURCE_RETRY_COUNT = 86400 FOR CHANNEL '{CHANNEL}'"
            ));
            let list = patterns.iter().map(|pattern| literal(pattern)).collect::<Vec<_>>().join(", ");
            statements.push(format!("CHANGE REPLICATION FILTER {filter} = ({list}) FOR CHANNEL '{CHANNEL}'"));
        }
        for (done, statement) in statements.iter().enumerate() {
            if let Err(error) = source.execute(statement).await {
                if done > 0 {
                    WayBack::discard(console.handle(), source).await.ok();
                }
                let remedy = if error.is_denied() { "; use --from with an administrator" } else { "" };
                return Err(Error::new(format!("cannot prepare the way back: {error}{remedy}")));
            }
        }
        session.execute(format!("CREATE USER IF NOT EXISTS {account} IDENTIFIED BY {password}")).await?;
        session.execute(format!("ALTER USER {account} IDENTIFIED BY {password}")).await?;
        session.execute(format!("GRANT REPLICATION SLAVE, REPLICATION CLIENT ON *.* TO {account}")).await?;
        let (before, after) = if source.is_mariadb {
            (format!("{CHANNEL}."), String::new())
        } else {
            (String::new(), format!("{CHANNEL}:"))
        };
        let mut options: Vec<String> =
            patterns.iter().map(|pattern| format!("{before}{filter}={after}{pattern}")).collect();
        options.extend(mode.starts_with("OFF").then(|| "gtid_mode=OFF_PERMISSIVE".into()));
        let log = log::enable(console.handle(), None, None).await?;

        // The receiver alone shows whether the source reaches this cluster. It applies nothing.
        let (end, channel) = (log::status(console.handle(), LogPoint::End).await?, channel(source));
        source.execute(&move_to(source, &end)).await?;
        let (start, stop) = match source.is_mariadb {
            true => (format!("START REPLICA {channel} IO_THREAD"), format!("STOP REPLICA {channel}")),
            false => (format!("START REPLICA IO_THREAD {channel}"), format!("STOP REPLICA {channel}")),
        };
        source.execute(&start).await?;
        let connected = await_connection(source).await;
        source.execute(&stop).await?;
        if connected.is_err() {
            WayBack::discard(console.handle(), source).await?;
        }
        connected.map_err(|error| {
            error.within("the cutover has not begun, because the source cannot replicate from --way-back")
        })?;
        let resent = with_other_images(console.handle(), source, origin).await?;
        Ok(WayBack { log, has_gtids: mode == "ON", options, record, resent })
    }

    /// Puts its limits into force. This is the last step before the databases become writable.
    pub async fn record(&self, handle: &Handle) -> Result<()> {
        set_record(handle, &self.record.user, Some(&self.record)).await
    }

    /// Locks the tables whose rows the old server must get again, before the databases become writable.
    pub async fn lock_resent(&self, session: &mut (dyn Session + 'static)) -> Result<()> {
        if !self.resent.is_empty() {
            session.execute(format!("LOCK TABLES {} WRITE", self.resent.join(" WRITE, "))).await?;
        }
        Ok(())
    }

    /// Logs all rows of those tables, and unlocks them.
    pub async fn resend(&self, console: &dyn Console, session: &mut (dyn Session + 'static)) -> Result<()> {
        // The source can have truncated the value of a generated column, which the rebuild computes again.
        session.execute("SET sql_mode = 'NO_AUTO_VALUE_ON_ZERO'").await?;
        for table in &self.resent {
            console.note(&format!("the old server gets the rows of {table} again, because it has no key and the log cannot repeat some of its values exactly"));
            if let Err(error) = session.execute(format!("ALTER TABLE {table} FORCE")).await {
                console.warn(&format!(
                    "{error}; run ALTER TABLE {table} FORCE, or the way back can stop at its rows"
                ));
            }
        }
        session.execute(WRITER_SETTINGS).await?;
        session.execute("UNLOCK TABLES").await.map(drop)
    }

    /// Removes its record, and the channel, which a restart of the source would otherwise start.
    pub async fn discard(handle: &Handle, source: &mut Source) -> Result<()> {
        set_record(handle, &user_of(source).await?, None).await?;
        let channel = channel(source);
        let all = if source.is_mariadb { format!("{channel} ALL") } else { format!("ALL {channel}") };
        source.execute(&format!("RESET REPLICA {all}")).await
    }

    /// Starts the channel after an epoch.
    pub async fn start(self, console: &dyn Console, source: &mut Source, epoch: Epoch) -> Result<()> {
        console.note(&format!(
            "to keep the way back through a restart of the source, add to its option file: {}",
            self.options.join(" ")
        ));
        let (status, channel) =
            (log::status(console.handle(), LogPoint::Epoch(epoch)).await?, channel(source));
        source.execute(&move_to(source, &status)).await?;
        if self.has_gtids {
            let executed = self.log.gtids_through(status.executed);
            let new =
                source.value(&format!("SELECT GTID_SUBTRACT('{executed}', @@GLOBAL.gtid_executed)")).await?;
            source.execute(&format!("SET GLOBAL gtid_purged = '+{new}'")).await?;
            source
                .execute(&format!("CHANGE REPLICATION SOURCE TO SOURCE_AUTO_POSITION = 1 {channel}"))
                .await?;
        }
        source.execute(&format!("START REPLICA {channel}")).await?;
        await_connection(source).await?;
        console.note(&format!("the old server replicates from this cluster, on channel '{CHANNEL}'"));
        Ok(())
    }
}

/// The clause that selects the channel.
fn channel(source: &Source) -> String {
    if source.is_mariadb { format!("'{CHANNEL}'") } else { format!("FOR CHANNEL '{CHANNEL}'") }
}

/// The statement that gives the channel a position, and discards its relay log.
fn move_to(source: &Source, status: &LogStatus) -> String {
    let (file, offset, channel) = (literal(&status.file), status.offset, channel(source));
    match source.is_mariadb {
        true => format!(
            "CHANGE MASTER {channel} TO MASTER_LOG_FILE = {file}, MASTER_LOG_POS = {offset}, MASTER_USE_GTID = no"
        ),
        false => format!(
            "CHANGE REPLICATION SOURCE TO SOURCE_AUTO_POSITION = 0, SOURCE_LOG_FILE = {file}, SOURCE_LOG_POS = {offset} {channel}"
        ),
    }
}

async fn await_connection(source: &mut Source) -> Result<()> {
    let (start, channel) = (Instant::now(), channel(source));
    let query = if source.is_mariadb {
        format!("SHOW REPLICA {channel} STATUS")
    } else {
        format!("SHOW REPLICA STATUS {channel}")
    };
    loop {
        let row: Option<mysql_async::Row> = source.connection.query_first(&query).await?;
        let field = |name: &str| {
            row.as_ref().and_then(|row| row.get_opt::<String, _>(name)?.ok()).unwrap_or_default()
        };
        let state = field("Replica_IO_State") + &field("Slave_IO_State");
        let error = field("Last_IO_Error") + &field("Last_SQL_Error");
        if !error.is_empty() || start.elapsed() > START_TIME {
            return Err(Error::new(format!("{query} reports: {state}; {error}")));
        }
        if state.ends_with("to send event") {
            return Ok(());
        }
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
}
