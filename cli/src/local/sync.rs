//! Keeps a local cluster's `twofold.toml` and certificates up to date with online node changes.

use std::{fs, path::Path, time::Duration};

use tokio::{task::JoinSet, time::timeout};
use twofold_mgmnode::{config, status};
use twofold_proto::config::ClusterConfig;

use super::{directory::Directory, process::Activity};
use crate::{
    certs,
    client::{Client, Failure},
};

const PATIENCE: Duration = Duration::from_secs(2);

/// Copies newer node lists from the running management nodes into the directory. The file's settings are kept.
///
/// # Errors
/// If the directory has to be changed and cannot be.
pub async fn refresh(path: &Path) -> Result<(), Failure> {
    let Some(newer) = newer_config(path).await else { return Ok(()) };
    let mut directory = Directory::open(path)?;
    let (config, sql) = directory.config_with_sql()?;
    let config = config.with_newer_nodes_of(&newer);
    if directory.certificate(certs::CLIENT).is_some() {
        directory.certify(&config)?;
    }
    directory.place(|placement| {
        placement.forget_removed(&config);
        Ok(())
    })?;
    let file = directory.config_path();
    let new = file.with_extension("toml.new");
    fs::write(&new, config::write_with_sql(&config, sql, |_| String::new()))
        .and_then(|()| fs::rename(&new, &file))
        .map_err(|error| Failure(format!("{}: {error}", file.display())))
}

/// A missing or invalid directory is left for the command itself to report.
async fn newer_config(path: &Path) -> Option<ClusterConfig> {
    let directory = Directory::look(path).ok()?;
    let file = directory.config().ok()?;
    // The port of a stopped node could belong to another cluster by now.
    let running = file.management_nodes.iter().filter(|node| {
        directory
            .process(&status::name(&file, node.id))
            .is_some_and(|process| process.activity() != Activity::Paused)
    });
    // All are asked, because a follower may not have applied the latest change yet.
    let asked: JoinSet<_> = running
        .map(|node| {
            let address = [node.address.clone()];
            timeout(
                PATIENCE,
                async move { Client::connect(&address, PATIENCE).await?.cluster_config().await },
            )
        })
        .collect();
    let answers = asked.join_all().await.into_iter().flatten().flatten();
    answers
        .filter(|config| config.roster.revision > file.roster.revision)
        .max_by_key(|config| config.roster.revision)
}
