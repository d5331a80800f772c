//! The combinations of features that a table cannot have.

use super::{CatalogTable, Column, Definitions, Purpose, Table};
use crate::error::{Error, ErrorCode};

fn first<const N: usize>(obstacles: [(bool, &'static str); N]) -> Option<&'static str> {
    obstacles.into_iter().find_map(|(applies, reason)| applies.then_some(reason))
}

impl Definitions {
    /// Checks that a worker can delete any row of a cache table without changing another row. For the page table of a Redis
    /// database, this also checks the key table.
    ///
    /// # Errors
    /// [`ErrorCode::NotSupported`], with the table and the feature that prevents it.
    pub fn check_cache(&self, table: &CatalogTable) -> Result<(), Error> {
        if let Some(keys) = table.redis_keys().and_then(|name| self.table(name)) {
            self.check_cache(keys)?;
        }
        if !table.is_cache() {
            return Ok(());
        }
        let pages = table.redis_pages().and_then(|name| self.table(&name));
        let obstacle = first([
            (pages.into_iter().chain([table]).any(|it| it.is_on_disk()), "be stored on disk"),
            (table.indexes.iter().any(|index| index.is_unique()), "have a secondary unique index"),
            (table.has_global_index(), "have a global index"),
            (self.children_of(&table.name).next().is_some(), "be referenced by a foreign key"),
            (table.copies.is_some(), "be fully replicated"),
            (table.parts.is_some(), "have rows of more than 1 MiB"),
            (self.replication.active.contains_key(&table.id), "be active-active"),
            (
                matches!(table.purpose, Purpose::RedisPages | Purpose::RedisInternal),
                "hold internal Redis data; set the policy on `redis.dbN`",
            ),
        ]);
        obstacle.map_or(Ok(()), |obstacle| {
            let text = format!("table `{}` cannot both evict rows and {obstacle}", table.name);
            Err(Error::new(ErrorCode::NotSupported, text))
        })
    }

    /// The reason why a table cannot converge row by row, if any.
    pub fn obstacle_to_convergence(&self, table: &CatalogTable) -> Option<&'static str> {
        let is_hidden = |&column: &u16| table.column(column).is_hidden;
        let has_foreign_key =
            !table.constraints.foreign_keys.is_empty() || self.children_of(&table.name).next().is_some();
        first([
            (table.purpose == Purpose::ClusterLocal, "it describes one cluster"),
            (table.primary_key.iter().any(is_hidden), "it has no primary key"),
            (table.indexes.iter().any(|index| index.is_unique()), "it has a secondary unique index"),
            (table.has_global_index(), "it has a global index"),
            (has_foreign_key, "it is the child or the parent of a foreign key"),
            (table.parts.is_some(), "it has rows of more than 1 MiB"),
        ])
    }
}

impl Table {
    /// The first of its features that nodes before cluster version 21 would misread.
    pub(crate) fn feature_of_version_21(&self) -> Option<&'static str> {
        let has_column = |is: fn(&Column) -> bool| self.columns.iter().any(is);
        first([
            (
                self.indexes.iter().any(|index| index.search_method().is_some()),
                "a full-text, multi-valued, vector or spatial index",
            ),
            (self.indexes.iter().any(|index| index.is_invisible), "an invisible index"),
            (has_column(|column| column.is_invisible), "an invisible column"),
            (has_column(|column| column.vector_dimensions().is_some()), "a VECTOR column"),
            (has_column(|column| column.geometry_type().is_some()), "a spatial column"),
            (self.partitioning.is_some(), "PARTITION BY RANGE or LIST"),
            (self.expiry.is_some(), "TTL"),
        ])
    }

    /// Checks that the stubs of cold rows that were made under the definition `old` stay usable.
    ///
    /// # Errors
    /// [`ErrorCode::NotSupported`] for a change that requires a rebuild.
    pub fn check_stubs(&self, old: &Table) -> Result<(), Error> {
        let (change, statement) = match old.nonresident_indexed(self) {
            _ if !old.is_on_disk() => return Ok(()),
            _ if !self.is_on_disk() => ("move it to memory".into(), "ALTER TABLE ... STORAGE MEMORY"),
            Some(column) => (format!("index column `{}`", column.name), "CREATE INDEX"),
            None => return Ok(()),
        };
        let text = format!("disk table `{}` must be rebuilt to {change}; run {statement} in SQL", old.name);
        Err(Error::new(ErrorCode::NotSupported, text))
    }
}
