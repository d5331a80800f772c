//! Cache tables, whose rows data nodes delete when memory runs low. See `docs/reference/eviction.md`.

use crate::{
    disk_table::redis_pages_of,
    error::{Error, ErrorCode},
    message::Catalog,
    schema::Table,
};

/// The table comment that makes a cache table, from cluster version 12. Earlier releases refuse it in SQL.
pub const EVICT_LRU: &str = "twofold=EVICT_LRU";

impl Table {
    /// Whether its least recently used rows may be evicted.
    pub fn is_cache(&self) -> bool {
        // SQL records a default collation after a zero byte.
        let rest = self.comment_without_storage().strip_prefix(EVICT_LRU);
        rest.is_some_and(|rest| rest.is_empty() || rest.starts_with('\0'))
    }
}

impl Catalog {
    /// Checks that a worker can delete any row of a cache table without changing another row.
    ///
    /// # Errors
    /// [`ErrorCode::NotSupported`], with the table and the feature that prevents it.
    pub fn check_caches(&self) -> Result<(), Error> {
        for table in self.tables.iter().filter(|table| table.is_cache()) {
            let mut foreign_keys =
                self.constraints.values().flat_map(|constraints| &constraints.foreign_keys);
            let is_redis_internal = table
                .name
                .strip_prefix("redis.")
                .is_some_and(|name| name == "internal" || name.ends_with("_pages"));
            let pages = redis_pages_of(&table.name).and_then(|name| self.table(&name));
            let obstacles = [
                (table.is_on_disk() || pages.is_some_and(Table::is_on_disk), "be stored on disk"),
                (table.indexes.iter().any(|index| index.is_unique()), "have a secondary unique index"),
                (foreign_keys.any(|key| key.parent == table.name), "be referenced by a foreign key"),
                (table.copies.is_some(), "be fully replicated"),
                (self.parts.contains_key(&table.id), "have rows of more than 1 MiB"),
                (self.replication.active.contains_key(&table.id), "be active-active"),
                (is_redis_internal, "hold internal Redis data; set the policy on `redis.dbN`"),
            ];
            if let Some((_, obstacle)) = obstacles.into_iter().find(|(applies, _)| *applies) {
                let text = format!("table `{}` cannot both evict rows and {obstacle}", table.name);
                return Err(Error::new(ErrorCode::NotSupported, text));
            }
        }
        Ok(())
    }
}
