//! The capacities, zones and request rates that the data nodes have reported.

use twofold_proto::{
    catalog::Definitions,
    ids::{GroupId, NodeId, PartitionId},
    load::{HOT_KEYS_MAX, HotKey, Load},
};

use super::Situation;

/// The load of the cluster. Rates are row operations per second.
#[derive(Clone, PartialEq, Debug, Default)]
pub struct LoadStatus {
    /// By ascending ID.
    pub groups: Vec<GroupLoad>,
    /// The busiest partitions, with their groups, rates and bytes.
    pub partitions: Vec<(PartitionId, GroupId, f64, u64)>,
    /// The busiest keys, with the names of their tables.
    pub keys: Vec<(String, HotKey)>,
}

/// The capacity and the load of a node group.
#[derive(Clone, PartialEq, Debug)]
pub struct GroupLoad {
    /// Its ID.
    pub id: GroupId,
    /// That of its smallest node.
    pub data_memory: u64,
    /// Of all its partitions.
    pub rate: f64,
    /// Of those of its nodes that have one.
    pub zones: Vec<String>,
}

impl Situation<'_> {
    /// The bytes that a group of these nodes can hold.
    pub(super) fn data_memory(&self, nodes: &[NodeId]) -> u64 {
        let reported = nodes.iter().filter_map(|node| Some(self.loads.get(node)?.data_memory)).min();
        // Each worker's part is rounded down.
        reported.map_or(self.config.data_memory, |bytes| bytes.next_multiple_of(1 << 10))
    }

    fn zone(&self, node: &NodeId) -> Option<&str> {
        Some(&*self.loads.get(node)?.zone).filter(|zone| !zone.is_empty())
    }

    /// The zone that these replicas all share, although the cluster has others.
    pub(super) fn only_zone(&self, nodes: &[NodeId]) -> Option<&str> {
        let zone = self.zone(nodes.get(1)?)?;
        let has_others = self.loads.keys().filter_map(|node| self.zone(node)).any(|other| other != zone);
        (has_others && nodes.iter().all(|node| self.zone(node) == Some(zone))).then_some(zone)
    }

    pub(super) fn total_load(&self) -> Load {
        let mut total = Load::default();
        self.loads.values().for_each(|load| total.add(load));
        total
    }

    pub fn load_status(&self, catalog: &Definitions) -> LoadStatus {
        let (topology, total) = (self.view.full_topology(self.config), self.total_load());
        let slots = topology.slots();
        let describe = |(partition, rate): (PartitionId, f64)| {
            let bytes = self.sizes.get(&partition).map_or(0, |size| size.bytes);
            Some((partition, slots.get(usize::from(partition.0))?.group, rate, bytes))
        };
        let mut partitions: Vec<_> = total.partitions.into_iter().filter_map(describe).collect();
        let groups = topology.groups.iter().map(|group| GroupLoad {
            id: group.id,
            data_memory: self.data_memory(&group.nodes),
            rate: partitions
                .iter()
                .filter(|(_, owner, ..)| *owner == group.id)
                .fold(0.0, |sum, (.., rate, _)| sum + rate),
            zones: group.nodes.iter().filter_map(|node| self.zone(node)).map(String::from).collect(),
        });
        let groups = groups.collect();
        partitions.sort_by(|a, b| b.2.total_cmp(&a.2));
        partitions.truncate(HOT_KEYS_MAX);
        let named = |key: HotKey| {
            let table = catalog.owner_of(key.table)?;
            let index = table.indexes.iter().find(|index| index.entry_table_id() == Some(key.table));
            Some((
                index.map_or(table.name.clone(), |index| format!("{}, index {}", table.name, index.name)),
                key,
            ))
        };
        LoadStatus { groups, partitions, keys: total.keys.into_iter().filter_map(named).collect() }
    }
}
