//! Statements about the session, after their first words: SET, transactions, table locks, USE and KILL.

use twofold_expr::error::SqlError;

use super::{
    Parse, Parser, Syntax,
    ast::{Completion, Expr, Isolation, Literal, Setting, Transaction},
    lexer::Kind,
};

/// The variable that RESET PERSIST without a name resets. No statement can name it without quotes.
pub const ALL_VARIABLES: &str = "all variables";

/// Whether each scope is global. Global values always persist.
const SCOPES: [(&str, bool); 4] = [("GLOBAL", true), ("PERSIST", true), ("SESSION", false), ("LOCAL", false)];

const ISOLATION_LEVELS: [(&str, Isolation); 4] = [
    ("READ UNCOMMITTED", Isolation::ReadUncommitted),
    ("READ COMMITTED", Isolation::ReadCommitted),
    ("REPEATABLE READ", Isolation::RepeatableRead),
    ("SERIALIZABLE", Isolation::Serializable),
];

/// What can follow BEGIN, COMMIT and ROLLBACK without a meaning. MySQL has only WORK.
const NOISE: [&str; 3] = ["WORK", "TRANSACTION", "TRAN"];

/// The characteristics of a transaction.
#[derive(Default)]
struct Modes {
    isolation: Option<Isolation>,
    read_only: Option<bool>,
    snapshot: bool,
}

fn global(name: &str, value: Option<&str>) -> Setting {
    let value = value.map(|text| Expr::Literal(Literal::Text(text.to_owned())));
    Setting::System { name: name.to_lowercase(), is_global: true, value }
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
        let (mut scope, mut is_global, mut settings) = (self.scope()?, false, Vec::new());
        if !self.at_assigned_name() {
            if let Some(words) = self.take_one(&["TRANSACTION", "CHARACTERISTICS AS TRANSACTION"]) {
                return self.set_transaction(scope.or((words != "TRANSACTION").then_some(false)));
            }
            if self.take_any(&["TIME ZONE", "TIMEZONE"]) {
                return Ok(Syntax::Set(vec![self.system_setting("time_zone", scope == Some(true))?]));
            }
        }
        loop {
            // A scope also applies to the later items that have none.
            is_global = scope.unwrap_or(is_global);
            settings.push(match if scope.is_none() { self.charset_setting()? } else { None } {
                Some(setting) => setting,
                None => self.set_assignment(is_global)?,
            });
            if !self.take(",") {
                return Ok(Syntax::Set(settings));
            }
            scope = self.scope()?;
        }
    }

    /// The rest of SET TRANSACTION, with whether its scope is global.
    fn set_transaction(&mut self, scope: Option<bool>) -> Parse<Syntax> {
        let Modes { isolation, read_only, .. } = self.transaction_modes(false)?;
        if scope != Some(true) {
            return Ok(Syntax::Set(vec![Setting::Transaction {
                isolation,
                read_only,
                session: scope.is_some(),
            }]));
        }
        let level = isolation.map(|level| global("transaction_isolation", Some(level.name())));
        let access = read_only.map(|is_on| global("transaction_read_only", Some(&is_on.to_string())));
        Ok(Syntax::Set(level.into_iter().chain(access).collect()))
    }

    pub(super) fn reset_persist(&mut self) -> Parse<Syntax> {
        let has_name = self.take("IF EXISTS") || self.kind != Kind::End;
        let name = if has_name { &self.name_or_string()? } else { ALL_VARIABLES };
        Ok(Syntax::Set(vec![global(name, None)]))
    }

    /// Whether the current word is a variable that gets a value, although it may look like a keyword.
    fn at_assigned_name(&self) -> bool {
        self.advanced().is_any(&["=", ":=", "."])
    }

    /// Whether the scope that comes next is global.
    fn scope(&mut self) -> Parse<Option<bool>> {
        if self.at_assigned_name() {
            return Ok(None);
        }
        self.refuse(&["PERSIST_ONLY"], "SET PERSIST_ONLY")?;
        Ok(self.choose(&SCOPES))
    }

    /// `NAMES charset [COLLATE collation]` or `CHARACTER SET charset`, if one comes next.
    fn charset_setting(&mut self) -> Parse<Option<Setting>> {
        let charset = |parser: &mut Self| match parser.take("DEFAULT") {
            true => Ok("utf8mb4".to_owned()),
            false => parser.name_or_string(),
        };
        if self.at_assigned_name() {
            Ok(None)
        } else if self.take("NAMES") {
            let (charset, collation) =
                (charset(self)?, self.after("COLLATE", |parser| parser.name_or_string())?);
            Ok(Some(Setting::Names(charset, collation.filter(|name| !name.eq_ignore_ascii_case("default")))))
        } else {
            self.take_charset().then(|| charset(self).map(Setting::CharacterSet)).transpose()
        }
    }

    /// `variable = value`
    fn set_assignment(&mut self, is_global: bool) -> Parse<Setting> {
        let kind = self.kind;
        let mut parts = vec![match kind {
            Kind::UserVariable => self.user_variable()?,
            Kind::SystemVariable => self.take_value(),
            _ => self.name_or_string()?,
        }];
        while kind != Kind::UserVariable && self.take(".") {
            parts.push(self.name_or_string()?);
        }
        if !self.take_any(&[":=", "TO"]) {
            self.expect("=")?;
        }
        let scope = |word: &str| SCOPES.iter().find(|(known, _)| known.eq_ignore_ascii_case(word));
        match (kind, &parts[..]) {
            (Kind::UserVariable, [name]) => Ok(Setting::User(name.to_lowercase(), self.expr()?)),
            (_, [name]) => self.system_setting(name, is_global && kind != Kind::SystemVariable),
            (Kind::SystemVariable, [word, name]) if let Some((_, is_global)) = scope(word) => {
                self.system_setting(name, *is_global)
            }
            (Kind::SystemVariable, [word, _]) if word.eq_ignore_ascii_case("PERSIST_ONLY") => {
                Err(SqlError::not_supported("SET PERSIST_ONLY"))
            }
            _ => Err(SqlError::not_supported("this form of SET")),
        }
    }

    /// The value of a system variable.
    fn system_setting(&mut self, name: &str, is_global: bool) -> Parse<Setting> {
        let value = Some(self.expr()?).filter(|value| !value.is_default());
        Ok(Setting::System { name: name.to_lowercase(), is_global, value })
    }

    fn transaction_modes(&mut self, begins: bool) -> Parse<Modes> {
        let (mut modes, mut is_required) = (Modes::default(), false);
        loop {
            if self.take("ISOLATION LEVEL") {
                modes.isolation = Some(self.expect_choice(&ISOLATION_LEVELS)?);
            } else if let Some(read_only) = self.choose(&[("READ ONLY", true), ("READ WRITE", false)]) {
                modes.read_only = Some(read_only);
            } else if begins && self.take("WITH CONSISTENT SNAPSHOT") {
                modes.snapshot = true;
            } else if is_required {
                return Err(self.wanted("a characteristic of a transaction"));
            } else {
                return Ok(modes);
            }
            is_required = self.take(",");
        }
    }

    /// The rest of BEGIN, or else of START TRANSACTION.
    pub(super) fn begin(&mut self, begin: bool) -> Parse<Syntax> {
        if begin {
            self.take_any(&NOISE);
        }
        match self.transaction_modes(true)? {
            Modes { isolation: Some(_), .. } => {
                Err(SqlError::not_supported("an isolation level in START TRANSACTION"))
            }
            Modes { read_only, snapshot, .. } => {
                Ok(Syntax::Transaction(Transaction::Begin { read_only, snapshot }))
            }
        }
    }

    pub(super) fn commit(&mut self) -> Parse<Syntax> {
        Ok(Syntax::Transaction(Transaction::Commit(self.completion())))
    }

    pub(super) fn rollback(&mut self) -> Parse<Syntax> {
        let completion = self.completion();
        if completion != Completion::Plain || !self.take("TO") {
            return Ok(Syntax::Transaction(Transaction::Rollback(completion)));
        }
        if !self.advanced().is_at_end() {
            self.take("SAVEPOINT");
        }
        Ok(Syntax::Transaction(Transaction::RollbackTo(self.name_or_string()?)))
    }

    /// `[WORK] [AND [NO] CHAIN] [[NO] RELEASE]`
    fn completion(&mut self) -> Completion {
        self.take_any(&NOISE);
        let chains = self.take_one(&["AND CHAIN", "AND NO CHAIN"]) == Some("AND CHAIN");
        match !self.take("NO RELEASE") && !chains && self.take("RELEASE") {
            true => Completion::Release,
            false if chains => Completion::Chain,
            false => Completion::Plain,
        }
    }

    pub(super) fn savepoint(&mut self) -> Parse<Syntax> {
        Ok(Syntax::Transaction(Transaction::Savepoint(self.name_or_string()?)))
    }

    pub(super) fn release_savepoint(&mut self) -> Parse<Syntax> {
        self.take("SAVEPOINT");
        Ok(Syntax::Transaction(Transaction::Release(self.name_or_string()?)))
    }

    /// `TABLES table [[AS] alias] {READ [LOCAL] | WRITE}, …`
    pub(super) fn lock_tables(&mut self) -> Parse<Syntax> {
        const LOCKS: [(&str, bool); 4] =
            [("READ LOCAL", false), ("READ", false), ("WRITE", true), ("LOW_PRIORITY WRITE", true)];
        self.expect_one(&["TABLES", "TABLE"])?;
        let tables = self.list(|parser| {
            let table = parser.object_name()?;
            if parser.take("AS") || !LOCKS.iter().any(|(words, _)| parser.is(words)) {
                parser.name_or_string()?;
            }
            Ok((table, parser.expect_choice(&LOCKS)?))
        })?;
        Ok(Syntax::Transaction(Transaction::LockTables(tables)))
    }

    pub(super) fn unlock_tables(&mut self) -> Parse<Syntax> {
        self.expect_one(&["TABLES", "TABLE"]).map(|_| Syntax::Transaction(Transaction::UnlockTables))
    }

    /// `[CONNECTION | QUERY] id`
    pub(super) fn kill(&mut self) -> Parse<Syntax> {
        let is_query = self.take_one(&["CONNECTION", "QUERY"]) == Some("QUERY");
        match self.boxed_expr()? {
            connection if matches!(*connection, Expr::Subquery(_)) => {
                Err(SqlError::not_supported("a subquery in KILL"))
            }
            connection => Ok(Syntax::Kill { connection, is_query }),
        }
    }
}
