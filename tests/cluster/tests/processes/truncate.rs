//! TRUNCATE while other API nodes and clients use the table.

use std::sync::{
    Arc,
    atomic::{AtomicBool, Ordering},
};

use twofold_client::Cluster as Client;
use twofold_cluster_tests::Cluster;

use crate::sql_session::Session;

#[test]
fn concurrent_work_neither_fails_nor_loses_later_writes() {
    let cluster = Cluster::start(&["--api-nodes", "2"]);
    crate::block_on(async {
        let (mut a, mut b) = (Session::open(&cluster, "api1").await, Session::open(&cluster, "api2").await);
        a.done("CREATE TABLE t (id INT PRIMARY KEY, u INT UNIQUE, n INT, KEY (n))").await;
        // A schema change returns only when its API node has the newest catalog.
        b.done("CREATE TABLE other (id INT PRIMARY KEY)").await;
        b.done("CREATE VIEW v AS SELECT * FROM t").await;
        let client = Client::connect(cluster.management().split(',')).await.unwrap();
        let table = client.table("t").unwrap();

        let stop = Arc::new(AtomicBool::new(false));
        let mut tasks = Vec::new();
        for script in [
            &["REPLACE INTO t VALUES (-1, -1, -1)", "SELECT * FROM v WHERE id = -1"][..],
            &["REPLACE INTO t VALUES (-2, NULL, -2), (-3, NULL, -2)", "SELECT COUNT(*) FROM t"],
            &["UPDATE t SET n = -4 WHERE n = -4", "SELECT * FROM t WHERE u = -1"],
            &["BEGIN", "SELECT * FROM t WHERE id = -5", "COMMIT"],
        ] {
            let (mut session, stop) = (Session::open(&cluster, "api2").await, stop.clone());
            tasks.push(tokio::spawn(async move {
                while !stop.load(Ordering::Relaxed) {
                    for statement in script {
                        session.done(statement).await;
                    }
                }
            }));
        }
        let (own_client, own_table, own_stop) = (client.clone(), table.clone(), stop.clone());
        tasks.push(tokio::spawn(async move {
            while !own_stop.load(Ordering::Relaxed) {
                own_client.run(own_table.write([("id", (-6).into())])).await.unwrap();
                own_client.transaction([own_table.write([("id", (-7).into())])]).await.unwrap();
            }
        }));

        for _ in 0..40 {
            a.done("TRUNCATE t").await;
            b.done("INSERT INTO t VALUES (1, 1, 1)").await;
            client.run(table.insert([("id", 2.into()), ("n", 1.into())])).await.unwrap();
            assert_eq!(a.done("SELECT id FROM t WHERE id > 0 ORDER BY id").await, "1,2");
            let mut rows = client.scan(&table).by_index("n", [1]).rows().unwrap();
            assert!(rows.next().await.unwrap().is_some());
        }
        stop.store(true, Ordering::Relaxed);
        for task in tasks {
            task.await.unwrap();
        }

        for (before, after) in [("BEGIN", "COMMIT"), ("LOCK TABLES t WRITE", "UNLOCK TABLES")] {
            b.done(before).await;
            b.done("INSERT INTO t VALUES (3, 3, 3)").await;
            a.send("TRUNCATE t").await;
            crate::sql_locks::assert_waits(&mut a).await;
            b.done(after).await;
            a.result().await.unwrap();
            assert_eq!(b.done("SELECT COUNT(*) FROM t").await, "0");
        }

        // A shared lock counts too, and its transaction loses nothing.
        for statement in ["BEGIN", "INSERT INTO other VALUES (1)", "SELECT * FROM t WHERE id = 3 FOR SHARE"] {
            b.done(statement).await;
        }
        a.send("TRUNCATE t").await;
        crate::sql_locks::assert_waits(&mut a).await;
        b.done("COMMIT").await;
        a.result().await.unwrap();

        // A native client does not wait, so a transaction that has a lock in its table commits nothing.
        for next in ["COMMIT", "INSERT INTO other VALUES (3)"] {
            b.done("CREATE TABLE dropped (id INT PRIMARY KEY)").await;
            for statement in
                ["BEGIN", "INSERT INTO other VALUES (2)", "SELECT * FROM dropped WHERE id = 3 FOR UPDATE"]
            {
                b.done(statement).await;
            }
            client.drop_table("dropped").await.unwrap();
            let failed = b.query(next).await.and(b.query("COMMIT").await);
            assert_eq!(
                failed,
                Err(1213),
                "only this error tells an application that its transaction is gone"
            );
            assert_eq!(b.done("SELECT id FROM other").await, "1");
        }
        b.done("INSERT INTO t VALUES (4, 4, 4)").await;
        client.close().await;
    });
    cluster.done(&["stop"]);
    cluster.done(&["start"]);
    crate::block_on(async {
        assert_eq!(Session::open(&cluster, "api1").await.done("SELECT * FROM v").await, "4,4,4");
    });
}
