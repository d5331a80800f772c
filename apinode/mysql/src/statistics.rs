//! The table statistics that all connections of an API node share.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, PoisonError},
    time::{Duration, Instant},
};

use twofold_proto::ids::TableId;
use twofold_sql_plan::statistics::TableStatistics;

/// The memory of all samples. Beyond it, those that were used least recently are dropped.
const BYTES_MAX: usize = 128 << 20;

#[derive(Debug)]
pub(super) struct Statistics {
    tables: Mutex<BTreeMap<TableId, Arc<TableStatistics>>>,
    started: Instant,
}

impl Default for Statistics {
    fn default() -> Statistics {
        Statistics { tables: Mutex::default(), started: Instant::now() }
    }
}

impl Statistics {
    /// The clock by which statistics age.
    pub fn clock(&self) -> Duration {
        self.started.elapsed()
    }

    pub fn get(&self, table: TableId) -> Option<Arc<TableStatistics>> {
        self.tables.lock().unwrap_or_else(PoisonError::into_inner).get(&table).cloned()
    }

    pub fn store(&self, statistics: Arc<TableStatistics>) {
        let mut tables = self.tables.lock().unwrap_or_else(PoisonError::into_inner);
        let (id, sampled_at) = (statistics.schema.id, statistics.sampled_at);
        if tables.insert(id, statistics).is_some_and(|old| old.sampled_at == sampled_at) {
            return;
        }
        let mut bytes: usize = tables.values().map(|table| table.bytes()).sum();
        while bytes > BYTES_MAX
            && let Some(oldest) = tables.values().min_by_key(|table| table.checked_at).cloned()
        {
            bytes -= oldest.bytes();
            tables.remove(&oldest.schema.id);
        }
    }
}
