//! How long it takes what clients ask for: counted for the metrics, and logged where it is long. Like the log itself there is one for
//! the process.

use std::{
    array,
    net::SocketAddr,
    sync::atomic::{AtomicU64, Ordering},
    time::{Duration, Instant},
};

use tokio::{runtime::Handle, time::sleep};
use twofold_proto::figure::{Figure, FigureKind, Times};

/// What gRPC's clients ask for, but for SQL.
pub static GRPC: Durations =
    Durations::new("grpc", "request_duration_seconds", "Duration of gRPC requests, excluding SQL");
/// HTTP requests, until their response begins.
pub static HTTP: Durations =
    Durations::new("http", "request_duration_seconds", "Time until an HTTP response begins");
/// Commands of memcached's clients that ran together.
pub static MEMCACHED: Durations =
    Durations::new("memcached", "batch_duration_seconds", "Duration of memcached command batches");
/// Redis commands that ran together, excluding blocking ones.
pub static REDIS: Durations =
    Durations::new("redis", "batch_duration_seconds", "Duration of Redis command batches");
/// SQL statements, however they have come.
pub static SQL: Durations = Durations::new("sql", "statement_duration_seconds", "Duration of SQL statements");

/// Operations that are logged in a second, at most.
const LINES_MAX: u64 = 10;
/// Bytes that are logged of what was asked for.
const TEXT_MAX: usize = 1024;

/// What takes longer is logged, in nanoseconds.
static SLOW_NS: AtomicU64 = AtomicU64::new(u64::MAX);
/// Slow operations in this second.
static SLOW: AtomicU64 = AtomicU64::new(0);

/// From now on what takes longer than this is logged; nothing if it is 0.
pub fn log_slow(past: Duration) {
    let past = if past.is_zero() { u64::MAX } else { past.as_nanos() as u64 };
    SLOW_NS.store(past, Ordering::Relaxed);
}

/// The time beyond which requests are logged, if any are.
pub fn slow_threshold() -> Option<Duration> {
    Some(SLOW_NS.load(Ordering::Relaxed)).filter(|&ns| ns != u64::MAX).map(Duration::from_nanos)
}

/// Tells how long all took.
pub fn figures(tell: &mut dyn FnMut(Figure)) {
    [&GRPC, &HTTP, &MEMCACHED, &REDIS, &SQL].into_iter().for_each(|durations| tell(durations.figure()));
}

/// A slow operation, as the log has it.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Slow {
    /// Who asked for it.
    pub user: Option<String>,
    /// From where.
    pub peer: Option<SocketAddr>,
    /// What it was, without its values.
    pub what: String,
    /// Operations on rows that it consists of.
    pub operations: Option<u64>,
    /// Rows that it gave, or changed.
    pub rows: Option<u64>,
    /// The code of its error. The message can quote values.
    pub error: Option<String>,
}

/// How long it took what clients ask for by one protocol.
#[derive(Debug)]
pub struct Durations {
    protocol: &'static str,
    name: &'static str,
    help: &'static str,
    counts: [AtomicU64; Times::BUCKETS],
    total_ns: AtomicU64,
}

impl Durations {
    const fn new(protocol: &'static str, name: &'static str, help: &'static str) -> Durations {
        let counts = [const { AtomicU64::new(0) }; Times::BUCKETS];
        Durations { protocol, name, help, counts, total_ns: AtomicU64::new(0) }
    }

    /// Something has ended that had begun then. What it was is asked only if it is logged.
    #[inline]
    pub fn ended(&self, began: Instant, what: impl FnOnce() -> Slow) {
        self.record(began.elapsed().as_nanos() as u64, None, what);
    }

    /// Like [`Durations::ended`], for a caller that has already read the clock. Unless the log is off, `limit_ns` replaces its threshold.
    #[inline]
    pub fn record(&self, ns: u64, limit_ns: Option<u64>, what: impl FnOnce() -> Slow) {
        self.counts[Times::bucket(ns)].fetch_add(1, Ordering::Relaxed);
        self.total_ns.fetch_add(ns, Ordering::Relaxed);
        let threshold = SLOW_NS.load(Ordering::Relaxed);
        if ns > limit_ns.unwrap_or(threshold) && threshold != u64::MAX && has_room() {
            self.log(ns, what());
        }
    }

    #[cold]
    fn log(&self, ns: u64, slow: Slow) {
        let Slow { user, peer, what, operations, rows, error } = slow;
        tracing::warn!(
            target: "slow",
            protocol = self.protocol,
            ms = ns / 1_000_000,
            user,
            peer = peer.map(tracing::field::display),
            operations,
            rows,
            error,
            what = &what[..what.floor_char_boundary(TEXT_MAX)],
        );
    }

    fn figure(&self) -> Figure {
        let load = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
        let kind = FigureKind::Histogram(array::from_fn(|bucket| load(&self.counts[bucket])));
        Figure { kind, ..Figure::gauge(self.protocol, self.name, self.help, load(&self.total_ns)) }
    }
}

/// Whether another line may be logged in this second. At its end the log says how many were not.
fn has_room() -> bool {
    let before = SLOW.fetch_add(1, Ordering::Relaxed);
    // Without a runtime the process is about to end.
    if before == 0
        && let Ok(runtime) = Handle::try_current()
    {
        runtime.spawn(async {
            sleep(Duration::from_secs(1)).await;
            let more = SLOW.swap(0, Ordering::Relaxed).saturating_sub(LINES_MAX);
            if more > 0 {
                tracing::warn!(target: "slow", more, "slow log entries suppressed: more than {LINES_MAX} in one second");
            }
        });
    }
    before < LINES_MAX
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_second_has_room_for_some_lines() {
        let had_room = (0..2 * LINES_MAX).filter(|_| has_room()).count() as u64;
        assert_eq!(had_room, LINES_MAX);
        while !has_room() {
            sleep(Duration::from_millis(20)).await;
        }
    }
}
