//! Schema changes of several sessions, and the removal of hidden tables.

use twofold_cluster_tests::{Cluster, eventually};

use crate::{metrics::figure, sql_session::Session};

fn await_tables(cluster: &Cluster, expected: u64) {
    eventually(|| {
        let found = figure(cluster, "mgm1", "web_port", "twofold_register_tables");
        (found != Some(expected)).then(|| format!("{found:?} tables, not {expected}"))
    });
}

#[test]
fn temporary_tables_are_private_and_end_with_their_owner() {
    /// `memcached`, `mysql.creation_times`, `mysql.token_key`, `mysql.user_locks` and `t`.
    const LASTING: u64 = 5;
    let cluster = Cluster::start(&["--api-nodes", "2"]);
    crate::block_on(async {
        let mut sessions = Vec::new();
        for node in ["api1", "api1", "api2"] {
            let mut session = Session::open(&cluster, node).await;
            session.done("CREATE TABLE IF NOT EXISTS t (id INT PRIMARY KEY)").await;
            assert_eq!(session.done("SELECT SUM(id) IS NULL FROM t").await, "1");
            sessions.push(session);
        }
        for (id, session) in sessions.iter_mut().enumerate() {
            session.done(&format!("CREATE TEMPORARY TABLE t (PRIMARY KEY (id)) SELECT {id} AS id")).await;
        }
        // The same text has a different plan in each session.
        for (id, session) in sessions.iter_mut().enumerate() {
            assert_eq!(session.done("SELECT id FROM t").await, id.to_string());
            assert_eq!(session.done("SHOW TABLES").await, "memcached,t");
        }
        await_tables(&cluster, LASTING + 3);

        drop(sessions.remove(0));
        // The session ends once this task lets the connection close.
        sessions[0].done("DO SLEEP(0.1)").await;
        await_tables(&cluster, LASTING + 2);

        cluster.done(&["kill", "api1"]);
        await_tables(&cluster, LASTING + 1);
        assert_eq!(sessions[1].done("SELECT id FROM t").await, "2");

        cluster.done(&["kill", "api2", "--host"]);
        cluster.done(&["stop"]);
        cluster.done(&["start"]);
        await_tables(&cluster, LASTING);
    });
}

#[test]
fn concurrent_changes_of_a_table_all_take_effect() {
    let cluster = Cluster::start(&["--api-nodes", "2"]);
    crate::block_on(async {
        let mut first = Session::open(&cluster, "api1").await;
        first.done("CREATE TABLE t (id INT PRIMARY KEY)").await;
        first.done("INSERT INTO t VALUES (1)").await;
        let mut tasks = Vec::new();
        for (number, node) in ["api1", "api2", "api2"].into_iter().enumerate() {
            let mut session = Session::open(&cluster, node).await;
            tasks.push(tokio::spawn(async move {
                for clause in [
                    format!("ADD a{number} INT DEFAULT {number}"),
                    format!("RENAME COLUMN a{number} TO b{number}"),
                    format!("MODIFY b{number} BIGINT FIRST"),
                    format!("ADD INDEX (b{number})"),
                ] {
                    session.done(&format!("ALTER TABLE t {clause}")).await;
                }
            }));
        }
        for task in tasks {
            task.await.unwrap();
        }
        first.done("ALTER TABLE t COMMENT 'now this node has the latest catalog'").await;
        assert_eq!(first.done("SELECT b0, b1, b2, id FROM t").await, "0,1,2,1");
        let indexed = "SELECT COUNT(*) FROM information_schema.statistics WHERE table_name = 't' AND index_name = column_name";
        assert_eq!(first.done(indexed).await, "3");

        first.done("CREATE DATABASE other").await;
        first.done("RENAME TABLE t TO other.u").await;
        let report = first.done("OPTIMIZE TABLE other.u, t").await;
        assert!(report.contains("other.u,optimize,status,OK,twofold.t,optimize,Error,"), "{report}");
        assert_eq!(first.done("SELECT id FROM other.u WHERE b2 = 2").await, "1");
        assert_eq!(first.query("SELECT id FROM t").await, Err(1146));
    });
}

/// A system restart rolls rows back to the last durable epoch, and keeps the catalog.
#[test]
fn a_table_that_replaces_another_keeps_its_rows_in_a_system_restart() {
    let cluster = Cluster::start(&[]);
    crate::block_on(async {
        let mut session = Session::open(&cluster, "api1").await;
        session.done("CREATE TABLE t (id INT PRIMARY KEY)").await;
        session.done("CREATE TABLE copy LIKE t").await;
        session.done("INSERT INTO t VALUES (7)").await;
        session.done("INSERT INTO copy SELECT * FROM t").await;
        session.done("RENAME TABLE t TO old, copy TO t").await;
        ["data1", "data2"].iter().for_each(|node| cluster.done(&["kill", node, "--host"]));
        ["mgm1", "api1"].iter().for_each(|node| cluster.done(&["kill", node]));
        cluster.done(&["start"]);
        assert_eq!(Session::open(&cluster, "api1").await.done("SELECT id FROM t").await, "7");
    });
}
