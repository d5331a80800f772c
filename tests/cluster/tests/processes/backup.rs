//! What a restore brings back, and point-in-time recovery.

use std::{
    env, fs,
    io::{Read, Write},
    path::{Path, PathBuf},
};

use twofold_cluster_tests::{Cluster, eventually};

use crate::{
    backup_commands::{Backups, ONE_NODE, rows, sql},
    upgrade,
};

fn fixture(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("fixtures").join(name)
}

fn run_script(cluster: &Cluster, name: &str) -> String {
    sql(cluster, &fs::read_to_string(fixture(&format!("sql/{name}.sql"))).unwrap())
}

fn memcached(cluster: &Cluster, request: &str) -> String {
    let (mut connection, mut response) = (cluster.connect("api1", "memcached_port"), String::new());
    write!(connection, "{request}\r\nquit\r\n").unwrap();
    connection.read_to_string(&mut response).unwrap();
    response
}

/// The scripts cover all types, counters, unique indexes, foreign keys, views, triggers, large values and added columns, and tables
/// that are fully replicated or lack a primary key.
fn check_fixture_data(cluster: &Cluster) {
    let password = cluster.file("password");
    fs::write(&password, "fixture").unwrap();
    let login =
        ["sql", "d", "--user", "ann", "--password-file", password.to_str().unwrap(), "-e", "SELECT 1"];
    eventually(|| (!cluster.twofold(&login).status.success()).then(|| "ann cannot log in".into()));
    for part in ["", "-views", "-large", "-constraints", "-programs"] {
        // The later fixture shows views in MySQL's canonical form.
        let release = if part == "-views" { "0.1.3" } else { "expected-restore" };
        let expected = fs::read_to_string(fixture(&format!("{release}/expected{part}.txt"))).unwrap();
        assert_eq!(run_script(cluster, &format!("check{part}")), expected, "check{part}.sql");
    }
}

/// With `TWOFOLD_RECORD_BACKUP=DIRECTORY`, this records the fixture for a new backup format.
#[test]
fn every_kind_of_object_is_restored_from_the_log_and_from_a_copy() {
    let source = Cluster::start(ONE_NODE);
    let path = env::var_os("TWOFOLD_RECORD_BACKUP").map_or_else(|| source.file("archive"), PathBuf::from);
    run_script(&source, "checkpointed");
    source.twofold(&["table", "create", "native", "k:text:9", "b:bool", "bytes:binary:9:null", "--key", "k"]);
    source.twofold(&["set", "native", "k=Key", "b=true"]);
    let follower = Backups::new(&source, &path).follow();
    for script in ["logged", "views", "large", "constraints", "programs"] {
        run_script(&source, script);
    }
    assert_eq!(memcached(&source, "set expiring 0 9000 1\r\nx"), "STORED\r\n");
    follower.stop();

    let target = Cluster::start(&["--data-nodes", "2", "--replicas", "1"]);
    Backups::new(&target, &path).run("restore --until latest");
    drop(source);
    let copy = Backups::new(&target, &target.file("copy"));
    copy.run("create");
    copy.run("restore --overwrite");
    check_fixture_data(&target);
    let response = memcached(&target, "mg expiring t");
    let seconds: i32 = response.trim().trim_start_matches("HD t").parse().expect(&response);
    assert!((8000..=9000).contains(&seconds), "{seconds}");
}

#[test]
fn a_backup_and_log_of_format_1_keep_their_meaning() {
    let cluster = Cluster::start(ONE_NODE);
    Backups::new(&cluster, &fixture("backup-1")).run("restore --until latest");
    check_fixture_data(&cluster);
}

#[test]
fn a_backup_and_log_of_release_0_1_1_keep_their_meaning() {
    let cluster = Cluster::start(ONE_NODE);
    Backups::new(&cluster, &fixture("0.1.1/backup")).run("restore --until latest");
    check_fixture_data(&cluster);
}

#[test]
fn a_backup_and_log_of_release_0_1_2_keep_their_meaning() {
    let cluster = Cluster::start(ONE_NODE);
    Backups::new(&cluster, &fixture("0.1.2/backup")).run("restore --until latest");
    check_fixture_data(&cluster);
    upgrade::check_parts(&cluster, "0.1.2", &["search", "accents"]);
    upgrade::check_redis_streams(&cluster);
}

#[test]
fn a_backup_and_log_of_release_0_1_3_keep_their_meaning() {
    let cluster = Cluster::start(ONE_NODE);
    Backups::new(&cluster, &fixture("0.1.3/backup")).run("restore --until latest");
    check_fixture_data(&cluster);
    upgrade::check_parts(&cluster, "0.1.3", &["accents", "dropped"]);
    // The event `after` starts when it was created, and the backup was recorded apart from the stored cluster.
    let expected = fs::read_to_string(fixture("0.1.3/expected-search.txt")).unwrap();
    let expected = expected.replace("2027-01-08 12:03:30", "2027-01-08 12:02:08");
    assert_eq!(run_script(&cluster, "check-search"), expected);
    assert_eq!(rows(&cluster, "SELECT id FROM parts.hashed PARTITION (p0, p2) ORDER BY id"), "4");
    upgrade::check_redis_values(&cluster);
    upgrade::check_redis_streams(&cluster);
    upgrade::check_rankings(&cluster);
    upgrade::check_writes_to_rankings(&cluster);
    upgrade::check_writes_after_dropped_columns(&cluster);
}

#[test]
fn an_encrypted_backup_and_log_of_format_2_keep_their_meaning() {
    let (cluster, location) = (Cluster::start(ONE_NODE), fixture("backup-2"));
    let key = location.join("key.txt");
    Backups::new(&cluster, &location).run(&format!("restore --until latest --key-file {}", key.display()));
    check_fixture_data(&cluster);
}

#[test]
fn a_partial_restore_keeps_later_ids_unused_and_warns_about_other_tables() {
    let cluster = Cluster::start(ONE_NODE);
    let backups = Backups::new(&cluster, &cluster.file("archive"));
    sql(
        &cluster,
        "CREATE TABLE p (id INT PRIMARY KEY AUTO_INCREMENT); INSERT INTO p VALUES (NULL);
         CREATE TABLE c (p INT, CONSTRAINT f FOREIGN KEY (p) REFERENCES p (id));
         CREATE TRIGGER g BEFORE INSERT ON p FOR EACH ROW DO 1",
    );
    backups.run("create");
    sql(
        &cluster,
        "INSERT INTO p VALUES (90000); DROP TRIGGER g; CREATE TRIGGER g BEFORE INSERT ON c FOR EACH ROW DO 1",
    );
    let output = backups.run("restore --table p --overwrite");
    assert!(output.contains("trigger `g` of table `c`"), "{output}");
    sql(&cluster, "INSERT INTO p VALUES (NULL)");
    assert_eq!(rows(&cluster, "SELECT id > 90000 FROM p ORDER BY id"), "0,1");
}

#[test]
fn chosen_objects_are_recovered_to_just_before_a_delete_and_a_drop() {
    let cluster = Cluster::start(ONE_NODE);
    let backups = Backups::new(&cluster, &cluster.file("archive"));
    sql(
        &cluster,
        "CREATE DATABASE a; CREATE TABLE a.t (id INT PRIMARY KEY); CREATE TABLE a.u LIKE a.t; CREATE TABLE other LIKE a.t",
    );
    sql(&cluster, "INSERT INTO a.t VALUES (1); CREATE DATABASE bare");
    let killed = backups.follow();
    backups.wait_for_next_segment();
    drop(killed);

    let now = || rows(&cluster, "SELECT UTC_TIMESTAMP(3)").replace(' ', "T") + "Z";
    sql(&cluster, "SET durability = 'disk'; INSERT INTO a.t VALUES (2), (3)");
    backups.follow().stop();
    let before_delete = backups.range("until");
    sql(
        &cluster,
        "SET durability = 'disk'; DELETE FROM a.t WHERE id > 1; INSERT INTO a.u VALUES (7); DO SLEEP(0.3)",
    );
    let before_drop = now();
    sql(&cluster, "DO SLEEP(0.3); DROP DATABASE a; DROP DATABASE bare; INSERT INTO other VALUES (9)");
    backups.run("create");
    backups.follow().stop();
    assert_eq!((backups.list("backups").len(), backups.list("ranges").len()), (2, 1));

    let all = || {
        rows(
            &cluster,
            "SELECT id FROM a.t UNION ALL SELECT id FROM a.u UNION ALL SELECT id FROM other ORDER BY 1",
        )
    };
    backups.refuses("restore --database a --until latest", "nothing in database `a`");
    backups.run(&format!("restore --database a --database bare --until {before_drop}"));
    assert_eq!(rows(&cluster, "SHOW DATABASES LIKE 'bare'"), "bare");
    assert_eq!(all(), "1,7,9");
    backups.run(&format!("restore --table a.t --overwrite --until {before_delete}"));
    assert_eq!(all(), "1,2,3,7,9");
    let first = backups.range("first_epoch");
    let (restart, counter) = first.split_once('.').unwrap();
    backups.run(&format!(
        "restore --overwrite --before-epoch {restart}.{}",
        counter.parse::<u64>().unwrap() + 1
    ));
    assert_eq!(all(), "1");

    assert!(backups.run("prune --keep 1").contains("deleted 1 backup"));
    backups.run("verify");
    for time in [before_drop, now()] {
        backups.refuses(&format!("restore --until {time}"), &backups.range("until"));
    }
}
