//! Locking clauses, lock timeouts and LOCK TABLES, across two API nodes.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::{Duration, Instant},
};

use tokio::{
    task::JoinSet,
    time::{sleep, timeout},
};
use twofold_cluster_tests::Cluster;

use crate::sql_session::Session;

/// Runs a test with a session at each of two API nodes.
pub fn test(body: impl AsyncFnOnce(&Cluster, Session, Session)) {
    let cluster = Cluster::start(&["--api-nodes", "2"]);
    crate::block_on(async {
        body(&cluster, Session::open(&cluster, "api1").await, Session::open(&cluster, "api2").await).await;
    });
}

/// Checks that the statement that was sent does not finish soon.
pub async fn assert_waits(session: &mut Session) {
    let result = timeout(Duration::from_millis(300), session.result()).await;
    assert!(result.is_err(), "the statement did not wait: {result:?}");
}

/// Creates tables `t` and `other`, and waits until both sessions know them.
async fn create(a: &mut Session, b: &mut Session) {
    a.done("CREATE TABLE t (id INT PRIMARY KEY, u INT UNIQUE, n INT, KEY (n))").await;
    a.done("INSERT INTO t VALUES (1, 1, 0), (2, 2, 0), (3, 3, 0), (4, 4, 0)").await;
    b.done("CREATE TABLE other (id INT PRIMARY KEY)").await;
    b.done("INSERT INTO other VALUES (1)").await;
    a.done("CREATE VIEW v AS SELECT id FROM t").await;
    b.done("CREATE VIEW constant AS SELECT 1 AS one").await;
}

#[test]
fn nowait_fails_and_skip_locked_goes_on() {
    test(async |_, mut a, mut b| {
        create(&mut a, &mut b).await;
        a.done("BEGIN").await;
        a.done("SELECT id FROM t WHERE id IN (1, 2) FOR UPDATE").await;
        for begin in ["SET autocommit = 1", "BEGIN"] {
            b.done(begin).await;
            for filter in ["id = 1", "u = 2", "n = 0"] {
                let query = format!("SELECT id FROM t WHERE {filter} FOR SHARE NOWAIT");
                assert_eq!(b.query(&query).await, Err(3572), "{begin}; {query}");
            }
            assert_eq!(b.query("SELECT id FROM v FOR UPDATE NOWAIT").await, Err(3572));
            for rest in ["WHERE n = 0 ORDER BY id LIMIT 1", "WHERE u IN (1, 2, 3)", "WHERE id IN (1, 3)"] {
                assert_eq!(
                    b.done(&format!("SELECT id FROM t {rest} FOR UPDATE SKIP LOCKED")).await,
                    "3",
                    "{rest}"
                );
            }
            let join = "SELECT t.id FROM t JOIN other o ON o.id = t.id FOR UPDATE OF";
            assert_eq!(b.done(&format!("{join} o NOWAIT")).await, "1");
            assert_eq!(b.query(&format!("{join} t NOWAIT")).await, Err(3572));
            assert_eq!(b.query(&format!("{join} other")).await, Err(3568));
        }
        assert_eq!(
            a.query("SELECT id FROM t WHERE id = 3 FOR UPDATE NOWAIT").await,
            Err(3572),
            "b is still open"
        );
        b.done("COMMIT").await;
        let next = "SELECT id FROM t WHERE n = 0 ORDER BY id LIMIT 1 FOR UPDATE SKIP LOCKED";
        for _ in 0..3 {
            b.done(&format!("UPDATE t SET n = 1 WHERE id = (SELECT id FROM ({next}) job)")).await;
        }
        assert_eq!(b.done("SELECT n FROM t ORDER BY id").await, "0,0,1,1");
        b.done("BEGIN").await;
        b.send("SELECT id FROM t WHERE id = 1 LOCK IN SHARE MODE").await;
        assert_waits(&mut b).await;
        a.done("COMMIT").await;
        assert_eq!(b.result().await, Ok("1".into()));
    });
}

#[test]
fn a_session_sets_its_lock_timeout() {
    test(async |_, mut a, mut b| {
        create(&mut a, &mut b).await;
        a.done("BEGIN").await;
        a.done("DELETE FROM t WHERE id = 1").await;
        assert_eq!(b.done("SELECT @@innodb_lock_wait_timeout").await, "50");
        b.done("SET innodb_lock_wait_timeout = 1").await;
        for update in ["UPDATE t SET n = 1 WHERE id = 1", "UPDATE t SET n = 1"] {
            let began = Instant::now();
            assert_eq!(b.query(update).await, Err(1205), "{update}");
            assert!((1..4).contains(&began.elapsed().as_secs()), "{update}: {:?}", began.elapsed());
        }
        b.done("SET innodb_lock_wait_timeout = 30").await;
        b.send("INSERT INTO t VALUES (1, 9, 9)").await;
        sleep(Duration::from_secs(7)).await;
        a.done("COMMIT").await;
        b.result().await.unwrap();
    });
}

#[test]
fn rows_in_opposite_orders_do_not_deadlock() {
    test(async |_, mut a, mut b| {
        a.done("CREATE TABLE c (id INT PRIMARY KEY, n INT)").await;
        create(&mut a, &mut b).await;
        for _ in 0..200 {
            a.send("INSERT INTO c VALUES (1, 1), (2, 1), (3, 1), (4, 1) ON DUPLICATE KEY UPDATE n = n + 1")
                .await;
            b.done("INSERT INTO c VALUES (4, 1), (3, 1), (2, 1), (1, 1) ON DUPLICATE KEY UPDATE n = n + 1")
                .await;
            a.result().await.unwrap();
        }
        assert_eq!(a.done("SELECT MIN(n), MAX(n) FROM c").await, "400,400");
    });
}

#[test]
fn table_locks_exclude_writers() {
    test(async |cluster, mut a, mut b| {
        create(&mut a, &mut b).await;
        let write = "UPDATE t SET n = n + 1 WHERE id = 1";
        for (lock, unlock) in [
            ("t WRITE", "UNLOCK TABLES"),
            ("t READ LOCAL, other WRITE", "BEGIN"),
            ("v WRITE", "LOCK TABLES other READ"),
        ] {
            a.done(&format!("LOCK TABLES {lock}")).await;
            if lock.contains("t READ") {
                b.done("SELECT * FROM t").await;
            }
            b.send(write).await;
            assert_waits(&mut b).await;
            a.done(unlock).await;
            b.result().await.unwrap();
        }
        assert_eq!(a.query("DELETE FROM other").await, Err(1099));
        assert_eq!(a.query("TRUNCATE other").await, Err(1099));
        a.done(write).await;

        for lock in ["LOCK TABLES t WRITE", "LOCK TABLES t READ"] {
            a.done("LOCK TABLES t WRITE").await;
            b.send(lock).await;
            assert_waits(&mut b).await;
            a.done(write).await;
            a.done("UNLOCK TABLES").await;
            b.result().await.unwrap();
            b.done("UNLOCK TABLES").await;
        }

        let mut c = Session::open(cluster, "api1").await;
        c.done("LOCK TABLES t WRITE").await;
        drop(c);
        b.done(write).await;
    });
}

#[test]
fn lock_tables_gives_way_to_a_writer() {
    test(async |cluster, mut a, mut b| {
        create(&mut a, &mut b).await;
        let mut c = Session::open(cluster, "api1").await;
        // The lock on `t` is taken first, and waits for this transaction.
        c.done("BEGIN").await;
        c.done("UPDATE t SET n = 1 WHERE id = 1").await;
        a.done("SET lock_wait_timeout = 1, innodb_lock_wait_timeout = 600").await;
        assert_eq!(a.query("LOCK TABLES t WRITE").await, Err(1205));
        a.done("SET lock_wait_timeout = 600").await;
        b.done("BEGIN").await;
        b.done("INSERT INTO other VALUES (2)").await;
        a.send("LOCK TABLES t WRITE, other WRITE").await;
        assert_waits(&mut a).await;
        c.done("COMMIT").await;
        assert_waits(&mut a).await;
        b.done("UPDATE t SET n = 2 WHERE id = 2").await;
        b.done("COMMIT").await;
        a.result().await.unwrap();
    });
}

#[test]
fn busy_writers_neither_starve_lock_tables_nor_lose_to_it() {
    test(async |cluster, mut a, mut b| {
        create(&mut a, &mut b).await;
        let rows: Vec<String> = (5..100).map(|id| format!("({id}, 0)")).collect();
        a.done(&format!("INSERT INTO t (id, n) VALUES {}", rows.join(","))).await;
        a.done("SET lock_wait_timeout = 20").await;
        let (is_over, mut writers) = (Arc::new(AtomicBool::new(false)), JoinSet::new());
        for number in 1..25 {
            let (mut session, is_over) = (Session::open(cluster, "api2").await, is_over.clone());
            writers.spawn(async move {
                session.done("SET innodb_lock_wait_timeout = 60").await;
                while !is_over.load(Relaxed) {
                    session.done("BEGIN").await;
                    for id in 4 * number..4 * number + 4 {
                        session.done(&format!("UPDATE t SET n = n + 1 WHERE id = {id}")).await;
                    }
                    session.done(&format!("REPLACE INTO other VALUES ({number})")).await;
                    session.done("COMMIT").await;
                }
            });
        }
        for _ in 0..4 {
            sleep(Duration::from_millis(200)).await;
            a.done("LOCK TABLES t READ, other WRITE").await;
            a.done("UNLOCK TABLES").await;
        }
        is_over.store(true, Relaxed);
        writers.join_all().await;
    });
}

#[test]
fn the_holder_writes_a_row_that_another_session_waits_for() {
    test(async |_, mut a, mut b| {
        create(&mut a, &mut b).await;
        for (id, waiting) in
            [(1, "UPDATE t SET n = n + 1 WHERE id = 1"), (2, "UPDATE t SET n = n * 1 + 1 WHERE id = 2")]
        {
            a.done("LOCK TABLES t WRITE").await;
            b.send(waiting).await;
            assert_waits(&mut b).await;
            a.done(&format!("UPDATE t SET n = 10 WHERE id = {id}")).await;
            a.done("UNLOCK TABLES").await;
            b.result().await.unwrap();
            assert_eq!(a.done(&format!("SELECT n FROM t WHERE id = {id}")).await, "11");
        }
    });
}

#[test]
fn schema_changes_keep_table_locks() {
    test(async |_, mut a, mut b| {
        create(&mut a, &mut b).await;
        a.done("LOCK TABLES t WRITE, other WRITE").await;
        for statement in [
            "ALTER TABLE t DISABLE KEYS",
            "TRUNCATE t",
            "INSERT INTO t VALUES (1, 1, 1), (2, 2, 2)",
            "ALTER TABLE t ENABLE KEYS",
            "ALTER TABLE t ADD COLUMN c INT",
            "CREATE UNIQUE INDEX c ON t (c, n)",
            "DROP INDEX u ON t",
            "DROP TABLE other",
            "UPDATE t SET c = id",
        ] {
            a.done(statement).await;
        }
        b.send("DELETE FROM t WHERE id = 1").await;
        assert_waits(&mut b).await;
        a.done("UNLOCK TABLES").await;
        b.result().await.unwrap();
        assert_eq!(a.done("SELECT id, c FROM t").await, "2,2");
    });
}

#[test]
fn no_writer_passes_while_a_locked_table_is_replaced_or_dropped() {
    test(async |cluster, mut a, mut b| {
        create(&mut a, &mut b).await;
        let mut c = Session::open(cluster, "api1").await;
        a.done("CREATE TABLE dropped (id INT PRIMARY KEY)").await;
        a.done("LOCK TABLES t WRITE, other WRITE, dropped WRITE").await;
        b.done("SET innodb_lock_wait_timeout = 60").await;
        c.done("SET innodb_lock_wait_timeout = 60").await;
        b.send("INSERT INTO other VALUES (2)").await;
        c.send("INSERT INTO t (id) VALUES (9)").await;
        for statement in ["TRUNCATE t", "ALTER TABLE t MODIFY n VARCHAR(20)", "DROP TABLE dropped"] {
            a.done(statement).await;
            assert_waits(&mut b).await;
            assert_waits(&mut c).await;
            a.done("INSERT INTO t (id) VALUES (1)").await;
            assert_eq!(a.done("SELECT COUNT(*), (SELECT COUNT(*) FROM other) FROM t").await, "1,1");
            a.done("DELETE FROM t").await;
        }
        a.done("UNLOCK TABLES").await;
        b.result().await.unwrap();
        c.result().await.unwrap();
        assert_eq!(a.done("SELECT id FROM t").await, "9");
    });
}

/// `mysqldump --single-transaction --flush-logs` and mydumper begin their snapshots in this way.
#[test]
fn a_snapshot_outlasts_the_global_read_lock_under_which_it_began() {
    test(async |_, mut a, mut b| {
        create(&mut a, &mut b).await;
        a.done("FLUSH LOCAL TABLES").await;
        a.done("FLUSH TABLES WITH READ LOCK").await;
        b.send("DELETE FROM other").await;
        assert_eq!(a.query("DELETE FROM t").await, Err(1223));
        assert_eq!(a.done("SELECT GET_LOCK('dump', 0)").await, "1");
        a.done("FLUSH LOGS").await;
        a.done("START TRANSACTION WITH CONSISTENT SNAPSHOT").await;
        assert_waits(&mut b).await;
        a.done("UNLOCK TABLES").await;
        b.result().await.unwrap();
        assert_eq!(a.done("SELECT COUNT(*) FROM other").await, "1");
    });
}

#[test]
fn a_worker_that_claims_several_jobs_locks_only_those() {
    test(async |_, mut a, mut b| {
        create(&mut a, &mut b).await;
        let next = "SELECT id FROM t WHERE n = 0 ORDER BY id LIMIT 1 FOR UPDATE SKIP LOCKED";
        a.done("BEGIN").await;
        for id in ["1", "2"] {
            assert_eq!(a.done(next).await, id);
            a.done(&format!("UPDATE t SET n = 1 WHERE id = {id}")).await;
        }
        assert_eq!(b.done(next).await, "3");
    });
}

#[test]
fn table_locks_outlast_idleness_and_report_a_failover() {
    let cluster = Cluster::start(&[]);
    let settings = "[cluster]\nidle_transaction_ms = 1000\nrepeatable_read = \"snapshot\"";
    cluster.reconfigure(|config| config.replacen("[cluster]", settings, 1));
    crate::block_on(async {
        let (mut a, mut b) = (Session::open(&cluster, "api1").await, Session::open(&cluster, "api1").await);
        assert_eq!(a.done("SELECT @@repeatable_read").await, "SNAPSHOT");
        create(&mut a, &mut b).await;
        a.done("LOCK TABLES t WRITE").await;
        sleep(Duration::from_secs(3)).await;
        b.done("SET lock_wait_timeout = 1").await;
        assert_eq!(b.query("DELETE FROM t WHERE id = 1").await, Err(1205));
        a.done("DELETE FROM t WHERE id = 2").await;

        cluster.done(&["kill", "data1", "--host"]);
        b.done("SET lock_wait_timeout = 20").await;
        b.done("INSERT INTO t VALUES (5, 5, 5)").await;
        for _ in 0..2 {
            assert_eq!(a.query("DELETE FROM t WHERE id = 3").await, Err(1213));
        }
        sleep(Duration::from_secs(1)).await;
        assert_eq!(a.query("SELECT * FROM t").await, Err(1213));
        a.done("UNLOCK TABLES").await;
        assert_eq!(a.done("SELECT id FROM t ORDER BY id").await, "1,3,4,5");
    });
}

#[test]
fn a_native_handle_cannot_write_once_another_table_has_its_name() {
    use twofold_client::{Cluster as Client, ErrorCode};

    test(async |cluster, mut a, mut b| {
        a.done("CREATE TABLE t (id INT PRIMARY KEY)").await;
        a.done("CREATE TABLE newer LIKE t").await;
        let client = Client::connect(cluster.management().split(',')).await.unwrap();
        let (old, renamed) = (client.table("t").unwrap(), client.table("newer").unwrap());
        let row = |id: i32| [("id", id.into())];

        // The first write is already waiting when the names change.
        a.done("LOCK TABLES t WRITE, newer WRITE").await;
        let swap = async {
            tokio::time::sleep(Duration::from_millis(200)).await;
            a.done("RENAME TABLE t TO retired, newer TO t").await;
            a.done("UNLOCK TABLES").await;
        };
        let (waited, ()) = tokio::join!(client.run(old.insert(row(1))), swap);
        assert_eq!(waited.unwrap_err().code(), ErrorCode::NoSuchTable);
        assert_eq!(client.run(old.insert(row(2))).await.unwrap_err().code(), ErrorCode::NoSuchTable);
        assert_eq!(
            client.transaction([old.insert(row(3))]).await.unwrap_err().code(),
            ErrorCode::NoSuchTable
        );

        client.run(renamed.insert(row(4))).await.unwrap();
        client.run(client.table("retired").unwrap().insert(row(5))).await.unwrap();
        assert_eq!(b.done("SELECT id FROM t").await, "4");
        assert_eq!(b.done("SELECT id FROM retired").await, "5");
        client.close().await;
    });
}
