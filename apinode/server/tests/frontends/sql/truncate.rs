//! TRUNCATE as a catalog change, and statements that run into another node's.

use super::{client_of, rows, serve};
use crate::common::real::Real;

#[test]
fn truncate_replaces_the_table_without_reading_it() {
    let cluster = Real::new();
    let sent = cluster.sent.clone();
    let mut client = client_of(serve(cluster, 10));
    client.done("CREATE TABLE a (id INT AUTO_INCREMENT PRIMARY KEY, u INT UNIQUE) COMMENT 'kept'");
    let definition = rows(&mut client, "SHOW CREATE TABLE a");
    client.done(&format!("INSERT INTO a (u) VALUES (7){}", ", (NULL)".repeat(100)));
    let before = sent.lock().unwrap().requests;
    client.done("TRUNCATE a");
    assert_eq!(sent.lock().unwrap().requests - before, 6, "there is no request for each row");
    assert_eq!(rows(&mut client, "SHOW CREATE TABLE a"), definition);
    client.done("INSERT INTO a (u) VALUES (7)");
    assert_eq!(rows(&mut client, "SELECT * FROM a WHERE id = 1"), "1,7");
    assert_eq!(client.query("INSERT INTO a (u) VALUES (7)").number(), 1062);
    assert_eq!(client.query("TRUNCATE missing").number(), 1146);
}

#[test]
fn statements_run_again_on_the_empty_table() {
    let cluster = Real::new();
    let truncations = cluster.truncations.clone();
    let mut client = client_of(serve(cluster, 10));
    client.done("CREATE VIEW v AS SELECT id FROM t");
    for (statement, expected) in [
        ("INSERT INTO t VALUES (1, 'a', 1)", "1"),
        ("INSERT INTO t VALUES (1, 'a', 1), (2, 'b', 2)", "1 2"),
        ("UPDATE t SET n = 0", ""),
        ("DELETE FROM t WHERE id = 1", ""),
        ("SELECT * FROM v", ""),
    ] {
        for (begin, end) in [("SET @a = 1", "SET @a = 1"), ("BEGIN", "COMMIT")] {
            client.done("REPLACE INTO t VALUES (9, 'old', 9)");
            client.done(begin);
            // The second attempt runs into a truncation, too.
            *truncations.lock().unwrap() = vec!["d.t"; if statement.ends_with("1)") { 6 } else { 1 }];
            client.done(statement);
            client.done(end);
            assert_eq!(rows(&mut client, "SELECT id FROM v ORDER BY id"), expected, "{begin}; {statement}");
        }
    }
}

#[test]
fn a_select_that_has_sent_rows_reports_the_change() {
    let cluster = Real::new();
    let truncations = cluster.truncations.clone();
    let mut client = client_of(serve(cluster, 10));
    let values: Vec<String> = (0..5000).map(|id| format!("({id}, 'abcdefghij', 0)")).collect();
    client.done(&format!("INSERT INTO t VALUES {}", values.join(",")));
    for rows in [5000, 10_000, 20_000, 40_000] {
        client.done(&format!("INSERT INTO t SELECT id + {rows}, s, n FROM t"));
    }
    // The result is much larger than the socket's buffers, so the scan waits for this client.
    client.command(3, b"SELECT REPEAT(s, 100) FROM t");
    client.wait_for_answer();
    truncations.lock().unwrap().push("d.t");
    assert_eq!(client.heard().number(), 1412);
}
