//! Adopts a catalog: installs its schemas, and ends what depends on the tables that it changes or drops.

mod tables;

use std::{
    borrow::Cow,
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use twofold_proto::{
    error::{Error, ErrorCode},
    hidden::is_hidden,
    ids::{PartitionId, TableId},
    message::Catalog,
    schema::Schema,
    stored_program::StoredProgram,
};

use self::tables::LastChange;
pub(in crate::worker) use self::tables::{TableChanges, Tables};
use crate::{
    local::Word,
    worker::{
        Worker,
        participant::{HeldTable, LocalPartition},
    },
};

impl Worker {
    pub(in crate::worker) fn adopt_catalog(&mut self, catalog: &Catalog) {
        if catalog.version <= self.cx.tables.catalog_version {
            return;
        }
        self.cx.tables.catalog_version = catalog.version;
        self.cx.counters.catalogs += 1;
        self.marks.mark_catalog(&mut self.cx, &mut self.redo);
        self.batches.promote_all(&mut self.cx, &mut self.participant, &mut self.write_sets);
        self.cx.tables.next_table = catalog.next_table;
        let known: BTreeSet<TableId> = catalog.stored().map(|table| table.id).collect();
        let dropped: Vec<_> = self.cx.tables.ids().filter(|id| !known.contains(id)).collect();
        for &table in &dropped {
            self.keep_table_locks(table, catalog);
            self.fail_users_of(table, &known);
        }
        self.note_table_changes(catalog);
        let copies: BTreeSet<TableId> = catalog.tables.iter().filter_map(|table| table.copies).collect();
        let mut resolved = twofold_proto::constraint::resolve(catalog);
        self.cx.tables.has_foreign_keys = resolved.values().any(|constraints| constraints.has_relations());
        for table in catalog.stored() {
            let constraints = resolved.remove(&table.id);
            let (known, parts) = (self.cx.tables.get(table.id), catalog.parts.get(&table.id).copied());
            let (is_closed, role) = (catalog.closed.contains_key(&table.id), catalog.role(table.id));
            #[cfg(feature = "mutations")]
            let is_closed = is_closed && !self.cx.mutated(crate::mutation::Mutation::WriteClosedTable);
            if known.is_none_or(|schema| {
                *schema.table() != *table
                    || schema.parts() != parts
                    || schema.is_closed() != is_closed
                    || schema.role() != role
                    || schema.resolved_constraints() != constraints.as_ref()
            }) {
                let version = known.map_or(0, |schema| schema.version);
                // `Catalog::stored` borrows the tables that users have declared, and derives the others.
                let is_internal = matches!(table, Cow::Owned(_)) || copies.contains(&table.id);
                let schema = Schema::new(table.into_owned()).expect("the register checks tables");
                let schema = schema.with_closed(is_closed).with_role(role).with_constraints(constraints);
                let schema =
                    if copies.contains(&schema.id) { schema.of_copies() } else { schema.with_parts(parts) };
                let next = schema.next().filter(|_| version > schema.version).cloned();
                let schema = next.unwrap_or_else(|| Arc::new(schema));
                if schema.is_on_disk() && !self.cx.store.is_disk_table(schema.id) {
                    self.cold.admit_all_rows();
                }
                self.cx.define(schema, is_internal);
            }
        }
        for table in dropped {
            self.cx.tables.plans.remove(&table);
            self.cx.store.drop_table(table);
        }
        // Some may have been made and dropped before this worker heard of them.
        let heard =
            self.cx.tables.unheard.extract_if(.., |table| table.0 < catalog.next_table).collect::<Vec<_>>();
        for table in heard.into_iter().filter(|table| !self.cx.tables.contains(*table)) {
            self.cx.store.drop_table(table);
        }
        self.coordinator.find_unentered(&mut self.cx);
        self.redis.find_redis_databases(&mut self.cx);
        self.eviction.find_caches(&mut self.cx, &self.redis);
        self.snapshots.set_parts(&catalog.parts);
        self.snapshots.note_readable(&self.cx);
        self.cx.tell_node(Word::Catalog(catalog.version));
        // What there is to build is built at the ticks.
        self.ticker.build_indexes(&mut self.cx, 0);
    }

    /// The table is dropped. Who has locked rows of it and is not prepared loses all that it has: else the rest would be committed without
    /// them. Entries that go with their index alone are missed by nobody.
    fn fail_users_of(&mut self, table: TableId, known: &BTreeSet<TableId>) {
        let is_of = |schema: &&Arc<Schema>| {
            schema.parts() == Some(table) || schema.indexes.iter().any(|index| index.entries == Some(table))
        };
        let owner = self.cx.tables.schemas().find(is_of).unwrap_or(&self.cx.tables[table]);
        if known.contains(&owner.id) {
            return;
        }
        let text = format!(
            "table `{}`, in which the transaction has locked rows, was dropped, truncated or rebuilt",
            owner.name
        );
        let mut users: Vec<(u32, PartitionId)> = self.participant.ranges().of_table(table).collect();
        for (slot, local) in self.participant.locals().iter() {
            let has_table = |here: &&LocalPartition| {
                here.locks.iter().any(|&lock| self.participant.locks().key(lock).table == table)
            };
            // One partition is enough to fail a transaction that is not prepared.
            let partitions =
                local.partitions.iter().filter(has_table).take(if local.prepared { usize::MAX } else { 1 });
            users.extend(partitions.map(|here| (slot, here.partition)));
        }
        for (slot, partition) in users {
            if self.participant.locals().get(slot).is_some_and(|local| local.is_open(partition)) {
                self.participant.take_locks(
                    &mut self.cx,
                    &mut self.write_sets,
                    slot,
                    partition,
                    Error::new(ErrorCode::StaleSchema, text.clone()),
                );
            }
        }
    }

    /// Compares a new catalog with the schemas that the worker still has. From now on it refuses older bindings of the tables that
    /// have changed.
    fn note_table_changes(&mut self, catalog: &Catalog) {
        let mut by_name: BTreeMap<&str, Vec<StoredProgram>> = BTreeMap::new();
        for program in &catalog.programs {
            if let Some(activation) = &program.activation {
                by_name.entry(&activation.table).or_default().push(program.clone());
            }
        }
        let changes = &mut self.cx.tables.changes;
        let (changed, triggers) =
            (std::mem::take(&mut changes.changed), std::mem::take(&mut changes.triggers));
        let mut redefined = BTreeSet::new();
        changes.withdrawn.clear();
        for new in &catalog.tables {
            let (old, new_triggers) = (self.cx.tables.plans.get(&new.id), by_name.remove(&*new.name));
            // The holders of a table that comes out of hiding have heard of that first, and are bound to its new definition.
            let old = old
                .map(|plan| plan.schema.table())
                .filter(|old| !is_hidden(&old.name) || is_hidden(&new.name));
            if old.is_some_and(|old| {
                old.name != new.name
                    || !new.columns.starts_with(&old.columns)
                    || triggers.get(&new.id) != new_triggers.as_ref()
            }) {
                redefined.insert(new.id);
            }
            let is_current =
                |last: &&LastChange| last.schema_version == new.version && !redefined.contains(&new.id);
            let since = changed.get(&new.id).filter(is_current).map_or(catalog.version, |last| last.catalog);
            changes.changed.insert(new.id, LastChange { catalog: since, schema_version: new.version });
            changes.latest_change = changes.latest_change.max(since);
            changes.triggers.extend(new_triggers.map(|triggers| (new.id, triggers)));
            let going = new.indexes.iter().filter(|index| index.state.is_going());
            changes.withdrawn.extend(going.filter_map(|index| index.entries));
        }
        #[cfg(feature = "mutations")]
        if self.cx.mutated(crate::mutation::Mutation::AcceptStaleBindings) {
            self.cx.tables.changes.changed.clear();
        } else if self.cx.mutated(crate::mutation::Mutation::KeepHolders) {
            return;
        }
        if !redefined.is_empty() {
            self.fail_holders_of(&redefined);
        }
    }

    /// Normally these tables have no holders. But a failover can release the lock of a schema change, and native clients take none.
    fn fail_holders_of(&mut self, tables: &BTreeSet<TableId>) {
        let mut holders = Vec::new();
        for (slot, local) in self.participant.locals().iter() {
            let held = local.held_tables.iter().find(|held| held.is_bound && tables.contains(&held.table));
            holders.extend(held.into_iter().flat_map(|HeldTable { table, .. }| {
                local.partitions.iter().map(move |here| (slot, here.partition, *table))
            }));
        }
        for (slot, partition, table) in holders {
            if self.participant.locals().get(slot).is_some_and(|local| local.is_open(partition)) {
                let text = format!(
                    "table `{}`, which the transaction uses, was changed",
                    self.cx.tables[table].name
                );
                self.participant.take_locks(
                    &mut self.cx,
                    &mut self.write_sets,
                    slot,
                    partition,
                    Error::new(ErrorCode::StaleSchema, text),
                );
            }
        }
    }

    /// Lets the holders of table locks outlive a table that `catalog` no longer has. If it was truncated, their locks pass to
    /// its replacement before any request can use that.
    fn keep_table_locks(&mut self, dropped: TableId, catalog: &Catalog) {
        let is_replacement =
            |id: &TableId| catalog.first_ids.contains_key(id) && !self.cx.tables.contains(*id);
        let successor =
            catalog.table(&self.cx.tables[dropped].name).map(|table| table.id).filter(is_replacement);
        self.participant.pass_on_table_locks(&mut self.cx, dropped, successor);
    }
}
