//! Cache tables, whose rows data nodes delete when memory runs low. See `docs/reference/eviction.md`.

/// The table comment that makes a cache table. Earlier releases refuse it in SQL.
pub const EVICT_LRU: &str = "twofold=EVICT_LRU";
