//! A script's text, digest and shebang line.

use std::sync::atomic::{AtomicU32, Ordering};

use ring::digest::{SHA1_FOR_LEGACY_USE_ONLY, digest};
use twofold_redis::fault::{Fault, Result};

use super::limits::{FIBER_SOURCE_BYTES, SOURCE_BYTES};

/// After a script has outgrown a fiber, this many of its runs do not try one.
const THREAD_RUNS: u32 = 16;

/// A script with a valid shebang line, or none. It may still fail to compile.
pub struct Script {
    /// The SHA-1 digest of `text`, in lower-case hexadecimal.
    pub sha: String,
    /// Its source.
    pub text: Vec<u8>,
    /// Whether the shebang line allows writes, if there is one.
    pub declares_writes: Option<bool>,
    code_start: usize,
    /// How many more runs take a thread at once.
    thread_runs: AtomicU32,
}

impl Script {
    /// Reads the shebang line of a script, and computes its digest.
    pub fn parse(text: &[u8]) -> Result<Script> {
        check_length(text)?;
        let (mut code_start, mut declares_writes) = (0, None);
        if text.starts_with(b"#!") {
            code_start = memchr::memchr(b'\n', text).ok_or(Fault::reply("ERR Invalid script shebang"))?;
            declares_writes = Some(allows_writes(&String::from_utf8_lossy(&text[..code_start]))?);
        }
        Ok(Script {
            sha: sha1_hex(text),
            text: text.to_vec(),
            declares_writes,
            code_start,
            thread_runs: 0.into(),
        })
    }

    /// Whether its next run should take place on the connection's own thread.
    pub fn suits_fiber(&self) -> bool {
        self.text.len() <= FIBER_SOURCE_BYTES && self.thread_runs.load(Ordering::Relaxed) == 0
    }

    /// Records that a run was too long or too large for a fiber.
    pub fn record_outgrown_fiber(&self) {
        self.thread_runs.store(THREAD_RUNS, Ordering::Relaxed);
    }

    /// Records a run on an interpreter thread.
    pub fn record_thread_run(&self) {
        self.thread_runs.store(self.thread_runs.load(Ordering::Relaxed).saturating_sub(1), Ordering::Relaxed);
    }

    /// The Lua code. It keeps the shebang's line break, so that line numbers are those of the text.
    pub fn code(&self) -> &[u8] {
        &self.text[self.code_start..]
    }
}

pub(super) fn check_length(text: &[u8]) -> Result<()> {
    if text.len() > SOURCE_BYTES {
        return Err(Fault::reply(format!("ERR script exceeds the limit of {} KiB", SOURCE_BYTES >> 10)));
    }
    Ok(())
}

pub(super) fn sha1_hex(bytes: &[u8]) -> String {
    let digest = digest(&SHA1_FOR_LEGACY_USE_ONLY, bytes);
    let digits = digest.as_ref().iter().flat_map(|byte| [byte >> 4, byte & 15]);
    digits.filter_map(|digit| char::from_digit(digit.into(), 16)).collect()
}

fn allows_writes(shebang: &str) -> Result<bool> {
    let refuse = |problem: &str, word: &str| Err(Fault::reply(format!("ERR {problem}: {word:.128}")));
    let mut words = shebang.split_ascii_whitespace();
    if let Some(engine) = words.next().filter(|engine| *engine != "#!lua") {
        return refuse("Unexpected engine in script shebang", engine);
    }
    let mut writes = true;
    for option in words {
        let Some(flags) = option.strip_prefix("flags=") else {
            return refuse("Unknown lua shebang option", option);
        };
        for flag in flags.split_terminator(',') {
            match flag {
                "no-writes" => writes = false,
                // These concern checks that Redis makes before a script starts and Twofold does not.
                "allow-oom" | "allow-stale" | "no-cluster" | "allow-cross-slot-keys" => {}
                _ => return refuse("Unexpected flag in script shebang", flag),
            }
        }
    }
    Ok(writes)
}
