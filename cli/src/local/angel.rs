//! The angel of a local cluster's API or management node. It does what systemd does for an installed node.
//!
//! `twofold --angel PROGRAM ARGUMENT…` restarts the program after a crash. Its child is
//! `twofold --child-of PID PROGRAM ARGUMENT…`, which arranges to die with the angel and then becomes the program.

use std::{
    env,
    ffi::OsString,
    io,
    os::unix::process::{CommandExt, parent_id},
    path::Path,
    process::{self, Command, ExitCode},
};

use twofold_runtime::{EXIT_DO_NOT_RESTART, angel, logging};

use super::process::Process;

const ANGEL: &str = "--angel";
const CHILD: &str = "--child-of";

/// A command that runs a program under an angel. Further arguments go to the program.
pub fn command(program: &Path) -> io::Result<Command> {
    let mut command = Command::new(env::current_exe()?);
    command.arg(ANGEL).arg(program);
    Ok(command)
}

/// Whether a process is such an angel. Older releases start these nodes without one.
pub fn is_angel(process: &Process) -> bool {
    process.option(ANGEL).is_some()
}

/// Acts as an angel or as its child if the command line says so, and returns the exit code.
pub fn run_if_requested() -> Option<ExitCode> {
    let arguments: Vec<OsString> = env::args_os().skip(1).collect();
    let result = match &arguments[..] {
        [role, node @ ..] if role == ANGEL && !node.is_empty() => watch(node),
        [role, angel, program, options @ ..] if role == CHILD => Err(become_node(angel, program, options)),
        _ => return None,
    };
    Some(ExitCode::from(result.unwrap_or_else(|error| {
        eprintln!("twofold: cannot start the node: {error}");
        EXIT_DO_NOT_RESTART
    })))
}

fn watch(node: &[OsString]) -> io::Result<u8> {
    let format = env::var("TWOFOLD_LOG_FORMAT").ok().and_then(|format| format.parse().ok());
    let filter = env::var("TWOFOLD_LOG").unwrap_or_else(|_| "info".into());
    // The node reports invalid settings.
    let _ = logging::init(format.unwrap_or_default(), &filter);
    angel::restart_after_crashes(|| {
        // This path remains valid when an upgrade replaces the file.
        let mut command = Command::new("/proc/self/exe");
        command.arg(CHILD).arg(process::id().to_string()).args(node);
        command
    })
}

/// Returns only if it fails.
fn become_node(angel: &OsString, program: &OsString, options: &[OsString]) -> io::Error {
    match angel::die_with_parent() {
        Ok(()) if *angel == *parent_id().to_string() => Command::new(program).args(options).exec(),
        Ok(()) => io::Error::other("its angel has exited"),
        Err(error) => error,
    }
}
