//! Batched reads over gRPC or HTTP. Both clients decode every result, down to the bytes of its values.

use std::{
    collections::BTreeMap,
    io::Write,
    net::{SocketAddr, ToSocketAddrs},
    path::PathBuf,
    time::Duration,
};

use base64::{Engine, prelude::BASE64_STANDARD};
use clap::{Args, ValueEnum};
use http_body_util::{BodyExt, Full};
use hyper::{Request, body::Bytes, client::conn::http1};
use hyper_util::rt::TokioIo;
use serde::{Deserialize, Serialize};
use tokio::{task::spawn_local, time::timeout};
use tonic::transport::Channel;
use twofold_grpc::v1::{self as pb, twofold_client::TwofoldClient};
use twofold_proto::{config::Address, random::Random};
use twofold_runtime::{clock, http::JSON, tcp, thread};

use crate::{
    Failure, Verdict,
    callers::{Fallible, Load, PATIENCE},
    cpu::Processes,
    keys::{Distribution, Keys},
    lookup::seconds,
    measure::{self, Tally},
    memcached::protocol::put_key,
    overload::grpc,
    report::{self, PhaseResult, Report},
};

#[derive(Clone, Copy, Debug, ValueEnum, Serialize)]
#[serde(rename_all = "lowercase")]
enum Protocol {
    /// Execute with independent reads
    Grpc,
    /// POST /v1/batch
    Http,
}

/// Reads rows by key in batches, over gRPC or HTTP.
///
/// Uses one thread, and the items created by `twofold-bench memcached --phases fill`.
#[derive(Args, Clone, Debug, Serialize)]
pub struct Arguments {
    /// Protocol to use
    #[arg(value_enum)]
    protocol: Protocol,

    /// API node address for that protocol
    #[arg(long, value_name = "HOST:PORT")]
    server: String,

    /// Processes whose CPU time counts as the servers' [default: the API node]
    #[arg(long, value_name = "PID", value_delimiter = ',')]
    server_pids: Vec<u32>,

    /// Number of connections, each with one request in flight
    #[arg(long, default_value_t = 16, value_parser = clap::value_parser!(u16).range(1..=1000))]
    connections: u16,

    /// Reads per request
    #[arg(long, default_value_t = 100, value_parser = clap::value_parser!(u16).range(1..=10_000))]
    operations: u16,

    /// Number of items
    #[arg(long, default_value_t = 500_000, value_parser = clap::value_parser!(u64).range(1..))]
    items: u64,

    /// Limit the load to this many reads per second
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

#[derive(Deserialize)]
struct JsonResponse<'b> {
    #[serde(borrow)]
    results: Vec<JsonResult<'b>>,
}

#[derive(Deserialize)]
struct JsonResult<'b> {
    #[serde(borrow)]
    row: Option<Item<'b>>,
    error: Option<BTreeMap<String, serde_json::Value>>,
}

#[derive(Deserialize)]
struct Item<'b> {
    key: &'b str,
    value: &'b str,
}

enum Client {
    Grpc(TwofoldClient<Channel>),
    /// With the value of the Host header.
    Http(http1::SendRequest<Full<Bytes>>, String),
}

impl Client {
    async fn connect(protocol: Protocol, server: SocketAddr) -> Fallible<Client> {
        Ok(match protocol {
            Protocol::Grpc => Client::Grpc(TwofoldClient::connect(format!("http://{server}")).await?),
            Protocol::Http => {
                let stream = tcp::connect_to(server).await?;
                stream.set_nodelay(true)?;
                let (sender, connection) = http1::handshake(TokioIo::new(stream)).await?;
                spawn_local(connection);
                Client::Http(sender, server.to_string())
            }
        })
    }

    /// Returns the number of rows found, and notes the other results in `tally`.
    async fn read(&mut self, keys: impl Iterator<Item = u64>, tally: &mut Tally) -> Fallible<u64> {
        let mut found = 0;
        let mut note = |has_row: bool, error: Option<&str>| match has_row {
            true => found += 1,
            false => tally.fail(error.unwrap_or("not found")),
        };
        match self {
            Client::Grpc(client) => {
                let operations = keys.map(grpc::read).collect();
                let request =
                    pb::ExecuteRequest { operations, mode: pb::Mode::Independent.into(), options: None };
                for result in client.execute(request).await?.into_inner().results {
                    note(result.row.is_some(), result.error.as_ref().map(|error| &*error.code));
                }
            }
            Client::Http(sender, host) => {
                let request = Request::post("/v1/batch").header("host", &*host).header("content-type", JSON);
                sender.ready().await?;
                let response = sender.send_request(request.body(json_request(keys)?.into())?).await?;
                let (status, body) = (response.status(), response.collect().await?.to_bytes());
                let body = str::from_utf8(&body)?;
                if !status.is_success() {
                    return Err(format!("{status}: {body}").into());
                }
                for result in serde_json::from_str::<JsonResponse<'_>>(body)?.results {
                    for encoded in result.row.iter().flat_map(|item| [item.key, item.value]) {
                        BASE64_STANDARD.decode(encoded)?;
                    }
                    note(
                        result.row.is_some(),
                        result.error.as_ref().and_then(|error| error.get("code")?.as_str()),
                    );
                }
            }
        }
        Ok(found)
    }
}

fn json_request(keys: impl Iterator<Item = u64>) -> Fallible<Vec<u8>> {
    let mut body = br#"{"operations":["#.to_vec();
    for key in keys {
        let mut name = Vec::new();
        put_key(key, &mut name);
        write!(body, r#"{{"op":"read","table":"memcached","key":"{}"}},"#, BASE64_STANDARD.encode(name))?;
    }
    body.pop();
    body.extend(b"]}");
    Ok(body)
}

async fn measure(arguments: &Arguments) -> Fallible<PhaseResult> {
    let Arguments { protocol, connections, operations, items, rate, warm_up, measure, .. } = *arguments;
    let server = arguments.server.to_socket_addrs()?.next().ok_or("no address found")?;
    let address = Address { host: server.ip().to_string(), port: server.port() };
    let processes = Processes::find(&arguments.server_pids, [address].iter())?;
    processes.rest();
    let (mut random, mut callers) = (Random::new(clock::random_seed()), Vec::new());
    for _ in 0..connections {
        let mut client = timeout(PATIENCE, Client::connect(protocol, server)).await??;
        let mut keys = Keys::new(Distribution::Uniform, items, 0.99, 0, random.fork());
        callers.push(async move |tally: &mut Tally| {
            client.read((0..operations).map(|_| keys.next()), tally).await
        });
    }
    let rate = rate.map(|rate| rate / f64::from(operations));
    Load { phase: "read", rate, warm_up, measure }.run(callers, &processes).await
}

/// Runs the benchmark.
pub fn run(arguments: &Arguments) -> Result<Verdict, Failure> {
    let result = thread::run(|| measure(arguments)).map_err(|error| error.to_string())?;
    let result = result.map_err(|error| format!("{}: {error}", arguments.server))?;
    println!("{}\n{}", report::heading(), report::line(&result));
    let verdict = if result.failed.is_empty() { Verdict::Fine } else { Verdict::CheckFailed };
    if let Some(path) = &arguments.json {
        report::write_json(path, &Report::new("batches", arguments, vec![result]))?;
    }
    Ok(verdict)
}
