//! The tables that a worker knows.

use std::sync::Arc;

use twofold_proto::{
    error::{Error, ErrorCode},
    ids::TableId,
    key::key_text,
    schema::Schema,
};
use twofold_storage::lock::LockKey;

use crate::worker::Worker;

impl Worker {
    /// The table's schema, of which the client may know an older version.
    pub(in crate::worker) fn schema(&mut self, table: TableId, version: u32) -> Result<Arc<Schema>, Error> {
        match self.schemas.get(&table) {
            Some(schema) if (1..=schema.table().version).contains(&version) => Ok(schema.clone()),
            // The client has heard of it first.
            Some(schema) if schema.next().is_some_and(|next| next.version == version) => {
                self.raise_version(table);
                Ok(self.schemas[&table].clone())
            }
            Some(schema) => {
                let text = format!(
                    "table {} has version {}, not {version}",
                    schema.table().name,
                    schema.table().version
                );
                Err(Error::new(ErrorCode::StaleSchema, text))
            }
            None if table.0 < self.next_table => {
                Err(Error::new(ErrorCode::NoSuchTable, format!("table number {table} was dropped")))
            }
            None => Err(Error::new(
                ErrorCode::StaleSchema,
                format!("table number {table} is not yet known on this node"),
            )),
        }
    }

    /// A row for people.
    pub(in crate::worker) fn row_text(&self, key: &LockKey<'_>) -> String {
        match self.schemas.get(&key.table) {
            Some(schema) => format!("key {} of table `{}`", key_text(schema, key.key), schema.table().name),
            None => format!("a key of table number {}, which was dropped", key.table),
        }
    }

    /// Whether a row laid out by this version is to be kept: its table may have been dropped since.
    pub(in crate::worker) fn keeps(&mut self, table: TableId, schema_version: u16) -> bool {
        match self.schemas.get(&table) {
            Some(schema) if u32::from(schema_version) <= schema.version => true,
            Some(_) => {
                self.raise_version(table);
                true
            }
            // Ids are not used again.
            None if table.0 < self.next_table => false,
            None => {
                self.unheard.insert(table);
                true
            }
        }
    }

    pub(super) fn define(&mut self, schema: Arc<Schema>) {
        self.store.define(&schema);
        if schema.is_on_disk() {
            self.define_disk_table(&schema);
        }
        self.checks.define(&schema);
        self.schemas.insert(schema.id, schema);
    }

    /// Somebody uses the next version of a table, so all data nodes know what it is, and the catalog that brings it is on its way. From
    /// here on rows are written by it alone: under the former version what the new columns of a row hold would be lost.
    fn raise_version(&mut self, table: TableId) {
        let next = self.schemas.get(&table).and_then(|schema| schema.next().cloned());
        next.into_iter().for_each(|next| self.define(next));
    }
}
