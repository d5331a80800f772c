//! What the Rust client sees of generated columns and of updated primary keys.

use std::time::Duration;

use twofold_client::{Cluster as Client, ErrorCode};
use twofold_cluster_tests::Cluster;

use crate::sql_session::Session;

#[test]
fn only_sql_writes_rows_with_generated_columns() {
    let cluster = Cluster::start(&[]);
    crate::block_on(async {
        let mut session = Session::open(&cluster, "api1").await;
        for statement in [
            "CREATE TABLE plain (id INT PRIMARY KEY, n INT, twice INT AS (n * 2))",
            "CREATE TABLE child (id INT PRIMARY KEY, n INT, twice INT AS (n * 2) STORED UNIQUE, up INT, \
             FOREIGN KEY (up) REFERENCES plain (id) ON DELETE SET NULL)",
            "CREATE TABLE alone (id INT PRIMARY KEY, n INT)",
            "INSERT INTO plain (id, n) VALUES (1, 1)",
            "INSERT INTO alone (id, n) VALUES (1, 1)",
            "ALTER TABLE alone ADD twice INT AS (n * 2) STORED",
            "INSERT INTO child (id, n, up) VALUES (1, 2, 1)",
        ] {
            session.done(statement).await;
        }
        let client = Client::connect(cluster.management().split(',')).await.unwrap();
        for name in ["alone", "child"] {
            let table = client.table(name).unwrap();
            for operation in [
                table.insert([("id", 2.into()), ("n", 5.into())]),
                table.write([("id", 1.into()), ("n", 5.into()), ("twice", 7.into())]),
                table.update([1]).add("n", 1),
            ] {
                assert_eq!(client.run(operation).await.unwrap_err().code(), ErrorCode::NotSupported);
            }
        }
        client.run(client.table("plain").unwrap().delete([1])).await.unwrap();
        client.close().await;
        assert_eq!(session.done("SELECT twice FROM child WHERE up IS NULL").await, "4");
        assert_eq!(session.done("SELECT n + twice FROM alone").await, "3");
    });
}

#[test]
fn a_row_keeps_its_expiry_time_under_a_new_key() {
    let cluster = Cluster::start(&[]);
    crate::block_on(async {
        let mut session = Session::open(&cluster, "api1").await;
        session.done("CREATE TABLE item (id INT PRIMARY KEY)").await;
        let client = Client::connect(cluster.management().split(',')).await.unwrap();
        let item = client.table("item").unwrap();
        client.run(item.insert([("id", 1.into())]).expire_in(Duration::from_secs(3600))).await.unwrap();
        let before = client.run(item.read([1]).returning_version()).await.unwrap();
        session.done("UPDATE item SET id = 2").await;
        let after = client.run(item.read([2]).returning_version()).await.unwrap();
        assert_ne!(before.expires_at.0, 0);
        assert_eq!(after.expires_at, before.expires_at);
        client.close().await;
    });
}
