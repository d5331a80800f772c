//! A connection: who it is, and one command after the other.

mod replica;

use std::{future::poll_fn, io, net::SocketAddr, pin::pin, rc::Rc, sync::Arc};

use tokio::{
    io::{AsyncWriteExt, Interest, ReadBuf},
    net::TcpStream,
    time::{self, Duration},
};
use twofold_apinode_common::{
    auth::{
        is_local_owner,
        limits::{Seat, Share},
    },
    host,
    memory::{self, PartialRequest},
};
use twofold_expr::{
    budget::Kept,
    charset::Encoding,
    error::{SqlError, codes},
    value::Datum,
};
use twofold_proto::error::Error;
use twofold_runtime::panics::{Panicked, contain};
use twofold_runtime::{Clock, Origin, alarm::Alarm, audit};
use twofold_sql_accounts::{
    account::{Account, Identity},
    name::quoted,
};
use twofold_sql_bind::{
    session::{PACKET_MAX, Timeouts, idle_timeout},
    tree::{Delivery, Statement},
};
use twofold_sql_runner::{
    Counter, Cursor, Outcome, Output, PreparedStatements, Runner, Source, Stop, accounts::user::User, is_like,
};
use twofold_sql_syntax::{
    parse,
    text::{self, VERSION},
};
use twofold_sql_wire::{
    capability,
    command::Command,
    handshake::{self, Greeting, Login},
    packet::{Packets, malformed},
    password::{self, Method, NONCE, StoredPassword},
    result::{self, Answers, Done},
    status,
};

use super::{
    Presence, SPARE_SESSIONS, Thread,
    packets::{PacketWriter, WRITE_BYTES, flush},
    status::SessionCounters,
    tls::{self, Tls},
};

/// How long a client may take to say who it is.
const LOGIN_TIME: Duration = Duration::from_secs(10);
/// How long, and how much, is read of a client that was told that it cannot go on.
const DRAIN_TIME: Duration = Duration::from_secs(2);
const DRAIN_BYTES: usize = 2 * PACKET_MAX;

/// What is to be run: a text, or the prepared statement of a number.
enum Asked<'q> {
    Query(&'q str),
    Prepared(u32),
    /// A prepared statement whose rows go to a cursor.
    Cursor(u32),
}

/// A client that is known.
struct Connection {
    stream: TcpStream,
    tls: Tls,
    packets: Packets,
    runner: Runner,
    thread: Rc<Thread>,
    presence: Arc<Presence>,
    seat: Seat,
    prepared: PreparedStatements,
    capabilities: u32,
    multi_statements: bool,
    nonce: [u8; NONCE],
    /// The character set that the client logged in with, to which a reset returns.
    encoding: Encoding,
    /// The budget that all its cursors share.
    cursor_memory: Kept,
    memory: Arc<memory::Connection>,
    share: Rc<Share>,
    counters: Rc<SessionCounters>,
    /// Pays for the unfinished packet, and for the values that were sent ahead of an execution.
    partial: PartialRequest,
    /// Whether there may be such values.
    has_long_data: bool,
    /// Ends the wait for a command.
    read_timer: Alarm,
}

/// Serves a connection until it ends.
pub(super) async fn converse(thread: Rc<Thread>, stream: TcpStream) -> io::Result<()> {
    // Answers are whole when they are written.
    stream.set_nodelay(true)?;
    let peer = stream.peer_addr()?;
    let server = thread.server.clone();
    let place = server.connections.enter(Some(peer));
    let presence = place.presence.clone();
    let counters = SessionCounters::new(thread.counters.clone());
    counters.ending.set(Some(Counter::AbortedConnects));
    let memory = memory::connect("SQL", Some(presence.number.into()), peer, None);
    let mut runner = thread.counted_runner(presence.clone(), counters.clone());
    runner.session.set_node_durability(server.durability);
    let mut connection = Connection {
        stream,
        tls: None,
        packets: Packets::new(handshake::PAYLOAD_MAX),
        runner,
        counters,
        thread,
        presence: presence.clone(),
        seat: Seat::default(),
        prepared: PreparedStatements::default(),
        capabilities: 0,
        multi_statements: false,
        nonce: random_nonce(),
        encoding: Encoding::default(),
        cursor_memory: Kept::default(),
        share: Rc::new(Share::default().on(&memory)),
        memory,
        partial: PartialRequest::default(),
        has_long_data: false,
        read_timer: Alarm::default(),
    };
    // Dropped before the socket, so a client that sees it close no longer finds the connection in the process list.
    let listed = place;
    let ended = {
        let live = pin!(async {
            match time::timeout(LOGIN_TIME, connection.greet(peer)).await {
                Ok(true) => connection.serve(peer).await,
                Ok(false) => Ok(()),
                Err(_) => Err(io::ErrorKind::TimedOut.into()),
            }
        });
        tokio::select! {
            biased;
            // Its transaction ends with it.
            () = presence.ended() => return Ok(()),
            ended = contain(live) => ended,
        }
    };
    drop(listed);
    match ended {
        Ok(result) => result,
        Err(panicked) => Box::pin(connection.report_panic(panicked)).await,
    }
}

/// Nobody must be able to foretell it.
fn random_nonce() -> [u8; NONCE] {
    use std::hash::{BuildHasher, RandomState};
    // Keyed anew by the system's randomness in each thread, and stepped for each use.
    let mut bytes = [0; NONCE];
    for (index, chunk) in bytes.chunks_mut(8).enumerate() {
        let word = RandomState::new().hash_one(index).to_le_bytes();
        chunk.copy_from_slice(&word[..chunk.len()]);
    }
    password::nonce(bytes)
}

impl Connection {
    fn answers(&self) -> Answers {
        Answers { capabilities: self.capabilities, status: self.runner.status(), warnings: 0 }
    }

    async fn flush(&mut self) -> io::Result<()> {
        flush(
            &self.stream,
            &self.memory,
            &self.counters,
            &mut self.tls,
            &mut self.packets,
            self.runner.session.timeouts().write,
        )
        .await
    }

    /// The next payload; `None` where the client has gone, in order or not.
    async fn payload(&mut self) -> Result<Option<Vec<u8>>, Stop> {
        loop {
            if let Some(payload) = self.packets.take()? {
                if !self.has_long_data {
                    self.partial.clear();
                }
                return Ok(Some(payload));
            }
            let long_data = if self.has_long_data { self.prepared.long_data_bytes() } else { 0 };
            self.has_long_data = long_data > 0;
            let held = self.packets.input_capacity() + long_data;
            let charged = self.partial.resize(self.share.account(), held).await;
            charged.map_err(|refusal| SqlError::from(Error::from(refusal)))?;
            if self.packets.decompress()? {
                tokio::task::consume_budget().await;
                continue;
            }
            let (timeouts, is_idle) = (self.runner.session.timeouts(), self.packets.is_drained());
            // Pinning spares each layer a copy of the future below it.
            let read = pin!(tls::read(&self.stream, &mut self.tls, self.packets.input()));
            let read = pin!(self.share.account().await_command(read));
            let read = self.partial.receive(&self.memory, read);
            let due = Clock.now() + if is_idle { timeouts.idle } else { timeouts.read };
            let read = tokio::select! {
                biased;
                bytes = read => Some(bytes?),
                () = poll_fn(|task| self.read_timer.poll_until(due, task)) => None,
            };
            match read {
                Some(0) => return Ok(None),
                Some(bytes) => self.counters.add(Counter::BytesReceived, bytes as i64),
                None if is_idle => return Err(idle_timeout().into()),
                None => {
                    return Err(SqlError::new(
                        codes::READ_TIMEOUT,
                        "Got timeout reading communication packets",
                    )
                    .into());
                }
            }
        }
    }

    /// Says who is here, and hears who is there. Whether that is somebody who may come in.
    async fn greet(&mut self, peer: SocketAddr) -> bool {
        let greeting = Greeting {
            version: VERSION,
            connection: self.presence.number,
            nonce: &self.nonce,
            status: status::AUTOCOMMIT,
            tls: self.thread.server.auth.settings.certificate.is_some(),
        };
        greeting.put(&mut self.packets);
        match self.log_in(peer).await {
            Ok(()) => {
                self.packets.limit(PACKET_MAX.min(memory::largest_request()));
                self.counters.ending.set(Some(Counter::AbortedClients));
                true
            }
            Err(Stop::Failed(error)) => {
                tracing::debug!("SQL: connection from {peer} rejected: {error}");
                // That it may not arrive does no harm.
                let _ = self.give_up(Stop::Failed(error)).await;
                false
            }
            Err(Stop::Gone(_)) => false,
        }
    }

    async fn log_in(&mut self, peer: SocketAddr) -> Result<(), Stop> {
        self.flush().await?;
        let mut payload = self.answer().await?;
        self.thread.server.connections.check_count(2 * SPARE_SESSIONS).map_err(|error| {
            SqlError::new(codes::TOO_MANY_CONNECTIONS, format!("Too many connections: {}", error.text))
        })?;
        let settings = &self.thread.server.auth.settings;
        if handshake::asks_for_tls(&payload) {
            let Some(certificate) = &settings.certificate else {
                let text = "Bad handshake: TLS is not configured on this API node; connect without TLS";
                return Err(SqlError::new(codes::BAD_HANDSHAKE, text).into());
            };
            // What has come behind that is TLS's.
            let early = std::mem::take(self.packets.input());
            self.tls = tls::begin(certificate, &early)?;
            payload = self.answer().await?;
            self.runner.cipher = self.tls.as_ref().and_then(|tls| tls::cipher(tls));
        } else if settings.require_tls {
            let text =
                "Connections using insecure transport are prohibited while --require_secure_transport=ON.";
            return Err(SqlError::new(codes::TLS_REQUIRED, text).into());
        }
        let login = Login::parse(&payload)?;
        self.capabilities = login.capabilities;
        if self.capabilities & capability::SESSION_TRACK != 0 {
            self.runner.track_changes();
        }
        self.runner.compression = login.compression;
        self.admit(login, peer).await?;
        self.runner.compression.into_iter().for_each(|algorithm| self.packets.compress(algorithm));
        Ok(())
    }

    /// The next payload of a client that is not known yet.
    async fn answer(&mut self) -> Result<Vec<u8>, Stop> {
        self.payload().await?.ok_or_else(|| io::Error::from(io::ErrorKind::UnexpectedEof).into())
    }

    /// Authenticates a login and notes it in the audit log. On success, the client gets its OK.
    async fn admit(&mut self, login: Login, peer: SocketAddr) -> Result<(), Stop> {
        let name = audit::is_enabled().then(|| login.user.clone());
        let result = self.authenticate(login, peer).await;
        if let Some(name) = name {
            let (user, error) = match &result {
                Ok(()) => (self.runner.session.identity.account.plain(), None),
                Err(Stop::Failed(error)) => (name, Some(&*error.text)),
                Err(Stop::Gone(_)) => (name, Some("the client disconnected")),
            };
            audit::Entry {
                event: "login",
                protocol: "SQL",
                user: Some(&user),
                peer: Some(peer),
                connection: Some(self.runner.session.connection.into()),
                error,
                ..audit::Entry::default()
            }
            .write();
        }
        result?;
        self.put_ok();
        Ok(self.flush().await?)
    }

    async fn authenticate(&mut self, mut login: Login, peer: SocketAddr) -> Result<(), Stop> {
        // Old clients name no character set when they change the user.
        if login.collation != 0 {
            self.encoding = Encoding::from_id(login.collation.into())?;
        }
        self.runner.session.charsets = self.encoding.into();
        self.packets.encoding = Some(self.encoding);
        let user = self.thread.server.auth.find_user(&self.thread.handle, &login.user, peer).await?;
        let password = user.as_ref().map(|user| user.password.as_ref());
        // Who is not known is asked as if he were.
        let is_known = |method: &Method| password.flatten().is_none_or(|password| password.knows(*method));
        let method = login.method.filter(is_known).unwrap_or(Method::Native);
        // Clients of MySQL 8 begin by their own method, whatever the greeting has named, and without an answer then.
        let unanswered = method != Method::Native && login.is_without_password();
        if password != Some(None) && (login.method != Some(method) || unanswered) {
            handshake::put_switch(&mut self.packets, method, &self.nonce);
            self.flush().await?;
            login.answer = self.answer().await?;
        }
        let (has_tls, has_password) = (self.tls.is_some(), !login.is_without_password());
        let knows = |password: &StoredPassword| password.accepts(method, &self.nonce, &login.answer);
        let origin = || Origin::of(&self.stream);
        let allowed =
            |user: &User| user.admits(|| is_local_owner(peer, origin()), has_tls, has_password, knows);
        let Some(user) = user.filter(allowed) else {
            let using = if login.is_without_password() { "NO" } else { "YES" };
            let who = Account::new(login.user, host(peer));
            let mut text = format!("Access denied for user {who} (using password: {using})");
            if !has_password && origin() == Origin::OtherUser {
                text += "; other Unix users than the API node's need an account with a password";
            }
            return Err(SqlError::new(codes::ACCESS_DENIED, text).into());
        };
        if user.is_locked {
            let text = format!(
                "Access denied for user {}. Account is locked.",
                Account::new(login.user, host(peer))
            );
            return Err(SqlError::new(codes::ACCOUNT_LOCKED, text).into());
        }
        let most = user.limits.connections;
        self.become_user(user, &login.user, peer);
        // It gives up the one that it had as another user.
        self.seat = Seat::default();
        self.seat = self.share.connect().map_err(|_| {
            let name = &login.user;
            let text = format!(
                "User '{name}' has exceeded the 'max_user_connections' resource (current value: {most})"
            );
            SqlError::new(codes::USER_LIMIT_REACHED, text)
        })?;
        if method == Method::CachingSha2 && !login.is_without_password() {
            handshake::put_fast_success(&mut self.packets);
        }
        self.multi_statements = login.capabilities & capability::MULTI_STATEMENTS != 0;
        self.runner.found_rows = login.capabilities & capability::FOUND_ROWS != 0;
        self.cursor_memory = Kept::new(self.runner.share.clone());
        self.runner.start_with_globals().await;
        if login.capabilities & capability::INTERACTIVE != 0 {
            self.runner.session.become_interactive();
        }
        if !login.database.is_empty() {
            self.runner.use_database(&login.database).await?;
        }
        Ok(())
    }

    /// Makes the connection this user's.
    fn become_user(&mut self, user: User, said: &str, peer: SocketAddr) {
        let auth = &self.thread.server.auth;
        self.runner.watch =
            Some(Box::new(auth.watch(&user, self.tls.is_some(), Some(self.presence.clone()))));
        self.presence.is_of(&user.account);
        self.share = Rc::new(auth.usage.share(&user.account, user.limits).on(&self.memory));
        self.thread.charge(&mut self.runner, &self.presence, self.share.clone());
        let said = Account::new(said, host(peer));
        self.runner.session.identity =
            Identity { said, grants: user.default_grants(), account: user.account };
    }

    async fn serve(&mut self, peer: SocketAddr) -> io::Result<()> {
        loop {
            self.packets.begin();
            self.packets.encoding = self.runner.session.charsets.results;
            self.presence.rests(&self.runner.session.database);
            let payload = match self.payload().await {
                Ok(Some(payload)) => payload,
                Ok(None) => return Ok(()),
                Err(stop) => return self.give_up(stop).await,
            };
            // One that sends ahead takes turns with the others.
            tokio::task::consume_budget().await;
            self.presence.stop_if_ended().await;
            match self.command(&payload, peer).await {
                Ok(true) if self.runner.session.is_released => {
                    self.counters.ending.set(None);
                    return self.flush().await;
                }
                Ok(true) => self.flush().await?,
                Ok(false) => return Ok(()),
                Err(Stop::Failed(error)) => {
                    result::put_error(&mut self.packets, &error);
                    self.flush().await?;
                }
                Err(stop) => return self.give_up(stop).await,
            }
        }
    }

    /// The connection cannot go on.
    async fn give_up(&mut self, stop: Stop) -> io::Result<()> {
        match stop {
            Stop::Gone(error) => Err(error),
            Stop::Failed(error) => {
                // Release its locks now, not after draining.
                self.begin_anew().await;
                result::put_error(&mut self.packets, &error);
                self.flush().await?;
                close(&mut self.stream, &mut self.tls).await
            }
        }
    }

    /// Discards the session, whose state cannot be trusted after a panic, and sends the client an error.
    async fn report_panic(self, panicked: Panicked) -> io::Result<()> {
        let Connection { mut stream, mut tls, mut packets, runner, seat, prepared, .. } = self;
        // As when a client disappears, this rolls the transaction back and releases all locks.
        drop((runner, seat, prepared));
        packets.discard_unfinished();
        let text = format!("Internal error: {}", Error::from(panicked));
        result::put_error(&mut packets, &SqlError::new(codes::INTERNAL, text));
        flush(&stream, &self.memory, &self.counters, &mut tls, &mut packets, DRAIN_TIME).await?;
        close(&mut stream, &mut tls).await
    }

    /// Carries a command out. `false`: that was the last one.
    async fn command(&mut self, payload: &[u8], peer: SocketAddr) -> Result<bool, Stop> {
        if twofold_binlog::write::Request::is_one(payload) {
            return Box::pin(self.serve_replica(payload)).await.map(|()| true);
        }
        let command = Command::parse(payload)?;
        if let Some(counter) = counter_of(&command) {
            self.runner.count(counter);
        }
        match command {
            Command::Quit => {
                self.counters.ending.set(None);
                return Ok(false);
            }
            Command::Query(query) => self.query(query).await?,
            Command::Prepare(query) => self.prepare(query).await?,
            Command::FieldList { table, pattern } => self.field_list(table, pattern).await?,
            Command::Execute { statement, values } => {
                let parameters = self.parameters(statement, values)?;
                self.run(Asked::Prepared(statement), &parameters, false).await?;
            }
            Command::OpenCursor { statement, values } => {
                let parameters = self.parameters(statement, values)?;
                self.run(Asked::Cursor(statement), &parameters, false).await?;
            }
            Command::Fetch { statement, rows } => self.fetch(statement, rows).await?,
            Command::SendLongData { statement, parameter, data } => {
                self.has_long_data = true;
                self.prepared.append(statement, parameter, data)
            }
            Command::CloseStatement(statement) => self.prepared.close(statement),
            Command::ResetStatement(statement) => {
                self.prepared.get(statement, "mysqld_stmt_reset")?.reset();
                self.put_ok();
            }
            Command::Kill(number) => {
                self.runner.update_grants()?;
                let identity = &self.runner.session.identity;
                self.thread.server.kill(&self.thread.handle, number.into(), false, identity).await?;
                self.put_ok();
            }
            Command::Ping => self.put_ok(),
            Command::InitDb(name) => {
                let name = self.name(name)?;
                self.runner.use_database(&name).await?;
                self.put_ok();
            }
            Command::Statistics => {
                let text = self.runner.status_summary();
                self.packets.put(|out| out.extend_from_slice(text.as_bytes()));
            }
            Command::SetOption(option @ 2..) => {
                return Err(SqlError::new(
                    codes::UNKNOWN_COMMAND,
                    format!("Unknown option {option} in COM_SET_OPTION"),
                )
                .into());
            }
            Command::SetOption(option) => {
                self.multi_statements = option == 0;
                self.answers().put_end(&mut self.packets);
            }
            Command::ResetConnection => {
                let database = self.runner.session.database.take();
                let collation = self.runner.session.database_collation;
                self.begin_anew().await;
                self.runner.session.database = database;
                self.runner.session.database_collation = collation;
                self.runner.session.charsets = self.encoding.into();
                self.put_ok();
            }
            Command::ChangeUser(rest) => {
                let login = Login::parse_change(self.capabilities, rest)?;
                self.begin_anew().await;
                return match self.admit(login, peer).await {
                    Ok(()) => Ok(true),
                    Err(stop) => {
                        // Who is not let in is not who was let in before.
                        self.give_up(stop).await?;
                        Ok(false)
                    }
                };
            }
        }
        Ok(true)
    }

    fn name(&self, bytes: &[u8]) -> Result<String, SqlError> {
        self.runner.session.charsets.client.decode(bytes).map(String::from).ok_or_else(malformed)
    }

    /// The columns of a table, by which clients complete names.
    async fn field_list(&mut self, table: &[u8], pattern: &[u8]) -> Result<(), SqlError> {
        let parsed = parse(&format!("SELECT * FROM {}", quoted(&self.name(table)?)))?;
        let (statement, _) = self.runner.bind(&parsed, &[]).await?;
        if let Statement::Select(select) = &**statement {
            let pattern = Some(self.name(pattern)?).filter(|pattern| !pattern.is_empty());
            let columns: Vec<_> =
                select.columns(&[]).into_iter().filter(|column| is_like(&column.name, &pattern)).collect();
            self.answers().put_fields(&mut self.packets, &columns);
        }
        Ok(())
    }

    async fn begin_anew(&mut self) {
        self.prepared.clear();
        self.runner.reset().await;
        self.counters.reset();
    }

    fn put_ok(&mut self) {
        self.answers().put_outcome(&mut self.packets, Some(&Done::default()), || self.runner.take_changes());
    }

    async fn query(&mut self, query: &[u8]) -> Result<(), Stop> {
        if query.iter().all(|&byte| byte == b';' || byte.is_ascii_whitespace()) {
            return Err(SqlError::new(codes::EMPTY_QUERY, "Query was empty").into());
        }
        let mut script = text::Script::new(query, self.runner.session.sql_mode)?;
        // A query of comments alone succeeds.
        if script.remaining() == 0 {
            self.put_ok();
        }
        if script.remaining() > 1 && !self.multi_statements {
            let text = "You have an error in your SQL syntax: the client has not enabled multiple statements";
            return Err(SqlError::new(codes::SYNTAX, text).into());
        }
        while let Some(text) = script.next(self.runner.session.sql_mode)? {
            let more = script.remaining() > 0;
            // An earlier statement may have been SET NAMES.
            self.packets.encoding = self.runner.session.charsets.results;
            let text = text::decode(&text, self.runner.session.charsets.client)?;
            self.run(Asked::Query(&text), &[], more).await?;
            if self.runner.session.is_released {
                break;
            }
            // A statement that ends its own connection, such as DROP USER, is still answered.
            if more {
                self.presence.stop_if_ended().await;
            }
        }
        Ok(())
    }

    async fn prepare(&mut self, query: &[u8]) -> Result<(), SqlError> {
        let number = self.prepared.add(query, &self.runner)?;
        let prepared = self.prepared.get(number, "prepare")?;
        let parsed = prepared.parsed.clone();
        let bound = self.runner.bind(&parsed, &[]).await;
        let (statement, keep) = match bound {
            Ok(bound) => bound,
            Err(error) => {
                self.prepared.close(number);
                return Err(error);
            }
        };
        let columns = match &**statement {
            Statement::Select(select) if !matches!(select.delivery, Delivery::Assign { .. }) => {
                select.columns(&[])
            }
            Statement::Show(show) => show.columns(),
            _ => Vec::new(),
        };
        if let Some(types) = keep {
            let (scope, version) = (self.runner.session.bind_scope(), self.runner.version());
            self.prepared.get(number, "prepare")?.bound = Some((scope, version, types, statement));
        }
        let answers = self.answers();
        answers.put_prepared(&mut self.packets, number, parsed.placeholders as u16, &columns);
        Ok(())
    }

    /// Begins an execution of a prepared statement: closes its cursor and reads its values.
    fn parameters(&mut self, number: u32, values: &[u8]) -> Result<Vec<Datum>, SqlError> {
        let prepared = self.prepared.get(number, "mysqld_stmt_execute")?;
        prepared.cursor = None;
        let values = prepared.parameters.read_in(values, self.runner.session.charsets.client);
        prepared.late_error.take().map_or(values, Err)
    }

    /// Sends the next rows of a cursor. As in MySQL, the cursor closes when it has fewer rows than were asked for.
    async fn fetch(&mut self, number: u32, rows: u32) -> Result<(), Stop> {
        let Some(mut cursor) = self.prepared.get(number, "mysqld_stmt_fetch")?.cursor.take() else {
            let text = format!("The statement ({number}) has no open cursor.");
            return Err(SqlError::new(codes::NO_OPEN_CURSOR, text).into());
        };
        self.runner.update_grants()?;
        if cursor.grants.exceeds(&self.runner.session.identity.grants) {
            let text = "Access denied; the cursor was closed because a privilege of its user was revoked";
            return Err(SqlError::new(codes::DATABASE_DENIED, text).into());
        }
        let answers = self.answers();
        for _ in 0..rows {
            if !cursor.put_next(&mut self.packets) {
                Answers { status: answers.status | status::LAST_ROW_SENT, ..answers }
                    .put_end(&mut self.packets);
                return Ok(());
            }
            if self.packets.output().len() >= WRITE_BYTES {
                self.flush().await?;
                tokio::task::consume_budget().await;
            }
        }
        Ok(self.keep_cursor(number, cursor, answers)?)
    }

    /// Ends a reply after which the cursor is open.
    fn keep_cursor(&mut self, number: u32, cursor: Cursor, answers: Answers) -> Result<(), SqlError> {
        self.prepared.get(number, "mysqld_stmt_fetch")?.cursor = Some(cursor);
        Answers { status: answers.status | status::CURSOR_EXISTS, ..answers }.put_end(&mut self.packets);
        Ok(())
    }

    /// Runs a statement and answers. Where the client goes away meanwhile, what the statement has begun is given up at once.
    async fn run(&mut self, asked: Asked<'_>, parameters: &[Datum], more: bool) -> Result<(), Stop> {
        let (answers, Timeouts { write: timeout, read: read_timeout, .. }) =
            (self.answers().with_more(more), self.runner.session.timeouts());
        self.counters.add(Counter::Questions, 1);
        let binary = !matches!(asked, Asked::Query(_));
        let cursor = matches!(asked, Asked::Cursor(_)).then(|| Cursor::new(self.cursor_memory.another()));
        let source = match asked {
            Asked::Query(text) => Source::Text(text),
            Asked::Prepared(number) | Asked::Cursor(number) => {
                Source::Prepared(self.prepared.get(number, "mysqld_stmt_execute")?)
            }
        };
        let (stream, mark) = (&self.stream, self.packets.mark());
        let (account, tls, packets) = (self.share.account(), &mut self.tls, &mut self.packets);
        let mut writer = PacketWriter {
            stream,
            account,
            counters: &self.counters,
            tls,
            packets,
            mark,
            answers,
            binary,
            timeout,
            read_timeout,
            cursor,
        };
        let mut output = Output::new(&mut writer);
        let outcome = tokio::select! {
            biased;
            outcome = self.runner.statement(source, parameters, &mut output) => outcome,
            error = gone(stream) => return Err(error.into()),
        };
        let warnings = output.warnings;
        if self.runner.has_outputs() && self.capabilities & capability::PREPARED_MULTI_RESULTS != 0 {
            writer.answers.status |= status::OUT_PARAMETERS;
            Box::pin(self.runner.send_outputs(&mut writer)).await?;
        }
        let cursor = writer.cursor;
        if outcome.is_err() && cursor.is_some() {
            self.packets.rewind(&mark);
        }
        let answers = Answers { warnings, ..self.answers() }.with_more(more);
        match (outcome?, asked, cursor) {
            (Outcome::Rows, Asked::Cursor(number), Some(mut cursor)) => {
                cursor.grants = self.runner.session.identity.grants.clone();
                self.keep_cursor(number, cursor, answers)?
            }
            (Outcome::Rows, ..) => {
                answers.put_outcome(&mut self.packets, None, || self.runner.take_changes())
            }
            (Outcome::Done(done), ..) => {
                answers.put_outcome(&mut self.packets, Some(&done), || self.runner.take_changes())
            }
        }
        Ok(())
    }
}

/// The counter of a command. The runner counts the statements of a query.
fn counter_of(command: &Command<'_>) -> Option<Counter> {
    Some(match command {
        Command::Query(_) | Command::Quit => return None,
        Command::Prepare(_) => Counter::StmtPrepare,
        Command::Execute { .. } | Command::OpenCursor { .. } => Counter::StmtExecute,
        Command::Fetch { .. } => Counter::StmtFetch,
        Command::SendLongData { .. } => Counter::StmtSendLongData,
        Command::CloseStatement(_) => Counter::StmtClose,
        Command::ResetStatement(_) => Counter::StmtReset,
        Command::FieldList { .. } => Counter::ShowFields,
        Command::Kill(_) => Counter::Kill,
        Command::InitDb(_) => Counter::ChangeDb,
        Command::Statistics => Counter::ShowStatus,
        Command::SetOption(_) => Counter::SetOption,
        Command::Ping | Command::ResetConnection | Command::ChangeUser(_) => Counter::AdminCommands,
    })
}

/// Closes a connection after its last error.
async fn close(stream: &mut TcpStream, tls: &mut Tls) -> io::Result<()> {
    tls::close(stream, tls).await?;
    // With something unread a connection ends with a reset, which the error might not outlive.
    stream.shutdown().await?;
    // Who does not end it is not waited for.
    let _ = time::timeout(DRAIN_TIME, drain(stream)).await;
    Ok(())
}

/// Reads what nobody wants, so much at most.
async fn drain(stream: &TcpStream) -> io::Result<()> {
    let mut buffer = [0; 4096];
    let mut left = DRAIN_BYTES;
    while left > 0 {
        stream.readable().await?;
        match stream.try_read(&mut buffer) {
            Ok(0) => return Ok(()),
            Ok(count) => left = left.saturating_sub(count),
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
            Err(error) => return Err(error),
        }
        tokio::task::consume_budget().await;
    }
    Ok(())
}

/// Waits until the client has closed its connection.
async fn gone(stream: &TcpStream) -> io::Error {
    let closed = match poll_fn(|task| stream.poll_peek(task, &mut ReadBuf::new(&mut [0]))).await {
        // The end can follow unread bytes, such as COM_QUIT. No event but that end is registered for this interest.
        Ok(1..) => Box::pin(stream.ready(Interest::PRIORITY)).await.map(drop),
        other => other.map(drop),
    };
    closed.err().unwrap_or(io::ErrorKind::ConnectionAborted.into())
}
