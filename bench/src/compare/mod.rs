//! The same work on Twofold and on memcached, Redis, MariaDB or PostgreSQL, by turns.
//!
//! | module | what it does |
//! |---|---|
//! | `works` | what is compared, and what is to be reached |
//! | `servers` | those that it is compared with: starts them, ends them |
//! | `sysbench` | runs it, and reads what it prints |
//! | `redis_benchmark` | the same for `redis-benchmark`, with its workloads |
//! | `cluster` | finds the cluster that is measured |
//! | `grpc` | the workloads of the `grpc` part |
//! | `durability` | the workloads of the `durability` part |
//! | `query_suites` | the `queries` part, which has its own MariaDB and report |
//! | `everyday` | the `everyday` and `bulk` parts, likewise |
//! | `semisync` | MariaDB with a semi-synchronous replica |
//! | `delay` | verifies `--delay`, and relays packets where the kernel cannot delay them |
//! | `outcome` | ratios, which rounds count, the table |
//! | `reference` | reads the other servers' speeds from an earlier run |
//! | `steal` | detects a busy hypervisor |
//!
//! Each measurement is a run of sysbench, or of this program, whose JSON is read, so that one leaves nothing behind for the
//! next, and can be had again by hand.

mod cluster;
pub mod delay;
mod durability;
mod everyday;
mod grpc;
mod outcome;
mod query_suites;
mod redis_benchmark;
mod reference;
mod semisync;
mod servers;
mod steal;
mod sysbench;
mod works;

use std::{
    collections::{BTreeMap, BTreeSet},
    fs::{self, Permissions},
    os::unix::fs::PermissionsExt,
    path::PathBuf,
    thread::available_parallelism,
    time::Duration,
};

use clap::Args;
use serde::{Deserialize, Serialize};
use twofold_proto::{Durability, config::Address};

use crate::{
    Failure, Verdict,
    cpu::{Process, Processes},
    dbt2::transactions::Kind,
    own_program,
    queries::{self, SuiteResult},
    report::{self, CpuResult, LatencyResult, PhaseResult},
};

pub use cluster::local as local_address;
pub use everyday::Sample;
use outcome::{Outcome, Round};
use servers::Competitor;
pub use servers::run as run_program;
use steal::{STOLEN_MAX, Ticks};
pub use sysbench::create_database;
use works::{Client, FILL, NOT_MEASURED, Part, Quantity, Server, Side, WORKS, Work};

/// How long the cluster may take to give its config.
const CONNECT_TIME: Duration = Duration::from_secs(10);
/// Statements and transactions vary more than operations, so they are measured so many times as long.
const SQL_TIMES: u32 = 4;
const DBT2_SIZE: &str = "--warehouses 4";
const DEFAULT_ATTEMPTS: u32 = 4;
const DEFAULT_MEASURE: u32 = 2;
const DEFAULT_ROWS: u64 = 500_000;
const VALKEY: &str = "valkey-server";

/// Runs the same workloads on a Twofold cluster and on memcached, Redis, Valkey, MariaDB or PostgreSQL,
/// interleaved, and prints a table of targets and results.
///
/// This command starts the other servers from system packages; the cluster must already be running
/// (see `twofold cluster`). All servers run on this machine. A round is void if the other server falls
/// more than 30 % below its reference result (see --reference), or if a hypervisor steals more than 5 % of
/// the CPU time (see --attempts). A workload without a valid round is void.
///
/// Both sides of a workload use the same transport: Unix sockets where Twofold's native client uses them, and
/// otherwise TCP. Data nodes that run with --tcp-only make it TCP throughout.
///
/// The cluster's setting `durability` applies to both sides: with `disk`, all other servers but memcached
/// flush at each commit. The built-in targets and reference results are for `memory`, except in the group
/// `durability`, which requires `disk` and changes the setting for its baselines.
#[derive(Args, Clone, Debug)]
pub struct Arguments {
    /// Management nodes of the cluster: HOST or HOST:PORT, separated by commas
    #[arg(long, env = "TWOFOLD_MGM", value_name = "HOST:PORT", value_delimiter = ',')]
    #[arg(default_value = "127.0.0.1:1186", value_parser = Address::of_management)]
    mgm: Vec<String>,

    /// memcached address of the cluster's API node
    #[arg(long, env = "TWOFOLD_BENCH_SERVER", value_name = "HOST:PORT", default_value = "127.0.0.1:11211")]
    server: String,

    /// Workload groups to compare
    #[arg(value_enum, default_values_t = [Part::Lookup, Part::Memcached, Part::Sql, Part::Dbt2])]
    parts: Vec<Part>,

    /// Run only workloads whose name or baseline name contains this text
    #[arg(long, value_name = "TEXT", default_value = "")]
    only: String,

    /// Number of rounds; each round measures both servers once
    #[arg(long, env = "TWOFOLD_BENCH_ROUNDS", default_value_t = 5, value_parser = clap::value_parser!(u32).range(1..))]
    rounds: u32,

    /// Maximum attempts at a measurement during which a hypervisor steals more than 5 % of the CPU time
    #[arg(long, default_value_t = DEFAULT_ATTEMPTS, value_parser = clap::value_parser!(u32).range(1..))]
    attempts: u32,

    /// Number of rows or items; with `grpc`, the default is 100000
    #[arg(long, env = "TWOFOLD_BENCH_ROWS", default_value_t = DEFAULT_ROWS)]
    #[arg(default_value_if("parts", "grpc", "100000"))]
    rows: u64,

    /// Duration of each measurement in seconds (four times as long for sql and dbt2, a tenth for everyday)
    #[arg(long, env = "TWOFOLD_BENCH_MEASURE", value_name = "SECONDS", default_value_t = DEFAULT_MEASURE)]
    #[arg(value_parser = clap::value_parser!(u32).range(1..=3600))]
    measure: u32,

    /// Skip the round at half load that measures p99 and p99.9
    #[arg(long)]
    no_half_load: bool,

    /// Threads per client
    #[arg(long, env = "TWOFOLD_BENCH_THREADS", default_value_t = 1)]
    threads: u16,

    /// Offset added to the ports of memcached (11311), Redis (6383; 6380 and 6381 when replicated), Valkey
    /// (6382), MariaDB (3406; 3407 and 3408 when replicated), the probe of --delay (3409) and PostgreSQL (5532)
    #[arg(long, env = "TWOFOLD_BENCH_OFFSET", default_value_t = 0, value_parser = clap::value_parser!(u16).range(..40_000))]
    offset: u16,

    /// Write the results to this file, as JSON
    #[arg(long, env = "TWOFOLD_BENCH_JSON", value_name = "FILE")]
    json: Option<PathBuf>,

    /// Take reference results from this --json file of an earlier run on the same idle machine and transport.
    /// Other workloads keep the built-in results, which a slower machine does not reach
    #[arg(long, value_name = "FILE")]
    reference: Option<PathBuf>,

    /// Require this one-way delay on every link, and drop the built-in reference results. The delay is
    /// verified, not created [default with no value: 100]
    #[arg(long, value_name = "MICROSECONDS", num_args = 0..=1, require_equals = true)]
    #[arg(default_missing_value = "100", value_parser = clap::value_parser!(u32).range(10..100_000))]
    delay: Option<u32>,

    #[command(flatten, next_help_heading = "Options for queries")]
    query_data: queries::Data,

    #[command(flatten)]
    query_schema: queries::Schema,

    /// Also measure the latency of reads by primary key while a heavy query runs
    #[arg(long)]
    point_reads: bool,

    #[command(flatten, next_help_heading = "Options for everyday and bulk")]
    everyday: everyday::Options,
}

/// One measurement of one side.
#[derive(Clone, Copy)]
struct Run {
    side: Side,
    /// Whether the client connects to another server through its Unix socket.
    is_local: bool,
    /// Operations per second, if they are limited.
    rate: Option<f64>,
    durability: Durability,
}

/// An element of the JSON output.
#[derive(Serialize)]
#[serde(untagged)]
enum Entry<'a> {
    Workload(&'a Outcome),
    Suite(&'a SuiteResult),
    Statements(&'a everyday::Report),
}

struct Comparison<'a> {
    arguments: &'a Arguments,
    /// Those that are needed; where one has a replica, that comes behind it.
    competitors: BTreeMap<Server, Vec<Competitor>>,
    /// Whether the data nodes are reached through Unix sockets.
    has_unix_sockets: bool,
    /// The cluster's setting, which the other servers match.
    durability: Durability,
    /// The SQL port of the cluster's API node.
    sql_port: u16,
    redis_port: u16,
    grpc_port: u16,
    http_port: u16,
    /// The cluster's processes.
    nodes: Vec<Process>,
    files: tempfile::TempDir,
}

/// Runs the comparison.
pub fn run(arguments: &Arguments) -> Result<Verdict, Failure> {
    let suites = query_suites::select(arguments)?;
    let statements = everyday::Selection::new(arguments)?;
    let has_own_driver = |part: &Part| matches!(part, Part::Queries | Part::Everyday | Part::Bulk);
    let no_workloads = arguments.parts.iter().all(has_own_driver);
    if no_workloads && arguments.reference.is_some() {
        return Err("--reference does not apply to queries, everyday and bulk".into());
    }
    if let Some(path) = &arguments.json {
        // Fail before measuring, but keep the contents: the file may also be the reference.
        let opened = fs::OpenOptions::new().create(true).append(true).open(path);
        opened.map_err(|error| format!("--json {}: {error}", path.display()))?;
    }
    let delay = delay::verify(arguments)?;
    let has_other_work = !suites.is_empty() || !statements.is_empty();
    if no_workloads && !has_other_work {
        return Err(format!("--only: no query or statement name contains '{}'", arguments.only).into());
    }
    let outcomes = if no_workloads { Vec::new() } else { compare_workloads(arguments, has_other_work)? };
    // Written after each step, so that an error in a later one does not lose these results.
    write_json(arguments, &outcomes, &[], &[])?;
    if !has_other_work {
        return Ok(Verdict::Fine);
    }
    let results = if suites.is_empty() { Vec::new() } else { query_suites::compare(arguments, &suites)? };
    write_json(arguments, &outcomes, &results, &[])?;
    let reports =
        if statements.is_empty() { Vec::new() } else { everyday::compare(arguments, &statements, delay)? };
    println!("\n{}", load());
    results.iter().for_each(|result| println!("\n{result}"));
    reports.iter().for_each(|report| println!("\n{report}"));
    write_json(arguments, &outcomes, &results, &reports)?;
    Ok(if reports.iter().any(everyday::Report::failed) {
        Verdict::CheckFailed
    } else {
        queries::verdict(&results)
    })
}

fn write_json(
    arguments: &Arguments,
    outcomes: &[Outcome],
    suites: &[SuiteResult],
    reports: &[everyday::Report],
) -> Result<(), Failure> {
    let entries = outcomes.iter().map(Entry::Workload).chain(suites.iter().map(Entry::Suite));
    let entries: Vec<Entry<'_>> = entries.chain(reports.iter().map(Entry::Statements)).collect();
    arguments.json.as_ref().map_or(Ok(()), |path| report::write_json(path, &entries))
}

fn compare_workloads(arguments: &Arguments, has_other_work: bool) -> Result<Vec<Outcome>, Failure> {
    let mut works: Vec<Work> = WORKS
        .into_iter()
        .chain(grpc::WORKS)
        .chain(redis_benchmark::WORKS)
        .chain(durability::works())
        .filter(|work| arguments.parts.contains(&work.part))
        .flat_map(semisync::with_counterpart)
        .filter(|work| work.name.contains(&arguments.only) || work.versus.contains(&arguments.only))
        .collect();
    if works.iter().any(|work| work.theirs.server == Server::Valkey) && !servers::is_installed(VALKEY) {
        println!("skipping the comparisons with Valkey: {VALKEY} is not in PATH");
        works.retain(|work| work.theirs.server != Server::Valkey);
    }
    if works.is_empty() && !has_other_work {
        return Err(format!("no workload matches --only '{}' (case-sensitive)", arguments.only).into());
    }
    if arguments.delay.is_some() {
        // The built-in references were measured without a delay.
        works.iter_mut().for_each(|work| work.reference = None);
    }
    if cluster::config(arguments)?.durability.is_disk() {
        // The other parts' targets and references are those of `memory` durability.
        let others = works.iter_mut().filter(|work| work.part != Part::Durability);
        others.for_each(|work| (work.target, work.reference) = (None, None));
    } else if arguments.parts.contains(&Part::Durability) {
        return Err("the group durability requires a cluster whose durability is disk".into());
    }
    if let Some(path) = &arguments.reference {
        reference::load(path, &mut works)?;
    }
    let comparison = Comparison::start(arguments, &works)?;
    comparison.tell_setup();
    comparison.fill(&works)?;
    let mut outcomes = Vec::new();
    for group in works.chunk_by(|one, other| one.ours == other.ours) {
        for (work, outcome) in group.iter().zip(comparison.compare(group)?) {
            outcome.lines(work).iter().for_each(|line| println!("{line}"));
            outcomes.push(outcome);
        }
    }
    // Servers have something to say when they end, and the table comes last.
    drop(comparison);
    println!("\n{}", load());
    println!(
        "targets and results: ratios are medians of the valid rounds; throughput per second (DBT2: per \
         minute), median latency in µs; CPU µs of servers + client; ✓ reached, ✗ missed, ✗✗ missed by more \
         than half, – no target\n"
    );
    println!("{}", outcome::heading());
    for (work, outcome) in works.iter().zip(&outcomes) {
        outcome.lines(work).iter().for_each(|line| println!("{line}"));
    }
    if outcomes.iter().any(|outcome| outcome.valid < outcome.rounds.len()) {
        println!(
            "void rounds: this machine is busy, or slower than the reference; see --attempts and --reference"
        );
    }
    for (_, target, how) in NOT_MEASURED.iter().filter(|(part, ..)| arguments.parts.contains(part)) {
        println!("not measured here: {target}: {how}");
    }
    Ok(outcomes)
}

/// How busy the machine is.
fn load() -> String {
    let load = fs::read_to_string("/proc/loadavg").unwrap_or_default();
    let load: Vec<&str> = load.split(' ').take(3).collect();
    format!("load average (1, 5, 15 minutes): {}", load.join(" "))
}

fn cores() -> usize {
    available_parallelism().map_or(1, usize::from)
}

impl Comparison<'_> {
    fn start<'a>(arguments: &'a Arguments, works: &[Work]) -> Result<Comparison<'a>, Failure> {
        let config = cluster::config(arguments)?;
        let api_node = config.api_nodes.first().ok_or("the cluster has no API node")?;
        let sql = cluster::local(api_node.sql_port);
        let redis_port = api_node.redis_port.unwrap_or(0);
        if redis_port == 0 && arguments.parts.contains(&Part::Redis) {
            return Err("the cluster's first API node has no redis_port".into());
        }
        let (grpc_port, http_port) = (api_node.grpc_port, api_node.http_port.unwrap_or(0));
        if http_port == 0 && arguments.parts.contains(&Part::Http) {
            return Err("the cluster's first API node has no http_port".into());
        }
        let addresses = config.data_nodes.iter().map(|node| &node.address).chain([&sql]);
        let nodes = Processes::find(&[], addresses)?.servers;
        let cannot = |error| format!("cannot create a directory for the servers: {error}");
        // A server that is run as another user has to reach its own.
        let mode = Permissions::from_mode(0o711);
        let files = tempfile::Builder::new().permissions(mode).tempdir().map_err(cannot)?;
        let dir = |name: &str| {
            let dir = files.path().join(name);
            fs::create_dir(&dir).map(|()| dir).map_err(cannot)
        };
        let data_node = config.data_nodes.first().ok_or("the cluster has no data node")?.address.to_string();
        let has_unix_sockets = cluster::is_on_unix_socket(&data_node)?;
        let port = |usual: u16| usual + arguments.offset;
        let (durability, mut competitors) = (config.durability, BTreeMap::new());
        let servers: BTreeSet<Server> =
            works.iter().flat_map(|work| [work.ours.server, work.theirs.server]).collect();
        for server in servers {
            let started = match server {
                Server::Twofold => continue,
                Server::Memcached => {
                    let local =
                        has_unix_sockets.then(|| Competitor::local_memcached(&dir("memcached")?, cores()));
                    [Competitor::memcached(port(11311), cores())]
                        .into_iter()
                        .chain(local)
                        .collect::<Result<_, _>>()?
                }
                Server::Redis => {
                    vec![Competitor::single("redis-server", port(6383), &dir("redis")?, durability)?]
                }
                Server::Valkey => vec![Competitor::single(VALKEY, port(6382), &dir("valkey")?, durability)?],
                Server::ReplicatedRedis => {
                    let first = Competitor::redis(port(6380), &dir("first")?, None, durability)?;
                    let second =
                        Competitor::redis(port(6381), &dir("second")?, Some(port(6380)), durability)?;
                    first.await_replica()?;
                    vec![first, second]
                }
                Server::MariaDb => vec![Competitor::mariadb(port(3406), &dir("mariadb")?, durability)?],
                Server::ReplicatedMariaDb => {
                    semisync::start(arguments.offset, &dir("semisync")?, durability)?
                }
                Server::PostgreSql => {
                    vec![Competitor::postgresql(port(5532), &dir("postgresql")?, durability)?]
                }
            };
            competitors.insert(server, started);
        }
        Ok(Comparison {
            arguments,
            competitors,
            has_unix_sockets,
            durability,
            sql_port: sql.port,
            grpc_port,
            http_port,
            redis_port,
            nodes,
            files,
        })
    }

    fn tell_setup(&self) {
        let Arguments { mgm, server, rows, rounds, measure, threads, .. } = self.arguments;
        println!(
            "Twofold {} at {}, memcached protocol at {server}",
            env!("CARGO_PKG_VERSION"),
            mgm.join(",")
        );
        println!(
            "data nodes are reached through {}",
            if self.has_unix_sockets { "Unix sockets" } else { "TCP" }
        );
        println!("durability: {}", self.durability);
        self.competitors.values().flatten().for_each(|server| println!("{}", server.told));
        println!(
            "{rows} rows and items of 100 bytes; {rounds} rounds of {measure} s each, SQL {SQL_TIMES} times \
             as long; {threads} threads per client; {} cores",
            cores()
        );
        println!("{}\n", load());
    }

    /// Puts items and rows where they are asked for later.
    fn fill(&self, works: &[Work]) -> Result<(), Failure> {
        let sides: BTreeSet<(Client, Server, bool)> = works
            .iter()
            .flat_map(|work| self.runs(work))
            // Only memcached has a second instance for its socket.
            .map(|Run { side, is_local, .. }| {
                (side.client, side.server, is_local && side.server == Server::Memcached)
            })
            .filter(|(_, server, _)| *server != Server::ReplicatedRedis)
            .collect();
        for (client, server, is_local) in sides {
            let run = |words| Run {
                side: Side { server, client, words },
                is_local,
                rate: None,
                durability: self.durability,
            };
            match client {
                Client::Memcached => drop(self.measure(run(FILL))?),
                Client::RedisBenchmark => drop(self.measure(run(redis_benchmark::FILL))?),
                Client::Batches => {
                    let side = Side { server, client: Client::Memcached, words: FILL };
                    self.measure(Run { side, ..run(FILL) })?;
                }
                Client::Execute => servers::run(&own_program()?, self.words(run("fill")).split(' '))?,
                Client::Lookup => drop(self.measure(run("--phases insert"))?),
                Client::Sysbench => sysbench::prepare(server, self.port(server))?,
                Client::Load => sysbench::create_database(self.port(server), sysbench::LOAD_DATABASE)?,
                Client::Dbt2 => {
                    let load = format!("dbt2 load --server 127.0.0.1:{} {DBT2_SIZE}", self.port(server));
                    servers::run(&own_program()?, load.split(' '))?;
                }
            }
        }
        Ok(())
    }

    /// Twofold's and the other server's measurement at full load.
    fn runs(&self, work: &Work) -> [Run; 2] {
        let ours = Run { side: work.ours, is_local: false, rate: None, durability: self.durability };
        let is_in_memory = work.part == Part::Durability && work.theirs.server == Server::Twofold;
        let theirs = Run {
            side: work.theirs,
            is_local: self.has_unix_sockets && work.is_native(),
            durability: if is_in_memory { Durability::Memory } else { self.durability },
            ..ours
        };
        [ours, theirs]
    }

    /// Compares works that have the same side of Twofold. Each round measures that side once.
    fn compare(&self, works: &[Work]) -> Result<Vec<Outcome>, Failure> {
        let [ours, _] = self.runs(&works[0]);
        println!("{}: {}", works[0].name, self.line(ours));
        works.iter().for_each(|work| println!("{}: {}", work.versus, self.line(self.runs(work)[1])));
        println!("{}", report::heading());
        let mut rounds = vec![Vec::new(); works.len()];
        for _ in 0..self.arguments.rounds {
            let ours = self.measure_undisturbed(ours, "Twofold")?;
            for (work, rounds) in works.iter().zip(&mut rounds) {
                rounds.push(Round::new(
                    ours.clone(),
                    self.measure_undisturbed(self.runs(work)[1], work.versus)?,
                ));
            }
        }
        let mut outcomes: Vec<Outcome> =
            works.iter().zip(rounds).map(|(work, rounds)| Outcome::new(work, rounds)).collect();
        // The operations per second that one unit of the compared quantity stands for.
        let unit = match works[0].quantity {
            // redis-benchmark cannot limit its rate.
            _ if ours.side.client == Client::RedisBenchmark => return Ok(outcomes),
            _ if self.arguments.no_half_load => return Ok(outcomes),
            Quantity::PerSecond => 1.0,
            Quantity::PerMinute => 100.0 / Kind::NewOrder.share() as f64 / 60.0,
            Quantity::Median | Quantity::ServerCpu => return Ok(outcomes),
        };
        let at_half = |run: Run, peak: f64, name: &str| {
            self.measure_undisturbed(
                Run { rate: Some((peak * unit / 2.0).max(1.0)), ..run },
                &format!("{name}, half load"),
            )
        };
        let ours = at_half(ours, outcomes[0].medians[0], "Twofold")?;
        for (work, outcome) in works.iter().zip(&mut outcomes) {
            let theirs = at_half(self.runs(work)[1], outcome.medians[1], work.versus)?;
            outcome.half_load = Some(Round::new(ours.clone(), theirs));
        }
        Ok(outcomes)
    }

    /// Measures until little CPU time is stolen or no attempt is left. Returns the last result and its stolen share.
    fn measure_undisturbed(&self, run: Run, name: &str) -> Result<(PhaseResult, f64), Failure> {
        let mut attempts_left = self.arguments.attempts;
        loop {
            if let Some(pair) = self.competitors.get(&Server::ReplicatedMariaDb) {
                // A replica that lags would take CPU time from this measurement.
                semisync::Monitor::new(pair)?.catch_up()?;
            }
            let before = Ticks::now();
            let result = self.measure(run)?;
            let stolen = Ticks::now().stolen_since(before);
            println!("{}  {name}", report::line(&result));
            attempts_left -= 1;
            if stolen > STOLEN_MAX {
                println!("    void: the hypervisor stole {:.1} % of the CPU time", stolen * 100.0);
            }
            // Another attempt would hide failed operations.
            if stolen <= STOLEN_MAX || attempts_left == 0 || !result.failed.is_empty() {
                return Ok((result, stolen));
            }
        }
    }

    /// Where a server is asked; of the cluster it is SQL's.
    fn port(&self, server: Server) -> u16 {
        self.competitors.get(&server).map_or(self.sql_port, |started| started[0].port())
    }

    /// The processes of a server.
    fn pids(&self, server: Server) -> Vec<u32> {
        match self.competitors.get(&server) {
            Some(started) => started.iter().map(Competitor::pid).collect(),
            None => self.nodes.iter().map(|node| node.pid).collect(),
        }
    }

    /// What the client is run with.
    fn words(&self, Run { side, is_local, rate, durability }: Run) -> String {
        let Arguments { mgm, server, rows, measure, threads, .. } = self.arguments;
        let (mgm, port) = (mgm.join(","), self.port(side.server));
        let pids = self.pids(side.server).iter().map(u32::to_string).collect::<Vec<_>>().join(",");
        let socket = self
            .competitors
            .get(&side.server)
            .filter(|_| is_local)
            .and_then(|all| all.iter().find_map(|server| server.socket.as_ref()));
        let address = socket
            .map_or(format!("--server 127.0.0.1:{port}"), |path| format!("--socket {}", path.display()));
        let what = rate.map_or(side.words.to_owned(), |rate| format!("--rate={rate:.0} {}", side.words));
        let target = match (side.client, side.server) {
            (Client::Lookup, _) => {
                format!("lookup --mgm {mgm} --rows {rows} --durability {durability}")
            }
            (Client::Memcached, Server::Twofold) => {
                format!("memcached --mgm {mgm} --server {server} --items {rows}")
            }
            (Client::Memcached, Server::Memcached) => {
                format!("memcached {address} --server-pids {pids} --items {rows}")
            }
            (Client::Memcached, _) => {
                format!("memcached {address} --protocol redis --server-pids {pids} --items {rows}")
            }
            (Client::Dbt2, _) => {
                let times = format!("--warm-up 3 --measure {} --cool-down 0.2", SQL_TIMES * measure);
                return format!("dbt2 run {what} {address} --mgm {mgm} --server-pids {pids} {times}");
            }
            (Client::RedisBenchmark, server) => {
                let port = if server == Server::Twofold { self.redis_port } else { port };
                return redis_benchmark::words(port, &what, *measure);
            }
            (Client::Batches, _) => {
                let port = if side.words == "http" { self.http_port } else { self.grpc_port };
                return format!(
                    "batches {what} --server 127.0.0.1:{port} --server-pids {pids} --items {rows} --measure {measure}"
                );
            }
            (Client::Execute, _) => {
                let port = self.grpc_port;
                return format!(
                    "execute {what} --server 127.0.0.1:{port} --server-pids {pids} --rows {rows} --measure {measure}"
                );
            }
            (Client::Sysbench, _) => return format!("{} {what}", sysbench::target(side.server, port)),
            (Client::Load, _) => return format!("{} {what}", sysbench::load_target(port)),
        };
        format!("{target} {what} --threads {threads} --warm-up 0.5 --measure {measure} --cool-down 0.2")
    }

    fn line(&self, run: Run) -> String {
        let program = match run.side.client {
            Client::Sysbench | Client::Load => "sysbench",
            Client::RedisBenchmark => redis_benchmark::PROGRAM,
            _ => "twofold-bench",
        };
        format!("{program} {}", self.words(run))
    }

    fn measure(&self, run: Run) -> Result<PhaseResult, Failure> {
        if run.durability == self.durability {
            return self.run_client(run);
        }
        durability::set(self.arguments, run.durability)?;
        let result = self.run_client(run);
        durability::set(self.arguments, self.durability)?;
        result
    }

    fn run_client(&self, run @ Run { side, .. }: Run) -> Result<PhaseResult, Failure> {
        if matches!(side.server, Server::Redis | Server::Valkey) && side.words.contains("fill") {
            self.competitors[&side.server][0].flush()?;
        }
        let servers = || Processes::find(&self.pids(side.server), [].into_iter());
        // After its round, MariaDB goes on writing pages and applying its replica's log.
        if self.competitors.contains_key(&Server::ReplicatedMariaDb) {
            Processes::find(&self.pids(Server::ReplicatedMariaDb), [].into_iter())?.rest();
        }
        match side.client {
            Client::Sysbench => {
                return sysbench::measure(&self.words(run), servers()?, SQL_TIMES * self.arguments.measure);
            }
            Client::RedisBenchmark => {
                if side.server == Server::Twofold {
                    redis_benchmark::configure(self.redis_port, side.words)?;
                }
                return redis_benchmark::measure(&self.words(run), &servers()?);
            }
            Client::Load => return sysbench::load(&self.words(run), &servers()?),
            Client::Lookup | Client::Memcached | Client::Dbt2 | Client::Batches | Client::Execute => {}
        }
        let json = self.files.path().join("measured.json");
        let words = format!("{} --json {}", self.words(run), json.display());
        servers::run(&own_program()?, words.split(' '))?;
        let text = fs::read_to_string(&json).map_err(|error| error.to_string())?;
        let wrong = |error: serde_json::Error| error.to_string();
        if side.client == Client::Dbt2 {
            return Ok(serde_json::from_str::<Dbt2>(&text).map_err(wrong)?.result());
        }
        let measured: Measured = serde_json::from_str(&text).map_err(wrong)?;
        measured.results.into_iter().last().ok_or_else(|| "no phase was run".into())
    }
}

/// What a measurement by keys writes.
#[derive(Deserialize)]
struct Measured {
    results: Vec<PhaseResult>,
}

/// What DBT2 writes.
#[derive(Deserialize)]
struct Dbt2 {
    notpm: f64,
    cpu_us_per_transaction: CpuResult,
    transactions: Vec<OfKind>,
}

/// What it writes of transactions of a kind; New-Orders come first.
#[derive(Deserialize)]
struct OfKind {
    latency_us: LatencyResult,
    failed: BTreeMap<String, u64>,
    retried: BTreeMap<String, u64>,
}

impl Dbt2 {
    /// New-Orders as a phase; CPU time is that of a transaction of any kind.
    fn result(self) -> PhaseResult {
        let sum = |of: fn(&OfKind) -> &BTreeMap<String, u64>| {
            let mut all = BTreeMap::new();
            for (error, count) in self.transactions.iter().flat_map(of) {
                *all.entry(error.clone()).or_default() += count;
            }
            all
        };
        let (failed, retried) = (sum(|kind| &kind.failed), sum(|kind| &kind.retried));
        let latency_us = self.transactions.first().map(|kind| kind.latency_us).unwrap_or_default();
        let per_second = self.notpm / 60.0;
        let cpu_us_per_operation = self.cpu_us_per_transaction;
        PhaseResult {
            phase: "orders".into(),
            per_second,
            latency_us,
            cpu_us_per_operation,
            failed,
            retried,
            ..PhaseResult::default()
        }
    }
}
