//! `twofold-resize`: the speed of partition moves, and their effect on clients.

use std::{
    ops::Range,
    process::Command,
    sync::OnceLock,
    thread::sleep,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use clap::Parser;
use serde_json::Value;
use twofold_cluster_tests::{Cluster, Journal, Load, binary, filled, median_and_worst, run};

/// Grows a cluster from one node group to two and shrinks it again, first idle and then under load.
///
/// Rows have an 8-byte key and 100 bytes of data. The load is `twofold-bench journal` without pauses.
#[derive(Parser)]
#[command(name = "twofold-resize", version)]
struct Arguments {
    /// Rows in the cluster
    #[arg(long, default_value_t = 1_000_000)]
    rows: u64,
    /// Rounds of each measurement
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..))]
    rounds: u32,
    /// Rate limit of the moves under load
    #[arg(long, default_value = "auto")]
    rate: String,
    /// Duration of the load in each round, in seconds; 0 skips that part
    #[arg(long, default_value_t = 60)]
    seconds: u32,
}

/// The throughput before and after a change is measured for this long.
const STEADY: Duration = Duration::from_secs(3);

fn main() {
    let arguments = Arguments::parse();
    if cfg!(debug_assertions) {
        println!("this is a development build: results are not representative");
    }
    let cluster = filled(arguments.rows);
    let memory = || cluster.resident_bytes("data1") >> 20;
    let before = memory();
    cluster.done(&["add-group"]);
    let groups = status(&cluster);
    let [first, second] = [0, 1].map(|group| &groups["groups"][group]["current"]["rows"]);
    println!(
        "rows per group: {first} and {second}; resident memory of data1: {before} MiB before, {} MiB after",
        memory()
    );

    let (ratio, _) = median_and_worst((0..arguments.rounds).map(|_| idle_round(&cluster, arguments.rows)));
    println!("median speed of an unthrottled move: {ratio:.2} times that of a rejoin");
    if arguments.seconds > 0 {
        (0..arguments.rounds).for_each(|_| loaded_round(&cluster, &arguments));
    }
}

fn twofold(cluster: &Cluster, words: &str) -> Vec<u8> {
    // `Cluster::twofold` looks the address up each time, which would be measured too.
    static MANAGEMENT: OnceLock<String> = OnceLock::new();
    let management = MANAGEMENT.get_or_init(|| cluster.management());
    let output = run(Command::new(binary("twofold")).args(words.split(' ')).args(["--mgm", management]));
    assert!(output.status.success(), "{words}: {}", String::from_utf8_lossy(&output.stderr));
    output.stdout
}

fn status(cluster: &Cluster) -> Value {
    serde_json::from_slice(&twofold(cluster, "rebalance status --json")).expect("the output is JSON")
}

/// When something ran, in microseconds since 1970.
fn timed<T>(action: impl FnOnce() -> T) -> Range<u64> {
    let now = || SystemTime::now().duration_since(UNIX_EPOCH).expect("it is after 1970").as_micros() as u64;
    let start = now();
    action();
    start..now()
}

fn seconds(span: &Range<u64>) -> f64 {
    (span.end - span.start) as f64 / 1e6
}

/// Moves half of the rows to an empty group, and has one of its nodes copy the same rows. Returns the ratio of the speeds.
fn idle_round(cluster: &Cluster, rows: u64) -> f64 {
    twofold(cluster, "group drain 1 --rate unlimited");
    sleep(STEADY);
    let moved = seconds(&timed(|| twofold(cluster, "rebalance --rate unlimited")));
    cluster.done(&["kill", "data3", "--host"]);
    sleep(STEADY);
    let copied = seconds(&timed(|| cluster.done(&["restart", "data3", "--initial"])));
    println!(
        "{} rows: moved to two nodes in {moved:.2} s, copied by a rejoining node in {copied:.2} s",
        rows / 2
    );
    copied / moved
}

fn loaded_round(cluster: &Cluster, arguments: &Arguments) {
    let mut journal = Journal::with_load(
        cluster,
        "resize",
        Load { seconds: arguments.seconds, pause: 0.0, ..Load::default() },
    );
    let steady = || timed(|| sleep(STEADY));
    let change = |words: &str| timed(|| twofold(cluster, &format!("{words} --rate {}", arguments.rate)));
    let spans = [steady(), change("group drain 1"), steady(), change("rebalance"), steady()];
    if journal.has_ended() {
        return println!("the load ended before the moves; raise --seconds");
    }
    let journaled = journal.finish(cluster);
    let gaps = journaled.gaps();
    let figures = spans.each_ref().map(|span| {
        let waits = gaps.iter().filter(|gap| span.contains(&gap.end)).map(|gap| gap.millis());
        (waits.clone().count() as f64 / seconds(span), waits.fold(0.0, f64::max))
    });
    // On one machine, a second group lowers throughput by itself, because more processes share the cores.
    let [(first, usual), shrinking, (single, _), growing, (last, _)] = figures;
    let both = f64::midpoint(first, last);
    println!(
        "writes/s without moves: {single:.0} on one group, {both:.0} on two; longest wait of a key: {usual:.0} ms"
    );
    for (name, span, (rate, longest)) in
        [("shrinking", &spans[1], shrinking), ("growing", &spans[3], growing)]
    {
        println!(
            "{name} took {:.1} s, at {:.0}% of the throughput of two groups and {:.0}% of one; longest wait: {longest:.0} ms",
            seconds(span),
            100.0 * rate / both,
            100.0 * rate / single
        );
    }
    println!("failed requests: {}", journaled.failed());
}
