//! The clock and the randomness that NOW, RAND, RANDOM_BYTES and UUID use.

use std::{
    sync::{
        LazyLock,
        atomic::{AtomicU16, AtomicU64, Ordering},
    },
    time::{SystemTime, UNIX_EPOCH},
};

use twofold_client_driver::handle::Handle;
use twofold_expr::expression::function::Host;
use twofold_runtime::clock::random_seed;

/// Units of a UUID's time in a millisecond.
const TICKS_PER_MS: u64 = 10_000;

static NODE: LazyLock<u64> = LazyLock::new(random_seed);
/// The time of the next UUID, unless the clock is ahead of it.
static NEXT_TIME: AtomicU64 = AtomicU64::new(0);

static NODE_ID: AtomicU16 = AtomicU16::new(0);

/// Records the ID of this API node, which keeps its values of UUID_SHORT apart from those of other nodes.
pub fn set_node_id(id: u16) {
    NODE_ID.store(id, Ordering::Relaxed);
}

/// Microseconds since 1970, by this machine's clock.
pub fn now() -> i64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    i64::try_from(since.as_micros()).unwrap_or(i64::MAX)
}

/// This process.
#[derive(Debug)]
pub struct Process;

impl Host for Process {
    fn entropy(&self) -> u64 {
        random_seed()
    }

    fn wall_clock(&self) -> i64 {
        now()
    }

    fn uuid_time(&self) -> u64 {
        NEXT_TIME.fetch_max(Handle::now().0.saturating_mul(TICKS_PER_MS), Ordering::Relaxed);
        NEXT_TIME.fetch_add(1, Ordering::Relaxed)
    }

    fn uuid_node(&self) -> u64 {
        *NODE
    }

    fn node_id(&self) -> u16 {
        NODE_ID.load(Ordering::Relaxed)
    }
}
