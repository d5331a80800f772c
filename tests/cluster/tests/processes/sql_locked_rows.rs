//! Statements on rows that their transaction has already locked, which the API node runs without a request.

use crate::{
    sql_locks::{assert_waits, test},
    sql_session::Session,
};

const LOCK: &str = "SELECT n FROM t WHERE id = 1 FOR UPDATE";
const ADD: &str = "UPDATE t SET n = n + 1 WHERE id = 1";

async fn run(session: &mut Session, statements: &[&str]) {
    for statement in statements {
        session.done(statement).await;
    }
}

/// Starts a transaction that has locked row 1 of `t`, with `n` = 10, and has a deferred update to 11.
async fn begin(session: &mut Session) {
    run(session, &["UPDATE t SET n = 10 WHERE id = 1", "BEGIN", LOCK, ADD]).await;
}

/// Checks `n` by key and by a scan, before and after the commit.
async fn commit(session: &mut Session, expected: &str) {
    for _ in 0..2 {
        assert_eq!(session.done("SELECT n FROM t WHERE id = 1").await, expected);
        assert_eq!(session.done("SELECT n FROM t WHERE id + 0 = 1").await, expected);
        session.done("COMMIT").await;
    }
}

#[test]
fn deferred_updates_behave_like_immediate_ones() {
    test(async |cluster, mut a, mut b| {
        a.done("CREATE TABLE t (id INT PRIMARY KEY, n TINYINT, u INT UNIQUE)").await;
        a.done("CREATE TABLE checked (id INT PRIMARY KEY, n INT CHECK (n < 5))").await;
        b.done("CREATE TABLE child (id INT PRIMARY KEY, p INT, n INT, FOREIGN KEY (p) REFERENCES t (id) ON DELETE SET NULL)").await;
        a.done("CREATE VIEW known AS SELECT 1").await;
        run(
            &mut a,
            &["INSERT INTO t VALUES (1, 0, 1), (2, 0, 2), (3, 0, 3)", "INSERT INTO child VALUES (1, 3, 0)"],
        )
        .await;
        a.done("INSERT INTO checked VALUES (1, 4)").await;

        // Each error comes from its own statement, and the earlier update survives it.
        for (statement, error) in [
            ("UPDATE t SET n = n + 120 WHERE id = 1", 1264),
            ("UPDATE t SET u = 2 WHERE id = 1", 1062),
            ("INSERT INTO t VALUES (2, 0, 9)", 1062),
            ("UPDATE t SET n = n + 1, u = 9", 1062),
            ("UPDATE checked SET n = n * 2 WHERE id = 1", 3819),
            ("UPDATE child SET p = p * 9 WHERE id = 1", 1452),
        ] {
            begin(&mut a).await;
            assert_eq!(a.query(statement).await, Err(error), "{statement}");
            commit(&mut a, "11").await;
        }

        // The first update travels with a request that is undone; the second is never sent.
        begin(&mut a).await;
        run(&mut a, &["SAVEPOINT s", "DELETE FROM t WHERE id = 2", ADD, "ROLLBACK TO s"]).await;
        assert_eq!(a.done("SELECT COUNT(*), SUM(n) FROM t").await, "3,11");
        run(&mut a, &[LOCK, ADD, "ROLLBACK TO s"]).await;
        commit(&mut a, "11").await;

        // An update that cannot be deferred comes between two that can.
        begin(&mut a).await;
        run(&mut a, &["UPDATE t SET n = n + 5, u = 7 WHERE id = 1", LOCK, ADD]).await;
        commit(&mut a, "17").await;

        // The request that carries the update is abandoned.
        run(&mut b, &["BEGIN", "DELETE FROM t WHERE id = 2"]).await;
        begin(&mut a).await;
        assert_eq!(
            a.query("SELECT /*+ MAX_EXECUTION_TIME(50) */ n FROM t WHERE id = 2 FOR UPDATE").await,
            Err(3024)
        );
        b.done("ROLLBACK").await;
        commit(&mut a, "11").await;

        // A foreign key's action changes a locked row.
        run(&mut a, &["BEGIN", "SELECT p FROM child WHERE id = 1 FOR UPDATE"]).await;
        run(&mut a, &["UPDATE child SET n = 1 WHERE id = 1", "DELETE FROM t WHERE id = 3"]).await;
        assert_eq!(a.done("SELECT p, n FROM child WHERE id = 1").await, "NULL,1");
        a.done("COMMIT").await;

        // A serializable scan waits for the lock, although no data node has seen the update.
        begin(&mut a).await;
        run(&mut b, &["SET TRANSACTION ISOLATION LEVEL SERIALIZABLE", "BEGIN"]).await;
        b.send("SELECT SUM(n) FROM t").await;
        assert_waits(&mut b).await;
        a.done("COMMIT").await;
        assert_eq!(b.result().await, Ok("11".into()));
        b.done("COMMIT").await;

        // A failover loses the lock, and with it the update.
        begin(&mut a).await;
        for node in ["data1", "data2"] {
            let former = cluster.pid(node);
            cluster.done(&["kill", node]);
            cluster.wait_for_new_life(node, former);
        }
        assert_eq!(a.query("COMMIT").await, Err(1213));
        assert_eq!(b.done("SELECT n FROM t WHERE id = 1").await, "10");
    });
}
