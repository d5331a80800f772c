//! A process's port: links for its machines, and one other protocol beside them.

use std::{
    future::{pending, poll_fn},
    io::{self, ErrorKind},
    net::SocketAddr,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
    time::Duration,
};

use futures_core::Stream;
use tokio::{
    io::{AsyncRead, AsyncReadExt},
    net::{TcpListener, TcpSocket, TcpStream, UnixListener, UnixStream},
    sync::{Semaphore, mpsc},
    time,
};
use twofold_proto::{
    ids::{NodeId, WorkerId},
    link::{Hello, HelloReply, MAGIC},
};

use crate::{
    Credentials, Directory, Origin,
    handshake::{HANDSHAKE_TIMEOUT, prepare, read_block},
    http::HTTP,
    local,
    mailbox::{Door, Doors},
    network::refuse,
    relay::Relay,
    resolver,
    tcp::{self, Occupant},
    tls::Stream as Socket,
    transport::Arrival,
};

/// Connections that have not said yet what they want, at most; more wait in the system's queue.
const HALF_OPEN_MAX: usize = 256;
/// Connections that the system keeps for us until they are accepted.
const BACKLOG: u32 = 1024;
/// Connections that the other protocol has not taken yet, at most.
const OTHERS_MAX: usize = 256;
/// Wait where the first bytes came in pieces, or where accepting fails for want of descriptors.
const PIECES_WAIT: Duration = Duration::from_millis(2);
const ACCEPT_WAIT: Duration = Duration::from_millis(100);
/// How often an unavailable address is tried, and how often that is logged.
const BIND_EVERY: Duration = Duration::from_millis(250);
const BIND_LOG_EVERY: Duration = Duration::from_secs(30);

/// Binds a port with address reuse, so that a process started anew gets it at once.
///
/// # Errors
/// If the address («host:port») means nothing here, or is taken; the error names it.
pub async fn bind(address: &str) -> io::Result<TcpListener> {
    let named =
        |error: io::Error| io::Error::new(error.kind(), format!("cannot listen on {address}: {error}"));
    let mut last = io::Error::new(ErrorKind::NotFound, format!("cannot listen on {address}: no such host"));
    for socket_address in resolver::resolve(address).await.map_err(named)? {
        match bind_to(socket_address) {
            Ok(listener) => return Ok(listener),
            // A port conflict matters more than a further address that this machine lacks.
            Err(_) if last.kind() == ErrorKind::AddrInUse => (),
            Err(error) => last = named(error),
        }
    }
    Err(last)
}

/// Like [`bind`], but waits while the name does not resolve, the IP address is not assigned to this machine, or an
/// outgoing connection occupies the port. These conditions pass without a change of settings.
///
/// # Errors
/// If the address is malformed or forbidden, or another server listens there.
pub async fn bind_when_available(host: &str, port: u16) -> io::Result<TcpListener> {
    let address = format!("{host}:{port}");
    let mut log_at = time::Instant::now();
    loop {
        let error = match bind(&address).await {
            Ok(listener) => return Ok(listener),
            Err(error) => error,
        };
        let awaited = match error.kind() {
            ErrorKind::NotFound => "the name to resolve",
            ErrorKind::AddrNotAvailable => "the address to be assigned to this machine",
            ErrorKind::AddrInUse
                if matches!(
                    tcp::occupant(&resolver::resolve(&address).await.unwrap_or_default()),
                    Some(Occupant::Connection(_) | Occupant::Closed)
                ) =>
            {
                "an outgoing connection to release the port"
            }
            _ => return Err(error),
        };
        if log_at <= time::Instant::now() {
            tracing::warn!("{error}; waiting for {awaited}");
            log_at = time::Instant::now() + BIND_LOG_EVERY;
        }
        time::sleep(BIND_EVERY).await;
    }
}

fn bind_to(address: SocketAddr) -> io::Result<TcpListener> {
    let socket = if address.is_ipv4() { TcpSocket::new_v4()? } else { TcpSocket::new_v6()? };
    socket.set_reuseaddr(true)?;
    socket.bind(address)?;
    socket.listen(BACKLOG)
}

/// Hands the connections of a port to the machines that they ask for.
#[derive(Debug)]
pub struct Listener {
    doors: Arc<Doors>,
    credentials: Credentials,
    is_tcp_only: bool,
    relay: Option<Relay>,
    others: Option<(&'static [u8], mpsc::Sender<Socket>)>,
}

impl Listener {
    /// For the machines of these threads.
    pub fn new(doors: impl IntoIterator<Item = (WorkerId, Door)>) -> Listener {
        Listener {
            doors: Arc::new(Doors::new(doors)),
            credentials: Credentials::default(),
            is_tcp_only: false,
            relay: None,
            others: None,
        }
    }

    /// Lets in only who sees and shows these.
    pub fn with_credentials(self, credentials: Credentials) -> Listener {
        Listener { credentials, ..self }
    }

    /// Opens no Unix socket if `is_tcp_only`, so that processes on this machine also connect by TCP.
    pub fn with_tcp_only(self, is_tcp_only: bool) -> Listener {
        Listener { is_tcp_only, ..self }
    }

    /// Forwards connections to the other nodes of the directory, for peers that cannot reach them. The directory's drivers then
    /// also accept trunks, and reach this listener's machines without sockets.
    pub fn with_relay(self, own: NodeId, directory: Directory) -> Listener {
        directory.set_doors(own, self.doors.clone());
        Listener { relay: Some(Relay::new(own, directory)), ..self }
    }

    /// The connections that are no links, for a server of another protocol, which has this name by ALPN. Without one they are closed.
    pub fn others(&mut self, protocol: &'static [u8]) -> Others {
        let (sender, receiver) = mpsc::channel(OTHERS_MAX);
        self.others = Some((protocol, sender));
        Others(receiver)
    }

    /// Accepts connections until it is dropped. Links without TLS of this machine's processes come by a Unix domain socket beside the
    /// port, which is there from this call on. To be called in a runtime.
    pub fn serve(self, listener: TcpListener) -> impl Future<Output = ()> + Send {
        let beside = match listener.local_addr() {
            Ok(port) if self.credentials.are_absent() && !self.is_tcp_only => local::bind(port)
                .inspect_err(|error| {
                    tracing::info!("cannot listen on a local socket; local processes will use TCP: {error}")
                })
                .ok(),
            _ => None,
        };
        self.accept(listener, beside)
    }

    async fn accept(self, listener: TcpListener, beside: Option<UnixListener>) {
        let this = Arc::new(self);
        let next = async || match &beside {
            None => listener.accept().await.map(|(stream, from)| (Caller::Port(stream), from.to_string())),
            Some(beside) => tokio::select! {
                accepted = listener.accept() => accepted.map(|(stream, from)| (Caller::Port(stream), from.to_string())),
                accepted = beside.accept() => accepted.map(|(stream, _)| (Caller::Local(stream), "this machine".into())),
            },
        };
        let half_open = Arc::new(Semaphore::new(HALF_OPEN_MAX));
        loop {
            let Ok(permit) = half_open.clone().acquire_owned().await else { return };
            match next().await {
                Ok((caller, from)) => {
                    let this = this.clone();
                    tokio::spawn(async move {
                        let admitted = async {
                            match caller {
                                Caller::Port(stream) => this.admit(stream).await,
                                Caller::Local(stream) => this.admit_local(stream).await,
                            }
                        };
                        match time::timeout(HANDSHAKE_TIMEOUT, admitted).await {
                            Ok(Ok(())) => (),
                            Ok(Err(error)) => tracing::debug!(from, "connection rejected: {error}"),
                            Err(_) => tracing::debug!(from, "connection handshake timed out"),
                        }
                        drop(permit);
                    });
                }
                Err(error) => {
                    tracing::warn!("cannot accept a connection: {error}");
                    time::sleep(ACCEPT_WAIT).await;
                }
            }
        }
    }

    async fn admit(&self, mut stream: TcpStream) -> io::Result<()> {
        let may_be_plain = self.credentials.challenge(&mut stream).await?;
        let is_plain_link = begins_with_magic(&stream).await?;
        let protocol = self.others.as_ref().map_or(&b""[..], |(protocol, _)| protocol);
        let mut stream = match is_plain_link {
            true => Socket::Plain(stream),
            false => self.credentials.accept_with(stream, protocol, true).await?,
        };
        let is_admitted = may_be_plain || stream.is_encrypted();
        let grant = stream.grant()?;
        if !is_plain_link && !stream.is_link() {
            if let Some(grant) = grant {
                return Err(io::Error::other(grant.denial("call management commands").text));
            }
            // Browsers and Prometheus cannot prove the secret. Metrics are public without TLS.
            if !is_admitted && protocol != HTTP {
                return Err(io::Error::other(self.credentials.demand()));
            }
            let Some((_, others)) = &self.others else {
                return Err(io::Error::other("the peer uses a different protocol"));
            };
            // Without the delay of small writes, or HTTP/2 stalls for 40 ms at a time.
            stream.socket().set_nodelay(true)?;
            // Links need the permit that this one has.
            return others.try_send(stream).map_err(io::Error::other);
        }
        prepare(stream.socket())?;
        let hello = read_hello(&mut stream).await?;
        if !is_admitted {
            refuse(&mut stream.into_arrival()?, &self.demand());
        } else if let Some(grant) =
            grant.filter(|_| hello.to.worker == WorkerId::RELAY && !self.credentials.require_tls())
        {
            // The target would not ask for the certificate again.
            let reason = grant.denial("use a relay while TLS is optional").text;
            refuse(&mut stream.into_arrival()?, &HelloReply::Refused { temporary: false, reason });
        } else if let Some(relay) = self.relay.as_ref().filter(|_| hello.to.worker == WorkerId::RELAY) {
            // An error only ends the connection, which both of its ends notice.
            tokio::spawn(relay.clone().forward(stream, hello));
        } else {
            self.doors.enter(stream.into_arrival()?, hello);
        }
        Ok(())
    }

    fn demand(&self) -> HelloReply {
        HelloReply::Refused { temporary: false, reason: self.credentials.demand().into() }
    }

    async fn admit_local(&self, mut stream: UnixStream) -> io::Result<()> {
        local::prepare(&stream)?;
        let hello = read_hello(&mut stream).await?;
        let origin = Origin::of_user(stream.peer_cred()?.uid());
        let mut arrival = Arrival::Plain(stream.into_std()?.into());
        if origin == Origin::Owner {
            self.doors.enter(arrival, hello);
        } else {
            refuse(&mut arrival, &self.demand());
        }
        Ok(())
    }
}

/// A connection that has said nothing yet.
enum Caller {
    Port(TcpStream),
    Local(UnixStream),
}

async fn read_hello(stream: &mut (impl AsyncRead + Unpin)) -> io::Result<Hello> {
    let mut first = [0; MAGIC.len()];
    stream.read_exact(&mut first).await?;
    if first != MAGIC {
        return Err(io::Error::other("the peer uses a different protocol"));
    }
    Hello::decode(&read_block(stream).await?).map_err(io::Error::other)
}

/// Looks at the first bytes and leaves them where they are.
async fn begins_with_magic(stream: &TcpStream) -> io::Result<bool> {
    let mut first = [0; MAGIC.len()];
    loop {
        let n = stream.peek(&mut first).await?;
        if n == 0 {
            return Err(ErrorKind::UnexpectedEof.into());
        }
        if first[..n] != MAGIC[..n] {
            return Ok(false);
        }
        if n == MAGIC.len() {
            return Ok(true);
        }
        // The socket stays readable, so there is nothing to wait for but time.
        time::sleep(PIECES_WAIT).await;
    }
}

/// Connections for another protocol, of which nothing has been read; see [`Listener::others`].
#[derive(Debug)]
pub struct Others(mpsc::Receiver<Socket>);

impl Others {
    /// The next one; waits for ever once the listener is gone.
    pub(crate) async fn next(&mut self) -> io::Result<Socket> {
        match poll_fn(|context| Pin::new(&mut *self).poll_next(context)).await {
            Some(next) => next,
            None => pending().await,
        }
    }
}

impl Stream for Others {
    type Item = io::Result<Socket>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<io::Result<Socket>>> {
        self.0.poll_recv(context).map(|stream| stream.map(Ok))
    }
}
