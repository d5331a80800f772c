//! The parent process: starts the node, tells the management nodes when it ends, and starts it again.

use std::{
    env, fs::File, os::unix::process::CommandExt, process::Command, sync::Arc, thread, time::Duration,
};

use twofold_datanode::disk::INITIAL;
use twofold_proto::{
    ids::{Endpoint, Incarnation, NodeId, WorkerId},
    link::{Hello, PROTOCOL_VERSION},
    message::{GoneOrd, Kind, Life, put_control},
};
use twofold_runtime::{Credentials, angel, clock, resolver, send_once};

use crate::{
    Failure,
    arguments::Arguments,
    contacts::{self, Contacts},
    directory,
};

/// How long one management node is told.
const TELL_TIMEOUT: Duration = Duration::from_secs(2);

/// Runs until the node ends on purpose; returns the exit code.
pub fn run(arguments: &Arguments) -> Result<u8, Failure> {
    let _lock = directory::lock(&arguments.dir, "angel.lock")?;
    if arguments.initial {
        // It lasts until the node has been let in, however often it is started until then, and not for longer.
        File::create(arguments.dir.join(INITIAL))?.sync_all()?;
        contacts::forget(&arguments.dir)?;
    }
    let credentials = arguments.credentials().map_err(Failure::Setting)?;
    let config = Arc::new(contacts::learn_config(arguments, &credentials));
    arguments.section(&config)?;
    // Not looked up again: what is started anew is what then is at this path, so a new binary takes effect.
    let program = env::current_exe()?;
    let node = NodeId(arguments.id);
    // The child records online changes of the management nodes.
    let (dir, initial) = (arguments.dir.clone(), contacts::of(&config));
    let management = move || contacts::read(&dir).unwrap_or_else(|| initial.clone());
    let recipients = management.clone();
    let command = |incarnation: Incarnation| {
        // Reporting this child's exit must not have to wait for DNS.
        management().iter().for_each(|(_, address)| resolver::prefetch(&address.to_string()));
        let mut command = Command::new(&program);
        command.args(env::args_os().skip(1)).arg("--incarnation").arg(incarnation.to_string());
        // Out of reach of the terminal's signals: the angel passes them on, once.
        command.process_group(0);
        command
    };
    let options = arguments.clone();
    let tell = move |incarnation, status| {
        let how = format!("process terminated with {status}");
        // Others may be in their place by now.
        let credentials = options.credentials().unwrap_or_else(|_| credentials.clone());
        tell(&config.name, &recipients(), &credentials, &GoneOrd { life: Life { node, incarnation }, how });
    };
    Ok(angel::watch(command, tell)?)
}

/// Tells all management nodes that this life has ended.
fn tell(cluster: &str, management: &Contacts, credentials: &Credentials, gone: &GoneOrd) {
    let mut body = Vec::new();
    put_control(&mut body, gone);
    thread::scope(|scope| {
        for (id, address) in management {
            let hello = Hello {
                version: PROTOCOL_VERSION,
                cluster: cluster.into(),
                from: Endpoint::new(gone.life.node, WorkerId::ASIDE),
                incarnation: clock::incarnation(),
                to: Endpoint::node(*id),
                to_incarnation: Incarnation(0),
                received: 0,
            };
            let address = address.to_string();
            let body = &body;
            scope.spawn(move || {
                let send =
                    || send_once(&address, credentials, &hello, Kind::GoneOrd as u8, body, TELL_TIMEOUT);
                let known = resolver::resolve_blocking(&address, Duration::ZERO).ok();
                let told = send().or_else(|error| {
                    let has_moved = resolver::refresh_blocking(&address).ok() != known;
                    if has_moved { send() } else { Err(error) }
                });
                if let Err(error) = told {
                    tracing::warn!("could not report the node's exit to management node {id}: {error}");
                }
            });
        }
    });
}
