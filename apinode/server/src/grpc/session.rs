//! Sessions: many transactions in one stream.

use std::{
    collections::{BTreeMap, btree_map::Entry},
    net::SocketAddr,
    sync::{Arc, Mutex},
    time::Instant,
};

use tokio::{
    sync::mpsc,
    time::{Duration, timeout},
};
use tokio_stream::{StreamExt, wrappers::ReceiverStream};
use tonic::Status;
use twofold_apinode_common::{
    auth::{
        access::{Permitted, Principal},
        logins::AccountWatch,
    },
    durations::{self, Slow},
    lock,
};
use twofold_apinode_mysql::{
    self as sql,
    triggers::{TriggerSession, Triggers},
};
use twofold_client_driver::{
    assemble::{Assembled, Shape},
    handle::{Handle, Held, Transaction},
    whole_rows::Keys,
};
use twofold_cluster_client::{
    request::{Answer, Begin, End, Request, Statement},
    tables::Tables,
};
use twofold_grpc::{codec, v1 as pb};
use twofold_proto::{
    Durability,
    error::{Error, ErrorCode},
    failure::Failure,
    message::TransactionState,
};
use twofold_sql_accounts::account::Identity;
use twofold_sql_runner::{NewRows, RowSession, accounts::revoked};

use super::{
    Twofold,
    encoded::Encoded,
    intake::{Messages, is_refusal},
    replies::{self, SESSION_RESULTS, Writer},
    requests, slow, state,
};
use crate::service::{
    Service, convert,
    execute::{Assemble, assemblies},
    ids::{self, Ids},
    responses::{Item, Unwritten, contained},
    results,
    status::{error_message, error_status},
    token_bytes, unexpected,
};

/// Requests of a session that have not been answered; more wait in the client.
const UNANSWERED_MAX: usize = 256;
/// Answers that wait for the client to read them.
const RESPONSES: usize = 16;
/// Transactions of a session that are open at a time.
const OPEN_MAX: usize = 1024;
/// Savepoints of a transaction.
const SAVEPOINTS_MAX: usize = 256;

type Responses = mpsc::Sender<Item<Encoded>>;

/// An open transaction.
#[derive(Debug)]
struct Open {
    transaction: Transaction,
    next_statement: u32,
    /// Their names, and the first statement after each; in their order.
    savepoints: Vec<(String, u32)>,
    /// An end has been sent; nothing may follow.
    ending: bool,
    /// Its user has lost a privilege since it began, so it can only be rolled back.
    is_revoked: bool,
    /// The last choice of one of its requests.
    durability: Option<Durability>,
    /// Runs it if any table had a trigger when it began. A trigger must see all earlier writes, so that cannot be decided later.
    triggers: Option<TriggerSession>,
}

/// A request that was sent on.
#[derive(Debug)]
struct Sent {
    request: u64,
    transaction: u64,
    handle: u64,
    shapes: Vec<Shape>,
    keys: Keys,
    began: Instant,
}

struct Session {
    handle: Handle,
    sql: Arc<sql::Server>,
    triggers: Triggers,
    writer: Arc<Mutex<Writer>>,
    known: Arc<Principal>,
    peer: Option<SocketAddr>,
    identity: Identity,
    watch: AccountWatch,
    open: BTreeMap<u64, Open>,
    answered: mpsc::UnboundedSender<(Sent, (Answer, Option<Held>))>,
    /// How many answers are to come through `answered`.
    unanswered: usize,
}

/// Serves a session until its client ends it or is gone.
pub(super) fn open(
    twofold: Twofold,
    known: Arc<Principal>,
    requests: Messages<Encoded>,
    limit: Option<Duration>,
    peer: Option<SocketAddr>,
) -> Unwritten<Encoded> {
    let (sender, receiver) = mpsc::channel(RESPONSES);
    tokio::spawn(contained(sender.clone(), async move {
        let server = twofold.service.sql.clone();
        let place = server.connections.enter(peer);
        place.presence.is_of(&known.identity.account);
        place.presence.rests(&None);
        let live = async {
            let served = serve(twofold, known.clone(), &place.presence, requests, &sender, peer);
            let Some(limit) = limit else {
                served.await;
                return Ok(());
            };
            let text = "the session exceeded its deadline; its open transactions are rolled back";
            timeout(limit, served).await.map_err(|_| Error::new(ErrorCode::Timeout, text))
        };
        let ended = tokio::select! {
            biased;
            error = known.watch.ended() => Err(error),
            () = place.presence.ended() => Err(Error::new(ErrorCode::TransactionFailed, "the session was killed")),
            // To the requests' stream, a cancellation looks like a normal end.
            () = sender.closed() => Ok(()),
            ended = live => ended,
        };
        drop(place);
        if let Err(error) = ended {
            // Nobody may be there to hear it.
            let _ = sender.send((Err(error_status(error)), None)).await;
        }
    }));
    Unwritten::new(ReceiverStream::new(receiver))
}

/// Whatever ends this, transactions that are open then are given up.
async fn serve(
    Twofold { service: Service { sql, triggers, .. }, writer }: Twofold,
    known: Arc<Principal>,
    presence: &Arc<sql::Presence>,
    mut requests: Messages<Encoded>,
    responses: &Responses,
    peer: Option<SocketAddr>,
) {
    // Bounded by `UNANSWERED_MAX`.
    let (answered, mut answers) = mpsc::unbounded_channel();
    let (identity, watch) = (known.identity.clone(), known.watch.clone());
    let mut session = Session {
        handle: presence.handle(&known.handle, known.share.account()),
        sql,
        triggers,
        writer,
        known,
        identity,
        watch,
        peer,
        open: BTreeMap::new(),
        answered,
        unanswered: 0,
    };
    let (mut reading, mut refusal) = (true, None);
    while reading || session.unanswered > 0 {
        presence.stop_if_ended().await;
        let response = tokio::select! {
            Some((sent, (answer, held))) = answers.recv() => {
                session.unanswered -= 1;
                presence.rests(&None);
                Some((session.response(sent, answer), held))
            }
            request = requests.next(), if reading && session.unanswered < UNANSWERED_MAX => match request.transpose() {
                Ok(Some(request)) => match session.receive(request).await {
                    Ok(response) => response.map(|response| (Encoded::new(&response, Vec::new()), None)),
                    // The request is not protobuf.
                    Err(_) => return,
                },
                Ok(None) => {
                    reading = false;
                    None
                }
                // The earlier requests are still answered.
                Err(status) if is_refusal(&status) => {
                    (reading, refusal) = (false, Some(status));
                    None
                }
                // The call was cancelled, or its connection broke.
                Err(_) => return,
            },
        };
        if let Some((response, held)) = response
            && responses.send((Ok(response), held)).await.is_err()
        {
            return;
        }
    }
    session.roll_back().await;
    if let Some(status) = refusal {
        // The client may be gone.
        let _ = responses.send((Err(status), None)).await;
    }
}

impl Session {
    /// Decodes a request for [`Session::request`].
    async fn receive(&mut self, Encoded(encoded): Encoded) -> Result<Option<pb::SessionResponse>, Status> {
        if let Some((request, operations)) = requests::decode(&encoded) {
            return Ok(self.request(request, &operations).await);
        }
        let mut request: pb::SessionRequest = codec::decode(encoded)?;
        let operations = std::mem::take(&mut request.operations);
        Ok(Box::pin(self.request(request, &operations)).await)
    }

    /// Sends a request with these operations on, or answers it if it is wrong.
    async fn request(
        &mut self,
        request: pb::SessionRequest,
        operations: &[impl Assemble],
    ) -> Option<pb::SessionResponse> {
        let (number, transaction) = (request.request, request.transaction);
        let began = request.begin && !self.open.contains_key(&transaction);
        let share = &self.known.share;
        let turn = match (request.begin, self.open.is_empty()) {
            (true, true) => share.take(operations.len()).await,
            (true, false) => share.take_now(operations.len()),
            (false, _) => {
                share.spend(operations.len());
                Ok(())
            }
        };
        let catalog = self.handle.tables().newest();
        let statement = match turn {
            Ok(()) => self.statement(request, operations, &catalog, &mut Ids::default()).await,
            Err(error) => Err(error.into()),
        };
        match statement {
            Ok((statement, shapes, keys)) => {
                let (handle, began) = (statement.handle, Instant::now());
                let sent = Sent { request: number, transaction, handle, shapes, keys, began };
                let request = Request::Statement(statement);
                match &self.open[&transaction].triggers {
                    Some(session) => self.answer_later(sent, session.submit(request, catalog)),
                    None => self.answer_later(sent, self.handle.begin(request).await.delivery()),
                }
                self.unanswered += 1;
                None
            }
            Err(failure) => {
                if began {
                    self.open.remove(&transaction);
                }
                let open = self.open.contains_key(&transaction);
                let state = if open { TransactionState::Open } else { TransactionState::Aborted };
                Some(failed(number, transaction, &Failure { state, ..failure }))
            }
        }
    }

    fn answer_later(
        &self,
        sent: Sent,
        delivery: impl Future<Output = (Answer, Option<Held>)> + Send + 'static,
    ) {
        let answered = self.answered.clone();
        // A session that is gone needs no answer.
        tokio::spawn(async move { _ = answered.send((sent, delivery.await)) });
    }

    /// Applies account changes, and rolls back the request's transaction if it began before a revocation.
    fn check_account(&mut self, request: &pb::SessionRequest) -> Result<(), Error> {
        if self.watch.update(&mut self.identity)? {
            self.open.values_mut().for_each(|open| open.is_revoked = true);
        }
        let is_revoked =
            self.open.get(&request.transaction).is_some_and(|open| open.is_revoked && !open.ending);
        if is_revoked && request.end() != pb::End::Rollback {
            self.open.remove(&request.transaction);
            return Err(revoked());
        }
        Ok(())
    }

    /// Assembles operations again, with the ids that they need. Later requests may be sent before this one's answer, so it
    /// cannot be repeated if an id turns out to be taken. The ids are therefore tested first.
    async fn with_ids(
        &self,
        mut assembled: Assembled,
        operations: &[impl Assemble],
        tables: &Permitted<'_>,
        ids: &mut Ids,
    ) -> Result<Assembled, Failure> {
        let (handle, counters) = (&self.handle, &self.sql.counters);
        let mut retry = 0;
        loop {
            if ids.is_incomplete() {
                ids.reserve(handle, counters).await;
            } else {
                let taken = ids.find_taken(handle).await;
                if !taken.is_empty() && retry < ids::RETRIES_MAX {
                    ids.catch_up(&taken, retry, handle, counters).await;
                    (*ids, retry) = (Ids::default(), retry + 1);
                } else if ids.confirm(handle, counters).await? {
                    return Ok(assembled);
                }
            }
            assembled = Assembled::of_drafts(assemblies(operations.iter(), tables, handle, ids))?;
        }
    }

    async fn statement(
        &mut self,
        request: pb::SessionRequest,
        operations: &[impl Assemble],
        catalog: &Arc<Tables>,
        ids: &mut Ids,
    ) -> Result<(Statement, Vec<Shape>, Keys), Failure> {
        self.check_account(&request)?;
        let tables = Permitted { tables: catalog, identity: &self.identity };
        let (mut options, isolation) = convert::options(&tables, request.options.as_ref(), None)?;
        let mut converted = Assembled::of_drafts(assemblies(operations.iter(), &tables, &self.handle, ids))?;
        if !ids.is_empty() {
            converted = Box::pin(self.with_ids(converted, operations, &tables, ids)).await?;
        }
        let end = match pb::End::try_from(request.end) {
            Ok(pb::End::StayOpen) => End::Stay,
            Ok(pb::End::Commit) => End::Commit,
            Ok(pb::End::Rollback) => End::Rollback,
            Err(_) => return Err(malformed(format!("unknown value {} for `end`", request.end))),
        };
        let timestamp = (request.age > 0).then_some(request.age);
        let begin = request.begin.then_some(Begin { isolation, timestamp });
        if begin.is_some() {
            self.begin(request.transaction, catalog)?;
        }
        let Some(open) = self.open.get_mut(&request.transaction).filter(|open| !open.ending) else {
            let text = format!("transaction {} is not open", request.transaction);
            return Err(Error::new(ErrorCode::NoSuchTransaction, text).into());
        };
        if open.triggers.is_none() && RowSession::is_needed(catalog, &converted.operations) {
            self.open.remove(&request.transaction);
            let text = "a trigger was created after the transaction began, so it was rolled back";
            return Err(Error::new(ErrorCode::TransactionFailed, text).into());
        }
        let undo = !request.rollback_to.is_empty();
        let number = open.number_statement(&request.rollback_to, request.savepoint)?;
        open.ending = end != End::Stay;
        open.durability = options.durability.or(open.durability);
        options.durability = open.durability;
        let handle = open.transaction.handle();
        let (keys, operations) = (Keys::of(&converted), converted.operations);
        Ok((Statement { handle, begin, number, undo, operations, end, options }, converted.shapes, keys))
    }

    fn begin(&mut self, transaction: u64, catalog: &Tables) -> Result<(), Failure> {
        let open = self.open.len();
        match self.open.entry(transaction) {
            Entry::Occupied(_) => Err(malformed(format!("transaction {transaction} is already open"))),
            Entry::Vacant(_) if open == OPEN_MAX => {
                let text = format!("the session has reached the limit of {OPEN_MAX} open transactions");
                Err(Error::new(ErrorCode::TooMany, text).into())
            }
            Entry::Vacant(vacant) => {
                let transaction = self.handle.new_transaction();
                vacant.insert(Open {
                    transaction,
                    next_statement: 1,
                    savepoints: Vec::new(),
                    ending: false,
                    is_revoked: false,
                    durability: None,
                    triggers: (catalog.definitions().has_triggers())
                        .then(|| self.triggers.open(&self.known, NewRows::Assigned)),
                });
                Ok(())
            }
        }
    }

    fn response(&mut self, sent: Sent, answer: Answer) -> Encoded {
        let (request, transaction, mut encoded) = (sent.request, sent.transaction, Vec::new());
        let mut response = match answer {
            Answer::Statement { state: now, epoch, token, timestamp, results } => {
                encoded.reserve(replies::capacity(results.len(), results.bytes()));
                let parsed = (sent.shapes.iter().zip(results.iter()).enumerate()).map(
                    |(position, (shape, outcome))| results::parse(shape, sent.keys.get(position), outcome),
                );
                lock(&self.writer)
                    .results(&mut encoded, SESSION_RESULTS, parsed, |token| self.known.signer.sign(token));
                pb::SessionResponse {
                    request,
                    transaction,
                    state: state(now).into(),
                    epoch: if now == TransactionState::Committed { epoch.0 } else { 0 },
                    token: token_bytes(token),
                    age: timestamp,
                    ..pb::SessionResponse::default()
                }
            }
            Answer::Failed(failure) => {
                let used = sent.shapes.iter().map(|shape| &shape.schema);
                failed(request, transaction, &self.handle.tables().newest().explain(failure, used))
            }
            other => failed(request, transaction, &unexpected(&other)),
        };
        self.known.signer.sign(&mut response.token);
        durations::GRPC.ended(sent.began, || {
            let error = response.error.as_ref().map(|error| error.code.clone());
            let tables = sent.shapes.iter().map(|shape| &*shape.schema.name);
            Slow { peer: self.peer, error, ..slow("Session", tables) }
        });
        // Another transaction may have the name by now.
        if let Entry::Occupied(mut entry) = self.open.entry(transaction)
            && entry.get().transaction.handle() == sent.handle
        {
            match response.state() {
                pb::State::Open => entry.get_mut().ending = false,
                _ => entry.remove().transaction.ended(),
            }
        }
        Encoded::new(&response, encoded)
    }

    /// Ends what the client has left open.
    async fn roll_back(self) {
        let mut under_way = Vec::new();
        for open in self.open.values() {
            let statement = Statement {
                handle: open.transaction.handle(),
                number: open.next_statement,
                end: End::Rollback,
                ..Statement::default()
            };
            match &open.triggers {
                Some(session) => {
                    drop(session.submit(Request::Statement(statement), self.handle.tables().newest()).await)
                }
                None => under_way.push(self.handle.begin(Request::Statement(statement)).await),
            }
        }
        for pending in under_way {
            pending.answer().await;
        }
    }
}

impl Open {
    /// The next statement's number: that of the first one to undo, if it is to go back to a savepoint. `savepoint` is one
    /// to set behind it. Where that fails, nothing has changed: a number is not used for two statements that both stand.
    fn number_statement(&mut self, back_to: &str, savepoint: String) -> Result<u32, Failure> {
        let (mut kept, mut number) = (self.savepoints.len(), self.next_statement);
        if !back_to.is_empty() {
            let Some(place) = self.savepoints.iter().rposition(|(name, _)| name == back_to) else {
                return Err(malformed(format!("savepoint `{back_to}` does not exist")));
            };
            (kept, number) = (place + 1, self.savepoints[place].1);
        }
        // One of the same name is replaced, as in SQL.
        let others = self.savepoints[..kept].iter().filter(|(name, _)| *name != savepoint).count();
        if !savepoint.is_empty() && others == SAVEPOINTS_MAX {
            let text = format!("the transaction has reached the limit of {SAVEPOINTS_MAX} savepoints");
            return Err(Error::new(ErrorCode::TooMany, text).into());
        }
        self.savepoints.truncate(kept);
        self.next_statement = number + 1;
        if !savepoint.is_empty() {
            self.savepoints.retain(|(name, _)| *name != savepoint);
            self.savepoints.push((savepoint, number + 1));
        }
        Ok(number)
    }
}

fn malformed(text: String) -> Failure {
    Error::new(ErrorCode::Malformed, text).into()
}

fn failed(request: u64, transaction: u64, failure: &Failure) -> pb::SessionResponse {
    let now = match failure.error.code {
        ErrorCode::OutcomePending => pb::State::Pending,
        _ => state(failure.state),
    };
    pb::SessionResponse {
        request,
        transaction,
        state: now.into(),
        error: Some(error_message(failure)),
        token: token_bytes(failure.token),
        age: failure.timestamp,
        ..pb::SessionResponse::default()
    }
}
