//! The connection to the Redis that receives an export.

use twofold_redis::{layout::DATABASES, resp::Reply};

use super::START_OVER;
use crate::redis::{
    connection::Connection,
    endpoint::Endpoint,
    stop::{Result, Stop, fail},
};

pub struct Server {
    endpoint: Endpoint,
    replaces: bool,
    connection: Option<Connection>,
    /// Changes when the server restarts.
    run_id: Option<String>,
    /// The server's ID of our latest connection.
    client_id: Reply,
    /// How many of Twofold's databases the server has.
    pub databases: usize,
}

impl Server {
    pub fn open(endpoint: Endpoint, replaces: bool) -> Result<Server> {
        let mut connection = Connection::open(&endpoint)?;
        connection.expect_redis("--to")?;
        let (run_id, client_id) = (connection.info("server", "run_id")?, connection.call(&["CLIENT", "ID"])?);
        let mut databases = 0;
        while databases < DATABASES.into() {
            match connection.call(&["SELECT", &databases.to_string()]) {
                Err(Stop::Refused(_)) if databases > 0 => break,
                reply => reply.map(|_| databases += 1)?,
            }
        }
        let mut server =
            Server { endpoint, replaces, connection: Some(connection), run_id, client_id, databases };
        server.occupied()?;
        Ok(server)
    }

    /// The databases that have keys. Fails unless those may be deleted.
    fn occupied(&mut self) -> Result<Vec<u8>> {
        let info = self.request(|connection| connection.text(&["INFO", "keyspace"]))?.unwrap_or_default();
        let occupied: Vec<u8> = (0..DATABASES).filter(|db| info.contains(&format!("\ndb{db}:"))).collect();
        match occupied.first() {
            Some(db) if !self.replaces => {
                fail(format!("Redis already has keys in database {db}; specify --replace to delete them"))
            }
            _ => Ok(occupied),
        }
    }

    /// Deletes the keys before the initial copy. If the stream has no database, the cluster or the user is probably wrong.
    pub fn clear(&mut self, has_source: bool) -> Result<()> {
        for db in self.occupied()? {
            if !has_source {
                return fail(
                    "refusing to empty Redis: the cluster has no Redis database that this user can read",
                );
            }
            self.request(|connection| {
                connection.call(&["SELECT", &db.to_string()])?;
                connection.call(&["FLUSHDB", "ASYNC"])
            })?;
        }
        Ok(())
    }

    /// Runs an exchange, on a new connection if the previous one failed.
    pub fn request<T>(&mut self, exchange: impl FnOnce(&mut Connection) -> Result<T>) -> Result<T> {
        let mut connection = self.connection.take().map_or_else(|| self.reconnect(), Ok)?;
        let value = exchange(&mut connection)?;
        self.connection = Some(connection);
        Ok(value)
    }

    fn reconnect(&mut self) -> Result<Connection> {
        let mut connection = Connection::open(&self.endpoint)?;
        if connection.info("server", "run_id")? != self.run_id {
            return fail(format!(
                "{} has restarted or failed over, and may have lost writes; {START_OVER}",
                connection.name
            ));
        }
        // Commands that were delayed on the old connection must not run after newer ones.
        connection.call(&[
            "CLIENT",
            "KILL",
            "ID",
            &self.client_id.as_integer().unwrap_or_default().to_string(),
        ])?;
        self.client_id = connection.call(&["CLIENT", "ID"])?;
        Ok(connection)
    }
}
