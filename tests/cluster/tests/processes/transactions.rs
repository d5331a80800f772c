//! Snapshots, lock order and large transactions, through the Rust client and gRPC.

use std::sync::{
    Arc,
    atomic::{AtomicBool, Ordering},
};

use tokio::{sync::mpsc, task::JoinHandle};
use tokio_stream::wrappers::ReceiverStream;
use twofold_client::{
    Cluster as Client, Column, ColumnType, ErrorCode, Isolation, NewTable, Snapshot, Table, Value,
};
use twofold_cluster_tests::Cluster;
use twofold_grpc::v1::{self as pb, snapshot_request::Read, twofold_client::TwofoldClient, value::Kind};
use twofold_proto::random::Random;

use crate::sql_session::Session;

const BALANCE: i64 = 100;

async fn bank(cluster: &Cluster, accounts: i64) -> (Client, Table) {
    let client = Client::connect(cluster.management().split(',')).await.unwrap();
    let columns = NewTable::new("bank")
        .column(Column::new("id", ColumnType::I64))
        .column(Column::new("balance", ColumnType::I64));
    let table =
        client.create_table(columns.primary_key(["id"]).index("by_balance", ["balance"])).await.unwrap();
    let ids: Vec<i64> = (0..accounts).collect();
    for ids in ids.chunks(2000) {
        client
            .transaction(ids.iter().map(|&id| table.insert([("id", id.into()), ("balance", BALANCE.into())])))
            .await
            .unwrap();
    }
    (client, table)
}

/// Moves money between random accounts until `stop` is set.
fn transfer(client: &Client, table: &Table, accounts: i64, stop: &Arc<AtomicBool>) -> JoinHandle<()> {
    let (client, table, stop) = (client.clone(), table.clone(), stop.clone());
    tokio::spawn(async move {
        let mut random = Random::new(1);
        while !stop.load(Ordering::Relaxed) {
            let changes = [-1i64, 1]
                .map(|amount| table.update([random.below(accounts as u64) as i64]).add("balance", amount));
            // It is atomic whether or not it fails.
            _ = client.transaction(changes).await;
        }
    })
}

async fn balances(snapshot: &Snapshot, table: &Table) -> Vec<(i64, i64)> {
    let mut rows = snapshot.scan(table).by_index("by_balance", [0i64; 0]).rows().unwrap();
    let mut all = Vec::new();
    while let Some(row) = rows.next().await.unwrap() {
        let [Value::Int(id), Value::Int(balance)] = row.into_values()[..] else { panic!("two integers") };
        all.push((id, balance));
    }
    all
}

#[test]
fn a_snapshot_stays_the_same_through_a_failover_and_a_rejoin() {
    const ACCOUNTS: i64 = 5000;
    let cluster = Arc::new(Cluster::start(&[]));
    crate::block_on(async {
        let (client, table) = bank(&cluster, ACCOUNTS).await;
        let stop = Arc::new(AtomicBool::new(false));
        let transfers = transfer(&client, &table, ACCOUNTS, &stop);
        for node in ["data1", "data2"] {
            for _ in 0..20 {
                let fresh = balances(&client.snapshot().await.unwrap(), &table).await;
                assert_eq!(fresh.iter().map(|(_, balance)| balance).sum::<i64>(), ACCOUNTS * BALANCE);
            }
            let snapshot = client.snapshot().await.unwrap();
            let before = balances(&snapshot, &table).await;
            let (former, cluster) = (cluster.pid(node), cluster.clone());
            let restart = tokio::task::spawn_blocking(move || {
                cluster.done(&["kill", node]);
                cluster.wait_for_new_life(node, former);
                cluster.wait();
            });
            let mut is_last = false;
            while !std::mem::replace(&mut is_last, restart.is_finished()) {
                assert!(balances(&snapshot, &table).await == before, "while {node} restarts");
            }
            restart.await.unwrap();
            for &(id, balance) in before.iter().step_by(100) {
                assert_eq!(
                    snapshot.run(table.read([id])).await.unwrap().row.unwrap()["balance"],
                    Value::Int(balance)
                );
            }
            assert!(balances(&client.snapshot().await.unwrap(), &table).await != before, "transfers went on");
            assert_eq!(snapshot.run(table.delete([1i64])).await.unwrap_err().code(), ErrorCode::Malformed);
        }
        stop.store(true, Ordering::Relaxed);
        transfers.await.unwrap();
    });
}

#[test]
fn a_grpc_snapshot_ignores_later_commits() {
    let cluster = Cluster::start(&[]);
    crate::block_on(async {
        let (client, table) = bank(&cluster, 3).await;
        // The API node learns of the table before it answers a later schema change.
        Session::open(&cluster, "api1").await.done("CREATE TABLE other (id INT PRIMARY KEY)").await;
        let address = format!("http://127.0.0.1:{}", cluster.port("api1", "grpc_port"));
        let (requests, receiver) = mpsc::channel(2);
        let mut api = TwofoldClient::connect(address).await.unwrap();
        let mut responses = api.snapshot(ReceiverStream::new(receiver)).await.unwrap().into_inner();
        assert!(responses.message().await.unwrap().unwrap().done);
        client.transaction([table.delete([0i64]), table.update([1i64]).add("balance", 5)]).await.unwrap();

        let int = |number| pb::Value { kind: Some(Kind::IntValue(number)) };
        let read = pb::operation::Kind::Read(pb::Read { key: vec![int(0)], ..Default::default() });
        let operations = vec![pb::Operation { table: "bank".into(), kind: Some(read) }];
        let scan = pb::ScanRequest { table: "bank".into(), ..Default::default() };
        for read in [Read::Rows(pb::snapshot_request::Rows { operations }), Read::Scan(scan)] {
            requests.send(pb::SnapshotRequest { read: Some(read) }).await.unwrap();
        }
        drop(requests);
        assert!(responses.message().await.unwrap().unwrap().results[0].existed);
        let mut found = Vec::new();
        while let Some(response) = responses.message().await.unwrap() {
            found.extend(
                response.scan.into_iter().flat_map(|scan| scan.rows).map(|row| row.values[1].clone()),
            );
        }
        assert_eq!(found, vec![int(BALANCE); 3]);
    });
}

#[test]
fn only_real_deadlocks_abort() {
    let cluster = Cluster::start(&[]);
    crate::block_on(async {
        let (client, table) = bank(&cluster, 6).await;
        let ascending = |seed| {
            let (client, table, mut random) = (client.clone(), table.clone(), Random::new(seed));
            tokio::spawn(async move {
                for _ in 0..100 {
                    let ids: Vec<i64> = (0..6).filter(|_| random.one_in(2)).collect();
                    let mut transaction = client.begin(Isolation::ReadCommitted);
                    for ids in ids.chunks(1 + random.below(3) as usize) {
                        transaction
                            .batch(ids.iter().map(|&id| table.update([id]).add("balance", 1)))
                            .await
                            .unwrap();
                    }
                    transaction.commit().await.unwrap();
                }
            })
        };
        for task in (0..8).map(ascending).collect::<Vec<_>>() {
            task.await.unwrap();
        }

        for other in 1..6i64 {
            let add = |id: i64| table.update([id]).add("balance", 1);
            let (mut older, mut younger) =
                (client.begin(Isolation::ReadCommitted), client.begin(Isolation::ReadCommitted));
            older.run(add(0)).await.unwrap();
            younger.run(add(other)).await.unwrap();
            let second = add(other);
            let older = tokio::spawn(async move { older.run(second).await.map(|_| older) });
            assert_eq!(younger.run(add(0)).await.unwrap_err().code(), ErrorCode::Deadlock);
            older.await.unwrap().unwrap().commit().await.unwrap();
        }
    });
}

#[test]
fn a_large_transaction_is_atomic_and_limited_by_its_setting() {
    const ROWS: i64 = 150_000;
    let cluster = Cluster::start(&[]);
    crate::block_on(async {
        let (client, _) = bank(&cluster, ROWS).await;
        let pids = ["data1", "data2"].map(|node| cluster.pid(node));
        let mut session = Session::open(&cluster, "api1").await;
        session.done("CREATE TABLE copy (id BIGINT PRIMARY KEY, balance BIGINT, pad CHAR(250))").await;
        session.done("INSERT INTO copy SELECT id, balance, REPEAT('x', 250) FROM bank").await;
        session.done("UPDATE copy SET balance = balance + 1").await;
        let total = format!("{ROWS},101,101");
        let check = "SELECT COUNT(*), MIN(balance), MAX(balance) FROM copy";
        assert_eq!(session.done(check).await, total);

        assert!(cluster.twofold(&["config", "set", "transaction_memory", "1MiB"]).status.success());
        let copy = client.table("copy").unwrap();
        // The setting reaches the data nodes a moment after the command returns.
        let error = loop {
            let mut transaction = client.begin(Isolation::ReadCommitted);
            match transaction.batch((0..16_000i64).map(|id| copy.update([id]).add("balance", 1))).await {
                Ok(_) => transaction.rollback().await.unwrap(),
                Err(error) => break error,
            }
        };
        assert!(error.to_string().contains("transaction_memory"), "{error}");
        assert!(session.query("UPDATE copy SET balance = 0").await.is_err());
        assert_eq!(session.done(check).await, total);
        assert_eq!(["data1", "data2"].map(|node| cluster.pid(node)), pids);
    });
}
