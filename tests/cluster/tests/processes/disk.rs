//! What is on disk: all nodes end, in order or not, and come back; files are damaged; a disk is full.

use std::{
    fs::{self, File},
    os::unix::fs::{FileExt, symlink},
    path::{Path, PathBuf},
    process::Command,
    thread::sleep,
    time::{Duration, SystemTime},
};

use twofold_cluster_tests::{Cluster, Journal, Load, binary, eventually, run};

use crate::{bad_input::text, metrics::figure, told::told};

/// For how long an acknowledged write may be on no disk.
const WINDOW: Duration = Duration::from_millis(2500);

/// The segments of redo of a data node, in order.
fn segments(cluster: &Cluster, node: &str) -> Vec<PathBuf> {
    let entries = fs::read_dir(cluster.file(node)).expect("the node has a directory");
    let paths = entries.map(|entry| entry.expect("it can be read").path());
    let is_redo =
        |path: &PathBuf| path.file_name().is_some_and(|name| name.to_string_lossy().starts_with("redo-"));
    let mut segments: Vec<PathBuf> = paths.filter(is_redo).collect();
    segments.sort();
    segments
}

/// Changes a byte of the first frame of redo.
fn damage(cluster: &Cluster, node: &str) {
    let first = &segments(cluster, node)[0];
    let file = File::options().read(true).write(true).open(first).expect("it is ours");
    let mut byte = [0];
    file.read_exact_at(&mut byte, 50).expect("it is long enough");
    file.write_all_at(&[byte[0] ^ 1], 50).expect("it is ours");
}

#[test]
fn a_cluster_that_is_stopped_loses_nothing() {
    let cluster = Cluster::start(&["--data-nodes", "4"]);
    let journaled =
        Journal::with_load(&cluster, "stopped", Load { seconds: 3, ..Load::default() }).finish(&cluster);
    for round in 2..4 {
        cluster.done(&["stop"]);
        cluster.done(&["start"]);
        journaled.verify(&cluster);
        told(
            &cluster,
            0,
            &["cluster is healthy", &format!("restart {round}: the cluster went back to epoch ")],
        );
    }
    // Nobody had to copy: each had all on disk.
    let log = fs::read_to_string(cluster.file("data1.log")).expect("it has one");
    assert!(!log.contains("this node is syncing"), "{log}");
}

/// All processes are killed in the middle of everything.
#[test]
fn a_cluster_that_is_killed_loses_no_more_than_it_may() {
    let cluster = Cluster::start(&["--data-nodes", "4"]);
    for round in 0..2 {
        let load = Load { seconds: 60, keys: 400, pause: 0.002, ..Load::default() };
        let mut journal = Journal::with_load(&cluster, &format!("killed{round}"), load);
        sleep(WINDOW * 2);
        let lines = journal.lines();
        journal.wait_for_more(lines);
        let nodes = ["data1", "data2", "data3", "data4"];
        let order: Vec<&str> = if round == 0 { nodes.to_vec() } else { nodes.into_iter().rev().collect() };
        let moment = SystemTime::now() - WINDOW;
        for node in order {
            cluster.done(&["kill", node, "--host"]);
        }
        let journaled = journal.cut(moment);
        cluster.done(&["kill", "mgm1"]);
        cluster.done(&["kill", "api1"]);
        cluster.done(&["start"]);
        journaled.verify(&cluster);
    }
}

/// Rows whose redo is gone are in checkpoints alone.
#[test]
fn what_was_cut_off_redo_comes_back_from_checkpoints() {
    let cluster = Cluster::start(&[]);
    let settings = "[cluster]\nredo_bytes = \"256MiB\"\nchange_retention = \"64MiB\"";
    cluster.reconfigure(|config| config.replacen("[cluster]", settings, 1));
    let journaled =
        Journal::with_load(&cluster, "early", Load { seconds: 2, ..Load::default() }).finish(&cluster);
    let nodes = ["data1", "data2"];
    let written = nodes.map(|node| segments(&cluster, node).pop());
    eventually(|| {
        let output = run(Command::new(binary("twofold-bench"))
            .args(["lookup", "--mgm", &cluster.management(), "--rows", "100000", "--threads", "1"])
            .args(["--phases", "insert,update", "--measure", "3"]));
        assert!(output.status.success(), "{}", text(&output));
        let is_cut = |(node, written): (_, &Option<_>)| segments(&cluster, node).first() > written.as_ref();
        (!nodes.into_iter().zip(&written).all(is_cut)).then(|| "redo is cut off".into())
    });
    nodes.iter().for_each(|node| cluster.done(&["kill", node, "--host"]));
    ["mgm1", "api1"].iter().for_each(|node| cluster.done(&["kill", node]));
    cluster.done(&["start"]);
    journaled.verify(&cluster);
}

/// 160 MB are stored, and 2 MB of them change. Full checkpoints would write more than twice as much as redo.
#[test]
fn checkpoints_follow_the_changes_and_restore_them() {
    const UPDATED_BYTES: u64 = 500 * 4000;
    let cluster = Cluster::start(&[]);
    let settings = "[cluster]\nredo_bytes = \"256MiB\"\nchange_retention = \"64MiB\"";
    cluster.reconfigure(|config| config.replacen("[cluster]", settings, 1));
    let sql = |statements: &str| {
        let output = cluster.twofold(&["sql", "twofold", "-e", statements]);
        assert!(output.status.success(), "{}", text(&output));
        text(&output)
    };
    let counter =
        |name: &str| figure(&cluster, "data1", "port", &format!("twofold_worker_{name}_total")).unwrap();
    sql("CREATE TABLE docs (id INT PRIMARY KEY, n INT, body VARBINARY(4000), KEY (n))");
    for first in (0..40_000).step_by(1000) {
        sql(&format!(
            "INSERT INTO docs WITH RECURSIVE ids (id) AS (SELECT {first} UNION ALL SELECT id + 1 FROM ids \
             WHERE id < {first} + 999) SELECT id, 0, REPEAT('x', 4000) FROM ids"
        ));
    }
    let mut round = 0;
    let mut change_until = |checkpoints: u64| {
        let first = round;
        while counter("incremental_checkpoints") < checkpoints {
            round += 1;
            assert!(round < 200, "{} full checkpoints", counter("full_checkpoints"));
            sql(&"UPDATE docs SET n = n + 1 WHERE id < 500;".repeat(5));
            sql(&format!("DELETE FROM docs WHERE id BETWEEN 1000 + 30 * {round} AND 1019 + 30 * {round}"));
            sql(&format!("REPLACE INTO docs VALUES (1000 + 30 * {round} - 25, -1, 'again')"));
        }
        (round - first) * 5 * UPDATED_BYTES
    };
    change_until(4);
    let before = counter("checkpoint_bytes");
    let (updated, written) = (change_until(8), counter("checkpoint_bytes") - before);
    assert!(written < updated / 4, "{written} bytes of checkpoints for {updated} bytes of updates");

    sql("SET durability = 'disk'; DELETE FROM docs WHERE id = 0");
    let checksum = "SELECT COUNT(*), SUM(CRC32(CONCAT(id, ' ', n, body))) FROM docs";
    let expected = sql(checksum);
    ["data1", "data2"].iter().for_each(|node| cluster.done(&["kill", node, "--host"]));
    // The number of workers can change between incarnations.
    cluster.reconfigure(|config| config.replace("workers = 2", "workers = 3"));
    assert_eq!(sql(checksum), expected);
}

/// The power goes for all nodes at once, and with it what no disk was told to keep.
#[test]
#[ignore = "needs permission to mount a file system"]
fn what_is_on_disk_outlives_a_power_cut() {
    let cluster = Cluster::prepare();
    let nodes = ["mgm1", "data1", "data2"];
    let disk = Forgetful::mount(&cluster, &nodes).expect("cannot mount an ext4 image");
    let output = cluster.try_start(&[]);
    assert!(output.status.success(), "{}", text(&output));
    for round in 0..2 {
        let start = |durability| {
            let load = Load { seconds: 60, keys: 100, pause: 0.002, durability };
            Journal::with_load(&cluster, &format!("{durability}{round}"), load)
        };
        let (memory, mut flushed) = (start("memory"), start("disk"));
        sleep(WINDOW * 2);
        let lines = flushed.lines();
        flushed.wait_for_more(lines);
        let moment = SystemTime::now();
        disk.cut_power();
        // What was acknowledged before is in the journals by then.
        sleep(Duration::from_millis(200));
        let journaled = [memory.cut(moment - WINDOW), flushed.cut(moment)];
        for node in nodes.iter().chain(&["api1"]) {
            // Some have ended by themselves without a disk.
            cluster.command(&["kill", node, "--host"]);
        }
        disk.mount_again();
        cluster.done(&["start"]);
        journaled.iter().for_each(|journaled| journaled.verify(&cluster));
    }
}

/// Both nodes of a group are lost one after the other: only who was left has everything.
#[test]
fn the_last_of_a_group_has_the_rows() {
    let cluster = Cluster::start(&[]);
    for (first, last) in [("data1", "data2"), ("data2", "data1")] {
        cluster.done(&["kill", first, "--host"]);
        let name = format!("after_{first}");
        let journaled =
            Journal::with_load(&cluster, &name, Load { seconds: 2, ..Load::default() }).finish(&cluster);
        sleep(WINDOW);
        cluster.done(&["kill", last, "--host"]);
        let output = cluster.command(&["restart", first, "--timeout", "2"]);
        assert!(text(&output).contains("group 0 is unavailable"), "{}", text(&output));
        cluster.done(&["restart", last]);
        cluster.wait();
        journaled.verify(&cluster);
    }
}

#[test]
fn damaged_redo_is_named_and_made_good_by_the_buddy() {
    let cluster = Cluster::start(&[]);
    let journaled =
        Journal::with_load(&cluster, "damaged", Load { seconds: 2, ..Load::default() }).finish(&cluster);
    cluster.done(&["stop"]);
    damage(&cluster, "data1");
    cluster.done(&["start"]);
    let log = fs::read_to_string(cluster.file("data1.log")).expect("it has one");
    assert!(
        log.contains("redo is damaged from redo-") && log.contains("copying it from this node's buddies"),
        "{log}"
    );
    journaled.verify(&cluster);
    // It is whole again.
    cluster.done(&["stop"]);
    damage(&cluster, "data2");
    cluster.done(&["start"]);
    journaled.verify(&cluster);
    // Where nobody has it any more nothing is made up.
    cluster.done(&["stop"]);
    damage(&cluster, "data1");
    damage(&cluster, "data2");
    let output = cluster.command(&["start", "--timeout", "3"]);
    assert!(!output.status.success());
    let said = text(&output);
    assert!(said.contains("restarted without the cluster's data") && said.contains("--initial"), "{said}");
    cluster.done(&["start", "--initial"]);
    told(&cluster, 0, &["cluster is healthy", "started with its tables but without rows"]);
}

#[test]
#[ignore = "needs permission to mount a file system"]
fn a_full_disk_stops_nobody() {
    let cluster = Cluster::prepare();
    let small = Small::mount(&cluster, "data1", 160).expect("cannot mount a tmpfs");
    let output = cluster.try_start(&[]);
    assert!(output.status.success(), "{}", text(&output));
    let mut journal = Journal::with_load(&cluster, "full", Load { seconds: 20, ..Load::default() });
    fs::write(cluster.file("data1").join("fill"), vec![1; 150 << 20]).unwrap_err();
    // Its redo needs the next segment before long.
    let sql = |statement: &str| cluster.twofold(&["sql", "-e", statement]);
    assert!(sql("CREATE TABLE twofold.big (id INT PRIMARY KEY, value MEDIUMBLOB)").status.success());
    let is_noticed = (0..60).any(|id| {
        sql(&format!("INSERT INTO twofold.big VALUES ({id}, REPEAT('x', 1000000))"));
        let log = fs::read_to_string(cluster.file("data1.log")).unwrap_or_default();
        log.contains("No space left on device")
    });
    assert!(is_noticed && !journal.has_ended(), "the disk was not full under load");
    let lines = journal.lines();
    journal.wait_for_more(lines);
    fs::remove_file(cluster.file("data1").join("fill")).expect("it is there");
    eventually(|| {
        let node = cluster.node("data1");
        (node["state"] != "up").then(|| format!("data1 is not back: {node}"))
    });
    let journaled = journal.finish(&cluster);

    // The last node of a group stays, and its returning buddy takes over.
    cluster.done(&["kill", "data2", "--host"]);
    told(&cluster, 1, &["data2 is down"]);
    fs::write(cluster.file("data1").join("fill"), vec![1; 150 << 20]).unwrap_err();
    let is_refused = (100..200).any(|id| {
        !sql(&format!("INSERT INTO twofold.big VALUES ({id}, REPEAT('x', 1000000))")).status.success()
    });
    assert!(is_refused, "the disk was not full");
    let words =
        ["the disk of data1 has failed: ", "No space left on device", "until data2 runs and has taken over"];
    told(&cluster, 1, &words);
    for command in ["show", "doctor"] {
        let said = text(&cluster.twofold(&[command]));
        assert!(words.iter().all(|word| said.contains(word)), "{command}: {said}");
    }
    assert!(done("mount", &["-o", "remount,size=512m"], &small.0));
    cluster.done(&["restart", "data2"]);
    let status = told(&cluster, 0, &["2 of 2 data nodes are up"]);
    assert!(!status.contains("went back to epoch"), "{status}");
    assert!(sql("SET durability = 'disk'; INSERT INTO twofold.big VALUES (200, 'x')").status.success());
    journaled.verify(&cluster);
}

/// Runs a command of the system; whether it succeeded.
fn done(program: &str, arguments: &[&str], path: &Path) -> bool {
    Command::new(program).args(arguments).arg(path).output().is_ok_and(|output| output.status.success())
}

/// A file system for several nodes, of which a power cut leaves what was flushed: ext4 that has all data pass through its journal, also
/// what is written past the page cache, and writes that when it is told to. With its journal given up nothing more gets to its disk.
pub struct Forgetful {
    image: PathBuf,
    path: PathBuf,
}

impl Forgetful {
    pub fn mount(cluster: &Cluster, nodes: &[&str]) -> Option<Forgetful> {
        let disk = Forgetful { image: cluster.file("disk.img"), path: cluster.file("disk") };
        fs::create_dir(&disk.path).expect("a directory");
        File::create(&disk.image).and_then(|image| image.set_len(2 << 30)).expect("a file with a hole");
        if !done("mkfs.ext4", &["-q"], &disk.image) || !disk.try_mount() {
            return None;
        }
        for node in nodes {
            fs::create_dir(disk.path.join(node)).expect("a directory");
            symlink(disk.path.join(node), cluster.file(node)).expect("a link");
        }
        Some(disk)
    }

    fn try_mount(&self) -> bool {
        let image = self.image.to_str().expect("a temporary directory has a plain name");
        done("mount", &["-o", "loop,data=journal,commit=300", image], &self.path)
    }

    pub fn cut_power(&self) {
        assert!(done("mount", &["-o", "remount,abort"], &self.path), "the journal was not given up");
    }

    /// Once nobody uses it.
    pub fn mount_again(&self) {
        eventually(|| (!done("umount", &[], &self.path)).then(|| "it is in use".into()));
        assert!(self.try_mount(), "it cannot be mounted again");
    }
}

impl Drop for Forgetful {
    fn drop(&mut self) {
        done("umount", &["-l"], &self.path);
    }
}

/// A file system of its own in a node's directory.
pub struct Small(PathBuf);

impl Small {
    pub fn mount(cluster: &Cluster, node: &str, mebibytes: u32) -> Option<Small> {
        let path = cluster.file(node);
        fs::create_dir_all(&path).expect("a directory");
        let size = format!("size={mebibytes}m");
        done("mount", &["-t", "tmpfs", "-o", &size, "tmpfs"], &path).then_some(Small(path))
    }
}

impl Drop for Small {
    fn drop(&mut self) {
        // Lazily: the node's files may be open still.
        done("umount", &["-l"], &self.0);
    }
}
