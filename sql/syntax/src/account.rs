//! Statements about users, after their first words.

use twofold_expr::error::SqlError;
use twofold_sql_accounts::{
    account::{Account, AccountStatement, Described, LOCALHOST, Options, Who},
    role::RoleChoice,
};
use twofold_sql_wire::password::{Method, StoredPassword};

use super::{Parse, Parser, Scanner, Syntax, lexer::Kind};

impl Scanner<'_> {
    /// `user[@host]`, `CURRENT_USER[()]` or `USER()`
    pub(super) fn who(&mut self) -> Parse<Who> {
        if self.take_any(&["CURRENT_USER ( )", "CURRENT_USER", "USER ( )"]) {
            return Ok(Who::Current);
        }
        let user = self.name_or_string().map_err(|_| self.wanted("a user, like 'name'@'%'"))?;
        let host = match self.token() {
            b"@" => {
                self.advance();
                self.name_or_string()?
            }
            _ if self.kind == Kind::UserVariable => self.take_value(),
            _ => "%".to_owned(),
        };
        let is_local = host.eq_ignore_ascii_case(LOCALHOST);
        Ok(Who::Account(Account::new(user, if is_local { LOCALHOST } else { &host })))
    }
}

/// The options that describe every account: passwords neither expire nor have a history.
const NO_PASSWORD_POLICY: [&str; 6] = [
    "PASSWORD EXPIRE NEVER",
    "PASSWORD EXPIRE DEFAULT",
    "PASSWORD HISTORY DEFAULT",
    "PASSWORD REUSE INTERVAL DEFAULT",
    "PASSWORD REQUIRE CURRENT DEFAULT",
    "PASSWORD REQUIRE CURRENT OPTIONAL",
];
const PASSWORD_LIMITS: [&str; 4] =
    ["PASSWORD HISTORY", "PASSWORD REUSE INTERVAL", "FAILED_LOGIN_ATTEMPTS", "PASSWORD_LOCK_TIME"];

impl Parser<'_> {
    /// Ends a statement about users. A further word is one of MySQL's many options, as likely as a mistake.
    pub(super) fn account_statement(&mut self, statement: AccountStatement) -> Parse<Syntax> {
        match self.is_name() {
            true => Err(SqlError::not_supported(format_args!(
                "{} in this statement",
                self.value().to_uppercase()
            ))),
            false => Ok(Syntax::Account(Box::new(twofold_sql_accounts::account::AccountCommand {
                statement,
                clauses: std::mem::take(&mut self.account),
            }))),
        }
    }

    pub(super) fn accounts(&mut self) -> Parse<Vec<Who>> {
        self.list(|parser| parser.who())
    }

    pub(super) fn create_user(&mut self) -> Parse<Syntax> {
        let if_not_exists = self.take("IF NOT EXISTS");
        let users = self.list(Self::described)?;
        self.account.roles = self.after("DEFAULT ROLE", Self::roles)?.map(RoleChoice::Only);
        let options = self.account_options()?;
        self.account_statement(AccountStatement::Create { users, options, if_not_exists })
    }

    pub(super) fn alter_user(&mut self) -> Parse<Syntax> {
        let if_exists = self.take("IF EXISTS");
        let users = self.list(Self::described)?;
        self.account.roles = self.after("DEFAULT ROLE", Self::role_choice)?;
        let options = self.account_options()?;
        if self.kind == Kind::Number && self.advanced().is("FACTOR") {
            return Err(SqlError::not_supported("multifactor authentication"));
        }
        self.account_statement(AccountStatement::Alter { users, options, if_exists })
    }

    pub(super) fn drop_user(&mut self) -> Parse<Syntax> {
        let (if_exists, users) = (self.take("IF EXISTS"), self.accounts()?);
        self.account_statement(AccountStatement::Drop { users, if_exists })
    }

    /// `[FOR user] = 'password'`. As in MySQL 5.7, the password can stand in `PASSWORD()`.
    pub(super) fn set_password(&mut self) -> Parse<Syntax> {
        let who = self.after("FOR", |parser| parser.who())?.unwrap_or(Who::Current);
        self.refuse(&["TO RANDOM"], "RANDOM PASSWORD")?;
        self.expect_one(&["=", ":="])?;
        let text = if self.take("PASSWORD") {
            self.parenthesized(|parser| parser.string())?
        } else {
            self.string()?
        };
        let users = vec![Described { who, password: Some(password(&text)) }];
        self.account_statement(AccountStatement::Alter {
            users,
            options: Options::default(),
            if_exists: false,
        })
    }

    pub(super) fn show_grants(&mut self) -> Parse<Syntax> {
        let who = self.after("FOR", |parser| parser.who())?.unwrap_or(Who::Current);
        self.account.roles = self.after("USING", Self::roles)?.map(RoleChoice::Only);
        self.account_statement(AccountStatement::Show(who))
    }

    pub(super) fn show_create_user(&mut self) -> Parse<Syntax> {
        let who = if self.is_at_end() { Who::Current } else { self.who()? };
        self.account_statement(AccountStatement::ShowCreate(who))
    }

    pub(super) fn alter_instance(&mut self) -> Parse<Syntax> {
        self.refuse_named("ALTER INSTANCE ", &["ROTATE", "ENABLE", "DISABLE", "RELOAD KEYRING"])?;
        self.expect("RELOAD TLS")?;
        self.account_statement(AccountStatement::ReloadTls)
    }

    /// `user [IDENTIFIED …]`
    fn described(&mut self) -> Parse<Described> {
        Ok(Described { who: self.who()?, password: self.after("IDENTIFIED", Self::identification)? })
    }

    fn identification(&mut self) -> Parse<Option<StoredPassword>> {
        if self.take("WITH") {
            // Either method will do, whichever is named.
            let name = self.name_or_string()?;
            if Method::from_name(name.to_lowercase().as_bytes()).is_none() {
                return Err(SqlError::not_supported(format_args!("IDENTIFIED WITH {name}")));
            }
            if self.take("AS") {
                return self.hashed();
            }
            if !self.take("BY") {
                return Ok(None);
            }
        } else {
            self.expect("BY")?;
            if self.take("PASSWORD") {
                return self.hashed();
            }
        }
        self.refuse(&["RANDOM PASSWORD"], "RANDOM PASSWORD")?;
        Ok(password(&self.string()?))
    }

    /// A password as `mysql.user` has it.
    fn hashed(&mut self) -> Parse<Option<StoredPassword>> {
        let unsupported = || {
            SqlError::not_supported("this hash format: use * and 40 hex digits, as in mysql_native_password")
        };
        if self.kind == Kind::Hex {
            return Err(unsupported());
        }
        match self.string()?.as_str() {
            "" => Ok(None),
            text => StoredPassword::parse(text).map(Some).ok_or_else(unsupported),
        }
    }

    /// Passes one of these limits if its value is 0, which turns it off.
    fn take_unlimited(&mut self, limits: &[&'static str]) -> bool {
        let mut ahead = self.scanner;
        let is_off = ahead.take_any(limits) && ahead.token() == b"0";
        if is_off {
            self.scanner = ahead.advanced();
            self.take("DAY");
        }
        is_off
    }

    /// `[REQUIRE {SSL | NONE}] [WITH limit …] [ACCOUNT {LOCK | UNLOCK}]`
    fn account_options(&mut self) -> Parse<Options> {
        const LIMITS: [&str; 3] = ["MAX_USER_CONNECTIONS", "MAX_OPERATIONS_PER_SECOND", "MAX_MEMORY"];
        const HOURLY: [&str; 3] =
            ["MAX_QUERIES_PER_HOUR", "MAX_UPDATES_PER_HOUR", "MAX_CONNECTIONS_PER_HOUR"];
        let require_tls = self.after("REQUIRE", |parser| {
            let is_required = parser.choose(&[("SSL", true), ("NONE", false)]);
            is_required.ok_or_else(|| SqlError::not_supported("REQUIRE options other than SSL and NONE"))
        })?;
        let mut options = Options { require_tls, ..Options::default() };
        let mut has_more = self.take("WITH");
        while has_more {
            if self.take_unlimited(&HOURLY) {
                has_more = self.is_any(&LIMITS) || self.is_any(&HOURLY);
                continue;
            }
            self.refuse(&HOURLY, "hourly limits: use MAX_OPERATIONS_PER_SECOND")?;
            let limit = match self.expect_one(&LIMITS)? {
                "MAX_USER_CONNECTIONS" => &mut options.max_connections,
                "MAX_MEMORY" => &mut options.max_memory,
                _ => &mut options.max_operations,
            };
            *limit = Some(self.integer()?);
            has_more = self.is_any(&LIMITS) || self.is_any(&HOURLY);
        }
        loop {
            if let is_locked @ Some(_) = self.choose(&[("ACCOUNT LOCK", true), ("ACCOUNT UNLOCK", false)]) {
                self.account.is_locked = is_locked;
            } else if !self.take_any(&NO_PASSWORD_POLICY) && !self.take_unlimited(&PASSWORD_LIMITS) {
                break;
            }
        }
        Ok(options)
    }
}

/// What is kept of a password; of none, nothing.
fn password(text: &str) -> Option<StoredPassword> {
    (!text.is_empty()).then(|| StoredPassword::new(text.as_bytes()))
}

#[cfg(test)]
mod tests {
    use twofold_sql_accounts::account::Privilege;

    use super::*;
    use crate::{parse, text};

    fn parsed(text: &str) -> Result<AccountStatement, u16> {
        let statements = text::split_in(text.as_bytes(), Default::default()).unwrap();
        match parse(&statements[0]).map_err(|error| error.number())?.statement {
            Syntax::Account(command) => Ok(command.statement),
            other => panic!("{text}: {other:?}"),
        }
    }

    fn account(user: &str, host: &str) -> Who {
        Who::Account(Account::new(user, host))
    }

    #[test]
    fn accounts_are_written_in_many_ways() {
        for text in ["'a'@'%'", "a", "a@'%'", "`a`@`%`", "'a' @ '%'", "\"a\"@\"%\"", "'a'"] {
            let expected = AccountStatement::Drop { users: vec![account("a", "%")], if_exists: false };
            assert_eq!(parsed(&format!("DROP USER {text}")), Ok(expected), "{text}");
        }
        // Only with parentheses it means who asks.
        for (text, who) in [
            ("user", account("user", "%")),
            ("user@localhost", account("user", "localhost")),
            ("user()", Who::Current),
        ] {
            let expected = AccountStatement::Drop { users: vec![who], if_exists: false };
            assert_eq!(parsed(&format!("DROP USER {text}")), Ok(expected), "{text}");
        }
        let users = vec![account("a", "localhost"), account("b", "localhost"), Who::Current];
        let expected = AccountStatement::Drop { users, if_exists: true };
        assert_eq!(parsed("drop user if exists a@localhost, 'b'@LOCALHOST, CURRENT_USER()"), Ok(expected));
    }

    #[test]
    fn passwords_are_kept_hashed() {
        let stored = StoredPassword::new(b"it's");
        for said in [
            "BY 'it''s'",
            "BY 'it\\'s'",
            "WITH caching_sha2_password BY \"it's\"",
            &format!("BY PASSWORD '{stored}'"),
        ] {
            let users = vec![Described { who: account("a", "%"), password: Some(Some(stored.clone())) }];
            let expected =
                AccountStatement::Create { users, options: Options::default(), if_not_exists: true };
            assert_eq!(
                parsed(&format!("CREATE USER IF NOT EXISTS a IDENTIFIED {said}")),
                Ok(expected),
                "{said}"
            );
        }
        let alter = |who, password, require_tls| {
            let users = vec![Described { who, password }];
            let options = Options { require_tls, ..Options::default() };
            Ok(AccountStatement::Alter { users, options, if_exists: false })
        };
        assert_eq!(parsed("SET PASSWORD = 'it''s'"), alter(Who::Current, Some(Some(stored.clone())), None));
        assert_eq!(
            parsed("SET PASSWORD FOR 'a' = PASSWORD('it''s');"),
            alter(account("a", "%"), Some(Some(stored)), None)
        );
        assert_eq!(
            parsed("ALTER USER a IDENTIFIED BY '' REQUIRE SSL"),
            alter(account("a", "%"), Some(None), Some(true))
        );
        assert_eq!(parsed("SHOW CREATE USER"), Ok(AccountStatement::ShowCreate(Who::Current)));
        let shown = parsed("show create user 'ann'@'%'");
        assert_eq!(shown, Ok(AccountStatement::ShowCreate(account("ann", "%"))));
        assert_eq!(parsed("ALTER USER a REQUIRE NONE"), alter(account("a", "%"), None, Some(false)));
        let limited = parsed(
            "CREATE USER a REQUIRE SSL WITH MAX_OPERATIONS_PER_SECOND 500 MAX_USER_CONNECTIONS 3 MAX_MEMORY 8",
        );
        let limits = Options {
            require_tls: Some(true),
            max_connections: Some(3),
            max_operations: Some(500),
            max_memory: Some(8),
        };
        assert!(matches!(limited, Ok(AccountStatement::Create { options, .. }) if options == limits));
        assert_eq!(parsed("CREATE USER a WITH MAX_QUERIES_PER_HOUR 5"), Err(1235));
        assert_eq!(parsed("CREATE USER a WITH MAX_USER_CONNECTIONS x"), Err(1064));
    }

    #[test]
    fn grants_are_of_all_or_of_databases() {
        let grant = |privileges| Ok(AccountStatement::Grant { privileges, users: vec![account("a", "%")] });
        assert_eq!(parsed("GRANT ALL ON *.* TO a"), grant(vec![Privilege::All]));
        assert_eq!(parsed("GRANT USAGE ON *.* TO a"), grant(vec![Privilege::Nothing]));
        assert_eq!(
            parsed("GRANT ALL PRIVILEGES ON *.* TO a WITH GRANT OPTION"),
            grant(vec![Privilege::All, Privilege::GrantOption])
        );
        assert_eq!(parsed("GRANT ALL ON `shop`.* TO 'a'"), grant(vec![Privilege::Database("shop".into())]));
        let revoke = |privileges| Ok(AccountStatement::Revoke { privileges, users: vec![account("a", "%")] });
        assert_eq!(parsed("REVOKE ALL ON shop.* FROM a"), revoke(vec![Privilege::Database("shop".into())]));
        let all = vec![Privilege::All, Privilege::GrantOption, Privilege::Database(String::new())];
        assert_eq!(parsed("REVOKE ALL PRIVILEGES, GRANT OPTION FROM a"), revoke(all));
    }

    #[test]
    fn a_certificate_is_read_anew() {
        assert_eq!(parsed("ALTER INSTANCE RELOAD TLS"), Ok(AccountStatement::ReloadTls));
        assert_eq!(parsed("ALTER INSTANCE ROTATE BINLOG MASTER KEY"), Err(1235));
    }

    #[test]
    fn what_there_is_not_is_refused() {
        for text in [
            "GRANT BACKUP_ADMIN ON *.* TO a",
            "GRANT ALL ON `shop.mysql`.* TO a",
            "CREATE USER a IDENTIFIED WITH auth_socket",
            "CREATE USER a IDENTIFIED BY 'x' PASSWORD EXPIRE",
            "CREATE USER a REQUIRE X509",
            "CREATE USER a IDENTIFIED BY PASSWORD 'x'",
            "ALTER USER a IDENTIFIED BY 'x' REPLACE 'y'",
        ] {
            assert_eq!(parsed(text), Err(1235), "{text}");
        }
        assert_eq!(parsed("REVOKE ALL ON ``.* FROM a"), Err(1102));
        for text in [
            "CREATE USER",
            "CREATE USER a IDENTIFIED BY x",
            "GRANT ALL ON *.* a",
            "SET PASSWORD 'x'",
            "DROP USER a b@",
        ] {
            assert!(matches!(parsed(text), Err(1064 | 1235)), "{text}");
        }
    }
}
