//! Creates, validates and drops foreign keys and CHECK constraints.
//!
//! A constraint is added to a table with rows in four steps: data nodes begin to enforce it, the transactions that wrote before
//! then end, a query validates the existing rows, and the constraint is published once those rows are durable.

use std::{collections::BTreeSet, sync::Arc};

use twofold_cluster_client::{
    request::{Answer, Isolation, Operations, Options, Request},
    scan,
};
use twofold_expr::{
    error::{SqlError, codes},
    time_zone::TimeZone,
};
use twofold_proto::{
    Durability,
    catalog::{
        Index, Table,
        constraint::{Check, CheckState, Constraints, ForeignKey, Revision},
        redefine::Redefinition,
        schema::Schema,
    },
    error::{Error, ErrorCode},
    ids::Epoch,
    message::{CatalogChange, WhenLocked},
    operation::Operation,
};
use twofold_sql_accounts::name::{TableName, quoted};
use twofold_sql_bind::{
    definitions::constraint::{self, Declaration, Scope},
    table::published,
};

use crate::{
    Severity, Stop,
    catalog::changed,
    ddl::SchemaChange,
    handle::Handle,
    run::Runner,
    transaction::table_wait::{await_catalogs, is_stale},
    user_locks::OwnerLease,
};

/// The name of each constraint, and whether it is a CHECK.
fn constraint_names(constraints: &Constraints) -> impl Iterator<Item = (bool, &str)> {
    let keys = constraints.foreign_keys.iter().map(|key| (false, key.name.as_str()));
    keys.chain(constraints.checks.iter().map(|check| (true, check.name.as_str())))
}

/// How often the wait for earlier writers starts again after it has lost a deadlock or a node.
const DRAIN_ATTEMPTS: u32 = 10;

/// The catalog changes that take back an unfinished statement. They also run if its connection is closed.
struct Undo {
    handle: Handle,
    changes: Vec<CatalogChange>,
}

impl Undo {
    /// Keeps the statement's changes if it has succeeded.
    async fn finish(mut self, result: Result<(), SqlError>) -> Result<(), SqlError> {
        while let Some(change) = self.changes.pop().filter(|_| result.is_err()) {
            // It fails if the change to take back was never made.
            _ = changed(&self.handle, change).await;
        }
        self.changes.clear();
        result
    }
}

impl Drop for Undo {
    fn drop(&mut self) {
        if !self.changes.is_empty() {
            let (handle, changes) = (self.handle.clone(), std::mem::take(&mut self.changes));
            self.handle.spawn(Box::pin(async move {
                for change in changes.into_iter().rev() {
                    _ = changed(&handle, change).await;
                }
            }));
        }
    }
}

/// The catalog change that creates a table. Without constraints, it is one that every cluster version has.
pub(crate) fn creation_with(table: Table, constraints: Constraints) -> CatalogChange {
    match constraints.is_empty() {
        true => CatalogChange::CreateTable(table),
        false => CatalogChange::CreateConstrained { table, constraints: Box::new(constraints) },
    }
}

fn sql_name(catalog_name: &str) -> String {
    let name = TableName::from_catalog(catalog_name);
    format!("{}.{}", quoted(&name.database), quoted(&name.table))
}

/// A query that finds a row that violates a foreign key.
fn orphan_query(child: &str, key: &ForeignKey, has_parent: bool) -> String {
    let mut conditions: Vec<String> =
        key.columns.iter().map(|column| format!("c.{} IS NOT NULL", quoted(column))).collect();
    if has_parent {
        let equal = |(own, other): (&String, &String)| format!("p.{} = c.{}", quoted(other), quoted(own));
        let matches: Vec<String> = key.columns.iter().zip(&key.parent_columns).map(equal).collect();
        conditions.push(format!(
            "NOT EXISTS (SELECT 1 FROM {} p WHERE {})",
            sql_name(&key.parent),
            matches.join(" AND ")
        ));
    }
    format!("SELECT 1 FROM {} c WHERE {} LIMIT 1", sql_name(child), conditions.join(" AND "))
}

impl SchemaChange<'_> {
    /// Calls `bind` with the current tables.
    pub(crate) fn in_constraint_scope<T>(&self, bind: impl FnOnce(Scope<'_>) -> T) -> T {
        let tables: Vec<Arc<Schema>> = self.handle().tables().schemas().cloned().collect();
        bind(Scope { session: &self.session, tables: &tables })
    }

    /// The catalog change that creates a table with these constraints.
    pub(crate) fn creation(
        &self,
        mut table: Table,
        declarations: &[Declaration],
    ) -> Result<CatalogChange, SqlError> {
        if let Some(change) = self.creation_among_neighbors(table.clone(), declarations) {
            return Ok(change);
        }
        let constraints = self.in_constraint_scope(|scope| scope.declare_for(&mut table, declarations))?;
        Ok(creation_with(table, constraints))
    }

    /// The same, looking only at the table's parents and children. Returns `None` if the constraints may be invalid; all tables then
    /// decide which error comes first.
    fn creation_among_neighbors(
        &self,
        mut table: Table,
        declarations: &[Declaration],
    ) -> Option<CatalogChange> {
        let (tables, database) = (self.handle().tables(), TableName::from_catalog(&table.name).database);
        let parents = declarations.iter().filter_map(|declaration| match declaration {
            // An unqualified name has nothing before its dot.
            Declaration::ForeignKey { key, .. } => Some(key.parent.strip_prefix('.').map_or_else(
                || key.parent.clone(),
                |table| TableName { database: database.clone(), table: table.to_owned() }.catalog(),
            )),
            Declaration::Check { .. } => None,
        });
        let children = tables.definitions().children_of(&table.name).map(|child| child.name.clone());
        let names: BTreeSet<String> = parents.chain(children).collect();
        let neighbors: Vec<Arc<Schema>> = names
            .into_iter()
            .flat_map(|name| tables.table(&name))
            .filter(|it| !it.is_hidden())
            .cloned()
            .collect();
        let scope = Scope { session: &self.session, tables: &neighbors };
        let constraints = scope.declare_for(&mut table, declarations).ok()?;
        let is_taken = |name: &String| {
            tables
                .definitions()
                .with_constraint(name)
                .any(|other| TableName::from_catalog(&other.name).database == database)
        };
        let is_any_taken = constraints.checks.iter().any(|check| is_taken(&check.name))
            || constraints.foreign_keys.iter().any(|key| is_taken(&key.name));
        (!is_any_taken).then(|| creation_with(table, constraints))
    }

    /// Refuses renames that would give two constraints of one kind in a database the same name.
    pub(super) fn check_renamed_constraints(&self, changes: &[Redefinition]) -> Result<(), SqlError> {
        let tables = self.handle().tables();
        let catalog = tables.definitions();
        let database = |name: &str| TableName::from_catalog(name).database;
        let mut claimed = BTreeSet::new();
        for Redefinition { old, new, constraints } in changes.iter().filter(|it| it.old.name != it.new.name) {
            let Some(stored) = catalog.table_by_id(old.id) else { continue };
            let mut renamed = constraints.as_ref().map_or(&stored.constraints, |it| &it.new).clone();
            renamed.rename_table(&old.name, &new.name);
            for (is_check, name) in constraint_names(&renamed) {
                let folded = name.to_lowercase();
                let is_taken = catalog.with_constraint(name).any(|other| {
                    changes.iter().all(|change| change.old.id != other.id)
                        && !other.purpose.is_hidden()
                        && database(&other.name) == database(&new.name)
                        && constraint_names(&other.constraints)
                            .any(|(kind, name)| kind == is_check && name.to_lowercase() == folded)
                });
                if is_taken || !claimed.insert((database(&new.name), is_check, folded)) {
                    return Err(constraint::name_taken(is_check, name));
                }
            }
        }
        Ok(())
    }

    /// The catalog changes that drop those of these tables that exist.
    pub(crate) fn removals(
        &self,
        names: impl Iterator<Item = String>,
    ) -> Result<Vec<CatalogChange>, SqlError> {
        let catalog = self.handle().tables();
        let tables: Vec<&Arc<Schema>> = names.filter_map(|name| catalog.table(&name).ok()).collect();
        if self.session.checks_foreign_keys() {
            constraint::check_drop(&tables)?;
        }
        let removal = |table: &&Arc<Schema>| match table.constraints().is_referenced() {
            true => CatalogChange::DropReferenced(table.name.clone()),
            false => CatalogChange::DropTable(table.name.clone()),
        };
        Ok(tables.iter().map(removal).collect())
    }

    /// The catalog change that truncates a table.
    pub(crate) fn truncation(&self, table: &Schema) -> Result<CatalogChange, SqlError> {
        if table.constraints().is_referenced() && !self.session.checks_foreign_keys() {
            return Ok(CatalogChange::TruncateReferenced(table.name.clone()));
        }
        constraint::check_truncate(table).map(|()| CatalogChange::TruncateTable(table.name.clone()))
    }

    /// Runs an ALTER TABLE that adds constraints, and changes nothing else but to add an index. A failure drops that index again.
    pub(crate) async fn add_constraints(
        &mut self,
        old: &Schema,
        mut new: Table,
        wanted: Constraints,
    ) -> Result<(), SqlError> {
        let drop =
            |index: &Index| CatalogChange::DropIndex { table: old.name.clone(), index: index.name.clone() };
        let changes = new.added_indexes().map(drop).collect();
        let index = new.added_indexes().next().map(|index| index.name.clone());
        let mut lease = None;
        if index.is_some() {
            lease = Some(self.lease_constraints(old).await?);
            new.pending_index = index;
        }
        let added = async {
            self.alter_in_place(old, new, None).await?;
            let undo = Undo { handle: self.handle().clone(), changes };
            undo.finish(self.replace_constraints(old, wanted, &mut lease).await).await
        };
        let result = added.await;
        let table = self
            .handle()
            .tables()
            .table(&old.name)
            .ok()
            .filter(|_| result.is_err() && lease.is_some())
            .cloned();
        if let Some(change) = table.and_then(|table| without_pending_index(&table)) {
            _ = changed(self.handle(), change).await;
        }
        result
    }

    /// Waits until no other statement is adding constraints to a table. Such a statement needs the table's lock to finish.
    async fn lease_constraints(&mut self, table: &Schema) -> Result<OwnerLease, SqlError> {
        let id = table.id.0.into();
        if OwnerLease::is_held(self.handle(), id).await? {
            self.runner.schema_changes.unlock_change(&self.runner.cx).await;
        }
        OwnerLease::acquire_id(self, id).await
    }

    /// Drops the indexes that were created for foreign keys, and that other indexes now replace.
    pub(crate) async fn drop_redundant_indexes(&mut self, name: &TableName) -> Result<(), SqlError> {
        loop {
            let schema = self.handle().tables().table(&name.catalog())?.clone();
            let Some(index) = constraint::replaceable_index(schema.table(), &schema.constraints().declared)
            else {
                return Ok(());
            };
            self.drop_index(name, index).await?;
        }
    }

    /// Replaces a table's constraints atomically, after validating its rows against those that are new. The table must have the
    /// indexes that they need. This also discards the pending constraints of a statement whose API node has failed.
    async fn replace_constraints(
        &mut self,
        table: &Schema,
        wanted: Constraints,
        lease: &mut Option<OwnerLease>,
    ) -> Result<(), SqlError> {
        let (handle, old) = (self.handle().clone(), &table.constraints().declared);
        let replace = |old: &Constraints, new: &Constraints| CatalogChange::ReplaceConstraints {
            table: table.id,
            old: old.clone(),
            new: new.clone(),
        };
        let publish = |old: &Constraints| match handle.tables().with_id(table.id) {
            Some(now) if now.pending_index.is_some() => {
                settlement(now, now.table().clone(), old, wanted.clone())
            }
            _ => replace(old, &wanted),
        };
        let before = published(old);
        let is_new =
            |key: &&ForeignKey| self.session.checks_foreign_keys() && !before.foreign_keys.contains(key);
        let keys: Vec<&ForeignKey> = wanted.foreign_keys.iter().filter(is_new).collect();
        let is_new = |check: &&Check| check.state == CheckState::Enforced && !before.checks.contains(check);
        let checks: Vec<&Check> = wanted.checks.iter().filter(is_new).collect();
        if keys.is_empty() && checks.is_empty() {
            return Ok(changed(&handle, publish(old)).await?);
        }
        if lease.is_none() {
            *lease = Some(self.lease_constraints(table).await?);
        }
        let staged = stage(before.clone(), &keys, &checks);
        let undo = Undo { handle: handle.clone(), changes: vec![replace(&staged, &before)] };
        let replaced = async {
            changed(&handle, replace(old, &staged)).await?;
            self.validate(table, &keys, &checks).await?;
            Ok(changed(&handle, publish(&staged)).await?)
        };
        undo.finish(replaced.await).await
    }

    /// Checks the rows that were written before data nodes enforced these constraints.
    async fn validate(
        &mut self,
        table: &Schema,
        keys: &[&ForeignKey],
        checks: &[&Check],
    ) -> Result<(), SqlError> {
        self.runner.schema_changes.unlock_change(&self.runner.cx).await;
        let catalog = self.handle().tables();
        let parents = keys.iter().filter_map(|key| catalog.table(&key.parent).ok()).map(|parent| &**parent);
        let began = self.drain(table).await?;
        for parent in parents {
            self.drain(parent).await?;
        }
        for key in keys {
            if self
                .finds_row(
                    &orphan_query(&table.name, key, catalog.table(&key.parent).is_ok()),
                    &TimeZone::default(),
                )
                .await?
            {
                return Err(key.violation(&table.name, ErrorCode::NoParentRow).into());
            }
        }
        for check in checks {
            let query =
                format!("SELECT 1 FROM {} WHERE ({}) IS FALSE LIMIT 1", sql_name(&table.name), check.text);
            if self.finds_row(&query, &self.global_zone()).await? {
                return Err(check.violation().into());
            }
        }
        // A system restart undoes rows but not the catalog, so it could bring back a row that was corrected a moment ago.
        if self.await_durability().await?.is_none_or(|epoch| epoch.restart() != began.restart()) {
            return Err(SqlError::new(
                codes::TEMPORARY,
                "The validated rows did not reach the disks; try again",
            ));
        }
        self.breathe().await
    }

    /// Waits for the end of the transactions that have written to a table, and returns an epoch after it.
    async fn drain(&mut self, table: &Schema) -> Result<Epoch, SqlError> {
        let handle = self
            .transaction
            .locks
            .locking_handle(&self.cx, WhenLocked::Wait)
            .unwrap_or_else(|| self.handle().clone());
        let (mut attempts, mut stale_since) = (0, None);
        loop {
            self.breathe().await?;
            match commit(&handle, &scan::locks(table, None)).await {
                Err(error)
                    if matches!(error.code, ErrorCode::Deadlock | ErrorCode::PrimaryChanged)
                        && attempts < DRAIN_ATTEMPTS =>
                {
                    attempts += 1
                }
                Err(error) if is_stale(&error) => {
                    await_catalogs(self, [table], &mut stale_since, error).await?
                }
                result => return Ok(result?),
            }
        }
    }

    /// Runs a query with default settings. It can be killed like the session's own.
    async fn finds_row(&self, query: &str, zone: &TimeZone) -> Result<bool, SqlError> {
        let mut runner = Runner::new(self.thread.clone(), self.presence.clone());
        runner.session.use_time_zone(zone);
        match Box::pin(runner.on_ours(query, &[])).await {
            Ok(rows) => Ok(!rows.is_empty()),
            Err(Stop::Failed(error)) => Err(error),
            Err(Stop::Gone(error)) => Err(SqlError::new(codes::INTERNAL, error.to_string())),
        }
    }
}

/// The change to the definition `new`, in which no index is pending, and from the `staged` constraints to the `wanted` ones.
fn settlement(table: &Schema, mut new: Table, staged: &Constraints, wanted: Constraints) -> CatalogChange {
    new.pending_index = None;
    let constraints = Some(Revision { old: staged.clone(), new: wanted, renamed_columns: Vec::new() });
    CatalogChange::Redefine {
        tables: vec![Redefinition { old: table.table().clone(), new, constraints }],
        views: Vec::new(),
    }
}

/// If a table has a pending index, the change that removes it and the unpublished constraints.
fn without_pending_index(table: &Schema) -> Option<CatalogChange> {
    let (name, staged) = (table.pending_index.as_ref()?, &table.constraints().declared);
    let (mut new, kept) = (table.table().clone(), published(staged));
    // Another statement may have come to rely on it.
    let is_needed = |index: &Index| {
        let columns = index.columns.iter().map(|&at| &table.columns[usize::from(at)].name);
        kept.foreign_keys.iter().any(|key| columns.clone().take(key.columns.len()).eq(&key.columns))
    };
    new.indexes.retain(|index| index.name != *name || is_needed(index));
    Some(settlement(table, new, staged, kept))
}

/// Removes the unpublished constraints of statements whose API node has failed. Sends no request while there are none.
pub(crate) async fn sweep_constraints(handle: &Handle) {
    let catalog = handle.tables();
    for table in catalog.schemas() {
        let staged = &table.constraints().declared;
        if !constraint::has_unpublished(staged) && table.pending_index.is_none()
            || OwnerLease::is_held(handle, table.id.0.into()).await != Ok(false)
        {
            continue;
        }
        // This fails if the statement has finished meanwhile.
        let change = without_pending_index(table).unwrap_or_else(|| CatalogChange::ReplaceConstraints {
            table: table.id,
            old: staged.clone(),
            new: published(staged),
        });
        if changed(handle, change).await.is_ok() {
            handle.log(
                Severity::Info,
                format_args!("removed the unfinished constraints of table `{}`", table.name),
            );
        }
    }
}

/// Adds constraints that are enforced but not published yet.
fn stage(mut constraints: Constraints, keys: &[&ForeignKey], checks: &[&Check]) -> Constraints {
    for &key in keys {
        let mut pending = ForeignKey { is_pending: true, ..key.clone() };
        // Data nodes identify a foreign key by its name, and this one may replace another.
        while constraints.foreign_keys.iter().any(|other| other.name == pending.name) {
            pending.name.push('#');
        }
        constraints.foreign_keys.push(pending);
    }
    for &check in checks {
        let disabled = Check { state: CheckState::NotEnforced, ..check.clone() };
        match constraints.checks.iter_mut().find(|other| **other == disabled) {
            Some(other) => other.state = CheckState::Enabling,
            None => constraints.checks.push(Check { state: CheckState::Adding, ..disabled }),
        }
    }
    constraints
}

/// Runs operations as one transaction, and returns its epoch, which need not be on disk yet.
async fn commit(handle: &Handle, operations: &[Operation]) -> Result<Epoch, Error> {
    let (operations, options) = (
        Operations::encode(operations),
        Options { durability: Some(Durability::Memory), ..Options::default() },
    );
    match handle
        .submit(Request::Transaction { operations, isolation: Isolation::ReadCommitted, options })
        .await
    {
        Answer::Statement { epoch, .. } => Ok(epoch),
        Answer::Failed(failure) => Err(failure.error),
        other => {
            Err(Error::new(ErrorCode::Internal, format!("unexpected response to a transaction: {other:?}")))
        }
    }
}
