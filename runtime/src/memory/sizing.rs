//! How much memory each kind of node needs, in bytes.

/// One mebibyte.
pub const MIB: u64 = 1 << 20;
/// The lowest limit under which a management node starts.
pub const MANAGEMENT_NODE_MIN: u64 = 48 * MIB;
/// The lowest limit under which an API node starts.
pub const API_NODE_MIN: u64 = 96 * MIB;

/// The program, its angel, and redo waiting for the disk.
const DATA_NODE_BASE: u64 = 96 * MIB;
const PER_WORKER: u64 = 8 * MIB;
/// Rows being checkpointed, loaded or copied. These buffers hold no more than the data itself.
const ROW_BUFFERS_MAX: u64 = 128 * MIB;

/// What a full data node needs. An eighth of `data_memory` is allowed for fragmentation.
pub fn data_node(data_memory: u64, workers: u16) -> u64 {
    let fixed = DATA_NODE_BASE + PER_WORKER * u64::from(workers);
    data_memory.saturating_add(fixed + data_memory.min(ROW_BUFFERS_MAX) + data_memory / 8)
}

/// The largest `data_memory`, in whole MiB, for which a [`data_node`] fits in `limit`.
pub fn data_memory_max(limit: u64, workers: u16) -> u64 {
    let free = limit.saturating_sub(data_node(0, workers));
    let (small, large) = (free / 17 * 8, free.saturating_sub(ROW_BUFFERS_MAX) / 9 * 8);
    small.max(large) / MIB * MIB
}

/// The largest `transaction_memory` and `snapshot_memory` that fit in `limit` beside a full [`data_node`].
///
/// A commit needs about twice its transaction's memory, because of the buddy's write sets and the redo. The minimums are covered
/// by the node's fixed allowance.
pub fn transaction_and_snapshot_memory_max(limit: u64, data_memory: u64, workers: u16) -> (u64, u64) {
    let spare = limit.saturating_sub(data_node(data_memory, workers));
    ((spare / 3).max(32 * MIB), (spare / 4).max(16 * MIB))
}

/// The part of a combined node's `limit` that its frontends get: half of what a full [`data_node`] leaves. The other half is for
/// transactions and snapshots, and for a later increase of `data_memory`.
pub fn frontend_share(limit: u64, data_memory: u64, workers: u16) -> u64 {
    (limit.saturating_sub(data_node(data_memory, workers)) / 2).max(API_NODE_MIN)
}

/// How an API node divides its limit. The remainder is for the program, connections and allocator overhead.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ApiBudgets {
    /// Rows, keys and groups held by all SQL statements together.
    pub statements: usize,
    /// Requests in flight, per thread.
    pub requests: usize,
    /// Results not yet sent, per thread.
    pub results: usize,
}

impl ApiBudgets {
    /// The budgets under this limit. On many cores an even split would refuse a single large request, so each
    /// thread has a minimum that does not depend on their number.
    pub fn new(limit: u64, threads: u16) -> ApiBudgets {
        let size = |bytes| usize::try_from(bytes).unwrap_or(usize::MAX);
        let per_thread = limit / u64::from(threads.max(1));
        ApiBudgets {
            statements: size(limit / 4),
            requests: size((per_thread / 16).max((limit / 16).clamp(2 * MIB, 32 * MIB))),
            results: size((per_thread / 8).max((limit / 8).clamp(8 * MIB, 128 * MIB))),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn transactions_and_snapshots_get_only_what_the_data_leaves() {
        let most = |limit| transaction_and_snapshot_memory_max(limit * MIB, 1024 * MIB, 4);
        assert_eq!(most(1408), (32 * MIB, 16 * MIB));
        assert_eq!(most(1408 + 1536), (512 * MIB, 384 * MIB));
    }

    #[test]
    fn many_threads_still_have_room_for_a_large_request() {
        let budgets = ApiBudgets::new(1024 * MIB, 16);
        assert_eq!((budgets.requests, budgets.results), (32 << 20, 128 << 20));
    }

    #[test]
    fn the_largest_data_memory_fits_and_one_more_mebibyte_does_not() {
        for limit in (128..5000).map(|mib| mib * MIB) {
            let most = data_memory_max(limit, 4);
            assert!(data_node(most, 4) <= limit && limit < data_node(most + MIB, 4), "{limit}");
        }
        assert_eq!(data_memory_max(MIB, 4), 0);
        assert_eq!(data_node(1024 * MIB, 4), 1408 * MIB);
    }
}
