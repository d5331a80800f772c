//! The cost of gRPC's `Execute` for the servers. The client does as little as it can, since it shares their cores.

mod client;
mod workload;

use std::{cell::Cell, net::ToSocketAddrs, path::PathBuf, rc::Rc, time::Duration};

use clap::Args;
use serde::Serialize;
use tokio::time::timeout;
use tonic::transport::{Channel, Endpoint};
use twofold_grpc::v1::{self as pb, twofold_client::TwofoldClient};
use twofold_proto::{config::Address, random::Random};
use twofold_runtime::{clock, thread};

use crate::{
    Failure, Verdict,
    callers::{Fallible, Load, PATIENCE},
    cpu::Processes,
    lookup::seconds,
    measure::{self, Tally},
    report::{self, PhaseResult, Report},
};

use client::Client;
use workload::{Table, Workload};

const FILL_ROWS_PER_CALL: u64 = 1000;

/// Reads and updates random rows by key with gRPC's Execute.
///
/// Run `fill` first. Uses one thread, and encodes its requests before it measures. Each row counts as one operation.
#[derive(Args, Clone, Debug, Serialize)]
pub struct Arguments {
    /// Workload to run
    #[arg(value_enum)]
    workload: Workload,

    /// gRPC address of the API node
    #[arg(long, value_name = "HOST:PORT", default_value = "127.0.0.1:50051")]
    server: String,

    /// Processes whose CPU time counts as the servers' [default: the API node]
    #[arg(long, value_name = "PID", value_delimiter = ',')]
    server_pids: Vec<u32>,

    /// Number of connections, each with one call in flight
    #[arg(long, default_value_t = 16, value_parser = clap::value_parser!(u16).range(1..=1000))]
    connections: u16,

    /// Rows per call; a transfer always has two
    #[arg(long, default_value_t = 100, value_parser = clap::value_parser!(u16).range(1..=10_000))]
    operations: u16,

    /// Number of rows in each table
    #[arg(long, default_value_t = 100_000, value_parser = clap::value_parser!(u64).range(1..=100_000_000))]
    rows: u64,

    /// Limit the load to this many rows per second
    #[arg(long, value_parser = measure::rate)]
    rate: Option<f64>,

    /// Warm-up time in seconds
    #[arg(long, value_name = "SECONDS", default_value = "0.5", value_parser = seconds)]
    warm_up: Duration,

    /// Measurement time in seconds
    #[arg(long, value_name = "SECONDS", default_value = "5", value_parser = seconds)]
    measure: Duration,

    /// Write the results to this file, as JSON
    #[arg(long, env = "TWOFOLD_BENCH_JSON", value_name = "FILE")]
    json: Option<PathBuf>,
}

async fn fill(channel: Channel, rows: u64) -> Fallible<()> {
    let mut client = Client::new(channel.clone());
    for table in Table::ALL {
        let request = pb::CreateTableRequest { table: Some(table.definition()), if_not_exists: true };
        TwofoldClient::new(channel.clone()).create_table(request).await?;
        for first in (0..rows).step_by(FILL_ROWS_PER_CALL as usize) {
            let writes = (first..rows.min(first + FILL_ROWS_PER_CALL)).map(|key| table.write(key));
            let response = client.execute(workload::encode(pb::Mode::Independent, writes)).await?;
            if let Some(error) = response.results.into_iter().find_map(|outcome| outcome.error) {
                return Err(error.message.into());
            }
        }
    }
    Ok(())
}

/// Returns nothing for a fill, which is not measured.
async fn measure(arguments: &Arguments) -> Fallible<Option<PhaseResult>> {
    let Arguments { workload, connections, operations, rows, rate, warm_up, measure, .. } = *arguments;
    let server = arguments.server.to_socket_addrs()?.next().ok_or("no address found")?;
    let endpoint = Endpoint::try_from(format!("http://{server}"))?;
    let (phase, operations) = match workload {
        Workload::Fill => {
            return fill(timeout(PATIENCE, endpoint.connect()).await??, rows).await.map(|()| None);
        }
        Workload::Read | Workload::ReadWide => ("read", operations),
        Workload::Update => ("update", operations),
        Workload::Transfer => ("transfer", 2),
    };
    let address = Address { host: server.ip().to_string(), port: server.port() };
    let processes = Processes::find(&arguments.server_pids, [address].iter())?;
    let requests: Rc<[_]> =
        workload.requests(rows, operations, &mut Random::new(clock::random_seed())).into();
    let (sent, mut callers) = (Rc::new(Cell::new(0)), Vec::new());
    processes.rest();
    for _ in 0..connections {
        let mut client = Client::new(timeout(PATIENCE, endpoint.connect()).await??);
        let (requests, sent) = (requests.clone(), sent.clone());
        callers.push(async move |tally: &mut Tally| {
            let next = sent.replace(sent.get() + 1) % requests.len();
            client.count(requests[next].clone(), tally).await
        });
    }
    let rate = rate.map(|rate| rate / f64::from(operations));
    Load { phase, rate, warm_up, measure }.run(callers, &processes).await.map(Some)
}

/// Runs the benchmark.
pub fn run(arguments: &Arguments) -> Result<Verdict, Failure> {
    let result = thread::run(|| measure(arguments)).map_err(|error| error.to_string())?;
    let Some(result) = result.map_err(|error| format!("{}: {error}", arguments.server))? else {
        return Ok(Verdict::Fine);
    };
    println!("{}\n{}", report::heading(), report::line(&result));
    let verdict = if result.failed.is_empty() { Verdict::Fine } else { Verdict::CheckFailed };
    if let Some(path) = &arguments.json {
        report::write_json(path, &Report::new("execute", arguments, vec![result]))?;
    }
    Ok(verdict)
}
