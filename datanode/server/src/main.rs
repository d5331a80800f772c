//! The data node's program.

use std::process::ExitCode;

use clap::Parser;
use twofold_datanode_server::Arguments;
use twofold_runtime::logging;

fn main() -> ExitCode {
    twofold_docgen::run_if_requested::<Arguments>();
    twofold_runtime::files::create_privately();
    let arguments = Arguments::parse();
    if let Err(code) = logging::init_node(arguments.log_format, &arguments.log) {
        return code;
    }
    twofold_datanode_server::run(&arguments, None)
}
