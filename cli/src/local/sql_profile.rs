//! `twofold cluster start --sql-profile`.

use std::time::Duration;

use twofold_grpc::management::{GetConfigRequest, SetConfigRequest};
use twofold_mgmnode::config;
use twofold_proto::{catalog::sql_profile::SqlProfile, config::ClusterConfig};

use crate::client::{Client, Failure};

/// The `twofold.toml` of a new cluster, with the profile.
pub fn add_to_file(text: String, profile: Option<SqlProfile>) -> String {
    let Some(profile) = profile else { return text };
    text.replacen("[cluster]\n", &format!("[cluster]\nsql_profile = \"{}\"\n", profile.name()), 1)
}

/// Sets the profile of a cluster that has started, unless it has this one.
pub async fn ensure(
    config: &ClusterConfig,
    profile: Option<SqlProfile>,
    patience: Duration,
) -> Result<(), Failure> {
    let Some(profile) = profile else { return Ok(()) };
    let addresses: Vec<_> = config.management_nodes.iter().map(|node| node.address.clone()).collect();
    let mut client = Client::connect(&addresses, patience).await?;
    let shown = client.config(GetConfigRequest {}).await?.toml;
    if config::read_with_sql("", &shown).is_ok_and(|(_, sql)| sql.profile == profile) {
        return Ok(());
    }
    let request = SetConfigRequest { key: "sql_profile".into(), value: Some(profile.name().into()) };
    let failed = |Failure(text)| Failure(format!("cannot use --sql-profile {}: {text}", profile.name()));
    eprintln!("{}", client.set(request).await.map_err(failed)?.text);
    Ok(())
}
