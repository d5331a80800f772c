//! Statements about roles, and RENAME USER.
//!
//! A change of memberships first locks the role's row. It therefore cannot miss a concurrent DROP ROLE, or close a cycle unseen.

use twofold_expr::{
    error::{SqlError, codes},
    expression::Context,
    value::Datum,
};
use twofold_sql_accounts::{
    account::{Account, AccountClauses, Identity, LOCALHOST, ROOT, Who},
    privilege::{Privilege, privilege_needed},
    role::{RoleChoice, RoleGraph, RoleStatement, Roles, quoted_account},
};
use twofold_sql_bind::information::{View, privileges};

use super::{
    user::{TABLE, User},
    users::{cannot, check_manageable},
};
use crate::{Stop, run::Runner};

impl Runner {
    /// The account of the session as the API node last saw it.
    pub(super) fn own_user(&self) -> User {
        let identity = &self.session.identity;
        let known = self
            .watch
            .as_ref()
            .and_then(|watch| watch.user())
            .filter(|user| user.account == identity.account);
        known.unwrap_or_else(|| User {
            grants: identity.grants.clone(),
            ..User::new(identity.account.clone())
        })
    }

    /// SET ROLE.
    pub(super) fn activate_roles(&mut self, choice: &RoleChoice) -> Result<(), SqlError> {
        if self.programs.depth() > 0 {
            return Err(SqlError::not_supported("SET ROLE in a stored program"));
        }
        let user = self.own_user();
        let chosen = RoleChoice::Only(user.roles.choose(choice, &user.account)?);
        if let Some(watch) = &mut self.watch {
            watch.activate(chosen, &mut self.cx.session.identity);
        }
        Ok(())
    }

    /// Checks that the user may grant and revoke these roles.
    pub(super) fn check_role_admin(&self, roles: &[Account]) -> Result<(), SqlError> {
        let own = self.own_user().roles;
        let is_admin = |role| own.get(role).is_some_and(|membership| membership.is_admin);
        match self.session.identity.grants.has(Privilege::Super) || roles.iter().all(is_admin) {
            true => Ok(()),
            false => Err(privilege_needed("WITH ADMIN, SUPER")),
        }
    }

    /// Reads and locks the rows of these roles, and of the roles that they have in turn.
    pub(super) async fn role_graph(&mut self, roles: &Roles) -> Result<RoleGraph, Stop> {
        let mut graph = RoleGraph::new();
        while let Some(role) = roles.unread(&graph).pop() {
            let found = self.users(&role.user).await?.into_iter().find(|user| user.account == role);
            graph.insert(role, found.map(|user| (user.grants, user.roles)).unwrap_or_default());
        }
        Ok(graph)
    }

    /// An account that a statement names as a role or as its holder.
    async fn member(&mut self, account: &Account, by: &Identity) -> Result<User, Stop> {
        let unknown = || {
            SqlError::new(
                codes::UNKNOWN_ROLE,
                format!("Unknown authorization ID {}", quoted_account(account)),
            )
        };
        let user = self.user(account).await?.ok_or_else(unknown)?;
        if *account != by.account {
            check_manageable(&user, by)?;
        }
        Ok(user)
    }

    /// Adds roles to a user, whom the caller then stores.
    pub(super) async fn add_roles(
        &mut self,
        user: &mut User,
        roles: &[Account],
        is_admin: bool,
        by: &Identity,
    ) -> Result<(), Stop> {
        for role in roles {
            let inner = self.member(role, by).await?.roles;
            if *role == user.account || self.role_graph(&inner).await?.contains_key(&user.account) {
                let (user, role) = (quoted_account(&user.account), quoted_account(role));
                let text = format!(
                    "User account {user} is directly or indirectly granted to the role {role}. The GRANT would create a loop"
                );
                return Err(SqlError::new(codes::ROLE_CYCLE, text).into());
            }
            user.roles.grant(role, is_admin)?;
        }
        Ok(())
    }

    /// The accounts to which a role is granted.
    async fn holders(&mut self, role: &Account) -> Result<Vec<Account>, Stop> {
        let rows = self.on_ours(&format!("SELECT * FROM {TABLE} WHERE roles <> ''"), &[]).await?;
        let users = rows.iter().filter_map(|row| User::from_row(&row[0].text(), row));
        Ok(users.filter(|user| user.roles.get(role).is_some()).map(|user| user.account).collect())
    }

    /// Revokes an account that is being dropped from all that have it as a role.
    pub(super) async fn revoke_everywhere(&mut self, role: &Account) -> Result<(), Stop> {
        for holder in self.holders(role).await? {
            if let Some(mut user) =
                self.users(&holder.user).await?.into_iter().find(|user| user.account == holder)
            {
                user.roles.revoke(role);
                self.put_user(&user).await?;
            }
        }
        Ok(())
    }

    /// Stores the change, in the open transaction of an internal runner.
    pub(super) async fn change_roles(
        &mut self,
        statement: &RoleStatement,
        clauses: &AccountClauses,
        by: &Identity,
        context: &Context<'_>,
    ) -> Result<(), Stop> {
        let named = |who: &Who| who.account(by);
        match statement {
            RoleStatement::Grant { roles, users, is_admin } => {
                for account in users.iter().map(named) {
                    let mut user = self.member(&account, by).await?;
                    self.add_roles(&mut user, roles, *is_admin, by).await?;
                    self.put_user(&user).await?;
                }
            }
            RoleStatement::Revoke { roles, users } => {
                let known = |found, is_optional| match found {
                    Err(Stop::Failed(error)) if error.code == codes::UNKNOWN_ROLE => {
                        Ok(super::grants::tolerate(error, is_optional, context).map(|()| None)?)
                    }
                    other => other.map(Some::<User>),
                };
                for account in users.iter().map(named) {
                    let Some(mut user) =
                        known(self.member(&account, by).await, clauses.ignores_missing_user)?
                    else {
                        continue;
                    };
                    for role in roles {
                        if let Some(role) = known(self.member(role, by).await, clauses.ignores_missing_grant)?
                        {
                            user.roles.revoke(&role.account);
                        }
                    }
                    self.put_user(&user).await?;
                }
            }
            RoleStatement::SetDefault(choice, users) => {
                for account in users.iter().map(named) {
                    let mut user = self.member(&account, by).await?;
                    user.roles.set_default(choice, &account)?;
                    self.put_user(&user).await?;
                }
            }
            RoleStatement::Rename(pairs) => {
                for (old, new) in pairs {
                    self.rename_user(named(old), named(new), by).await?;
                }
            }
            RoleStatement::Activate(_) => {}
        }
        Ok(())
    }

    async fn rename_user(&mut self, old: Account, new: Account, by: &Identity) -> Result<(), Stop> {
        new.check()?;
        if old == Account::new(ROOT, LOCALHOST) {
            return Err(SqlError::not_supported("renaming root@localhost").into());
        }
        let (found, taken) = (self.user(&old).await?, self.user(&new).await?);
        if !self.holders(&old).await?.is_empty() || !self.holders(&new).await?.is_empty() {
            return Err(
                SqlError::new(codes::ROLE_RENAMED, "Renaming of a role identifier is forbidden").into()
            );
        }
        let (Some(user), None) = (found, taken) else { return Err(cannot("RENAME USER", &[old]).into()) };
        check_manageable(&user, by)?;
        self.delete_user(&old).await?;
        self.put_user(&User { account: new, ..user }).await
    }

    /// The rows of `APPLICABLE_ROLES` or `ENABLED_ROLES`.
    pub(crate) async fn role_rows(&mut self, view: View) -> Result<Vec<Vec<Datum>>, SqlError> {
        self.learn_grants().await?;
        let user = self.own_user();
        Ok(privileges::role_rows(view, &user.account, &user.roles, &self.session.identity.grants))
    }
}
