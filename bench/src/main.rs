//! `twofold-bench`: puts load on a cluster, and says what it took.
//!
//! | module | what it does |
//! |---|---|
//! | `native` | the native client with a workload inside: one machine a thread |
//! | `lookup` | single rows by key: NDB's flexAsynch |
//! | `memcached` | get and set at any memcached server, or at Redis |
//! | `batches` | batched reads over gRPC or HTTP |
//! | `execute` | the servers' cost of gRPC's `Execute` |
//! | `overload` | more than an API node can bear |
//! | `compare` | both, and the same at memcached and Redis by turns |
//! | `dbt2` | TPC-C's transactions, by SQL or through the native client |
//! | `queries` | TPC-H-derived and reporting queries, checked against a second server |
//! | `changes` | the lag of the change stream |
//! | `scale` | clusters of many machines, simulated |
//! | `instructions` | the instructions of real servers for each operation |
//! | `journal` | notes every acknowledged write while nodes fail, and looks for all of them afterwards |
//! | `keys`, `measure`, `cpu`, `report`, `page` | which keys; the window that counts; CPU time; what is printed; pages with plots |

mod batches;
mod callers;
mod changes;
mod compare;
mod cpu;
mod dbt2;
mod execute;
mod instructions;
mod journal;
mod keys;
mod lookup;
mod measure;
mod memcached;
mod native;
mod on_demand;
mod overload;
mod page;
mod queries;
mod report;
mod scale;

use std::{fmt, process::ExitCode};

use clap::{Parser, Subcommand};
use twofold_runtime::logging;

/// Benchmarks a Twofold cluster or a memcached server.
#[derive(Debug, Parser)]
#[command(name = "twofold-bench", version, after_help = AFTER_HELP)]
struct Arguments {
    #[command(subcommand)]
    command: Command,

    /// Log level for stderr: a single level, or levels per module
    #[arg(long, global = true, env = "TWOFOLD_LOG", default_value = "warn")]
    log: String,

    /// Log format: text or json
    #[arg(long, global = true, env = "TWOFOLD_LOG_FORMAT", default_value_t)]
    log_format: logging::Format,
}

const AFTER_HELP: &str = "\
Results depend on the machine and its current load. Compare only interleaved runs from the same session, and use the \
medians of several runs. If other processes are running, compare CPU time rather than throughput.

Exit codes: 0 success; 1 the benchmark could not be run; 2 invalid command line; 3 completed, but a check failed.";

#[derive(Debug, Subcommand)]
enum Command {
    /// Inserts, updates, reads and deletes single rows by primary key through the native client
    Lookup(lookup::Arguments),
    /// Benchmarks get and set on any memcached server or on Redis
    Memcached(memcached::Arguments),
    // A doc comment here would replace the longer help text of the arguments.
    Compare(compare::Arguments),
    Batches(batches::Arguments),
    Execute(execute::Arguments),
    /// Loads an API node at several times its capacity and reports its goodput
    Overload(overload::Arguments),
    /// Runs the DBT2 variant of TPC-C: load, run, check
    Dbt2(dbt2::Arguments),
    /// Runs TPC-H-derived and reporting queries on one SQL server or two side by side: load, run, show
    Queries(queries::Arguments),
    /// Measures the lag of the change stream at half of the peak write rate, in the table `bench_changes`
    Changes(changes::Arguments),
    /// Simulates clusters of many machines: throughput and latency by data nodes, workers, warehouses and clients
    Scale(scale::Arguments),
    Instructions(instructions::Arguments),
    /// Writes and reads during node failures, records every acknowledged write in a file, and reports how
    /// long keys were unavailable
    Journal(journal::Arguments),
    /// Verifies that no acknowledged write recorded in a journal was lost
    Verify(journal::VerifyArguments),
    #[command(hide = true)]
    DelayRelay(compare::delay::RelayArguments),
}

/// Exit code when a check has failed.
const EXIT_CHECK_FAILED: u8 = 3;

fn own_program() -> Result<String, Failure> {
    let program = std::env::current_exe().map_err(|error| format!("cannot find this program: {error}"))?;
    Ok(program.display().to_string())
}

/// Why it could not be done, for people.
#[derive(Debug)]
struct Failure(String);

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl From<String> for Failure {
    fn from(text: String) -> Failure {
        Failure(text)
    }
}

impl From<twofold_proto::error::Error> for Failure {
    fn from(error: twofold_proto::error::Error) -> Failure {
        Failure(error.to_string())
    }
}

impl From<&str> for Failure {
    fn from(text: &str) -> Failure {
        Failure(text.into())
    }
}

/// How a benchmark that was done went.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Verdict {
    Fine,
    CheckFailed,
}

fn main() -> ExitCode {
    twofold_runtime::panics::install();
    twofold_docgen::run_if_requested::<Arguments>();
    let arguments = Arguments::parse();
    if let Err(error) = logging::init(arguments.log_format, &arguments.log) {
        eprintln!("invalid --log '{}': {error}", arguments.log);
        return ExitCode::from(2);
    }
    let result = match &arguments.command {
        Command::Dbt2(arguments) => dbt2::run(arguments),
        // The compiler generates no code for the arms that this one makes unreachable.
        _ if cfg!(not(feature = "full")) => on_demand::run(),
        Command::Lookup(arguments) => lookup::run(arguments),
        Command::Memcached(arguments) => memcached::run(arguments),
        Command::Batches(arguments) => batches::run(arguments),
        Command::Execute(arguments) => execute::run(arguments),
        Command::Overload(arguments) => overload::run(arguments),
        Command::Compare(arguments) => compare::run(arguments),
        Command::Queries(arguments) => queries::run(arguments),
        Command::Changes(arguments) => changes::run(arguments),
        Command::Scale(arguments) => scale::run(arguments),
        Command::Instructions(arguments) => instructions::run(arguments),
        Command::Journal(arguments) => journal::run(arguments),
        Command::Verify(arguments) => journal::verify(arguments),
        Command::DelayRelay(arguments) => compare::delay::run_relay(arguments),
    };
    match result {
        Ok(Verdict::Fine) => ExitCode::SUCCESS,
        Ok(Verdict::CheckFailed) => ExitCode::from(EXIT_CHECK_FAILED),
        Err(failure) => {
            eprintln!("twofold-bench: {failure}");
            ExitCode::FAILURE
        }
    }
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;

    use super::*;

    #[test]
    fn the_command_line_is_sound() {
        Arguments::command().debug_assert();
    }
}
