//! Reports positions in the binary log.

use twofold_expr::{
    error::{SqlError, codes},
    expression::{Context, tree::Expr},
    value::Datum,
};
use twofold_proto::catalog::mysql_replication::{LogPoint, LogStatus};
use twofold_sql_accounts::privilege::Privilege;
use twofold_sql_syntax::GTID_VARIABLES;

use super::Runner;

impl Runner {
    /// Inside a transaction's snapshot, the position is that of the snapshot, so that a dump can seed a replica.
    fn own_log_point(&self) -> LogPoint {
        self.transaction.snapshot_epoch().map_or(LogPoint::Acknowledged, LogPoint::Epoch)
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

    /// Updates them exactly if a condition on rows of names and values asks for one of them.
    pub(super) async fn read_selected_gtids(
        &mut self,
        filter: &Expr,
        context: &Context<'_>,
    ) -> Result<(), SqlError> {
        let is_selected = |name: &&str| filter.holds(&[(*name).into(), "".into()], context).unwrap_or(false);
        match self.session.binary_log.is_some() && GTID_VARIABLES.iter().any(is_selected) {
            true => Box::pin(self.read_gtids(true)).await,
            false => Ok(()),
        }
    }

    fn require_log_access(&self) -> Result<(), SqlError> {
        match self.session.identity.grants.has(Privilege::Super) {
            true => Ok(()),
            false => self.session.require(Privilege::ReplicationClient),
        }
    }

    /// The rows of SHOW BINARY LOGS.
    pub(super) async fn log_file_rows(&mut self) -> Result<Vec<Vec<Datum>>, SqlError> {
        if self.session.binary_log.is_none() {
            return Err(SqlError::new(codes::NO_BINARY_LOG, "You are not using binary logging"));
        }
        self.require_log_access()?;
        let files = self.log_status(LogPoint::Acknowledged).await?.files.into_iter();
        Ok(files.map(|(name, size)| vec![Datum::Text(name), Datum::UInt(size), "No".into()]).collect())
    }

    /// The rows of SHOW BINARY LOG STATUS.
    pub(super) async fn log_status_rows(&mut self) -> Result<Vec<Vec<Datum>>, SqlError> {
        let Some(log) = self.session.binary_log else { return Ok(Vec::new()) };
        self.require_log_access()?;
        let LogStatus { file, offset, executed, .. } = self.log_status(self.own_log_point()).await?;
        let executed = Datum::Text(log.gtids_through(executed));
        Ok(vec![vec![Datum::Text(file), Datum::UInt(offset), "".into(), "".into(), executed]])
    }
}
