//! The replica's side of Redis replication: PSYNC, the snapshot transfer, acknowledgements and reconnection.

use std::{
    convert::Infallible,
    fs::File,
    io::{BufRead, ErrorKind, Write},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    thread,
    time::{Duration, Instant},
};

use indicatif::HumanBytes;

use super::{
    START_OVER,
    spool::{Reader, Spool},
    state::Position,
};
use crate::redis::{
    connection::{Connection, info_field, read_line},
    endpoint::Endpoint,
    parse,
    report::{self, Progress},
    stop::{RETRY_PAUSE, Result, Stop, fail, retry},
};

/// How often the receiver looks for progress to acknowledge.
const POLL_INTERVAL: Duration = Duration::from_millis(20);
const ACK_INTERVAL: Duration = Duration::from_secs(1);
/// A primary sends PING every 10 s by default.
const SILENCE_MAX: Duration = Duration::from_secs(60);

/// The state that the receiver shares.
pub struct Link {
    pub received: Position,
    /// The offset that the cluster has committed. Only this is acknowledged, so WAIT on the source waits for the cluster.
    pub applied: u64,
    pub is_up: bool,
}

/// The command stream. A thread receives it until the process exits.
pub struct Source {
    endpoint: Endpoint,
    link: Arc<Mutex<Link>>,
    pub stream: Reader,
}

impl Source {
    pub fn start(
        endpoint: Endpoint,
        connection: Connection,
        position: &Position,
        patience: Duration,
    ) -> Source {
        let link = Arc::new(Mutex::new(Link { received: position.clone(), applied: 0, is_up: true }));
        let receiver = Receiver { endpoint: endpoint.clone(), link: link.clone(), spool: Arc::default() };
        let stream = Reader::new(receiver.spool.clone(), position.offset);
        thread::spawn(move || {
            let Err(stop) = receiver.run(connection, patience);
            receiver.spool.close(stop);
        });
        Source { endpoint, link, stream }
    }

    pub fn link(&self) -> MutexGuard<'_, Link> {
        lock(&self.link)
    }

    /// Asks the server how far it has come. One reply has both numbers, so they agree.
    pub fn latest(&self) -> Result<Latest> {
        let mut connection = Connection::open(&self.endpoint)?;
        let info = connection.text(&["INFO"])?.unwrap_or_default();
        let number = |name| info_field(&info, name)?.parse::<u64>().ok();
        let link_status = info_field(&info, "master_link_status");
        if link_status.is_some_and(|status| status != "up") {
            return fail(format!("{} is a replica that has lost its primary", connection.name));
        }
        let offset = number("master_repl_offset")
            .filter(|_| info_field(&info, "master_replid") == Some(&self.link().received.history));
        let removed = number("expired_keys").zip(number("evicted_keys")).filter(|_| link_status.is_none());
        Ok(Latest {
            offset: offset.ok_or_else(|| format!("{} has changed its replication ID", connection.name))?,
            removed_keys: removed.map(|(expired, evicted)| expired + evicted),
        })
    }
}

/// The state of the server after its latest write.
#[derive(Clone, Copy)]
pub struct Latest {
    pub offset: u64,
    /// The keys that have expired or were evicted. A replica does not know their number.
    pub removed_keys: Option<u64>,
}

fn lock(link: &Mutex<Link>) -> MutexGuard<'_, Link> {
    link.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Returns the connection and the reply to PSYNC.
fn synchronize(endpoint: &Endpoint, history: &str, offset: &str) -> Result<(Connection, String)> {
    let mut connection = Connection::open(endpoint)?;
    connection.call(&["REPLCONF", "capa", "eof", "capa", "psync2"])?;
    // Valkey chooses the snapshot's format by this version, and fails if the data does not fit an old one. Redis has no such option.
    if let Err(stop @ Stop::Temporary(_)) = connection.call(&["REPLCONF", "version", "9.0.0"]) {
        return Err(stop);
    }
    let reply = connection.text(&["PSYNC", history, offset])?.unwrap_or_default();
    Ok((connection, reply))
}

/// Continues the stream after `position`, whose replication ID changes if the source has failed over.
pub fn resume(endpoint: &Endpoint, position: &mut Position) -> Result<Connection> {
    let (connection, reply) =
        synchronize(endpoint, &position.history, &position.offset.saturating_add(1).to_string())?;
    match reply.split(' ').collect::<Vec<_>>()[..] {
        ["CONTINUE"] => {}
        ["CONTINUE", history] => position.history = history.into(),
        _ => {
            let name = connection.name;
            return fail(format!(
                "{name} cannot continue the import: it has restarted, or its repl-backlog-size is too small; {START_OVER}"
            ));
        }
    }
    report::note(&format!("resumed replication at offset {}", position.offset));
    Ok(connection)
}

/// Receives a snapshot into a temporary file. The command stream follows on the connection.
pub fn download(endpoint: &Endpoint) -> Result<(Connection, Position, File)> {
    let mut file = tempfile::tempfile()?;
    let (mut connection, reply) = synchronize(endpoint, "?", "-1")?;
    let unexpected = |line: &[u8]| format!("unexpected reply to PSYNC: {}", report::quoted(line));
    let ["FULLRESYNC", history, offset] = reply.split(' ').collect::<Vec<_>>()[..] else {
        return fail(unexpected(reply.as_bytes()));
    };
    let position = Position {
        history: history.into(),
        offset: offset.parse().map_err(|_| unexpected(reply.as_bytes()))?,
    };
    let header = read_line(&mut connection.stream).map_err(|error| connection.broken(&error))?;
    // A diskless transfer has no length. It ends with a random mark, and the server then waits for an acknowledgement.
    let mark = header.strip_prefix(b"$EOF:");
    let length = mark
        .map(|_| usize::MAX)
        .or_else(|| parse(header.strip_prefix(b"$")?))
        .ok_or_else(|| unexpected(&header))?;
    let (mut received, mut tail, mut progress) = (0, Vec::new(), Progress::new());
    while received < length && mark != Some(&tail) {
        let bytes = match connection.stream.fill_buf() {
            Ok([]) => return Err(connection.broken(&ErrorKind::UnexpectedEof.into())),
            Ok(bytes) => &bytes[..bytes.len().min(length - received)],
            Err(error) if error.kind() == ErrorKind::Interrupted => continue,
            Err(error) => return Err(connection.broken(&error)),
        };
        file.write_all(bytes)?;
        tail.extend_from_slice(bytes);
        tail.drain(..tail.len().saturating_sub(mark.map_or(0, <[u8]>::len)));
        let count = bytes.len();
        connection.stream.consume(count);
        received += count;
        progress.show(|| format!("receiving the snapshot: {}", HumanBytes(received as u64)));
    }
    Ok((connection, position, file))
}

struct Receiver {
    endpoint: Endpoint,
    link: Arc<Mutex<Link>>,
    spool: Arc<Spool>,
}

impl Receiver {
    fn run(&self, mut connection: Connection, patience: Duration) -> Result<Infallible> {
        loop {
            let Err(stop) = self.receive(connection);
            let Stop::Temporary(text) = stop else { return Err(stop) };
            report::note(&format!("{text}; reconnecting"));
            lock(&self.link).is_up = false;
            // Only a short pause: the source's backlog fills meanwhile.
            thread::sleep(RETRY_PAUSE / 10);
            // The stream continues at the next byte, even within a command.
            let mut position = lock(&self.link).received.clone();
            connection = retry(patience, || resume(&self.endpoint, &mut position))?;
            let mut link = lock(&self.link);
            (link.received, link.is_up) = (position, true);
        }
    }

    fn receive(&self, mut connection: Connection) -> Result<Infallible> {
        connection.set_timeout(POLL_INTERVAL)?;
        let (mut heard, mut ack_due, mut acknowledged) = (Instant::now(), Instant::now(), 0);
        loop {
            let applied = lock(&self.link).applied;
            if applied != acknowledged || Instant::now() >= ack_due {
                connection.write(&["REPLCONF", "ACK", &applied.to_string()]);
                connection.flush()?;
                (acknowledged, ack_due) = (applied, Instant::now() + ACK_INTERVAL);
            }
            match connection.stream.fill_buf() {
                Ok([]) => return Err(connection.broken(&ErrorKind::UnexpectedEof.into())),
                Ok(bytes) => {
                    let count = bytes.len();
                    lock(&self.link).received.offset += count as u64;
                    self.spool.append(bytes)?;
                    connection.stream.consume(count);
                    heard = Instant::now();
                }
                Err(error)
                    if matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::Interrupted)
                        && heard.elapsed() < SILENCE_MAX => {}
                Err(error) => return Err(connection.broken(&error)),
            }
        }
    }
}
