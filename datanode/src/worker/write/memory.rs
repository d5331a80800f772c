//! Admission of writes against `data_memory` and `transaction_memory`.

use twofold_proto::{
    error::{Error, ErrorCode},
    limits::TRANSACTION_BYTES_MAX,
    time::ClusterTime,
};
use twofold_storage::lock::LockKey;

use crate::worker::{
    Worker,
    participant::{LOCKED_KEY_BYTES, Local},
};

/// Transactions of up to this size may use twice the share, so that a large one cannot shut them out.
const SMALL_TRANSACTION_BYTES: usize = 256 << 10;

/// Whether a row may need more memory than the one that it replaces. Each is given as the size of its body and its expiry time.
#[inline]
pub(in crate::worker) fn may_grow(
    (bytes, expiry): (usize, ClusterTime),
    replaced: Option<(usize, ClusterTime)>,
) -> bool {
    replaced.is_none_or(|(old_bytes, old_expiry)| bytes > old_bytes || (expiry.0 != 0 && old_expiry.0 == 0))
}

impl Worker {
    /// Memory of the locks and pending versions of all transactions, and of the indexes on those.
    #[inline]
    pub(in crate::worker) fn transaction_bytes(&self) -> usize {
        self.cx.memory.pending_bytes()
            + self.participant.pending_index_bytes()
            + (self.participant.locks().len() + self.batches.len()) * LOCKED_KEY_BYTES
    }

    /// Whether a single write of so many bytes is clear of both limits, without any of their exceptions.
    #[inline]
    pub(super) fn has_ample_memory(&self, bytes: usize, index_units: Option<u16>) -> bool {
        self.transaction_bytes() + LOCKED_KEY_BYTES + bytes <= self.cx.memory.transaction_share()
            && index_units.is_none_or(|more| {
                self.cx.store.has_room(self.cx.demand(bytes + super::index_bytes(more)) as usize)
            })
    }

    /// Checks that a transaction may take so many more bytes.
    #[inline]
    pub(in crate::worker) fn check_transaction_memory(
        &self,
        local: &Local,
        bytes: usize,
    ) -> Result<(), Error> {
        let (share, own, all) =
            (self.cx.memory.transaction_share(), local.bytes + bytes, self.transaction_bytes() + bytes);
        if all <= share || (own <= SMALL_TRANSACTION_BYTES.min(share) && all <= share.saturating_mul(2)) {
            return Ok(());
        }
        let (code, subject) = match own > share / 2 {
            true => (ErrorCode::TooLarge, "the transaction's locks and writes"),
            false => (ErrorCode::Overloaded, "the locks and writes of open transactions"),
        };
        let text = format!(
            "{subject} exceed transaction_memory, of which a worker of node {} has {share} bytes",
            self.cx.own.node
        );
        Err(Error::new(code, text))
    }

    /// Checks that `row` can be stored. Its pending version takes `bytes`, and belongs to `local`.
    ///
    /// Clients retry `Overloaded` until their deadline, so it is only returned where waiting is likely to help.
    #[inline]
    pub(super) fn check_memory(
        &self,
        key: &LockKey<'_>,
        row: (ClusterTime, &[u8]),
        bytes: usize,
        local: &Local,
    ) -> Result<(), Error> {
        let fits_beside = |pending: usize| {
            // The buddies admit writes to their own partitions at the same time, and all of them are stored here.
            let reserved = (pending + bytes) * usize::from(self.cx.config.replicas);
            self.cx.store.has_room(reserved)
                || self.cx.store.reuses_room(key, row, reserved)
                || (pending + bytes <= TRANSACTION_BYTES_MAX && self.cx.store.can_replace(key, row, reserved))
        };
        if fits_beside(self.cx.memory.reserved_bytes()) {
            return Ok(());
        }
        let node = self.cx.own.node;
        if self.eviction.request_eviction(&self.cx, bytes) {
            let text = format!("node {node} is evicting rows to free data_memory");
            return Err(Error::new(ErrorCode::Overloaded, text));
        }
        if self.cold.request_spill(&self.cx, bytes) {
            let text = format!("node {node} is moving rows to disk to free data_memory");
            return Err(Error::new(ErrorCode::Overloaded, text));
        }
        let reserved_by =
            |local: &Local| local.partitions.iter().map(|here| here.reserved as usize).sum::<usize>();
        if !fits_beside(reserved_by(local)) {
            let text = match self.cx.store.is_out_of_ids() {
                true => format!("a worker of node {node} has run out of row IDs: run more workers"),
                false if self.cx.store.is_disk_table(key.table) => format!(
                    "data_memory of node {node} is exhausted; the keys, indexed columns and short rows of disk tables stay in memory"
                ),
                false => format!("data_memory of node {node} is exhausted"),
            };
            return Err(Error::new(ErrorCode::TableFull, text));
        }
        // A prepared transaction releases its reservation within a round trip. An open one may hold it for long.
        let open = self
            .participant
            .locals()
            .iter()
            .filter(|(_, local)| !local.prepared)
            .map(|(_, local)| reserved_by(local))
            .sum();
        Err(if fits_beside(open) {
            let text = format!("commits in flight have reserved the free data_memory of node {node}");
            Error::new(ErrorCode::Overloaded, text)
        } else {
            let text = format!(
                "data_memory of node {node} is exhausted, counting {open} bytes of open transactions"
            );
            Error::new(ErrorCode::TableFull, text)
        })
    }
}
