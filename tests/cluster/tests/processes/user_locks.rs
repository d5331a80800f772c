//! GET_LOCK across two API nodes, while nodes fail.

use std::time::{Duration, Instant};

use tokio::time::sleep;
use twofold_cluster_tests::Cluster;

use crate::sql_session::{CLOSED, Session};

/// Runs a test with a session at each of two API nodes.
fn test(body: impl AsyncFnOnce(&Cluster, Session, Session)) {
    let cluster = Cluster::start(&["--api-nodes", "2"]);
    crate::block_on(async {
        body(&cluster, Session::open(&cluster, "api1").await, Session::open(&cluster, "api2").await).await;
    });
}

#[test]
fn a_lock_excludes_sessions_of_all_api_nodes() {
    test(async |cluster, mut a, mut b| {
        assert_eq!(a.done("SELECT GET_LOCK('x', 0), IS_USED_LOCK('x') = CONNECTION_ID()").await, "1,1");
        let others = "SELECT GET_LOCK('X', 0), RELEASE_LOCK('x'), IS_USED_LOCK('x') = CONNECTION_ID()";
        assert_eq!(b.done(others).await, "0,0,0");

        b.done("DO GET_LOCK('y', 0)").await;
        a.send("SELECT GET_LOCK('y', -1)").await;
        b.send("SELECT GET_LOCK('x', -1)").await;
        // Either may have begun to wait last. The victim's queued release lets the other continue.
        a.send("DO RELEASE_ALL_LOCKS()").await;
        b.send("DO RELEASE_ALL_LOCKS()").await;
        let mut results = [a.result().await, b.result().await];
        results.sort();
        assert_eq!(results, [Ok("1".into()), Err(3058)]);
        assert!(a.result().await.is_ok() && b.result().await.is_ok());

        a.done("CREATE TABLE t (id INT PRIMARY KEY, n INT)").await;
        a.done("INSERT INTO t VALUES (1, 0)").await;
        b.done("CREATE TABLE other (id INT PRIMARY KEY)").await;
        let mut tasks = Vec::new();
        for node in ["api1", "api2", "api1", "api2"] {
            let mut session = Session::open(cluster, node).await;
            tasks.push(tokio::spawn(async move {
                for _ in 0..50 {
                    assert_eq!(session.done("SELECT GET_LOCK('x', -1)").await, "1");
                    let n = session.done("SELECT n FROM t WHERE id = 1").await;
                    session.done(&format!("UPDATE t SET n = {n} + 1 WHERE id = 1")).await;
                    assert_eq!(session.done("SELECT RELEASE_LOCK('x')").await, "1");
                }
            }));
        }
        for task in tasks {
            task.await.unwrap();
        }
        assert_eq!(a.done("SELECT n FROM t").await, "200");

        a.done("DO GET_LOCK('x', 0)").await;
        drop(a);
        assert_eq!(b.done("SELECT GET_LOCK('x', 2)").await, "1", "long before the lease ends");
    });
}

#[test]
fn locks_survive_data_nodes_but_not_their_api_node() {
    test(async |cluster, mut a, mut b| {
        // Enough names that both data nodes are the primary of some.
        let sum = |call: &str| {
            let calls: Vec<String> = (0..16).map(|name| call.replace('?', &name.to_string())).collect();
            format!("SELECT {}", calls.join(" + "))
        };
        assert_eq!(a.done(&sum("GET_LOCK(?, 0)")).await, "16");
        cluster.done(&["kill", "data1", "--host"]);
        assert_eq!(b.done("SELECT GET_LOCK(0, 7)").await, "0", "for longer than a lease");
        assert_eq!(b.done(&sum("IS_FREE_LOCK(?)")).await, "0");
        assert_eq!(a.done("SELECT 1").await, "1");

        cluster.done(&["kill", "api1"]);
        let killed = Instant::now();
        assert_eq!(b.done(&sum("GET_LOCK(?, 20)")).await, "16");
        assert!(killed.elapsed() < Duration::from_secs(8), "{:?}", killed.elapsed());
    });
}

#[test]
fn a_session_that_has_lost_its_lock_is_closed() {
    test(async |cluster, mut a, mut b| {
        a.done("DO GET_LOCK('x', 0)").await;
        cluster.done(&["pause", "api1"]);
        assert_eq!(b.done("SELECT GET_LOCK('x', 20)").await, "1");
        a.send("SELECT 1").await;
        cluster.done(&["resume", "api1"]);
        assert!(matches!(a.result().await, Err(CLOSED | 1317)));
        assert_eq!(a.query("SELECT 1").await, Err(CLOSED));
        // Its attempt to release the lock does not affect the new holder.
        sleep(Duration::from_secs(1)).await;
        assert_eq!(b.done("SELECT IS_USED_LOCK('x') = CONNECTION_ID()").await, "1");
    });
}
