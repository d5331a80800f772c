//! Reads of all columns, which the Rust client and the API node decode from the stored row.

use twofold_client::{Cluster as Client, Column, ColumnType, Isolation, Lock, NewTable, Table, Value};
use twofold_cluster_tests::Cluster;
use twofold_grpc::v1::{self as pb, twofold_client::TwofoldClient, value::Kind};

use crate::sql_session::Session;

/// The first two rows predate the last two columns. Odd rows have a value that is stored in parts.
const ROWS: i64 = 4;

fn data(id: i64) -> Vec<u8> {
    vec![id as u8; if id % 2 == 1 { 3 << 20 } else { 10 }]
}

fn values(id: i64) -> Vec<Value> {
    let (limit, note) = if id < 2 { (5, Value::Null) } else { (-id, "new".into()) };
    vec![data(id).into(), "é".into(), Value::Int(id), Value::Int(limit), note]
}

async fn fill(client: &Client) -> [Table; 2] {
    let table = NewTable::new("files")
        .column(Column::new("data", ColumnType::Binary { max_bytes: u32::MAX }))
        .column(Column::new("owner", ColumnType::Text { max_chars: 5 }))
        .column(Column::new("id", ColumnType::I64));
    let before = client.create_table(table.primary_key(["owner", "id"])).await.unwrap();
    let insert = async |table: &Table, id| {
        let names = table.definition().columns.iter().map(|column| column.name.as_str());
        client.run(table.insert(names.zip(values(id)))).await.unwrap();
    };
    insert(&before, 0).await;
    insert(&before, 1).await;
    let added = [
        Column::new("limit", ColumnType::I32).with_default(5),
        Column::new("note", ColumnType::Text { max_chars: 5 }).nullable(),
    ];
    let after = client.add_columns("files", added).await.unwrap();
    insert(&after, 2).await;
    insert(&after, 3).await;
    [before, after]
}

fn message(value: Value) -> pb::Value {
    let kind = match value {
        Value::Int(value) => Kind::IntValue(value),
        Value::Text(text) => Kind::TextValue(text.into()),
        Value::Binary(bytes) => Kind::BytesValue(bytes.into_owned().into()),
        _ => Kind::NullValue(true),
    };
    pb::Value { kind: Some(kind) }
}

#[test]
fn whole_rows_may_have_other_layouts_and_large_values() {
    let cluster = Cluster::start(&[]);
    crate::block_on(async {
        let client = Client::connect(cluster.management().split(',')).await.unwrap();
        let tables = fill(&client).await;
        // One more than there are, so that a row is missing.
        let keys = || (0..=ROWS).map(|id| [Value::from("é"), Value::Int(id)]);
        for table in &tables {
            let reads = || keys().map(|key| table.read(key));
            let width = table.definition().columns.len();
            let expected: Vec<_> =
                (0..=ROWS).map(|id| (id < ROWS).then(|| values(id)[..width].to_vec())).collect();
            let batch = client.batch(reads()).await.unwrap().into_iter().map(Result::unwrap).collect();
            let mut transaction = client.begin(Isolation::ReadCommitted);
            let locked = transaction.batch(reads().map(|read| read.lock(Lock::Shared))).await.unwrap();
            for outcomes in [batch, locked] {
                let rows: Vec<_> =
                    outcomes.into_iter().map(|outcome| Some(outcome.row?.into_values())).collect();
                // A failed `assert_eq!` would print megabytes.
                assert!(rows == expected, "the rows of {width} columns differ");
            }
        }

        // The API node learns of the columns before it answers a later schema change.
        Session::open(&cluster, "api1").await.done("CREATE TABLE other (id INT PRIMARY KEY)").await;
        let address = format!("http://127.0.0.1:{}", cluster.port("api1", "grpc_port"));
        let mut grpc = TwofoldClient::connect(address).await.unwrap().max_decoding_message_size(usize::MAX);
        let read = |key: [Value; 2]| {
            let read = pb::Read { key: key.map(message).into(), ..Default::default() };
            pb::Operation { table: "files".into(), kind: Some(pb::operation::Kind::Read(read)) }
        };
        let operations: Vec<_> = keys().map(read).collect();
        let names = tables[1].definition().columns.iter().map(|column| column.name.clone());
        let row = |id| pb::Row { columns: names.clone().zip(values(id).into_iter().map(message)).collect() };
        let expected: Vec<_> = (0..=ROWS)
            .map(|id| pb::Result {
                existed: id < ROWS,
                row: (id < ROWS).then(|| row(id)),
                ..Default::default()
            })
            .collect();
        for mode in [pb::Mode::Independent, pb::Mode::Transaction] {
            let request =
                pb::ExecuteRequest { operations: operations.clone(), mode: mode.into(), options: None };
            assert!(grpc.execute(request).await.unwrap().into_inner().results == expected, "{mode:?}");
        }
        let request =
            pb::SessionRequest { begin: true, operations: operations.clone(), ..Default::default() };
        let mut session = grpc.session(tokio_stream::once(request)).await.unwrap().into_inner();
        assert!(session.message().await.unwrap().unwrap().results == expected, "Session");
        let read = Some(pb::snapshot_request::Read::Rows(pb::snapshot_request::Rows { operations }));
        let mut snapshot =
            grpc.snapshot(tokio_stream::once(pb::SnapshotRequest { read })).await.unwrap().into_inner();
        assert!(snapshot.message().await.unwrap().unwrap().done);
        assert!(snapshot.message().await.unwrap().unwrap().results == expected, "Snapshot");
    });
}
