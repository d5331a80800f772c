//! The times at which SQL created or rebuilt tables, for `CREATE_TIME`. They are rows of a system table, by table ID.
//!
//! They are only informative, so no statement fails for them.

use std::{collections::BTreeMap, time::Duration};

use twofold_cluster_client::{
    request::{Operations, Options},
    tables::{CREATION_TIMES_TABLE, Tables},
};
use twofold_proto::{
    catalog::{
        Column, Table,
        schema::{ColumnType, Schema},
    },
    ids::TableId,
    message::CatalogChange,
    operation::{Columns, Operation, OperationKind},
    row::{encode_row, value::ValueRef},
};
use twofold_sql_accounts::name::TableName;
use twofold_sql_exec::KEYS_AT_ONCE;

use crate::{catalog::changed, context::SessionContext, counters::returned_number};

const PATIENCE: Duration = Duration::from_secs(1);

fn definition() -> Table {
    Table::new(
        CREATION_TIMES_TABLE,
        vec![Column::new("table_id", ColumnType::U32), Column::new("microseconds", ColumnType::I64)],
        vec![0],
    )
}

/// The ID by which a table's time is kept. TRUNCATE does not change it.
fn key_of(catalog: &Tables, name: &str) -> Option<TableId> {
    catalog.definitions().table(name).map(|table| table.first_id.unwrap_or(table.id))
}

impl SessionContext {
    /// Records the tables of these names that have appeared or gone since the catalog `before`.
    pub(super) async fn update_creation_times(&self, before: &Tables, names: &[String]) {
        let after = self.handle().tables();
        let only_in = |one: &Tables, other: &Tables| -> Vec<TableId> {
            let is_own =
                |name: &&String| one.table(name).is_ok_and(|table| other.with_id(table.id).is_none());
            names
                .iter()
                .filter(is_own)
                .filter_map(|name| key_of(one, name).filter(|key| Some(*key) != key_of(other, name)))
                .collect()
        };
        let (created, dropped) = (only_in(&after, before), only_in(before, &after));
        if !created.is_empty() && key_of(&after, CREATION_TIMES_TABLE).is_none() {
            _ = changed(self.handle(), CatalogChange::CreateTable(definition())).await;
        }
        self.on_times(OperationKind::Write, &created).await;
        self.on_times(OperationKind::Delete, &dropped).await;
    }

    /// The known creation times of these tables, in microseconds since 1970.
    pub(crate) async fn creation_times<'n>(
        &self,
        names: impl Iterator<Item = &'n TableName>,
    ) -> BTreeMap<&'n TableName, i64> {
        let catalog = self.handle().tables();
        let (names, keys): (Vec<_>, Vec<_>) =
            names.filter_map(|name| Some((name, key_of(&catalog, &name.catalog())?))).unzip();
        let times = self.on_times(OperationKind::Read, &keys).await.unwrap_or_default();
        names.into_iter().zip(times).filter_map(|(name, time)| Some((name, time? as i64))).collect()
    }

    /// Runs an operation on the row of each table, and returns the previous times.
    async fn on_times(&self, kind: OperationKind, tables: &[TableId]) -> Option<Vec<Option<u64>>> {
        let (handle, mut times) = (self.handle(), Vec::new());
        if tables.is_empty() {
            return Some(times);
        }
        let schema =
            Schema::new(handle.tables().definitions().table(CREATION_TIMES_TABLE)?.table.clone()).ok()?;
        let operation = |table: &TableId| {
            let (key, body) =
                encode_row(&schema, &[ValueRef::UInt(table.0.into()), ValueRef::Int(handle.wall_clock())])
                    .ok()?;
            let mut operation = Operation::new(kind, &schema, key).ok()?;
            (operation.row, operation.before) =
                ((kind == OperationKind::Write).then_some(body), Columns::List(vec![1]));
            Some(operation)
        };
        for some in tables.chunks(KEYS_AT_ONCE) {
            let operations = Operations::encode(some.iter().map(operation).collect::<Option<Vec<_>>>()?);
            let results =
                handle.execute(operations, Options { deadline: Some(PATIENCE), ..Options::default() }).await;
            times.extend(results.iter().map(|result| returned_number(result.ok()?).ok()?));
        }
        Some(times)
    }
}
