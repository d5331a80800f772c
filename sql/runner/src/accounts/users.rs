//! Statements about users: CREATE USER and the like. They change the rows by which API nodes authenticate clients.

use twofold_expr::{
    budget::Kept,
    error::{SqlError, codes},
    expression::{Context, Level},
    value::Datum,
};
use twofold_sql_accounts::{
    account::{Account, AccountClauses, AccountStatement, Identity, LOCALHOST, Options, ROOT, Who},
    privilege::{Privilege, privilege_needed},
    role::{RoleChoice, RoleStatement},
};
use twofold_sql_syntax::parse;

use super::{
    grants::no_grant,
    user::{TABLE, User, table, users_of},
};
use crate::{
    Stop, Watch,
    catalog::ensure,
    output::{Collected, Output},
    run::{Outcome, Runner},
    show::text_columns,
};

/// All columns that there are: an earlier version may have made the table.
const SELECT: &str = "SELECT * FROM mysql.user WHERE user = ? FOR UPDATE";
const REPLACE: &str = "REPLACE INTO mysql.user (user, host, authentication_string, all_privileges, grant_option, require_tls, \
                       granted_databases, max_user_connections, max_operations_per_second, max_memory, account_id, \
                       partial_grants, account_locked, roles) VALUES (?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?)";
const DELETE: &str = "DELETE FROM mysql.user WHERE user = ? AND host = ?";

pub(super) fn cannot(what: &str, accounts: &[Account]) -> SqlError {
    let names: Vec<String> = accounts.iter().map(ToString::to_string).collect();
    SqlError::new(codes::CANNOT_CHANGE_USER, format!("Operation {what} failed for {}", names.join(",")))
}

impl Runner {
    /// Reads the user's grants without waiting for the next poll. Returns whether they changed.
    pub(crate) async fn learn_grants(&mut self) -> Result<bool, SqlError> {
        let Some(known) = self.watch.as_ref().and_then(|watch| watch.user()) else { return Ok(false) };
        if self.handle().read_user(&known.account).await?.as_ref() != Some(&known) {
            self.handle().refresh_accounts().await;
        }
        let before = self.session.identity.grants.clone();
        self.update_grants()?;
        Ok(before != self.session.identity.grants)
    }

    /// Runs a statement on our own tables, with these values.
    pub(crate) async fn on_ours(&mut self, text: &str, values: &[Datum]) -> Result<Vec<Vec<Datum>>, Stop> {
        let (statement, _) = self.bind_now(&parse(text)?, values)?;
        let context = self.session.context(values, Kept::default());
        let mut rows = Collected::default();
        self.run_query(&statement, None, &context, &mut Output::new(&mut rows)).await?;
        Ok(rows.0)
    }

    /// All users of this name.
    pub(super) async fn users(&mut self, name: &str) -> Result<Vec<User>, Stop> {
        let is_made = self.handle().tables().table(TABLE).is_ok();
        let rows = if is_made { self.on_ours(SELECT, &[name.into()]).await? } else { Vec::new() };
        Ok(users_of(name, &rows))
    }

    /// The user that is exactly this one.
    pub(crate) async fn user(&mut self, account: &Account) -> Result<Option<User>, Stop> {
        if account.user == ROOT && self.thread.node.has_root_password {
            let what = "changing root on an API node started with --sql-password-file";
            return Err(SqlError::not_supported(what).into());
        }
        let mut found = self.users(&account.user).await?.into_iter().find(|user| user.account == *account);
        if let Some(user) = &mut found {
            let graph = self.role_graph(&user.roles).await?;
            user.roles.inherit(&graph);
        }
        Ok(found)
    }

    pub(super) async fn delete_user(&mut self, account: &Account) -> Result<(), Stop> {
        self.on_ours(DELETE, &[account.user.as_str().into(), account.host.as_str().into()]).await.map(drop)
    }

    pub(crate) async fn put_user(&mut self, user: &User) -> Result<(), Stop> {
        self.on_ours(REPLACE, &user.row()).await.map(drop)
    }

    /// Carries out a statement about users.
    pub(crate) async fn administer(
        &mut self,
        statement: &AccountStatement,
        clauses: &AccountClauses,
        context: &Context<'_>,
        output: &mut Output<'_>,
    ) -> Result<Outcome, Stop> {
        // They may have been taken away since the client came.
        self.learn_grants().await?;
        let identity = self.session.identity.clone();
        let who = |who: &Who| who.account(&identity);
        if let AccountStatement::Role(RoleStatement::Activate(choice)) = statement {
            self.activate_roles(choice)?;
            return Ok(Outcome::Done(Default::default()));
        }
        let is_own = |account: &Account| *account == identity.account;
        let mut ours = Runner::of_ours(self.thread.clone());
        if let AccountStatement::Show(of) = statement {
            let account = who(of);
            if !is_own(&account) && !self.reads_accounts() {
                self.session.require(Privilege::CreateUser)?;
            }
            // That of root by a file is no row.
            let user = match is_own(&account) {
                true => self.own_user(),
                false => ours.user(&account).await?.ok_or_else(|| no_grant(&account))?,
            };
            let grants = match &clauses.roles {
                Some(choice) => {
                    user.roles.activate(&user.grants, &RoleChoice::Only(user.roles.choose(choice, &account)?))
                }
                None if *of == Who::Current => identity.grants.clone(),
                None => user.grants.clone(),
            };
            let rows = grants
                .told(&account)
                .into_iter()
                .chain(user.roles.told(&account))
                .map(|text| vec![Datum::Text(text)]);
            output.rows(&text_columns([&format!("Grants for {}", account.plain())]), rows).await?;
            return Ok(Outcome::Rows);
        }
        if let AccountStatement::ShowCreate(of) = statement {
            let account = who(of);
            if !is_own(&account) && !self.reads_accounts() {
                self.session.require(Privilege::CreateUser)?;
            }
            let user = ours.user(&account).await?;
            let user = user.ok_or_else(|| cannot("SHOW CREATE USER", std::slice::from_ref(&account)))?;
            if !is_own(&account) && !self.reads_accounts() {
                check_manageable(&user, &identity)?;
            }
            let row = vec![Datum::Text(user.created())];
            output.rows(&text_columns([&format!("CREATE USER for {}", account.plain())]), [row]).await?;
            return Ok(Outcome::Rows);
        }
        let mut change = None;
        let held = identity.grants.global();
        match statement {
            AccountStatement::Role(other) => match other {
                RoleStatement::Grant { roles, .. } | RoleStatement::Revoke { roles, .. } => {
                    self.check_role_admin(roles)?
                }
                RoleStatement::SetDefault(_, users) if users.iter().all(|user| is_own(&who(user))) => {}
                _ => self.session.require(Privilege::CreateUser)?,
            },
            AccountStatement::Create { .. }
                if clauses.names_roles && held.contains(Privilege::CreateRole) => {}
            AccountStatement::Create { .. } if let Some(RoleChoice::Only(roles)) = &clauses.roles => {
                self.session.require(Privilege::CreateUser)?;
                self.check_role_admin(roles)?;
            }
            AccountStatement::Drop { .. } if clauses.names_roles && held.contains(Privilege::DropRole) => {}
            AccountStatement::Alter { users, options, .. }
                if *options == Options::default()
                    && clauses.is_locked.is_none()
                    && users.iter().all(|user| is_own(&who(&user.who))) => {}
            AccountStatement::Grant { privileges, users }
            | AccountStatement::Revoke { privileges, users } => {
                let is_grant = matches!(statement, AccountStatement::Grant { .. });
                change = Some(self.grant_change(
                    is_grant,
                    privileges,
                    &clauses.on_columns,
                    users.iter().map(who).collect(),
                )?);
            }
            AccountStatement::Flush => self.session.require(Privilege::Reload)?,
            AccountStatement::ReloadTls => self.session.require(Privilege::Super)?,
            _ => self.session.require(Privilege::CreateUser)?,
        }
        if *statement == AccountStatement::ReloadTls {
            let none = || SqlError::not_supported("RELOAD TLS on an API node without a certificate");

            let failed = |text| SqlError::new(codes::CANNOT_RELOAD_TLS, text);
            self.handle().reload_tls().ok_or_else(none)?.map_err(failed)?;
            return Ok(Outcome::Done(Default::default()));
        }
        ensure(self.handle(), table).await?;
        let _keep_open = self.watch.as_ref().map(|watch| watch.keep_open());
        let entered = ours.transaction.enter(&mut ours.cx);
        let result = match (&change, statement) {
            (Some(change), _) => ours.change_grants(change, clauses, &identity, context).await,
            (_, AccountStatement::Role(other)) => ours.change_roles(other, clauses, &identity, context).await,
            _ => ours.change_users(statement, clauses, &identity, self.watch.as_deref(), context).await,
        };
        ours.leave(entered, result).await?;
        self.handle().refresh_accounts().await;
        if matches!(
            statement,
            AccountStatement::Alter { .. }
                | AccountStatement::Drop { .. }
                | AccountStatement::Revoke { .. }
                | AccountStatement::Role(RoleStatement::Revoke { .. } | RoleStatement::Rename(_))
        ) {
            self.handle().sleep(self.thread.node.account_propagation).await;
        }
        Ok(Outcome::Done(Default::default()))
    }

    async fn change_users(
        &mut self,
        statement: &AccountStatement,
        clauses: &AccountClauses,
        identity: &Identity,
        caller: Option<&dyn Watch>,
        context: &Context<'_>,
    ) -> Result<(), Stop> {
        let who = |who: &Who| who.account(identity);
        let note = |error: SqlError| context.warnings.borrow_mut().push(Level::Note, error);
        let (mut failed, mut what, mut passed_by) = (Vec::new(), "", false);
        match statement {
            AccountStatement::Create { users, options, if_not_exists } => {
                (what, passed_by) =
                    (if clauses.names_roles { "CREATE ROLE" } else { "CREATE USER" }, *if_not_exists);
                for described in users {
                    let account = who(&described.who);
                    account.check()?;
                    if self.user(&account).await?.is_some() {
                        failed.push(account);
                        continue;
                    }
                    let mut user = User { id: self.handle().entropy(), ..User::new(account) };
                    if let Some(RoleChoice::Only(roles)) = &clauses.roles {
                        self.add_roles(&mut user, roles, false, identity).await?;
                    }
                    user.describe(described, options, clauses)?;
                    self.put_user(&user).await?;
                }
            }
            AccountStatement::Alter { users, options, if_exists } => {
                (what, passed_by) = ("ALTER USER", *if_exists);
                for described in users {
                    let account = who(&described.who);
                    let Some(mut user) = self.user(&account).await? else {
                        failed.push(account);
                        continue;
                    };
                    check_manageable(&user, identity)?;
                    let before = user.clone();
                    user.describe(described, options, clauses)?;
                    caller.map_or(Ok(()), |caller| caller.announce(&before, &user))?;
                    self.put_user(&user).await?;
                }
            }
            AccountStatement::Drop { users, if_exists } => {
                (what, passed_by) = (if clauses.names_roles { "DROP ROLE" } else { "DROP USER" }, *if_exists);
                for account in users.iter().map(who) {
                    if account == Account::new(ROOT, LOCALHOST) {
                        return Err(SqlError::not_supported("dropping root@localhost").into());
                    }
                    let Some(user) = self.user(&account).await? else {
                        failed.push(account);
                        continue;
                    };
                    check_manageable(&user, identity)?;
                    // DROP ROLE alone must not remove an account that can log in.
                    if !user.is_locked && !identity.grants.has(Privilege::CreateUser) {
                        return Err(privilege_needed(Privilege::CreateUser.name()).into());
                    }
                    self.delete_user(&account).await?;
                    self.revoke_everywhere(&account).await?;
                }
            }
            AccountStatement::Grant { .. }
            | AccountStatement::Revoke { .. }
            | AccountStatement::Show(_)
            | AccountStatement::ShowCreate(_)
            | AccountStatement::Flush
            | AccountStatement::Role(_)
            | AccountStatement::ReloadTls => {}
        }
        match failed.is_empty() {
            true => Ok(()),
            false if passed_by => {
                note(cannot(what, &failed));
                Ok(())
            }
            false => Err(cannot(what, &failed).into()),
        }
    }
}

/// Only an account with all privileges may change another such account. Otherwise CREATE USER could reset root's password.
pub(crate) fn check_manageable(user: &User, by: &Identity) -> Result<(), SqlError> {
    if (user.grants.all || user.roles.have_all()) && !by.grants.all {
        Err(privilege_needed("ALL PRIVILEGES"))
    } else {
        Ok(())
    }
}
