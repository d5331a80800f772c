//! Databases and tables.

use std::{
    collections::{BTreeMap, BTreeSet},
    pin::pin,
    sync::Arc,
    time::Duration,
};

use twofold_cluster_client::request::{Operations, Options};
use twofold_expr::{
    collation,
    error::{SqlError, codes},
    expression::{Context, Level},
};
use twofold_proto::{
    Durability,
    catalog::{
        Column, Purpose, Table,
        delta::CatalogDelta,
        mysql_replication::DATABASES_TABLE as DATABASES,
        schema::{ColumnType, Schema},
        stored_program::ProgramChange,
    },
    error::{Error, ErrorCode},
    message::CatalogChange,
    operation::{
        Columns, Operation, OperationKind,
        result::{ResultCode, ResultRef},
    },
    row::{collation::Collation, encode_row, key::encode_key, value::ValueRef},
    wire::Reader,
};
use twofold_sql_accounts::{name::TableName, privilege::Privilege};
use twofold_sql_bind::{
    Define, check_values,
    definitions::{partition_change::PartitionWork, partition_values::check_partition_values},
    information::DATABASE as INFORMATION,
    inherit_collation, purge_in_progress,
    session::SYSTEM_DATABASE,
    settle_default, table_exists,
    writes::partition_rows::record_coverage,
};
use twofold_sql_exec::statement::Compiled;
use twofold_sql_wire::result::Done;

use super::{partitions::purged_tables, programs::check_body};
use crate::{
    Outcome, Output, Stop,
    catalog::{changed, ensure},
    context::SessionContext,
    counters,
    ddl::SchemaChange,
    handle::Handle,
    run::{Runner, is_own},
};

const SELECT_DATABASES: &str = "SELECT name, `collation` FROM mysql.databases";
/// How often a statement that waits for others looks whether it is still wanted.
pub(super) const BREATH: Duration = Duration::from_millis(100);
/// How long it is waited for a management leader to say that a table is there which is known here.
const KNOWN_PATIENCE: Duration = Duration::from_secs(1);

fn databases_table() -> Table {
    Table::new(
        DATABASES,
        vec![
            Column::new("name", ColumnType::Text { max_chars: 64 }),
            // By what text of its tables compares where nothing is said.
            Column::new("collation", ColumnType::Text { max_chars: 64 }),
        ],
        vec![0],
    )
}

/// Drops those of several objects that still exist. That is atomic, unless there are too many.
pub(super) async fn drop_all(handle: &Handle, drops: Vec<CatalogChange>) -> Result<(), Error> {
    if drops.len() > 1 {
        match changed(handle, CatalogDelta::dropping(drops.clone())).await {
            Err(error) if error.code == ErrorCode::TooLarge => {}
            result => return result,
        }
    }
    for change in drops {
        match changed(handle, change).await {
            Err(error) if error.code == ErrorCode::NoSuchTable => {}
            other => other?,
        }
    }
    Ok(())
}

/// An operation on the row of a database, and the collation that it has; a new one has this one.
async fn on_database(
    handle: &Handle,
    name: &str,
    kind: OperationKind,
    collation: Collation,
) -> Result<(ResultCode, Collation), SqlError> {
    let schema = ensure(handle, databases_table).await?;
    let values = [ValueRef::from(name), ValueRef::from(collation::name(collation))];
    let refused = |refusal: twofold_proto::operation::result::Refusal| refusal.error(&schema, None);
    let mut key = Vec::new();
    encode_key(&schema, &values[..1], &mut key).map_err(refused)?;
    let mut operation = Operation::new(kind, &schema, key).map_err(Error::from)?;
    if matches!(kind, OperationKind::Insert | OperationKind::Write) {
        operation.row = Some(encode_row(&schema, &values).map_err(refused)?.1);
    }
    if kind == OperationKind::Read {
        operation.before = Columns::List(vec![1]);
    }
    let operations = Operations { bytes: operation.to_bytes(), count: 1 };
    // As with tables, what people are told of it is known after a restart.
    let options = Options { durability: Some(Durability::Disk), ..Options::default() };
    let results = handle.execute(operations, options).await;
    let result = results.get(0)?;
    let result = ResultRef::parse(&mut Reader::new(result, "database")).map_err(Error::from)?;
    let collation = match result.before.and_then(|row| row.values().next()) {
        Some(Ok(ValueRef::Text(name))) => collation::by_name(&name)?,
        _ => collation,
    };
    Ok((result.head.code, collation))
}

/// By what text of a database's tables compares where nothing is said.
pub(crate) async fn database_collation(handle: &Handle, name: &str) -> Result<Collation, SqlError> {
    // Without the table of databases none was created.
    if handle.tables().table(DATABASES).is_err() {
        return Ok(collation::DEFAULT);
    }
    Ok(on_database(handle, name, OperationKind::Read, collation::DEFAULT).await?.1)
}

/// The databases that tables, views or stored programs are in.
pub(crate) fn databases_of_tables(handle: &Handle) -> BTreeSet<String> {
    let tables = handle.tables();
    let names = tables.names().chain(tables.views().map(|view| &*view.name));
    let of_programs = tables.programs().map(|program| program.database.clone());
    names.map(|name| TableName::from_catalog(name).database).chain(of_programs).collect()
}

/// Whether a database other than the default one is among [`databases_of_tables`].
fn has_objects(handle: &Handle, database: &str) -> bool {
    let (tables, prefix) = (handle.tables(), format!("{database}."));
    !database.contains('.')
        && (tables.schemas_with_prefix(&prefix).next().is_some()
            || tables.views().any(|view| view.name.starts_with(&prefix)))
        || tables.programs().any(|program| program.database == database)
}

/// Whether there is such a database: it was created, or there are tables in it.
pub(crate) async fn database_exists(handle: &Handle, name: &str) -> Result<bool, SqlError> {
    if is_own(name) || name == SYSTEM_DATABASE || name == INFORMATION || has_objects(handle, name) {
        return Ok(true);
    }
    // Without the table of databases none was created.
    if handle.tables().table(DATABASES).is_err() || name.chars().count() > 64 {
        return Ok(false);
    }
    Ok(on_database(handle, name, OperationKind::Read, collation::DEFAULT).await?.0 == ResultCode::Ok)
}

/// Fails with 1049 unless the database exists.
pub(crate) async fn check_database(handle: &Handle, name: &str) -> Result<(), SqlError> {
    match database_exists(handle, name).await? {
        true => Ok(()),
        false => Err(SqlError::new(codes::UNKNOWN_DATABASE, format!("Unknown database '{name}'"))),
    }
}

/// Reports the tables that DROP TABLE did not find, as a note under IF EXISTS.
fn check_missing(missing: Vec<&TableName>, if_exists: bool, context: &Context<'_>) -> Result<(), SqlError> {
    let list = missing.iter().map(ToString::to_string).collect::<Vec<_>>().join(",");
    let error = SqlError::new(codes::NO_TABLE_TO_DROP, format!("Unknown table '{list}'"));
    match missing.is_empty() {
        true => {}
        false if if_exists => context.warnings.borrow_mut().push(Level::Note, error),
        false => return Err(error),
    }
    Ok(())
}

impl SchemaChange<'_> {
    /// Runs a schema change as a statement.
    pub(crate) async fn run_define(
        &mut self,
        statement: &Compiled,
        define: &Define,
        context: &Context<'_>,
        output: &mut Output<'_>,
    ) -> Result<Outcome, Stop> {
        self.transaction.check_writable(&self.cx)?;
        self.check_cluster_writable(statement)?;
        self.runner.transaction.check_table_locks(&self.runner.cx, statement)?;
        if let Define::Program(definition) = define
            && self.transaction.is_open()
        {
            check_body(definition)?;
        }
        if define.commits() {
            self.runner.transaction.commit(&self.runner.cx).await?;
        }
        for (level, warning) in &statement.warnings {
            context.warnings.borrow_mut().push(*level, warning.clone());
        }
        let bound = statement.origin().map_or(self.version().number, |origin| origin.catalog);
        if matches!(define, Define::Alter(_) | Define::Optimize(_))
            && purged_tables(statement).next().is_some()
        {
            self.runner.schema_changes.unlock_change(&self.runner.cx).await;
            self.await_purges(statement).await?;
            return Err(purge_in_progress().into());
        }
        match define {
            Define::Alter(alteration)
                if let Some(PartitionWork::Exchange(_, other)) = &alteration.partition_work =>
            {
                self.lock_named(&[alteration.old.name.clone(), other.catalog()], bound, false).await?
            }
            _ => self.lock_for_change(define, bound).await?,
        }
        let before = self.handle().tables();
        let defined = self.apply_define(define, context, output).await;
        let mut names = self.changed_by(define, &before);
        match define {
            Define::CreateTable { table, .. } => names.push(table.name.clone()),
            Define::CreateHidden(creation) => names.push(creation.name.catalog()),
            Define::Alter(alteration) if alteration.name != alteration.new_name => {
                names.push(alteration.new_name.catalog())
            }
            Define::Optimize(tables) => names.extend(tables.iter().map(|(name, _)| name.catalog())),
            _ => {}
        }
        names.retain(|name| !Purpose::of(name).is_hidden());
        self.update_creation_times(&before, &names).await;
        self.runner.transaction.locks.update_table_locks(&self.runner.cx);
        defined
    }

    async fn apply_define(
        &mut self,
        define: &Define,
        context: &Context<'_>,
        output: &mut Output<'_>,
    ) -> Result<Outcome, Stop> {
        match define {
            Define::CreateDatabase { name, if_not_exists, collation } => {
                self.create_database(name, *if_not_exists, *collation, context).await
            }
            Define::AlterDatabase { name, collation } => self.alter_database(name, *collation).await,
            Define::Optimize(tables) => self.optimize(tables, context, output).await.map(|()| Outcome::Rows),
            Define::CreateHidden(creation) => {
                self.create_via_hidden(creation, context, output).await.map(Outcome::Done)
            }
            _ => {
                let affected = match define {
                    Define::Alter(alteration) if let Some(work) = &alteration.partition_work => {
                        Box::pin(self.alter_partitions(alteration, work, context)).await?
                    }
                    _ => self.define(define, context).await?,
                };
                let mut done = Done { affected, ..Done::default() };
                if matches!(define, Define::Alter(_)) {
                    let warnings = context.warnings.borrow().count;
                    done.info = format!("Records: {}  Duplicates: 0  Warnings: {warnings}", done.affected);
                }
                Ok(Outcome::Done(done))
            }
        }
    }

    async fn create_database(
        &self,
        name: &str,
        if_not_exists: bool,
        collation: Collation,
        context: &Context<'_>,
    ) -> Result<Outcome, Stop> {
        let text = format!("Can't create database '{name}'; database exists");
        let error = SqlError::new(codes::DATABASE_EXISTS, text);
        let there = database_exists(self.handle(), name).await?
            || on_database(self.handle(), name, OperationKind::Insert, collation).await?.0
                == ResultCode::AlreadyExists;
        match there {
            false => {}
            true if if_not_exists => context.warnings.borrow_mut().push(Level::Note, error),
            true => return Err(error.into()),
        }
        Ok(Outcome::Done(Done { affected: 1, ..Done::default() }))
    }

    async fn alter_database(&mut self, name: &str, collation: Option<Collation>) -> Result<Outcome, Stop> {
        if !database_exists(self.handle(), name).await? {
            let text = format!("Database '{name}' doesn't exist");
            return Err(SqlError::new(codes::NO_DATABASE_TO_ALTER, text).into());
        }
        if let Some(collation) = collation {
            on_database(self.handle(), name, OperationKind::Write, collation).await?;
            if self.session.database.as_deref() == Some(name) {
                self.session.database_collation = collation;
            }
        }
        Ok(Outcome::Done(Done { affected: 1, ..Done::default() }))
    }

    /// Changes the catalog; how many rows or tables that concerns.
    pub(crate) async fn define(&mut self, define: &Define, context: &Context<'_>) -> Result<u64, Stop> {
        let note = |error: SqlError| context.warnings.borrow_mut().push(Level::Note, error);
        let handle = self.handle().clone();
        match define {
            Define::DropDatabase { name, if_exists } => {
                let error = SqlError::new(
                    codes::NO_DATABASE_TO_DROP,
                    format!("Can't drop database '{name}'; database doesn't exist"),
                );
                match database_exists(&handle, name).await? {
                    true => {}
                    false if *if_exists => {
                        note(error);
                        return Ok(0);
                    }
                    false => return Err(error.into()),
                }
                let tables: Vec<String> = handle
                    .tables()
                    .names()
                    .filter(|table| TableName::from_catalog(table).database == *name)
                    .map(str::to_owned)
                    .collect();
                let views = self.permitted_views().into_iter().filter(|(view, _)| view.database == *name);
                let mut drops: Vec<_> =
                    views.map(|(view, _)| CatalogChange::DropView(view.catalog())).collect();
                drops.extend(self.removals(tables.into_iter())?);
                let count = drops.len() as u64;
                if handle.tables().programs().any(|program| program.database == *name) {
                    drops.insert(0, CatalogChange::Program(Box::new(ProgramChange::DropAll(name.clone()))));
                }
                self.check_restart()?;
                drop_all(&handle, drops).await?;
                let delete = || on_database(&handle, name, OperationKind::Delete, collation::DEFAULT);
                match delete().await {
                    // KILL cancels this write, but the tables are gone already.
                    Err(_) if self.presence.check().is_err() => delete().await?,
                    deleted => deleted?,
                };
                if self.session.database.as_ref() == Some(name) {
                    self.session.database = None;
                    self.note_database();
                    self.session.database_collation = collation::DEFAULT;
                }
                Ok(count)
            }
            Define::CreateTable { table, if_not_exists, inherits, counts_from, constraints } => {
                let name = TableName::from_catalog(&table.name);
                check_database(&handle, &name.database).await?;
                let mut new = Table::clone(table);
                let of_database = self.inherit(&name.database, &mut new.columns, inherits).await?;
                settle_default(&mut new, of_database);
                check_partition_values(&new, &self.session)?;
                record_coverage(&mut new, &self.session)?;
                self.check_row_size(&new)?;
                let known = || handle.tables().table(&table.name).ok().map(|schema| schema.id);
                let before = known().filter(|_| *if_not_exists);
                let creation = match self.creation(new, constraints) {
                    Err(error) if known().is_none() => return Err(error.into()),
                    // That the table exists is the error to report.
                    creation => creation.map_err(|error| Error::new(ErrorCode::TableExists, error.text)),
                };
                let mut creating = pin!(async { changed(&handle, creation?).await });
                let created = match handle.timeout(KNOWN_PATIENCE, &mut creating).await {
                    Some(created) => created,
                    // Where one is known here nobody waits long for a management leader to say so.
                    None if before.is_some() && known() == before => Err(Error::new(
                        ErrorCode::TableExists,
                        format!("table `{}` already exists", table.name),
                    )),
                    // There was none, or it was dropped meanwhile.
                    None => creating.await,
                };
                match created {
                    Ok(()) => {
                        if let Some(before) = counts_from.filter(|first| *first > 1).map(|first| first - 1) {
                            let schema = handle.tables().table(&table.name)?.clone();
                            counters::raise(&handle, &schema, before, Durability::Disk).await?;
                        }
                        Ok(0)
                    }
                    Err(error) if error.code == ErrorCode::TableExists => {
                        let error = table_exists(&name);
                        if !if_not_exists {
                            return Err(error.into());
                        }
                        note(error);
                        Ok(0)
                    }
                    Err(error) => Err(error.into()),
                }
            }
            Define::DropTables { names, if_exists } => {
                let tables = handle.tables();
                let is_missing = |name: &&TableName| tables.table(&self.stored_name(name).catalog()).is_err();
                let missing: Vec<&TableName> = names.iter().filter(is_missing).collect();
                check_missing(missing.clone(), *if_exists, context)?;
                let (temporary, stored): (Vec<_>, Vec<_>) =
                    names.iter().partition(|name| self.stored_name(name) != **name);
                let removals = self.removals(stored.into_iter().map(TableName::catalog))?;
                self.check_restart()?;
                drop_all(&handle, removals).await?;
                temporary
                    .into_iter()
                    .for_each(|name| self.runner.schema_changes.drop_temporary(&mut self.runner.cx, name));
                Ok(0)
            }
            Define::DropTemporary { names, if_exists } => {
                let missing = names.iter().filter(|name| self.stored_name(name) == **name);
                check_missing(missing.collect(), *if_exists, context)?;
                names
                    .iter()
                    .for_each(|name| self.runner.schema_changes.drop_temporary(&mut self.runner.cx, name));
                Ok(0)
            }
            Define::Program(definition) => {
                self.define_program(definition, context).await?;
                if let twofold_sql_bind::ProgramDefinition::Drop { key, .. } = &**definition {
                    Box::pin(self.revoke_on_routine(key)).await?;
                }
                Ok(0)
            }
            Define::Alter(alteration) => self.alter(alteration, context).await,

            Define::Rename { tables, views } => Ok(self.rename(tables, views).await.map(|()| 0)?),
            Define::CreateDatabase { .. }
            | Define::AlterDatabase { .. }
            | Define::CreateHidden(_)
            | Define::Optimize(_) => unreachable!("`run_define` handles it"),
            Define::Truncate(name) => self.truncate(&self.stored_name(name)).await,
            Define::CreateView { view, replace } => Ok(self.create_view(view, *replace).await.map(|()| 0)?),
            Define::DropViews { names, if_exists } => {
                Ok(self.drop_views(names, *if_exists, context).await.map(|()| 0)?)
            }
        }
    }

    /// Has these of a table's new columns compare as the texts of its database do, and returns the database's collation.
    pub(crate) async fn inherit(
        &self,
        database: &str,
        columns: &mut [Column],
        inherits: &[u16],
    ) -> Result<Collation, SqlError> {
        let collation = database_collation(self.handle(), database).await?;
        inherit_collation(columns, inherits, self.session.collation_in(Some(database), collation));
        check_values(columns)?;
        Ok(collation)
    }

    /// Replaces a table by an empty one. Its AUTO_INCREMENT counter starts again, because counters belong to table IDs.
    pub(super) async fn truncate(&mut self, name: &TableName) -> Result<u64, Stop> {
        let missing = || SqlError::new(codes::NO_SUCH_TABLE, format!("Table '{name}' doesn't exist"));
        let schema = self.handle().tables().table(&name.catalog()).map_err(|_| missing())?.clone();
        let truncation = self.truncation(&schema)?;
        self.check_restart()?;
        match changed(self.handle(), truncation).await {
            Err(error) if error.code == ErrorCode::NoSuchTable => return Err(missing().into()),
            other => other?,
        }
        if let Ok(new) = self.handle().tables().table(&name.catalog()) {
            self.transaction.locks.move_table_lock(schema.id, new.id);
        }
        // The data nodes have passed the statement's lock on to the new table as well.
        self.runner.schema_changes.unlock_change(&self.runner.cx).await;
        counters::discard(self.handle(), &schema).await;
        Ok(0)
    }
}

impl Runner {
    /// The names of all databases that may be used, ascending, and by what text of their tables compares where nothing is said.
    pub(crate) async fn databases(&mut self) -> Result<Vec<(String, Collation)>, SqlError> {
        let mut names = databases_of_tables(self.handle());
        names.extend([twofold_sql_accounts::name::OWN_DATABASE.into(), INFORMATION.into()]);
        let by_default = |name| (name, collation::DEFAULT);
        let mut databases: BTreeMap<String, Collation> = names.into_iter().map(by_default).collect();
        if self.handle().tables().table(DATABASES).is_ok() {
            // The executor scans with one request per worker. A plain scan of this table takes one per partition.
            let mut ours = Runner::of_ours(self.thread.clone());
            let rows = Box::pin(ours.on_ours(SELECT_DATABASES, &[])).await.map_err(|stop| match stop {
                Stop::Failed(error) => error,
                Stop::Gone(error) => SqlError::new(codes::INTERNAL, error.to_string()),
            })?;
            for row in rows {
                databases.insert(row[0].text(), collation::by_name(&row[1].text())?);
            }
        }
        let sees_all = self.session.identity.grants.has(Privilege::ShowDatabases);
        Ok(databases.into_iter().filter(|(name, _)| sees_all || self.session.permit(name).is_ok()).collect())
    }

    /// Waits for something that others do. Meanwhile the statement can be killed.
    pub(crate) async fn patiently<T>(&mut self, what: impl Future<Output = T>) -> Result<T, SqlError> {
        let mut what = pin!(what);
        loop {
            match self.handle().timeout(BREATH, &mut what).await {
                Some(done) => return Ok(done),
                None => self.breathe().await?,
            }
        }
    }
}

impl SessionContext {
    /// The tables on which the user has a privilege.
    pub(crate) fn permitted_tables(&self) -> Vec<(TableName, Arc<Schema>)> {
        let mut tables = twofold_sql_bind::system::lock_waits::all_tables(&self.handle().tables());
        tables.retain(|(name, _)| self.session.identity.grants.shows_table(&name.database, &name.table));
        tables
    }
}
