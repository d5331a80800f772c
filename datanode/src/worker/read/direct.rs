//! Direct reads. See `docs/internals/direct-reads.md`.
//!
//! They run the handlers of ordinary reads, and so make the same checks. Wherever a handler would wait, refuse, work for long or change
//! the worker, it returns without an answer instead.

use twofold_proto::{
    direct::{Attempt, DirectRead},
    message::Kind,
    time::Time,
};

use crate::worker::Worker;

/// The largest request, in bytes. Decoding a larger program would hold the worker up.
const REQUEST_BYTES_MAX: usize = 8 << 10;

impl Worker {
    /// Answers a read between two steps, or declines it. `now` must be sampled while no other thread can use the worker, because it
    /// proves the lease. This does not use the worker's links.
    #[doc(hidden)]
    pub fn try_read(&mut self, now: Time, read: &DirectRead<'_>, reply: &mut Vec<u8>) -> Attempt {
        let Some(client) = self.cx.peers.link_of(read.session) else { return Attempt::Declined };
        // The read may have overtaken the messages that announce the client's view and catalog.
        let is_current =
            read.view == self.cx.membership.view().number && read.catalog <= self.cx.tables.catalog_version();
        let is_read =
            matches!(read.kind, Kind::ReadReq | Kind::RangeReq | Kind::QueryReq | Kind::SnapshotReq);
        if !is_current || !is_read || read.body.len() > REQUEST_BYTES_MAX || self.access.restricts(client) {
            return Attempt::Declined;
        }
        #[cfg(feature = "mutations")]
        let now = if self.cx.mutated(crate::mutation::Mutation::DirectReadIgnoresLease) {
            self.cx.now
        } else {
            now
        };
        self.advance_clocks(now);
        self.idleness.note_read();

        let (counters, usage) = (self.cx.counters, (self.cx.pacing.usage(), self.query_scans.work()));
        self.cx.direct.begin(reply);
        let handled = self.on_client_message(client, read.kind, read.body);
        let answer = self.cx.direct.end(reply).filter(|_| handled.is_ok());
        debug_assert!(self.cx.tasks.is_empty() && self.cx.effects.is_empty(), "a direct read has left work");
        // Another thread has done this work, so it does not shorten the worker's next event-loop iteration.
        self.cx.pacing.restore_usage(usage.0);
        self.query_scans.restore_work(usage.1);
        self.cx.store.record_reads();
        let Some(kind) = answer else {
            self.cx.counters = counters;
            return Attempt::Declined;
        };
        self.cx.publish_epoch();
        Attempt::Answered(kind, self.cx.epoch)
    }
}
