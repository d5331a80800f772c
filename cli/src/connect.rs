//! Channels to nodes whose failures say where, why, and what to look at.

use std::{
    collections::BTreeMap,
    error::Error,
    fmt,
    future::poll_fn,
    io::{self, ErrorKind},
    net::IpAddr,
    path::Path,
    sync::{Mutex, PoisonError},
    task::{Context, Poll},
    time::Duration,
};

use base64::{Engine, prelude::BASE64_STANDARD};
use time::OffsetDateTime;
use tokio::{task::JoinSet, time::timeout};
use tonic::{
    TimeoutExpired,
    body::Body,
    codegen::{
        BoxFuture, Service,
        http::{
            self, HeaderValue, Version,
            header::{AUTHORIZATION, CONTENT_TYPE, TE},
        },
    },
    transport,
};
use twofold_grpc::transport::connect;
use twofold_proto::config::{Address, GRPC_PORT, MANAGEMENT_PORT};
use twofold_runtime::{
    Credentials, resolver,
    tls::{CERTIFICATE, said},
};

use crate::{certs, client::Failure};

/// How long a node may take to say anything at all.
const ANSWER_PATIENCE: Duration = Duration::from_secs(10);
/// An empty message of gRPC.
const NOTHING: &str = "\0\0\0\0\0";

static CREDENTIALS: Mutex<Option<Credentials>> = Mutex::new(None);

/// Has all connections that this command makes from now on show these.
pub fn show(credentials: Credentials) {
    *CREDENTIALS.lock().unwrap_or_else(PoisonError::into_inner) = Some(credentials);
}

/// What connections show.
pub fn credentials() -> Credentials {
    CREDENTIALS.lock().unwrap_or_else(PoisonError::into_inner).clone().unwrap_or_default()
}

/// Whether the address is a loopback address.
pub fn is_local(Address { host, .. }: &Address) -> bool {
    host == "localhost" || host.parse().is_ok_and(|ip: IpAddr| ip.to_canonical().is_loopback())
}

/// Connects directly to the data nodes.
pub async fn cluster(management: &[Address]) -> Result<twofold_client::Cluster, Failure> {
    let builder = twofold_client::Cluster::builder(management.iter().map(ToString::to_string));
    builder.credentials(&credentials()).connect().await.map_err(|error| Failure(error.to_string()))
}

/// What a node should be that is called.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Peer {
    /// A management node.
    Management,
    /// An API node.
    Api,
}

impl Peer {
    fn name(self) -> &'static str {
        match self {
            Peer::Management => "management node",
            Peer::Api => "API node",
        }
    }

    fn article(self) -> &'static str {
        match self {
            Peer::Management => "a",
            Peer::Api => "an",
        }
    }

    /// A method that only such a node has, and that anybody may call at any time.
    fn greeting(self) -> &'static str {
        match self {
            Peer::Management => "/twofold.management.v1.Management/GetConfig",
            Peer::Api => "/grpc.health.v1.Health/Check",
        }
    }

    /// What to look at when none answers.
    fn hint(self) -> String {
        match self {
            Peer::Management => format!(
                "management nodes listen on port {MANAGEMENT_PORT} by default; specify their \
                 addresses with --mgm or TWOFOLD_MGM"
            ),
            Peer::Api => format!(
                "API nodes listen for gRPC on port {GRPC_PORT} by default (grpc_port); specify their \
                 addresses with --api or TWOFOLD_API"
            ),
        }
    }
}

/// Why a call was not answered.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Unanswered {
    peer: Peer,
    address: Address,
    why: String,
}

impl fmt::Display for Unanswered {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Unanswered { peer, address, why } = self;
        write!(f, "cannot reach {} at {address}: {why}\n{}", peer.name(), peer.hint())
    }
}

impl Error for Unanswered {}

fn late(patience: Duration) -> String {
    format!("no response within {} s", patience.as_secs())
}

/// What is wrong with what this command shows of itself to a node that wants TLS. Its refusal may be lost: it hangs up at once.
fn own_fault(peer: Peer, own: Option<&Path>) -> Option<String> {
    match own {
        None if peer == Peer::Management => Some(
            "if the cluster uses TLS, specify --tls DIR, a directory created by `twofold certs`; if it has a secret, specify \
             --secret-file FILE; if it has neither, run this command as the nodes' Unix user or as root"
                .into(),
        ),
        None => {
            Some("if the cluster uses TLS, specify --tls DIR, a directory created by `twofold certs`".into())
        }
        // API nodes also let in who says a name and a password.
        Some(dir) if peer == Peer::Management && !dir.join(CERTIFICATE).exists() => Some(format!(
            "{} has no {CERTIFICATE}, which management nodes require: specify --tls DIR, a directory \
             created by `twofold certs`",
            dir.display()
        )),
        Some(dir) if certs::expiry(dir).is_some_and(|end| end < OffsetDateTime::now_utc()) => Some(format!(
            "the client certificate in {} has expired; `twofold certs init` renews certificates",
            dir.display()
        )),
Some(dir) if credentials().grant().is_some() => Some(format!("the certificate in {} is restricted, and works only for native clients", dir.display())),
        Some(_) => None,
    }
}

/// What went wrong, in words. tonic's own text says no more than «transport error».
fn words(peer: Peer, error: &(dyn Error + 'static), patience: Duration) -> String {
    let mut deepest = error;
    let mut system: Option<&io::Error> = None;
    let mut is_late = false;
    loop {
        system = deepest.downcast_ref().or(system);
        is_late |= deepest.is::<TimeoutExpired>();
        match deepest.source() {
            Some(source) => deepest = source,
            None => break,
        }
    }
    let seconds = patience.as_secs();
    let credentials = credentials();
    let or_own_fault = |what: String| match own_fault(peer, credentials.dir()) {
        Some(fault) if credentials.are_given() => fault,
        Some(fault) => format!("{what}; {fault}"),
        None => what,
    };
    match system.map(io::Error::kind) {
        _ if is_late => late(patience),
        Some(ErrorKind::PermissionDenied) => system.map(said).unwrap_or_default(),
        Some(ErrorKind::ConnectionRefused) => "connection refused".into(),
        Some(ErrorKind::TimedOut) => format!("connection timed out after {seconds} s"),
        Some(ErrorKind::HostUnreachable | ErrorKind::NetworkUnreachable) => "host unreachable".into(),
        Some(
            ErrorKind::ConnectionReset
            | ErrorKind::BrokenPipe
            | ErrorKind::UnexpectedEof
            | ErrorKind::ConnectionAborted
            | ErrorKind::NotConnected,
        ) => or_own_fault("the server closed the connection; it may not speak gRPC".into()),
        Some(ErrorKind::InvalidData) => match system.map(said).unwrap_or_default() {
            // What we refuse ourselves is said as it is.
            refusal if refusal.contains("alert") || refusal.contains("our certificate") => {
                or_own_fault(refusal)
            }
            refusal => refusal,
        },
        Some(_) if deepest.to_string().contains("lookup") => {
            format!("cannot resolve host name ({deepest})")
        }
        _ => or_own_fault(format!("the server does not speak gRPC ({deepest})")),
    }
}

/// A connection to a node.
#[derive(Clone, Debug)]
pub struct Channel {
    inner: transport::Channel,
    peer: Peer,
    address: Address,
    patience: Duration,
    authorization: Option<HeaderValue>,
}

impl Channel {
    /// Connects to that of some nodes which answers first. All are asked at the same time: one that hangs still accepts connections. A
    /// call has to be answered within `patience`; an answer in parts may last longer.
    ///
    /// # Errors
    /// If none answers; it names them all.
    pub async fn open(peer: Peer, addresses: &[Address], patience: Duration) -> Result<Channel, Failure> {
        let mut attempts = JoinSet::new();
        for (place, address) in addresses.iter().cloned().enumerate() {
            attempts.spawn(async move {
                let at = address.to_string();
                if let Err(error) = resolver::resolve(&at).await {
                    let why = format!("cannot resolve host name ({error})");
                    return Err((place, format!("cannot reach {} at {at}: {why}", peer.name())));
                }
                let limit = patience.min(ANSWER_PATIENCE);
                let answer = timeout(limit, Channel::greet(peer, address, patience)).await;
                let answer = answer.unwrap_or_else(|_| Err(late(limit)));
                answer.map_err(|why| (place, format!("cannot reach {} at {at}: {why}", peer.name())))
            });
        }
        let mut failures = BTreeMap::new();
        while let Some(attempt) = attempts.join_next().await {
            match attempt.map_err(|error| Failure(error.to_string()))? {
                Ok(channel) => return Ok(channel),
                Err((place, failure)) => drop(failures.insert(place, failure)),
            }
        }
        let lines: Vec<String> = failures.into_values().chain([peer.hint()]).collect();
        Err(Failure(lines.join("\n")))
    }

    /// Connects to a node and waits until it has said something.
    async fn greet(peer: Peer, address: Address, patience: Duration) -> Result<Channel, String> {
        let credentials = if peer == Peer::Api { credentials().without_secret() } else { credentials() };
        let inner =
            connect(&address, &credentials, patience).await.map_err(|error| words(peer, &error, patience))?;
        let mut channel = Channel { inner, peer, address, patience, authorization: None };
        let mut greeting = http::Request::new(Body::new(NOTHING.to_string()));
        *greeting.method_mut() = http::Method::POST;
        *greeting.version_mut() = Version::HTTP_2;
        *greeting.uri_mut() = http::Uri::from_static(peer.greeting());
        greeting.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("application/grpc"));
        greeting.headers_mut().insert(TE, HeaderValue::from_static("trailers"));
        let answer = async {
            poll_fn(|context| channel.poll_ready(context)).await?;
            channel.call(greeting).await
        };
        answer.await.map_err(|Unanswered { why, .. }| why)?;
        Ok(channel)
    }

    /// Whether nobody between here and there can read what is said.
    pub fn keeps_secrets(&self) -> bool {
        credentials().are_given() || is_local(&self.address)
    }

    /// Says in each call who calls (RFC 7617).
    pub fn with_login(self, name: &str, password: &str) -> Channel {
        let said = format!("Basic {}", BASE64_STANDARD.encode(format!("{name}:{password}")));
        Channel { authorization: HeaderValue::try_from(said).ok(), ..self }
    }
}

impl Service<http::Request<Body>> for Channel {
    type Response = http::Response<Body>;
    type Error = Unanswered;
    type Future = BoxFuture<http::Response<Body>, Unanswered>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), Unanswered>> {
        let (peer, address, patience) = (self.peer, self.address.clone(), self.patience);
        let unanswered = |error| Unanswered { peer, address, why: words(peer, &error, patience) };
        self.inner.poll_ready(context).map_err(unanswered)
    }

    fn call(&mut self, mut request: http::Request<Body>) -> Self::Future {
        request.headers_mut().extend(self.authorization.clone().map(|said| (AUTHORIZATION, said)));
        let (peer, address, patience) = (self.peer, self.address.clone(), self.patience);
        // Management nodes of earlier releases lack this service, which its caller allows for.
        let optional = request.uri().path().starts_with("/twofold.management.v1.Conditions/");
        let answer = self.inner.call(request);
        Box::pin(async move {
            let unanswered = |why| Unanswered { peer, address, why };
            match answer.await {
                Ok(answer) if !optional && is_no_such_method(&answer) => {
                    let (article, name) = (peer.article(), peer.name());
                    Err(unanswered(format!("the server speaks gRPC, but is not {article} {name}")))
                }
                Ok(answer) => Ok(answer),
                Err(error) => Err(unanswered(words(peer, &error, patience))),
            }
        })
    }
}

/// Whether the server has no such method: what our nodes do not support they say in words.
fn is_no_such_method(answer: &http::Response<Body>) -> bool {
    let headers = answer.headers();
    headers.get("grpc-status").is_some_and(|status| status == "12") && headers.get("grpc-message").is_none()
}

#[cfg(test)]
mod tests {
    use std::{
        io::{Read, Write},
        net::TcpListener,
        thread,
    };

    use super::*;

    #[derive(Debug)]
    struct Wrapped(io::Error);

    impl fmt::Display for Wrapped {
        fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
            f.write_str("transport error")
        }
    }

    impl Error for Wrapped {
        fn source(&self) -> Option<&(dyn Error + 'static)> {
            Some(&self.0)
        }
    }

    #[test]
    fn causes_are_told_in_words() {
        let said = |error: &(dyn Error + 'static)| words(Peer::Api, error, Duration::from_secs(10));
        let refused = io::Error::from(ErrorKind::ConnectionRefused);
        assert_eq!(said(&refused), "connection refused");
        let wrapped = Wrapped(io::Error::from(ErrorKind::ConnectionReset));
        assert!(said(&wrapped).starts_with("the server closed the connection"), "{}", said(&wrapped));
        let lookup = io::Error::other("failed to lookup address information: Name or service not known");
        assert!(said(&lookup).starts_with("cannot resolve host name"), "{}", said(&lookup));
        assert!(said(&fmt::Error).starts_with("the server does not speak gRPC"));
    }

    #[test]
    fn what_is_wrong_with_our_own_certificate_is_said() {
        let dir = tempfile::tempdir().unwrap();
        let fault = |peer| own_fault(peer, Some(dir.path()));
        assert!(own_fault(Peer::Api, None).unwrap().contains("--tls DIR"));
        assert_eq!(fault(Peer::Api), None, "a name and a password may do");
        assert!(fault(Peer::Management).unwrap().contains("has no cert.pem"));
        for (days, expired) in [(10, false), (-1, true)] {
            let mut parameters = rcgen::CertificateParams::default();
            parameters.not_after = time::OffsetDateTime::now_utc() + time::Duration::days(days);
            let key = rcgen::KeyPair::generate().unwrap();
            std::fs::write(dir.path().join(CERTIFICATE), parameters.self_signed(&key).unwrap().pem())
                .unwrap();
            let fault = fault(Peer::Management);
            assert_eq!(fault.is_some_and(|fault| fault.contains("`twofold certs init` renews")), expired);
        }
    }

    #[test]
    fn a_method_that_is_not_there_is_told_from_what_is_not_supported() {
        let mut answer = http::Response::new(Body::empty());
        assert!(!is_no_such_method(&answer));
        answer.headers_mut().insert("grpc-status", HeaderValue::from_static("12"));
        assert!(is_no_such_method(&answer));
        answer.headers_mut().insert("grpc-message", HeaderValue::from_static("TF-1014"));
        assert!(!is_no_such_method(&answer));
    }

    #[tokio::test]
    async fn all_addresses_are_tried_and_named() {
        let nobody = |host: &str| Address { host: host.into(), port: 1 };
        let refused =
            Channel::open(Peer::Api, &[nobody("127.0.0.1"), nobody("::1")], Duration::from_secs(1)).await;
        let Failure(text) = refused.unwrap_err();
        let lines: Vec<&str> = text.lines().collect();
        assert_eq!(lines[0], "cannot reach API node at 127.0.0.1:1: connection refused");
        assert!(lines[1].starts_with("cannot reach API node at [::1]:1: "), "{text}");
        assert!(lines[2].contains("50051") && lines[2].contains("TWOFOLD_API") && lines.len() == 3, "{text}");
    }

    #[tokio::test]
    async fn one_that_hangs_keeps_nobody_from_the_others() {
        // Its kernel accepts connections, as that of a paused process does.
        let hung = TcpListener::bind("127.0.0.1:0").unwrap();
        let of = |listener: &TcpListener| Address {
            host: "127.0.0.1".into(),
            port: listener.local_addr().unwrap().port(),
        };
        let server = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let port = server.local_addr().unwrap().port();
        let (_, service) = tonic_health::server::health_reporter();
        let incoming = tonic::transport::server::TcpIncoming::from(server);
        tokio::spawn(tonic::transport::Server::builder().add_service(service).serve_with_incoming(incoming));
        let serves = Address { host: "127.0.0.1".into(), port };
        let patience = Duration::from_secs(60);
        let channel = Channel::open(Peer::Api, &[of(&hung), serves.clone()], patience).await.unwrap();
        assert_eq!(channel.address, serves);

        let patience = Duration::from_secs(1);
        let Failure(text) =
            Channel::open(Peer::Management, &[of(&hung), serves.clone()], patience).await.unwrap_err();
        let lines: Vec<&str> = text.lines().collect();
        assert_eq!(
            lines[0],
            format!("cannot reach management node at {}: no response within 1 s", of(&hung))
        );
        assert!(lines[1].contains(&serves.to_string()), "{text}");
        assert!(lines[1].ends_with("speaks gRPC, but is not a management node"), "{text}");
    }

    #[tokio::test]
    async fn what_speaks_another_protocol_is_named() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let port = listener.local_addr().unwrap().port();
        // It answers whoever comes, until the tests end: the client may try again.
        thread::spawn(move || {
            for mut stream in listener.incoming().flatten() {
                // The client may have gone.
                let _ = stream
                    .write_all(b"ERROR\r\nERROR\r\n")
                    .and_then(|()| stream.read_to_end(&mut Vec::new()));
            }
        });
        let address = Address { host: "127.0.0.1".into(), port };
        let refused = Channel::open(Peer::Management, &[address], Duration::from_secs(10)).await;
        let Failure(text) = refused.unwrap_err();
        assert!(text.starts_with(&format!("cannot reach management node at 127.0.0.1:{port}: ")), "{text}");
        assert!(text.contains("gRPC") && text.contains("TWOFOLD_MGM"), "{text}");
    }
}
