//! The catalog as nodes and clients hold it: typed, indexed, and cheap to copy and to compare. See `docs/internals/catalog.md`.
//!
//! [`Catalog`] is its stored and transmitted form.

mod checks;
mod column;
mod comment;
pub mod constraint;
pub mod copies;
mod declared_type;
pub mod delta;
pub mod disk_table;
pub mod eviction;
pub mod global_index;
pub mod globals;
pub mod hidden;
mod index;
mod legacy;
pub mod mysql_replication;
mod name_index;
mod objects;
mod purpose;
pub mod redefine;
pub mod replication;
pub mod schema;
mod schemas;
pub mod sql_profile;
pub mod sql_view;
mod stored;
pub mod stored_program;
mod table;
#[cfg(test)]
mod tests;
mod type_text;
pub mod unique;
mod update;
mod validity;
pub mod way_back;

use std::{
    collections::BTreeMap,
    fmt,
    ops::{Deref, DerefMut},
    sync::{Arc, OnceLock},
};

use imbl::{OrdMap, OrdSet, ordmap::DiffItem};

pub(crate) use self::stored::internal_tables;
pub use self::{
    column::{Column, Generated},
    comment::TableComment,
    declared_type::{DeclaredType, GeometryType, LongSize, NumberFlags},
    index::{Index, IndexMethod, IndexRole, PartOptions},
    legacy::{ColumnRemainder, IndexRemainder, TableRemainder},
    purpose::Purpose,
    table::{Coverage, DefaultCollation, PRIMARY, Purge, Table},
    update::{CatalogReceiver, Update},
};
use self::{
    name_index::NameIndex,
    objects::{Programs, Views},
};
use crate::{
    catalog::{
        constraint::Constraints, delta::TableEntry, globals::Globals, replication::Replication,
        sql_profile::SqlSettings,
    },
    error::Error,
    ids::TableId,
    message::{Catalog, FailedBuild},
};

/// Everything that the catalog holds about one table.
#[derive(Clone, Debug)]
pub struct CatalogTable {
    /// Its definition.
    pub table: Table,
    /// [`Table::purpose`], which is computed once.
    pub purpose: Purpose,
    /// The ID with which it was created, if it has been truncated.
    pub first_id: Option<TableId>,
    /// The table of its large values.
    pub parts: Option<TableId>,
    /// The constraints that it declares.
    pub constraints: Constraints,
    /// At least its share of an encoded [`Catalog`].
    bytes: usize,
}

impl CatalogTable {
    /// A copy that can be changed and [inserted](Definitions::insert).
    pub fn entry(&self) -> TableEntry {
        self.entry_with(self.table.clone())
    }

    /// The same with another definition.
    pub fn entry_with(&self, table: Table) -> TableEntry {
        TableEntry {
            table,
            first_id: self.first_id,
            parts: self.parts,
            constraints: self.constraints.clone(),
        }
    }

    /// Whether a new version of its columns, or the build or removal of an index, is in progress.
    fn is_changing(&self) -> bool {
        self.newest_version() > self.version || !self.indexes.iter().all(|index| index.is_public())
    }

    /// The tables of its unique indexes, copies and large values.
    fn internal_ids(&self) -> impl Iterator<Item = TableId> {
        self.entry_table_ids().chain(self.copies).chain(self.parts)
    }

    fn parent_names(&self) -> impl Iterator<Item = &str> {
        self.constraints.foreign_keys.iter().map(|key| &*key.parent)
    }

    fn constraint_names(&self) -> impl Iterator<Item = String> {
        let Constraints { checks, foreign_keys, .. } = &self.constraints;
        let names = checks.iter().map(|check| &check.name).chain(foreign_keys.iter().map(|key| &key.name));
        names.map(|name| name.to_lowercase())
    }
}

impl From<TableEntry> for CatalogTable {
    fn from(entry: TableEntry) -> CatalogTable {
        let bytes = stored::entry_bytes(&entry);
        let TableEntry { table, first_id, parts, constraints } = entry;
        CatalogTable { purpose: table.purpose(), table, first_id, parts, constraints, bytes }
    }
}

impl Deref for CatalogTable {
    type Target = Table;

    fn deref(&self) -> &Table {
        &self.table
    }
}

impl PartialEq for CatalogTable {
    fn eq(&self, other: &CatalogTable) -> bool {
        (&self.table, self.first_id, self.parts, &self.constraints)
            == (&other.table, other.first_id, other.parts, &other.constraints)
    }
}

impl Eq for CatalogTable {}

/// The parts of a catalog whose size does not depend on the number of tables. [`Catalog`] describes each.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
#[expect(missing_docs, reason = "the fields are those of `Catalog`")]
pub struct Header {
    pub version: u64,
    pub next_table: u32,
    pub identity: u64,
    pub failed_builds: Vec<FailedBuild>,
    pub closed: BTreeMap<TableId, Option<TableId>>,
    pub replication: Arc<Replication>,
    pub globals: Arc<Globals>,
    pub sql: SqlSettings,
}

/// One version of the catalog.
///
/// Versions that derive from each other share their unchanged definitions. A copy therefore takes constant time, and a comparison
/// takes time in proportion to the changes.
#[derive(Clone, Default)]
pub struct Definitions {
    header: Header,
    tables: OrdMap<TableId, Arc<CatalogTable>>,
    views: Arc<Views>,
    programs: Arc<Programs>,

    // Derived from `tables`, by `index` and `unindex`.
    by_name: NameIndex,
    /// By the names of the tables that their foreign keys reference.
    by_parent: NameIndex,
    /// By the names of their constraints, in lower case.
    by_constraint: NameIndex,
    /// By the IDs of their internal tables.
    owners: OrdMap<TableId, TableId>,
    changing: OrdSet<TableId>,
    table_bytes: usize,

    /// The result of [`Definitions::catalog`]. Every change discards it.
    catalog: OnceLock<Arc<Catalog>>,
}

impl Definitions {
    /// The number of tables, without the internal ones.
    pub fn table_count(&self) -> usize {
        self.tables.len()
    }

    /// All tables, by ascending ID.
    pub fn tables(&self) -> impl Iterator<Item = &CatalogTable> {
        self.tables.values().map(Arc::as_ref)
    }

    /// The table with this ID. Internal tables are not found.
    pub fn table_by_id(&self, id: TableId) -> Option<&CatalogTable> {
        self.tables.get(&id).map(Arc::as_ref)
    }

    /// The table with this name.
    pub fn table(&self, name: &str) -> Option<&CatalogTable> {
        self.tables_in(self.by_name.get(name)).next()
    }

    /// Whether several tables and views have this name, which can happen only in the middle of a change.
    pub fn is_ambiguous(&self, name: &str) -> bool {
        self.by_name.get(name).len() + self.views.count(name) > 1
    }

    /// The table with this ID, or the one to which that internal table belongs.
    pub fn owner_of(&self, id: TableId) -> Option<&CatalogTable> {
        let stamped = || self.replication.active.iter().find(|(_, active)| active.stamps == id);
        let owner = || self.owners.get(&id).or_else(|| stamped().map(|(table, _)| table));
        self.table_by_id(id).or_else(|| self.table_by_id(*owner()?))
    }

    /// The tables with a foreign key that references this name, by ascending ID.
    pub fn children_of(&self, parent: &str) -> impl Iterator<Item = &CatalogTable> + use<'_> {
        self.tables_in(self.by_parent.get(parent))
    }

    /// The tables with a CHECK constraint or foreign key of this name, whatever its case.
    pub fn with_constraint(&self, name: &str) -> impl Iterator<Item = &CatalogTable> + use<'_> {
        self.tables_in(self.by_constraint.get(&name.to_lowercase()))
    }

    /// The tables whose new columns or indexes are not final yet, by ascending ID.
    pub fn changing_tables(&self) -> impl Iterator<Item = &CatalogTable> {
        self.changing.iter().map(|id| &*self.tables[id])
    }

    /// Why the latest failed build of an index with this name failed.
    pub fn failed_build(&self, table: TableId, index: &str) -> Option<&Error> {
        let is_meant = |failed: &&FailedBuild| failed.table == table && failed.index == index;
        self.failed_builds.iter().rfind(is_meant).map(|failed| &failed.error)
    }

    fn tables_in<'a>(&'a self, ids: &'a [TableId]) -> impl Iterator<Item = &'a CatalogTable> {
        ids.iter().map(|id| &*self.tables[id])
    }

    /// The IDs of the tables that only one of the two catalogs has, or that differ, in ascending order.
    pub fn changed_tables(&self, other: &Definitions) -> Vec<TableId> {
        let id = |item| match item {
            DiffItem::Add(id, _) | DiffItem::Remove(id, _) | DiffItem::Update { new: (id, _), .. } => id,
        };
        other.tables.diff(&self.tables).map(id).copied().collect()
    }

    /// The same version with only the chosen tables, and without views, stored programs, most of SQL's variables and the state of replication.
    pub(crate) fn with_only(&self, is_chosen: impl Fn(&CatalogTable) -> bool) -> Definitions {
        let mut part = Definitions::default();
        for table in self.tables.values().filter(|table| is_chosen(table)) {
            part.index(table);
            part.tables.insert(table.id, table.clone());
            part.closed.extend(self.closed.get_key_value(&table.id));
        }
        (part.version, part.next_table, part.identity) = (self.version, self.next_table, self.identity);
        part.sql = self.sql;
        part.globals = Arc::new(self.globals.for_row_operations());
        part
    }

    /// Adds a table, or replaces the one with the same ID.
    pub fn insert(&mut self, entry: TableEntry) {
        let is_same = |old: &CatalogTable| {
            (&old.table, old.first_id, old.parts, &old.constraints)
                == (&entry.table, entry.first_id, entry.parts, &entry.constraints)
        };
        if self.table_by_id(entry.table.id).is_some_and(is_same) {
            return;
        }
        let new = Arc::new(CatalogTable::from(entry));
        self.remove(new.id);
        self.index(&new);
        self.tables.insert(new.id, new);
    }

    /// Changes the table with this ID, if there is one.
    pub fn edit(&mut self, id: TableId, change: impl FnOnce(&mut TableEntry)) {
        if let Some(mut entry) = self.table_by_id(id).map(CatalogTable::entry) {
            change(&mut entry);
            self.insert(entry);
        }
    }

    /// Removes the table with this ID, if there is one.
    pub fn remove(&mut self, id: TableId) {
        self.catalog.take();
        if let Some(old) = self.tables.remove(&id) {
            self.unindex(&old);
        }
    }

    fn index(&mut self, table: &CatalogTable) {
        self.by_name.insert(&table.name, table.id);
        table.parent_names().for_each(|name| self.by_parent.insert(name, table.id));
        table.constraint_names().for_each(|name| self.by_constraint.insert(&name, table.id));
        self.owners.extend(table.internal_ids().map(|id| (id, table.id)));
        self.changing.extend(table.is_changing().then_some(table.id));
        self.table_bytes += table.bytes;
    }

    fn unindex(&mut self, table: &CatalogTable) {
        self.by_name.remove(&table.name, table.id);
        table.parent_names().for_each(|name| self.by_parent.remove(name, table.id));
        table.constraint_names().for_each(|name| self.by_constraint.remove(&name, table.id));
        for id in table.internal_ids() {
            if self.owners.get(&id) == Some(&table.id) {
                self.owners.remove(&id);
            }
        }
        self.changing.remove(&table.id);
        self.table_bytes -= table.bytes;
    }
}

impl Deref for Definitions {
    type Target = Header;

    fn deref(&self) -> &Header {
        &self.header
    }
}

impl DerefMut for Definitions {
    fn deref_mut(&mut self) -> &mut Header {
        self.catalog.take();
        &mut self.header
    }
}

impl PartialEq for Definitions {
    fn eq(&self, other: &Definitions) -> bool {
        self.header == other.header
            && self.has_objects_of(other)
            && self.tables.diff(&other.tables).next().is_none()
    }
}

impl Eq for Definitions {}

impl fmt::Debug for Definitions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.to_catalog().fmt(f)
    }
}
