//! Users: each does one thing after the other, alone or in transactions, and asks what became of it where nobody could say. What they do
//! is a [`Work`].

use std::{
    cell::RefCell,
    collections::{BTreeMap, VecDeque},
    fmt,
    sync::Arc,
};

use twofold_cluster_client::{
    client::Client,
    request::{self, Answer, Begin, End, Isolation, Options, Request, Scope},
};
use twofold_proto::{
    Durability,
    catalog::{Table, constraint::Constraints, schema::Schema},
    error::{ErrorClass, ErrorCode},
    failure::{Failure, TransactionToken},
    format::ClusterVersion,
    ids::{Incarnation, TransactionId},
    message::{self, Catalog, Status, TransactionState},
    operation::Operation,
    random::Random,
    row::value::Value,
    time::{Duration, Time},
};

use super::{Context, Rows, Step, WINDOW, Workload, rows};
use crate::{
    checkers::{self, Verdict, Violation, epochs},
    history::{FinalContent, FinalRow, FinalRows, Handle, History, Key, Outcome, SystemRestart, Transaction},
    world::World,
};

/// What is particular to a workload.
pub trait Work: fmt::Debug {
    /// What a user waits for, with what it has to know then.
    type Waits: fmt::Debug;
    /// Whether users ask at once what became of something, and do not go on with other things first.
    const ASKS_AT_ONCE: bool = false;

    /// The tables it needs.
    fn tables(&self) -> Vec<Table>;
    /// The constraints of one of them.
    fn constraints(&self, _table: &str) -> Constraints {
        Constraints::default()
    }
    /// Inserts rows that have to be there before anybody begins.
    fn opening(&mut self, _: &mut User<'_, Self::Waits>) -> Vec<Operation> {
        Vec::new()
    }
    /// What an idle user does next.
    fn next(&mut self, user: &mut User<'_, Self::Waits>) -> Step;
    /// What the user asked is answered; what it does then.
    fn answered(&mut self, waits: Self::Waits, answer: &Answer, user: &mut User<'_, Self::Waits>) -> Step;
    /// A user that waits for something has rested instead of asking.
    fn rested(&mut self, waits: Self::Waits, _: &mut User<'_, Self::Waits>) -> Step {
        panic!("nobody rests while it waits: {waits:?}")
    }
    /// An outcome that was unknown is known.
    fn learned(&mut self, _: Handle, _: Outcome) {}
    /// The cluster died as a whole and came back: what is known may not be so any more.
    fn restarted(&mut self, _: SystemRestart) {}
    /// How the record calls what a row holds, if all writes are recorded: then none may be lost.
    fn content(&self) -> Option<fn(&Value) -> FinalContent> {
        None
    }
    /// Judges what was seen, beyond what goes for all workloads.
    fn judge(&mut self, evidence: Evidence<'_>) -> Verdict;
}

/// What a workload is judged by.
#[derive(Debug)]
pub struct Evidence<'a> {
    /// What users saw.
    pub seen: &'a History,
    /// The same of what survived all restarts of the cluster.
    pub history: History,
    /// These.
    pub restarts: &'a [SystemRestart],
    /// What is there in the end.
    pub rows: &'a Rows,
    /// The same as the record has it, where [`Work::content`] says how.
    pub finals: FinalRows,
    /// Whether the rows of the opening have to be there.
    pub opened: bool,
    /// When it was read.
    pub now: Time,
}

/// What all users saw.
#[derive(Debug, Default)]
pub struct Record {
    /// Their transactions.
    pub history: History,
    restarts: Vec<SystemRestart>,
    finished: u64,
    wrong: Option<Violation>,
    marks: BTreeMap<&'static str, u64>,
}

impl Record {
    /// Counts a rare path.
    pub fn mark(&mut self, name: &'static str) {
        *self.marks.entry(name).or_default() += 1;
    }

    /// Something was seen that must not be. The first counts.
    pub fn blame(&mut self, anomaly: &'static str, explanation: String) {
        self.wrong.get_or_insert(Violation { anomaly, explanation });
    }

    /// What survived all restarts, with which the rest has to agree: they lost no more than they may.
    fn judge_restarts(&self, finals: &FinalRows) -> Result<History, Violation> {
        let mut history = self.history.clone();
        for restart in &self.restarts {
            epochs::check_restart(&history, restart, WINDOW)?;
            history = history.surviving(restart, WINDOW);
        }
        epochs::check_discarded(finals, &self.restarts)?;
        Ok(history)
    }
}

#[derive(Debug)]
enum Waiting<W> {
    Nothing,
    /// The rows of the opening are being inserted.
    Opening,
    Question,
    Rollback,
    For(W),
}

/// A user, as it is remembered.
#[derive(Debug)]
struct Seat<W> {
    waiting: Waiting<W>,
    /// What to ask.
    questions: VecDeque<(Handle, TransactionToken)>,
    /// The transactions under way, in their order.
    open: VecDeque<Handle>,
    /// The name of the interactive one, and how many statements it has had.
    statements: (u64, u32),
    /// Whether what it asked last is to be on disk when it is answered.
    durable: bool,
    /// The age of the transaction that is to be tried again.
    retry: Option<u64>,
}

impl<W> Default for Seat<W> {
    fn default() -> Seat<W> {
        Seat {
            waiting: Waiting::Nothing,
            questions: VecDeque::new(),
            open: VecDeque::new(),
            statements: (0, 0),
            durable: false,
            retry: None,
        }
    }
}

impl<W> Seat<W> {
    /// Whether all its outcomes are known.
    fn knows_all(&self) -> bool {
        self.questions.is_empty() && self.open.is_empty()
    }
}

/// How much time requests are given: one in so many gets from so many milliseconds to so many.
pub type Patience = (u64, u64, u64);

/// Users with something to do.
#[derive(Debug)]
pub struct Users<W: Work> {
    work: W,
    record: Record,
    seats: Vec<Seat<W::Waits>>,
    patience: Option<Patience>,
    /// Whether the rows of the opening are there.
    opened: bool,
    schemas: Schemas,
}

/// The latest layout of each table, which is too slow to compute for every request.
type Schemas = RefCell<BTreeMap<String, Arc<Schema>>>;

impl<W: Work> Users<W> {
    /// So many users, which always have patience, or not.
    pub fn new(count: usize, patience: Option<Patience>, work: W) -> Users<W> {
        let seats = std::iter::repeat_with(Seat::default).take(count).collect();
        Users { work, record: Record::default(), seats, patience, opened: false, schemas: Schemas::default() }
    }

    fn user<'a>(&'a mut self, number: usize, context: Context<'a>) -> (&'a mut W, User<'a, W::Waits>) {
        let Context { now, ending, random, session, catalog, version, client, durability, number: last } =
            context;
        let (record, seat, patience) = (&mut self.record, &mut self.seats[number], self.patience);
        let user = User {
            now,
            ending,
            random,
            session,
            catalog,
            version,
            client,
            is_durable_by_default: durability.is_disk(),
            last,
            record,
            patience,
            seat,
            schemas: &self.schemas,
        };
        (&mut self.work, user)
    }
}

impl<W: Work> Workload for Users<W> {
    fn tables(&self) -> Vec<Table> {
        self.work.tables()
    }

    fn constraints(&self, table: &str) -> Constraints {
        self.work.constraints(table)
    }

    fn next(&mut self, number: usize, context: Context<'_>) -> Step {
        let settled = self.opened || self.seats.iter().all(Seat::knows_all);
        let opened = self.opened;
        let (work, mut user) = self.user(number, context);
        if let Waiting::For(waits) = std::mem::replace(&mut user.seat.waiting, Waiting::Nothing) {
            return work.rested(waits, &mut user);
        }
        if let Some((_, token)) = user.seat.questions.front()
            && (W::ASKS_AT_ONCE || user.ending || user.random.one_in(3))
        {
            user.seat.waiting = Waiting::Question;
            return Step::Ask(Request::Status(*token));
        }
        if user.ending || !settled {
            return Step::Rest;
        }
        if !opened {
            let opening = work.opening(&mut user);
            if !opening.is_empty() {
                user.begin(Isolation::ReadCommitted);
                user.seat.waiting = Waiting::Opening;
                return Step::Ask(Request::Transaction {
                    operations: rows::operations(&opening),
                    isolation: Isolation::ReadCommitted,
                    options: Options::default(),
                });
            }
        }
        let step = work.next(&mut user);
        self.opened = true;
        step
    }

    fn answered(&mut self, number: usize, answer: Answer, context: Context<'_>) -> Step {
        let (work, mut user) = self.user(number, context);
        let committed = |outcome| matches!(outcome, Outcome::Committed { .. });
        self.opened |= match std::mem::replace(&mut user.seat.waiting, Waiting::Nothing) {
            Waiting::For(waits) => return work.answered(waits, &answer, &mut user),
            Waiting::Nothing => panic!("user {number} asked nothing: {answer:?}"),
            Waiting::Opening => {
                let outcome = user.ended(&answer, &[ErrorCode::DuplicateKey]);
                // Inserted, so that what comes late overwrites nothing.
                committed(outcome) || failed_with(&answer, ErrorCode::DuplicateKey)
            }
            Waiting::Question => match user.learn(&answer) {
                Some((handle, outcome)) => {
                    work.learned(handle, outcome);
                    // Before all is open nothing else can be unknown.
                    committed(outcome)
                }
                None => false,
            },
            Waiting::Rollback => committed(user.ended(&answer, &[])),
        };
        Step::Rest
    }

    fn died(&mut self, number: usize, context: Context<'_>) {
        self.record.history.client_died(context.session, context.now);
        self.seats[number] = Seat::default();
    }

    fn restarted(&mut self, restart: SystemRestart) {
        self.seats.fill_with(Seat::default);
        // It may be that nothing is left.
        self.opened = false;
        self.work.restarted(restart);
        self.record.history.cluster_died();
        let writes = self.record.history.transactions().iter().filter(|transaction| transaction.changes());
        let answered = writes.filter(|write| write.is_committed()).map(Transaction::completed);
        self.record.restarts.push(restart.after(answered.max().unwrap_or_default()));
    }

    fn is_settled(&self, number: usize) -> bool {
        let seat = &self.seats[number];
        seat.knows_all() && matches!(seat.waiting, Waiting::Nothing)
    }

    fn finished(&self) -> u64 {
        self.record.finished
    }

    fn marks(&self) -> &BTreeMap<&'static str, u64> {
        &self.record.marks
    }

    fn judge(&mut self, rows: &Rows, now: Time) -> Verdict {
        if let Some(wrong) = self.record.wrong.take() {
            return Err(wrong);
        }
        let content = self.work.content();
        let finals = content.map(|content| self.finals(rows, content)).unwrap_or_default();
        let history = self.record.judge_restarts(&finals)?;
        checkers::outcomes::check(&history)?;
        if content.is_some() {
            checkers::lost_writes::check(&history, &finals)?;
        }
        let has_rows = |table: &Table| !rows[&table.name].is_empty();
        let opened = self.opened || self.work.tables().first().is_some_and(has_rows);
        let (seen, restarts) = (&self.record.history, &self.record.restarts);
        self.work.judge(Evidence { seen, history, restarts, rows, finals, opened, now })
    }
}

impl<W: Work> Users<W> {
    /// What is there in the end, as the checkers take it. The table's number is that of the history's keys.
    fn finals(&self, rows: &Rows, content: fn(&Value) -> FinalContent) -> FinalRows {
        let mut written = self.record.history.transactions().iter().flat_map(|t| &t.operations);
        let Some(table) = written.next().map(|operation| operation.key.table) else {
            return FinalRows::new();
        };
        let found = &rows[&self.work.tables()[0].name];
        let row = |(&row, found): (&u64, &rows::Row)| {
            (Key { table, row }, FinalRow { content: content(&found.value), version: found.version })
        };
        found.iter().map(row).collect()
    }
}

/// What fails for good does so for one of these reasons.
fn check_failure(failure: &Failure, expected: &[ErrorCode]) {
    let code = failure.error.code;
    assert!(code.class() != ErrorClass::Permanent || expected.contains(&code), "unexpected: {failure:?}");
}

/// Whether a request failed as a whole, for this reason.
pub fn failed_with(answer: &Answer, code: ErrorCode) -> bool {
    matches!(answer, Answer::Failed(failure) if failure.error.code == code)
}

/// Puts the request of a step into a scope.
pub fn within(scope: Scope, step: Step) -> Step {
    let Step::Ask(request) = step else { panic!("{step:?} is not a request") };
    Step::Ask(Request::Within(scope, Box::new(request)))
}

/// A user that does something.
#[derive(Debug)]
pub struct User<'a, W> {
    /// True time, for the record.
    pub now: Time,
    /// True while the run draws to its end.
    pub ending: bool,
    /// For choices.
    pub random: &'a mut Random,
    session: Incarnation,
    catalog: &'a Catalog,
    schemas: &'a Schemas,
    /// The cluster version that its client knows.
    pub version: ClusterVersion,
    client: Option<&'a Client>,
    is_durable_by_default: bool,
    last: &'a mut u64,
    /// What all users saw.
    pub record: &'a mut Record,
    patience: Option<Patience>,
    seat: &'a mut Seat<W>,
}

impl<W> User<'_, W> {
    /// A number that was not used before.
    pub fn fresh(&mut self) -> u64 {
        *self.last += 1;
        *self.last
    }

    /// Whether its client is in the process that has all primaries.
    pub fn has_only_local_primaries(&self) -> bool {
        self.client.is_some_and(Client::has_only_local_primaries)
    }

    /// The version of its client's catalog.
    pub fn catalog_version(&self) -> u64 {
        self.catalog.version
    }

    /// Its client.
    pub fn client(&self) -> &Client {
        self.client.expect("a user acts only while its client runs")
    }

    /// The table of this name, which was created at the beginning.
    pub fn schema(&self, name: &str) -> Arc<Schema> {
        self.table(name).unwrap_or_else(|| panic!("no table {name} in {:?}", self.catalog))
    }

    /// The table of this name, if there is one.
    pub fn table(&self, name: &str) -> Option<Arc<Schema>> {
        let table = self.catalog.table(name)?;
        let mut schemas = self.schemas.borrow_mut();
        if schemas.get(name).is_none_or(|schema| schema.table() != table) {
            schemas.insert(
                name.into(),
                Arc::new(Schema::new(table.clone()).expect("the register checks tables")),
            );
        }
        schemas.get(name).cloned()
    }

    /// Begins a transaction.
    pub fn begin(&mut self, isolation: Isolation) -> Handle {
        let id = TransactionId { session: self.session, number: self.fresh() };
        let handle = self.record.history.begin(id, isolation, self.now);
        self.seat.open.push_back(handle);
        self.seat.statements = (0, 0);
        handle
    }

    /// Its transaction.
    pub fn transaction(&mut self) -> &mut Transaction {
        let handle = *self.seat.open.front().expect("it has begun one");
        self.record.history.transaction(handle)
    }

    /// Notes what operations of its transaction have returned, from this one on. A large result may be lost with the TC.
    pub fn note(&mut self, first: usize, answer: &Answer, schema: &Schema) {
        let Answer::Statement { results, .. } = answer else { return };
        let operations = &mut self.transaction().operations[first..];
        for (operation, result) in operations.iter_mut().zip(results.iter()) {
            if let Ok(bytes) = result {
                rows::note(operation, &rows::result(schema, bytes));
            }
        }
    }

    /// A statement has failed, for the time being or for one of these reasons: the operations from this one on have left nothing.
    pub fn undo(&mut self, first: usize, failure: &Failure, expected: &[ErrorCode]) {
        check_failure(failure, expected);
        self.transaction().operations.truncate(first);
    }

    /// How the next request is to be run.
    pub fn options(&mut self) -> Options {
        let (one_in, least, most) = self.patience.unwrap_or_default();
        let impatient = self.patience.is_some() && self.random.one_in(one_in);
        let deadline = impatient.then(|| Duration::from_millis(self.random.between(least, most)));
        // One in four chooses the opposite of the default.
        let other = if self.is_durable_by_default { Durability::Memory } else { Durability::Disk };
        let durability = self.random.one_in(4).then_some(other);
        self.seat.durable = durability.is_some() != self.is_durable_by_default;
        Options { deadline, durability, ..Options::default() }
    }

    /// Asks for something.
    pub fn ask(&mut self, waits: W, request: Request) -> Step {
        self.seat.waiting = Waiting::For(waits);
        Step::Ask(request)
    }

    /// Asks for a single operation, in the shortest way.
    pub fn operate(&mut self, waits: W, operation: &Operation) -> Step {
        self.seat.durable = self.is_durable_by_default;
        self.seat.waiting = Waiting::For(waits);
        Step::Operate(operation.to_bytes())
    }

    /// Does nothing for a while, and goes on with what it waits for.
    pub fn rest(&mut self, waits: W) -> Step {
        self.seat.waiting = Waiting::For(waits);
        Step::Rest
    }

    /// Asks for the whole of its transaction.
    pub fn ask_whole(&mut self, waits: W, operations: &[Operation]) -> Step {
        let isolation = self.transaction().isolation;
        let (operations, options) = (rows::operations(operations), self.options());
        self.ask(waits, Request::Transaction { operations, isolation, options })
    }

    /// Whether the world [abandons](World::abandons) its open transaction.
    pub fn is_abandoned(&self) -> bool {
        World::abandons(self.seat.statements.0)
    }

    /// Asks for the next statement of its transaction, which begins with the first.
    pub fn statement(&mut self, waits: W, operations: &[Operation], end: End, options: Options) -> Step {
        let isolation = self.transaction().isolation;
        let begin = (self.seat.statements.1 == 0).then(|| {
            self.seat.statements.0 = self.fresh();
            Begin { isolation, timestamp: self.take_age() }
        });
        self.seat.statements.1 += 1;
        let (handle, number) = self.seat.statements;
        let operations = rows::operations(operations);
        let statement = request::Statement { handle, begin, number, undo: false, operations, end, options };
        self.ask(waits, Request::Statement(statement))
    }

    /// Asks to undo the statements of its transaction from this one on.
    pub fn undo_from(&mut self, waits: W, number: u32) -> Step {
        self.seat.statements.1 = number;
        let handle = self.seat.statements.0;
        self.ask(
            waits,
            Request::Statement(request::Statement { handle, number, undo: true, ..Default::default() }),
        )
    }

    /// Takes its transaction back.
    pub fn roll_back(&mut self) -> Step {
        let (handle, number) = (self.seat.statements.0, self.seat.statements.1 + 1);
        self.seat.waiting = Waiting::Rollback;
        let end = End::Rollback;
        Step::Ask(Request::Statement(request::Statement { handle, number, end, ..Default::default() }))
    }

    /// Its transaction, the first of several, has ended.
    pub fn end(&mut self, outcome: Outcome) {
        let handle = self.seat.open.pop_front().expect("it has begun one");
        if matches!(outcome, Outcome::Committed { .. }) {
            let transaction = self.record.history.transaction(handle);
            transaction.durable = self.seat.durable;
            // Some requests are made without `options`, and so have the default.
            transaction.has_safe_reads =
                self.seat.durable && self.is_durable_by_default && self.version >= ClusterVersion::V25;
            self.record.finished += 1;
        }
        self.record.history.answer(handle, self.now, outcome);
    }

    /// Its transaction has failed, for the time being or for one of these reasons. What is not known will be asked.
    pub fn fail(&mut self, failure: &Failure, expected: &[ErrorCode]) -> Outcome {
        check_failure(failure, expected);
        if failure.error.code == ErrorCode::DiskFull {
            self.record.mark("a write was refused for lack of disk space");
        }
        let outcome = match failure.error.code.class() {
            ErrorClass::Unknown => Outcome::Unknown,
            ErrorClass::Temporary | ErrorClass::Permanent => Outcome::Aborted,
        };
        if outcome == Outcome::Unknown {
            let token = failure.token.unwrap_or_else(|| panic!("no token with {failure:?}"));
            let handle = *self.seat.open.front().expect("it has begun one");
            self.seat.questions.push_back((handle, token));
        }
        self.end(outcome);
        outcome
    }

    /// The age of the transaction that is tried again with the next one.
    pub fn take_age(&mut self) -> Option<u64> {
        self.seat.retry.take()
    }

    /// Its transaction is tried again, and keeps its age.
    pub fn retry(&mut self, failure: &Failure) {
        if failure.error.code.class() == ErrorClass::Temporary && failure.timestamp > 0 {
            self.seat.retry = Some(failure.timestamp);
        }
    }

    /// Its transaction has ended with this answer. Failures are as [`User::fail`] takes them.
    pub fn ended(&mut self, answer: &Answer, expected: &[ErrorCode]) -> Outcome {
        match answer {
            Answer::Statement { state, epoch, .. } => {
                let outcome = match state {
                    TransactionState::Committed => Outcome::Committed { epoch: Some(*epoch) },
                    TransactionState::Aborted => Outcome::Aborted,
                    TransactionState::Open => panic!("it goes on: {answer:?}"),
                };
                self.end(outcome);
                outcome
            }
            Answer::Failed(failure) => {
                assert_ne!(failure.state, TransactionState::Open, "it goes on: {failure:?}");
                self.retry(failure);
                self.fail(failure, expected)
            }
            other => panic!("{other:?} answers no transaction"),
        }
    }

    /// Its transactions have ended, each of which was an operation alone, and what these have returned is noted. What became of the last.
    pub fn ended_alone(&mut self, answer: &Answer, expected: &[ErrorCode], schema: &Schema) -> Outcome {
        let mut last = Outcome::Unknown;
        for place in 0..self.seat.open.len() {
            let result = match answer {
                Answer::Operations(results) => results.get(place),
                Answer::Failed(failure) => Err(failure),
                other => panic!("{other:?} answers no operations"),
            };
            last = match result {
                Ok(bytes) => {
                    rows::note(&mut self.transaction().operations[0], &rows::result(schema, bytes));
                    self.end(Outcome::Committed { epoch: None });
                    Outcome::Committed { epoch: None }
                }
                Err(failure) => self.fail(failure, expected),
            };
        }
        last
    }

    /// What became of a transaction, if it is known now.
    fn learn(&mut self, answer: &Answer) -> Option<(Handle, Outcome)> {
        let restart = self.client.map_or(0, |client| client.view().restart);
        // It was sent before its client had heard of the last system restart, which keeps no outcomes.
        if *answer == Answer::Status(Status::Finished)
            && let Some((handle, _)) =
                self.seat.questions.pop_front_if(|(_, token)| token.epoch.restart() < restart)
        {
            self.record.history.transaction(handle).forgotten = true;
            return None;
        }
        let outcome = match answer {
            Answer::Status(Status::Decided(message::Outcome::Committed(epoch))) => {
                Outcome::Committed { epoch: Some(*epoch) }
            }
            Answer::Status(Status::Decided(message::Outcome::Aborted)) => Outcome::Aborted,
            // Its own client knows what others are told to be finished.
            Answer::Status(Status::Pending | Status::Finished) | Answer::Failed(_) => {
                // Another one may be known sooner.
                self.seat.questions.rotate_left(1);
                return None;
            }
            other => panic!("an outcome is lost: {other:?}"),
        };
        let (handle, _) = self.seat.questions.pop_front()?;
        self.record.history.answer(handle, self.now, outcome);
        Some((handle, outcome))
    }
}
