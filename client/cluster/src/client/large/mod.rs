//! Requests that involve [large values](twofold_proto::row::large). See `docs/internals/large-values.md`.
//!
//! A request becomes a *job* if it is too large to send, or if a data node refuses it as `RowTooBig`. A job is an `async`
//! procedure that completes the request by ordinary requests of its own. The client polls it when one of them is answered.

mod job;
mod port;
mod row;

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    fmt,
    pin::Pin,
    task::{Context, Poll, Waker},
};

use twofold_proto::{
    error::{Error, ErrorClass, ErrorCode},
    limits::{REQUEST_OPERATIONS_MAX, ROW_BYTES_MAX, TRANSACTION_BYTES_MAX, VALUE_BYTES_MAX},
    message::{BEGIN, COMMIT, SERIALIZABLE, TransactionState},
    operation::{LARGE_OPERATION_BODY_MAX, OperationRef},
    time::Time,
    wire::{Malformed, Reader},
};

use super::{
    Client, NEVER,
    calls::{Owner, Terms, Within, Work},
    durable::Basis,
    operations::check_operations,
};
use crate::request::{Answer, Begin, Dependency, End, Isolation, Operations, Policy, Results, Statement};
use job::Job;
pub(super) use port::Port;

/// The IDs of jobs count from this number. Frontends must not use them as tokens or handles.
const INTERNAL: u64 = 1 << 63;
/// Bytes of the operations of a request with large values.
pub const LARGE_REQUEST_BYTES_MAX: usize = LARGE_OPERATION_BODY_MAX + TRANSACTION_BYTES_MAX;
/// Bytes of the values that a client's jobs work on at once. The oldest job may exceed this, so that it always finishes.
const WORKING_BYTES: usize = 2 * VALUE_BYTES_MAX;

pub(super) struct Running {
    /// That of the request.
    token: u64,
    future: Pin<Box<dyn Future<Output = Answer> + Send>>,
    port: Port,
    /// The frontend's transaction. Its later statements wait for the job.
    handle: Option<u64>,
    waiting: VecDeque<(u64, Within, Policy, Statement)>,
    terms: Terms,
    /// What the answers to its statements rest on.
    dependency: Dependency,
    /// The same for the other results of its batch, and their positions.
    batch: (Dependency, Vec<u16>),
    is_abandoned: bool,
    /// Its share of [`WORKING_BYTES`].
    reserved: usize,
}

impl fmt::Debug for Running {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "job for request {}, with {} bytes", self.token, self.reserved)
    }
}

/// The jobs by their IDs. An ID is also the token of the job's requests, and the handle of its own transaction or snapshot.
#[derive(Debug, Default)]
pub(super) struct Jobs {
    running: BTreeMap<u64, Running>,
    ready: VecDeque<u64>,
    sleeping: BTreeSet<(Time, u64)>,
    started: u64,
    /// The number of the last reference that this session has made.
    references: u64,
    evaluator: Option<Evaluator>,
}

/// Creates the evaluator for the expressions of one write.
pub type Evaluator = fn() -> Box<dyn twofold_proto::operation::evaluate::Expressions>;

impl Jobs {
    pub fn is_empty(&self) -> bool {
        self.running.is_empty()
    }

    pub fn due(&self) -> Time {
        self.sleeping.first().map_or(NEVER, |(at, _)| *at)
    }

    pub fn wake(&mut self, now: Time) {
        while let Some(&(at, id)) = self.sleeping.first()
            && at <= now
        {
            self.sleeping.pop_first();
            self.deliver(id, ());
        }
    }

    /// Whether a job has made the request with this token.
    #[inline]
    pub fn has_asked(&self, token: u64) -> bool {
        token >= INTERNAL && self.running.contains_key(&token)
    }

    /// Hands a job what it waits for.
    pub fn deliver(&mut self, id: u64, value: impl Send + 'static) {
        self.running[&id].port.put(value);
        self.ready.push_back(id);
    }

    pub fn deliver_answer(&mut self, id: u64, answer: Answer, dependency: Dependency) {
        self.running.get_mut(&id).expect("it has asked").dependency.merge(dependency);
        self.deliver(id, answer);
    }

    pub fn abandon(&mut self, handle: u64) {
        self.holder(handle).into_iter().for_each(|job| job.is_abandoned = true);
    }

    /// The token of the request that the job with this ID completes.
    pub fn token(&self, id: u64) -> Option<u64> {
        self.running.get(&id).map(|job| job.token)
    }

    pub fn has_transaction(&self, handle: u64) -> bool {
        self.running.values().any(|job| job.handle == Some(handle))
    }

    fn holder(&mut self, handle: u64) -> Option<&mut Running> {
        self.running.values_mut().find(|job| job.handle == Some(handle))
    }
}

fn parse(operations: &Operations) -> Result<Vec<OperationRef<'_>>, Malformed> {
    let mut reader = Reader::new(&operations.bytes, "operations");
    let all =
        (0..operations.count).map(|_| OperationRef::parse_large(&mut reader)).collect::<Result<_, _>>()?;
    reader.finish().map(|()| all)
}

/// Whether an operation may write a row that needs parts.
fn is_large(operation: &OperationRef<'_>) -> bool {
    operation.body.len() > ROW_BYTES_MAX
}

/// Whether a request that [`Client::check_request`] has passed is too large to send as it is.
#[inline]
pub(super) fn needs_job(operations: &Operations) -> bool {
    operations.bytes.len() > ROW_BYTES_MAX && check_operations(operations).is_err()
}

impl Client {
    /// The client evaluates a write of large values itself. Without an evaluator, it declines one that carries expressions.
    pub fn set_evaluator(&mut self, evaluator: Option<Evaluator>) {
        self.jobs.evaluator = evaluator;
    }

    /// Like [`check_operations`], but allows requests with large values.
    #[inline]
    pub(super) fn check_request(&self, operations: &Operations) -> Result<(), Error> {
        check_operations(operations).or_else(|error| {
            if usize::from(operations.count) > REQUEST_OPERATIONS_MAX
                || !parse(operations).is_ok_and(|all| all.iter().any(is_large))
            {
                return Err(error);
            }
            if operations.bytes.len() > LARGE_REQUEST_BYTES_MAX {
                let text = format!("the request's operations exceed {LARGE_REQUEST_BYTES_MAX} bytes");
                return Err(Error::new(ErrorCode::TooLarge, text));
            }
            self.partitions()?;
            Ok(())
        })
    }

    /// Whether a request that was refused as `RowTooBig` can become a job.
    pub(super) fn may_start_job(&self, token: u64) -> bool {
        !self.jobs.has_asked(token)
    }

    fn start_job<F: Future<Output = Answer> + Send + 'static>(
        &mut self,
        token: u64,
        handle: Option<u64>,
        terms: Terms,
        run: impl FnOnce(Job) -> F,
    ) -> &mut Running {
        self.counters.large_requests += 1;
        let evaluator = self.jobs.evaluator;
        self.spawn_job(token, handle, terms, |port| run(Job::new(port, terms, evaluator)))
    }

    /// Answers a request with the result of an `async` procedure. `handle` is the frontend's transaction, if it runs in one.
    pub(super) fn spawn_job<F: Future<Output = Answer> + Send + 'static>(
        &mut self,
        token: u64,
        handle: Option<u64>,
        terms: Terms,
        run: impl FnOnce(Port) -> F,
    ) -> &mut Running {
        self.jobs.started += 1;
        let id = INTERNAL + self.jobs.started;
        let port = Port::new(id);
        let future = Box::pin(run(port.clone()));
        self.jobs.ready.push_back(id);
        let (waiting, dependency, batch, is_abandoned, reserved) = Default::default();
        let running = Running {
            token,
            future,
            port,
            handle,
            waiting,
            terms,
            dependency,
            batch,
            is_abandoned,
            reserved,
        };
        self.jobs.running.entry(id).or_insert(running)
    }

    /// Completes the `deferred` operations of an independent request, which are encoded and have no `results` yet.
    pub(super) fn start_independent_job(
        &mut self,
        token: u64,
        terms: Terms,
        deferred: Vec<(u16, Vec<u8>)>,
        results: Results,
        batch: (Dependency, Vec<u16>),
    ) {
        self.start_job(token, None, terms, |job| job.run_independent(deferred, results)).batch = batch;
    }

    /// Runs a transaction of one request.
    pub(super) fn start_transaction_job(
        &mut self,
        token: u64,
        terms: Terms,
        operations: Operations,
        begin: Begin,
    ) {
        self.start_job(token, None, terms, |job| job.run_transaction(operations, begin));
    }

    /// Runs a statement whose turn it is. If `statement.begin` is set, the transaction must not be open.
    pub(super) fn start_statement_job(
        &mut self,
        token: u64,
        terms: Terms,
        statement: Statement,
        later: VecDeque<(u64, Terms, Statement)>,
    ) {
        let queued =
            |(token, terms, statement): (u64, Terms, _)| (token, terms.within, terms.policy, statement);
        self.start_job(token, Some(statement.handle), terms, |job| job.run_statement(statement)).waiting =
            later.into_iter().map(queued).collect();
    }

    /// Turns a statement that was refused as `RowTooLarge`, and undone, into a job. Returns false if it must fail.
    pub(super) fn repeat_as_job(&mut self, slot: u32, state: TransactionState) -> bool {
        let call = self.calls.get(slot);
        let (Work::Statement(sent), Owner::Request(token)) = (call.work, call.owner) else { return false };
        let has_ended = state != TransactionState::Open;
        if call.cancelled || has_ended && !sent.has(BEGIN) || !self.may_start_job(token) {
            return false;
        }
        let isolation =
            if sent.has(SERIALIZABLE) { Isolation::Serializable } else { Isolation::ReadCommitted };
        let begin = Begin { isolation, timestamp: Some(call.timestamp) };
        let operations = Operations { bytes: call.body.clone(), count: sent.operations };
        let terms = call.terms();
        match sent.handle {
            None if !has_ended => return false,
            None => self.start_transaction_job(token, terms, operations, begin),
            Some(handle) => {
                let statement = Statement {
                    handle,
                    begin: has_ended.then_some(begin),
                    number: sent.number,
                    undo: false,
                    operations,
                    end: if sent.has(COMMIT) { End::Commit } else { End::Stay },
                    options: Default::default(),
                };
                let later = self.take_queue(handle);
                self.start_statement_job(token, terms, statement, later);
            }
        }
        self.calls.get_mut(slot).owner = Owner::Nobody;
        self.release(slot);
        self.statement_over(sent.handle, state);
        true
    }

    /// Queues a statement behind the job that runs an earlier one of its transaction. Returns it if there is no such job.
    pub(super) fn queue_behind_job(
        &mut self,
        token: u64,
        within: Within,
        statement: Statement,
    ) -> Option<Statement> {
        let (is_own, queued_max) = (self.jobs.has_asked(token), self.setup.bounds.queued_statements);
        let policy = self.policy;
        let Some(job) = self.jobs.holder(statement.handle).filter(|_| !is_own) else {
            return Some(statement);
        };
        let is_ending = job.waiting.back().is_some_and(|(.., last)| last.end == End::Rollback);
        if job.waiting.len() < queued_max || statement.end == End::Rollback && !is_ending {
            job.waiting.push_back((token, within, policy, statement));
            return None;
        }
        // The transaction may not have reached its coordinator yet, so it cannot be reported as open.
        let text = format!("the transaction already has {queued_max} queued statements");
        self.answer_error(token, Error::new(ErrorCode::TooMany, text));
        self.jobs.abandon(statement.handle);
        self.abandon(statement.handle);
        None
    }

    /// Gives a job more of [`WORKING_BYTES`], if there is room for them and for a result of that size.
    fn reserve_for_job(&mut self, id: u64, bytes: usize) -> bool {
        let holders = || self.jobs.running.iter().filter(|(_, job)| job.reserved > 0);
        let is_oldest = holders().next().is_none_or(|(oldest, _)| *oldest == id);
        let fits =
            is_oldest || holders().map(|(_, job)| job.reserved).sum::<usize>() + bytes <= WORKING_BYTES;
        let owner = Owner::Request(self.jobs.running[&id].token);
        let is_granted = fits && self.room_for_results(owner, bytes).is_ok();
        if is_granted {
            self.jobs.running.get_mut(&id).expect("it runs").reserved += bytes;
        }
        is_granted
    }

    /// Continues the jobs that have what they waited for.
    #[inline(always)]
    pub(super) fn run_jobs(&mut self) {
        while let Some(id) = self.jobs.ready.pop_front() {
            self.run_job(id);
        }
    }

    #[inline(never)]
    fn run_job(&mut self, id: u64) {
        let job = self.jobs.running.get_mut(&id).expect("only running jobs are ready");
        let answer = match job.future.as_mut().poll(&mut Context::from_waker(Waker::noop())) {
            Poll::Ready(answer) => answer,
            Poll::Pending => return job.port.take_call()(self),
        };
        let job = self.jobs.running.remove(&id).expect("it has just run");
        // A commit has waited by itself, and an open transaction keeps what it has read until then.
        let is_refusal = matches!(&answer, Answer::Failed(failure)
            if failure.state != TransactionState::Open && failure.error.code.class() == ErrorClass::Permanent);
        let (mut dependency, dependent) = job.batch;
        if job.terms.policy.is_deferred || is_refusal {
            dependency.merge(job.dependency);
        }
        let basis = Basis::new(dependency, job.terms);
        match answer {
            Answer::Operations(results) => self.answer_operations(job.token, results, basis, dependent),
            answer => self.answer_on(job.token, answer, basis),
        }
        for (token, within, policy, statement) in job.waiting {
            self.policy = policy;
            if statement.end == End::Rollback && !self.transactions.by_handle.contains_key(&statement.handle)
            {
                self.answer_empty(token, TransactionState::Aborted, self.timestamp());
            } else {
                self.submit_statement(token, statement, within);
            }
        }
    }
}
