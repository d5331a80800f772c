//! The rows of system tables: what the cluster's client and the data nodes tell, and this process's connections.

use twofold_cluster_client::request::{Answer, Inspected, Request};
use twofold_proto::{
    error::{Error, ErrorCode},
    message::Subject,
};

use crate::{
    budget::KeptRows,
    error::SqlError,
    expression::{Context, Level, tree::Expr},
    privilege::Privilege,
    runner::run::Runner,
    system::{System, lock_waits},
    value::Datum,
};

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

    /// The rows of a system table, but for those for which `own` does not hold: there may be far more than a statement keeps.
    pub(crate) async fn system(
        &mut self,
        system: System,
        width: usize,
        own: Option<&Expr>,
        context: &Context<'_>,
    ) -> Result<KeptRows, SqlError> {
        // What is shown goes by them, and nothing is refused by which they would be learned.
        self.learn_grants().await?;
        // Who knows a transaction's name can ask what became of it, which ends one that is open.
        // Backup locations and link errors name other hosts.
        if matches!(system, System::Transactions | System::Locks | System::Backups | System::Replication) {
            self.session.require(Privilege::Process)?;
        }
        let subject = if system.is_lock_waits(width) { Some(Subject::LOCK_WAITS) } else { system.subject() };
        let inspected = self.inspect(subject).await?;
        let warn = |problem: String| {
            let warning = Error::new(ErrorCode::NotServing, format!("{problem}; results are incomplete"));
            context.warnings.borrow_mut().push(Level::Warning, warning.into());
        };
        for (worker, _) in inspected.reports.iter().filter(|(_, report)| report.is_none()) {
            warn(format!("{worker} did not respond"));
        }
        let mut rows = KeptRows::new(context.keep());
        let mut take = |row: Vec<Datum>| -> Result<(), SqlError> {
            match own.map_or(Ok(true), |own| own.holds(&row, context))? {
                true => rows.push(row),
                false => Ok(()),
            }
        };
        if system.is_lock_waits(width) {
            let (handle, waits) = (self.handle().clone(), lock_waits::waits(&inspected));
            if !waits.is_empty() {
                let clients = self.patiently(handle.transaction_clients(&inspected.config)).await?;
                let open = self.inspect(System::Transactions.subject()).await?;
                let open = open.reports.values().flatten().flat_map(|report| &report.transactions);
                let ages = open.map(|open| (open.transaction, open.age_us / 1_000_000)).collect();
                // As in MySQL, PROCESS is enough to see the waits in all tables.
                let (tables, now) = (lock_waits::all_tables(&handle.tables()), handle.wall_clock());
                lock_waits::rows(&waits, &tables, &clients, (&ages, now)).into_iter().try_for_each(take)?;
                clients.problems.into_iter().for_each(warn);
            }
            return Ok(rows);
        }
        if system.is_api_memory(width) {
            self.handle()
                .memory_rows(inspected.own, &self.session.identity)
                .into_iter()
                .try_for_each(&mut take)?;
        } else if system == System::Connections {
            for mut row in self.handle().processes(&self.session.identity, true) {
                row.insert(0, Datum::UInt(inspected.own.0.into()));
                // A state, which none of them has.
                row.remove(7);
                take(row)?;
            }
        }
        let handle = self.handle().clone();
        let monitored = match system {
            System::Backups => self.patiently(handle.backup_rows()).await??,
            System::Replication => self.patiently(handle.link_rows()).await??,
            _ => Vec::new(),
        };
        monitored.into_iter().try_for_each(&mut take)?;
        let tables = self.permitted_tables();
        system.rows(&inspected, &tables, self.handle().wall_clock(), &mut take)?;
        Ok(rows)
    }
}
