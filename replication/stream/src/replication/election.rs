//! Elects the API node that runs a link. Correctness does not depend on this, because a new applier fences the previous one.

use std::{collections::BTreeMap, time::Duration};

use twofold_proto::{
    catalog::{Column, Index, Table, schema::ColumnType},
    error::{Error, ErrorCode},
    ids::NodeId,
    operation::filter::Comparison,
    row::value::Value,
    time::ClusterTime,
};

use super::link::NAME_MAX;
use crate::{Host, rows};

/// How long a lease lasts after its last renewal.
pub const LEASE: Duration = Duration::from_secs(4);

const TABLE: &str = "mysql.replication_leases";
const PROCESS: u16 = 2;

/// An API node that can hold leases.
#[derive(Clone, Copy, Debug)]
pub struct Candidate {
    /// Its ID, for operators.
    pub node: NodeId,
    /// A random number, because several processes can run with one node ID.
    pub process: u64,
}

fn definition() -> Table {
    let columns = vec![
        Column::new("name", ColumnType::Text { max_chars: NAME_MAX }),
        Column::new("node_id", ColumnType::U64),
        Column::new("process", ColumnType::U64),
    ];
    Table { indexes: vec![Index::new("PRIMARY", vec![])], ..Table::new(TABLE, columns, vec![0]) }
}

/// Acquires or renews a lease. Returns false if another candidate holds it.
///
/// # Errors
/// If the cluster stays unavailable.
pub async fn take(host: &impl Host, name: &str, candidate: Candidate) -> Result<bool, Error> {
    let (schema, process) = (rows::ensure_table(host, definition()).await?, Value::UInt(candidate.process));
    let mut write =
        rows::write(&schema, &[name.into(), Value::UInt(candidate.node.0.into()), process.clone()])?;
    write.expiry = Some(ClusterTime(host.time().0 + LEASE.as_millis() as u64));
    write.conditions.any(|any| any.absent().compare(PROCESS, Comparison::Equal, &process));
    match rows::transact_in_memory(host, &[write]).await {
        Err(error) if error.code == ErrorCode::ConditionFalse => Ok(false),
        result => result.map(|_| true),
    }
}

/// The node ID of each lease's holder.
///
/// # Errors
/// If the cluster stays unavailable.
pub async fn holders(host: &impl Host) -> Result<BTreeMap<String, u64>, Error> {
    let entry = |row: Vec<Value>| match &row[..] {
        [Value::Text(name), Value::UInt(node), ..] => Some((name.to_string(), *node)),
        _ => None,
    };
    Ok(rows::read_all(host, TABLE).await?.into_iter().filter_map(entry).collect())
}
