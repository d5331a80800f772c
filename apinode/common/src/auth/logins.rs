//! Applies account changes to open connections.
//!
//! Every authenticated connection registers here and holds an [`AccountWatch`]. The node polls the rows of the registered
//! accounts and pushes changes to the watches, so a request only has to compare one counter.

use std::{
    collections::BTreeMap,
    fmt,
    sync::{
        Arc, Mutex,
        atomic::{AtomicU64, Ordering},
    },
    time::{Duration, Instant},
};

use tokio::{sync::Notify, time::sleep};
use twofold_client_driver::handle::Handle;
use twofold_proto::error::{Error, ErrorCode};
use twofold_sql_accounts::{
    account::{Account, Grants, Identity},
    role::RoleChoice,
};
use twofold_sql_runner::{Guard, Watch, accounts::user::User};
use twofold_sql_wire::password::StoredPassword;

use super::{Authenticator, users::read_users};
use crate::lock;

const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// How long a statement that takes access away waits for other API nodes to poll.
pub const PROPAGATION_TIME: Duration = Duration::from_millis(250);
/// Accounts read per request.
const BATCH: usize = 256;

/// A connection that is closed when its login ends.
pub trait Disconnect: fmt::Debug + Send + Sync {
    /// Closes the connection.
    fn disconnect(&self);
}

/// The authenticated connections of this API node.
#[derive(Debug, Default)]
pub(super) struct Logins {
    registry: Arc<Mutex<Registry>>,
    /// When the last complete refresh began. Locked during a refresh, so an older row never replaces a newer one.
    refreshed: tokio::sync::Mutex<Option<Instant>>,
}

#[derive(Debug, Default)]
struct Registry {
    next_number: u64,
    accounts: BTreeMap<Account, AccountLogins>,
}

#[derive(Debug, Default)]
struct AccountLogins {
    by_number: BTreeMap<u64, Arc<Login>>,
    /// The row last read. Logins numbered below `checked` have been compared with it.
    row: Option<User>,
    checked: u64,
}

#[derive(Debug)]
struct Login {
    /// Incremented, with `state` locked, whenever the account changes.
    version: AtomicU64,
    state: Mutex<State>,
    closed: Notify,
    /// The MySQL connection to close. Other frontends wait for `closed`.
    connection: Option<Arc<dyn Disconnect>>,
}

#[derive(Debug)]
struct State {
    user: User,
    /// The roles of SET ROLE, or else those that were the default at the login.
    active_roles: RoleChoice,
    is_encrypted: bool,
    /// A password that this connection is setting itself, and so may stay open with.
    next_password: Option<Option<StoredPassword>>,
    has_ended: bool,
    /// The number of live [`KeepOpen`] guards.
    kept_open: usize,
}

impl State {
    fn grants(&self) -> Arc<Grants> {
        self.user.roles.activate(&self.user.grants, &self.active_roles)
    }

    fn is_valid_for(&self, user: &User) -> bool {
        user.id == self.user.id
            && (user.password == self.user.password || self.next_password.as_ref() == Some(&user.password))
            && (self.is_encrypted || !user.require_tls)
    }

    fn must_close(&self) -> bool {
        self.has_ended && self.kept_open == 0
    }

    fn error(&self) -> Error {
        let text = format!("user {} was dropped or its credentials changed", self.user.account);
        Error::new(ErrorCode::NotKnown, text)
    }
}

impl Login {
    fn apply(&self, row: Option<&User>) {
        let mut state = lock(&self.state);
        if state.has_ended || row == Some(&state.user) {
            return;
        }
        match row.filter(|user| state.is_valid_for(user)) {
            Some(user) => state.user = user.clone(),
            None => state.has_ended = true,
        }
        self.version.fetch_add(1, Ordering::Release);
        self.close_if_due(&state);
    }

    fn close_if_due(&self, state: &State) {
        if state.must_close() {
            self.closed.notify_waiters();
            if let Some(connection) = &self.connection {
                connection.disconnect();
            }
        }
    }
}

impl Logins {
    /// Registers a connection that has just authenticated as `user`.
    pub fn register(
        &self,
        user: &User,
        is_encrypted: bool,
        connection: Option<Arc<dyn Disconnect>>,
    ) -> AccountWatch {
        let state = State {
            user: user.clone(),
            active_roles: user.roles.defaults(),
            is_encrypted,
            next_password: None,
            has_ended: false,
            kept_open: 0,
        };
        let login = Arc::new(Login {
            version: AtomicU64::new(0),
            state: Mutex::new(state),
            closed: Notify::new(),
            connection,
        });
        let mut registry = lock(&self.registry);
        let number = registry.next_number;
        registry.next_number += 1;
        registry.accounts.entry(user.account.clone()).or_default().by_number.insert(number, login.clone());
        let registration = Registration { registry: self.registry.clone(), number, login };
        AccountWatch { registration: Some(Arc::new(registration)), seen: 0 }
    }

    /// The accounts to read, and the number of the first login that may have seen a newer row than that read will.
    fn snapshot(&self) -> (Vec<Account>, u64) {
        let registry = lock(&self.registry);
        (registry.accounts.keys().cloned().collect(), registry.next_number)
    }

    /// Applies an account's row to its logins numbered below `until`. Returns whether any had not been compared with it.
    fn apply(&self, account: &Account, row: Option<&User>, until: u64) -> bool {
        let mut registry = lock(&self.registry);
        let Some(logins) = registry.accounts.get_mut(account) else { return false };
        if logins.row.as_ref() != row {
            (logins.row, logins.checked) = (row.cloned(), 0);
        }
        let from = std::mem::replace(&mut logins.checked, until);
        let mut is_news = false;
        for (_, login) in logins.by_number.range(from..until) {
            login.apply(row);
            is_news = true;
        }
        is_news
    }
}

impl Authenticator {
    /// Polls for account changes forever. All threads take part, so one overloaded thread cannot delay a revocation.
    pub async fn poll_accounts(self: Arc<Authenticator>, handle: Handle) {
        loop {
            sleep(POLL_INTERVAL).await;
            if let Ok(mut refreshed) = self.logins.refreshed.try_lock()
                && refreshed.is_none_or(|began| began.elapsed() >= POLL_INTERVAL / 2)
            {
                *refreshed = self.read_accounts(&handle).await;
            }
        }
    }

    /// Applies all committed account changes now. Rows that cannot be read are left to the next poll.
    pub async fn refresh_accounts(&self, handle: &Handle) {
        let mut refreshed = self.logins.refreshed.lock().await;
        *refreshed = self.read_accounts(handle).await;
    }

    /// Returns the start time if every row could be read.
    async fn read_accounts(&self, handle: &Handle) -> Option<Instant> {
        let mut began = Some(Instant::now());
        let (accounts, until) = self.logins.snapshot();
        for batch in accounts.chunks(BATCH) {
            let rows = read_users(handle, batch).await.unwrap_or_else(|error| vec![Err(error); batch.len()]);
            for (account, row) in batch.iter().zip(rows) {
                match row {
                    Ok(row) => {
                        if self.logins.apply(account, row.as_ref(), until)
                            && let Some(user) = row
                        {
                            self.usage.share(account, user.limits);
                        }
                    }
                    Err(error) => {
                        tracing::debug!("cannot check user {account} for changes: {error}");
                        began = None;
                    }
                }
            }
        }
        began
    }
}

#[derive(Debug)]
struct Registration {
    registry: Arc<Mutex<Registry>>,
    number: u64,
    login: Arc<Login>,
}

impl Drop for Registration {
    fn drop(&mut self) {
        let account = lock(&self.login.state).user.account.clone();
        let mut registry = lock(&self.registry);
        if let Some(logins) = registry.accounts.get_mut(&account) {
            logins.by_number.remove(&self.number);
            if logins.by_number.is_empty() {
                registry.accounts.remove(&account);
            }
        }
    }
}

/// A connection's view of its account. The default never changes, for access that does not depend on `mysql.user`.
#[derive(Clone, Debug, Default)]
pub struct AccountWatch {
    registration: Option<Arc<Registration>>,
    seen: u64,
}

impl AccountWatch {
    fn login(&self) -> Option<&Login> {
        self.registration.as_ref().map(|registration| &*registration.login)
    }

    fn changed(&self) -> Option<&Login> {
        self.login().filter(|login| login.version.load(Ordering::Acquire) != self.seen)
    }

    /// Whether the account is unchanged since the login or the last [`AccountWatch::update`].
    pub fn is_current(&self) -> bool {
        self.changed().is_none()
    }

    /// Brings the grants of `identity` up to date. Returns whether it lost a privilege.
    ///
    /// # Errors
    /// [`ErrorCode::NotKnown`], on this and all later calls, once the login is no longer valid.
    pub fn update(&mut self, identity: &mut Identity) -> Result<bool, Error> {
        let Some(login) = self.changed() else { return Ok(false) };
        let state = lock(&login.state);
        if state.has_ended {
            return Err(state.error());
        }
        let before = std::mem::replace(&mut identity.grants, state.grants());
        let version = login.version.load(Ordering::Acquire);
        drop(state);
        self.seen = version;
        Ok(before.exceeds(&identity.grants))
    }

    /// Replaces the active roles.
    pub(crate) fn activate(&self, roles: RoleChoice, identity: &mut Identity) {
        if let Some(login) = self.login() {
            let mut state = lock(&login.state);
            state.active_roles = roles;
            identity.grants = state.grants();
        }
    }

    /// Waits until the connection has to close, and returns the reason.
    pub async fn ended(&self) -> Error {
        let Some(login) = self.login() else { return std::future::pending().await };
        let closed = login.closed.notified();
        if !lock(&login.state).must_close() {
            closed.await;
        }
        lock(&login.state).error()
    }

    /// The account as this node last saw it.
    pub(crate) fn user(&self) -> Option<User> {
        self.login().map(|login| lock(&login.state).user.clone())
    }

    /// Announces that this connection is altering an account, so that it survives a change of its own password.
    ///
    /// # Errors
    /// If another connection changed the credentials first. A stale login must not overwrite a password reset.
    pub(crate) fn announce(&self, before: &User, after: &User) -> Result<(), Error> {
        let Some(login) = self.login() else { return Ok(()) };
        let mut state = lock(&login.state);
        if state.user.account == before.account {
            if !state.is_valid_for(before) {
                return Err(state.error());
            }
            state.next_password = Some(after.password.clone());
        }
        Ok(())
    }

    /// Postpones closing the connection, so that a user who drops their own account gets the statement's result.
    pub(crate) fn keep_open(&self) -> KeepOpen<'_> {
        KeepOpen(self.login().inspect(|login| lock(&login.state).kept_open += 1))
    }
}

/// See [`AccountWatch::keep_open`].
pub(crate) struct KeepOpen<'w>(Option<&'w Login>);

impl Drop for KeepOpen<'_> {
    fn drop(&mut self) {
        if let Some(login) = self.0 {
            let mut state = lock(&login.state);
            state.kept_open -= 1;
            login.close_if_due(&state);
        }
    }
}

impl Watch for AccountWatch {
    fn update(&mut self, identity: &mut Identity) -> Result<bool, Error> {
        AccountWatch::update(self, identity)
    }

    fn activate(&mut self, roles: RoleChoice, identity: &mut Identity) {
        AccountWatch::activate(self, roles, identity);
    }

    fn user(&self) -> Option<User> {
        AccountWatch::user(self)
    }

    fn announce(&self, before: &User, after: &User) -> Result<(), Error> {
        AccountWatch::announce(self, before, after)
    }

    fn keep_open(&self) -> Box<dyn Guard + '_> {
        Box::new(AccountWatch::keep_open(self))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ann(password: &str) -> User {
        User {
            password: Some(StoredPassword::new(password.as_bytes())),
            ..User::new(Account::new("ann", "%"))
        }
    }

    fn poll(logins: &Logins, row: &User) {
        logins.apply(&row.account, Some(row), logins.snapshot().1);
    }

    fn has_ended(watch: &AccountWatch) -> bool {
        watch.clone().update(&mut Identity::root()).is_err()
    }

    #[test]
    fn logins_that_race_with_a_poll_are_judged_by_the_next_one() {
        let (logins, old, new) = (Logins::default(), ann("old"), ann("new"));
        let (_, until) = logins.snapshot();
        let fresh = logins.register(&new, false, None);
        logins.apply(&old.account, Some(&old), until);
        poll(&logins, &new);
        let stale = logins.register(&old, false, None);
        poll(&logins, &new);
        assert!(fresh.is_current() && has_ended(&stale));
        drop((fresh, stale));
        assert!(logins.snapshot().0.is_empty());
    }

    #[test]
    fn an_account_recreated_between_polls_is_another_account() {
        let logins = Logins::default();
        let watch = logins.register(&ann("same"), false, None);
        poll(&logins, &User { id: 7, ..ann("same") });
        assert!(has_ended(&watch));
    }

    #[test]
    fn requiring_tls_ends_only_plain_logins() {
        let logins = Logins::default();
        let [plain, encrypted] = [false, true].map(|tls| logins.register(&ann("a"), tls, None));
        poll(&logins, &User { require_tls: true, ..ann("a") });
        assert!(has_ended(&plain) && !has_ended(&encrypted));
    }

    #[test]
    fn a_stale_login_cannot_overwrite_a_password_reset() {
        let watch = Logins::default().register(&ann("old"), false, None);
        assert!(watch.announce(&ann("reset"), &ann("mine")).is_err());
        assert!(watch.announce(&ann("old"), &ann("mine")).is_ok());
    }
}
