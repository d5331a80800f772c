//! Refuses a `data_memory` that exceeds the memory limit of a running data node.

use std::time::Duration;

use tokio::{task::JoinSet, time::timeout};
use twofold_mgmnode::{config, status};
use twofold_proto::{
    config::{ClusterConfig, NodeKind},
    error::{Error, ErrorCode},
};
use twofold_runtime::{Credentials, memory::sizing::MIB, scrape};

/// Includes name resolution. A node that does not respond checks the value itself when it learns of it.
const PATIENCE: Duration = Duration::from_secs(3);

/// Checks a request to change a setting. Without a value, the setting returns to that of `file`.
pub async fn check_setting(
    file: &ClusterConfig,
    credentials: &Credentials,
    key: &str,
    value: Option<&str>,
) -> Result<(), Error> {
    let Some(wanted) = requested_data_memory(file, key, value) else { return Ok(()) };
    let mut nodes = JoinSet::new();
    for (_, name, address) in status::web_addresses(file).filter(|(kind, ..)| *kind == NodeKind::Data) {
        let credentials = credentials.clone();
        nodes.spawn(async move {
            let page = timeout(PATIENCE, scrape::read(&address, &credentials)).await.ok()?.ok()?;
            let most = scrape::figures(&page.text)
                .find(|figure| figure.name == "twofold_node_data_memory_max_bytes")?;
            Some((most.value as u64, name))
        });
    }
    match nodes.join_all().await.into_iter().flatten().min() {
        Some((most, name)) if most < wanted => {
            let text =
                format!("the memory limit of {name} allows a `data_memory` of at most {}MiB", most / MIB);
            Err(Error::new(ErrorCode::BadSetting, text))
        }
        _ => Ok(()),
    }
}

/// `None` for other settings, and for invalid values, which the metadata store rejects.
fn requested_data_memory(file: &ClusterConfig, key: &str, value: Option<&str>) -> Option<u64> {
    if key != "data_memory" {
        return None;
    }
    let Some(value) = value else { return Some(file.data_memory) };
    let value = config::quoted(value).ok()?;
    Some(config::change(file, [(key, value.as_str())].into_iter()).ok()?.data_memory)
}
