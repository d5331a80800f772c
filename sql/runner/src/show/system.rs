//! The rows of system tables: what the cluster's client and the data nodes tell, and this process's connections.

use twofold_cluster_client::request::{Answer, Inspected, Request};
use twofold_expr::{
    budget::KeptRows,
    error::SqlError,
    expression::{Context, Level, tree::Expr},
    value::Datum,
};
use twofold_proto::{
    error::{Error, ErrorCode},
    message::Subject,
};
use twofold_sql_accounts::privilege::Privilege;
use twofold_sql_bind::system::{System, Take, lock_waits, table::SystemTable};

use crate::run::Runner;

impl Runner {
    /// Asks all workers about a subject.
    pub(crate) async fn inspect(&self, subject: Option<Subject>) -> Result<Box<Inspected>, SqlError> {
        match self.handle().submit(Request::Inspect(subject)).await {
            Answer::Inspected(inspected) => Ok(inspected),
            Answer::Failed(failure) => Err(failure.into()),
            other => {
                let text = format!("unexpected response to a cluster status request: {other:?}");
                Err(Error::new(ErrorCode::Internal, text).into())
            }
        }
    }

    /// The rows of a system table for which `filter` holds. There may be far more of the others than a statement can keep.
    /// A column for which `is_read` is false may have any value.
    pub(crate) async fn system_table_rows(
        &mut self,
        table: SystemTable,
        is_read: &[bool],
        filter: Option<&Expr>,
        context: &Context<'_>,
    ) -> Result<KeptRows, SqlError> {
        let mut kept = KeptRows::new(context.keep());
        let mut take =
            |row: Vec<Datum>| match filter.map_or(Ok(true), |filter| filter.holds(&row, context))? {
                true => kept.push(row),
                false => Ok(()),
            };
        if !table.is_from_mysql() {
            // These filter their rows by the privileges, and no denial would make the session read those again.
            self.learn_grants().await?;
        }
        let rows = match table {
            SystemTable::Information(view) => self.view_rows(view, is_read, filter, context).await?,
            SystemTable::Cluster(system) => {
                self.cluster_rows(system, &mut take, context).await.map(|()| Vec::new())?
            }
            SystemTable::ApiMemory => {
                let node = self.inspect(None).await?.own;
                self.handle().memory_rows(node, &self.session.identity)
            }
            SystemTable::LockWaits => self.lock_wait_rows(context).await?,
            SystemTable::GlobalStatus => self.status_rows(true, &None),
            SystemTable::TimeZoneNames => {
                let names = twofold_expr::time_zone::names().into_iter().zip(1..);
                names.map(|(name, id)| vec![Datum::Text(name), Datum::UInt(id)]).collect()
            }
            SystemTable::Compression | SystemTable::CompressionMemory => Vec::new(),
        };
        rows.into_iter().try_for_each(take)?;
        Ok(kept)
    }

    /// Like [`Runner::inspect`], with a warning for each worker that does not respond.
    async fn inspect_all(
        &self,
        subject: Option<Subject>,
        context: &Context<'_>,
    ) -> Result<Box<Inspected>, SqlError> {
        let inspected = self.inspect(subject).await?;
        for (worker, _) in inspected.reports.iter().filter(|(_, report)| report.is_none()) {
            warn_incomplete(&format!("{worker} did not respond"), context);
        }
        Ok(inspected)
    }

    async fn lock_wait_rows(&mut self, context: &Context<'_>) -> Result<Vec<Vec<Datum>>, SqlError> {
        // As in MySQL, PROCESS is enough to see the waits in all tables.
        self.session.require(Privilege::Process)?;
        let inspected = self.inspect_all(Some(Subject::LOCK_WAITS), context).await?;
        let (handle, waits) = (self.handle().clone(), lock_waits::waits(&inspected));
        if waits.is_empty() {
            return Ok(Vec::new());
        }
        let clients = self.patiently(handle.transaction_clients(&inspected.config)).await?;
        clients.problems.iter().for_each(|problem| warn_incomplete(problem, context));
        let open = self.inspect(System::Transactions.subject()).await?;
        let open = open.reports.values().flatten().flat_map(|report| &report.transactions);
        let ages = open.map(|open| (open.transaction, open.age_us / 1_000_000)).collect();
        let (tables, now) = (lock_waits::all_tables(&handle.tables()), handle.wall_clock());
        Ok(lock_waits::rows(&waits, &tables, &clients, (&ages, now)))
    }

    async fn cluster_rows(
        &mut self,
        system: System,
        take: &mut Take<'_>,
        context: &Context<'_>,
    ) -> Result<(), SqlError> {
        // Who knows a transaction's name can ask what became of it, which ends one that is open.
        // Backup locations and link errors name other hosts.
        if matches!(system, System::Transactions | System::Locks | System::Backups | System::Replication) {
            self.session.require(Privilege::Process)?;
        }
        let (inspected, handle) = (self.inspect_all(system.subject(), context).await?, self.handle().clone());
        match system {
            System::Connections => {
                for mut row in handle.processes(&self.session.identity, true) {
                    row.insert(0, Datum::UInt(inspected.own.0.into()));
                    // A state, which none of them has.
                    row.remove(7);
                    take(row)?;
                }
                Ok(())
            }
            System::Backups => self.patiently(handle.backup_rows()).await??.into_iter().try_for_each(take),
            System::Replication => self.patiently(handle.link_rows()).await??.into_iter().try_for_each(take),
            _ => system.rows(&inspected, &self.permitted_tables(), handle.wall_clock(), take),
        }
    }
}

fn warn_incomplete(problem: &str, context: &Context<'_>) {
    let warning = Error::new(ErrorCode::NotServing, format!("{problem}; results are incomplete"));
    context.warnings.borrow_mut().push(Level::Warning, warning.into());
}
