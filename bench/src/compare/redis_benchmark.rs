//! The workloads of Redis's own `redis-benchmark`, and the reading of its output.

use std::{process::Command, time::Instant};

use super::{
    servers,
    works::{Client, Part, Quantity, Server, Side, Work},
};
use crate::{
    Failure,
    cpu::Processes,
    report::{CpuResult, LatencyResult, PhaseResult},
};

pub const PROGRAM: &str = "redis-benchmark";
/// Sets nearly all keys that the workloads read.
pub const FILL: &str = "-t set -P 100 -r 100000";

/// Starts a workload for which the cluster keeps the order of pipelined commands only per key.
const BY_KEY: &str = "by-key ";
/// What a queue library does to add a job. Its keys are not declared. The script has tabs because spaces separate arguments.
const QUEUE_SCRIPT: &str = "-c 16 EVAL local\tid=redis.call('INCR','id')\tredis.call('HSET','job:'..id,'data',ARGV[1])\t\
                            redis.call('LPUSH','waiting',id)\treturn\tid 0 payload";

const fn work(name: &'static str, words: &'static str, server: Server, target: f64) -> Work {
    let ours = Side { server: Server::Twofold, client: Client::RedisBenchmark, words };
    let versus = if matches!(server, Server::Redis) { "Redis" } else { "Redis with a replica and AOF" };
    let (theirs, quantity) = (Side { server, ..ours }, Quantity::PerSecond);
    Work {
        part: Part::Redis,
        name,
        ours,
        theirs,
        versus,
        quantity,
        target: Some(target),
        reference: None,
        cpu_most: None,
    }
}

/// Without `-r`, the program uses one key, and one member of a hash or sorted set.
pub const WORKS: [Work; 15] = [
    work("GET, 1 key", "-t get", Server::Redis, 0.9),
    work("GET, 100k keys", "-t get -r 100000", Server::Redis, 0.9),
    work("GET by 16, 1 key", "-t get -P 16", Server::Redis, 1.0),
    work("GET by 16, 100k keys", "-t get -P 16 -r 100000", Server::Redis, 1.0),
    work("SET by 16, 1 key", "-t set -P 16", Server::ReplicatedRedis, 1.0),
    work("SET by 16, 100k keys", "-t set -P 16 -r 100000", Server::ReplicatedRedis, 0.6),
    work(
        "SET by 16, 100k keys, order per key",
        "by-key -t set -P 16 -r 100000",
        Server::ReplicatedRedis,
        1.0,
    ),
    work("HSET by 16, 1 field", "-t hset -P 16", Server::ReplicatedRedis, 1.0),
    work("HSET by 16, 100k fields", "-t hset -P 16 -r 100000", Server::ReplicatedRedis, 1.0),
    work("LPUSH by 16", "-t lpush -P 16", Server::ReplicatedRedis, 1.0),
    work("ZADD by 16, 1 member", "-t zadd -P 16", Server::ReplicatedRedis, 1.0),
    work("ZADD by 16, 100k members", "-t zadd -P 16 -r 100000", Server::ReplicatedRedis, 0.6),
    work("XADD, 1 stream", "XADD events * field value", Server::ReplicatedRedis, 1.0),
    work("XADD by 16, 1 stream", "-P 16 XADD events * field value", Server::ReplicatedRedis, 1.0),
    work("Contended script", QUEUE_SCRIPT, Server::ReplicatedRedis, 0.3),
];

/// The program's arguments. It has no time limit, so the number of requests is what takes roughly so many seconds.
pub fn words(port: u16, workload: &str, seconds: u32) -> String {
    let per_second = if workload.contains("-P") { 400_000 } else { 60_000 };
    let workload = workload.trim_start_matches(BY_KEY);
    format!("-h 127.0.0.1 -p {port} -n {} --csv {workload}", u64::from(seconds) * per_second)
}

/// Sets the cluster's order of pipelined commands to the one that `workload` asks for.
pub fn configure(port: u16, workload: &str) -> Result<(), Failure> {
    let order = if workload.starts_with(BY_KEY) { "key" } else { "connection" };
    let words = format!("-e -p {port} CONFIG SET pipeline-order {order}");
    servers::run("redis-cli", words.split(' '))
}

/// Runs the program once. It exits with an error at the first error reply.
pub fn measure(words: &str, processes: &Processes) -> Result<PhaseResult, Failure> {
    let (before, start) = (processes.sample(), Instant::now());
    let output = Command::new(PROGRAM).args(words.split(' ')).output();
    let output = output.map_err(|error| format!("{PROGRAM}: {error} (is the package installed?)"))?;
    let (usage, seconds) = (processes.between(&before, &processes.sample()), start.elapsed().as_secs_f64());
    let text = String::from_utf8_lossy(&output.stdout);
    let Some(result) = parse(&text).filter(|_| output.status.success()) else {
        return Err(format!(
            "{PROGRAM} {words}: {}: {text}{}",
            output.status,
            String::from_utf8_lossy(&output.stderr)
        )
        .into());
    };
    let operations = (result.per_second * seconds) as u64;
    Ok(PhaseResult {
        operations,
        seconds,
        cpu_us_per_operation: CpuResult::of(&usage, result.per_second),
        ..result
    })
}

/// Reads the last line: the test, requests per second, and latencies in milliseconds.
fn parse(text: &str) -> Option<PhaseResult> {
    let mut fields = text.lines().last()?.split("\",\"").map(|field| field.trim_matches('"'));
    let phase = fields.next()?.split(' ').next()?.to_lowercase();
    let numbers: Vec<f64> = fields.map(|field| field.parse().ok()).collect::<Option<_>>()?;
    let (&per_second, latencies) = numbers.split_first()?;
    let [mean, _min, p50, p95, p99, max] = <[f64; 6]>::try_from(latencies).ok()?.map(|ms| ms * 1000.0);
    let latency_us = LatencyResult { mean, p50, p95, p99, max, ..LatencyResult::default() };
    Some(PhaseResult { phase, per_second, latency_us, ..PhaseResult::default() })
}
