//! How much of an API node a user may take: connections, memory of statements, and operations in a second, which wait their turn for a
//! while.

use std::{
    collections::BTreeMap,
    sync::{
        Arc, Mutex, PoisonError,
        atomic::{AtomicU32, Ordering},
    },
    time::{Duration, Instant},
};

use tokio::time::sleep;
use twofold_expr::budget::Allowance;
use twofold_proto::error::{Error, ErrorCode};
use twofold_sql_accounts::account::{Account, Limits};
use twofold_sql_runner::Quota;

use crate::memory::{self, Budget, Purpose};

/// The second that limits count.
const SECOND: Duration = Duration::from_secs(1);
/// How long an operation may wait for its turn.
const WAIT_MAX: Duration = Duration::from_secs(1);

/// Limits the working memory of this process: that of all SQL statements, Redis buffers and copies, and Lua scripts. 0 is no limit.
pub fn limit_statement_memory(bytes: usize) {
    memory::limit_working_memory(or_unlimited(bytes));
}

fn or_unlimited(limit: usize) -> usize {
    if limit == 0 { usize::MAX } else { limit }
}

/// What users who are limited take now, of all threads.
#[derive(Debug, Default)]
pub struct Usage(Mutex<BTreeMap<Account, Arc<Taken>>>);

/// What a user takes, and its limits as they were known last.
#[derive(Debug)]
struct Taken {
    connections: Budget,
    memory: Arc<memory::User>,
    most_operations: AtomicU32,
    /// When all operations that were let in would be through at the rate that is allowed.
    through: Mutex<Option<Instant>>,
}

/// A user's share of this process.
#[derive(Clone, Debug, Default)]
pub struct Share {
    taken: Option<Arc<Taken>>,
    /// `None` charges memory to the node itself.
    account: Option<Arc<memory::Account>>,
}

/// A connection of a user, until it is dropped.
#[derive(Debug, Default)]
pub struct Seat(Option<Arc<Taken>>);

impl Drop for Seat {
    fn drop(&mut self) {
        if let Some(taken) = &self.0 {
            taken.connections.release(1);
        }
    }
}

impl Usage {
    /// The share of a user, whose limits are these from now on, for all its connections.
    pub fn share(&self, account: &Account, limits: Limits) -> Share {
        let mut all = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        // Those who are gone have taken nothing for long.
        all.retain(|_, taken| Arc::strong_count(taken) > 1 || taken.is_busy());
        let taken = all.entry(account.clone()).or_insert_with(|| Arc::new(Taken::new(account))).clone();
        taken.connections.set_limit(or_unlimited(limits.connections as usize));
        taken.memory.quota.set_limit(or_unlimited((limits.memory as usize) << 20));
        taken.most_operations.store(limits.operations, Ordering::Relaxed);
        Share { taken: Some(taken), account: None }.on(&memory::own_account().connection)
    }
}

impl Taken {
    fn new(account: &Account) -> Taken {
        Taken {
            connections: Budget::default(),
            memory: Arc::new(memory::User { name: account.clone(), quota: Budget::default() }),
            most_operations: AtomicU32::new(0),
            through: Mutex::new(None),
        }
    }

    fn is_busy(&self) -> bool {
        let through = *self.through.lock().unwrap_or_else(PoisonError::into_inner);
        through.is_some_and(|through| through > Instant::now()) || Arc::strong_count(&self.memory) > 1
    }
}

impl Share {
    /// The same user's share, whose memory is charged to this connection.
    pub fn on(&self, connection: &Arc<memory::Connection>) -> Share {
        let account = connection.account(self.taken.as_ref().map(|taken| &taken.memory));
        Share { taken: self.taken.clone(), account: Some(account) }
    }

    /// The memory account that its requests are charged to.
    pub fn account(&self) -> &Arc<memory::Account> {
        self.account.as_ref().unwrap_or_else(|| memory::own_account())
    }

    /// Has one more connection.
    ///
    /// # Errors
    /// [`ErrorCode::TooMany`] if that is more than the user may have here.
    pub fn connect(&self) -> Result<Seat, Error> {
        let Some(taken) = &self.taken else { return Ok(Seat::default()) };
        match taken.connections.take(1) {
            true => Ok(Seat(Some(taken.clone()))),
            false => {
                let most = taken.connections.limit();
                let text = format!("the user has reached the limit of {most} connections to this API node");
                Err(Error::new(ErrorCode::TooMany, text))
            }
        }
    }

    /// What is taken of the operations, and how many there may be in a second, if that is limited.
    fn limited(&self) -> Option<(&Taken, u32)> {
        let taken = self.taken.as_deref()?;
        Some((taken, taken.most_operations.load(Ordering::Relaxed))).filter(|(_, most)| *most > 0)
    }

    /// The operations per second, if they are limited.
    pub fn rate(&self) -> Option<u32> {
        self.limited().map(|(_, most)| most)
    }

    /// Whether operations may have to wait.
    pub fn is_limited(&self) -> bool {
        self.limited().is_some()
    }

    /// Counts operations that do not wait: of who has locks, and is to end soon.
    pub fn spend(&self, operations: usize) {
        let Some((taken, most)) = self.limited() else { return };
        let mut through = taken.through.lock().unwrap_or_else(PoisonError::into_inner);
        let now = Instant::now();
        let begin = through.map_or(now, |through| through.max(now));
        *through = Some(begin + SECOND.mul_f64(operations as f64 / f64::from(most)));
    }

    /// How long it is until the turn of what is asked for now.
    ///
    /// # Errors
    /// [`ErrorCode::Overloaded`] if that is too long.
    pub fn wait(&self) -> Result<Duration, Error> {
        let Some((taken, most)) = self.limited() else { return Ok(Duration::ZERO) };
        let through = *taken.through.lock().unwrap_or_else(PoisonError::into_inner);
        let left =
            through.map_or(Duration::ZERO, |through| through.saturating_duration_since(Instant::now()));
        let wait = left.saturating_sub(SECOND);
        match wait > WAIT_MAX {
            true => {
                let text = format!(
                    "the user has exceeded the limit of {most} operations per second on this API node"
                );
                Err(Error::new(ErrorCode::Overloaded, text))
            }
            false => Ok(wait),
        }
    }

    /// Waits for the turn of so many operations. A second's worth is let in at once after a second of rest.
    ///
    /// # Errors
    /// [`ErrorCode::Overloaded`] if it is not their turn for long.
    pub async fn take(&self, operations: usize) -> Result<(), Error> {
        let wait = self.wait()?;
        self.spend(operations);
        if !wait.is_zero() {
            sleep(wait).await;
        }
        Ok(())
    }

    /// The same for those that others would have to wait with: they go on at once.
    ///
    /// # Errors
    /// As [`Share::take`].
    pub fn take_now(&self, operations: usize) -> Result<(), Error> {
        self.wait()?;
        self.spend(operations);
        Ok(())
    }
}

impl Allowance for Share {
    fn grant(&self, bytes: usize) -> Result<(), Error> {
        Ok(self.account().charge(Purpose::Statements, bytes)?)
    }

    fn give_back(&self, bytes: usize) {
        self.account().release(Purpose::Statements, bytes);
    }

    fn most(&self) -> usize {
        self.taken.as_deref().map_or(usize::MAX, |taken| taken.memory.quota.limit())
    }

    fn free(&self) -> usize {
        self.account().budgets(Purpose::Statements).map(Budget::free).min().unwrap_or(usize::MAX)
    }
}

impl Quota for Share {
    fn reserve_operation(&self) -> Result<Duration, Error> {
        self.wait().inspect(|_| self.spend(1))
    }

    fn spend_operation(&self) {
        self.spend(1);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn who_has_had_a_share_waits_and_then_is_refused() {
        let (usage, account) = (Usage::default(), Account::new("ann", "%"));
        let limits = Limits { connections: 2, operations: 1000, memory: 0 };
        let share = usage.share(&account, limits);
        let begin = Instant::now();
        share.take(900).await.unwrap();
        assert!(begin.elapsed() < Duration::from_millis(500), "a second's worth is let in at once");
        // The same user by another connection.
        let other = usage.share(&account, limits);
        other.take(300).await.unwrap();
        share.take(2500).await.unwrap();
        assert!(begin.elapsed() >= Duration::from_millis(200));
        assert_eq!(other.take(1).await.unwrap_err().code, ErrorCode::Overloaded);
        let seats = [share.connect().unwrap(), other.connect().unwrap()];
        assert_eq!(share.connect().unwrap_err().code, ErrorCode::TooMany);
        drop(seats);
        assert!(share.connect().is_ok());
        let free = usage.share(&Account::new("bob", "%"), Limits::default());
        free.take(usize::MAX).await.unwrap();
        assert!(free.take(1).await.is_ok() && free.connect().is_ok());
    }

    #[test]
    fn memory_is_of_all_connections_together() {
        let (usage, account) = (Usage::default(), Account::new("ann", "%"));
        let limits = Limits { memory: 3, ..Limits::default() };
        let [one, other] = [(); 2].map(|()| usage.share(&account, limits));
        one.grant(2 << 20).unwrap();
        assert_eq!(other.grant((1 << 20) + 1).unwrap_err().code, ErrorCode::Overloaded);
        assert_eq!(other.free(), 1 << 20);
        // With less than is taken already there is nothing left, and later there is.
        usage.share(&account, Limits { memory: 1, ..limits });
        assert_eq!((other.free(), other.grant(1).is_ok()), (0, false));
        one.give_back(2 << 20);
        other.grant(1 << 20).unwrap();
        let free = usage.share(&Account::new("bob", "%"), Limits::default());
        free.grant(1 << 40).unwrap();
        assert!(free.free() > 1 << 40);
    }
}
