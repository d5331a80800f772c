//! The `durability` part: durable commits against the cluster's own `memory` mode, and against servers that flush at each commit.

use std::{path::Path, thread::sleep, time::Duration};

use twofold_proto::Durability;

use super::{
    Arguments, servers,
    works::{Client, Part, Quantity, Server, Side, Work},
};
use crate::{Failure, own_program};

/// How long the API nodes are given to learn a new setting.
const SETTING_TIME: Duration = Duration::from_millis(300);

const fn twofold(client: Client, words: &'static str) -> Side {
    Side { server: Server::Twofold, client, words }
}

const fn in_memory(name: &'static str, ours: Side, target: Option<f64>) -> Work {
    let quantity =
        if matches!(ours.client, Client::Dbt2) { Quantity::PerMinute } else { Quantity::PerSecond };
    let (part, versus) = (Part::Durability, "its own memory mode");
    Work { part, name, ours, theirs: ours, versus, quantity, target, reference: None, cpu_most: None }
}

fn sysbench(name: &'static str, words: &'static str, target: f64) -> [Work; 2] {
    let work = in_memory(name, twofold(Client::Sysbench, words), Some(target));
    let theirs = Side { server: Server::ReplicatedMariaDb, ..work.ours };
    [work, Work { theirs, versus: super::semisync::NAME, target: Some(2.0), ..work }]
}

fn redis(name: &'static str, words: &'static str, target: Option<f64>) -> [Work; 2] {
    let work = in_memory(name, twofold(Client::RedisBenchmark, words), target);
    [
        work,
        Work { theirs: Side { server: Server::Redis, ..work.ours }, versus: "Redis", target: None, ..work },
    ]
}

pub fn works() -> impl Iterator<Item = Work> {
    let pairs = [
        sysbench("oltp_update_non_index, 1 connection", "--threads=1 oltp_update_non_index", 0.5),
        sysbench("oltp_update_non_index, 16 connections", "oltp_update_non_index", 0.7),
        sysbench("oltp_update_non_index, 128 connections", "--threads=128 oltp_update_non_index", 0.85),
        sysbench("oltp_write_only, 16 connections", "oltp_write_only", 0.8),
        sysbench("oltp_read_write, 16 connections", "oltp_read_write", 0.85),
        redis("SET, 50 connections", "-t set -r 100000", None),
        redis("SET by 16, 50 connections", "-t set -P 16 -r 100000", Some(0.8)),
    ];
    let updates = twofold(Client::Lookup, super::works::UPDATES.ours.words);
    pairs.into_iter().flatten().chain([
        in_memory("updates in batches", updates, Some(0.8)),
        in_memory(
            "native DBT2, 64 terminals",
            twofold(Client::Dbt2, "--driver native --terminals 64"),
            Some(0.8),
        ),
    ])
}

/// Changes the cluster's setting with the `twofold` program beside this one.
pub fn set(arguments: &Arguments, durability: Durability) -> Result<(), Failure> {
    let program = Path::new(&own_program()?).with_file_name("twofold");
    let words = format!("config set durability {durability} --mgm {}", arguments.mgm.join(","));
    servers::run(&program.display().to_string(), words.split(' '))?;
    sleep(SETTING_TIME);
    Ok(())
}
