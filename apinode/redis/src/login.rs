//! `AUTH`, `HELLO` and `RESET`.

use std::time::Duration;

use tokio::{task::spawn_local, time::sleep};
use twofold_apinode_common::auth::access::Login;
use twofold_proto::error::{Error, ErrorCode};
use twofold_redis::{
    fault::{Fault, check_size},
    number,
    resp::Protocol,
};
use twofold_redis_engine::Stop;
use twofold_sql_accounts::account::ROOT;

use super::{
    admin::client_name,
    clients::Signal,
    cluster::CALLER,
    multi::Watches,
    session::{Replies, Session},
    user::User,
    words::{excerpt, keyword},
};

/// Long enough to type a password into `redis-cli`.
const LOGIN_TIME: Duration = Duration::from_secs(60);
const CREDENTIAL_BYTES_MAX: usize = 16 << 10;
/// The user that Redis clients name when they have only a password. It stands for `root`.
const DEFAULT_USER: &[u8] = b"default";

impl Session {
    /// Gives the connection the access of a client without credentials, which may be none.
    pub async fn log_in_anonymously(&mut self) -> Result<(), Stop> {
        // Repeating `RESET` must not extend the time to log in.
        if self.user.take().is_some() || self.watchdog.is_none() {
            let client = self.client.clone();
            self.close_after(async move {
                sleep(LOGIN_TIME).await;
                // A Sentinel's subscribers never log in.
                while client.details().listening.local_count() > 0 {
                    sleep(LOGIN_TIME).await;
                }
            });
        }
        (self.socket.share, self.client.details().account) = (None, None);
        match self.log_in(None).await {
            Err(error) if error.code != ErrorCode::NotKnown => Err(error.into()),
            _ => Ok(()),
        }
    }

    /// A failure keeps the current user.
    async fn log_in(&mut self, login: Option<Login>) -> Result<(), Error> {
        let is_anonymous = login.is_none();
        let principal = self.thread.access.authenticate(login, self.client.way, &self.socket.memory).await?;
        let seat = match &mut self.user {
            // A local client is `root` until it sends AUTH, and must not be refused for that user's quota.
            _ if is_anonymous => None,
            Some(user) if user.identity.account == principal.identity.account && user.seat.is_some() => {
                user.seat.take()
            }
            _ => Some(principal.share.connect()?),
        };
        self.user = Some(User::new(&principal, seat));
        self.socket.share = Some(principal.share.clone());
        CALLER.with(|caller| caller.replace(principal.share.clone()));
        self.client.details().account = Some(principal.identity.account.clone());
        self.close_after(async move { drop(principal.watch.ended().await) });
        Ok(())
    }

    fn close_after(&mut self, event: impl Future<Output = ()> + 'static) {
        let client = self.client.clone();
        let task = spawn_local(async move {
            event.await;
            client.signal(Signal::Close);
        });
        if let Some(previous) = self.watchdog.replace(task) {
            previous.abort();
        }
    }

    async fn authenticate(&mut self, name: &[u8], password: &[u8]) -> Result<(), Stop> {
        check_size("a login", name.len() + password.len(), CREDENTIAL_BYTES_MAX)?;
        let name = if name == DEFAULT_USER { ROOT.into() } else { excerpt(name) };
        self.log_in(Some((name, password.to_vec()))).await.map_err(|error| match error.code {
            ErrorCode::NotKnown => Fault::reply(format!(
                "WRONGPASS invalid username-password pair or user is disabled: {}",
                error.text
            ))
            .into(),
            ErrorCode::TooMany => {
                Fault::reply(format!("ERR max number of clients reached: {}", error.text)).into()
            }
            _ => error.into(),
        })
    }

    pub async fn auth(&mut self, args: &[&[u8]]) -> Result<(), Stop> {
        match args {
            [password] => self.authenticate(DEFAULT_USER, password).await?,
            [name, password] => self.authenticate(name, password).await?,
            _ => return Err(Fault::SYNTAX.into()),
        }
        self.output.ok();
        Ok(())
    }

    pub async fn hello(&mut self, args: &[&[u8]]) -> Result<(), Stop> {
        let protocol = match args.first().map(|version| number::integer(version)) {
            None => self.output.protocol,
            Some(Ok(2)) => Protocol::Resp2,
            Some(Ok(3)) => Protocol::Resp3,
            Some(Ok(_)) => return Err(Fault::reply("NOPROTO unsupported protocol version").into()),
            Some(Err(_)) => {
                return Err(Fault::reply("ERR Protocol version is not an integer or out of range").into());
            }
        };
        let (mut options, mut login, mut name) = (args.get(1..).unwrap_or_default(), None, None);
        while let [option, values @ ..] = options {
            match (keyword(option).as_str(), values) {
                ("auth", [user, password, rest @ ..]) => (login, options) = (Some((user, password)), rest),
                ("setname", [value, rest @ ..]) => (name, options) = (Some(client_name(value)?), rest),
                _ => {
                    return Err(Fault::reply(format!(
                        "ERR Syntax error in HELLO option '{}'",
                        excerpt(option)
                    ))
                    .into());
                }
            }
        }
        if let Some((user, password)) = login {
            self.authenticate(user, password).await?;
        }
        // Clients greet a Sentinel without a password.
        if self.topology.is_none() {
            self.user()?;
        }
        if let Some(name) = name {
            self.client.details().name = name;
        }
        self.output.protocol = protocol;
        self.greet();
        Ok(())
    }

    fn greet(&mut self) {
        let out = &mut self.output;
        out.map(7);
        ["server", "redis", "version", self.thread.server.version(), "proto"]
            .iter()
            .for_each(|word| out.bulk(word.as_bytes()));
        out.count(if out.is_resp3() { 3 } else { 2 });
        out.bulk(b"id");
        out.count(self.client.id);
        ["mode", if self.topology.is_some() { "cluster" } else { "standalone" }, "role", "master", "modules"]
            .iter()
            .for_each(|word| out.bulk(word.as_bytes()));
        out.array(0);
    }

    pub async fn reset(&mut self) -> Result<(), Stop> {
        self.stop_observing();
        self.drop_subscriptions().await;
        (self.db, self.multi, self.watches) = (0, None, Watches::default());
        (self.replies, self.output.protocol) = (Replies::On, Protocol::Resp2);
        self.client.details().name.clear();
        self.client.details().listening = Default::default();
        self.set_no_evict(false);
        self.log_in_anonymously().await?;
        self.output.simple("RESET");
        Ok(())
    }
}
