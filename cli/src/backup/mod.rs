//! `twofold backup` and `twofold restore`.

mod list;
mod progress;
mod restore;

use std::num::{NonZeroU64, NonZeroUsize};

use clap::{Args, Subcommand};
use indicatif::HumanBytes;
use tokio::{
    signal::unix::{SignalKind, signal},
    sync::watch,
};
use twofold_backup::{Error, Inventory, Location, Stop, time};
use twofold_proto::error::counted;

pub use self::{progress::Progress, restore::Restore};
use crate::{Management, client::Failure, connect, keys::KeyFile};

/// Creates, checks and restores online backups.
#[derive(Args)]
pub struct Backup {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Takes a consistent backup of the whole cluster, without blocking writers.
    Create(Destination),
    /// Archives changes continuously, for point-in-time recovery.
    ///
    /// Continues where the archived log ends, and takes a backup first if it needs one. On SIGINT or SIGTERM, it
    /// archives all earlier commits and exits.
    Follow(Destination),
    /// Lists the backups and the recoverable time ranges.
    List {
        #[command(flatten)]
        source: Source,
        /// Print JSON.
        #[arg(long)]
        json: bool,
    },
    /// Reads all backups and the archived log; exits with 1 if anything is damaged, missing or unfinished.
    Verify {
        #[command(flatten)]
        source: Source,
        /// Verify only this backup.
        #[arg(long, value_name = "ID")]
        backup: Option<String>,
    },
    Restore(Restore),
    /// Deletes old backups, and the archived log before the oldest remaining one.
    Prune {
        #[command(flatten)]
        source: Source,
        /// Number of backups to keep for each cluster, at least 1.
        #[arg(long, value_name = "COUNT", value_parser = |text: &str| text.parse::<NonZeroUsize>().or(Err("use 1 or more")))]
        keep: NonZeroUsize,
    },
}

#[derive(Args)]
struct Destination {
    /// A directory, or s3://BUCKET/PREFIX with credentials in the AWS_* variables.
    #[arg(long, value_name = "LOCATION")]
    to: String,
    #[command(flatten)]
    keys: KeyFile,
    /// Copy at most this much existing data per second, before compression, such as 20MiB.
    #[arg(long, value_name = "SIZE", value_parser = rate)]
    max_rate: Option<NonZeroU64>,
    #[command(flatten)]
    at: Management,
}

#[derive(Args)]
struct Source {
    /// A directory, or s3://BUCKET/PREFIX with credentials in the AWS_* variables.
    #[arg(long, value_name = "LOCATION")]
    from: String,
    #[command(flatten)]
    keys: KeyFile,
}

impl Source {
    async fn inventory(&self) -> Result<Inventory, Failure> {
        Ok(Inventory::read(&Location::open(&self.from)?.with_keys(self.keys.read()?)).await?)
    }
}

fn rate(text: &str) -> Result<NonZeroU64, &'static str> {
    twofold_mgmnode::config::bytes(text)
        .and_then(NonZeroU64::new)
        .ok_or("use a positive whole number with KiB, MiB or GiB, such as 20MiB")
}

impl From<Error> for Failure {
    fn from(error: Error) -> Failure {
        Failure(error.to_string())
    }
}

impl Backup {
    pub async fn run(self) -> Result<(), Failure> {
        match self.command {
            Command::Create(Destination { to, keys, max_rate, at }) => {
                let (location, cluster) =
                    (Location::open(&to)?.with_keys(keys.read()?), connect::cluster(&at.mgm).await?);
                let twofold_backup::Backup { id, manifest } = twofold_backup::create(
                    &cluster.stream_host(),
                    &location,
                    max_rate,
                    &Progress::default(),
                    &stop_on_signal()?,
                )
                .await?;
                println!(
                    "created backup {id} as of {}: {} and {}, {}",
                    time::format(manifest.time),
                    counted(manifest.rows as usize, "row"),
                    counted(manifest.changes as usize, "concurrent change"),
                    HumanBytes(manifest.bytes())
                );
            }
            Command::Follow(Destination { to, keys, max_rate, at }) => {
                let (location, cluster) =
                    (Location::open(&to)?.with_keys(keys.read()?), connect::cluster(&at.mgm).await?);
                let end = twofold_backup::follow(
                    &cluster.stream_host(),
                    &location,
                    max_rate,
                    &Progress::default(),
                    &stop_on_signal()?,
                )
                .await?;
                println!("archived the changes up to {}", time::format(end));
            }
            Command::List { source, json: true } => println!("{:#}", list::json(&source.inventory().await?)),
            Command::List { source, json: false } => list::print(&source.inventory().await?),
            Command::Verify { source, backup } => {
                let problems = twofold_backup::verify(
                    &source.inventory().await?,
                    backup.as_deref(),
                    &Progress::default(),
                )
                .await?;
                if problems > 0 {
                    return Err(Failure(format!("verification found {}", counted(problems, "problem"))));
                }
                println!("no problems found");
            }
            Command::Restore(command) => command.run().await?,
            Command::Prune { source, keep } => {
                let pruned =
                    twofold_backup::prune(&source.inventory().await?, keep, &Progress::default()).await?;
                println!(
                    "deleted {} and {}",
                    counted(pruned.backups, "backup"),
                    counted(pruned.log_files, "log file")
                );
            }
        }
        Ok(())
    }
}

/// The first SIGINT or SIGTERM requests a stop, and the second exits at once.
fn stop_on_signal() -> Result<Stop, Failure> {
    let (mut interrupt, mut terminate) = (signal(SignalKind::interrupt())?, signal(SignalKind::terminate())?);
    let (sender, receiver) = watch::channel(false);
    tokio::spawn(async move {
        loop {
            tokio::select! {
                _ = interrupt.recv() => {}
                _ = terminate.recv() => {}
            }
            if sender.send_replace(true) {
                std::process::exit(1);
            }
        }
    });
    Ok(Stop(receiver))
}
