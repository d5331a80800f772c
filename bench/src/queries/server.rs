//! Blocking connections to a server that speaks the MySQL protocol.

use std::{fmt, time::Duration};

use mysql_async::{Conn, Opts, OptsBuilder, Value, prelude::Queryable as _};
use tokio::{
    runtime::{Builder, Runtime},
    time::timeout,
};
use twofold_proto::config::Address;

use crate::{Failure, cpu::Processes};

use super::rows::Row;

const CONNECT_TIME: Duration = Duration::from_secs(10);
/// Errors after which the statement was rolled back: lock wait timeout, deadlock and temporary error.
const RETRYABLE: [u16; 3] = [1205, 1213, 1297];

/// How to log in, and how long a statement may take.
#[derive(Clone, Debug)]
pub struct Login {
    pub user: String,
    pub password: Option<String>,
    pub timeout: Duration,
}

/// A failed statement or connection attempt.
#[derive(Debug)]
pub struct SqlError {
    text: String,
    /// The server's error number, if it sent one.
    code: Option<u16>,
}

impl SqlError {
    /// Whether the statement had no effect and may succeed later.
    pub fn is_retryable(&self) -> bool {
        self.code.is_some_and(|code| RETRYABLE.contains(&code))
    }

    fn other(text: impl fmt::Display) -> SqlError {
        SqlError { text: text.to_string(), code: None }
    }
}

impl From<mysql_async::Error> for SqlError {
    fn from(error: mysql_async::Error) -> SqlError {
        match error {
            mysql_async::Error::Server(error) => {
                SqlError { text: format!("error {}: {}", error.code, error.message), code: Some(error.code) }
            }
            other => SqlError::other(other),
        }
    }
}

impl fmt::Display for SqlError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

/// A running server.
#[derive(Debug)]
pub struct Server {
    /// The product and the port, such as `MariaDB:3306`.
    pub name: String,
    pub version: String,
    /// The processes whose CPU time is reported. Empty if they are unknown.
    pub processes: Processes,
    options: Opts,
    timeout: Duration,
}

impl Server {
    /// Connects to a server and identifies it.
    ///
    /// # Errors
    /// If the server cannot be reached or refuses the login.
    pub fn find(address: &Address, login: &Login) -> Result<Server, Failure> {
        let options = OptsBuilder::default()
            .ip_or_hostname(address.host.clone())
            .tcp_port(address.port)
            .user(Some(&login.user))
            .pass(login.password.clone())
            .prefer_socket(false);
        let mut server = Server {
            name: String::new(),
            version: String::new(),
            processes: Processes { clients: Vec::new(), servers: Vec::new() },
            options: options.into(),
            timeout: login.timeout,
        };
        let rows = server
            .connect(None)
            .and_then(|mut connection| connection.query("SELECT @@version_comment, @@version"))
            .map_err(|error| format!("{address}: {error}"))?;
        let fields = rows.iter().flatten().flatten().map(|field| String::from_utf8_lossy(field));
        server.version = fields.collect::<Vec<_>>().join(" ");
        let product = ["Twofold", "MariaDB"].into_iter().find(|product| server.version.contains(product));
        server.name = format!("{}:{}", product.unwrap_or("MySQL"), address.port);
        Ok(server)
    }

    pub fn is_twofold(&self) -> bool {
        self.version.contains("Twofold")
    }

    /// Opens a connection, optionally with a default database.
    ///
    /// # Errors
    /// If the server cannot be reached or refuses the login.
    pub fn connect(&self, database: Option<&str>) -> Result<Connection<'_>, SqlError> {
        let runtime = Builder::new_current_thread().enable_all().build().map_err(SqlError::other)?;
        let conn = runtime.block_on(self.open(database))?;
        Ok(Connection { server: self, conn: Some(conn), runtime })
    }

    /// Opens a connection on the caller's runtime.
    ///
    /// # Errors
    /// If the server cannot be reached or refuses the login.
    pub async fn open(&self, database: Option<&str>) -> Result<Conn, SqlError> {
        let options = OptsBuilder::from_opts(self.options.clone()).db_name(database);
        let connecting = timeout(CONNECT_TIME, Conn::new(options)).await;
        Ok(connecting.map_err(|_| SqlError::other("timed out connecting to the server"))??)
    }

    /// The time limit of a statement.
    pub fn timeout(&self) -> Duration {
        self.timeout
    }
}

/// A connection with its own runtime, so that it can be used on any thread.
pub struct Connection<'a> {
    server: &'a Server,
    /// `None` after a timeout.
    conn: Option<Conn>,
    runtime: Runtime,
}

impl Connection<'_> {
    /// Runs a statement with the text protocol and returns its rows.
    ///
    /// # Errors
    /// If the statement fails or times out. A timeout cancels the statement and closes the connection.
    pub fn query(&mut self, statement: &str) -> Result<Vec<Row>, SqlError> {
        let conn = self.conn.as_mut().ok_or_else(|| SqlError::other("the connection is closed"))?;
        let (limit, id) = (self.server.timeout, conn.id());
        match self.runtime.block_on(async { timeout(limit, conn.query_map(statement, fields)).await }) {
            Ok(rows) => Ok(rows?),
            Err(_) => {
                // A statement left running would slow down the following measurements.
                let not_cancelled = match self.cancel(id) {
                    Ok(()) => String::new(),
                    Err(error) => format!("; KILL QUERY failed: {error}"),
                };
                self.conn = None;
                Err(SqlError::other(format!("timed out after {} s{not_cancelled}", limit.as_secs())))
            }
        }
    }

    fn cancel(&self, id: u32) -> Result<(), SqlError> {
        let kill = async {
            let mut conn = Conn::new(self.server.options.clone()).await?;
            conn.query_drop(format!("KILL QUERY {id}")).await?;
            conn.disconnect().await
        };
        Ok(self.runtime.block_on(async { timeout(CONNECT_TIME, kill).await }).map_err(SqlError::other)??)
    }
}

impl Drop for Connection<'_> {
    fn drop(&mut self) {
        if let Some(conn) = self.conn.take() {
            // Servers log a warning about connections that end without COM_QUIT. A failure here changes no result.
            let _ = self.runtime.block_on(async { timeout(CONNECT_TIME, conn.disconnect()).await });
        }
    }
}

/// Converts a row of the text protocol.
pub fn fields(row: mysql_async::Row) -> Row {
    // The text protocol has only strings and NULL.
    let field = |value| if let Value::Bytes(bytes) = value { Some(bytes) } else { None };
    row.unwrap().into_iter().map(field).collect()
}
