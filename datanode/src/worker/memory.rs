//! Admission of writes against `data_memory`.

use twofold_proto::{
    error::{Error, ErrorCode},
    limits::TRANSACTION_BYTES_MAX,
    time::ClusterTime,
};
use twofold_storage::lock::LockKey;

use super::Worker;

impl Worker {
    /// Checks that `row` can be stored. Its pending version takes `bytes`, and its transaction already has `own_bytes`
    /// pending at this worker.
    ///
    /// Clients retry `Overloaded` until their deadline, so it is only returned where waiting is likely to help.
    #[inline]
    pub(super) fn check_memory(
        &self,
        key: &LockKey<'_>,
        row: (ClusterTime, &[u8]),
        bytes: usize,
        own_bytes: usize,
    ) -> Result<(), Error> {
        let fits_beside = |pending: usize| {
            // The buddies admit writes to their own partitions at the same time, and all of them are stored here.
            let reserved = (pending + bytes) * usize::from(self.config.replicas);
            self.store.has_room(reserved)
                || self.store.reuses_room(key, row, reserved)
                || (pending + bytes <= TRANSACTION_BYTES_MAX && self.store.can_replace(key, row, reserved))
        };
        if fits_beside(self.pending_bytes) {
            return Ok(());
        }
        let node = self.own.node;
        if !fits_beside(own_bytes) {
            let text = match self.store.is_out_of_ids() {
                true => format!("a worker of node {node} has run out of row IDs: run more workers"),
                false => format!("data_memory of node {node} is exhausted"),
            };
            return Err(Error::new(ErrorCode::TableFull, text));
        }
        // A prepared transaction releases its reservation within a round trip. An open one may hold it for long.
        let open =
            self.locals.iter().filter(|(_, local)| !local.prepared).map(|(_, local)| local.bytes).sum();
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
