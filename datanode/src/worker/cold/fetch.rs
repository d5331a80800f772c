//! Reads of row files, and the requests that wait for them.
//!
//! A request that lacks a row has no effect. It *pins* all cold rows that it has met, and runs again from its start once they
//! are in memory. It thereby rechecks the lease, the primary and the versions, and cannot lose a row to eviction in between.

use std::collections::{BTreeMap, VecDeque, btree_map::Entry};

use smallvec::SmallVec;
use twofold_proto::{error::Error, ids::TransactionId, link::links::LinkId, message::Kind};
use twofold_storage::{
    cold::Address,
    store::{RowHandle, Store},
};

use super::{
    Cold,
    repair::{Repair, answer_repair},
};
use crate::{
    disk::{RowRead, RowReadResult},
    worker::{
        Effect, Worker,
        context::{BYTES_PER_UNIT, Context, ROW_WORK, check_statement_bytes},
        participant::Wait,
        read::SnapshotRef,
    },
};

/// The memory of a fetch besides its row, roughly.
const FETCH_OVERHEAD: usize = 256;
/// Fetched rows take at most one part in this many of `data_memory`, beside the rows of one request.
const MEMORY_SHARE: u64 = 16;

/// What runs again when its rows have been fetched.
#[derive(Debug)]
pub(in crate::worker) enum Waiter {
    /// `pin` is the snapshot of a step of a query scan.
    Request {
        client: LinkId,
        kind: Kind,
        snapshot: Option<SnapshotRef>,
        body: Vec<u8>,
    },
    Statement {
        slot: u32,
        transaction: TransactionId,
    },
    Copy(LinkId),
    Compaction,
    Scrub,
}

#[derive(Debug)]
struct Waiting {
    waiter: Waiter,
    pins: SmallVec<[u64; 1]>,
    /// How many of them are unfinished.
    left: usize,
}

#[derive(Debug)]
pub(super) enum State {
    /// With the buddies that need the row for a repair, and the IDs of their fetches.
    Reading(Vec<(LinkId, u64)>),
    Repairing(Box<Repair>),
    Finished(Result<(), Error>),
}

#[derive(Debug)]
pub(super) struct Fetch {
    pub stub: RowHandle,
    pub state: State,
    pins: usize,
    /// The tickets that wait for it.
    tickets: SmallVec<[u64; 1]>,
    /// Whether the row enters the row cache when its last pin goes.
    promotes: bool,
}

#[derive(Debug, Default)]
pub(super) struct Fetches {
    /// By [`fetch_id`].
    pub(super) all: BTreeMap<u64, Box<Fetch>>,
    bytes: usize,
    /// By ticket.
    waiting: BTreeMap<u64, Waiting>,
    ready: VecDeque<u64>,
    /// Tickets that hold no pins, and wait for `bytes` to fall.
    queued: VecDeque<u64>,
    bytes_max: usize,
    /// The size of the pins of the waiter that is running again.
    resumed_bytes: Option<usize>,
    /// The size of the waiting requests themselves.
    request_bytes: usize,
}

fn fetch_id(address: Address) -> u64 {
    u64::from(address.file) << 32 | u64::from(address.offset)
}

fn memory_of(stub: &RowHandle) -> usize {
    stub.address().length as usize + FETCH_OVERHEAD
}

impl Fetches {
    /// The number of waiters.
    #[inline]
    pub fn len(&self) -> usize {
        self.waiting.len()
    }

    #[inline]
    pub fn has_ready(&self) -> bool {
        !self.ready.is_empty() || !self.queued.is_empty() && self.bytes <= self.bytes_max
    }

    pub fn needs_file(&self, file: u32) -> bool {
        self.all.range(u64::from(file) << 32..).next().is_some_and(|(id, _)| id >> 32 == u64::from(file))
    }

    /// The fetch of a row. A new one adds its read to `reads`.
    pub(super) fn of(&mut self, stub: RowHandle, reads: &mut Vec<RowRead>) -> &mut Fetch {
        let address @ Address { file, offset, length, .. } = stub.address();
        self.all.entry(fetch_id(address)).or_insert_with_key(|&id| {
            self.bytes += memory_of(&stub);
            reads.push(RowRead { id, file, offset, length });
            let state = State::Reading(Vec::new());
            Box::new(Fetch { stub, state, pins: 0, tickets: SmallVec::new(), promotes: false })
        })
    }
}

impl Cold {
    /// Ends a client's request that may have met cold rows. If it lacked any, it has not been answered, and will run again.
    #[inline]
    pub fn finish_read(
        &mut self,
        cx: &mut Context,
        client: LinkId,
        (kind, snapshot, body): (Kind, Option<SnapshotRef>, &[u8]),
        promotes: impl FnOnce(&Store) -> bool,
    ) -> Result<(), Error> {
        if !cx.store.has_accesses() {
            return Ok(());
        }
        if cx.direct.is_active() {
            let promotes = promotes(&cx.store);
            cx.store.take_accesses(promotes);
            return Ok(());
        }
        self.await_rows(cx, promotes(&cx.store), || Waiter::Request {
            client,
            kind,
            snapshot,
            body: body.to_vec(),
        })
        .map(drop)
    }

    /// Ends a reader. Returns a ticket if it lacked rows, or an error if the first of them is lost. With `promotes`, its rows
    /// count as used.
    #[inline(never)]
    pub fn await_rows(
        &mut self,
        cx: &mut Context,
        promotes: bool,
        waiter: impl FnOnce() -> Waiter,
    ) -> Result<Option<u64>, Error> {
        let accesses = cx.store.take_accesses(promotes);
        let Some(missing) = accesses.missing else { return Ok(None) };
        let fetches = &mut self.fetches;
        if let Some(State::Finished(Err(error))) =
            fetches.all.get(&fetch_id(missing)).map(|fetch| &fetch.state)
        {
            return Err(error.clone());
        }
        fetches.bytes_max =
            cx.spill_limits.fetched_bytes_max.min((cx.store.data_memory() / MEMORY_SHARE) as usize);
        // A request's own pins do not count, so one that needs more than the limit gets its turn when it is alone.
        let is_admitted = match fetches.resumed_bytes {
            Some(own) => fetches.bytes - own <= fetches.bytes_max,
            None => fetches.bytes <= fetches.bytes_max && fetches.queued.is_empty(),
        };
        let waiter = waiter();
        if let Waiter::Request { client, body, .. } = &waiter {
            check_statement_bytes(cx.own, fetches.request_bytes + body.len())?;
            fetches.request_bytes += body.len();
            cx.peers.opened(*client, 1);
        }
        Ok(Some(self.fetch(cx, waiter, is_admitted.then_some(accesses.stubs), promotes)))
    }

    /// Pins rows for a waiter, or queues it if `stubs` is `None`. Returns its ticket.
    pub(super) fn fetch(
        &mut self,
        cx: &mut Context,
        waiter: Waiter,
        stubs: Option<Vec<RowHandle>>,
        promotes: bool,
    ) -> u64 {
        let (ticket, fetches, is_queued) = (cx.ticket(), &mut self.fetches, stubs.is_none());
        let (mut waiting, mut reads) = (Waiting { waiter, pins: SmallVec::new(), left: 0 }, Vec::new());
        let mut stubs = stubs.unwrap_or_default();
        stubs.sort_by_cached_key(|stub| fetch_id(stub.address()));
        stubs.dedup_by_key(|stub| stub.address());
        for stub in stubs {
            waiting.pins.push(fetch_id(stub.address()));
            let fetch = fetches.of(stub, &mut reads);
            fetch.pins += 1;
            fetch.promotes |= promotes;
            if !matches!(fetch.state, State::Finished(_)) {
                fetch.tickets.push(ticket);
                waiting.left += 1;
            }
        }
        if waiting.left == 0 {
            if is_queued { &mut fetches.queued } else { &mut fetches.ready }.push_back(ticket);
        }
        fetches.waiting.insert(ticket, waiting);
        self.start_reads(cx, reads);
        ticket
    }

    pub(super) fn start_reads(&mut self, cx: &mut Context, reads: Vec<RowRead>) {
        if !reads.is_empty() {
            self.counts.reads += reads.len() as u64;
            self.counts.read_bytes += reads.iter().map(|read| u64::from(read.length)).sum::<u64>();
            cx.effects.push(Effect::ReadRows(reads));
        }
    }

    pub(super) fn finish_fetch(&mut self, cx: &mut Context, id: u64, result: Result<&[u8], Error>) {
        let Fetches { all, waiting, ready, .. } = &mut self.fetches;
        let fetch = all.get_mut(&id).expect("it is unfinished");
        fetch.state = State::Finished(result.map(|body| cx.store.add_fetched(&fetch.stub, body)));
        for ticket in fetch.tickets.drain(..) {
            let waiting = waiting.get_mut(&ticket).expect("a waiter stays until its rows are fetched");
            waiting.left -= 1;
            ready.extend((waiting.left == 0).then_some(ticket));
        }
        if fetch.pins == 0 {
            self.unpin_row(cx, id);
        }
    }

    fn unpin_row(&mut self, cx: &mut Context, id: u64) {
        let Entry::Occupied(mut entry) = self.fetches.all.entry(id) else { panic!("fetch {id} is pinned") };
        if entry.get().pins > 1 {
            entry.get_mut().pins -= 1;
            return;
        }
        let Fetch { stub, promotes, .. } = &*entry.remove();
        self.fetches.bytes -= memory_of(stub);
        #[cfg(feature = "mutations")]
        if *promotes && cx.mutated(crate::mutation::Mutation::PromoteStaleRow) {
            cx.store.promote_unchecked(stub);
        }
        cx.store.remove_fetched(stub, *promotes && self.can_promote(cx, memory_of(stub)));
    }
}

impl Worker {
    pub(super) fn on_rows_read(&mut self, results: Vec<RowReadResult>) {
        for (id, result) in results {
            let fetch = self.cold.fetches.all.get_mut(&id).expect("a fetch outlives its read");
            let (is_for_buddies, file) = (fetch.pins == 0, fetch.stub.address().file);
            let State::Reading(buddies) = &mut fetch.state else { panic!("{fetch:?} was read twice") };
            let result = result.and_then(|body| match fetch.stub.address().matches(&body) {
                true => Ok(body),
                #[cfg(feature = "mutations")]
                false if self.cx.mutation == Some(crate::mutation::Mutation::SkipRowChecksum) => Ok(body),
                false => Err("checksum mismatch".into()),
            });
            for (buddy, their_id) in std::mem::take(buddies) {
                answer_repair(&mut self.cx, buddy, their_id, Some(result.as_deref().unwrap_or_default()));
            }
            match result {
                Ok(body) => self.cold.finish_fetch(&mut self.cx, id, Ok(&body)),
                // If a buddy's request could start a repair, replicas would ask each other for a lost row forever.
                Err(_) if is_for_buddies => {
                    self.cold.files.note_damage(file);
                    self.cold.unpin_row(&mut self.cx, id);
                }
                Err(cause) => self.cold.begin_repair(&mut self.cx, id, &cause),
            }
        }
        self.resume_waiters();
    }

    /// Runs waiters again, for as long as this event-loop iteration has time.
    pub(super) fn resume_waiters(&mut self) {
        let start = self.cx.pacing.start();
        while self.cold.fetches.has_ready() && !self.cx.pacing.is_over(start) {
            let fetches = &mut self.cold.fetches;
            let ticket =
                fetches.ready.pop_front().or_else(|| fetches.queued.pop_front()).expect("one is ready");
            let Waiting { waiter, pins, .. } = fetches.waiting.remove(&ticket).expect("it waits");
            let bytes = pins.iter().map(|id| memory_of(&fetches.all[id].stub)).sum();
            fetches.resumed_bytes = Some(bytes);
            self.run_waiter(ticket, waiter);
            self.cold.fetches.resumed_bytes = None;
            pins.into_iter().for_each(|id| self.cold.unpin_row(&mut self.cx, id));
            self.cx.pacing.charge(ROW_WORK + (bytes / BYTES_PER_UNIT) as u64);
            self.run_tasks();
        }
    }

    fn run_waiter(&mut self, ticket: u64, waiter: Waiter) {
        match waiter {
            Waiter::Request { client, kind, snapshot, body } => {
                self.cold.fetches.request_bytes -= body.len();
                self.cx.peers.ended(client, 1);
                self.repeat_request(client, kind, snapshot, &body);
            }
            Waiter::Statement { slot, transaction } => self.resume(slot, transaction, Wait::Rows(ticket)),
            Waiter::Copy(link) => self.resume_copies(link),
            Waiter::Compaction => self.cold.rewrite_batch(&mut self.cx),
            Waiter::Scrub => self.cold.scrub.is_fetching = false,
        }
    }
}
