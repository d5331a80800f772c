//! How much of an API node a user may take: connections, memory of statements, and operations in a second, which wait their turn for a
//! while.

use std::{
    collections::BTreeMap,
    sync::{
        Arc, Mutex, PoisonError,
        atomic::{AtomicU32, AtomicUsize, Ordering},
    },
    time::{Duration, Instant},
};

use tokio::time::sleep;
use twofold_apinode::sql::{
    account::{Account, Limits},
    budget::Allowance,
};
use twofold_proto::error::{Error, ErrorCode};

/// The second that limits count.
const SECOND: Duration = Duration::from_secs(1);
/// How long an operation may wait for its turn.
const WAIT_MAX: Duration = Duration::from_secs(1);

/// Bytes held by the statements of all users.
static STATEMENT_MEMORY: Bounded = Bounded { most: AtomicUsize::new(0), taken: AtomicUsize::new(0) };

/// Limits the bytes that all statements in this process hold together.
pub fn limit_statement_memory(bytes: usize) {
    STATEMENT_MEMORY.most.store(bytes, Ordering::Relaxed);
}

/// What users who are limited take now, of all threads.
#[derive(Debug, Default)]
pub struct Usage(Mutex<BTreeMap<Account, Arc<Taken>>>);

/// Something of which only so much may be taken at a time.
#[derive(Debug, Default)]
struct Bounded {
    /// 0 is no bound.
    most: AtomicUsize,
    taken: AtomicUsize,
}

impl Bounded {
    fn most(&self) -> usize {
        match self.most.load(Ordering::Relaxed) {
            0 => usize::MAX,
            most => most,
        }
    }

    /// Takes so much more, if it is there; else says how much there may be.
    fn take(&self, more: usize) -> Result<(), usize> {
        let most = self.most();
        let room = |taken: usize| taken.checked_add(more).filter(|taken| *taken <= most);
        self.taken.fetch_update(Ordering::Relaxed, Ordering::Relaxed, room).map(drop).map_err(|_| most)
    }

    fn free(&self) -> usize {
        self.most().saturating_sub(self.taken.load(Ordering::Relaxed))
    }

    fn give_back(&self, part: usize) {
        self.taken.fetch_sub(part, Ordering::Relaxed);
    }
}

/// What a user takes, and its limits as they were known last.
#[derive(Debug, Default)]
struct Taken {
    connections: Bounded,
    /// Bytes.
    memory: Bounded,
    most_operations: AtomicU32,
    /// When all operations that were let in would be through at the rate that is allowed.
    through: Mutex<Option<Instant>>,
}

/// A user's share of this process.
#[derive(Clone, Debug, Default)]
pub struct Share(Option<Arc<Taken>>);

/// A connection of a user, until it is dropped.
#[derive(Debug, Default)]
pub struct Seat(Option<Arc<Taken>>);

impl Drop for Seat {
    fn drop(&mut self) {
        if let Some(taken) = &self.0 {
            taken.connections.give_back(1);
        }
    }
}

impl Usage {
    /// The share of a user, whose limits are these from now on, for all its connections.
    pub fn share(&self, account: &Account, limits: Limits) -> Share {
        let mut all = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        // Those who are gone have taken nothing for long.
        all.retain(|_, taken| Arc::strong_count(taken) > 1 || taken.is_busy());
        let taken = all.entry(account.clone()).or_default().clone();
        taken.connections.most.store(limits.connections as usize, Ordering::Relaxed);
        taken.memory.most.store((limits.memory as usize) << 20, Ordering::Relaxed);
        taken.most_operations.store(limits.operations, Ordering::Relaxed);
        Share(Some(taken))
    }
}

impl Taken {
    fn is_busy(&self) -> bool {
        let through = *self.through.lock().unwrap_or_else(PoisonError::into_inner);
        through.is_some_and(|through| through > Instant::now())
    }
}

impl Share {
    /// Has one more connection.
    ///
    /// # Errors
    /// [`ErrorCode::TooMany`] if that is more than the user may have here.
    pub fn connect(&self) -> Result<Seat, Error> {
        let Some(taken) = &self.0 else { return Ok(Seat::default()) };
        match taken.connections.take(1) {
            Ok(()) => Ok(Seat(Some(taken.clone()))),
            Err(most) => {
                let text = format!("the user has reached the limit of {most} connections to this API node");
                Err(Error::new(ErrorCode::TooMany, text))
            }
        }
    }

    /// What is taken of the operations, and how many there may be in a second, if that is limited.
    fn limited(&self) -> Option<(&Taken, u32)> {
        let taken = self.0.as_deref()?;
        Some((taken, taken.most_operations.load(Ordering::Relaxed))).filter(|(_, most)| *most > 0)
    }

    /// The operations per second, if they are limited.
    pub(crate) fn rate(&self) -> Option<u32> {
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
    fn wait(&self) -> Result<Duration, Error> {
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
        STATEMENT_MEMORY.take(bytes).map_err(|most| {
            let text =
                format!("this API node's memory limit allows {} MiB for all statements together", most >> 20);
            Error::new(ErrorCode::Overloaded, text)
        })?;
        let Some(taken) = &self.0 else { return Ok(()) };
        taken.memory.take(bytes).map_err(|most| {
            STATEMENT_MEMORY.give_back(bytes);
            let most = most >> 20;
            let text = format!(
                "the user's statements exceed their total memory limit of {most} MiB on this API node"
            );
            Error::new(ErrorCode::Overloaded, text)
        })
    }

    fn give_back(&self, bytes: usize) {
        STATEMENT_MEMORY.give_back(bytes);
        if let Some(taken) = &self.0 {
            taken.memory.give_back(bytes);
        }
    }

    fn most(&self) -> usize {
        self.0.as_deref().map_or(usize::MAX, |taken| taken.memory.most())
    }

    fn free(&self) -> usize {
        self.0.as_deref().map_or(usize::MAX, |taken| taken.memory.free()).min(STATEMENT_MEMORY.free())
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
