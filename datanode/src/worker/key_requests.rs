//! Runs of consecutive `ReadReq` and `WriteReq` messages in a client's frame.
//!
//! A run is parsed once and its rows are prefetched together. Checks that hold for the whole run are not repeated for each request.
//! Any request that could wait or fail is passed to the general handlers in `client`.

use std::rc::Rc;

use smallvec::SmallVec;
use twofold_proto::{
    ids::TableId,
    link::{Message, Messages, links::LinkId},
    message::{IndependentWrite, Kind, LockOptions},
    operation::{LockMode, OperationKind, OperationRef, metadata_lock::Binding},
    wire::{Malformed, Reader},
};
use twofold_storage::{fragment::row_tag, lock::LockKey, place::Place};

use super::{
    Worker, admission::UNREAD_BYTES_MIN, ahead::RUN, dispatch::parse_locking, upkeep::Tables,
    write::WritePlan,
};

/// A well-formed request on a known table.
struct KeyRequest<'a> {
    kind: Kind,
    body: &'a [u8],
    /// A read has only the request number.
    head: IndependentWrite,
    operation: OperationRef<'a>,
    binding: Option<Binding>,
    place: Place,
}

/// The table of the latest request. Consecutive requests usually share it.
#[derive(Default)]
struct LatestTable(Option<(TableId, Rc<WritePlan>)>);

impl LatestTable {
    #[inline]
    fn get(&mut self, tables: &Tables, table: TableId) -> Option<&WritePlan> {
        if self.0.as_ref().is_none_or(|(latest, _)| *latest != table) {
            self.0 = tables.plan(table).map(|plan| (table, plan.clone()));
        }
        self.0.as_ref().map(|(_, plan)| &**plan)
    }
}

impl Worker {
    /// Handles the key requests at the start of `messages`, and advances past them.
    pub(super) fn on_key_requests(
        &mut self,
        client: LinkId,
        messages: &mut Messages<'_>,
    ) -> Result<(), Malformed> {
        let (mut table, mut result) = (LatestTable::default(), Ok(()));
        let mut run = SmallVec::<[KeyRequest<'_>; RUN]>::new();
        loop {
            run.clear();
            while run.len() < RUN
                && let Some(request) = messages.next_if(|message| self.parse_key_request(message, &mut table))
            {
                self.cx.store.prefetch_fragments(request.place.partition);
                if request.operation.writes() {
                    self.cx.partitions[request.place.partition].prefetch();
                }
                run.push(request);
            }
            let mut takes_reads = self.cx.has_lease() && self.check_load(client).is_ok();
            self.for_each_row(
                &run,
                |request| request.place,
                |worker, request| {
                    if result.is_err() || worker.run_directly(client, request, takes_reads, &mut table) {
                        return;
                    }
                    worker.batches.close_batches(&mut worker.cx);
                    result = worker.on_client_message(client, request.kind, request.body);
                    worker.run_tasks();
                    // The request may have raised the table's version, or be waiting.
                    table.0 = None;
                    takes_reads = takes_reads && worker.check_load(client).is_ok();
                },
            );
            if run.len() < RUN || result.is_err() {
                self.batches.close_batches(&mut self.cx);
                return result;
            }
        }
    }

    /// Handles the key reads of a direct read in order, for as long as `goes_on` holds before each.
    #[inline(never)]
    pub(super) fn on_direct_key_reads<'a>(
        &mut self,
        client: LinkId,
        kind: Kind,
        bodies: impl Iterator<Item = &'a [u8]>,
        mut goes_on: impl FnMut(&mut Worker) -> bool,
    ) {
        let (mut table, mut bodies) = (LatestTable::default(), bodies.peekable());
        let mut run = SmallVec::<[KeyRequest<'_>; RUN]>::new();
        let message = |body| Message { kind: kind as u8, flags: 0, body };
        while let Some(request) =
            bodies.peek().and_then(|body| self.parse_key_request(message(*body), &mut table))
        {
            self.cx.store.prefetch_fragments(request.place.partition);
            run.push(request);
            bodies.next();
        }
        let (takes_reads, mut is_open) =
            (!run.is_empty() && self.cx.has_lease() && self.check_load(client).is_ok(), true);
        self.for_each_row(
            &run,
            |request| request.place,
            |worker, request| {
                is_open = is_open && goes_on(worker);
                if is_open && !worker.run_directly(client, request, takes_reads, &mut table) {
                    _ = worker.on_client_message(client, kind, request.body);
                }
            },
        );
        // Such as reads in a snapshot.
        for body in bodies {
            is_open = is_open && goes_on(self);
            if is_open {
                _ = self.on_client_message(client, kind, body);
            }
        }
    }

    #[inline(always)]
    fn parse_key_request<'a>(&self, message: Message<'a>, table: &mut LatestTable) -> Option<KeyRequest<'a>> {
        let kind = Kind::from_number(message.kind).ok()?;
        let mut reader = Reader::new(message.body, "request");
        let head = match kind {
            Kind::ReadReq => {
                IndependentWrite { request: reader.u32().ok()?, number: 0, timestamp: 0, commit_number: 0 }
            }
            Kind::WriteReq => IndependentWrite::parse(&mut reader).ok()?,
            // A batched write never waits, so its timeout does not matter.
            Kind::LockingReq => match parse_locking(message.body).ok()? {
                (options, Kind::WriteReq, body)
                    if (LockOptions { timeout_ms: 0, ..options }) == LockOptions::default() =>
                {
                    reader = Reader::new(body, "request");
                    IndependentWrite::parse(&mut reader).ok()?
                }
                _ => return None,
            },
            _ => return None,
        };
        let mut operation = OperationRef::parse(&mut reader).ok()?;
        if self.cx.tables.changes().has_outdated_name(&operation) {
            return None;
        }
        let binding = Binding::take(&mut operation);
        let is_read = operation.kind == OperationKind::Read && operation.lock == LockMode::None;
        if !reader.is_empty() || !(if kind == Kind::ReadReq { is_read } else { operation.writes() }) {
            return None;
        }
        let schema = &table.get(&self.cx.tables, operation.table)?.schema;
        let partition = operation.hash.partition(self.cx.config.partitions);
        let place =
            Place { table: operation.table, partition, tag: row_tag(schema, &operation.hash, operation.key) };
        Some(KeyRequest { kind, body: message.body, head, operation, binding, place })
    }

    /// Answers a read or batches a write, if nothing is in its way.
    #[inline(always)]
    fn run_directly(
        &mut self,
        client: LinkId,
        KeyRequest { body, head, operation, binding, place, .. }: &KeyRequest<'_>,
        takes_reads: bool,
        table: &mut LatestTable,
    ) -> bool {
        let Some(plan) = table.get(&self.cx.tables, operation.table) else { return false };
        let schema = &*plan.schema;
        if !plan.accepts(operation.schema_version)
            || !self.participant.metadata().is_clear(self.cx.tables.changes(), *binding)
                && self
                    .participant
                    .metadata()
                    .check_independent(self.cx.tables.changes(), schema, operation, *binding)
                    .is_err()
        {
            return false;
        }
        if operation.writes() {
            let is_batched = plan.can_batch(operation)
                && self.batch_write(client, head, (operation, *binding), *place, plan);
            if is_batched {
                self.cx.sampler.note(self.cx.now, place.table, place.partition, operation.key);
            }
            return is_batched;
        }
        let key =
            LockKey { table: place.table, partition: place.partition, tag: place.tag, key: operation.key };
        let is_clear = takes_reads
            && self.cx.partitions.served().contains(place.partition)
            && (self.cx.links.get(client).is_some_and(|link| link.kept_bytes() <= UNREAD_BYTES_MIN)
                || self.cx.direct.is_active())
            && (self.participant.locks().is_empty()
                || self.participant.undecided(&self.cx, &self.write_sets, &key).is_none());
        if is_clear {
            self.answer_read(client, (head.request, body), operation, *place, schema);
        }
        is_clear
    }
}
