//! A statement from its text to its end: bound, run, and bound anew where tables change under it.

use std::{rc::Rc, time::Duration};

use twofold_cluster_client::request::CatalogVersion;
use twofold_expr::{
    budget::Kept,
    charset::Charset,
    error::{SqlError, codes},
    value::Datum,
};
use twofold_proto::error::{ErrorCode, counted};
use twofold_sql_accounts::name::TableName;
use twofold_sql_bind::{
    Binder, ImplicitCommit, Transaction, purge_in_progress, session::hints::Hinted, tree::Statement,
};
use twofold_sql_exec::{Pending, statement::Compiled};
use twofold_sql_syntax::{
    Parsed, Scanner,
    ast::Isolation,
    hint,
    named::is_named,
    parse_in, parse_within,
    template::{self, Template},
};

use super::{
    Counter, Digest, Executed, Presence, Stop,
    accounts::revoked,
    ddl::{SchemaChange, views::Bound},
    output::{Collected, Output},
    prepared::Prepared,
    run::{Outcome, Runner, error_warnings},
    thread::Plan,
    transaction::table_wait::was_overtaken,
};

/// How often a statement is bound, while tables or primaries change under it.
const BIND_ATTEMPTS: u32 = 32;
/// How long a statement waits for a newer catalog before each repetition without one. Either this node or a data node
/// is behind, and the error does not always say which.
const CATALOG_WAITS: [Duration; 3] =
    [Duration::from_millis(10), Duration::from_millis(100), Duration::from_secs(1)];
/// How long an applier waits for the memory of a long statement.
const APPLIER_WAIT: Duration = Duration::from_secs(10);
/// See [`Attempt::takeover_wait`]. All pauses together take about 2 s.
const TAKEOVER_WAIT_STEP: Duration = Duration::from_millis(5);

type Rows = Vec<Vec<Datum>>;

/// What a statement is made of.
pub enum Source<'s> {
    /// Its text.
    Text(&'s str),
    /// What was prepared.
    Prepared(&'s mut Prepared),
}

/// A statement that may have to be bound anew.
pub(super) struct Attempt {
    /// How many there may be, this one included.
    left: u32,
    /// How many of [`CATALOG_WAITS`] have passed in vain.
    waits: usize,
    /// The catalog's version.
    version: CatalogVersion,
    in_transaction: bool,
    /// The session's count of them before the statement.
    side_effects: u64,
    /// The isolation level and access mode from SET TRANSACTION, which each attempt uses up.
    next_transaction: (Option<Isolation>, Option<bool>),
}

impl Attempt {
    /// The first one.
    pub fn new(version: CatalogVersion, in_transaction: bool, runner: &Runner) -> Attempt {
        let side_effects = runner.programs.side_effects;
        let next_transaction = (runner.session.next_isolation, runner.session.next_read_only);
        Attempt { left: BIND_ATTEMPTS, waits: 0, version, in_transaction, side_effects, next_transaction }
    }

    /// The pause after a change of primary. It grows, so that a slow takeover does not use up the attempts.
    fn takeover_wait(&self) -> Duration {
        TAKEOVER_WAIT_STEP * (BIND_ATTEMPTS - 1 - self.left)
    }
}

/// A statement that runs. To drop it tells how long it took, also if its client went away before the end.
struct Running {
    presence: Rc<dyn Presence>,
    executed: Executed,
}

impl Drop for Running {
    fn drop(&mut self) {
        self.presence.record(&self.executed);
    }
}

impl Runner {
    /// Runs a statement with these values of placeholders.
    pub async fn statement(
        &mut self,
        mut source: Source<'_>,
        parameters: &[Datum],
        output: &mut Output<'_>,
    ) -> Result<Outcome, Stop> {
        if let Source::Text(text) = source
            && parameters.is_empty()
        {
            if is_named(text) {
                return Box::pin(self.run_named(text, output)).await;
            }
            self.session.is_dumping |=
                text.trim_ascii_start().starts_with(twofold_sql_bind::row_expiry::DUMP_BEGINNING);
        }
        let mut running = Running {
            presence: self.presence.clone(),
            executed: Executed {
                began: self.handle().now(),
                end: None,
                sent_rows: false,
                is_nested: self.programs.depth() > 0,
                long_query_time: self.session.long_query_time,
                digest: None,
            },
        };
        let running = &mut running.executed;
        self.began_after = self.handle().system_restart();
        if self.transaction.is_open() {
            self.share.spend_operation();
        } else {
            let wait = self.share.reserve_operation().map_err(SqlError::from)?;
            if !wait.is_zero() {
                self.handle().sleep(wait).await;
            }
        }
        self.user_locks.check()?;
        if let Err(error) = self.check_account(&mut source).await {
            self.session.warnings = error_warnings(&error);
            running.end = Some(Err(error.clone()));
            return Err(error.into());
        }
        self.update_settings(running.began).await;
        let hinted = self.apply_hints(&source).inspect_err(|error| {
            self.session.warnings = error_warnings(error);
            running.end = Some(Err(error.clone()));
        })?;
        let result = self.attempts(source, parameters, running, output).await;
        if let Some(hinted) = hinted {
            self.session.end_hints(hinted);
            output.warnings = self.session.warnings.told();
        }
        result
    }

    /// Parses a client's statement, and reserves the memory for running it unless it is short. COMMIT and KILL therefore work
    /// without free memory.
    pub(super) fn parse(&self, text: &str) -> Result<(Parsed, Option<Kept>), SqlError> {
        if text.len() <= template::TEXT_MAX || self.session.is_internal() || self.session.is_replica {
            return Ok((parse_in(text, self.session.sql_mode)?, None));
        }
        self.parse_charged(text)
    }

    /// Likewise for an applier, which cannot skip a statement and so waits for memory. In the end it exceeds the budget, because
    /// the statement may never fit, or the memory may belong to sessions that wait for its locks.
    async fn parse_for_applier(&self, text: &str) -> Result<(Parsed, Option<Kept>), SqlError> {
        let deadline = self.handle().now() + APPLIER_WAIT;
        let mut pause = Duration::from_millis(10);
        while text.len() > template::TEXT_MAX && self.handle().now() < deadline {
            match self.parse_charged(text) {
                Err(error) if error.code == codes::TEMPORARY => self.handle().sleep(pause).await,
                Err(_) => break,
                parsed => return parsed,
            }
            pause = (2 * pause).min(APPLIER_WAIT / 10);
        }
        self.parse(text)
    }

    fn parse_charged(&self, text: &str) -> Result<(Parsed, Option<Kept>), SqlError> {
        let mut memory = Kept::with_limit(self.share.clone(), usize::MAX);
        let parsed = parse_within(text, self.session.sql_mode, memory.free())?;
        // Long literals are charged again when they are evaluated.
        memory.more(parsed.bytes.saturating_sub(text.len() / 2))?;
        Ok((parsed, Some(memory)))
    }

    /// Applies the statement's SET_VAR hints, if it has any. They can change how it is bound.
    fn apply_hints(&mut self, source: &Source<'_>) -> Result<Option<Hinted>, SqlError> {
        let hints = match source {
            Source::Text(text) if hint::may_be_in(text) => {
                &self.parse(text).map(|(parsed, _)| parsed.variable_hints).unwrap_or_default()
            }
            Source::Text(_) => return Ok(None),
            Source::Prepared(prepared) => &prepared.parsed.variable_hints,
        };
        (!hints.is_empty()).then(|| self.session.apply_hints(hints)).transpose()
    }

    /// Binds and runs a statement, as often as its tables change under it.
    async fn attempts(
        &mut self,
        mut source: Source<'_>,
        parameters: &[Datum],
        running: &mut Executed,
        output: &mut Output<'_>,
    ) -> Result<Outcome, Stop> {
        let (version, in_transaction) = (self.version(), self.transaction.is_open());
        let mut attempt = Attempt::new(version, in_transaction, self);
        let template = match &source {
            Source::Text(text) if parameters.is_empty() => self.thread.templates.borrow_mut().template(text),
            _ => None,
        };
        loop {
            let digest = &mut running.digest;
            let shared = match &template {
                Some(template) => self.shared_plan(template, attempt.version, digest).await,
                None => None,
            };
            let (planned, values) = match shared.zip(template.as_ref()) {
                Some((statement, template)) => (Ok(statement), &template.values[..]),
                None => (self.planned(&mut source, parameters, attempt.version, digest).await, parameters),
            };
            // A statement counts once, and also if it cannot be bound.
            if attempt.left == BIND_ATTEMPTS
                && let Some(kind) = running.digest.as_ref().and_then(|digest| digest.kind)
            {
                self.count(kind);
            }
            if planned.is_err() {
                Box::pin(self.await_implicit_commit()).await;
            }
            let statement = planned.inspect_err(|error| {
                self.session.warnings = error_warnings(error);
                self.session.row_count = -1;
                running.end = Some(Err(error.clone()));
            })?;
            let (command, text) = match &source {
                Source::Text(text) => ("Query", *text),
                Source::Prepared(prepared) => ("Execute", &*prepared.text),
            };
            // Others need not see passwords.
            let shown = if matches!(**statement, Statement::Account(_)) { "" } else { text };
            // EXECUTE in a procedure is a part of its CALL.
            if self.programs.depth() == 0 {
                self.presence.begins(running.began, command, &self.session.database, shown);
                self.yielded = running.began;
                self.time_limit = self.time_allowed(&statement).map(|time| running.began + time);
                self.programs.forget_statement();
            }
            let round_trips = self.handle().round_trips();
            let result = self.run_gated(&statement, values, output).await;
            // Those of a procedure's statements are counted with its CALL.
            if self.programs.depth() == 0 {
                let own = self.handle().round_trips().saturating_sub(round_trips);
                self.presence.count(Counter::RoundTrips, own as i64);
            }
            self.time_limit = None;
            if !self.again(&mut attempt, &statement, &result, output).await {
                let result = match result {
                    Err(Stop::Failed(error))
                        if in_transaction && self.is_rolled_back_by(&statement, &error) =>
                    {
                        Err(self.explain_rollback(error).into())
                    }
                    Err(Stop::Failed(error))
                        if error.code == codes::NO_SUCH_TABLE
                            && uses_rows(&statement)
                            && !is_of_program(&statement, &error) =>
                    {
                        Err(Box::pin(self.explain_missing(&mut source, parameters, error)).await.into())
                    }
                    other => other,
                };
                running.sent_rows = matches!(result, Ok(Outcome::Rows));
                running.end = match &result {
                    Ok(Outcome::Rows) => Some(Ok(output.rows)),
                    Ok(Outcome::Done(done)) => Some(Ok(done.affected)),
                    Err(Stop::Failed(error)) => Some(Err(error.clone())),
                    Err(Stop::Gone(_)) => None,
                };
                return result;
            }
        }
    }

    /// Runs a statement without placeholders, and keeps all its rows in memory.
    pub fn collect<'a>(&'a mut self, text: &'a str) -> Pending<'a, Result<(Outcome, Rows), Stop>> {
        Box::pin(async move {
            let mut rows = Collected::default();
            let outcome = self.statement(Source::Text(text), &[], &mut Output::new(&mut rows)).await?;
            Ok((outcome, rows.0))
        })
    }

    /// Rolls back a transaction that began before a revocation. Any statement but ROLLBACK then fails, to tell the client.
    async fn check_account(&mut self, source: &mut Source<'_>) -> Result<(), SqlError> {
        if !self.take_revocation()? || !self.transaction.is_open() {
            return Ok(());
        }
        self.transaction.discard();
        let planned = self.planned(source, &[], self.version(), &mut None).await;
        self.schema_changes.drop_lock();
        match planned.as_ref().map(|statement| &***statement) {
            Ok(Statement::Transaction(Transaction::Rollback { .. })) => Ok(()),
            _ => Err(revoked().into()),
        }
    }

    /// Plans are shared between character sets, but a latin1 string outside ASCII has bytes of its own.
    fn may_share(&self, text: &str, values: &[Datum]) -> bool {
        self.session.charsets.connection.charset != Charset::Latin1
            || text.is_ascii()
                && values.iter().all(|value| !matches!(value, Datum::Text(text) if !text.is_ascii()))
    }

    /// The plan of a template. `None` if the statement must be bound as it was written, which also reports its errors.
    async fn shared_plan(
        &mut self,
        Template { text, values, compared }: &Template,
        version: CatalogVersion,
        digest: &mut Option<Rc<Digest>>,
    ) -> Option<Rc<Compiled>> {
        let known = self.thread.plan((self.session.bind_scope(), true, text), version);
        let plan = match known.filter(|plan| plan.types.hold_for(values) && self.may_share(text, values)) {
            Some(plan) => plan,
            None => {
                self.count(Counter::PlanCacheMisses);
                let parsed = parse_in(text, self.session.sql_mode).ok()?;
                check_values(parsed.placeholders, values.len()).ok()?;
                let (statement, types) = self.bind(&parsed, values).await.ok()?;
                statement.replaces_literals.set(true);
                let is_reusable = types.is_some();
                let digest = Digest::new(self.session.database.clone(), text, &parsed);
                let types = types.unwrap_or_default().into();
                let plan = Plan {
                    version,
                    placeholders: values.len(),
                    types,
                    statement: Some(statement),
                    digest,
                    bytes: parsed.bytes,
                };
                if (is_reusable || !compared.is_empty()) && self.may_share(text, values) {
                    // A statement for one execution can hold the values of user variables, and their memory charge.
                    let kept =
                        Plan { statement: plan.statement.clone().filter(|_| is_reusable), ..plan.clone() };
                    self.thread.keep_plan((self.session.bind_scope(), true, text), kept);
                }
                plan
            }
        };
        *digest = Some(plan.digest);
        plan.statement.filter(|_| plan.types.compare_as_literals(compared, values))
    }

    /// The statement under this version of the catalog, for these values. Sets `digest` even if binding fails.
    async fn planned(
        &mut self,
        source: &mut Source<'_>,
        values: &[Datum],
        version: CatalogVersion,
        digest: &mut Option<Rc<Digest>>,
    ) -> Result<Rc<Compiled>, SqlError> {
        match source {
            Source::Text(text) => {
                if let Some(plan) = self.thread.plan((self.session.bind_scope(), false, text), version)
                    && plan.types.hold_for(values)
                    && self.may_share(text, values)
                    && let Some(statement) = plan.statement
                {
                    *digest = Some(plan.digest);
                    check_values(plan.placeholders, values.len())?;
                    return Ok(statement);
                }
                self.count(Counter::PlanCacheMisses);
                let (parsed, memory) = match self.session.is_replica {
                    true => Box::pin(self.parse_for_applier(text)).await?,
                    false => self.parse(text)?,
                };
                let digest = digest.insert(Digest::new(self.session.database.clone(), text, &parsed)).clone();
                let placeholders = parsed.placeholders;
                check_values(placeholders, values.len())?;
                let (statement, keep) = self.bind_to_run(&parsed, values).await?;
                statement.memory.replace(memory);
                if let Some(types) = keep.filter(|_| self.may_share(text, values)) {
                    let plan = Plan {
                        version,
                        placeholders,
                        types: types.into(),
                        statement: Some(statement.clone()),
                        digest,
                        bytes: parsed.bytes,
                    };
                    self.thread.keep_plan((self.session.bind_scope(), false, text), plan);
                }
                Ok(statement)
            }
            Source::Prepared(prepared) => {
                *digest = Some(prepared.digest.clone());
                let known = prepared.bound.as_ref().filter(|(of, at, types, _)| {
                    self.session.has_bind_scope(of) && *at == version && types.hold_for(values)
                });
                if let Some((.., statement)) = known.filter(|_| self.may_share(&prepared.text, values)) {
                    return Ok(statement.clone());
                }
                let current = std::mem::replace(&mut self.session.database, prepared.database.clone());
                let bound = self.bind_to_run(&prepared.parsed, values).await;
                self.session.database = current;
                let (statement, keep) = bound?;
                if let Some(types) = keep {
                    prepared.bound = Some((self.session.bind_scope(), version, types, statement.clone()));
                }
                Ok(statement)
            }
        }
    }

    /// Binds a statement that is about to run. A schema change commits the open transaction even if that fails.
    pub(super) async fn bind_to_run(&mut self, parsed: &Parsed, values: &[Datum]) -> Bound {
        match self.bind(parsed, values).await {
            // Functions and triggers cannot commit.
            Err(error) if self.programs.frozen_now.is_none() => {
                Box::pin(self.after_refusal(parsed, values, error)).await
            }
            bound => bound,
        }
    }

    async fn after_refusal(&mut self, parsed: &Parsed, values: &[Datum], error: SqlError) -> Bound {
        match ImplicitCommit::of(parsed, &error) {
            ImplicitCommit::None => return Err(error),
            ImplicitCommit::Commit => {
                self.transaction.check_writable(&self.cx)?;
                self.transaction.commit(&self.cx).await?;
            }
            ImplicitCommit::CommitAndUnlock => self.transaction.commit_and_unlock(&mut self.cx).await?,
        }
        let awaited = Binder::new(&|_| None, &self.session, 0, parsed).awaited_before(&error);
        if awaited.is_empty() {
            return Err(error);
        }
        let names: Vec<String> = awaited.iter().map(TableName::catalog).collect();
        match self
            .schema_changes
            .lock_named(&self.cx, &self.transaction.locks, &names, self.cx.version().number, false)
            .await
        {
            Err(error) if !was_overtaken(&error) => return Err(error),
            _ => {}
        }
        let bound = self.bind(parsed, values).await;
        if bound.is_err() {
            self.schema_changes.unlock_change(&self.cx).await;
        }
        bound
    }

    /// Whether a failed statement is to be bound and run again: it has left and sent nothing, and either its tables have changed,
    /// or it lost its own transaction when a partition changed its primary.
    pub(super) async fn again(
        &mut self,
        attempt: &mut Attempt,
        statement: &Compiled,
        result: &Result<Outcome, Stop>,
        output: &mut Output<'_>,
    ) -> bool {
        let Err(Stop::Failed(error)) = result else { return false };
        let repeats = self.prepare_retry(attempt, statement, error, output).await;
        if repeats && !self.transaction.is_open() {
            (self.session.next_isolation, self.session.next_read_only) = attempt.next_transaction;
        }
        repeats
    }

    async fn prepare_retry(
        &mut self,
        attempt: &mut Attempt,
        statement: &Compiled,
        error: &SqlError,
        output: &mut Output<'_>,
    ) -> bool {
        let has_changed = [codes::TABLE_CHANGED, codes::NO_SUCH_TABLE].contains(&error.code)
            && !is_of_program(statement, error);
        let is_over = attempt.in_transaction && !self.transaction.is_open();
        let is_overtaken = match **statement {
            Statement::Define(_) => was_overtaken(error),
            Statement::Load(_) => self.transaction.is_stale() && !is_of_program(statement, error) && !is_over,
            _ => false,
        };
        attempt.left -= 1;
        // A rollback does not undo changes of user variables and user locks.
        if attempt.side_effects != self.programs.side_effects {
            return false;
        }
        if error.failure.as_ref().is_some_and(|failure| failure.error.code == ErrorCode::PrimaryChanged) {
            let has_left_nothing =
                self.session.autocommit && !attempt.in_transaction && !self.transaction.is_open();
            if attempt.left == 0 || !uses_rows(statement) || !has_left_nothing {
                return false;
            }
            self.handle().sleep(attempt.takeover_wait()).await;
            return self.presence.check().is_ok() && output.rewind();
        }
        if attempt.left == 0 || !(uses_rows(statement) && has_changed && !is_over || is_overtaken) {
            return false;
        }
        if *error == purge_in_progress()
            && Box::pin(SchemaChange::new(self).await_purges(statement)).await.is_err()
        {
            return false;
        }
        let Some(&wait) = CATALOG_WAITS.get(attempt.waits) else { return false };
        let newer = self.handle().timeout(wait, self.handle().wait_for(attempt.version.next())).await;
        attempt.waits += usize::from(newer.is_none());
        attempt.version = self.version();
        // Binding again would forget a KILL QUERY that came meanwhile.
        self.presence.check().is_ok() && output.rewind()
    }

    /// Whether a schema change has cost the session its transaction.
    pub(super) fn is_rolled_back_by(&self, statement: &Statement, error: &SqlError) -> bool {
        (uses_rows(statement) || matches!(statement, Statement::Transaction(_)))
            && self.is_rolled_back_by_schema_change(error)
    }

    /// Likewise, for the error of a statement that uses rows.
    pub(super) fn is_rolled_back_by_schema_change(&self, error: &SqlError) -> bool {
        [codes::TABLE_CHANGED, codes::NO_SUCH_TABLE].contains(&error.code)
            && error.failure.is_some()
            && !self.transaction.is_alive()
    }

    /// Applications expect to lose their transaction only with error 1213. After any other, they would go on without it.
    pub(super) fn explain_rollback(&mut self, error: SqlError) -> SqlError {
        let cause = error.failure.as_ref().map_or("", |failure| &failure.error.text);
        let error = SqlError {
            failure: error.failure.clone(),
            ..SqlError::rolled_back(format_args!("The transaction was rolled back: {cause}"))
        };
        self.session.warnings = error_warnings(&error);
        error
    }

    /// The error of a statement that cannot be repeated after a data node has refused one of its table IDs. If all its
    /// tables still exist, one was truncated.
    async fn explain_missing(
        &mut self,
        source: &mut Source<'_>,
        values: &[Datum],
        error: SqlError,
    ) -> SqlError {
        if self.planned(source, values, self.version(), &mut None).await.is_err() {
            return error;
        }
        let error =
            SqlError::new(codes::TABLE_CHANGED, "Table definition has changed, please retry transaction");
        self.session.warnings = error_warnings(&error);
        error
    }
}

/// Whether a statement reads or writes rows of the tables that it was bound to.
fn uses_rows(statement: &Statement) -> bool {
    matches!(
        statement,
        Statement::Select(_)
            | Statement::Insert(_)
            | Statement::Update(_)
            | Statement::Delete(_)
            | Statement::Modify(_)
    )
}

/// Whether an error about a table may come from binding a statement of a function or trigger, and not from a data node.
fn is_of_program(statement: &Compiled, error: &SqlError) -> bool {
    statement.program_tables.is_some() && error.failure.is_none()
}

/// Whether each placeholder has its value.
fn check_values(placeholders: usize, values: usize) -> Result<(), SqlError> {
    if placeholders == values {
        return Ok(());
    }
    let (placeholders, values) = (counted(placeholders, "placeholder"), counted(values, "value"));
    let text = format!("You have an error in your SQL syntax: {placeholders} (?), but {values} supplied");
    Err(SqlError::new(codes::SYNTAX, text))
}

/// How many of the values that several statements are given each of them takes.
///
/// # Errors
/// 1064 if they are more or fewer than the placeholders.
pub fn shares(statements: &[String], values: usize) -> Result<Vec<usize>, SqlError> {
    // What is wrong with one alone is found when it runs.
    if values == 0 || statements.len() == 1 {
        return Ok(vec![values; statements.len()]);
    }
    let placeholders = |text: &String| Scanner::of(text).tokens().filter(|token| token.is("?")).count();
    let shares: Vec<usize> = statements.iter().map(placeholders).collect();
    check_values(shares.iter().sum(), values)?;
    Ok(shares)
}
