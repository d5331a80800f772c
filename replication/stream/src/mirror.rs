//! Gives another cluster's tables local IDs.
//!
//! Rows, unique index entries and the parts of large values do not depend on IDs or on the topology. They are stored verbatim, so
//! their order across keys does not matter and no constraint is checked twice.

use std::collections::{BTreeMap, BTreeSet};

use twofold_proto::{
    catalog::{
        Table,
        constraint::{CheckState, Constraints, split_name},
        delta::TableEntry,
        hidden::hidden_name,
        replication::COUNTERS_TABLE,
        schema::Schema,
    },
    error::Error,
    ids::{Epoch, TableId},
    message::{Catalog, Image},
    operation::{Columns, Operation, OperationKind},
    row::{
        RowRef,
        key::{decode_key, encode_key},
        value::Value,
    },
};

use crate::{
    host::{Host, ask},
    replication::counters,
    rows::{self, Batch},
};

/// The local ID of each of the source's tables and indexes.
pub(crate) type Ids = BTreeMap<u32, u32>;

/// The [selection](crate::feed::Selection) for backups and standbys. It includes hidden tables, which can replace others later.
pub fn everything(catalog: &Catalog) -> BTreeSet<TableId> {
    let wanted = catalog
        .tables
        .iter()
        .filter(|table| !table.purpose().is_cluster_local() || table.name == COUNTERS_TABLE);
    let with_internal = |table: &Table| {
        table
            .entry_table_ids()
            .chain(catalog.parts.get(&table.id).copied())
            .chain([table.id])
            .collect::<Vec<_>>()
    };
    wanted.flat_map(with_internal).collect()
}

/// Whether API nodes create this table by themselves. While it is empty, it can be replaced without asking.
pub(crate) fn is_built_in(name: &str) -> bool {
    matches!(name, "memcached" | "mysql.user" | "mysql.databases")
}

/// A source table without the parts of unfinished statements, except for indexes that are being built.
pub(crate) fn settled(source: &Catalog, table: &Table) -> TableEntry {
    let mut def = Table { version: table.newest_version(), ..table.clone() };
    def.indexes.retain(|index| !index.state.is_going());
    let mut entry = TableEntry { table: def, first_id: None, ..source.entry(table) };
    let Constraints { checks, foreign_keys, .. } = &mut entry.constraints;
    foreign_keys.retain(|key| !key.is_pending);
    checks.retain(|check| check.state != CheckState::Adding);
    for check in checks.iter_mut().filter(|check| check.state == CheckState::Enabling) {
        check.state = CheckState::NotEnforced;
    }
    entry
}

/// Replaces the IDs in `entries` by those in `known`, or by new ones from `next`. Returns the IDs in use.
pub(crate) fn renumber(entries: &mut [TableEntry], known: &Ids, next: &mut u32) -> Ids {
    let mut used = Ids::new();
    let mut replace = |id: &mut u32| {
        let local = known.get(id).copied().unwrap_or_else(|| std::mem::replace(next, *next + 1));
        used.insert(std::mem::replace(id, local), local);
    };
    for TableEntry { table, parts, .. } in entries {
        replace(&mut table.id.0);
        for index in &mut table.indexes {
            replace(&mut index.id.0);
            index.entries.iter_mut().for_each(|entries| replace(&mut entries.0));
        }
        table.copies.iter_mut().chain(parts).for_each(|internal| replace(&mut internal.0));
    }
    used
}

/// The table under a hidden name, and without constraints that would bind other tables.
pub(crate) fn hidden(entry: &TableEntry, owner: u64) -> TableEntry {
    let mut entry = TableEntry { constraints: Constraints::default(), ..entry.clone() };
    entry.table.name =
        format!("{}.{}", split_name(&entry.table.name).0, hidden_name(owner, entry.table.id.0.into()));
    entry
}

/// Turns the source's images into local writes.
#[derive(Debug, Default)]
pub(crate) struct Mirror {
    /// The local tables, by the source's IDs.
    pub tables: BTreeMap<TableId, Schema>,
    /// The source's ID of the table of AUTO_INCREMENT counters, whose keys are table IDs.
    counters: Option<TableId>,
    /// The source's counter of hidden keys, if it has not been passed on. Local tables share that counter.
    hidden_keys: Option<Vec<Value>>,
}

impl Mirror {
    pub async fn new(
        host: &impl Host,
        source: &Catalog,
        local: &Catalog,
        ids: &Ids,
    ) -> Result<Mirror, Error> {
        let sources: Ids = ids.iter().map(|(&source, &local)| (local, source)).collect();
        let mut mirror = Mirror::default();
        for table in local.stored() {
            if let Some(&source) = sources.get(&table.id.0) {
                mirror.tables.insert(TableId(source), rows::schema(table.into_owned())?);
            }
        }
        if let Some(counters) = source.table(COUNTERS_TABLE) {
            mirror.tables.insert(counters.id, rows::ensure_table(host, counters.clone()).await?);
            mirror.counters = Some(counters.id);
        }
        Ok(mirror)
    }

    /// Adds the write for an image, unless its table has no local counterpart.
    pub fn translate(&mut self, image: &Image<'_>, batch: &mut Batch) -> Result<(), Error> {
        let Some(schema) = self.tables.get(&image.table) else { return Ok(()) };
        if self.counters != Some(image.table) {
            return batch.put(schema, image);
        }
        match (&decode_key(schema, image.key)?[..], image.row) {
            ([Value::UInt(0)], Some((_, body))) => {
                self.hidden_keys =
                    Some(RowRef::new(schema, image.schema_version.into(), image.key, body)?.values()?);
            }
            (&[Value::UInt(id)], _) if let Some(table) = self.tables.get(&TableId(id as u32)) => {
                batch.put(schema, &Image { key: &counter_key(schema, table.id)?, ..*image })?;
            }
            _ => {}
        }
        Ok(())
    }

    /// Moves the local counter of hidden keys past those of the translated rows. Returns the epoch of that write, or 0.
    pub async fn raise_hidden_keys(&mut self, host: &impl Host) -> Result<Epoch, Error> {
        let Some((row, counters)) = self.hidden_keys.take().zip(self.counters) else {
            return Ok(Epoch::default());
        };
        counters::raise(host, &self.tables[&counters], &row).await
    }
}

fn counter_key(counters: &Schema, table: TableId) -> Result<Vec<u8>, Error> {
    let mut key = Vec::new();
    encode_key(counters, &[Value::UInt(table.0.into())], &mut key)
        .map_err(|refusal| refusal.error(counters, None))?;
    Ok(key)
}

/// Moves the AUTO_INCREMENT counter of `new` up to that of `old`. Returns the epoch of that write, or 0.
pub(crate) async fn inherit_counter(
    host: &impl Host,
    counters: &Schema,
    old: TableId,
    new: TableId,
) -> Result<Epoch, Error> {
    let key = counter_key(counters, old)?;
    let mut read = Operation::new(OperationKind::Read, counters, key.clone())?;
    read.before = Columns::All;
    let (_, found) = rows::transact(host, &[read]).await?;
    let Some(row) = rows::whole_row(counters, &key, &rows::result(&found, 0)?)? else {
        return Ok(Epoch::default());
    };
    counters::raise(host, counters, &[Value::UInt(new.0.into()), row.get(counters::NEXT)?.into_owned()]).await
}

/// Deletes the AUTO_INCREMENT counters of the tables that a catalog change has removed. A failure only leaves unused rows behind.
pub(crate) async fn discard_counters(host: &impl Host, before: &Catalog, after: &Catalog) {
    for operations in obsolete_counters(before, after).unwrap_or_default().requests {
        ask(host, rows::verbatim(rows::one_shot(operations))).await;
    }
}

fn obsolete_counters(before: &Catalog, after: &Catalog) -> Result<Batch, Error> {
    let mut batch = Batch::default();
    let Some(counters) = after.table(COUNTERS_TABLE).cloned().map(rows::schema).transpose()? else {
        return Ok(batch);
    };
    for table in before.tables.iter().filter(|table| after.table_by_id(table.id).is_none()) {
        let key = &counter_key(&counters, table.id)?;
        batch.put(&counters, &Image { table: counters.id, schema_version: 1, tag: 0, key, row: None })?;
    }
    Ok(batch)
}

pub(crate) fn remove_tables(catalog: &mut Catalog, is_removed: impl Fn(&Catalog, &Table) -> bool) {
    let removed = catalog.tables.iter().filter(|table| is_removed(catalog, table));
    for id in removed.map(|table| table.id).collect::<Vec<_>>() {
        catalog.remove(id);
    }
}
