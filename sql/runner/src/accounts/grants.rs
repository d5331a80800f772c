//! GRANT and REVOKE.

use std::{collections::BTreeMap, sync::Arc};

use twofold_expr::{
    error::{SqlError, codes},
    expression::Context,
};
use twofold_proto::catalog::stored_program::{ProgramKey, ProgramKind};
use twofold_sql_accounts::{
    account::{Account, AccountClauses, Grants, Identity, LOCALHOST, Privilege as Clause, ROOT},
    name::TableName,
    privilege::{ColumnObject, Level, Object, Privilege, Privileges, privilege_needed},
};
use twofold_sql_bind::{information, program, session::SYSTEM_DATABASE, system::table::SystemTable};

use super::{
    user::{GRANTS_MAX, TABLE, User},
    users::check_manageable,
};
use crate::{Stop, run::Runner};

/// A GRANT or REVOKE that its user may run.
pub(crate) struct GrantChange {
    is_grant: bool,
    /// `None` for REVOKE ALL PRIVILEGES, GRANT OPTION.
    target: Option<(Object, Privileges)>,
    /// The privileges on columns of the target.
    columns: Vec<(ColumnObject, Privileges)>,
    accounts: Vec<Account>,
}

impl GrantChange {
    /// Calls `not_granted` if a privilege to revoke is not held.
    fn apply(
        &self,
        grants: &mut Grants,
        not_granted: impl Fn() -> Result<(), SqlError>,
    ) -> Result<(), SqlError> {
        let Some((object, privileges)) = &self.target else {
            *grants = Grants::default();
            return Ok(());
        };
        for (column, privileges) in &self.columns {
            let before = grants.granted_on_column(column);
            if !self.is_grant && !before.contains(*privileges) {
                not_granted()?;
            }
            grants
                .set_column(column, if self.is_grant { before | *privileges } else { before - *privileges });
        }
        let before = grants.granted(object);
        if self.is_grant {
            grants.set(object, before | *privileges);
            return Ok(());
        }
        let is_all = *privileges == object.level.all();
        let on_columns =
            grants.on_some_column(&object.database, &object.name).when(object.level == Level::Table);
        let held = before | on_columns;
        match object.level {
            _ if privileges.is_empty() && !self.columns.is_empty() => {}
            // As in MySQL, this extends to all levels.
            Level::Global if is_all => {
                *grants = Grants { grant_option: grants.grant_option, ..Grants::default() }
            }
            Level::Global => grants.set(object, before - *privileges),
            _ if held.is_empty() || !is_all && !held.contains(*privileges) => {
                not_granted()?;
                grants.set(object, before - *privileges);
            }
            _ => grants.set(object, before - *privileges),
        }
        if !on_columns.is_empty() {
            grants.revoke_columns(object, *privileges);
        }
        Ok(())
    }

    /// The error of a REVOKE that finds nothing to revoke.
    fn not_granted(&self, account: &Account) -> SqlError {
        let (code, kind, name) = match &self.target {
            Some((Object { level: Level::Table, name, .. }, _)) => {
                (codes::NO_SUCH_TABLE_GRANT, "table", name)
            }
            Some((Object { level: Level::Procedure | Level::Function, name, .. }, _)) => {
                (codes::NO_SUCH_ROUTINE_GRANT, "routine", name)
            }
            _ => return no_grant(account),
        };
        SqlError::new(code, format!("{} on {kind} '{name}'", no_grant(account).text))
    }
}

/// Makes an error a warning if the statement asks for that.
pub(super) fn tolerate(error: SqlError, is_tolerated: bool, context: &Context<'_>) -> Result<(), SqlError> {
    if !is_tolerated {
        return Err(error);
    }
    context.warnings.borrow_mut().push(twofold_expr::expression::Level::Warning, error);
    Ok(())
}

/// Error 1141.
pub(crate) fn no_grant(account: &Account) -> SqlError {
    let text =
        format!("There is no such grant defined for user '{}' on host '{}'", account.user, account.host);
    SqlError::new(codes::NO_SUCH_GRANT, text)
}

/// Checks that an account's grants fit their columns.
fn check_storable(user: &User) -> Result<(), SqlError> {
    let Grants { databases, partial, .. } = &*user.grants;
    let names: usize = databases.iter().map(|name| name.chars().count() + 1).sum();
    if names.max(partial.stored().chars().count()) > GRANTS_MAX as usize {
        let what = format!(
            "more than {GRANTS_MAX} characters of grants for {}; grant on the database",
            user.account
        );
        return Err(SqlError::not_supported(what));
    }
    Ok(())
}

impl Runner {
    /// Resolves the object of a GRANT or REVOKE, and checks that the user may run it.
    pub(crate) fn grant_change(
        &self,
        is_grant: bool,
        clauses: &[Clause],
        on_columns: &[(String, Privilege)],
        accounts: Vec<Account>,
    ) -> Result<GrantChange, SqlError> {
        let (mut target, mut columns) = (Clause::merge(clauses), Vec::new());
        match &mut target {
            None => {
                self.session.require(Privilege::CreateUser)?;
                self.session.require(Privilege::GrantOption)?;
            }
            Some((object, privileges)) => {
                if object.level != Level::Global && object.database.is_empty() {
                    let none = || SqlError::new(codes::NO_DATABASE, "No database selected");
                    object.database = self.session.database.clone().ok_or_else(none)?;
                }
                self.check_grantor(object, *privileges)?;
                if is_grant {
                    self.check_object_exists(object, *privileges)?;
                }
                for (name, privilege) in on_columns {
                    let column = ColumnObject::new(&object.database, &object.name, name);
                    let held = self.session.identity.grants.granted_on_column(&column);
                    self.check_grantor(object, Privileges::from(*privilege) - held)?;
                    if is_grant {
                        self.check_column_exists(object, &column.column)?;
                    }
                    columns.push((column, (*privilege).into()));
                }
            }
        }
        Ok(GrantChange { is_grant, target, columns, accounts })
    }

    /// A user can grant and revoke the privileges that it holds together with GRANT OPTION.
    fn check_grantor(&self, object: &Object, privileges: Privileges) -> Result<(), SqlError> {
        let Object { level, database, name } = object;
        let missing = (privileges | Privilege::GrantOption) - self.session.identity.grants.on(object);
        let Some(first) = missing.iter().next() else {
            // Everybody may read it, and nobody may change it.
            let is_fixed =
                database.eq_ignore_ascii_case(information::DATABASE) && privileges != Privileges::DATABASE;
            return if is_fixed { Err(self.session.denied(database)) } else { Ok(()) };
        };
        match level {
            Level::Global if missing.contains(Privilege::GrantOption) => {
                Err(privilege_needed("GRANT OPTION"))
            }
            Level::Global => Err(privilege_needed(first.name())),
            Level::Database => Err(self.session.denied(database)),
            Level::Table => Err(self.session.table_denied(missing.to_string().replace(" OPTION", ""), name)),
            Level::Procedure | Level::Function => {
                self.session.require_on_routine(first, *level == Level::Function, database, name)
            }
        }
    }

    /// As in MySQL, a routine must exist, and so must a table unless the grant allows creating it.
    fn check_object_exists(&self, object: &Object, privileges: Privileges) -> Result<(), SqlError> {
        if matches!(object.level, Level::Procedure | Level::Function) {
            let kind =
                if object.level == Level::Function { ProgramKind::Function } else { ProgramKind::Procedure };
            let key = ProgramKey::new(kind, &object.database, &object.name);
            let exists = self.handle().tables().program(&key).is_some();
            return if exists { Ok(()) } else { Err(program::missing(kind, &object.name)) };
        }
        if object.level != Level::Table || privileges.contains(Privilege::Create) {
            return Ok(());
        }
        let name = TableName { database: object.database.clone(), table: object.name.clone() };
        let (tables, stored) = (self.handle().tables(), name.catalog());
        let is_system = SystemTable::named(&name).is_some();
        match tables.table(&stored).is_ok() || tables.view(&stored).is_some() || is_system {
            true => Ok(()),
            false => Err(SqlError::new(codes::NO_SUCH_TABLE, format!("Table '{name}' doesn't exist"))),
        }
    }

    /// The columns of a view are known only when it is used.
    fn check_column_exists(&self, table: &Object, column: &str) -> Result<(), SqlError> {
        let name = TableName { database: table.database.clone(), table: table.name.clone() };
        match self.handle().tables().table(&name.catalog()) {
            Ok(schema) if schema.columns.iter().all(|known| known.name.to_lowercase() != column) => {
                Err(SqlError::new(
                    codes::UNKNOWN_COLUMN,
                    format!("Unknown column '{column}' in '{}'", table.name),
                ))
            }
            _ => Ok(()),
        }
    }

    /// Stores the change, in the open transaction of an internal runner.
    pub(crate) async fn change_grants(
        &mut self,
        change: &GrantChange,
        clauses: &AccountClauses,
        by: &Identity,
        context: &Context<'_>,
    ) -> Result<(), Stop> {
        for account in &change.accounts {
            let missing = || match change.is_grant {
                true => {
                    SqlError::new(codes::GRANT_TO_NOBODY, "You are not allowed to create a user with GRANT")
                }
                false => change.not_granted(account),
            };
            let Some(mut user) = self.user(account).await? else {
                tolerate(missing(), clauses.ignores_missing_user, context)?;
                continue;
            };
            if !change.is_grant && *account == Account::new(ROOT, LOCALHOST) {
                return Err(SqlError::not_supported("revoking privileges from root@localhost").into());
            }
            check_manageable(&user, by)?;
            let not_granted =
                || tolerate(change.not_granted(account), clauses.ignores_missing_grant, context);
            change.apply(Arc::make_mut(&mut user.grants), not_granted)?;
            check_storable(&user)?;
            self.put_user(&user).await?;
        }
        Ok(())
    }

    /// Revokes every account's privileges on a routine, so that they do not apply to a later one of the same name.
    pub(crate) async fn revoke_on_routine(&mut self, key: &ProgramKey) -> Result<(), Stop> {
        let level = match key.kind {
            ProgramKind::Procedure => Level::Procedure,
            ProgramKind::Function => Level::Function,
            _ => return Ok(()),
        };
        if self.handle().tables().table(TABLE).is_err() {
            return Ok(());
        }
        let object = Object { level, database: key.database.clone(), name: key.name.clone() };
        let mut ours = Runner::of_ours(self.thread.clone());
        let mut holders = ours.all_users().await?;
        holders.retain(|user| !user.grants.granted(&object).is_empty());
        if holders.is_empty() {
            return Ok(());
        }
        let entered = ours.transaction.enter(&mut ours.cx);
        let revoked = async {
            for holder in &holders {
                let Some(mut user) = ours.user(&holder.account).await? else { continue };
                Arc::make_mut(&mut user.grants).set(&object, Privileges::default());
                ours.put_user(&user).await?;
            }
            Ok::<(), Stop>(())
        };
        let revoked = revoked.await;
        ours.leave(entered, revoked).await?;
        self.handle().refresh_accounts().await;
        self.handle().sleep(self.thread.node.account_propagation).await;
        Ok(())
    }

    /// The stored accounts. The table must exist.
    async fn all_users(&mut self) -> Result<Vec<User>, Stop> {
        let rows = self.on_ours("SELECT * FROM mysql.user", &[]).await?;
        Ok(rows.iter().filter_map(|row| User::from_row(&row[0].text(), row)).collect())
    }

    /// Whether the user may read the table of accounts.
    pub(crate) fn reads_accounts(&self) -> bool {
        self.session.identity.grants.on_table(SYSTEM_DATABASE, "user").contains(Privilege::Select)
    }

    /// The grants that the user may see: those of all accounts with SELECT on `mysql.user`, or else its own.
    pub(crate) async fn visible_grants(&mut self) -> Result<BTreeMap<Account, Arc<Grants>>, SqlError> {
        let users = self.visible_users().await?;
        let root = self.reads_accounts().then(|| (Account::new(ROOT, LOCALHOST), Grants::everything()));
        Ok(root.into_iter().chain(users.into_iter().map(|(account, user)| (account, user.grants))).collect())
    }

    /// Likewise, the user and the stored accounts.
    pub(crate) async fn visible_users(&mut self) -> Result<BTreeMap<Account, User>, SqlError> {
        self.learn_grants().await?;
        let mut all = BTreeMap::new();
        if self.reads_accounts() && self.handle().tables().table(TABLE).is_ok() {
            let users =
                Runner::of_ours(self.thread.clone()).all_users().await.map_err(|stop| match stop {
                    Stop::Failed(error) => error,
                    Stop::Gone(error) => SqlError::new(codes::INTERNAL, error.to_string()),
                })?;
            all.extend(users.into_iter().map(|user| (user.account.clone(), user)));
        }
        let own = self.own_user();
        all.insert(own.account.clone(), own);
        Ok(all)
    }
}
