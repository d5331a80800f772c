//! The difference between two catalogs.
//!
//! Deltas form the catalog's history, the schema changes of the change stream, and the changes that a restore or a standby makes.
//! They ignore [`Catalog::failed_builds`], [`Catalog::closed`] and [`Catalog::identity`].

use std::{borrow::Borrow, collections::BTreeMap, sync::Arc};

use minicbor::{Decode, Encode};

use crate::{
    catalog::{
        CatalogTable, Definitions, Table,
        constraint::Constraints,
        globals::Globals,
        replication::Replication,
        sql_profile::SqlSettings,
        sql_view::SqlView,
        stored::entry_bytes,
        stored_program::{ProgramChange, StoredProgram},
    },
    format::{
        ClusterVersion,
        definition::{self, Field, encoded_len_max},
    },
    ids::TableId,
    message::{Catalog, CatalogChange},
    wire::Malformed,
};

const OUT_OF_ORDER: Malformed = Malformed("schema change: it does not follow the previous one");

/// Turns the catalog of version `from` into that of version `to`.
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
#[cbor(context_bound = "AsRef<ClusterVersion>")]
pub struct CatalogDelta {
    /// The version that it applies to.
    #[n(0)]
    pub from: u64,
    /// The resulting version.
    #[n(1)]
    pub to: u64,
    #[n(2)]
    next_table: u32,
    /// The tables that disappear.
    #[n(3)]
    pub removed: Vec<TableId>,
    /// The tables that are new or different.
    #[n(4)]
    pub tables: Vec<TableEntry>,
    #[n(5)]
    views: Splice<SqlView>,
    #[n(6)]
    programs: Splice<StoredProgram>,
    #[n(7)]
    replication: Option<Replication>,
    /// See [`CatalogDelta::dropping`].
    #[n(8)]
    drops: Option<Vec<CatalogChange>>,
    /// The new values of SET GLOBAL, if any has changed.
    #[n(9)]
    pub globals: Option<Globals>,
    #[n(10)]
    sql: Option<SqlSettings>,
    /// Selects the form in which its definitions are stored.
    #[cbor(n(11), skip_if = "definition::is_default")]
    pub(super) version: ClusterVersion,
}

/// Everything that a catalog holds about one table.
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
#[cbor(context_bound = "AsRef<ClusterVersion>")]
pub struct TableEntry {
    /// Its definition.
    #[cbor(n(0), with = "definition")]
    pub table: Table,
    /// See [`Catalog::first_ids`].
    #[n(1)]
    pub first_id: Option<TableId>,
    /// See [`Catalog::parts`].
    #[n(2)]
    pub parts: Option<TableId>,
    /// Its constraints.
    #[n(3)]
    pub constraints: Constraints,
}

/// Replaces a run of a list's items.
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
#[cbor(context_bound = "AsRef<ClusterVersion>")]
struct Splice<T> {
    #[n(0)]
    start: usize,
    #[n(1)]
    end: usize,
    #[cbor(n(2), with = "definition", bound = "T: Field")]
    items: Vec<T>,
}

impl<T: Clone> Splice<T> {
    fn between<I: Borrow<T> + PartialEq>(old: &[I], new: &[I]) -> Splice<T> {
        let start = old.iter().zip(new).take_while(|(old, new)| old == new).count();
        let from_end = old[start..].iter().rev().zip(new[start..].iter().rev());
        let common = from_end.take_while(|(old, new)| old == new).count();
        let items = new[start..new.len() - common].iter().map(|item| item.borrow().clone()).collect();
        Splice { start, end: old.len() - common, items }
    }

    /// What `between` returns for two equal lists of this length.
    fn empty(length: usize) -> Splice<T> {
        Splice { start: length, end: length, items: Vec::new() }
    }

    fn is_empty(&self) -> bool {
        self.start == self.end && self.items.is_empty()
    }

    fn fits<I>(&self, list: &[I]) -> bool {
        self.start <= self.end && self.end <= list.len()
    }

    fn apply<I: From<T>>(&self, list: &mut Vec<I>) {
        list.splice(self.start..self.end, self.items.iter().cloned().map(I::from));
    }
}

impl CatalogDelta {
    /// The delta from `old` to `new`.
    pub fn between(old: &Catalog, new: &Catalog) -> CatalogDelta {
        let is_different = |table: &&Table| {
            let id = &table.id;
            old.table_by_id(*id) != Some(table)
                || old.first_ids.get(id) != new.first_ids.get(id)
                || old.parts.get(id) != new.parts.get(id)
                || old.constraints.get(id) != new.constraints.get(id)
        };
        CatalogDelta {
            from: old.version,
            to: new.version,
            next_table: new.next_table,
            removed: old
                .tables
                .iter()
                .map(|table| table.id)
                .filter(|&id| new.table_by_id(id).is_none())
                .collect(),
            tables: new.tables.iter().filter(is_different).map(|table| new.entry(table)).collect(),
            views: Splice::between(&old.views, &new.views),
            programs: Splice::between(&old.programs, &new.programs),
            replication: (old.replication != new.replication).then(|| new.replication.clone()),
            globals: (old.globals != new.globals).then(|| new.globals.clone()),
            sql: (old.sql != new.sql).then_some(new.sql),
            drops: None,
            version: old.sql.cluster_version().max(new.sql.cluster_version()),
        }
    }

    /// A patch that makes these drops at once, in a catalog of any version, and skips missing objects.
    pub fn dropping(drops: Vec<CatalogChange>) -> CatalogChange {
        let empty = CatalogDelta::between(&Catalog::default(), &Catalog::default());
        CatalogChange::Patch(CatalogDelta { drops: Some(drops), ..empty }.to_bytes())
    }

    /// The drops of a change that [`CatalogDelta::dropping`] has made.
    pub fn drops_of(change: &CatalogChange) -> Option<Vec<CatalogChange>> {
        let CatalogChange::Patch(bytes) = change else { return None };
        let is_drop = |change: &CatalogChange| match change {
            CatalogChange::DropTable(_) | CatalogChange::DropReferenced(_) | CatalogChange::DropView(_) => {
                true
            }
            CatalogChange::Program(change) => matches!(**change, ProgramChange::DropAll(_)),
            _ => false,
        };
        CatalogDelta::parse(bytes).ok()?.drops.filter(|drops| drops.iter().all(is_drop))
    }

    /// Changes `catalog`. A delta from version 0 describes a whole catalog, and replaces any other.
    ///
    /// # Errors
    /// If the delta was made for another catalog.
    pub fn apply(&self, catalog: &mut Catalog) -> Result<(), Malformed> {
        if self.from == 0 {
            *catalog = Catalog { identity: catalog.identity, ..Catalog::default() };
        }
        if catalog.version != self.from
            || !self.views.fits(&catalog.views)
            || !self.programs.fits(&catalog.programs)
        {
            return Err(OUT_OF_ORDER);
        }
        (catalog.version, catalog.next_table) = (self.to, self.next_table);
        self.removed.iter().for_each(|&id| catalog.remove(id));
        self.tables.iter().for_each(|entry| catalog.insert(entry.clone()));
        self.views.apply(&mut catalog.views);
        self.programs.apply(&mut catalog.programs);
        if let Some(replication) = &self.replication {
            catalog.replication.clone_from(replication);
        }
        if let Some(globals) = &self.globals {
            catalog.globals.clone_from(globals);
        }
        catalog.sql = self.sql.unwrap_or(catalog.sql);
        Ok(())
    }

    /// Drops the definitions after the first `bytes` or so. Returns whether it dropped any.
    pub fn truncate(&mut self, mut bytes: usize) -> bool {
        fn cut<T>(items: &mut Vec<T>, len: fn(&T) -> usize, bytes: &mut usize) -> bool {
            let count = items.len();
            items.retain(|item| std::mem::replace(bytes, bytes.saturating_sub(len(item))) > 0);
            items.len() < count
        }
        cut(&mut self.tables, entry_bytes, &mut bytes)
            | cut(&mut self.views.items, encoded_len_max, &mut bytes)
            | cut(&mut self.programs.items, encoded_len_max, &mut bytes)
    }

    /// Its stored form.
    pub fn to_bytes(&self) -> Vec<u8> {
        minicbor::to_vec_with(self, &mut { self.version }).expect("writing to memory cannot fail")
    }

    /// Reads [`CatalogDelta::to_bytes`].
    pub fn parse(bytes: &[u8]) -> Result<CatalogDelta, Malformed> {
        minicbor::decode_with(bytes, &mut ClusterVersion::default()).map_err(|_| Malformed("schema change"))
    }
}

impl Definitions {
    /// Like [`CatalogDelta::between`], in time that is proportional to the changes.
    pub fn delta_to(&self, new: &Definitions) -> CatalogDelta {
        let changed = new.changed_tables(self);
        let (views, programs) = match self.has_objects_of(new) {
            true => (Splice::empty(new.views().len()), Splice::empty(new.programs().len())),
            false => {
                (Splice::between(self.views(), new.views()), Splice::between(self.programs(), new.programs()))
            }
        };
        CatalogDelta {
            from: self.version,
            to: new.version,
            next_table: new.next_table,
            removed: changed.iter().copied().filter(|&id| new.table_by_id(id).is_none()).collect(),
            tables: changed.iter().filter_map(|&id| new.table_by_id(id)).map(CatalogTable::entry).collect(),
            views,
            programs,
            replication: (self.replication != new.replication).then(|| (*new.replication).clone()),
            globals: (self.globals != new.globals).then(|| (*new.globals).clone()),
            sql: (self.sql != new.sql).then_some(new.sql),
            drops: None,
            version: self.sql.cluster_version().max(new.sql.cluster_version()),
        }
    }

    /// Like [`CatalogDelta::apply`].
    ///
    /// # Errors
    /// If the delta was made for another catalog.
    pub fn apply(&mut self, delta: &CatalogDelta) -> Result<(), Malformed> {
        if delta.from == 0 {
            let identity = std::mem::take(self).identity;
            self.identity = identity;
        }
        if self.version != delta.from
            || !delta.views.fits(self.views())
            || !delta.programs.fits(self.programs())
        {
            return Err(OUT_OF_ORDER);
        }
        self.version = delta.to;
        self.next_table = delta.next_table;
        delta.removed.iter().for_each(|&id| self.remove(id));
        delta.tables.iter().for_each(|entry| self.insert(entry.clone()));
        if !delta.views.is_empty() {
            self.edit_views(|views| delta.views.apply(views));
        }
        if !delta.programs.is_empty() {
            self.edit_programs(|programs| delta.programs.apply(programs));
        }
        if let Some(replication) = &delta.replication {
            self.replication = Arc::new(replication.clone());
        }
        if let Some(globals) = &delta.globals {
            self.globals = Arc::new(globals.clone());
        }
        self.sql = delta.sql.unwrap_or(self.sql);
        Ok(())
    }
}

impl Catalog {
    /// The table with this ID. Internal tables are not found.
    pub fn table_by_id(&self, id: TableId) -> Option<&Table> {
        self.tables.binary_search_by_key(&id, |table| table.id).ok().map(|at| &self.tables[at])
    }

    /// A copy of everything about one of its tables.
    pub fn entry(&self, table: &Table) -> TableEntry {
        TableEntry {
            table: table.clone(),
            first_id: self.first_ids.get(&table.id).copied(),
            parts: self.parts.get(&table.id).copied(),
            constraints: self.constraints.get(&table.id).cloned().unwrap_or_default(),
        }
    }

    /// Adds a table, or replaces the one with the same ID.
    pub fn insert(&mut self, TableEntry { table, first_id, parts, constraints }: TableEntry) {
        fn set<T>(map: &mut BTreeMap<TableId, T>, id: TableId, value: Option<T>) {
            map.remove(&id);
            map.extend(value.map(|value| (id, value)));
        }
        set(&mut self.first_ids, table.id, first_id);
        set(&mut self.parts, table.id, parts);
        set(&mut self.constraints, table.id, Some(constraints).filter(|all| !all.is_empty()));
        match self.tables.binary_search_by_key(&table.id, |other| other.id) {
            Ok(at) => self.tables[at] = table,
            Err(at) => self.tables.insert(at, table),
        }
    }

    /// Removes what [`Catalog::insert`] added.
    pub fn remove(&mut self, id: TableId) {
        self.tables.retain(|table| table.id != id);
        self.first_ids.remove(&id);
        self.parts.remove(&id);
        self.constraints.remove(&id);
    }
}

#[cfg(test)]
mod tests {
    use proptest::{collection, prelude::*};

    use super::*;

    fn catalogs() -> impl Strategy<Value = Catalog> {
        let tables = collection::btree_map(1..6u32, ("[ab]", any::<bool>()), 0..5);
        (1..9u64, tables, collection::vec("[ab]", 0..5), 0..2u8).prop_map(|(version, tables, views, site)| {
            let mut catalog = Catalog { version, ..Catalog::default() };
            for (id, (name, has_parts)) in tables {
                catalog.tables.push(Table { id: TableId(id), ..Table::new(name, vec![], vec![]) });
                catalog.parts.extend(has_parts.then_some((TableId(id), TableId(id + 10))));
            }
            catalog.views = views.into_iter().map(|name| SqlView { name, ..SqlView::default() }).collect();
            catalog.replication.site = site;
            catalog.globals.variables.extend((version % 2 == 0).then(|| ("a".into(), version.to_string())));
            catalog.sql.is_read_only = version % 3 == 0;
            catalog
        })
    }

    proptest! {
        #[test]
        fn deltas_reach_their_target_whole_or_in_pieces(mut old in catalogs(), new in catalogs(), bytes in 1..300usize) {
            loop {
                let mut delta = CatalogDelta::between(&old, &new);
                let has_more = delta.truncate(bytes);
                CatalogDelta::parse(&delta.to_bytes()).unwrap().apply(&mut old).unwrap();
                if !has_more {
                    break;
                }
            }
            prop_assert_eq!(old, new);
        }
    }
}
