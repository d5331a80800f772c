//! Adding, removing and replacing nodes while a cluster serves.

use std::{
    fs,
    process::{Command, Output},
};

use twofold_cluster_tests::{Cluster, binary, eventually, run};

use crate::bad_input::{refused, text};

/// Runs `twofold` with the client certificate. Row commands go to api2.
fn twofold(cluster: &Cluster, arguments: &[&str]) -> Output {
    let mut command = Command::new(binary("twofold"));
    match arguments[0] {
        "node" => command.env("TWOFOLD_MGM", cluster.management()),
        _ => command.env("TWOFOLD_API", format!("127.0.0.1:{}", cluster.port("api2", "grpc_port"))),
    };
    run(command.env("TWOFOLD_TLS", cluster.file("certs/client")).args(arguments))
}

#[track_caller]
fn done(cluster: &Cluster, arguments: &[&str]) -> String {
    let output = twofold(cluster, arguments);
    assert!(output.status.success(), "{arguments:?}: {}", text(&output));
    text(&output)
}

/// Moves a node to another loopback address, which its certificate does not cover, without its directory.
fn replace(cluster: &Cluster, name: &str) {
    cluster.done(&["kill", "--host", name]);
    fs::remove_dir_all(cluster.file(name)).unwrap();
    eventually(|| {
        let output = twofold(cluster, &["node", "replace", name, "--host", "127.0.0.2"]);
        (!output.status.success()).then(|| text(&output))
    });
    cluster.done(&["restart", name]);
}

#[test]
fn every_kind_of_node_is_exchanged_while_the_cluster_serves() {
    let cluster = &Cluster::start(&["--with-tls"]);
    let added = done(cluster, &["node", "add", "api", "--host", "127.0.0.1", "--threads", "1"]);
    assert!(added.contains("twofold certs add api2 127.0.0.1"), "{added}");
    cluster.done(&["restart", "api2"]);
    done(
        cluster,
        &[
            "sql",
            "-e",
            "CREATE DATABASE d; CREATE TABLE d.t (k INT PRIMARY KEY); INSERT INTO d.t VALUES (700)",
        ],
    );
    refused(&twofold(cluster, &["node", "remove", "api1"]), 1, &["api1 (21) is running"]);
    cluster.done(&["kill", "api1"]);
    done(cluster, &["node", "remove", "api1"]);

    for name in ["mgm2", "mgm3"] {
        done(cluster, &["node", "add", "mgm", "--host", "127.0.0.1"]);
        refused(&twofold(cluster, &["node", "remove", "mgm1"]), 1, &["in progress", name]);
        cluster.done(&["restart", name]);
    }
    replace(cluster, "mgm2");
    for name in ["mgm1", "mgm2"] {
        done(cluster, &["node", "remove", name]);
    }

    // api2 and data2 were started with the addresses of mgm1 and the old data1.
    replace(cluster, "data1");
    done(cluster, &["sql", "-e", "CREATE TABLE d.u (k INT PRIMARY KEY); INSERT INTO d.t VALUES (70)"]);
    let former = cluster.pid("data2");
    cluster.done(&["kill", "data2"]);
    done(cluster, &["set", "d.t", "k=7"]);
    cluster.wait_for_new_life("data2", former);
    let log = fs::read_to_string(cluster.file("mgm3.log")).unwrap();
    assert!(log.contains("node 12 has exited: process terminated"), "the angel did not report: {log}");

    cluster.done(&["stop"]);
    cluster.done(&["start"]);
    let status = cluster.status();
    let names: Vec<_> = status["nodes"].as_array().unwrap().iter().map(|node| &node["name"]).collect();
    assert_eq!(names, ["mgm3", "data1", "data2", "api2"]);
    assert!(done(cluster, &["sql", "-e", "SELECT SUM(k) FROM d.t"]).contains("777"));
    cluster.done(&["stop"]);
    cluster.done(&["wipe"]);
    assert!(!cluster.dir().exists());
}
