//! Failures, and the retrying of temporary ones.

use std::{
    fmt, io,
    thread::sleep,
    time::{Duration, Instant},
};

use twofold_redis::{fault::Fault, rdb};

use super::report;
use crate::client::Failure;

pub const RETRY_PAUSE: Duration = Duration::from_millis(250);

pub type Result<T, E = Stop> = std::result::Result<T, E>;

#[derive(Clone, Debug)]
pub enum Stop {
    /// A new connection may succeed. The outcome of the last request is unknown.
    Temporary(String),
    /// A server replied with an error.
    Refused(String),
    Permanent(String),
}

pub fn fail<T>(text: impl Into<String>) -> Result<T> {
    Err(Stop::Permanent(text.into()))
}

impl Stop {
    /// Names the subject of the failure.
    pub fn about(mut self, subject: &str) -> Stop {
        let (Stop::Temporary(text) | Stop::Refused(text) | Stop::Permanent(text)) = &mut self;
        *text = format!("{subject}: {text}");
        self
    }
}

impl fmt::Display for Stop {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (Stop::Temporary(text) | Stop::Refused(text) | Stop::Permanent(text)) = self;
        f.write_str(text)
    }
}

impl std::error::Error for Stop {}

impl From<Stop> for Failure {
    fn from(stop: Stop) -> Failure {
        Failure(stop.to_string())
    }
}

impl From<String> for Stop {
    fn from(text: String) -> Stop {
        Stop::Permanent(text)
    }
}

/// For temporary files. A connection converts its own errors.
impl From<io::Error> for Stop {
    fn from(error: io::Error) -> Stop {
        error.downcast().unwrap_or_else(|error| {
            format!("cannot use temporary files in {} (TMPDIR): {error}", std::env::temp_dir().display())
                .into()
        })
    }
}

impl From<rdb::Error> for Stop {
    fn from(error: rdb::Error) -> Stop {
        error.to_string().into()
    }
}

impl From<Fault> for Stop {
    fn from(fault: Fault) -> Stop {
        fault.text().trim_start_matches("ERR ").to_owned().into()
    }
}

/// A run of consecutive failures.
#[derive(Default)]
pub struct Outage(Option<Instant>);

impl Outage {
    /// Returns the failure, unless it is temporary and the outage is shorter than `patience`.
    pub fn tolerate(&mut self, stop: Stop, patience: Duration) -> Result<()> {
        let is_first = self.0.is_none();
        if !matches!(stop, Stop::Temporary(_))
            || self.0.get_or_insert_with(Instant::now).elapsed() >= patience
        {
            return Err(stop);
        }
        if is_first {
            report::note(&format!("{stop}; retrying for {} s", patience.as_secs()));
        }
        Ok(())
    }
}

/// Repeats `attempt` while it fails temporarily, for up to `patience` after its first failure.
pub fn retry<T>(patience: Duration, mut attempt: impl FnMut() -> Result<T>) -> Result<T> {
    let mut outage = Outage::default();
    loop {
        match attempt() {
            Ok(value) => return Ok(value),
            Err(stop) => outage.tolerate(stop, patience)?,
        }
        sleep(RETRY_PAUSE);
    }
}
