//! Transactions, variables, and what is told about the server.

use twofold_expr::{error::SqlError, expression::tree::Expr, types::SqlType, value::Datum};
use twofold_proto::row::collation::Collation;
use twofold_sql_syntax::ast::{self, Completion, Isolation};

use crate::{
    Binder, TableLock,
    expressions::{names::Names, variable::variable_value},
    refuse,
    session::variables::CHARACTER_SET,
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
    Commit(Completion),
    /// ROLLBACK.
    Rollback(Completion),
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

impl Transaction {
    /// Whether it closes the connection.
    pub fn releases(&self) -> bool {
        matches!(self, Transaction::Commit(Completion::Release) | Transaction::Rollback(Completion::Release))
    }
}

impl Binder<'_> {
    /// `None` for statements of other kinds.
    pub(crate) fn transaction(&self, statement: &ast::Transaction) -> Result<Transaction, SqlError> {
        use ast::Transaction as Ast;
        if matches!(statement, Ast::Commit(Completion::Release) | Ast::Rollback(Completion::Release)) {
            self.volatile.set(true);
            refuse([(self.session.unicode_only, "RELEASE over gRPC")])?;
        }
        Ok(match statement {
            &Ast::Begin { read_only, snapshot } => Transaction::Begin { read_only, snapshot },
            Ast::Commit(completion) => Transaction::Commit(*completion),
            Ast::Rollback(completion) => Transaction::Rollback(*completion),
            Ast::Savepoint(name) => Transaction::Savepoint(name.clone()),
            Ast::RollbackTo(name) => Transaction::RollbackTo(name.clone()),
            Ast::Release(name) => Transaction::Release(name.clone()),
            Ast::LockTables(tables) => self.lock_tables(tables)?,
            Ast::UnlockTables => Transaction::UnlockTables,
        })
    }

    /// The connection that an expression after KILL names.
    pub(crate) fn killed(&self, connection: &ast::Expr) -> Result<u64, SqlError> {
        let bound = self.expr(connection, &Names::none("field list"))?;
        self.volatile.set(true);
        let id = self.known_value(&Expr::Cast(Box::new(bound), SqlType::UNSIGNED));
        match id.ok_or_else(|| SqlError::not_supported("KILL of a value that is not constant"))? {
            Datum::UInt(id) => Ok(id),
            Datum::Int(id) => Ok(id.cast_unsigned()),
            _ => Ok(0),
        }
    }

    pub(crate) fn setting(&self, setting: &ast::Setting, names: &Names<'_>) -> Result<Setting, SqlError> {
        let text = |text: &str| crate::constant(&text.into());
        Ok(match setting {
            ast::Setting::Names(charset, collation) => Setting::Names(charset.clone(), collation.clone()),
            ast::Setting::CharacterSet(charset) => {
                Setting::Variable(CHARACTER_SET.to_owned(), Some(text(charset)))
            }
            ast::Setting::User(name, value) => {
                let value = variable_value(self.expr(value, names)?);
                let collation = self.collation(names.derivation(&value)?);
                Setting::User(name.clone(), value, collation)
            }
            ast::Setting::System { name, is_global, value } => {
                // A word such as ON stands for itself.
                let bind = |value: &ast::Expr| match value.word() {
                    Some(word) if self.local_of(value)?.is_none() => Ok(text(word)),
                    _ => self.expr(value, names),
                };
                let name = if *is_global { format!("global.{name}") } else { name.clone() };
                Setting::Variable(name, value.as_ref().map(bind).transpose()?)
            }
            &ast::Setting::Transaction { isolation, read_only, session } => {
                Setting::Transaction { isolation, read_only, session }
            }
        })
    }
}
