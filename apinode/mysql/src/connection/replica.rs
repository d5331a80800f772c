//! Sends the binary log to a replica.

use std::time::{Duration, Instant};

use twofold_binlog::write::{Request, Start};
use twofold_expr::{
    error::{SqlError, codes},
    value::Datum,
};
use twofold_mysql::log::Dump;
use twofold_runtime::clock::Clock;
use twofold_sql_accounts::privilege::Privilege;
use twofold_sql_runner::Stop;
use twofold_sql_wire::packet::{Packets, malformed};

use super::{Connection, WRITE_BYTES, gone};

fn put_event(packets: &mut Packets, event: &[u8]) {
    packets.put(|out| {
        out.push(0);
        out.extend_from_slice(event);
    });
}

/// A replica gives up after error 1236. If the connection just ends, it connects again.
fn stop(error: twofold_mysql::Error) -> Stop {
    match error.is_temporary {
        true => Stop::Gone(std::io::Error::other(error.text)),
        false => SqlError::new(codes::LOG_UNREADABLE, error.text).into(),
    }
}

impl Connection {
    /// Carries out a command for which [`Request::is_one`] holds.
    pub(super) async fn serve_replica(&mut self, payload: &[u8]) -> Result<(), Stop> {
        self.check_replica()?;
        match Request::parse(payload).map_err(|_| malformed())? {
            Request::Register => self.put_ok(),
            Request::Dump { start, waits } => self.dump(start, waits).await?,
        }
        Ok(())
    }

    fn check_replica(&mut self) -> Result<(), SqlError> {
        self.presence.check()?;
        self.runner.update_grants()?;
        self.runner.session.require(Privilege::ReplicationSlave)
    }

    /// A user variable that replicas set under one of two names.
    fn replica_setting(&self, name: &str) -> Datum {
        let values =
            ["source", "master"].map(|prefix| self.runner.session.user_variable(&format!("{prefix}_{name}")));
        values.into_iter().find(|value| !value.is_null()).unwrap_or_default()
    }

    async fn dump(&mut self, start: Start, waits: bool) -> Result<(), Stop> {
        let checksum = self.replica_setting("binlog_checksum");
        let period = Duration::from_nanos(self.replica_setting("heartbeat_period").to_f64() as u64);
        let has_checksum = checksum.text().eq_ignore_ascii_case("CRC32");
        let user = &self.runner.session.identity.account.user;
        let mut dump = Dump::open(&self.thread.handle, user, start, has_checksum).await.map_err(stop)?;
        if checksum.is_null() {
            let text = "Replica can not handle replication events with the checksum that source is configured to log";
            return Err(SqlError::new(codes::LOG_UNREADABLE, text).into());
        }
        self.presence.begins(Clock.now(), "Binlog Dump", &None, "");
        let mut active = Instant::now();
        loop {
            self.check_replica()?;
            let packets = &mut self.packets;
            if dump.next(&mut |event| put_event(packets, event)).await.map_err(stop)? {
                if self.packets.output().len() >= WRITE_BYTES {
                    self.flush().await?;
                }
                active = Instant::now();
                tokio::task::consume_budget().await;
                continue;
            }
            if !waits {
                self.answers().put_end(&mut self.packets);
                return Ok(());
            }
            if !period.is_zero() && active.elapsed() >= period {
                put_event(&mut self.packets, &dump.heartbeat());
                active = Instant::now();
            }
            self.flush().await?;
            tokio::select! {
                () = Dump::pause() => {}
                error = gone(&self.stream) => return Err(error.into()),
            }
        }
    }
}
