//! Calls on their way: sent, tried again, cancelled, swept at their deadlines.

use std::collections::{BTreeMap, BTreeSet};

use twofold_proto::{
    Durability,
    access::transaction_number,
    error::{Error, ErrorClass, ErrorCode},
    failure::{Failure, TransactionToken},
    figure::{Figure, FigureKind, Times},
    format::ClusterVersion,
    ids::{Epoch, PartitionId, ViewNumber},
    link::links::LinkId,
    message::{
        BEGIN, COMMIT, Coordinator, IndependentWrite, Kind, Optimistic, Outcome, ROLLBACK, ScanReq,
        SnapshotReq, Status, TransactionReq, TransactionState, UNDO, WhenLocked,
    },
    time::{Duration, Time},
    wire::Writer,
};

use crate::request::{Answer, Dependency};

use super::{
    Client, NEVER,
    calls::{Call, Owner, Stage, Statement, Terms, Within, Work},
    cluster::Routes,
    direct::Deferred,
    queries::has_one_primary,
    snapshots::Snapshots,
    transactions::not_undone,
};

/// What fails for a moment is tried again after a random part of this, doubled each time up to the second.
const BACKOFF_MIN: Duration = Duration::from_millis(1);
const BACKOFF_MAX: Duration = Duration::from_millis(50);
/// Nothing is tried again this short before its deadline: «not applied» is a better answer than «pending».
const RETRY_MARGIN: Duration = Duration::from_millis(5);
/// Deadlines are kept to this: looking at all of them takes a while.
pub(super) const SWEEP_EVERY: Duration = Duration::from_millis(10);
/// At its deadline a commit is given up, and its worker may say for so long that nothing came of it.
const CANCEL_GRACE: Duration = Duration::from_millis(20);
/// Default deadlines are put off to this long after a worker has reported a large commit, up to a total.
const BUSY_EXTENSION: Duration = Duration::from_secs(3);
const BUSY_EXTENSION_MAX: Duration = Duration::from_secs(120);
/// Larger buffers are not kept in free slots.
const SPARE_BYTES_MAX: usize = 4096;

/// Why a call cannot be sent now.
pub(super) enum Blocked {
    /// Nobody serves the partition now.
    Unserved,
    /// Too much is under way.
    Full(Error),
    /// The TC that it belongs to is gone.
    Gone,
    /// The view that it is about is not the newest.
    Moved,
    /// Its snapshot cannot be read any more.
    Failed(Error),
}

/// The routes of a request, and what identifies its snapshot if it reads one.
pub(super) struct Address<'a> {
    routes: &'a Routes,
    snapshot: Option<(u64, Option<Optimistic>)>,
}

impl<'a> Address<'a> {
    #[inline]
    pub fn within(within: Within, snapshots: &'a Snapshots, routes: &'a Routes) -> Result<Self, Blocked> {
        let Within::Snapshot(number) = within else { return Ok(Address { routes, snapshot: None }) };
        let (pin, optimistic, detour) = snapshots.reading(number).map_err(Blocked::Failed)?;
        Ok(Address { routes: detour.unwrap_or(routes), snapshot: Some((pin, optimistic)) })
    }

    #[inline(always)]
    pub fn of(
        call: &Call,
        view: ViewNumber,
        snapshots: &'a Snapshots,
        routes: &'a Routes,
    ) -> Result<Self, Blocked> {
        if matches!(call.work, Work::Range { view: Some(own), .. } if own != view) {
            return Err(Blocked::Moved);
        }
        let address = Address::within(call.within, snapshots, routes)?;
        if matches!(call.work, Work::Query(_)) && !has_one_primary(&call.body, &address.routes.partitions) {
            return Err(Blocked::Moved);
        }
        Ok(address)
    }

    #[inline]
    pub fn link(&self, partition: PartitionId) -> LinkId {
        self.routes.link(partition)
    }

    /// Writes what precedes a read of this kind, and returns the kind of the whole message. With `spread_from`, the read covers all
    /// partitions that have the same primary as that one.
    #[inline]
    pub fn begin_read(&self, kind: Kind, spread_from: Option<PartitionId>, out: &mut Vec<u8>) -> Kind {
        let Some((pin, optimistic)) = &self.snapshot else { return kind };
        let partitions =
            spread_from.and_then(|one| self.routes.partitions.iter().find(|all| all.contains(one)));
        SnapshotReq::encode_head(*pin, partitions, kind, out);
        optimistic.iter().for_each(|snapshot| snapshot.encode(out));
        Kind::SnapshotReq
    }
}

/// Whether a commit has the form in which SQL writes the rows that a scan has found. A system restart can bring back other rows.
fn may_follow_scan(call: &Call) -> bool {
    matches!(call.work, Work::Statement(statement) if statement.handle.is_some() && statement.writes)
        && call.within.lock_options().when_locked == WhenLocked::Fail
}

/// The timers of calls, and the statistics of their attempts.
#[derive(Debug)]
pub(super) struct Dispatch {
    /// Calls that wait for a moment to be sent.
    timers: BTreeSet<(Time, u32)>,
    /// When deadlines are looked at next.
    next_sweep: Time,
    /// How long calls took that have ended.
    times: Times,
    /// Messages tried again, by the error that they had failed with.
    retried: BTreeMap<ErrorCode, u64>,
}

impl Default for Dispatch {
    fn default() -> Dispatch {
        Dispatch {
            timers: BTreeSet::new(),
            next_sweep: NEVER,
            times: Times::default(),
            retried: BTreeMap::new(),
        }
    }
}

impl Dispatch {
    #[inline]
    pub fn due(&self) -> Time {
        self.timers.first().map_or(NEVER, |(at, _)| *at).min(self.next_sweep)
    }

    /// Has the deadlines looked at, after one has been shortened.
    pub fn sweep_at(&mut self, now: Time) {
        self.next_sweep = now;
    }

    pub fn retried(&self) -> &BTreeMap<ErrorCode, u64> {
        &self.retried
    }

    pub fn figures(&self, tell: &mut dyn FnMut(Figure)) {
        let help = "Time from sending a message to a data node until its response or cancellation";
        tell(self.times.figure("client", "call_duration_seconds", help));
        tell(Figure {
            kind: FigureKind::Counter,
            ..Figure::gauge("client", "retried", "Messages retried", self.retried.values().sum())
        });
    }
}

impl Client {
    /// Sends the calls whose wait is over, and ends those that are past their deadlines.
    pub(super) fn tick_calls(&mut self) {
        while let Some(&(at, slot)) = self.dispatch.timers.first()
            && at <= self.now
        {
            self.run_waiting(slot);
        }
        if self.dispatch.next_sweep <= self.now {
            self.sweep();
        }
    }

    /// A call that `fill` gives a body to; to be launched.
    pub(super) fn open_call(
        &mut self,
        work: Work,
        owner: Owner,
        terms: impl Into<Terms>,
        partition: PartitionId,
        fill: impl FnOnce(&mut Vec<u8>),
    ) -> Result<u32, Error> {
        let (bounds, Terms { deadline, is_extensible, within, policy }) = (&self.setup.bounds, terms.into());
        if self.is_stopping() {
            return Err(Error::new(ErrorCode::Stopping, "this client is stopping"));
        }
        // A rollback is small, makes room, and there is one for each open transaction at most.
        let rolls_back = matches!(work, Work::Statement(statement) if statement.has(ROLLBACK));
        // What holds locks must be able to end.
        let ends =
            matches!(work, Work::Statement(statement) if statement.has(COMMIT) && !statement.has(BEGIN));
        if !rolls_back && !ends && !self.calls.has_room(bounds) {
            let (calls, bytes) = (self.calls.len() + self.calls.sharers, self.calls.bytes);
            let text = format!("{calls} requests ({bytes} bytes) are already in flight on this client");
            return Err(Error::new(ErrorCode::Overloaded, text));
        }
        if !rolls_back && !ends && !matches!(work, Work::Question) {
            self.room_for_results(owner, 1)?;
        }
        let slot = self.calls.take();
        let (now, timestamp) = (self.now, self.timestamp());
        let call = &mut self.calls.slots[slot as usize];
        (call.work, call.owner, call.stage) = (work, owner, Stage::New);
        (call.deadline, call.partition, call.attempts, call.since) = (deadline, partition, 0, now);
        (call.durability, call.is_extensible, call.within) = (Durability::Memory, is_extensible, within);
        (call.timestamp, call.committing, call.disowned, call.cancelled) = (timestamp, false, false, false);
        (call.policy, call.dependency, call.has_committed) = (policy, Epoch::default(), false);
        fill(&mut call.body);
        self.calls.bytes += call.body.len();
        self.dispatch.next_sweep = self.dispatch.next_sweep.min(deadline);
        Ok(slot)
    }

    /// Starts a new call. A step of a scan may be set aside for a direct read.
    #[inline]
    pub(super) fn launch(&mut self, slot: u32) {
        match &mut self.direct {
            Some(direct) if matches!(self.calls.get(slot).work, Work::Range { .. } | Work::Query(_)) => {
                direct.deferred.push_back(Deferred::Call(slot));
            }
            _ => self.send_call(slot),
        }
    }

    /// Sends a new call for the first time, or answers why not.
    pub(super) fn send_call(&mut self, slot: u32) {
        match self.dispatch(slot) {
            Ok(()) => {}
            Err(Blocked::Unserved) => self.wait(slot, None),
            Err(Blocked::Full(error)) => {
                // What was not sent changes nothing of an open transaction, unless it was to undo something.
                let (begun, undoes) = match self.calls.get(slot).work {
                    Work::Statement(statement) => (!statement.has(BEGIN), statement.has(UNDO)),
                    _ => (false, false),
                };
                if undoes {
                    self.tell_failure(slot, not_undone(error), None, TransactionState::Aborted);
                    return self.roll_back(slot);
                }
                let state = if begun { TransactionState::Open } else { TransactionState::Aborted };
                self.conclude_failed(slot, error, None, state);
            }
            Err(Blocked::Gone) => self.lost(slot),
            Err(Blocked::Failed(error)) => self.conclude_failed(slot, error, None, TransactionState::Aborted),
            Err(Blocked::Moved) => self.moved(slot),
        }
    }

    /// Sends a call that is new or waits.
    fn dispatch(&mut self, slot: u32) -> Result<(), Blocked> {
        let nearby = if self.links.zone().is_empty() { None } else { self.nearby_backup(slot) };
        let call = &mut self.calls.slots[slot as usize];
        if matches!(call.work, Work::Question) {
            self.ask(slot);
            return Ok(());
        }
        let address = Address::of(call, self.cluster.view.number, &self.snapshots, &self.cluster.routes)?;
        let to_partition = !matches!(call.work, Work::Statement(statement) if !statement.has(BEGIN));
        let id = if to_partition {
            nearby.unwrap_or(address.link(call.partition))
        } else {
            let Coordinator { endpoint, incarnation } = call.token.coordinator;
            self.links.to(endpoint, incarnation).ok_or(Blocked::Gone)?
        };
        let link = self.links.get_mut(id).ok_or_else(|| match address.snapshot {
            Some(_) => Blocked::Failed(Snapshots::unreachable(call.partition)),
            None => Blocked::Unserved,
        })?;
        let rolls_back = matches!(call.work, Work::Statement(statement) if statement.has(ROLLBACK));
        if link.kept_bytes() > self.setup.bounds.link_bytes && !rolls_back {
            let text = format!("{} bytes are already queued for {:?}", link.kept_bytes(), link.peer());
            return Err(Blocked::Full(Error::new(ErrorCode::Overloaded, text)));
        }
        let commits = match call.work {
            Work::Write(_) => true,
            Work::Statement(statement) => statement.has(COMMIT),
            _ => false,
        };
        if call.since < self.cluster.restarted_at
            && (commits && may_follow_scan(call) || super::restarts::may_rely_on_counter(call, &self.catalog))
        {
            let text = "the cluster restarted while the transaction was waiting";
            return Err(Blocked::Failed(Error::new(ErrorCode::PrimaryChanged, text)));
        }
        if commits {
            if self.cluster.epoch == Epoch::default() {
                // Without an epoch it could not be told later whether the outcome was forgotten. Every frame of a worker
                // brings one, so anything that it answers will do.
                let mark = self.session.mark();
                link.send(Kind::MarkOrd as u8, 0, |out| out.put_u64(mark));
                link.want_acknowledgement();
                return Err(Blocked::Unserved);
            }
            if self.session.is_full() {
                let text = "this session has too many outstanding commits";
                return Err(Blocked::Full(Error::new(ErrorCode::Overloaded, text)));
            }
            call.token.commit_number = self.session.next_commit();
            // After a system restart, `self.cluster.epoch` can still be from before it, and workers report such a token as expired.
            call.token.epoch = self.cluster.epoch.max(Epoch::new(self.cluster.view.restart, 0));
            call.committing = true;
        }
        if to_partition
            && !matches!(call.work, Work::Read | Work::Scan { .. } | Work::Range { .. } | Work::Query(_))
        {
            call.token.transaction.session = self.setup.incarnation;
            let count = self.session.next_transaction();
            call.token.transaction.number =
                if self.grant.is_some() { transaction_number(count, link.peer()) } else { count };
            call.disowned = false;
            call.token.coordinator = Coordinator { endpoint: link.peer(), incarnation: link.incarnation() };
        }
        call.stage = Stage::Sent(id);
        let kind = call.work.kind();
        if address.snapshot.is_none() {
            match call.within {
                Within::Locking(options) => link.send_locking(kind, options, |out| call.encode(slot, out)),
                _ => link.send(kind as u8, 0, |out| call.encode(slot, out)),
            }
            if commits && call.durability == Durability::Disk && self.cluster.version >= ClusterVersion::V25 {
                link.note_durable_commit();
            }
            return Ok(());
        }
        link.send(Kind::SnapshotReq as u8, 0, |out| {
            address.begin_read(kind, call.spread_from(), out);
            call.encode(slot, out);
        });
        Ok(())
    }

    /// Something known not to be applied is tried again later, unless its deadline is before that. Without an error:
    /// nobody serves its partition.
    fn wait(&mut self, slot: u32, error: Option<Error>) {
        let call = self.calls.get(slot);
        let error = error.unwrap_or_else(|| {
            let text = format!("no data node is serving partition {}", call.partition);
            Error::new(ErrorCode::NotServing, text)
        });
        let at = self.now + self.backoff(slot);
        let call = self.calls.get_mut(slot);
        if at + RETRY_MARGIN >= call.deadline {
            return self.conclude_failed(slot, error, None, TransactionState::Aborted);
        }
        call.error = Some(Box::new(error));
        // Only a call that begins its transaction waits, and the next attempt reads everything again.
        call.dependency = Epoch::default();
        self.set_stage(slot, Stage::Waiting(at));
    }

    fn backoff(&mut self, slot: u32) -> Duration {
        let call = self.calls.get_mut(slot);
        let whole = (BACKOFF_MIN * (1 << call.attempts.min(10))).min(BACKOFF_MAX).as_nanos() as u64;
        call.attempts += 1;
        Duration::from_nanos(self.random.between(whole / 2, whole))
    }

    /// Moves a call to a stage; its timer with it.
    pub(super) fn set_stage(&mut self, slot: u32, stage: Stage) {
        let call = &mut self.calls.slots[slot as usize];
        if let Stage::Waiting(at) | Stage::AskLater(at) = call.stage {
            self.dispatch.timers.remove(&(at, slot));
        }
        call.stage = stage;
        if let Stage::Waiting(at) | Stage::AskLater(at) = stage {
            self.dispatch.timers.insert((at, slot));
        }
    }

    /// Frees the slot of a call that nobody waits for, here or at a worker.
    pub(super) fn release(&mut self, slot: u32) {
        self.confirm(slot);
        self.set_stage(slot, Stage::Free);
        let call = &mut self.calls.slots[slot as usize];
        assert_eq!(call.owner, Owner::Nobody, "its owner waits: {call:?}");
        call.error = None;
        self.dispatch.times.add(self.now.since(call.since));
        self.calls.bytes -= call.body.len();
        call.body.clear();
        call.body.shrink_to(SPARE_BYTES_MAX);
        self.calls.free.push(slot);
    }

    /// The answer to a call's commit, if it had one under way, is there: the mark may move.
    pub(super) fn confirm(&mut self, slot: u32) {
        let call = &mut self.calls.slots[slot as usize];
        if std::mem::take(&mut call.committing) && self.session.answered(call.token.commit_number) {
            self.flushes.mark_moved(self.now);
        }
    }

    /// A waiting call's time has come.
    pub(super) fn run_waiting(&mut self, slot: u32) {
        match self.calls.get(slot).stage {
            Stage::AskLater(_) => self.ask(slot),
            Stage::Waiting(_) => {
                self.set_stage(slot, Stage::New);
                match self.dispatch(slot) {
                    Ok(()) => {}
                    Err(Blocked::Full(error)) => self.wait(slot, Some(error)),
                    Err(Blocked::Failed(error)) => {
                        self.conclude_failed(slot, error, None, TransactionState::Aborted)
                    }
                    Err(Blocked::Unserved | Blocked::Gone) => self.wait(slot, None),
                    Err(Blocked::Moved) => self.moved(slot),
                }
            }
            stage => panic!("call {slot} has a timer and is {stage:?}"),
        }
    }

    /// A view has come: what waits need not wait longer.
    pub(super) fn run_all_waiting(&mut self) {
        for (_, slot) in self.dispatch.timers.iter().copied().collect::<Vec<_>>() {
            if matches!(self.calls.get(slot).stage, Stage::Waiting(_) | Stage::AskLater(_)) {
                self.run_waiting(slot);
            }
        }
    }

    /// A worker has not applied a call (or it was found out that none has), and says why.
    pub(super) fn refused(
        &mut self,
        slot: u32,
        error: Error,
        operation: Option<u16>,
        state: TransactionState,
    ) {
        let was_commit = self.calls.get(slot).committing;
        self.confirm(slot);
        let call = self.calls.get(slot);
        if call.owner == Owner::Nobody {
            if was_commit {
                self.learn(slot, Outcome::Aborted);
            }
            return if state == TransactionState::Open { self.roll_back(slot) } else { self.release(slot) };
        }
        if error.code == ErrorCode::NotServing
            && self.nearby_backup(slot).is_some_and(|link| call.stage == Stage::Sent(link))
        {
            // The row is being written, which only its primary can wait for.
            self.calls.get_mut(slot).attempts += 1;
            self.set_stage(slot, Stage::New);
            return self.launch(slot);
        }
        if state == TransactionState::Aborted && self.may_retry(slot, &error) {
            *self.dispatch.retried.entry(error.code).or_default() += 1;
            return self.wait(slot, Some(error));
        }
        if error.code == ErrorCode::RowTooLarge && self.repeat_as_job(slot, state) {
            return;
        }
        // The row may well fit in parts, but the deadline has passed.
        if error.code == ErrorCode::RowTooLarge && self.calls.get(slot).cancelled {
            let timeout =
                Error::new(ErrorCode::Timeout, "the deadline passed before a large row was written");
            return self.conclude_failed(slot, timeout, None, state);
        }
        self.conclude_failed(slot, error, operation, state);
    }

    /// Whether the same call may go better if it is made again.
    fn may_retry(&self, slot: u32, error: &Error) -> bool {
        let call = self.calls.get(slot);
        let whole = match call.work {
            Work::Statement(statement) => statement.has(BEGIN) && !statement.has(ROLLBACK),
            _ => true,
        };
        whole
            && !call.cancelled
            && call.within != Within::Blind
            && match error.code {
                // Only space can help, and that does not come by asking.
                ErrorCode::TableFull | ErrorCode::DiskFull | ErrorCode::TooMany => false,
                ErrorCode::SnapshotTooOld | ErrorCode::TableChanged => false,
                // The caller has said how long to wait.
                ErrorCode::LockWaitTimeout if matches!(call.within, Within::Locking(_)) => false,
                ErrorCode::TransactionFailed if call.within.lock_options().table_locks != 0 => false,
                // The node may be behind with the catalog; if we are, the caller must look again.
                ErrorCode::StaleSchema | ErrorCode::NoSuchTable => self.fits_catalog(call),
                code => code.class() == ErrorClass::Temporary,
            }
    }

    /// The call's link is gone before it was answered.
    fn lost(&mut self, slot: u32) {
        let call = self.calls.get(slot);
        match call.work {
            Work::Read | Work::Scan { .. } | Work::Range { .. } | Work::Query(_) | Work::Question => {
                self.set_stage(slot, Stage::New);
                if self.calls.get(slot).owner == Owner::Nobody {
                    return self.release(slot);
                }
                self.counters.resent += 1;
                match self.dispatch(slot) {
                    Ok(()) => {}
                    Err(Blocked::Moved) => self.moved(slot),
                    Err(_) => self.wait(slot, None),
                }
            }
            Work::Write(_) => self.ask(slot),
            Work::Statement(statement) if statement.has(ROLLBACK) => self.conclude_rolled_back(slot),
            Work::Statement(_) if call.commits_writes() => self.ask(slot),
            Work::Statement(_) => self.refuse_lost(slot),
        }
    }

    /// What the call is about is with other workers now.
    fn moved(&mut self, slot: u32) {
        if let Work::Query(_) = self.calls.get(slot).work {
            return self.conclude_query(
                slot,
                Answer::Primaries(self.routes_within(self.calls.get(slot).within).partitions.clone()),
            );
        }
        let error = Error::new(ErrorCode::PrimaryChanged, "primaries changed during an index scan");
        self.conclude_failed(slot, error, None, TransactionState::Aborted);
    }

    /// A statement whose TC is gone has left nothing.
    fn refuse_lost(&mut self, slot: u32) {
        let node = self.calls.get(slot).token.coordinator.endpoint.node;
        let text = format!("lost contact with node {node}, the transaction's coordinator");
        self.refused(slot, Error::new(ErrorCode::PrimaryChanged, text), None, TransactionState::Aborted);
    }

    /// Some links are gone: deals with the calls on them.
    pub(super) fn calls_lost(&mut self) {
        let on_lost_link = |call: &Call| match call.stage {
            Stage::Sent(link) | Stage::Asking(link) => self.links.get(link).is_none(),
            _ => false,
        };
        let lost: Vec<u32> =
            self.calls.iter().filter(|(_, call)| on_lost_link(call)).map(|(slot, _)| slot).collect();
        for slot in lost {
            self.lost(slot);
        }
    }

    /// Tells the owner that the call has failed for good. No worker is at it any more.
    pub(super) fn conclude_failed(
        &mut self,
        slot: u32,
        error: Error,
        operation: Option<u16>,
        state: TransactionState,
    ) {
        self.tell_failure(slot, error, operation, state);
        let call = self.calls.get(slot);
        match call.work {
            Work::Statement(Statement { handle: None, .. }) if state == TransactionState::Open => {
                self.roll_back(slot)
            }
            _ => self.release(slot),
        }
    }

    /// Tells the owner of a failure; from then on nobody owns the call.
    pub(super) fn tell_failure(
        &mut self,
        slot: u32,
        error: Error,
        operation: Option<u16>,
        state: TransactionState,
    ) {
        let (owner, sharers) = self.calls.take_owners(slot);
        let call = self.calls.get(slot);
        let is_transaction = matches!(call.work, Work::Statement(_));
        let token = (error.code == ErrorCode::OutcomePending).then(|| call.users_token());
        let timestamp = if is_transaction { call.timestamp } else { 0 };
        let failure = Failure { error, operation, state, token, timestamp };
        // Only a permanent failure says something about the rows.
        let is_informative = failure.error.code.class() == ErrorClass::Permanent;
        let mut basis = self.basis(slot, state);
        if !is_informative {
            basis.dependency = Dependency::default();
        }
        for &owner in &sharers {
            self.tell_dependent(owner, Err(failure.clone()), basis);
        }
        self.calls.put_back(slot, sharers);
        match owner {
            Owner::Nobody => {}
            Owner::Operation(_) | Owner::Part { .. } => self.tell_dependent(owner, Err(failure), basis),
            Owner::Piece(number) => self.piece_failed(number, failure),
            Owner::Request(token) => {
                let handle = self.handle_of(slot);
                self.answer_on(token, Answer::Failed(failure), basis);
                self.statement_over(handle, state);
            }
        }
    }

    /// Ends a transaction that nobody waits for.
    pub(super) fn roll_back(&mut self, slot: u32) {
        let call = &mut self.calls.slots[slot as usize];
        let Coordinator { endpoint, incarnation } = call.token.coordinator;
        let Some(id) = self.links.to(endpoint, incarnation) else { return self.release(slot) };
        call.work = Work::Statement(Statement {
            handle: None,
            flags: ROLLBACK,
            number: 0,
            operations: 0,
            writes: false,
        });
        call.stage = Stage::Sent(id);
        self.calls.bytes -= call.body.len();
        call.body.clear();
        let link = self.links.get_mut(id).expect("just found");
        link.send(Kind::TransactionReq as u8, 0, |out| call.encode(slot, out));
    }

    /// Nobody waits for the call any more: its worker undoes what it has not done, and frees its locks at once. Where it
    /// cannot be undone, and where the answer is on its way, things go on as if this had not been.
    pub(super) fn cancel(&mut self, slot: u32) {
        let call = &mut self.calls.slots[slot as usize];
        let cancels = match call.work {
            Work::Write(_) => true,
            Work::Statement(statement) => !statement.has(ROLLBACK),
            _ => false,
        };
        let Stage::Sent(id) = call.stage else { return };
        let Some(link) = self.links.get_mut(id).filter(|_| cancels && !call.cancelled) else { return };
        call.cancelled = true;
        self.counters.cancelled += 1;
        let number = call.token.transaction.number;
        link.send(Kind::CancelOrd as u8, 0, |out| out.put_u64(number));
    }

    /// A worker is busy with a large commit, for which requests may have to wait.
    pub(super) fn extend_deadlines(&mut self) {
        self.held.extend_deadlines(self.now + BUSY_EXTENSION, BUSY_EXTENSION_MAX);
        for call in self.calls.slots.iter_mut().filter(|call| call.is_extensible && !call.cancelled) {
            call.deadline =
                call.deadline.max((self.now + BUSY_EXTENSION).min(call.since + BUSY_EXTENSION_MAX));
        }
    }

    /// Looks at all deadlines.
    pub(super) fn sweep(&mut self) {
        self.dispatch.next_sweep = NEVER;
        let mut next = NEVER;
        for slot in 0..self.calls.slots.len() as u32 {
            let call = self.calls.get(slot);
            if call.stage == Stage::Free || call.owner == Owner::Nobody {
                continue;
            }
            if call.deadline > self.now {
                next = next.min(call.deadline);
            } else {
                self.expire(slot);
            }
        }
        let next = next.min(self.dispatch.next_sweep);
        self.dispatch.next_sweep = if next == NEVER { NEVER } else { next.max(self.now + SWEEP_EVERY) };
    }

    /// Answers a call at its deadline. What a worker is still at is given up.
    fn expire(&mut self, slot: u32) {
        let call = self.calls.get(slot);
        if call.committing && matches!(call.stage, Stage::Sent(_)) && !call.cancelled {
            self.cancel(slot);
            let deadline = self.now + CANCEL_GRACE;
            self.calls.get_mut(slot).deadline = deadline;
            self.dispatch.next_sweep = self.dispatch.next_sweep.min(deadline);
            return;
        }
        self.cancel(slot);
        let late = self.late(self.calls.get(slot).stage);
        let call = self.calls.get_mut(slot);
        let timeout = || Error::new(ErrorCode::Timeout, late);
        let aborted = TransactionState::Aborted;
        match (call.stage, call.work) {
            (Stage::Waiting(_), _) => {
                let error = call.error.take().map_or_else(timeout, |error| *error);
                self.conclude_failed(slot, error, None, aborted);
            }
            (Stage::Held(_), Work::Question) => self.tell_question(slot, Status::Pending),
            (Stage::AskLater(_), Work::Question) => self.conclude_failed(slot, timeout(), None, aborted),
            (_, Work::Write(_)) => self.tell_pending(slot),
            (_, Work::Statement(_)) if call.commits_writes() => self.tell_pending(slot),
            _ => self.tell_failure(slot, timeout(), None, aborted),
        }
    }

    /// That a call in this stage takes too long, and for whom it waits.
    fn late(&self, stage: Stage) -> String {
        let link = match stage {
            Stage::Sent(link) | Stage::Asking(link) => self.links.get(link),
            _ => None,
        };
        let Some(node) = link.map(|link| link.peer().node) else {
            return "timed out waiting for a response".into();
        };
        let mut buddies =
            self.cluster.config.iter().flat_map(|config| self.cluster.view.buddies(config, node));
        match buddies.any(|buddy| self.cluster.view.is_up(buddy)) {
            true => format!("node {node} did not respond in time"),
            false => format!(
                "node {node} did not respond in time, and no other node in its group is up: if the node is \
                 down, the group is unavailable"
            ),
        }
    }

    pub(super) fn tell_pending(&mut self, slot: u32) {
        self.counters.pending += 1;
        let call = self.calls.get(slot);
        let node = call.token.coordinator.endpoint.node;
        let text = match call.stage {
            Stage::Held(epoch) => {
                format!("committed in epoch {epoch}, which is not yet durable on all nodes")
            }
            _ => format!("node {node} has not reported whether the transaction committed"),
        };
        self.tell_failure(slot, Error::new(ErrorCode::OutcomePending, text), None, TransactionState::Aborted);
    }

    /// The outcome of something that was reported as pending is known.
    pub(super) fn learn(&mut self, slot: u32, outcome: Outcome) {
        self.counters.learned += 1;
        self.session.learn(self.calls.get(slot).token.transaction, outcome);
    }

    pub(super) fn check_calls(&self) {
        let (mut committing, mut timers, mut sharers, mut held) = (0, 0, 0, 0);
        // The simulator runs this after every step, so it passes over the slots only once.
        let mut owners = Vec::with_capacity(self.calls.len() + self.calls.sharers);
        for (slot, call) in self.calls.iter() {
            owners.push(call.owner);
            owners.extend_from_slice(&call.sharers);
            let shared = matches!(call.work, Work::Read) && call.owner != Owner::Nobody;
            assert!(shared || call.sharers.is_empty(), "call {slot} is shared: {call:?}");
            sharers += call.sharers.len();
            committing += usize::from(call.committing);
            match call.stage {
                Stage::Sent(link) | Stage::Asking(link) => {
                    assert!(
                        self.links.get(link).is_some(),
                        "call {slot} waits at a link that is gone: {call:?}"
                    );
                }
                Stage::Waiting(at) | Stage::AskLater(at) => {
                    timers += 1;
                    assert!(self.dispatch.timers.contains(&(at, slot)), "call {slot} has no timer: {call:?}");
                }
                Stage::Held(_) => held += 1,
                Stage::New | Stage::Free => panic!("call {slot} waits for nothing: {call:?}"),
            }
            let swept = call.owner == Owner::Nobody
                || self.dispatch.next_sweep <= call.deadline.max(self.now + SWEEP_EVERY);
            assert!(swept, "nobody looks at the deadline of call {slot}: {call:?}");
        }
        assert_eq!(
            timers,
            self.dispatch.timers.len(),
            "timers of calls that do not wait: {:?}",
            self.dispatch.timers
        );
        assert_eq!(
            committing,
            self.session.open(),
            "commits without an answer, mark {}",
            self.session.mark()
        );
        assert_eq!(sharers, self.calls.sharers, "those who share reads");
        self.batches.check(owners.iter().copied());
        self.ranges.check(owners.into_iter());
        self.check_held(held);
    }
}

impl Call {
    #[inline]
    pub(super) fn terms(&self) -> Terms {
        let &Call { deadline, is_extensible, within, policy, .. } = self;
        Terms { deadline, is_extensible, within, policy }
    }

    /// The name of its transaction, for the user who may ask what became of it.
    pub(super) fn users_token(&self) -> TransactionToken {
        TransactionToken { durable: self.durability == Durability::Disk, ..self.token }
    }

    /// Whether it commits a transaction that may have written. What only read leaves nothing to ask for: its TC alone knows of it, as
    /// long as it lives.
    pub(super) fn commits_writes(&self) -> bool {
        self.committing && matches!(self.work, Work::Statement(statement) if statement.writes)
    }

    /// Its partition, if it reads all those that have the same primary.
    pub(super) fn spread_from(&self) -> Option<PartitionId> {
        matches!(self.work, Work::Range { view: Some(_), .. }).then_some(self.partition)
    }

    /// Appends the request.
    pub(super) fn encode(&self, request: u32, out: &mut Vec<u8>) {
        match self.work {
            Work::Read => {
                out.put_u32(request);
                out.put(&self.body);
            }
            Work::Write(_) => {
                let TransactionToken { transaction, commit_number, .. } = self.token;
                IndependentWrite {
                    request,
                    number: transaction.number,
                    timestamp: self.timestamp,
                    commit_number,
                }
                .encode(out);
                out.put(&self.body);
            }
            Work::Statement(statement) => {
                let commits = statement.has(COMMIT);
                TransactionReq {
                    request,
                    flags: statement.flags,
                    number: self.token.transaction.number,
                    timestamp: self.timestamp,
                    commit_number: if commits { self.token.commit_number } else { 0 },
                    statement: statement.number,
                    operations: statement.operations,
                }
                .encode(out);
                out.put(&self.body);
                if commits && statement.writes && statement.operations > 0 {
                    out.put_u16(self.token.partition.0);
                }
            }
            Work::Scan { table, schema_version, cursor, rows } => {
                let (partition, program) = (self.partition, &self.body[..]);
                ScanReq { request, table, schema_version, partition, cursor, rows, program }.encode(out);
            }
            Work::Range { .. } | Work::Query(_) => {
                out.put_u32(request);
                out.put(&self.body);
            }
            Work::Question => panic!("a question is asked, not sent: {self:?}"),
        }
    }
}
