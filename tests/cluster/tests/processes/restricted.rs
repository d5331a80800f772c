//! The Rust client with a restricted certificate.

use std::{fmt::Debug, time::Duration};

use twofold_client::{Cluster as Client, Durability, Error, ErrorCode, Isolation, Value};
use twofold_cluster_tests::{Cluster, PATIENCE, eventually};

use crate::{
    bad_input::refused,
    tls::{done, twofold},
};

#[track_caller]
fn denied(result: Result<impl Debug, Error>, cause: &str) {
    let error = result.unwrap_err();
    assert!(error.code() == ErrorCode::AccessDenied && error.to_string().contains(cause), "{error}");
}

#[test]
fn a_restricted_certificate_reaches_only_its_databases() {
    let cluster = Cluster::start(&["--with-tls"]);
    let [dir, full, app] = ["certs", "certs/client", "certs/app"].map(|name| cluster.file(name));
    let certs = |arguments: &[&str]| {
        twofold(&cluster, &full, &[&["certs", "--dir", dir.to_str().unwrap()], arguments].concat())
    };
    let schema = "CREATE DATABASE shop; CREATE DATABASE prices; CREATE DATABASE staff;
        CREATE TABLE staff.salaries (id INT PRIMARY KEY);
        CREATE TABLE prices.list (id INT PRIMARY KEY) COMMENT 'NDB_TABLE=FULLY_REPLICATED=1';
        CREATE TABLE shop.orders (id INT PRIMARY KEY, code INT, price INT, photo LONGBLOB,
            UNIQUE KEY code (code), KEY price (price) GLOBAL, FOREIGN KEY (price) REFERENCES prices.list (id));
        INSERT INTO prices.list VALUES (7)";
    done(&twofold(&cluster, &full, &["sql", "-e", schema]));
    refused(&certs(&["add", "app", "--read", "mysql"]), 1, &["cannot be granted"]);
    done(&certs(&["add", "app", "--read", "prices", "--write", "shop"]));
    assert!(done(&certs(&["show"])).contains("read prices, write shop"));
    refused(&twofold(&cluster, &app, &["show"]), 1, &["is restricted"]);
    refused(&twofold(&cluster, &app, &["table", "list"]), 1, &["is restricted"]);

    crate::block_on(async {
        let builder = Client::builder([cluster.management()]).deadline(PATIENCE).patience(PATIENCE);
        let trusted = builder.clone().tls(&full).connect().await.unwrap();
        let client = builder.clone().tls(&app).connect().await.unwrap();
        assert_eq!(client.tables(), ["prices.list", "shop.orders"]);
        let [orders, prices] = ["shop.orders", "prices.list"].map(|name| client.table(name).unwrap());
        let salaries = trusted.table("staff.salaries").unwrap();
        denied(client.table("staff.salaries"), "certificate 'app' cannot access");
        denied(client.run(salaries.read([1])).await, "cannot access table");
        denied(client.transaction([prices.delete([7])]).await, "read-only");
        denied(client.drop_table("shop.orders").await, "change the schema");
        let foreign = trusted.transaction([salaries.insert([("id", 1.into())])]).await.unwrap();
        denied(client.status(&foreign.token.unwrap()).await, "another certificate");

        let order = |id: i32, price: i32| {
            orders.insert([("id", id.into()), ("code", id.into()), ("price", price.into())])
        };
        assert_eq!(client.run(order(1, 8)).await.unwrap_err().code(), ErrorCode::NoParentRow);
        let mut transaction = client.with_durability(Durability::Disk).begin(Isolation::ReadCommitted);
        transaction.lock(&client.scan(&orders)).await.unwrap();
        assert!(transaction.run(prices.read([7])).await.unwrap().existed);
        let commit = transaction.commit_with([order(1, 7)]).await.unwrap();
        client.status(&commit.token.unwrap()).await.unwrap();
        let photo = Value::from(vec![5u8; 1_200_000]);
        client.run(orders.update([1]).set("photo", photo.clone())).await.unwrap();
        let snapshot = client.snapshot().await.unwrap();
        for scan in [
            snapshot.scan(&orders),
            client.scan(&orders).by_index("code", [1]),
            client.scan(&orders).by_index("price", [7]),
        ] {
            assert!(scan.rows().unwrap().next().await.unwrap().unwrap()["photo"] == photo);
        }
        cluster.done(&["kill", "data1"]);
        client.transaction([orders.delete([1]), order(2, 7)]).await.unwrap();

        cluster.wait();
        eventually(|| (!client.is_serving()).then(|| "the client has not reconnected".into()));
        done(&certs(&["revoke", "app"]));
        eventually(|| client.is_serving().then(|| "the revoked client is still connected".into()));
        let deadline = std::time::Instant::now() + PATIENCE;
        let impatient = builder.tls(&app).patience(Duration::from_millis(300));
        while !impatient.clone().connect().await.is_err_and(|error| error.to_string().contains("revoked")) {
            assert!(
                std::time::Instant::now() < deadline,
                "the management node accepts the revoked certificate"
            );
        }
    });
}
