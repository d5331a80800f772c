//! MariaDB with a semi-synchronous replica: the peer that, like Twofold, keeps its commits when a server fails.

use std::{
    fs,
    path::Path,
    thread::sleep,
    time::{Duration, Instant},
};

use crate::{
    Failure,
    queries::{self, Login},
};

use twofold_proto::Durability;

use super::{
    cluster::local,
    servers::{Competitor, mariadb_flushing},
    works::{Server, Side, Work},
};

pub const NAME: &str = "MariaDB, semi-sync";
const PRIMARY_PORT: u16 = 3407;
const REPLICA_PORT: u16 = 3408;
/// With AFTER_SYNC, no client sees a commit before the replica has received it. The timeout, in milliseconds, keeps the
/// primary from falling back to asynchronous replication.
const PRIMARY: &str = "--innodb-buffer-pool-size=2G --server-id=1 --log-bin=binlog --binlog-format=ROW \
    --rpl-semi-sync-master-enabled=ON --rpl-semi-sync-master-wait-point=AFTER_SYNC \
    --rpl-semi-sync-master-timeout=3600000";
const REPLICA: &str =
    "--innodb-buffer-pool-size=2G --server-id=2 --relay-log=relay --rpl-semi-sync-slave-enabled=ON";
const START_TIME: Duration = Duration::from_secs(20);
const CATCH_UP_TIME: Duration = Duration::from_secs(queries::TIMEOUT_SECONDS);

/// The work, followed by its counterpart against the replicated MariaDB if it runs against MariaDB.
pub fn with_counterpart(work: Work) -> impl Iterator<Item = Work> {
    let counterpart = (work.theirs.server == Server::MariaDb).then_some(Work {
        theirs: Side { server: Server::ReplicatedMariaDb, ..work.theirs },
        versus: NAME,
        target: None,
        reference: None,
        ..work
    });
    [work].into_iter().chain(counterpart)
}

/// Starts the primary and the replica in `dir`, and returns them in that order once the replica is connected.
pub fn start(offset: u16, dir: &Path, durability: Durability) -> Result<Vec<Competitor>, Failure> {
    let start = |name: &str, port: u16, settings: &str| {
        let dir = dir.join(name);
        fs::create_dir(&dir).map_err(|error| format!("{}: {error}", dir.display()))?;
        // The log would fill the screen, and has errors whenever the primary stops first.
        let log = dir.join("error.log");
        Competitor::mariadb_with(port + offset, &dir, &format!("{settings} --log-error={}", log.display()))
            .map_err(|error| Failure(format!("{error}\n{}", fs::read_to_string(&log).unwrap_or_default())))
    };
    // The replica confirms a commit before it applies it, so its own flushes guarantee nothing.
    let primary = format!("{PRIMARY} {}", mariadb_flushing(durability));
    let replica = format!("{REPLICA} {}", mariadb_flushing(Durability::Memory));
    let pair = vec![start("primary", PRIMARY_PORT, &primary)?, start("replica", REPLICA_PORT, &replica)?];
    let Monitor { primary, replica } = Monitor::new(&pair)?;
    let source = format!("MASTER_HOST = '127.0.0.1', MASTER_PORT = {}, MASTER_USER = 'root'", pair[0].port());
    last_field(&replica, &format!("CHANGE MASTER TO {source}, MASTER_USE_GTID = slave_pos"))?;
    last_field(&replica, "START SLAVE")?;
    let end = Instant::now() + START_TIME;
    while last_field(&primary, "SHOW GLOBAL STATUS LIKE 'Rpl_semi_sync_master_clients'")? != "1" {
        if Instant::now() > end {
            return Err("timed out waiting for the MariaDB replica to connect".into());
        }
        sleep(Duration::from_millis(20));
    }
    Ok(pair)
}

/// Watches the replication of a pair from [`start`].
pub struct Monitor {
    primary: queries::Server,
    replica: queries::Server,
}

impl Monitor {
    pub fn new(pair: &[Competitor]) -> Result<Monitor, Failure> {
        let login = Login { user: "root".into(), password: None, timeout: CATCH_UP_TIME + START_TIME };
        let find = |process: &Competitor| queries::Server::find(&local(process.port()), &login);
        Ok(Monitor { primary: find(&pair[0])?, replica: find(&pair[1])? })
    }

    /// Waits until the replica has applied every commit. Fails if the primary acknowledged any without the replica.
    pub fn catch_up(&self) -> Result<(), String> {
        let unconfirmed = last_field(&self.primary, "SHOW GLOBAL STATUS LIKE 'Rpl_semi_sync_master_no_tx'")?;
        if unconfirmed != "0" {
            return Err(format!("{NAME}: {unconfirmed} commits did not wait for the replica"));
        }
        let position = last_field(&self.primary, "SELECT @@gtid_binlog_pos")?;
        let seconds = CATCH_UP_TIME.as_secs();
        match last_field(&self.replica, &format!("SELECT MASTER_GTID_WAIT('{position}', {seconds})"))?
            .as_str()
        {
            "0" => Ok(()),
            _ => Err(format!("{NAME}: the replica did not catch up within {seconds} s")),
        }
    }
}

/// The last field of a statement's result; empty if there is none.
fn last_field(server: &queries::Server, statement: &str) -> Result<String, String> {
    let rows = server.connect(None).and_then(|mut connection| connection.query(statement));
    let mut rows = rows.map_err(|error| format!("{}: {statement}: {error}", server.name))?;
    let field = rows.pop().and_then(|mut row| row.pop()?).unwrap_or_default();
    Ok(String::from_utf8_lossy(&field).into_owned())
}

#[cfg(test)]
mod tests {
    use super::{super::works::WORKS, *};

    #[test]
    fn only_works_against_mariadb_get_a_counterpart() {
        for work in WORKS {
            match with_counterpart(work).collect::<Vec<_>>()[..] {
                [only] => assert!(only == work && work.theirs.server != Server::MariaDb),
                [first, second] => {
                    assert_eq!(
                        (first, second.ours, second.theirs.words),
                        (work, work.ours, work.theirs.words)
                    );
                    assert_eq!((second.theirs.server, second.target), (Server::ReplicatedMariaDb, None));
                }
                _ => panic!("{} has several counterparts", work.name),
            }
        }
    }
}
