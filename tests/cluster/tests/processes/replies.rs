//! Replies during a failover. Each connection counts in rows of its own, so every reply is predictable.

use std::{
    io::{BufRead, BufReader, Write},
    net::TcpStream,
    sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed},
    thread,
};

use tokio::runtime::Handle;
use tokio_stream::StreamExt;
use twofold_client::Cluster as Client;
use twofold_cluster_tests::{Cluster, eventually};
use twofold_grpc::v1::{self as pb, twofold_client::TwofoldClient, value::Kind::IntValue};

use crate::{bad_input::text, metrics::figure};

/// Connections for each of memcached, gRPC, SQL and the Rust client.
const CONNECTIONS: i64 = 16;
/// Not every kill falls between a commit and its answer, so nodes are killed until this many answers were lost.
const RECOVERED_MIN: u64 = 10;
const KILLS_MAX: usize = 60;
/// Too large for the replicas to keep as a result.
const LARGE: usize = 20_000;
const APPLIED: &str = "SERVER_ERROR the write was applied, but its result was lost; do not repeat it\r\n";

type Grpc = TwofoldClient<tonic::transport::Channel>;
/// Makes the n-th request of a connection, counted from 1, and checks the reply.
type Step<'a> = Box<dyn FnMut(i64) + Send + 'a>;

fn memcached(stream: TcpStream, id: i64) -> Step<'static> {
    let mut stream = BufReader::new(stream);
    let mut expect = move |command: String, expected: String| {
        stream.get_mut().write_all(format!("{command}\r\n").as_bytes()).unwrap();
        for line in expected.lines() {
            let mut received = String::new();
            stream.read_line(&mut received).unwrap();
            if expected.len() > LARGE && received == APPLIED {
                return;
            }
            assert_eq!(received.trim_end(), line, "{command}");
        }
    };
    let value = "0".repeat(if id % 8 == 7 { LARGE } else { 1 });
    let size = value.len();
    expect(format!("set k{id} 0 0 {size}\r\n{value}"), "STORED".into());
    Box::new(move |n| match id % 4 {
        0 => expect(format!("incr k{id} 1"), n.to_string()),
        1 => expect(format!("ma k{id} v"), format!("VA {}\n{n}", n.to_string().len())),
        2 => expect(format!("mg k{id} v T900"), format!("VA {size}\n{value}")),
        _ => expect(format!("gat 900 k{id}"), format!("VALUE k{id} 0 {size}\n{value}\nEND")),
    })
}

/// Increments two rows with `return_new`, independently or in one transaction.
async fn update(grpc: &mut Grpc, id: i64, n: i64) {
    let int = |value| pb::Value { kind: Some(IntValue(value)) };
    let increment = |id| {
        let update = pb::Update {
            key: vec![int(id)],
            assignments: Some(pb::Assignments { add: [("n".into(), int(1))].into(), ..Default::default() }),
            return_new: Some(pb::Columns::default()),
            ..Default::default()
        };
        pb::Operation { table: "d.updated".into(), kind: Some(pb::operation::Kind::Update(update)) }
    };
    let mode = if id % 2 == 0 { pb::Mode::Independent } else { pb::Mode::Transaction };
    let operations = vec![increment(id), increment(id + CONNECTIONS)];
    let response = grpc.execute(pb::ExecuteRequest { operations, mode: mode.into(), options: None }).await;
    for result in response.unwrap().into_inner().results {
        assert_eq!(result.row.as_ref().map(|row| &row.columns["n"]), Some(&int(n)), "{result:?}");
    }
}

/// Upserts one or two existing rows, each of which counts as two affected rows.
async fn upsert(grpc: &mut Grpc, id: i64) {
    let (more, expected) =
        if id % 2 == 0 { (String::new(), 2) } else { (format!(", ({}, 0)", id + CONNECTIONS), 4) };
    let sql = format!("INSERT INTO d.upserted VALUES ({id}, 0){more} ON DUPLICATE KEY UPDATE n = n + 1");
    let mut responses = grpc.query(pb::SqlRequest { sql, ..Default::default() }).await.unwrap().into_inner();
    let mut affected = None;
    while let Some(response) = responses.next().await {
        affected = response.unwrap().outcome.map(|outcome| outcome.affected_rows);
    }
    assert_eq!(affected, Some(expected));
}

/// Increments a column of a unique index, so that even a single write has several participants.
async fn native(client: &Client, id: i64, n: i64) {
    let table = client.table("d.indexed").unwrap();
    let increment = table.update([id]).add("n", 1);
    let outcome = match id % 2 {
        0 => client.run(increment.returning_new(["n"])).await.unwrap(),
        _ => client.transaction([increment, table.read([id])]).await.unwrap().outcomes.remove(1),
    };
    assert_eq!(outcome.row.unwrap()["n"].as_integer(), Some(n.into()));
}

/// Stops the connections when the test ends, even by a panic.
struct StopOnDrop<'a>(&'a AtomicBool);

impl Drop for StopOnDrop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Relaxed);
    }
}

/// Runs every connection in a loop while data nodes are killed.
fn run_through_failovers(cluster: &Cluster, steps: Vec<Step<'_>>) {
    let (stop, requests) = (&AtomicBool::new(false), &AtomicU64::new(0));
    thread::scope(|scope| {
        let _stop = StopOnDrop(stop);
        for mut step in steps {
            scope.spawn(move || {
                for n in (1..).take_while(|_| !stop.load(Relaxed)) {
                    step(n);
                    requests.fetch_add(1, Relaxed);
                }
            });
        }
        let mut victims = ["data1", "data2"].into_iter().cycle().take(KILLS_MAX);
        while figure(cluster, "api1", "metrics_port", "twofold_client_recovered_total") < Some(RECOVERED_MIN)
        {
            let node = victims.next().expect("kills interrupt some commits");
            let target = requests.load(Relaxed) + 1000;
            eventually(|| (requests.load(Relaxed) < target).then(|| "the clients make no progress".into()));
            let pid = cluster.pid(node);
            cluster.done(&["kill", node]);
            cluster.wait_for_new_life(node, pid);
        }
    });
}

#[test]
fn every_frontend_gives_the_true_reply_when_a_data_node_is_killed() {
    let cluster = Cluster::start(&[]);
    let rows = (0..2 * CONNECTIONS).map(|id| format!("({id}, 0)")).collect::<Vec<_>>().join(", ");
    for (table, index) in [("updated", ""), ("upserted", ""), ("indexed", ", UNIQUE (n, id)")] {
        let script = format!(
            "CREATE TABLE d.{table} (id BIGINT PRIMARY KEY, n BIGINT NOT NULL{index}); INSERT INTO d.{table} VALUES {rows}"
        );
        let output = cluster.twofold(&["sql", "-e", "CREATE DATABASE IF NOT EXISTS d", "-e", &script]);
        assert!(output.status.success(), "{}", text(&output));
    }
    let address = format!("http://127.0.0.1:{}", cluster.port("api1", "grpc_port"));
    crate::block_on(async {
        let runtime = &Handle::current();
        let client = &Client::builder([cluster.management()]).name("local").connect().await.unwrap();
        let mut steps = Vec::new();
        for id in 0..CONNECTIONS {
            let channel =
                tonic::transport::Endpoint::try_from(address.clone()).unwrap().connect().await.unwrap();
            let (mut grpc, mut sql) = (Grpc::new(channel.clone()), Grpc::new(channel));
            steps.push(memcached(cluster.connect("api1", "memcached_port"), id));
            steps.push(Box::new(move |n| runtime.block_on(update(&mut grpc, id, n))));
            steps.push(Box::new(move |_| runtime.block_on(upsert(&mut sql, id))));
            steps.push(Box::new(move |n| runtime.block_on(native(client, id, n))));
        }
        run_through_failovers(&cluster, steps);
        client.clone().close().await;
    });
}
