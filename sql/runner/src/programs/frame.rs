//! Entering and leaving a program: the session settings that it replaces, and the limits on what it may do.

use std::{rc::Rc, sync::Arc};

use twofold_expr::{
    budget::Kept,
    charset::Encoding,
    error::{SqlError, codes as common},
    expression::Warnings,
    sql_mode::SqlMode,
};
use twofold_proto::{catalog::stored_program::ProgramKind, row::collation::Collation};
use twofold_sql_accounts::account::{Account, Grants, Identity, LOCALHOST, ROOT};
use twofold_sql_bind::{
    Transaction,
    information::programs::definer,
    program::{self, Program},
    tree::{Explanation, NewRows, Setting, Statement},
};
use twofold_sql_exec::{Entered, statement::Compiled};
use twofold_sql_syntax::program::{codes, condition::Caught};

use crate::{
    Runner,
    context::SessionContext,
    programs::Invocations,
    transaction::{Savepoint, Transactions, table_locks::changed_tables},
};

/// The stack that the callers of a program may have taken, in bytes. The rest of the thread's 32 MiB suffices for any one statement.
const STACK_BYTES_MAX: usize = 20 << 20;

/// An address in the caller's part of the stack.
#[inline(never)]
pub(crate) fn stack_position() -> usize {
    let marker = 0u8;
    std::hint::black_box(&raw const marker).addr()
}

/// A running program, and the state to restore after it.
pub(super) struct Frame {
    pub program: Rc<Program>,
    database: Option<String>,
    database_collation: Collation,
    sql_mode: SqlMode,
    literals: Encoding,
    /// The identity that the definer's has replaced; `Some(None)` if that was the user's own.
    identity: Option<Option<Identity>>,
    caught: Option<Rc<Caught>>,
    /// The [`super::Invocations::tables`] of the calling statement.
    tables: Option<Rc<[String]>>,
    /// Present for a function or trigger.
    caller: Option<Caller>,
}

/// The state of a statement that a function or trigger must not change.
struct Caller {
    last_insert_id: u64,
    found_rows: u64,
    row_count: i64,
    warnings: Warnings,
    savepoints: Vec<(String, Savepoint)>,
    began: i64,
    frozen_now: Option<i64>,
}

/// Error 1449.
pub(crate) fn no_such_definer(account: &Account) -> SqlError {
    SqlError::new(
        codes::NO_SUCH_DEFINER,
        format!("The user specified as a definer ({account}) does not exist"),
    )
}

impl Invocations {
    /// The current privileges of a definer; `None` if there is no such account. They are read once for each client statement.
    pub(crate) async fn definer_grants(
        &mut self,
        cx: &SessionContext,
        account: &Account,
    ) -> Result<Option<Arc<Grants>>, SqlError> {
        let user = self.user.as_ref().unwrap_or(&cx.session.identity);
        if *account == user.account {
            return Ok(Some(user.grants.clone()));
        }
        if let Some(known) = self.definers.get(account) {
            return Ok(Some(known.clone()));
        }
        // With --sql-password-file, root logs in as an account that has no row.
        let is_root = account.user == ROOT
            && (account.host == LOCALHOST || account.host == "%" && cx.thread.node.has_root_password);
        let grants = match is_root {
            true => Some(Grants::everything()),
            false => cx.handle().read_user(account).await?.map(|user| user.default_grants()),
        };
        self.definers.extend(grants.clone().map(|grants| (account.clone(), grants)));
        Ok(grants)
    }

    fn check_nesting(&self, cx: &SessionContext, program: &Program) -> Result<(), SqlError> {
        let (frames, stored) = (&self.frames, &program.stored);
        let is_same = |frame: &&Frame| {
            let other = &frame.program.stored;
            (other.kind, &other.name, &other.database) == (stored.kind, &stored.name, &stored.database)
        };
        let running = frames.iter().filter(is_same).count() as u64;
        if running > 0 && stored.kind.is_substatement() {
            return Err(SqlError::new(
                codes::RECURSION_FORBIDDEN,
                "Recursive stored functions and triggers are not allowed.",
            ));
        }
        if running > 0 && running > cx.session.procedure_recursion_max() {
            let (most, name) = (cx.session.procedure_recursion_max(), &stored.name);
            let text = format!(
                "Recursive limit {most} (as set by the max_sp_recursion_depth variable) was exceeded for routine {name}"
            );
            return Err(SqlError::new(codes::RECURSION_LIMIT, text));
        }
        // A count would not do: the stack that a statement takes depends on its plan.
        if stack_position().abs_diff(cx.thread.stack_start) > STACK_BYTES_MAX {
            let text = format!(
                "Thread stack overrun: {} nested stored programs have used {STACK_BYTES_MAX} bytes",
                frames.len()
            );
            return Err(SqlError::new(common::STACK_OVERRUN, text));
        }
        Ok(())
    }

    /// Gives the session a program's settings and privileges until [`Invocations::unwind`]. Returns the budget for its variables.
    ///
    /// `invoker` is the account that calls the program, if that is not the session's current one.
    pub(super) async fn push_frame(
        &mut self,
        cx: &mut SessionContext,
        transaction: &mut Transactions,
        program: &Rc<Program>,
        invoker: Option<Account>,
    ) -> Result<Kept, SqlError> {
        self.check_nesting(cx, program)?;
        let (stored, environment, mut identity) = (&program.stored, program.environment, None);
        let current = &cx.session.identity.account;
        let is_definer = (&current.user, &current.host) == (&stored.definer_user, &stored.definer_host);
        let other = match stored.invoker {
            true => invoker.filter(|invoker| invoker != current),
            false => (!is_definer).then(|| definer(stored)),
        };
        if let Some(account) = other {
            let grants = self.definer_grants(cx, &account).await?.ok_or_else(|| no_such_definer(&account))?;
            let own = Identity { said: cx.session.identity.said.clone(), account, grants };
            let outer = std::mem::replace(&mut cx.session.identity, own);
            identity = Some(match self.user {
                Some(_) => Some(outer),
                None => self.user.replace(outer),
            });
        }
        let session = &mut cx.session;
        let caller = stored.kind.is_substatement().then(|| Caller {
            last_insert_id: session.last_insert_id,
            found_rows: session.found_rows,
            row_count: session.row_count,
            warnings: std::mem::take(&mut session.warnings),
            savepoints: transaction.replace_savepoints(Vec::new()),
            began: self.began,
            frozen_now: self.frozen_now.replace(self.frozen_now.unwrap_or(self.began)),
        });
        self.frames.push(Frame {
            program: program.clone(),
            database: session.database.replace(stored.database.clone()),
            database_collation: session.database_collation,
            sql_mode: session.sql_mode,
            literals: std::mem::replace(&mut session.charsets.connection, environment.literals),
            identity,
            caught: self.caught.take(),
            tables: self.tables.take(),
            caller,
        });
        session.use_sql_mode(environment.sql_mode);
        session.database_collation = program.environment.database_collation;
        Ok(self
            .memory
            .get_or_insert_with(|| Kept::with_limit(cx.share.clone(), session.query_memory()))
            .another())
    }

    /// Leaves programs until `depth` of them are left. A statement that is abandoned at its time limit has not left its own.
    pub(crate) fn unwind(&mut self, cx: &mut SessionContext, transaction: &mut Transactions, depth: usize) {
        let session = &mut cx.session;
        while self.frames.len() > depth
            && let Some(frame) = self.frames.pop()
        {
            session.database = frame.database;
            session.database_collation = frame.database_collation;
            session.charsets.connection = frame.literals;
            session.use_sql_mode(frame.sql_mode);
            if let Some(identity) = frame.identity.and_then(|outer| outer.or_else(|| self.user.take())) {
                session.identity = identity;
            }
            (self.caught, self.tables) = (frame.caught, frame.tables);
            if let Some(caller) = frame.caller {
                (session.last_insert_id, session.found_rows) = (caller.last_insert_id, caller.found_rows);
                (session.row_count, session.warnings) = (caller.row_count, caller.warnings);
                (self.began, self.frozen_now) = (caller.began, caller.frozen_now);
                transaction.replace_savepoints(caller.savepoints);
            }
        }
        if depth == 0 {
            self.memory = None;
        }
    }

    /// The kind of the innermost running function or trigger.
    pub(crate) fn substatement(&self) -> Option<ProgramKind> {
        self.frames.iter().rfind(|frame| frame.caller.is_some()).map(|frame| frame.program.stored.kind)
    }

    /// `sql_select_limit`, which does not apply within a program.
    pub(crate) fn select_limit(&self, cx: &SessionContext) -> Option<u64> {
        cx.session.select_limit().filter(|_| self.depth() == 0)
    }

    /// The time that statements see, in microseconds since 1970.
    pub(crate) fn statement_time(&self, cx: &SessionContext) -> i64 {
        self.frozen_now.or(cx.session.fixed_time()).unwrap_or_else(|| cx.handle().wall_clock())
    }

    /// The time that a running statement shares with its expressions, functions and triggers.
    pub(crate) fn time_of(&self, cx: &SessionContext, statement: &Compiled) -> i64 {
        let began = self.tables.is_some().then_some(self.began);
        statement.bound_at.or(began).unwrap_or_else(|| self.statement_time(cx))
    }

    /// Refuses a statement that a running function or trigger must not execute, not even through a procedure.
    pub(super) fn check_substatement(
        &self,
        cx: &SessionContext,
        statement: &Statement,
    ) -> Result<(), SqlError> {
        if self.frozen_now.is_none() {
            return Ok(());
        }
        let sets_autocommit =
            |setting: &Setting| matches!(setting, Setting::Variable(name, _) if name == "autocommit");
        if statement.settings().iter().any(sets_autocommit) {
            return Err(program::autocommit_forbidden());
        }
        match statement {
            Statement::Transaction(
                Transaction::Savepoint(_) | Transaction::RollbackTo(_) | Transaction::Release(_),
            ) => {}
            Statement::Transaction(_) | Statement::Account(_) => return Err(program::commit_forbidden()),
            Statement::Define(define) if define.commits() => return Err(program::commit_forbidden()),
            _ => {}
        }
        let callers = self.frames.iter().filter(|frame| frame.caller.is_some());
        for name in changed_tables(statement) {
            let stored = cx.stored_name(name).catalog();
            if callers
                .clone()
                .any(|frame| frame.tables.as_ref().is_some_and(|tables| tables.contains(&stored)))
            {
                let text = format!(
                    "Can't update table '{}' in stored function/trigger because it is already used by statement which \
                     invoked this stored function/trigger.",
                    name.table
                );
                return Err(SqlError::new(codes::TABLE_IN_USE, text));
            }
        }
        Ok(())
    }
}

impl Runner {
    /// Whether the subqueries of SET, DO, IF and the like take shared locks. In InnoDB they do, except that a function or trigger
    /// reads as its statement does.
    pub(crate) fn evaluates_with_locks(&self) -> bool {
        self.session.has_mysql_rules()
            && !(self.programs.frozen_now.is_some() && self.programs.is_caller_unlocked)
    }

    fn reads_without_locks(&self, statement: &Compiled) -> bool {
        let level = self.transaction.level().unwrap_or_else(|| self.transaction.next_isolation(&self.cx));
        match &**statement {
            Statement::Select(_) => !statement.is_evaluation(),
            Statement::Update(_) => level.is_read_committed(),
            Statement::Insert(insert) => {
                matches!(insert.source, NewRows::Select(_)) && level.is_read_committed()
            }
            _ => false,
        }
    }

    /// Begins a statement that can run functions or triggers, so that it is atomic together with them.
    pub(crate) fn enter_with_programs(&mut self, statement: &Compiled) -> Option<Entered> {
        self.programs.began = statement.bound_at.unwrap_or_else(|| self.programs.statement_time(&self.cx));
        if self.programs.frozen_now.is_none() {
            self.programs.is_caller_unlocked = self.reads_without_locks(statement);
        }
        let is_query = match &**statement {
            Statement::Select(_) | Statement::Explain(_, Explanation::Tree | Explanation::Analyzed) => true,
            Statement::Insert(_) | Statement::Update(_) | Statement::Delete(_) | Statement::Modify(_) => {
                false
            }
            // The others begin their own transactions.
            _ => return None,
        };
        if !self.transaction.is_open() && !self.session.autocommit {
            self.transaction.begin(&mut self.cx, None);
        } else if !self.transaction.is_open()
            && is_query
            && !self.transaction.next_isolation(&self.cx).is_read_committed()
        {
            // On its own, the query would read a snapshot instead of taking locks.
            return Some(self.transaction.enter_snapshot_query(&self.cx));
        }
        Some(self.transaction.enter(&mut self.cx))
    }
}
