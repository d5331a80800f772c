//! The data node's program.

use std::process::ExitCode;

use clap::Parser;
use twofold_datanode_server::Arguments;
use twofold_runtime::{EXIT_DO_NOT_RESTART, logging, panics, recorder};

fn main() -> ExitCode {
    twofold_docgen::run_if_requested::<Arguments>();
    let arguments = Arguments::parse();
    if let Err(error) = logging::init(arguments.log_format, &arguments.log) {
        eprintln!(
            "--log '{}': {error}; specify a level (info) or per-module levels (twofold_runtime=debug)",
            arguments.log
        );
        return ExitCode::from(EXIT_DO_NOT_RESTART);
    }
    recorder::install();
    panics::install();
    twofold_datanode_server::run(&arguments, None)
}
