//! `twofold sql`, as scripts call it.

use std::fs;

use twofold_cluster_tests::Cluster;

use crate::bad_input::{refused, text};

#[test]
fn scripts_run_up_to_the_first_error() {
    let cluster = Cluster::start(&[]);
    let made = "CREATE DATABASE d; CREATE TABLE d.t (id INT PRIMARY KEY, s VARCHAR(9)); \
                INSERT INTO d.t VALUES (1, 'a\tb'), (2, NULL)";
    let select = "SELECT * FROM t ORDER BY id";
    let output = cluster.twofold(&["sql", "-e", made, "-e", "USE d", "-e", select]);
    assert_eq!(text(&output), "id\ts\n1\ta\\tb\n2\tNULL\n");
    let output = cluster.twofold(&["sql", "d", "--json", "-e", select]);
    assert_eq!(text(&output), "{\"id\":1,\"s\":\"a\\tb\"}\n{\"id\":2,\"s\":null}\n");
    let wrong = "INSERT INTO t VALUES (3, '');\n\n/* ; */ INSERT INTO t\nVALUES (1, ''); INSERT INTO t VALUES (4, '')";
    refused(&cluster.twofold(&["sql", "d", "-e", wrong]), 1, &["line 3: 1062 (23000): Duplicate entry '1'"]);
    assert_eq!(text(&cluster.twofold(&["sql", "-e", "SELECT MAX(id) AS n FROM d.t"])), "n\n3\n");
    refused(&cluster.twofold(&["sql", "nowhere", "-e", "SELECT 1"]), 1, &["Unknown database 'nowhere'"]);
}

/// All data nodes are killed, one right after the other, when the commit has been answered.
#[test]
fn what_is_committed_to_disk_outlives_all_data_nodes() {
    let cluster = Cluster::start(&[]);
    // Without DISK what was committed within the last second would be gone.
    cluster.reconfigure(|config| config.replacen("[cluster]", "[cluster]\nflush_ms = 1000", 1));
    let made = "CREATE DATABASE d; CREATE TABLE d.t (id INT PRIMARY KEY)";
    assert_eq!(text(&cluster.twofold(&["sql", "-e", made])), "");
    let rows = [
        (1, "", "INSERT INTO d.t VALUES (1)"),
        (3, "", "INSERT INTO d.t VALUES (2), (3)"),
        (4, "BEGIN; ", "INSERT INTO d.t VALUES (4); COMMIT"),
    ];
    for (done, begin, statement) in rows {
        let statements = format!("{begin}SET durability = 'disk'; {statement}");
        assert_eq!(text(&cluster.twofold(&["sql", "-e", &statements])), "");
        ["data1", "data2"].iter().for_each(|node| cluster.done(&["kill", node, "--host"]));
        ["mgm1", "api1"].iter().for_each(|node| cluster.done(&["kill", node]));
        cluster.done(&["start"]);
        let count = text(&cluster.twofold(&["sql", "-e", "SELECT COUNT(*) AS n FROM d.t"]));
        assert_eq!(count, format!("n\n{done}\n"), "after {statement}");
    }
}

/// One transaction that writes to all partitions, at both nodes. Whoever works on it for too long at a time is taken for dead.
#[test]
fn a_table_is_copied_in_one_transaction() {
    let cluster = Cluster::start(&[]);
    let made = "CREATE DATABASE d; CREATE TABLE d.t (id INT PRIMARY KEY); INSERT INTO d.t VALUES (0)";
    assert_eq!(text(&cluster.twofold(&["sql", "-e", made])), "");
    for doubling in 0..18 {
        let copy = format!("INSERT INTO d.t SELECT id + {} FROM d.t", 1 << doubling);
        assert_eq!(text(&cluster.twofold(&["sql", "-e", &copy])), "");
    }
    assert_eq!(text(&cluster.twofold(&["sql", "-e", "SELECT COUNT(*) AS n FROM d.t"])), "n\n262144\n");
    for node in ["data1.log", "data2.log"] {
        let log = fs::read_to_string(cluster.file(node)).expect("it has one");
        assert!(!log.contains("is not responding"), "{log}");
    }
}

#[test]
fn views_reach_all_api_nodes_and_survive_a_restart() {
    let cluster = Cluster::start(&["--api-nodes", "2"]);
    let at = |node: &str, statement: &str| {
        let address = format!("127.0.0.1:{}", cluster.port(node, "grpc_port"));
        text(&cluster.twofold(&["sql", "twofold", "--api", &address, "-e", statement]))
    };
    assert_eq!(at("api1", "CREATE VIEW v AS SELECT 1 AS a"), "");
    assert!(at("api2", "CREATE TABLE v (id INT PRIMARY KEY)").contains("1050"));
    // A schema change returns only when its API node has the newest catalog.
    assert_eq!(at("api2", "CREATE VIEW w AS SELECT 0; SELECT a FROM v"), "a\n1\n");
    assert_eq!(at("api1", "ALTER VIEW v AS SELECT 2 AS a"), "");
    assert_eq!(at("api2", "DROP VIEW w; SELECT a FROM v"), "a\n2\n");
    cluster.done(&["stop"]);
    cluster.done(&["start"]);
    assert_eq!(at("api2", "SHOW TABLES; SELECT a FROM v"), "Tables_in_twofold\nmemcached\nv\na\n2\n");
}
