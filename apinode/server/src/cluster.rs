//! What an API node waits for before it opens its ports.

use std::time::Duration;

use tokio::time;
use twofold_client_driver::handle::Handle;
use twofold_cluster_client::request::{Answer, CatalogVersion, Request};
use twofold_memcached::item;
use twofold_proto::{
    error::{Error, ErrorCode},
    message::CatalogChange,
};

/// Wait before a table is tried to be created again.
const CREATE_WAIT: Duration = Duration::from_millis(200);

/// Waits until the cluster serves, and makes the table of memcached's items if it is missing; the version of the catalog with it.
pub async fn prepare(handle: &Handle) -> CatalogVersion {
    loop {
        let known = handle.tables().newest();
        if known.is_known() && known.table(item::TABLE).is_ok() {
            return known.version;
        }
        if known.is_known() {
            match handle.submit(Request::Change(CatalogChange::CreateTable(item::table()).into())).await {
                Answer::Catalog(version) => {
                    handle.tables().wait_for(version).await;
                    continue;
                }
                // A standby has only the tables of its source.
                Answer::Failed(failure) if failure.error.code == ErrorCode::ReadOnly => return known.version,
                // Another API node was faster.
                Answer::Failed(failure) if failure.error.code == ErrorCode::TableExists => {}
                Answer::Failed(failure) => {
                    tracing::warn!("cannot create table `{}` yet: {}", item::TABLE, failure.error)
                }
                other => {
                    let error = Error::new(
                        ErrorCode::Internal,
                        format!("unexpected response to CreateTable: {other:?}"),
                    );
                    tracing::error!("{error}");
                }
            }
        }
        time::sleep(CREATE_WAIT).await;
    }
}

/// The same for each cluster that takes the place of this one, begun anew.
pub async fn prepare_others(handle: Handle, mut prepared: CatalogVersion) {
    loop {
        handle.tables().wait_for(CatalogVersion { begun: prepared.begun + 1, number: 0 }).await;
        prepared = prepare(&handle).await;
    }
}
