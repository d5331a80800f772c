//! The change stream, through `twofold changes`, gRPC and the Rust client.

use std::{
    process::Command,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use serde_json::{Value, json};
use tokio::time::{sleep, timeout};
use tonic::transport::{Channel, Endpoint};
use twofold_client::{
    Cluster as Client, ErrorCode,
    changes::{Change, Field, Filter, Origin, RowKind},
};
use twofold_cluster_tests::{Cluster, binary, eventually, run};
use twofold_grpc::v1::{SubscribeRequest, changes_client::ChangesClient, subscribe_response::Event};

use crate::{
    follower::{Follower, replay, sql},
    metrics::figure,
};

/// Each line's action or type, with the name of its object.
fn summary(lines: &[Value]) -> String {
    let words = |line: &Value| match line.get("action") {
        Some(action) => format!("{action} {}", line["name"]),
        None => format!("{} {}", line["type"], line["table"]),
    };
    let changes = lines.iter().filter(|line| line.get("token").is_none());
    changes.map(words).collect::<Vec<_>>().join(", ").replace('"', "")
}

fn assert_refused(cluster: &Cluster, arguments: &[&str], code: i32, message: &str) {
    let output = cluster.twofold(&[&["changes"], arguments].concat());
    let has_message = String::from_utf8_lossy(&output.stderr).contains(message);
    assert!(has_message && output.status.code() == Some(code), "{arguments:?}: {output:?}");
}

/// The steps share a cluster to save time.
#[test]
fn rows_and_schema_changes_are_delivered() {
    let cluster = Cluster::start(&[]);
    every_type_is_exact(&cluster);
    a_respelled_key_is_deleted_and_written(&cluster);
    schema_changes_hide_internal_steps(&cluster);
    large_values_are_whole_or_reported(&cluster);
    privileges_apply(&cluster);
    crate::block_on(small_partitions_share_responses(&cluster));
    crate::block_on(messages_and_subscriptions_are_limited(&cluster));

    let output = run(Command::new(binary("twofold-bench"))
        .args(["changes", "--mgm", &cluster.management(), "--threads", "1"])
        .args(["--warm-up", "0", "--measure", "0.5"]));
    assert!(output.status.success(), "{output:?}");
}

fn every_type_is_exact(cluster: &Cluster) {
    let wide = format!("-{}.{}", "9".repeat(35), "1".repeat(30));
    let cases = [
        ("VARCHAR(9)", "'Émile'", json!("Émile")),
        ("DECIMAL(10,2)", "-12.5", json!("-12.50")),
        ("DECIMAL(30,1)", "12345678901234567890123.4", json!("12345678901234567890123.4")),
        ("DECIMAL(65,30)", &wide, json!(wide)),
        ("BIGINT", "-9223372036854775808", json!("-9223372036854775808")),
        ("BIGINT UNSIGNED", "18446744073709551615", json!("18446744073709551615")),
        ("INT(5) ZEROFILL", "7", json!(7)),
        ("BOOL", "TRUE", json!(1)),
        ("BIT(3)", "b'101'", json!(5)),
        ("BIT(64)", "x'ffffffffffffffff'", json!("18446744073709551615")),
        ("FLOAT", "0.1", json!(0.1)),
        ("DOUBLE", "1.23456789012", json!(1.23456789012)),
        ("DATE", "'1000-02-28'", json!("1000-02-28")),
        ("DATETIME(6)", "'9999-12-31 23:59:59.999999'", json!("9999-12-31 23:59:59.999999")),
        ("TIMESTAMP(1)", "'2026-01-01 02:00:00.5'", json!("2026-01-01 00:00:00.5")),
        ("TIME", "'-838:59:59'", json!("-838:59:59")),
        ("YEAR", "2026", json!(2026)),
        ("ENUM('x','y')", "2", json!("y")),
        ("SET('x','y')", "'y,x'", json!("x,y")),
        ("JSON", r#"'{"b":1,"a":[null]}'"#, json!(r#"{"a": [null], "b": 1}"#)),
        ("BINARY(3)", "x'ff'", json!("/wAA")),
        ("CHAR(5)", r#"'"\n '"#, json!("\"\n")),
        ("TEXT", "NULL", json!(null)),
    ];
    let columns: String = cases.iter().enumerate().map(|(at, case)| format!("c{at} {}, ", case.0)).collect();
    let row: Value = cases.iter().enumerate().map(|(at, case)| (format!("c{at}"), case.2.clone())).collect();
    let insert =
        format!("SET time_zone = '+02:00'; INSERT INTO v VALUES ({})", cases.map(|case| case.1).join(", "));
    sql(cluster, &format!("CREATE TABLE v ({columns} PRIMARY KEY (c1, c0), KEY ((c6 + 1))); {insert}"));
    let mut follower = Follower::start(cluster, &["api1"], &["--copy", "--table", "v"]);
    sql(cluster, &format!("DELETE FROM v WHERE c0 = 'emile' AND c1 = -12.5; {insert}"));
    follower.until(|line| line["type"] == "write");
    assert_eq!(summary(&follower.log), "existing v, copy v, delete v, write v");
    for line in follower.log.iter().filter(|line| line["table"] == "v") {
        assert_eq!(line["key"], json!({ "c0": "Émile", "c1": "-12.50" }));
        assert_eq!(line.get("row"), (line["type"] != "delete").then_some(&row));
        assert_eq!(line["time"].is_string(), line["type"] != "copy");
    }
}

fn a_respelled_key_is_deleted_and_written(cluster: &Cluster) {
    sql(cluster, "CREATE TABLE k (k VARCHAR(9) PRIMARY KEY, n INT)");
    let mut follower = Follower::start(cluster, &["api1"], &["--table", "k"]);
    let steps = [
        ("INSERT INTO k VALUES ('ab', 0); UPDATE k SET n = 1", "write ab, write ab"),
        ("UPDATE k SET k = 'Ab'", "delete ab, write Ab"),
        ("REPLACE INTO k VALUES ('aB', 2)", "delete Ab, write aB"),
        (
            "BEGIN; DELETE FROM k; INSERT INTO k VALUES ('AB', 3); UPDATE k SET n = 4; COMMIT",
            "delete aB, write AB",
        ),
        ("BEGIN; UPDATE k SET k = 'ab'; DELETE FROM k; COMMIT", "delete AB"),
        ("INSERT INTO k VALUES ('ab', 9)", "write ab"),
    ];
    sql(cluster, &steps.map(|step| step.0).join("; "));
    follower.until(|line| line["row"]["n"] == 9);
    let rows = follower.log.iter().filter(|line| line["table"] == "k");
    let seen: Vec<String> = rows.map(|line| format!("{} {}", line["type"], line["key"]["k"])).collect();
    assert_eq!(seen.join(", ").replace('"', ""), steps.map(|step| step.1).join(", "));
}

fn schema_changes_hide_internal_steps(cluster: &Cluster) {
    let mut follower = Follower::start(cluster, &["api1"], &["--database", "d"]);
    for (statements, expected) in [
        ("CREATE DATABASE d; CREATE TABLE d.t (a INT); INSERT INTO d.t VALUES (1)", "created d.t, write d.t"),
        (
            "CREATE TEMPORARY TABLE d.x SELECT 1 a; ALTER TABLE d.t ADD b DECIMAL(3,1) DEFAULT 2",
            "altered d.t",
        ),
        ("CREATE UNIQUE INDEX u ON d.t (a)", "altered d.t"),
        ("ALTER TABLE d.t MODIFY a VARCHAR(5)", "replaced d.t, write d.t"),
        ("RENAME TABLE d.t TO d.u", "renamed d.u"),
        ("RENAME TABLE d.u TO outside", "dropped d.u"),
        ("RENAME TABLE outside TO d.t", "created d.t, write d.t"),
        ("TRUNCATE d.t", "truncated d.t"),
        ("CREATE VIEW d.v AS SELECT a FROM d.t; CREATE PROCEDURE d.p() DO 1", "created d.v, created d.p"),
        ("ALTER TABLE d.t RENAME COLUMN b TO c", "altered d.t"),
        ("CREATE TRIGGER d.g BEFORE INSERT ON d.t FOR EACH ROW DO 1", "created d.g"),
        ("DROP TABLE d.t", "dropped d.g, dropped d.t"),
    ] {
        // Whether a joining table's row is a copy depends on the epoch in which it was written.
        let summary = |lines: &[Value]| summary(lines).replace("copy", "write");
        sql(cluster, statements);
        let last = expected.rsplit(", ").next().unwrap();
        assert_eq!(summary(&follower.until(|line| summary(std::slice::from_ref(line)) == last)), expected);
    }
    let first = |member: &str, value: &str| follower.log.iter().find(|line| line[member] == value).unwrap();
    assert!(first("type", "write")["key"]["twofold_row_id"].is_string());
    assert_eq!(first("action", "altered")["columns"][2]["initial_value"], "2.0");
    assert_eq!(first("action", "renamed")["old_name"], "d.t");
    assert!(first("action", "replaced")["definition"].as_str().unwrap().contains("`a` varchar(5)"));
}

fn large_values_are_whole_or_reported(cluster: &Cluster) {
    sql(cluster, "CREATE TABLE big (id INT PRIMARY KEY, n INT, t LONGTEXT)");
    let mut live = Follower::start(cluster, &["api1"], &["--table", "big"]);
    let (start, text) = (live.token(), "é".repeat(600_000));
    for (n, statement) in
        ["INSERT INTO big VALUES (1, 0, REPEAT('é', 600000))", "UPDATE big SET n = 1"].iter().enumerate()
    {
        sql(cluster, statement);
        assert!(live.until(|line| line["row"]["n"] == n)[0]["row"]["t"] == text);
    }
    sql(cluster, "DELETE FROM big");
    let late = Follower::start(cluster, &["api1"], &["--table", "big", "--after", &start])
        .until(|line| line["type"] == "delete");
    assert!(late[0]["row"]["t"] == text, "redo has the value");
    assert_eq!((&late[1]["row"], &late[1]["unavailable"]), (&json!({ "id": 1, "n": 1 }), &json!(["t"])));
}

fn privileges_apply(cluster: &Cluster) {
    sql(cluster, "CREATE TABLE d.open (id INT PRIMARY KEY); CREATE TABLE d.secret LIKE d.open");
    sql(cluster, "CREATE USER ann; GRANT SELECT ON d.open TO ann; GRANT INSERT ON d.* TO ann");
    let follow =
        |arguments: &[&str]| Follower::start(cluster, &["api1"], &[&["--user", "ann"], arguments].concat());
    let (mut all, mut named) = (follow(&[]), follow(&["--table", "d.open"]));
    sql(cluster, "INSERT INTO d.secret VALUES (1); INSERT INTO d.open VALUES (1)");
    all.until(|line| line["type"] == "write");
    let token = all.token();
    let unsigned = token.split_once('.').unwrap().0;
    let forged = format!("{unsigned}.{}", named.token().split_once('.').unwrap().1);
    for (arguments, message) in [
        (&["--user", "ann", "--table", "d.secret"][..], "needs SELECT"),
        (&["--user", "ann", "--database", "mysql"], "no access"),
        (&["--user", "ann", "--after", unsigned], "not issued"),
        (&["--user", "ann", "--after", &forged], "not issued"),
        (&["--after", ""], "invalid resume token"),
        (&["--table", "mysql.token_key"], "no access"),
        (&["--table", "d.missing"], "does not exist"),
        (&["--table", "d.v"], "is a view"),
    ] {
        assert_refused(cluster, arguments, 1, message);
    }

    sql(cluster, "GRANT SELECT ON d.secret TO ann; INSERT INTO d.secret VALUES (2)");
    assert!(all.exit().1.contains("privileges have changed"));
    assert_eq!(summary(&all.log), "existing d.open, write d.open");
    assert_refused(cluster, &["--user", "ann", "--after", &token], 3, "TF-1026");
    sql(cluster, "INSERT INTO d.open VALUES (2)");
    let is_second = |line: &Value| line["key"]["id"] == 2;
    named.until(is_second);
    assert_eq!(summary(&follow(&["--table", "d.open", "--after", &token]).until(is_second)), "write d.open");

    let mut other = follow(&["--table", "d.secret"]);
    sql(cluster, "REVOKE SELECT ON d.open FROM ann; INSERT INTO d.open VALUES (3)");
    assert!(named.exit().1.contains("needs SELECT"));
    assert_eq!(summary(&named.log), "existing d.open, write d.open, write d.open");
    sql(cluster, "DROP USER ann");
    assert_eq!(other.exit().0, Some(1));
}

async fn small_partitions_share_responses(cluster: &Cluster) {
    let rows: Vec<_> = (0..5000).map(|id| format!("({id})")).collect();
    sql(
        cluster,
        &format!("CREATE TABLE small (id INT PRIMARY KEY); INSERT INTO small VALUES {}", rows.join(",")),
    );
    let request = SubscribeRequest { tables: vec!["small".into()], initial_copy: true, ..Default::default() };
    let mut stream = connect_over_grpc(cluster).await.subscribe(request).await.unwrap().into_inner();
    let mut sizes = Vec::new();
    loop {
        match stream.message().await.unwrap().unwrap().event {
            Some(Event::Rows(changes)) => sizes.push(changes.rows.len()),
            Some(Event::Checkpoint(_)) => break,
            _ => {}
        }
    }
    assert_eq!(sizes.iter().sum::<usize>(), rows.len());
    assert!(sizes.len() < 100, "the copy took {} responses", sizes.len());
}

async fn messages_and_subscriptions_are_limited(cluster: &Cluster) {
    eventually(|| {
        let open = figure(cluster, "api1", "metrics_port", "twofold_grpc_subscriptions");
        (open != Some(0)).then(|| format!("{open:?} subscriptions have outlived their clients"))
    });
    let request = SubscribeRequest { tables: vec!["big".into()], ..Default::default() };
    let mut streams = Vec::new();
    let refusal = loop {
        match connect_over_grpc(cluster)
            .await
            .max_decoding_message_size(256 << 10)
            .subscribe(request.clone())
            .await
        {
            Ok(stream) if streams.len() < 8 => streams.push(stream.into_inner()),
            other => break other.unwrap_err(),
        }
    };
    assert!(streams.len() == 8 && refusal.message().contains("--max-subscriptions"), "{refusal}");
    let rows: Vec<_> = (0..20).map(|id| format!("({id}, 0, REPEAT('x', 50000))")).collect();
    sql(cluster, &format!("INSERT INTO big VALUES {}", rows.join(",")));
    let mut missing = rows.len();
    while missing > 0 {
        if let Some(Event::Rows(changes)) = streams[0].message().await.unwrap().unwrap().event {
            missing -= changes.rows.len();
        }
    }
}

/// Changes two rows of `t` in each transaction. Later transactions do not overwrite most of them, so a lost change shows.
async fn write_until(client: Client, stop: Arc<AtomicBool>) {
    let table = client.table("t").unwrap();
    for id in (1..).take_while(|_| !stop.load(Ordering::Relaxed)) {
        let write = |id: i32| table.write([("id", id.into()), ("n", id.into())]);
        // Some fail while nodes are down. The table's content is the reference.
        _ = client.transaction([write(id), table.update([0]).add("n", -id)]).await;
        if id % 3 == 0 {
            _ = client.transaction([table.delete([id - 2]), table.update([0]).add("n", id - 2)]).await;
        }
        sleep(Duration::from_millis(10)).await;
    }
}

#[test]
fn a_stream_resumes_across_failures_and_restarts() {
    let cluster = Cluster::start(&["--api-nodes", "2"]);
    sql(&cluster, "CREATE TABLE t (id INT PRIMARY KEY, n INT); INSERT INTO t VALUES (0, 0)");
    crate::block_on(async {
        let (client, stop) =
            (Client::connect(cluster.management().split(',')).await.unwrap(), Arc::default());
        let writer = tokio::spawn(write_until(client.clone(), Arc::clone(&stop)));
        cluster.done(&["kill", "api2"]);
        let mut follower = Follower::start(&cluster, &["api1", "api2"], &["--table", "t", "--copy"]);
        let (copy, token) = (follower.log.clone(), follower.token());
        let mut catch_up = async |marker: i32| {
            let write = || client.table("t").unwrap().write([("id", marker.into()), ("n", 0.into())]);
            client.with_deadline(twofold_cluster_tests::PATIENCE).run(write()).await.unwrap();
            follower.until(|line| line["key"]["id"] == marker);
        };
        cluster.done(&["restart", "api2"]);
        cluster.done(&["kill", "api1"]);
        catch_up(-1).await;
        cluster.done(&["restart", "api1"]);
        cluster.done(&["kill", "data1", "--host"]);
        catch_up(-2).await;
        cluster.done(&["restart", "data1"]);
        cluster.wait();
        assert!(cluster.twofold(&["node", "restart", "--rolling"]).status.success());
        catch_up(-3).await;
        for node in ["data1", "data2"] {
            cluster.done(&["kill", node, "--host"]);
        }
        stop.store(true, Ordering::Relaxed);
        cluster.done(&["stop"]);
        cluster.done(&["start"]);
        writer.await.unwrap();
        catch_up(-4).await;

        let rows = sql(&cluster, "SELECT * FROM t ORDER BY id");
        assert!(rows.len() > 10);
        assert_eq!(replay(&follower.log), rows);
        for (end, _) in follower.log.iter().enumerate().filter(|(_, line)| line["type"] == "checkpoint") {
            let sum: i64 = replay(&follower.log[..end]).iter().map(|row| row["n"].as_i64().unwrap()).sum();
            assert_eq!(sum, 0, "a checkpoint splits a transaction");
        }
        let mut late = Follower::start(&cluster, &["api2"], &["--table", "t", "--after", &token]);
        assert_eq!(replay(copy.iter().chain(&late.until(|line| line["key"]["id"] == -4))), rows);

        let after = Origin::After(late.token().parse().unwrap());
        assert_eq!(
            client.subscribe(Filter::default(), after).await.unwrap_err().code(),
            ErrorCode::StreamGap
        );
        let mut changes = client.subscribe(Filter::default().table("t"), after).await.unwrap();
        sql(&cluster, "INSERT INTO t VALUES (-5, 7)");
        let batch = loop {
            // Cancelled calls lose nothing.
            if let Ok(Change::Rows(batch)) = timeout(Duration::ZERO, changes.next()).await.map(Result::unwrap)
            {
                break batch;
            }
        };
        let row = batch.rows().next().unwrap().unwrap();
        assert_eq!(
            (row.kind, row.key(), row.get("n")),
            (RowKind::Write, Ok(vec![(-5).into()]), Ok(Field::Value(7.into())))
        );
    });
}

#[test]
fn a_stalled_subscriber_gets_a_gap_instead_of_stalling_writers() {
    let cluster = Cluster::start(&[]);
    cluster.reconfigure(|config| {
        config.replacen("[cluster]", "[cluster]\nredo_bytes = \"256MiB\"\nchange_retention = \"64MiB\"", 1)
    });
    sql(&cluster, "CREATE TABLE t (id INT PRIMARY KEY, b MEDIUMBLOB)");
    let mut stalled = Follower::start(&cluster, &["api1"], &[]);
    let token = stalled.token();
    crate::block_on(async {
        let client = Client::connect(cluster.management().split(',')).await.unwrap();
        let (client, table) =
            (client.with_deadline(twofold_cluster_tests::PATIENCE), client.table("t").unwrap());
        for number in 0..500 {
            let row = [("id", (number % 10).into()), ("b", vec![number as u8; 1_000_000].into())];
            client.run(table.write(row)).await.unwrap();
        }
    });
    let (code, message) = stalled.exit();
    assert!(code == Some(3) && message.contains("TF-1026"), "{message}");
    assert_refused(&cluster, &["--after", &token], 3, "gap in the change stream");
}

async fn connect_over_grpc(cluster: &Cluster) -> ChangesClient<Channel> {
    let address = format!("http://127.0.0.1:{}", cluster.port("api1", "grpc_port"));
    ChangesClient::new(Endpoint::try_from(address).unwrap().connect().await.unwrap())
}
