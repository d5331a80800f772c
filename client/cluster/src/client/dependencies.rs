//! Which requests are durable, and which recent commits their answers rest on. `durable` does the waiting.
//!
//! A worker names the newest epoch that a request has read, unless that is known to be safe, before it answers (`DependencyOrd`).

use std::collections::{BTreeMap, BTreeSet};

use twofold_proto::{
    Durability,
    catalog::{CatalogTable, Definitions},
    ids::{Epoch, TableId},
    link::links::LinkId,
    operation::OperationRef,
    wire::{Malformed, Reader},
};

use super::{
    Client,
    calls::{Call, Owner, Stage, Work},
};
use crate::request::{Dependency, Policy};

/// The durability of the tables that were used since the catalog or the configuration changed.
#[derive(Debug, Default)]
pub(super) struct TableDurability {
    /// For reads and for writes.
    known: BTreeMap<TableId, [Durability; 2]>,
    cluster: Durability,
}

impl TableDurability {
    pub fn new(cluster: Durability) -> TableDurability {
        TableDurability { known: BTreeMap::new(), cluster }
    }

    /// The durability of tables that have none of their own.
    fn of_cluster(&self, catalog: &Definitions) -> Durability {
        catalog.globals.durability.unwrap_or(self.cluster)
    }

    pub fn clear(&mut self) {
        self.known.clear();
    }

    #[inline]
    pub fn of(&mut self, catalog: &Definitions, table: TableId, writes: bool) -> Durability {
        let both = self.known.get(&table).copied().unwrap_or_else(|| self.resolve(catalog, table));
        both[usize::from(writes)]
    }

    #[cold]
    fn resolve(&mut self, catalog: &Definitions, id: TableId) -> [Durability; 2] {
        let cluster = self.of_cluster(catalog);
        let Some(table) = catalog.owner_of(id) else {
            // Another thread may have learned of a new table first.
            return [if id.0 >= catalog.next_table { Durability::Disk } else { cluster }; 2];
        };
        let own = |table: &CatalogTable| table.durability.unwrap_or(cluster);
        // A write reads the parents of its rows, and can cascade to their children.
        let (mut seen, mut open, mut writes) = (BTreeSet::from([table.id]), vec![table], own(table));
        while let Some(next) = open.pop().filter(|_| writes == Durability::Memory) {
            let parents = next.constraints.foreign_keys.iter().filter_map(|key| catalog.table(&key.parent));
            writes = parents.map(own).fold(own(next), Durability::max);
            open.extend(catalog.children_of(&next.name).filter(|child| seen.insert(child.id)));
        }
        *self.known.entry(id).or_insert([own(table), writes])
    }

    /// The strongest durability of the tables of encoded operations.
    pub fn of_operations(&mut self, catalog: &Definitions, operations: &[u8]) -> Durability {
        let mut reader = Reader::new(operations, "operations");
        let mut all = std::iter::from_fn(|| OperationRef::parse_large(&mut reader).ok());
        let mut previous = None;
        let is_durable = |operation: OperationRef<'_>| {
            let (table, writes) = (operation.table, operation.writes());
            previous.replace((table, writes)) != Some((table, writes))
                && self.of(catalog, table, writes).is_disk()
        };
        match all.any(is_durable) {
            true => Durability::Disk,
            false => Durability::Memory,
        }
    }
}

impl Client {
    /// The durability of tables that have none of their own.
    #[inline]
    pub fn default_durability(&self) -> Durability {
        self.tables.of_cluster(&self.catalog)
    }

    /// The durability of encoded operations under this policy.
    #[inline]
    pub(super) fn durability_of(&mut self, policy: Policy, operations: &[u8]) -> Durability {
        policy.durability.unwrap_or_else(|| self.tables.of_operations(&self.catalog, operations))
    }

    pub(super) fn on_dependency_ord(&mut self, link: LinkId, body: &[u8]) -> Result<(), Malformed> {
        let mut reader = Reader::new(body, "DependencyOrd");
        let (slot, epoch) = (reader.u32()?, Epoch(reader.u64()?));
        reader.finish()?;
        self.calls.answered(slot, Stage::Sent(link))?;
        self.add_dependency(slot, epoch);
        Ok(())
    }

    /// The call has read a commit of this epoch.
    pub(super) fn add_dependency(&mut self, slot: u32, epoch: Epoch) {
        let call = self.calls.get_mut(slot);
        // The commit of an interactive transaction can make another choice.
        let is_statement = matches!(call.work, Work::Statement(_));
        if call.policy.durability == Some(Durability::Memory) && !is_statement || self.held.is_safe(epoch) {
            return;
        }
        call.dependency = call.dependency.max(epoch);
        let mut of_table = |table| self.tables.of(&self.catalog, table, false);
        call.durability = match (call.work, call.policy.durability) {
            (Work::Write(_) | Work::Statement(_) | Work::Question, _) => call.durability,
            (_, Some(choice)) => choice,
            (Work::Scan { table, .. } | Work::Range { table, .. }, None) => of_table(table),
            (Work::Query(target), None) => of_table(target.table),
            (Work::Read, None) => self.tables.of_operations(&self.catalog, &call.body),
        };
        let dependency = call.dependency();
        match (call.owner, call.work) {
            (Owner::Piece(number), _) => self.ranges.add_dependency(number, dependency),
            (Owner::Request(_), Work::Statement(_)) => self.keep_dependency(slot),
            _ => {}
        }
    }

    /// The call has committed in this epoch. Returns whether its answer must be held.
    #[inline]
    pub(super) fn note_commit(&mut self, slot: u32, epoch: Epoch) -> bool {
        let call = self.calls.get_mut(slot);
        // What it has read is in this epoch at the latest.
        call.has_committed = call.policy.is_deferred && call.policy.durability != Some(Durability::Memory);
        call.dependency = if call.has_committed { epoch } else { Epoch::default() };
        call.durability == Durability::Disk && !call.policy.is_deferred
    }
}

impl Call {
    /// What its answer rests on.
    #[inline]
    pub(super) fn dependency(&self) -> Dependency {
        Dependency {
            epoch: self.dependency,
            is_durable: self.durability == Durability::Disk,
            has_commit: self.has_committed,
            spans_restart: false,
        }
    }
}
