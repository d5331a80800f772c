//! `twofold replication`. The commands only change the cluster's state; its API nodes run the links.

mod conflicts;
mod promote;
mod source;
mod status;
mod tables;

use clap::{Args, Subcommand};
use twofold_backup::time::format as utc;
use twofold_client::Cluster;
use twofold_encryption::Keys;
use twofold_proto::{
    catalog::replication::SITES_MAX,
    error::{Error, ErrorCode},
};
use twofold_stream::replication::{
    Mode, admin,
    link::{self, find},
    sources,
};

use crate::{Management, client::Failure, connect, keys::KeyFile};

/// Manages replication from other clusters: a read-only standby, or active-active sites.
///
/// A link belongs to the cluster that receives the changes, so --mgm names that cluster.
#[derive(Args)]
pub struct Replication {
    #[command(flatten)]
    at: Management,
    #[command(flatten)]
    keys: KeyFile,
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Adds a link, which copies the source's rows and then follows its changes
    Add(source::Add),
    /// Changes a link's addresses or credentials; omitted settings are kept
    Change(source::Change),
    /// Shows the cluster's role, and each link's state, lag and last error
    Status {
        /// Print JSON
        #[arg(long)]
        json: bool,
    },
    /// Stops applying a link's changes
    Pause(Name),
    /// Continues a paused link
    Resume(Name),
    /// Copies all rows again. A standby replaces its tables; an active-active site merges the copy
    Resync(Name),
    /// Removes a link and its credentials. A standby stays read-only until it is promoted
    Remove(Name),
    /// Makes a standby writable. If its source is reachable, first makes that read-only and takes its last commits
    Promote(promote::Promote),
    /// Makes tables active-active. Run it at every site
    Enable {
        /// This cluster's site number, 1 to 8, which no other site may have
        #[arg(long, value_name = "N", value_parser = clap::value_parser!(u8).range(1..=i64::from(SITES_MAX)))]
        site: u8,
        #[command(flatten)]
        tables: tables::Selection,
    },
    /// Makes active-active tables ordinary again, keeping their rows
    Disable(tables::Selection),
    /// Lists the conflicts that this site has resolved in the last 7 days, newest first
    Conflicts(conflicts::Conflicts),
}

#[derive(Args)]
struct Name {
    /// Link name
    name: String,
}

impl Replication {
    pub async fn run(self) -> Result<(), Failure> {
        let (keys, cluster) = (self.keys.read()?, connect::cluster(&self.at.mgm).await?);
        let result = self.command.run(&cluster, &keys).await;
        cluster.close().await;
        result.map_err(|error| Failure(error.text))
    }
}

impl Command {
    async fn run(self, cluster: &Cluster, keys: &Keys) -> Result<(), Error> {
        let host = &cluster.stream_host();
        if let Command::Resync(Name { name }) | Command::Change(source::Change { name, .. }) = &self
            && find(host, name).await?.is_from_mysql()
        {
            return Err(refusal(format!("link `{name}` is from MySQL; see `twofold mysql --help`")));
        }
        match self {
            Command::Add(add) => add.run(host, keys).await?,
            Command::Change(change) => change.run(host, keys).await?,
            Command::Status { json } => status::print(host, keys, json).await?,
            Command::Pause(Name { name }) => {
                link::set_paused(host, &name, true).await?;
                println!("paused link `{name}`");
            }
            Command::Resume(Name { name }) if !find(host, &name).await?.is_paused => {
                println!("link `{name}` is not paused")
            }
            Command::Resume(Name { name }) => {
                link::set_paused(host, &name, false).await?;
                println!("resumed link `{name}`");
            }
            Command::Resync(Name { name }) => {
                link::resync(host, &name).await?;
                println!("link `{name}` will copy all rows again");
            }
            Command::Remove(Name { name }) if find(host, &name).await?.is_from_mysql() => {
                let incomplete = twofold_mysql::inbound::link::remove(host, &name)
                    .await
                    .map_err(|error| refusal(error.text))?;
                sources::remove_unused(host).await?;
                println!(
                    "removed link `{name}`; its databases are writable, and no longer follow the source"
                );
                for table in incomplete {
                    eprintln!("warning: table `{table}` was being copied again, so it is missing");
                }
            }
            Command::Remove(Name { name }) => {
                let mode = find(host, &name).await?.mode;
                admin::remove_link(host, &name).await?;
                sources::remove_unused(host).await?;
                println!("removed link `{name}`");
                if mode == Mode::Standby {
                    println!("the cluster stays read-only until `twofold replication promote`");
                }
            }
            Command::Promote(promote) => promote.run(host, keys).await?,
            Command::Enable { site, tables } => tables.enable(host, site).await?,
            Command::Disable(tables) => tables.disable(host).await?,
            Command::Conflicts(conflicts) => {
                conflicts.print(cluster).await.map_err(|error| refusal(error.to_string()))?
            }
        }
        Ok(())
    }
}

fn refusal(text: impl Into<String>) -> Error {
    Error::new(ErrorCode::Replication, text)
}
