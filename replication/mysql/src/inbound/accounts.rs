//! Copies accounts and their grants, and follows their changes.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use twofold_binlog::table::literal;
use twofold_proto::placement::KeyHash;
use twofold_sql_accounts::privilege::Privilege;

use super::{
    Console, Session,
    link::{self, Origin},
    source::Source,
    writer,
};
use crate::Result;

const NATIVE: &str = "mysql_native_password";
const NO_SUCH_GRANT: u16 = 1141;
const NO_SUCH_TABLE: u16 = 1146;

/// A line of SHOW GRANTS.
pub(super) struct Grant<'a> {
    pub privileges: Vec<&'a str>,
    /// What follows ON.
    pub object: &'a str,
    pub is_grantable: bool,
}

impl Grant<'_> {
    /// `None` for a role or a revocation.
    pub fn parse(line: &str) -> Option<Grant<'_>> {
        let (privileges, rest) = line.strip_prefix("GRANT ")?.split_once(" ON ")?;
        // The commas of a column list do not separate privileges.
        let mut depth = 0;
        let separates = |character| {
            depth += i32::from(character == '(') - i32::from(character == ')');
            character == ',' && depth == 0
        };
        let privileges = privileges.split(separates).map(str::trim).collect();
        Some(Grant {
            privileges,
            object: rest.split_once(" TO ")?.0,
            is_grantable: line.contains(" WITH GRANT OPTION"),
        })
    }
}

/// The name of a privilege here, if Twofold has it.
fn translated(privilege: &str) -> Option<&str> {
    let name = privilege.split(" (").next().unwrap_or_default();
    match name {
        "BINLOG MONITOR" => Some("REPLICATION CLIENT"),
        _ if ["USAGE", "ALL PRIVILEGES"].contains(&name)
            || Privilege::LIST.iter().any(|known| known.name() == name) =>
        {
            Some(privilege)
        }
        _ => None,
    }
}

/// What a link remembers about an account of the source.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub(super) enum Followed {
    /// The cluster has its own account of this name.
    Skipped,
    /// It may have been created here.
    Begun,
    /// It was copied when the source had these digests of its password hash, if that can be copied, and of the rest.
    Copied { password: Option<u64>, rights: u64 },
}

pub(super) struct Account {
    hash: Option<String>,
    /// Its clauses of ALTER USER.
    options: String,
    /// Whether only the lack of the source's conditions for a login makes it locked here.
    is_restricted: bool,
    grants: Vec<String>,
    default_roles: Vec<String>,
}

fn digest(text: &str) -> u64 {
    u128::from_le_bytes(KeyHash::of(text.as_bytes()).0) as u64
}

/// The quoted name of the account with this user and host.
pub(super) fn name_in(row: &[String]) -> String {
    format!("{}@{}", literal(&row[0]), literal(&row[1].to_lowercase()))
}

/// The accounts of this cluster, by their quoted names.
pub(super) async fn existing(session: &mut (dyn Session + 'static)) -> Result<BTreeSet<String>> {
    // The table is created with the first other account, and lists root only once that is altered.
    let rows = match session.rows("SELECT user, host FROM mysql.user").await {
        Err(error) if error.number == NO_SUCH_TABLE => Vec::new(),
        other => other?,
    };
    Ok(rows.iter().map(|row| name_in(row)).chain(["'root'@'localhost'".into()]).collect())
}

/// All accounts but `root` and the server's own. From MariaDB, it omits roles.
pub(super) async fn list(source: &mut Source) -> Result<BTreeMap<String, Account>> {
    // The last three values are: it needs TLS, it is locked, and its logins have a condition that Twofold lacks.
    let query = match source.is_mariadb {
        true => {
            "SELECT user, host, JSON_VALUE(priv, '$.plugin'), JSON_VALUE(priv, '$.authentication_string'), \
             JSON_VALUE(priv, '$.ssl_type') > 0 OR @@require_secure_transport, \
             JSON_CONTAINS(priv, '{\"account_locked\": true}'), \
             JSON_VALUE(priv, '$.ssl_type') > 1 OR JSON_VALUE(priv, '$.password_last_changed') = 0 \
             OR COALESCE(NULLIF(JSON_VALUE(priv, '$.password_lifetime'), -1), @@default_password_lifetime) > 0 \
             OR @@max_password_errors < 4294967295 \
             FROM mysql.global_priv WHERE JSON_VALUE(priv, '$.is_role') IS NULL AND user <> 'mariadb.sys'"
        }
        false => {
            "SELECT user, host, plugin, authentication_string, ssl_type <> '' OR @@require_secure_transport, \
             account_locked = 'Y', ssl_type NOT IN ('', 'ANY') OR password_expired = 'Y' \
             OR COALESCE(password_lifetime, @@default_password_lifetime) > 0 \
             OR JSON_LENGTH(user_attributes, '$.multi_factor_authentication') > 0 \
             OR JSON_EXTRACT(user_attributes, '$.Password_locking.failed_login_attempts') > 0 \
             FROM mysql.user WHERE account_locked = 'N' OR user NOT LIKE 'mysql.%'"
        }
    };
    // MySQL 5.7 and MariaDB lack this table.
    let roles = match source
        .rows("SELECT user, host, default_role_user, default_role_host FROM mysql.default_roles")
        .await
    {
        Err(error) if error.number == NO_SUCH_TABLE => Vec::new(),
        roles => roles?,
    };
    let mut accounts = BTreeMap::new();
    for row in source.rows(query).await?.iter().filter(|row| !["root", ""].contains(&&*row[0])) {
        let name = name_in(row);
        let grants = match source.rows(&format!("SHOW GRANTS FOR {name}")).await {
            // It has just been dropped.
            Err(error) if error.number == NO_SUCH_GRANT => continue,
            grants => grants?.concat(),
        };
        let [needs_tls, is_locked, is_restricted] = [4, 5, 6].map(|at| row[at] == "1");
        let tls = if needs_tls { "SSL" } else { "NONE" };
        let lock = if is_locked || is_restricted { "LOCK" } else { "UNLOCK" };
        let account = Account {
            hash: Some(row[3].clone()).filter(|hash| row[2] == NATIVE && hash.starts_with('*')),
            options: format!("REQUIRE {tls} ACCOUNT {lock}"),
            is_restricted: is_restricted && !is_locked,
            // MariaDB prints the password's hash there.
            grants: grants.iter().map(|line| line.replace(&row[3], "")).collect(),
            default_roles: roles
                .iter()
                .filter(|role| role[..2] == row[..2])
                .map(|role| name_in(&role[2..]))
                .collect(),
        };
        accounts.insert(name, account);
    }
    Ok(accounts)
}

/// Applies what has changed in the source's accounts since `origin` has recorded them, and returns the number of those that it has
/// written. Changes that were made here last until the source changes the same account. The record is stored with the `link`.
pub(super) async fn follow(
    console: &dyn Console,
    source: &mut Source,
    link: Option<&str>,
    origin: &mut Origin,
) -> Result<usize> {
    let store = async |origin: &Origin| match link {
        Some(link) => link::set_origin(console.handle(), link, origin).await,
        None => Ok(()),
    };
    let (accounts, session) = (list(source).await?, &mut *writer(console).await?);
    let own = existing(session).await?;
    let known = origin.accounts.get_or_insert_default();
    for name in accounts.keys() {
        known.entry(name.clone()).or_insert_with(|| match own.contains(name) {
            true => {
                console.warn(&format!("account {name} was not copied: it exists already"));
                Followed::Skipped
            }
            false => Followed::Begun,
        });
    }
    // Otherwise a new account would seem to be the cluster's own after a failure.
    store(origin).await?;

    let (mut known, mut granted) = (origin.accounts.clone().unwrap_or_default(), Vec::new());
    for (name, _) in
        known.iter().filter(|(name, it)| **it != Followed::Skipped && !accounts.contains_key(*name))
    {
        session.execute(format!("DROP USER IF EXISTS {name}")).await?;
    }
    known.retain(|name, _| accounts.contains_key(name));
    let mut count = 0;
    for ((name, account), followed) in accounts.iter().zip(known.values_mut()) {
        let rights = digest(
            &[&[account.options.clone()][..], &account.grants, &account.default_roles].concat().join("\n"),
        );
        let password = account.hash.as_deref().map(digest);
        let (has_password, has_rights) = match *followed {
            Followed::Skipped => continue,
            Followed::Copied { password: old, rights: old_rights } if own.contains(name) => {
                (old == password, old_rights == rights)
            }
            Followed::Copied { password: old, rights: old_rights }
                if (old, old_rights) == (password, rights) =>
            {
                continue;
            }
            _ => (false, false),
        };
        if !has_password {
            match set_password(console, session, name, account).await {
                Err(error) if !error.is_temporary && !own.contains(name) => {
                    console.warn(&format!("account {name} was not copied: {error}"));
                    *followed = Followed::Copied { password, rights };
                    continue;
                }
                other => other?,
            }
        }
        granted.extend((!has_rights).then_some((name, account)));
        count += usize::from(!has_password || !has_rights);
        *followed = Followed::Copied { password, rights };
    }
    // All roles exist by now.
    for (name, account) in granted {
        set_rights(console, session, name, account, source.is_mariadb).await?;
    }
    origin.accounts = Some(known);
    store(origin).await.map(|()| count)
}

/// Creates the account if it is missing.
async fn set_password(
    console: &dyn Console,
    session: &mut (dyn Session + 'static),
    name: &str,
    account: &Account,
) -> Result<()> {
    let password = match &account.hash {
        Some(hash) => format!("PASSWORD {}", literal(hash)),
        None => literal(&super::way_back::random_password()?),
    };
    for verb in ["CREATE USER IF NOT EXISTS", "ALTER USER"] {
        session.execute(format!("{verb} {name} IDENTIFIED BY {password} {}", account.options)).await?;
    }
    if account.hash.is_none() && (account.is_restricted || account.options.ends_with("UNLOCK")) {
        console.warn(&format!(
            "account {name} has no {NATIVE} hash to copy; set its password with ALTER USER {name} IDENTIFIED BY '…'"
        ));
    }
    Ok(())
}

async fn set_rights(
    console: &dyn Console,
    session: &mut (dyn Session + 'static),
    name: &str,
    account: &Account,
    is_mariadb: bool,
) -> Result<()> {
    session.execute(format!("ALTER USER {name} {}", account.options)).await?;
    if account.is_restricted {
        console.warn(&format!(
            "account {name} is locked here, because Twofold lacks its client certificate, second factor, password expiry or \
             limit on failed logins; to admit it without that, run ALTER USER {name} ACCOUNT UNLOCK"
        ));
    }
    session.execute(format!("REVOKE ALL PRIVILEGES, GRANT OPTION FROM {name}")).await?;
    for line in session.rows(format!("SHOW GRANTS FOR {name}")).await?.concat() {
        let roles = line
            .strip_prefix("GRANT ")
            .and_then(|rest| rest.split_once(" TO "))
            .filter(|_| Grant::parse(&line).is_none());
        if let Some((roles, _)) = roles {
            session.execute(format!("REVOKE {roles} FROM {name}")).await?;
        }
    }
    for line in &account.grants {
        grant(console, session, name, line, is_mariadb).await;
    }
    let roles =
        if account.default_roles.is_empty() { "NONE".into() } else { account.default_roles.join(", ") };
    if let Err(error) = session.execute(format!("SET DEFAULT ROLE {roles} TO {name}")).await {
        console.warn(&format!("account {name} did not get its default roles: {error}"));
    }
    Ok(())
}

async fn grant(
    console: &dyn Console,
    session: &mut (dyn Session + 'static),
    account: &str,
    line: &str,
    is_mariadb: bool,
) {
    let warn = |what: &str| console.warn(&format!("account {account} did not get {what}"));
    let Some(Grant { privileges, object, is_grantable }) = Grant::parse(line) else {
        if line.starts_with("REVOKE") {
            // Its earlier grants would allow more than at the source.
            _ = session.execute(format!("REVOKE ALL PRIVILEGES, GRANT OPTION FROM {account}")).await;
            return warn("its global privileges, because Twofold has no partial revokes");
        }
        if is_mariadb {
            return warn("the privileges of its roles, because MariaDB's roles are not copied");
        }
        if let Err(error) = session.execute(line.to_owned()).await {
            warn(&format!("its roles: {error}"));
        }
        return;
    };
    let (known, unknown): (Vec<&str>, Vec<&str>) =
        privileges.iter().partition(|name| translated(name).is_some());
    if !unknown.is_empty() {
        warn(&format!("privileges that Twofold lacks: {:.200}", unknown.join(", ")));
    }
    let list = known.into_iter().filter_map(translated).collect::<Vec<_>>().join(", ");
    let option = if is_grantable { " WITH GRANT OPTION" } else { "" };
    if !list.is_empty()
        && let Err(error) = session.execute(format!("GRANT {list} ON {object} TO {account}{option}")).await
    {
        warn(&format!("{list} on {object}: {error}"));
    }
}
