//! memcached's protocol over sockets.

mod flush;

use std::{
    cell::RefCell,
    collections::BTreeMap,
    future::poll_fn,
    io,
    pin::{Pin, pin},
    rc::Rc,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    task::Poll,
    time::Instant,
};

use tokio::{
    io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, ReadBuf},
    net::{TcpListener, TcpStream},
    task::{spawn_local, yield_now},
    time::{self, Duration},
};
use twofold_apinode_common::{
    auth::{
        access::{Access, Permitted, Principal, Way, held, permit, require},
        limits::Seat,
    },
    durations::{self, Slow},
    evictions,
    memory::{self, PartialRequest, Watched},
    seats::{Frontend, Seats},
};
use twofold_apinode_mysql::triggers::Triggers;
use twofold_client_driver::{
    admission::{self, Places},
    handle::Handle,
};
use twofold_cluster_client::{
    request::{Dependency, Options, Results},
    tables::Tables,
};
use twofold_memcached::{
    Connection, Counters, RESULT_BYTES_MAX, Step,
    binary::{self, REQUEST_MAGIC, sasl},
    item::{self, Keyspace},
    login::{Said, login},
};
use twofold_proto::{
    error::{Error, ErrorCode},
    figure::{Figure, FigureKind},
    time::ClusterTime,
};
use twofold_sql_accounts::{
    account::{Grants, Identity},
    privilege::Privilege,
};
use twofold_sql_runner::{NewRows, RowSession};

use twofold_runtime::{panics::contain, revocation::Watch, tls::Stream};

/// This protocol by ALPN.
const PROTOCOL: &[u8] = b"memcached";
/// How long a client may take to say who it is, once it has begun to speak.
const LOGIN_TIME: Duration = Duration::from_secs(10);
/// How long input is discarded after a connection's last response.
const LINGER_TIME: Duration = Duration::from_secs(1);
/// A pipeline keeps back this many bytes of responses before it waits for the disks.
const DEFERRED_BYTES: usize = 64 << 10;
/// Bytes read at once, at most.
const READ_BYTES: usize = 16 << 10;
/// Connections at rest whose memory a thread keeps for others.
const SPARE_CONNECTIONS: usize = 64;

/// What all threads' connections share.
#[derive(Debug)]
pub struct Server {
    port: u16,
    threads: usize,
    seats: Arc<Seats>,
    bytes_read: AtomicU64,
    bytes_written: AtomicU64,
    pub(crate) counters: [AtomicU64; Counters::COUNT],
    started: Instant,
}

impl Server {
    /// For so many connections at most; the port and the number of threads are for `stats`.
    pub fn new(port: u16, threads: usize, connections_max: usize) -> Arc<Server> {
        Arc::new(Server {
            port,
            threads,
            seats: Seats::new(threads, connections_max),
            bytes_read: AtomicU64::new(0),
            bytes_written: AtomicU64::new(0),
            counters: std::array::from_fn(|_| AtomicU64::new(0)),
            started: Instant::now(),
        })
    }

    /// Serves the connections of the thread at this place, see `Seats::serve`.
    pub async fn serve(
        self: Arc<Server>,
        place: usize,
        listener: TcpListener,
        handle: Handle,
        access: Access,
        triggers: Triggers,
    ) {
        let seats = self.seats.clone();
        if place == 0 {
            spawn_local(flush::run_when_due(handle.clone()));
        }
        let thread = Rc::new(Thread {
            server: self,
            handle,
            access,
            triggers,
            items: RefCell::default(),
            buffer: RefCell::new(vec![0; READ_BYTES]),
            spare: RefCell::default(),
        });
        seats.serve(place, listener, thread).await;
    }

    fn count(&self, counters: &Counters) {
        for (value, total) in counters.values().into_iter().zip(&self.counters) {
            if value > 0 {
                total.fetch_add(value, Ordering::Relaxed);
            }
        }
    }

    /// What all connections together have counted.
    pub fn figures(&self, tell: &mut dyn FnMut(Figure)) {
        let load = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
        for (figure, total) in Counters::default().figures().into_iter().zip(&self.counters) {
            tell(Figure { value: load(total), ..figure });
        }
        self.seats.figures("memcached", tell);
        let counter = |name, help, value| Figure {
            kind: FigureKind::Counter,
            ..Figure::gauge("memcached", name, help, value)
        };
        tell(counter("read_bytes", "Bytes read", load(&self.bytes_read)));
        tell(counter("written_bytes", "Bytes written", load(&self.bytes_written)));
    }

    fn general(&self, evictions: u64) -> Vec<(&'static str, String)> {
        let load = |counter: &AtomicU64| counter.load(Ordering::Relaxed).to_string();
        let [accepted, refused] = self.seats.counted();
        let mut figures = vec![
            ("pid", std::process::id().to_string()),
            ("uptime", self.started.elapsed().as_secs().to_string()),
            ("time", (Handle::now().0 / 1000).to_string()),
            ("version", concat!("1.6.18-twofold-", env!("CARGO_PKG_VERSION")).into()),
            ("pointer_size", usize::BITS.to_string()),
            ("max_connections", self.seats.most().to_string()),
            ("curr_connections", self.seats.taken().to_string()),
            ("total_connections", accepted.to_string()),
            ("rejected_connections", refused.to_string()),
        ];
        let names = Counters::default().figures().map(|figure| figure.name);
        figures.extend(names.into_iter().zip(self.counters.iter().map(load)));
        figures.extend([
            ("bytes_read", load(&self.bytes_read)),
            ("bytes_written", load(&self.bytes_written)),
            ("accepting_conns", "1".into()),
            ("threads", self.threads.to_string()),
            ("evictions", evictions.to_string()),
        ]);
        figures
    }

    fn settings(&self, evicts: bool) -> Vec<(&'static str, String)> {
        vec![
            ("maxconns", self.seats.most().to_string()),
            ("tcpport", self.port.to_string()),
            ("udpport", "0".into()),
            ("evictions", if evicts { "on" } else { "off" }.into()),
            ("num_threads", self.threads.to_string()),
            ("cas_enabled", "yes".into()),
            ("binding_protocol", "auto-negotiate".into()),
            ("auth_enabled_sasl", "yes".into()),
            ("item_size_max", twofold_memcached::command::VALUE_MAX.to_string()),
            ("flush_enabled", "yes".into()),
        ]
    }

    fn reset(&self) {
        self.seats.reset();
        let own = [&self.bytes_read, &self.bytes_written];
        for counter in self.counters.iter().chain(own) {
            counter.store(0, Ordering::Relaxed);
        }
    }
}

/// How operations on items are written, or why they cannot be.
type Bound = Result<Rc<Keyspace>, Error>;
/// The same by what may be used, for others and for [guests](Principal::is_guest).
type Keyspaces = [BTreeMap<Arc<Grants>, Bound>; 2];

/// What the connections of one thread share.
struct Thread {
    pub(crate) server: Arc<Server>,
    pub(crate) handle: Handle,
    access: Access,
    triggers: Triggers,
    /// How operations on items are written, by what is known of the tables and by what may be used.
    items: RefCell<(Arc<Tables>, Keyspaces)>,
    /// Where all of them read; what was read is copied to its connection at once, so an idle one holds no buffer.
    buffer: RefCell<Vec<u8>>,
    /// What connections at rest have left: those that are idle hold nothing, and those that are busy use what is in the
    /// processor's cache.
    #[expect(clippy::vec_box, reason = "the task of an idle connection holds a pointer, not a connection")]
    spare: RefCell<Vec<Box<Connection>>>,
}

impl Frontend for Thread {
    const NAME: &'static str = "memcached";

    async fn converse(self: Rc<Thread>, stream: TcpStream) -> io::Result<()> {
        // Answers are whole when they are written.
        stream.set_nodelay(true)?;
        stream.readable().await?;
        let mut connection = Box::new(Connection::new());
        let entered = async {
            let mut stream = self.access.accept(stream, PROTOCOL).await?;
            let memory = memory::connect(Self::NAME, None, stream.socket().peer_addr()?, stream.peer_name());
            if !read_more(&mut stream, connection.input()).await? {
                return Ok(None);
            }
            let way = Way::of_cache(&stream)?;
            let known = if connection.input().first() == Some(&REQUEST_MAGIC) {
                connection = binary_connection(std::mem::take(connection.input()));
                match self.access.authenticate(None, way, &memory).await {
                    Ok(known) => Some((known, Seat::default())),
                    Err(_) => self.log_in_by_sasl(&mut stream, way, connection.input(), &memory).await?,
                }
            } else {
                self.log_in(&mut stream, way, connection.input(), &memory).await?
            };
            Ok::<_, io::Error>(known.map(|known| (stream, memory, known)))
        };
        let Some((mut stream, memory, mut session)) = time::timeout(LOGIN_TIME, entered).await?? else {
            return Ok(());
        };
        let certificate = Watch::new(&stream);
        loop {
            let (known, seat) = session;
            let is_binary = connection.is_binary();
            let ended = {
                let commands = pin!(self.serve(connection, &mut stream, &known));
                tokio::select! {
                    biased;
                    error = certificate.revoked() => return Err(error),
                    ended = contain(commands) => ended,
                    _ = known.watch.ended() => return Ok(()),
                }
            };
            let login = match ended {
                Ok(login) => login?,
                Err(panicked) => return Box::pin(close_with(&mut stream, is_binary, panicked.into())).await,
            };
            let Some(input) = login else { return Ok(()) };
            // A login ends the previous session even if it fails.
            drop((known, seat));
            connection = binary_connection(input);
            let way = Way::of_cache(&stream)?;
            match time::timeout(
                LOGIN_TIME,
                self.log_in_by_sasl(&mut stream, way, connection.input(), &memory),
            )
            .await??
            {
                Some(next) => session = next,
                None => return Ok(()),
            }
        }
    }

    fn refusal() -> Vec<u8> {
        // As memcached does.
        b"ERROR Too many open connections\r\n".to_vec()
    }
}

impl Thread {
    /// Runs the commands of an authenticated client. Returns the remaining input if the client logs in again.
    async fn serve(
        self: &Rc<Thread>,
        mut connection: Box<Connection>,
        stream: &mut Stream,
        known: &Principal,
    ) -> io::Result<Option<Vec<u8>>> {
        let (mut identity, mut watch) = (known.identity.clone(), known.watch.clone());
        // Operations of the last batch, and the places for as many in the next.
        let (mut operations, mut places) = (1, None);
        // Whether something was run since the last reading.
        let mut ran = true;
        let mut partial = PartialRequest::default();
        // Set while a pipeline of several batches runs, so that it waits for the disks once.
        let mut deferring: Option<Handle> = None;
        loop {
            if watch.update(&mut identity).is_err() {
                return Ok(None);
            }
            let tables = self.handle.tables().newest();
            let items = self.items(&tables, &identity, known.is_guest);
            let step = connection.step(self.handle.cluster_time(), items.as_deref());
            // An idle connection must not keep an old catalog alive.
            let tables = matches!(step, Step::Execute(_)).then_some(tables);
            // Only what is run needs them.
            let mut admitted = places.take().filter(|_| matches!(step, Step::Execute(_)));
            // What waits for its answer lets nothing that is answered wait. A client that does not read stays here.
            if !(matches!(step, Step::Execute(_)) && keeps_back(deferring.as_ref(), &connection)) {
                self.send(&mut connection, stream, known, deferring.take()).await?;
            }
            match step {
                Step::Read => {
                    if !std::mem::take(&mut ran) {
                        // One that says much and asks for nothing would not wait otherwise.
                        yield_now().await;
                    }
                    let held = if connection.is_at_rest() { 0 } else { connection.input().capacity() };
                    if let Err(refusal) = partial.resize(known.share.account(), held).await {
                        let is_binary = connection.is_binary();
                        drop((connection, partial));
                        return Box::pin(close_with(stream, is_binary, refusal.into())).await.map(|()| None);
                    }
                    match self.read(connection, stream, operations, &partial, known).await? {
                        Some((read, admitted)) => (connection, places) = (read, Some(admitted)),
                        None => return Ok(None),
                    }
                }
                Step::Execute(batch) => {
                    partial.clear();
                    let began = Instant::now();
                    operations = batch.count.into();
                    let turn = match known.share.is_limited() {
                        true => {
                            // Others need not wait for it.
                            admitted = None;
                            known.share.take(operations).await
                        }
                        false => Ok(()),
                    };
                    let admitted = match (turn, admitted) {
                        (Err(error), _) | (_, Some(Err(error))) => Err(error),
                        (_, Some(Ok(places))) if admission::covers(&places, operations) => Ok(places),
                        // More has come than last time.
                        (_, few) => {
                            drop(few);
                            self.handle.admit(operations).await
                        }
                    };
                    let options = Options { result_bytes: Some(RESULT_BYTES_MAX), ..Options::default() };
                    let schema_of = |_, id| tables.as_ref()?.with_id(id);
                    if deferring.is_none() && connection.has_more_input() {
                        deferring = Some(known.handle.deferring());
                    }
                    let handle = deferring.as_ref().unwrap_or(&known.handle);
                    let (results, held) =
                        match tables.as_ref().filter(|tables| RowSession::is_needed(tables, &batch)) {
                            Some(tables) if admitted.is_ok() => {
                                // Its requests are admitted one by one.
                                drop(admitted);
                                let session = self.triggers.open(known, NewRows::Encoded);
                                Box::pin(session.execute(batch, options, tables.clone())).await
                            }
                            _ => handle.execute_following(batch, options, admitted, schema_of).await,
                        };
                    connection.executed(&results);
                    durations::MEMCACHED.ended(began, || slow(&connection, stream, &results));
                    drop(results);
                    // The next step may add no more than a few lines to what they have become.
                    if !keeps_back(deferring.as_ref(), &connection) {
                        self.send(&mut connection, stream, known, deferring.take()).await?;
                    }
                    drop(held);
                    ran = true;
                }
                Step::FlushAll { at } => match self.flush_all(&identity, at).await {
                    Ok(()) => connection.said(Ok("OK")),
                    Err(error) => connection.said(Err(&error)),
                },
                Step::Stats { kind } => Box::pin(self.stats(&mut connection, &kind)).await,
                Step::Close => return Ok(connection.take_login()),
            }
        }
    }

    /// The tables that somebody may use.
    fn items(&self, tables: &Arc<Tables>, identity: &Identity, is_guest: bool) -> Bound {
        let mut items = self.items.borrow_mut();
        if !Arc::ptr_eq(&items.0, tables) {
            *items = (tables.clone(), Keyspaces::default());
        }
        let keyspaces = &mut items.1[usize::from(is_guest)];
        if let Some(bound) = keyspaces.get(&identity.grants).filter(|bound| bound.is_ok()) {
            return bound.clone();
        }
        let permitted = Permitted { tables, identity };
        // A user of mapped tables needs no privilege on the table of unprefixed keys.
        let uses_prefixes = tables.prefixes.iter().any(|prefix| permit(identity, &prefix.table).is_ok());
        let table = |name: &str| match name == item::TABLE {
            true if uses_prefixes => tables.table(name),
            false if is_guest => {
                let text = "authentication required for other Unix users than the API node's";
                Err(Error::new(ErrorCode::AccessDenied, text))
            }
            _ => permitted.table(name),
        };
        let zone = twofold_expr::time_zone::TimeZone::global(&tables.definitions().globals);
        let bound = Keyspace::new(&tables.prefixes, table)
            .map(|keyspace| Rc::new(keyspace.in_zone(&zone).restricted(|name| held(identity, name))));
        keyspaces.insert(identity.grants.clone(), bound.clone());
        bound
    }

    /// Finds out who is there, and asks if need be. `input`: what has been read beyond that. None if nobody may come in.
    async fn log_in(
        &self,
        stream: &mut Stream,
        way: Way,
        input: &mut Vec<u8>,
        memory: &Arc<memory::Connection>,
    ) -> io::Result<Option<(Arc<Principal>, Seat)>> {
        let silent = match self.access.authenticate(None, way, memory).await {
            Ok(known) => Some(known),
            Err(error) if error.code == ErrorCode::NotKnown => None,
            Err(error) => {
                say(stream, format!("SERVER_ERROR {error}\r\n").as_bytes()).await?;
                return Ok(None);
            }
        };
        loop {
            let answer = match (login(input), &silent) {
                (Said::Part, _) => match read_more(stream, input).await? {
                    true => continue,
                    false => return Ok(None),
                },
                (Said::Login(bytes, name, password), _) => {
                    let known = self.access.authenticate(Some((name, password)), way, memory).await;
                    match (known.and_then(|known| Ok((known.share.connect()?, known))), &silent) {
                        (Ok((seat, known)), _) => {
                            input.drain(..bytes);
                            say(stream, b"STORED\r\n").await?;
                            return Ok(Some((known, seat)));
                        }
                        // An item like any other.
                        (Err(_), Some(known)) => return Ok(Some((known.clone(), Seat::default()))),
                        (Err(error), None) => {
                            input.drain(..bytes);
                            match error.code {
                                ErrorCode::TooMany => "SERVER_ERROR too many connections\r\n",
                                _ => "CLIENT_ERROR authentication failure\r\n",
                            }
                        }
                    }
                }
                // Nobody asks who it is.
                (_, Some(known)) => return Ok(Some((known.clone(), Seat::default()))),
                (Said::TooMuch, None) => return Ok(None),
                (Said::Other(bytes), None) => {
                    input.drain(..bytes);
                    "CLIENT_ERROR unauthenticated\r\n"
                }
            };
            say(stream, answer.as_bytes()).await?;
        }
    }

    /// Like [`Thread::log_in`], for a binary connection that must present credentials.
    async fn log_in_by_sasl(
        &self,
        stream: &mut Stream,
        way: Way,
        input: &mut Vec<u8>,
        memory: &Arc<memory::Connection>,
    ) -> io::Result<Option<(Arc<Principal>, Seat)>> {
        loop {
            let (mut out, mut session) = (Vec::new(), None);
            let next = sasl::negotiate(input, &mut out);
            if let sasl::Next::Check(attempt) = &next {
                let known = self.access.authenticate(Some(attempt.login.clone()), way, memory).await;
                let seated = known.and_then(|known| known.share.connect().map(|seat| (known, seat)));
                attempt.answer(seated.as_ref().err(), &mut out);
                session = seated.ok();
            }
            say(stream, &out).await?;
            let goes_on = match next {
                sasl::Next::Read => read_more(stream, input).await?,
                sasl::Next::Check(_) => session.is_none(),
                sasl::Next::Close => false,
            };
            if !goes_on {
                return Ok(session);
            }
        }
    }

    async fn send(
        &self,
        connection: &mut Connection,
        stream: &mut Stream,
        known: &Principal,
        deferring: Option<Handle>,
    ) -> io::Result<()> {
        self.server.count(&connection.take_counters());
        if let Some(dependency) =
            deferring.map(|handle| handle.take_dependency()).filter(Dependency::must_wait)
            && let Err(error) = Box::pin(self.handle.await_safe(dependency)).await
        {
            // One error cannot stand for each of the responses, so the connection ends.
            let text = error.to_string();
            Box::pin(close_with(stream, connection.is_binary(), error)).await?;
            return Err(io::Error::other(text));
        }
        let bytes = connection.output().len();
        if bytes > 0 {
            say(&mut Watched(stream, &**known.connection()), connection.output()).await?;
            connection.sent(bytes);
            self.server.bytes_written.fetch_add(bytes as u64, Ordering::Relaxed);
        }
        Ok(())
    }

    /// Waits until there is something to read, and room for so many operations, and reads. Who waits holds no memory,
    /// if it is at rest, and no places. None at the end.
    async fn read(
        &self,
        connection: Box<Connection>,
        stream: &mut Stream,
        operations: usize,
        partial: &PartialRequest,
        known: &Principal,
    ) -> io::Result<Option<(Box<Connection>, Result<Places, Error>)>> {
        let is_binary = connection.is_binary();
        let (mut connection, mut may_have_more) = (Some(connection), stream.is_encrypted());
        if let Some(idle) = connection.take_if(|connection| connection.is_at_rest()) {
            self.leave(idle);
        }
        loop {
            // TLS may have more than was read of it, of which the socket does not tell.
            if !std::mem::take(&mut may_have_more) {
                let readable = async { stream.socket().readable().await.map(|()| 0) };
                partial.receive(known.connection(), readable).await?;
            }
            let places = self.handle.admit(operations).await;
            // Unlike `try_read`, this knows when there is no more, and saves the attempt.
            let read = poll_fn(|context| {
                let mut buffer = self.buffer.borrow_mut();
                let mut read = ReadBuf::new(&mut buffer);
                let Poll::Ready(result) = Pin::new(&mut *stream).poll_read(context, &mut read) else {
                    return Poll::Ready(Ok(None));
                };
                let mut connection = connection.take().unwrap_or_else(|| self.take_spare(is_binary));
                connection.input().extend_from_slice(read.filled());
                Poll::Ready(result.map(|()| Some((connection, read.filled().len()))))
            });
            if let Some((connection, bytes)) = read.await? {
                self.server.bytes_read.fetch_add(bytes as u64, Ordering::Relaxed);
                known.connection().received(bytes);
                return Ok((bytes > 0).then_some((connection, places)));
            }
        }
    }

    fn leave(&self, connection: Box<Connection>) {
        let mut spare = self.spare.borrow_mut();
        if spare.len() < SPARE_CONNECTIONS {
            spare.push(connection);
        }
    }

    fn take_spare(&self, is_binary: bool) -> Box<Connection> {
        let mut connection = self.spare.borrow_mut().pop().unwrap_or_else(|| Box::new(Connection::at_rest()));
        connection.set_binary(is_binary);
        connection
    }

    async fn stats(&self, connection: &mut Connection, kind: &[u8]) {
        let tables = self.handle.tables().newest();
        let has_items =
            |name: &str| name == item::TABLE || tables.prefixes.iter().any(|prefix| prefix.table == name);
        let evicts = tables.table(item::TABLE).is_ok_and(|table| table.is_cache());
        match kind {
            b"" => connection.stats(self.server.general(evictions::count(&self.handle, has_items).await)),
            b"settings" => connection.stats(self.server.settings(evicts)),
            // Nothing is kept in classes of sizes.
            b"items" | b"conns" => connection.stats([("", ""); 0]),
            b"slabs" => connection.stats([("active_slabs", 0), ("total_malloced", 0)]),
            b"sizes" => connection.stats([("sizes_status", "disabled")]),
            b"detail" => connection.said(Ok("CLIENT_ERROR stats detail not allowed")),
            b"cachedump" => connection.said(Ok("CLIENT_ERROR stats cachedump not allowed")),
            b"reset" => {
                self.server.reset();
                connection.said(Ok("RESET"));
            }
            _ => connection.said(Ok("ERROR")),
        }
    }

    async fn flush_all(&self, identity: &Identity, at: ClusterTime) -> Result<(), Error> {
        let schema = self.items(&self.handle.tables().newest(), identity, false)?.own().schema().clone();
        require(identity, &schema.name, Privilege::Delete)?;
        flush::at(&self.handle, schema, at).await
    }
}

fn binary_connection(input: Vec<u8>) -> Box<Connection> {
    let mut connection = Box::new(Connection::at_rest());
    connection.set_binary(true);
    *connection.input() = input;
    connection
}

/// Reads a little from a client that has not logged in. Returns false at the end of its input.
async fn read_more(stream: &mut Stream, input: &mut Vec<u8>) -> io::Result<bool> {
    let mut buffer = [0; 512];
    let bytes = stream.read(&mut buffer).await?;
    input.extend_from_slice(&buffer[..bytes]);
    Ok(bytes > 0)
}

/// Sends all of it, by TLS too.
async fn say(stream: &mut (impl AsyncWrite + Unpin), bytes: &[u8]) -> io::Result<()> {
    stream.write_all(bytes).await?;
    stream.flush().await
}

/// Sends the last response of a connection. Which request it answers is unknown, so a binary one has no opcode or opaque value.
async fn close_with(stream: &mut Stream, is_binary: bool, error: Error) -> io::Result<()> {
    let line = format!("SERVER_ERROR {error}");
    let response = if is_binary { binary::unattributed_error(&line) } else { format!("{line}\r\n").into() };
    let linger = async {
        say(stream, &response).await?;
        stream.shutdown().await?;
        // Unread input would reset the connection, and could destroy the response.
        tokio::io::copy(stream, &mut tokio::io::sink()).await.map(drop)
    };
    time::timeout(LINGER_TIME, linger).await?
}

/// Whether the output waits for the next batch, because it has to wait for the disks anyway.
fn keeps_back(deferring: Option<&Handle>, connection: &Connection) -> bool {
    deferring.is_some_and(|handle| handle.dependency().must_wait())
        && connection.output().len() < DEFERRED_BYTES
}

/// A batch that was slow: what was counted of it, by memcached's names.
fn slow(connection: &Connection, stream: &Stream, results: &Results) -> Slow {
    let counted = connection.counters().figures().into_iter().filter(|figure| figure.value > 0);
    let counted: Vec<String> = counted.map(|figure| format!("{} {}", figure.name, figure.value)).collect();
    Slow {
        peer: stream.socket().peer_addr().ok(),
        what: counted.join(", "),
        operations: Some(results.iter().count() as u64),
        error: results.iter().find_map(Result::err).map(|failure| failure.error.code.to_string()),
        ..Slow::default()
    }
}
