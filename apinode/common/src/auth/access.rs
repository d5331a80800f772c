//! Who clients of gRPC and memcached are: users of SQL, who say their name and password, or whoever has a certificate of the cluster.

use std::{borrow::Cow, net::SocketAddr, sync::Arc};

use tokio::{
    net::TcpStream,
    sync::{mpsc, oneshot},
    task::spawn_local,
};
use twofold_client_driver::handle::Handle;
use twofold_cluster_client::tables::{TOKEN_KEY_TABLE, Tables};
use twofold_proto::{
    Durability,
    catalog::schema::Schema,
    error::{Error, ErrorCode},
};
use twofold_runtime::{Origin, audit, panics::contain, tls::Stream};
use twofold_sql_accounts::{account::Identity, name::OWN_DATABASE, privilege::Privileges};
use twofold_sql_bind::session::SYSTEM_DATABASE;

use super::{
    Authenticator, HasAuthenticator, certificate::accept, limits::Share, logins::AccountWatch,
    tokens::Signer, users::identify,
};
use crate::memory;

/// How a client has come.
#[derive(Clone, Copy, Debug)]
pub struct Way {
    /// From where.
    pub peer: SocketAddr,
    /// By TLS.
    pub is_encrypted: bool,
    /// And with a certificate of the cluster's authority, which lets do anything.
    pub is_certified: bool,
    pub(crate) origin: Origin,
    /// Whether its protocol is Redis or memcached, which reach only their own data.
    pub(crate) is_cache: bool,
}

impl Way {
    /// That of this connection.
    ///
    /// # Errors
    /// If it is gone already.
    pub fn of(stream: &Stream) -> std::io::Result<Way> {
        Ok(Way {
            peer: stream.socket().peer_addr()?,
            is_encrypted: stream.is_encrypted(),
            is_certified: stream.is_certified(),
            origin: Origin::of(stream.socket()),
            is_cache: false,
        })
    }

    /// The same for a connection to the Redis or memcached port.
    pub fn of_cache(stream: &Stream) -> std::io::Result<Way> {
        Ok(Way { is_cache: true, ..Way::of(stream)? })
    }
}

/// A name and a password.
pub type Login = (String, Vec<u8>);
type Answer = oneshot::Sender<Result<Principal, Error>>;

/// An authenticated gRPC or memcached client.
#[derive(Debug)]
pub struct Principal {
    /// As of the login. Connections and streams keep a copy up to date with a clone of `watch`.
    pub identity: Identity,
    /// The rate limit of the account.
    pub share: Share,
    /// Charges results to the account of `share`, and has `durability`.
    pub handle: Handle,
    /// The API node's choice for the client's protocol.
    pub durability: Option<Durability>,
    /// Reports changes of the account.
    pub watch: AccountWatch,
    /// Signs and verifies the tokens of the account.
    pub signer: Signer,
    /// Whether it is another Unix user without a password, who may use only the plain data of Redis and memcached.
    pub is_guest: bool,
}

impl Principal {
    /// The memory of its connection.
    pub fn connection(&self) -> &Arc<memory::Connection> {
        &self.share.account().connection
    }

    /// The name in the certificate by which it is authenticated.
    pub fn certificate(&self) -> Option<&str> {
        self.connection().label.certificate.as_deref()
    }

    /// The user of its entries in the audit log.
    pub fn audited_name(&self) -> String {
        self.certificate().map_or_else(|| self.identity.account.plain(), String::from)
    }

    /// The identity as it is now. A client can delay a request's body for long after its headers were authenticated.
    pub fn current_identity(&self) -> Result<Cow<'_, Identity>, Error> {
        let mut identity = Cow::Borrowed(&self.identity);
        if !self.watch.is_current() {
            self.watch.clone().update(identity.to_mut())?;
        }
        Ok(identity)
    }
}

/// The door for clients of one thread.
#[derive(Clone, Debug)]
pub struct Access {
    auth: Arc<Authenticator>,
    handle: Handle,
    durability: Option<Durability>,
    /// To where the cluster can be asked for its users. What that needs does not leave its thread.
    questions: mpsc::UnboundedSender<(Option<Login>, Way, Answer)>,
}

impl Access {
    /// That of SQL's users, for the thread that has this handle and calls this.
    pub fn new(auth: Arc<impl HasAuthenticator>, handle: Handle) -> Access {
        let auth = auth.authenticator();
        // No more wait in it than there are clients.
        let (questions, mut asked) = mpsc::unbounded_channel::<(Option<Login>, Way, Answer)>();
        spawn_local(auth.clone().poll_accounts(handle.clone()));
        let (shared, own) = (auth.clone(), handle.clone());
        spawn_local(async move {
            while let Some((login, way, answer)) = asked.recv().await {
                let (auth, handle) = (shared.clone(), handle.clone());
                // A client that is gone needs no answer.
                spawn_local(async move {
                    let identified = contain(Box::pin(identify(&auth, &handle, login, way))).await;
                    answer.send(identified.unwrap_or_else(|panicked| Err(panicked.into())))
                });
            }
        });
        Access { auth, handle: own, durability: None, questions }
    }

    /// The same door for a protocol whose requests have this choice unless they make their own.
    #[must_use]
    pub fn with_durability(&self, durability: Option<Durability>) -> Access {
        Access { durability, ..self.clone() }
    }

    /// Hears a client of this protocol, with TLS if it wants that.
    ///
    /// # Errors
    /// If the connection breaks, or TLS does not come about.
    pub async fn accept(&self, stream: TcpStream, protocol: &[u8]) -> std::io::Result<Stream> {
        accept(stream, self.auth.settings.certificate.as_deref(), protocol).await
    }

    /// Full access that does not depend on any account.
    fn root(&self) -> Principal {
        let identity = Identity::root();
        let signer = self.auth.token_key.signer(&identity.account, 0).trusting();
        let (share, watch) = (Share::default(), AccountWatch::default());
        Principal {
            identity,
            share,
            handle: self.handle.clone(),
            durability: None,
            watch,
            signer,
            is_guest: false,
        }
    }

    /// Authenticates a client. The result follows later changes of the account, and charges memory to `connection`.
    pub async fn authenticate(
        &self,
        login: Option<Login>,
        way: Way,
        connection: &Arc<memory::Connection>,
    ) -> Result<Arc<Principal>, Error> {
        let name = login.as_ref().filter(|_| audit::is_enabled()).map(|(name, _)| name.clone());
        let result = self.reauthenticate(login, way, connection).await;
        // Redis and memcached connections first try without credentials.
        if audit::is_enabled() && (name.is_some() || result.is_ok()) {
            let (user, error) = match &result {
                Ok(principal) => (Some(principal.audited_name()), None),
                Err(error) => (name, Some(&*error.text)),
            };
            audit::Entry {
                event: "login",
                protocol: connection.label.protocol.unwrap_or_default(),
                user: user.as_deref(),
                peer: Some(way.peer),
                text: way.is_certified.then_some("cluster certificate"),
                error,
                ..audit::Entry::default()
            }
            .write();
        }
        result
    }

    /// The same without an entry in the audit log, for credentials that the connection has already logged in with.
    pub async fn reauthenticate(
        &self,
        login: Option<Login>,
        way: Way,
        connection: &Arc<memory::Connection>,
    ) -> Result<Arc<Principal>, Error> {
        let principal = self.check(login, way).await?;
        let share = principal.share.on(connection);
        let handle = principal.handle.charged_to(share.account().clone());
        Ok(Arc::new(Principal { share, handle, ..principal }))
    }

    pub(crate) async fn check(&self, login: Option<Login>, way: Way) -> Result<Principal, Error> {
        let (principal, durability) = (self.find_principal(login, way).await?, self.durability);
        Ok(Principal { handle: principal.handle.with_durability(durability), durability, ..principal })
    }

    async fn find_principal(&self, login: Option<Login>, way: Way) -> Result<Principal, Error> {
        let settings = &self.auth.settings;
        let (is_local, refused) = (way.peer.ip().to_canonical().is_loopback(), |text: &str| {
            Err(Error::new(ErrorCode::NotKnown, text))
        });
        if settings.require_tls && !way.is_encrypted {
            return refused("this API node requires TLS");
        }
        match &login {
            _ if way.is_certified => return Ok(self.root()),
            Some(_) if !way.is_encrypted && !is_local && !settings.insecure => {
                return refused("TLS is required to send a password");
            }
            _ => {}
        }
        let (answer, identity) = oneshot::channel();
        let gone = || Error::new(ErrorCode::Stopping, "this API node is stopping");
        self.questions.send((login, way, answer)).map_err(|_| gone())?;
        identity.await.unwrap_or_else(|_| Err(gone()))
    }
}

/// The privileges that apply to row operations on a table, by its name in the catalog.
pub fn held(identity: &Identity, table: &str) -> Privileges {
    match table.split_once('.').unwrap_or((OWN_DATABASE, table)) {
        // Row operations could rewrite `mysql.user`, so no lesser grant is enough.
        (SYSTEM_DATABASE, _) => Privileges::GLOBAL.when(identity.grants.all && table != TOKEN_KEY_TABLE),
        (database, table) => identity.grants.on_table(database, table),
    }
}

/// Checks for some privilege on a table, by its name in the catalog.
///
/// # Errors
/// [`ErrorCode::AccessDenied`].
pub fn permit(identity: &Identity, table: &str) -> Result<(), Error> {
    require(identity, table, Privileges::NONE)
}

/// Checks for these privileges on a table, by its name in the catalog.
pub fn require(identity: &Identity, table: &str, needed: impl Into<Privileges>) -> Result<(), Error> {
    let (account, held) = (&identity.account, held(identity, table));
    let text = match needed.into() - held {
        _ if !held.intersects(Privileges::TABLE) => {
            format!("user {account} has no access to table `{table}`")
        }
        Privileges::NONE => return Ok(()),
        missing => format!("user {account} needs {missing} on table `{table}`"),
    };
    Err(Error::new(ErrorCode::AccessDenied, text))
}

/// The tables that somebody may use.
#[derive(Clone, Copy, Debug)]
pub struct Permitted<'t> {
    /// All there are.
    pub tables: &'t Tables,
    /// Who it is.
    pub identity: &'t Identity,
}

impl<'t> Permitted<'t> {
    /// The table of this name.
    ///
    /// # Errors
    /// As `permit` and [`Tables::table`].
    pub fn table(&self, name: &str) -> Result<&'t Arc<Schema>, Error> {
        self.table_for(name, Privileges::NONE)
    }

    /// The table of this name, for an operation that needs these privileges.
    pub fn table_for(&self, name: &str, needed: impl Into<Privileges>) -> Result<&'t Arc<Schema>, Error> {
        require(self.identity, name, needed)?;
        self.tables.table(name)
    }
}
