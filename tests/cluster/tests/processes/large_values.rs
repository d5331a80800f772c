//! Values that are stored in parts, through SQL, gRPC and the Rust client.

use std::time::Duration;

use twofold_client::{
    Cluster as Client, Column, ColumnType, Comparison, Condition, ErrorCode, Isolation, NewTable, Table,
    Value, ValueRef,
};
use twofold_cluster_tests::{Cluster, PATIENCE};
use twofold_grpc::v1::{self as pb, twofold_client::TwofoldClient, value::Kind};
use twofold_proto::limits::VALUE_BYTES_MAX;

use crate::{sql_locks::test, sql_session::Session};

const MIB: usize = 1 << 20;

/// Bytes in which no two parts are equal.
fn bytes(seed: u8, length: usize) -> Vec<u8> {
    let mut bytes = vec![seed; length];
    for (number, page) in bytes.chunks_exact_mut(1000).enumerate() {
        page[..8].copy_from_slice(&(number as u64).to_le_bytes());
    }
    bytes
}

async fn files(cluster: &Cluster) -> (Client, Table) {
    let client = Client::connect(cluster.management().split(',')).await.unwrap();
    let table = NewTable::new("files")
        .column(Column::new("id", ColumnType::I64))
        .column(Column::new("tag", ColumnType::I64).with_default(0))
        .column(Column::new("data", ColumnType::Binary { max_bytes: u32::MAX }).nullable());
    let table = client.create_table(table.primary_key(["id"]).index("by_tag", ["tag"])).await.unwrap();
    (client, table)
}

fn row(id: i64, data: &[u8]) -> [(&str, ValueRef<'_>); 2] {
    [("id", id.into()), ("data", ValueRef::Binary(data.into()))]
}

async fn holds(client: &Client, table: &Table, id: i64, data: &[u8]) -> bool {
    client.run(table.read([id])).await.unwrap().row.is_some_and(|row| row["data"].as_bytes() == Some(data))
}

/// The memory of a table on all data nodes, in whole MiB.
async fn memory(session: &mut Session, table: &str) -> usize {
    let query = format!("SELECT memory_bytes FROM twofold.TABLES WHERE table_name = '{table}'");
    session.done(&query).await.parse::<usize>().unwrap() / MIB
}

#[test]
fn the_largest_value_survives_a_failover_and_a_restart() {
    let cluster = Cluster::start(&[]);
    let data = bytes(1, VALUE_BYTES_MAX);
    crate::block_on(async {
        let (client, table) = files(&cluster).await;
        let address = format!("http://127.0.0.1:{}", cluster.port("api1", "grpc_port"));
        // The API node learns of the table before it answers a later schema change.
        Session::open(&cluster, "api1").await.done("CREATE TABLE other (id INT PRIMARY KEY)").await;
        let values = [("id", Kind::IntValue(1)), ("data", Kind::BytesValue(data.clone().into()))];
        let row = values.map(|(name, kind)| (name.to_owned(), pb::Value { kind: Some(kind) })).into();
        let kind = Some(pb::operation::Kind::Insert(pb::Insert { row, ..Default::default() }));
        let operations = vec![pb::Operation { table: "files".into(), kind }];
        let request = pb::ExecuteRequest { operations, ..Default::default() };
        let response = TwofoldClient::connect(address).await.unwrap().execute(request).await.unwrap();
        assert_eq!(response.into_inner().results[0].error, None);

        let too_long = client.run(table.update([1i64]).append("data", vec![0])).await.unwrap_err();
        assert_eq!(too_long.code(), ErrorCode::BadValue, "{too_long}");
        let former = cluster.pid("data1");
        cluster.done(&["kill", "data1"]);
        assert!(holds(&client, &table, 1, &data).await);
        cluster.wait_for_new_life("data1", former);
        cluster.wait();
    });
    cluster.done(&["stop"]);
    cluster.done(&["start"]);
    crate::block_on(async {
        let client = Client::connect(cluster.management().split(',')).await.unwrap();
        assert!(holds(&client, &client.table("files").unwrap(), 1, &data).await);
    });
}

#[test]
fn every_operation_works_on_large_values() {
    let cluster = Cluster::start(&[]);
    crate::block_on(async {
        let (client, table) = files(&cluster).await;
        let (half, first, second) = (bytes(0, 700_000), bytes(1, 3 * MIB), bytes(2, 3 * MIB));
        let is = |data: &[u8]| Condition::compare("data", Comparison::Equal, data.to_vec());

        // A row grows out of its limit, and shrinks back into it.
        client.run(table.insert(row(1, &half))).await.unwrap();
        client.run(table.update([1i64]).append("data", half.clone())).await.unwrap();
        assert!(holds(&client, &table, 1, &half.repeat(2)).await);
        let old =
            client.run(table.update([1i64]).set("data", vec![7]).returning_old(["data"])).await.unwrap();
        assert!(old.old_row.unwrap()["data"].as_bytes() == Some(&half.repeat(2)));

        client.transaction([table.insert(row(2, &first)), table.insert(row(3, &second))]).await.unwrap();
        let snapshot = client.snapshot().await.unwrap();
        assert!(!client.run(table.write(row(2, &first))).await.unwrap().changed);
        let unmet = client.run(table.update([2i64]).add("tag", 1).when(is(&second))).await.unwrap_err();
        assert_eq!(unmet.code(), ErrorCode::ConditionFalse);
        client.run(table.update([2i64]).set("data", second.clone()).when(is(&first))).await.unwrap();
        assert!(
            snapshot.run(table.read([2i64])).await.unwrap().row.unwrap()["data"].as_bytes() == Some(&first)
        );
        drop(snapshot);
        let expiring = client.run(table.update([2i64]).expire_in(Duration::from_secs(60))).await.unwrap_err();
        assert_eq!(expiring.code(), ErrorCode::NotSupported, "{expiring}");

        // A failed statement leaves nothing, and its transaction goes on.
        let mut transaction = client.begin(Isolation::ReadCommitted);
        transaction.run(table.insert(row(4, &first))).await.unwrap();
        let duplicate = transaction
            .batch([table.insert(row(5, &first)), table.insert(row(4, &second))])
            .await
            .unwrap_err();
        assert!(duplicate.code() == ErrorCode::DuplicateKey && duplicate.leaves_open(), "{duplicate}");
        assert!(
            transaction.run(table.read([4i64])).await.unwrap().row.unwrap()["data"].as_bytes()
                == Some(&first)
        );
        transaction.commit_with([table.update([4i64]).set("tag", -1)]).await.unwrap();

        let longer = Condition::compare("data", Comparison::Greater, bytes(1, 2000));
        let scans = [
            (client.scan(&table).by_index("by_tag", [0i64; 0]), vec![4, 1, 2, 3]),
            (client.scan(&table).by_index("by_tag", [0i64]).descending().when(longer).limit(2), vec![3, 2]),
            (client.scan(&table).when(Condition::compare("data", Comparison::Less, bytes(2, 2000))), vec![4]),
        ];
        for (scan, expected) in scans {
            let (mut rows, mut found) = (scan.rows().unwrap(), Vec::new());
            while let Some(row) = rows.next().await.unwrap() {
                let Value::Int(id) = row["id"] else { panic!("an integer") };
                assert!(holds(&client, &table, id, row["data"].as_bytes().unwrap()).await);
                found.push(id);
            }
            assert_eq!(found, expected);
        }

        let column = Column::new("added", ColumnType::I64).with_default(5);
        let newer = client.add_columns("files", [column]).await.unwrap();
        client.run(table.update([3i64]).add("tag", 1)).await.unwrap();
        assert!(holds(&client, &newer, 3, &second).await && holds(&client, &table, 3, &second).await);

        let mut session = Session::open(&cluster, "api1").await;
        assert_eq!(memory(&mut session, "files").await, 2 * 3 * 3, "two replicas of three values");
        client.transaction((1..=4i64).map(|id| table.delete([id]))).await.unwrap();
        tokio::time::timeout(PATIENCE, async { while memory(&mut session, "files").await > 0 {} })
            .await
            .unwrap();
    });
}

#[test]
fn sql_reads_and_writes_large_values() {
    test(async |_, mut a, mut b| {
        a.done("CREATE TABLE t (id INT PRIMARY KEY, u INT UNIQUE, body LONGTEXT, doc JSON, m MEDIUMBLOB)")
            .await;
        a.done("INSERT INTO t (id, u, body) VALUES (1, 1, 'short'), (2, 2, NULL)").await;
        // This plan is made before the table has large values.
        let search = "SELECT id FROM t WHERE body LIKE '%needle' ORDER BY id";
        assert_eq!(b.done(search).await, "");
        a.done("INSERT INTO t (id, u, body) VALUES (3, 3, CONCAT(REPEAT('é', 1500000), 'needle'))").await;
        assert_eq!(b.done(search).await, "3");
        a.done("INSERT INTO t (id, u, body) SELECT 4, 4, body FROM t WHERE id = 3").await;
        a.done("UPDATE t SET doc = CONCAT('[\"', body, '\"]') WHERE u = 4").await;
        for (query, expected) in [
            ("SELECT id, CHAR_LENGTH(body), LENGTH(body) FROM t WHERE id = 3", "3,1500006,3000006"),
            ("SELECT COUNT(body), COUNT(doc), COUNT(DISTINCT body), SUM(body IS NULL) FROM t", "3,1,2,1"),
            ("SELECT RIGHT(doc, 8) FROM t WHERE u = 4", "needle\"]"),
            ("SELECT x.id, y.id FROM t x JOIN t y ON x.body = y.body AND x.id < y.id", "3,4"),
            ("SELECT id FROM t WHERE body = CONCAT(REPEAT('É', 1500000), 'NEEDLE') ORDER BY id", "3,4"),
        ] {
            assert_eq!(b.done(query).await, expected, "{query}");
        }
        assert_eq!(a.query("UPDATE t SET m = REPEAT('x', 16777216) WHERE id = 1").await, Err(1406));
        assert_eq!(
            a.query("INSERT INTO t (id, u, body) VALUES (5, 1, REPEAT('x', 2000000))").await,
            Err(1062)
        );

        b.done("START TRANSACTION WITH CONSISTENT SNAPSHOT").await;
        a.done("DELETE FROM t WHERE LENGTH(body) > 100").await;
        assert_eq!(b.done(search).await, "3,4");
        b.done("COMMIT").await;
        tokio::time::timeout(PATIENCE, async { while memory(&mut a, "t").await > 0 {} }).await.unwrap();

        for _ in 0..2 {
            a.done("INSERT INTO t (id, m) VALUES (9, REPEAT('x', 2000000)) ON DUPLICATE KEY UPDATE m = CONCAT(m, 'y')").await;
        }
        assert_eq!(b.done("SELECT LENGTH(m) FROM t WHERE id = 9").await, "2000001");
        a.done("TRUNCATE t").await;
        a.done("REPLACE INTO t (id, m) VALUES (9, REPEAT('z', 1100000))").await;
        assert_eq!(b.done("SELECT id, LENGTH(m) FROM t").await, "9,1100000");
    });
}

#[test]
fn a_new_key_of_a_large_row_cascades() {
    test(async |_, mut a, _| {
        a.done("CREATE TABLE p (id INT PRIMARY KEY, body LONGBLOB)").await;
        a.done("CREATE TABLE c (p INT PRIMARY KEY, FOREIGN KEY (p) REFERENCES p (id) ON UPDATE CASCADE)")
            .await;
        for (id, bytes) in (1..).zip([1_100_000, 1].into_iter().chain([1_000_000; 6])) {
            a.done(&format!("INSERT INTO p VALUES ({id}, REPEAT('x', {bytes}))")).await;
        }
        a.done("INSERT INTO c SELECT id FROM p").await;
        a.done("BEGIN").await;
        assert_eq!(a.query("UPDATE p SET id = 2 WHERE id = 1").await, Err(1062));
        a.done("UPDATE p SET id = id + 10").await;
        assert_eq!(a.done("SELECT p FROM c ORDER BY p").await, "11,12,13,14,15,16,17,18");
        a.done("COMMIT").await;
        assert_eq!(a.done("SELECT SUM(LENGTH(body)) FROM p JOIN c ON p = id").await, "7100001");
    });
}

#[test]
fn a_check_on_a_large_value_allows_updates_of_other_columns() {
    test(async |_, mut a, _| {
        a.done("CREATE TABLE t (id INT PRIMARY KEY, n INT CHECK (n < 5), body LONGTEXT)").await;
        a.done("INSERT INTO t VALUES (1, 1, REPEAT('a', 2000000))").await;
        a.done("ALTER TABLE t ADD CHECK (LENGTH(body) > 0)").await;
        a.done("UPDATE t SET n = 2").await;
        assert_eq!(a.query("UPDATE t SET n = 5").await, Err(3819));
        assert_eq!(a.query("UPDATE t SET body = ''").await, Err(3819));
        assert_eq!(a.done("SELECT n, LENGTH(body) FROM t").await, "2,2000000");
    });
}
