//! Begins and ends a session's transactions, and the statements within them.

use twofold_expr::{
    error::{SqlError, codes},
    expression::{Context, Level},
};
use twofold_sql_bind::Transaction;
use twofold_sql_exec::{Entered, Written};
use twofold_sql_syntax::ast::Isolation;

use super::{
    metadata_locks::Encoder,
    open::{Open, unknown_savepoint},
};
use crate::{Runner, Stop, table_locks::conflicting_read_lock};
use twofold_cluster_client::request::{self, End};
use twofold_proto::{catalog::sql_profile::SqlProfile, ids::TableSet};

impl Runner {
    /// Runs BEGIN, COMMIT, LOCK TABLES or another statement that controls transactions.
    pub(crate) async fn control(
        &mut self,
        transaction: &Transaction,
        context: &Context<'_>,
    ) -> Result<(), SqlError> {
        match transaction {
            Transaction::Begin { read_only, snapshot } => {
                self.commit_and_unlock().await?;
                self.begin(*read_only);
                if *snapshot {
                    Box::pin(self.begin_snapshot(context)).await?;
                }
            }
            Transaction::Flush { resets_status } => {
                self.commit().await?;
                if *resets_status {
                    self.flushed_counts = Some(Box::new(self.presence.counts()));
                }
            }
            Transaction::LockAllTables => Box::pin(self.lock_all_tables()).await?,
            // The global read lock already covers the tables.
            Transaction::LockTables | Transaction::LockBaseTables(_) if self.has_global_lock() => {
                if matches!(transaction, Transaction::LockBaseTables(all) if all.iter().any(|lock| lock.is_write))
                {
                    return Err(conflicting_read_lock());
                }
                self.commit().await?;
            }
            Transaction::LockTables | Transaction::LockBaseTables(_) => {
                self.commit_and_unlock().await?;
                if let Transaction::LockBaseTables(tables) = transaction {
                    Box::pin(self.lock_tables(tables)).await?;
                }
                self.session.locked_tables = true;
            }
            Transaction::UnlockTables if self.session.locked_tables => self.commit_and_unlock().await?,
            // A snapshot that began under the global read lock outlasts it.
            Transaction::UnlockTables => Box::pin(self.unlock_tables()).await?,
            Transaction::Commit(completion) | Transaction::Rollback(completion) => {
                let chain = &(*completion == twofold_sql_syntax::ast::Completion::Chain);
                let end = if matches!(transaction, Transaction::Commit { .. }) {
                    End::Commit
                } else {
                    End::Rollback
                };
                if end == End::Commit && self.transaction.open.is_some() {
                    self.check_locks_held()?;
                }
                let ended = self.transaction.open.as_ref().map(|open| (open.level, open.read_only));
                if let Some(open) = self.transaction.open.take() {
                    open.end(&self.handle, end).await?;
                }
                match ended {
                    _ if !chain => (self.session.next_isolation, self.session.next_read_only) = (None, None),
                    Some((level, read_only)) => {
                        self.session.next_isolation = Some(level);
                        self.open_transaction(read_only);
                    }
                    None => self.begin(None),
                }
            }
            Transaction::Savepoint(name) => {
                if !self.session.autocommit && self.transaction.open.is_none() {
                    self.begin(None);
                }
                if let Some(open) = &mut self.transaction.open {
                    open.savepoint(name.clone())?;
                }
            }
            Transaction::RollbackTo(name) => {
                let Some(open) = &mut self.transaction.open else { return Err(unknown_savepoint(name)) };
                let savepoint = open.take_savepoint(name, false)?;
                open.undo(&self.handle, savepoint.position).await?;
                // The statement that has called a function or trigger still needs its tables.
                if self.session.has_mysql_rules() && self.programs.frozen_now.is_none() {
                    let encoder = Encoder { binding: self.metadata.binding, ..Encoder::default() };
                    Box::pin(open.release_after(&self.handle, savepoint, encoder)).await;
                }
            }
            Transaction::Release(name) => match &mut self.transaction.open {
                Some(open) => drop(open.take_savepoint(name, true)?),
                None => return Err(unknown_savepoint(name)),
            },
        }
        Ok(())
    }

    /// Commits the open transaction and releases the table locks, also if the commit fails.
    pub(crate) async fn commit_and_unlock(&mut self) -> Result<(), SqlError> {
        let held = if self.transaction.open.is_some() { self.check_locks_held() } else { Ok(()) };
        let committed = self.commit().await;
        let unlocked = if self.session.locked_tables { Box::pin(self.unlock_tables()).await } else { Ok(()) };
        held.and(committed).and(unlocked)
    }

    /// WITH CONSISTENT SNAPSHOT, for the transaction that has just begun.
    async fn begin_snapshot(&mut self, context: &Context<'_>) -> Result<(), SqlError> {
        // Programs for the other profile begin their snapshots at its default level, READ COMMITTED.
        let is_innodb = self.session.profile() == SqlProfile::Innodb;
        let applies = |open: &mut Open| match is_innodb {
            true => open.level == Isolation::RepeatableRead,
            false => open.read_only || open.level != Isolation::Serializable,
        };
        let Some(begun) = self.transaction.open.take_if(applies) else {
            self.transaction.open.iter_mut().for_each(|open| open.began_eagerly = true);
            let text = "InnoDB: WITH CONSISTENT SNAPSHOT was ignored because this phrase can only be used with \
                        REPEATABLE READ isolation level.";
            context.warnings.borrow_mut().push(Level::Warning, SqlError::new(codes::SNAPSHOT_IGNORED, text));
            return Ok(());
        };
        self.transaction.open = Some(self.new_transaction(begun.level, begun.read_only, true));
        begun.end(self.handle(), End::Rollback).await?;
        if let Err(failure) = self.open_snapshot(TableSet::ALL).await {
            self.transaction.open = None;
            return Err(failure.into());
        }
        Ok(())
    }

    pub(crate) fn begin(&mut self, read_only: Option<bool>) {
        let next = self.session.next_read_only.take();
        let read_only = read_only.or(next).unwrap_or(self.session.read_only);
        self.open_transaction(read_only);
    }

    fn open_transaction(&mut self, read_only: bool) {
        let level = self.next_isolation();
        self.session.next_isolation = None;
        let reads_snapshot =
            level == Isolation::RepeatableRead && (read_only || self.session.is_repeatable_read_snapshot());
        self.transaction.open = Some(self.new_transaction(level, read_only, reads_snapshot));
    }

    fn new_transaction(&self, level: Isolation, read_only: bool, reads_snapshot: bool) -> Open {
        let isolation = match reads_snapshot || level.is_read_committed() {
            true => request::Isolation::ReadCommitted,
            false => request::Isolation::Serializable,
        };
        let mut open = Open::new(self.handle(), isolation, read_only, self.session.durability, self.deadline);
        (open.level, open.reads_snapshot) = (level, reads_snapshot);
        open
    }

    /// Commits what is open.
    pub(crate) async fn commit(&mut self) -> Result<(), SqlError> {
        match self.transaction.open.take() {
            Some(open) => Ok(open.end(&self.handle, End::Commit).await?),
            None => Ok(()),
        }
    }

    /// A statement uses tables: where statements are no transactions of their own, one begins with the first.
    pub(crate) fn touch(&mut self, writes: bool) -> Result<(), SqlError> {
        if self.transaction.open.is_none() && !self.session.autocommit {
            self.begin(None);
        }
        if writes { self.check_writable() } else { Ok(()) }
    }

    /// Whether the open transaction, or else the next one, may only read.
    pub(crate) fn is_read_only(&self) -> bool {
        let open = self.transaction.open.as_ref().map(|open| open.read_only);
        open.or(self.session.next_read_only).unwrap_or(self.session.read_only)
    }

    pub(crate) fn check_writable(&self) -> Result<(), SqlError> {
        if self.is_read_only() {
            let text = "Cannot execute statement in a READ ONLY transaction.";
            return Err(SqlError::new(codes::READ_ONLY_TRANSACTION, text));
        }
        Ok(())
    }

    /// A statement of several steps: where no transaction is open it has one of its own. To be followed by `leave`.
    pub(crate) fn enter(&mut self) -> Entered {
        match &self.transaction.open {
            Some(open) => Entered { own: false, from: open.position() },
            None => {
                self.transaction.statement_level =
                    self.session.next_isolation.or(self.transaction.statement_level);
                self.open_transaction(self.is_read_only());
                if self.transaction.lost_age.is_some() {
                    self.transaction.open = self
                        .transaction
                        .open
                        .take()
                        .map(|open| open.with_timestamp(self.transaction.lost_age.take()));
                }
                Entered::OWN
            }
        }
    }

    /// Like [`Runner::enter`], for a single statement. Its own transaction need not remember the keys that it writes, unless
    /// stored programs could read them.
    pub(crate) fn enter_statement(&mut self) -> Entered {
        let entered = self.enter();
        if let Some(open) =
            self.transaction.open.as_mut().filter(|_| entered.own && self.programs.tables.is_none())
        {
            (open.written, open.is_statement) = (Written::tables_only(), true);
        }
        entered
    }

    /// The statement has come to its end: what is its own is committed; what has failed is undone.
    pub(crate) async fn leave<T>(&mut self, entered: Entered, result: Result<T, Stop>) -> Result<T, Stop> {
        // A SELECT without stored functions has no writes to undo, and the undo would queue behind its abandoned lock wait.
        let is_abandoned = matches!(&result, Err(Stop::Failed(error)) if error.code == codes::QUERY_TIMEOUT);
        if entered.own || !is_abandoned || self.programs.tables.is_some() {
            self.end_statement(entered, result.is_ok()).await?;
        }
        result
    }

    pub(crate) async fn end_statement(&mut self, entered: Entered, succeeded: bool) -> Result<(), SqlError> {
        let over = self.transaction.open.as_ref().is_none_or(Open::has_ended);
        match succeeded {
            _ if over => self.transaction.open = None,
            true if entered.own => {
                self.presence.check().inspect_err(|_| self.transaction.open = None)?;
                self.commit().await?
            }
            // To drop it rolls it back.
            false if entered.own => self.transaction.open = None,
            true => {}
            false => {
                if let Some(open) = &mut self.transaction.open {
                    let undone = open.undo(&self.handle, entered.from).await;
                    // A part of a statement must not be committed.
                    if undone.is_err() || open.has_ended() {
                        self.transaction.open = None;
                    }
                    undone?;
                }
            }
        }
        Ok(())
    }

    /// Begins a transaction for one query, which reads a snapshot.
    pub(crate) fn enter_snapshot_query(&mut self) -> Entered {
        self.transaction.open = Some(self.new_transaction(self.next_isolation(), self.is_read_only(), true));
        Entered::OWN
    }

    /// Rolls back the open transaction, and waits until its locks are released.
    pub(crate) async fn roll_back(&mut self) {
        if let Some(open) = self.transaction.open.take() {
            // It has ended even if this fails.
            _ = open.end(&self.handle, End::Rollback).await;
        }
    }
}
