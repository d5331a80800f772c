//! Reports positions in the binary log, and records what its writer must know about a rebuild.

use std::sync::Arc;

use twofold_cluster_client::request::{Durability, Operations, Options};
use twofold_proto::{
    error::Error,
    mysql_replication::{LogPoint, LogStatus, REBUILDS_TABLE},
    schema::{Column, ColumnType, Schema, Table},
    time::ClusterTime,
    value::Value,
};

use super::{
    Runner,
    ddl::{define::ensure, rebuild::Rebuild},
};
use crate::{
    error::{SqlError, codes},
    parse::show::{LOG_FILES, LOG_STATUS},
    privilege::Privilege,
    value::Datum,
};

/// Only a statement of at most this length is searched for the GTID variables.
const GTID_STATEMENT_BYTES: usize = 1024;
/// How long the description of a rebuild is kept, in milliseconds.
const REBUILD_NOTE_MS: u64 = 30 * 86_400_000;

/// Whether a statement may read `gtid_executed` or `gtid_purged`, whose values take a request.
pub(super) fn names_gtids(text: &str) -> bool {
    let names = |at: usize, name: &str| {
        text.as_bytes()
            .get(at..at + name.len())
            .is_some_and(|word| word.eq_ignore_ascii_case(name.as_bytes()))
    };
    text.len() <= GTID_STATEMENT_BYTES
        && memchr::memchr2_iter(b'g', b'G', text.as_bytes())
            .any(|at| names(at, "gtid_executed") || names(at, "gtid_purged"))
}

fn rebuilds_table() -> Table {
    let columns = vec![
        Column::new("table_id", ColumnType::U32),
        // Pairs of 16-bit positions: a column, and the old column that it was copied from.
        Column::new("copied", ColumnType::Binary { max_bytes: 8192 }),
    ];
    Table::new(REBUILDS_TABLE, columns, vec![0])
}

impl Rebuild {
    /// Whether a replica that runs the same ALTER TABLE gets the same rows. Otherwise the log has to carry them.
    pub(super) fn is_deterministic(&self) -> bool {
        self.new.columns.iter().zip(0..).all(|(column, at)| {
            let attributes = column.attributes();
            match self.copied.iter().find(|(new, _)| *new == at) {
                _ if attributes.is_hidden => true,
                Some(&(_, old)) => {
                    !attributes.auto_increment
                        || self.old.columns[usize::from(old)].attributes().auto_increment
                }
                None => {
                    !(attributes.auto_increment
                        || attributes.default_now
                        || attributes.default_expression.is_some())
                }
            }
        })
    }
}

impl Runner {
    /// Inside a transaction's snapshot, the position is that of the snapshot, so that a dump can seed a replica.
    fn own_log_point(&self) -> LogPoint {
        self.snapshot_epoch().map_or(LogPoint::Acknowledged, LogPoint::Epoch)
    }

    async fn log_status(&mut self, point: LogPoint) -> Result<LogStatus, SqlError> {
        let handle = self.handle().clone();
        let status = self.patiently(handle.log_status(point)).await??;
        self.session.gtids = (status.executed, status.purged);
        Ok(status)
    }

    /// Updates `gtid_executed` and `gtid_purged`. Unless `is_exact`, they can lack the latest commits.
    pub(super) async fn read_gtids(&mut self, is_exact: bool) -> Result<(), SqlError> {
        if self.session.binary_log.is_some() {
            self.log_status(if is_exact { self.own_log_point() } else { LogPoint::End }).await?;
        }
        Ok(())
    }

    /// The rows of [`LOG_STATUS`] or [`LOG_FILES`].
    pub(super) async fn log_rows(&mut self, listing: &str) -> Result<Vec<Vec<Datum>>, SqlError> {
        let Some(log) = self.session.binary_log else {
            return match listing {
                LOG_STATUS => Ok(Vec::new()),
                _ => Err(SqlError::new(codes::NO_BINARY_LOG, "You are not using binary logging")),
            };
        };
        if !self.session.identity.grants.has(Privilege::Super) {
            self.session.require(Privilege::ReplicationClient)?;
        }
        if listing == LOG_FILES {
            let files = self.log_status(LogPoint::Acknowledged).await?.files.into_iter();
            return Ok(files
                .map(|(name, size)| vec![Datum::Text(name), Datum::UInt(size), "No".into()])
                .collect());
        }
        let LogStatus { file, offset, executed, .. } = self.log_status(self.own_log_point()).await?;
        let executed = Datum::Text(log.gtids_through(executed));
        Ok(vec![vec![Datum::Text(file), Datum::UInt(offset), "".into(), "".into(), executed]])
    }

    /// Records where the columns of a rebuilt table come from, which the two definitions do not say.
    pub(super) async fn note_rebuild(&self, rebuild: &Rebuild, shadow: &Arc<Schema>) -> Result<(), SqlError> {
        let handle = self.handle();
        let pairs = rebuild.copied.iter().flat_map(|&(new, old)| [new, old]).flat_map(u16::to_le_bytes);
        let row = [Value::UInt(shadow.id.0.into()), Value::Binary(pairs.collect::<Vec<_>>().into())];
        let mut write = twofold_stream::rows::write(&*ensure(handle, rebuilds_table).await?, &row)?;
        write.expiry = Some(ClusterTime(handle.cluster_time().0 + REBUILD_NOTE_MS));
        let options = Options { durability: Durability::Disk, ..Options::default() };
        let results = handle.execute(Operations::encode(&[write]), options).await;
        results.get(0).map(drop).map_err(|failure| Error::clone(&failure.error).into())
    }
}
