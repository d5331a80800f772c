//! Runs statements: the session, its transaction, and the cluster.

use std::{
    cell::{Cell, RefCell},
    rc::Rc,
    sync::Arc,
    time::Instant,
};

use twofold_apinode::{
    request::{self, Begin, CatalogVersion, Durability, End, Options},
    sql::{
        account::AccountStatement,
        bind::{Delivery, Given, PlaceholderTypes, Select, Setting, Show, Statement, Transaction},
        budget::Kept,
        error::{SqlError, codes},
        exec::{Compiled, Entered, Written},
        expression::{Context, Level, Warnings, function::Generators, user_lock, variable},
        parse::Parsed,
        session::{Identity, Isolation, OWN_DATABASE, Session},
        sql_mode::SqlMode,
        value::Datum,
        wire::{result::Done, status},
    },
};
use twofold_client::handle::Handle;
use twofold_proto::{
    error::{Error, ErrorCode},
    ids::TableSet,
};

use crate::auth::{
    limits::Share,
    logins::{AccountWatch, revoked},
};

use super::{
    Stop, Thread,
    change_locks::ChangeLock,
    connections::Presence,
    define,
    hidden::HiddenNames,
    metadata_locks::{Encoder, Metadata},
    named::NamedStatements,
    output::Output,
    programs::Invocations,
    table_locks::{TableLocks, conflicting_read_lock},
    temporary::TemporaryTables,
    transaction::{Open, options, unknown_savepoint},
    user_locks::UserLocks,
};

/// What a statement has come to.
pub(crate) enum Outcome {
    /// It gave rows, which have been sent but for their end.
    Rows,
    /// It gave none.
    Done(Done),
}

/// A connection's session and transaction.
pub(crate) struct Runner {
    pub thread: Rc<Thread>,
    pub presence: Arc<Presence>,
    pub session: Session,
    pub watch: AccountWatch,
    /// The user has lost a privilege, and the work begun before that has not been rolled back yet.
    is_revoked: bool,
    /// What its user may take.
    pub share: Rc<Share>,
    /// The thread's handle, with results charged to `share`.
    handle: Handle,
    pub open: Option<Open>,
    pub(super) table_locks: Option<TableLocks>,
    pub(super) change_lock: Option<ChangeLock>,
    pub(super) metadata: Metadata,
    /// The age of the last autocommit statement that lost a deadlock. The next one takes it over, so that a client that retries
    /// cannot lose forever.
    lost_age: Option<u64>,
    /// Affected rows are those that were found.
    pub found_rows: bool,
    /// Version and cipher of TLS.
    pub cipher: Option<[String; 2]>,
    /// When all that it does has to be done, if its client has said so.
    pub deadline: Option<Instant>,
    /// When the running SELECT exceeds `max_execution_time`.
    pub(super) time_limit: Option<Instant>,
    /// When the running statement last let the thread's other connections run.
    pub(super) yielded: Instant,
    pub(super) user_locks: UserLocks,
    pub(super) named: NamedStatements,
    pub(super) hidden_names: HiddenNames,
    pub(super) temporary: TemporaryTables,
    pub(super) programs: Invocations,
}

impl Runner {
    pub fn new(thread: Rc<Thread>, presence: Arc<Presence>) -> Runner {
        let mut session = Session::new(presence.number, Identity::root());
        session.node_query_memory = thread.server.query_memory;
        session.node_variables = thread.server.variables.clone();
        session.cluster_version = thread.handle.cluster_version();
        let share = Rc::default();
        Runner {
            handle: thread.handle.clone(),
            thread,
            presence,
            session,
            watch: AccountWatch::default(),
            is_revoked: false,
            share,
            open: None,
            table_locks: None,
            change_lock: None,
            metadata: Metadata::default(),
            lost_age: None,
            found_rows: false,
            cipher: None,
            deadline: None,
            time_limit: None,
            yielded: Instant::now(),
            user_locks: UserLocks::default(),
            named: NamedStatements::default(),
            hidden_names: HiddenNames::default(),
            temporary: TemporaryTables::default(),
            programs: Invocations::default(),
        }
    }

    /// One for our own tables, whoever asks and whatever is open. What people are told of a user is known after a restart, too.
    pub fn of_ours(thread: Rc<Thread>) -> Runner {
        let mut runner = Runner::new(thread, Arc::new(Presence::of_ours()));
        runner.session.durability = Durability::Disk;
        runner
    }

    /// Applies the account changes that this node knows of.
    ///
    /// # Errors
    /// 1045 if the login is no longer valid.
    pub fn update_grants(&mut self) -> Result<(), SqlError> {
        self.is_revoked |=
            self.watch.update(self.programs.user.as_mut().unwrap_or(&mut self.session.identity))?;
        Ok(())
    }

    /// Whether the user has lost a privilege since the last call.
    pub fn take_revocation(&mut self) -> Result<bool, SqlError> {
        self.update_grants()?;
        Ok(std::mem::take(&mut self.is_revoked))
    }

    /// Between the steps of a statement: lets others run, and the transaction stay.
    ///
    /// # Errors
    /// 1317 if it was killed, 3024 past `max_execution_time`, 1205 past its deadline; why the transaction has ended.
    pub async fn breathe(&mut self) -> Result<(), SqlError> {
        tokio::task::consume_budget().await;
        self.presence.check()?;
        self.check_time_limit()?;
        if self.take_revocation()? {
            self.open = None;
            return Err(revoked().into());
        }
        if self.deadline.is_some_and(|deadline| deadline <= Instant::now()) {
            return Err(Error::new(ErrorCode::Timeout, "the statement exceeded its deadline").into());
        }
        match &mut self.open {
            Some(open) => open.stay(&self.thread.handle).await.map_err(SqlError::from),
            None => Ok(()),
        }
    }

    pub(super) fn set_user(&mut self, name: &str, value: Datum) -> Result<(), SqlError> {
        self.programs.side_effects += 1;
        self.session.set_user(name, value)
    }

    pub fn handle(&self) -> &Handle {
        &self.handle
    }

    /// Sets the account of its statements and their results.
    pub fn charge_to(&mut self, share: Share) {
        self.handle = self.thread.handle.charged_to(share.account().clone());
        self.share = Rc::new(share);
    }

    /// The session's state as answers have it.
    pub fn status(&self) -> u16 {
        let flag = |set: bool, flag: u16| if set { flag } else { 0 };
        flag(self.open.is_some(), status::IN_TRANSACTION)
            | flag(self.session.autocommit, status::AUTOCOMMIT)
            | flag(self.session.sql_mode.has(SqlMode::NO_BACKSLASH_ESCAPES), status::NO_BACKSLASH_ESCAPES)
            | flag(self.open.as_ref().is_some_and(|open| open.read_only), status::IN_READ_ONLY_TRANSACTION)
    }

    /// Begins anew, as a connection that has just come.
    pub async fn reset(&mut self) {
        if let Some(open) = self.open.take() {
            // Nobody waits for what becomes of it.
            let _ = open.end(&self.thread.handle, End::Rollback).await;
        }
        let _ = self.unlock_tables().await;
        self.release_user_locks().await;
        self.named = NamedStatements::default();
        self.temporary = TemporaryTables::default();
        self.session = self.session.with_defaults();
    }

    /// Microseconds since 1970, by this machine's clock.
    pub(super) fn now() -> i64 {
        super::host::now()
    }

    /// The catalog's version.
    pub fn version(&self) -> CatalogVersion {
        self.handle().tables().newest().version
    }

    /// Binds a statement for these values of its placeholders. If it can be reused, also returns the types that it needs.
    pub async fn bind(
        &mut self,
        parsed: &Parsed,
        values: &[Datum],
    ) -> Result<(Rc<Compiled>, Option<PlaceholderTypes>), SqlError> {
        self.update_grants()?;
        match self.bind_now(parsed, values) {
            // It may have been granted since the client came.
            Err(error) if is_denial(&error) && self.learn_grants().await? => {
                self.bind_as_definers(parsed, values).await
            }
            Err(error) if error.code == codes::VIEW_INVALID => self.bind_as_definers(parsed, values).await,
            other => other,
        }
    }

    /// Resolves them by what is known of the user here.
    pub fn bind_now(
        &self,
        parsed: &Parsed,
        values: &[Datum],
    ) -> Result<(Rc<Compiled>, Option<PlaceholderTypes>), SqlError> {
        self.bind_with(parsed, values, &Default::default()).0
    }

    /// Runs a bound statement with these values of placeholders.
    pub async fn run(
        &mut self,
        statement: &Compiled,
        parameters: &[Datum],
        output: &mut Output<'_>,
    ) -> Result<Outcome, Stop> {
        self.thread.server.statements.fetch_add(1, std::sync::atomic::Ordering::Relaxed);
        let (insert_id, lock_calls) = (Cell::new(None), user_lock::Calls::default());
        let variables = variable::Assigned::default();
        let generators = Generators::new(&super::host::Process);
        let mut context = self
            .session
            .context(parameters, Kept::with_limit(self.share.clone(), self.session.query_memory()));
        context.insert_id = Some(&insert_id);
        context.user_locks = Some(&lock_calls);
        context.variables = Some(&variables);
        context.generators = Some(&generators);
        let (told, depth) = (statement.is_diagnostic(), self.programs.depth());
        let outer_tables = std::mem::replace(&mut self.programs.tables, statement.program_tables.clone());
        let binding = self.binding_of(statement);
        let outer_binding = std::mem::replace(&mut self.metadata.binding, binding);
        self.metadata.is_stale = false;
        let is_autocommit = self.open.is_none() && self.session.autocommit;
        let entered = match statement.program_tables {
            Some(_) => self.enter_with_programs(statement),
            None => self.needs_transaction(statement, &context).then(|| self.enter_statement()),
        };
        let mut result = match self.time_limit {
            Some(limit) if depth == 0 => {
                Box::pin(self.dispatch_until(limit, statement, &context, output)).await
            }
            _ => self.dispatch(statement, &context, output).await,
        };
        if self.programs.depth() > depth {
            self.unwind(depth);
        }
        if lock_calls.pending().is_some() {
            result = Box::pin(self.answer_lock_calls(&lock_calls, result, statement, &context, output)).await;
        }
        for (name, value) in variables.take() {
            result = result.and_then(|outcome| Ok(self.set_user(&name, value).map(|()| outcome)?));
        }
        if let Some(entered) = entered {
            result = self.leave(entered, result).await;
        }
        self.programs.tables = outer_tables;
        (self.metadata.binding, self.metadata.holder) = (outer_binding, None);
        self.settle_temporary(&mut result);
        if result.is_ok() && uses_tables(statement) {
            // It was, or began, the transaction that SET TRANSACTION described.
            (self.session.next_isolation, self.session.next_read_only) = (None, None);
        }
        match (&result, &**statement) {
            (Ok(_), Statement::Select(select)) if select.delivery == Delivery::Send => {
                self.note_found_rows(select, output.rows, &context);
            }
            (Ok(_), Statement::Show(_)) if !told => self.session.found_rows = output.rows,
            _ => {}
        }
        self.session.last_insert_id = insert_id.get().unwrap_or(self.session.last_insert_id);
        let mut warnings = context.warnings.into_inner();
        if !self.session.records_notes() {
            warnings.count -= warnings.kept.extract_if(.., |(level, _)| *level == Level::Note).count();
        }
        if let Err(Stop::Failed(error)) = &result {
            self.thread.server.errors.fetch_add(1, std::sync::atomic::Ordering::Relaxed);
            warnings.push(Level::Error, error.clone());
            self.session.row_count = -1;
            if let Some(failure) = &error.failure
                && is_autocommit
                && failure.error.code == ErrorCode::Deadlock
            {
                self.lost_age = Some(failure.timestamp).filter(|age| ![0, Begin::YIELDING].contains(age));
            }
        }
        if let Ok(outcome) = &result {
            self.session.row_count = match outcome {
                Outcome::Rows => -1,
                Outcome::Done(done) => done.affected as i64,
            };
        }
        if !told {
            self.session.warnings = warnings;
        }
        output.warnings = if told { 0 } else { self.session.warnings.told() };
        if self.open.as_ref().is_some_and(Open::has_ended) {
            self.open = None;
        }
        result
    }

    pub(super) async fn dispatch(
        &mut self,
        statement: &Compiled,
        context: &Context<'_>,
        output: &mut Output<'_>,
    ) -> Result<Outcome, Stop> {
        // An earlier attempt may have assigned some.
        context.variables.map(RefCell::take);
        match &**statement {
            Statement::Select(select) if select.delivery != Delivery::Send => {
                Box::pin(self.deliver(select, statement, context, output)).await
            }
            Statement::Select(_)
            | Statement::Insert(_)
            | Statement::Update(_)
            | Statement::Delete(_)
            | Statement::Modify(_)
            | Statement::Explain(_)
            | Statement::ExplainTree { .. } => {
                self.run_query(statement, self.select_limit(), context, output).await
            }
            Statement::Analyze(_) => {
                self.commit().await?;
                self.run_query(statement, None, context, output).await
            }
            Statement::Call(call) => Box::pin(self.call(call, context, output)).await,
            Statement::Signal(signal) => {
                Ok(self.signal(signal, context).map(|()| Outcome::Done(Done::default()))?)
            }
            Statement::Diagnostics(get) => {
                Box::pin(self.get_diagnostics(get, context)).await?;
                Ok(Outcome::Done(Done::default()))
            }
            Statement::Load(load) => {
                // The statement cannot be bound again once the client has sent its file.
                self.touch(true)?;
                let entered = self.enter_statement();
                let loaded = match Box::pin(self.hold_tables(statement)).await {
                    Ok(()) => Box::pin(self.load(load, statement, context, &mut *output.writer)).await,
                    Err(error) => Err(error.into()),
                };
                self.leave(entered, loaded).await
            }
            Statement::Define(define) => {
                let defined = Box::pin(self.run_define(statement, define, context, output)).await;
                Box::pin(self.unlock_change()).await;
                defined
            }
            Statement::Transaction(transaction) => {
                self.transaction(transaction, context).await?;
                self.session.is_released |= statement.extras.releases;
                Ok(Outcome::Done(Done::default()))
            }
            Statement::Set(settings) => {
                self.set_all(settings, &[], context).await?;
                Ok(Outcome::Done(Done::default()))
            }
            Statement::Use(name) => {
                self.use_database(name).await?;
                Ok(Outcome::Done(Done::default()))
            }
            Statement::Show(show) => {
                if matches!(**show, Show::Maintenance(..)) {
                    self.commit().await?;
                }
                output.limit = self.select_limit().unwrap_or(u64::MAX);
                self.show(show, context, output).await.map(|()| Outcome::Rows)
            }
            Statement::Account(statement) => {
                if !matches!(**statement, AccountStatement::Show(_) | AccountStatement::ShowCreate(_)) {
                    self.commit().await?;
                }
                self.administer(statement, context, output).await
            }
            Statement::Kill { connection, statement_alone } => {
                self.thread.server.connections.kill(*connection, *statement_alone, &self.session.identity)?;
                // Who ends itself is told so.
                self.presence.check()?;
                Ok(Outcome::Done(Done::default()))
            }
        }
    }

    /// USE, and COM_INIT_DB.
    pub async fn use_database(&mut self, name: &str) -> Result<(), SqlError> {
        self.learn_grants().await?;
        self.session.permit(name)?;
        define::check_database(self.handle(), name).await?;
        self.session.database_collation = define::database_collation(self.handle(), name).await?;
        self.session.database = Some(name.to_owned());
        Ok(())
    }

    async fn transaction(
        &mut self,
        transaction: &Transaction,
        context: &Context<'_>,
    ) -> Result<(), SqlError> {
        let warn = |text: &str| {
            let warning = SqlError::new(codes::NOT_SUPPORTED, text);
            context.warnings.borrow_mut().push(Level::Warning, warning);
        };
        match transaction {
            Transaction::Begin { read_only, snapshot } => {
                self.commit_and_unlock().await?;
                if *snapshot && !self.has_snapshots() {
                    warn(
                        "Snapshots require cluster version 6: each statement reads the latest committed data",
                    );
                    self.session.next_isolation = Some(Isolation::ReadCommitted);
                }
                self.begin(*read_only);
                if *snapshot && self.has_snapshots() {
                    Box::pin(self.begin_snapshot(context)).await?;
                }
            }
            Transaction::Flush => self.commit().await?,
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
                if !self.has_snapshots() {
                    warn(
                        "LOCK TABLES takes no locks before cluster version 6: other sessions can still write",
                    );
                } else if let Transaction::LockBaseTables(tables) = transaction {
                    Box::pin(self.lock_tables(tables)).await?;
                }
                self.session.locked_tables = true;
            }
            Transaction::UnlockTables if self.session.locked_tables => self.commit_and_unlock().await?,
            // A snapshot that began under the global read lock outlasts it.
            Transaction::UnlockTables => Box::pin(self.unlock_tables()).await?,
            Transaction::Commit { chain } | Transaction::Rollback { chain } => {
                let end = if matches!(transaction, Transaction::Commit { .. }) {
                    End::Commit
                } else {
                    End::Rollback
                };
                if end == End::Commit && self.open.is_some() {
                    self.check_locks_held()?;
                }
                let ended = self.open.as_ref().map(|open| (open.level, open.read_only));
                if let Some(open) = self.open.take() {
                    open.end(&self.thread.handle, end).await?;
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
                if !self.session.autocommit && self.open.is_none() {
                    self.begin(None);
                }
                if let Some(open) = &mut self.open {
                    open.savepoint(name.clone())?;
                }
            }
            Transaction::RollbackTo(name) => {
                let Some(open) = &mut self.open else { return Err(unknown_savepoint(name)) };
                let savepoint = open.take_savepoint(name, false)?;
                open.undo(&self.thread.handle, savepoint.position).await?;
                // The statement that has called a function or trigger still needs its tables.
                if self.session.has_innodb_profile() && self.programs.frozen_now.is_none() {
                    let encoder = Encoder { binding: self.metadata.binding, ..Encoder::default() };
                    Box::pin(open.release_after(&self.thread.handle, savepoint, encoder)).await;
                }
            }
            Transaction::Release(name) => match &mut self.open {
                Some(open) => drop(open.take_savepoint(name, true)?),
                None => return Err(unknown_savepoint(name)),
            },
        }
        Ok(())
    }

    /// Commits the open transaction and releases the table locks, also if the commit fails.
    pub(super) async fn commit_and_unlock(&mut self) -> Result<(), SqlError> {
        let held = if self.open.is_some() { self.check_locks_held() } else { Ok(()) };
        let committed = self.commit().await;
        let unlocked = if self.session.locked_tables { Box::pin(self.unlock_tables()).await } else { Ok(()) };
        held.and(committed).and(unlocked)
    }

    /// WITH CONSISTENT SNAPSHOT, for the transaction that has just begun.
    async fn begin_snapshot(&mut self, context: &Context<'_>) -> Result<(), SqlError> {
        let is_innodb = self.session.has_innodb_profile();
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
        self.open = Some(self.new_transaction(begun.level, begun.read_only, true));
        begun.end(self.handle(), End::Rollback).await?;
        if let Err(failure) = self.open_snapshot(TableSet::ALL).await {
            self.open = None;
            return Err(failure.into());
        }
        Ok(())
    }

    pub(super) fn begin(&mut self, read_only: Option<bool>) {
        let next = self.session.next_read_only.take();
        let read_only = read_only.or(next).unwrap_or(self.session.read_only);
        self.open_transaction(read_only);
    }

    fn open_transaction(&mut self, read_only: bool) {
        let level = self.session.next_isolation.take().unwrap_or(self.session.isolation);
        let reads_snapshot = level == Isolation::RepeatableRead
            && self.has_snapshots()
            && (read_only || self.session.is_repeatable_read_snapshot());
        self.open = Some(self.new_transaction(level, read_only, reads_snapshot));
    }

    pub(super) fn new_transaction(&self, level: Isolation, read_only: bool, reads_snapshot: bool) -> Open {
        let isolation = match reads_snapshot || level.is_read_committed() {
            true => request::Isolation::ReadCommitted,
            false => request::Isolation::Serializable,
        };
        let mut open = Open::new(self.handle(), isolation, read_only, self.session.durability, self.deadline);
        (open.level, open.reads_snapshot) = (level, reads_snapshot);
        open
    }

    /// Commits what is open.
    pub async fn commit(&mut self) -> Result<(), SqlError> {
        match self.open.take() {
            Some(open) => Ok(open.end(&self.thread.handle, End::Commit).await?),
            None => Ok(()),
        }
    }

    /// Applies all settings or none. Their values can read `row`.
    pub(super) async fn set_all(
        &mut self,
        settings: &[Setting],
        row: &[Datum],
        context: &Context<'_>,
    ) -> Result<(), SqlError> {
        self.programs.assigned.clear();
        let is_local = |setting: &Setting| matches!(setting, Setting::Local(..));
        let (autocommit, before) = (
            self.session.autocommit,
            (settings.len() > 1 && !settings.iter().all(is_local)).then(|| self.session.clone()),
        );
        if let Err(error) = settings.iter().try_for_each(|setting| self.set(setting, row, context)) {
            if let Some(before) = before {
                self.session = before;
            }
            return Err(error);
        }
        if let Some(open) = &mut self.open {
            open.durability = self.session.durability;
        }
        if self.session.autocommit && !autocommit {
            self.commit().await?;
        }
        Ok(())
    }

    fn set(&mut self, setting: &Setting, row: &[Datum], context: &Context<'_>) -> Result<(), SqlError> {
        match setting {
            Setting::Variable(name, value) => {
                let value = value.as_ref().map(|value| value.evaluate(row, context)).transpose()?;
                self.session.set(name, value.as_ref(), context)
            }
            Setting::User(name, value) => {
                let value = value.evaluate(row, context)?;
                context.variables.map(|assigned| assigned.borrow_mut().remove(&name.to_lowercase()));
                self.set_user(name, value)
            }
            Setting::Local(slot, value) => {
                self.programs.assigned.push((*slot, value.evaluate(row, context)?));
                Ok(())
            }
            Setting::Discard(value) => value.evaluate(row, context).map(drop),
            Setting::Names(charset, collation) => {
                self.session.set_names(charset, collation.as_deref(), context)
            }
            Setting::Transaction { isolation, read_only, session: true } => {
                self.session.set_isolation(isolation.unwrap_or(self.session.isolation));
                self.session.read_only = read_only.unwrap_or(self.session.read_only);
                Ok(())
            }
            Setting::Transaction { .. } if self.open.is_some() => {
                let text = "Transaction characteristics can't be changed while a transaction is in progress";
                Err(SqlError::new(codes::TRANSACTION_IN_PROGRESS, text))
            }
            Setting::Transaction { isolation, read_only, session: false } => {
                self.session.next_isolation = isolation.or(self.session.next_isolation);
                self.session.next_read_only = read_only.or(self.session.next_read_only);
                Ok(())
            }
        }
    }

    /// A statement uses tables: where statements are no transactions of their own, one begins with the first.
    pub fn touch(&mut self, writes: bool) -> Result<(), SqlError> {
        if self.open.is_none() && !self.session.autocommit {
            self.begin(None);
        }
        if writes { self.check_writable() } else { Ok(()) }
    }

    /// Whether the open transaction, or else the next one, may only read.
    pub(super) fn is_read_only(&self) -> bool {
        let open = self.open.as_ref().map(|open| open.read_only);
        open.or(self.session.next_read_only).unwrap_or(self.session.read_only)
    }

    pub(super) fn check_writable(&self) -> Result<(), SqlError> {
        if self.is_read_only() {
            let text = "Cannot execute statement in a READ ONLY transaction.";
            return Err(SqlError::new(codes::READ_ONLY_TRANSACTION, text));
        }
        Ok(())
    }

    /// A statement of several steps: where no transaction is open it has one of its own. To be followed by `leave`.
    pub fn enter(&mut self) -> Entered {
        match &self.open {
            Some(open) => Entered { own: false, from: open.position() },
            None => {
                self.open_transaction(self.is_read_only());
                if self.lost_age.is_some() {
                    self.open = self.open.take().map(|open| open.with_timestamp(self.lost_age.take()));
                }
                Entered::OWN
            }
        }
    }

    /// Like [`Runner::enter`], for a single statement. Its own transaction need not remember the keys that it writes, unless
    /// stored programs could read them.
    pub(super) fn enter_statement(&mut self) -> Entered {
        let entered = self.enter();
        if let Some(open) = self.open.as_mut().filter(|_| entered.own && self.programs.tables.is_none()) {
            open.written = Written::tables_only();
        }
        entered
    }

    /// The statement has come to its end: what is its own is committed; what has failed is undone.
    pub async fn leave<T>(&mut self, entered: Entered, result: Result<T, Stop>) -> Result<T, Stop> {
        // A SELECT without stored functions has no writes to undo, and the undo would queue behind its abandoned lock wait.
        let is_abandoned = matches!(&result, Err(Stop::Failed(error)) if error.code == codes::QUERY_TIMEOUT);
        if entered.own || !is_abandoned || self.programs.tables.is_some() {
            self.end_statement(entered, result.is_ok()).await?;
        }
        result
    }

    pub(super) async fn end_statement(&mut self, entered: Entered, succeeded: bool) -> Result<(), SqlError> {
        let over = self.open.as_ref().is_none_or(Open::has_ended);
        match succeeded {
            _ if over => self.open = None,
            true if entered.own => self.commit().await?,
            // To drop it rolls it back.
            false if entered.own => self.open = None,
            true => {}
            false => {
                if let Some(open) = &mut self.open {
                    let undone = open.undo(&self.thread.handle, entered.from).await;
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

    /// Of requests that belong to no transaction.
    pub fn options(&self) -> Options {
        options(self.session.durability, self.deadline)
    }
}

/// Whether a privilege on a database or on an object in it was missing.
fn is_denial(error: &SqlError) -> bool {
    matches!(
        error.code,
        codes::DATABASE_DENIED | codes::TABLE_DENIED | codes::COLUMN_DENIED | codes::ROUTINE_DENIED
    )
}

/// Whether a query or one of its subqueries has a FROM clause.
pub(super) fn has_sources(select: &Select) -> bool {
    let reads = |given: &Given| matches!(given, Given::Subquery(subquery) if has_sources(&subquery.select));
    !select.from.sources.is_empty() || select.given.iter().any(reads)
}

pub(super) fn uses_tables(statement: &Statement) -> bool {
    match statement {
        Statement::Select(select) => has_sources(select),
        Statement::Insert(_)
        | Statement::Update(_)
        | Statement::Delete(_)
        | Statement::Modify(_)
        | Statement::Load(_) => true,
        _ => false,
    }
}

/// Where tables of the catalog without a point are.
pub(super) fn is_own(database: &str) -> bool {
    database == OWN_DATABASE
}

/// Warnings of a statement that has only been parsed.
pub(super) fn error_warnings(error: &SqlError) -> Warnings {
    let mut warnings = Warnings::default();
    warnings.push(Level::Error, error.clone());
    warnings
}
