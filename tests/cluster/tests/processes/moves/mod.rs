//! Adding and removing node groups, and moving partitions.

mod under_load;

use std::process::Command;

use serde_json::Value;
use twofold_cluster_tests::{Cluster, binary, eventually};

use crate::{
    backup_commands::{ONE_NODE, Running, rows, sql},
    bad_input::text,
    follower::{self, Follower},
    sql_session::Session,
    upgrade,
};

/// Runs `twofold`, and checks its exit code and a part of its output.
#[track_caller]
fn expect(cluster: &Cluster, words: &str, code: i32, expected: &str) {
    let output = cluster.twofold(&words.split(' ').collect::<Vec<_>>());
    assert!(
        output.status.code() == Some(code) && text(&output).contains(expected),
        "{words}: {}",
        text(&output)
    );
}

/// Starts a command of `twofold cluster`.
fn start(cluster: &Cluster, words: &str) -> Running {
    Running::start(
        Command::new(binary("twofold")).args(["cluster", "--dir"]).arg(cluster.dir()).args(words.split(' ')),
    )
}

fn status(cluster: &Cluster) -> Value {
    let output = cluster.twofold(&["rebalance", "status", "--json"]);
    serde_json::from_slice(&output.stdout).unwrap_or_else(|_| panic!("{}", text(&output)))
}

/// The ID and the number of partitions of each group.
fn partitions(cluster: &Cluster) -> Vec<[u64; 2]> {
    let pair = |group: &Value| {
        [&group["id"], &group["current"]["partitions"]].map(|number| number.as_u64().unwrap())
    };
    status(cluster)["groups"].as_array().unwrap().iter().map(pair).collect()
}

fn wait_for_change(cluster: &Cluster, is_awaited: impl Fn(&Value) -> bool) {
    eventually(|| {
        Some(status(cluster)).filter(|status| !is_awaited(&status["change"])).map(|status| status.to_string())
    });
}

const NUMBERS: &str = "WITH RECURSIVE n (i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < 500)";

#[test]
fn statements_snapshots_and_streams_continue_while_the_first_group_is_replaced() {
    let cluster = Cluster::start(&[]);
    let total = partitions(&cluster)[0][1];
    sql(
        &cluster,
        &format!(
            "CREATE TABLE kinds (id INT PRIMARY KEY) COMMENT 'twofold=FULLY_REPLICATED'; INSERT INTO kinds {NUMBERS} SELECT i FROM n;
             CREATE TABLE t (id INT PRIMARY KEY, u INT UNIQUE, kind INT, v INT, KEY (v), FOREIGN KEY (kind) REFERENCES kinds (id))"
        ),
    );
    let mut stream = Follower::start(&cluster, &["api1"], &["--table", "t"]);
    sql(&cluster, &format!("INSERT INTO t {NUMBERS} SELECT i, i, i, 0 FROM n"));
    let consumer = std::thread::spawn(move || stream.until(|line| line["key"]["id"] == 0));
    let mut updates = 0;
    crate::block_on(async {
        let (mut reader, mut writer) =
            (Session::open(&cluster, "api1").await, Session::open(&cluster, "api1").await);
        reader.done("START TRANSACTION WITH CONSISTENT SNAPSHOT").await;
        for command in ["add-group", "remove-group 0"] {
            let mut change = start(&cluster, command);
            while !change.has_ended() {
                writer
                    .done(&format!(
                        "UPDATE t SET v = v + 1 WHERE u IN ({0}, {0} + 250)",
                        updates / 2 % 250 + 1
                    ))
                    .await;
                updates += 2;
                let join = "SELECT COUNT(*), CAST(SUM(v) AS SIGNED) FROM t JOIN kinds ON kinds.id = kind WHERE v >= 0";
                assert_eq!(writer.done(join).await, format!("500,{updates}"));
            }
            change.exits(0);
            if command == "add-group" {
                assert_eq!(partitions(&cluster), [[0, total / 2], [1, total / 2]]);
                assert_eq!(reader.done("SELECT COUNT(*), MAX(v) FROM t").await, "500,0");
                reader.done("COMMIT").await;
            }
        }
        assert_eq!(writer.query("INSERT INTO t VALUES (0, 7, 7, 0)").await, Err(1062));
        assert_eq!(writer.query("DELETE FROM kinds WHERE id = 7").await, Err(1451));
        writer.done("INSERT INTO t VALUES (0, 0, 1, 0)").await;
    });
    let changes = consumer.join().unwrap();
    assert_eq!(changes.iter().filter(|line| line.get("row").is_some()).count(), 501 + updates);
    assert!(!cluster.file("data1").exists());

    cluster.done(&["stop"]);
    cluster.done(&["start"]);
    expect(&cluster, "status", 0, "cluster is healthy: 2 of 2");
    assert_eq!(partitions(&cluster), [[1, total]]);
    assert_eq!(follower::replay(&changes), follower::sql(&cluster, "SELECT * FROM t ORDER BY id"));
}

#[test]
fn an_autocommit_statement_that_loses_its_locks_is_repeated() {
    let cluster = Cluster::start(&["--data-nodes", "2", "--replicas", "1"]);
    sql(
        &cluster,
        &format!(
            "CREATE TABLE t (id INT PRIMARY KEY, v INT); INSERT INTO t {NUMBERS} SELECT i, 0 FROM n WHERE i <= 50;
             CREATE TRIGGER slow BEFORE UPDATE ON t FOR EACH ROW DO SLEEP(0.001)"
        ),
    );
    let (mut change, mut updates) = (start(&cluster, "remove-group 0"), 0);
    while !change.has_ended() {
        sql(&cluster, &"UPDATE t SET v = v + 1;".repeat(5));
        updates += 5;
    }
    change.exits(0);
    assert_eq!(rows(&cluster, "SELECT DISTINCT v FROM t"), updates.to_string());
}

#[test]
fn rows_deleted_while_their_partition_was_away_stay_deleted_after_a_restart() {
    let cluster = Cluster::start(&["--data-nodes", "2", "--replicas", "1"]);
    sql(&cluster, &format!("CREATE TABLE t (id INT PRIMARY KEY); INSERT INTO t {NUMBERS} SELECT i FROM n"));
    expect(&cluster, "group drain 0", 0, "finished");
    sql(&cluster, "DELETE FROM t WHERE id > 100");
    expect(&cluster, "group drain 1", 0, "finished");
    cluster.done(&["stop"]);
    cluster.done(&["start"]);
    assert_eq!(rows(&cluster, "SELECT COUNT(*) FROM t"), "100");
}

#[test]
fn bad_requests_are_refused_and_a_change_can_be_controlled() {
    let cluster = Cluster::start(ONE_NODE);
    let total = partitions(&cluster)[0][1];
    sql(
        &cluster,
        &format!(
            "CREATE TABLE t (id INT PRIMARY KEY, v TEXT); INSERT INTO t {NUMBERS} SELECT i, REPEAT('x', 4000) FROM n"
        ),
    );
    let address = format!("127.0.0.1:{}", cluster.port("data1", "port") + 1);
    for (words, expected) in [
        ("group remove 0", "is the last one"),
        ("group remove 7", "there is no node group 7"),
        (&format!("group add 11={address}"), "11"),
        (&format!("group add {address} {address}"), "needs exactly 1 data node"),
        ("rebalance --rate fast", "invalid rate"),
        ("rebalance pause", "no partitions are being moved"),
    ] {
        expect(&cluster, words, 1, expected);
    }
    expect(&cluster, &format!("group add {address} --workers 1"), 0, "node group 1 was added");
    expect(&cluster, "rebalance", 1, "it is incomplete, with 0 of 1");
    cluster.done(&["restart", "data2"]);
    expect(&cluster, "rebalance --dry-run", 0, &format!("{} partitions to move", total / 2));
    expect(&cluster, "rebalance move 3 --to 1", 0, "finished moving partition 3");
    assert_eq!(partitions(&cluster), [[0, total - 1], [1, 1]]);

    let mut removal = start(&cluster, "remove-group 0 --rate 1KiB");
    removal.wait_for("to move");
    expect(&cluster, "rebalance", 1, "removing node group 0 is in progress");
    expect(&cluster, "rebalance pause", 0, "paused");
    wait_for_change(&cluster, |change| change["activity"] == "paused");
    expect(&cluster, "rebalance resume", 0, "resumed");
    expect(&cluster, "rebalance cancel", 0, "cancelled");
    assert!(removal.exits(1).contains("removing node group 0 was cancelled"));
    assert_eq!(rows(&cluster, "SELECT SUM(LENGTH(v)) FROM t"), "2000000");
}

#[test]
fn data_of_release_0_1_0_moves_after_finalizing() {
    let cluster = upgrade::open("0.1.0");

    cluster.done(&["remove-group", "0"]);
    upgrade::check(&cluster, "0.1.0");
}
