//! What a data node reports about its capacity and its recent requests. This follows a `UsageConf`.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::ids::{PartitionId, TableId};

/// The most keys in a report.
pub const HOT_KEYS_MAX: usize = 20;

/// The load of one worker, or the sum of several. Rates are estimates, in row operations per second.
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
pub struct Load {
    /// The node's availability zone, or empty.
    pub zone: String,
    /// The limit on rows and indexes, in bytes.
    pub data_memory: u64,
    /// The rate of each partition that has had requests.
    pub partitions: BTreeMap<PartitionId, f64>,
    /// The busiest keys, in descending order.
    pub keys: Vec<HotKey>,
}

/// A frequently used row.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct HotKey {
    /// Its table, which can be an internal one.
    pub table: TableId,
    /// Its partition.
    pub partition: PartitionId,
    /// Its primary key as text, with long values cut off.
    pub key: String,
    /// Its rate.
    pub rate: f64,
}

impl Load {
    /// Adds the load of another worker or node.
    pub fn add(&mut self, other: &Load) {
        self.data_memory = self.data_memory.saturating_add(other.data_memory);
        for (&partition, rate) in &other.partitions {
            *self.partitions.entry(partition).or_default() += rate;
        }
        for new in &other.keys {
            match self
                .keys
                .iter_mut()
                .find(|old| (old.table, old.partition, &old.key) == (new.table, new.partition, &new.key))
            {
                Some(old) => old.rate += new.rate,
                None => self.keys.push(new.clone()),
            }
        }
        self.keys.sort_by(|a, b| b.rate.total_cmp(&a.rate));
        self.keys.truncate(HOT_KEYS_MAX);
    }
}
