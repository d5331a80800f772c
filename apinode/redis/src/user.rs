//! The user of a connection, and the privileges that commands need.

use twofold_apinode_common::auth::{
    access::{Principal, held},
    limits::{Seat, Share},
    logins::AccountWatch,
};
use twofold_proto::error::Error;
use twofold_redis::{
    fault::{Fault, Result},
    layout::{DATABASES, heads_name},
    spec::{Class, Command},
};
use twofold_sql_accounts::{
    account::Identity,
    privilege::{Privilege, Privileges},
};

use super::words::database;

/// Channels belong to no database, so their privileges are granted on this name. No such table exists.
const CHANNELS: &str = "redis.channels";
/// Most writes can reveal, create, change and remove a key, depending on their options and on the data.
const WRITE: Privileges =
    Privileges::of(&[Privilege::Select, Privilege::Insert, Privilege::Update, Privilege::Delete]);

pub(super) struct User {
    pub identity: Identity,
    pub share: Share,
    pub seat: Option<Seat>,
    watch: AccountWatch,
    databases: [Privileges; DATABASES as usize],
    channels: Privileges,
}

impl User {
    pub fn new(principal: &Principal, seat: Option<Seat>) -> User {
        let mut user = User {
            identity: principal.identity.clone(),
            share: principal.share.clone(),
            seat,
            watch: principal.watch.clone(),
            databases: Default::default(),
            channels: Privileges::NONE,
        };
        user.resolve_grants();
        user
    }

    fn resolve_grants(&mut self) {
        self.databases = std::array::from_fn(|db| held(&self.identity, &heads_name(db as u8)));
        self.channels = held(&self.identity, CHANNELS);
    }

    /// Whether the account is unchanged since the last [`User::refresh`].
    pub fn is_current(&self) -> bool {
        self.watch.is_current()
    }

    /// Applies changes to the account. Fails if the login is no longer valid.
    pub fn refresh(&mut self) -> Result<(), Error> {
        self.watch.update(&mut self.identity)?;
        self.resolve_grants();
        Ok(())
    }

    pub fn has(&self, privilege: Privilege) -> bool {
        self.identity.grants.has(privilege)
    }

    pub fn require_global(&self, privilege: Privilege) -> Result<()> {
        self.check(self.identity.grants.global(), privilege.into(), || "*.*".into())
    }

    pub fn may_read(&self, db: u8) -> bool {
        self.databases[usize::from(db)].contains(Privilege::Select)
    }

    pub fn may_subscribe(&self) -> bool {
        self.channels.contains(Privilege::Select)
    }

    /// Checks the privileges for a command in database `db`. Server commands check their own.
    #[inline]
    pub fn permit(&self, db: u8, command: &Command<'_>) -> Result<()> {
        if self.identity.grants.all { Ok(()) } else { self.permit_by_grants(db, command) }
    }

    fn permit_by_grants(&self, db: u8, Command { spec, args }: &Command<'_>) -> Result<()> {
        let on = |db: u8, needed| self.check(self.databases[usize::from(db)], needed, || heads_name(db));
        let on_channels = |needed| self.check(self.channels, needed, || CHANNELS.into());
        // The command itself refuses an invalid index.
        let on_target = |index: &&[u8]| database(index).map_or(Ok(()), |db| on(db, WRITE));
        match (spec.class, spec.name) {
            (_, "del" | "unlink" | "flushdb") => on(db, Privilege::Delete.into()),
            (_, "flushall") => (0..DATABASES).try_for_each(|db| on(db, Privilege::Delete.into())),
            (_, "swapdb") => args[1..].iter().try_for_each(on_target),
            (_, "move") => on(db, WRITE).and(on_target(&args[2])),
            (_, "copy") => on(db, WRITE).and(args[3..].iter().try_for_each(on_target)),
            (_, "publish" | "spublish") => on_channels(Privilege::Insert.into()),
            (_, "unsubscribe" | "punsubscribe" | "sunsubscribe") => Ok(()),
            (Class::PubSub, _) => on_channels(Privilege::Select.into()),
            _ if spec.writes() => on(db, WRITE),
            (Class::Data | Class::Blocking | Class::Flush | Class::Script, _) | (_, "watch") => {
                on(db, Privilege::Select.into())
            }
            (Class::Transaction | Class::Server | Class::Refused(_), _) => Ok(()),
        }
    }

    fn check(&self, held: Privileges, needed: Privileges, object: impl Fn() -> String) -> Result<()> {
        match needed - held {
            Privileges::NONE => Ok(()),
            missing => Err(Fault::reply(format!(
                "NOPERM user {} needs {missing} on {}",
                self.identity.account,
                object()
            ))),
        }
    }
}
