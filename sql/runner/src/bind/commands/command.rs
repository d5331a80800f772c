//! Transactions, variables, and what is told about the server.

use sqlparser::ast;
use twofold_expr::{
    error::{SqlError, codes},
    expression::tree::Expr,
    types::SqlType,
    value::Datum,
};
use twofold_proto::collation::Collation;

use crate::{
    bind::{
        Binder, TableLock, expressions::names::Names, identifier, queries::delivery::variable_value, refuse,
        tree::Statement,
    },
    parse::CharsetSetting,
    session::{Isolation, variables::CHARACTER_SET},
};

/// Begins or ends a transaction, or a part of it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Transaction {
    /// BEGIN, START TRANSACTION.
    Begin {
        /// Whether it may only read, if that is said.
        read_only: Option<bool>,
        /// WITH CONSISTENT SNAPSHOT.
        snapshot: bool,
    },
    /// COMMIT.
    Commit {
        /// Another one begins at once.
        chain: bool,
    },
    /// ROLLBACK.
    Rollback {
        /// Another one begins at once.
        chain: bool,
    },
    /// SAVEPOINT.
    Savepoint(String),
    /// ROLLBACK TO SAVEPOINT.
    RollbackTo(String),
    /// RELEASE SAVEPOINT.
    Release(String),
    /// LOCK TABLES of views that read no table: commits, and locks nothing.
    LockTables,
    /// Any other LOCK TABLES: commits, and locks these tables.
    LockBaseTables(Vec<TableLock>),
    /// UNLOCK TABLES: commits what has come since LOCK TABLES.
    UnlockTables,
    /// FLUSH without a lock: commits.
    Flush {
        /// Whether the session's counters start again from zero.
        resets_status: bool,
    },
    /// FLUSH TABLES WITH READ LOCK: commits, and locks all tables for reading until UNLOCK TABLES.
    LockAllTables,
}

/// What SET sets.
#[derive(Clone, PartialEq, Debug)]
pub enum Setting {
    /// A variable of the session; `None`: its default.
    Variable(String, Option<Expr>),
    /// A variable of the user, `@a`, and the collation of its value.
    User(String, Expr, Collation),
    /// SET NAMES.
    Names(String, Option<String>),
    /// SET TRANSACTION.
    Transaction {
        /// The isolation level, if it is said.
        isolation: Option<Isolation>,
        /// Whether it may only read, if that is said.
        read_only: Option<bool>,
        /// Of all transactions to come, not of the next alone.
        session: bool,
    },
    /// An expression of DO, which is evaluated only for its effects.
    Discard(Expr),
    /// A value for the running stored program, and the slot of the variable that it is meant for.
    Local(usize, Expr),
}

impl Binder<'_> {
    /// `None` for statements of other kinds.
    pub(in crate::bind) fn command(&self, statement: &ast::Statement) -> Result<Option<Statement>, SqlError> {
        use ast::Statement as Ast;
        let transaction = |transaction| Ok(Some(Statement::Transaction(transaction)));
        if self.parsed.mysql.releases {
            // Sessions of both protocols share plans.
            self.volatile.set(true);
            refuse([(self.session.unicode_only, "RELEASE over gRPC")])?;
            self.extras.borrow_mut().releases = true;
        }
        match statement {
            Ast::StartTransaction {
                modes,
                transaction: _,
                modifier: None,
                statements,
                exception: None,
                ..
            } => {
                refuse([(!statements.is_empty(), "BEGIN … END")])?;
                let is_snapshot = |mode: &ast::TransactionMode| {
                    *mode == ast::TransactionMode::IsolationLevel(ast::TransactionIsolationLevel::Snapshot)
                };
                let snapshot = modes.iter().any(is_snapshot);
                let modes: Vec<_> = modes.iter().filter(|mode| !is_snapshot(mode)).copied().collect();
                let (isolation, read_only) = modes_of(&modes)?;
                refuse([(isolation.is_some(), "an isolation level in START TRANSACTION")])?;
                transaction(Transaction::Begin { read_only, snapshot })
            }
            Ast::Commit { chain, end: false, modifier: None } => {
                transaction(Transaction::Commit { chain: *chain })
            }
            Ast::Rollback { chain, savepoint: None } => transaction(Transaction::Rollback { chain: *chain }),
            Ast::Rollback { chain: false, savepoint: Some(name) } => {
                transaction(Transaction::RollbackTo(name.value.clone()))
            }
            Ast::Savepoint { name } => transaction(Transaction::Savepoint(name.value.clone())),
            Ast::ReleaseSavepoint { name } => transaction(Transaction::Release(name.value.clone())),
            Ast::LockTables { tables } => transaction(self.lock_tables(tables)?),
            Ast::UnlockTables => transaction(Transaction::UnlockTables),
            Ast::Use(ast::Use::Object(name)) => Ok(Some(Statement::Use(identifier(name)?))),
            Ast::Kill { modifier, id } => {
                refuse([(*modifier == Some(ast::KillType::Mutation), "KILL MUTATION")])?;
                let statement_alone = *modifier == Some(ast::KillType::Query);
                let connection = self.parsed.mysql.killed.as_ref().map_or(Ok(*id), |id| self.killed(id))?;
                Ok(Some(Statement::Kill { connection, statement_alone }))
            }
            Ast::Set(set) => self.settings_statement(|names| self.set(set, names)).map(Some),
            other => Ok(self.show(other)?.map(|show| Statement::Show(Box::new(show)))),
        }
    }

    /// The connection that an expression after KILL names.
    fn killed(&self, connection: &ast::Expr) -> Result<u64, SqlError> {
        let bound = self.expr(connection, &Names::none("field list"))?;
        self.volatile.set(true);
        let id = self.known_value(&Expr::Cast(Box::new(bound), SqlType::UNSIGNED));
        match id.ok_or_else(|| SqlError::not_supported("KILL of a value that is not constant"))? {
            Datum::UInt(id) => Ok(id),
            Datum::Int(id) => Ok(id.cast_unsigned()),
            _ => Ok(0),
        }
    }

    pub(in crate::bind) fn set(&self, set: &ast::Set, names: &Names<'_>) -> Result<Vec<Setting>, SqlError> {
        let mut settings = self.assigned_settings(set, names)?;
        for (position, charset) in &self.parsed.mysql.charsets {
            let setting = match charset.clone() {
                CharsetSetting::Names(charset, collation) => Setting::Names(charset, collation),
                CharsetSetting::CharacterSet(charset) => Setting::Variable(
                    CHARACTER_SET.to_owned(),
                    Some(crate::bind::constant(&Datum::Text(charset))),
                ),
            };
            settings.insert(settings.len().min(*position), setting);
        }
        Ok(settings)
    }

    fn assigned_settings(&self, set: &ast::Set, names: &Names<'_>) -> Result<Vec<Setting>, SqlError> {
        match set {
            ast::Set::SingleAssignment { scope, hivevar: false, variable, values } => match &values[..] {
                [value] => Ok(vec![self.setting(scope.as_ref(), variable, value, names)?]),
                _ => Err(SqlError::not_supported("this form of SET")),
            },
            ast::Set::MultipleAssignments { assignments } => {
                // GLOBAL and SESSION also apply to the assignments that follow.
                let mut scope = None;
                let settings = assignments.iter().map(|assignment| {
                    scope = assignment.scope.or(scope);
                    self.setting(scope.as_ref(), &assignment.name, &assignment.value, names)
                });
                settings.collect()
            }
            ast::Set::SetTimeZone { local: false, value } => {
                Ok(vec![Setting::Variable("time_zone".into(), Some(self.setting_value(value, names)?))])
            }
            ast::Set::SetTransaction { modes, snapshot: None, session } => {
                let (isolation, read_only) = modes_of(modes)?;
                Ok(vec![Setting::Transaction { isolation, read_only, session: *session }])
            }
            other => Err(SqlError::not_supported(other)),
        }
    }

    fn setting(
        &self,
        scope: Option<&ast::ContextModifier>,
        name: &ast::ObjectName,
        value: &ast::Expr,
        names: &Names<'_>,
    ) -> Result<Setting, SqlError> {
        let parts: Vec<String> =
            crate::bind::identifiers(name)?.iter().map(|part| part.to_lowercase()).collect();
        let parts: Vec<&str> = parts.iter().map(String::as_str).collect();
        let name = match parts[..] {
            ["@@session" | "@@local", name] => name,
            ["@@global" | "@@persist", name] => &format!("global.{name}"),
            ["@@persist_only", _] => return Err(SqlError::not_supported("SET PERSIST_ONLY")),
            [name] if name.starts_with("@@") => &name[2..],
            [name] if name.starts_with('@') => {
                let value = variable_value(self.expr(value, names)?);
                let collation = self.collation(names.derivation(&value)?);
                return Ok(Setting::User(name[1..].to_owned(), value, collation));
            }
            [name] if scope == Some(&ast::ContextModifier::Global) => &format!("global.{name}"),
            [name] => name,
            _ => return Err(SqlError::not_supported("this form of SET")),
        };
        if matches!(value, ast::Expr::Identifier(ident) if ident.quote_style.is_none() && ident.value.eq_ignore_ascii_case("default"))
        {
            return Ok(Setting::Variable(name.to_owned(), None));
        }
        Ok(Setting::Variable(name.to_owned(), Some(self.setting_value(value, names)?)))
    }

    /// A word stands for itself.
    fn setting_value(&self, value: &ast::Expr, names: &Names<'_>) -> Result<Expr, SqlError> {
        match value {
            ast::Expr::Identifier(ident)
                if !ident.value.starts_with('@') && self.local_of(value)?.is_none() =>
            {
                Ok(crate::bind::constant(&Datum::Text(ident.value.clone())))
            }
            other => self.expr(other, names),
        }
    }
}

fn modes_of(modes: &[ast::TransactionMode]) -> Result<(Option<Isolation>, Option<bool>), SqlError> {
    use ast::TransactionIsolationLevel as Level;
    let (mut isolation, mut read_only) = (None, None);
    for mode in modes {
        match mode {
            ast::TransactionMode::AccessMode(ast::TransactionAccessMode::ReadOnly) => read_only = Some(true),
            ast::TransactionMode::AccessMode(ast::TransactionAccessMode::ReadWrite) => {
                read_only = Some(false)
            }
            ast::TransactionMode::IsolationLevel(level) => {
                isolation = Some(match level {
                    Level::ReadUncommitted => Isolation::ReadUncommitted,
                    Level::ReadCommitted => Isolation::ReadCommitted,
                    Level::RepeatableRead => Isolation::RepeatableRead,
                    Level::Serializable => Isolation::Serializable,
                    Level::Snapshot => {
                        return Err(SqlError::new(
                            codes::SYNTAX,
                            "You have an error in your SQL syntax: SNAPSHOT",
                        ));
                    }
                });
            }
        }
    }
    Ok((isolation, read_only))
}
