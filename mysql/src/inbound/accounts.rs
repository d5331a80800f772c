//! Copies accounts and their grants.

use twofold_binlog::table::literal;
use twofold_sql::privilege::Privilege;

use super::{Console, Session, source::Source};
use crate::Result;

const NATIVE: &str = "mysql_native_password";
const NO_SUCH_TABLE: u16 = 1146;
const ALREADY_EXISTS: u16 = 1396;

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

/// Copies all accounts but `root` and the server's own. From MariaDB, it omits roles and locked accounts. Returns their number.
pub(super) async fn copy(
    console: &dyn Console,
    source: &mut Source,
    session: &mut (dyn Session + 'static),
) -> Result<usize> {
    let query = match source.is_mariadb {
        true => {
            "SELECT user, host, JSON_VALUE(priv, '$.plugin'), JSON_VALUE(priv, '$.authentication_string'), \
             JSON_VALUE(priv, '$.ssl_type') > 0, 0 FROM mysql.global_priv \
             WHERE JSON_VALUE(priv, '$.is_role') IS NULL AND NOT JSON_CONTAINS(priv, '{\"account_locked\": true}')"
        }
        false => {
            "SELECT user, host, plugin, authentication_string, ssl_type <> '', account_locked = 'Y' FROM mysql.user \
             WHERE account_locked = 'N' OR user NOT LIKE 'mysql.%'"
        }
    };
    let mut copied = Vec::new();
    for row in source.rows(query).await?.iter().filter(|row| !["root", ""].contains(&&*row[0])) {
        let (account, hash) = (format!("{}@{}", literal(&row[0]), literal(&row[1])), &row[3]);
        let has_password = row[2] == NATIVE && hash.starts_with('*');
        let password = match has_password {
            true => format!("PASSWORD {}", literal(hash)),
            false => literal(&super::way_back::random_password()?),
        };
        let tls = if row[4] == "1" { " REQUIRE SSL" } else { "" };
        let lock = if row[5] == "1" { " ACCOUNT LOCK" } else { "" };
        match session.execute(format!("CREATE USER {account} IDENTIFIED BY {password}{tls}{lock}")).await {
            Err(error) if error.is_temporary => return Err(error),
            Err(error) => {
                let cause = if error.number == ALREADY_EXISTS { "it exists already" } else { &error.text };
                console.warn(&format!("account {account} was not copied: {cause}"));
                continue;
            }
            Ok(_) => copied.push((
                account.clone(),
                format!("user = {} AND host = {}", literal(&row[0]), literal(&row[1])),
            )),
        }
        if !has_password && lock.is_empty() {
            console.warn(&format!(
                "account {account} has no {NATIVE} hash to copy; set its password with ALTER USER {account} IDENTIFIED BY '…'"
            ));
        }
    }
    // All roles exist by now.
    for (account, is_own_row) in &copied {
        for line in source.rows(&format!("SHOW GRANTS FOR {account}")).await?.concat() {
            grant(console, session, account, &line, source.is_mariadb).await;
        }
        if source.is_mariadb {
            continue;
        }
        // MySQL 5.7 has no roles.
        let query = format!(
            "SELECT default_role_user, default_role_host FROM mysql.default_roles WHERE {is_own_row}"
        );
        let roles = match source.rows(&query).await {
            Err(error) if error.number == NO_SUCH_TABLE => continue,
            roles => roles?,
        };
        let roles: Vec<String> =
            roles.iter().map(|role| format!("{}@{}", literal(&role[0]), literal(&role[1]))).collect();
        if !roles.is_empty()
            && let Err(error) =
                session.execute(format!("SET DEFAULT ROLE {} TO {account}", roles.join(", "))).await
        {
            console.warn(&format!("account {account} did not get its default roles: {error}"));
        }
    }
    Ok(copied.len())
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
