//! Users, privileges, TLS policy and quotas, for all frontends.

pub mod access;
pub mod certificate;
pub mod limits;
pub mod logins;
pub mod tokens;
pub mod users;

use std::{net::SocketAddr, sync::Arc};

use twofold_runtime::Origin;
use twofold_sql_wire::password::StoredPassword;

use self::{certificate::Certificate, limits::Usage, logins::Logins, tokens::TokenKey};

/// Who may come, and how.
#[derive(Debug, Default)]
pub struct Settings {
    /// That of `root`, whatever the cluster says.
    pub password: Option<StoredPassword>,
    /// With one there is TLS, for clients of all protocols.
    pub certificate: Option<Arc<Certificate>>,
    /// Nobody comes without TLS.
    pub require_tls: bool,
    /// Outside SQL, passwords need no TLS, and other machines need no credentials while `root` has no password.
    pub insecure: bool,
}

/// The authentication state of an API node, shared by all of its threads and frontends.
#[derive(Debug)]
pub struct Authenticator {
    /// The settings of authentication.
    pub settings: Settings,
    /// The resources that accounts use on this node.
    pub usage: Usage,
    logins: Logins,
    token_key: TokenKey,
}

impl Authenticator {
    /// One without any logins yet.
    pub fn new(settings: Settings) -> Arc<Authenticator> {
        Arc::new(Authenticator {
            settings,
            usage: Usage::default(),
            logins: Logins::default(),
            token_key: TokenKey::default(),
        })
    }

    /// The key that signs transaction tokens.
    pub fn token_key(&self) -> &TokenKey {
        &self.token_key
    }
}

/// An [`Authenticator`], or a frontend that uses one.
pub trait HasAuthenticator {
    /// The authenticator.
    fn authenticator(self: Arc<Self>) -> Arc<Authenticator>;
}

impl HasAuthenticator for Authenticator {
    fn authenticator(self: Arc<Self>) -> Arc<Authenticator> {
        self
    }
}

/// Whether a client may log in to an account that has no password.
pub fn is_local_owner(peer: SocketAddr, origin: Origin) -> bool {
    peer.ip().to_canonical().is_loopback() && origin == Origin::Owner
}
