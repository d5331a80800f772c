//! The file system fills up.

use std::{fs, io};

use twofold_cluster_tests::{Cluster, eventually};

use super::fixture::{BATCH, Fixture, ROWS};
use crate::{
    backup_commands::{ONE_NODE, sql},
    bad_input::text,
    disk::Small,
};

/// Gives `data1` room for about 100 MiB of rows, beside the space that it keeps free for redo and checkpoints.
fn on_small_disk(options: &[&str]) -> (Fixture, Small) {
    let cluster = Cluster::prepare();
    let disk = Small::mount(&cluster, "data1", 650).expect("cannot mount a tmpfs");
    (Fixture::start_with_little_redo(cluster, options), disk)
}

#[test]
#[ignore = "needs permission to mount a file system"]
fn inserts_are_refused_until_deletes_have_freed_space() {
    let (mut table, _disk) = on_small_disk(&[]);
    let pid = table.cluster.pid("data1");
    let mut batches = (ROWS..20 * ROWS).step_by(BATCH as usize);
    let (end, error) =
        batches.find_map(|first| Some((first, table.insert(first).err()?))).expect("a refusal");
    assert!(error.contains("TF-4003") && error.contains("disk"), "{error}");
    table.verify();
    table.delete(ROWS / 2..end);
    for first in (ROWS / 2..end - ROWS).step_by(BATCH as usize) {
        eventually(|| {
            table.insert(first).err().inspect(|error| assert!(error.contains("TF-4003"), "{error}"))
        });
    }
    table.verify();
    assert_eq!(table.cluster.pid("data1"), pid);
}

#[test]
#[ignore = "needs permission to mount a file system"]
fn the_reserve_keeps_a_node_running_when_another_program_fills_its_disk() {
    let (mut table, _disk) = on_small_disk(ONE_NODE);
    // A checkpoint that is still due could release the reserve while the filler grows.
    table.restart_from_checkpoints("data1");
    let pid = table.cluster.pid("data1");
    let [reserve, filler] = ["data1/reserve", "data1/filler"].map(|name| table.cluster.file(name));
    let wait_for_reserve = || eventually(|| (!reserve.exists()).then(|| "there is no reserve".into()));
    wait_for_reserve();
    sql(&table.cluster, "CREATE TABLE in_memory (id INT PRIMARY KEY, v MEDIUMBLOB)");
    io::copy(&mut io::repeat(1), &mut fs::File::create(&filler).unwrap()).unwrap_err();
    table.wait_for_metric("data1", "full", |workers| workers == 2);
    eventually(|| {
        let status = table.cluster.twofold(&["status"]);
        let is_degraded = status.status.code() == Some(1) && text(&status).contains("disk space on data1");
        (!is_degraded).then(|| text(&status))
    });
    let error = table.insert(ROWS).unwrap_err();
    assert!(error.contains("TF-4003"), "{error}");
    eventually(|| {
        sql(&table.cluster, &"REPLACE INTO in_memory VALUES (1, REPEAT(UUID(), 5000));".repeat(10));
        reserve.exists().then(|| "redo has not needed the reserve".into())
    });
    table.delete(0..ROWS / 2);
    table.verify();

    fs::remove_file(filler).unwrap();
    eventually(|| table.insert(ROWS).err());
    wait_for_reserve();
    table.verify();
    assert_eq!(table.cluster.pid("data1"), pid);
}
