//! What people read of a cluster's past, and change of its config while it runs.

use std::{
    io::{BufRead, BufReader},
    process::{Command, Stdio},
};

use twofold_cluster_tests::{Cluster, binary, eventually};

use crate::{
    bad_input::{refused, text},
    metrics::figure,
};

/// Waits until the log says this.
fn logged(cluster: &Cluster, words: &str) {
    eventually(|| {
        let said = text(&cluster.twofold(&["log"]));
        (!said.contains(words)).then(|| format!("the log does not say «{words}»: {said}"))
    });
}

#[test]
fn the_log_says_why_and_settings_hold_for_good() {
    let cluster = Cluster::start(&["--mgm-nodes", "3"]);
    let mut follower = Command::new(binary("twofold"))
        .env("TWOFOLD_MGM", cluster.management())
        .args(["log", "--follow", "--json"])
        .stdout(Stdio::piped())
        .spawn()
        .expect("it starts");
    let former = cluster.pid("data1");
    cluster.done(&["kill", "data1"]);
    let dropped = "data1 was dropped: process terminated with signal: 9 (SIGKILL); its partitions are taken over by data2";
    let lines =
        BufReader::new(follower.stdout.take().expect("it has an output")).lines().map_while(Result::ok);
    let entries = lines.map(|line| serde_json::from_str::<serde_json::Value>(&line).expect("JSON"));
    let told =
        entries.into_iter().find(|entry| entry["text"].as_str().is_some_and(|text| text.ends_with(dropped)));
    assert_eq!(told.expect("it is told")["warning"], true);
    follower.kill().and_then(|()| follower.wait()).expect("it runs until it is killed");
    cluster.wait_for_new_life("data1", former);
    logged(&cluster, "data1 is up and serves its partitions again");
    assert!(cluster.twofold(&["node", "restart", "data2"]).status.success());
    logged(&cluster, "data2 was ordered to restart: requested by an administrator");
    logged(&cluster, "data2 was dropped: it is leaving: requested by an administrator; its partitions");
    logged(&cluster, "data2 is up and serves its partitions again");

    let set = |key: &str, value: &str| cluster.twofold(&["config", "set", key, value]);
    assert_eq!(text(&set("lease_ms", "400")), "lease_ms changed from 250 to 400\n");
    assert_eq!(text(&set("data_memory", "64MiB")), "data_memory changed from \"1GiB\" to \"64MiB\"\n");
    logged(&cluster, "lease duration is now 400 ms");
    eventually(|| {
        let bytes = figure(&cluster, "data2", "port", "twofold_worker_data_memory_bytes");
        (bytes != Some(64 << 20)).then(|| format!("data2 may have {bytes:?} bytes"))
    });
    refused(&set("lese_ms", "400"), 1, &["TF-5009: unknown setting `lese_ms`; did you mean `lease_ms`?"]);
    refused(&set("lease_ms", "4"), 1, &["at least 3 times heartbeat_ms = 50: 150 or more"]);
    refused(
        &set("replicas", "1"),
        1,
        &["`replicas` cannot be changed: it determines which nodes hold which rows"],
    );

    // The file still says something else.
    cluster.done(&["stop"]);
    cluster.done(&["start"]);
    let shown = text(&cluster.twofold(&["config", "show"]));
    let line =
        shown.lines().find(|line| line.starts_with("lease_ms = 400 ")).unwrap_or_else(|| panic!("{shown}"));
    assert!(line.contains("# set by `twofold config set`; the twofold.toml of mgm"), "{line}");
    assert!(line.ends_with(" has 250"), "{line}");
    let said = text(&cluster.twofold(&["log"]));
    assert!(said.contains(dropped), "{said}");
    let last = text(&cluster.twofold(&["log", "-n", "1", "--since", "1h"]));
    assert!(last.lines().count() == 1 && said.contains(last.trim_end()), "{last}");

    let unset = text(&cluster.twofold(&["config", "unset", "lease_ms"]));
    assert_eq!(unset, "lease_ms changed from 400 to 250\n");

    // One of three cannot decide, but tells what it knows.
    for node in ["mgm2", "mgm3"] {
        cluster.done(&["kill", node]);
    }
    eventually(|| {
        let output = set("flush_ms", "50");
        let said = text(&output);
        (output.status.success() || !said.contains("no management leader is known")).then_some(said)
    });
    assert!(text(&cluster.twofold(&["log"])).contains(dropped));
}
