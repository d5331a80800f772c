//! The `grpc` part: gRPC's `Execute` against Redis with 100-byte values.

use super::works::{Client, Part, Quantity, Server, Side, Work};

/// A comparison of throughput, without a target.
const fn callers(name: &'static str, ours: &'static str, versus: &'static str, theirs: &'static str) -> Work {
    Work {
        part: Part::Grpc,
        name,
        ours: Side { server: Server::Twofold, client: Client::Execute, words: ours },
        theirs: Side { server: Server::Redis, client: Client::Memcached, words: theirs },
        versus,
        quantity: Quantity::PerSecond,
        target: None,
        reference: None,
        cpu_most: None,
    }
}

/// A comparison of the servers' CPU time per row.
const fn batches(
    name: &'static str,
    ours: &'static str,
    (versus, theirs): (&'static str, &'static str),
    most: f64,
) -> Work {
    Work { quantity: Quantity::ServerCpu, target: Some(most), ..callers(name, ours, versus, theirs) }
}

const MGET: (&str, &str) = ("Redis MGET", "--connections 16 --multi-get 100 --phases get");
const SET: (&str, &str) = ("Redis SET pipelined", "--connections 16 --pipeline 100 --phases set");

pub const WORKS: [Work; 5] = [
    batches("gRPC reads, one value: CPU", "read", MGET, 1.5),
    batches("gRPC reads, 25 columns: CPU", "read-wide", MGET, 2.5),
    batches("gRPC updates: CPU", "update", SET, 2.0),
    callers(
        "gRPC read, 50 callers",
        "read --connections 50 --operations 1",
        "Redis GET, 50 connections",
        "--connections 50 --phases get",
    ),
    callers(
        "gRPC transfer, 50 callers",
        "transfer --connections 50",
        "Redis SET pipelined by 2",
        "--connections 50 --pipeline 2 --phases set",
    ),
];
