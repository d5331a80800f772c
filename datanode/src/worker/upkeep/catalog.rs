//! Adopts a catalog: installs its schemas, and ends what depends on the tables that it changes or drops.

mod tables;

use std::{collections::BTreeSet, sync::Arc};

use twofold_proto::{
    catalog::{CatalogTable, Definitions, schema::Schema},
    error::{Error, ErrorCode},
    ids::{PartitionId, TableId},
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
    /// Takes time in proportion to the tables that differ from those of the previous catalog.
    pub(in crate::worker) fn adopt_catalog(&mut self, catalog: &Definitions) {
        if catalog.version <= self.cx.tables.catalog_version() {
            return;
        }
        let previous = std::mem::replace(&mut self.cx.tables.catalog, catalog.clone());
        self.cx.tables.has_binary_log = catalog.binary_log().is_some();
        self.cx.counters.catalogs += 1;
        self.cx.enter_reserved_epochs();
        self.marks.mark_catalog(&mut self.cx, &mut self.redo);
        self.batches.promote_all(&mut self.cx, &mut self.participant, &mut self.write_sets);
        let affected = catalog.affected_tables(&previous);
        let replaced = self.cx.tables.installed(&previous, &affected);
        let dropped: BTreeSet<TableId> =
            replaced.iter().map(|schema| schema.id).filter(|&id| catalog.owner_of(id).is_none()).collect();
        for &table in &dropped {
            self.keep_table_locks(table, catalog);
            self.fail_users_of(table, &previous, catalog);
        }
        self.note_table_changes(&affected, &previous, catalog);
        for table in affected.iter().filter_map(|&id| catalog.table_by_id(id)) {
            for schema in catalog.stored_schemas(table).expect("the metadata store checks tables") {
                self.install(schema, table);
            }
        }
        for table in dropped {
            self.cx.tables.remove(table);
            self.cx.store.drop_table(table);
        }
        if catalog.sql_settings().is_read_only && !previous.sql_settings().is_read_only {
            self.fail_writers();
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
        self.snapshots.note_schemas(
            &replaced,
            &self.cx.tables.installed(catalog, &affected),
            catalog.version,
        );
        self.cx.tell_node(Word::Catalog(catalog.version));
        self.begin_index_builds();
        #[cfg(feature = "mutations")]
        self.check_schemas(catalog);
    }

    /// Installs the schema of `owner` or of one of its internal tables, unless it is unchanged.
    fn install(&mut self, schema: Schema, owner: &CatalogTable) {
        // A shadow closes with its table: a client may learn of the swap first, and the shadow lacks the table's children.
        let is_shadow = self.cx.tables.catalog.is_closing_shadow(schema.id);
        let schema = if is_shadow { schema.with_closed(true) } else { schema };
        #[cfg(feature = "mutations")]
        let schema = match self.cx.mutated(crate::mutation::Mutation::WriteClosedTable) {
            true => schema.with_closed(false),
            false => schema,
        };
        let known = self.cx.tables.get(schema.id);
        if known.is_some_and(|known| **known == schema) {
            return;
        }
        // A request may have raised the version already.
        let next =
            schema.next().filter(|_| known.is_some_and(|known| known.version > schema.version)).cloned();
        let schema = next.unwrap_or_else(|| Arc::new(schema));
        if schema.is_on_disk() && !self.cx.store.is_disk_table(schema.id) {
            self.cold.admit_all_rows();
        }
        let is_internal = schema.id != owner.id;
        self.cx.define(schema, is_internal);
    }

    /// For the simulator: panics unless the worker has the schemas that loading the whole catalog would give it.
    #[cfg(feature = "mutations")]
    fn check_schemas(&self, catalog: &Definitions) {
        // The servers of a test build have this feature too, and their catalogs can be large.
        if self.cx.tables.plans.len() > 200 {
            return;
        }
        let whole = Definitions::from(&catalog.to_catalog());
        let expected: Vec<Schema> =
            whole.tables().flat_map(|table| whole.stored_schemas(table)).flatten().collect();
        assert_eq!(expected.len(), self.cx.tables.plans.len());
        for schema in expected {
            let known = &self.cx.tables[schema.id];
            let schema = if whole.is_closing_shadow(schema.id) {
                schema.with_closed(known.is_closed())
            } else {
                schema
            };
            let is_current = **known == schema || schema.next() == Some(known);
            assert!(is_current || self.cx.mutated(crate::mutation::Mutation::WriteClosedTable), "{known:?}");
        }
    }

    /// The table is dropped. Who has locked rows of it and is not prepared loses all that it has: else the rest would be committed without
    /// them. Entries that go with their index alone are missed by nobody.
    fn fail_users_of(&mut self, table: TableId, previous: &Definitions, catalog: &Definitions) {
        let is_part_of = |owner: &&CatalogTable| {
            owner.parts == Some(table) || owner.entry_table_ids().any(|entries| entries == table)
        };
        let owner = previous.owner_of(table).filter(is_part_of).map_or(table, |owner| owner.id);
        if catalog.table_by_id(owner).is_some() {
            return;
        }
        let text = format!(
            "table `{}`, in which the transaction has locked rows, was dropped, truncated or rebuilt",
            self.cx.tables[owner].name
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

    /// `read_only` has been set, so writes that are not prepared must not commit.
    fn fail_writers(&mut self) {
        let mut writers = Vec::new();
        for (slot, local) in self
            .participant
            .locals()
            .iter()
            .filter(|(_, local)| !local.options().is_verbatim || local.options().is_of_link())
        {
            let refusals = local.partitions.iter().filter_map(|here| {
                let mut tables =
                    here.writes.iter().map(|write| self.participant.locks().key(write.lock).table);
                let frozen =
                    tables.find_map(|table| self.cx.tables.get(table).filter(|it| it.is_frozen()))?;
                let Error { code, text } = frozen.refusal_to_write(&frozen.name)?;
                Some((
                    slot,
                    here.partition,
                    Error::new(code, format!("{text}, so the transaction was rolled back")),
                ))
            });
            writers.extend(refusals.take(if local.prepared { usize::MAX } else { 1 }));
        }
        for (slot, partition, error) in writers {
            if self.participant.locals().get(slot).is_some_and(|local| local.is_open(partition)) {
                self.participant.take_locks(&mut self.cx, &mut self.write_sets, slot, partition, error);
            }
        }
    }

    /// Compares a new catalog with the schemas that the worker still has. From now on it refuses older bindings of the tables that
    /// have changed.
    fn note_table_changes(
        &mut self,
        affected: &BTreeSet<TableId>,
        previous: &Definitions,
        catalog: &Definitions,
    ) {
        let changes = &mut self.cx.tables.changes;
        let mut redefined = BTreeSet::new();
        for new in affected.iter().filter_map(|&id| catalog.table_by_id(id)) {
            let old = self.cx.tables.plans.get(&new.id).map(|plan| &plan.schema);
            // The holders of a table that comes out of hiding have heard of that first, and are bound to its new definition.
            let old = old.filter(|old| !old.is_hidden() || new.purpose.is_hidden());
            if old.is_some_and(|old| {
                old.name != new.name
                    || !new.columns.starts_with(&old.columns)
                    || previous.triggers(&old.name) != catalog.triggers(&new.name)
            }) {
                redefined.insert(new.id);
            }
            if let Some(renamed) = changes.former_names.remove(&new.name).filter(|id| *id != new.id) {
                changes.retired.insert(renamed, catalog.version);
            }
            if let Some(old) = old.filter(|old| old.name != new.name) {
                if catalog.table(&old.name).is_some() {
                    changes.retired.insert(new.id, catalog.version);
                    self.participant.retire_table(new.id);
                } else {
                    changes.former_names.insert(old.name.clone(), new.id);
                }
            }
            let keeps_partitions =
                old.is_none_or(|old| (&old.partitioning, &old.purge) == (&new.partitioning, &new.purge));
            let is_current = |last: &&LastChange| {
                last.schema_version == new.version && keeps_partitions && !redefined.contains(&new.id)
            };
            let since =
                changes.changed.get(&new.id).filter(is_current).map_or(catalog.version, |last| last.catalog);
            let keeps_checks = previous
                .table_by_id(new.id)
                .is_some_and(|old| old.constraints.checks == new.constraints.checks);
            let checks_since = changes
                .changed
                .get(&new.id)
                .filter(|_| keeps_checks)
                .map_or(catalog.version, |last| last.checks_since);
            changes
                .changed
                .insert(new.id, LastChange { catalog: since, schema_version: new.version, checks_since });
            changes.latest_change = changes.latest_change.max(since);
        }
        changes.withdrawn.clear();
        for table in catalog.changing_tables() {
            let going = table.indexes.iter().filter(|index| index.state.is_going());
            changes.withdrawn.extend(going.filter_map(|index| index.entry_table_id()));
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
    fn keep_table_locks(&mut self, dropped: TableId, catalog: &Definitions) {
        let is_replacement =
            |table: &&CatalogTable| table.first_id.is_some() && !self.cx.tables.contains(table.id);
        let successor =
            catalog.table(&self.cx.tables[dropped].name).filter(is_replacement).map(|table| table.id);
        self.participant.pass_on_table_locks(&mut self.cx, dropped, successor);
    }
}
