//! A small configuration, membership view and catalog, with rows for its tables.

use std::sync::{Arc, LazyLock};

use twofold_proto::{
    catalog::{
        Column, Index, IndexMethod, Table,
        schema::{ColumnType, IndexState, Schema},
    },
    config::{Address, ClusterConfig, DataNodeConfig},
    ids::{Epoch, Incarnation, IndexId, NodeId, TableId, ViewNumber},
    message::Catalog,
    row::{collation::Collation, encode_row, value::Value},
    search::{Method, words::Parser},
    view::{Member, MemberState, View},
};

pub const CLUSTER: &str = "fuzz";
pub const PARTITIONS: u16 = 2;
pub const EPOCH: Epoch = Epoch::new(1, 5);
pub const NODES: [NodeId; 2] = [NodeId(1), NodeId(2)];

/// A plain table, one with ordered indexes, one with a unique and a full-text index, and a fully replicated one.
pub static SCHEMAS: LazyLock<[Arc<Schema>; 4]> = LazyLock::new(|| {
    let columns = vec![
        Column::new("id", ColumnType::U32),
        Column::new("name", ColumnType::Text { max_chars: 20 }).with_collation(Collation::AiCi),
        Column::new("amount", ColumnType::I64).nullable(),
        Column::new("ratio", ColumnType::F64).nullable(),
        Column::new("data", ColumnType::Binary { max_bytes: 300 }).nullable(),
        Column::new("flag", ColumnType::Bool).with_default(Value::Bool(true)),
        Column::new("day", ColumnType::Date).nullable(),
    ];
    let table = |id, key| Table { id: TableId(id), ..Table::new(format!("t{id}"), columns.clone(), key) };
    let index = |id, columns| Index {
        id: IndexId(id),
        state: IndexState::Public,
        ..Index::new(format!("i{id}"), columns)
    };
    let unique = Index { entries: Some(TableId(8)), ..index(7, vec![2]) };
    let mut searched = Table { indexes: vec![unique], ..table(3, vec![0]) };
    let method = IndexMethod::Search(Method::Words(Parser::Default));
    searched.indexes.push(Index { method, ..index(10, vec![1]) });
    [
        table(1, vec![0]),
        Table {
            indexes: vec![index(5, vec![2, 1]), index(6, vec![4, 3])],
            distribution_key: vec![0],
            ..table(2, vec![0, 1])
        },
        searched,
        Table { copies: Some(TableId(9)), ..table(4, vec![0]) },
    ]
    .map(|table| Arc::new(Schema::new(table).unwrap()))
});

pub static CATALOG: LazyLock<Arc<Catalog>> = LazyLock::new(|| {
    let tables = SCHEMAS.iter().map(|schema| schema.table().clone()).collect();
    Arc::new(Catalog { version: 1, tables, next_table: 11, ..Catalog::default() })
});

/// The key and body of a row for any table in [`SCHEMAS`].
pub fn row(schema: &Schema, id: u8) -> (Vec<u8>, Vec<u8>) {
    let (key, amount) = (Value::UInt(id.into()), Value::Int(id.into()));
    let values = [
        key,
        "é plum".into(),
        amount,
        Value::Float(0.5),
        b"12".to_vec().into(),
        Value::Bool(true),
        Value::Null,
    ];
    encode_row(schema, &values).unwrap()
}

/// Two data nodes: one node group with two replicas, or two groups with one.
pub fn config(replicas: u8) -> ClusterConfig {
    let node = |id: NodeId| DataNodeConfig {
        id,
        address: Address { host: "localhost".into(), port: id.0 },
        workers: 1,
    };
    ClusterConfig {
        name: CLUSTER.into(),
        replicas,
        partitions: PARTITIONS,
        data_memory: 1 << 20,
        lock_wait_timeout_ms: 300,
        idle_transaction_ms: 700,
        data_nodes: NODES.map(node).into(),
        ..ClusterConfig::default()
    }
}

pub fn incarnation(node: NodeId) -> Incarnation {
    Incarnation(100 + u64::from(node.0))
}

pub fn view() -> View {
    let member = |node| Member {
        node,
        incarnation: incarnation(node),
        state: MemberState::Up,
        workers: 1,
        restored: None,
    };
    View { number: ViewNumber(1), restart: 1, members: NODES.map(member).into(), ..View::default() }
}
