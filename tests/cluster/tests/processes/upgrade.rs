//! Data directories written by other releases, opened with this build. `fixtures/record` made them.

use std::{
    collections::BTreeMap,
    fs,
    io::{Read, Write},
    path::{Path, PathBuf},
    process::Command,
};

use serde_json::Value;
use twofold_cluster_tests::{Cluster, binary, eventually, run};
use twofold_proto::format::ClusterVersion;
use twofold_storage::disk::manifest::Manifest;

use crate::{
    backup_commands::{Backups, ONE_NODE},
    bad_input::text,
    follower::Follower,
};

fn fixture(release: &str, file: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("fixtures").join(release).join(file)
}

/// Starts a fixture, and finalizes it if its version is too old to serve.
pub fn open(release: &str) -> Cluster {
    let cluster = unpack(release);
    cluster.done(&["start"]);
    if versions(&cluster)[0] < ClusterVersion::OLDEST.0.into() {
        finalize(&cluster);
    }
    cluster
}

fn finalize(cluster: &Cluster) {
    let finalized = text(&cluster.twofold(&["upgrade", "finalize"]));
    assert_eq!(finalized, format!("upgrade finalized: the cluster version is now {NEWEST}\n"));
    cluster.wait();
    eventually(|| {
        Some(sql(cluster, "SELECT 1 FROM mysql.user LIMIT 0"))
            .filter(|error| error.contains("ERROR") || error.contains("twofold:"))
    });
}

fn unpack(release: &str) -> Cluster {
    // The first start only writes a configuration with free ports.
    let cluster = Cluster::start(&["--data-nodes", "2", "--replicas", "1"]);
    cluster.done(&["stop"]);
    // The configurations of older releases lack these keys, and their stores refuse them.
    let config = fs::read_to_string(cluster.file("twofold.toml")).unwrap();
    let config = config.replace("\nredis_port", "\n# redis_port").replace("\nhttp_port", "\n# http_port");
    fs::write(cluster.file("twofold.toml"), config).unwrap();
    for node in ["mgm1", "data1", "data2"] {
        fs::remove_dir_all(cluster.file(node)).unwrap();
    }
    let unpacked =
        run(Command::new("tar").arg("-xzf").arg(fixture(release, "data.tar.gz")).current_dir(cluster.dir()));
    assert!(unpacked.status.success(), "{}", text(&unpacked));
    cluster
}

fn sql(cluster: &Cluster, statements: &str) -> String {
    text(&cluster.twofold(&["sql", &format!("--execute={statements}")]))
}

/// Compares every row with what the release returned. The check writes, so it works once per cluster.
pub fn check(cluster: &Cluster, release: &str) {
    let read = |path| fs::read_to_string(path).unwrap();
    assert_eq!(sql(cluster, &read(fixture("sql", "check.sql"))), read(fixture(release, "expected.txt")));

    let (mut memcached, mut items) = (cluster.connect("api1", "memcached_port"), String::new());
    memcached.write_all(b"get checkpointed logged\r\nquit\r\n").unwrap();
    memcached.read_to_string(&mut items).unwrap();
    assert_eq!(items, "VALUE checkpointed 7 3\r\none\r\nVALUE logged 7 3\r\ntwo\r\nEND\r\n");

    for (password, admitted) in [("fixture", true), ("wrong", false)] {
        let file = cluster.file("password");
        fs::write(&file, password).unwrap();
        let login =
            ["sql", "d", "--user", "ann", "--password-file", file.to_str().unwrap(), "-e", "SELECT 1"];
        assert_eq!(cluster.twofold(&login).status.success(), admitted, "{password}");
    }
}

/// The active and the target version.
fn versions(cluster: &Cluster) -> [u64; 2] {
    let status: Value =
        serde_json::from_slice(&cluster.twofold(&["upgrade", "status", "--json"]).stdout).unwrap();
    ["cluster_version", "target_version"].map(|field| status[field].as_u64().unwrap())
}

fn manifest(cluster: &Cluster, node: &str) -> (Manifest, ClusterVersion) {
    Manifest::read(&fs::read(cluster.file(node).join("manifest")).unwrap()).unwrap()
}

const NEWEST: u64 = ClusterVersion::NEWEST.0 as u64;
const PADDED: &str = "CREATE TABLE d.padded (k VARCHAR(9) COLLATE utf8mb4_bin PRIMARY KEY); INSERT INTO d.padded VALUES ('a ')";

#[test]
fn data_of_release_0_1_0_is_unchanged_until_finalizing() {
    check_waits(&unpack("0.1.0"), 3);
}

/// Starts an unpacked fixture below the oldest running version, and checks that it serves nothing and changes no file.
fn check_waits(cluster: &Cluster, version: u64) {
    let stored = || {
        ["mgm1", "data1", "data2"].map(|node| {
            let mut files = contents(&cluster.file(node));
            files.retain(|path, _| !path.ends_with("angel.lock"));
            files
        })
    };
    let before = stored();
    let started = text(&cluster.command(&["start"]));
    assert!(started.contains("run `twofold upgrade finalize`"), "{started}");
    assert_eq!(versions(cluster), [version, NEWEST]);
    let status = cluster.twofold(&["status"]);
    assert!(
        !status.status.success() && text(&status).contains("twofold upgrade finalize"),
        "{}",
        text(&status)
    );
    assert!(!cluster.twofold(&["sql", "-e", "SELECT 1"]).status.success());

    cluster.done(&["kill", "data2", "--host"]);
    eventually(|| {
        let status = text(&cluster.twofold(&["upgrade", "status"]));
        (!status.contains("data2 is not connected")).then_some(status)
    });
    assert!(text(&cluster.twofold(&["upgrade", "finalize"])).contains("data2 is not connected"));
    cluster.done(&["stop"]);
    let after = stored();
    let changed: Vec<_> = before
        .iter()
        .zip(&after)
        .flat_map(|(old, new)| {
            old.keys().chain(new.keys()).filter(move |path| old.get(*path) != new.get(*path))
        })
        .collect();
    assert!(changed.is_empty(), "{changed:?}");
}

#[test]
fn data_of_release_0_1_0_survives_finalizing_and_a_kill() {
    let cluster = open("0.1.0");
    for node in ["mgm1", "data1", "data2"] {
        cluster.done(&["kill", node]);
    }
    cluster.done(&["stop"]);
    cluster.done(&["start"]);
    assert_eq!(versions(&cluster), [NEWEST; 2]);
    for node in ["data1", "data2"] {
        eventually(|| {
            (manifest(&cluster, node).1 < ClusterVersion::NEWEST).then(|| format!("{node} migrates"))
        });
    }
    check(&cluster, "0.1.0");

    // A new utf8mb4_bin column pads, survives a restart, and can be joined with an old one that does not pad.
    assert_eq!(sql(&cluster, PADDED), "");
    cluster.done(&["stop"]);
    cluster.done(&["start"]);
    assert_eq!(
        sql(&cluster, "SELECT id FROM d.padded p JOIN d.c_mb4_bin USING (k) WHERE p.k = 'a'"),
        "id\n2\n"
    );
    assert_eq!(sql(&cluster, "SELECT MAX(id) AS id FROM d.counted"), "id\n513\n");
}

/// Runs `check-PART.sql` for each part, and compares the result with what the release returned.
pub fn check_parts(cluster: &Cluster, release: &str, parts: &[&str]) {
    let read = |path| fs::read_to_string(path).unwrap();
    for part in parts {
        let rows = sql(cluster, &read(fixture("sql", &format!("check-{part}.sql"))));
        assert_eq!(rows, read(fixture(release, &format!("expected-{part}.txt"))), "{part}");
    }
}

/// Checks that a fixture below the oldest running version waits, and then finalizes it.
fn migrated(release: &str, cluster_version: u64) -> Cluster {
    let cluster = unpack(release);
    check_waits(&cluster, cluster_version);
    cluster.done(&["start"]);
    finalize(&cluster);
    cluster
}

/// Resumes a change stream from a position that the release returned.
fn check_stream(cluster: &Cluster, release: &str) {
    let token = fs::read_to_string(fixture(release, "token.txt")).unwrap();
    let mut follower = Follower::start(cluster, &["api1"], &["--database", "sites", "--after", token.trim()]);
    let lines = follower.until(|line| line["key"]["name"] == "last");
    let changes =
        lines.iter().map(|line| format!("{} {} {}", line["type"], line["key"]["name"], line["row"]["count"]));
    let expected = [
        r#""write" "Émile" 1"#,
        r#""write" "Émile" 2"#,
        r#""schema" null null"#,
        r#""delete" "Émile" null"#,
        r#""schema" null null"#,
        r#""write" "last" 3"#,
    ];
    assert_eq!(changes.collect::<Vec<_>>(), expected);
}

/// Restarts the finalized fixture of a release from 0.1.1 on, and checks what all those fixtures contain.
fn upgrade_release(cluster: Cluster, release: &str) -> Cluster {
    if fixture(release, "token.txt").exists() {
        check_stream(&cluster, release);
    }
    cluster.done(&["stop"]);
    cluster.done(&["start"]);
    assert_eq!(versions(&cluster), [NEWEST, NEWEST]);
    check(&cluster, release);
    // That fixture shows views in MySQL's canonical form, as every cluster now does.
    check_parts(&cluster, "0.1.3", &["views"]);
    check_parts(&cluster, release, &["transactions", "large", "constraints", "programs", "disk"]);
    check_redis_values(&cluster);
    check_rescoring(&cluster);
    cluster
}

/// The fixture has fixed ports, so only this test may open it.
#[test]
fn data_of_release_0_1_1_survives_finalizing_and_a_restart() {
    upgrade_release(migrated("0.1.1", 13), "0.1.1");
}

/// The fixture has fixed ports, so only this test may open it.
#[test]
fn data_of_release_0_1_2_survives_finalizing_and_a_restart() {
    let cluster = upgrade_release(migrated("0.1.2", 22), "0.1.2");
    check_parts(&cluster, "0.1.2", &["search", "accents"]);
    check_binary_log(&cluster, "0.1.2");
    check_redis_streams(&cluster);
}

/// The fixture has fixed ports, so only this test may open it.
#[test]
fn data_of_release_0_1_3_survives_finalizing_and_a_restart() {
    let cluster = open("0.1.3");
    check_parts(&cluster, "0.1.3", &["dropped"]);
    check_rankings(&cluster);

    assert_eq!(versions(&cluster), [24, NEWEST]);
    finalize(&cluster);
    let cluster = upgrade_release(cluster, "0.1.3");
    check_parts(&cluster, "0.1.3", &["search", "accents", "partitions", "dropped"]);
    check_redis_streams(&cluster);
    check_rankings(&cluster);
    check_writes_to_rankings(&cluster);
    check_writes_after_dropped_columns(&cluster);
    check_contractions(&cluster);
}

/// A database with older text columns keeps their collation, so that its foreign keys work. A new one has MySQL's.
fn check_contractions(cluster: &Cluster) {
    let tables = "CREATE TABLE p (s VARCHAR(9) PRIMARY KEY); INSERT INTO p VALUES ('เก'), ('ขา'); \
                  CREATE TABLE c (s VARCHAR(9) COLLATE utf8mb4_0900_ai_ci, FOREIGN KEY (s) REFERENCES p (s)); \
                  INSERT INTO c VALUES ('เก'); SELECT MIN(s) AS least FROM p; SHOW CREATE TABLE c";
    let old = sql(cluster, &format!("USE d; {tables}"));
    let new = sql(cluster, &format!("CREATE DATABASE thai; USE thai; {tables}"));
    assert!(old.starts_with("least\nเก\n"), "{old}");
    assert_eq!(new, old.replace("least\nเก", "least\nขา"));
    assert_eq!(sql(cluster, "SELECT COUNT(*) AS n FROM d.p JOIN thai.p USING (s)"), "n\n2\n");
}

/// Rewrites the rows of every layout in `fixtures/sql/dropped.sql`. The remaining columns must keep their values.
pub fn check_writes_after_dropped_columns(cluster: &Cluster) {
    for table in ["early", "late", "cold"] {
        let select = |n| sql(cluster, &format!("SELECT id, name, {n} AS n FROM dropped.{table} ORDER BY id"));
        let expected = select("n + 1");
        assert_eq!(sql(cluster, &format!("UPDATE dropped.{table} SET n = n + 1")), "");
        assert_eq!(select("n"), expected, "{table}");
    }
}

#[test]
fn data_of_release_0_1_0_can_be_backed_up_after_finalizing() {
    let source = open("0.1.0");
    let archive = source.file("archive");

    Backups::new(&source, &archive).run("create");

    let target = Cluster::start(ONE_NODE);
    Backups::new(&target, &archive).run("restore");
    target.done(&["stop"]);
    target.done(&["start"]);
    check(&target, "0.1.0");
}

/// The fixture has fixed ports, so only this test may open it.
#[test]
fn a_paused_move_of_cluster_version_11_resumes() {
    let cluster = migrated("version-11", 11);
    assert!(cluster.twofold(&["rebalance", "resume"]).status.success());
    assert!(cluster.twofold(&["rebalance", "rate", "auto"]).status.success());
    assert!(cluster.twofold(&["rebalance", "wait"]).status.success());
    assert_eq!(sql(&cluster, "SELECT DISTINCT group_id FROM twofold.partitions"), "group_id\n1\n");
    assert_eq!(sql(&cluster, "SELECT v, COUNT(*) AS n FROM twofold.moved GROUP BY v"), "v\tn\n100\t50\n");
    check(&cluster, "version-11");
}

/// Sends inline commands, and returns their replies.
fn redis(cluster: &Cluster, requests: &str) -> String {
    let (mut connection, mut replies) = (cluster.connect("api1", "redis_port"), String::new());
    connection.write_all(format!("{requests}QUIT\r\n").as_bytes()).unwrap();
    connection.read_to_string(&mut replies).unwrap();
    replies.strip_suffix("+OK\r\n").unwrap().to_owned()
}

/// Reads every element that `fixtures/redis.lua` wrote to a string, list, hash, set or sorted set.
pub fn check_redis_values(cluster: &Cluster) {
    let (mut requests, mut expected) =
        (String::from("EXPIRETIME expiring\r\n"), String::from(":40000000000\r\n"));
    let bulk = |text: String| format!("${}\r\n{text}\r\n", text.len());
    for size in [3, 3000] {
        for n in 1..=size {
            requests += &format!(
                "LINDEX list{size} {}\r\nHGET hash{size} field{n}\r\nSISMEMBER set{size} member{n}\r\n\
                 ZRANK zset{size} member{n}\r\nZSCORE zset{size} member{n}\r\n",
                n - 1
            );
            let [element, value, score] =
                [format!("element{n}"), n.to_string(), (2 - n).to_string()].map(bulk);
            expected += &format!("{element}{value}:1\r\n:{}\r\n{score}", size - n);
        }
        requests += &format!("GETRANGE string{size} {} -1\r\n", 1000 * size - 1);
        expected += &bulk("\0end".into());
    }
    let replies = redis(cluster, &requests);
    assert!(replies == expected, "{replies}");
}

/// Reverses the order of the large sorted set, which adds buffers to pages that were stored without them.
fn check_rescoring(cluster: &Cluster) {
    let each = |line: fn(u32) -> String| (1..=3000).map(line).collect::<String>();
    assert!(redis(cluster, &each(|n| format!("ZADD zset3000 {n} member{n}\r\n"))) == ":0\r\n".repeat(3000));
    let ranks = redis(cluster, &each(|n| format!("ZRANK zset3000 member{n}\r\n")));
    assert!(ranks == each(|n| format!(":{}\r\n", n - 1)), "{ranks}");
}

/// The keys that `fixtures/sorted-set.lua` wrote, each with its last round.
const RANKINGS: [(&str, u32); 3] = [("ranking:stored", 1), ("ranking:changed", 2), ("ranking:logged", 1)];
const RANKING_MEMBERS: u32 = 5000;

/// The score of member `n` after a round of `fixtures/sorted-set.lua`, or `None` if the member is absent.
fn ranking_score(n: u32, round: u32) -> Option<f64> {
    match round {
        0 => Some(f64::from(n * 7919 % 10007)),
        _ if n % 7 == round => None,
        _ if n % 5 == round => Some(f64::from(n * 31 % 500 * 21) - 100.5),
        _ => ranking_score(n, round - 1),
    }
}

/// Checks the order of a sorted set, and the rank and score of each member that it has ever had.
fn check_ranking(cluster: &Cluster, key: &str, round: u32) {
    let bulk = |text: &str| format!("${}\r\n{text}\r\n", text.len());
    let (mut present, mut requests, mut expected) = (Vec::new(), String::new(), String::new());
    for n in 1..=RANKING_MEMBERS {
        if let Some(score) = ranking_score(n, round) {
            present.push((score, format!("member{n}")));
        } else {
            requests += &format!("ZSCORE {key} member{n}\r\n");
            expected += "$-1\r\n";
        }
    }
    present.sort_by(|a, b| a.partial_cmp(b).unwrap());
    let mut range = format!("*{}\r\n", 2 * present.len());
    for (rank, (score, member)) in present.iter().enumerate() {
        let score = bulk(&score.to_string());
        requests += &format!("ZRANK {key} {member}\r\nZSCORE {key} {member}\r\n");
        expected += &format!(":{rank}\r\n{score}");
        range += &format!("{}{score}", bulk(member));
    }
    requests += &format!("ZCARD {key}\r\nZRANGE {key} 0 -1 WITHSCORES\r\n");
    expected += &format!(":{}\r\n{range}", present.len());
    let replies = redis(cluster, &requests);
    let difference =
        replies.lines().zip(expected.lines()).enumerate().find(|(_, (got, wanted))| got != wanted);
    assert!(replies == expected, "{key} after round {round}: {difference:?}");
}

/// Reads the sorted sets whose inner pages were stored with buffered insertions and removals.
pub fn check_rankings(cluster: &Cluster) {
    for (key, round) in RANKINGS {
        check_ranking(cluster, key, round);
    }
}

/// Applies one more round to each sorted set, which merges new changes with the stored buffers.
pub fn check_writes_to_rankings(cluster: &Cluster) {
    for (key, round) in RANKINGS {
        let changed =
            (1..=RANKING_MEMBERS).filter(|&n| ranking_score(n, round + 1) != ranking_score(n, round));
        let requests = changed.map(|n| match ranking_score(n, round + 1) {
            Some(score) => format!("ZADD {key} {score} member{n}\r\n"),
            None => format!("ZREM {key} member{n}\r\n"),
        });
        let replies = redis(cluster, &requests.collect::<String>());
        assert_eq!(replies.lines().find(|reply| !reply.starts_with(':')), None);
        check_ranking(cluster, key, round + 1);
    }
}

/// The fixture has fixed ports, so only this test may open it.
#[test]
fn redis_values_of_cluster_version_12_are_kept() {
    let cluster = migrated("version-12", 12);
    check_redis_values(&cluster);
    assert!(sql(&cluster, "SHOW CREATE TABLE redis.db0").contains("EVICT_LRU"));
    check(&cluster, "version-12");
}

/// The fixture has fixed ports, so only this test may open it.
#[test]
fn cold_rows_of_cluster_version_13_are_kept() {
    let cluster = migrated("version-13", 13);
    check_parts(&cluster, "version-13", &["disk"]);
    let from_old_files = "SELECT SUM(read_bytes) > SUM(written_bytes) AS old FROM twofold.disk_tables";
    assert_eq!(sql(&cluster, from_old_files), "old\n1\n");
    check(&cluster, "version-13");
}

/// The binary log continues from the position that the release reported.
fn check_binary_log(cluster: &Cluster, release: &str) {
    let gtids = |status: &str| {
        let (uuid, last) = status.trim().rsplit('\t').next().unwrap().split_once(":1").unwrap();
        (uuid.to_owned(), last.trim_start_matches('-').parse().unwrap_or(1))
    };
    let (uuid, recorded) = gtids(&fs::read_to_string(fixture(release, "binlog.txt")).unwrap());
    let (same, last) = gtids(&sql(cluster, "SHOW BINARY LOG STATUS"));
    assert!(same == uuid && last >= recorded, "{same}:{last}");
    sql(cluster, "UPDATE twofold.appended SET id = 18");
    assert_eq!(gtids(&sql(cluster, "SHOW BINARY LOG STATUS")), (uuid, last + 1));
}

/// Checks the streams, expiring fields and HyperLogLogs that `fixtures/redis.lua` wrote.
pub fn check_redis_streams(cluster: &Cluster) {
    let words = |request: String| {
        let reply = redis(cluster, &(request + "\r\n"));
        reply.lines().filter(|line| !line.starts_with(['*', '$'])).collect::<Vec<_>>().join(" ")
    };
    for (size, estimate) in [(3_u64, 3), (3000, 3005)] {
        let entries: Vec<_> = (1..=size).map(|n| format!("{n}-0 field value{n}")).collect();
        assert_eq!(words(format!("XRANGE stream{size} - +")), entries.join(" "));
        let (pending, last) = (size - 2, size - 1);
        assert_eq!(
            words(format!("XPENDING stream{size} group")),
            format!(":{pending} 2-0 {last}-0 consumer {pending}")
        );
        let read = words(format!("XREADGROUP GROUP group other STREAMS stream{size} >"));
        assert_eq!(read, format!("stream{size} {size}-0 field value{size}"));
        let times = words(format!("HEXPIRETIME fields{size} FIELDS 2 field1 field{size}"));
        assert_eq!(times, format!(":40000000001 :{}", 40_000_000_000 + size));
        assert_eq!(words(format!("PFCOUNT sketch{size}")), format!(":{estimate}"));
    }
}

/// The fixture has fixed ports, so only this test may open it.
#[test]
fn the_accent_sensitive_keys_of_cluster_version_22_are_found() {
    let cluster = migrated("version-22", 22);
    check_parts(&cluster, "version-22", &["accents"]);
    check(&cluster, "version-22");
}

/// The fixture has fixed ports, so only this test may open it.
#[test]
fn the_home_of_cluster_version_24_is_kept() {
    let cluster = open("version-24");
    assert_eq!(versions(&cluster), [24, NEWEST]);
    let homes: Value = serde_json::from_slice(&cluster.twofold(&["group", "home", "--json"]).stdout).unwrap();
    assert_eq!([0, 1].map(|group| homes["groups"][group]["home"].as_u64()), [None, Some(15)]);
    check(&cluster, "version-24");
}

fn contents(path: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    match fs::read_dir(path) {
        Ok(entries) => entries.flat_map(|entry| contents(&entry.unwrap().path())).collect(),
        Err(_) => [(path.into(), fs::read(path).unwrap())].into(),
    }
}

fn assert_refuses(command: &mut Command, directory: &Path) {
    let before = contents(directory);
    let output = run(command.arg("--dir").arg(directory));
    assert_eq!(output.status.code(), Some(78), "{}", text(&output));
    assert!(text(&output).contains("format version 99 is not supported"), "{}", text(&output));
    assert!(contents(directory) == before, "{} has changed", directory.display());
}

#[test]
fn directories_of_a_newer_release_are_refused_untouched() {
    let cluster = Cluster::start(&[]);
    assert_eq!(versions(&cluster), [NEWEST; 2]);
    // The buddy keeps running, so a node that took the format for damage would discard its files.
    assert!(cluster.twofold(&["node", "stop", "data1"]).status.success());
    let angel = fs::File::open(cluster.file("data1/angel.lock")).unwrap();
    eventually(|| angel.try_lock().err().map(|_| "data1 stops".into()));
    angel.unlock().unwrap();
    let newer = manifest(&cluster, "data1").0.encode_for(ClusterVersion(99));
    fs::write(cluster.file("data1/manifest"), newer).unwrap();
    let mut data_node = Command::new(binary("twofold-datanode"));
    assert_refuses(data_node.args(["--id", "11", "--mgm", &cluster.management()]), &cluster.file("data1"));

    cluster.done(&["stop"]);
    fs::write(cluster.file("mgm1/register/format"), "99\n").unwrap();
    let mut management_node = Command::new(binary("twofold-mgmnode"));
    assert_refuses(management_node.arg("--config").arg(cluster.file("twofold.toml")), &cluster.file("mgm1"));
}
