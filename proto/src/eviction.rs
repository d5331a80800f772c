//! Cache tables, whose rows data nodes delete when memory runs low. See `docs/reference/eviction.md`.

use crate::{catalog::Definitions, error::Error, message::Catalog};

/// The table comment that makes a cache table, from cluster version 12. Earlier releases refuse it in SQL.
pub const EVICT_LRU: &str = "twofold=EVICT_LRU";

impl Catalog {
    /// Checks that a worker can delete any row of a cache table without changing another row.
    ///
    /// # Errors
    /// [`NotSupported`](crate::error::ErrorCode::NotSupported), with the table and the feature that prevents it.
    pub fn check_caches(&self) -> Result<(), Error> {
        let catalog = Definitions::from(self);
        catalog.tables().try_for_each(|table| catalog.check_cache(table))
    }
}
