//! The memory limit of this process: that of its cgroup, or a lower one from the environment.

pub mod cgroup;
pub mod sizing;

use std::{env, fmt, fs, io, process, thread, time::Duration};

use sizing::MIB;

/// The environment variable that assigns a process its part of a shared cgroup.
pub const LIMIT_VARIABLE: &str = "TWOFOLD_MEMORY_LIMIT";
const WATCH_EVERY: Duration = Duration::from_millis(50);

/// A memory limit. It displays with its source.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Limit {
    /// Its size.
    pub bytes: u64,
    source: String,
}

impl Limit {
    /// The first `bytes` of it for the frontends of a combined node, and the rest for its data node.
    pub fn split(&self, bytes: u64) -> (Limit, Limit) {
        let part = |bytes, owner| Limit { bytes, source: format!("{owner} share of {self}") };
        (part(bytes, "the frontends'"), part(self.bytes.saturating_sub(bytes), "the data node's"))
    }
}

impl fmt::Display for Limit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} MiB ({})", self.bytes / MIB, self.source)
    }
}

/// The current limit, if there is one.
///
/// # Errors
/// If [`LIMIT_VARIABLE`] is not a size.
pub fn limit() -> Result<Option<Limit>, String> {
    let assigned = env::var_os(LIMIT_VARIABLE).filter(|text| !text.is_empty());
    let assigned = assigned.map(|text| parse(&text.to_string_lossy())).transpose()?;
    Ok(assigned.into_iter().chain(cgroup_limit()).min_by_key(|limit| limit.bytes))
}

/// Like [`limit`], for a node that needs at least `bytes`.
///
/// # Errors
/// Also if the limit is lower.
pub fn require(bytes: u64) -> Result<Option<Limit>, String> {
    match limit()? {
        Some(limit) if limit.bytes < bytes => {
            Err(format!("this node needs at least {} MiB, but its memory limit is {limit}", bytes / MIB))
        }
        limit => Ok(limit),
    }
}

fn parse(text: &str) -> Result<Limit, String> {
    let size = |(unit, bytes)| text.strip_suffix(unit)?.trim().parse::<u64>().ok()?.checked_mul(bytes);
    match [("MiB", MIB), ("GiB", MIB << 10), ("TiB", MIB << 20)].into_iter().find_map(size) {
        Some(bytes) => Ok(Limit { bytes, source: LIMIT_VARIABLE.into() }),
        None => Err(format!("{LIMIT_VARIABLE} is '{text}'; specify a size such as 512MiB or 4GiB")),
    }
}

fn cgroup_limit() -> Option<Limit> {
    // Of equal limits, the outermost is the one that the others inherit.
    let (directory, bytes) = cgroup::limits(None).into_iter().rev().min_by_key(|(_, bytes)| *bytes)?;
    Some(Limit { bytes, source: format!("cgroup {}", directory.display()) })
}

/// A size in proc_pid_status(5) of this process, in bytes.
pub(crate) fn status_bytes(field: &str) -> Option<u64> {
    let status = fs::read_to_string("/proc/self/status").ok()?;
    let kib = status.lines().find_map(|line| line.strip_prefix(field)?.trim().strip_suffix(" kB"))?;
    Some(kib.parse::<u64>().ok()? << 10)
}

/// A last resort for memory that no budget covers: logs an error with `advice` and exits when the process is about to
/// fill its cgroup. The kernel would stall it and then kill it without a word in its log.
///
/// # Errors
/// If no thread can be started.
pub fn exit_before_oom(advice: &'static str) -> io::Result<()> {
    let Some(mut limit) = cgroup_limit() else { return Ok(()) };
    let watch = move || {
        // The kernel can reclaim file pages, so only anonymous memory counts.
        while let Some(used) = status_bytes("RssAnon:") {
            let is_full = |limit: &Limit| used > limit.bytes - (limit.bytes / 16).min(256 * MIB);
            if is_full(&limit) {
                // The limit may have been raised or removed.
                let Some(current) = cgroup_limit() else { return };
                limit = current;
            }
            if is_full(&limit) {
                tracing::error!(
                    "out of memory: {} MiB in use, and the limit is {limit}; {advice}",
                    used / MIB
                );
                process::exit(1);
            }
            thread::sleep(WATCH_EVERY);
        }
    };
    thread::Builder::new().name("memory".into()).spawn(watch).map(drop)
}

/// Parses an option that is a number of bytes, with an optional binary unit.
pub fn parse_size(text: &str) -> Result<u64, String> {
    let units = [("KiB", 10), ("MiB", 20), ("GiB", 30), ("TiB", 40), ("", 0)];
    let bytes =
        |(unit, shift)| text.strip_suffix(unit)?.trim().parse::<u64>().ok()?.checked_mul(1u64 << shift);
    units.into_iter().find_map(bytes).ok_or_else(|| "specify a size such as 512KiB, 64MiB or 8GiB".into())
}
