//! Backup age and replication links in metrics, system tables and the console.

use std::io::{BufRead, BufReader, Write};

use serde_json::{Value, json};
use twofold_client::{Cluster as Client, ClusterTime};
use twofold_cluster_tests::{Cluster, eventually};
use twofold_stream::{
    Host,
    backups::{self, Kind},
    replication::{Mode, admin, link},
};

use crate::{follower::sql, metrics::figure};

fn console_state(cluster: &Cluster) -> Value {
    let mut stream = cluster.connect("mgm1", "web_port");
    stream.write_all(b"GET /events HTTP/1.1\r\nHost: x\r\n\r\n").unwrap();
    let mut lines = BufReader::new(stream).lines();
    lines.find_map(|line| serde_json::from_str(line.unwrap().strip_prefix("data: ")?).ok()).unwrap()
}

#[test]
fn backups_and_links_are_reported() {
    let cluster = Cluster::start(&[]);
    let metric = |name: &str| figure(&cluster, "api1", "metrics_port", name);
    assert!(
        sql(
            &cluster,
            "CREATE USER ann; GRANT SELECT ON twofold.* TO ann; SELECT * FROM backups, replication"
        )
        .is_empty()
    );
    let denied = cluster.twofold(&["sql", "--user", "ann", "-e", "SELECT * FROM twofold.backups"]);
    assert!(String::from_utf8_lossy(&denied.stderr).contains("PROCESS"), "{denied:?}");
    assert_eq!(metric("twofold_backup_age_seconds"), None);
    crate::block_on(async {
        let client = Client::connect(cluster.management().split(',')).await.unwrap();
        let host = &client.stream_host();
        let hours_ago = |hours: u64| ClusterTime(host.time().0 - hours * 3_600_000 - 1000);
        backups::record(host, Kind::Backup, "/b", hours_ago(2)).await.unwrap();
        backups::record(host, Kind::Archive, "/a", hours_ago(1)).await.unwrap();
        admin::add_link(host, "east", Mode::Standby, true).await.unwrap();
        link::set_paused(host, "east", true).await.unwrap();
        let update = client.table(link::LINKS_TABLE).unwrap().update(["east"]);
        client.run(update.set("source_time_ms", hours_ago(3).0).set("conflicts", 4)).await.unwrap();
    });
    eventually(|| {
        let state = console_state(&cluster);
        let has_age = state["figures"]["api1"][""]["backup_age_seconds"].is_number();
        (!has_age || state["links"]["api1"]["east"]["conflicts_total"] != 4.0).then(|| state.to_string())
    });
    assert_eq!(metric("twofold_backup_age_seconds").map(|age| age / 3600), Some(2));
    assert_eq!(metric("twofold_replication_lag_ms").map(|lag| lag / 3_600_000), Some(3));
    assert_eq!(
        [metric("twofold_replication_paused"), metric("twofold_replication_copying")],
        [Some(1), Some(0)]
    );
    assert_eq!(
        sql(&cluster, "SELECT location, age_seconds DIV 3600 AS hours FROM backups WHERE kind = 'archive'"),
        [json!({ "location": "/a", "hours": 1 })]
    );
    assert_eq!(
        sql(&cluster, "SELECT link, state, lag_ms DIV 3600000 AS hours, conflicts FROM replication"),
        [json!({ "link": "east", "state": "paused", "hours": 3, "conflicts": 4 })]
    );

    let rules = concat!(
        include_str!("../../../../packaging/monitoring/alerts.yml"),
        include_str!("../../../../packaging/monitoring/dashboard.json")
    );
    for name in rules.split(|c: char| !c.is_alphanumeric() && c != '_') {
        if name.starts_with("twofold_backup_") || name.starts_with("twofold_replication_") {
            assert!(metric(name).is_some(), "{name}");
        }
    }
    assert!(cluster.twofold(&["delete", "mysql.backups", "archive"]).status.success());
    assert_eq!(sql(&cluster, "SELECT kind FROM backups"), [json!({ "kind": "backup" })]);
}
