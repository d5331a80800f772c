//! SQL: a session for each call.

use std::{io, net::SocketAddr, pin::Pin, rc::Rc, sync::Arc, time::Duration};

use prost::bytes::Bytes;
use tokio::{sync::mpsc, task::spawn_local, time::timeout};
use tokio_stream::{Stream, StreamExt, wrappers::ReceiverStream};
use tonic::Status;
use twofold_apinode_common::auth::{access::Principal, tokens::Signer};
use twofold_apinode_mysql::{self as sql, Presence, Thread};
use twofold_client_driver::handle::Handle;
use twofold_expr::{
    error::{SqlError, codes},
    expression::{Level, Warnings},
    kind::Kind,
    types::SqlType,
    value::Datum,
};
use twofold_grpc::v1::{self as pb, value::Kind as ValueKind};
use twofold_proto::{
    error::{Error, ErrorCode},
    row::value::ValueRef,
};
use twofold_runtime::clock::Clock;
use twofold_sql_accounts::name::{TableName, quoted};
use twofold_sql_bind::session::idle_timeout;
use twofold_sql_runner::{Counter, Outcome, Output, Runner, Source, Stop, Writer, shares};
use twofold_sql_syntax::{quoting::Quoting, text};
use twofold_sql_wire::result::{Done, ResultColumn};

use super::{
    convert,
    responses::{Item, RESPONSES, Unwritten, contained},
    status::{sql_error_message, sql_failure, sql_status},
    token_bytes,
};

/// Bytes of rows that are sent together, about.
const RESPONSE_BYTES: usize = 64 << 10;

type Responses = mpsc::Sender<Item<pb::SqlResponse>>;
/// The requests of a session. An error ends the session, and is reported to its client.
pub(crate) type Requests = Pin<Box<dyn Stream<Item = Result<Script, Status>> + Send>>;

/// The statements of one request.
pub(crate) struct Script {
    pub sql: String,
    /// The new default database, or empty.
    pub database: String,
    /// The values of the placeholders. An invalid one fails the request, but not its session.
    pub values: Result<Vec<Datum>, Error>,
}

impl Script {
    pub(crate) fn new(pb::SqlRequest { sql, parameters, database }: pb::SqlRequest) -> Script {
        Script { sql, database, values: parameters.iter().map(datum).collect() }
    }

    /// The ALTER TABLE that carries out a request.
    pub(crate) fn setting_storage(request: &pb::SetTableStorageRequest) -> Result<Script, Error> {
        let storage = match request.storage() {
            pb::Storage::Disk => "DISK",
            pb::Storage::Memory => "MEMORY",
            pb::Storage::Unspecified => {
                return Err(Error::new(
                    ErrorCode::Malformed,
                    "`storage` must be STORAGE_DISK or STORAGE_MEMORY",
                ));
            }
        };
        let name = TableName::from_catalog(&request.name);
        if name.catalog() != request.name {
            let text =
                format!("cannot convert `{}`: in SQL, that name means table `{}`", request.name, name.table);
            return Err(Error::new(ErrorCode::BadTable, text));
        }
        let [database, table] = [name.database, name.table].map(|part| quoted(&part));
        let sql = format!("ALTER TABLE {database}.{table} STORAGE {storage}");
        Ok(Script::new(pb::SqlRequest { sql, ..Default::default() }))
    }
}

/// A call.
pub(crate) struct Call {
    pub requests: Requests,
    pub peer: Option<SocketAddr>,
    pub known: Arc<Principal>,
    /// How long its statements may take together, and how long it may take itself.
    pub limits: Option<(Duration, Duration)>,
    /// Whether it goes on when a statement has failed.
    pub goes_on: bool,
}

/// The way to where statements run. What they need does not leave its thread, and gRPC's library asks for what could.
#[derive(Clone, Debug)]
pub(crate) struct Queries(mpsc::UnboundedSender<(Call, Responses)>);

impl Queries {
    /// Runs the statements of calls in tasks of this thread.
    pub fn new(server: Arc<sql::Server>, handle: Handle) -> Queries {
        // No more wait in it than there may be calls.
        let (sender, mut calls) = mpsc::unbounded_channel::<(Call, Responses)>();
        let thread = server.thread(handle);
        spawn_local(async move {
            while let Some((call, responses)) = calls.recv().await {
                spawn_local(contained(responses.clone(), call.serve(thread.clone(), responses)));
            }
        });
        Queries(sender)
    }

    pub fn run(&self, call: Call) -> Unwritten<pb::SqlResponse> {
        let (sender, receiver) = mpsc::channel(RESPONSES);
        // Without its other end the process is about to end.
        let _ = self.0.send((call, sender));
        Unwritten::new(ReceiverStream::new(receiver))
    }
}

impl Call {
    /// Serves it until it is over, cancelled, killed or late. What is open then is given up.
    async fn serve(self, thread: Rc<Thread>, responses: Responses) {
        let server = thread.server.clone();
        let place = server.connections.enter(self.peer);
        let mut runner = thread.runner(place.presence.clone());
        runner.deadline = self.limits.map(|(statements, _)| Clock.now() + statements);
        runner.session.identity = self.known.identity.clone();
        runner.watch = Some(Box::new(self.known.watch.clone()));
        runner.session.unicode_only = true;
        runner.session.set_node_durability(self.known.durability);
        thread.charge(&mut runner, &place.presence, Rc::new(self.known.share.clone()));
        place.presence.is_of(&self.known.identity.account);
        if let Some(name) = self.known.certificate() {
            place.presence.certificate.get_or_init(|| name.into());
        }
        let session = Session {
            runner,
            handle: &thread.handle,
            presence: &place.presence,
            responses: &responses,
            signer: &self.known.signer,
            statement: 0,
        };
        let live = async {
            let whole = session.serve(self.requests, self.goes_on, &server);
            match self.limits {
                Some((_, limit)) => timeout(limit, whole).await.unwrap_or_else(|_| {
                    // Without a code of ours: nobody knows what became of a statement that was under way.
                    Err(Status::deadline_exceeded("the call exceeded its deadline"))
                }),
                None => whole.await,
            }
        };
        let ended = tokio::select! {
            biased;
            () = responses.closed() => return,
            () = place.presence.ended() => {
                Err(sql_status(&SqlError::new(codes::INTERRUPTED, "The session was killed"), 0))
            }
            error = self.known.watch.ended() => Err(sql_status(&error.into(), 0)),
            ended = live => ended,
        };
        // A client that receives the error must no longer find the session in the process list.
        drop(place);
        if let Err(status) = ended {
            // Nobody may be there to hear it.
            let _ = responses.send((Err(self.known.signer.sign_status(status)), None)).await;
        }
    }
}

/// A client's session.
struct Session<'r> {
    runner: Runner,
    handle: &'r Handle,
    presence: &'r Presence,
    signer: &'r Signer,
    responses: &'r Responses,
    /// The place in its request of the statement that runs.
    statement: u16,
}

impl Session<'_> {
    async fn serve(
        mut self,
        mut requests: Requests,
        goes_on: bool,
        server: &sql::Server,
    ) -> Result<(), Status> {
        let admit =
            |spare| server.connections.check_count(spare).map_err(|error| sql_status(&error.into(), 0));
        admit(sql::SPARE_SESSIONS)?;
        let mut refusal = admit(0).err();
        self.runner.start_with_globals().await;
        loop {
            let Ok(next) = timeout(self.runner.session.timeouts().idle, requests.next()).await else {
                self.runner.reset().await;
                return Err(sql_status(&idle_timeout(), 0));
            };
            let request = match next {
                Some(Ok(request)) => request,
                Some(Err(status)) => {
                    self.runner.reset().await;
                    return Err(status);
                }
                None => break,
            };
            let is_kill =
                request.sql.trim_start().get(..4).is_some_and(|word| word.eq_ignore_ascii_case("KILL"));
            refusal.take_if(|_| !is_kill).map_or(Ok(()), Err)?;
            self.statement = 0;
            match self.request(request).await {
                Ok(()) => {}
                Err(Stop::Gone(_)) => break,
                Err(Stop::Failed(error)) if self.is_ended_by_deadline(&error) => {
                    self.runner.reset().await;
                    let text = "the call exceeded its deadline, and its transaction was rolled back";
                    return Err(sql_status(&Error::new(ErrorCode::Timeout, text).into(), self.statement));
                }
                Err(Stop::Failed(error)) if goes_on => {
                    let failure = sql_failure(&error, self.statement);
                    let mut token = token_bytes(failure.token);
                    self.signer.sign(&mut token);
                    let outcome = pb::SqlOutcome {
                        error: Some(sql_error_message(&error, &failure)),
                        token,
                        ..self.outcome()
                    };
                    let response = pb::SqlResponse { outcome: Some(outcome), ..pb::SqlResponse::default() };
                    if self.responses.send((Ok(response), None)).await.is_err() {
                        break;
                    }
                }
                Err(Stop::Failed(error)) => {
                    self.runner.reset().await;
                    return Err(sql_status(&error, self.statement));
                }
            }
            self.presence.rests(&self.runner.session.database);
        }
        // Who hears that it is over finds nothing locked.
        self.runner.reset().await;
        Ok(())
    }

    /// A request that times out ends its transaction, which SQL reports as it does a deadlock.
    fn is_ended_by_deadline(&self, error: &SqlError) -> bool {
        error.failure.as_ref().is_some_and(|failure| failure.error.code == ErrorCode::TransactionFailed)
            && self.runner.deadline.is_some_and(|deadline| deadline <= Clock.now())
    }

    async fn request(&mut self, request: Script) -> Result<(), Stop> {
        if !request.database.is_empty() {
            self.runner.use_database(&request.database).await?;
        }
        let mode = self.runner.session.sql_mode;
        let statements = text::split_in(request.sql.as_bytes(), mode)?;
        if statements.is_empty() {
            return Err(SqlError::new(codes::EMPTY_QUERY, "Query was empty").into());
        }
        let values = request.values?;
        let mut rest = &values[..];
        for (text, count) in statements.iter().zip(shares(&statements, values.len())?) {
            // The values were divided among the statements as they read in the first mode.
            if Quoting::from(self.runner.session.sql_mode) != mode.into() {
                return Err(SqlError::not_supported(
                    "statements after a change of quoting modes in the same request",
                )
                .into());
            }
            let own = rest.split_off(..count).unwrap_or_default();
            self.presence.stop_if_ended().await;
            self.run(text, own).await?;
            self.statement = self.statement.saturating_add(1);
        }
        Ok(())
    }

    async fn run(&mut self, text: &str, values: &[Datum]) -> Result<(), Stop> {
        let handle = self.handle.clone();
        let mut writer = ResponseWriter {
            responses: self.responses,
            handle,
            next: pb::SqlResponse::default(),
            bytes: 0,
            has_sent: false,
        };
        let mut output = Output::new(&mut writer);
        self.runner.count(Counter::Questions);
        let outcome = self.runner.statement(Source::Text(text), values, &mut output).await?;
        let has_warned = output.warnings > 0;
        if self.runner.has_outputs() {
            self.runner.send_outputs(&mut writer).await?;
        }
        let done = match outcome {
            Outcome::Rows => Done::default(),
            Outcome::Done(done) => done,
        };
        writer.next.outcome = Some(pb::SqlOutcome {
            affected_rows: done.affected,
            last_insert_id: done.insert_id,
            warnings: if has_warned { warnings(&self.runner.session.warnings) } else { Vec::new() },
            ..self.outcome()
        });
        Ok(writer.send().await?)
    }

    /// How the session is now.
    fn outcome(&self) -> pb::SqlOutcome {
        pb::SqlOutcome {
            in_transaction: self.runner.in_transaction(),
            database: self.runner.session.database.clone().unwrap_or_default(),
            ..pb::SqlOutcome::default()
        }
    }
}

fn warnings(warnings: &Warnings) -> Vec<pb::SqlWarning> {
    let one = |(level, error): &(Level, SqlError)| pb::SqlWarning {
        level: level.name().into(),
        mysql_number: error.number().into(),
        message: error.text.clone(),
    };
    warnings.kept.iter().map(one).collect()
}

/// Writes the result of a statement as responses.
struct ResponseWriter<'r> {
    responses: &'r Responses,
    handle: Handle,
    next: pb::SqlResponse,
    /// Of the rows in it.
    bytes: usize,
    has_sent: bool,
}

impl Writer for ResponseWriter<'_> {
    fn rewind(&mut self) -> bool {
        self.next = pb::SqlResponse::default();
        self.bytes = 0;
        !self.has_sent
    }

    fn begin(&mut self, columns: &[ResultColumn]) {
        let one = |column: &ResultColumn| pb::SqlColumn {
            name: column.name.clone(),
            r#type: column.sql_type.to_string(),
            nullable: column.nullable,
        };
        self.next.columns = columns.iter().map(one).collect();
    }

    fn row(&mut self, columns: &[ResultColumn], row: &[Datum]) -> bool {
        self.bytes += row.iter().map(Datum::bytes).sum::<usize>();
        let values =
            columns.iter().zip(row).map(|(column, datum)| sql_value(column.sql_type, datum)).collect();
        self.next.rows.push(pb::SqlRow { values });
        self.bytes >= RESPONSE_BYTES
    }

    fn begin_results(&mut self) -> bool {
        true
    }

    /// The next response with columns begins the next result set. Only the CALL has an outcome.
    fn end_result(
        &mut self,
        _status: u16,
        _warnings: u16,
    ) -> Pin<Box<dyn Future<Output = io::Result<()>> + '_>> {
        Box::pin(async {
            self.send().await?;
            self.has_sent = false;
            Ok(())
        })
    }

    fn send(&mut self) -> Pin<Box<dyn Future<Output = io::Result<()>> + '_>> {
        Box::pin(async {
            let held = self.handle.hold(std::mem::take(&mut self.bytes));
            let response = std::mem::take(&mut self.next);
            self.has_sent = true;
            let gone = |_| io::ErrorKind::ConnectionAborted.into();
            self.responses.send((Ok(response), Some(held))).await.map_err(gone)
        })
    }
}

/// A value of this type.
pub(crate) fn sql_value(sql_type: SqlType, datum: &Datum) -> pb::Value {
    let kind = match (datum, sql_type.kind()) {
        (Datum::Null, _) => ValueKind::NullValue(true),
        (_, Kind::Float | Kind::Double) => ValueKind::FloatValue(datum.to_f64()),
        (_, _) if sql_type.is_integer() => {
            let integer = datum.to_i128().unwrap_or(0);
            match sql_type.is_unsigned() {
                true => ValueKind::UintValue(integer as u64),
                false => ValueKind::IntValue(integer as i64),
            }
        }
        (Datum::Binary(bytes), _) => ValueKind::BytesValue(Bytes::copy_from_slice(bytes)),
        (_, _) => ValueKind::TextValue(datum.render(sql_type)),
    };
    pb::Value { kind: Some(kind) }
}

/// The value of a placeholder.
fn datum(given: &pb::Value) -> Result<Datum, Error> {
    Ok(match convert::value(given)? {
        ValueRef::Null => Datum::Null,
        ValueRef::Bool(value) => value.into(),
        ValueRef::Int(value) => Datum::Int(value),
        ValueRef::UInt(value) => Datum::UInt(value),
        ValueRef::Float(value) if !value.is_finite() => {
            return Err(Error::new(ErrorCode::BadValue, format!("parameter {value} is not a finite number")));
        }
        ValueRef::Float(value) => Datum::Double(value),
        ValueRef::Text(text) => Datum::Text(text.into_owned()),
        ValueRef::Binary(bytes) => Datum::Binary(bytes.into_owned()),
    })
}
