//! Reopens tables whose rebuild has stalled between closing and swapping them. See `docs/internals/schema-changes.md`.

use std::collections::BTreeMap;

use twofold_proto::{
    catalog::Definitions,
    ids::TableId,
    message::CatalogChange,
    time::{Duration, Time},
};

/// How long a table may stay closed for a swap, which normally follows within milliseconds.
const CLOSED_MAX: Duration = Duration::from_secs(3);

/// When this node first saw each shadow table wait for its swap.
#[derive(Debug, Default)]
pub(super) struct Cutovers(BTreeMap<TableId, Time>);

impl Cutovers {
    /// The change that abandons an overdue rebuild, if there is one.
    pub fn overdue(&mut self, catalog: &Definitions, now: Time) -> Option<CatalogChange> {
        let since = |shadow: &TableId| (*shadow, self.0.get(shadow).copied().unwrap_or(now));
        self.0 = catalog.closed.values().flatten().map(since).collect();
        let (shadow, _) = self.0.iter().find(|(_, since)| now.since(**since) >= CLOSED_MAX)?;
        let table = catalog.table_by_id(*shadow)?;
        Some(CatalogChange::DropTable(table.name.clone()))
    }
}
