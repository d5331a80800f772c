//! `twofold top`: what the nodes do, by their metrics; and to which tables and partitions, by the system tables.

use std::{io, time::Duration};

use clap::Args;
use serde_json::{Value, json};
use tokio::{task::JoinSet, time::sleep};
use twofold_grpc::show;
use twofold_mgmnode::status;
use twofold_proto::config::{Address, ApiNodeConfig, NodeKind};
use twofold_runtime::{
    Clock,
    scrape::{self, Follower, Threads},
};

use crate::{
    Management,
    client::{Failure, cluster_config},
    connect::credentials,
    data::{
        self, Login,
        system::{Busiest, Rate},
    },
    screen,
};

/// Threads tell their figures once a second, unless they have nothing to do.
const TOLD_WITHIN: Duration = Duration::from_millis(1200);
/// What counts as operations: of data nodes reads, writes, statements of transactions and steps of scans; of API nodes
/// all that they have answered.
const OPERATIONS: [&str; 5] =
    ["worker_reads", "worker_writes", "worker_statements", "worker_scans", "client_answered"];
/// Open transactions, each where it is coordinated; and those of an API node's clients.
const TRANSACTIONS: [&str; 2] = ["worker_coordinated", "client_transactions"];
const USED: [&str; 1] = ["worker_used_bytes"];
const DATA_MEMORY: [&str; 1] = ["worker_data_memory_bytes"];
/// By the second: how many cores it keeps busy.
const CPU: [&str; 1] = ["process_cpu_seconds"];

/// Shows data and API node activity, and the busiest tables and partitions.
#[derive(Args)]
pub struct Top {
    #[command(flatten)]
    at: Management,
    #[command(flatten)]
    login: Login,
    /// Print one sample, measured over about a second, and exit
    #[arg(long)]
    once: bool,
    /// Print one sample as JSON and exit
    #[arg(long)]
    json: bool,
}

/// A node and what it has told.
#[derive(Debug)]
struct Node {
    /// In the order of the config.
    place: usize,
    name: String,
    kind: NodeKind,
    address: Address,
    follower: Follower,
    threads: Threads,
    /// Why it was not measured.
    failure: Option<io::Error>,
}

impl Node {
    fn new(place: usize, name: String, kind: NodeKind, address: Address) -> Node {
        let (follower, threads) = (Follower::default(), Threads::new());
        Node { place, name, kind, address, follower, threads, failure: None }
    }

    /// Waits until each thread has told its figures anew, or has nothing to tell.
    async fn measure(mut self) -> Node {
        // It takes two times to know how much was done between them.
        if self.threads.is_empty() {
            self.read().await;
        }
        sleep(TOLD_WITHIN).await;
        self.read().await;
        self
    }

    async fn read(&mut self) {
        match scrape::read(&self.address, &credentials()).await {
            Ok(answer) => {
                self.threads = self.follower.hear(Clock.now(), &answer.text);
                self.failure = None;
            }
            Err(error) => {
                self.threads.clear();
                self.failure = Some(error);
            }
        }
    }

    fn sum(&self, names: &[&str]) -> f64 {
        let told = self.threads.values().flat_map(|thread| names.iter().filter_map(|name| thread.get(*name)));
        told.fold(0.0, |sum, value| sum + value)
    }

    fn row(&self) -> [String; 6] {
        let mut row = [&self.name, "-", "-", "-", "-", "-"].map(String::from);
        if let Some(error) = &self.failure {
            row[5] = format!("no metrics: {error}");
            return row;
        }
        row[1] = format!("{:.0}", self.sum(&OPERATIONS));
        row[2] = self.sum(&TRANSACTIONS).to_string();
        row[3] = format!("{:.0} %", 100.0 * self.sum(&CPU));
        if self.kind == NodeKind::Data {
            let (used, all) = (self.sum(&USED), self.sum(&DATA_MEMORY));
            let mib = |bytes: f64| bytes / f64::from(1 << 20);
            row[4] = format!("{:.0} %", 100.0 * used / all.max(1.0));
            row[5] = format!("{:.1} of {:.0} MiB", mib(used), mib(all));
        }
        row
    }

    fn to_json(&self) -> Value {
        let is_data = self.kind == NodeKind::Data;
        let told = |value: Value| if self.failure.is_none() { value } else { Value::Null };
        json!({
            "name": self.name,
            "operations_per_second": told((self.sum(&OPERATIONS).round() as u64).into()),
            "transactions": told((self.sum(&TRANSACTIONS) as u64).into()),
            "cpu_cores": told(self.sum(&CPU).into()),
            "used_bytes": told(is_data.then(|| self.sum(&USED) as u64).into()),
            "data_memory_bytes": told(is_data.then(|| self.sum(&DATA_MEMORY) as u64).into()),
            "error": self.failure.as_ref().map(ToString::to_string),
        })
    }
}

/// Measures all nodes at once.
async fn measure(nodes: &mut Vec<Node>) {
    let mut measured: JoinSet<Node> = nodes.drain(..).map(Node::measure).collect();
    while let Some(Ok(node)) = measured.join_next().await {
        nodes.push(node);
    }
    nodes.sort_by_key(|node| node.place);
}

fn table(nodes: &[Node]) -> String {
    let head = ["NODE", "OPERATIONS/S", "TRANSACTIONS", "CPU", "MEMORY", "DATA_MEMORY"].map(String::from);
    let rows: Vec<[String; 6]> = [head].into_iter().chain(nodes.iter().map(Node::row)).collect();
    show::aligned(&rows)
}

/// What there is to tell of tables, and why there is nothing.
#[derive(Default)]
struct Tables {
    api_nodes: Vec<Address>,
    login: Login,
    client: Option<data::Client>,
    busiest: Busiest,
    failure: Option<String>,
}

impl Tables {
    async fn measure(&mut self) {
        self.failure = None;
        if let Err(Failure(text)) = self.try_measure().await {
            // Another API node may be there.
            (self.client, self.busiest, self.failure) = (None, Busiest::default(), Some(text));
        }
    }

    async fn try_measure(&mut self) -> Result<(), Failure> {
        let client = match &mut self.client {
            Some(client) => client,
            none => none.insert(data::connect(&self.api_nodes, &self.login).await?),
        };
        self.busiest = Busiest::measure(client, TOLD_WITHIN).await?;
        Ok(())
    }

    fn shown(&self) -> String {
        match &self.failure {
            Some(text) => format!("\ntable statistics unavailable: {text}\n"),
            None => self.busiest.shown(),
        }
    }
}

/// Shows samples until the user ends it, or one.
///
/// # Errors
/// If no management node says where the nodes are.
pub async fn run(Top { at, login, once, json }: Top) -> Result<(), Failure> {
    let config = cluster_config(&at.mgm).await?;
    let nodes = status::web_addresses(&config).filter(|(kind, ..)| *kind != NodeKind::Management);
    let node = |(place, (kind, name, address))| Node::new(place, name, kind, address);
    let grpc = |node: &ApiNodeConfig| Address { host: node.host.clone(), port: node.grpc_port };
    let api_nodes = config.api_nodes.iter().map(grpc).collect();
    let mut tables = Tables { api_nodes, login, ..Tables::default() };
    let mut nodes: Vec<Node> = nodes.enumerate().map(node).collect();
    if !once && !json && screen::is_there() {
        let page = async || {
            tokio::join!(measure(&mut nodes), tables.measure());
            Ok(format!("cluster '{}'; press q to quit\n\n{}{}", config.name, table(&nodes), tables.shown()))
        };
        return screen::live(page).await;
    }
    loop {
        tokio::join!(measure(&mut nodes), tables.measure());
        match json {
            true => println!(
                "{:#}",
                json!({
                    "nodes": nodes.iter().map(Node::to_json).collect::<Vec<_>>(),
                    "tables": tables.busiest.tables.iter().map(Rate::to_json).collect::<Vec<_>>(),
                    "partitions": tables.busiest.partitions.iter().map(Rate::to_json).collect::<Vec<_>>(),
                })
            ),
            false => print!("{}{}", table(&nodes), tables.shown()),
        }
        if once || json {
            return Ok(());
        }
        println!();
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    fn node() -> Node {
        let address = Address { host: "127.0.0.1".into(), port: 1 };
        Node::new(0, "data1".into(), NodeKind::Data, address)
    }

    #[test]
    fn what_the_threads_tell_is_put_together() {
        let mut node = node();
        let thread = [
            ("worker_reads", 1500.0),
            ("worker_writes", 500.4),
            ("worker_coordinated", 1.0),
            ("worker_used_bytes", 1_048_576.0),
            ("worker_data_memory_bytes", 4_194_304.0),
        ];
        let thread: BTreeMap<String, f64> = thread.map(|(name, value)| (name.into(), value)).into();
        let process = BTreeMap::from([("process_cpu_seconds".into(), 1.5)]);
        node.threads = Threads::from([
            ("".into(), process),
            ("worker0".into(), thread.clone()),
            ("worker1".into(), thread),
        ]);
        assert_eq!(node.row(), ["data1", "4001", "2", "150 %", "25 %", "2.0 of 8 MiB"]);
        assert_eq!(node.to_json()["used_bytes"], 2 << 20);
    }

    #[tokio::test]
    async fn a_node_that_does_not_answer_is_shown_so() {
        let mut nodes = vec![node()];
        measure(&mut nodes).await;
        assert!(
            table(&nodes).contains("data1  -             -             -    -       no metrics: "),
            "{}",
            table(&nodes)
        );
        assert_eq!(nodes[0].to_json()["operations_per_second"], Value::Null);
    }
}
