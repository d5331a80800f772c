//! `twofold.lock_waits`, which is also `sys.innodb_lock_waits`: who waits for whom.

use std::{collections::BTreeMap, sync::Arc};

use serde::{Deserialize, Serialize};
use twofold_cluster_client::{request::Inspected, tables::Tables};
use twofold_expr::{types::SqlType, value::Datum};
use twofold_proto::{
    catalog::schema::Schema,
    ids::TransactionId,
    message::{AwaitedLock, WaitReport},
};
use twofold_sql_accounts::name::TableName;

use super::{LONG, NUMBER, TEXT, locked_key, owners};

const SECOND: i64 = 1_000_000;

/// Those that MySQL's view has too keep their names there.
pub const COLUMNS: &[(&str, SqlType)] = &[
    ("wait_started", SqlType::DateTime(0)),
    ("wait_age", SqlType::Time(0)),
    ("wait_age_secs", NUMBER),
    ("locked_table", LONG),
    ("locked_table_schema", TEXT),
    ("locked_table_name", TEXT),
    ("locked_index", TEXT),
    ("locked_key", LONG),
    ("locked_type", TEXT),
    ("waiting_trx_id", TEXT),
    ("waiting_trx_started", SqlType::DateTime(0)),
    ("waiting_trx_age", SqlType::Time(0)),
    ("waiting_pid", NUMBER),
    ("waiting_protocol", TEXT),
    ("waiting_user", TEXT),
    ("waiting_host", TEXT),
    ("waiting_query", LONG),
    ("waiting_lock_mode", TEXT),
    ("blocking_trx_id", TEXT),
    ("blocking_trx_started", SqlType::DateTime(0)),
    ("blocking_trx_age", SqlType::Time(0)),
    ("blocking_pid", NUMBER),
    ("blocking_protocol", TEXT),
    ("blocking_user", TEXT),
    ("blocking_host", TEXT),
    ("blocking_query", LONG),
    ("blocking_secs", NUMBER),
    ("sql_kill_blocking_query", TEXT),
    ("sql_kill_blocking_connection", TEXT),
];

/// The client of a transaction, as its API node reports it.
#[derive(Clone, Default, Debug, Serialize, Deserialize)]
#[serde(default)]
pub struct Client {
    /// The frontend that it uses.
    pub protocol: Option<String>,
    /// The ID for KILL, if it is in the process list.
    pub connection: Option<u32>,
    /// Its account's name.
    pub user: Option<String>,
    /// Its address.
    pub host: Option<String>,
    /// For how long it has run its statement, or has been idle.
    pub seconds: Option<u64>,
    /// The statement that it is running.
    pub statement: Option<String>,
}

/// The clients of open transactions on all API nodes.
#[derive(Default, Debug)]
pub struct Clients {
    /// By the text of the transaction's ID.
    pub by_transaction: BTreeMap<String, Client>,
    /// Why nodes are missing.
    pub problems: Vec<String>,
}

/// The tables of a catalog, with their SQL names.
pub fn all_tables(catalog: &Tables) -> Vec<(TableName, Arc<Schema>)> {
    let table = |name| Some((TableName::from_catalog(name), catalog.table(name).ok()?.clone()));
    catalog.names().filter_map(table).collect()
}

/// Each waiting request with each transaction that blocks it, from the answers to `Subject::LOCK_WAITS`.
pub fn waits(inspected: &Inspected) -> Vec<(Arc<WaitReport>, TransactionId)> {
    let mut pairs = BTreeMap::new();
    for wait in inspected
        .reports
        .values()
        .flatten()
        .flat_map(|report| WaitReport::decode(&report.locks))
        .map(Arc::new)
    {
        // A lock on a range or a table is awaited at several workers.
        pairs.extend(wait.blockers.iter().map(|&blocker| ((wait.waiter, blocker), (wait.clone(), blocker))));
    }
    pairs.into_values().collect()
}

/// The rows for those `waits` that concern `tables`. `ages` has the seconds for which transactions have been open, and `now` is in
/// microseconds since 1970.
pub fn rows(
    waits: &[(Arc<WaitReport>, TransactionId)],
    tables: &[(TableName, Arc<Schema>)],
    clients: &Clients,
    (ages, now): (&BTreeMap<TransactionId, u64>, i64),
) -> Vec<Vec<Datum>> {
    let (owners, unknown) = (owners(tables), Client::default());
    let text = |text: &Option<String>| text.clone().map_or(Datum::Null, Datum::Text);
    let number = |number: Option<u64>| number.map_or(Datum::Null, Datum::UInt);
    let start_and_age = |seconds: Option<u64>| match seconds.map(|seconds| seconds as i64 * SECOND) {
        Some(age) => [Datum::DateTime(now / SECOND * SECOND - age), Datum::Time(age)],
        None => [Datum::Null, Datum::Null],
    };
    let describe = |transaction: &TransactionId| {
        let id = format!("{transaction:?}");
        let client = clients.by_transaction.get(&id).unwrap_or(&unknown);
        let texts = [&client.protocol, &client.user, &client.host, &client.statement].map(text);
        // A single-row autocommit write is as old as its statement.
        let [started, age] = start_and_age(ages.get(transaction).copied().or(client.seconds));
        (
            client,
            [Datum::Text(id), started, age, number(client.connection.map(u64::from))]
                .into_iter()
                .chain(texts),
        )
    };
    let row = |(wait, blocking): &(Arc<WaitReport>, TransactionId)| {
        let (table, part) = owners.get(&wait.table)?;
        let (name, schema) = &tables[*table];
        let ((waiter, waiter_columns), (blocker, blocker_columns)) =
            (describe(&wait.waiter), describe(blocking));
        let quoted =
            [&name.database, &name.table].map(|name| format!("`{}`", name.replace('`', "``"))).join(".");
        let mut row = Vec::from(start_and_age(waiter.seconds));
        row.extend([number(waiter.seconds), Datum::Text(quoted)]);
        row.extend(super::names(name));
        let (kind, mode) = match wait.lock {
            AwaitedLock::Key { is_exclusive, .. } => ("RECORD", if is_exclusive { "X" } else { "S" }.into()),
            AwaitedLock::Range => ("RANGE", Datum::Null),
            AwaitedLock::Table => ("TABLE", Datum::Null),
        };
        row.extend(locked_key(schema, part, &wait.request()));
        row.push(kind.into());
        row.extend(waiter_columns.chain([mode]).chain(blocker_columns).chain([number(blocker.seconds)]));
        row.extend(
            ["KILL QUERY", "KILL"].map(|kill| text(&blocker.connection.map(|id| format!("{kill} {id}")))),
        );
        Some(row)
    };
    waits.iter().filter_map(row).collect()
}
