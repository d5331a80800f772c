//! `twofold restore`.

use clap::Args;
use twofold_backup::{Error, Plan, Target, time};
use twofold_proto::{
    error::{ErrorCode, counted},
    ids::Epoch,
};
use twofold_sql_bind::relocate::relocate;
use twofold_stream::restore::{Choice, Renaming};

use super::{Progress, Source, stop_on_signal};
use crate::{Management, client::Failure, connect};

/// Restores a backup, optionally to a point in time, into a running cluster of any size.
///
/// Verifies all needed files first. The tables appear when all their rows are loaded. If the archived log goes beyond the newest
/// backup, --until, --before-epoch or --backup is required.
#[derive(Args)]
pub struct Restore {
    #[command(flatten)]
    source: Source,
    /// The backup to start from [default: the newest before the requested point].
    #[arg(long, value_name = "ID")]
    backup: Option<String>,
    /// Restore only this database, with its views and stored programs; can be repeated.
    #[arg(long, value_name = "DATABASE")]
    database: Vec<String>,
    /// Restore only this table with its triggers, or this view; can be repeated.
    #[arg(long, value_name = "DATABASE.TABLE")]
    table: Vec<String>,
    /// Give the one chosen table or database this name instead. A table can move to another database, as DATABASE.TABLE.
    #[arg(long = "as", value_name = "NAME")]
    new_name: Option<String>,
    /// Replace existing tables, views and stored programs that have the same names.
    #[arg(long)]
    overwrite: bool,
    /// Restore even if rows lose the parents that their foreign keys refer to.
    #[arg(long)]
    no_foreign_key_checks: bool,
    /// Apply the archived log up to this time, such as 2026-03-01T14:30:00Z, or all of it with `latest`.
    #[arg(long, value_name = "TIME", value_parser = until)]
    until: Option<Target>,
    /// Apply the archived log up to, but not including, this epoch of `twofold changes`.
    #[arg(long, value_name = "EPOCH", conflicts_with = "until")]
    #[arg(value_parser = |text: &str| epoch(text).ok_or("use an epoch as `twofold changes` or `twofold backup list` prints it"))]
    before_epoch: Option<Epoch>,
    #[command(flatten)]
    at: Management,
}

fn until(text: &str) -> Result<Target, &'static str> {
    let target = if text == "latest" { Some(Target::Latest) } else { time::parse(text).map(Target::Time) };
    target.ok_or("use `latest`, or a time with its UTC offset, such as 2026-03-01T14:30:00Z or '2026-03-01 15:30:00+01:00'")
}

/// Reads `RESTART.COUNTER`, or the single number that gRPC uses.
fn epoch(text: &str) -> Option<Epoch> {
    let Some((restart, counter)) = text.split_once('.') else { return text.parse().ok().map(Epoch) };
    let counter = counter.parse().ok().filter(|&counter| Epoch(counter).restart() == 0)?;
    Some(Epoch::new(restart.parse().ok()?, counter))
}

impl Restore {
    pub async fn run(self) -> Result<(), Failure> {
        let target = self.until.or(self.before_epoch.map(Target::BeforeEpoch)).unwrap_or(Target::Backup);
        let progress = Progress::default();
        let plan = Plan::new(&self.source.inventory().await?, self.backup.as_deref(), target, &progress)?;
        let choice = Choice {
            databases: self.database.into_iter().collect(),
            tables: self.table.into_iter().collect(),
            overwrite: self.overwrite,
            allows_orphans: self.no_foreign_key_checks,
        };
        let renaming = self.new_name.map(|name| Renaming::new(&choice, &name, relocate)).transpose();
        let renaming = renaming.map_err(|error| Failure(error.text))?;
        let (cluster, stop) = (connect::cluster(&self.at.mgm).await?, stop_on_signal()?);
        let restored =
            twofold_backup::restore_as(&cluster.stream_host(), &plan, choice, renaming, &progress, &stop)
                .await
                .map_err(explain)?;
        drop(progress);
        let (tables, time) = (counted(restored.tables, "table"), time::format(restored.time));
        println!("restored {tables} from backup {} as of {time} (epoch {})", plan.backup.id, restored.epoch);
        Ok(())
    }
}

/// Replaces general advice that does not apply to a restore.
fn explain(error: Error) -> Failure {
    Failure(match error {
        Error::Cluster(error) if error.code == ErrorCode::TableExists => {
            format!("{}; use --overwrite to allow that", error.text)
        }
        Error::Cluster(error) if matches!(error.code, ErrorCode::NoSuchTable | ErrorCode::BadTable) => {
            error.text
        }
        Error::Cluster(error) if error.code == ErrorCode::NoParentRow => format!(
            "nothing was restored: {}; restore both tables together, or restore beside the original with --as, or accept such rows \
             with --no-foreign-key-checks",
            error.text
        ),
        Error::Interrupted => "interrupted; nothing was restored".into(),
        error => error.to_string(),
    })
}
