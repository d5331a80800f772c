//! Stands in for the commands that the quickstart's build omits, by building the full program when one of them is used.

use std::{env, os::unix::process::CommandExt, process};

use crate::{Failure, Verdict};

/// Builds `twofold-bench` with its default features, and runs it.
const SCRIPT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../scripts/bench");

/// Replaces this process, and so returns only on failure.
pub fn run() -> Result<Verdict, Failure> {
    let error = process::Command::new(SCRIPT)
        .args(env::args_os().skip(1))
        .env("TWOFOLD_PROFILE", "quick")
        .env_remove("TWOFOLD_PREBUILT")
        .exec();
    Err(format!("this build omits the command, and {SCRIPT} cannot build it: {error}").into())
}
