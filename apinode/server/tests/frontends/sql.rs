//! SQL over the MySQL protocol, with a cluster in memory.

mod digests;
mod dump;
mod privileges;
mod protocol;
mod resources;
mod truncate;
mod user_locks;
mod views;

use std::{
    net::SocketAddr,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use crate::common::{
    Faults, Sent,
    mysql::{Client, Heard},
    real::Real,
};
use twofold_apinode_mysql::Server;
use twofold_proto::{
    catalog::{Column, Table, schema::ColumnType},
    error::{Error, ErrorCode},
    message::CatalogChange,
};

/// Serves from a thread of its own, which ends with the test's process.
fn serve(cluster: Real, connections_max: usize) -> SocketAddr {
    serve_with(crate::common::sql_server(connections_max), cluster)
}

fn serve_with(server: Arc<Server>, cluster: Real) -> SocketAddr {
    let (sender, receiver) = std::sync::mpsc::channel();
    twofold_runtime::thread::spawn("sql", move || async move {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        sender.send(listener.local_addr().unwrap()).unwrap();
        let mut lifetime = cluster.lifetime.clone();
        tokio::select! {
            () = server.serve(0, listener, cluster.start().await) => {}
            _ = lifetime.changed() => {}
        }
    })
    .unwrap();
    receiver.recv_timeout(Duration::from_secs(60)).unwrap()
}

fn client() -> (Client, Faults) {
    let cluster = Real::new();
    let faults = cluster.faults.clone();
    (client_of(serve(cluster, 10)), faults)
}

/// Of a cluster in which nothing was made yet.
fn client_of(address: SocketAddr) -> Client {
    let mut client = Client::connect(address);
    for text in ["CREATE DATABASE d", "USE d", "CREATE TABLE t (id INT PRIMARY KEY, s VARCHAR(10), n INT)"] {
        client.done(text);
    }
    client
}

/// Rows as text: columns by commas, rows by blanks.
fn rows(client: &mut Client, text: &str) -> String {
    let heard = client.done(text);
    heard.texts().iter().map(|row| row.join(",")).collect::<Vec<_>>().join(" ")
}

fn affected(client: &mut Client, text: &str) -> u64 {
    match client.done(text) {
        Heard::Done { affected, .. } => affected,
        other => panic!("{text}: {other:?}"),
    }
}

#[test]
fn system_tables_are_queried_as_any_other() {
    let cluster = Real::new();
    let is_worker_silent = cluster.is_worker_silent.clone();
    let mut client = client_of(serve(cluster, 10));
    client.done("INSERT INTO t VALUES (1, 'a', 1), (2, 'b', 2), (3, 'c', 3)");
    let told =
        "SELECT rows, bytes, skew, primary_key FROM twofold.tables WHERE table_schema = 'd' ORDER BY rows";
    assert_eq!(rows(&mut client, told), "3,288,1.3333333333333333,id");
    is_worker_silent.store(true, Ordering::SeqCst);
    client.done(told);
    is_worker_silent.store(false, Ordering::SeqCst);
    assert_eq!(
        rows(&mut client, "SHOW WARNINGS"),
        "Warning,1297,TF-3001: node 11 worker 0 did not respond; results are incomplete; try again in a moment"
    );
    let joined = "SELECT n.name, SUM(f.rows) FROM twofold.fragments f JOIN twofold.nodes n USING (node_id) \
                  WHERE f.table_name = 't' GROUP BY n.name HAVING SUM(f.rows) > 1 ORDER BY n.name";
    assert_eq!(rows(&mut client, joined), "data1,3");
    assert_eq!(rows(&mut client, "SELECT COUNT(*) FROM twofold.partitions"), "3840");
    assert_eq!(
        rows(&mut client, "SELECT DISTINCT used_bytes BETWEEN 1 AND limit_bytes FROM twofold.memory"),
        "1"
    );
    let nodes =
        "SELECT node_id, state, `group_id` FROM twofold.nodes WHERE kind = 'data' ORDER BY node_id DESC";
    assert_eq!(rows(&mut client, nodes), "11,up,0");
    let connections = "SELECT node_id, user, database_name, command FROM twofold.connections";
    assert_eq!(rows(&mut client, connections), "21,root,d,Query");
    let known = "SELECT COUNT(*) FROM information_schema.tables WHERE table_schema = 'twofold' AND table_type = 'SYSTEM VIEW'";
    assert_eq!(rows(&mut client, known), "16");
    assert_eq!(rows(&mut client, "SHOW TABLES FROM twofold"), "memcached", "dumps take what is there");
    assert_eq!(client.query("INSERT INTO twofold.nodes VALUES (1)").number(), 1036);
    assert_eq!(rows(&mut client, "SHOW COLUMNS FROM twofold.tables LIKE 'skew'"), "skew,double,YES,,NULL,");
    assert_eq!(client.done("DESCRIBE twofold.epochs").texts().len(), 5);
    // Other frontends' tables are in the same database.
    client.done("CREATE TABLE twofold.nodes (id INT PRIMARY KEY)");
    assert_eq!(rows(&mut client, "SELECT * FROM twofold.nodes"), "");
    assert_eq!(rows(&mut client, "SELECT COUNT(*) FROM twofold.NODES"), "3");
}

#[test]
fn system_tables_tell_nobody_of_what_is_not_theirs() {
    let address = serve(Real::new(), 10);
    let mut client = client_of(address);
    client.done("CREATE USER a");
    let mut other = Client::connect_as(address, "a").unwrap_or_else(|heard| panic!("{heard:?}"));
    assert_eq!(other.query("SELECT * FROM twofold.memory").number(), 1044);
    assert_eq!(rows(&mut other, "SELECT * FROM twofold.tables"), "");
    assert_eq!(other.query("CREATE TABLE twofold.tables (id INT PRIMARY KEY)").number(), 1044);
    client.done("GRANT ALL ON twofold.* TO a");
    assert_eq!(rows(&mut other, "SELECT DISTINCT table_schema FROM twofold.tables"), "twofold");
    assert_eq!(rows(&mut other, "SELECT user FROM twofold.connections"), "a");
}

#[test]
fn fully_replicated_tables_are_declared_and_told() {
    let (mut client, _) = client();
    client.done("CREATE TABLE item (id INT PRIMARY KEY, price INT) COMMENT=\"twofold=FULLY_REPLICATED\"");
    let created = rows(&mut client, "SHOW CREATE TABLE item");
    assert!(created.ends_with(" COMMENT='twofold=FULLY_REPLICATED'"), "{created}");
    let comments = "SELECT table_comment FROM information_schema.tables WHERE table_name = 'item'";
    assert_eq!(rows(&mut client, comments), "twofold=FULLY_REPLICATED");
    client.done("INSERT INTO item VALUES (1, 5), (2, 6)");
    client.done("BEGIN");
    client.done("UPDATE item SET price = 7 WHERE id = 1");
    assert_eq!(rows(&mut client, "SELECT price FROM item WHERE id IN (1, 2)"), "7 6");
    client.done("COMMIT");
    let rebuild = "ALTER TABLE item COMMENT='NDB_TABLE=FULLY_REPLICATED=0'";
    assert_eq!(affected(&mut client, rebuild), 2);
    assert_eq!(rows(&mut client, "SELECT price FROM item ORDER BY id"), "7 6");
}

#[test]
fn comments_are_told_where_drivers_ask_for_them() {
    let (mut client, _) = client();
    client.done("CREATE TABLE noted (id INT PRIMARY KEY, t TEXT COMMENT 'a, b') COMMENT 'mine'");
    assert_eq!(
        rows(&mut client, "SHOW FULL COLUMNS FROM noted LIKE 't'"),
        "t,text,utf8mb4_0900_ai_ci,YES,,NULL,,select,insert,update,references,a, b"
    );
    let said = "SELECT column_comment FROM information_schema.columns WHERE table_name = 'noted' AND column_name = 't'";
    assert_eq!(rows(&mut client, said), "a, b");
    let said = "SELECT table_comment FROM information_schema.tables WHERE table_name = 'noted'";
    assert_eq!(rows(&mut client, said), "mine");
}

#[test]
fn indexes_are_declared_told_and_used() {
    let (mut client, _) = client();
    client.done("CREATE TABLE u (id INT PRIMARY KEY, a INT, s VARCHAR(10) NOT NULL, KEY sa (s, a), INDEX (a), KEY (a))");
    let created = rows(&mut client, "SHOW CREATE TABLE u");
    for key in ["KEY `sa` (`s`,`a`)", "KEY `a` (`a`)", "KEY `a_2` (`a`)"] {
        assert!(created.contains(key), "{created}");
    }
    assert_eq!(
        rows(&mut client, "SHOW INDEX FROM u"),
        "u,0,PRIMARY,1,id,A,0,NULL,NULL,,BTREE,,,YES,NULL u,1,sa,1,s,A,0,NULL,NULL,,BTREE,,,YES,NULL \
         u,1,sa,2,a,A,0,NULL,NULL,YES,BTREE,,,YES,NULL u,1,a,1,a,A,0,NULL,NULL,YES,BTREE,,,YES,NULL \
         u,1,a_2,1,a,A,0,NULL,NULL,YES,BTREE,,,YES,NULL"
    );
    let values: Vec<String> = (0..40).map(|id| format!("({id}, {}, 's{}')", id % 7, id % 3)).collect();
    client.done(&format!("INSERT INTO u VALUES {}, (40, NULL, 's1')", values.join(", ")));
    assert_eq!(rows(&mut client, "SELECT id FROM u WHERE a = 3 ORDER BY id DESC LIMIT 2"), "38 31");
    assert_eq!(rows(&mut client, "SELECT id FROM u WHERE s = 's1' ORDER BY a LIMIT 3"), "40 7 28");
    assert_eq!(rows(&mut client, "SELECT id FROM u WHERE id BETWEEN 5 AND 7"), "5 6 7");
    assert_eq!(rows(&mut client, "SELECT MIN(a), COUNT(*) FROM u"), "0,41");
    assert_eq!(rows(&mut client, "SELECT MIN(a) FROM u"), "0", "NULL does not count");
    assert_eq!(rows(&mut client, "SELECT MAX(id) FROM u WHERE a = 6"), "34");
    assert_eq!(affected(&mut client, "UPDATE u SET a = 100 WHERE a >= 5 AND a < 6"), 5);
    assert_eq!(affected(&mut client, "DELETE FROM u WHERE a = 100"), 5);
    assert_eq!(rows(&mut client, "SELECT COUNT(*) FROM u WHERE a > 4"), "5");
    // What a transaction has written itself is among them.
    client.done("BEGIN");
    client.done("UPDATE u SET a = -1 WHERE id = 20");
    client.done("INSERT INTO u VALUES (50, -2, 's2')");
    assert_eq!(rows(&mut client, "SELECT id FROM u ORDER BY a DESC, id LIMIT 1"), "6");
    assert_eq!(rows(&mut client, "SELECT MIN(a) FROM u"), "-2");
    client.done("ROLLBACK");
    rows(&mut client, "ANALYZE TABLE u");
    let explained = |client: &mut Client, text: &str| rows(client, &format!("EXPLAIN {text}"));
    assert_eq!(
        explained(&mut client, "SELECT id FROM u WHERE s IN ('s1', 's2') ORDER BY s"),
        "1,SIMPLE,u,3840 of 3840,range,sa,sa,40,NULL,NULL,NULL,Using where at data nodes; at least 2 requests to each worker"
    );
    let (scan, groups) = ("at least 1 request to each worker", "Using groups at data nodes");
    let cases = [
        ("SELECT s FROM u WHERE id = 3", "1 of 3840,const,PRIMARY,PRIMARY,4,const,1,NULL,1 request".to_owned()),
        ("SELECT COUNT(*) FROM u", format!("3840 of 3840,ALL,NULL,NULL,NULL,NULL,36,NULL,{scan}; {groups}")),
        (
            "SELECT s, SUM(a + 1) FROM u WHERE s LIKE '%1' GROUP BY s",
            format!("3840 of 3840,ALL,NULL,NULL,NULL,NULL,NULL,NULL,Using where at data nodes; {scan}; {groups}; Using temporary; Using filesort"),
        ),
        (
            "SELECT id FROM u WHERE a > 3 ORDER BY a LIMIT 5",
            "3840 of 3840,range,a,a,4,NULL,NULL,NULL,Using where at data nodes; at least 1 request to each worker; \
             Using limit 5 at data nodes"
                .to_owned(),
        ),
    ];
    let plans = cases.each_ref().map(|(text, _)| explained(&mut client, text));
    assert_eq!(plans, cases.map(|(_, told)| format!("1,SIMPLE,u,{told}")));
    assert_eq!(
        explained(&mut client, "UPDATE u SET a = a + 1 WHERE id = 3"),
        "1,UPDATE,u,1 of 3840,const,PRIMARY,PRIMARY,4,const,1,NULL,1 request; changed in place"
    );
}

#[test]
fn data_nodes_send_no_more_than_is_needed() {
    let cluster = Real::new();
    let sent = cluster.sent.clone();
    let mut client = client_of(serve(cluster, 10));
    client.done("CREATE TABLE u (id INT PRIMARY KEY, a INT, b INT, s VARCHAR(10), KEY (a))");
    let values: Vec<String> = (0..400).map(|id| format!("({id}, {id}, {}, 's{}')", id % 5, id % 2)).collect();
    client.done(&format!("INSERT INTO u VALUES {}", values.join(", ")));
    client.done("INSERT INTO t VALUES (1, 'x', 7), (2, 'y', 8), (3, 'z', NULL)");
    // The first join samples its tables for statistics.
    client.done("SELECT 1 FROM t JOIN u ON u.id = t.n");
    // There are two workers.
    let cases = [
        ("SELECT b FROM u WHERE id = 7", "2", 1, 1),
        ("SELECT b FROM u WHERE id = -7", "", 1, 0),
        ("SELECT b FROM u WHERE id IN (7, 8, 9)", "2 3 4", 3, 3),
        ("SELECT id FROM u WHERE a >= 100 LIMIT 3", "100 101 102", 1, 3),
        ("SELECT id FROM u WHERE a BETWEEN 5 AND 300 AND b = 0 ORDER BY a DESC LIMIT 1", "300", 1, 1),
        ("SELECT id FROM u WHERE s = 's1' AND b = 1 AND a + 0 = 1", "1", 3, 1),
        ("SELECT COUNT(*) FROM u WHERE s = 's1' AND b = 1", "40", 3, 2),
        ("SELECT COUNT(*), SUM(a), AVG(b), COUNT(DISTINCT s) FROM u", "400,79800,2.0000,2", 3, 400),
        ("SELECT COUNT(1) FROM u WHERE a < 10", "10", 2, 2),
        (
            "SELECT b, MAX(a) FROM u WHERE id > 0 GROUP BY b ORDER BY b",
            "0,395 1,396 2,397 3,398 4,399",
            2,
            10,
        ),
        ("SELECT b % 2, COUNT(*) FROM u GROUP BY b % 2 ORDER BY 1", "0,240 1,160", 3, 4),
        ("SELECT DISTINCT s FROM u ORDER BY s", "s0 s1", 3, 400),
        ("SELECT MAX(a) FROM u", "399", 1, 1),
        // Three rows, and one for each of those that has a key.
        ("SELECT t.s, u.b FROM t JOIN u ON u.id = t.n ORDER BY t.s", "x,2 y,3", 6, 3 + 2),
        ("SELECT SUM(a * b) FROM u WHERE a < 3", "5", 2, 2),
    ];
    let counts = cases.map(|(text, result, ..)| {
        *sent.lock().unwrap() = Sent::default();
        assert_eq!(rows(&mut client, text), result, "{text}");
        let Sent { requests, rows } = *sent.lock().unwrap();
        (text, requests, rows)
    });
    assert_eq!(counts, cases.map(|(text, _, requests, rows)| (text, requests, rows)));
    for (text, requests) in [
        ("UPDATE u SET b = b + 1 WHERE id = 7", 1),
        ("DELETE FROM u WHERE id = 7", 1),
        ("INSERT INTO u (id) VALUES (7)", 1),
    ] {
        *sent.lock().unwrap() = Sent::default();
        assert_eq!(affected(&mut client, text), 1, "{text}");
        assert_eq!(*sent.lock().unwrap(), Sent { requests, rows: 0 }, "{text}");
    }
    // What the transaction has written itself is not where data nodes count.
    client.done("BEGIN");
    client.done("INSERT INTO u VALUES (1000, 1000, 0, 's0')");
    assert_eq!(rows(&mut client, "SELECT COUNT(*), MAX(id) FROM u"), "401,1000");
    client.done("ROLLBACK");
    assert_eq!(rows(&mut client, "SELECT COUNT(*) FROM u"), "400");
}

#[test]
fn text_compares_by_its_column() {
    let (mut client, _) = client();
    client.done("CREATE TABLE f (name VARCHAR(20) PRIMARY KEY, mail VARCHAR(20) UNIQUE, code CHAR(5) COLLATE utf8mb4_bin)");
    client.done("INSERT INTO f VALUES ('Pêar', 'Ann@x', 'a'), ('straße', NULL, 'A'), ('zoo', 'b', 'b')");
    // Rows keep their texts, whatever finds them.
    assert_eq!(rows(&mut client, "SELECT name FROM f WHERE name = 'PEAR'"), "Pêar");
    assert_eq!(rows(&mut client, "SELECT name FROM f WHERE name IN ('STRASSE', 'ZOÖ')"), "straße zoo");
    assert_eq!(rows(&mut client, "SELECT name, mail FROM f WHERE mail = 'ANN@X'"), "Pêar,Ann@x");
    assert_eq!(rows(&mut client, "SELECT name FROM f WHERE code = 'A'"), "straße");
    assert_eq!(rows(&mut client, "SELECT name FROM f ORDER BY name DESC LIMIT 2"), "zoo straße");
    let refused = |client: &mut Client, text: &str| match client.query(text) {
        Heard::Failed { number, text, .. } => format!("{number} {text}"),
        other => panic!("{text}: {other:?}"),
    };
    let told = refused(&mut client, "INSERT INTO f (name) VALUES ('PEAR')");
    assert_eq!(told, "1062 Duplicate entry 'PEAR' for key 'f.PRIMARY'");
    let told = refused(&mut client, "INSERT INTO f (name, mail) VALUES ('x', 'B')");
    assert_eq!(told, "1062 Duplicate entry 'B' for key 'f.mail'");
    assert_eq!(affected(&mut client, "UPDATE f SET mail = 'ANN@x' WHERE name = 'pear'"), 1);
    assert_eq!(affected(&mut client, "REPLACE INTO f VALUES ('pear', 'ann@X', NULL)"), 2);
    assert_eq!(rows(&mut client, "SELECT name, mail FROM f WHERE mail LIKE 'ANN%'"), "pear,ann@X");
    client.done("BEGIN");
    client.done("UPDATE f SET code = 'c' WHERE name = 'ZOO'");
    assert_eq!(rows(&mut client, "SELECT name, code FROM f WHERE code > 'b'"), "zoo,c");
    client.done("ROLLBACK");
    // By the connection where nothing else says it.
    assert_eq!(rows(&mut client, "SELECT 'a' = 'A'"), "1");
    client.done("SET NAMES utf8mb4 COLLATE utf8mb4_bin");
    assert_eq!(rows(&mut client, "SELECT 'a' = 'A'"), "0");
    assert_eq!(rows(&mut client, "SELECT name FROM f WHERE name = 'PEAR'"), "pear");
    // By the database where neither table nor column says it.
    client.done("CREATE DATABASE e COLLATE utf8mb4_general_ci");
    client.done("CREATE TABLE e.f (id INT PRIMARY KEY, a CHAR, b TEXT COLLATE utf8mb4_0900_ai_ci)");
    assert_eq!(
        rows(&mut client, "SELECT collation_name FROM information_schema.columns WHERE table_schema = 'e'"),
        "NULL utf8mb4_general_ci utf8mb4_0900_ai_ci"
    );
    assert_eq!(
        rows(
            &mut client,
            "SELECT default_collation_name FROM information_schema.schemata WHERE schema_name IN ('d', 'e')"
        ),
        "utf8mb4_0900_ai_ci utf8mb4_general_ci"
    );
    assert!(refused(&mut client, "SELECT * FROM e.f WHERE a = b").starts_with("1267 Illegal mix"));
}

#[test]
fn tables_are_joined() {
    let cluster = Real::new();
    let faults = cluster.scan_faults.clone();
    let mut client = client_of(serve(cluster, 10));
    client.done("CREATE TABLE u (id INT PRIMARY KEY, t_id INT, v INT, KEY (t_id))");
    // More than go to the next step at a time.
    let values: Vec<String> = (0..2000).map(|id| format!("({id}, 's{}', {})", id % 7, id % 100)).collect();
    client.done(&format!("INSERT INTO t VALUES {}", values.join(", ")));
    let values: Vec<String> = (0..1500).map(|id| format!("({id}, {}, {id})", id * 2)).collect();
    client.done(&format!("INSERT INTO u VALUES {}", values.join(", ")));
    let asked = |client: &mut Client, text: &str| rows(client, text);
    assert_eq!(asked(&mut client, "SELECT COUNT(*), SUM(u.v) FROM u JOIN t ON t.id = u.t_id"), "1000,499500");
    assert_eq!(
        asked(&mut client, "SELECT COUNT(*), COUNT(t.id) FROM u LEFT JOIN t ON t.id = u.t_id"),
        "1500,1000"
    );
    assert_eq!(
        asked(&mut client, "SELECT COUNT(*), COUNT(u.id) FROM t LEFT JOIN u ON u.t_id = t.id"),
        "2000,1000"
    );
    assert_eq!(asked(&mut client, "SELECT COUNT(*) FROM t x JOIN t y ON x.n = y.n"), "40000");
    assert_eq!(asked(&mut client, "SELECT COUNT(*) FROM u JOIN t ON t.id < 3 AND u.id > 1498"), "3");
    assert_eq!(
        asked(&mut client, "SELECT COUNT(*) FROM t WHERE id IN (SELECT t_id FROM u WHERE v < 10)"),
        "10"
    );
    assert_eq!(
        asked(&mut client, "SELECT COUNT(*) FROM t WHERE NOT EXISTS (SELECT 1 FROM u WHERE u.t_id = t.id)"),
        "1000"
    );
    assert_eq!(
        asked(&mut client, "SELECT u.id FROM u JOIN t ON t.id = u.t_id ORDER BY u.id DESC LIMIT 2"),
        "999 998"
    );
    assert_eq!(
        asked(
            &mut client,
            "EXPLAIN SELECT 1 FROM t JOIN u ON u.t_id = t.id LEFT JOIN t y ON y.id = u.v WHERE t.n = 3"
        ),
        "1,SIMPLE,t,3840 of 3840,ALL,NULL,NULL,NULL,NULL,20,NULL,Using where at data nodes; at least 1 request to each worker \
         1,SIMPLE,u,NULL,ref,t_id,t_id,NULL,t.id,1500,NULL,batched lookups \
         1,SIMPLE,y,NULL,eq_ref,PRIMARY,PRIMARY,NULL,u.v,2000,NULL,batched lookups"
    );
    // What the transaction has written is joined, too.
    client.done("BEGIN");
    client.done("UPDATE u SET t_id = 1 WHERE id < 3");
    assert_eq!(
        asked(&mut client, "SELECT t.id, u.id FROM t JOIN u ON u.t_id = t.id WHERE t.id < 5 ORDER BY u.id"),
        "1,0 1,1 1,2"
    );
    assert_eq!(
        asked(&mut client, "SELECT u.id FROM t JOIN u ON u.t_id = t.id WHERE t.id = 1 ORDER BY 1 FOR UPDATE"),
        "0 1 2"
    );
    client.done("ROLLBACK");
    faults.lock().unwrap().push(Error::new(ErrorCode::Overloaded, "x"));
    assert_eq!(client.query("SELECT 1 FROM u JOIN t ON t.id = u.t_id").number(), 1297);
    client.done("CREATE TABLE w (id INT PRIMARY KEY, s TEXT)");
    let values: Vec<String> = (0..40).map(|id| format!("({id}, '{}')", "x".repeat(30_000))).collect();
    client.done(&format!("INSERT INTO w VALUES {}", values.join(", ")));
    // Each of these handles more than 64 MiB of rows.
    assert_eq!(asked(&mut client, "SELECT COUNT(*) FROM (SELECT x.s, y.s AS other FROM w x, w y) z"), "1600");
    let long = "(SELECT id, REPEAT(s, 20) AS r FROM w)";
    let joined = format!("SELECT a.r FROM {long} a JOIN {long} b ON a.id = b.id");
    assert_eq!(client.done(&format!("{joined} ORDER BY b.id")).texts().len(), 40);
    assert_eq!(client.done(&joined).texts().len(), 40);
    assert_eq!(client.done(&format!("SELECT r FROM {long} a ORDER BY id")).texts().len(), 40);
    assert_eq!(
        asked(&mut client, "SELECT (SELECT MAX(id) FROM u) FROM t WHERE id = (SELECT MIN(v) FROM u)"),
        "1499"
    );
    assert_eq!(client.query("SELECT (SELECT id FROM u)").number(), 1242);
}

#[test]
fn the_deepest_expressions_and_joins_fit_the_stack() {
    let (mut client, _) = client();
    client.done("INSERT INTO t VALUES (1, 'a', 1)");
    let chain = "+1".repeat(256);
    let nested = format!("SELECT {}n{chain}{} FROM t", "ABS(".repeat(44), ")".repeat(44));
    assert_eq!(rows(&mut client, &nested), "257");
    for prefix in [
        "(",
        "-",
        "!",
        "NOT ",
        "BINARY ",
        "f(",
        "INTERVAL ",
        "INTERVAL 1 DAY + ",
        "POSITION(",
        "CASE ",
        "1 IN (",
    ] {
        assert_eq!(client.query(&format!("SELECT {}1", prefix.repeat(5000))).number(), 1436, "{prefix}");
    }
    // This error prints the expression.
    assert_eq!(client.query(&format!("SELECT 1 LIMIT 1{chain}")).number(), 1064);
    for count in [256, 257] {
        let joins: String = (0..count).map(|number| format!(" LEFT JOIN t t{number}")).collect();
        assert_eq!(client.query(&format!("SELECT 1 FROM t{joins}{}", " ON 1".repeat(count))).number(), 1116);
    }
}

#[test]
fn queries_as_deep_as_they_may_be_fit_the_stack() {
    let (mut client, _) = client();
    client.done("INSERT INTO t VALUES (1, 'a', 1)");
    let nested = |depth: usize, begin: &str, end: &str| {
        format!("{}SELECT id FROM t{}", begin.repeat(depth), end.repeat(depth))
    };
    for (begin, end) in [
        ("SELECT (", ")"),
        ("SELECT id FROM t WHERE id IN (", ")"),
        ("SELECT x.id FROM t x WHERE EXISTS (SELECT 1 FROM t WHERE t.id = x.id) AND x.id IN (", ")"),
        ("SELECT * FROM (", ") q"),
    ] {
        let numbers: Vec<u16> =
            (1..70).map(|depth| client.query(&nested(depth, begin, end)).number()).collect();
        let done = numbers.iter().take_while(|&&number| number == 0).count();
        assert!(done == 63 && numbers[done..].iter().all(|&number| number == 1436), "{begin}: {numbers:?}");
    }
}

#[test]
fn rows_are_written_and_read() {
    let (mut client, _) = client();
    assert_eq!(affected(&mut client, "INSERT INTO t VALUES (1, 'a', 10), (2, 'b', NULL), (3, 'c', 30)"), 3);
    assert_eq!(rows(&mut client, "SELECT * FROM t WHERE id = 2"), "2,b,NULL");
    assert_eq!(rows(&mut client, "SELECT s FROM t WHERE id IN (3, 1, 7) ORDER BY id"), "a c");
    assert_eq!(rows(&mut client, "SELECT COUNT(*), SUM(n), AVG(n), MIN(s) FROM t"), "3,40,20.0000,a");
    assert_eq!(rows(&mut client, "SELECT n IS NULL AS x, COUNT(*) FROM t GROUP BY x ORDER BY x"), "0,2 1,1");
    assert_eq!(rows(&mut client, "SELECT id FROM t WHERE n > 5 ORDER BY n DESC LIMIT 1, 5"), "1");
    assert_eq!(affected(&mut client, "UPDATE t SET n = n + 1 WHERE id = 1"), 1);
    assert_eq!(affected(&mut client, "UPDATE t SET n = 11 WHERE id = 1"), 0, "it is so already");
    assert_eq!(affected(&mut client, "UPDATE t SET n = n * 2, s = CONCAT(s, n)"), 3);
    assert_eq!(rows(&mut client, "SELECT * FROM t ORDER BY id"), "1,a22,22 2,NULL,NULL 3,c60,60");
    assert_eq!(affected(&mut client, "DELETE FROM t ORDER BY id DESC LIMIT 2"), 2);
    assert_eq!(rows(&mut client, "SELECT DISTINCT id FROM t"), "1");
    assert_eq!(affected(&mut client, "TRUNCATE TABLE t"), 0);
    assert_eq!(rows(&mut client, "SELECT * FROM t"), "");
}

#[test]
fn a_transaction_sees_itself_and_goes_back() {
    let (mut client, _) = client();
    client.done("INSERT INTO t VALUES (1, 'a', 1), (2, 'b', 2)");
    client.done("BEGIN");
    client.done("UPDATE t SET n = 5 WHERE id = 1");
    client.done("DELETE FROM t WHERE id = 2");
    client.done("INSERT INTO t VALUES (3, 'c', 3)");
    assert_eq!(rows(&mut client, "SELECT id, n FROM t WHERE n > 2 ORDER BY id"), "1,5 3,3");
    client.done("SAVEPOINT x");
    client.done("UPDATE t SET n = n + 100");
    assert_eq!(rows(&mut client, "SELECT SUM(n) FROM t"), "208");
    client.done("ROLLBACK TO x");
    assert_eq!(rows(&mut client, "SELECT SUM(n) FROM t"), "8");
    assert_eq!(client.query("INSERT INTO t VALUES (9, 'z', 9), (3, 'x', 0)").number(), 1062);
    assert_eq!(
        rows(&mut client, "SELECT COUNT(*) FROM t WHERE id = 9"),
        "0",
        "a statement that fails is undone"
    );
    client.done("COMMIT");
    assert_eq!(rows(&mut client, "SELECT id, n FROM t ORDER BY id"), "1,5 3,3");
    client.done("START TRANSACTION READ ONLY");
    assert_eq!(client.query("DELETE FROM t").number(), 1792);
    client.done("ROLLBACK");
    client.done("SET autocommit = 0");
    client.done("DELETE FROM t");
    client.done("ROLLBACK");
    assert_eq!(rows(&mut client, "SELECT COUNT(*) FROM t"), "2");
    assert_eq!(client.query("SET TRANSACTION READ ONLY").number(), 1568, "a SELECT began one");
    client.done("COMMIT");
    client.done("SET TRANSACTION ISOLATION LEVEL SERIALIZABLE");
    client.done("INSERT INTO t VALUES (4, 'd', 4)");
    assert_eq!(rows(&mut client, "SELECT id FROM t WHERE n + 0 > 3 ORDER BY id"), "1 4");
    client.done("ROLLBACK");
    client.done("SET autocommit = 1");
    client.done("SET SESSION TRANSACTION ISOLATION LEVEL REPEATABLE READ");
    client.done("BEGIN");
    client.done("COMMIT");
    assert_eq!(rows(&mut client, "SELECT @@transaction_isolation"), "REPEATABLE-READ", "of all that follow");
    assert_eq!(rows(&mut client, "SELECT COUNT(*) FROM t"), "2");
    // It was a transaction of its own: else this were refused.
    client.done("SET TRANSACTION READ ONLY");
}

#[test]
fn what_the_cluster_says_has_numbers_that_drivers_know() {
    let cluster = Real::new();
    let (faults, scan_faults) = (cluster.faults.clone(), cluster.scan_faults.clone());
    let mut client = client_of(serve(cluster, 10));
    let cases = [
        (ErrorCode::LockWaitTimeout, 1205),
        (ErrorCode::TableFull, 1114),
        (ErrorCode::DiskFull, 1114),
        (ErrorCode::RowDamaged, 1024),
        (ErrorCode::NotServing, 1297),
    ];
    for (code, number) in cases {
        faults.lock().unwrap().push(Error::new(code, "x"));
        assert_eq!(client.query("INSERT INTO t VALUES (1, 'a', 1)").number(), number);
        faults.lock().unwrap().push(Error::new(code, "x"));
        assert_eq!(client.query("SELECT * FROM t WHERE id = 1").number(), number);
        scan_faults.lock().unwrap().push(Error::new(code, "x"));
        assert_eq!(client.query("SELECT * FROM t").number(), number, "after the columns");
        // This also waits for the failed scan's request to the other worker, which could use up the next fault.
        assert_eq!(rows(&mut client, "SELECT COUNT(*) FROM t"), "0");
    }
    // Only an autocommit statement is repeated after a deadlock.
    for (begin, number) in [("BEGIN", 1213), ("COMMIT", 0)] {
        client.done(begin);
        faults.lock().unwrap().push(Error::new(ErrorCode::Deadlock, "x"));
        assert_eq!(client.query("UPDATE t SET n = 1 WHERE id = 1").number(), number);
    }
}

#[test]
fn prepared_statements() {
    let (mut client, _) = client();
    client.done("INSERT INTO t VALUES (1, 'a', 10), (2, 'b', 20)");
    client.command(0x16, b"SELECT s, n FROM t WHERE id = ?");
    let prepared = client.payload();
    assert_eq!(&prepared[..9], [0, 1, 0, 0, 0, 2, 0, 1, 0], "statement 1, two columns, one placeholder");
    // The placeholder, the columns, and an end behind either.
    (0..5).for_each(|_| drop(client.payload()));
    let execute = |client: &mut Client, rest: &[u8]| {
        client.command(0x17, &[&[1, 0, 0, 0, 0, 1, 0, 0, 0], rest].concat());
        let first = client.payload();
        if first[0] == 0xff {
            return vec![first];
        }
        (0..3).for_each(|_| drop(client.payload()));
        let row = client.payload();
        if row[0] == 0xfe {
            return Vec::new();
        }
        assert_eq!(client.payload()[0], 0xfe);
        vec![row]
    };
    let row = |text: &[u8], n: u8| vec![[b"\0\0\x01".as_slice(), text, &[n, 0, 0, 0]].concat()];
    assert_eq!(execute(&mut client, &[0, 1, 3, 0, 2, 0, 0, 0]), row(b"b", 20));
    assert_eq!(execute(&mut client, &[0, 0, 1, 0, 0, 0]), row(b"a", 10), "without types");
    assert_eq!(execute(&mut client, &[1, 0]), Vec::<Vec<u8>>::new(), "NULL");
    // A value that is sent ahead, as text; it is used up.
    client.command(0x18, &[1, 0, 0, 0, 0, 0, b'2']);
    assert_eq!(execute(&mut client, &[0, 1, 253, 0]), row(b"b", 20));
    assert_eq!(execute(&mut client, &[0, 0])[0][0], 0xff, "no value");
    client.command(0x19, &[1, 0, 0, 0]);
    assert_eq!(u16::from_le_bytes(execute(&mut client, &[0, 0])[0][1..3].try_into().unwrap()), 1243);
}

#[test]
fn the_protocol_is_kept() {
    let (mut client, _) = client();
    client.command(0x0e, b"");
    assert_eq!(client.payload()[0], 0, "PING");
    client.command(3, b"SELECT 1; SELECT nothing; SELECT 2");
    assert_eq!(client.heard().texts(), [["1"]]);
    assert_eq!(client.heard().number(), 1054, "the rest is not run");
    client.command(2, b"nowhere");
    assert_eq!(client.heard().number(), 1049);
    client.command(4, b"t\0%s%");
    let column = client.payload();
    assert!(column.starts_with(b"\x03def\x01d\x01t\x01t\x01s\x01s\x0c"), "{column:?}");
    assert_eq!(client.payload()[0], 0xfe, "the end of COM_FIELD_LIST");
    client.command(4, b"nothing\0");
    assert_eq!(client.heard().number(), 1146);
    client.command(0x77, b"");
    assert_eq!(client.heard().number(), 1047);
    client.command(3, b"SELECT \xff");
    assert_eq!(client.heard().number(), 1300);
    assert_eq!(rows(&mut client, "SELECT 1"), "1", "it is usable all the while");
    client.command(0x1f, b"");
    assert_eq!(client.payload()[0], 0, "RESET_CONNECTION");
    assert_eq!(rows(&mut client, "SELECT DATABASE()"), "d");
    // A packet out of turn ends it.
    client.send_raw(&[1, 0, 0, 9, 0x0e]);
    assert_eq!(client.heard().number(), 1156);
    assert_eq!(client.payload(), b"");
}

#[test]
fn there_are_so_many_connections_and_no_more() {
    let address = serve(Real::new(), 2);
    let first = Client::connect(address);
    let _second = Client::connect(address);
    let refused = || {
        use std::io::Read;
        let mut answer = [0; 7];
        std::net::TcpStream::connect(address).unwrap().read_exact(&mut answer).unwrap();
        answer[4] == 0xff && answer[5..] == 1040u16.to_le_bytes()
    };
    assert!(refused());
    drop(first);
    let end = std::time::Instant::now() + Duration::from_secs(60);
    while refused() {
        assert!(std::time::Instant::now() < end, "the seat is not free");
    }
}

#[test]
fn numbers_count_by_themselves() {
    let (mut client, _) = client();
    client.done("CREATE TABLE a (id BIGINT AUTO_INCREMENT PRIMARY KEY, s VARCHAR(5))");
    let insert_id = |heard: Heard| match heard {
        Heard::Done { insert_id, .. } => insert_id,
        other => panic!("{other:?}"),
    };
    assert_eq!(insert_id(client.done("INSERT INTO a (s) VALUES ('x'), ('y')")), 1);
    assert_eq!(insert_id(client.done("INSERT INTO a VALUES (NULL, 'z')")), 3);
    assert_eq!(insert_id(client.done("INSERT INTO a VALUES (50, 'z')")), 50);
    assert_eq!(insert_id(client.done("INSERT INTO a VALUES (0, 'z')")), 51);
    client.done("INSERT INTO a VALUES (1000, 'far')");
    assert_eq!(insert_id(client.done("INSERT INTO a (s) VALUES ('z')")), 1001);
    assert_eq!(rows(&mut client, "SELECT LAST_INSERT_ID(), COUNT(*) FROM a"), "1001,7");
    client.done("CREATE TABLE b (id INT AUTO_INCREMENT PRIMARY KEY, s VARCHAR(5))");
    client.done("INSERT INTO b VALUES (1, 'a'), (NULL, 'b'), (NULL, 'c'), (9, 'd'), (NULL, 'e')");
    client.done("INSERT INTO b VALUES (NULL, 'f'), (12, 'g'), (NULL, 'h')");
    assert_eq!(rows(&mut client, "SELECT id, s FROM b ORDER BY id"), "1,a 2,b 3,c 9,d 10,e 11,f 12,g 13,h");
}

#[test]
fn the_insert_id_names_the_row_that_was_written() {
    let (mut client, _) = client();
    client.done("CREATE TABLE a (id INT AUTO_INCREMENT PRIMARY KEY, s CHAR UNIQUE, n INT DEFAULT 0)");
    for (statement, expected) in [
        ("INSERT INTO a (s) VALUES ('a'), ('b')", (2, 1)),
        ("INSERT INTO a (s) VALUES ('b') ON DUPLICATE KEY UPDATE n = n + 1", (2, 2)),
        ("INSERT INTO a (s) VALUES ('b') ON DUPLICATE KEY UPDATE n = n", (0, 0)),
        ("INSERT INTO a (s) VALUES ('b') ON DUPLICATE KEY UPDATE id = LAST_INSERT_ID(id)", (0, 2)),
        ("INSERT IGNORE INTO a (s) VALUES ('b')", (0, 0)),
        ("INSERT IGNORE INTO a (s) VALUES ('b'), ('c')", (1, 7)),
        ("INSERT INTO a (id, s) VALUES (100, 'a') ON DUPLICATE KEY UPDATE n = 5", (2, 1)),
        ("REPLACE INTO a (s) VALUES ('a')", (2, 9)),
        ("INSERT INTO a (id) VALUES (30), (20)", (2, 20)),
        ("UPDATE a SET n = LAST_INSERT_ID(n + 41) WHERE id = 2", (1, 42)),
        ("UPDATE a SET n = LAST_INSERT_ID(5) WHERE id = 3", (0, 0)),
    ] {
        let Heard::Done { affected, insert_id, .. } = client.done(statement) else { panic!("{statement}") };
        assert_eq!((affected, insert_id), expected, "{statement}");
    }
}

#[test]
fn a_cluster_that_is_begun_anew_has_its_own_tables() {
    let cluster = Real::new();

    let mut client = client_of(serve(cluster, 10));
    client.done("CREATE TABLE c (id INT AUTO_INCREMENT PRIMARY KEY, v INT)");
    client.done("INSERT INTO c (v) VALUES (1)");
    assert_eq!(rows(&mut client, "SELECT * FROM t"), "");
    Real::begin_anew();
    twofold_cluster_tests::eventually(|| {
        let heard = client.query("SELECT * FROM t");
        (!matches!(heard, Heard::Failed { number: 1146, .. })).then(|| format!("{heard:?}"))
    });
    // As many changes as before: the catalog has the same version, and the tables have the same ids.
    client.done("CREATE DATABASE d");
    client.done("CREATE TABLE t (s CHAR(9) PRIMARY KEY)");
    client.done("CREATE TABLE c (id INT AUTO_INCREMENT PRIMARY KEY, v INT)");
    client.done("INSERT INTO c (v) VALUES (1)");
    assert_eq!(rows(&mut client, "SELECT id FROM c"), "1");
    client.done("INSERT INTO t VALUES ('new')");
    assert_eq!(rows(&mut client, "SELECT * FROM t"), "new");
}

#[test]
fn what_a_row_takes_is_bounded() {
    let (mut client, _) = client();
    client.done("INSERT INTO t VALUES (1, 'a', 1), (2, 'b', 1), (3, 'c', 1), (4, 'd', 1), (5, 'e', 1)");
    let many = |count: usize| vec!["REPEAT('a', 16777216)"; count].join(", ");
    for text in [
        format!("SELECT {}", many(200)),
        format!("SELECT CONCAT({})", many(255)),
        format!("SELECT CONCAT_WS({})", many(255)),
        format!("SELECT id FROM t ORDER BY GREATEST({})", many(255)),
        format!("SELECT {}", ["(SELECT REPEAT('a', 16777000))"; 5].join(", ")),
        format!("INSERT INTO t (id, s) VALUES {}", ["(9, REPEAT('a', 16777000))"; 5].join(", ")),
    ] {
        assert_eq!(client.query(&text).number(), 1038, "{}", &text[..40]);
    }
    // Rows are sent one at a time, so the bound does not apply to the result as a whole.
    assert_eq!(client.done("SELECT REPEAT('a', 16777000) FROM t GROUP BY id").texts().len(), 5);
}

#[test]
fn statements_of_a_user_have_a_bound_together() {
    let address = serve(Real::new(), 10);
    let mut root = client_of(address);
    root.done("INSERT INTO t VALUES (1, 'a', 1), (2, 'b', 1), (3, 'c', 1)");
    root.done("CREATE USER ann WITH MAX_MEMORY 1");
    root.done("CREATE USER bob");
    root.done("GRANT ALL ON d.* TO ann, bob");
    let [mut ann, mut bob] = ["ann", "bob"].map(|name| Client::connect_as(address, name).unwrap());
    let sorted = |bytes: usize| format!("SELECT REPEAT('a', {bytes}) FROM d.t ORDER BY s");
    let refusal = "Out of sort memory: this user's statements can use at most 1048576 bytes (MAX_MEMORY)";
    for _ in 0..3 {
        let Heard::Failed { number: 1038, text } = ann.query(&sorted(1_200_000)) else {
            panic!("not refused")
        };
        assert_eq!(text, refusal);
        assert_eq!(ann.done(&sorted(300_000)).texts().len(), 3);
        assert_eq!(bob.done(&sorted(1_200_000)).texts().len(), 3);
    }

    // What a client has not read yet is kept for it.
    root.done("ALTER USER ann WITH MAX_MEMORY 20");
    let mut slow = Client::connect_as(address, "ann").unwrap();
    let refusal = "TF-3003: the user's statements exceed their total memory limit of 20 MiB on this API node; try again at a lower request rate";
    let joined = "SELECT x.v FROM d.t a STRAIGHT_JOIN d.t b ON b.id = a.id, (SELECT REPEAT('a', 15000000) v LIMIT 1) x";
    for held in [&sorted(15_000_000), joined] {
        slow.command(3, held.as_bytes());
        slow.wait_for_answer();
        let Heard::Failed { number: 1297, text } = ann.query(&sorted(8_000_000)) else {
            panic!("not refused beside {held}")
        };
        assert_eq!(text, refusal);
        assert_eq!(rows(&mut ann, "SELECT COUNT(*) FROM d.t"), "3", "what is small goes on");
        assert_eq!(slow.heard().texts().len(), 3);
    }
    assert_eq!(ann.done(&sorted(8_000_000)).texts().len(), 3);
}

#[test]
fn a_table_of_users_that_an_earlier_version_has_made_gets_its_new_column() {
    let mut cluster = Real::new();
    let text = |name: &str| Column::new(name, ColumnType::Text { max_chars: 255 });
    let flag = |name: &str| Column::new(name, ColumnType::Bool);
    let number = |name: &str| Column::new(name, ColumnType::U32);
    let mut columns = vec![text("user"), text("host"), text("authentication_string")];
    columns.extend(["all_privileges", "grant_option", "require_tls"].map(flag));
    columns.push(text("granted_databases"));
    columns.extend(["max_user_connections", "max_operations_per_second"].map(number));
    let table = Table { distribution_key: vec![0], ..Table::new("mysql.user", columns, vec![0, 1]) };
    cluster.changes.push(CatalogChange::CreateTable(table));
    let address = serve(cluster, 10);
    let mut root = client_of(address);
    root.done("CREATE USER ann WITH MAX_MEMORY 7");
    assert_eq!(rows(&mut root, "SELECT user, max_memory FROM mysql.user"), "ann,7");
    assert!(Client::connect_as(address, "ann").is_ok());
}

#[test]
fn a_user_is_told_as_the_statement_that_makes_it() {
    let address = serve(Real::new(), 10);
    let mut root = client_of(address);
    let limits = "WITH MAX_USER_CONNECTIONS 5 MAX_MEMORY 1";
    root.done(&format!("CREATE USER ann IDENTIFIED BY 'secret' {limits}"));
    root.done("CREATE USER 'b`b'@'10.0.%' REQUIRE SSL");
    let told = rows(&mut root, "SHOW CREATE USER ann");
    let (begin, end) = ("CREATE USER `ann`@`%` IDENTIFIED BY PASSWORD '*", format!("' {limits}"));
    assert!(told.starts_with(begin) && told.ends_with(&end), "{told}");
    root.done("DROP USER ann");
    root.done(&told);
    assert_eq!(rows(&mut root, "SHOW CREATE USER ann"), told);
    let shown = rows(&mut root, "SHOW CREATE USER 'b`b'@'10.0.%'");
    assert_eq!(shown, "CREATE USER `b``b`@`10.0.%` REQUIRE SSL");
    assert_eq!(rows(&mut root, "SHOW CREATE USER"), "CREATE USER `root`@`localhost`");
    assert_eq!(root.query("SHOW CREATE USER nobody").number(), 1396);
    root.done("CREATE USER eve");
    let mut eve = Client::connect_as(address, "eve").unwrap();
    assert_eq!(rows(&mut eve, "SHOW CREATE USER"), "CREATE USER `eve`@`%`");
    assert_eq!(eve.query("SHOW CREATE USER ann").number(), 1227);
}

#[test]
fn nobody_sees_passwords_of_others() {
    let address = serve(Real::new(), 10);
    let (mut root, mut other) = (client_of(address), Client::connect(address));
    root.done("CREATE USER a");
    let alter = format!("ALTER USER {}", vec!["a IDENTIFIED BY 'secret'"; 1000].join(", "));
    other.command(0x16, alter.as_bytes());
    assert_eq!(other.payload()[0], 0);
    loop {
        other.command(0x17, &[1, 0, 0, 0, 0, 1, 0, 0, 0]);
        let seen = root.done("SHOW FULL PROCESSLIST").texts();
        assert_eq!(other.heard().number(), 0);
        assert!(!format!("{seen:?}").contains("secret"));
        if seen.iter().any(|row| row[4] == "Execute") {
            break;
        }
    }
}

/// Its scans are no statements of it, and it must not be taken for idle meanwhile.
#[test]
fn a_transaction_that_scans_for_long_stays_open() {
    let mut cluster = Real::new();
    cluster.scan_time = Duration::from_millis(110);
    let stays = cluster.stays.clone();
    let mut client = client_of(serve(cluster, 10));
    // More than one step of all workers together looks at.
    client.done("INSERT INTO t VALUES (1, 'a', 1)");
    for rows in (0..16).map(|power| 1 << power) {
        client.done(&format!("INSERT INTO t SELECT id + {rows}, 'b', 1 FROM t"));
    }
    for isolation in ["READ COMMITTED", "SERIALIZABLE"] {
        client.done(&format!("SET TRANSACTION ISOLATION LEVEL {isolation}"));
        client.done("BEGIN");
        client.done("UPDATE t SET n = 2 WHERE id = 1");
        let before = stays.load(Ordering::SeqCst);
        assert_eq!(rows(&mut client, "SELECT id FROM t WHERE s <> 'b'"), "1");
        assert!(stays.load(Ordering::SeqCst) > before, "{isolation}");
        client.done("COMMIT");
    }
}

#[test]
fn values_of_an_enum_differ_by_its_collation() {
    let (mut client, _) = client();
    let mut create = |members: &str, rest: &str| {
        client.query(&format!("CREATE TABLE e (id INT PRIMARY KEY, e ENUM({members}){rest})")).number()
    };
    assert_eq!(
        (create("'a', 'b', 'a '", ""), create("'a', 'A'", ""), create("'a', 'ä'", "")),
        (1291, 1291, 1291)
    );
    let members = |count: usize| (0..count).map(|number| format!("'{number}'")).collect::<Vec<_>>().join(",");
    assert_eq!(create(&members(65_536), ""), 1235);
    assert_eq!(create("'a', 'A'", " COLLATE utf8mb4_bin"), 0);
    client.done("CREATE DATABASE x COLLATE utf8mb4_bin");
    client.done("CREATE TABLE x.e (id INT PRIMARY KEY, e ENUM('a', 'A'))");
}

#[test]
fn the_server_tells_what_it_has() {
    let (mut client, _) = client();
    let engine = "twofold,YES,Rows in memory, replicated and partitioned,YES,NO,YES \
                  InnoDB,DEFAULT,Another name of twofold,YES,NO,YES";
    assert_eq!(rows(&mut client, "SHOW STORAGE ENGINES"), engine);
    let charset = "utf8mb4,UTF-8 Unicode,utf8mb4_0900_ai_ci,4";
    assert_eq!(rows(&mut client, "SHOW CHARACTER SET LIKE 'utf8%4'"), charset);
    assert_eq!(rows(&mut client, "SHOW CHARSET WHERE Maxlen > 3"), charset);
    let collation = "utf8mb4_0900_ai_ci,utf8mb4,255,Yes,Yes,0,NO PAD";
    assert_eq!(
        rows(&mut client, "SHOW COLLATION WHERE `Default` = 'Yes' AND Charset = 'utf8mb4'"),
        collation
    );
    let heard = client.done("SHOW COLLATION LIKE 'utf8mb4_general_ci'");
    let Heard::Rows { names, rows, .. } = heard else { panic!("{heard:?}") };
    assert_eq!((names[0].as_str(), names[3].as_str(), rows.len()), ("Collation", "Default", 1));
}

#[test]
fn users_are_made_and_use_what_is_granted() {
    let address = serve(Real::new(), 10);
    let mut root = client_of(address);
    let refused = |user: &str| match Client::connect_as(address, user) {
        Ok(_) => (0, String::new()),
        Err(Heard::Failed { number, text }) => (number, text),
        Err(other) => panic!("{other:?}"),
    };
    let denied = "Access denied for user 'ann'@'localhost' (using password: NO)";
    assert_eq!(refused("ann"), (1045, denied.into()));
    root.done("CREATE USER ann, 'bob'@'localhost' IDENTIFIED BY 'secret', 'far'@'10.%'");
    let text = "Operation CREATE USER failed for 'ann'@'%'".to_owned();
    assert_eq!(root.query("CREATE USER ann, cid"), Heard::Failed { number: 1396, text });
    assert_eq!(
        (refused("ann").0, refused("bob").0, refused("far").0, refused("cid").0),
        (0, 1045, 1045, 1045)
    );
    let Heard::Done { warnings: 1, .. } = root.done("CREATE USER IF NOT EXISTS ann") else {
        panic!("no note")
    };

    let mut ann = Client::connect_as(address, "ann").unwrap();
    assert_eq!(rows(&mut ann, "SELECT CURRENT_USER(), USER()"), "ann@%,ann@localhost");
    assert_eq!(rows(&mut ann, "SHOW DATABASES"), "information_schema");
    let count = "SELECT COUNT(*) FROM d.t";
    assert_eq!(rows(&mut root, count), "0");
    for text in
        [count, "USE d", "CREATE TABLE d.x (id INT PRIMARY KEY)", "DROP DATABASE d", "SHOW TABLES FROM d"]
    {
        let text_of_error = "Access denied for user 'ann'@'%' to database 'd'".to_owned();
        assert_eq!(ann.query(text), Heard::Failed { number: 1044, text: text_of_error }, "{text}");
    }
    assert_eq!(ann.query("SELECT * FROM mysql.user").number(), 1044);
    for text in [
        "CREATE USER x",
        "GRANT ALL ON *.* TO ann",
        "DROP USER bob@localhost",
        "SHOW GRANTS FOR root@localhost",
    ] {
        assert_eq!(ann.query(text).number(), 1227, "{text}");
    }
    // It holds at once, for who is there already.
    root.done("GRANT ALL ON d.* TO ann");
    assert_eq!(rows(&mut ann, count), "0");
    ann.done("USE d");
    assert_eq!(
        rows(
            &mut ann,
            "SELECT table_name FROM information_schema.tables WHERE table_schema <> 'information_schema'"
        ),
        "t"
    );
    assert_eq!(
        rows(&mut ann, "SHOW GRANTS"),
        "GRANT USAGE ON *.* TO `ann`@`%` GRANT ALL PRIVILEGES ON `d`.* TO `ann`@`%`"
    );
    root.done("REVOKE ALL ON d.* FROM ann");
    assert_eq!(root.query("REVOKE ALL ON d.* FROM ann").number(), 1141);
    assert_eq!(ann.query("USE d").number(), 1044);
    assert_eq!(ann.query("SELECT COUNT(*) FROM t").number(), 1044, "what others have planned is not for her");
    assert_eq!(root.query("GRANT ALL ON d.* TO nobody").number(), 1410);

    root.done("GRANT ALL ON *.* TO ann WITH GRANT OPTION");
    let mut ann = Client::connect_as(address, "ann").unwrap();
    ann.done("DROP USER bob@localhost, 'far'@'10.%'");
    assert_eq!(rows(&mut ann, "SELECT user, host, all_privileges FROM mysql.user"), "ann,%,1");
    ann.done("SET PASSWORD = 'x'");
    assert_eq!(ann.query("DELETE FROM mysql.user").number(), 1044, "by statements about users alone");
    assert_eq!(refused("ann").0, 1045);
    ann.done("ALTER USER 'root'@'localhost' IDENTIFIED BY 'y'");
    assert_eq!(refused("root").0, 1045);
    assert_eq!(ann.query("DROP USER root@localhost").number(), 1235);
    ann.done("SET PASSWORD FOR root@localhost = ''");
    assert_eq!(root.payload(), b"", "the password change closed this connection");
    let mut root = Client::connect(address);
    root.done("REVOKE ALL ON *.* FROM ann");
    assert_eq!(ann.query("CREATE USER x").number(), 1227, "taken away at once, too");
    assert_eq!(ann.query("USE d").number(), 1044);
}

#[test]
fn a_killed_connection_runs_no_statement_that_has_already_arrived() {
    let mut client = Client::connect(serve(Real::new(), 10));
    let kill = format!("KILL {}", rows(&mut client, "SELECT CONNECTION_ID()"));
    let packet = |text: &str| [&(text.len() as u32 + 1).to_le_bytes()[..], &[3], text.as_bytes()].concat();
    client.send_raw(&[packet(&kill), packet("SELECT 1")].concat());
    let received = client.until_closed();
    let ok = 4 + received.first().map_or(0, |length| usize::from(*length));
    assert!(received.len() <= ok, "more than the reply to KILL: {received:?}");
}

#[test]
fn connections_are_told_and_killed() {
    let address = serve(Real::new(), 10);
    let mut root = client_of(address);
    let values: Vec<String> = (0..400).map(|id| format!("({id}, 'a', 1)")).collect();
    root.done(&format!("INSERT INTO t VALUES {}", values.join(", ")));
    root.done("CREATE USER ann");
    let id = |client: &mut Client| rows(client, "SELECT CONNECTION_ID()");
    let mut other = Client::connect(address);
    let of_other = id(&mut other);
    assert_eq!(
        root.query("KILL 4711"),
        Heard::Failed { number: 1094, text: "Unknown thread id: 4711".into() }
    );
    let mut ann = Client::connect_as(address, "ann").unwrap();
    assert_eq!(ann.query(&format!("KILL {of_other}")).number(), 1095);
    assert_eq!(ann.done("SHOW PROCESSLIST").texts().len(), 1, "her own");

    // What its transaction has locked is free once it is gone, and what it has written is undone.
    other.done("BEGIN");
    other.done("DELETE FROM d.t WHERE id = 1");
    root.done(&format!("KILL {of_other}"));
    assert_eq!(other.payload(), b"", "it has ended");
    assert_eq!(affected(&mut root, "UPDATE t SET n = 5 WHERE id = 1"), 1);

    // A statement alone: its transaction goes on.
    let mut busy = Client::connect(address);
    let of_busy = id(&mut busy);
    busy.done("BEGIN");
    busy.done("INSERT INTO d.t VALUES (1000, 'b', 2)");
    let long = "SELECT COUNT(*) FROM d.t a, d.t b, d.t c, d.t e WHERE a.n + b.n + c.n + e.n = 0";
    busy.command(3, long.as_bytes());
    let end = std::time::Instant::now() + Duration::from_secs(60);
    while !root.done("SHOW FULL PROCESSLIST").texts().iter().any(|row| row[7] == long && row[4] == "Query") {
        assert!(std::time::Instant::now() < end, "the statement does not run");
    }
    root.done(&format!("KILL QUERY {of_busy}"));
    assert_eq!(busy.heard(), Heard::Failed { number: 1317, text: "Query execution was interrupted".into() });
    assert_eq!(rows(&mut busy, "SELECT COUNT(*) FROM d.t WHERE id = 1000"), "1");
    busy.done("COMMIT");
    assert_eq!(rows(&mut root, "SELECT s FROM t WHERE id = 1000"), "b");

    // By the protocol's own command; and who ends itself is told so.
    root.command(0x0c, &of_busy.parse::<u32>().unwrap().to_le_bytes());
    assert_eq!(root.payload()[0], 0);
    assert_eq!(busy.payload(), b"");
    let own = id(&mut root);
    assert_eq!(root.query(&format!("KILL CONNECTION {own}")).number(), 1317);
    assert_eq!(root.payload(), b"");
}
