//! Counts the user-space instructions of real server processes for each operation of a client, with Callgrind.
//!
//! | module | purpose |
//! |---|---|
//! | `callgrind` | a cluster that runs under Callgrind |
//! | `workloads` | the clients, and the operations that are counted |

mod callgrind;
mod workloads;

use std::path::PathBuf;

use clap::Args;

use crate::{Failure, Verdict};

/// Counts the instructions of the servers for each operation of every frontend, with Callgrind.
///
/// It starts its own cluster: two data nodes with one worker each, and an API node with one thread, connected by TCP.
/// Each workload uses one connection, and tables of 10,000 rows. The work of idle nodes is subtracted. Requires
/// valgrind and sysbench.
#[derive(Args, Debug)]
pub struct Arguments {
    /// Run only workloads whose name contains one of these texts
    #[arg(long, value_name = "TEXT", value_delimiter = ',')]
    only: Vec<String>,

    /// Directory of the servers to measure, such as those of an earlier release [default: that of this program]
    #[arg(long, value_name = "DIR")]
    programs: Option<PathBuf>,

    /// Run the API node inside the first data node, and prefix the names of the workloads with `combined/`
    #[arg(long)]
    combined: bool,

    /// Keep the profile of each workload and node in this directory, for `callgrind_annotate`
    #[arg(long, value_name = "DIR")]
    profiles: Option<PathBuf>,

    /// Offset added to all ports
    #[arg(long, env = "TWOFOLD_BENCH_OFFSET", default_value_t = 12_500)]
    #[arg(value_parser = clap::value_parser!(u16).range(..15_000))]
    offset: u16,
}

impl Arguments {
    fn selects(&self, name: &str) -> bool {
        self.only.is_empty() || self.only.iter().any(|text| name.contains(text))
    }
}

/// Prints a line with the name and the count of each workload.
pub fn run(arguments: &Arguments) -> Result<Verdict, Failure> {
    match workloads::count_all(arguments)? {
        0 => Err(format!("--only: no workload name contains '{}'", arguments.only.join("' or '")).into()),
        _ => Ok(Verdict::Fine),
    }
}
