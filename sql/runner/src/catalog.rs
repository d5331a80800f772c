//! Changes the catalog, and creates the cluster's own tables when they are first needed.

use std::{sync::Arc, time::Duration};
use twofold_cluster_client::request::{Answer, Request};
use twofold_cluster_client::tables::Awaited;
use twofold_expr::error::SqlError;
use twofold_proto::{
    catalog::{Table, schema::Schema},
    error::{Error, ErrorCode},
    message::CatalogChange,
};

use crate::handle::Handle;

/// The table of this definition, which is made if it is missing. One that an earlier version has made gets the columns that it lacks.
pub(crate) async fn ensure(handle: &Handle, table: fn() -> Table) -> Result<Arc<Schema>, SqlError> {
    let table = table();
    let name = table.name.clone();
    loop {
        if let Ok(schema) = handle.tables().table(&name).cloned() {
            let Some(missing @ [first, ..]) = table.columns.get(schema.columns.len()..) else {
                return Ok(schema);
            };
            let change = CatalogChange::AddColumns { table: name, columns: missing.to_vec() };
            match changed(handle, change).await {
                // Another one was faster.
                Err(error) if error.code == ErrorCode::ColumnExists => {}
                other => other?,
            }
            return Ok(handle.wait_until(&schema, Awaited::Column(&first.name)).await?);
        }
        match create(handle, table.clone()).await {
            Ok(()) => {}
            // Another one was faster; its catalog is on its way.
            Err(error) if error.code == ErrorCode::TableExists => {
                handle.sleep(Duration::from_millis(1)).await;
            }
            Err(error) => return Err(error.into()),
        }
    }
}

async fn create(handle: &Handle, table: Table) -> Result<(), Error> {
    changed(handle, CatalogChange::CreateTable(table)).await
}

/// Changes the catalog, and waits until all know of it here.
pub(crate) async fn changed(handle: &Handle, change: CatalogChange) -> Result<(), Error> {
    match handle.submit(Request::Change(change.into())).await {
        Answer::Catalog(version) => {
            handle.wait_for(version).await;
            Ok(())
        }
        Answer::Failed(failure) => Err(failure.error),
        other => Err(Error::new(
            ErrorCode::Internal,
            format!("unexpected response to a catalog change: {other:?}"),
        )),
    }
}
