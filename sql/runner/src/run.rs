//! Runs statements: the session, its transaction, and the cluster.

use std::{
    cell::{Cell, RefCell},
    future::poll_fn,
    ops::{Deref, DerefMut},
    rc::Rc,
};

use twofold_expr::{
    budget::Kept,
    error::{SqlError, codes},
    expression::{Context, Level, Warnings, function::Generators, user_lock, variable},
    sql_mode::SqlMode,
    value::Datum,
};
use twofold_proto::{
    Durability,
    error::{Error, ErrorCode},
    row::collation::Collation,
};
use twofold_sql_accounts::{account::AccountStatement, name::OWN_DATABASE};
use twofold_sql_bind::{
    PlaceholderTypes,
    tree::{Delivery, Given, Select, Setting, Show, Statement},
};
use twofold_sql_exec::{Entered, Pending, statement::Compiled};
use twofold_sql_syntax::Parsed;
use twofold_sql_wire::{result::Done, status};

use super::{
    Counter, Presence, Stop, Thread, Watch,
    accounts::revoked,
    ddl::define,
    durable::{await_safe, withdraw},
    globals::is_global_setting,
    named::NamedStatements,
    output::Output,
    presence::Unlisted,
    programs::Invocations,
    user_locks::UserLocks,
};
use crate::{
    context::SessionContext,
    ddl::{SchemaChange, SchemaChanges},
    programs::Interpreter,
    transaction::Transactions,
};

/// What a statement has come to.
#[derive(Debug)]
pub enum Outcome {
    /// It gave rows, which have been sent but for their end.
    Rows,
    /// It gave none.
    Done(Done),
}

/// Runs the statements of one session. Each of its parts owns its state, and is given the [`SessionContext`].
pub struct Runner {
    pub(super) cx: SessionContext,
    pub(super) transaction: Transactions,
    pub(super) schema_changes: SchemaChanges,
    pub(super) programs: Invocations,
    pub(super) user_locks: UserLocks,
    pub(super) named: NamedStatements,
    /// `None` if the session's access does not depend on `mysql.user`.
    pub watch: Option<Box<dyn Watch>>,
    /// The user has lost a privilege, and the work begun before that has not been rolled back yet.
    is_revoked: bool,
    /// See [`Backend::note_rejected`](twofold_sql_exec::backend::Backend::note_rejected).
    pub(super) rejected_rows: u64,
    /// See [`Backend::note_skipped`](twofold_sql_exec::backend::Backend::note_skipped).
    pub(super) skipped_rows: u64,
}

impl Deref for Runner {
    type Target = SessionContext;

    #[inline]
    fn deref(&self) -> &SessionContext {
        &self.cx
    }
}

impl DerefMut for Runner {
    #[inline]
    fn deref_mut(&mut self) -> &mut SessionContext {
        &mut self.cx
    }
}

impl Runner {
    /// A session with default settings and no transaction.
    pub fn new(thread: Rc<Thread>, presence: Rc<dyn Presence>) -> Runner {
        Runner {
            cx: SessionContext::new(thread, presence),
            transaction: Transactions::default(),
            schema_changes: SchemaChanges::default(),
            programs: Invocations::default(),
            user_locks: UserLocks::default(),
            named: NamedStatements::default(),
            watch: None,
            is_revoked: false,
            rejected_rows: 0,
            skipped_rows: 0,
        }
    }

    /// One for our own tables, whoever asks and whatever is open. What people are told of a user is known after a restart, too.
    pub(super) fn of_ours(thread: Rc<Thread>) -> Runner {
        let mut runner = Runner::new(thread, Rc::new(Unlisted));
        runner.session.durability = Some(Durability::Disk);
        runner
    }

    /// Applies the account changes that this node knows of.
    ///
    /// # Errors
    /// 1045 if the login is no longer valid.
    pub fn update_grants(&mut self) -> Result<(), SqlError> {
        if let Some(watch) = &mut self.watch {
            self.is_revoked |=
                watch.update(self.programs.user.as_mut().unwrap_or(&mut self.cx.session.identity))?;
        }
        Ok(())
    }

    /// Whether the user has lost a privilege since the last call.
    pub(super) fn take_revocation(&mut self) -> Result<bool, SqlError> {
        self.update_grants()?;
        Ok(std::mem::take(&mut self.is_revoked))
    }

    /// Between the steps of a statement: lets others run, and the transaction stay.
    ///
    /// # Errors
    /// 1317 if it was killed, 3024 past `max_execution_time`, 1205 past its deadline; why the transaction has ended.
    pub(super) async fn breathe(&mut self) -> Result<(), SqlError> {
        poll_fn(|task| self.handle().poll_turn(task)).await;
        self.presence.check()?;
        self.check_time_limit()?;
        if self.take_revocation()? {
            self.transaction.discard();
            return Err(revoked().into());
        }
        if self.deadline.is_some_and(|deadline| deadline <= self.handle().now()) {
            return Err(Error::new(ErrorCode::Timeout, "the statement exceeded its deadline").into());
        }
        Ok(self.transaction.stay(&self.cx.handle).await?)
    }

    pub(super) fn set_user(
        &mut self,
        name: &str,
        value: Datum,
        collation: Collation,
    ) -> Result<(), SqlError> {
        self.programs.side_effects += 1;
        self.session.set_user(name, value, collation)
    }

    /// Whether a transaction is open.
    pub fn in_transaction(&self) -> bool {
        self.transaction.is_open()
    }

    /// The session's state as answers have it.
    pub fn status(&self) -> u16 {
        let flag = |set: bool, flag: u16| if set { flag } else { 0 };
        flag(self.transaction.is_open(), status::IN_TRANSACTION)
            | flag(self.session.autocommit, status::AUTOCOMMIT)
            | flag(self.session.sql_mode.has(SqlMode::NO_BACKSLASH_ESCAPES), status::NO_BACKSLASH_ESCAPES)
            | flag(
                self.transaction.is_open() && self.transaction.is_read_only(&self.cx),
                status::IN_READ_ONLY_TRANSACTION,
            )
    }

    /// Begins anew, as a connection that has just come.
    pub async fn reset(&mut self) {
        self.transaction.roll_back(&self.cx).await;
        let _ = self.transaction.locks.unlock_tables(&mut self.cx).await;
        self.release_user_locks().await;
        self.named = NamedStatements::default();
        self.schema_changes.drop_all_temporary();
        self.tracker = self.tracker.take().map(|_| Box::default());
        let has_globals = self.session.has_globals();
        self.session = self.session.with_defaults();
        if has_globals {
            self.start_with_globals().await;
        }
    }

    /// Binds a statement for these values of its placeholders. If it can be reused, also returns the types that it needs.
    pub async fn bind(
        &mut self,
        parsed: &Parsed,
        values: &[Datum],
    ) -> Result<(Rc<Compiled>, Option<PlaceholderTypes>), SqlError> {
        self.update_grants()?;
        if parsed.reads_gtids {
            Box::pin(self.read_gtids(true)).await?;
        }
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
    pub(super) fn bind_now(
        &self,
        parsed: &Parsed,
        values: &[Datum],
    ) -> Result<(Rc<Compiled>, Option<PlaceholderTypes>), SqlError> {
        self.bind_with(parsed, values, &Default::default()).0
    }

    /// Runs a bound statement with these values of placeholders.
    pub(super) async fn run(
        &mut self,
        statement: &Compiled,
        parameters: &[Datum],
        output: &mut Output<'_>,
    ) -> Result<Outcome, Stop> {
        let host = self.handle().host();
        let (insert_id, lock_calls) = (Cell::new(None), user_lock::Calls::default());
        let variables = variable::Assigned::default();
        let generators = Generators::new(&*host);
        let memory = match &statement.variable_copies {
            Some(copies) => copies.statement_memory(),
            None => Kept::with_limit(self.share.clone(), self.session.query_memory()),
        };
        let mut context = self.session.context(parameters, memory);
        context.insert_id = Some(&insert_id);
        context.user_locks = Some(&lock_calls);
        context.variables = Some(&variables);
        context.generators = Some(&generators);
        let (told, depth) = (statement.is_diagnostic(), self.programs.depth());
        let outer_tables = std::mem::replace(&mut self.programs.tables, statement.program_tables.clone());
        let outer_binding = self.transaction.bind(self.transaction.binding_of(&self.cx, statement));
        statement.origin().into_iter().for_each(|origin| self.transaction.used_tables.add(&origin.tables));
        let is_autocommit = !self.transaction.is_open() && self.session.autocommit;
        let entered = match statement.program_tables {
            Some(_) => self.enter_with_programs(statement),
            None => self.transaction.needs_transaction(&self.cx, statement).then(|| self.enter_statement()),
        };
        let mut result = match self.time_limit {
            Some(limit) if depth == 0 => {
                Box::pin(self.dispatch_until(limit, statement, &context, output)).await
            }
            _ => self.dispatch(statement, &context, output).await,
        };
        if self.programs.depth() > depth {
            self.programs.unwind(&mut self.cx, &mut self.transaction, depth);
        }
        if lock_calls.pending().is_some() {
            result = Box::pin(self.answer_lock_calls(&lock_calls, result, statement, &context, output)).await;
        }
        while let Some((name, variable::UserValue { value, collation })) = variables.borrow_mut().pop_first()
        {
            result =
                result.and_then(|outcome| Ok(self.set_user(&name, value, collation).map(|()| outcome)?));
        }
        if let Some(entered) = entered {
            result = self.leave(entered, result).await;
        }
        if let Err(Stop::Failed(error)) = &mut result
            && error.failure.as_ref().is_some_and(|failure| is_cancellation(&failure.error))
            && let Err(interrupted) = self.presence.check()
        {
            *error = interrupted;
        }
        if depth == 0
            && let Some(dependency) = self.awaited_after(statement, &result)
            && let Err(error) = await_safe(&*host, dependency).await
        {
            result = Err(withdraw(result, error, output));
        }
        self.programs.tables = outer_tables;
        self.transaction.unbind(outer_binding);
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
        if matches!(**statement, Statement::Insert(_) | Statement::Load(_))
            && self.programs.substatement().is_none()
        {
            self.session.forced_id = None;
        }
        self.session.last_insert_id = insert_id.get().unwrap_or(self.session.last_insert_id);
        let mut warnings = context.warnings.into_inner();
        if !self.session.records_notes() {
            warnings.count -= warnings.kept.extract_if(.., |(level, _)| *level == Level::Note).count();
        }
        if let Err(Stop::Failed(error)) = &result {
            self.count(Counter::Errors);
            warnings.push(Level::Error, error.clone());
            self.session.row_count = -1;
            if let Some(failure) = &error.failure
                && is_autocommit
                && failure.error.code == ErrorCode::Deadlock
            {
                self.transaction.keep_age(failure.timestamp);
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
        self.transaction.discard_if_ended();
        self.note_statement(statement, matches!(result, Ok(Outcome::Rows)));
        result
    }

    /// See [`Transactions::enter_statement`].
    pub(super) fn enter_statement(&mut self) -> Entered {
        self.transaction.enter_statement(&mut self.cx, self.programs.tables.is_some())
    }

    /// The statement has come to its end: what is its own is committed; what has failed is undone.
    pub(super) async fn leave<T>(&mut self, entered: Entered, result: Result<T, Stop>) -> Result<T, Stop> {
        // A SELECT without stored functions has no writes to undo, and the undo would queue behind its abandoned lock wait.
        let is_abandoned = matches!(&result, Err(Stop::Failed(error)) if error.code == codes::QUERY_TIMEOUT);
        if entered.own || !is_abandoned || self.programs.tables.is_some() {
            self.transaction.end_statement(&self.cx, entered, result.is_ok()).await?;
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
        context.variables.filter(|assigned| !assigned.borrow().is_empty()).map(RefCell::take);
        match &**statement {
            Statement::Select(select) if select.delivery != Delivery::Send => {
                Box::pin(self.deliver(select, statement, context, output)).await
            }
            Statement::Select(_)
            | Statement::Insert(_)
            | Statement::Update(_)
            | Statement::Delete(_)
            | Statement::Modify(_)
            | Statement::Explain(..) => {
                self.run_query(statement, self.programs.select_limit(&self.cx), context, output).await
            }
            Statement::Transaction(transaction) => {
                self.transaction
                    .control(&mut self.cx, transaction, self.programs.frozen_now.is_some(), context)
                    .await?;
                self.session.is_released |= transaction.releases();
                Ok(Outcome::Done(Done::default()))
            }
            Statement::Set(settings) => {
                self.set_all(settings, &[], context).await?;
                Ok(Outcome::Done(Done::default()))
            }
            Statement::Call(call) => Box::pin(Interpreter::new(self).call(call, context, output)).await,
            _ => self.dispatch_boxed(statement, context, output).await,
        }
    }

    /// An `async fn` is compiled again in each crate that awaits it. Behind this signature, the less frequent statements are not.
    fn dispatch_boxed<'a>(
        &'a mut self,
        statement: &'a Compiled,
        context: &'a Context<'_>,
        output: &'a mut Output<'_>,
    ) -> Pending<'a, Result<Outcome, Stop>> {
        Box::pin(self.dispatch_infrequent(statement, context, output))
    }

    async fn dispatch_infrequent(
        &mut self,
        statement: &Compiled,
        context: &Context<'_>,
        output: &mut Output<'_>,
    ) -> Result<Outcome, Stop> {
        match &**statement {
            Statement::Analyze(tables) => {
                self.transaction.commit(&self.cx).await?;
                for schema in tables.iter().filter_map(|(_, schema)| schema.as_ref()) {
                    Box::pin(self.analyze_vectors(schema)).await?;
                }
                self.run_query(statement, None, context, output).await
            }
            Statement::Signal(signal) => {
                Ok(Interpreter::new(self).signal(signal, context).map(|()| Outcome::Done(Done::default()))?)
            }
            Statement::Diagnostics(get) => {
                Box::pin(Interpreter::new(self).get_diagnostics(get, context)).await?;
                Ok(Outcome::Done(Done::default()))
            }
            Statement::Load(load) => {
                // The statement cannot be bound again once the client has sent its file.
                self.transaction.touch(&mut self.cx, true)?;
                let entered = self.enter_statement();
                let loaded = match Box::pin(self.transaction.hold_tables(&self.cx, statement)).await {
                    Ok(()) => Box::pin(self.load(load, context, &mut *output.writer)).await,
                    Err(error) => Err(error.into()),
                };
                self.leave(entered, loaded).await
            }
            Statement::Define(define) => {
                let defined =
                    Box::pin(SchemaChange::new(self).run_define(statement, define, context, output)).await;
                Box::pin(self.schema_changes.unlock_change(&self.cx)).await;
                defined
            }
            Statement::Use(name) => {
                self.use_database(name).await?;
                Ok(Outcome::Done(Done::default()))
            }
            Statement::Show(show) => {
                if matches!(&**show, Show::Maintenance(..)) {
                    self.transaction.commit(&self.cx).await?;
                }
                output.limit = self.programs.select_limit(&self.cx).unwrap_or(u64::MAX);
                self.show(show, context, output).await.map(|()| Outcome::Rows)
            }
            Statement::Account(account) => {
                let changes_nothing = matches!(
                    account.statement,
                    AccountStatement::Show(_)
                        | AccountStatement::ShowCreate(_)
                        | AccountStatement::Role(twofold_sql_accounts::role::RoleStatement::Activate(_))
                );
                if !changes_nothing {
                    self.transaction.commit(&self.cx).await?;
                }
                Box::pin(self.administer(&account.statement, &account.clauses, context, output)).await
            }
            Statement::Kill { connection, statement_alone } => {
                self.handle().kill(*connection, *statement_alone, &self.session.identity).await?;
                // Who ends itself is told so.
                self.presence.check()?;
                Ok(Outcome::Done(Done::default()))
            }
            _ => unreachable!("`dispatch` handles it"),
        }
    }

    /// USE, and COM_INIT_DB.
    pub async fn use_database(&mut self, name: &str) -> Result<(), SqlError> {
        self.learn_grants().await?;
        self.session.permit(name)?;
        define::check_database(self.handle(), name).await?;
        self.session.database_collation = define::database_collation(self.handle(), name).await?;
        self.session.database = Some(name.to_owned());
        self.note_database();
        Ok(())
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
        let mut of_session = settings.iter().filter(|setting| !is_global_setting(setting));
        let mut result = of_session.try_for_each(|setting| self.set(setting, row, context));
        if result.is_ok() && settings.iter().any(is_global_setting) {
            result = Box::pin(self.set_globals(settings, row, context)).await;
        }
        if let Err(error) = result {
            if let Some(before) = before {
                self.session = before;
            }
            return Err(error);
        }
        settings
            .iter()
            .filter(|setting| !is_global_setting(setting))
            .for_each(|setting| self.note_setting(setting));
        self.transaction.set_durability(self.session.durability);
        if self.session.autocommit && !autocommit {
            self.transaction.commit(&self.cx).await?;
        }
        Ok(())
    }

    fn set(&mut self, setting: &Setting, row: &[Datum], context: &Context<'_>) -> Result<(), SqlError> {
        match setting {
            Setting::Variable(name, value) => {
                let value = value.as_ref().map(|value| value.evaluate(row, context)).transpose()?;
                self.session.set(name, value.as_ref(), context)
            }
            Setting::User(name, value, collation) => {
                let value = value.evaluate(row, context)?;
                context.variables.map(|assigned| assigned.borrow_mut().remove(&name.to_lowercase()));
                self.set_user(name, value, *collation)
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
                self.session.isolation = isolation.unwrap_or(self.session.isolation);
                self.session.read_only = read_only.unwrap_or(self.session.read_only);
                Ok(())
            }
            Setting::Transaction { .. } if self.transaction.is_open() => {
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
}

/// Whether this is how a commit fails that KILL QUERY has cancelled.
pub(super) fn is_cancellation(error: &Error) -> bool {
    matches!(error.code, ErrorCode::Timeout | ErrorCode::TransactionFailed)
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
