//! Follows the catalog of the change stream, and logs its changes.
//!
//! A *fill* is a hidden table that a statement or a restore is loading. Its changes are kept until it gets its name, and are then
//! logged as insertions.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::PathBuf,
    rc::Rc,
};

use twofold_binlog::{
    table::literal,
    write::{
        Audience, Statement,
        definitions::{Before, TableChange, has_foreign_keys, of_database, parents},
    },
};
use twofold_client_driver::handle::Handle;
use twofold_proto::{
    catalog::{
        CatalogTable, Purpose, Table,
        delta::{CatalogDelta, TableEntry},
        mysql_replication::{DATABASES_TABLE, REBUILDS_TABLE, is_logged},
        replication::COUNTERS_TABLE,
        way_back::{Databases, WayBacks},
    },
    ids::{Epoch, TableId},
    message::Catalog,
    operation::change::RowChange,
    row::{RowRef, value::Value},
};
use twofold_stream::{Position, rows};

use super::Output;
use crate::{
    Result,
    log::{
        changes::{Body, Changes, net},
        epoch::{Logged, Transaction},
    },
};

const ACCOUNTS_TABLE: &str = "mysql.user";

/// The tables of the stream. It has all hidden ones, because it would copy a table that joins it later.
pub(super) fn selection(catalog: &Catalog) -> BTreeSet<TableId> {
    let tables = catalog.tables.iter().filter(|table| {
        is_logged(table.purpose(), &table.name)
            || table.purpose().is_hidden()
            || [COUNTERS_TABLE, ACCOUNTS_TABLE].contains(&&*table.name)
    });
    tables.flat_map(|table| catalog.parts.get(&table.id).copied().into_iter().chain([table.id])).collect()
}

/// Where the changes of a stored table go.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Route {
    Rows,
    Parts,
    Databases,
    Counters,
    Accounts,
    /// To the fill with this ID, as its rows or its parts.
    Fill(TableId),
}

fn is_visible(purpose: Purpose, name: &str) -> bool {
    is_logged(purpose, name) && !purpose.is_hidden() && name != DATABASES_TABLE
}

pub(super) struct Tables {
    handle: Handle,
    catalog: Catalog,
    way_backs: WayBacks,
    /// The tables that foreign keys reference.
    parents: BTreeSet<String>,
    directory: PathBuf,
    routes: BTreeMap<TableId, Route>,
    logged: BTreeMap<TableId, Rc<Logged>>,
    /// With the checkpoint before their creation.
    fills: BTreeMap<TableId, (Position, Changes)>,
    /// The epoch's changes of the table of databases.
    pub databases: Changes,
    /// The accounts that the epoch has dropped or locked.
    barred: BTreeSet<String>,
}

impl Tables {
    /// Starts with a stream's first catalog.
    pub fn new(handle: Handle, delta: &CatalogDelta, directory: PathBuf) -> Result<Tables> {
        let (catalog, way_backs, parents, routes, logged, fills, barred) = Default::default();
        let databases = Changes::new(directory.clone());
        let mut tables = Tables {
            handle,
            catalog,
            way_backs,
            parents,
            directory,
            routes,
            logged,
            fills,
            databases,
            barred,
        };
        tables.apply(delta)?;
        Ok(tables)
    }

    pub fn route(&self, table: TableId) -> Option<Route> {
        self.routes.get(&table).copied()
    }

    /// The changes of the fill that a [`Route::Fill`] names.
    pub fn fill(&mut self, table: TableId) -> &mut Changes {
        &mut self.fills.get_mut(&table).expect("a route leads to it").1
    }

    pub fn oldest_fill(&self) -> Option<Position> {
        self.fills.values().map(|(position, _)| *position).min_by_key(|position| position.epoch)
    }

    fn entry(&self, table: TableId) -> Option<CatalogTable> {
        self.catalog.table_by_id(table).map(|table| self.catalog.entry(table).into())
    }

    pub fn logged(&mut self, table: TableId) -> Result<Option<Rc<Logged>>> {
        if !self.logged.contains_key(&table)
            && let Some(entry) = self.entry(table)
        {
            let has_normal_json = self.handle.tables().newest().sql_settings().has_mysql_rules();
            let way_back = self.way_backs.of_table(&entry.name);
            let logged =
                Logged::new(&entry, has_foreign_keys(&entry, &self.parents), way_back, has_normal_json)?;
            self.logged.insert(table, Rc::new(logged));
        }
        Ok(self.logged.get(&table).cloned())
    }

    /// Whether a way back carries a table that users see.
    pub fn is_carried(&self, table: TableId) -> bool {
        let is_carried = |table: &Table| {
            is_visible(table.purpose(), &table.name) && self.way_backs.of_table(&table.name).is_some()
        };
        !self.way_backs.0.is_empty() && self.catalog.table_by_id(table).is_some_and(is_carried)
    }

    pub fn carried(&self) -> impl Iterator<Item = TableId> {
        self.catalog.tables.iter().map(|table| table.id).filter(|id| self.is_carried(*id))
    }

    pub fn counters_table(&self) -> Option<TableId> {
        self.catalog.table(COUNTERS_TABLE).map(|table| table.id)
    }

    fn apply(&mut self, delta: &CatalogDelta) -> Result<()> {
        for id in delta.removed.iter().chain(delta.tables.iter().map(|entry| &entry.table.id)) {
            self.logged.remove(id);
            self.routes.remove(id);
            self.catalog.parts.get(id).map(|parts| self.routes.remove(parts));
        }
        delta.apply(&mut self.catalog)?;
        let present = (WayBacks::of(&self.catalog), parents(&self.catalog));
        if (&present.0, &present.1) != (&self.way_backs, &self.parents) {
            (self.way_backs, self.parents) = present;
            self.logged.clear();
        }
        for TableEntry { table, parts, .. } in &delta.tables {
            let (of_rows, of_parts) = match &*table.name {
                DATABASES_TABLE => (Route::Databases, Route::Parts),
                COUNTERS_TABLE => (Route::Counters, Route::Parts),
                ACCOUNTS_TABLE => (Route::Accounts, Route::Parts),
                name if is_visible(table.purpose(), name) => (Route::Rows, Route::Parts),
                _ if table.purpose().is_hidden() && self.fills.contains_key(&table.id) => {
                    (Route::Fill(table.id), Route::Fill(table.id))
                }
                _ => continue,
            };
            self.routes.extend([(table.id, of_rows)].into_iter().chain(parts.map(|parts| (parts, of_parts))));
        }
        Ok(())
    }

    /// Applies a change of the catalog that follows a checkpoint, at the start of an epoch. Logs it unless the log has it.
    pub async fn adopt(
        &mut self,
        handle: &Handle,
        delta: &CatalogDelta,
        (checkpoint, epoch): (Position, Epoch),
        output: Option<&mut Output>,
    ) -> Result<()> {
        let touched = delta.removed.iter().chain(delta.tables.iter().map(|entry| &entry.table.id));
        let old: BTreeMap<TableId, CatalogTable> =
            touched.filter_map(|&id| Some((id, self.entry(id)?))).collect();
        let (before, closed) = (Before::new(&self.catalog), self.catalog.closed.clone());
        for table in delta.tables.iter().map(|entry| &entry.table) {
            if table.purpose().is_hidden()
                && is_logged(table.purpose(), &table.name)
                && !old.contains_key(&table.id)
            {
                self.fills.insert(table.id, (checkpoint, Changes::new(self.directory.clone())));
            }
        }
        self.apply(delta)?;
        let ended = self.fills.extract_if(.., |id, _| self.routes.get(id) != Some(&Route::Fill(*id)));
        let mut published: BTreeMap<TableId, Changes> =
            ended.map(|(id, (_, changes))| (id, changes)).collect();
        published.retain(|id, _| self.route(*id) == Some(Route::Rows));
        let Some(output) = output else { return Ok(()) };

        let changed: Vec<CatalogTable> = delta.tables.iter().cloned().map(CatalogTable::from).collect();
        let visible = || changed.iter().filter(|entry| is_visible(entry.purpose, &entry.name));
        let is_gone = |id: &TableId, entry: &CatalogTable| {
            is_visible(entry.purpose, &entry.name) && self.route(*id) != Some(Route::Rows)
        };
        let mut gone: BTreeMap<_, _> = old.iter().filter(|(id, entry)| is_gone(id, entry)).collect();
        let mut changes = Vec::new();
        for new in visible() {
            let (id, name) = (new.id, &*new.name);
            let namesake = gone.iter().find(|(_, old)| old.name == name).map(|(id, _)| **id);
            let altered = |old: &CatalogTable, sources| TableChange::Altered {
                old: Box::new(old.clone()),
                new: Box::new(new.clone()),
                sources,
            };
            let first_id = |entry: &CatalogTable| entry.first_id.unwrap_or(entry.id);
            if let Some(before) = old.get(&id).filter(|before| is_visible(before.purpose, &before.name)) {
                let sources = (0..).zip(new.positions_in(before));
                changes.push(altered(before, sources.filter_map(|(at, old)| Some((at, old?))).collect()));
            } else if !published.contains_key(&id)
                && let Some(sources) = rebuilt_from(handle, id).await?
                && let Some(replaced) =
                    closed.iter().find(|(_, shadow)| **shadow == Some(id)).map(|(old, _)| *old).or(namesake)
                && let Some(before) = gone.remove(&replaced)
            {
                changes.push(altered(before, sources));
            } else if old.contains_key(&id) && !published.contains_key(&id) {
                output
                    .incident(&format!("table `{name}` was filled before the binary log was enabled"))
                    .await?;
            } else if let Some(before) =
                namesake.filter(|before| first_id(&old[before]) == first_id(new) && !old.contains_key(&id))
            {
                gone.remove(&before);
                changes.push(TableChange::Truncated(new.clone()));
            } else {
                changes.push(TableChange::Created(new.clone()));
            }
        }
        changes.extend(gone.into_values().cloned().map(TableChange::Dropped));
        // A table loses its partitions at replicas while a foreign key references it.
        let referenced =
            before.parents.symmetric_difference(&self.parents).filter_map(|name| self.catalog.table(name));
        for table in referenced.filter(|table| {
            is_visible(table.purpose(), &table.name) && visible().all(|new| new.id != table.id)
        }) {
            let (entry, columns) =
                (Box::new(CatalogTable::from(self.catalog.entry(table))), 0..table.columns.len() as u16);
            changes.push(TableChange::Altered {
                old: entry.clone(),
                new: entry,
                sources: columns.map(|at| (at, at)).collect(),
            });
        }

        let [first, last] = before.statements(&changes, &self.catalog);
        output.define(&first).await?;
        for rows in published.into_values() {
            Transaction { handle, epoch, output, has_begun: false }
                .write(rows, |table| self.logged(table))
                .await?;
        }
        output.define(&last).await
    }

    /// Takes a change of the table of accounts.
    pub fn add_account(&mut self, change: &RowChange<'_>) -> Result<()> {
        let Some(table) = self.catalog.table(ACCOUNTS_TABLE) else { return Ok(()) };
        let schema = rows::schema(table.clone())?;
        let lock = schema.columns.iter().position(|column| column.name == "account_locked");
        let is_barred = match (change.row(&schema)?, lock) {
            (Some(row), Some(lock)) => row.get(lock as u16)?.as_bytes() == Some(b"Y"),
            (row, _) => row.is_none(),
        };
        let text = |value: &Value| literal(&String::from_utf8_lossy(value.as_bytes().unwrap_or_default()));
        let name: Vec<String> = change.key_values(&schema)?.iter().map(text).collect();
        // A move does not copy root, which is needed to go back.
        self.barred.extend((is_barred && name[0] != "'root'").then(|| name.join("@")));
        Ok(())
    }

    /// Locks the epoch's dropped and locked accounts at the old servers, where they could read the new rows.
    pub async fn write_accounts(&mut self, output: &mut Output) -> Result<()> {
        for account in std::mem::take(&mut self.barred) {
            for way_back in &self.way_backs.0 {
                // The default database selects the old server, and need not exist.
                let database = match &way_back.databases {
                    Databases::Only(names) => names.first().unwrap_or(&way_back.user),
                    Databases::AllBut(_) => &way_back.user,
                };
                let statement =
                    Statement::new(database, format!("ALTER USER IF EXISTS {account} ACCOUNT LOCK"));
                output.define(&[(Audience::WayBack, statement)]).await?;
            }
        }
        Ok(())
    }

    /// Logs the epoch's changes of databases.
    pub async fn write_databases(&mut self, output: &mut Output) -> Result<()> {
        if self.databases.is_empty() {
            return Ok(());
        }
        let (mut changes, Some(table)) = (self.databases.take(), self.catalog.table(DATABASES_TABLE)) else {
            return Ok(());
        };
        let schema = rows::schema(table.clone())?;
        for at in 0..changes.finish()? {
            for net in net(&changes.bucket(at)?)? {
                let text = |body: Option<Body<'_>>, column| -> Result<Option<String>> {
                    let Some((version, body)) = body else { return Ok(None) };
                    let value = RowRef::new(&schema, version.into(), net.key, body)?.get(column)?;
                    Ok(Some(String::from_utf8_lossy(value.as_bytes().unwrap_or_default()).into()))
                };
                let name = text(net.after.or(net.before), 0)?.unwrap_or_default();
                let (before, after) = (text(net.before, 1)?, text(net.after, 1)?);
                output
                    .define(&of_database(&name, before.as_deref(), after.as_deref(), &self.way_backs))
                    .await?;
            }
        }
        Ok(())
    }
}

/// For a table that ALTER TABLE has copied, the old column of each of its columns.
async fn rebuilt_from(handle: &Handle, table: TableId) -> Result<Option<BTreeMap<u16, u16>>> {
    let Ok(schema) = handle.tables().newest().table(REBUILDS_TABLE).cloned() else { return Ok(None) };
    let Some(row) = rows::read(handle, &schema, &[Value::UInt(table.0.into())]).await? else {
        return Ok(None);
    };
    let pairs = row[1].as_bytes().unwrap_or_default().as_chunks().0.iter();
    Ok(Some(pairs.map(|&[a, b, c, d]| (u16::from_le_bytes([a, b]), u16::from_le_bytes([c, d]))).collect()))
}
