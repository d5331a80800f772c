//! Shares the newest [`Tables`] among the threads of a process.

use std::sync::Arc;

use tokio::sync::watch;
use twofold_cluster_client::{
    request::CatalogVersion,
    tables::{Awaited, Tables},
};
use twofold_proto::{
    catalog::{Definitions, schema::Schema},
    config::MemcachedPrefix,
    error::Error,
};

/// The tables that all threads of the process know: whoever learns of a newer catalog publishes it to all.
#[derive(Clone, Debug, Default)]
pub struct SharedTables(watch::Sender<Arc<Tables>>);

impl SharedTables {
    /// Nothing yet.
    pub fn new() -> SharedTables {
        SharedTables::default()
    }

    /// Publishes these unless newer ones are known. Where memcached's keys live stays.
    pub fn publish(&self, mut tables: Tables) {
        self.0.send_if_modified(|known| {
            let newer = !known.is_known() || tables.version > known.version;
            if newer {
                tables.prefixes.clone_from(&known.prefixes);
                *known = Arc::new(tables);
            }
            newer
        });
    }

    /// Like [`SharedTables::publish`], but lays out only the tables that have changed. `previous` is the catalog that the calling thread
    /// had before; unlike another thread's, it shares its definitions with `new`.
    pub fn update(
        &self,
        (begun, new): (u32, &Definitions),
        previous: Option<(u32, &Definitions)>,
        partitions: u16,
    ) -> Result<(), Error> {
        let known = self.newest();
        if known.is_known() && known.version >= (CatalogVersion { begun, number: new.version }) {
            return Ok(());
        }
        let is_known = |(begun, old): &(u32, &Definitions)| {
            known.version == CatalogVersion { begun: *begun, number: old.version }
        };
        let old = previous.filter(is_known).map_or(known.definitions(), |(_, old)| old);
        let mut tables = known.updated(begun, old, new)?;
        tables.partitions = partitions;
        self.publish(tables);
        Ok(())
    }

    /// Publishes which of memcached's keys live in which tables.
    pub fn map_keys(&self, prefixes: &[MemcachedPrefix]) {
        self.0.send_if_modified(|known| {
            let changed = known.prefixes != prefixes;
            if changed {
                Arc::make_mut(known).prefixes = prefixes.to_vec();
            }
            changed
        });
    }

    /// The newest.
    pub fn newest(&self) -> Arc<Tables> {
        self.0.borrow().clone()
    }

    /// Waits for this version of the catalog, or a newer one.
    pub async fn wait_for(&self, version: CatalogVersion) -> Arc<Tables> {
        let mut receiver = self.0.subscribe();
        let tables = receiver.wait_for(|tables| tables.version >= version).await;
        tables.expect("the sender lives in self").clone()
    }

    /// The table, once it has this column, which was added to it.
    ///
    /// # Errors
    /// `ErrorCode::NoSuchTable` if it was dropped meanwhile.
    pub async fn wait_for_column(&self, table: &Schema, column: &str) -> Result<Arc<Schema>, Error> {
        self.wait_until(table, Awaited::Column(column)).await
    }

    /// The table, once this index can be asked, which was given to it.
    ///
    /// # Errors
    /// Why it cannot be built: `ErrorCode::DuplicateEntry` for a unique one if two rows have the same, `ErrorCode::TableFull` if a data
    /// node lacks the memory. `ErrorCode::StaleSchema` if index or table were dropped meanwhile.
    pub async fn wait_for_index(&self, table: &Schema, index: &str) -> Result<Arc<Schema>, Error> {
        self.wait_until(table, Awaited::Index(index)).await
    }

    /// The table, once no data node refuses a value by a unique index that it had.
    ///
    /// # Errors
    /// `ErrorCode::NoSuchTable` if it was dropped meanwhile.
    pub async fn wait_for_drop(&self, table: &Schema) -> Result<Arc<Schema>, Error> {
        self.wait_until(table, Awaited::DroppedIndex).await
    }

    async fn wait_until(&self, table: &Schema, change: Awaited<'_>) -> Result<Arc<Schema>, Error> {
        loop {
            let tables = self.newest();
            if let Some(newest) = tables.completed(table, change)? {
                return Ok(newest.clone());
            }
            self.wait_for(tables.version.next()).await;
        }
    }
}
