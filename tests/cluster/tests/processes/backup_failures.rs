//! Backups while nodes fail.

use std::{fs, process::Command};

use twofold_cluster_tests::{Cluster, binary, eventually};

use crate::backup_commands::{Backups, ONE_NODE, Running, rows, sql};

fn dbt2(cluster: &Cluster, words: &str) -> Running {
    let mut command = Command::new(binary("twofold-bench"));
    Running::start(command.arg("dbt2").args(words.split(' ')).args([
        "--driver",
        "native",
        "--mgm",
        &cluster.management(),
    ]))
}

fn orders(cluster: &Cluster) -> u64 {
    rows(cluster, "SELECT SUM(d_next_o_id) FROM dbt2.district").parse().unwrap()
}

#[test]
fn dbt2_is_consistent_in_four_nodes_after_one_of_two_died_during_the_backup() {
    let (source, directory) = (Cluster::start(&[]), tempfile::tempdir().unwrap());
    let backups = Backups::new(&source, directory.path());
    dbt2(&source, "load --warehouses 2 --scale 100").exits(0);
    let load = dbt2(&source, "run --warm-up 0 --measure 600 --terminals 4 --rate 100");
    let wait_for_orders = || {
        let before = orders(&source);
        eventually(|| (orders(&source) < before + 10).then(|| "DBT2 makes no progress".into()));
    };
    wait_for_orders();

    let (mut create, former) = (backups.start("create --max-rate 1MiB"), source.pid("data1"));
    create.wait_for("copying");
    source.done(&["kill", "data1"]);
    create.exits(0);
    let backup = &backups.list("backups")[0];
    assert_ne!(backup["changes"], 0);
    let from_backup = format!("restore --backup {}", backup["id"].as_str().unwrap());
    let follower = backups.follow();
    source.wait_for_new_life("data1", former);
    wait_for_orders();
    let middle = rows(&source, "SELECT UTC_TIMESTAMP(3)").replace(' ', "T") + "Z";
    wait_for_orders();
    drop(load);
    follower.stop();
    let last = orders(&source);
    drop(source);

    let target = Cluster::start(&["--data-nodes", "4"]);
    let [at_backup, at_middle] =
        [from_backup, format!("restore --overwrite --until {middle}")].map(|command| {
            Backups::new(&target, directory.path()).run(&command);
            assert_eq!(dbt2(&target, "check").exits(0).matches("  holds: ").count(), 11);
            orders(&target)
        });
    assert!(at_backup < at_middle && at_middle < last, "{at_backup}, {at_middle}, {last}");
}

#[test]
fn a_follower_outlasts_outages_and_takes_a_backup_after_a_gap() {
    let cluster = Cluster::start(ONE_NODE);
    let backups = Backups::new(&cluster, &cluster.file("archive"));
    sql(
        &cluster,
        "CREATE TABLE t (id INT PRIMARY KEY, v LONGBLOB); INSERT INTO t VALUES (1, REPEAT('a', 500000))",
    );
    let restart = || {
        let former = cluster.pid("data1");
        cluster.done(&["kill", "data1"]);
        cluster.wait_for_new_life("data1", former);
    };
    let mut follower = backups.start("follow --max-rate 256KiB");
    follower.wait_for("copying");
    restart();
    follower.wait_for("archiving");
    restart();

    let (log, moved) = (backups.path.join("log"), cluster.file("moved"));
    eventually(|| (!log.exists()).then(|| "there is no log".into()));
    follower.signal("STOP");
    fs::rename(&log, &moved).unwrap();
    fs::write(&log, "").unwrap();
    follower.signal("CONT");
    // One epoch that exceeds both a file and the feed's window.
    let inserts = [2, 3, 4].map(|id| format!("INSERT INTO t VALUES ({id}, REPEAT('b', 7000000));"));
    sql(&cluster, &format!("BEGIN; {} COMMIT", inserts.concat()));
    follower.wait_for("Not a directory");
    fs::remove_file(&log).unwrap();
    fs::rename(moved, log).unwrap();
    follower.stop();
    let end = backups.range("until");

    cluster.done(&["stop"]);
    cluster.done(&["start", "--initial"]);
    let mut follower = backups.start("follow");
    follower.wait_for("created backup");
    assert!(follower.stop().contains("CANNOT BE RECOVERED"));
    assert_eq!(backups.list("ranges").len(), 2);
    backups.run("verify");
    backups.run(&format!("restore --overwrite --until {end}"));
    assert_eq!(rows(&cluster, "SELECT SUM(LENGTH(v)) FROM t"), "21500000");
}

#[test]
fn an_interrupted_restore_drops_its_tables() {
    let cluster = Cluster::start(ONE_NODE);
    let backups = Backups::new(&cluster, &cluster.file("archive"));
    dbt2(&cluster, "load --warehouses 1 --scale 2").exits(0);
    backups.run("create");
    sql(&cluster, "DROP DATABASE dbt2");
    let mut restore = backups.start("restore");
    restore.wait_for("restoring");
    restore.signal("INT");
    assert!(restore.exits(1).contains("nothing was restored"));
    assert!(!rows(&cluster, "SHOW DATABASES").contains("dbt2"));
    backups.run("restore");
    dbt2(&cluster, "check").exits(0);
}
