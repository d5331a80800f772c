//! Suggests global indexes, from the statement statistics of the API nodes.

use std::{collections::BTreeMap, time::Duration};

use serde_json::Value;
use twofold_mgmnode::status;
use twofold_proto::config::{ClusterConfig, NodeKind};
use twofold_runtime::scrape;

use super::Finding;
use crate::connect::credentials;

/// Rarer lookups do not repay the cost of a global index to writes.
const LOOKUPS_MIN: u64 = 1000;
/// A global index must save this factor in requests, because it adds a round trip.
const GAIN_MIN: u64 = 3;
const TIMEOUT: Duration = Duration::from_secs(2);

/// The statistics of all API nodes that respond. Another check reports those that do not.
pub async fn statements(config: &ClusterConfig) -> Vec<Value> {
    let mut all = Vec::new();
    for (.., address) in status::web_addresses(config).filter(|(kind, ..)| *kind == NodeKind::Api) {
        let text = scrape::get(&address, &credentials(), "/statements", TIMEOUT).await.unwrap_or_default();
        all.extend(serde_json::from_str::<Vec<Value>>(&text).unwrap_or_default());
    }
    all
}

/// The indexes that should be global in a cluster with so many workers.
pub fn suggestions(statements: &[Value], workers: u64) -> Vec<Finding> {
    let mut lookups = BTreeMap::<_, u64>::new();
    for statement in statements {
        let [count, rows] = ["count", "rows_sent"].map(|name| statement[name].as_u64().unwrap_or(0));
        if let [Some(table), Some(index)] =
            ["table", "index"].map(|name| statement["local_lookup"][name].as_str())
            && (count + rows) * GAIN_MIN <= count * workers
        {
            *lookups.entry((table, index)).or_default() += count;
        }
    }
    let suggest = |((table, index), count)| {
        Finding::warning(
            "indexes",
            format!(
                "{count} statements each asked {workers} workers for a few rows in index `{index}` of table `{table}`"
            ),
            "add the same index with the option GLOBAL and drop this one, unless the table is mostly written or its rows expire",
        )
    };
    lookups.into_iter().filter(|(_, count)| *count >= LOOKUPS_MIN).map(suggest).collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_frequent_selective_lookups_in_large_clusters_are_reported() {
        for (count, rows_each, workers, expected) in
            [(600, 4, 16, 1), (400, 4, 16, 0), (600, 50, 16, 0), (600, 1, 4, 0)]
        {
            let lookup = json!({ "table": "t", "index": "k" });
            let of_node = json!({ "count": count, "rows_sent": count * rows_each, "local_lookup": lookup });
            let other = json!({ "count": 5000, "rows_sent": 5000, "local_lookup": null });
            assert_eq!(suggestions(&[of_node.clone(), of_node, other], workers).len(), expected);
        }
    }
}
