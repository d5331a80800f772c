//! TLS between the processes of a cluster (RFC 8446): each shows a certificate of the cluster's own authority, and wants to see one.

use std::{
    fmt, fs,
    io::{self, ErrorKind, IoSlice, IoSliceMut, Read, Write},
    net,
    path::{Path, PathBuf},
    pin::Pin,
    sync::{Arc, PoisonError, RwLock},
    task::{Context, Poll},
    time::{Duration, SystemTime},
};

use rustls::{
    AlertDescription, CertificateError, ClientConfig, ClientConnection, ConfigBuilder, RootCertStore,
    ServerConfig, StreamOwned,
    client::{WantsClientCert, WebPkiServerVerifier},
    crypto::{CryptoProvider, ring},
    pki_types::{
        CertificateDer, CertificateRevocationListDer, PrivateKeyDer, ServerName,
        pem::{self, PemObject},
    },
    server::{ClientCertVerifierBuilder, WebPkiClientVerifier},
    version::TLS13,
};
use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    net::TcpStream,
    time,
};
use tokio_rustls::{TlsAcceptor, TlsConnector, TlsStream};
use twofold_proto::{access::Grant, figure::Figure};
use x509_parser::prelude::{FromDer, X509Certificate};

use crate::{
    restricted,
    revocation::{self, Chain, Recording, Watch},
    socket::Socket,
    transport::Arrival,
};

/// The authority's certificate, in a directory of credentials.
pub const AUTHORITY: &str = "ca.pem";
/// The process's own certificate there.
pub const CERTIFICATE: &str = "cert.pem";
/// Its private key there.
pub const KEY: &str = "key.pem";
/// The authority's list of revoked certificates there, if it has revoked any.
pub const REVOKED: &str = "crl.pem";
/// The first byte of TLS (RFC 8446, 5.1: a handshake record), with which none of our other protocols begins.
pub const HANDSHAKE: u8 = 22;

/// What links say by ALPN (RFC 7301) that they speak.
pub(crate) const LINKS: &[u8] = b"twofold";
/// How often the files are looked at for others in their place.
const FILES_EVERY: Duration = Duration::from_secs(5);
/// Encrypted bytes that a session reads at once, and plain ones that it takes at once.
const SESSION_BYTES: usize = 256 << 10;

/// A process's certificate, and whom it trusts.
pub(crate) struct Identity {
    pub dir: PathBuf,
    files: Files,
    configs: RwLock<Arc<Configs>>,
}

struct Configs {
    client: Arc<ClientConfig>,
    /// None of who has no certificate.
    server: Option<Arc<ServerConfig>>,
    /// Also accepts restricted certificates. It has its own session cache, because a resumed session is not verified again.
    link_server: Option<Arc<ServerConfig>>,
    /// Set if the process's own certificate is restricted.
    grant: Option<Arc<Grant>>,
    /// See [`expiry`].
    expiry: Option<u64>,
    own: Chain,
    revocations: Vec<CertificateRevocationListDer<'static>>,
}

/// Reads the certificates of a file in PEM format.
///
/// # Errors
/// A sentence that names the file and what is wrong with it.
pub fn read_certificates(path: &Path) -> Result<Vec<CertificateDer<'static>>, String> {
    let read = CertificateDer::pem_file_iter(path).and_then(Iterator::collect::<Result<Vec<_>, _>>);
    let named = |error: &dyn fmt::Display| format!("{}: {error}", path.display());
    match read.map_err(|error| named(&error))? {
        none if none.is_empty() => Err(named(&"no certificate found (PEM: -----BEGIN CERTIFICATE-----)")),
        some => Ok(some),
    }
}

/// When the first of these certificates ends, in seconds since 1970.
pub fn expiry(chain: &[CertificateDer<'_>]) -> Option<u64> {
    let ends = chain.iter().filter_map(|certificate| {
        let (_, certificate) = X509Certificate::from_der(certificate).ok()?;
        u64::try_from(certificate.validity().not_after.timestamp()).ok()
    });
    ends.min()
}

/// Tells when the certificate of this file ends.
pub fn expiry_figure(path: &Path, expiry: u64) -> Figure {
    let help = "Expiry time of the certificate in use, in seconds since 1970";
    let label = Some(("path", path.display().to_string().into()));
    Figure { label, ..Figure::gauge("certificate", "expiry_timestamp_seconds", help, expiry) }
}

/// Reads the private key of a file in PEM format.
///
/// # Errors
/// A sentence that names the file and what is wrong with it.
pub fn read_key(path: &Path) -> Result<PrivateKeyDer<'static>, String> {
    PrivateKeyDer::from_pem_file(path).map_err(|error| {
        let path = path.display();
        match error {
            pem::Error::NoItemsFound => {
                format!("{path}: no private key found (PEM: -----BEGIN PRIVATE KEY-----)")
            }
            error => format!("{path}: {error}"),
        }
    })
}

/// What encrypts for us.
#[expect(
    deprecated,
    reason = "ring has no post-quantum key exchange; see docs/internals/decisions/rustls.md"
)]
pub fn provider() -> Arc<CryptoProvider> {
    Arc::new(ring::default_provider())
}

/// Reads those whose certificates count.
///
/// # Errors
/// As [`read_certificates`].
pub fn read_roots(path: &Path) -> Result<Arc<RootCertStore>, String> {
    let mut roots = RootCertStore::empty();
    for root in read_certificates(path)? {
        roots.add(root).map_err(|error| format!("{}: {error}", path.display()))?;
    }
    Ok(Arc::new(roots))
}

/// The revocation lists next to an authority's certificate.
fn read_revocations(authority: &Path) -> Result<Vec<CertificateRevocationListDer<'static>>, String> {
    let path = authority.with_file_name(REVOKED);
    match CertificateRevocationListDer::pem_file_iter(&path).and_then(Iterator::collect::<Result<Vec<_>, _>>)
    {
        Err(pem::Error::Io(error)) if error.kind() == ErrorKind::NotFound => Ok(Vec::new()),
        Err(error) => Err(format!("{}: {error}", path.display())),
        Ok(lists) if lists.is_empty() => {
            Err(format!("{}: no revocation list found (PEM: -----BEGIN X509 CRL-----)", path.display()))
        }
        Ok(lists) => Ok(lists),
    }
}

/// Accepts the clients that this authority has certified and not revoked.
///
/// # Errors
/// As [`read_certificates`].
pub fn client_verifier(authority: &Path) -> Result<ClientCertVerifierBuilder, String> {
    let builder = WebPkiClientVerifier::builder_with_provider(read_roots(authority)?, provider());
    // The file can hold several authorities, of which only some have a list.
    Ok(builder.with_crls(read_revocations(authority)?).allow_unknown_revocation_status())
}

fn configure_client(authority: &Path) -> Result<ConfigBuilder<ClientConfig, WantsClientCert>, String> {
    let verifier = WebPkiServerVerifier::builder_with_provider(read_roots(authority)?, provider())
        .with_crls(read_revocations(authority)?)
        .allow_unknown_revocation_status()
        .build()
        .map_err(|error| format!("{}: {error}", authority.with_file_name(REVOKED).display()))?;
    Ok(ClientConfig::builder_with_provider(provider())
        .with_protocol_versions(&[&TLS13])
        .expect("ring has TLS 1.3")
        .with_webpki_verifier(verifier))
}

fn configure(dir: &Path) -> Result<Configs, String> {
    let (authority, certificate, key) = (dir.join(AUTHORITY), dir.join(CERTIFICATE), dir.join(KEY));
    let revocations = read_revocations(&authority)?;
    let client = configure_client(&authority)?;
    let (chain, key) = (read_certificates(&certificate)?, read_key(&key)?);
    let wrong = |error: &dyn fmt::Display| format!("{}: {error}", dir.display());
    let ordinary = client_verifier(&authority)?.build().map_err(|error| wrong(&error))?;
    let restricted =
        restricted::Verifier::new(read_roots(&authority)?, &revocations).map_err(|error| wrong(&error))?;
    let serve = |restricted| {
        ServerConfig::builder_with_provider(provider())
            .with_protocol_versions(&[&TLS13])
            .expect("ring has TLS 1.3")
            .with_client_cert_verifier(Arc::new(Recording { ordinary: ordinary.clone(), restricted }))
            .with_single_cert(chain.clone(), key.clone_key())
            .map(Arc::new)
            .map_err(|error| wrong(&error))
    };
    let (server, link_server) = (Some(serve(None)?), Some(serve(Some(restricted))?));
    let grant = restricted::grant(&chain[0]).map_err(|error| wrong(&error))?.map(Arc::new);
    let (expiry, own) = (expiry(&chain), Chain::new(&chain));
    let client = client.with_client_auth_cert(chain, key).map_err(|error| wrong(&error))?;
    Ok(Configs { client: Arc::new(client), server, link_server, grant, expiry, own, revocations })
}

impl Identity {
    pub fn load(dir: &Path) -> Result<Identity, String> {
        let files = Files::new([AUTHORITY, CERTIFICATE, KEY, REVOKED].map(|name| dir.join(name)));
        let configs = configure(dir)?;
        revocation::enforce(dir, &configs.revocations);
        Ok(Identity { dir: dir.into(), files, configs: RwLock::new(Arc::new(configs)) })
    }

    /// That of a client without a certificate, which only verifies servers.
    pub fn load_authority(dir: &Path) -> Result<Identity, String> {
        let client = Arc::new(configure_client(&dir.join(AUTHORITY))?.with_no_client_auth());
        let configs = RwLock::new(Arc::new(Configs {
            client,
            server: None,
            link_server: None,
            grant: None,
            expiry: None,
            own: Chain::default(),
            revocations: Vec::new(),
        }));
        Ok(Identity { dir: dir.into(), files: Files::new([dir.join(AUTHORITY)]), configs })
    }

    pub fn reload(&self) -> Result<(), String> {
        let configs = Arc::new(configure(&self.dir)?);
        *self.configs.write().unwrap_or_else(PoisonError::into_inner) = configs.clone();
        // Only now, so that the links that it closes reconnect with the new certificate.
        revocation::enforce(&self.dir, &configs.revocations);
        Ok(())
    }

    pub async fn follow(&self) {
        self.files.follow(|| self.reload()).await;
    }

    fn configs(&self) -> Arc<Configs> {
        self.configs.read().unwrap_or_else(PoisonError::into_inner).clone()
    }

    pub fn expiry_figure(&self) -> Option<Figure> {
        Some(expiry_figure(&self.dir.join(CERTIFICATE), self.configs().expiry?))
    }

    /// A metric that exists while the process's own certificate is revoked.
    pub fn revocation_figure(&self) -> Option<Figure> {
        let help = "1 if the certificate in use has been revoked";
        let label = Some(("path", self.dir.join(CERTIFICATE).display().to_string().into()));
        let figure = Figure { label, ..Figure::gauge("certificate", "revoked", help, 1) };
        self.configs().own.is_revoked().then_some(figure)
    }

    pub async fn connect(&self, stream: TcpStream, host: &str, protocol: &[u8]) -> io::Result<Stream> {
        let config = with_protocol(&self.configs().client, protocol);
        let stream = TlsConnector::from(config).connect(name(host)?, stream).await.map_err(without_tls)?;
        Ok(Stream::Tls(Box::new(stream.into())))
    }

    pub fn connect_blocking(&self, stream: net::TcpStream, host: &str) -> io::Result<Box<dyn Duplex>> {
        let config = with_protocol(&self.configs().client, LINKS);
        let session = ClientConnection::new(config, name(host)?).map_err(io::Error::other)?;
        let mut stream = StreamOwned::new(session, stream);
        while stream.conn.is_handshaking() {
            stream.conn.complete_io(&mut stream.sock).map_err(without_tls)?;
        }
        Ok(Box::new(stream))
    }

    pub fn grant(&self) -> Option<Arc<Grant>> {
        self.configs().grant.clone()
    }

    pub async fn accept(
        &self,
        stream: TcpStream,
        protocol: &[u8],
        enforces_grants: bool,
    ) -> io::Result<Stream> {
        let configs = self.configs();
        let server = if enforces_grants { &configs.link_server } else { &configs.server };
        let server =
            server.as_ref().ok_or_else(|| io::Error::other("no server certificate is configured"))?;
        accept(stream, server, &[LINKS, protocol]).await
    }
}

/// Hears the client at the other end by TLS, in one of these protocols if it names one (by ALPN).
///
/// # Errors
/// If TLS does not come about.
pub async fn accept(stream: TcpStream, config: &ServerConfig, protocols: &[&[u8]]) -> io::Result<Stream> {
    let mut config = config.clone();
    config.alpn_protocols = protocols.iter().map(|protocol| protocol.to_vec()).collect();
    let stream = TlsAcceptor::from(Arc::new(config)).accept(stream).await?;
    // Client ports do not verify against the cluster's refusals, and a resumed session is not verified at all.
    revocation::check(stream.get_ref().1.peer_certificates().unwrap_or_default())
        .map_err(|error| io::Error::new(ErrorKind::InvalidData, error))?;
    Ok(Stream::Tls(Box::new(stream.into())))
}

/// Files in whose place others may be put.
#[derive(Debug)]
pub struct Files {
    paths: Vec<PathBuf>,
    /// When they were written that are known.
    written: Vec<Option<SystemTime>>,
}

fn written(paths: &[PathBuf]) -> Vec<Option<SystemTime>> {
    paths.iter().map(|path| fs::metadata(path).ok()?.modified().ok()).collect()
}

impl Files {
    /// Those that are there, and are about to be read.
    pub fn new(paths: impl Into<Vec<PathBuf>>) -> Files {
        let paths = paths.into();
        Files { written: written(&paths), paths }
    }

    /// Has them read anew whenever there are others, until it is dropped. What is wrong with them leaves what was there.
    pub async fn follow(&self, read: impl Fn() -> Result<(), String>) {
        let mut known = self.written.clone();
        loop {
            time::sleep(FILES_EVERY).await;
            let now = written(&self.paths);
            if now != known {
                known = now;
                let first = self.paths.first().map(|path| path.display().to_string()).unwrap_or_default();
                match read() {
                    Ok(()) => tracing::info!("reloaded {first} and its key"),
                    Err(text) => tracing::error!("reload failed; keeping the previous certificates: {text}"),
                }
            }
        }
    }
}

/// Why TLS has not come about.
fn without_tls(error: io::Error) -> io::Error {
    match error.kind() {
        ErrorKind::ConnectionReset | ErrorKind::UnexpectedEof | ErrorKind::BrokenPipe => io::Error::new(
            error.kind(),
            "the peer closed the connection during the TLS handshake; it may have been started without \
                 --tls",
        ),
        _ => error,
    }
}

fn with_protocol(config: &ClientConfig, protocol: &[u8]) -> Arc<ClientConfig> {
    let mut config = config.clone();
    config.alpn_protocols = vec![protocol.to_vec()];
    Arc::new(config)
}

/// The host of «host:port», without the brackets of an IPv6 address.
pub(crate) fn host(address: &str) -> &str {
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
    host.trim_start_matches('[').trim_end_matches(']')
}

fn name(host: &str) -> io::Result<ServerName<'static>> {
    let wrong = |_| io::Error::other(format!("'{host}' is not a valid host name for a certificate"));
    ServerName::try_from(host.to_owned()).map_err(wrong)
}

/// What is wrong with a connection, with what would be right where that is TLS.
pub fn said(error: &io::Error) -> String {
    let Some(tls) = error.get_ref().and_then(|inner| inner.downcast_ref::<rustls::Error>()) else {
        return error.to_string();
    };
    let renew = "`twofold certs init` renews certificates";
    let replace = "`twofold certs add` issues a replacement";
    match tls {
        rustls::Error::InvalidCertificate(
            CertificateError::Expired | CertificateError::ExpiredContext { .. },
        ) => {
            format!("the peer's certificate has expired; {renew}")
        }
        rustls::Error::InvalidCertificate(CertificateError::Revoked) => {
            format!("the peer's certificate has been revoked; {replace}")
        }
        rustls::Error::AlertReceived(AlertDescription::CertificateRevoked) => {
            format!("the peer rejected our certificate, which has been revoked; {replace}")
        }
        // The second where authorities have the same name.
        rustls::Error::InvalidCertificate(
            CertificateError::UnknownIssuer | CertificateError::BadSignature,
        ) => {
            format!("the peer's certificate is not signed by the authority in {AUTHORITY}")
        }
        rustls::Error::AlertReceived(AlertDescription::CertificateExpired) => {
            format!("the peer rejected our certificate, which has expired; {renew}")
        }
        rustls::Error::AlertReceived(
            AlertDescription::UnknownCA
            | AlertDescription::DecryptError
            | AlertDescription::BadCertificate
            | AlertDescription::CertificateRequired,
        ) => "the peer rejected our certificate: its cluster uses a different certificate authority".into(),
        rustls::Error::AlertReceived(AlertDescription::UnsupportedCertificate) => {
            "the peer rejected our kind of certificate; a restricted one works only for native clients, \
             and not with nodes of earlier releases"
                .into()
        }
        rustls::Error::InvalidMessage(_) => "the peer does not use TLS: start it with --tls as well".into(),
        other => other.to_string(),
    }
}

/// A connection between processes of a cluster.
#[derive(Debug)]
pub enum Stream {
    /// Without TLS.
    Plain(TcpStream),
    /// With it.
    Tls(Box<TlsStream<TcpStream>>),
}

impl Stream {
    /// The socket.
    pub fn socket(&self) -> &TcpStream {
        match self {
            Stream::Plain(stream) => stream,
            Stream::Tls(stream) => stream.get_ref().0,
        }
    }

    /// Whether it has TLS.
    pub fn is_encrypted(&self) -> bool {
        matches!(self, Stream::Tls(_))
    }

    /// Whether the other end has shown a certificate.
    pub fn is_certified(&self) -> bool {
        self.peer_certificates().is_some()
    }

    pub(crate) fn peer_certificates(&self) -> Option<&[CertificateDer<'static>]> {
        let Stream::Tls(stream) = self else { return None };
        stream.get_ref().1.peer_certificates()
    }

    /// The common name in the other end's certificate.
    pub fn peer_name(&self) -> Option<String> {
        revocation::common_name(self.peer_certificates()?.first()?)
    }

    /// The grant of the other end, if its certificate is restricted. A resumed session has the original certificate.
    pub(crate) fn grant(&self) -> io::Result<Option<Grant>> {
        let Some([certificate, ..]) = self.peer_certificates() else { return Ok(None) };
        restricted::grant(certificate).map_err(io::Error::other)
    }

    /// Whether the other end has said that it speaks links.
    pub(crate) fn is_link(&self) -> bool {
        matches!(self, Stream::Tls(stream) if stream.get_ref().1.alpn_protocol() == Some(LINKS))
    }

    /// Abandons the TLS session, if any. Everything that either end has sent in it must have been read.
    pub(crate) fn into_socket(self) -> TcpStream {
        match self {
            Stream::Plain(stream) => stream,
            Stream::Tls(stream) => match *stream {
                TlsStream::Client(stream) => stream.into_inner().0,
                TlsStream::Server(stream) => stream.into_inner().0,
            },
        }
    }

    /// Its parts, for a driver.
    pub(crate) fn into_arrival(self) -> io::Result<Arrival> {
        let (watch, grant) = (Watch::new(&self), self.grant()?.map(Arc::new));
        let (stream, mut tls) = match self {
            Stream::Plain(stream) => return Ok(Arrival::Plain(stream.into_std()?.into())),
            Stream::Tls(stream) => match *stream {
                TlsStream::Client(stream) => {
                    let (stream, tls) = stream.into_inner();
                    (stream, rustls::Connection::from(tls))
                }
                TlsStream::Server(stream) => {
                    let (stream, tls) = stream.into_inner();
                    (stream, rustls::Connection::from(tls))
                }
            },
        };
        tls.set_buffer_limit(Some(SESSION_BYTES));
        let arrived = vec![0; SESSION_BYTES].into();
        let session = Box::new(Session { tls, watch, grant, arrived, taken: 0, end: 0, may_have_more: true });
        Ok(Arrival::Tls(stream.into_std()?.into(), session))
    }
}

impl AsyncRead for Stream {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Stream::Plain(stream) => Pin::new(stream).poll_read(context, buffer),
            Stream::Tls(stream) => Pin::new(stream).poll_read(context, buffer),
        }
    }
}

impl AsyncWrite for Stream {
    fn poll_write(self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        match self.get_mut() {
            Stream::Plain(stream) => Pin::new(stream).poll_write(context, bytes),
            Stream::Tls(stream) => Pin::new(stream).poll_write(context, bytes),
        }
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        pieces: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        match self.get_mut() {
            Stream::Plain(stream) => Pin::new(stream).poll_write_vectored(context, pieces),
            Stream::Tls(stream) => Pin::new(stream).poll_write_vectored(context, pieces),
        }
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Stream::Plain(stream) => Pin::new(stream).poll_flush(context),
            Stream::Tls(stream) => Pin::new(stream).poll_flush(context),
        }
    }

    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Stream::Plain(stream) => Pin::new(stream).poll_shutdown(context),
            Stream::Tls(stream) => Pin::new(stream).poll_shutdown(context),
        }
    }
}

/// What a program without a runtime reads from and writes to.
pub(crate) trait Duplex: Read + Write {}

impl<T: Read + Write> Duplex for T {}

/// TLS of a connection whose driver never waits for its socket.
#[derive(Debug)]
pub(crate) struct Session {
    tls: rustls::Connection,
    /// Once it has fired, reads and writes fail.
    pub watch: Watch,
    /// Set if the peer's certificate is restricted.
    pub grant: Option<Arc<Grant>>,
    /// What was read of the socket; TLS has not been given the part from `taken` to `end`.
    arrived: Box<[u8]>,
    taken: usize,
    end: usize,
    /// Whether the last read left something that the socket will not tell of.
    pub may_have_more: bool,
}

impl Session {
    /// Reads all that there is and the pieces have room for; an error where there is nothing.
    pub fn read(&mut self, socket: &Socket, pieces: &mut [IoSliceMut<'_>]) -> io::Result<usize> {
        self.watch.check()?;
        let mut total = 0;
        self.may_have_more = true;
        for piece in pieces {
            let mut filled = 0;
            while filled < piece.len() {
                match self.tls.reader().read(&mut piece[filled..]) {
                    Ok(0) => return Ok(total),
                    Ok(n) => {
                        filled += n;
                        total += n;
                    }
                    Err(error) if error.kind() == ErrorKind::WouldBlock => match self.decrypt(socket) {
                        Ok(0) => return Ok(total),
                        Ok(_) => {}
                        Err(error) if error.kind() == ErrorKind::WouldBlock => {
                            self.may_have_more = false;
                            return if total > 0 { Ok(total) } else { Err(error) };
                        }
                        // What came before the end of the connection counts; the next read tells of it.
                        Err(_) if total > 0 => return Ok(total),
                        Err(error) => return Err(error),
                    },
                    Err(error) => return Err(error),
                }
            }
        }
        Ok(total)
    }

    /// Gives TLS more of what the socket has; 0 at its end.
    fn decrypt(&mut self, socket: &Socket) -> io::Result<usize> {
        if self.taken == self.end {
            (self.taken, self.end) = (0, 0);
            self.end = socket.read(&mut [IoSliceMut::new(&mut self.arrived)])?;
        }
        let given = match self.end {
            0 => 0,
            end => self.tls.read_tls(&mut &self.arrived[self.taken..end])?,
        };
        self.taken += given;
        self.tls.process_new_packets().map_err(|error| {
            // The peer is told by an alert; that it may not arrive does no harm.
            let _ = self.flush(socket);
            io::Error::new(ErrorKind::InvalidData, error)
        })?;
        Ok(given)
    }

    /// Takes as much as it has room for, and writes what the socket takes.
    pub fn write(&mut self, socket: &Socket, pieces: &[IoSlice<'_>]) -> io::Result<usize> {
        self.watch.check()?;
        let taken = self.tls.writer().write_vectored(pieces)?;
        self.flush(socket)?;
        Ok(taken)
    }

    /// The records for a short message, which the caller must send.
    pub fn encrypt(&mut self, bytes: &[u8]) -> io::Result<Vec<u8>> {
        let mut encrypted = Vec::new();
        self.tls.writer().write_all(bytes)?;
        self.tls.write_tls(&mut encrypted)?;
        Ok(encrypted)
    }

    /// Writes what was taken before; whether that was all.
    pub fn flush(&mut self, socket: &Socket) -> io::Result<bool> {
        while self.tls.wants_write() {
            match self.tls.write_tls(&mut Ready(socket)) {
                Ok(_) => {}
                Err(error) if error.kind() == ErrorKind::WouldBlock => return Ok(false),
                Err(error) => return Err(error),
            }
        }
        Ok(true)
    }

    /// Whether [`Session::flush`] would have something to do.
    pub fn has_unwritten(&self) -> bool {
        self.tls.wants_write()
    }
}

/// What a socket takes without waiting.
struct Ready<'s>(&'s Socket);

impl Write for Ready<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.write(&[IoSlice::new(bytes)])
    }

    fn write_vectored(&mut self, pieces: &[IoSlice<'_>]) -> io::Result<usize> {
        self.0.write(pieces)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
