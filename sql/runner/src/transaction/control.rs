//! Begins and ends a session's transactions, and the statements within them.

use twofold_expr::{
    error::{SqlError, codes},
    expression::{Context, Level},
};
use twofold_sql_bind::{Transaction, tree::Statement};
use twofold_sql_exec::{Entered, Written};
use twofold_sql_syntax::ast::Isolation;

use super::{
    Transactions,
    metadata_locks::Encoder,
    open::{Open, unknown_savepoint},
    table_locks::{conflicting_read_lock, has_active_locks},
};
use crate::context::SessionContext;
use twofold_cluster_client::request::{self, End};
use twofold_proto::{catalog::sql_profile::SqlProfile, ids::TableSet};

impl Transactions {
    /// Runs BEGIN, COMMIT, LOCK TABLES or another statement that controls transactions. `is_substatement` is whether a function or trigger does so.
    pub(crate) async fn control(
        &mut self,
        cx: &mut SessionContext,
        transaction: &Transaction,
        is_substatement: bool,
        context: &Context<'_>,
    ) -> Result<(), SqlError> {
        match transaction {
            Transaction::Begin { read_only, snapshot } => {
                self.commit_and_unlock(cx).await?;
                self.begin(cx, *read_only);
                if *snapshot {
                    Box::pin(self.begin_snapshot(cx, context)).await?;
                }
            }
            Transaction::Flush { resets_status } => {
                self.commit(cx).await?;
                if *resets_status {
                    cx.flushed_counts = Some(Box::new(cx.presence.counts()));
                }
            }
            Transaction::LockAllTables => {
                if cx.session.locked_tables {
                    return Err(has_active_locks());
                }
                self.commit(cx).await?;
                match self.locks.has_global_lock(cx) {
                    true => self.check_locks_held(cx)?,
                    false => Box::pin(self.locks.lock_all_tables(cx)).await?,
                }
            }
            // The global read lock already covers the tables.
            Transaction::LockTables | Transaction::LockBaseTables(_) if self.locks.has_global_lock(cx) => {
                if matches!(transaction, Transaction::LockBaseTables(all) if all.iter().any(|lock| lock.is_write))
                {
                    return Err(conflicting_read_lock());
                }
                self.commit(cx).await?;
            }
            Transaction::LockTables | Transaction::LockBaseTables(_) => {
                self.commit_and_unlock(cx).await?;
                if let Transaction::LockBaseTables(tables) = transaction {
                    Box::pin(self.locks.lock_tables(cx, tables)).await?;
                }
                cx.session.locked_tables = true;
            }
            Transaction::UnlockTables if cx.session.locked_tables => self.commit_and_unlock(cx).await?,
            // A snapshot that began under the global read lock outlasts it.
            Transaction::UnlockTables => Box::pin(self.locks.unlock_tables(cx)).await?,
            Transaction::Commit(completion) | Transaction::Rollback(completion) => {
                let chain = &(*completion == twofold_sql_syntax::ast::Completion::Chain);
                let end = if matches!(transaction, Transaction::Commit { .. }) {
                    End::Commit
                } else {
                    End::Rollback
                };
                if end == End::Commit && self.open.is_some() {
                    self.check_locks_held(cx)?;
                }
                let ended = self.open.as_ref().map(|open| (open.level, open.read_only));
                if let Some(open) = self.open.take() {
                    open.end(cx.handle(), end).await?;
                }
                match ended {
                    _ if !chain => (cx.session.next_isolation, cx.session.next_read_only) = (None, None),
                    Some((level, read_only)) => {
                        cx.session.next_isolation = Some(level);
                        self.open_transaction(cx, read_only);
                    }
                    None => self.begin(cx, None),
                }
            }
            Transaction::Savepoint(name) => {
                if !cx.session.autocommit && self.open.is_none() {
                    self.begin(cx, None);
                }
                if let Some(open) = &mut self.open {
                    open.savepoint(name.clone())?;
                }
            }
            Transaction::RollbackTo(name) => {
                let Some(open) = &mut self.open else { return Err(unknown_savepoint(name)) };
                let savepoint = open.take_savepoint(name, false)?;
                open.undo(cx.handle(), savepoint.position).await?;
                // The statement that has called a function or trigger still needs its tables.
                if cx.session.has_mysql_rules() && !is_substatement {
                    let encoder = Encoder { binding: self.metadata.binding, ..Encoder::default() };
                    Box::pin(open.release_after(cx.handle(), savepoint, encoder)).await;
                }
            }
            Transaction::Release(name) => match &mut self.open {
                Some(open) => drop(open.take_savepoint(name, true)?),
                None => return Err(unknown_savepoint(name)),
            },
        }
        Ok(())
    }

    /// Checks that the session still has its table locks, if it took any. Their loss rolls back the open transaction.
    pub(crate) fn check_locks_held(&mut self, cx: &SessionContext) -> Result<(), SqlError> {
        self.locks.check_held(cx).inspect_err(|_| self.open = None)
    }

    /// Checks that the table locks are held and allow this statement.
    pub(crate) fn check_table_locks(
        &mut self,
        cx: &SessionContext,
        statement: &Statement,
    ) -> Result<(), SqlError> {
        self.check_locks_held(cx)?;
        self.locks.check_allowed(cx, statement)
    }

    /// Commits the open transaction and releases the table locks, also if the commit fails.
    pub(crate) async fn commit_and_unlock(&mut self, cx: &mut SessionContext) -> Result<(), SqlError> {
        let held = if self.open.is_some() { self.check_locks_held(cx) } else { Ok(()) };
        let committed = self.commit(cx).await;
        let unlocked =
            if cx.session.locked_tables { Box::pin(self.locks.unlock_tables(cx)).await } else { Ok(()) };
        held.and(committed).and(unlocked)
    }

    /// WITH CONSISTENT SNAPSHOT, for the transaction that has just begun.
    async fn begin_snapshot(&mut self, cx: &SessionContext, context: &Context<'_>) -> Result<(), SqlError> {
        // Programs for the other profile begin their snapshots at its default level, READ COMMITTED.
        let is_innodb = cx.session.profile() == SqlProfile::Innodb;
        let applies = |open: &mut Open| match is_innodb {
            true => open.level == Isolation::RepeatableRead,
            false => open.read_only || open.level != Isolation::Serializable,
        };
        let Some(begun) = self.open.take_if(applies) else {
            self.open.iter_mut().for_each(|open| open.began_eagerly = true);
            let text = "InnoDB: WITH CONSISTENT SNAPSHOT was ignored because this phrase can only be used with \
                        REPEATABLE READ isolation level.";
            context.warnings.borrow_mut().push(Level::Warning, SqlError::new(codes::SNAPSHOT_IGNORED, text));
            return Ok(());
        };
        self.open = Some(self.new_transaction(cx, begun.level, begun.read_only, true));
        begun.end(cx.handle(), End::Rollback).await?;
        if let Err(failure) = self.open_snapshot(cx, TableSet::ALL).await {
            self.open = None;
            return Err(failure.into());
        }
        Ok(())
    }

    pub(crate) fn begin(&mut self, cx: &mut SessionContext, read_only: Option<bool>) {
        let next = cx.session.next_read_only.take();
        let read_only = read_only.or(next).unwrap_or(cx.session.read_only);
        self.open_transaction(cx, read_only);
    }

    fn open_transaction(&mut self, cx: &mut SessionContext, read_only: bool) {
        let level = self.next_isolation(cx);
        cx.session.next_isolation = None;
        let reads_snapshot =
            level == Isolation::RepeatableRead && (read_only || cx.session.is_repeatable_read_snapshot());
        self.open = Some(self.new_transaction(cx, level, read_only, reads_snapshot));
    }

    fn new_transaction(
        &self,
        cx: &SessionContext,
        level: Isolation,
        read_only: bool,
        reads_snapshot: bool,
    ) -> Open {
        let isolation = match reads_snapshot || level.is_read_committed() {
            true => request::Isolation::ReadCommitted,
            false => request::Isolation::Serializable,
        };
        let mut open = Open::new(cx.handle(), isolation, read_only, cx.session.durability, cx.deadline);
        (open.level, open.reads_snapshot) = (level, reads_snapshot);
        open
    }

    /// Commits what is open.
    pub(crate) async fn commit(&mut self, cx: &SessionContext) -> Result<(), SqlError> {
        match self.open.take() {
            Some(open) => Ok(open.end(cx.handle(), End::Commit).await?),
            None => Ok(()),
        }
    }

    /// A statement uses tables: where statements are no transactions of their own, one begins with the first.
    pub(crate) fn touch(&mut self, cx: &mut SessionContext, writes: bool) -> Result<(), SqlError> {
        if self.open.is_none() && !cx.session.autocommit {
            self.begin(cx, None);
        }
        if writes { self.check_writable(cx) } else { Ok(()) }
    }

    /// Whether the open transaction, or else the next one, may only read.
    pub(crate) fn is_read_only(&self, cx: &SessionContext) -> bool {
        let open = self.open.as_ref().map(|open| open.read_only);
        open.or(cx.session.next_read_only).unwrap_or(cx.session.read_only)
    }

    pub(crate) fn check_writable(&self, cx: &SessionContext) -> Result<(), SqlError> {
        if self.is_read_only(cx) {
            let text = "Cannot execute statement in a READ ONLY transaction.";
            return Err(SqlError::new(codes::READ_ONLY_TRANSACTION, text));
        }
        Ok(())
    }

    /// A statement of several steps: where no transaction is open it has one of its own. To be followed by `leave`.
    pub(crate) fn enter(&mut self, cx: &mut SessionContext) -> Entered {
        match &self.open {
            Some(open) => Entered { own: false, from: open.position() },
            None => {
                self.statement_level = cx.session.next_isolation.or(self.statement_level);
                self.open_transaction(cx, self.is_read_only(cx));
                if let Some(age) = self.lost_age.take() {
                    self.set_age(Some(age));
                }
                Entered::OWN
            }
        }
    }

    /// Like [`Transactions::enter`], for a single statement. Its own transaction need not remember the keys that it writes, unless
    /// stored programs could read them.
    pub(crate) fn enter_statement(&mut self, cx: &mut SessionContext, runs_programs: bool) -> Entered {
        let entered = self.enter(cx);
        if let Some(open) = self.open.as_mut().filter(|_| entered.own && !runs_programs) {
            (open.written, open.is_statement) = (Written::tables_only(), true);
        }
        entered
    }

    pub(crate) async fn end_statement(
        &mut self,
        cx: &SessionContext,
        entered: Entered,
        succeeded: bool,
    ) -> Result<(), SqlError> {
        let over = self.open.as_ref().is_none_or(Open::has_ended);
        match succeeded {
            _ if over => self.open = None,
            true if entered.own => {
                cx.presence.check().inspect_err(|_| self.open = None)?;
                self.commit(cx).await?
            }
            // To drop it rolls it back.
            false if entered.own => self.open = None,
            true => {}
            false => {
                if let Some(open) = &mut self.open {
                    let undone = open.undo(cx.handle(), entered.from).await;
                    // A part of a statement must not be committed.
                    if undone.is_err() || open.has_ended() {
                        self.open = None;
                    }
                    undone?;
                }
            }
        }
        Ok(())
    }

    /// Begins a transaction for one query, which reads a snapshot.
    pub(crate) fn enter_snapshot_query(&mut self, cx: &SessionContext) -> Entered {
        self.open = Some(self.new_transaction(cx, self.next_isolation(cx), self.is_read_only(cx), true));
        Entered::OWN
    }

    /// Rolls back the open transaction, and waits until its locks are released.
    pub(crate) async fn roll_back(&mut self, cx: &SessionContext) {
        if let Some(open) = self.open.take() {
            // It has ended even if this fails.
            _ = open.end(cx.handle(), End::Rollback).await;
        }
    }
}
