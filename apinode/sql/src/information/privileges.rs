//! The rows that describe the privileges of the session's user.

use crate::{session::Identity, value::Datum};

/// The privileges of MySQL that ALL on a database stands for here.
const ON_DATABASE: [&str; 11] = [
    "SELECT",
    "INSERT",
    "UPDATE",
    "DELETE",
    "CREATE",
    "DROP",
    "INDEX",
    "ALTER",
    "LOCK TABLES",
    "CREATE VIEW",
    "SHOW VIEW",
];
/// Those that ALL on `*.*` adds.
const GLOBAL: [&str; 4] = ["PROCESS", "SHOW DATABASES", "SUPER", "CREATE USER"];

/// The rows of `USER_PRIVILEGES`.
pub fn user_rows(identity: &Identity) -> Vec<Vec<Datum>> {
    let privileges = if identity.grants.all { [&ON_DATABASE[..], &GLOBAL].concat() } else { vec!["USAGE"] };
    privileges.into_iter().map(|privilege| row(identity, None, privilege)).collect()
}

/// The rows of `SCHEMA_PRIVILEGES`.
pub fn schema_rows(identity: &Identity) -> Vec<Vec<Datum>> {
    let databases = identity.grants.databases.iter();
    databases
        .flat_map(|database| ON_DATABASE.map(|privilege| row(identity, Some(database), privilege)))
        .collect()
}

fn row(identity: &Identity, database: Option<&str>, privilege: &str) -> Vec<Datum> {
    let (grantee, grantable) =
        (identity.account.to_string(), if identity.grants.grant_option { "YES" } else { "NO" });
    [&grantee, "def"].into_iter().chain(database).chain([privilege, grantable]).map(Datum::from).collect()
}
