//! Foreign keys and CHECK constraints with several sessions and frontends.

use twofold_client::{Cluster as Client, ErrorCode};
use twofold_cluster_tests::Cluster;

use crate::sql_session::Session;

#[test]
fn constraints_bind_the_rust_client_and_survive_a_restart() {
    let cluster = Cluster::start(&[]);
    crate::block_on(async {
        let mut session = Session::open(&cluster, "api1").await;
        for statement in [
            "CREATE TABLE parent (id INT PRIMARY KEY CHECK (id > 0))",
            "CREATE TABLE child (id INT PRIMARY KEY, up INT, FOREIGN KEY (up) REFERENCES parent (id) ON DELETE CASCADE)",
            "CREATE TABLE toy (id INT PRIMARY KEY, FOREIGN KEY (id) REFERENCES child (id))",
            "INSERT INTO parent VALUES (1), (2)",
            "INSERT INTO child VALUES (1, 1), (2, 2)",
            "INSERT INTO toy VALUES (2)",
        ] {
            session.done(statement).await;
        }
    });
    cluster.done(&["stop"]);
    cluster.done(&["start"]);
    crate::block_on(async {
        let client = Client::connect(cluster.management().split(',')).await.unwrap();
        let (parent, child) = (client.table("parent").unwrap(), client.table("child").unwrap());
        for (operation, code) in [
            (parent.insert([("id", 0.into())]), ErrorCode::CheckViolated),
            (child.insert([("id", 3.into()), ("up", 3.into())]), ErrorCode::NoParentRow),
            (parent.delete([2]), ErrorCode::RowIsReferenced),
        ] {
            assert_eq!(client.run(operation).await.unwrap_err().code(), code);
        }
        assert_eq!(client.drop_table("parent").await.unwrap_err().code(), ErrorCode::NeededByConstraint);
        client.run(parent.delete([1])).await.unwrap();
        client.close().await;
        assert_eq!(Session::open(&cluster, "api1").await.done("SELECT id FROM child").await, "2");
    });
}

#[test]
fn a_new_constraint_waits_for_earlier_writers_and_fails_without_a_trace() {
    let cluster = Cluster::start(&["--api-nodes", "2"]);
    crate::block_on(async {
        let (mut a, mut b) = (Session::open(&cluster, "api1").await, Session::open(&cluster, "api2").await);
        a.done("CREATE TABLE parent (id INT PRIMARY KEY)").await;
        b.done("CREATE TABLE child (id INT PRIMARY KEY, up INT, KEY (up))").await;
        a.done("CREATE TABLE other (id INT PRIMARY KEY)").await;
        for (constraint, error) in
            [("FOREIGN KEY (up) REFERENCES parent (id)", 1452), ("CHECK (up > 0)", 3819)]
        {
            let add = format!("ALTER TABLE child ADD {constraint}");
            b.done("BEGIN").await;
            b.done("INSERT INTO child VALUES (1, 0)").await;
            a.done("SET lock_wait_timeout = 1").await;
            assert_eq!(a.query(&add).await, Err(1205));

            a.done("SET lock_wait_timeout = 50").await;
            a.send(&add).await;
            b.done("DO SLEEP(0.5)").await;
            b.done("COMMIT").await;
            assert_eq!(a.result().await, Err(error));

            a.done("INSERT INTO child VALUES (2, 0)").await;
            a.done("DELETE FROM child").await;
        }
    });
}

#[test]
fn an_unfinished_constraint_does_not_outlive_its_api_node() {
    crate::sql_locks::test(async |cluster, mut a, mut b| {
        a.done("CREATE TABLE t (id INT PRIMARY KEY, up INT, KEY (up))").await;
        b.done("CREATE TABLE parent (id INT PRIMARY KEY)").await;
        a.done("CREATE TABLE other (id INT PRIMARY KEY)").await;
        // The validation waits for this writer, while data nodes already enforce both constraints.
        let mut writer = Session::open(cluster, "api2").await;
        writer.done("BEGIN").await;
        writer.done("INSERT INTO parent VALUES (1)").await;
        a.done("SET innodb_lock_wait_timeout = 600").await;
        a.send("ALTER TABLE t ADD CHECK (id > 0), ADD FOREIGN KEY (up) REFERENCES parent (id)").await;
        let mut id = 0;
        let mut await_insert = async |b: &mut Session, expected: Result<(), u32>| {
            for _ in 0..600 {
                id -= 1;
                if b.query(&format!("INSERT INTO t (id) VALUES ({id})")).await.map(drop) == expected {
                    return;
                }
                b.done("DO SLEEP(0.1)").await;
            }
            panic!("no insert gave {expected:?}");
        };
        await_insert(&mut b, Err(3819)).await;
        cluster.done(&["kill", "api1"]);
        await_insert(&mut b, Ok(())).await;
    });
}
