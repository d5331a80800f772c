//! The addresses and credentials with which a link reaches its source.

use std::{fmt, net::IpAddr, path::Path, sync::Arc};

use prost::Message;
use rustls::{
    ClientConfig, RootCertStore,
    pki_types::{CertificateDer, PrivateKeyDer},
    version::TLS13,
};
use twofold_proto::{
    config::{Address, GRPC_PORT},
    error::{Error, ErrorCode},
};
use twofold_runtime::tls;

use crate::transport::GRPC;

/// A link dials all of its addresses at once.
const ADDRESSES_MAX: usize = 16;

/// A link's connection settings. Their encoding is a stored format.
#[derive(Clone, PartialEq, Eq, Message)]
#[prost(skip_debug)]
pub struct SourceSettings {
    /// The gRPC addresses of the source's API nodes, as HOST:PORT.
    #[prost(string, repeated, tag = "1")]
    pub addresses: Vec<String>,
    /// The source's user; empty if there is none.
    #[prost(string, tag = "2")]
    pub user: String,
    /// That user's password.
    #[prost(string, tag = "3")]
    pub password: String,
    /// Allows plaintext to addresses other than loopback.
    #[prost(bool, tag = "4")]
    pub insecure: bool,
    /// The source's CA certificates, the client's certificate chain and its key, in DER.
    #[prost(bytes = "vec", repeated, tag = "5")]
    authorities: Vec<Vec<u8>>,
    #[prost(bytes = "vec", repeated, tag = "6")]
    chain: Vec<Vec<u8>>,
    #[prost(bytes = "vec", tag = "7")]
    key: Vec<u8>,
}

impl fmt::Debug for SourceSettings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SourceSettings").field("addresses", &self.addresses).finish_non_exhaustive()
    }
}

fn invalid(text: impl fmt::Display) -> Error {
    Error::new(ErrorCode::Replication, format!("invalid connection settings: {text}"))
}

impl SourceSettings {
    /// Decodes stored settings.
    ///
    /// # Errors
    /// If they are damaged.
    pub fn parse(bytes: &[u8]) -> Result<SourceSettings, Error> {
        SourceSettings::decode(bytes).map_err(invalid)
    }

    /// The stored form, secrets included.
    pub fn to_bytes(&self) -> Vec<u8> {
        self.encode_to_vec()
    }

    /// Whether connections use TLS.
    pub fn has_tls(&self) -> bool {
        !self.authorities.is_empty()
    }

    /// Reads the CA certificate of a directory. A client certificate there replaces the user.
    ///
    /// # Errors
    /// Names the file that cannot be read.
    pub fn read_tls(&mut self, directory: &Path) -> Result<(), Error> {
        let read = |name| -> Result<Vec<Vec<u8>>, Error> {
            Ok(tls::read_certificates(&directory.join(name))
                .map_err(invalid)?
                .iter()
                .map(|der| der.to_vec())
                .collect())
        };
        (self.authorities, self.insecure) = (read(tls::AUTHORITY)?, false);
        if directory.join(tls::CERTIFICATE).exists() {
            self.set_user("", "");
            self.chain = read(tls::CERTIFICATE)?;
            self.key = tls::read_key(&directory.join(tls::KEY)).map_err(invalid)?.secret_der().to_vec();
        }
        Ok(())
    }

    /// Authenticates as a user. It discards the client certificate, which would take precedence at the source.
    pub fn set_user(&mut self, user: &str, password: &str) {
        (self.user, self.password) = (user.into(), password.into());
        (self.chain, self.key) = Default::default();
    }

    /// Switches to plaintext, to any address.
    pub fn set_insecure(&mut self) {
        (self.authorities, self.chain, self.key) = Default::default();
        self.insecure = true;
    }

    /// The addresses, if all of them may be dialed.
    pub(super) fn checked_addresses(&self) -> Result<Vec<Address>, Error> {
        if !(1..=ADDRESSES_MAX).contains(&self.addresses.len()) {
            return Err(invalid(format!("a link must have 1 to {ADDRESSES_MAX} addresses")));
        }
        let check = |text: &String| {
            let address = Address::parse(text, GRPC_PORT).map_err(invalid)?;
            let is_loopback = address.host == "localhost"
                || address.host.parse::<IpAddr>().is_ok_and(|ip| ip.to_canonical().is_loopback());
            if is_loopback || self.has_tls() || self.insecure {
                return Ok(address);
            }
            Err(invalid(format!(
                "the link to {address} would be unencrypted; specify --source-tls DIR, or --insecure on a trusted network"
            )))
        };
        self.addresses.iter().map(check).collect()
    }

    pub(super) fn tls_config(&self) -> Result<Option<Arc<ClientConfig>>, Error> {
        if !self.has_tls() {
            return Ok(None);
        }
        let mut roots = RootCertStore::empty();
        for authority in &self.authorities {
            roots.add(authority[..].into()).map_err(invalid)?;
        }
        let builder = ClientConfig::builder_with_provider(tls::provider()).with_protocol_versions(&[&TLS13]);
        let builder = builder.map_err(invalid)?.with_root_certificates(roots);
        let mut config = if self.chain.is_empty() {
            builder.with_no_client_auth()
        } else {
            let chain = self.chain.iter().cloned().map(CertificateDer::from).collect();
            let key = PrivateKeyDer::try_from(self.key.clone()).map_err(invalid)?;
            builder.with_client_auth_cert(chain, key).map_err(invalid)?
        };
        config.alpn_protocols = vec![GRPC.to_vec()];
        Ok(Some(Arc::new(config)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn plaintext_needs_loopback_or_consent() {
        let addresses = ["localhost", "127.0.0.2:9", "[::1]:9"].map(String::from).into();
        let mut settings = SourceSettings { addresses, ..SourceSettings::default() };
        assert!(settings.checked_addresses().is_ok());
        settings.addresses.push("source.invalid".into());
        assert!(
            settings
                .checked_addresses()
                .unwrap_err()
                .text
                .contains("source.invalid:50051 would be unencrypted")
        );
        settings.set_insecure();
        assert!(settings.checked_addresses().is_ok());
    }
}
