//! Users. They are rows of `mysql.user`, so all API nodes know them at once. `root` is there without a row, too: from this
//! machine and without a password, or from everywhere with that of a file.

use std::{net::SocketAddr, rc::Rc, sync::Arc, time::Duration};

use twofold_apinode::request;
use twofold_apinode::sql::{
    account::{
        Account, AccountStatement, Described, Grants, LOCALHOST, Limits, Options, Privilege, ROOT, Who,
    },
    bind::{BoundTable, Statement, TableName},
    budget::Kept,
    error::{SqlError, codes},
    expression::{Context, Level},
    parse::{parse, text::quoted},
    plan::rows,
    session::Identity,
    value::Datum,
    wire::password::StoredPassword,
};
use twofold_client::handle::Handle;
use twofold_proto::{
    error::{Error, ErrorCode},
    key::encode_key,
    operation::{Columns, Operation, OperationKind},
    schema::{Column, ColumnType, Index, Table},
    value::{Value, ValueRef},
};

use super::{
    Server, Stop, Thread,
    connections::{Presence, host},
    define,
    logins::{AccountWatch, PROPAGATION_TIME},
    output::Output,
    run::{Outcome, Runner},
    show::text_columns,
    transaction::encoded,
};
use crate::{
    access::{Login, Principal, Way},
    tokens::random,
};

const TABLE: &str = "mysql.user";
/// What stands between the names of databases in a row. No name has it.
const BETWEEN: char = '.';
/// All columns that there are: an earlier version may have made the table.
const SELECT: &str = "SELECT * FROM mysql.user WHERE user = ? FOR UPDATE";
const REPLACE: &str = "REPLACE INTO mysql.user (user, host, authentication_string, all_privileges, grant_option, require_tls, \
                       granted_databases, max_user_connections, max_operations_per_second, max_memory, account_id) \
                       VALUES (?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?)";
const DELETE: &str = "DELETE FROM mysql.user WHERE user = ? AND host = ?";
/// The deadline for reading accounts to check them for changes.
const READ_TIME: Duration = Duration::from_secs(1);

fn table() -> Table {
    let text = |name: &str, max_chars| Column::new(name, ColumnType::Text { max_chars });
    Table {
        // All of one name are found at once.
        distribution_key: vec![0],
        indexes: vec![Index::new(twofold_apinode::sql::bind::PRIMARY, Vec::new())],
        ..Table::new(
            TABLE,
            vec![
                text("user", 32),
                text("host", 255),
                text("authentication_string", 255),
                Column::new("all_privileges", ColumnType::Bool),
                Column::new("grant_option", ColumnType::Bool),
                Column::new("require_tls", ColumnType::Bool),
                text("granted_databases", 65_535),
                Column::new("max_user_connections", ColumnType::U32),
                Column::new("max_operations_per_second", ColumnType::U32),
                Column::new("max_memory", ColumnType::U32).with_default(Value::UInt(0)),
                Column::new("account_id", ColumnType::U64).with_default(Value::UInt(0)),
            ],
            vec![0, 1],
        )
    }
}

/// A user.
#[derive(Clone, PartialEq, Debug)]
pub(super) struct User {
    pub account: Account,
    /// Random, to tell the account from a dropped one of the same name. 0 for `root@localhost` and rows older than the column.
    pub id: u64,
    /// Without one it may come from this machine alone.
    pub password: Option<StoredPassword>,
    pub require_tls: bool,
    pub grants: Arc<Grants>,
    pub limits: Limits,
}

impl User {
    pub fn new(account: Account) -> User {
        User {
            account,
            id: 0,
            password: None,
            require_tls: false,
            grants: Arc::default(),
            limits: Limits::default(),
        }
    }

    fn root(host: &str) -> User {
        User { grants: Grants::everything(), ..User::new(Account::new(ROOT, host)) }
    }

    fn from_row(name: &str, row: &[Datum]) -> Option<User> {
        let [_, host, password, all, grant_option, require_tls, databases, limits @ ..] = row else {
            return None;
        };
        let flag = |datum: &Datum| datum.to_i128() == Some(1);
        let limit =
            |place| limits.get(place).and_then(Datum::to_i128).and_then(|limit| limit.try_into().ok());
        let limit = |place| limit(place).unwrap_or(0);
        let databases = databases.text();
        let databases = databases.split(BETWEEN).filter(|name| !name.is_empty()).map(str::to_owned).collect();
        Some(User {
            account: Account::new(name, host.text()),
            id: limits.get(3).and_then(Datum::to_i128).and_then(|id| id.try_into().ok()).unwrap_or(0),
            password: StoredPassword::parse(&password.text()),
            require_tls: flag(require_tls),
            grants: Arc::new(Grants { all: flag(all), grant_option: flag(grant_option), databases }),
            limits: Limits { connections: limit(0), operations: limit(1), memory: limit(2) },
        })
    }

    /// Whether somebody is this user who comes from there, with TLS or without, and says a password or none.
    pub fn admits(
        &self,
        peer: SocketAddr,
        has_tls: bool,
        has_password: bool,
        knows: impl FnOnce(&StoredPassword) -> bool,
    ) -> bool {
        let is_known = match &self.password {
            Some(password) => knows(password),
            None => peer.ip().to_canonical().is_loopback() && !has_password,
        };
        is_known && (has_tls || !self.require_tls)
    }

    fn row(&self) -> Vec<Datum> {
        let Grants { all, grant_option, databases } = &*self.grants;
        let databases: Vec<&str> = databases.iter().map(String::as_str).collect();
        vec![
            self.account.user.as_str().into(),
            self.account.host.as_str().into(),
            Datum::Text(self.password.as_ref().map_or(String::new(), ToString::to_string)),
            (*all).into(),
            (*grant_option).into(),
            self.require_tls.into(),
            Datum::Text(databases.join(&BETWEEN.to_string())),
            Datum::UInt(self.limits.connections.into()),
            Datum::UInt(self.limits.operations.into()),
            Datum::UInt(self.limits.memory.into()),
            Datum::UInt(self.id),
        ]
    }

    /// The statement that makes it, as SHOW CREATE USER tells it. What it may use is told by SHOW GRANTS.
    fn created(&self) -> String {
        let mut text = format!("CREATE USER {}@{}", quoted(&self.account.user), quoted(&self.account.host));
        if let Some(password) = &self.password {
            text += &format!(" IDENTIFIED BY PASSWORD '{password}'");
        }
        if self.require_tls {
            text += " REQUIRE SSL";
        }
        let Limits { connections, operations, memory } = self.limits;
        let limits = [
            ("MAX_USER_CONNECTIONS", connections),
            ("MAX_OPERATIONS_PER_SECOND", operations),
            ("MAX_MEMORY", memory),
        ];
        let mut word = " WITH";
        for (name, limit) in limits.into_iter().filter(|(_, limit)| *limit > 0) {
            text += &format!("{word} {name} {limit}");
            word = "";
        }
        text
    }

    fn describe(&mut self, described: &Described, options: &Options) {
        if let Some(password) = &described.password {
            self.password.clone_from(password);
        }
        let Limits { connections, operations, memory } = self.limits;
        self.require_tls = options.require_tls.unwrap_or(self.require_tls);
        self.limits = Limits {
            connections: options.max_connections.unwrap_or(connections),
            operations: options.max_operations.unwrap_or(operations),
            memory: options.max_memory.unwrap_or(memory),
        };
    }
}

/// The user of a client that says its name and password as they are; `root` without one, where it says nothing.
pub(crate) async fn identify(thread: Rc<Thread>, login: Option<Login>, way: Way) -> Result<Principal, Error> {
    let is_silent = login.is_none();
    let (name, password) = login.unwrap_or_else(|| (ROOT.into(), Vec::new()));
    let found = match Runner::of_ours(thread.clone()).find_user(&name, way.peer).await {
        Ok(found) => found,
        Err(Stop::Failed(SqlError { failure: Some(failure), .. })) => return Err(failure.error.clone()),
        Err(Stop::Failed(error)) => return Err(Error::new(ErrorCode::Internal, error.to_string())),
        Err(Stop::Gone(error)) => return Err(Error::new(ErrorCode::Internal, error.to_string())),
    };
    let knows = |stored: &StoredPassword| stored.is(&password);
    let said = Account::new(name, host(way.peer));
    let user = found.filter(|user| user.admits(way.peer, way.is_encrypted, !password.is_empty(), knows));
    let user = user.ok_or_else(|| {
        let text = match is_silent {
            true => format!("authentication required for connections from {}", host(way.peer)),
            false => format!("authentication failed for user {said}"),
        };
        Error::new(ErrorCode::NotKnown, text)
    })?;
    let share = thread.server.usage.share(&user.account, user.limits);
    let watch = thread.server.watch(&user, way.is_encrypted, None);
    let signer = thread.server.token_key.signer(&user.account, user.id);
    let signer = if is_silent && user.grants.all { signer.trusting() } else { signer };
    Ok(Principal {
        identity: Identity { said, account: user.account, grants: user.grants },
        share,
        watch,
        signer,
    })
}

impl Server {
    fn watch(&self, user: &User, is_encrypted: bool, connection: Option<Arc<Presence>>) -> AccountWatch {
        // With --sql-password-file, root does not come from the table.
        if user.account.user == ROOT && self.settings.password.is_some() {
            return AccountWatch::default();
        }
        self.logins.register(user, is_encrypted, connection)
    }
}

/// Reads the committed row of each account. It takes no locks and skips admission, so that load does not delay a revocation.
pub(super) async fn read_users(
    handle: &Handle,
    accounts: &[Account],
) -> Result<Vec<Result<Option<User>, SqlError>>, SqlError> {
    let implicit = |account: &Account| {
        (account.user == ROOT && account.host == LOCALHOST).then(|| User::root(LOCALHOST))
    };
    let Ok(schema) = handle.tables().newest().table(TABLE).cloned() else {
        return Ok(accounts.iter().map(implicit).map(Ok).collect());
    };
    let columns: Vec<u16> = (0..schema.columns.len() as u16).collect();
    let mut reads = Vec::new();
    for Account { user, host } in accounts {
        let mut key = Vec::new();
        let values = [ValueRef::from(user.as_str()), ValueRef::from(host.as_str())];
        encode_key(&schema, &values, &mut key).map_err(|refusal| refusal.error(&schema, None))?;
        let mut read = Operation::new(OperationKind::Read, &schema, key).map_err(Error::from)?;
        read.before = Columns::List(columns.clone());
        reads.push(read);
    }
    let options = request::Options { deadline: Some(READ_TIME), ..request::Options::default() };
    let (results, _held) = handle.execute_admitted(encoded(&reads), options, Ok(None)).await;
    let table = BoundTable::new(TableName::from_catalog(TABLE), None, schema);
    let users = accounts.iter().zip(results.iter()).map(|(account, result)| {
        let row = rows::row(&table, &columns, result?)?;
        Ok(row.and_then(|row| User::from_row(&account.user, &row)).or_else(|| implicit(account)))
    });
    Ok(users.collect())
}

/// A user's grants are changed by this.
fn grant(grants: &mut Grants, privilege: &Privilege) {
    match privilege {
        Privilege::Nothing => {}
        Privilege::All => grants.all = true,
        Privilege::GrantOption => grants.grant_option = true,
        Privilege::Database(name) => drop(grants.databases.insert(name.clone())),
    }
}

/// Takes a privilege away; whether it was there.
fn revoke(grants: &mut Grants, privilege: &Privilege) -> bool {
    match privilege {
        Privilege::Nothing => true,
        Privilege::All => std::mem::take(&mut grants.all),
        Privilege::GrantOption => std::mem::take(&mut grants.grant_option),
        // All that there are.
        Privilege::Database(name) if name.is_empty() => {
            grants.databases.clear();
            true
        }
        Privilege::Database(name) => grants.databases.remove(name),
    }
}

/// Who has not been granted everything may not do that.
pub(super) fn needed(privilege: &str) -> SqlError {
    let text =
        format!("Access denied; you need (at least one of) the {privilege} privilege(s) for this operation");
    SqlError::new(codes::PRIVILEGE_NEEDED, text)
}

fn cannot(what: &str, accounts: &[Account]) -> SqlError {
    let names: Vec<String> = accounts.iter().map(ToString::to_string).collect();
    SqlError::new(codes::CANNOT_CHANGE_USER, format!("Operation {what} failed for {}", names.join(",")))
}

impl Runner {
    /// The user that is meant by this name from there, if there is one.
    pub(super) async fn find_user(&self, name: &str, peer: SocketAddr) -> Result<Option<User>, Stop> {
        if let (ROOT, Some(password)) = (name, &self.thread.server.settings.password) {
            return Ok(Some(User { password: Some(password.clone()), ..User::root("%") }));
        }
        let mut users = Runner::of_ours(self.thread.clone()).users(name).await?;
        users.retain(|user| user.account.comes_from(peer.ip()));
        Ok(users.into_iter().max_by_key(|user| user.account.precision()))
    }

    /// The connection is this user's from now on.
    pub(super) fn is_of(&mut self, user: User, said: &str, peer: SocketAddr, is_encrypted: bool) {
        self.watch = self.thread.server.watch(&user, is_encrypted, Some(self.presence.clone()));
        self.presence.is_of(&user.account);
        self.share = Rc::new(self.thread.server.usage.share(&user.account, user.limits));
        let said = Account::new(said, host(peer));
        self.session.identity = Identity { said, account: user.account, grants: user.grants };
    }

    /// Reads the user's grants without waiting for the next poll. Returns whether they changed.
    pub(super) async fn learn_grants(&mut self) -> Result<bool, SqlError> {
        let Some(known) = self.watch.user() else { return Ok(false) };
        let mut rows = read_users(self.handle(), std::slice::from_ref(&known.account)).await?;
        if rows.pop().transpose()?.flatten() != Some(known) {
            self.thread.server.refresh_accounts(self.handle()).await;
        }
        let before = self.session.identity.grants.clone();
        self.update_grants()?;
        Ok(before != self.session.identity.grants)
    }

    /// Runs a statement on our own tables, with these values.
    async fn on_ours(&mut self, text: &str, values: &[Datum]) -> Result<Vec<Vec<Datum>>, Stop> {
        let (statement, _) = self.bind_now(&parse(text)?, values)?;
        let context = Context::new(values, Kept::default());
        match &*statement {
            Statement::Select(select) => {
                return Ok(self.selected(select, Vec::new(), &context).await?.rows);
            }
            Statement::Insert(insert) => drop(self.insert(insert, 0, &context).await?),
            Statement::Delete(delete) => drop(self.delete(delete, &context).await?),
            other => {
                return Err(SqlError::new(
                    codes::INTERNAL,
                    format!("unexpected statement on mysql.user: {other:?}"),
                )
                .into());
            }
        }
        Ok(Vec::new())
    }

    /// All users of this name.
    async fn users(&mut self, name: &str) -> Result<Vec<User>, Stop> {
        let is_made = self.handle().tables().newest().table(TABLE).is_ok();
        let rows = if is_made { self.on_ours(SELECT, &[name.into()]).await? } else { Vec::new() };
        let mut users: Vec<User> = rows.iter().filter_map(|row| User::from_row(name, row)).collect();
        if name == ROOT && users.iter().all(|user| user.account.host != LOCALHOST) {
            users.push(User::root(LOCALHOST));
        }
        Ok(users)
    }

    /// The user that is exactly this one.
    async fn user(&mut self, account: &Account) -> Result<Option<User>, Stop> {
        if account.user == ROOT && self.thread.server.settings.password.is_some() {
            let what = "changing root on an API node started with --sql-password-file";
            return Err(SqlError::not_supported(what).into());
        }
        Ok(self.users(&account.user).await?.into_iter().find(|user| user.account == *account))
    }

    async fn put_user(&mut self, user: &User) -> Result<(), Stop> {
        self.on_ours(REPLACE, &user.row()).await.map(drop)
    }

    /// Carries out a statement about users.
    pub(super) async fn administer(
        &mut self,
        statement: &AccountStatement,
        context: &Context<'_>,
        output: &mut Output<'_>,
    ) -> Result<Outcome, Stop> {
        // They may have been taken away since the client came.
        self.learn_grants().await?;
        let identity = self.session.identity.clone();
        let who = |who: &Who| match who {
            Who::Current => identity.account.clone(),
            Who::Account(account) => account.clone(),
        };
        let is_own = |account: &Account| *account == identity.account;
        let mut ours = Runner::of_ours(self.thread.clone());
        if let AccountStatement::Show(of) = statement {
            let account = who(of);
            if !identity.grants.all && !is_own(&account) {
                return Err(needed("CREATE USER").into());
            }
            // That of root by a file is no row.
            let grants = match is_own(&account) {
                true => identity.grants.clone(),
                false => ours.user(&account).await?.ok_or_else(|| no_grant(&account))?.grants,
            };
            let rows = grants.told(&account).into_iter().map(|text| vec![Datum::Text(text)]);
            output.rows(&text_columns([&format!("Grants for {}", account.plain())]), rows).await?;
            return Ok(Outcome::Rows);
        }
        if let AccountStatement::ShowCreate(of) = statement {
            let account = who(of);
            if !identity.grants.all && !is_own(&account) {
                return Err(needed("CREATE USER").into());
            }
            let user = ours.user(&account).await?;
            let user = user.ok_or_else(|| cannot("SHOW CREATE USER", std::slice::from_ref(&account)))?;
            let row = vec![Datum::Text(user.created())];
            output.rows(&text_columns([&format!("CREATE USER for {}", account.plain())]), [row]).await?;
            return Ok(Outcome::Rows);
        }
        let privilege = match statement {
            AccountStatement::Alter { users, options, .. }
                if *options == Options::default() && users.iter().all(|user| is_own(&who(&user.who))) =>
            {
                None
            }
            AccountStatement::Grant { .. } | AccountStatement::Revoke { .. } => {
                (!identity.grants.all || !identity.grants.grant_option).then_some("GRANT OPTION")
            }
            _ => (!identity.grants.all).then_some("CREATE USER"),
        };
        if let Some(privilege) = privilege {
            return Err(needed(privilege).into());
        }
        if *statement == AccountStatement::ReloadTls {
            let none = || SqlError::not_supported("RELOAD TLS on an API node without a certificate");
            let certificate = self.thread.server.settings.certificate.as_ref().ok_or_else(none)?;
            let failed = |text| SqlError::new(codes::CANNOT_RELOAD_TLS, text);
            certificate.reload().map_err(failed)?;
            return Ok(Outcome::Done(Default::default()));
        }
        define::ensure(self.handle(), table).await?;
        let _keep_open = self.watch.keep_open();
        let entered = ours.enter();
        let result = ours.change_users(statement, &who, &self.watch, context).await;
        ours.leave(entered, result).await?;
        self.thread.server.refresh_accounts(self.handle()).await;
        if matches!(
            statement,
            AccountStatement::Alter { .. } | AccountStatement::Drop { .. } | AccountStatement::Revoke { .. }
        ) {
            tokio::time::sleep(PROPAGATION_TIME).await;
        }
        Ok(Outcome::Done(Default::default()))
    }

    async fn change_users(
        &mut self,
        statement: &AccountStatement,
        who: &dyn Fn(&Who) -> Account,
        caller: &AccountWatch,
        context: &Context<'_>,
    ) -> Result<(), Stop> {
        let note = |error: SqlError| context.warnings.borrow_mut().push(Level::Note, error);
        let (mut failed, mut what, mut passed_by) = (Vec::new(), "", false);
        match statement {
            AccountStatement::Create { users, options, if_not_exists } => {
                (what, passed_by) = ("CREATE USER", *if_not_exists);
                for described in users {
                    let account = who(&described.who);
                    account.check()?;
                    if self.user(&account).await?.is_some() {
                        failed.push(account);
                        continue;
                    }
                    let mut user = User { id: u64::from_le_bytes(random()), ..User::new(account) };
                    user.describe(described, options);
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
                    let before = user.clone();
                    user.describe(described, options);
                    caller.announce(&before, &user)?;
                    self.put_user(&user).await?;
                }
            }
            AccountStatement::Drop { users, if_exists } => {
                (what, passed_by) = ("DROP USER", *if_exists);
                for account in users.iter().map(who) {
                    if account == Account::new(ROOT, LOCALHOST) {
                        return Err(SqlError::not_supported("dropping root@localhost").into());
                    }
                    if self.user(&account).await?.is_none() {
                        failed.push(account);
                        continue;
                    }
                    self.on_ours(DELETE, &[account.user.as_str().into(), account.host.as_str().into()])
                        .await?;
                }
            }
            AccountStatement::Grant { privileges, users } => {
                for account in users.iter().map(who) {
                    let Some(mut user) = self.user(&account).await? else {
                        let text = "You are not allowed to create a user with GRANT";
                        return Err(SqlError::new(codes::GRANT_TO_NOBODY, text).into());
                    };
                    privileges.iter().for_each(|privilege| grant(Arc::make_mut(&mut user.grants), privilege));
                    self.put_user(&user).await?;
                }
            }
            AccountStatement::Revoke { privileges, users } => {
                for account in users.iter().map(who) {
                    let user = self.user(&account).await?.ok_or_else(|| no_grant(&account))?;
                    if account == Account::new(ROOT, LOCALHOST) {
                        return Err(SqlError::not_supported("revoking privileges from root@localhost").into());
                    }
                    let mut user = user;
                    let grants = Arc::make_mut(&mut user.grants);
                    let were_there =
                        privileges.iter().map(|privilege| revoke(grants, privilege)).collect::<Vec<_>>();
                    if were_there == [false] {
                        return Err(no_grant(&account).into());
                    }
                    self.put_user(&user).await?;
                }
            }
            AccountStatement::Show(_)
            | AccountStatement::ShowCreate(_)
            | AccountStatement::Flush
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

fn no_grant(account: &Account) -> SqlError {
    let text =
        format!("There is no such grant defined for user '{}' on host '{}'", account.user, account.host);
    SqlError::new(codes::NO_SUCH_GRANT, text)
}
