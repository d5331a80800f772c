//! Direct reads. See `docs/internals/direct-reads.md`.
//!
//! They run the handlers of ordinary reads, and so make the same checks. Wherever a handler would wait, refuse, work for long or change
//! the worker, it returns without an answer instead.

use twofold_proto::{
    link::{
        direct::{Attempt, DirectRead, Requests},
        links::LinkId,
    },
    message::Kind,
    time::Time,
    wire::Reader,
};

use crate::worker::Worker;

/// The largest request, in bytes. Decoding a larger program would hold the worker up.
const REQUEST_BYTES_MAX: usize = 8 << 10;
/// Further keys are declined once so many bytes were read.
const KEYS_BYTES_MAX: u64 = 128 << 10;

impl Worker {
    /// Answers a read between two steps, or declines it. `now` must be sampled while no other thread can use the worker, because it
    /// proves the lease. This does not use the worker's links.
    pub fn try_read(&mut self, now: Time, read: &DirectRead<'_>, reply: &mut Vec<u8>) -> Attempt {
        let Some(client) = self.cx.peers.link_of(read.session) else { return Attempt::Declined };
        // The read may have overtaken the messages that announce the client's view and catalog.
        let is_current =
            read.view == self.cx.membership.view().number && read.catalog <= self.cx.tables.catalog_version();
        let is_read =
            matches!(read.kind, Kind::ReadReq | Kind::RangeReq | Kind::QueryReq | Kind::SnapshotReq);
        if !is_current || !is_read || self.access.restricts(client) {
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
        match read.requests {
            Requests::Step(body) if body.len() > REQUEST_BYTES_MAX => {}
            // A malformed request stays unanswered.
            Requests::Step(body) => _ = self.on_client_message(client, read.kind, body),
            Requests::Keys(blocks) => self.read_keys(client, read.kind, blocks),
        }
        let answer = self.cx.direct.end(reply);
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
        Attempt::Answered { kind, epoch: self.cx.epoch, dependency: self.cx.direct.dependency() }
    }

    #[inline]
    fn read_keys(&mut self, client: LinkId, kind: Kind, blocks: &[u8]) {
        let (mut reader, (_, commands)) = (Reader::new(blocks, "direct reads"), self.cx.pacing.usage());
        let bodies = std::iter::from_fn(|| (!reader.is_empty()).then(|| reader.block().ok()).flatten());
        let (mut asked, mut reads) = (0, self.cx.counters.reads);
        let mut goes_on = |worker: &mut Worker| {
            let is_answered = worker.cx.direct.answers() == asked;
            if !is_answered {
                // The ordinary path counts it.
                worker.cx.counters.reads = reads;
            }
            (asked, reads) = (asked + 1, worker.cx.counters.reads);
            is_answered
                && worker.cx.direct.bytes() as u64 + worker.cx.pacing.usage().1 - commands < KEYS_BYTES_MAX
        };
        self.on_direct_key_reads(
            client,
            kind,
            bodies.take_while(|body| body.len() <= REQUEST_BYTES_MAX),
            &mut goes_on,
        );
        goes_on(self);
    }
}
