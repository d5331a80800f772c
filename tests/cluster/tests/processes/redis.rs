//! Histories through the Redis ports of two API nodes stay linearizable while nodes are killed.

mod client;
mod queue;
mod workloads;

use std::{
    sync::atomic::{AtomicBool, AtomicU64, Ordering::SeqCst},
    thread,
    time::Duration,
};

use twofold_cluster_tests::{Cluster, eventually};
use twofold_redis::resp::Reply;

use self::{
    client::{Client, Servers},
    queue::Queue,
    workloads::{Bank, Counter, Pipeline, Tuple},
};

/// Copying a node at full load takes very long on a busy machine, so clients pause between steps meanwhile.
const PAUSE_DURING_RESTART: Duration = Duration::from_millis(100);

/// Several clients run the steps of a workload at once. A violation panics.
trait Workload: Sync {
    /// Returns `None` if the connection was lost, which leaves the step's outcome unknown.
    fn step(&self, client: &mut Client<'_>) -> Option<()>;

    /// Checks the history and the data, after all steps and a restart of the cluster.
    fn verify(&self, client: &mut Client<'_>) {
        self.step(client).expect("no node is failing");
    }
}

/// Stops all clients when any thread ends, also by a panic.
struct StopOnDrop<'a>(&'a AtomicBool);

impl Drop for StopOnDrop<'_> {
    fn drop(&mut self) {
        self.0.store(true, SeqCst);
    }
}

fn fail_over(cluster: &Cluster, servers: &Servers, node: &str, progress: impl Fn()) {
    let lost = servers.lost_connections.load(SeqCst);
    let survivor = usize::from(node == "api1");
    // Several keys, so that some are waited for at the killed node.
    let mut waiters: Vec<_> =
        (0..8).map(|number| (format!("awaited{number}"), Client::new(servers, survivor))).collect();
    for (key, blocked) in &mut waiters {
        blocked.send(&[format!("BLPOP {key} 0")]).expect("the API node runs");
    }
    progress();
    cluster.done(&["kill", node, "--host"]);
    progress();
    let mut pusher = Client::new(servers, 1 - survivor);
    for (key, mut blocked) in waiters {
        assert_eq!(pusher.call(format!("RPUSH {key} {node}")), Some(Reply::Integer(1)));
        let expected = [key.as_str(), node].map(|text| Reply::Bulk(text.into()));
        assert_eq!(blocked.receive(), Some(Reply::Array(expected.into())));
    }
    if node.starts_with("data") {
        assert_eq!(servers.lost_connections.load(SeqCst), lost, "a command got no reply when {node} failed");
    }
}

fn run(options: &[&str], clients_per_workload: usize, victims: &[&str]) {
    let cluster = Cluster::start(&[&["--api-nodes", "2"], options].concat());
    let servers = Servers::of(&cluster);
    let setup = &mut Client::new(&servers, 0);
    let workloads: [&dyn Workload; 8] = [
        &Counter::default(),
        &Tuple,
        &Pipeline,
        &Bank::open(setup),
        &Queue::fill(setup, "LPOP short", 0, 16),
        &Queue::fill(setup, "LPOP long", 3000, 64),
        &Queue::fill(setup, "LPOP wide", 30, 20 << 10),
        &Queue::fill(setup, "BLPOP blocking 0.05", 0, 16),
    ];
    let stopped = AtomicBool::new(false);
    let restarting = &AtomicBool::new(false);
    let steps: Vec<_> = (0..workloads.len() * clients_per_workload).map(|_| AtomicU64::new(0)).collect();
    let progress = || {
        let targets: Vec<u64> = steps.iter().map(|steps| steps.load(SeqCst) + 8).collect();
        eventually(|| {
            assert!(!stopped.load(SeqCst), "a client has failed");
            let stuck = steps.iter().zip(&targets).position(|(steps, target)| steps.load(SeqCst) < *target);
            stuck.map(|number| format!("client {number} makes no progress"))
        });
    };
    thread::scope(|scope| {
        let _stop = StopOnDrop(&stopped);
        for (number, steps) in steps.iter().enumerate() {
            let (mut client, stop) = (Client::new(&servers, number), StopOnDrop(&stopped));
            scope.spawn(move || {
                while !stop.0.load(SeqCst) {
                    if restarting.load(SeqCst) {
                        thread::sleep(PAUSE_DURING_RESTART);
                    }
                    client.rebalance();
                    if workloads[number / clients_per_workload].step(&mut client).is_some() {
                        steps.fetch_add(1, SeqCst);
                    }
                }
                drop(stop);
            });
        }
        for node in victims {
            fail_over(&cluster, &servers, node, progress);
            restarting.store(true, SeqCst);
            cluster.done(&["restart", node]);
            cluster.wait();
            restarting.store(false, SeqCst);
        }
    });
    cluster.done(&["stop"]);
    cluster.done(&["start"]);
    for workload in workloads {
        workload.verify(&mut Client::new(&servers, 0));
    }
    println!("steps by client: {steps:?}; lost connections: {:?}", servers.lost_connections);
}

#[test]
fn histories_under_kills_are_linearizable() {
    run(&[], 2, &["data1", "api1"]);
}

#[test]
fn soak_one_node_group() {
    run(&[], 4, &["data1", "data2", "api1", "data2", "data1", "api2"].repeat(3));
}

#[test]
fn soak_two_node_groups() {
    run(&["--data-nodes", "4"], 4, &["data1", "data3", "api1", "data2", "data4", "api2"].repeat(2));
}

#[test]
fn soak_three_replicas() {
    run(&["--data-nodes", "3", "--replicas", "3"], 4, &["data1", "data2", "api1", "data3"].repeat(2));
}
