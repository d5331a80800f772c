//! Statements about roles, and RENAME USER.

use twofold_sql_accounts::{
    account::{Account, AccountStatement, Described, Options, Who},
    role::{RoleChoice, RoleStatement},
};

use super::{Parse, Parser, Syntax};

impl Parser<'_> {
    fn role_statement(&mut self, statement: RoleStatement) -> Parse<Syntax> {
        self.account_statement(AccountStatement::Role(statement))
    }

    pub(super) fn roles(&mut self) -> Parse<Vec<Account>> {
        self.list(|parser| match parser.who()? {
            Who::Account(role) => Ok(role),
            Who::Current => Err(parser.wanted("a role")),
        })
    }

    /// `NONE`, `ALL` or a list.
    pub(super) fn role_choice(&mut self) -> Parse<RoleChoice> {
        Ok(match self.take_one(&["NONE", "ALL"]) {
            Some("NONE") => RoleChoice::Only(Vec::new()),
            Some(_) => RoleChoice::AllExcept(Vec::new()),
            None => RoleChoice::Only(self.roles()?),
        })
    }

    pub(super) fn create_role(&mut self) -> Parse<Syntax> {
        let if_not_exists = self.take("IF NOT EXISTS");
        let users =
            self.roles()?.into_iter().map(|role| Described { who: Who::Account(role), password: None });
        (self.account.names_roles, self.account.is_locked) = (true, Some(true));
        self.account_statement(AccountStatement::Create {
            users: users.collect(),
            options: Options::default(),
            if_not_exists,
        })
    }

    pub(super) fn drop_role(&mut self) -> Parse<Syntax> {
        self.account.names_roles = true;
        self.drop_user()
    }

    /// Whether the list after GRANT or REVOKE ends with `word` instead of ON.
    pub(super) fn lists_roles(&self, word: &str) -> bool {
        let mut ahead = **self;
        while ahead.who().is_ok() && ahead.take(",") {}
        ahead.is(word) && !self.is("ALL")
    }

    pub(super) fn grant_roles(&mut self) -> Parse<Syntax> {
        let roles = self.roles()?;
        self.expect("TO")?;
        let (users, is_admin) = (self.accounts()?, self.take("WITH ADMIN OPTION"));
        self.role_statement(RoleStatement::Grant { roles, users, is_admin })
    }

    pub(super) fn revoke_roles(&mut self) -> Parse<Syntax> {
        let roles = self.roles()?;
        self.expect("FROM")?;
        let users = self.accounts()?;
        self.account.ignores_missing_user = self.take("IGNORE UNKNOWN USER");
        self.role_statement(RoleStatement::Revoke { roles, users })
    }

    pub(super) fn set_role(&mut self) -> Parse<Syntax> {
        let choice = match self.take_one(&["DEFAULT", "ALL EXCEPT"]) {
            Some("DEFAULT") => RoleChoice::Default,
            Some(_) => RoleChoice::AllExcept(self.roles()?),
            None => self.role_choice()?,
        };
        self.role_statement(RoleStatement::Activate(choice))
    }

    pub(super) fn set_default_role(&mut self) -> Parse<Syntax> {
        let choice = self.role_choice()?;
        self.expect("TO")?;
        let users = self.accounts()?;
        self.role_statement(RoleStatement::SetDefault(choice, users))
    }

    pub(super) fn rename_users(&mut self) -> Parse<Syntax> {
        let pairs = self.list(|parser| {
            let old = parser.who()?;
            parser.expect("TO")?;
            Ok((old, parser.who()?))
        })?;
        self.role_statement(RoleStatement::Rename(pairs))
    }
}
