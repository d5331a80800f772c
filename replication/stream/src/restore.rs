//! Loads a recorded stream into hidden tables, and publishes them in one catalog change. See `docs/operating/backup.md`.

mod foreign_keys;
mod renaming;

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use twofold_proto::{
    catalog::{
        Purpose,
        constraint::split_name,
        delta::TableEntry,
        globals::Globals,
        replication::{COUNTERS_TABLE, read_only},
        schema::Schema,
        sql_profile::{SqlSettings, refused_as_read_only},
        sql_view::SqlView,
        stored_program::StoredProgram,
    },
    error::{Error, ErrorCode},
    ids::TableId,
    message::Catalog,
    operation::change::row_changes,
    row::value::Value,
};

use self::foreign_keys::{Crossing, Hold};
pub use self::renaming::{Relocate, Renaming};
use crate::{
    Event,
    copy::has_rows,
    host::{self, Host, Retries, patch},
    load::Loader,
    mirror::{self, Ids, Mirror},
    rows,
};

/// Holds a row for each database. A restore adds to it instead of replacing it.
const DATABASES_TABLE: &str = "mysql.databases";
/// The most names that an error lists.
const NAMES_LISTED: usize = 10;
/// Exceeds the time for which an API node uses the hidden keys that it has reserved.
const KEY_RESERVATION: Duration = Duration::from_millis(60);

/// What to restore.
#[derive(Clone, Debug, Default)]
pub struct Choice {
    /// Databases, with their tables, views and stored programs.
    pub databases: BTreeSet<String>,
    /// Tables with their triggers, and views, as `database.name`. If this and `databases` are empty, everything is restored.
    pub tables: BTreeSet<String>,
    /// Whether existing tables, views and stored programs of the same names are replaced.
    pub overwrite: bool,
    /// Whether rows may violate the foreign keys between restored and other tables.
    pub allows_orphans: bool,
}

impl Choice {
    fn is_everything(&self) -> bool {
        self.databases.is_empty() && self.tables.is_empty()
    }

    fn has_database(&self, database: &str) -> bool {
        self.databases.contains(database) || self.is_everything()
    }

    fn has_table(&self, name: &str) -> bool {
        self.has_database(split_name(name).0) || self.tables.iter().any(|chosen| unit(chosen) == unit(name))
    }
}

/// Identifies the tables that are only restored together: the heads and the pages of a Redis database.
fn unit(name: &str) -> (&str, &str) {
    split_name(Purpose::redis_keys_of(name).unwrap_or(name))
}

/// The chosen definitions.
struct Objects {
    tables: Vec<TableEntry>,
    views: Vec<SqlView>,
    programs: Vec<StoredProgram>,
    /// The values of SET GLOBAL, if there are any and everything is restored.
    globals: Option<Globals>,
}

impl Objects {
    fn choose(source: &Catalog, choice: &Choice) -> Result<Objects, Error> {
        let is_chosen = |name: &str| {
            choice.has_table(name)
                && !Purpose::of(name).is_hidden()
                && !Purpose::of(name).is_cluster_local()
                && name != DATABASES_TABLE
        };
        let has_program = |program: &&StoredProgram| match &program.activation {
            Some(activation) => is_chosen(&activation.table),
            None => choice.has_database(&program.database),
        };
        let tables = source.tables.iter().filter(|table| is_chosen(&table.name));
        let mut objects = Objects {
            tables: tables.map(|table| mirror::settled(source, table)).collect(),
            views: source.views.iter().filter(|view| is_chosen(&view.name)).cloned().collect(),
            programs: source.programs.iter().filter(has_program).cloned().collect(),
            globals: (choice.is_everything() && !source.globals.is_empty()).then(|| source.globals.clone()),
        };
        for entry in &mut objects.tables {
            entry.table.indexes.retain(|index| index.is_public());
        }
        let found: BTreeSet<(&str, &str)> = objects.names().into_iter().map(split_name).collect();
        if let Some(table) = choice.tables.iter().find(|name| !found.contains(&split_name(name))) {
            return Err(Error::new(
                ErrorCode::NoSuchTable,
                format!("the backup has no table or view `{table}`"),
            ));
        }
        Ok(objects)
    }

    fn has_database(&self, database: &str) -> bool {
        self.names().iter().any(|name| split_name(name).0 == database)
            || self.programs.iter().any(|program| program.database == database)
    }

    fn names(&self) -> BTreeSet<&str> {
        self.tables
            .iter()
            .map(|entry| &*entry.table.name)
            .chain(self.views.iter().map(|view| &*view.name))
            .collect()
    }

    /// Removes from `catalog` what they replace. Returns the names of the objects that are lost, except for the `expendable` tables.
    fn make_room(&self, catalog: &mut Catalog, expendable: &BTreeSet<TableId>) -> Vec<String> {
        let (names, mut lost) = (self.names(), Vec::new());
        for table in catalog.tables.extract_if(.., |table| names.contains(&*table.name)).collect::<Vec<_>>() {
            catalog.remove(table.id);
            lost.extend((!expendable.contains(&table.id)).then_some(table.name));
        }
        let views = catalog.views.extract_if(.., |view| names.contains(&*view.name));
        lost.extend(views.filter(|view| !self.views.contains(view)).map(|view| view.name));
        let keys: BTreeSet<_> = self.programs.iter().map(StoredProgram::key).collect();
        let programs = catalog.programs.extract_if(.., |program| {
            keys.contains(&program.key())
                || program.activation.as_ref().is_some_and(|trigger| names.contains(&*trigger.table))
        });
        let programs = programs.filter(|program| !self.programs.contains(program));
        lost.extend(programs.map(|program| format!("{}.{}", program.database, program.name)));
        lost
    }

    /// Describes the triggers of other tables that their publication removes from `before`.
    fn displaced_triggers(&self, before: &Catalog) -> Vec<String> {
        let (names, mut warnings) = (self.names(), Vec::new());
        let keys: BTreeSet<_> = self.programs.iter().map(StoredProgram::key).collect();
        for program in before.programs.iter().filter(|program| keys.contains(&program.key())) {
            if let Some(trigger) =
                program.activation.as_ref().filter(|trigger| !names.contains(&*trigger.table))
            {
                warnings.push(format!(
                    "trigger `{}` of table `{}` was dropped, because a restored trigger has its name",
                    program.name, trigger.table
                ));
            }
        }
        warnings
    }
}

type RowsByKey = BTreeMap<Vec<u8>, Vec<Value>>;

/// A restore in progress.
pub struct Restore<H: Host> {
    host: H,
    owner: u64,
    choice: Choice,
    objects: Objects,
    mirror: Mirror,
    loader: Loader<H>,
    /// The source's table of databases, and its rows by key.
    databases: Option<(Schema, RowsByKey)>,
    renaming: Option<Renaming>,
    warnings: Vec<String>,
    /// Set once the foreign keys have been checked.
    hold: Option<Hold<H>>,
}

impl<H: Host> Restore<H> {
    /// Creates empty hidden tables. `source` is the catalog at the stream's last applied epoch. The caller must hold the
    /// [lease](twofold_proto::catalog::hidden) `owner` until the restore ends; if it dies, API nodes drop the tables. The objects can get other
    /// names.
    ///
    /// # Errors
    /// `TableExists` if something would be overwritten without permission, and `NoSuchTable` if a chosen table is not in `source`.
    pub async fn begin_as(
        host: H,
        source: &Catalog,
        choice: Choice,
        renaming: Option<Renaming>,
        owner: u64,
    ) -> Result<Restore<H>, Error> {
        let mut objects = Objects::choose(source, &choice)?;
        let warnings = renaming
            .as_ref()
            .map(|renaming| renaming.apply(source, &mut objects))
            .transpose()?
            .unwrap_or_default();
        let mut local = (*host::initialized_catalog(&host).await?).clone();
        let expendable = empty_built_ins(&host, &objects, &choice).await?;
        replace(&objects, &choice, &expendable, &mut local)?;

        // Reserving the IDs first makes the patches that use them idempotent.
        let (mut first, mut count) = (0, 0);
        mirror::renumber(&mut objects.tables.clone(), &Ids::new(), &mut count);
        patch(&host, |catalog| {
            (first, catalog.next_table) = (catalog.next_table, catalog.next_table + count);
            Ok(())
        })
        .await?;
        let ids = mirror::renumber(&mut objects.tables, &Ids::new(), &mut first);
        let local = patch(&host, |catalog| {
            objects.tables.iter().for_each(|entry| catalog.insert(mirror::hidden(entry, owner)));
            Ok(())
        })
        .await?;
        let mirror = Mirror::new(&host, source, &local, &ids).await?;
        let databases = source.table(DATABASES_TABLE).cloned().map(rows::schema).transpose()?;
        let (loader, databases) =
            (Loader::new(host.clone()), databases.map(|schema| (schema, BTreeMap::new())));
        Ok(Restore {
            host,
            owner,
            choice,
            objects,
            mirror,
            loader,
            databases,
            renaming,
            warnings,
            hold: None,
        })
    }

    /// The names of the tables that are being restored.
    pub fn tables(&self) -> impl Iterator<Item = &str> {
        self.objects.tables.iter().map(|entry| &*entry.table.name)
    }

    /// Applies the next event of a stream that began with a copy of [everything](crate::feed::everything).
    ///
    /// # Errors
    /// If the cluster is full or stays unavailable.
    pub async fn apply(&mut self, event: &Event) -> Result<(), Error> {
        if let (Some((schema, databases)), Event::Copy(rows) | Event::Changes { rows, .. }) =
            (&mut self.databases, event)
        {
            for change in row_changes(rows).flatten().filter(|change| change.image.table == schema.id) {
                match change.row(schema)? {
                    Some(row) => databases.insert(row.key().to_vec(), row.values()?),
                    None => databases.remove(change.image.key),
                };
            }
        }
        self.loader.add(event, &mut self.mirror).await
    }

    /// Checks the foreign keys between restored and other tables, after the last event. Writes to those other tables wait from
    /// now until the restore ends. Unlike [`Restore::finish`], which includes it, it can be cancelled.
    ///
    /// # Errors
    /// `NoParentRow` if publishing the tables would leave a row without its parent.
    pub async fn check_foreign_keys(&mut self) -> Result<(), Error> {
        if self.choice.allows_orphans {
            return Ok(());
        }
        self.loader.flush(&mut self.mirror).await?;
        let mut retries = Retries::default();
        loop {
            let local = host::catalog(&self.host).await?;
            let crossings = Crossing::all(&self.objects, &self.choice, &local);
            if let Some(hold) = &mut self.hold
                && hold.still_covers(&self.host, &crossings).await
            {
                return Ok(());
            }
            // The locks or the definitions have not lasted.
            if self.hold.take().is_some() {
                retries
                    .after(
                        &self.host,
                        Error::new(ErrorCode::StaleSchema, "a table changed during the restore"),
                    )
                    .await?;
            }
            match Hold::check(&self.host, crossings).await {
                Ok(hold) => self.hold = Some(hold),
                Err(error) => retries.after(&self.host, error).await?,
            }
        }
    }

    /// Makes the rows durable and publishes the tables. The applied events must end with a whole epoch, at or after the stream's
    /// first checkpoint. Returns warnings about other tables.
    ///
    /// # Errors
    /// As the other steps, and `NoSuchTable` if the stream lacked a chosen database.
    pub async fn finish(&mut self) -> Result<Vec<String>, Error> {
        self.check_databases()?;
        self.loader.flush(&mut self.mirror).await?;
        self.check_foreign_keys().await?;
        self.create_databases().await?;
        self.inherit_counters().await?;
        // Keys that were reserved before the flush raised their counter could collide with restored rows.
        self.host.sleep(KEY_RESERVATION).await;
        self.loader.finish(&mut self.mirror).await?;
        // A node failure or a deadlock can have released the locks meanwhile.
        self.check_foreign_keys().await?;
        let hold = self.hold.take();
        let Restore { host, objects, choice, .. } = &*self;
        let mut expendable = empty_built_ins(host, objects, choice).await?;
        expendable.extend(objects.tables.iter().map(|entry| entry.table.id));
        let before = host::catalog(host).await?;
        let after = patch(host, |catalog| {
            if objects.tables.iter().any(|entry| catalog.table_by_id(entry.table.id).is_none()) {
                return Err(Error::new(
                    ErrorCode::TableChanged,
                    "the restore lost its lease, and its tables were dropped",
                ));
            }
            replace(objects, choice, &expendable, catalog)?;
            objects.tables.iter().for_each(|entry| catalog.insert(entry.clone()));
            catalog.views.extend_from_slice(&objects.views);
            catalog.programs.extend_from_slice(&objects.programs);
            if let Some(globals) = &objects.globals {
                catalog.globals.clone_from(globals);
            }
            Ok(())
        })
        .await?;
        drop(hold);
        mirror::discard_counters(&self.host, &before, &after).await;
        Ok([self.warnings.clone(), objects.displaced_triggers(&before)].concat())
    }

    /// After a partial restore, other tables can hold the ids that a replaced table has generated, so these must not be reused.
    async fn inherit_counters(&mut self) -> Result<(), Error> {
        let local = host::catalog(&self.host).await?;
        let Some(counters) = local.table(COUNTERS_TABLE).filter(|_| !self.choice.is_everything()) else {
            return Ok(());
        };
        let counters = rows::schema(counters.clone())?;
        for TableEntry { table, .. } in &self.objects.tables {
            if let Some(old) = local.table(&table.name) {
                let epoch = mirror::inherit_counter(&self.host, &counters, old.id, table.id).await?;
                self.loader.committed(epoch).await?;
            }
        }
        Ok(())
    }

    /// Drops the tables that have not been published.
    ///
    /// # Errors
    /// If the management nodes stay unavailable.
    pub async fn abandon(self) -> Result<(), Error> {
        let (before, owner) = (host::catalog(&self.host).await?, Some(self.owner));
        let after = patch(&self.host, |catalog| {
            mirror::remove_tables(catalog, |_, table| table.purpose().owner() == owner);
            Ok(())
        })
        .await?;
        mirror::discard_counters(&self.host, &before, &after).await;
        Ok(())
    }

    /// An empty database exists only as a row, so a wrong name cannot be recognized from the catalog.
    fn check_databases(&self) -> Result<(), Error> {
        let rows = || self.databases.iter().flat_map(|(_, rows)| rows.values());
        for database in &self.choice.databases {
            let is_listed = rows().any(|row| matches!(&row[0], Value::Text(name) if name == database));
            if !is_listed && !self.objects.has_database(self.new_database(database)) {
                let text = format!("the backup has nothing in database `{database}`");
                return Err(Error::new(ErrorCode::NoSuchTable, text));
            }
        }
        Ok(())
    }

    /// Where the objects of a chosen database go.
    fn new_database<'a>(&'a self, chosen: &'a str) -> &'a str {
        self.renaming.as_ref().map_or(chosen, Renaming::database)
    }

    async fn create_databases(&mut self) -> Result<(), Error> {
        let Some((source, databases)) = self.databases.take() else { return Ok(()) };
        let schema = rows::ensure_table(&self.host, source.table().clone()).await?;
        for mut row in databases.into_values() {
            let Value::Text(name) = &row[0] else { continue };
            let is_whole = self.choice.has_database(name);
            if is_whole || self.choice.tables.iter().any(|table| split_name(table).0 == name) {
                row[0] = self.new_database(name).to_owned().into();
                let mut write = rows::write(&schema, &row)?;
                if !(is_whole && self.choice.overwrite) {
                    write.keep_existing();
                }
                self.loader.committed(rows::transact_in_memory(&self.host, &[write]).await?.0).await?;
            }
        }
        Ok(())
    }
}

async fn empty_built_ins(
    host: &impl Host,
    objects: &Objects,
    choice: &Choice,
) -> Result<BTreeSet<TableId>, Error> {
    let (catalog, names, mut empty) = (host::catalog(host).await?, objects.names(), BTreeSet::new());
    for table in &catalog.tables {
        let is_candidate =
            !choice.overwrite && mirror::is_built_in(&table.name) && names.contains(&*table.name);
        if is_candidate && !has_rows(host, [table.id].into()).await? {
            empty.insert(table.id);
        }
    }
    Ok(empty)
}

/// Removes from `catalog` what the restore replaces, or refuses.
fn replace(
    objects: &Objects,
    choice: &Choice,
    expendable: &BTreeSet<TableId>,
    catalog: &mut Catalog,
) -> Result<(), Error> {
    if catalog.replication.standby.is_some() {
        return Err(read_only("tables"));
    }
    if SqlSettings::of(catalog).is_read_only {
        return Err(refused_as_read_only("tables"));
    }
    let (names, active) = (objects.names(), &catalog.replication.active);
    if let Some(table) =
        catalog.tables.iter().find(|table| active.contains_key(&table.id) && names.contains(&*table.name))
    {
        return Err(Error::new(
            ErrorCode::Replication,
            format!("cannot replace the active-active table `{}`", table.name),
        ));
    }
    let lost = objects.make_room(catalog, expendable);
    if lost.is_empty() || choice.overwrite {
        return Ok(());
    }
    let (listed, others) = lost.split_at(lost.len().min(NAMES_LISTED));
    let more = if others.is_empty() { String::new() } else { format!(" and {} more", others.len()) };
    Err(Error::new(
        ErrorCode::TableExists,
        format!("the restore would overwrite `{}`{more}", listed.join("`, `")),
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_tables_of_a_redis_database_are_chosen() {
        let tables = ["redis.db0", "redis.db1_pages", "shop.web", "redis.web"].map(String::from).into();
        let choice = Choice { tables, ..Choice::default() };
        assert!(choice.has_table("redis.db0_pages") && choice.has_table("redis.db1"));
        assert!(!choice.has_table("redis.db2") && !choice.has_table("shop.web_pages"));
        assert!(!choice.has_table("redis.web_pages"));
    }
}
