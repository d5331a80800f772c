//! Stands in for the commands that the quickstart's build omits, by building the full program when one of them is used.

use std::{env, ffi::OsString, os::unix::process::CommandExt, process};

use clap::{Args, Subcommand};

use crate::{Failure, Verdict};

/// Builds `twofold-bench` with its default features, and runs it.
const SCRIPT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../scripts/bench");

#[derive(Debug, Subcommand)]
pub enum Command {
    /// Compares Twofold with other servers (compiled on first use)
    Compare(Forwarded),
    /// Runs TPC-H-derived and reporting queries (compiled on first use)
    Queries(Forwarded),
    /// Simulates clusters of many machines (compiled on first use)
    Scale(Forwarded),
}

#[derive(Debug, Args)]
#[command(disable_help_flag = true)]
pub struct Forwarded {
    #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
    arguments: Vec<OsString>,
}

/// Replaces this process, and so returns only on failure.
pub fn run() -> Result<Verdict, Failure> {
    let error = process::Command::new(SCRIPT)
        .args(env::args_os().skip(1))
        .env("TWOFOLD_PROFILE", "quick")
        .env_remove("TWOFOLD_PREBUILT")
        .exec();
    Err(format!("this build omits the command, and {SCRIPT} cannot build it: {error}").into())
}
