//! Damaged backups, failing destinations and interrupted commands.

use std::{fs, os::unix::fs::PermissionsExt, process::Command};

use twofold_cluster_tests::{Cluster, binary};

use crate::backup_commands::{Backups, ONE_NODE, Running, rows, sql};

/// The table `t` has 512 KiB that cannot be compressed.
fn start() -> (Cluster, Backups) {
    let cluster = Cluster::start(ONE_NODE);
    let values = vec!["(RANDOM_BYTES(1024))"; 512].join(",");
    sql(&cluster, &format!("CREATE TABLE t (v BLOB); INSERT INTO t VALUES {values}"));
    let backups = Backups::new(&cluster, &cluster.file("archive"));
    (cluster, backups)
}

#[test]
fn a_refused_restore_names_the_cause_and_changes_nothing() {
    let (cluster, backups) = start();
    backups.refuses("restore", "has no backups");
    assert!(backups.run("create").contains("512 rows"));
    sql(&cluster, "DELETE FROM t LIMIT 12");
    let directory = backups.path.join("backups").join(backups.list("backups")[0]["id"].as_str().unwrap());
    for path in ["000001.zst", "manifest.json"].map(|name| directory.join(name)) {
        let modes = [&backups.path, &directory, &path]
            .map(|path| path.metadata().unwrap().permissions().mode() & 0o777);
        assert_eq!(modes, [0o700, 0o700, 0o600]);
        let intact = fs::read(&path).unwrap();
        let mut changed = intact.clone();
        changed[intact.len() / 2] ^= 1;
        for (contents, problem) in
            [(Some(&changed[..]), "damaged"), (Some(&intact[..50]), "truncated"), (None, "missing")]
        {
            contents.map_or_else(|| fs::remove_file(&path), |contents| fs::write(&path, contents)).unwrap();
            for command in ["verify", "restore --overwrite"] {
                backups.refuses(command, &format!("{} is {problem}", path.display()));
            }
        }
        fs::write(path, intact).unwrap();
    }
    backups.refuses("restore", "would overwrite `t`; use --overwrite");
    backups.refuses("restore --table a.b", "no table or view `a.b`");
    backups.refuses("restore --backup ../x", "has no backup ../x");
    for usage in [
        "restore --until 2026-01-01T10:00",
        "restore --before-epoch 1.999999999999999",
        "create --max-rate 0KiB",
        "prune --keep 0",
    ] {
        assert!(backups.start(usage).exits(2).contains("invalid value"));
    }
    assert_eq!(rows(&cluster, "SELECT COUNT(*) FROM t"), "500");
    assert!(
        cluster
            .twofold(&["restore", "--overwrite", "--from", backups.path.to_str().unwrap()])
            .status
            .success()
    );
    assert_eq!(rows(&cluster, "SELECT COUNT(*) FROM t"), "512");
}

#[test]
fn a_full_destination_or_a_signal_leaves_no_complete_backup() {
    let (cluster, backups) = start();
    let counts = || ["backups", "unfinished"].map(|key| backups.list(key).len());
    // A limit on file sizes fails a write as a full disk does, and needs no privileges.
    let mut limited = Command::new("sh");
    limited.args(["-c", "trap '' XFSZ; ulimit -f 64; exec \"$@\"", "sh"]).arg(binary("twofold"));
    limited.args(["backup", "create", "--mgm", &cluster.management(), "--to"]).arg(&backups.path);
    let output = Running::start(&mut limited).exits(1);
    assert!(output.contains("000001.zst: File too large"), "{output}");
    for command in ["create", "follow"] {
        Backups::new(&cluster, &cluster.file("twofold.toml")).refuses(command, "Not a directory");
    }

    let [mut interrupted, mut killed] = [(); 2].map(|()| backups.start("create --max-rate 1KiB"));
    interrupted.wait_for("copying");
    killed.wait_for("copying");
    assert_eq!(counts(), [0, 2]);
    drop(killed);
    interrupted.signal("INT");
    interrupted.exits(1);
    assert_eq!(counts(), [0, 1]);
    backups.refuses("restore --overwrite", "manifest.json is missing: the backup is unfinished");
}
