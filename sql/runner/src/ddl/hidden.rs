//! [Hidden tables](twofold_proto::catalog::hidden), which belong to one connection.
//!
//! A [`HiddenTable`] removes its table when it goes out of scope. If its API node fails first, the owner's lease ends, and
//! any other API node [sweeps](sweep_hidden_tables) the table away. A lease is acquired before the first of its tables is
//! created, and released after the last is gone.

use std::{
    collections::BTreeMap,
    rc::{Rc, Weak},
    sync::Arc,
    time::Duration,
};

use twofold_expr::error::SqlError;
use twofold_proto::{
    catalog::{
        Purpose, Table, constraint::Constraints, hidden::hidden_name, mysql_replication::UNLOGGED_NUMBERS,
        replication::STANDBY_OWNER, schema::Schema,
    },
    error::{Error, ErrorCode},
    message::CatalogChange,
};
use twofold_sql_accounts::name::TableName;

use crate::{
    Severity, Thread,
    catalog::changed,
    context::SessionContext,
    counters,
    ddl::{SchemaChange, SchemaChanges},
    tasks::{Sender, channel},
    user_locks::OwnerLease,
};

const SWEEP_EVERY: Duration = Duration::from_secs(2);

/// A session's source of hidden names.
#[derive(Debug, Default)]
pub(crate) struct HiddenNames {
    /// Alive while the session has a hidden table.
    lease: Weak<OwnerLease>,
    count: u64,
}

/// Owns a hidden name. Dropping this drops the table that has the name then, if any, in the background. To keep the
/// table, rename it first.
pub(crate) struct HiddenTable {
    pub name: TableName,
    thread: Rc<Thread>,
    /// Wakes the task that drops the table.
    _dropped: Sender<()>,
}

impl HiddenTable {
    /// The table's current definition.
    pub fn schema(&self) -> Result<Arc<Schema>, Error> {
        self.thread.handle.tables().table(&self.name.catalog()).cloned()
    }

    /// Drops the table, if it exists, and waits for that.
    pub async fn remove(self) -> Result<(), Error> {
        remove(&self.thread, self.name.catalog()).await
    }
}

impl SchemaChange<'_> {
    /// Reserves a hidden name in a database, without creating a table. `is_logged` is whether the binary log must have the
    /// table's rows if it is published.
    pub(crate) async fn reserve_hidden(
        &mut self,
        database: &str,
        is_logged: bool,
    ) -> Result<HiddenTable, SqlError> {
        let lease = match self.schema_changes.hidden_names.lease.upgrade() {
            Some(lease) => lease,
            None => Rc::new(OwnerLease::acquire(self).await?),
        };
        self.schema_changes.hidden_names =
            HiddenNames { lease: Rc::downgrade(&lease), count: self.schema_changes.hidden_names.count + 1 };
        let is_omitted = !is_logged && self.handle().tables().binary_log().is_some();
        let number = self.schema_changes.hidden_names.count + if is_omitted { UNLOGGED_NUMBERS } else { 0 };
        let name = TableName { database: database.to_owned(), table: hidden_name(lease.id, number) };
        let (_dropped, dropped) = channel();
        let (thread, catalog_name) = (self.thread.clone(), name.catalog());
        self.handle().spawn(Box::pin(async move {
            dropped.receive().await;
            // After a failure, the table is left to the sweep.
            _ = remove(&thread, catalog_name).await;
            drop(lease);
        }));
        Ok(HiddenTable { name, thread: self.thread.clone(), _dropped })
    }

    /// Creates a table under a hidden name, in the database of `table.name`.
    pub(crate) async fn create_hidden(
        &mut self,
        table: Table,
        constraints: Constraints,
        is_logged: bool,
    ) -> Result<HiddenTable, SqlError> {
        let hidden = self.reserve_hidden(&TableName::from_catalog(&table.name).database, is_logged).await?;
        let table = Table { name: hidden.name.catalog(), ..table };
        changed(self.handle(), super::constraints::creation_with(table, constraints)).await?;
        Ok(hidden)
    }
}

impl SchemaChanges {
    /// Whether this session's statements can use the table with this catalog name. Internal sessions can use all.
    pub(crate) fn can_see(&self, cx: &SessionContext, name: &str) -> bool {
        Purpose::of(name).owner().is_none_or(|owner| {
            cx.presence.number() == 0
                || self.hidden_names.lease.upgrade().is_some_and(|lease| lease.id == owner)
        })
    }
}

async fn remove(thread: &Thread, name: String) -> Result<(), Error> {
    let Ok(schema) = thread.handle.tables().table(&name).cloned() else { return Ok(()) };
    match changed(&thread.handle, CatalogChange::DropTable(name)).await {
        Ok(()) => counters::discard(&thread.handle, &schema).await,
        // It was dropped or renamed meanwhile.
        Err(error) if error.code == ErrorCode::NoSuchTable => {}
        Err(error) => return Err(error),
    }
    Ok(())
}

/// Drops the hidden tables and unpublished constraints whose owners have no lease, forever. Sends no request while there
/// are none.
pub(crate) async fn sweep_hidden_tables(thread: Rc<Thread>) {
    loop {
        thread.handle.sleep(SWEEP_EVERY).await;

        super::constraints::sweep_constraints(&thread.handle).await;
        let mut by_owner: BTreeMap<u64, Vec<String>> = BTreeMap::new();
        let tables = thread.handle.tables();
        for table in tables.hidden_names().flat_map(|name| tables.table(name)) {
            if let Some(owner) = table.purpose.owner() {
                by_owner.entry(owner).or_default().push(table.name.clone());
            }
        }
        drop(tables);
        // Replication drops these itself.
        by_owner.remove(&STANDBY_OWNER);
        for (owner, names) in by_owner {
            if OwnerLease::is_held(&thread.handle, owner).await != Ok(false) {
                continue;
            }
            for name in names {
                match remove(&thread, name.clone()).await {
                    Ok(()) => thread
                        .handle
                        .log(Severity::Info, format_args!("dropped the abandoned table `{name}`")),
                    Err(error) => thread.handle.log(
                        Severity::Debug,
                        format_args!("cannot drop the abandoned table `{name}`: {error}"),
                    ),
                }
            }
        }
    }
}
