//! Users. They are rows of `mysql.user`, so all API nodes know them at once. `root` is there without a row, too: from this
//! machine and without a password, or from everywhere with that of a file.

use std::{net::SocketAddr, ops::Bound, sync::Arc, time::Duration};

use twofold_apinode::request;
use twofold_apinode::sql::{
    account::{Account, Described, Grants, LOCALHOST, Limits, Options, ROOT},
    bind::{BoundTable, PRIMARY, TableName},
    error::SqlError,
    parse::text::quoted,
    plan::rows,
    privilege::PartialGrants,
    session::Identity,
    value::Datum,
    wire::password::StoredPassword,
};
use twofold_client::{handle::Handle, scan};
use twofold_proto::{
    error::{Error, ErrorCode},
    key::encode_key,
    operation::{Columns, Operation, OperationKind},
    schema::{Column, ColumnType, Index, Table},
    value::{Value, ValueRef},
};

use super::{
    Authenticator,
    access::{Login, Principal, Way},
    host,
    logins::{AccountWatch, Disconnect},
};

pub(crate) const TABLE: &str = "mysql.user";
/// What stands between the names of databases in a row. No name has it.
const BETWEEN: char = '.';
/// Characters of a user name.
const NAME_MAX: u32 = 32;
/// Characters of each of the two columns that list grants.
pub(crate) const GRANTS_MAX: u32 = 65_535;
/// The deadline for reading accounts to check them for changes.
const READ_TIME: Duration = Duration::from_secs(1);

pub(crate) fn table() -> Table {
    let text = |name: &str, max_chars| Column::new(name, ColumnType::Text { max_chars });
    Table {
        // All of one name are found at once.
        distribution_key: vec![0],
        indexes: vec![Index::new(PRIMARY, Vec::new())],
        ..Table::new(
            TABLE,
            vec![
                text("user", NAME_MAX),
                text("host", 255),
                text("authentication_string", 255),
                Column::new("all_privileges", ColumnType::Bool),
                Column::new("grant_option", ColumnType::Bool),
                Column::new("require_tls", ColumnType::Bool),
                text("granted_databases", GRANTS_MAX),
                Column::new("max_user_connections", ColumnType::U32),
                Column::new("max_operations_per_second", ColumnType::U32),
                Column::new("max_memory", ColumnType::U32).with_default(Value::UInt(0)),
                Column::new("account_id", ColumnType::U64).with_default(Value::UInt(0)),
                text("partial_grants", GRANTS_MAX).with_default(Value::from(String::new())),
            ],
            vec![0, 1],
        )
    }
}

/// A user.
#[derive(Clone, PartialEq, Debug)]
pub(crate) struct User {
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

    pub fn from_row(name: &str, row: &[Datum]) -> Option<User> {
        let [_, host, password, all, grant_option, require_tls, databases, limits @ ..] = row else {
            return None;
        };
        let flag = |datum: &Datum| datum.to_i128() == Some(1);
        let limit =
            |place| limits.get(place).and_then(Datum::to_i128).and_then(|limit| limit.try_into().ok());
        let limit = |place| limit(place).unwrap_or(0);
        let databases = databases.text();
        let databases = databases.split(BETWEEN).filter(|name| !name.is_empty()).map(str::to_owned).collect();
        let partial =
            limits.get(4).map(|stored| PartialGrants::from_stored(&stored.text())).unwrap_or_default();
        Some(User {
            account: Account::new(name, host.text()),
            id: limits.get(3).and_then(Datum::to_i128).and_then(|id| id.try_into().ok()).unwrap_or(0),
            password: StoredPassword::parse(&password.text()),
            require_tls: flag(require_tls),
            grants: Arc::new(Grants { all: flag(all), grant_option: flag(grant_option), databases, partial }),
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

    pub fn row(&self) -> Vec<Datum> {
        let Grants { all, grant_option, databases, partial } = &*self.grants;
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
            partial.stored().into(),
        ]
    }

    /// The statement that makes it, as SHOW CREATE USER tells it. What it may use is told by SHOW GRANTS.
    pub fn created(&self) -> String {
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

    pub fn describe(&mut self, described: &Described, options: &Options) {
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
pub(super) async fn identify(
    auth: &Authenticator,
    handle: &Handle,
    login: Option<Login>,
    way: Way,
) -> Result<Principal, Error> {
    let is_silent = login.is_none();
    let (name, password) = login.unwrap_or_else(|| (ROOT.into(), Vec::new()));
    let found = match auth.find_user(handle, &name, way.peer).await {
        Ok(found) => found,
        Err(SqlError { failure: Some(failure), .. }) => return Err(failure.error.clone()),
        Err(error) => return Err(Error::new(ErrorCode::Internal, error.to_string())),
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
    let share = auth.usage.share(&user.account, user.limits);
    let watch = auth.watch(&user, way.is_encrypted, None);
    let signer = auth.token_key.signer(&user.account, user.id);
    let signer = if is_silent && user.grants.all { signer.trusting() } else { signer };
    Ok(Principal {
        identity: Identity { said, account: user.account, grants: user.grants },
        share,
        handle: handle.clone(),
        watch,
        signer,
    })
}

impl Authenticator {
    /// The user that is meant by this name from there, if there is one.
    pub(crate) async fn find_user(
        &self,
        handle: &Handle,
        name: &str,
        peer: SocketAddr,
    ) -> Result<Option<User>, SqlError> {
        if let (ROOT, Some(password)) = (name, &self.settings.password) {
            return Ok(Some(User { password: Some(password.clone()), ..User::root("%") }));
        }
        let mut users = users_of(name, &rows_named(handle, name).await?);
        users.retain(|user| user.account.comes_from(peer.ip()));
        Ok(users.into_iter().max_by_key(|user| user.account.precision()))
    }

    pub(crate) fn watch(
        &self,
        user: &User,
        is_encrypted: bool,
        connection: Option<Arc<dyn Disconnect>>,
    ) -> AccountWatch {
        // With --sql-password-file, root does not come from the table.
        if user.account.user == ROOT && self.settings.password.is_some() {
            return AccountWatch::default();
        }
        self.logins.register(user, is_encrypted, connection)
    }
}

/// The users in these rows of one name, and `root@localhost` even if it has no row.
pub(crate) fn users_of(name: &str, rows: &[Vec<Datum>]) -> Vec<User> {
    let mut users: Vec<User> = rows.iter().filter_map(|row| User::from_row(name, row)).collect();
    if name == ROOT && users.iter().all(|user| user.account.host != LOCALHOST) {
        users.push(User::root(LOCALHOST));
    }
    users
}

/// The committed rows of all accounts with this user name.
async fn rows_named(handle: &Handle, name: &str) -> Result<Vec<Vec<Datum>>, SqlError> {
    let tables = handle.tables().newest();
    let Ok(schema) = tables.table(TABLE) else { return Ok(Vec::new()) };
    if name.chars().count() > NAME_MAX as usize {
        return Ok(Vec::new());
    }
    let by_name = scan::ByIndex {
        name: PRIMARY.into(),
        equal: vec![Value::from(name.to_owned())],
        lower: Bound::Unbounded,
        upper: Bound::Unbounded,
        descending: false,
    };
    let columns: Vec<u16> = (0..schema.columns.len() as u16).collect();
    let program = scan::program(&columns, &Default::default(), None);
    let mut steps = scan::Steps::new(handle, schema, program, 0, 0);
    // A table that an earlier version created may lack the index.
    if schema.index_named(PRIMARY).is_some() {
        steps = steps.by_index(by_name.ranges(schema, tables.partitions)?);
    }
    let table = BoundTable::new(TableName::from_catalog(TABLE), None, schema.clone());
    let mut found = Vec::new();
    while let Some(step) = steps.next().await? {
        for result in step.rows.iter() {
            found.extend(rows::row(&table, &columns, result?)?.filter(|row| row[0].text() == name));
        }
    }
    Ok(found)
}

/// Reads the committed row of each account. It takes no locks and skips admission, so that load does not delay a revocation.
pub(crate) async fn read_users(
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
    let mut reads = request::Operations::default();
    for Account { user, host } in accounts {
        let mut key = Vec::new();
        let values = [ValueRef::from(user.as_str()), ValueRef::from(host.as_str())];
        encode_key(&schema, &values, &mut key).map_err(|refusal| refusal.error(&schema, None))?;
        let mut read = Operation::new(OperationKind::Read, &schema, key).map_err(Error::from)?;
        read.before = Columns::List(columns.clone());
        read.encode(&mut reads.bytes);
        reads.count += 1;
    }
    let options = request::Options { deadline: Some(READ_TIME), ..request::Options::default() };
    let (results, _held) = handle.execute_admitted(reads, options, Ok(None)).await;
    let table = BoundTable::new(TableName::from_catalog(TABLE), None, schema);
    let users = accounts.iter().zip(results.iter()).map(|(account, result)| {
        let row = rows::row(&table, &columns, result?)?;
        Ok(row.and_then(|row| User::from_row(&account.user, &row)).or_else(|| implicit(account)))
    });
    Ok(users.collect())
}
