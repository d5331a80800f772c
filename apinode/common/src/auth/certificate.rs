//! What an API node shows clients that want TLS, whatever protocol they speak.

use std::{
    io,
    path::{Path, PathBuf},
    sync::{Arc, Mutex, PoisonError},
};

use rustls::{
    ServerConfig,
    version::{TLS12, TLS13},
};
use tokio::net::TcpStream;
use twofold_proto::figure::Figure;
use twofold_runtime::tls::{self, Files, Stream};

/// A certificate, from files in PEM format.
#[derive(Debug)]
pub struct Certificate {
    certificates: PathBuf,
    key: PathBuf,
    /// Who has a certificate of this authority may show it; nobody has to.
    authority: Option<PathBuf>,
    files: Files,
    present: Mutex<Present>,
}

/// What is shown to clients that come now.
#[derive(Clone, Debug)]
struct Present {
    config: Arc<ServerConfig>,
    /// See [`tls::expiry`].
    expiry: Option<u64>,
}

impl Certificate {
    /// Reads a certificate, with those that lead to its authority behind it, and its key; and the authority of the cluster's own
    /// certificates, if it has any.
    ///
    /// # Errors
    /// A sentence that names the file and what is wrong with it.
    pub fn load(
        certificates: PathBuf,
        key: PathBuf,
        authority: Option<PathBuf>,
    ) -> Result<Certificate, String> {
        let revoked = authority.as_ref().map(|authority| authority.with_file_name(tls::REVOKED));
        let paths = [Some(&certificates), Some(&key), authority.as_ref(), revoked.as_ref()];
        let files = Files::new(paths.into_iter().flatten().cloned().collect::<Vec<_>>());
        let present = Mutex::new(configure(&certificates, &key, authority.as_deref())?);
        Ok(Certificate { certificates, key, authority, files, present })
    }

    /// Reads the files anew, for connections to come. What is wrong with them leaves what was there.
    ///
    /// # Errors
    /// As [`Certificate::load`].
    pub fn reload(&self) -> Result<(), String> {
        let present = configure(&self.certificates, &self.key, self.authority.as_deref())?;
        *self.present.lock().unwrap_or_else(PoisonError::into_inner) = present;
        Ok(())
    }

    /// The same whenever there are others in their place, until it is dropped.
    pub async fn follow(self: Arc<Certificate>) {
        self.files.follow(|| self.reload()).await;
    }

    fn present(&self) -> Present {
        self.present.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// How TLS is spoken now.
    pub fn config(&self) -> Arc<ServerConfig> {
        self.present().config
    }

    /// Tells when it ends.
    pub fn figures(&self, tell: &mut dyn FnMut(Figure)) {
        if let Some(expiry) = self.present().expiry {
            tell(tls::expiry_figure(&self.certificates, expiry));
        }
    }
}

/// Hears a client that speaks TLS or not, as it likes; by TLS this protocol, if it names one by ALPN.
///
/// # Errors
/// If the connection breaks, or TLS does not come about.
pub(crate) async fn accept(
    stream: TcpStream,
    certificate: Option<&Certificate>,
    protocol: &[u8],
) -> io::Result<Stream> {
    let Some(certificate) = certificate else { return Ok(Stream::Plain(stream)) };
    let mut first = [0];
    if stream.peek(&mut first).await? == 0 || first[0] != tls::HANDSHAKE {
        return Ok(Stream::Plain(stream));
    }
    tls::accept(stream, &certificate.config(), &[protocol]).await
}

fn configure(certificates: &Path, key: &Path, authority: Option<&Path>) -> Result<Present, String> {
    let wrong =
        |error: &dyn std::fmt::Display| format!("{} with {}: {error}", certificates.display(), key.display());
    let (chain, key) = (tls::read_certificates(certificates)?, tls::read_key(key)?);
    let builder = ServerConfig::builder_with_provider(tls::provider())
        .with_protocol_versions(&[&TLS12, &TLS13])
        .map_err(|error| wrong(&error))?;
    let builder = match authority {
        None => builder.with_no_client_auth(),
        Some(authority) => {
            let verifier = tls::client_verifier(authority)?.allow_unauthenticated().build();
            builder.with_client_cert_verifier(verifier.map_err(|error| wrong(&error))?)
        }
    };
    let expiry = tls::expiry(&chain);
    let config = builder.with_single_cert(chain, key).map_err(|error| wrong(&error))?;
    Ok(Present { config: Arc::new(config), expiry })
}
