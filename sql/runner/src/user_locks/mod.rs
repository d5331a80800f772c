//! Cluster-wide GET_LOCK and its relatives. See `docs/reference/sql-locks.md`.
//!
//! A lock is a row with an expiry time ([`rows`]), not a transaction's row lock, so it survives a data node's failure.
//! Its session renews it ([`leases`]), and is closed if that fails for too long.

mod leases;
mod owner;
mod rows;

use std::{rc::Rc, time::Duration};

use twofold_expr::{
    error::{SqlError, codes},
    expression::{
        Context,
        user_lock::{Calls, Request},
    },
    value::Datum,
};
use twofold_proto::error::{Error, ErrorClass, ErrorCode};
use twofold_proto::ids::NodeId;
use twofold_sql_exec::statement::Compiled;

pub(crate) use self::owner::OwnerLease;
use self::{
    leases::Leases,
    rows::{LockRows, Owner, Wait},
};
use super::{Outcome, Output, Runner, Stop};

/// The most names that one session can hold.
const LOCKS_MAX: usize = 1024;
/// A waiting session tries again after an eighth of the time that it has waited, within these bounds.
const PAUSE_MIN: Duration = Duration::from_millis(1);
const PAUSE_MAX: Duration = Duration::from_millis(100);
/// How long a session waits before it looks for a deadlock.
const DEADLOCK_AFTER: Duration = Duration::from_millis(20);
/// The most other sessions in a deadlock that is detected.
const CYCLE_MAX: usize = 32;
/// Added to the ID of another process's connection if it could equal the caller's CONNECTION_ID(): that of an earlier incarnation of
/// this API node, or of a node of release 0.1.1.
const REMOTE_CONNECTION: u64 = 1 << 32;

/// A session's user locks. Dropping this releases them.
#[derive(Default)]
pub(crate) struct UserLocks(Option<Rc<Leases>>);

impl UserLocks {
    /// Fails, and closes the connection, if a lock may have passed to another session.
    pub fn check(&self) -> Result<(), SqlError> {
        if self.0.as_ref().is_none_or(|leases| leases.verify()) {
            return Ok(());
        }
        let text = "The connection is closed because the lease of one of its user-level locks was lost";
        Err(SqlError::new(codes::INTERRUPTED, text))
    }
}

impl Drop for UserLocks {
    fn drop(&mut self) {
        if let Some(leases) = &self.0 {
            leases.close();
        }
    }
}

/// The usual numbers for these errors would tell the client that its transaction was rolled back.
fn unavailable(error: Error) -> SqlError {
    match error.code.class() {
        ErrorClass::Permanent => error.into(),
        _ if error.code == ErrorCode::TableFull => error.into(),
        _ => SqlError::new(codes::TEMPORARY, error.to_string()),
    }
}

impl Runner {
    /// Finishes a statement whose evaluation has stopped at a lock function: performs each call, and evaluates again.
    pub(crate) async fn answer_lock_calls(
        &mut self,
        calls: &Calls,
        mut result: Result<Outcome, Stop>,
        statement: &Compiled,
        context: &Context<'_>,
        output: &mut Output<'_>,
    ) -> Result<Outcome, Stop> {
        while let Some(request) = calls.pending() {
            // The statement has at most one row, so nothing has been sent before its last call.
            output.rewind();
            context.warnings.take();
            context.assign_id(None);
            calls.answer(self.perform_lock_call(request).await?);
            result = self.dispatch(statement, context, output).await;
        }
        result
    }

    /// Releases all of the session's locks, and returns how often they were acquired.
    pub(crate) async fn release_user_locks(&mut self) -> u64 {
        let Some((count, locks)) = self.user_locks.0.as_ref().map(|leases| leases.leave_all()) else {
            return 0;
        };
        if !locks.is_empty()
            && let Ok(rows) = LockRows::open(self.handle()).await
        {
            rows.release(&locks).await;
        }
        count
    }

    pub(super) async fn perform_lock_call(&mut self, request: Request) -> Result<Datum, SqlError> {
        self.programs.side_effects += u64::from(!matches!(request, Request::Sleep(_)));
        self.user_locks.check()?;
        match request {
            Request::ReleaseAll => return Ok(Datum::UInt(self.release_user_locks().await)),
            Request::Sleep(duration) => return self.sleep(duration).await.map(|()| Datum::Int(0)),
            _ => {}
        }
        let rows = LockRows::open(self.handle()).await?;
        let leases = self.user_locks.0.clone().unwrap_or_else(|| Rc::new(Leases::new(self)));
        self.user_locks.0 = Some(leases.clone());
        let owner = async |name: &str| {
            rows.holder(name).await.map(|row| row.map(|row| row.owner)).map_err(unavailable)
        };
        Ok(match request {
            Request::Get(name, _) if leases.reenter(&name) => Datum::Int(1),
            Request::Get(name, timeout) => {
                Datum::Int(self.acquire(&rows, &leases, &name, timeout).await?.into())
            }
            Request::Release(name) if leases.holds(&name) => {
                rows.release(leases.leave(&name).as_slice()).await;
                Datum::Int(1)
            }
            Request::Release(name) => owner(&name).await?.map_or(Datum::Null, |_| Datum::Int(0)),
            Request::IsFree(name) => Datum::Int(owner(&name).await?.is_none().into()),
            Request::IsUsed(name) => owner(&name).await?.map_or(Datum::Null, |owner| {
                let (node, own) =
                    (NodeId::of_connection(owner.connection), NodeId::of_connection(self.session.connection));
                let is_unique =
                    owner.process == self.thread.node.process || ![NodeId(0), own].contains(&node);
                let offset = if is_unique { 0 } else { REMOTE_CONNECTION };
                Datum::UInt(offset + u64::from(owner.connection))
            }),
            Request::ReleaseAll | Request::Sleep(_) => unreachable!("handled above"),
        })
    }

    /// Waits in short steps, so that KILL and `max_execution_time` take effect.
    async fn sleep(&mut self, duration: Duration) -> Result<(), SqlError> {
        let began = self.handle().now();
        while let Some(left) =
            duration.checked_sub(self.handle().elapsed(began)).filter(|left| !left.is_zero())
        {
            self.handle().sleep(left.min(PAUSE_MAX)).await;
            self.breathe().await?;
        }
        Ok(())
    }

    /// Acquires a lock that the session does not hold. Returns false after `timeout`.
    async fn acquire(
        &mut self,
        rows: &LockRows,
        leases: &Rc<Leases>,
        name: &str,
        timeout: Option<Duration>,
    ) -> Result<bool, SqlError> {
        if leases.count() >= LOCKS_MAX {
            let text = format!("A session can hold at most {LOCKS_MAX} user-level locks");
            return Err(SqlError::new(codes::UNKNOWN_ERROR, text));
        }
        let token = self.handle().entropy();
        leases.begin(rows, name, token);
        let result = self.wait_for_lock(rows, leases, name, token, timeout).await;
        if result != Ok(true) {
            let lock = leases.leave(name);
            // An error may have come after a write with an unknown outcome.
            if result.is_err() {
                rows.release(lock.as_slice()).await;
            }
        }
        if leases.wait.take().is_some() {
            leases.renew(rows).await;
        }
        result
    }

    async fn wait_for_lock(
        &mut self,
        rows: &LockRows,
        leases: &Leases,
        name: &str,
        token: u64,
        timeout: Option<Duration>,
    ) -> Result<bool, SqlError> {
        let owner = Owner { process: self.thread.node.process, connection: self.presence.number() };
        let wait_id = self.handle().cluster_time().0 << 20 | token >> 44;
        let (began, holds_others) = (self.handle().now(), leases.count() > 1);
        let mut suspected = None;
        loop {
            let sent = self.handle().now();
            let taken = rows.take(name, token, owner, rows::LEASE).await;
            let left =
                timeout.map_or(Duration::MAX, |timeout| timeout.saturating_sub(self.handle().elapsed(began)));
            match taken {
                // The write was so slow that little of the lease is left, so it is repeated.
                Ok(true) if self.handle().elapsed(sent) > rows::LEASE / 2 => {}
                Ok(true) => {
                    leases.confirm(name, sent);
                    return Ok(true);
                }
                Ok(false) if left.is_zero() => return Ok(false),
                Ok(false) => {}
                Err(error) if left.is_zero() || is_lasting(&error) => return Err(unavailable(error)),
                Err(_) => {}
            }
            if holds_others && self.handle().elapsed(began) >= DEADLOCK_AFTER {
                if leases.wait.replace(Some(Wait { name: name.to_owned(), id: wait_id })).is_none() {
                    leases.renew(rows).await;
                }
                // The rows are read one at a time. Waits that appear in two passes have existed at the same moment.
                let cycle = find_cycle(rows, leases, name).await;
                // Of the sessions in a cycle, only the one that began to wait last gives up.
                if cycle == suspected && cycle.as_ref().is_some_and(|ids| ids.iter().all(|id| *id < wait_id))
                {
                    let text = "Deadlock found when trying to get user-level lock; try rolling back \
                                transaction/releasing locks and restarting lock acquisition.";
                    return Err(SqlError::new(codes::USER_LOCK_DEADLOCK, text));
                }
                suspected = cycle;
            }
            self.handle()
                .sleep((self.handle().elapsed(began) / 8).clamp(PAUSE_MIN, PAUSE_MAX).min(left))
                .await;
            self.breathe().await?;
        }
    }
}

/// Whether waiting is unlikely to end this error.
fn is_lasting(error: &Error) -> bool {
    error.code.class() == ErrorClass::Permanent
        || matches!(error.code, ErrorCode::TableFull | ErrorCode::Stopping)
}

/// Follows the waits that start at the holder of `name`. Returns their IDs if they lead to a lock of this session.
async fn find_cycle(rows: &LockRows, leases: &Leases, name: &str) -> Option<Vec<u64>> {
    let (mut name, mut ids) = (name.to_owned(), Vec::new());
    while ids.len() < CYCLE_MAX {
        let wait = rows.holder(&name).await.ok()??.wait.filter(|wait| !ids.contains(&wait.id))?;
        ids.push(wait.id);
        if leases.holds(&wait.name) {
            return Some(ids);
        }
        name = wait.name;
    }
    None
}
