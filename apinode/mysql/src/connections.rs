//! The connections of this process: what SHOW PROCESSLIST tells, and what KILL ends.

use std::{
    collections::BTreeMap,
    future::poll_fn,
    net::SocketAddr,
    pin::pin,
    sync::{
        Arc, Mutex, OnceLock,
        atomic::{AtomicBool, AtomicU32, Ordering},
    },
    task::{Poll, Waker},
};

use tokio::sync::Notify;
use twofold_apinode_common::{auth::logins::Disconnect, durations::Slow, host, lock};
use twofold_expr::{
    error::{SqlError, codes},
    expression::function::Host,
    value::Datum,
};
use twofold_proto::{
    error::{Error, ErrorCode},
    ids::CONNECTION_IDS_PER_NODE,
    time::Time,
};
use twofold_runtime::{audit, clock::Clock};
use twofold_sql_accounts::{
    account::{Account, Identity},
    privilege::Privilege,
};
use twofold_sql_bind::system::lock_waits::Client;
use twofold_sql_runner::Audited;

use super::host::Process;

/// Bytes of a statement's text that are kept while it runs, and characters of it that are shown unless all is asked for.
const TEXT_MAX: usize = 4096;
const TEXT_SHOWN: usize = 100;
/// Bytes of it in `twofold.lock_waits`, for which each API node reports all its open transactions.
const TEXT_SENT: usize = 1024;

/// All of them, by number.
#[derive(Debug, Default)]
pub struct Connections {
    last: AtomicU32,
    open: Mutex<BTreeMap<u32, Arc<Presence>>>,
}

/// The sessions beyond the memory's capacity that gRPC and HTTP admit for KILL. The MySQL protocol admits twice as many.
pub const SPARE_SESSIONS: usize = 16;

/// A connection, as others see it.
#[derive(Debug)]
pub struct Presence {
    /// The ID of the connection.
    pub number: u32,
    peer: Option<SocketAddr>,
    /// The name in the certificate of a gRPC or HTTP client, which the audit log shows instead of `root`.
    pub certificate: OnceLock<String>,
    ended: Notify,
    is_ended: AtomicBool,
    interrupted: AtomicBool,
    doing: Mutex<Doing>,
}

#[derive(Debug)]
struct Doing {
    account: Option<Account>,
    database: Option<String>,
    command: &'static str,
    since: Time,
    text: String,
    /// The progress of a long schema change.
    state: String,
}

impl Doing {
    fn user(&self) -> &str {
        self.account.as_ref().map_or("unauthenticated user", |account| &account.user)
    }

    /// Whether `identity` owns the connection or has PROCESS. The same name at another host is another account.
    fn is_visible_to(&self, identity: &Identity) -> bool {
        identity.grants.has(Privilege::Process) || self.account.as_ref() == Some(&identity.account)
    }
}

pub(super) fn unknown(number: u64) -> SqlError {
    SqlError::new(codes::NO_SUCH_CONNECTION, format!("Unknown thread id: {number}"))
}

pub(super) fn not_owner(number: u64) -> SqlError {
    SqlError::new(codes::NOT_OWNER, format!("You are not owner of thread {number}"))
}

/// A connection's place among the others, until it is dropped.
#[derive(Debug)]
pub struct Place<'c> {
    among: &'c Connections,
    /// What other sessions see of it.
    pub presence: Arc<Presence>,
}

impl Drop for Place<'_> {
    fn drop(&mut self) {
        lock(&self.among.open).remove(&self.presence.number);
    }
}

impl Connections {
    /// The number of connections that are not idle.
    pub fn running(&self) -> usize {
        lock(&self.open).values().filter(|presence| lock(&presence.doing).command != "Sleep").count()
    }

    /// A connection has come.
    pub fn enter(&self, peer: Option<SocketAddr>) -> Place<'_> {
        let mut open = lock(&self.open);
        // Numbers that are in use are passed over when they come round again.
        let number = loop {
            let count = self.last.fetch_add(1, Ordering::Relaxed) % (CONNECTION_IDS_PER_NODE - 1) + 1;
            let number = u32::from(Process.node_id()) * CONNECTION_IDS_PER_NODE + count;
            if !open.contains_key(&number) {
                break number;
            }
        };
        let presence = Arc::new(Presence::new(number, peer));
        open.insert(number, presence.clone());
        Place { among: self, presence }
    }

    /// Refuses a new session if the open ones, itself included, exceed the node's memory by more than `spare` sessions.
    pub fn check_count(&self, spare: usize) -> Result<(), Error> {
        let most = twofold_apinode_common::memory::sessions_max();
        if lock(&self.open).len() > most + spare {
            let text = format!("this API node's memory limit allows {most} SQL sessions");
            return Err(Error::new(ErrorCode::Overloaded, text));
        }
        Ok(())
    }

    /// Ends a connection, or its statement alone. With an `owner`, it must be that account's.
    ///
    /// # Errors
    /// 1094 if there is none, 1095 if it is somebody else's.
    pub fn kill(&self, number: u64, statement_alone: bool, owner: Option<&Account>) -> Result<(), SqlError> {
        let found = u32::try_from(number).ok().and_then(|number| lock(&self.open).get(&number).cloned());
        let presence = found.ok_or_else(|| unknown(number))?;
        if owner.is_some() && lock(&presence.doing).account.as_ref() != owner {
            return Err(not_owner(number));
        }
        presence.interrupted.store(true, Ordering::Relaxed);
        if !statement_alone {
            presence.end();
        }
        Ok(())
    }

    /// Those that this user may see, as SHOW PROCESSLIST has them.
    pub fn told(&self, to: &Identity, full: bool) -> Vec<Vec<Datum>> {
        let shown = if full { TEXT_MAX } else { TEXT_SHOWN };
        let text = |text: &str| Datum::Text(text.chars().take(shown).collect());
        let row = |presence: &Presence| {
            let doing = lock(&presence.doing);
            doing.is_visible_to(to).then(|| {
                vec![
                    Datum::UInt(presence.number.into()),
                    doing.user().into(),
                    presence
                        .peer
                        .map_or(Datum::Null, |peer| Datum::Text(format!("{}:{}", host(peer), peer.port()))),
                    doing.database.as_deref().map_or(Datum::Null, Datum::from),
                    doing.command.into(),
                    Datum::Int(Clock.now().since(doing.since).as_secs() as i64),
                    doing.state.as_str().into(),
                    if doing.text.is_empty() { Datum::Null } else { text(&doing.text) },
                ]
            })
        };
        lock(&self.open).values().filter_map(|presence| row(presence)).collect()
    }
}

impl Disconnect for Presence {
    fn disconnect(&self) {
        self.end();
    }
}

impl Presence {
    fn new(number: u32, peer: Option<SocketAddr>) -> Presence {
        let doing = Doing {
            account: None,
            database: None,
            command: "Connect",
            since: Clock.now(),
            text: String::new(),
            state: String::new(),
        };
        Presence {
            number,
            peer,
            certificate: OnceLock::new(),
            ended: Notify::new(),
            is_ended: AtomicBool::new(false),
            interrupted: AtomicBool::new(false),
            doing: Mutex::new(doing),
        }
    }

    /// Whose it is now.
    pub fn is_of(&self, account: &Account) {
        lock(&self.doing).account = Some(account.clone());
    }

    /// It runs a statement, since then.
    pub fn begins(&self, since: Time, command: &'static str, database: &Option<String>, text: &str) {
        self.interrupted.store(false, Ordering::Relaxed);
        let mut doing = lock(&self.doing);
        (doing.command, doing.since) = (command, since);
        if doing.database != *database {
            doing.database.clone_from(database);
        }
        doing.text.clear();
        doing.text.push_str(&text[..text.floor_char_boundary(TEXT_MAX)]);
    }

    /// Sets the state that SHOW PROCESSLIST shows.
    pub fn set_state(&self, state: String) {
        lock(&self.doing).state = state;
    }

    /// Writes a statement of this connection to the audit log.
    pub fn audit(&self, audited: &Audited, database: Option<&str>, error: Option<&str>) {
        let user = lock(&self.doing).account.as_ref().map(Account::plain);
        audit::Entry {
            event: audited.event,
            protocol: "SQL",
            user: self.certificate.get().or(user.as_ref()).map(String::as_str),
            peer: self.peer,
            connection: Some(self.number.into()),
            database,
            text: Some(&audited.text),
            error,
        }
        .write();
    }

    /// What `twofold.lock_waits` shows of it.
    pub fn client(&self) -> Client {
        let doing = lock(&self.doing);
        let text = &doing.text[..doing.text.floor_char_boundary(TEXT_SENT)];
        Client {
            connection: Some(self.number),
            user: Some(doing.user().into()),
            seconds: Some(Clock.now().since(doing.since).as_secs()),
            statement: (!text.is_empty()).then(|| text.into()),
            ..Client::default()
        }
    }

    /// Its user and address, for the slow log.
    pub fn slow(&self) -> Slow {
        Slow { user: Some(lock(&self.doing).user().into()), peer: self.peer, ..Slow::default() }
    }

    /// It waits for its client.
    pub fn rests(&self, database: &Option<String>) {
        let mut doing = lock(&self.doing);
        (doing.command, doing.since) = ("Sleep", Clock.now());
        if doing.database != *database {
            doing.database.clone_from(database);
        }
        doing.text.clear();
    }

    /// To be asked between the steps of a statement.
    ///
    /// # Errors
    /// 1317 if it was killed.
    pub fn check(&self) -> Result<(), SqlError> {
        match self.interrupted.load(Ordering::Relaxed) {
            true => Err(SqlError::new(codes::INTERRUPTED, "Query execution was interrupted")),
            false => Ok(()),
        }
    }

    /// Closes the connection, which rolls its transaction back.
    pub fn end(&self) {
        self.is_ended.store(true, Ordering::Release);
        self.ended.notify_one();
    }

    /// Never returns if the connection was killed. Call it before each request: a task whose next request has already arrived does not
    /// yield, and so would not notice [`Presence::ended`].
    pub async fn stop_if_ended(&self) {
        if self.is_ended.load(Ordering::Acquire) {
            std::future::pending().await
        }
    }

    /// Waits until the connection is killed.
    pub async fn ended(&self) {
        // The connection's task polls this at each of its wake-ups, and `Notified` would take a lock each time.
        let (mut notified, mut registered) = (pin!(self.ended.notified()), None::<Waker>);
        poll_fn(|task| {
            if self.is_ended.load(Ordering::Acquire) {
                return Poll::Ready(());
            }
            if registered.as_ref().is_some_and(|waker| waker.will_wake(task.waker())) {
                return Poll::Pending;
            }
            registered = Some(task.waker().clone());
            notified.as_mut().poll(task)
        })
        .await
    }
}
