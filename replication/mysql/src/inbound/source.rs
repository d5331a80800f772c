//! Connections to the source.

use std::{borrow::Cow, fmt, time::Duration};

use futures_util::future::LocalBoxFuture;
use mysql_async::{
    BinlogStream, BinlogStreamRequest, Conn, DriverError, GnoInterval, OptsBuilder, Sid, SslOpts, Value,
    prelude::Queryable,
};
use percent_encoding::percent_decode_str;
use rustls::crypto::CryptoProvider;
use serde::{Deserialize, Serialize};
use twofold_binlog::{
    position::{GtidSet, Gtids, Position},
    table::literal,
};
use url::{Host, Url};

use super::{Cell, RowSink, Session, text_of};
use crate::{Error, Result};

const DEFAULT_PORT: u16 = 3306;
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
const KEEPALIVE: Duration = Duration::from_secs(30);
/// The largest value of MySQL's `max_allowed_packet`.
const PACKET_BYTES_MAX: usize = 1 << 30;
const AUTHORITY_BYTES_MAX: u64 = 400 << 10;
/// The errors for a missing privilege.
const DENIED: [u16; 5] = [1044, 1045, 1142, 1227, 1401];
/// How often an idle source says so.
pub(super) const HEARTBEAT: Duration = Duration::from_millis(250);

/// MySQL's `ssl-mode`.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
enum Tls {
    Disabled,
    Preferred,
    Required,
    VerifyAuthority,
    VerifyIdentity,
}

/// How to connect. It has no `Debug`, and its `Display` omits the password.
#[derive(Clone, Serialize, Deserialize)]
pub struct Settings {
    host: String,
    port: u16,
    /// The user at the source.
    pub user: String,
    /// That user's password.
    pub password: Option<String>,
    tls: Tls,
    /// The certificates of `ssl-ca`.
    authority: Option<String>,
}

impl Settings {
    /// Reads `mysql://user[:password]@host[:port][/database][?ssl-mode=…&ssl-ca=FILE]`. Also returns the database.
    ///
    /// # Errors
    /// If the URL is invalid. The error never quotes its password.
    pub fn parse(text: &str) -> Result<(Settings, Option<String>)> {
        let invalid = |problem: &dyn fmt::Display| {
            Error::new(format!(
                "invalid source URL: {problem}; write mysql://USER:PASSWORD@HOST:PORT, and percent-encode #, / and ? in the password"
            ))
        };
        let url = Url::parse(text).map_err(|error| invalid(&error))?;
        let decoded = |text: &str| percent_decode_str(text).decode_utf8_lossy().into_owned();
        let host = match url.host() {
            _ if !["mysql", "mariadb"].contains(&url.scheme()) => {
                return Err(invalid(&"it must start with mysql://"));
            }
            _ if url.username().is_empty() || url.fragment().is_some() => {
                return Err(invalid(&"it has no user"));
            }
            Some(Host::Ipv6(address)) => address.to_string(),
            Some(host) => host.to_string(),
            None => return Err(invalid(&"it has no host")),
        };
        let (mut tls, mut authority) = (None, None);
        for (key, value) in url.query_pairs() {
            match (&*key, value.to_lowercase().replace('-', "_").as_str()) {
                ("ssl-mode", "disabled") => tls = Some(Tls::Disabled),
                ("ssl-mode", "preferred") => tls = Some(Tls::Preferred),
                ("ssl-mode", "required") => tls = Some(Tls::Required),
                ("ssl-mode", "verify_ca") => tls = Some(Tls::VerifyAuthority),
                ("ssl-mode", "verify_identity") => tls = Some(Tls::VerifyIdentity),
                ("ssl-ca", _) => authority = Some(read_authority(&value)?),
                _ => {
                    return Err(Error::new(
                        "invalid source URL: its only parameters are ssl-ca=FILE and ssl-mode=disabled, preferred, required, \
                         verify_ca or verify_identity",
                    ));
                }
            }
        }
        let tls = tls.unwrap_or(if authority.is_some() { Tls::VerifyAuthority } else { Tls::Preferred });
        if authority.is_some() && !matches!(tls, Tls::VerifyAuthority | Tls::VerifyIdentity) {
            return Err(Error::new(
                "invalid source URL: ssl-ca requires ssl-mode=verify_ca or verify_identity",
            ));
        }
        let (port, user, password) =
            (url.port().unwrap_or(DEFAULT_PORT), decoded(url.username()), url.password().map(decoded));
        let database = Some(decoded(url.path().trim_start_matches('/'))).filter(|name| !name.is_empty());
        Ok((Settings { host, port, user, password, tls, authority }, database))
    }

    /// The stored form.
    pub fn encode(&self) -> Vec<u8> {
        serde_json::to_vec(self).expect("it has only strings and numbers")
    }

    /// Reads the stored form.
    pub fn decode(bytes: &[u8]) -> Result<Settings> {
        Ok(serde_json::from_slice(bytes)?)
    }

    /// Whether a connection without TLS is refused.
    pub fn requires_tls(&self) -> bool {
        !matches!(self.tls, Tls::Disabled | Tls::Preferred)
    }

    fn options(&self, has_tls: bool) -> OptsBuilder {
        let roots = self.authority.iter().map(|text| text.clone().into_bytes().into());
        let tls = SslOpts::default()
            .with_root_certs(roots.collect())
            .with_disable_built_in_roots(self.authority.is_some())
            .with_danger_accept_invalid_certs(matches!(self.tls, Tls::Preferred | Tls::Required))
            .with_danger_skip_domain_validation(self.tls != Tls::VerifyIdentity);
        OptsBuilder::default()
            .ip_or_hostname(&self.host)
            .tcp_port(self.port)
            .user(Some(&self.user))
            .pass(self.password.as_ref())
            .prefer_socket(false)
            .tcp_keepalive(Some(KEEPALIVE))
            .max_allowed_packet(Some(PACKET_BYTES_MAX))
            .ssl_opts(has_tls.then_some(tls))
    }
}

fn read_authority(path: &str) -> Result<String> {
    let text = std::fs::File::open(path)
        .and_then(|file| std::io::read_to_string(std::io::Read::take(file, AUTHORITY_BYTES_MAX)));
    match text {
        Ok(text) if text.contains("-----BEGIN CERTIFICATE-----") => Ok(text),
        Ok(_) => Err(Error::new(format!("ssl-ca {path}: the file has no PEM certificate"))),
        Err(error) => Err(Error::new(format!("ssl-ca {path}: {error}"))),
    }
}

/// The address.
impl fmt::Display for Settings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.host.contains(':') {
            true => write!(f, "[{}]:{}", self.host, self.port),
            false => write!(f, "{}:{}", self.host, self.port),
        }
    }
}

/// The source has chosen a statement as the victim of a deadlock. Reading a definition can conflict with a schema change.
pub(super) const DEADLOCK: u16 = 1213;
/// The errors of a source that is busy or shutting down, or that has interrupted a statement.
const TEMPORARY: [u16; 5] = [1040, 1053, 1205, DEADLOCK, 1317];

impl From<mysql_async::Error> for Error {
    fn from(error: mysql_async::Error) -> Error {
        match error {
            mysql_async::Error::Server(error) => Error {
                number: error.code,
                is_temporary: TEMPORARY.contains(&error.code),
                ..Error::new(format!("the source reports error {}: {}", error.code, error.message))
            },
            other => {
                let mut cause: &dyn std::error::Error = &other;
                while let Some(deeper) = cause.source() {
                    cause = deeper;
                }
                Error {
                    is_temporary: true,
                    ..Error::new(format!("the connection to the source has failed: {cause}"))
                }
            }
        }
    }
}

impl Error {
    /// Whether the user lacks a privilege. That says nothing about the answer.
    pub(super) fn is_denied(&self) -> bool {
        DENIED.contains(&self.number)
    }
}

/// A connection.
pub(super) struct Source {
    pub connection: Conn,
    pub is_mariadb: bool,
    pub version: String,
    pub has_tls: bool,
}

/// The values of a row of the text protocol.
pub(super) fn cells(row: &mysql_async::Row) -> Vec<Cell<'_>> {
    let cell = |at| {
        if let Some(Value::Bytes(bytes)) = row.as_ref(at) { Some(Cow::Borrowed(&bytes[..])) } else { None }
    };
    (0..row.len()).map(cell).collect()
}

impl Source {
    pub async fn open(settings: &Settings) -> Result<Source> {
        let late = Error {
            is_temporary: true,
            ..Error::new(format!("no response within {} s", CONNECT_TIMEOUT.as_secs()))
        };
        let opened =
            tokio::time::timeout(CONNECT_TIMEOUT, Source::connect(settings)).await.unwrap_or(Err(late));
        opened.map_err(|error| error.within(format_args!("cannot connect to {settings}")))
    }

    async fn connect(settings: &Settings) -> Result<Source> {
        _ = CryptoProvider::clone(&twofold_runtime::tls::provider()).install_default();
        let (connection, has_tls) = match Conn::new(settings.options(settings.tls != Tls::Disabled)).await {
            Err(mysql_async::Error::Driver(DriverError::NoClientSslFlagFromServer))
                if settings.tls == Tls::Preferred =>
            {
                (Conn::new(settings.options(false)).await?, false)
            }
            other => (other?, settings.tls != Tls::Disabled),
        };
        let mut source = Source { connection, is_mariadb: false, version: String::new(), has_tls };
        source.version = source.value("SELECT VERSION()").await?;
        source.is_mariadb = source.version.contains("MariaDB");
        // No global setting may shorten or change a result.
        let own = match source.is_mariadb {
            true => {
                "max_statement_time = 0, idle_transaction_timeout = 0, idle_readonly_transaction_timeout = 0"
            }
            false => "max_execution_time = 0",
        };
        let settings = format!(
            "SET NAMES utf8mb4, time_zone = '+00:00', sql_mode = '', sql_quote_show_create = 1, autocommit = 1, \
             sql_select_limit = {0}, max_join_size = {0}, sql_big_selects = 1, sql_auto_is_null = 0, completion_type = 0, \
             net_write_timeout = 3600, wait_timeout = 604800, {own}",
            u64::MAX
        );
        source.execute(&settings).await?;
        for (since, setting) in [
            ((8, 0, 3), "information_schema_stats_expiry = 0"),
            ((8, 0, 30), "show_gipk_in_create_table_and_information_schema = ON"),
        ] {
            if !source.is_mariadb && source.connection.server_version() >= since {
                source.execute(&format!("SET {setting}")).await?;
            }
        }
        Ok(source)
    }

    pub async fn execute(&mut self, sql: &str) -> Result<()> {
        Ok(self.connection.query_drop(sql).await?)
    }

    /// The few rows of a query. NULL is an empty string.
    pub async fn rows(&mut self, sql: &str) -> Result<Vec<Vec<String>>> {
        let rows: Vec<mysql_async::Row> = self.connection.query(sql).await?;
        Ok(rows.iter().map(|row| cells(row).iter().map(text_of).collect()).collect())
    }

    /// The first row, with at least `N` values.
    pub async fn row<const N: usize>(&mut self, sql: &str) -> Result<[String; N]> {
        let mut values = self.rows(sql).await?.into_iter().next().unwrap_or_default().into_iter();
        Ok(std::array::from_fn(|_| values.next().unwrap_or_default()))
    }

    pub async fn value(&mut self, sql: &str) -> Result<String> {
        self.row(sql).await.map(|[value]| value)
    }

    /// A global variable; an empty string if the server has no such variable.
    pub async fn variable(&mut self, name: &str) -> Result<String> {
        let [_, value] = self.row(&format!("SHOW GLOBAL VARIABLES WHERE Variable_name = '{name}'")).await?;
        Ok(value)
    }

    /// The file, the offset, the two filters and the GTIDs of the end of its log.
    pub async fn log_status(&mut self) -> Result<[String; 5]> {
        let is_new = !self.is_mariadb && self.connection.server_version() >= (8, 2, 0);
        self.row(if is_new { "SHOW BINARY LOG STATUS" } else { "SHOW MASTER STATUS" }).await
    }

    /// The end of its log. Its parts agree only while nothing commits.
    pub async fn position(&mut self) -> Result<Position> {
        let [file, offset, _, _, executed] = self.log_status().await?;
        let offset = offset.parse().map_err(|_| Error::new("the source has no binary log"))?;
        let gtids = if self.is_mariadb {
            Gtids::parse_mariadb(&self.value("SELECT @@GLOBAL.gtid_binlog_pos").await?)?
        } else if self.value("SELECT @@GLOBAL.gtid_mode").await? == "ON" {
            Gtids::Mysql(GtidSet::parse(&executed)?)
        } else {
            Gtids::None
        };
        Ok(Position { file, offset, gtids })
    }

    /// Identifies the server, whose files and offsets mean nothing at another.
    pub async fn identity(&mut self) -> Result<String> {
        self.value(if self.is_mariadb { "SELECT @@server_id" } else { "SELECT @@server_uuid" }).await
    }

    /// Tells apart two installations of MariaDB with one `server_id`; `None` if the user cannot see it.
    pub async fn installation(&mut self) -> Result<Option<String>> {
        let query = "SELECT CREATE_TIME FROM information_schema.TABLES WHERE TABLE_SCHEMA = 'mysql' AND TABLE_NAME = 'global_priv'";
        Ok(Some(self.value(query).await?).filter(|time| !time.is_empty()))
    }

    /// The offset of its time zone SYSTEM at a time, given as an expression for the seconds since 1970.
    pub async fn system_offset(&mut self, seconds: &str) -> Result<String> {
        let utc = format!("FROM_UNIXTIME({seconds})");
        let minutes = self
            .value(&format!("SELECT TIMESTAMPDIFF(MINUTE, {utc}, CONVERT_TZ({utc}, '+00:00', 'SYSTEM'))"))
            .await?;
        let minutes: i64 =
            minutes.parse().map_err(|_| Error::new("the source cannot convert to its time zone"))?;
        Ok(format!(
            "{}{:02}:{:02}",
            if minutes < 0 { '-' } else { '+' },
            minutes.abs() / 60,
            minutes.abs() % 60
        ))
    }

    /// Turns the connection into the stream of the events after a position.
    pub async fn events(mut self, after: &Position, server_id: u32) -> Result<BinlogStream> {
        let period = HEARTBEAT.as_nanos();
        let settings = format!(
            "SET @master_heartbeat_period = {period}, @source_heartbeat_period = {period}, @mariadb_slave_capability = 4"
        );
        self.execute(&settings).await?;
        let request = BinlogStreamRequest::new(server_id).with_hostname(b"twofold");
        let request = match &after.gtids {
            Gtids::Mysql(set) => request.with_gtid().with_gtid_set(set.servers().map(|(uuid, ranges)| {
                let intervals = ranges.iter().map(|range| GnoInterval::new(range.start, range.end));
                Sid::new(uuid.to_be_bytes()).with_intervals(intervals.collect())
            })),
            Gtids::Mariadb(domains) if !domains.is_empty() => {
                self.execute(&format!("SET @slave_connect_state = {}", literal(&after.gtids.to_string())))
                    .await?;
                request
            }
            _ if after.offset > u32::MAX.into() => {
                return Err(Error::new(
                    "the source cannot resume a log file past 4 GiB without GTIDs; remove the link and its databases, and import them again",
                ));
            }
            _ => request.with_filename(after.file.as_bytes()).with_pos(after.offset),
        };
        Ok(self.connection.get_binlog_stream(request).await?)
    }
}

impl Session for Source {
    fn run<'a>(&'a mut self, sql: String, rows: RowSink<'a>) -> LocalBoxFuture<'a, Result<u64>> {
        Box::pin(async move {
            let mut result = self.connection.query_iter(sql).await?;
            while let Some(row) = result.next().await? {
                rows(&cells(&row));
            }
            Ok(result.affected_rows())
        })
    }

    fn is_mysql(&self) -> bool {
        !self.is_mariadb
    }

    fn is_mariadb(&self) -> bool {
        self.is_mariadb
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_deadlock_at_the_source_is_no_reason_to_give_up() {
        let of_server = |code| {
            let error = mysql_async::ServerError { code, message: String::new(), state: String::new() };
            Error::from(mysql_async::Error::Server(error))
        };
        assert!(of_server(DEADLOCK).is_temporary && !of_server(DENIED[0]).is_temporary);
    }

    #[test]
    fn a_url_is_decoded() {
        let (settings, database) =
            Settings::parse("mysql://a%40b:p%2Fq@r@[::1]:3307/sh%20op?ssl-mode=REQUIRED").unwrap();
        assert_eq!((&*settings.user, settings.password.as_deref()), ("a@b", Some("p/q@r")));
        assert_eq!(
            (settings.to_string(), database, settings.tls),
            ("[::1]:3307".into(), Some("sh op".into()), Tls::Required)
        );
    }

    #[test]
    fn no_error_quotes_the_password() {
        for url in [
            "u:secret@h",
            "mysql://u:secret/x@h",
            "mysql://u:1#secret@h",
            "mysql://u:1?secret@h",
            "mysql://u:p@h?password=secret",
        ] {
            let text = Settings::parse(url).err().expect(url).text;
            assert!(!text.contains("secret"), "{text}");
        }
    }
}
