//! A blocking RESP2 client with pipelining.

use std::{
    io::{self, BufRead, BufReader, ErrorKind, Read, Write},
    net::TcpStream,
    time::Duration,
};

use rustls::{ClientConnection, StreamOwned};
use twofold_proto::config::Address;
use twofold_redis::resp::{Output, Reply};
use twofold_runtime::resolver;

use super::{
    endpoint::Endpoint,
    parse,
    stop::{Result, Stop, fail},
};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
const REPLY_TIMEOUT: Duration = Duration::from_secs(120);
const BUFFER_BYTES: usize = 256 << 10;
/// So many short replies fit in the socket buffers, so the server never blocks while we write.
const UNREAD_MAX: usize = 4096;
const LINE_BYTES_MAX: u64 = 64 << 10;
const DEPTH_MAX: usize = 8;
/// The limit of one reply or replicated transaction.
pub const MESSAGE_BYTES_MAX: u64 = 1 << 30;
const TEMPORARY_ERRORS: [&str; 6] =
    ["LOADING", "BUSY", "TRYAGAIN", "CLUSTERDOWN", "MASTERDOWN", "NOMASTERLINK"];

pub trait Transport: Read + Write + Send {}
impl<T: Read + Write + Send> Transport for T {}

/// After an error, a connection with pipelined commands must be dropped.
pub struct Connection {
    /// The server, for messages.
    pub name: String,
    pub stream: BufReader<Box<dyn Transport>>,
    socket: TcpStream,
    output: Output,
    /// Replies to [`Connection::send`] that have not been read.
    unread: usize,
}

/// A value in the reply to INFO.
pub fn info_field<'t>(text: &'t str, field: &str) -> Option<&'t str> {
    text.lines().find_map(|line| line.strip_prefix(field)?.strip_prefix(':'))
}

impl Connection {
    /// Logs in at the first address that responds.
    pub fn open(endpoint: &Endpoint) -> Result<Connection> {
        let mut failures = Vec::new();
        for address in &endpoint.addresses {
            let name = format!("{} at {address}", endpoint.product);
            let connected = Connection::connect(endpoint, address, name.clone());
            let connected =
                connected.map_err(|error| Stop::Temporary(format!("cannot connect to {name}: {error}")));
            match connected.and_then(|connection| connection.log_in(endpoint)) {
                Err(Stop::Temporary(text)) => failures.push(text),
                Err(stop) => return fail(format!("{stop} (check {})", endpoint.login_options)),
                connection => return connection,
            }
        }
        Err(Stop::Temporary(failures.join("\n")))
    }

    fn connect(endpoint: &Endpoint, address: &Address, name: String) -> io::Result<Connection> {
        let mut socket = Err(ErrorKind::AddrNotAvailable.into());
        for resolved in resolver::refresh_blocking(&address.to_string())? {
            socket = socket.or_else(|_| TcpStream::connect_timeout(&resolved, CONNECT_TIMEOUT));
        }
        let socket = socket?;
        socket.set_nodelay(true)?;
        socket.set_read_timeout(Some(CONNECT_TIMEOUT))?;
        socket.set_write_timeout(Some(REPLY_TIMEOUT))?;
        let transport: Box<dyn Transport> = match &endpoint.tls {
            None => Box::new(socket.try_clone()?),
            Some(config) => {
                let host = address.host.clone().try_into().map_err(io::Error::other)?;
                let session = ClientConnection::new(config.clone(), host).map_err(io::Error::other)?;
                Box::new(StreamOwned::new(session, socket.try_clone()?))
            }
        };
        let stream = BufReader::with_capacity(BUFFER_BYTES, transport);
        Ok(Connection { name, stream, socket, output: Output::default(), unread: 0 })
    }

    fn log_in(mut self, endpoint: &Endpoint) -> Result<Connection> {
        let password = endpoint.password.as_deref().unwrap_or_default();
        match &endpoint.user {
            Some(user) => self.write(&["AUTH", user, password]),
            None if endpoint.password.is_some() => self.write(&["AUTH", password]),
            None => self.write(&["PING"]),
        }
        let reply =
            self.flush().and_then(|()| read_reply(&mut self.stream).map_err(|error| self.broken(&error)));
        match reply.map_err(|stop| Stop::Temporary(format!("{stop} (check the port and the TLS options)")))? {
            // This error repeats the arguments.
            Reply::Error(text) if text.starts_with("ERR unknown command") => {
                Err(self.refusal("unknown command"))
            }
            Reply::Error(text) => Err(self.refusal(&text)),
            _ => self.set_timeout(REPLY_TIMEOUT).map(|()| self),
        }
    }

    pub fn set_timeout(&self, timeout: Duration) -> Result<()> {
        self.socket.set_read_timeout(Some(timeout)).map_err(|error| self.broken(&error))
    }

    pub fn broken(&self, error: &io::Error) -> Stop {
        Stop::Temporary(match error.kind() {
            ErrorKind::UnexpectedEof => format!("{} closed the connection", self.name),
            ErrorKind::WouldBlock | ErrorKind::TimedOut => format!("{} did not respond in time", self.name),
            _ => format!("the connection to {} failed: {error}", self.name),
        })
    }

    pub fn refusal(&self, error: &str) -> Stop {
        let text = format!("{} replied: {error}", self.name);
        let code = error.split(' ').next().unwrap_or_default();
        if TEMPORARY_ERRORS.contains(&code) { Stop::Temporary(text) } else { Stop::Refused(text) }
    }

    /// Buffers a command. Its reply, if it has one, is left to the caller.
    pub fn write(&mut self, args: &[impl AsRef<[u8]>]) {
        self.output.array(args.len() as u64);
        args.iter().for_each(|arg| self.output.bulk(arg.as_ref()));
    }

    pub fn flush(&mut self) -> Result<()> {
        let (bytes, stream) = (std::mem::take(&mut self.output.bytes), self.stream.get_mut());
        stream.write_all(&bytes).and_then(|()| stream.flush()).map_err(|error| self.broken(&error))
    }

    /// Pipelines a command with a short reply. If that is an error, a later call fails.
    pub fn send(&mut self, args: &[impl AsRef<[u8]>]) -> Result<()> {
        self.write(args);
        self.unread += 1;
        if self.unread >= UNREAD_MAX || self.output.bytes.len() >= BUFFER_BYTES {
            self.drain()
        } else {
            Ok(())
        }
    }

    /// Waits until the pipelined commands have succeeded.
    pub fn drain(&mut self) -> Result<()> {
        self.flush()?;
        (0..std::mem::take(&mut self.unread)).try_for_each(|_| self.reply().map(drop))
    }

    pub fn reply(&mut self) -> Result<Reply> {
        match read_reply(&mut self.stream).map_err(|error| self.broken(&error))? {
            Reply::Error(text) => Err(self.refusal(&text)),
            reply => Ok(reply),
        }
    }

    pub fn call(&mut self, args: &[impl AsRef<[u8]>]) -> Result<Reply> {
        self.write(args);
        self.drain()?;
        self.reply()
    }

    /// The reply to a command that returns a string or null.
    pub fn text(&mut self, args: &[&str]) -> Result<Option<String>> {
        Ok(self.call(args)?.as_bytes().map(|bytes| String::from_utf8_lossy(bytes).into()))
    }

    /// A field of an INFO section.
    pub fn info(&mut self, section: &str, field: &str) -> Result<Option<String>> {
        let text = self.text(&["INFO", section])?.unwrap_or_default();
        Ok(info_field(&text, field).map(String::from))
    }

    pub fn is_twofold(&mut self) -> Result<bool> {
        Ok(self.info("server", "twofold_version")?.is_some())
    }

    /// Checks that the server named by `option` is a Redis that holds a whole keyspace.
    pub fn expect_redis(&mut self, option: &str) -> Result<()> {
        if self.is_twofold()? {
            return fail(format!("{option} must name a Redis server, but names a Twofold API node"));
        }
        match self.info("server", "redis_mode")?.or(self.info("server", "server_mode")?) {
            Some(mode) if mode != "standalone" => {
                fail(format!("{} runs in {mode} mode, which is not supported", self.name))
            }
            _ => Ok(()),
        }
    }
}

fn malformed() -> io::Error {
    io::Error::other(Stop::Permanent(
        "the server sent invalid Redis protocol, or a message above 1 GiB".into(),
    ))
}

/// The next line that is not empty. A primary sends empty lines while it prepares a snapshot.
pub fn read_line(reader: &mut impl BufRead) -> io::Result<Vec<u8>> {
    let mut line = Vec::new();
    while line.is_empty() {
        let length = reader.take(LINE_BYTES_MAX).read_until(b'\n', &mut line)?;
        if line.pop() != Some(b'\n') {
            return Err(if length as u64 == LINE_BYTES_MAX {
                malformed()
            } else {
                ErrorKind::UnexpectedEof.into()
            });
        }
        line.pop_if(|last| *last == b'\r');
    }
    Ok(line)
}

/// Reads exactly one reply or replicated command.
pub fn read_reply(reader: &mut impl BufRead) -> io::Result<Reply> {
    read_nested(reader, DEPTH_MAX, &mut { MESSAGE_BYTES_MAX })
}

fn read_nested(reader: &mut impl BufRead, depth: usize, budget: &mut u64) -> io::Result<Reply> {
    let line = read_line(reader)?;
    let (kind, text) = (line[0], &line[1..]);
    let mut spend = |bytes: u64| budget.checked_sub(bytes).map(|rest| *budget = rest).ok_or_else(malformed);
    spend((size_of::<Reply>() + line.len()) as u64)?;
    Ok(match (kind, parse::<i64>(text)) {
        (b'+', _) => Reply::Simple(String::from_utf8_lossy(text).into()),
        (b'-', _) => Reply::Error(String::from_utf8_lossy(text).replace(char::is_control, " ")),
        (b':', Some(integer)) => Reply::Integer(integer),
        (b'$' | b'*', Some(-1)) => Reply::Null,
        (b'$', Some(length @ 0..)) => {
            spend(length as u64)?;
            let (mut bytes, mut end) = (vec![0; length as usize], [0; 2]);
            reader.read_exact(&mut bytes)?;
            reader.read_exact(&mut end)?;
            (end == *b"\r\n").then_some(Reply::Bulk(bytes)).ok_or_else(malformed)?
        }
        (b'*', Some(count @ 0..)) if depth > 0 => Reply::Array(
            (0..count).map(|_| read_nested(reader, depth - 1, budget)).collect::<io::Result<_>>()?,
        ),
        _ => return Err(malformed()),
    })
}
