//! Users: who they are, from where they come, what they may use; and what statements say about them.

use crate::role::{RoleChoice, RoleStatement};
use std::{collections::BTreeSet, fmt, net::IpAddr, sync::Arc};

use twofold_expr::{
    error::{SqlError, codes},
    expression::pattern::matches_pattern,
};
use twofold_proto::row::collation::Collation;
use twofold_sql_wire::password::StoredPassword;

use super::privilege::{Level, Object, PartialGrants, Privileges};

/// The user that is always there.
pub const ROOT: &str = "root";
/// The host of those who come from the API node's own machine.
pub const LOCALHOST: &str = "localhost";
/// Characters of a user's name, and of a host.
const USER_MAX: usize = 32;
const HOST_MAX: usize = 255;

/// A user and the hosts from which it comes: `'name'@'host'`.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Account {
    /// Its name.
    pub user: String,
    /// `localhost`, an address, or a pattern of addresses with `%` and `_`.
    pub host: String,
}

impl Account {
    /// One of these parts.
    pub fn new(user: impl Into<String>, host: impl Into<String>) -> Account {
        Account { user: user.into(), host: host.into() }
    }

    /// One that is to be made.
    ///
    /// # Errors
    /// 1470 for names that are too long; 1235 for one without a name, and for hosts that are neither addresses nor patterns of them.
    pub fn check(&self) -> Result<(), SqlError> {
        for (name, what, most) in [(&self.user, "user name", USER_MAX), (&self.host, "host name", HOST_MAX)] {
            if name.chars().count() > most {
                let text =
                    format!("String '{name}' is too long for {what} (should be no longer than {most})");
                return Err(SqlError::new(codes::NAME_OF_USER_TOO_LONG, text));
            }
        }
        if self.user.is_empty() {
            return Err(SqlError::not_supported("anonymous users"));
        }
        let is_address = self.host.parse::<IpAddr>().is_ok();
        if !is_address && self.host != LOCALHOST && !self.host.contains(['%', '_']) {
            let what = format!("host '{}': use localhost, an address, or a pattern like 10.0.%", self.host);
            return Err(SqlError::not_supported(what));
        }
        Ok(())
    }

    /// Whether it may come from there.
    pub fn comes_from(&self, peer: IpAddr) -> bool {
        let peer = peer.to_canonical();
        match self.host.parse::<IpAddr>() {
            Ok(address) => address.to_canonical() == peer,
            Err(_) if self.host == LOCALHOST => peer.is_loopback(),
            Err(_) => matches_pattern(&peer.to_string(), &self.host, None, Collation::Binary) == Some(true),
        }
    }

    /// Its text without quotes, as `USER()` has it.
    pub fn plain(&self) -> String {
        format!("{}@{}", self.user, self.host)
    }

    /// Of several that fit, the greatest is meant: the one that says most.
    pub fn precision(&self) -> usize {
        self.host.find(['%', '_']).unwrap_or(usize::MAX)
    }
}

impl fmt::Display for Account {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "'{}'@'{}'", self.user, self.host)
    }
}

/// How much of each API node a user may take; 0: as much as there is.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Limits {
    /// Connections at a time.
    pub connections: u32,
    /// Operations in a second: statements of SQL, operations on rows of others.
    pub operations: u32,
    /// MiB that statements of SQL keep at a time.
    pub memory: u32,
}

/// What is said of users beside who they are; nothing of what is `None`.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Options {
    /// They may come by TLS alone.
    pub require_tls: Option<bool>,
    /// [`Limits::connections`].
    pub max_connections: Option<u32>,
    /// [`Limits::operations`].
    pub max_operations: Option<u32>,
    /// [`Limits::memory`].
    pub max_memory: Option<u32>,
}

/// The privileges of an account. [`crate::privilege`] has the methods that look them up and change them.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub struct Grants {
    /// ALL on `*.*`.
    pub all: bool,
    /// GRANT OPTION on `*.*`.
    pub grant_option: bool,
    /// The database patterns on which it has ALL.
    pub databases: BTreeSet<String>,
    /// All other grants.
    pub partial: PartialGrants,
}

impl Grants {
    /// Those of `root@localhost`.
    pub fn everything() -> Arc<Grants> {
        Arc::new(Grants { all: true, grant_option: true, ..Grants::default() })
    }
}

/// Whom a statement means.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Who {
    /// The one who says it.
    Current,
    /// This one.
    Account(Account),
}

impl Who {
    /// The account that it means in a session.
    pub fn account(&self, identity: &crate::account::Identity) -> Account {
        match self {
            Who::Current => identity.account.clone(),
            Who::Account(account) => account.clone(),
        }
    }
}

/// What is said of a user that is made or changed.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Described {
    /// Who it is.
    pub who: Who,
    /// Its password, if something is said of it; `Some(None)`: it has none.
    pub password: Option<Option<StoredPassword>>,
}

/// What is granted or revoked.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Privilege {
    /// Nothing: USAGE.
    Nothing,
    /// Everything, everywhere.
    All,
    /// To grant.
    GrantOption,
    /// Everything in the databases of this pattern.
    Database(String),
    /// Any other privileges on an object.
    On(Object, Privileges),
}

impl Privilege {
    /// The items of a statement that names these privileges on an object.
    pub fn list(object: Object, privileges: Privileges) -> Vec<Privilege> {
        let is_all = privileges - Privileges::GRANT_OPTION == object.level.all();
        let has_option = privileges.contains(Privileges::GRANT_OPTION);
        match object.level {
            Level::Global if is_all && has_option => vec![Privilege::All, Privilege::GrantOption],
            Level::Global if is_all => vec![Privilege::All],
            Level::Global if privileges.is_empty() => vec![Privilege::Nothing],
            Level::Database if is_all && !has_option && !object.database.is_empty() => {
                vec![Privilege::Database(object.database)]
            }
            _ => vec![Privilege::On(object, privileges)],
        }
    }

    /// The items of REVOKE ALL PRIVILEGES, GRANT OPTION.
    pub fn everything() -> Vec<Privilege> {
        vec![Privilege::All, Privilege::GrantOption, Privilege::Database(String::new())]
    }

    /// The inverse of [`Privilege::list`]; `None` for [`Privilege::everything`].
    pub fn merge(list: &[Privilege]) -> Option<(Object, Privileges)> {
        list.iter().try_fold((Object::GLOBAL, Privileges::NONE), |(object, so_far), item| match item {
            Privilege::Nothing => Some((object, so_far)),
            Privilege::All => Some((object, so_far | Privileges::GLOBAL)),
            Privilege::GrantOption => Some((object, so_far | Privileges::GRANT_OPTION)),
            Privilege::Database(name) if name.is_empty() => None,
            Privilege::Database(name) => Some((Object::database(name), Privileges::DATABASE)),
            Privilege::On(object, privileges) => Some((object.clone(), *privileges)),
        })
    }
}

/// A statement about users.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum AccountStatement {
    /// CREATE USER.
    Create {
        /// Them.
        users: Vec<Described>,
        /// What else is said of them.
        options: Options,
        /// Those that are there are passed by.
        if_not_exists: bool,
    },
    /// ALTER USER, SET PASSWORD.
    Alter {
        /// Them.
        users: Vec<Described>,
        /// What else is said of them.
        options: Options,
        /// Those that are not there are passed by.
        if_exists: bool,
    },
    /// DROP USER.
    Drop {
        /// Them.
        users: Vec<Who>,
        /// Those that are not there are passed by.
        if_exists: bool,
    },
    /// GRANT.
    Grant {
        /// What.
        privileges: Vec<Privilege>,
        /// To whom.
        users: Vec<Who>,
    },
    /// REVOKE.
    Revoke {
        /// What.
        privileges: Vec<Privilege>,
        /// From whom.
        users: Vec<Who>,
    },
    /// SHOW GRANTS.
    Show(Who),
    /// SHOW CREATE USER.
    ShowCreate(Who),
    /// FLUSH PRIVILEGES: they are known at once without it.
    Flush,
    /// ALTER INSTANCE RELOAD TLS.
    ReloadTls,
    /// A statement about roles.
    Role(RoleStatement),
}

/// The clauses that several statements about accounts share.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct AccountClauses {
    /// ACCOUNT LOCK or UNLOCK.
    pub is_locked: Option<bool>,
    /// Whether CREATE or DROP has ROLE in place of USER.
    pub names_roles: bool,
    /// IF EXISTS in REVOKE.
    pub ignores_missing_grant: bool,
    /// IGNORE UNKNOWN USER in REVOKE.
    pub ignores_missing_user: bool,
    /// The privileges on columns that a GRANT or REVOKE lists, with the names of the columns.
    pub on_columns: Vec<(String, crate::privilege::Privilege)>,
    /// DEFAULT ROLE, or USING in SHOW GRANTS.
    pub roles: Option<RoleChoice>,
}

/// A statement about accounts, with its clauses.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct AccountCommand {
    /// The statement.
    pub statement: AccountStatement,
    /// Its clauses.
    pub clauses: AccountClauses,
}

/// Whose connection it is.
#[derive(Clone, Debug)]
pub struct Identity {
    /// Who it says it is, and the host that it comes from.
    pub said: Account,
    /// The user as whom it was let in.
    pub account: Account,
    /// What it may use.
    pub grants: Arc<Grants>,
}

impl Identity {
    /// `root`, from this machine.
    pub fn root() -> Identity {
        let root = Account::new(ROOT, LOCALHOST);
        Identity { said: root.clone(), account: root, grants: Grants::everything() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hosts_are_addresses_and_patterns() {
        let comes = |host: &str, peer: &str| Account::new("a", host).comes_from(peer.parse().unwrap());
        assert!(comes("%", "10.1.2.3") && comes("%", "::1") && comes("10.1.%", "10.1.2.3"));
        assert!(comes("localhost", "127.0.0.1") && comes("localhost", "::ffff:127.0.0.1"));
        assert!(comes("127.0.0.1", "::ffff:127.0.0.1") && comes("10.1.2._", "::ffff:10.1.2.3"));
        assert!(!comes("localhost", "10.1.2.3") && !comes("10.1.%", "10.2.1.1") && !comes("::1", "::2"));
        let precision = ["%", "10.%", "10.1.%", "10.1.1.1"].map(|host| Account::new("a", host).precision());
        assert!(precision.is_sorted());
    }

    #[test]
    fn accounts_are_checked() {
        let number =
            |user: &str, host: &str| Account::new(user, host).check().map_err(|error| error.number());
        assert_eq!(
            (number("a", "%"), number("a", "localhost"), number("a", "fe80::1")),
            (Ok(()), Ok(()), Ok(()))
        );
        assert_eq!((number("", "%"), number("a", "db.example.com")), (Err(1235), Err(1235)));
        assert_eq!(number(&"a".repeat(33), "%"), Err(1470));
    }

    #[test]
    fn databases_are_allowed_by_patterns() {
        let databases = BTreeSet::from(["shop".to_owned(), r"app\_%".to_owned()]);
        let grants = Grants { databases, ..Grants::default() };
        assert!(grants.allow("shop") && grants.allow("app_1"));
        assert!(!grants.allow("appx1") && !grants.allow("shops") && !grants.allow("mysql"));
        assert!(Grants::everything().allow("mysql"));
        let told = grants.told(&Account::new("a`b", "%"));
        assert_eq!(told[0], "GRANT USAGE ON *.* TO `a``b`@`%`");
        assert_eq!(told[2], "GRANT ALL PRIVILEGES ON `shop`.* TO `a``b`@`%`");
    }
}
