//! Requests of clients that need no TC apart: committed reads and independent writes; and their sessions.

use std::sync::Arc;

use twofold_proto::{
    error::{Error, ErrorCode},
    ids::{Endpoint, Epoch, Incarnation, TransactionId},
    limits::{CLIENT_LINK_BYTES_MAX, TRANSACTION_BYTES_MAX},
    link::Link,
    links::LinkId,
    message::{self, IndependentWrite, Kind, LockOptions, Outcome},
    metadata_lock::Binding,
    operation::{LockMode, OperationKind, OperationRef},
    schema::Schema,
    view::View,
    wire::{Malformed, Reader, Writer},
};
use twofold_storage::{
    evaluate::{CurrentRow, append_whole_row, evaluate},
    fragment::row_tag,
    lock::{LockId, LockKey},
    store::Place,
};

use super::{
    Peer, Worker,
    local::{LocalPartition, Origin, Wait},
    lock_wait::{Blocker, Owner},
    redis::is_command,
};

/// Requests and transactions that a worker has open at once; more get a temporary error.
const OPEN_MAX: usize = 200_000;
/// Of those, what one client may have: there is room for others whatever one does.
const OPEN_OF_CLIENT_MAX: usize = OPEN_MAX / 4;
/// Bytes that a worker holds for statements under way: those that wait here, and the results of those of which it is the TC.
/// Some of the largest there are.
const STATEMENT_BYTES_MAX: usize = 8 * TRANSACTION_BYTES_MAX;
/// How many views a client may be ahead.
const VIEWS_AHEAD_MAX: u64 = 1000;

/// What waits for write sets of transactions that may be committed already.
#[derive(Debug)]
pub(super) enum Observer {
    /// A client's read or step of a scan, until so many write sets are decided.
    /// `pin` is the snapshot of a step of a query scan.
    Request { client: LinkId, kind: Kind, pin: Option<u64>, body: Vec<u8>, left: usize },
    /// A statement, until the first of its blockers has gone. That one has the ticket.
    Statement { slot: u32, transaction: TransactionId, blockers: Vec<(Blocker, Option<Owner>)> },
}

impl Observer {
    /// The client that waits.
    fn client(&self) -> Option<LinkId> {
        match self {
            Observer::Request { client, .. } => Some(*client),
            Observer::Statement { .. } => None,
        }
    }
}

/// Whether a worker may hold so many bytes for statements under way.
pub(super) fn check_statement_bytes(own: Endpoint, bytes: usize) -> Result<(), Error> {
    if bytes <= STATEMENT_BYTES_MAX {
        return Ok(());
    }
    let text = format!("in-flight statements hold {bytes} bytes on node {}", own.node);
    Err(Error::new(ErrorCode::Overloaded, text))
}

/// The options of a `LockingReq`, and the request within it.
pub(super) fn parse_locking(body: &[u8]) -> Result<(LockOptions, Kind, &[u8]), Malformed> {
    let mut reader = Reader::new(body, "LockingReq");
    Ok((LockOptions::parse(&mut reader)?, Kind::from_number(reader.u8()?)?, reader.rest()))
}

impl Worker {
    pub(super) fn on_client_message(
        &mut self,
        client: LinkId,
        kind: Kind,
        body: &[u8],
    ) -> Result<(), Malformed> {
        match kind {
            Kind::ViewOrd => {
                let view = View::parse(body)?;
                // The register may have been rebuilt.
                let next_generation = self.view.number.next_generation();
                let is_near = [Some(self.view.number), next_generation]
                    .into_iter()
                    .flatten()
                    .any(|known| (known.0..=known.0 + VIEWS_AHEAD_MAX).contains(&view.number.0));
                // Who has none yet cannot tell; it has nothing to lose either.
                let is_first = self.view.number.0 == 0;
                if !view.fits(&self.config) || !(is_near || is_first || view.number < self.view.number) {
                    return Err(Malformed("ViewOrd: does not match the configuration"));
                }
                self.adopt_view(Arc::new(view));
                Ok(())
            }
            Kind::ReadReq => self.on_read(client, body),
            Kind::WriteReq => self.on_write(client, body, LockOptions::default()),
            Kind::TransactionReq => self.on_transaction(client, body, LockOptions::default()),
            Kind::LockingReq => match parse_locking(body)? {
                (options, Kind::WriteReq, body) => self.on_write(client, body, options),
                (options, Kind::TransactionReq, body) => self.on_transaction(client, body, options),
                _ => Err(Malformed("LockingReq")),
            },
            Kind::PinReq => message::control(body).map(|request| self.on_pin(client, request)),
            Kind::SealReq => self.on_seal(client, message::control(body)?),
            Kind::UnpinOrd => Reader::new(body, "UnpinOrd").u64().map(|pin| self.unpin(client, pin)),
            Kind::SnapshotReq => self.on_snapshot_req(client, body),
            Kind::ClientCatalogOrd => Reader::new(body, "ClientCatalogOrd")
                .u64()
                .map(|version| self.on_client_catalog(client, version)),
            Kind::StreamReq => self.on_stream_req(client, body),
            Kind::ScanReq => self.on_scan(client, body),
            Kind::RangeReq => self.on_range(client, body),
            Kind::QueryReq => self.on_query(client, body, None),
            Kind::InspectReq => {
                self.on_inspect(client, message::control(body)?);
                Ok(())
            }
            Kind::StatusReq => self.on_status(client, &message::control(body)?),
            Kind::MarkOrd => {
                let mark = Reader::new(body, "MarkOrd").u64()?;
                self.outcomes.mark(self.session(client), mark);
                Ok(())
            }
            Kind::SessionEndOrd => {
                self.drop_client(client);
                Ok(())
            }
            Kind::DurableReq => self.on_durable_req(client, Epoch(Reader::new(body, "DurableReq").u64()?)),
            Kind::CancelOrd => {
                let number = Reader::new(body, "CancelOrd").u64()?;
                self.on_cancel(TransactionId { session: self.session(client), number });
                Ok(())
            }
            _ => Err(Malformed("client message")),
        }
    }

    pub(super) fn session(&self, client: LinkId) -> Incarnation {
        match self.peers.get(&client) {
            Some(Peer::Client(client)) => client.session,
            _ => Incarnation::default(),
        }
    }

    /// The number of requests and transactions of all clients that are in flight here.
    pub(super) fn open_requests(&self) -> usize {
        self.locals.len()
            + self.batches.len()
            + self.observers.len()
            + self.coordinated.len()
            + self.cold.fetches.len()
    }

    /// Whether more can be taken on, and the client takes its answers, so that more can be kept for it.
    pub(super) fn check_load(&self, client: LinkId) -> Result<(), Error> {
        let kept = self.links.get(client).map_or(0, |link| link.kept_bytes());
        let open = self.open_requests();
        if open > OPEN_MAX {
            return Err(Error::new(
                ErrorCode::Overloaded,
                format!("{open} requests are open on node {}", self.own.node),
            ));
        }
        let of_client = match self.peers.get(&client) {
            Some(Peer::Client(peer)) => peer.open,
            _ => 0,
        };
        if of_client >= OPEN_OF_CLIENT_MAX {
            let node = self.own.node;
            let text = format!("the client has {of_client} requests and transactions open on node {node}");
            return Err(Error::new(ErrorCode::Overloaded, text));
        }
        if kept <= CLIENT_LINK_BYTES_MAX {
            return Ok(());
        }
        Err(Error::new(ErrorCode::Overloaded, format!("the client has {kept} bytes of unread responses")))
    }

    /// The same for a statement of a transaction, whose results are held until all of it is answered.
    pub(super) fn check_statement(&self, client: LinkId) -> Result<(), Error> {
        self.check_load(client)?;
        check_statement_bytes(self.own, self.statement_bytes)
    }

    /// Something of a client is open from now on.
    pub(super) fn opened(&mut self, client: LinkId) {
        if let Some(Peer::Client(peer)) = self.peers.get_mut(&client) {
            peer.open += 1;
        }
    }

    /// Something of a client has ended. One that is gone is not counted any more.
    pub(super) fn ended(&mut self, client: LinkId) {
        if let Some(Peer::Client(peer)) = self.peers.get_mut(&client) {
            peer.open -= 1;
        }
    }

    /// The link to a client, for another message. A client that has far too much to read goes instead.
    #[inline]
    pub(super) fn client_link(&mut self, client: LinkId) -> Option<&mut Link> {
        let link = self.links.get_mut(client)?;
        if link.kept_bytes() > 2 * CLIENT_LINK_BYTES_MAX {
            self.unread.insert(client);
            return None;
        }
        Some(link)
    }

    fn on_read(&mut self, client: LinkId, body: &[u8]) -> Result<(), Malformed> {
        let mut reader = Reader::new(body, "ReadReq");
        let request = reader.u32()?;
        let mut operation = OperationRef::parse(&mut reader)?;
        let binding = Binding::take(&mut operation);
        reader.finish()?;
        if operation.kind != OperationKind::Read || operation.lock != LockMode::None {
            return Err(Malformed("ReadReq"));
        }
        if let Err(error) = self.read(client, request, (&operation, binding), body) {
            self.refuse_operation(client, request, &error);
        }
        Ok(())
    }

    fn read(
        &mut self,
        client: LinkId,
        request: u32,
        (operation, binding): (&OperationRef<'_>, Option<Binding>),
        body: &[u8],
    ) -> Result<(), Error> {
        let partition = operation.hash.partition(self.config.partitions);
        self.check_serving(partition)?;
        self.check_load(client)?;
        let schema = self.schema(operation.table, operation.schema_version)?;
        self.metadata.check_independent(&schema, operation, binding)?;
        let tag = row_tag(&schema, &operation.hash, operation.key);
        let key = LockKey { table: operation.table, partition, tag, key: operation.key };
        if let Some((lock, _)) = self.undecided(&key) {
            let ticket = self.observe(Observer::Request {
                client,
                kind: Kind::ReadReq,
                pin: None,
                body: body.to_vec(),
                left: 1,
            });
            self.locks.observe(lock, ticket);
            return Ok(());
        }
        self.answer_read(
            client,
            (request, body),
            operation,
            Place { table: operation.table, partition, tag },
            &schema,
        );
        Ok(())
    }

    /// Answers a read that need not wait for a transaction, or has it wait for its cold rows.
    #[inline]
    pub(super) fn answer_read(
        &mut self,
        client: LinkId,
        (request, body): (u32, &[u8]),
        operation: &OperationRef<'_>,
        place: Place,
        schema: &Schema,
    ) {
        if self.is_cold(place, operation.key) {
            self.store.require(place, operation.key);
        } else {
            self.answer_from_memory(client, request, operation, place, schema);
        }
        if let Err(error) = self.finish_read(client, (Kind::ReadReq, None, body), |_| true) {
            self.refuse_operation(client, request, &error);
        }
    }

    #[inline]
    fn answer_from_memory(
        &mut self,
        client: LinkId,
        request: u32,
        operation: &OperationRef<'_>,
        Place { table, partition, tag }: Place,
        schema: &Schema,
    ) {
        self.counters.reads += 1;
        if is_command(operation) {
            return self.answer_command(client, request, operation, Place { table, partition, tag });
        }
        let row = self.store.read(table, partition, tag, operation.key);
        let current = row.map(|row| CurrentRow::stored(schema, self.store.or_fetched(row)));
        let Some(link) = self.links.get_mut(client) else { return };
        let (time, scratch) = (self.time, &mut self.scratch);
        link.send(Kind::OperationConf as u8, 0, |out| {
            out.put_u32(request);
            if !current.as_ref().is_some_and(|current| append_whole_row(operation, current, out)) {
                // A refusal is in the result.
                let _ = evaluate(schema, operation, current.as_ref(), time, scratch, out);
            }
        });
    }

    /// The lock and the slot of a key's writer that may be committed already: a read without a lock waits for the decision.
    pub(super) fn undecided(&mut self, key: &LockKey<'_>) -> Option<(LockId, u32)> {
        #[cfg(feature = "mutations")]
        if self.mutated(crate::mutation::Mutation::ReadThroughPrepared) {
            return None;
        }
        let lock = self.locks.find(key)?;
        let (owner, prepared) = self.locks.exclusive(lock)?;
        let local = self.locals.get(owner).filter(|_| prepared)?;
        let here = local.partitions.get(key.partition)?;
        here.write_set.filter(|&slot| self.may_be_committed(slot)).map(|_| (lock, owner))
    }

    /// Whether the client of an open write set may have heard «committed» already: its TC is or was another worker, or
    /// may tell it when this partition's decision is still to come.
    pub(super) fn may_be_committed(&self, slot: u32) -> bool {
        self.write_sets.get(slot).is_some_and(|write_set| {
            write_set.header.participants > 1
                || write_set.header.coordinator != self.coordinator_here()
                || write_set.applying().is_some()
        })
    }

    pub(super) fn observe(&mut self, observer: Observer) -> u64 {
        let ticket = self.next_ticket;
        self.next_ticket += 1;
        if let Some(client) = observer.client() {
            self.opened(client);
        }
        self.observers.insert(ticket, observer);
        ticket
    }

    /// What an observer waited for has happened, once.
    pub(super) fn on_observed(&mut self, ticket: u64) {
        match self.observers.get_mut(&ticket) {
            None => return,
            Some(Observer::Request { left, .. }) if *left > 1 => return *left -= 1,
            Some(_) => {}
        }
        let observer = self.observers.remove(&ticket).expect("just seen");
        if let Some(client) = observer.client() {
            self.ended(client);
        }
        match observer {
            Observer::Statement { slot, transaction, .. } => {
                self.resume(slot, transaction, Wait::Decision(ticket));
            }
            Observer::Request { client, kind: Kind::QueryReq, pin, body, .. } => {
                self.query_scans.resume(client, pin, body)
            }
            Observer::Request { client, kind, pin, body, .. } => {
                self.repeat_request(client, kind, pin, &body)
            }
        }
    }

    /// Runs a request that has waited. A step of a scan has seen the decisions that it must, and waits for no later ones.
    pub(super) fn repeat_request(&mut self, client: LinkId, kind: Kind, pin: Option<u64>, body: &[u8]) {
        let handled = match kind {
            _ if self.links.get(client).is_none() => Ok(()),
            Kind::ScanReq => self.scan_now(client, body),
            Kind::RangeReq => self.range_now(client, body),
            Kind::QueryReq => {
                message::QueryReq::parse(body).map(|step| self.start_query(client, pin, step, body, true))
            }
            _ => self.on_client_message(client, kind, body),
        };
        handled.expect("it was read once");
    }

    fn on_write(&mut self, client: LinkId, body: &[u8], options: LockOptions) -> Result<(), Malformed> {
        let mut reader = Reader::new(body, "WriteReq");
        let write = IndependentWrite::parse(&mut reader)?;
        let IndependentWrite { request, number, timestamp, commit_number } = write;
        let bytes = reader.rest();
        let operation = OperationRef::parse(&mut reader)?;
        reader.finish()?;
        if !operation.writes() {
            return Err(Malformed("WriteReq"));
        }
        let partition = operation.hash.partition(self.config.partitions);
        let checked = self.check_serving(partition).and_then(|()| self.check_load(client));
        if let Err(error) = checked.and_then(|()| self.check_writes()) {
            self.refuse_operation(client, request, &error);
            return Ok(());
        }
        self.counters.writes += 1;
        let id = TransactionId { session: self.session(client), number };
        if self.disowned.contains(id) {
            let error = Error::new(
                ErrorCode::NoSuchTransaction,
                "the transaction was abandoned before its request arrived",
            );
            self.refuse_operation(client, request, &error);
            return Ok(());
        }
        if self.is_followed(operation.table) {
            // Entries of unique indexes, or copies, are elsewhere.
            return self.coordinate_write(client, id, &write, bytes, options);
        }
        let slot = self.begin_local(id, timestamp, Origin::Independent { client, request, commit_number });
        let local = self.locals.get_mut(slot).expect("just begun");
        local.count_operation(partition);
        local.set_options(options);
        self.execute_independent(slot, bytes);
        Ok(())
    }

    /// Nobody waits for a transaction any more: refuses what it waits for, if that is still to be had. One that is
    /// prepared goes on, and one whose answer is on its way is ended by the client.
    fn on_cancel(&mut self, id: TransactionId) {
        let text = format!("the client cancelled the request before node {} completed it", self.own.node);
        let error = Error::new(ErrorCode::Timeout, text);
        if self.is_in_statement(id) {
            self.counters.cancelled += 1;
            return self.fail_coordinated(id, error);
        }
        if let Some(&slot) = self.lock_waits.independent.get(&id) {
            self.counters.cancelled += 1;
            self.statement_failed(slot, None, true, error);
        }
    }

    /// An independent operation has run: prepares what it writes, or answers at once if that is nothing.
    pub(super) fn independent_done(&mut self, slot: u32) {
        let local = self.locals.get_mut(slot).expect("it has run");
        let origin = local.origin;
        if local.writes == 0 {
            if let Origin::Independent { client, request, .. } = origin {
                let result = std::mem::take(&mut local.result);
                self.answer_operation(client, request, &result);
            }
            return self.end_local(slot);
        }
        let commit_number = match origin {
            Origin::Independent { commit_number, .. } => commit_number,
            _ => 0,
        };
        // The result waits beside the pending version until the decision.
        let &LocalPartition { partition, operations, .. } =
            local.partitions.iter().next().expect("it has written");
        let participants = [message::Participant { partition, operations }];
        self.prepare_partition(
            slot,
            partition,
            (commit_number, &[]),
            self.coordinator_here(),
            self.epoch,
            &participants,
        );
    }

    /// Tells the client of an independent write that was decided.
    pub(super) fn independent_decided(&mut self, slot: u32, outcome: Outcome) {
        let local = self.locals.get_mut(slot).expect("it was prepared");
        if let Origin::Independent { client, request, .. } = local.origin {
            let result = std::mem::take(&mut local.result);
            match outcome {
                Outcome::Committed(epoch) => {
                    self.counters.commits += 1;
                    self.answer_write(client, request, epoch, &result);
                }
                Outcome::Aborted => {
                    self.counters.aborts += 1;
                    let text = format!("node {} is no longer the row's primary", self.own.node);
                    self.refuse_operation(client, request, &Error::new(ErrorCode::PrimaryChanged, text));
                }
            }
            if let Some(local) = self.locals.get_mut(slot) {
                local.result = result;
            }
        }
    }

    #[inline]
    pub(super) fn answer_write(&mut self, client: LinkId, request: u32, epoch: Epoch, result: &[u8]) {
        if let Some(link) = self.client_link(client) {
            link.send(Kind::WriteConf as u8, 0, |out| {
                out.put_u32(request);
                out.put_u64(epoch.0);
                out.put(result);
            });
        }
    }

    pub(super) fn answer_operation(&mut self, client: LinkId, request: u32, result: &[u8]) {
        if let Some(link) = self.client_link(client) {
            link.send(Kind::OperationConf as u8, 0, |out| {
                out.put_u32(request);
                out.put(result);
            });
        }
    }

    /// Ends what a session has open, but for what is prepared.
    pub(super) fn abort_session(&mut self, session: Incarnation) {
        let first = TransactionId { session, number: 0 };
        let last = TransactionId { session, number: u64::MAX };
        let open: Vec<TransactionId> = self.coordinated.range(first..=last).map(|(id, _)| *id).collect();
        for id in open {
            self.abandon(id);
        }
    }
}
