//! Creating and dropping tables, and the steps by which they gain columns and gain or lose indexes.

use std::sync::Arc;

use twofold_proto::{
    catalog::{CatalogTable, Column, Index, Table, delta::TableEntry, schema::IndexState},
    error::{Error, ErrorCode},
    format::ClusterVersion,
    ids::{IndexId, TableId, ViewNumber},
    limits::TABLES_MAX,
    message::FailedBuild,
};

use super::{Register, first_table};

/// How many indexes that could not be built are remembered: who waits for one hears of it within moments.
const FAILED_BUILDS_MAX: usize = 32;

impl Register {
    pub(super) fn named(&self, name: &str) -> Result<&CatalogTable, Error> {
        let missing = || Error::new(ErrorCode::NoSuchTable, format!("there is no table `{name}`"));
        self.catalog.table(name).ok_or_else(missing)
    }

    pub(super) fn create(&mut self, table: Table) -> Result<u64, Error> {
        let id = TableId(self.catalog.next_table.max(first_table(self.view().number)));
        // The definition may be a copy of another table's.
        let mut table = Table { id, version: 1, dropped_columns: Vec::new(), ..table };
        let next = number_parts(&mut table);
        check(&table, self.applied_version())?;
        if self.catalog.table(&table.name).is_some() {
            return Err(Error::new(ErrorCode::TableExists, format!("table `{}` already exists", table.name)));
        }
        if self.catalog.view(&table.name).is_some() {
            return Err(Error::new(ErrorCode::TableExists, format!("view `{}` already exists", table.name)));
        }
        check_count(self.catalog.table_count() + 1)?;
        let what = format!("table `{}`", table.name);
        self.catalog.insert(TableEntry {
            table,
            first_id: None,
            parts: None,
            constraints: Default::default(),
        });
        self.check_size(&what)?;
        self.catalog.next_table = next;
        Ok(self.changed())
    }

    pub(super) fn drop(&mut self, name: &str) -> Result<u64, Error> {
        let id = self.named(name)?.id;
        if self.catalog.replication.active.contains_key(&id) {
            Arc::make_mut(&mut self.catalog.replication).active.remove(&id);
        }
        self.catalog.remove(id);
        self.drop_triggers(name);
        Ok(self.changed())
    }

    pub(super) fn create_index(&mut self, table: &str, index: Index) -> Result<u64, Error> {
        let mut entry = self.named(table)?.entry();
        if entry.table.index_named(&index.name).is_some() {
            let text = format!("table `{table}` already has an index `{}`", index.name);
            return Err(Error::new(ErrorCode::IndexExists, text));
        }
        let (id, name) = (entry.table.id, index.name.clone());
        entry.table.push_index(index);
        let next = self.begin_index(entry.table.indexes.last_mut().expect("it has been added"));
        check(&entry.table, self.applied_version())?;
        self.catalog.insert(entry);
        self.check_size(&format!("index `{name}`"))?;
        self.catalog.next_table = next;
        self.catalog.failed_builds.retain(|failed| (failed.table, &failed.index) != (id, &name));
        Ok(self.changed())
    }

    /// Numbers an index for a table that may have rows, and gives it its first state. Returns the next free ID.
    pub(super) fn begin_index(&self, index: &mut Index) -> u32 {
        index.state = match index.entry_table_id().is_some() {
            true => IndexState::Announced,
            false => IndexState::Building { since: self.catalog.version + 1 },
        };
        number_index(self.catalog.next_table, index)
    }

    pub(super) fn drop_index(&mut self, table: &str, name: &str) -> Result<u64, Error> {
        let old = self.named(table)?;
        let Some(place) = old.index_named(name) else {
            return Err(Error::new(ErrorCode::NoSuchIndex, format!("table `{table}` has no index `{name}`")));
        };
        self.check_index_unneeded(old, &old.indexes[place])?;
        let mut table = old.table.clone();
        withdraw(&mut table, place);
        let mut entry = old.entry_with(table);
        entry.constraints.implicit_indexes.retain(|name| *name != old.indexes[place].name);
        self.catalog.insert(entry);
        Ok(self.changed())
    }

    pub(super) fn add_columns(&mut self, table: &str, columns: Vec<Column>) -> Result<u64, Error> {
        let mut entry = self.named(table)?.entry();
        if let Some(twice) = columns.iter().find(|new| entry.table.column_index(&new.name).is_some()) {
            let text = format!("table `{table}` already has a column `{}`", twice.name);
            return Err(Error::new(ErrorCode::ColumnExists, text));
        }
        let since = entry.table.version + 1;
        entry.table.columns.extend(columns.into_iter().map(|column| Column { since, ..column }));
        check(&entry.table, self.applied_version())?;
        self.catalog.insert(entry);
        self.check_size(&format!("the new columns of table `{table}`"))?;
        Ok(self.changed())
    }

    /// Whoever joined or was told of more since the leader asked might not know what is to come.
    pub(super) fn advance(&mut self, view: ViewNumber, catalog: u64) -> Result<u64, Error> {
        if (view, catalog) != (self.view().number, self.catalog.version) {
            return Err(Error::new(
                ErrorCode::StaleSchema,
                "the membership view or the catalog changed concurrently",
            ));
        }
        self.catalog.closed.retain(|_, shadow| shadow.is_some());
        let own = self.catalog.changing_tables().filter(|table| !self.catalog.is_read_only(table));
        for old in own.cloned().collect::<Vec<_>>() {
            let mut table = old.table.clone();
            table.version = table.newest_version();
            table.indexes.retain(|index| index.state != IndexState::Leaving);
            for index in &mut table.indexes {
                index.state = match index.state {
                    IndexState::Announced => IndexState::DeleteOnly,
                    IndexState::DeleteOnly => IndexState::Building { since: catalog + 1 },
                    IndexState::Withdrawn => IndexState::Leaving,
                    other => other,
                };
            }
            self.catalog.insert(old.entry_with(table));
        }
        Ok(self.changed())
    }

    /// Whoever joined since the leader asked might not know that all writes are entered.
    pub(super) fn end_build(
        &mut self,
        id: IndexId,
        view: ViewNumber,
        failure: Option<Error>,
    ) -> Result<u64, Error> {
        if view != self.view().number {
            return Err(Error::new(ErrorCode::StaleSchema, "the membership view changed concurrently"));
        }
        let is_meant = |index: &Index| index.id == id && !index.is_public() && !index.state.is_going();
        let find =
            |table: &CatalogTable| table.indexes.iter().position(is_meant).map(|at| (at, table.clone()));
        let Some((place, old)) = self.catalog.changing_tables().find_map(find) else {
            return Err(Error::new(ErrorCode::NoSuchIndex, format!("no index number {id} is being built")));
        };
        let mut table = old.table.clone();
        match failure {
            None => table.indexes[place].state = IndexState::Public,
            Some(error) => {
                let failed = &mut self.catalog.failed_builds;
                if failed.len() == FAILED_BUILDS_MAX {
                    failed.remove(0);
                }
                failed.push(FailedBuild { table: table.id, index: table.indexes[place].name.clone(), error });
                withdraw(&mut table, place);
            }
        }
        self.catalog.insert(old.entry_with(table));
        Ok(self.changed())
    }
}

pub(super) fn check_count(tables: usize) -> Result<(), Error> {
    match tables <= TABLES_MAX {
        true => Ok(()),
        false => Err(Error::new(ErrorCode::TooMany, format!("too many tables (the limit is {TABLES_MAX})"))),
    }
}

/// Gives a table's indexes and internal tables the IDs that follow its own. Returns the next free ID.
pub(super) fn number_parts(table: &mut Table) -> u32 {
    let mut next = table.indexes.iter_mut().fold(table.id.0 + 1, number_index);
    if let Some(copies) = &mut table.copies {
        *copies = TableId(next);
        next += 1;
    }
    next
}

/// Numbers an index, and the table of its entries, from this number on; the next one.
fn number_index(number: u32, index: &mut Index) -> u32 {
    index.id = IndexId(number);
    match &mut index.entries {
        Some(entries) => {
            *entries = TableId(number + 1);
            number + 2
        }
        None => number + 1,
    }
}

/// Takes an index out of its table. One with an entry table goes in steps: as long as some data node uses its entries, all keep them.
pub(super) fn withdraw(table: &mut Table, place: usize) {
    if table.indexes[place].entry_table_id().is_none() {
        table.indexes.remove(place);
        return;
    }
    let index = &mut table.indexes[place];
    index.state = match index.state {
        IndexState::Building { .. } | IndexState::Public | IndexState::Withdrawn => IndexState::Withdrawn,
        IndexState::Announced | IndexState::DeleteOnly | IndexState::Leaving => IndexState::Leaving,
    };
    // Another one may have its name at once.
    index.rename(format!("dropped {}", index.id));
}

pub(super) fn check(table: &Table, version: ClusterVersion) -> Result<(), Error> {
    table.check().map_err(|invalid| Error::new(ErrorCode::BadTable, invalid.to_string()))?;
    version.objection_to_definition(table).map_or(Ok(()), Err)
}
