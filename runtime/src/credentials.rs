//! How a process proves that it belongs to its cluster, and what it demands of its peers: a certificate, a shared secret or nothing.

use std::{fmt, io, net, path::Path, str::FromStr, sync::Arc};

use tokio::net::TcpStream;
use twofold_proto::{access::Grant, config::Address, figure::Figure};

use crate::{
    Origin,
    http::HTTP,
    secret::{self, Secret},
    tls::{CERTIFICATE, Duplex, HANDSHAKE, Identity, Stream},
};

/// The steps by which a running cluster adopts new credentials: TLS if a node has a certificate, and otherwise a secret.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum AuthMode {
    /// The node accepts both the old and the new kind of connection, and makes the old kind.
    Allow,
    /// It accepts both, and makes the new kind.
    Prefer,
    /// It uses only the new kind.
    #[default]
    Require,
}

impl FromStr for AuthMode {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<AuthMode, &'static str> {
        match text {
            "allow" => Ok(AuthMode::Allow),
            "prefer" => Ok(AuthMode::Prefer),
            "require" => Ok(AuthMode::Require),
            _ => Err("use allow, prefer or require"),
        }
    }
}

/// A process's certificate or secret. Without either, it makes and accepts plain connections.
#[derive(Clone, Default)]
pub struct Credentials {
    identity: Option<Arc<Identity>>,
    secret: Option<Arc<Secret>>,
    mode: AuthMode,
}

impl fmt::Debug for Credentials {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Credentials").field(&self.dir()).field(&self.secret_file()).field(&self.mode).finish()
    }
}

async fn begins_with(stream: &TcpStream, byte: u8) -> io::Result<bool> {
    let mut first = [0];
    Ok(stream.peek(&mut first).await? == 1 && first[0] == byte)
}

impl Credentials {
    /// Reads a directory that `twofold certs` has created, if one is given.
    ///
    /// # Errors
    /// A sentence that names the file and what is wrong with it.
    pub fn load(dir: Option<&Path>) -> Result<Credentials, String> {
        Ok(Credentials {
            identity: dir.map(Identity::load).transpose()?.map(Arc::new),
            ..Credentials::default()
        })
    }

    /// The same for a program that serves nobody. If the directory has no certificate, the program only verifies servers.
    ///
    /// # Errors
    /// As [`Credentials::load`].
    pub fn load_client(dir: Option<&Path>) -> Result<Credentials, String> {
        match dir {
            Some(dir) if !dir.join(CERTIFICATE).exists() => Ok(Credentials {
                identity: Some(Arc::new(Identity::load_authority(dir)?)),
                ..Credentials::default()
            }),
            dir => Credentials::load(dir),
        }
    }

    /// Applies the options `--secret-file` and `--auth-mode`.
    ///
    /// # Errors
    /// If the file is invalid, or an option would have no effect.
    pub fn with_secret(self, file: Option<&Path>, mode: AuthMode) -> Result<Credentials, String> {
        match (self.are_given(), file.is_some(), mode == AuthMode::Require) {
            (true, true, true) => {
                Err("--secret-file cannot be combined with --tls, except on nodes that are switching \
                                       to TLS with --auth-mode"
                    .into())
            }
            (false, false, false) => Err("--auth-mode allow and prefer need --tls or --secret-file".into()),
            _ => Ok(Credentials { secret: file.map(Secret::read).transpose()?.map(Arc::new), mode, ..self }),
        }
    }

    /// Those for a port of an API node, which authenticates users instead of taking the secret.
    #[must_use]
    pub fn without_secret(self) -> Credentials {
        Credentials { secret: None, ..self }
    }

    /// The directory that the certificate was read from.
    pub fn dir(&self) -> Option<&Path> {
        self.identity.as_ref().map(|identity| &*identity.dir)
    }

    /// The file that the secret was read from.
    pub fn secret_file(&self) -> Option<&Path> {
        self.secret.as_ref().map(|secret| &*secret.path)
    }

    /// What the process's own certificate permits, if it is restricted.
    pub fn grant(&self) -> Option<Arc<Grant>> {
        self.identity.as_ref()?.grant()
    }

    /// Whether the process can use TLS.
    pub fn are_given(&self) -> bool {
        self.identity.is_some()
    }

    /// Whether every accepted peer has a certificate.
    pub fn require_tls(&self) -> bool {
        self.are_given() && self.mode == AuthMode::Require
    }

    /// Whether peers without any credentials are accepted, except for other users of this machine.
    pub(crate) fn are_optional(&self) -> bool {
        match self.mode {
            AuthMode::Require => self.identity.is_none() && self.secret.is_none(),
            AuthMode::Allow | AuthMode::Prefer => self.identity.is_none() || self.secret.is_none(),
        }
    }

    /// Whether links on one machine may use a Unix socket, which checks only the peer's Unix user.
    pub(crate) fn are_absent(&self) -> bool {
        self.identity.is_none() && self.secret.is_none()
    }

    /// Whether an HTTP client that has sent this password may change the cluster. HTTP ports do not ask for the secret themselves.
    pub fn permit_changes(&self, password: &[u8]) -> bool {
        self.are_optional() || self.secret.is_none() || self.is_secret(password)
    }

    /// Whether the process has a secret, and this is it.
    pub fn is_secret(&self, password: &[u8]) -> bool {
        self.secret.as_ref().is_some_and(|secret| secret.is(password))
    }

    /// Checks that a process may listen at this address. Beyond its own machine it must authenticate its peers, unless it is `insecure`.
    ///
    /// # Errors
    /// What to do about it.
    pub fn allow(&self, address: net::SocketAddr, insecure: bool) -> Result<(), String> {
        if !self.are_optional() || address.ip().to_canonical().is_loopback() {
            return Ok(());
        }
        if !insecure {
            return Err(format!(
                "anyone who can reach {address} could read and modify all data: give this node a \
                 certificate (--tls DIR, created by `twofold certs`) or a secret (--secret-file) and require it, or pass \
                 --insecure if the network is trusted"
            ));
        }
        tracing::warn!(
            "{address} requires no credentials, so SQL passwords do not protect backup, restore or `config set`; \
             use --tls or --secret-file"
        );
        Ok(())
    }

    /// Reports whether peers are authenticated, when the certificate in use expires, and whether it is revoked.
    pub fn figures(&self, tell: &mut dyn FnMut(Figure)) {
        let help = "1 if other nodes and native clients need a certificate or the cluster secret";
        tell(Figure::gauge("auth", "required", help, (!self.are_optional()).into()));
        if let Some(identity) = &self.identity {
            identity.expiry_figure().into_iter().chain(identity.revocation_figure()).for_each(tell);
        }
    }

    /// What browsers find at this address.
    pub fn url(&self, address: &Address) -> String {
        let scheme = if self.presented_identity().is_some() { "https" } else { "http" };
        format!("{scheme}://{address}/")
    }

    /// Reloads the certificate files for new connections whenever they are replaced, until it is dropped.
    pub async fn follow(self) {
        let Some(identity) = self.identity else { return std::future::pending().await };
        identity.follow().await;
    }

    /// Reads the files again, for a process that does not [follow](Credentials::follow) them yet. Invalid files change nothing.
    pub(crate) fn reload(&self) {
        _ = self.identity.as_ref().map(|identity| identity.reload());
    }

    fn presented_identity(&self) -> Option<&Identity> {
        self.identity.as_deref().filter(|_| self.mode != AuthMode::Allow)
    }

    /// The secret for a connection without TLS.
    fn presented_secret(&self) -> Option<&Secret> {
        self.secret.as_deref().filter(|_| self.mode != AuthMode::Allow || self.are_given())
    }

    /// Authenticates to the server at the other end, which must be this host, for this protocol.
    ///
    /// # Errors
    /// If either side rejects the other; [`said`](crate::tls::said) words it.
    pub async fn connect(&self, mut stream: TcpStream, host: &str, protocol: &[u8]) -> io::Result<Stream> {
        if let Some(identity) = self.presented_identity() {
            return identity.connect(stream, host, protocol).await;
        }
        if let Some(secret) = self.presented_secret().filter(|_| protocol != HTTP) {
            secret.prove(&mut stream).await?;
        }
        Ok(Stream::Plain(stream))
    }

    /// The same for a link, without a runtime.
    pub(crate) fn connect_blocking(
        &self,
        mut stream: net::TcpStream,
        host: &str,
    ) -> io::Result<Box<dyn Duplex>> {
        if let Some(identity) = self.presented_identity() {
            return identity.connect_blocking(stream, host);
        }
        if let Some(secret) = self.presented_secret() {
            secret.prove_blocking(&mut stream)?;
        }
        Ok(Box::new(stream))
    }

    /// Checks the secret if a client offers to prove it. Returns whether the client may be served without TLS.
    pub(crate) async fn challenge(&self, stream: &mut TcpStream) -> io::Result<bool> {
        match &self.secret {
            Some(secret) if begins_with(stream, secret::MAGIC[0]).await? => {
                stream.set_nodelay(true)?;
                secret.challenge(stream).await.map(|()| true)
            }
            _ => Ok(self.are_optional() && Origin::of(stream) != Origin::OtherUser),
        }
    }

    /// The reason given to a client that [`Credentials::challenge`] has not admitted.
    pub(crate) fn demand(&self) -> &'static str {
        if self.require_tls() {
            "this cluster requires TLS: pass --tls with a certificate from its authority"
        } else if self.secret.is_some() {
            "this cluster requires its secret: pass --secret-file"
        } else {
            "on the node's machine, only its own Unix user and root may connect without --tls or --secret-file"
        }
    }

    /// Begins TLS with a client of links or of this protocol, if the process requires that or the client asks for it.
    ///
    /// # Errors
    /// If the handshake fails.
    pub async fn accept(&self, stream: TcpStream, protocol: &[u8]) -> io::Result<Stream> {
        self.accept_with(stream, protocol, false).await
    }

    /// The same. A caller that `enforces_grants` also gets clients with restricted certificates.
    pub(crate) async fn accept_with(
        &self,
        stream: TcpStream,
        protocol: &[u8],
        enforces_grants: bool,
    ) -> io::Result<Stream> {
        match &self.identity {
            Some(identity) if self.require_tls() || begins_with(&stream, HANDSHAKE).await? => {
                identity.accept(stream, protocol, enforces_grants).await
            }
            _ => Ok(Stream::Plain(stream)),
        }
    }
}
