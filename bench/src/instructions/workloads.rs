//! The workloads. Those of another program are counted as the difference between a short and a long run, which removes the
//! cost of connecting and preparing.

use std::{
    fs,
    io::{self, BufRead, BufReader, Write},
    net::{Ipv4Addr, TcpStream},
    process::Command,
    time::Duration,
};

use serde::Deserialize;
use twofold_proto::random::Random;

use super::{
    Arguments,
    callgrind::{Cluster, GRPC_PORT, MEMCACHED_PORT, MGM_PORT, REDIS_PORT, SQL_PORT, callgrind},
};
use crate::{
    Failure,
    compare::{self, Sample, run_program},
    own_program,
    queries::{Login, Server},
    report::PhaseResult,
};

const ROWS: u64 = 10_000;
/// Each has its name, its options, and the number of transactions that are counted.
const SYSBENCH: [(&str, &str, u32); 5] = [
    ("point_select", "oltp_point_select", 2000),
    ("point_select_text", "oltp_point_select --db-ps-mode=disable", 2000),
    ("ranges", "oltp_read_only --point_selects=0", 60),
    ("read_only", "oltp_read_only", 60),
    ("write_only", "oltp_write_only", 300),
];
/// The seconds of the short and the long run of this program's own workloads.
const SECONDS: [f64; 2] = [0.5, 3.0];
/// The members of the sorted set, the commands of a pipeline, and the pipelines that are counted.
const MEMBERS: u64 = 100_000;
const PIPELINE: u64 = 16;
const PIPELINES: u64 = 300;

/// Prints the count of each selected workload, and returns their number.
pub fn count_all(arguments: &Arguments) -> Result<usize, Failure> {
    let mut counted = 0;
    let mut report = |name: &str, count: f64| {
        println!("{}{name} {count:.0}", if arguments.combined { "combined/" } else { "" });
        counted += 1;
    };
    for profile in ["twofold", "innodb"] {
        count_sql(arguments, profile, &mut report)?;
    }
    count_key_operations(arguments, &mut report)?;
    count_zadd(arguments, &mut report)?;
    Ok(counted)
}

/// Changes the scores of random members of a large sorted set, as `redis-benchmark -t zadd -P 16 -r 100000` does.
fn count_zadd(arguments: &Arguments, report: &mut dyn FnMut(&str, f64)) -> Result<(), Failure> {
    const NAME: &str = "redis/pipelined_zadd";
    if !arguments.selects(NAME) {
        return Ok(());
    }
    let mut cluster = Cluster::start(arguments, "twofold")?;
    let failed = |error: io::Error| Failure::from(format!("{NAME}: {error}"));
    let stream = TcpStream::connect((Ipv4Addr::LOCALHOST, cluster.port(REDIS_PORT))).map_err(failed)?;
    let (mut connection, mut scores, mut members) = (BufReader::new(stream), Random::new(1), Random::new(2));
    let mut add = |members: Vec<u64>| {
        let command = |member| format!("ZADD set {} element:{member:012}\r\n", scores.below(MEMBERS));
        connection.get_mut().write_all(members.iter().map(command).collect::<String>().as_bytes())?;
        (&mut connection).lines().take(members.len()).try_for_each(|reply| match reply? {
            count if count.starts_with(':') => Ok(()),
            error => Err(io::Error::other(error)),
        })
    };
    (0..MEMBERS).step_by(200).try_for_each(|first| add((first..first + 200).collect())).map_err(failed)?;
    cluster.instrument()?;
    let mut run = |pipelines: u64| {
        let pipeline = |_| add((0..PIPELINE).map(|_| members.below(MEMBERS)).collect());
        (0..pipelines).try_for_each(pipeline).map_err(failed)
    };
    run(PIPELINES / 10)?;
    report(NAME, cluster.count(NAME, || run(PIPELINES))? / (PIPELINES * PIPELINE) as f64);
    Ok(())
}

fn count_sql(arguments: &Arguments, profile: &str, report: &mut dyn FnMut(&str, f64)) -> Result<(), Failure> {
    let name = |group: &str, name: &str| format!("{profile}/{group}/{name}");
    let scripts =
        Vec::from_iter(SYSBENCH.iter().filter(|script| arguments.selects(&name("sysbench", script.0))));
    let statements = Sample::statements(|statement| arguments.selects(&name("everyday", statement)));
    if scripts.is_empty() && statements.is_empty() {
        return Ok(());
    }
    let mut cluster = Cluster::start(arguments, profile)?;
    let port = cluster.port(SQL_PORT);
    let sysbench = |words: &str| {
        let target =
            format!("--mysql-host=127.0.0.1 --mysql-port={port} --mysql-user=root --table-size={ROWS}");
        run_program("sysbench", format!("{target} --time=0 --rand-seed=1 {words}").split(' '))
    };
    if !scripts.is_empty() {
        sysbench("oltp_point_select prepare")?;
    }
    let login = Login { user: "root".into(), password: None, timeout: Duration::from_secs(600) };
    let server = Server::find(&compare::local_address(port), &login)?;
    let mut sample = (!statements.is_empty()).then(|| Sample::load(&server, ROWS)).transpose()?;
    cluster.instrument()?;

    for (script, words, events) in scripts {
        let name = name("sysbench", script);
        let run = |events: u32| sysbench(&format!("--events={events} {words} run"));
        run(events / 10)?;
        let short = cluster.count(&name, || run(events / 10))?;
        let long = cluster.count(&name, || run(events / 10 + events))?;
        report(&name, (long - short) / f64::from(*events));
    }
    let Some(sample) = &mut sample else { return Ok(()) };
    let mut logarithms = 0.0;
    for statement in &statements {
        let name = name("everyday", statement.name);
        let count = sample.average(statement, |executions| cluster.count(&name, executions))?;
        report(&name, count);
        logarithms += count.ln();
    }
    if statements.len() == Sample::statements(|_| true).len() {
        report(&name("everyday", "geometric_mean"), (logarithms / statements.len() as f64).exp());
    }
    Ok(())
}

/// A workload that is a command of this program.
struct KeyWorkload {
    name: &'static str,
    /// The arguments that create its rows.
    fill: String,
    run: String,
    /// Whether the client's instructions are counted, instead of the servers'.
    counts_client: bool,
}

fn key_workloads(offset: u16) -> Vec<KeyWorkload> {
    let address = |port: u16| format!("127.0.0.1:{}", port + offset);
    let get = |name, protocol: &str, port| {
        let words =
            format!("memcached --protocol {protocol} --server {} --items 1000 --threads 1", address(port));
        let run = format!("{words} --phases get --connections 1 --cool-down 0");
        KeyWorkload { name, fill: format!("{words} --phases fill"), run, counts_client: false }
    };
    let execute = format!("execute --server {} --rows 1000", address(GRPC_PORT));
    let lookup = format!("lookup --mgm {} --rows {ROWS} --threads 1", address(MGM_PORT));
    let batch = |name, interface: &str, counts_client| KeyWorkload {
        name,
        fill: format!("{lookup} --phases insert"),
        run: format!(
            "{lookup} --phases read --interface {interface} --definers 1 --in-flight 100 --cool-down 0"
        ),
        counts_client,
    };
    vec![
        get("redis/get", "redis", REDIS_PORT),
        get("memcached/get", "memcached", MEMCACHED_PORT),
        KeyWorkload {
            name: "grpc/read",
            fill: format!("{execute} fill"),
            run: format!("{execute} read --connections 1 --operations 1"),
            counts_client: false,
        },
        batch("native/batched_read/servers", "embed", false),
        batch("native/batched_read/embed_client", "embed", true),
        batch("native/batched_read/table_client", "table", true),
        batch("native/batched_read/typed_client", "typed", true),
    ]
}

fn count_key_operations(arguments: &Arguments, report: &mut dyn FnMut(&str, f64)) -> Result<(), Failure> {
    let mut workloads = key_workloads(arguments.offset);
    workloads.retain(|workload| arguments.selects(workload.name));
    if workloads.is_empty() {
        return Ok(());
    }
    let mut cluster = Cluster::start(arguments, "twofold")?;
    let mut fills: Vec<&str> = workloads.iter().map(|workload| &*workload.fill).collect();
    fills.dedup();
    for fill in fills {
        run_program(&own_program()?, fill.split(' '))?;
    }
    cluster.instrument()?;
    for workload in &workloads {
        // The first run also translates the servers' code.
        let [_, short, long] =
            [SECONDS[0], SECONDS[0], SECONDS[1]].map(|seconds| workload.count(seconds, &cluster));
        let (short, long) = (short?, long?);
        report(workload.name, (long.0 - short.0) / (long.1 - short.1));
    }
    Ok(())
}

impl KeyWorkload {
    /// The instructions and the operations of a run.
    fn count(&self, seconds: f64, cluster: &Cluster) -> Result<(f64, f64), Failure> {
        let words = format!("{} --warm-up 0 --measure {seconds}", self.run);
        if self.counts_client {
            let mut command = callgrind(&cluster.dir().join("client"));
            command.arg(own_program()?);
            let done = operations(command, &words, cluster)?;
            return Ok((cluster.take_profile("client", self.name)?, done));
        }
        let mut done = 0.0;
        let run = || operations(Command::new(own_program()?), &words, cluster).map(|count| done = count);
        Ok((cluster.count(self.name, run)?, done))
    }
}

/// Runs this program, and returns the number of operations that it reports.
fn operations(mut command: Command, words: &str, cluster: &Cluster) -> Result<f64, Failure> {
    #[derive(Deserialize)]
    struct Report {
        results: Vec<PhaseResult>,
    }
    let json = cluster.dir().join("result.json");
    let failed = |cause: &dyn std::fmt::Display| format!("twofold-bench {words}: {cause}");
    let output = command.args(words.split(' ')).arg("--json").arg(&json).output();
    let output = output.map_err(|error| failed(&error))?;
    if !output.status.success() {
        return Err(failed(&String::from_utf8_lossy(&output.stderr)).into());
    }
    let text = fs::read(&json).map_err(|error| failed(&error))?;
    let report: Report = serde_json::from_slice(&text).map_err(|error| failed(&error))?;
    Ok(report.results.iter().map(|result| result.operations as f64).sum())
}
