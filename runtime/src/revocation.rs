//! Applies the revocation lists that this process has loaded to its open connections. TLS itself checks them only in a handshake. The
//! certificates that the cluster refuses count as revoked too.
//!
//! The owner of a long-lived connection keeps a [`Watch`] beside it, and closes the connection when that fires.

use std::{
    collections::{BTreeMap, BTreeSet},
    future::poll_fn,
    io,
    path::{Path, PathBuf},
    sync::{
        Arc, Mutex, MutexGuard, PoisonError, Weak,
        atomic::{AtomicBool, Ordering},
    },
    task::{Poll, Waker},
    time::{Duration, Instant},
};

use rustls::{
    CertificateError, DigitallySignedStruct, DistinguishedName, SignatureScheme,
    client::danger::HandshakeSignatureValid,
    pki_types::{CertificateDer, CertificateRevocationListDer, UnixTime},
    server::danger::{ClientCertVerified, ClientCertVerifier},
};
use twofold_proto::config::CertificateId;
use x509_parser::{parse_x509_certificate, parse_x509_crl};

use crate::{restricted, tls::Stream};

const REVOKED: rustls::Error = rustls::Error::InvalidCertificate(CertificateError::Revoked);
/// How long [`was_refused`] remembers a client. A node that is refused tries again much sooner.
const REFUSAL_MEMORY: Duration = Duration::from_secs(30);

static STATE: Mutex<State> = Mutex::new(State {
    lists: BTreeMap::new(),
    refused: BTreeSet::new(),
    peers: Vec::new(),
    refusals: BTreeMap::new(),
});

struct State {
    /// By the directory that they were read from.
    lists: BTreeMap<PathBuf, BTreeSet<CertificateId>>,
    /// From all configurations that the process has seen, so that an outdated one takes nothing back.
    refused: BTreeSet<CertificateId>,
    peers: Vec<Weak<Peer>>,
    /// When each name last presented a revoked certificate. Only the authority can add names.
    refusals: BTreeMap<String, Instant>,
}

impl State {
    fn revokes(&self, chain: &Chain) -> bool {
        self.lists.values().chain([&self.refused]).any(|list| chain.ids.iter().any(|id| list.contains(id)))
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// The common name in a certificate.
pub(crate) fn common_name(certificate: &CertificateDer<'_>) -> Option<String> {
    let (_, certificate) = parse_x509_certificate(certificate).ok()?;
    Some(certificate.subject().iter_common_name().next()?.as_str().ok()?.to_owned())
}

pub(crate) fn id(certificate: &CertificateDer<'_>) -> Option<CertificateId> {
    let (_, certificate) = parse_x509_certificate(certificate).ok()?;
    Some(CertificateId {
        issuer: certificate.issuer().as_raw().to_vec(),
        serial: certificate.raw_serial().to_vec(),
    })
}

/// Fails as a handshake does with a revoked certificate.
pub(crate) fn check(certificates: &[CertificateDer<'_>]) -> Result<(), rustls::Error> {
    if Chain::new(certificates).is_revoked() { Err(REVOKED) } else { Ok(()) }
}

/// A certificate and its intermediate authorities.
#[derive(Clone, Debug, Default)]
pub(crate) struct Chain {
    name: String,
    ids: Vec<CertificateId>,
}

impl Chain {
    pub fn new(certificates: &[CertificateDer<'_>]) -> Chain {
        let name = certificates.first().and_then(common_name).unwrap_or_default();
        Chain { name, ids: certificates.iter().filter_map(id).collect() }
    }

    pub fn is_revoked(&self) -> bool {
        lock(&STATE).revokes(self)
    }
}

/// Replaces the lists of a directory, and fires the watches of the certificates that they revoke.
pub(crate) fn enforce(dir: &Path, lists: &[CertificateRevocationListDer<'_>]) {
    let mut ids = BTreeSet::new();
    for (_, list) in lists.iter().filter_map(|list| parse_x509_crl(list).ok()) {
        let serials = list.iter_revoked_certificates().map(|entry| entry.raw_serial().to_vec());
        ids.extend(serials.map(|serial| CertificateId { issuer: list.issuer().as_raw().to_vec(), serial }));
    }
    let mut state = lock(&STATE);
    state.lists.insert(dir.into(), ids);
    fire_watches(state);
}

/// Treats the certificates that the cluster refuses as revoked, from now on.
pub fn refuse(ids: &BTreeSet<CertificateId>) {
    let mut state = lock(&STATE);
    if !ids.is_subset(&state.refused) {
        state.refused.extend(ids.iter().cloned());
        fire_watches(state);
    }
}

fn fire_watches(state: MutexGuard<'_, State>) {
    let revoked: Vec<_> =
        state.peers.iter().filter_map(Weak::upgrade).filter(|peer| state.revokes(&peer.chain)).collect();
    drop(state);
    let mut names = BTreeSet::new();
    for peer in revoked.iter().filter(|peer| !peer.is_revoked.swap(true, Ordering::Relaxed)) {
        names.insert(&peer.chain.name);
        if let Some(task) = lock(&peer.task).take() {
            task.wake();
        }
    }
    for name in names {
        tracing::warn!("closing the connections of '{name}', whose certificate has been revoked");
    }
}

/// The other end of a connection.
#[derive(Debug)]
struct Peer {
    chain: Chain,
    is_revoked: AtomicBool,
    task: Mutex<Option<Waker>>,
}

/// Fires when the certificate of a connection's peer is revoked. For a peer without a certificate, it costs nothing.
#[derive(Debug)]
pub struct Watch(Option<Arc<Peer>>);

impl Watch {
    /// Watches the peer of a connection whose handshake is complete.
    pub fn new(stream: &Stream) -> Watch {
        Watch(stream.peer_certificates().map(|certificates| {
            let (chain, mut state) = (Chain::new(certificates), lock(&STATE));
            // The handshake may have begun under the previous list.
            let is_revoked = AtomicBool::new(state.revokes(&chain));
            let peer = Arc::new(Peer { chain, is_revoked, task: Mutex::default() });
            if state.peers.len() == state.peers.capacity() {
                state.peers.retain(|peer| peer.strong_count() > 0);
                // Leaves room for as many again, so that the pass above takes amortized constant time.
                let live = state.peers.len();
                state.peers.reserve(live);
            }
            state.peers.push(Arc::downgrade(&peer));
            peer
        }))
    }

    /// Sets the task that a revocation wakes. Call [`Watch::check`] afterwards.
    #[inline]
    pub fn wake_on_revocation(&self, task: &Waker) {
        if let Some(peer) = &self.0 {
            lock(&peer.task).get_or_insert_with(|| task.clone()).clone_from(task);
        }
    }

    /// Checks that the connection may still be used.
    ///
    /// # Errors
    /// The error with which a handshake refuses a revoked certificate.
    #[inline]
    pub fn check(&self) -> io::Result<()> {
        match &self.0 {
            Some(peer) if peer.is_revoked.load(Ordering::Relaxed) => {
                Err(io::Error::new(io::ErrorKind::InvalidData, REVOKED))
            }
            _ => Ok(()),
        }
    }

    /// Waits until [`Watch::check`] fails, and returns its error.
    pub fn revoked(&self) -> impl Future<Output = io::Error> {
        poll_fn(|context| {
            self.wake_on_revocation(context.waker());
            self.check().err().map_or(Poll::Pending, Poll::Ready)
        })
    }
}

/// Whether a connection failed because its peer's certificate is revoked.
pub fn is_cause_of(error: &io::Error) -> bool {
    error.get_ref().and_then(|inner| inner.downcast_ref::<rustls::Error>()) == Some(&REVOKED)
}

/// Whether a client has recently presented a revoked certificate with this name.
pub fn was_refused(name: &str) -> bool {
    lock(&STATE).refusals.get(name).is_some_and(|time| time.elapsed() < REFUSAL_MEMORY)
}

/// A verifier that records its refusals for [`was_refused`].
#[derive(Debug)]
pub(crate) struct Recording {
    pub ordinary: Arc<dyn ClientCertVerifier>,
    /// Set only for a port that enforces grants.
    pub restricted: Option<restricted::Verifier>,
}

impl ClientCertVerifier for Recording {
    fn verify_client_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, rustls::Error> {
        let verified = match (&self.restricted, restricted::grant(certificate)) {
            (_, Ok(None)) => self.ordinary.verify_client_cert(certificate, intermediates, now),
            (Some(verifier), Ok(Some(_))) => verifier.verify(certificate, intermediates, now),
            _ => Err(CertificateError::InvalidPurpose.into()),
        };
        let verified =
            verified.and_then(|verified| check(std::slice::from_ref(certificate)).map(|()| verified));
        verified.inspect_err(|error| {
            if *error == REVOKED
                && let Some(name) = common_name(certificate)
            {
                lock(&STATE).refusals.insert(name, Instant::now());
            }
        })
    }

    fn client_auth_mandatory(&self) -> bool {
        self.ordinary.client_auth_mandatory()
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.ordinary.root_hint_subjects()
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        self.ordinary.verify_tls12_signature(message, certificate, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        self.ordinary.verify_tls13_signature(message, certificate, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.ordinary.supported_verify_schemes()
    }
}
