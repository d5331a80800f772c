//! Transactions, variables, and what is told about the server.

use sqlparser::ast::{self, ShowStatementFilter};
use twofold_proto::schema::Table;

use super::{Binder, Statement, TableLock, TableName, identifier, names::Names, refuse};
use crate::{
    error::{SqlError, codes},
    expression::Expr,
    parse::rewrite,
    session::Isolation,
    types::SqlType,
    value::Datum,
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
}

/// What SET sets.
#[derive(Clone, PartialEq, Debug)]
pub enum Setting {
    /// A variable of the session; `None`: its default.
    Variable(String, Option<Expr>),
    /// A variable of the user, `@a`.
    User(String, Expr),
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
}

/// What SHOW and DESCRIBE tell.
#[derive(Clone, PartialEq, Debug)]
pub enum Show {
    /// The databases.
    Databases(Option<String>),
    /// The tables of a database, like a pattern; with their kind.
    Tables(String, Option<String>, bool),
    /// The columns of a table, like a pattern; with their collations and comments.
    Columns(TableName, Option<String>, bool),
    /// The same of one whose rows are made here: names and types.
    ViewColumns(Vec<(String, SqlType)>, Option<String>, bool),
    /// The same of a stored view, whose columns are given as those of a table without keys.
    DescribeView(Box<Table>, Option<String>, bool),
    /// SHOW CREATE VIEW.
    CreateView {
        /// The view's name.
        name: String,
        /// The statement that creates it.
        statement: String,
        /// The collation of its literals.
        collation: String,
    },
    /// How a table would be made.
    CreateTable(TableName),
    /// How a database would be made.
    CreateDatabase(String),
    /// The keys of a table.
    Index(TableName),
    /// The session's variables, like a pattern.
    Variables(Option<String>),
    /// Figures of the server and the connection, like a pattern.
    Status(Option<String>),
    /// What the last statement has warned of.
    Warnings,
    /// The connections; with the whole text of their statements.
    Processes(bool),
}

impl Binder<'_> {
    /// `None` for statements of other kinds.
    pub(super) fn command(&self, statement: &ast::Statement) -> Result<Option<Statement>, SqlError> {
        use ast::Statement as Ast;
        let transaction = |transaction| Ok(Some(Statement::Transaction(transaction)));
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
                Ok(Some(Statement::Kill { connection: *id, statement_alone }))
            }
            Ast::Set(set) => self.set(set).map(|settings| Some(Statement::Set(settings))),
            other => Ok(self.show(other)?.map(|show| Statement::Show(Box::new(show)))),
        }
    }

    fn set(&self, set: &ast::Set) -> Result<Vec<Setting>, SqlError> {
        match set {
            ast::Set::SingleAssignment { scope, hivevar: false, variable, values } => match &values[..] {
                [value] => Ok(vec![self.setting(scope.as_ref(), variable, value)?]),
                _ => Err(SqlError::not_supported("this form of SET")),
            },
            ast::Set::MultipleAssignments { assignments } => assignments
                .iter()
                .map(|assignment| {
                    self.setting(assignment.scope.as_ref(), &assignment.name, &assignment.value)
                })
                .collect(),
            ast::Set::SetTimeZone { local: false, value } => {
                Ok(vec![Setting::Variable("time_zone".into(), Some(self.setting_value(value)?))])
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
    ) -> Result<Setting, SqlError> {
        let parts: Vec<String> = super::identifiers(name)?.iter().map(|part| part.to_lowercase()).collect();
        let parts: Vec<&str> = parts.iter().map(String::as_str).collect();
        let name = match parts[..] {
            [rewrite::NAMES] => return names(value),
            ["@@session" | "@@local", name] => name,
            ["@@global" | "@@persist", _] => return Err(SqlError::not_supported("SET GLOBAL")),
            [name] if name.starts_with("@@") => &name[2..],
            [name] if name.starts_with('@') => {
                let value = self.expr(value, &Names::none("field list"))?;
                // A variable holds a date or a time as a string.
                let value = if value.bound_type().is_date_or_time() { value.into_string() } else { value };
                return Ok(Setting::User(name[1..].to_owned(), value));
            }
            [name] => name,
            _ => return Err(SqlError::not_supported("this form of SET")),
        };
        if scope == Some(&ast::ContextModifier::Global) {
            return Err(SqlError::not_supported("SET GLOBAL"));
        }
        if matches!(value, ast::Expr::Identifier(ident) if ident.quote_style.is_none() && ident.value.eq_ignore_ascii_case("default"))
        {
            return Ok(Setting::Variable(name.to_owned(), None));
        }
        Ok(Setting::Variable(name.to_owned(), Some(self.setting_value(value)?)))
    }

    /// A word stands for itself.
    fn setting_value(&self, value: &ast::Expr) -> Result<Expr, SqlError> {
        match value {
            ast::Expr::Identifier(ident) if !ident.value.starts_with('@') => {
                Ok(super::constant(&Datum::Text(ident.value.clone())))
            }
            other => self.expr(other, &Names::none("field list")),
        }
    }

    fn show(&self, statement: &ast::Statement) -> Result<Option<Show>, SqlError> {
        use ast::Statement as Ast;
        Ok(Some(match statement {
            Ast::ShowDatabases { terse: false, history: false, show_options }
            | Ast::ShowSchemas { terse: false, history: false, show_options } => {
                Show::Databases(options(show_options)?.1)
            }
            Ast::ShowTables {
                terse: false,
                history: false,
                extended: false,
                external: false,
                full,
                show_options,
            } => {
                let (of, like) = options(show_options)?;
                let database = match of {
                    None => self.database()?,
                    Some(name) => self.permitted(identifier(name)?)?,
                };
                Show::Tables(database, like, *full)
            }
            Ast::ShowColumns { extended: false, full, show_options } => {
                let (of, like) = options(show_options)?;
                let of = of.ok_or_else(|| SqlError::not_supported("SHOW COLUMNS without a table"))?;
                self.show_columns(of, like, *full)?
            }
            Ast::ExplainTable { hive_format: None, table_name, .. } => {
                self.show_columns(table_name, None, false)?
            }
            Ast::ShowCreate { obj_type: ast::ShowCreateObject::Table, obj_name } => {
                Show::CreateTable(self.table_name(obj_name)?)
            }
            Ast::ShowVariables { filter, global: false, .. } => Show::Variables(like(filter.as_ref())?),
            Ast::ShowVariables { .. } => return Err(SqlError::not_supported("SHOW GLOBAL VARIABLES")),
            Ast::ShowProcessList { full } => Show::Processes(*full),
            Ast::ShowStatus { filter, .. } => Show::Status(like(filter.as_ref())?),
            Ast::ShowVariable { variable } => return self.show_other(variable).map(Some),
            _ => return Ok(None),
        }))
    }

    fn show_columns(
        &self,
        name: &ast::ObjectName,
        like: Option<String>,
        full: bool,
    ) -> Result<Show, SqlError> {
        let name = self.table_name(name)?;
        Ok(match self.view(&name)? {
            Some(view) if self.stored_view(&name).is_some() => {
                let columns = Table::new(name.catalog(), self.view_columns(&view), Vec::new());
                Show::DescribeView(Box::new(columns), like, full)
            }
            Some(view) => Show::ViewColumns(view.columns, like, full),
            None => Show::Columns(name, like, full),
        })
    }

    fn permitted(&self, database: String) -> Result<String, SqlError> {
        self.session.permit(&database)?;
        Ok(database)
    }

    /// What the parser has no words for.
    fn show_other(&self, words: &[ast::Ident]) -> Result<Show, SqlError> {
        let words: Vec<&str> = words.iter().map(|word| word.value.as_str()).collect();
        let lower: Vec<String> = words.iter().map(|word| word.to_lowercase()).collect();
        let lower: Vec<&str> = lower.iter().map(String::as_str).collect();
        match lower[..] {
            ["warnings"] => Ok(Show::Warnings),
            ["create", "database" | "schema", _]
            | ["create", "database" | "schema", "if", "not", "exists", _] => {
                Ok(Show::CreateDatabase(self.permitted(words[words.len() - 1].to_owned())?))
            }
            ["index" | "indexes" | "keys", "from" | "in", _] => {
                Ok(Show::Index(self.table_in(self.database()?, words[2].to_owned())?))
            }
            _ => Err(SqlError::not_supported(format_args!("SHOW {}", words.join(" ").to_uppercase()))),
        }
    }
}

/// `SET NAMES 'charset' [COLLATE collation]`.
fn names(value: &ast::Expr) -> Result<Setting, SqlError> {
    let (charset, collation) = match value {
        ast::Expr::Collate { expr, collation } => (&**expr, Some(identifier(collation)?)),
        other => (other, None),
    };
    let ast::Expr::Value(ast::ValueWithSpan { value: ast::Value::SingleQuotedString(charset), .. }) = charset
    else {
        return Err(SqlError::new(
            codes::SYNTAX,
            "You have an error in your SQL syntax: SET NAMES takes a character set",
        ));
    };
    Ok(Setting::Names(charset.clone(), collation.filter(|name| !name.eq_ignore_ascii_case("default"))))
}

type ShowOptions<'o> = (Option<&'o ast::ObjectName>, Option<String>);

fn options(options: &ast::ShowStatementOptions) -> Result<ShowOptions<'_>, SqlError> {
    let ast::ShowStatementOptions { show_in, starts_with, limit, limit_from, filter_position } = options;
    refuse([(starts_with.is_some() || limit.is_some() || limit_from.is_some(), "this form of SHOW")])?;
    let filter = match filter_position {
        None => None,
        Some(
            ast::ShowStatementFilterPosition::Infix(filter)
            | ast::ShowStatementFilterPosition::Suffix(filter),
        ) => Some(filter),
    };
    let of = show_in.as_ref().and_then(|show_in| show_in.parent_name.as_ref());
    Ok((of, like(filter)?))
}

fn like(filter: Option<&ShowStatementFilter>) -> Result<Option<String>, SqlError> {
    match filter {
        None => Ok(None),
        Some(ShowStatementFilter::Like(pattern)) => Ok(Some(pattern.clone())),
        Some(ShowStatementFilter::Where(ast::Expr::BinaryOp {
            left,
            op: ast::BinaryOperator::Eq,
            right,
        })) => {
            // As drivers ask for one variable.
            match (&**left, &**right) {
                (ast::Expr::Identifier(name), ast::Expr::Value(value))
                    if name.value.eq_ignore_ascii_case("variable_name") =>
                {
                    let text = value.value.clone().into_string();
                    let text = text.ok_or_else(|| SqlError::not_supported("SHOW … WHERE"))?;
                    Ok(Some(text.replace('%', "\\%")))
                }
                _ => Err(SqlError::not_supported("SHOW … WHERE")),
            }
        }
        Some(_) => Err(SqlError::not_supported("SHOW … WHERE")),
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
                    Level::ReadUncommitted | Level::ReadCommitted => Isolation::ReadCommitted,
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
