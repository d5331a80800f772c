//! Describes the difference between two catalogs as the schema changes that users see.

use std::{collections::BTreeMap, sync::Arc};

use twofold_proto::{
    catalog::{
        Column, Table,
        constraint::Constraints,
        schema::Schema,
        sql_view::SqlView,
        stored_program::{ProgramKind, StoredProgram},
    },
    error::Error,
    ids::{Epoch, IndexId, TableId},
    message::Catalog,
    time::ClusterTime,
};

use super::Filter;
use crate::{mirror::settled, rows};

pub(super) type Tables = BTreeMap<TableId, Arc<StreamTable>>;
/// Views and stored programs with their names, in catalog order, which is the firing order of triggers.
type StoredObjects = Vec<((Option<ProgramKind>, String), Object)>;
type Difference = Vec<(Action, String, Object)>;

/// A subscribed table at one point of the stream.
#[derive(PartialEq, Debug)]
pub struct StreamTable {
    /// Its definition, without unfinished indexes.
    pub schema: Schema,
    /// Its constraints, without unfinished ones.
    pub constraints: Constraints,
    /// The positions of the columns that rows deliver.
    pub(super) delivered: Vec<u16>,
    pub(super) parts: Option<TableId>,
    /// Stays the same when the table is truncated.
    first_id: TableId,
}

impl StreamTable {
    pub(super) fn new(catalog: &Catalog, table: &Table) -> Result<StreamTable, Error> {
        let mut entry = settled(catalog, table);
        entry.table.indexes.retain(|index| index.is_public());
        entry.constraints.implicit_indexes.clear();
        let is_delivered = |at: &u16| table.primary_key.contains(at) || !table.column(*at).is_hidden;
        Ok(StreamTable {
            schema: rows::schema(entry.table)?,
            constraints: entry.constraints,
            delivered: (0..table.columns.len() as u16).filter(is_delivered).collect(),
            parts: entry.parts,
            first_id: catalog.first_ids.get(&table.id).copied().unwrap_or(table.id),
        })
    }

    /// `database.table`, or only the table's name in the database `twofold`.
    pub fn name(&self) -> &str {
        &self.schema.name
    }

    /// The columns of its rows. They include the generated key of a table without a primary key.
    pub fn columns(&self) -> impl ExactSizeIterator<Item = &Column> {
        self.delivered.iter().map(|&at| &self.schema.columns[usize::from(at)])
    }

    /// The definitions of [`StreamTable::columns`].
    #[doc(hidden)]
    pub fn column_defs(&self) -> impl ExactSizeIterator<Item = &Column> {
        self.delivered.iter().map(|&at| self.schema.column(at))
    }

    /// The columns of its primary key, in key order.
    pub fn key_columns(&self) -> impl ExactSizeIterator<Item = &Column> {
        self.schema.primary_key.iter().map(|&at| &self.schema.columns[usize::from(at)])
    }

    /// The definition without its name, IDs and version.
    fn appearance(&self) -> (Table, &Constraints) {
        let mut table =
            Table { id: TableId(0), name: String::new(), version: 0, ..self.schema.table().clone() };
        table.copies = table.copies.and(Some(TableId(0)));
        for index in &mut table.indexes {
            (index.id, index.entries) = (IndexId(0), index.entries.and(Some(TableId(0))));
        }
        (table, &self.constraints)
    }
}

/// A definition in the catalog.
#[derive(Clone, PartialEq, Debug)]
pub enum Object {
    /// A table.
    Table(Arc<StreamTable>),
    /// An SQL view.
    View(Box<SqlView>),
    /// A procedure, function or trigger.
    Program(Box<StoredProgram>),
}

/// The kind of a schema change.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Action {
    /// The object exists at the start of the subscription.
    Existing,
    /// The object is new to the subscription. If a table already has rows, they follow.
    Created,
    /// The definition has changed. A table keeps its rows, and its columns keep their positions.
    Altered,
    /// Like `Altered`, for a table that had this other name.
    Renamed(String),
    /// The table has lost all rows.
    Truncated,
    /// Another table has taken this one's place, as in a rebuild, or it has dropped a column. The old rows are gone, and the new ones follow.
    Replaced,
    /// The object was dropped, or was renamed out of the subscription.
    Dropped,
}

/// A change of a table, view or stored program.
#[derive(Clone, PartialEq, Debug)]
#[non_exhaustive]
pub struct SchemaChange {
    /// The epoch at whose start it takes effect.
    pub epoch: Epoch,
    /// That epoch's time; 0 for [`Action::Existing`].
    pub time: ClusterTime,
    /// The kind of change.
    pub action: Action,
    /// The object's name afterwards. When tables swap names, one of them passes through a temporary name.
    pub name: String,
    /// The new definition, or the last one of a dropped object.
    pub object: Object,
}

/// The steps from `old` to `new`, in an order in which no two tables have the same name.
pub(super) fn table_changes(old: &Tables, new: &Tables) -> Difference {
    let step =
        |action, table: &Arc<StreamTable>| (action, table.name().to_owned(), Object::Table(table.clone()));
    // `Altered` promises that columns keep their positions, so a table that drops one counts as another table.
    let stays = |id: &TableId| {
        let both = old.get(id).zip(new.get(id));
        both.is_some_and(|(old, new)| old.schema.version >= new.schema.oldest_version())
    };
    let gone = old.iter().filter(|(id, _)| !stays(id));
    let mut gone: BTreeMap<_, _> = gone.map(|(_, table)| (table.name(), table)).collect();
    let (mut renamed, mut others) = (BTreeMap::new(), Vec::new());
    for (id, table) in new {
        let looks_like = |before| Arc::ptr_eq(before, table) || before.appearance() == table.appearance();
        match old.get(id).filter(|_| stays(id)) {
            Some(before) if before.name() != table.name() => {
                _ = renamed.insert(before.name().to_owned(), table)
            }
            Some(before) => others.extend((!looks_like(before)).then(|| step(Action::Altered, table))),
            None => others.push(match gone.remove(table.name()) {
                Some(before) if before.first_id == table.first_id && looks_like(before) => {
                    step(Action::Truncated, table)
                }
                Some(_) => step(Action::Replaced, table),
                None => step(Action::Created, table),
            }),
        }
    }
    let dropped = gone.into_values().map(|table| step(Action::Dropped, table));
    dropped.chain(ordered_renames(renamed)).chain(others).collect()
}

/// `pending` has the renamed tables by their old names.
fn ordered_renames(mut pending: BTreeMap<String, &Arc<StreamTable>>) -> Difference {
    let mut steps = Vec::new();
    loop {
        let unblocked = pending.iter().find(|(_, table)| !pending.contains_key(table.name()));
        let Some((from, &table)) = unblocked.or(pending.first_key_value()) else { return steps };
        let (from, mut to) = (from.clone(), table.name().to_owned());
        if unblocked.is_none() {
            to = format!("{to}#swap-{}", table.schema.id);
            pending.insert(to.clone(), table);
        }
        pending.remove(&from);
        steps.push((Action::Renamed(from), to, Object::Table(table.clone())));
    }
}

pub(super) fn stored_objects(catalog: &Catalog, filter: &Filter) -> StoredObjects {
    let views = catalog.views.iter().filter(|view| filter.has_table(&view.name));
    let programs = catalog.programs.iter().filter(|program| match &program.activation {
        Some(activation) => filter.has_table(&activation.table),
        None => filter.has_database(&program.database),
    });
    let programs = programs.map(|program| {
        let name = format!("{}.{}", program.database, program.name);
        let name = name.strip_prefix("twofold.").unwrap_or(&name).to_owned();
        ((Some(program.kind), name), Object::Program(Box::new(program.clone())))
    });
    views
        .map(|view| ((None, view.name.clone()), Object::View(Box::new(view.clone()))))
        .chain(programs)
        .collect()
}

pub(super) fn object_changes(old: StoredObjects, new: StoredObjects) -> Difference {
    let (mut old, mut steps) = (BTreeMap::from_iter(old), Vec::new());
    for (key, object) in new {
        match old.remove(&key) {
            Some(before) if before == object => {}
            Some(_) => steps.push((Action::Altered, key.1, object)),
            None => steps.push((Action::Created, key.1, object)),
        }
    }
    old.into_iter().map(|((_, name), object)| (Action::Dropped, name, object)).chain(steps).collect()
}
