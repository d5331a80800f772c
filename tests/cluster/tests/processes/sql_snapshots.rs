//! Snapshots of SQL statements and transactions, and transactions that write many rows.

use std::{
    process::Command,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
};

use twofold_cluster_tests::Cluster;

use crate::{
    bad_input::text,
    sql_locks::{assert_waits, test},
    sql_session::Session,
};

/// Creates table `t` with the IDs from 0 to 2^`doublings` - 1. `k` equals the ID, and `n` is 10.
async fn fill(session: &mut Session, doublings: u32) {
    session.done("CREATE TABLE t (id INT PRIMARY KEY, k INT, n INT, KEY (k))").await;
    session.done("INSERT INTO t VALUES (0, 0, 10)").await;
    for step in (0..doublings).map(|doubling| 1 << doubling) {
        session.done(&format!("INSERT INTO t SELECT id + {step}, k + {step}, n FROM t")).await;
    }
}

fn sum(values: &str) -> i64 {
    values.split(',').map(|value| value.parse::<i64>().unwrap()).sum()
}

/// The sum of `t.n` in a dump, or `None` if `mariadb-dump` is not installed.
fn dumped_sum(cluster: &Cluster, options: &[&str]) -> Option<i64> {
    let port = cluster.port("api1", "sql_port").to_string();
    let arguments =
        ["--no-defaults", "-h127.0.0.1", "-uroot", "-P", &port, "--skip-extended-insert", "twofold", "t"];
    let output = Command::new("mariadb-dump").args(arguments).args(options).output().ok()?;
    assert!(output.status.success(), "{}", text(&output));
    let dump = text(&output);
    let rows =
        dump.lines().filter_map(|line| line.strip_prefix("INSERT")?.strip_suffix(");")?.rsplit(',').next());
    Some(rows.map(sum).sum())
}

#[test]
fn totals_are_exact_during_transfers() {
    test(async |cluster, mut a, _| {
        fill(&mut a, 6).await;
        let (stop, mut writers) = (Arc::new(AtomicBool::new(false)), Vec::new());
        for (seed, node) in [(1, "api1"), (2, "api2"), (3, "api2")] {
            let (mut session, stop) = (Session::open(cluster, node).await, stop.clone());
            writers.push(tokio::spawn(async move {
                for round in (0..).take_while(|_| !stop.load(Ordering::Relaxed)) {
                    let (from, to) = (round * seed % 32, 32 + round * 7 % 32);
                    let transfer =
                        format!("UPDATE t SET n = n + IF(id = {to}, 1, -1) WHERE id IN ({to}, {from})");
                    session.done(&transfer).await;
                }
            }));
        }
        let ids: Vec<String> = (0..64).map(|id| id.to_string()).collect();
        let queries = [
            "SELECT SUM(n) FROM t".to_owned(),
            "SELECT n FROM t ORDER BY id".to_owned(),
            "SELECT SUM(n) FROM t WHERE k >= 0".to_owned(),
            "SELECT n FROM t WHERE id BETWEEN 0 AND 63".to_owned(),
            "SELECT n FROM t WHERE k < 64 ORDER BY k".to_owned(),
            format!("SELECT n FROM t WHERE id IN ({})", ids.join(",")),
            "SELECT x.n + y.n FROM t x JOIN t y ON y.id = x.id + 32".to_owned(),
            "SELECT SUM(n) + (SELECT SUM(n) FROM t WHERE id < 32) FROM t WHERE id >= 32".to_owned(),
        ];
        for level in ["READ COMMITTED", "SERIALIZABLE"] {
            a.done(&format!("SET SESSION TRANSACTION ISOLATION LEVEL {level}")).await;
            for query in queries.iter().cycle().take(400) {
                let query = query.replace("SUM(n)", "CAST(SUM(n) AS SIGNED)");
                assert_eq!(sum(&a.done(&query).await), 640, "{level}: {query}");
            }
        }
        for options in [&["--single-transaction"][..], &[]].repeat(3) {
            assert_eq!(dumped_sum(cluster, options).unwrap_or(640), 640, "{options:?}");
        }
        stop.store(true, Ordering::Relaxed);
        for writer in writers {
            writer.await.unwrap();
        }
    });
}

#[test]
fn a_transaction_sees_its_snapshot_and_its_own_writes() {
    test(async |_, mut a, mut b| {
        a.done("CREATE TABLE t (id INT PRIMARY KEY, u INT UNIQUE, k INT, KEY (k))").await;
        a.done("INSERT INTO t VALUES (1, 1, 1), (2, 2, 2), (3, 3, 3)").await;
        a.done("START TRANSACTION WITH CONSISTENT SNAPSHOT").await;
        for change in [
            "UPDATE t SET u = 20, k = 20 WHERE id = 2",
            "DELETE FROM t WHERE id = 3",
            "INSERT INTO t VALUES (4, 4, 4)",
        ] {
            b.done(change).await;
        }
        a.done("UPDATE t SET u = 10, k = 10 WHERE id = 1").await;
        a.done("INSERT INTO t VALUES (5, 5, 5)").await;
        a.done("SAVEPOINT s").await;
        a.done("UPDATE t SET k = k + 1 WHERE id = 2").await;
        assert_eq!(a.done("SELECT k FROM t WHERE id = 2").await, "21", "writes use the latest row");
        a.done("ROLLBACK TO SAVEPOINT s").await;
        assert_eq!(a.query("INSERT INTO t VALUES (4, 0, 0)").await, Err(1062));
        for filter in ["TRUE", "id > 0", "k > 0", "id IN (1, 2, 3, 4, 5)", "u IN (1, 2, 3, 4, 5, 10, 20)"] {
            let rows = a.done(&format!("SELECT id, u FROM t WHERE {filter} ORDER BY id")).await;
            assert_eq!(rows, "1,10,2,2,3,3,5,5", "{filter}");
        }
        assert_eq!(a.done("SELECT id FROM t WHERE id BETWEEN 2 AND 4 ORDER BY id").await, "2,3");
        assert_eq!(a.done("SELECT id FROM t WHERE u = 1").await, "");
        assert_eq!(
            a.done("SELECT id, k FROM t WHERE id BETWEEN 2 AND 4 ORDER BY id FOR SHARE").await,
            "2,20,4,4"
        );
        b.send("INSERT INTO t VALUES (3, 30, 30)").await;
        assert_waits(&mut b).await;
        a.done("COMMIT").await;
        b.result().await.unwrap();
        assert_eq!(a.done("SELECT u FROM t ORDER BY id").await, "10,20,30,4,5");
    });
}

#[test]
fn repeatable_read_can_be_made_serializable() {
    test(async |_, mut a, mut b| {
        fill(&mut a, 2).await;
        let (read, write) = ("SELECT MAX(n) FROM t", "UPDATE t SET n = n + 1 WHERE id = 1");
        assert_eq!(
            a.done("SELECT @@transaction_isolation, @@repeatable_read").await,
            "REPEATABLE-READ,SNAPSHOT"
        );
        a.done("SET repeatable_read = 'serializable'").await;
        a.done("BEGIN").await;
        assert_eq!(a.done(read).await, "10");
        b.send(write).await;
        assert_waits(&mut b).await;
        a.done("COMMIT").await;
        b.result().await.unwrap();

        assert_eq!(a.query("SET repeatable_read = 'sometimes'").await, Err(1231));
        for (mode, begin) in [("serializable", "START TRANSACTION READ ONLY"), ("snapshot", "BEGIN")] {
            a.done(&format!("SET repeatable_read = '{mode}'")).await;
            a.done(begin).await;
            for _ in 0..2 {
                // The snapshot opens at the first read.
                b.done(write).await;
                let seen = b.done(read).await;
                assert_eq!(a.done(read).await, seen, "{mode}");
                b.done(write).await;
                assert_eq!(a.done("SELECT n FROM t WHERE id = 1").await, seen, "{mode}");
                a.done("COMMIT AND CHAIN").await;
            }
            a.done("COMMIT").await;
        }

        // The source of a write is read and locked in its latest version.
        a.done("BEGIN").await;
        a.done(read).await;
        b.done("UPDATE t SET n = 99 WHERE id = 1").await;
        a.done("INSERT INTO t SELECT 100, 100, MAX(n) FROM t").await;
        assert_eq!(a.done("SELECT n FROM t WHERE id = 100").await, "99");
        b.send(write).await;
        assert_waits(&mut b).await;
        a.done("ROLLBACK").await;
        b.result().await.unwrap();

        a.done("SET TRANSACTION ISOLATION LEVEL SERIALIZABLE").await;
        a.done("START TRANSACTION WITH CONSISTENT SNAPSHOT").await;
        assert!(a.done("SHOW WARNINGS").await.starts_with("Warning,138,"));
    });
}

#[test]
fn a_scan_that_outgrows_its_first_reply_restarts() {
    test(async |_, mut a, _| {
        let columns = "p INT, id INT, s VARCHAR(200), PRIMARY KEY (p, id)";
        a.done(&format!("CREATE TABLE w ({columns}) PARTITION BY KEY (p)")).await;
        fill(&mut a, 13).await;
        a.done("INSERT INTO w SELECT 1, id, REPEAT('x', 200) FROM t").await;
        for filter in ["p = 1 ORDER BY id", "p = 1 AND s LIKE '%x'", "p > 0 ORDER BY p, id"] {
            let rows = a.done(&format!("SELECT id, s FROM w WHERE {filter}")).await;
            assert_eq!(rows.split(',').count(), 2 * 8192, "{filter}");
        }
        assert_eq!(
            a.done("SELECT id FROM w WHERE p = 1 AND id % 100 = 1 ORDER BY id LIMIT 3").await,
            "1,101,201"
        );
    });
}

#[test]
fn a_transaction_scans_after_writing_many_rows() {
    test(async |_, mut a, _| {
        fill(&mut a, 17).await;
        // The memory of a locking scan does not grow with its rows.
        a.done("SET query_memory = 1048576").await;
        a.done("UPDATE t FORCE INDEX (k) SET k = k + 1 WHERE k >= 0").await;
        a.done("BEGIN").await;
        a.done("UPDATE t SET n = n + 1").await;
        assert_eq!(a.done("SELECT COUNT(*), MIN(n), MAX(n), MIN(k) FROM t").await, "131072,11,11,1");
        a.done("DELETE FROM t WHERE id >= 3").await;
        assert_eq!(a.done("SELECT id FROM t WHERE id BETWEEN 1 AND 9 ORDER BY id").await, "1,2");
        a.done("COMMIT").await;
        assert_eq!(a.done("SELECT COUNT(*) FROM t").await, "3");
    });
}

#[test]
fn large_rows_are_split_over_requests() {
    test(async |_, mut a, _| {
        fill(&mut a, 6).await;
        a.done("CREATE TABLE b (id INT PRIMARY KEY, v MEDIUMTEXT)").await;
        a.done("INSERT INTO b SELECT id, '' FROM t").await;
        a.done("UPDATE b SET v = REPEAT('x', 600000)").await;
        a.done("SET query_memory = 268435456").await;
        a.done("UPDATE b SET v = CONCAT(v, 'y') WHERE id IN (SELECT id FROM t)").await;
        assert_eq!(a.done("SELECT COUNT(*) FROM b WHERE LENGTH(v) = 600001").await, "64");
    });
}

#[test]
fn a_snapshot_cannot_read_a_table_that_was_still_being_loaded() {
    test(async |cluster, mut writer, mut altering| {
        fill(&mut writer, 2).await;
        writer.done("BEGIN").await;
        writer.done("UPDATE t SET n = 11 WHERE id = 0").await;
        altering.send("ALTER TABLE t MODIFY n VARCHAR(9)").await;
        assert_waits(&mut altering).await;
        let mut reader = Session::open(cluster, "api2").await;
        reader.done("START TRANSACTION WITH CONSISTENT SNAPSHOT").await;
        writer.done("COMMIT").await;
        altering.result().await.unwrap();
        assert_eq!(reader.query("SELECT SUM(n) FROM t").await, Err(1412));
    });
}
