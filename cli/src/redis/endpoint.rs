//! The addresses and credentials of the two servers.

use std::{
    path::{Path, PathBuf},
    sync::Arc,
};

use clap::Args;
use rustls::{ClientConfig, RootCertStore};
use twofold_proto::config::Address;
use twofold_runtime::tls;

use super::stop::{Result, fail};

const PORT: u16 = 6379;

/// A server that speaks the Redis protocol.
#[derive(Clone)]
pub struct Endpoint {
    /// "Redis" or "Twofold".
    pub product: &'static str,
    /// The options that log in.
    pub login_options: &'static str,
    /// Equivalent addresses, in order of preference.
    pub addresses: Vec<Address>,
    pub tls: Option<Arc<ClientConfig>>,
    pub user: Option<String>,
    pub password: Option<String>,
}

/// How to log in to the Redis server.
#[derive(Args)]
pub struct RedisAccess {
    /// ACL user name on the Redis server
    #[arg(long, value_name = "NAME")]
    redis_user: Option<String>,
    /// File whose first line is the password for the Redis server
    #[arg(long, value_name = "FILE")]
    redis_password_file: Option<PathBuf>,
    /// Certificate authorities (PEM) for rediss://, instead of the system's
    #[arg(long, value_name = "FILE")]
    redis_ca: Option<PathBuf>,
    /// Client certificate (PEM) for rediss://
    #[arg(long, value_name = "FILE", requires = "redis_key")]
    redis_cert: Option<PathBuf>,
    /// Private key (PEM) of --redis-cert
    #[arg(long, value_name = "FILE", requires = "redis_cert")]
    redis_key: Option<PathBuf>,
}

impl RedisAccess {
    pub fn endpoint(&self, url: &str) -> Result<Endpoint> {
        let login_options = "--redis-user and --redis-password-file";
        let secure = url.strip_prefix("rediss://");
        if secure.is_none() && (self.redis_ca.is_some() || self.redis_cert.is_some()) {
            return fail("--redis-ca and --redis-cert require an address that starts with rediss://");
        }
        let identity = self.redis_cert.as_deref().zip(self.redis_key.as_deref());
        Ok(Endpoint {
            product: "Redis",
            login_options,
            addresses: vec![address(secure.unwrap_or(url), login_options)?],
            tls: secure.map(|_| tls_config(self.redis_ca.as_deref(), identity)).transpose()?,
            user: self.redis_user.clone(),
            password: self.redis_password_file.as_deref().map(password).transpose()?,
        })
    }
}

/// How to reach the cluster's Redis port.
#[derive(Args)]
pub struct ClusterAccess {
    /// Redis ports of the cluster's API nodes, as comma-separated HOST or HOST:PORT
    #[arg(long, value_name = "HOST:PORT,…")]
    to: String,
    /// Cluster user name, if the cluster requires authentication
    #[arg(long, env = "TWOFOLD_USER", value_name = "NAME")]
    user: Option<String>,
    /// File whose first line is the user's password
    #[arg(long, env = "TWOFOLD_PASSWORD_FILE", value_name = "FILE", requires = "user")]
    password_file: Option<PathBuf>,
}

impl ClusterAccess {
    pub fn endpoint(&self) -> Result<Endpoint> {
        let login_options = "--user and --password-file";
        refuse_secrets(&self.to, login_options)?;
        let addresses =
            self.to.split(',').map(|text| address(text, login_options)).collect::<Result<Vec<_>>>()?;
        let tls = crate::connect::credentials().dir().map(|dir| {
            let (certificate, key) = (dir.join(tls::CERTIFICATE), dir.join(tls::KEY));
            tls_config(Some(&dir.join(tls::AUTHORITY)), certificate.exists().then_some((&certificate, &key)))
        });
        if self.password_file.is_some() && tls.is_none() && !addresses.iter().all(crate::connect::is_local) {
            return fail("refusing to send a password to a remote API node without TLS: specify --tls");
        }
        Ok(Endpoint {
            product: "Twofold",
            login_options,
            addresses,
            tls: tls.transpose()?,
            user: self.user.clone(),
            password: self.password_file.as_deref().map(password).transpose()?,
        })
    }
}

/// Addresses are parsed here and not by clap, which would print a password back in its error message.
fn refuse_secrets(text: &str, login_options: &str) -> Result<()> {
    if text.contains(['@', '?', '=']) {
        return fail(format!("an address cannot contain credentials or parameters; use {login_options}"));
    }
    Ok(())
}

fn address(text: &str, login_options: &str) -> Result<Address> {
    refuse_secrets(text, login_options)?;
    let text = text.strip_prefix("redis://").unwrap_or(text).trim_end_matches('/');
    if text.rsplit_once('/').is_some_and(|(_, db)| db.parse::<u32>().is_ok()) {
        return fail("an address cannot have a database number, because all databases are migrated");
    }
    Ok(Address::parse(text, PORT)?)
}

fn password(file: &Path) -> Result<String> {
    let text = std::fs::read_to_string(file)
        .map_err(|error| format!("password file {}: {error}", file.display()))?;
    Ok(text.trim_start_matches('\u{feff}').lines().next().unwrap_or_default().into())
}

fn tls_config(authorities: Option<&Path>, identity: Option<(&Path, &Path)>) -> Result<Arc<ClientConfig>> {
    let roots = authorities.map(tls::read_roots).transpose()?.unwrap_or_else(|| {
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
        Arc::new(roots)
    });
    let builder = ClientConfig::builder_with_provider(tls::provider()).with_safe_default_protocol_versions();
    let builder = builder.map_err(|error| error.to_string())?.with_root_certificates(roots);
    Ok(Arc::new(match identity {
        None => builder.with_no_client_auth(),
        Some((certificate, key)) => builder
            .with_client_auth_cert(tls::read_certificates(certificate)?, tls::read_key(key)?)
            .map_err(|error| format!("{}: {error}", certificate.display()))?,
    }))
}
