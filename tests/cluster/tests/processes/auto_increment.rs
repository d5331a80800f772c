//! AUTO_INCREMENT with several API nodes, and with rows that bypass the counter.

use std::thread;

use twofold_cluster_tests::Cluster;

use crate::bad_input::text;

/// Statements that add rows with generated ids, and the number of rows that each adds.
const GENERATING: [(&str, usize); 8] = [
    ("INSERT INTO t (v) VALUES (0)", 1),
    ("INSERT IGNORE INTO t (v) VALUES (0)", 1),
    ("REPLACE INTO t (v) VALUES (0)", 1),
    ("INSERT INTO t (v) VALUES (0) ON DUPLICATE KEY UPDATE v = 0", 1),
    ("INSERT INTO t (v) VALUES (0), (0), (0) ON DUPLICATE KEY UPDATE v = v * 0", 3),
    ("REPLACE INTO t (v) VALUES (0), (0), (0)", 3),
    ("REPLACE INTO t (v) SELECT 0 UNION ALL SELECT 0", 2),
    ("BEGIN; REPLACE INTO t (v) VALUES (0), (0); COMMIT", 2),
];

/// Returns a function that runs statements at an API node and gives the last line of output.
fn api<'c>(cluster: &'c Cluster, node: &str) -> impl Fn(&str) -> String + use<'c> {
    let address = format!("127.0.0.1:{}", cluster.port(node, "grpc_port"));
    move |statements| {
        let output = cluster.twofold(&["sql", "twofold", "--api", &address, "-e", statements]);
        assert!(output.status.success(), "{}", text(&output));
        text(&output).lines().last().unwrap_or_default().to_owned()
    }
}

#[test]
fn generated_ids_never_hit_existing_rows() {
    let cluster = Cluster::start(&["--api-nodes", "2"]);
    let (a, b) = (api(&cluster, "api1"), api(&cluster, "api2"));
    let summary = "SELECT COUNT(*), SUM(v), LAST_INSERT_ID(), MAX(id) FROM t";
    a("CREATE TABLE t (id INT AUTO_INCREMENT PRIMARY KEY, v INT, u INT)");
    for has_unique_key in [false, true] {
        if has_unique_key {
            a("CREATE UNIQUE INDEX u ON t (u)");
        }
        for (statement, rows) in GENERATING {
            a("TRUNCATE t; INSERT INTO t (v) VALUES (1)");
            b("INSERT INTO t (id, v) VALUES (2, 1), (3, 1), (4, 1)");
            let expected = format!("{}\t4\t5\t{}", 4 + rows, 4 + rows);
            assert_eq!(a(&format!("{statement}; {summary}")), expected, "{statement}");

            // A key write takes the last id that the statement will try.
            b("TRUNCATE t");
            for id in [rows, 1000] {
                assert!(cluster.twofold(&["set", "t", &format!("id={id}"), "v=1"]).status.success());
            }
            let expected = format!("{}\t2\t1001\t{}", 2 + rows, 1000 + rows);
            assert_eq!(a(&format!("{statement}; {summary}")), expected, "{statement}");
        }
    }
}

#[test]
fn busy_api_nodes_share_a_counter_and_see_its_reset() {
    const ROUNDS: usize = 60;
    let cluster = Cluster::start(&["--api-nodes", "2"]);
    let (a, b) = (api(&cluster, "api1"), api(&cluster, "api2"));
    a("CREATE TABLE t (id INT AUTO_INCREMENT PRIMARY KEY, v INT)");
    let script = GENERATING.map(|(statement, _)| format!("{statement};")).concat().repeat(ROUNDS);
    thread::scope(|scope| {
        for node in [&a, &b, &a, &b] {
            scope.spawn(|| node(&script));
        }
    });
    let rows = 4 * ROUNDS * GENERATING.iter().map(|(_, rows)| rows).sum::<usize>();
    assert_eq!(a("SELECT COUNT(*) FROM t"), rows.to_string());
    b("TRUNCATE t");
    for (id, node) in (1..).zip([&a, &b, &a]) {
        assert_eq!(node("INSERT INTO t (v) VALUES (0); SELECT LAST_INSERT_ID()"), id.to_string());
    }
    assert_eq!(b("SELECT auto_increment FROM information_schema.tables WHERE table_name = 't'"), "4");
}
