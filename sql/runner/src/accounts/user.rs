//! An account, and its row in `mysql.user`.

use std::sync::Arc;
use twofold_expr::{error::SqlError, value::Datum};
use twofold_proto::{
    catalog::{Column, Index, Table, schema::ColumnType},
    row::value::Value,
};
use twofold_sql_accounts::{
    account::{Account, AccountClauses, Described, Grants, LOCALHOST, Limits, Options, ROOT},
    privilege::PartialGrants,
    role::{RoleChoice, Roles, quoted_account, quoted_accounts},
};
use twofold_sql_bind::PRIMARY;
use twofold_sql_wire::password::StoredPassword;

/// The table of accounts.
pub const TABLE: &str = "mysql.user";
/// What stands between the names of databases in a row. No name has it.
const BETWEEN: char = '.';
/// Characters of a user name.
pub const NAME_MAX: u32 = 32;
/// Characters of each of the two columns that list grants.
pub(crate) const GRANTS_MAX: u32 = 65_535;

/// The definition of [`TABLE`].
pub fn table() -> Table {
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
                text("account_locked", 1).with_default(Value::from("N".to_owned())),
                text("roles", GRANTS_MAX).with_default(Value::from(String::new())),
            ],
            vec![0, 1],
        )
    }
}

/// A user.
#[derive(Clone, PartialEq, Debug)]
pub struct User {
    /// Its name and host.
    pub account: Account,
    /// Random, to tell the account from a dropped one of the same name. 0 for `root@localhost` and rows older than the column.
    pub id: u64,
    /// Without one, only trusted clients can log in; see [`User::admits`].
    pub password: Option<StoredPassword>,
    /// REQUIRE SSL.
    pub require_tls: bool,
    /// A locked account cannot log in. Its open connections stay.
    pub is_locked: bool,
    /// Its own privileges, without those of its roles.
    pub grants: Arc<Grants>,
    /// The roles that were granted to it.
    pub roles: Roles,
    /// Its resource limits.
    pub limits: Limits,
}

impl User {
    /// An account without a password or privileges.
    pub fn new(account: Account) -> User {
        User {
            account,
            id: 0,
            password: None,
            require_tls: false,
            is_locked: false,
            grants: Arc::default(),
            roles: Roles::default(),
            limits: Limits::default(),
        }
    }

    /// `root` at this host, with all privileges.
    pub fn root(host: &str) -> User {
        User { grants: Grants::everything(), ..User::new(Account::new(ROOT, host)) }
    }

    /// Decodes a row of [`TABLE`]; `None` if it is malformed.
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
            is_locked: limits.get(5).is_some_and(|locked| locked.text() == "Y"),
            roles: limits.get(6).map(|stored| Roles::from_stored(&stored.text())).unwrap_or_default(),
            grants: Arc::new(Grants { all: flag(all), grant_option: flag(grant_option), databases, partial }),
            limits: Limits { connections: limit(0), operations: limit(1), memory: limit(2) },
        })
    }

    /// The privileges that it has after a login, or as a definer: its own and those of its default roles.
    pub fn default_grants(&self) -> Arc<Grants> {
        self.roles.activate(&self.grants, &RoleChoice::Default)
    }

    /// Whether a client can log in as this user. An account without a password is only for a client that `is_trusted`.
    pub fn admits(
        &self,
        is_trusted: impl FnOnce() -> bool,
        has_tls: bool,
        has_password: bool,
        knows: impl FnOnce(&StoredPassword) -> bool,
    ) -> bool {
        let is_known = match &self.password {
            Some(password) => knows(password),
            None => !has_password && is_trusted(),
        };
        is_known && (has_tls || !self.require_tls)
    }

    /// Its row in [`TABLE`].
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
            if self.is_locked { "Y" } else { "N" }.into(),
            Datum::Text(self.roles.stored()),
        ]
    }

    /// The statement that makes it, as SHOW CREATE USER tells it. What it may use is told by SHOW GRANTS.
    pub fn created(&self) -> String {
        let mut text = format!("CREATE USER {}", quoted_account(&self.account));
        if let Some(password) = &self.password {
            text += &format!(" IDENTIFIED BY PASSWORD '{password}'");
        }
        let defaults =
            quoted_accounts(self.roles.iter().filter(|(_, how)| how.is_default).map(|(role, _)| role));
        if !defaults.is_empty() {
            text += &format!(" DEFAULT ROLE {defaults}");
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
        if self.is_locked {
            text += " ACCOUNT LOCK";
        }
        text
    }

    pub(super) fn describe(
        &mut self,
        described: &Described,
        options: &Options,
        clauses: &AccountClauses,
    ) -> Result<(), SqlError> {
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
        self.is_locked = clauses.is_locked.unwrap_or(self.is_locked);
        clauses.roles.as_ref().map_or(Ok(()), |choice| self.roles.set_default(choice, &self.account))
    }
}

/// The users in these rows of one name, and `root@localhost` even if it has no row.
pub fn users_of(name: &str, rows: &[Vec<Datum>]) -> Vec<User> {
    let mut users: Vec<User> = rows.iter().filter_map(|row| User::from_row(name, row)).collect();
    if name == ROOT && users.iter().all(|user| user.account.host != LOCALHOST) {
        users.push(User::root(LOCALHOST));
    }
    users
}
