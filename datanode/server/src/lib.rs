//! The data node's program. It is two processes: the angel, which the operator starts, and the node, which the angel starts and
//! restarts.
//!
//! This is a library only so that `twofold-apinode` can run a data node beside its frontends.

mod angel;
mod arguments;
mod contacts;
mod directory;
mod disk;
mod frontends;
mod latches;
mod memory;
mod node;
mod page_cache;
mod reserve;
mod row_reads;
mod scheduling;
mod shared_epoch;
mod vitals;
mod writer;

use std::process::ExitCode;

use twofold_runtime::{EXIT_DO_NOT_RESTART, EXIT_PORT_TAKEN};

pub use crate::{
    arguments::Arguments,
    frontends::{Frontends, Host, LocalNode},
    latches::Latches,
};

/// Why a process cannot go on.
#[derive(Debug)]
pub enum Failure {
    /// A wrong setting, which no restart mends.
    Setting(String),
    /// Somebody else listens on its port.
    PortTaken(String),
    /// The system did not give what was needed.
    System(String),
}

impl Failure {
    /// The failure to listen on a configured address.
    pub fn of_binding(error: std::io::Error) -> Failure {
        match error.kind() {
            std::io::ErrorKind::AddrInUse => Failure::PortTaken(error.to_string()),
            _ => Failure::Setting(error.to_string()),
        }
    }

    /// Logs it, and returns the process's exit code.
    pub fn report(self) -> ExitCode {
        let (text, code) = match self {
            Failure::Setting(text) => (text, EXIT_DO_NOT_RESTART),
            Failure::PortTaken(text) => (text, EXIT_PORT_TAKEN),
            Failure::System(text) => (text, 1),
        };
        tracing::error!("{text}");
        ExitCode::from(code)
    }
}

impl From<std::io::Error> for Failure {
    fn from(error: std::io::Error) -> Failure {
        Failure::System(error.to_string())
    }
}

/// Runs the angel or, if that has started this process, the node. With `frontends`, it is a combined node.
pub fn run(arguments: &Arguments, frontends: Option<Frontends>) -> ExitCode {
    let result = match arguments.incarnation {
        None => angel::run(arguments),
        Some(incarnation) => node::run(arguments, incarnation, frontends),
    };
    result.map_or_else(Failure::report, ExitCode::from)
}
