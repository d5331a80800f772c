//! Messages on standard error. Progress is one changing line on a terminal, and periodic lines otherwise.

use std::{
    fmt::Display,
    io::{IsTerminal, Write, stderr},
    time::{Duration, Instant},
};

const TERMINAL_INTERVAL: Duration = Duration::from_millis(250);
const LINE_INTERVAL: Duration = Duration::from_secs(5);
const ERASE_LINE: &str = "\r\x1b[K";
const QUOTED_BYTES_MAX: usize = 200;

/// Prints a line. A closed standard error must not end a migration.
pub fn note(text: &str) {
    _ = writeln!(stderr(), "{}{text}", if stderr().is_terminal() { ERASE_LINE } else { "" });
}

/// Arbitrary bytes, escaped as redis-cli reads them.
pub fn quoted(bytes: &[u8]) -> String {
    let (shown, rest) = bytes.split_at(bytes.len().min(QUOTED_BYTES_MAX));
    format!("\"{}\"{}", shown.escape_ascii(), if rest.is_empty() { "" } else { "..." })
}

pub fn key_name(db: impl Display, key: &[u8]) -> String {
    format!("key {} in database {db}", quoted(key))
}

pub struct Progress {
    is_terminal: bool,
    shown: Instant,
}

impl Progress {
    pub fn new() -> Progress {
        Progress { is_terminal: stderr().is_terminal(), shown: Instant::now() }
    }

    /// Shows the text if an update is due.
    pub fn show(&mut self, text: impl FnOnce() -> String) {
        let (interval, start, end) =
            if self.is_terminal { (TERMINAL_INTERVAL, ERASE_LINE, "") } else { (LINE_INTERVAL, "", "\n") };
        if self.shown.elapsed() >= interval {
            self.shown = Instant::now();
            _ = write!(stderr(), "{start}{}{end}", text());
        }
    }
}

impl Drop for Progress {
    fn drop(&mut self) {
        if self.is_terminal {
            _ = write!(stderr(), "{ERASE_LINE}");
        }
    }
}
