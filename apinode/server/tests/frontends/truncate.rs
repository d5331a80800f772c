//! Requests of memcached, gRPC and the Rust client that run into a TRUNCATE.

use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpListener, TcpStream},
    task::spawn_local,
};
use twofold_apinode_server::memcached::Server;
use twofold_client::{Cluster, Column, ColumnType, ErrorCode, Isolation, NewTable, Scan, Table};
use twofold_cluster_client::request::{Answer, Request};
use twofold_grpc::v1::{
    self as pb, operation::Kind, twofold_client::TwofoldClient, value::Kind as ValueKind,
};
use twofold_proto::{config::MemcachedPrefix, message::CatalogChange};

use crate::{
    common::{Fake, serve},
    grpc,
};

fn definition() -> NewTable {
    let columns = NewTable::new("t")
        .column(Column::new("id", ColumnType::U32))
        .column(Column::new("n", ColumnType::U32));
    columns.primary_key(["id"]).index("by_n", ["n"])
}

fn insert(table: &Table, id: u32) -> twofold_client::Operation {
    table.insert([("id", id.into()), ("n", id.into())])
}

async fn count(scan: Scan) -> usize {
    let (mut rows, mut count) = (scan.rows().unwrap(), 0);
    while rows.next().await.unwrap().is_some() {
        count += 1;
    }
    count
}

#[test]
fn a_table_handle_follows_truncation_but_not_recreation() {
    twofold_runtime::thread::runtime().unwrap().block_on(async {
        let fake = Fake::new();
        let truncations = fake.truncations.clone();
        let truncate_next = |times| *truncations.lock().unwrap() = vec!["t"; times];
        let handle = fake.start();
        let cluster = Cluster::by_hand(handle.clone(), 100);
        let table = cluster.create_table(definition()).await.unwrap();
        let other = cluster.table("memcached").unwrap();

        // Only the operations on the truncated table are repeated.
        truncate_next(3);
        let results =
            cluster.batch([insert(&table, 1), other.read([&b"k"[..]]), insert(&table, 2)]).await.unwrap();
        assert_eq!(
            results.iter().map(|result| result.as_ref().unwrap().changed).collect::<Vec<_>>(),
            [true, false, true]
        );
        assert_eq!(count(cluster.scan(&table).by_index("by_n", [2])).await, 1);
        truncate_next(2);
        cluster.transaction([insert(&table, 1)]).await.unwrap();
        assert_eq!(count(cluster.scan(&table)).await, 1);
        for scan in [cluster.scan(&table), cluster.scan(&table).by_index("by_n", [1])] {
            truncate_next(1);
            assert_eq!(count(scan).await, 0);
        }

        let mut transaction = cluster.begin(Isolation::ReadCommitted);
        transaction.lock(&cluster.scan(&table).by_index("by_n", [1])).await.unwrap();
        truncate_next(1);
        assert_eq!(transaction.run(insert(&table, 1)).await.unwrap_err().code(), ErrorCode::StaleSchema);
        drop(transaction);

        cluster.drop_table("t").await.unwrap();
        cluster.create_table(definition()).await.unwrap();
        let truncated = handle.submit(Request::Change(CatalogChange::TruncateTable("t".into()).into())).await;
        assert!(matches!(truncated, Answer::Catalog(_)));
        assert_eq!(cluster.run(insert(&table, 1)).await.unwrap_err().code(), ErrorCode::NoSuchTable);
    });
}

#[test]
fn memcached_and_grpc_requests_are_repeated() {
    twofold_runtime::thread::runtime().unwrap().block_on(async {
        let fake = Fake::new();
        let truncations = fake.truncations.clone();
        let truncate_next = |name| truncations.lock().unwrap().push(name);
        let (prefix, table, key) = ("t:".into(), "t".into(), "id".into());
        fake.tables().map_keys(&[MemcachedPrefix {
            prefix,
            table,
            key,
            values: vec!["n".into()],
            flags: None,
        }]);
        let handle = fake.start();
        Cluster::by_hand(handle.clone(), 100).create_table(definition()).await.unwrap();

        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let mut stream = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        spawn_local(serve(Server::new(0, 1, 10), 0, listener, handle.clone()));
        for (table, key) in [("t", "t:1"), ("memcached", "k")] {
            truncate_next(table);
            stream.write_all(format!("set {key} 0 0 1\r\n5\r\nget {key}\r\n").as_bytes()).await.unwrap();
            let mut reply = Vec::new();
            while !reply.ends_with(b"END\r\n") {
                assert!(stream.read_buf(&mut reply).await.unwrap() > 0);
            }
            assert_eq!(
                String::from_utf8(reply).unwrap(),
                format!("STORED\r\nVALUE {key} 0 1\r\n5\r\nEND\r\n")
            );
        }

        let mut client = TwofoldClient::new(grpc::serve(handle).await);
        for mode in [pb::Mode::Independent, pb::Mode::Transaction] {
            let row =
                ["id", "n"].map(|name| (name.to_owned(), pb::Value { kind: Some(ValueKind::UintValue(1)) }));
            let insert = Kind::Insert(pb::Insert { row: row.into(), ..Default::default() });
            let operations = vec![pb::Operation { table: "t".into(), kind: Some(insert) }];
            truncate_next("t");
            let response =
                client.execute(pb::ExecuteRequest { operations, mode: mode.into(), options: None }).await;
            assert_eq!(response.unwrap().into_inner().results[0].error, None);
        }
        truncate_next("t");
        let scan = client.scan(pb::ScanRequest { table: "t".into(), ..Default::default() }).await;
        let mut responses = scan.unwrap().into_inner();
        while let Some(response) = responses.message().await.unwrap() {
            assert!(response.rows.is_empty());
        }
    });
}
