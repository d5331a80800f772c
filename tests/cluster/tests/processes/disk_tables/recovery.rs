//! Cold rows are copied between nodes and loaded after restarts.

use twofold_cluster_tests::{Cluster, eventually};

use super::fixture::Fixture;
use crate::{
    backup_commands::{ONE_NODE, sql},
    bad_input::text,
    disk::Forgetful,
};

#[test]
fn a_node_rejoins_with_its_files_or_without() {
    let mut table = Fixture::start(&[]);
    table.restart_from_checkpoints("data1");
    table.cluster.done(&["kill", "data1", "--host"]);
    table.verify();
    table.update(2);
    table.delete(100..200);
    table.cluster.done(&["restart", "data1"]);
    table.cluster.wait();
    table.cluster.done(&["kill", "data2", "--host"]);
    table.verify();

    table.cluster.done(&["restart", "data2", "--initial"]);
    table.cluster.wait();
    table.wait_for_cold_rows("data2");
    table.cluster.done(&["kill", "data1", "--host"]);
    table.verify();
}

#[test]
fn a_system_restart_reads_no_cold_rows_and_can_change_the_workers() {
    let mut table = Fixture::start(ONE_NODE);
    table.restart_from_checkpoints("data1");
    assert_eq!(table.metric("data1", "read_bytes_total"), 0);
    for (old, new) in [("workers = 2", "workers = 3"), ("workers = 3", "workers = 1")] {
        table.cluster.reconfigure(|config| config.replace(old, new));
        table.verify();
        table.update(2);
    }
    table.verify();
    sql(&table.cluster, "DROP TABLE t");
    table.wait_for_no_row_files("data1");
}

#[test]
fn cold_rows_move_to_a_new_group() {
    let mut table = Fixture::start(&[]);
    table.cluster.done(&["add-group"]);
    table.verify();
    table.update(7);
    let drained = table.cluster.twofold(&["group", "drain", "0"]);
    assert!(drained.status.success(), "{}", text(&drained));
    table.wait_for_cold_rows("data4");
    table.verify();
    table.wait_for_no_row_files("data1");
    table.cluster.done(&["kill", "data3", "--host"]);
    table.verify();
}

#[test]
#[ignore = "needs permission to mount a file system"]
fn cold_rows_outlive_power_cuts_between_compactions() {
    let cluster = Cluster::prepare();
    let disk = Forgetful::mount(&cluster, &["mgm1", "data1"]).expect("cannot mount an ext4 image");
    let mut table = Fixture::start_with_little_redo(cluster, ONE_NODE);
    sql(&table.cluster, "CREATE TABLE flushed (id INT PRIMARY KEY)");
    for step in [2, 3] {
        // Once a file is deleted, the checkpoints depend on the files that replace it.
        let before = table.files("data1", "rows-");
        eventually(|| {
            table.update(step);
            before.iter().all(|file| file.exists()).then(|| "no row file has been deleted".into())
        });
        sql(&table.cluster, "SET durability = 'disk'; REPLACE INTO flushed VALUES (1)");
        disk.cut_power();
        for node in ["mgm1", "data1", "api1"] {
            table.cluster.command(&["kill", node, "--host"]);
        }
        disk.mount_again();
        table.cluster.done(&["start"]);
        table.verify();
    }
    table.cluster.done(&["stop"]);
    // The cluster's directory can be removed only after unmounting.
    drop(disk);
}
