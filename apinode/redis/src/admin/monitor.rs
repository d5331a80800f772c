//! `MONITOR`: the commands that this API node runs.

use std::{
    fmt::{Display, Write},
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, Ordering},
    },
    time::SystemTime,
};

use twofold_apinode_common::lock;
use twofold_redis::{
    resp::Output,
    spec::{ADMIN, Class, Command},
};

use super::slowlog::visible_args;
use crate::{
    clients::Client,
    pubsub::{Message, Requires},
    stats::Stats,
};

/// A longer line is cut off.
const LINE_BYTES: usize = 1 << 20;

#[derive(Default)]
pub(crate) struct Monitors {
    clients: Mutex<Vec<Arc<Client>>>,
    /// Whether there are any, which spares commands the lock.
    is_active: AtomicBool,
}

impl Monitors {
    pub fn set(&self, client: &Arc<Client>, is_monitor: bool) {
        if std::mem::replace(&mut client.details().is_monitor, is_monitor) == is_monitor {
            return;
        }
        let mut clients = lock(&self.clients);
        clients.retain(|other| other.id != client.id);
        clients.extend(is_monitor.then(|| client.clone()));
        self.is_active.store(!clients.is_empty(), Ordering::Release);
    }

    /// Shows a command that is about to run. `source` is the client's address.
    #[inline]
    pub fn show(&self, db: u8, source: &dyn Display, command: &Command<'_>, stats: &Stats) {
        if self.is_active.load(Ordering::Acquire) && !command.spec.has(ADMIN) && command.spec.name != "config"
        {
            let (mut out, clients) = (Output::default(), lock(&self.clients));
            out.simple(&line(db, source, command));
            let requires = Requires::Monitoring((command.spec.class != Class::PubSub).then_some(db));
            let message = Message::encoded(out, requires, clients.len());
            clients.iter().for_each(|client| client.deliver(&message, stats));
        }
    }
}

#[cold]
fn line(db: u8, source: &dyn Display, command: &Command<'_>) -> String {
    let now = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
    let mut line = format!("{}.{:06} [{db} {source}]", now.as_secs(), now.subsec_micros());
    for word in visible_args(command) {
        let Some(room) = LINE_BYTES.checked_sub(line.len()) else { return line + " ..." };
        line += " \"";
        for &byte in word.iter().take(room) {
            // Writing to a string cannot fail.
            let _ = match byte {
                b'\'' => write!(line, "'"),
                0x07 => write!(line, "\\a"),
                0x08 => write!(line, "\\b"),
                _ => write!(line, "{}", byte.escape_ascii()),
            };
        }
        line += if word.len() > room { "...\"" } else { "\"" };
    }
    line
}
