//! Query benchmarks on one SQL server, or on two side by side.
//!
//! | module | purpose |
//! |---|---|
//! | `suite`, `tpch`, `orders` | tables, data and queries |
//! | `server` | connections |
//! | `load` | creates, fills and analyzes the tables |
//! | `timing`, `rows` | times a query and compares its results |
//! | `point_reads` | read latency while a heavy query runs |
//! | `results` | statistics, targets and the report |

mod load;
mod orders;
mod point_reads;
mod results;
mod rows;
mod server;
mod suite;
mod timing;
mod tpch;

use std::{fs, path::PathBuf, time::Duration};

use clap::{Args, Subcommand, ValueEnum as _};
use twofold_client_driver::find::Found;
use twofold_proto::config::Address;
use twofold_runtime::Credentials;

use crate::{Failure, Verdict, cpu::Processes, report};

pub use load::{COLLATION, Schema, analyze_table, fill};
pub use results::SuiteResult;
use results::Summary;
pub use rows::{Row, first_difference};
pub use server::{Login, Server, SqlError, fields};
pub use suite::{Lines, Suite};
use suite::{Scale, SuiteName};

const SQL_PORT: u16 = 3306;
const MANAGEMENT_TIME: Duration = Duration::from_secs(10);
/// The default time limit of a statement.
pub const TIMEOUT_SECONDS: u64 = 600;

/// Loads and runs query benchmarks on servers that are already running.
///
/// Each suite has one database per scale, such as tpch_0_1 or orders_1.
#[derive(Args, Clone, Debug)]
pub struct Arguments {
    #[command(subcommand)]
    command: Command,
}

#[derive(Clone, Debug, Subcommand)]
enum Command {
    /// Creates, fills and analyzes the tables, replacing those of an earlier load
    Load {
        #[command(flatten)]
        servers: ServerArguments,
        #[command(flatten)]
        data: Data,
        #[command(flatten)]
        schema: Schema,
    },
    /// Times the queries, and checks that both servers return the same rows
    Run(RunArguments),
    /// Prints the text of the queries
    Show(Selection),
}

/// The suites and their size.
#[derive(Args, Clone, Debug)]
pub struct Data {
    /// Query suites, separated by commas [default: all]
    #[arg(long, value_enum, value_delimiter = ',')]
    suite: Vec<SuiteName>,

    /// Scale factor of the query suites; 0.1 gives 600,000 TPC-H line items and 400,000 order lines [default: 0.1]
    #[arg(long)]
    scale: Option<Scale>,
}

impl Data {
    /// Whether the command line has any of these options.
    pub fn is_specified(&self) -> bool {
        !self.suite.is_empty() || self.scale.is_some()
    }

    pub fn scale(&self) -> Scale {
        self.scale.unwrap_or(Scale::DEFAULT)
    }

    /// The suites, with only the queries whose names are wanted. Suites without such a query are omitted.
    ///
    /// # Errors
    /// If a suite does not support the scale.
    pub fn suites(&self, wanted: impl Fn(&str) -> bool) -> Result<Vec<Suite>, Failure> {
        let mut suites = Vec::new();
        let names = if self.suite.is_empty() { SuiteName::value_variants() } else { &self.suite };
        for name in names {
            let mut suite = name.at(self.scale())?;
            suite.queries.retain(|query| wanted(&query.name));
            if !suite.queries.is_empty() {
                suites.push(suite);
            }
        }
        Ok(suites)
    }
}

#[derive(Args, Clone, Debug)]
struct Selection {
    #[command(flatten)]
    data: Data,

    /// Query names separated by commas, such as q1,q17,top_10 [default: all]
    #[arg(long, value_name = "QUERY", value_delimiter = ',')]
    only: Vec<String>,
}

impl Selection {
    fn suites(&self) -> Result<Vec<Suite>, Failure> {
        let all = self.data.suites(|_| true)?;
        let names: Vec<&str> =
            all.iter().flat_map(|suite| &suite.queries).map(|query| &*query.name).collect();
        if let Some(unknown) = self.only.iter().find(|name| !names.contains(&name.as_str())) {
            return Err(format!("--only: unknown query '{unknown}'; expected {}", names.join(", ")).into());
        }
        self.data.suites(|name| self.only.is_empty() || self.only.iter().any(|only| only == name))
    }
}

#[derive(Args, Clone, Debug)]
struct ServerArguments {
    /// SQL address of Twofold, MariaDB or MySQL
    #[arg(long, env = "TWOFOLD_BENCH_SQL", value_name = "HOST:PORT", default_value = "127.0.0.1:3306")]
    #[arg(value_parser = |text: &str| Address::parse(text, SQL_PORT))]
    server: Address,

    /// SQL address of a second server to compare with
    #[arg(long, value_name = "HOST:PORT", value_parser = |text: &str| Address::parse(text, SQL_PORT))]
    reference: Option<Address>,

    /// SQL user name on both servers
    #[arg(long, env = "TWOFOLD_BENCH_USER", default_value = "root")]
    user: String,

    /// File whose first line is the user's password [default: none]
    #[arg(long, env = "TWOFOLD_BENCH_PASSWORD_FILE", value_name = "FILE")]
    password_file: Option<PathBuf>,

    /// Cancel a statement after this many seconds and report it as failed
    #[arg(long, value_name = "SECONDS", default_value_t = TIMEOUT_SECONDS)]
    #[arg(value_parser = clap::value_parser!(u64).range(1..=86_400))]
    timeout: u64,
}

impl ServerArguments {
    fn addresses(&self) -> impl Iterator<Item = &Address> {
        [&self.server].into_iter().chain(&self.reference)
    }

    fn find(&self) -> Result<Vec<Server>, Failure> {
        let mut password = None;
        if let Some(path) = &self.password_file {
            let text = fs::read_to_string(path)
                .map_err(|error| format!("--password-file {}: {error}", path.display()))?;
            password = text.lines().next().map(String::from);
        }
        let login = Login { user: self.user.clone(), password, timeout: Duration::from_secs(self.timeout) };
        self.addresses().map(|address| Server::find(address, &login)).collect()
    }
}

#[derive(Args, Clone, Debug)]
struct RunArguments {
    #[command(flatten)]
    servers: ServerArguments,

    #[command(flatten)]
    selection: Selection,

    /// Number of rounds; each round times a query once on each server
    #[arg(long, env = "TWOFOLD_BENCH_ROUNDS", default_value_t = 5, value_parser = clap::value_parser!(u32).range(1..))]
    rounds: u32,

    /// Also measure the latency of reads by primary key while a heavy query runs (10 s per suite and server)
    #[arg(long)]
    point_reads: bool,

    /// Management nodes of the local cluster behind --server; needed only to report its CPU time
    #[arg(long, env = "TWOFOLD_MGM", value_name = "HOST:PORT", value_delimiter = ',')]
    #[arg(value_parser = Address::of_management)]
    mgm: Vec<String>,

    /// Write the results to this file, as JSON
    #[arg(long, env = "TWOFOLD_BENCH_JSON", value_name = "FILE")]
    json: Option<PathBuf>,
}

/// Runs the subcommand.
pub fn run(arguments: &Arguments) -> Result<Verdict, Failure> {
    match &arguments.command {
        Command::Load { servers, data, schema } => load(&servers.find()?, &data.suites(|_| true)?, schema)?,
        Command::Run(arguments) => return run_queries(arguments),
        Command::Show(selection) => {
            for suite in selection.suites()? {
                for query in &suite.queries {
                    println!("-- {} in database {}\n{};\n", query.name, suite.database(), query.text);
                }
            }
        }
    }
    Ok(Verdict::Fine)
}

fn run_queries(arguments: &RunArguments) -> Result<Verdict, Failure> {
    let suites = arguments.selection.suites()?;
    let mut servers = arguments.servers.find()?;
    for (server, address) in servers.iter_mut().zip(arguments.servers.addresses()) {
        if !matches!(address.host.as_str(), "127.0.0.1" | "::1" | "localhost") {
            continue;
        }
        if !server.is_twofold() {
            server.processes = Processes::find(&[], [address].into_iter())?;
        } else if *address == arguments.servers.server && !arguments.mgm.is_empty() {
            let found = Found::find_blocking(&arguments.mgm, &Credentials::default(), MANAGEMENT_TIME)
                .map_err(|error| format!("{}; see --mgm", error.text))?;
            let data_nodes = found.config.data_nodes.iter().map(|node| &node.address);
            server.processes = Processes::find(&[], data_nodes.chain([address]))?;
        }
    }
    let results = measure(&servers, &suites, arguments.rounds, arguments.point_reads)?;
    results.iter().for_each(|result| println!("\n{result}"));
    if let Some(path) = &arguments.json {
        report::write_json(path, &results)?;
    }
    Ok(verdict(&results))
}

/// Loads and analyzes the suites on all servers.
///
/// # Errors
/// If a statement fails. The tables are analyzed last, so they are usable if only that step fails.
pub fn load(servers: &[Server], suites: &[Suite], schema: &Schema) -> Result<(), Failure> {
    let pairs = || servers.iter().flat_map(|server| suites.iter().map(move |suite| (server, suite)));
    pairs().try_for_each(|(server, suite)| load::load(server, suite, schema))?;
    let errors = pairs().filter_map(|(server, suite)| load::analyze(server, suite).err());
    let errors: Vec<String> = errors.map(|failure| failure.0).collect();
    if errors.is_empty() {
        return Ok(());
    }
    Err(format!("all rows were loaded, but statistics are missing:\n{}", errors.join("\n")).into())
}

/// Measures the suites and prints a line for each query. The second server, if any, is the reference.
///
/// # Errors
/// If a suite is not loaded. Failed queries are part of the results.
pub fn measure(
    servers: &[Server],
    suites: &[Suite],
    rounds: u32,
    with_point_reads: bool,
) -> Result<Vec<SuiteResult>, Failure> {
    for server in servers {
        suites.iter().try_for_each(|suite| load::check(server, suite))?;
        println!("{}: {}", server.name, server.version);
    }
    Ok(suites.iter().map(|suite| measure_suite(servers, suite, rounds, with_point_reads)).collect())
}

fn measure_suite(servers: &[Server], suite: &Suite, rounds: u32, with_point_reads: bool) -> SuiteResult {
    println!("\n{} at scale {}, median of {rounds} rounds", suite.name, suite.scale);
    println!("{}", results::heading(servers.iter().map(|server| server.name.as_str())));
    let database = suite.database();
    let queries = suite.queries.iter().map(|query| timing::measure(servers, &database, query, rounds));
    let queries: Vec<_> = queries.inspect(|result| println!("{result}")).collect();
    let (mut point_reads, mut point_read_errors) = (Vec::new(), Vec::new());
    for server in servers.iter().filter(|_| with_point_reads) {
        match point_reads::measure(server, suite) {
            Ok(result) => point_reads.push(result),
            Err(error) => point_read_errors.push(format!("{}: point reads failed: {error}", server.name)),
        }
    }
    SuiteResult {
        suite: suite.name,
        scale: suite.scale,
        servers: servers.iter().map(|server| server.version.clone()).collect(),
        summary: Summary::of(&queries),
        queries,
        point_reads,
        point_read_errors,
    }
}

/// Fails the run if a query failed or returned different rows.
pub fn verdict(results: &[SuiteResult]) -> Verdict {
    if results.iter().any(SuiteResult::failed) { Verdict::CheckFailed } else { Verdict::Fine }
}
