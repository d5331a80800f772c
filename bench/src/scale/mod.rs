//! How a cluster grows: the real machines of data nodes and clients, many of them, stepped in one thread. Each thread of theirs is busy
//! for as long as was measured that its work takes, so this shows what no machine shows that has them all.
//!
//! | module | what it does |
//! |---|---|
//! | `world`, `actor` | threads that are busy, and the network; their machines |
//! | `costs` | what things take |
//! | `cluster` | management, data nodes, clients |
//! | `lookup`, `dbt2` | the loads of the benchmarks of these names |
//! | `queries` | lookups and ranges by index |
//! | `report` | text, and HTML with the assumptions |

mod actor;
mod cluster;
mod costs;
mod dbt2;
mod lookup;
mod queries;
mod report;
mod world;

use std::{fs, path::PathBuf};

use clap::{Args, ValueEnum};
use hdrhistogram::Histogram;
use serde::Serialize;
use twofold_proto::{limits::DATA_NODES_MAX, time::Duration};

use crate::{
    Failure, Verdict,
    lookup::seconds,
    report::{LatencyResult, write_json},
};

use self::world::Work;

/// Simulates clusters of many machines: throughput and latency by data nodes, workers, warehouses and clients.
///
/// Runs the real data node and client state machines, with their rows, locks, transactions and frames, in a
/// single thread. Each event-loop iteration is charged its previously measured cost. Clusters have two
/// replicas and no failures.
///
/// Each option with several values defines a series of clusters; the other series use its first value.
#[derive(Args, Clone, PartialEq, Debug, Serialize)]
pub struct Arguments {
    /// Workloads to simulate
    #[arg(long, env = "TWOFOLD_SCALE_LOAD", value_enum, value_delimiter = ',')]
    #[arg(default_values_t = [Load::Read, Load::Update, Load::Dbt2])]
    load: Vec<Load>,

    /// Numbers of data nodes (must be even)
    #[arg(long, env = "TWOFOLD_SCALE_DATA_NODES", value_name = "COUNT", value_delimiter = ',')]
    #[arg(default_values_t = [2, 4, 8, 16, 32, 48])]
    #[arg(value_parser = clap::value_parser!(u16).range(2..=DATA_NODES_MAX as i64))]
    data_nodes: Vec<u16>,

    /// Workers per data node
    #[arg(long, env = "TWOFOLD_SCALE_WORKERS", value_name = "COUNT", value_delimiter = ',')]
    #[arg(default_values_t = [1, 2, 4, 8], value_parser = clap::value_parser!(u16).range(1..=64))]
    workers: Vec<u16>,

    /// DBT2: warehouses per worker
    #[arg(long, env = "TWOFOLD_SCALE_WAREHOUSES", value_name = "COUNT", value_delimiter = ',')]
    #[arg(default_values_t = [16, 1, 4], value_parser = clap::value_parser!(u16).range(1..))]
    warehouses: Vec<u16>,

    /// DBT2, global-index: terminals per worker. Local-index, range: terminals in all
    #[arg(long, env = "TWOFOLD_SCALE_TERMINALS", value_name = "COUNT", value_delimiter = ',')]
    #[arg(default_values_t = [32, 1, 4, 16, 64], value_parser = clap::value_parser!(u16).range(1..))]
    terminals: Vec<u16>,

    /// Read, update: operations in flight per client thread
    #[arg(long, env = "TWOFOLD_SCALE_IN_FLIGHT", value_name = "COUNT", value_delimiter = ',')]
    #[arg(default_values_t = [1600, 64, 320, 3200], value_parser = clap::value_parser!(u16).range(1..))]
    in_flight: Vec<u16>,

    /// Client threads per worker
    #[arg(long, env = "TWOFOLD_SCALE_CLIENTS", value_name = "COUNT", default_value_t = 2)]
    #[arg(value_parser = clap::value_parser!(u16).range(1..=64))]
    clients: u16,

    /// Read, update: number of definers (tasks that submit batches) sharing the operations in flight
    #[arg(long, env = "TWOFOLD_SCALE_DEFINERS", value_name = "COUNT", default_value_t = 64)]
    #[arg(value_parser = clap::value_parser!(u32).range(1..))]
    definers: u32,

    /// All but DBT2: rows per worker
    #[arg(long, env = "TWOFOLD_SCALE_ROWS", value_name = "COUNT", default_value_t = 20_000)]
    #[arg(value_parser = clap::value_parser!(u64).range(1..))]
    rows: u64,

    /// DBT2: divisor for the numbers of items, customers and orders
    #[arg(long, env = "TWOFOLD_SCALE_SCALE", value_name = "DIVISOR", default_value_t = 100)]
    #[arg(value_parser = clap::value_parser!(u64).range(1..=crate::dbt2::schema::SCALE_MAX))]
    scale: u64,

    /// One-way network latency in microseconds
    #[arg(long, env = "TWOFOLD_SCALE_LATENCY", value_name = "MICROSECONDS", default_value_t = 25)]
    latency: u64,

    /// Warm-up time in simulated seconds
    #[arg(long, env = "TWOFOLD_SCALE_WARM_UP", value_name = "SECONDS", default_value = "0.05", value_parser = seconds)]
    warm_up: Duration,

    /// Measurement time in simulated seconds
    #[arg(long, env = "TWOFOLD_SCALE_MEASURE", value_name = "SECONDS", default_value = "0.1", value_parser = seconds)]
    measure: Duration,

    /// Also report the wall-clock time of state machine steps on this machine
    #[arg(long, env = "TWOFOLD_SCALE_CLOCK")]
    clock: bool,

    /// Write the results to this file, as JSON
    #[arg(long, env = "TWOFOLD_SCALE_JSON", value_name = "FILE")]
    json: Option<PathBuf>,

    /// Write an HTML report with plots and assumptions to this file
    #[arg(long, env = "TWOFOLD_SCALE_HTML", value_name = "FILE")]
    html: Option<PathBuf>,
}

/// What clients do.
#[derive(Clone, Copy, PartialEq, Eq, Debug, ValueEnum, Serialize)]
#[serde(rename_all = "lowercase")]
enum Load {
    /// Reads of single rows, in batches
    Read,
    /// Updates of single rows, in batches
    Update,
    /// DBT2's transactions
    Dbt2,
    /// Lookups of four rows in a global index
    #[serde(rename = "global-index")]
    GlobalIndex,
    /// The same in a local index
    #[serde(rename = "local-index")]
    LocalIndex,
    /// The first 20 rows of a range
    Range,
}

impl Load {
    fn name(self) -> &'static str {
        ["reads", "updates", "DBT2", "global", "local", "ranges"][self as usize]
    }

    fn run(self, size: &Size<'_>) -> Measured {
        match self {
            Load::Read | Load::Update => lookup::run(size, self),
            Load::Dbt2 => dbt2::run(size),
            Load::GlobalIndex | Load::LocalIndex | Load::Range => queries::run(size, self),
        }
    }
}

/// What differs among clusters.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize)]
#[serde(rename_all = "snake_case")]
enum Series {
    DataNodes,
    Workers,
    Warehouses,
    Terminals,
    InFlight,
}

impl Series {
    const ALL: [Series; 5] =
        [Series::DataNodes, Series::Workers, Series::Warehouses, Series::Terminals, Series::InFlight];

    fn name(self) -> &'static str {
        ["data nodes", "workers", "warehouses", "terminals", "in flight"][self as usize]
    }

    /// What is counted, in full.
    fn label(self) -> &'static str {
        [
            "data nodes",
            "workers per data node",
            "warehouses per worker",
            "terminals per worker",
            "operations in flight per client thread",
        ][self as usize]
    }

    fn concerns(self, load: Load) -> bool {
        match self {
            Series::DataNodes | Series::Workers => true,
            Series::Warehouses => load == Load::Dbt2,
            Series::Terminals => !Series::InFlight.concerns(load),
            Series::InFlight => matches!(load, Load::Read | Load::Update),
        }
    }

    /// The numbers that are named, the least first. Of a single one all is seen with the data nodes.
    fn counts(self, arguments: &Arguments) -> Vec<u16> {
        let mut counts = arguments.counts()[self as usize].clone();
        counts.sort_unstable();
        counts.dedup();
        if counts.len() > 1 || self == Series::DataNodes { counts } else { Vec::new() }
    }
}

impl Arguments {
    /// By [`Series`].
    fn counts(&self) -> [&Vec<u16>; 5] {
        [&self.data_nodes, &self.workers, &self.warehouses, &self.terminals, &self.in_flight]
    }
}

/// A cluster, and the load on it.
#[derive(Clone, Copy, Debug)]
struct Size<'a> {
    series: Series,
    /// By [`Series`].
    counts: [u16; 5],
    arguments: &'a Arguments,
}

impl Size<'_> {
    /// The cluster of a series that has so many.
    fn new(arguments: &Arguments, series: Series, count: u16) -> Size<'_> {
        let mut counts = arguments.counts().map(|counts| counts[0]);
        counts[series as usize] = count;
        Size { series, counts, arguments }
    }

    fn count(&self, of: Series) -> u16 {
        self.counts[of as usize]
    }

    fn workers(&self) -> u64 {
        u64::from(self.count(Series::DataNodes)) * u64::from(self.count(Series::Workers))
    }

    fn clients(&self) -> u64 {
        self.workers() * u64::from(self.arguments.clients)
    }
}

/// What a cluster has done.
#[derive(Clone, PartialEq, Debug, Serialize)]
struct Measured {
    load: Load,
    series: Series,
    count: u16,
    #[serde(skip)]
    counts: [u16; 5],
    /// Operations or transactions.
    per_second: f64,
    /// What share of twice as much each doubling has brought since the one before in the series.
    per_doubling: Option<f64>,
    latency_us: LatencyResult,
    /// How busy workers were on average, and the one that was most; and clients.
    workers_busy: f64,
    busiest_worker: f64,
    clients_busy: f64,
    /// µs of workers for each operation or transaction; of these, those in system calls and wake-ups.
    worker_us: f64,
    system_us: f64,
    /// Messages that a worker took in in a turn.
    messages_per_turn: f64,
}

impl Measured {
    fn new(
        size: &Size<'_>,
        load: Load,
        done: u64,
        latencies: &Histogram<u64>,
        [workers, clients]: [Vec<Work>; 2],
    ) -> Measured {
        let micros = size.arguments.measure.as_secs_f64() * 1e6;
        let sum = |work: &[Work], of: fn(&Work) -> f64| work.iter().map(of).sum::<f64>();
        let busy = |work: &[Work]| sum(work, |work| work.busy) / micros / work.len() as f64;
        let each = |all: f64| all / done.max(1) as f64;
        Measured {
            load,
            series: size.series,
            count: size.count(size.series),
            counts: size.counts,
            per_second: done as f64 / size.arguments.measure.as_secs_f64(),
            per_doubling: None,
            latency_us: LatencyResult::of(latencies),
            workers_busy: busy(&workers),
            busiest_worker: workers.iter().map(|work| work.busy / micros).fold(0.0, f64::max),
            clients_busy: busy(&clients),
            worker_us: each(sum(&workers, |work| work.busy)),
            system_us: each(sum(&workers, |work| work.system)),
            messages_per_turn: sum(&workers, |work| work.messages as f64)
                / sum(&workers, |work| work.turns as f64).max(1.0),
        }
    }

    fn share_per_doubling(&self, before: &Measured) -> f64 {
        let times = f64::from(self.count) / f64::from(before.count);
        (self.per_second / before.per_second / times).powf(1.0 / times.log2())
    }
}

/// Runs it.
pub fn run(arguments: &Arguments) -> Result<Verdict, Failure> {
    if arguments.data_nodes.iter().any(|nodes| !nodes.is_multiple_of(2)) {
        return Err("--data-nodes must be even".into());
    }
    if arguments.measure.is_zero() {
        return Err("--measure must be greater than 0".into());
    }
    println!("{}", report::HEADING);
    let mut all: Vec<Measured> = Vec::new();
    for series in Series::ALL {
        for &load in arguments.load.iter().filter(|&&load| series.concerns(load)) {
            for count in series.counts(arguments) {
                let size = Size::new(arguments, series, count);
                // What series have in common is simulated once.
                let known = all.iter().find(|known| (known.load, known.counts) == (load, size.counts));
                let mut measured = match known {
                    Some(known) => Measured { series, count, ..known.clone() },
                    None => load.run(&size),
                };
                let before = all.last().filter(|before| (before.series, before.load) == (series, load));
                measured.per_doubling = before.map(|before| measured.share_per_doubling(before));
                println!("{}", report::line(&measured));
                all.push(measured);
            }
        }
    }
    if let Some(path) = &arguments.json {
        write_json(path, &(arguments, &all))?;
    }
    if let Some(path) = &arguments.html {
        fs::write(path, report::page(arguments, &all)?)
            .map_err(|error| format!("--html {}: {error}", path.display()))?;
    }
    Ok(Verdict::Fine)
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Parser)]
    struct Line {
        #[command(flatten)]
        arguments: Arguments,
    }

    fn arguments(line: &str) -> Arguments {
        Line::parse_from(["scale"].into_iter().chain(line.split_whitespace())).arguments
    }

    #[test]
    fn lookups_grow_with_the_cluster_only_in_a_global_index() {
        let arguments = arguments("--rows 100 --warm-up 0.003 --measure 0.005");
        let growth = |load: Load| {
            let [two, eight] = [2, 8].map(|nodes| load.run(&Size::new(&arguments, Series::DataNodes, nodes)));
            eight.per_second / two.per_second
        };
        let grown = [Load::GlobalIndex, Load::LocalIndex, Load::Range].map(growth);
        assert!(grown[0] > 2.0 && grown[1] < 1.5 && grown[2] < 2.0, "{grown:?}");
    }

    #[test]
    fn twice_as_many_data_nodes_do_nearly_twice_as_much() {
        let arguments = arguments(
            "--rows 500 --in-flight 640 --warehouses 8,1 --terminals 32 --scale 300 --warm-up 0.01 --measure 0.02",
        );
        let run = |load: Load, data_nodes| load.run(&Size::new(&arguments, Series::DataNodes, data_nodes));
        let mut all = Vec::new();
        for load in [Load::Read, Load::Update, Load::Dbt2] {
            let [two, four] = [2, 4].map(|data_nodes| run(load, data_nodes));
            let grown = four.per_second / two.per_second;
            assert!((1.5..2.3).contains(&grown), "{} times as much: {two:?} {four:?}", grown);
            assert!(two.workers_busy > 0.5 && two.busiest_worker < 1.1, "{two:?}");
            all.extend([two, four]);
        }
        assert_eq!(run(Load::Update, 2), all[2], "the same again is the same");
        let page = report::page(&arguments, &all).unwrap();
        assert_eq!(
            [Series::Warehouses, Series::Terminals].map(|series| series.counts(&arguments)),
            [vec![1, 8], vec![]]
        );
        assert!(
            page.contains("Assumptions") && page.matches("<svg").count() == 2 && page.ends_with("</html>\n")
        );
    }
}
