//! Reads that a worker in this process answers without a message. See `docs/internals/direct-reads.md`.
//!
//! A step sets such reads aside. The driver then calls [`Client::read_directly`], which sends those that the worker declines.

use std::{collections::VecDeque, mem, ops::Range};

use twofold_proto::{
    Durability,
    figure::{Figure, FigureKind},
    ids::{Epoch, WorkerId},
    limits::KEY_BYTES_MAX,
    link::{
        direct::{Attempt, DirectRead, LocalWorkers, Requests},
        links::LinkId,
    },
    message::{Kind, Life},
    operation::{LockMode, OperationKind, OperationRef},
    time::Time,
    wire::{Reader, Writer, put_block_with},
};

use super::{
    Client, Effect,
    calls::{Owner, Stage, Terms},
    cluster::Peer,
    dispatch::Address,
};
use crate::request::{Dependency, Operations};

/// A larger batch pays little for its message, and gains from prefetching and from several workers.
pub(super) const BATCH_MAX: u16 = u128::BITS as u16;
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
    /// The key reads of a batch: the link of each, its position, and the place of its bytes.
    keys: Vec<(LinkId, u16, Range<usize>)>,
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
        count("direct_reads_declined", "Indirect reads that would have waited or taken long", self.declined);
        count("direct_reads_busy", "Indirect reads that found their worker in use", self.busy);
    }
}

impl Client {
    /// Makes the client read directly from this data node. The driver must then call [`Client::read_directly`] after each step.
    pub fn set_local_node(&mut self, node: Life) {
        let (deferred, keys, request, reply) = Default::default();
        let direct =
            Direct { node, deferred, keys, request, reply, answered: 0, declined: 0, busy: 0, remote: 0 };
        self.direct = Some(Box::new(direct));
    }

    /// Whether every primary is in this process.
    pub fn has_only_local_primaries(&self) -> bool {
        !self.cluster.routes.used.is_empty()
            && self.cluster.routes.used.iter().all(|&link| self.local_worker(link).is_some())
    }

    /// Whether the steps since the last end of a turn have left nothing to send, as is usual after direct reads.
    #[inline]
    pub fn has_nothing_to_send(&self) -> bool {
        self.direct.is_some()
            && !self.links.has_dirty()
            && !self.snapshots.has_fresh()
            && !self.flushes.seals_all()
    }

    /// Runs the reads that the last step has set aside.
    #[inline(never)]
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
                    let answered = self.read_keys(batch, terms, &operations, workers);
                    if answered.count_ones() < operations.count.into() {
                        self.start_batch(batch, terms, &operations, answered);
                    }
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
        let Ok(address) = Address::of(call, self.cluster.view.number, &self.snapshots, &self.cluster.routes)
        else {
            return false;
        };
        let Some(direct) = &mut self.direct else { return false };
        let (link, kind) = (address.link(call.partition), call.work.kind());
        let kind = address.begin_read(kind, call.spread_from(), &mut direct.request);
        call.encode(slot, &mut direct.request);
        let accept = |client: &mut Client, kind, reply: &[u8], dependency: Option<Epoch>| {
            client.calls.get_mut(slot).stage = Stage::Sent(link);
            dependency.into_iter().for_each(|epoch| client.add_dependency(slot, epoch));
            client.on_worker_message(link, kind, reply).expect("a worker's reply fits its request");
            true
        };
        self.try_read((link, kind), None, workers, accept) > 0
    }

    /// Offers the key reads of a batch to their workers, each worker's at once. Returns a bit for each operation that is answered.
    fn read_keys(
        &mut self,
        batch: u32,
        Terms { within, policy, .. }: Terms,
        operations: &Operations,
        workers: &mut dyn LocalWorkers,
    ) -> u128 {
        let (Some(direct), Some(config)) = (&mut self.direct, &self.cluster.config) else { return 0 };
        let Ok(address) = Address::within(within, &self.snapshots, &self.cluster.routes) else { return 0 };
        let (mut keys, mut reader) =
            (mem::take(&mut direct.keys), Reader::new(&operations.bytes, "operations"));
        let offset = |reader: &Reader<'_>| operations.bytes.len() - reader.rest().len();
        for position in 0..operations.count {
            let start = offset(&reader);
            let Ok(operation) = OperationRef::parse_large(&mut reader) else {
                unreachable!("it was checked")
            };
            // The ordinary path reports what exceeds a limit.
            if (operation.kind, operation.lock) == (OperationKind::Read, LockMode::None)
                && operation.key.len().max(operation.body.len()) <= KEY_BYTES_MAX
            {
                keys.push((
                    address.link(operation.hash.partition(config.partitions)),
                    position,
                    start..offset(&reader),
                ));
            }
        }
        keys.sort_unstable_by_key(|&(link, position, _)| (link, position));
        let mut answered = 0;
        for reads in keys.chunk_by(|one, other| one.0 == other.0) {
            let (Some(direct), Ok(address)) =
                (&mut self.direct, Address::within(within, &self.snapshots, &self.cluster.routes))
            else {
                break;
            };
            let mut kind = Kind::ReadReq;
            for (.., bytes) in reads {
                put_block_with(&mut direct.request, |out| {
                    kind = address.begin_read(Kind::ReadReq, None, out);
                    // The reply needs no request number.
                    out.put_u32(0);
                    out.put(&operations.bytes[bytes.clone()]);
                });
            }
            let mut rest = reads.iter();
            self.try_read((reads[0].0, kind), Some(reads.len()), workers, |client, _, reply, epoch| {
                let (_, operation, bytes) = rest.next().expect("each answer has its request").clone();
                let mut dependency = Dependency::default();
                if let Some(epoch) = epoch.filter(|&epoch| !client.held.is_safe(epoch))
                    && policy.durability != Some(Durability::Memory)
                {
                    let is_durable = client.durability_of(policy, &operations.bytes[bytes]).is_disk();
                    dependency = Dependency { epoch, is_durable, ..dependency };
                }
                let (owner, result) = (Owner::Part { batch, operation }, &reply[size_of::<u32>()..]);
                let is_whole = client.tell_read(owner, result, dependency);
                answered |= u128::from(is_whole) << operation;
                is_whole
            });
        }
        keys.clear();
        self.direct.iter_mut().for_each(|direct| mem::swap(&mut direct.keys, &mut keys));
        answered
    }

    /// Offers [`Direct::request`], a step of a scan or so many `keys`, to the worker at the other end of a link. Passes each answer to
    /// `accept` with the epoch that they rest on, and returns the number of those that it takes.
    #[inline]
    fn try_read(
        &mut self,
        (link, kind): (LinkId, Kind),
        keys: Option<usize>,
        workers: &mut dyn LocalWorkers,
        mut accept: impl FnMut(&mut Client, Kind, &[u8], Option<Epoch>) -> bool,
    ) -> u64 {
        let (worker, asked) = (self.local_worker(link), keys.unwrap_or(1) as u64);
        let Some(direct) = &mut self.direct else { return 0 };
        let (session, view, catalog) =
            (self.setup.incarnation, self.cluster.view.number, self.catalog.version);
        let requests = if keys.is_some() { Requests::Keys } else { Requests::Step }(&direct.request);
        let (read, mut reply) =
            (DirectRead { session, view, catalog, kind, requests }, mem::take(&mut direct.reply));
        let (attempt, mut accepted) = (worker.map(|worker| workers.try_read(worker, &read, &mut reply)), 0);
        direct.request.clear();
        direct.request.shrink_to(SPARE_BYTES_MAX);
        if let Some(Attempt::Answered { kind, epoch, dependency }) = attempt {
            // As with a frame, no later commit of this client precedes what it has read.
            self.cluster.epoch = self.cluster.epoch.max(epoch);
            if let Some(Peer::Worker { epoch: heard, .. }) = self.peers.get_mut(&link) {
                *heard = epoch.max(*heard);
            }
            let mut answers = Reader::new(&reply, "direct reply");
            while !answers.is_empty() {
                let answer = answers.block().expect("a reply consists of blocks");
                accepted += u64::from(accept(self, kind, answer, dependency));
            }
        }
        if let Some(direct) = &mut self.direct {
            direct.answered += accepted;
            *match attempt {
                None => &mut direct.remote,
                Some(Attempt::Busy) => &mut direct.busy,
                Some(_) => &mut direct.declined,
            } += asked - accepted;
            reply.clear();
            reply.shrink_to(SPARE_BYTES_MAX);
            direct.reply = reply;
        }
        accepted
    }
}
