//! Reads that a worker in this process answers without a message. See `docs/internals/direct-reads.md`.
//!
//! A step sets such reads aside. The driver then calls [`Client::read_directly`], which sends those that the worker declines.

use std::{collections::VecDeque, mem};

use twofold_proto::{
    direct::{Attempt, DirectRead, LocalWorkers},
    figure::{Figure, FigureKind},
    ids::WorkerId,
    limits::KEY_BYTES_MAX,
    links::LinkId,
    message::{Kind, Life},
    operation::{LockMode, OperationKind, OperationRef},
    time::Time,
    wire::Writer,
};

use super::{
    Client, Effect,
    calls::{Stage, Terms, Within},
    cluster::Peer,
    dispatch::Address,
};
use crate::request::Operations;

/// A larger batch pays little for its message, and gains from prefetching and from several workers.
pub(super) const BATCH_MAX: u16 = 128;
/// Larger buffers are not kept between reads.
const SPARE_BYTES_MAX: usize = 128 << 10;

/// What a step has set aside.
#[derive(Debug)]
pub(super) enum Deferred {
    /// A new call of a scan.
    Call(u32),
    /// The operations of a new batch.
    Batch(u32, Terms, Operations),
}

/// The state of a client whose process has a data node.
#[derive(Debug)]
pub(super) struct Direct {
    node: Life,
    pub deferred: VecDeque<Deferred>,
    request: Vec<u8>,
    reply: Vec<u8>,
    answered: u64,
    declined: u64,
    busy: u64,
    remote: u64,
}

impl Direct {
    pub fn figures(&self, report: &mut dyn FnMut(Figure)) {
        let mut count = |name, help, value| {
            report(Figure { kind: FigureKind::Counter, ..Figure::gauge("client", name, help, value) });
        };
        count("direct_reads", "Reads and scan steps that were answered without a message", self.answered);
        let help = "Reads and scan steps of a combined node that were sent as messages instead";
        count("indirect_reads", help, self.declined + self.busy + self.remote);
        count(
            "direct_reads_declined",
            "Of those, the ones that would have waited or taken long",
            self.declined,
        );
        count("direct_reads_busy", "Of those, the ones that found their worker in use", self.busy);
    }
}

impl Client {
    /// Makes the client read directly from this data node. The driver must then call [`Client::read_directly`] after each step.
    #[doc(hidden)]
    pub fn set_local_node(&mut self, node: Life) {
        let (deferred, request, reply) = Default::default();
        let direct = Direct { node, deferred, request, reply, answered: 0, declined: 0, busy: 0, remote: 0 };
        self.direct = Some(Box::new(direct));
    }

    /// Whether every primary is in this process.
    #[doc(hidden)]
    pub fn has_only_local_primaries(&self) -> bool {
        !self.routes.used.is_empty() && self.routes.used.iter().all(|&link| self.local_worker(link).is_some())
    }

    /// Whether the steps since the last end of a turn have left nothing to send, as is usual after direct reads.
    #[doc(hidden)]
    #[inline]
    pub fn has_nothing_to_send(&self) -> bool {
        self.direct.is_some() && !self.links.has_dirty() && !self.snapshots.has_fresh() && !self.seal_all
    }

    /// Runs the reads that the last step has set aside.
    #[doc(hidden)]
    pub fn read_directly(&mut self, now: Time, workers: &mut dyn LocalWorkers, effects: &mut Vec<Effect>) {
        if self.direct.as_ref().is_none_or(|direct| direct.deferred.is_empty()) {
            return;
        }
        self.now = self.now.max(now);
        mem::swap(&mut self.effects, effects);
        while let Some(deferred) = self.direct.as_mut().and_then(|direct| direct.deferred.pop_front()) {
            match deferred {
                Deferred::Call(slot) if !self.read_step(slot, workers) => self.send_call(slot),
                Deferred::Call(_) => {}
                Deferred::Batch(batch, terms, operations) => {
                    self.start_batch(batch, terms, &operations, Some(workers));
                }
            }
            self.run_jobs();
        }
        self.end_step(effects);
    }

    fn local_worker(&self, link: LinkId) -> Option<WorkerId> {
        let (link, own) = (self.links.get(link)?, self.direct.as_ref()?.node);
        (link.peer().node == own.node && link.incarnation() == own.incarnation).then(|| link.peer().worker)
    }

    /// Returns whether the step of a scan is answered.
    fn read_step(&mut self, slot: u32, workers: &mut dyn LocalWorkers) -> bool {
        let call = self.calls.get(slot);
        let Ok(address) = Address::of(call, self.view.number, &self.snapshots, &self.routes) else {
            return false;
        };
        let Some(direct) = &mut self.direct else { return false };
        let (link, kind) = (address.link(call.partition), call.work.kind());
        direct.request.clear();
        let kind = address.begin_read(kind, call.spread_from(), &mut direct.request);
        call.encode(slot, &mut direct.request);
        self.try_read(link, kind, workers, |client, kind, reply| {
            client.calls.get_mut(slot).stage = Stage::Sent(link);
            client.on_worker_message(link, kind, reply).expect("a worker's reply fits its request");
            true
        })
    }

    /// Returns whether the operation was a read, and is answered. `accept` takes the result, or rejects it.
    #[inline]
    pub(super) fn read_key(
        &mut self,
        operation: &OperationRef<'_>,
        within: Within,
        workers: &mut dyn LocalWorkers,
        accept: impl FnOnce(&mut Client, &[u8]) -> bool,
    ) -> bool {
        let (Some(direct), Some(config)) = (&mut self.direct, &self.config) else { return false };
        let Ok(address) = Address::within(within, &self.snapshots, &self.routes) else { return false };
        // The ordinary path reports what exceeds a limit.
        if operation.kind != OperationKind::Read
            || operation.key.len().max(operation.body.len()) > KEY_BYTES_MAX
        {
            return false;
        }
        let link = address.link(operation.hash.partition(config.partitions));
        direct.request.clear();
        let kind = address.begin_read(Kind::ReadReq, None, &mut direct.request);
        // The reply needs no request number. Alone, a read that locks sees no more than one that does not.
        direct.request.put_u32(0);
        OperationRef { lock: LockMode::None, ..*operation }.encode(&mut direct.request);
        self.try_read(link, kind, workers, |client, _, reply| accept(client, &reply[size_of::<u32>()..]))
    }

    /// Offers [`Direct::request`] to the worker at the other end of a link, and passes its reply to `accept`.
    #[inline]
    fn try_read(
        &mut self,
        link: LinkId,
        kind: Kind,
        workers: &mut dyn LocalWorkers,
        accept: impl FnOnce(&mut Client, Kind, &[u8]) -> bool,
    ) -> bool {
        let worker = self.local_worker(link);
        let Some(direct) = &mut self.direct else { return false };
        let Some(worker) = worker else {
            direct.remote += 1;
            return false;
        };
        let (session, view, catalog) = (self.setup.incarnation, self.view.number, self.catalog.version);
        let read = DirectRead { session, view, catalog, kind, body: &direct.request };
        let mut reply = mem::take(&mut direct.reply);
        let attempt = workers.try_read(worker, &read, &mut reply);
        let is_answered = match attempt {
            Attempt::Answered(kind, epoch) => {
                // As with a frame, no later commit of this client precedes what it has read.
                self.epoch = self.epoch.max(epoch);
                if let Some(Peer::Worker { epoch: heard, .. }) = self.peers.get_mut(&link) {
                    *heard = epoch.max(*heard);
                }
                accept(self, kind, &reply)
            }
            Attempt::Declined | Attempt::Busy => false,
        };
        if let Some(direct) = &mut self.direct {
            *match attempt {
                _ if is_answered => &mut direct.answered,
                Attempt::Busy => &mut direct.busy,
                _ => &mut direct.declined,
            } += 1;
            reply.clear();
            reply.shrink_to(SPARE_BYTES_MAX);
            direct.request.clear();
            direct.request.shrink_to(SPARE_BYTES_MAX);
            direct.reply = reply;
        }
        is_answered
    }
}
