//! Statements about the session, after their first words: SET, transactions, table locks, USE and KILL.

use sqlparser::ast::{
    self, ContextModifier, Ident, Set, Statement, TransactionAccessMode, TransactionIsolationLevel,
    TransactionMode,
};
use twofold_expr::error::SqlError;

use super::{CharsetSetting, Parse, Parser, Syntax, lexer::Kind, statement::tree};

/// The variable that RESET PERSIST without a name resets. No statement can name it without quotes.
pub(crate) const ALL_VARIABLES: &str = "all variables";

/// Global values always persist.
const SCOPES: [(&str, ContextModifier); 4] = [
    ("GLOBAL", ContextModifier::Global),
    ("PERSIST", ContextModifier::Global),
    ("SESSION", ContextModifier::Session),
    ("LOCAL", ContextModifier::Local),
];

const ISOLATION_LEVELS: [(&str, TransactionIsolationLevel); 5] = [
    ("READ UNCOMMITTED", TransactionIsolationLevel::ReadUncommitted),
    ("READ COMMITTED", TransactionIsolationLevel::ReadCommitted),
    ("REPEATABLE READ", TransactionIsolationLevel::RepeatableRead),
    ("SERIALIZABLE", TransactionIsolationLevel::Serializable),
    ("SNAPSHOT", TransactionIsolationLevel::Snapshot),
];

/// What can follow BEGIN, COMMIT and ROLLBACK without a meaning. MySQL has only WORK.
const NOISE: [(&str, ast::BeginTransactionKind); 3] = [
    ("WORK", ast::BeginTransactionKind::Work),
    ("TRANSACTION", ast::BeginTransactionKind::Transaction),
    ("TRAN", ast::BeginTransactionKind::Tran),
];

/// SET GLOBAL of variables to words.
fn set_global(words: impl Iterator<Item = (String, Ident)>) -> Syntax {
    let assignment = |(name, word)| ast::SetAssignment {
        scope: Some(ContextModifier::Global),
        name: Ident::new(name).into(),
        value: ast::Expr::Identifier(word),
    };
    tree(Statement::Set(Set::MultipleAssignments { assignments: words.map(assignment).collect() }))
}

/// The variable that holds a characteristic of transactions, and its value.
fn variable_of(mode: TransactionMode) -> (String, Ident) {
    let (name, value) = match mode {
        TransactionMode::IsolationLevel(level) => ("transaction_isolation", level.to_string()),
        TransactionMode::AccessMode(access) => {
            ("transaction_read_only", (access == TransactionAccessMode::ReadOnly).to_string())
        }
    };
    (name.to_owned(), Ident::new(value))
}

impl Parser<'_> {
    pub(super) fn set(&mut self) -> Parse<Syntax> {
        if !self.at_assigned_name() {
            self.refuse_named("SET ", &["RESOURCE GROUP"])?;
            match self.take_one(&["ROLE", "DEFAULT ROLE"]) {
                Some("ROLE") => return self.set_role(),
                Some(_) => return self.set_default_role(),
                None => {}
            }
        }
        let mut scope = self.scope()?;
        if !self.at_assigned_name() {
            if let Some(words) = self.take_one(&["TRANSACTION", "CHARACTERISTICS AS TRANSACTION"]) {
                let (modes, session) = (self.transaction_modes()?, scope.is_some() || words != "TRANSACTION");
                if scope == Some(ContextModifier::Global) {
                    return Ok(set_global(modes.into_iter().map(variable_of)));
                }
                return Ok(tree(Statement::Set(Set::SetTransaction { modes, snapshot: None, session })));
            }
            if self.take_any(&["TIME ZONE", "TIMEZONE"]) {
                let local = scope == Some(ContextModifier::Local);
                return Ok(tree(Statement::Set(Set::SetTimeZone { local, value: self.expr()? })));
            }
        }
        let mut assignments = Vec::new();
        loop {
            match if scope.is_none() { self.charset_setting()? } else { None } {
                Some(setting) => {
                    let charsets = &mut self.parsed.mysql.charsets;
                    charsets.push((assignments.len() + charsets.len(), setting));
                }
                None => assignments.push(self.set_assignment(scope)?),
            }
            if !self.take(",") {
                break;
            }
            scope = self.scope()?;
        }
        Ok(tree(Statement::Set(match <[_; 1]>::try_from(assignments) {
            Ok([ast::SetAssignment { scope, name, value }]) => {
                Set::SingleAssignment { scope, hivevar: false, variable: name, values: vec![value] }
            }
            Err(assignments) => Set::MultipleAssignments { assignments },
        })))
    }

    pub(super) fn reset_persist(&mut self) -> Parse<Syntax> {
        let has_name = self.take("IF EXISTS") || self.kind != Kind::End;
        let name = if has_name { self.ident()?.value } else { ALL_VARIABLES.to_owned() };
        Ok(set_global([(name, Ident::new("DEFAULT"))].into_iter()))
    }

    /// Whether the current word is a variable that gets a value, although it may look like a keyword.
    fn at_assigned_name(&self) -> bool {
        self.advanced().is_any(&["=", ":=", "."])
    }

    fn scope(&mut self) -> Parse<Option<ContextModifier>> {
        if self.at_assigned_name() {
            return Ok(None);
        }
        self.refuse(&["PERSIST_ONLY"], "SET PERSIST_ONLY")?;
        Ok(self.choose(&SCOPES))
    }

    /// `NAMES charset [COLLATE collation]` or `CHARACTER SET charset`, if one comes next.
    fn charset_setting(&mut self) -> Parse<Option<CharsetSetting>> {
        let charset = |parser: &mut Self| match parser.take("DEFAULT") {
            true => Ok("utf8mb4".to_owned()),
            false => parser.name_or_string(),
        };
        if self.at_assigned_name() {
            Ok(None)
        } else if self.take("NAMES") {
            let (charset, collation) =
                (charset(self)?, self.after("COLLATE", |parser| parser.name_or_string())?);
            Ok(Some(CharsetSetting::Names(
                charset,
                collation.filter(|name| !name.eq_ignore_ascii_case("default")),
            )))
        } else {
            self.take_charset().then(|| charset(self).map(CharsetSetting::CharacterSet)).transpose()
        }
    }

    fn set_assignment(&mut self, scope: Option<ContextModifier>) -> Parse<ast::SetAssignment> {
        let name = match self.kind {
            Kind::UserVariable => self.user_variable()?.into(),
            Kind::SystemVariable => {
                let mut parts = vec![Ident::with_span(self.span(), format!("@@{}", self.take_value()))];
                while self.take(".") {
                    parts.push(self.ident()?);
                }
                parts.into()
            }
            _ => self.object_name()?,
        };
        if !self.take_any(&[":=", "TO"]) {
            self.expect("=")?;
        }
        Ok(ast::SetAssignment { scope, name, value: self.expr()? })
    }

    /// The tree has WITH CONSISTENT SNAPSHOT as the isolation level SNAPSHOT. The binder checks which statement takes which mode.
    fn transaction_modes(&mut self) -> Parse<Vec<TransactionMode>> {
        let (mut modes, mut is_required) = (Vec::new(), false);
        loop {
            modes.push(
                match self.take_one(&[
                    "ISOLATION LEVEL",
                    "WITH CONSISTENT SNAPSHOT",
                    "READ ONLY",
                    "READ WRITE",
                ]) {
                    Some("ISOLATION LEVEL") => {
                        TransactionMode::IsolationLevel(self.expect_choice(&ISOLATION_LEVELS)?)
                    }
                    Some("READ ONLY") => TransactionMode::AccessMode(TransactionAccessMode::ReadOnly),
                    Some("READ WRITE") => TransactionMode::AccessMode(TransactionAccessMode::ReadWrite),
                    Some(_) => TransactionMode::IsolationLevel(TransactionIsolationLevel::Snapshot),
                    None if is_required => return Err(self.wanted("a characteristic of a transaction")),
                    None => return Ok(modes),
                },
            );
            is_required = self.take(",");
        }
    }

    /// The rest of BEGIN, or else of START TRANSACTION.
    pub(super) fn begin(&mut self, begin: bool) -> Parse<Syntax> {
        let transaction =
            if begin { self.choose(&NOISE) } else { Some(ast::BeginTransactionKind::Transaction) };
        Ok(tree(Statement::StartTransaction {
            modes: self.transaction_modes()?,
            begin,
            transaction,
            modifier: None,
            statements: Vec::new(),
            exception: None,
            has_end_keyword: false,
        }))
    }

    pub(super) fn commit(&mut self) -> Parse<Syntax> {
        Ok(tree(Statement::Commit { chain: self.completion()?, end: false, modifier: None }))
    }

    pub(super) fn rollback(&mut self) -> Parse<Syntax> {
        let chain = self.completion()?;
        let mut savepoint = None;
        if !chain && !self.parsed.mysql.releases && self.take("TO") {
            if !self.advanced().is_at_end() {
                self.take("SAVEPOINT");
            }
            savepoint = Some(self.ident()?);
        }
        Ok(tree(Statement::Rollback { chain, savepoint }))
    }

    /// `[WORK] [AND [NO] CHAIN] [[NO] RELEASE]`. Returns whether another transaction begins.
    fn completion(&mut self) -> Parse<bool> {
        self.choose(&NOISE);
        let chain = self.take_one(&["AND CHAIN", "AND NO CHAIN"]) == Some("AND CHAIN");
        self.parsed.mysql.releases = !self.take("NO RELEASE") && !chain && self.take("RELEASE");
        Ok(chain)
    }

    pub(super) fn savepoint(&mut self) -> Parse<Syntax> {
        Ok(tree(Statement::Savepoint { name: self.ident()? }))
    }

    pub(super) fn release_savepoint(&mut self) -> Parse<Syntax> {
        self.take("SAVEPOINT");
        Ok(tree(Statement::ReleaseSavepoint { name: self.ident()? }))
    }

    /// `TABLES table [[AS] alias] {READ [LOCAL] | WRITE}, …`
    pub(super) fn lock_tables(&mut self) -> Parse<Syntax> {
        use ast::LockTableType::{Read, Write};
        const LOCKS: [(&str, ast::LockTableType); 4] = [
            ("READ LOCAL", Read { local: true }),
            ("READ", Read { local: false }),
            ("WRITE", Write { low_priority: false }),
            ("LOW_PRIORITY WRITE", Write { low_priority: true }),
        ];
        self.expect_one(&["TABLES", "TABLE"])?;
        let tables = self.list(|parser| {
            let first = parser.ident()?;
            let (database, table) = match parser.after(".", Self::ident)? {
                Some(table) => (Some(first), table),
                None => (None, first),
            };
            parser.parsed.mysql.locked_databases.push(database);
            let has_alias = parser.take("AS") || !LOCKS.iter().any(|(words, _)| parser.is(words));
            let alias = has_alias.then(|| parser.ident()).transpose()?;
            Ok(ast::LockTable { table, alias, lock_type: parser.expect_choice(&LOCKS)? })
        })?;
        Ok(tree(Statement::LockTables { tables }))
    }

    pub(super) fn unlock_tables(&mut self) -> Parse<Syntax> {
        self.expect_one(&["TABLES", "TABLE"]).map(|_| tree(Statement::UnlockTables))
    }

    pub(super) fn use_database(&mut self) -> Parse<Syntax> {
        Ok(tree(Statement::Use(ast::Use::Object(self.ident()?.into()))))
    }

    /// `[CONNECTION | QUERY] id`
    pub(super) fn kill(&mut self) -> Parse<Syntax> {
        let modifier =
            self.choose(&[("CONNECTION", ast::KillType::Connection), ("QUERY", ast::KillType::Query)]);
        let id = match self.expr()? {
            ast::Expr::Value(ast::ValueWithSpan { value: ast::Value::Number(digits, _), .. })
                if let Ok(id) = digits.parse() =>
            {
                id
            }
            ast::Expr::Subquery(_) => return Err(SqlError::not_supported("a subquery in KILL")),
            computed => {
                self.parsed.mysql.killed = Some(Box::new(computed));
                0
            }
        };
        Ok(tree(Statement::Kill { modifier, id }))
    }
}
