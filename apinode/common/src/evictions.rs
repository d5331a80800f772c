//! Collects the data nodes' eviction counts for a protocol's statistics.

use twofold_client_driver::handle::Handle;
use twofold_cluster_client::request::{Answer, Request};
use twofold_proto::{catalog::schema::Schema, ids::TableId, message::Subject};

/// The rows that have been evicted from the tables with these names, by the workers that respond, since they started.
pub async fn count(handle: &Handle, is_wanted: impl Fn(&str) -> bool) -> u64 {
    let caches = cache_tables(handle, |schema| is_wanted(&schema.name));
    if caches.is_empty() { 0 } else { inspect(handle, &caches).await }
}

/// Like [`count`] for the Redis databases, and the number of their keys that have expired.
pub async fn count_keys(handle: &Handle) -> (u64, u64) {
    let caches = cache_tables(handle, |schema| schema.purpose.is_redis());
    // The inspection also refreshes the number of expired keys, so it is needed even without cache tables.
    (inspect(handle, &caches).await, handle.expired_keys())
}

fn cache_tables(handle: &Handle, is_wanted: impl Fn(&Schema) -> bool) -> Vec<TableId> {
    let tables = handle.tables().newest();
    let caches = tables.schemas().filter(|schema| schema.is_cache() && is_wanted(schema));
    caches.map(|schema| schema.id).collect()
}

async fn inspect(handle: &Handle, caches: &[TableId]) -> u64 {
    let Answer::Inspected(inspected) = handle.submit(Request::Inspect(Some(Subject::Evictions))).await else {
        return 0;
    };
    let counts = inspected.reports.values().flatten().flat_map(|report| &report.evictions);
    counts.filter(|(table, _)| caches.contains(table)).map(|(_, rows)| rows).sum()
}
