//! Read-only standbys and their promotion.

use std::{
    fs,
    io::{Read, Write},
    process::Command,
    thread,
};

use twofold_cluster_tests::{eventually, run};

use super::{ONE_DATA_NODE, Site, rows, succeeded};
use crate::{
    backup_commands::Running,
    bad_input::{refused, text},
    follower::Follower,
};

fn memcached(site: &Site, command: &str) -> String {
    let (mut connection, mut answer) = (site.cluster.connect("api1", "memcached_port"), String::new());
    write!(connection, "{command}\r\nquit\r\n").unwrap();
    connection.read_to_string(&mut answer).unwrap();
    answer
}

/// Writes a password file, and returns its path.
fn password_file(site: &Site, password: &str) -> String {
    let path = site.cluster.file("password");
    fs::write(&path, password).unwrap();
    path.display().to_string()
}

#[test]
fn a_standby_follows_schema_changes_and_is_promoted() {
    let [primary, standby] = Site::start_pair([ONE_DATA_NODE, &[]]);
    primary.sql(
        "CREATE TABLE t (id INT AUTO_INCREMENT PRIMARY KEY, u INT); INSERT INTO t (u) VALUES (10), (20);
         CREATE TABLE old (v LONGTEXT); INSERT INTO old VALUES (REPEAT('x', 1500000))",
    );
    assert_eq!(memcached(&primary, "set k 0 0 1\r\nv"), "STORED\r\n");
    let add = format!("add main --source {}", primary.address());
    primary.refuses(&add, &["cannot replicate from itself"]);
    standby.manage(&add);
    standby.await_same(&primary, "SELECT MD5(v) FROM old");

    primary.sql(
        "CREATE UNIQUE INDEX u ON t (u); INSERT INTO t (u) VALUES (30);
         ALTER TABLE t ADD c INT DEFAULT 7; INSERT INTO t (u, c) VALUES (40, 8);
         ALTER TABLE t MODIFY c VARCHAR(9); CREATE INDEX c ON t (c);
         TRUNCATE old; CREATE DATABASE shop; RENAME TABLE old TO shop.log;
         CREATE VIEW v AS SELECT id, c FROM t;
         CREATE TRIGGER logs AFTER INSERT ON t FOR EACH ROW INSERT INTO shop.log VALUES (NEW.u);
         CREATE USER ann IDENTIFIED BY 'secret'; GRANT SELECT ON shop.* TO ann;
         SET GLOBAL time_zone = '+09:00';
         INSERT INTO t (u) VALUES (50), (60); DELETE FROM t WHERE u = 60",
    );
    let contents =
        "SHOW TABLES; SHOW CREATE TABLE t; SELECT * FROM v ORDER BY id; SELECT * FROM shop.log ORDER BY v;
                    SELECT id FROM t WHERE u = 20; SELECT id FROM t WHERE c = '8'; SELECT @@time_zone";
    standby.await_same(&primary, contents);
    check_read_only(&standby);
    primary.refuses(&format!("add back --source {}", standby.address()), &["a standby of this cluster"]);

    primary.proxy.refuse(true);
    standby.refuses("promote --timeout 1", &["has not lost it", "--force"]);
    primary.proxy.refuse(false);

    standby.manage("pause main");
    primary.sql("UPDATE t SET c = 'late' WHERE id = 1");
    standby.refuses("promote", &["paused", "--force"]);
    standby.manage("resync main");
    assert_eq!(standby.sql("SELECT c FROM t WHERE id = 1"), "7");
    standby.manage("resume main");
    // The source acknowledges commits until the promotion stops it.
    primary.sql("CREATE TABLE late (id INT AUTO_INCREMENT PRIMARY KEY)");
    let acknowledged = thread::scope(|scope| {
        let insert = || primary.try_sql("INSERT INTO late VALUES ()").status.success();
        let writer = scope.spawn(move || (0..2000).take_while(|_| insert()).count());
        assert!(standby.manage("promote").contains("caught up"));
        refused(&primary.try_sql("DELETE FROM t"), 1, &["1290"]);
        writer.join().unwrap()
    });
    assert_eq!(standby.sql("SELECT COUNT(*) FROM late"), acknowledged.to_string());
    assert_eq!(standby.sql(contents), primary.sql(contents));
    assert_eq!(
        standby.sql(
            "INSERT INTO t (u) VALUES (70); SELECT LAST_INSERT_ID(), @@read_only, COUNT(*) FROM shop.log"
        ),
        "7\t0\t3"
    );
    refused(&standby.try_sql("INSERT INTO t (u) VALUES (20)"), 1, &["1062"]);

    let fail_back = format!("add back --source {}", standby.address());
    primary.refuses(&fail_back, &["would discard", "--overwrite"]);
    primary.manage(&format!("{fail_back} --overwrite"));
    primary.await_same(&standby, contents);
    primary.manage("promote --keep-source-writable");
    for site in [&primary, &standby] {
        site.sql("INSERT INTO late VALUES ()");
    }
}

fn check_read_only(standby: &Site) {
    for write in [
        "INSERT INTO t (u) VALUES (1)",
        "UPDATE t SET u = 0 WHERE u < 0",
        "DELETE FROM v",
        "TRUNCATE t",
        "ALTER TABLE t AUTO_INCREMENT = 1",
        "CREATE TABLE n (a INT)",
        "CREATE TABLE n SELECT 1 AS a",
        "DROP TABLE t",
        "DROP VIEW v",
        "DROP TRIGGER logs",
        "CREATE DATABASE n",
        "DROP DATABASE shop",
        "DROP USER ann",
        "SET GLOBAL time_zone = '+01:00'",
    ] {
        let output = text(&standby.try_sql(write));
        assert!(output.contains("1290"), "{write}: {output}");
    }
    let allowed =
        "CREATE TEMPORARY TABLE t (a INT); INSERT INTO t VALUES (4); SET @locked = GET_LOCK('l', 0);
                   SELECT a, @locked, @@read_only, @@global.super_read_only FROM t";
    assert_eq!(standby.sql(allowed), "4\t1\t1\t1");
    let login = ["sql", "shop", "--user", "ann", "--password-file", &password_file(standby, "secret")];
    assert_eq!(
        rows(&succeeded(&run(standby.twofold().args(login).args(["-e", "SELECT COUNT(*) FROM log"])))),
        "2"
    );
    assert_eq!(memcached(standby, "get k"), "VALUE k 0 1\r\nv\r\nEND\r\n");
    assert!(memcached(standby, "delete k").contains("read-only"));
}

#[test]
fn a_standby_applies_whole_transactions_despite_kills() {
    let [primary, standby] = Site::start_pair([&[], &["--api-nodes", "2"]]);
    primary.sql(
        "CREATE TABLE t (id INT PRIMARY KEY, v INT); INSERT INTO t VALUES (1, 0), (2, 0), (3, 0), (4, 0)",
    );
    standby.manage(&format!("add main --source {}", primary.address()));
    standby.await_same(&primary, "SELECT * FROM t ORDER BY id");
    let transfer =
        "BEGIN; UPDATE t SET v = v + 3 WHERE id = 1; UPDATE t SET v = v - 1 WHERE id > 1; COMMIT;".repeat(5);
    let applier = standby.status()["links"][0]["api_node"].clone();
    let applier =
        ["api1", "api2"].into_iter().find(|name| standby.cluster.node(name)["id"] == applier).unwrap();
    thread::scope(|scope| {
        let faults = scope.spawn(|| {
            for (site, node) in [(&primary, "data1"), (&standby, "data2"), (&standby, applier)] {
                site.cluster.done(&["kill", node]);
                let reached = primary.sql("SELECT v FROM t WHERE id = 1");
                standby.await_rows(&format!("SELECT v > {reached} FROM t WHERE id = 1"), "1");
            }
        });
        eventually(|| {
            // Either statement can fail during a failover.
            primary.try_sql(&transfer);
            let sum = standby.try_sql(
                "START TRANSACTION WITH CONSISTENT SNAPSHOT, READ ONLY; SELECT SUM(v) FROM t; COMMIT",
            );
            assert!(!sum.status.success() || rows(&text(&sum)) == "0", "{}", text(&sum));
            (!faults.is_finished()).then(|| "the standby has not recovered".into())
        });
    });
    standby.cluster.done(&["restart", applier]);
    standby.await_same(&primary, "SELECT * FROM t ORDER BY id");

    drop(primary);
    assert!(standby.manage("promote").contains("any later ones are missing"));
    assert_eq!(standby.sql(&format!("{transfer} SELECT SUM(v) FROM t")), "0");
}

#[test]
fn a_link_needs_the_authority_and_credentials_of_its_source() {
    let options = [ONE_DATA_NODE, &["--with-tls"]].concat();
    let [primary, standby] = Site::start_pair([&options, &options]);
    primary.sql(
        "CREATE USER repl IDENTIFIED BY 'hunter2'; GRANT ALL ON twofold.* TO repl; CREATE TABLE t (a INT)",
    );
    let tls = |site: &Site| format!("--source-tls {}", site.cluster.file("certs/client").display());
    let add = |authority: &Site, password: &str| {
        let login =
            format!("--source-user repl --source-password-file {}", password_file(&standby, password));
        format!("add main --source {} {} {login}", primary.address(), tls(authority))
    };
    standby.refuses(&add(&standby, "hunter2"), &["not signed by the authority"]);
    standby.refuses(&add(&primary, "wrong"), &["authentication failed"]);
    standby.refuses(&add(&primary, "hunter2"), &["needs SELECT on *.*"]);
    assert_eq!(standby.manage("status"), "role: primary\nno incoming links\n");

    primary.sql("GRANT SELECT ON *.* TO repl");
    standby.manage(&add(&primary, "hunter2"));
    standby.await_link("state", "streaming");
    refused(&standby.try_sql("SELECT * FROM mysql.replication_sources"), 1, &["1146"]);
    primary.sql("REVOKE SELECT ON *.* FROM repl; INSERT INTO t VALUES (1)");
    standby.await_link("error", "needs SELECT on *.*");
    standby.await_rows("SELECT COUNT(*) FROM t", "0");
    standby.refuses("promote", &["needs SELECT on *.*", "--force"]);
    let log = text(&standby.cluster.command(&["logs", "api1"]));
    assert_eq!(log.matches("will retry: TF-1020").count(), 1, "{log}");
    assert!(!(log + &standby.status().to_string()).contains("hunter2"));

    standby.manage(&format!("change main {}", tls(&primary)));
    standby.await_rows("SELECT * FROM t", "1");
    standby.manage("remove main");
    assert_eq!(standby.manage("status"), "role: standby (read-only)\nno incoming links\n");
}

#[test]
fn readers_notice_the_restore_of_a_physical_backup() {
    let [primary, standby] = Site::start_pair([ONE_DATA_NODE; 2]);
    let (scratch, cluster) = (tempfile::tempdir().unwrap(), &primary.cluster);
    let (archive, location) = (scratch.path().join("backup.tar"), scratch.path().join("location"));
    let tar = |mode: &str| {
        succeeded(&run(Command::new("tar").current_dir(cluster.dir()).arg(mode).arg(&archive).arg(".")));
        cluster.done(&["start"]);
    };
    let backup = |arguments: &[&str]| Running::start(primary.twofold().args(arguments).arg(&location));
    primary.sql("CREATE TABLE t (id INT PRIMARY KEY)");
    cluster.done(&["stop"]);
    tar("-cSf");

    standby.manage(&format!("add main --source {}", primary.address()));
    let mut archiver = backup(&["backup", "follow", "--to"]);
    archiver.wait_for("archiving");
    let mut consumer = Follower::start(cluster, &["api1"], &["--table", "t"]);
    primary.sql("INSERT INTO t VALUES (1)");
    consumer.until(|line| line["type"] == "write");
    let token = consumer.token();
    drop(consumer);
    standby.await_rows("SELECT * FROM t", "1");
    archiver.signal("TERM");
    archiver.exits(0);

    cluster.done(&["stop"]);
    for node in ["mgm1", "data1"] {
        fs::remove_dir_all(cluster.file(node)).unwrap();
    }
    tar("-xf");
    primary.sql("INSERT INTO t VALUES (2)");
    backup(&["backup", "create", "--to"]).exits(0);
    standby.await_link("error", "restarted without rows");
    assert_eq!(standby.sql("SELECT * FROM t"), "1");
    let resumed = run(primary.twofold().args(["changes", "--table", "t", "--after", &token]));
    refused(&resumed, 3, &["TF-1026", "physical backup"]);
    assert!(backup(&["backup", "follow", "--to"]).exits(1).contains("use a new location"));
    backup(&["restore", "--table", "t", "--as", "u", "--until", "latest", "--from"]).exits(0);
    standby.manage("resync main");
    standby.await_rows("SELECT * FROM t UNION SELECT * FROM u", "2");
}

/// The API node notices the removal only after the next link exists.
#[test]
fn a_link_never_reads_the_source_of_a_removed_one() {
    let (sources, standby) = (Site::start_pair([ONE_DATA_NODE; 2]), Site::start(ONE_DATA_NODE));
    for (number, source) in sources.iter().enumerate() {
        source.sql(&format!("CREATE TABLE t (id INT PRIMARY KEY); INSERT INTO t VALUES ({number})"));
    }
    for source in sources.iter().cycle().take(8) {
        standby.manage(&format!("add main --overwrite --source {}", source.address()));
        standby.await_same(source, "SELECT * FROM t");
        standby.await_link("state", "streaming");
        standby.manage("remove main");
    }
}
