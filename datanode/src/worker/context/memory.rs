//! Accounts for the memory of in-flight writes and statements.

use twofold_proto::{
    config::ClusterConfig,
    error::{Error, ErrorCode},
    ids::Endpoint,
    limits::TRANSACTION_BYTES_MAX,
};

use super::Context;

/// A worker's share of `transaction_memory` is at least this, or all of it, so that many workers do not make it tiny.
const SHARE_MIN: u64 = 32 << 20;
/// Bytes that a worker holds for statements under way: those that wait here, and the results of those of which it is the TC.
/// Some of the largest there are.
const STATEMENT_BYTES_MAX: usize = 8 * TRANSACTION_BYTES_MAX;
/// Rows are evicted while they and their indexes need more than this share of `data_memory`, give or take the bias.
pub(in crate::worker) const TARGET_PERCENT: u64 = 85;
/// Above this share, free cells are compacted into pages that rows of other sizes can use.
pub(in crate::worker) const COMPACTION_PERCENT: u64 = 91;
/// A transaction waits this far below the limit of writes, because its rows can be larger than its operations.
const MARGIN_PERCENT: u64 = 2;

/// The bytes that in-flight work holds. Whoever adds some removes the same number; `Worker::check` recounts them.
#[derive(Debug)]
pub(in crate::worker) struct Memory {
    /// Of all pending versions and batched writes.
    pending_bytes: usize,
    /// Of those that may need more `data_memory` than the rows that they replace.
    reserved_bytes: usize,
    /// Held for statements under way: for those that wait here, what they have yet to run and have found; the results of
    /// those of which the worker is the TC.
    statement_bytes: usize,
    /// This worker's share of `transaction_memory`.
    transaction_share: usize,
}

impl Memory {
    pub fn new(config: &ClusterConfig) -> Memory {
        let transaction_share = config.transaction_memory as usize;
        Memory { pending_bytes: 0, reserved_bytes: 0, statement_bytes: 0, transaction_share }
    }

    #[inline]
    pub fn add_pending(&mut self, bytes: usize, reserved: usize) {
        self.pending_bytes += bytes;
        self.reserved_bytes += reserved;
    }

    #[inline]
    pub fn remove_pending(&mut self, bytes: usize, reserved: usize) {
        self.pending_bytes -= bytes;
        self.reserved_bytes -= reserved;
    }

    #[inline]
    pub fn hold_for_statement(&mut self, bytes: usize) {
        self.statement_bytes += bytes;
    }

    #[inline]
    pub fn release_from_statement(&mut self, bytes: usize) {
        self.statement_bytes -= bytes;
    }

    #[inline]
    pub fn pending_bytes(&self) -> usize {
        self.pending_bytes
    }

    #[inline]
    pub fn reserved_bytes(&self) -> usize {
        self.reserved_bytes
    }

    #[inline]
    pub fn statement_bytes(&self) -> usize {
        self.statement_bytes
    }

    #[inline]
    pub fn transaction_share(&self) -> usize {
        self.transaction_share
    }
}

impl Context {
    /// Derives this worker's shares from the settings of the node.
    pub fn divide_memory(&mut self) {
        let workers = u64::from(self.node_workers());
        let whole = self.config.transaction_memory;
        self.memory.transaction_share = (whole / workers).max(whole.min(SHARE_MIN)) as usize;
        self.store.versions_mut().set_limit((self.config.snapshot_memory / workers) as usize);
    }

    pub fn memory_share(&self, percent: u64) -> u64 {
        self.store.data_memory() / 100 * percent
    }

    /// The memory that the pending writes and another of this size may need, including those of the buddies.
    pub fn demand(&self, bytes: usize) -> u64 {
        (self.memory.reserved_bytes() + bytes) as u64 * u64::from(self.config.replicas)
    }

    pub fn has_margin(&self, bytes: usize) -> bool {
        self.store.has_room((self.demand(bytes) + self.memory_share(MARGIN_PERCENT)) as usize)
    }

    /// Whether memory should be compacted for a write of this size.
    pub fn is_fragmented(&self, bytes: usize) -> bool {
        self.store.used_bytes() + self.demand(bytes) > self.memory_share(COMPACTION_PERCENT)
            && self.store.reclaimable_bytes() > self.memory_share(MARGIN_PERCENT)
    }
}

/// Whether a worker may hold so many bytes for statements under way.
pub(in crate::worker) fn check_statement_bytes(own: Endpoint, bytes: usize) -> Result<(), Error> {
    if bytes <= STATEMENT_BYTES_MAX {
        return Ok(());
    }
    let text = format!("in-flight statements hold {bytes} bytes on node {}", own.node);
    Err(Error::new(ErrorCode::Overloaded, text))
}
