//! From 2 to 4 to 6 to 2 data nodes, under DBT2 and a journal, with a kill during every change.

use std::thread;

use twofold_cluster_tests::{Cluster, Journal, Load, eventually};

use super::{expect, partitions, start, status, wait_for_change};
use crate::{dbt2, upgrade};

/// Changes with each New-Order.
fn last_orders(cluster: &Cluster) -> Vec<u8> {
    cluster.twofold(&["sql", "dbt2", "-e", "SELECT SUM(d_next_o_id) FROM district"]).stdout
}

/// Runs each command of `twofold cluster`, and kills its node once some partitions have moved.
fn resize(cluster: &Cluster, durability: &'static str, steps: &[(&str, &str)]) {
    dbt2::load(cluster, "native", "4");
    let mut journals = Vec::new();
    for &(command, victim) in steps {
        // At this rate, the change cannot finish before the kill.
        let mut change = start(cluster, &format!("{command} --rate 1KiB"));
        change.wait_for("to move");
        let mut victim = Some(victim);
        while !change.has_ended() {
            let load = Load { seconds: 6, keys: 100, durability, ..Load::default() };
            let journal = Journal::with_load(cluster, &format!("journal{}", journals.len()), load);
            thread::scope(|scope| {
                let options =
                    ["run", "--warm-up", "0", "--measure", "6", "--cool-down", "0", "--terminals", "4"];
                let before = last_orders(cluster);
                scope.spawn(move || dbt2::done(cluster, "sql", &options));
                let Some(victim) = victim.take() else { return };
                // DBT2 survives a failover only once it has started its terminals.
                eventually(|| (last_orders(cluster) == before).then(|| "DBT2 commits an order".into()));
                wait_for_change(cluster, |change| change["moved_partitions"].as_u64() > Some(0));
                let former = cluster.pid(victim);
                cluster.done(&["kill", victim]);
                assert!(status(cluster)["change"].is_object());
                expect(cluster, "rebalance rate auto", 0, "changed");
                cluster.wait_for_new_life(victim, former);
            });
            journals.push(journal.finish(cluster));
        }
        change.exits(0);
        assert_eq!(victim, None);
    }
    cluster.done(&["stop"]);
    cluster.done(&["start"]);
    journals.iter().for_each(|journal| journal.verify(cluster));
    assert_eq!(dbt2::done(cluster, "sql", &["check"]).matches("  holds: ").count(), 11);
}

#[test]
fn a_cluster_grows_and_shrinks() {
    let cluster = Cluster::start(&[]);
    let total = partitions(&cluster)[0][1];
    let steps = [
        ("add-group", "data1"),
        ("add-group", "data6"),
        ("remove-group 0", "data2"),
        ("remove-group 1", "data5"),
    ];
    resize(&cluster, "memory", &steps);
    assert_eq!(partitions(&cluster), [[2, total]]);
}

/// The fixture has one replica, so every kill causes a system restart.
#[test]
fn a_cluster_of_release_0_1_0_grows_and_shrinks() {
    let cluster = upgrade::open("0.1.0");

    let total: u64 = partitions(&cluster).iter().map(|[_, count]| count).sum();
    let added = ["data1", "data4", "data2", "data6"].map(|victim| ("add-group", victim));
    let removed = [
        ("remove-group 0", "data1"),
        ("remove-group 1", "data5"),
        ("remove-group 2", "data3"),
        ("remove-group 3", "data6"),
    ];
    resize(&cluster, "disk", &[added, removed].concat());
    let loaded = partitions(&cluster);
    println!("groups and their partitions under load: {loaded:?}");
    assert!(matches!(loaded[..], [[4, first], [5, second]] if first + second == total));
    // DBT2's four warehouses are hot partitions, so those changes can have balanced requests instead of partitions. A restart
    // discards the sampled rates.
    cluster.done(&["stop"]);
    cluster.done(&["start"]);
    assert!(cluster.twofold(&["rebalance"]).status.success());
    assert_eq!(partitions(&cluster), [[4, total / 2], [5, total / 2]]);
    upgrade::check(&cluster, "0.1.0");
}
