//! The rows that describe the privileges of accounts.

use twofold_expr::value::Datum;
use twofold_sql_accounts::{
    account::{Account, Grants},
    privilege::{Level, Privilege, Privileges},
    role::Roles,
};

use super::View;

/// The position of PRIVILEGES in `COLUMNS`.
pub(super) const COLUMN_PRIVILEGES: usize = 18;

/// An account's rows in `mysql.role_edges` or `mysql.default_roles`.
pub fn membership_rows(view: View, account: &Account, roles: &Roles) -> Vec<Vec<Datum>> {
    let row = |(role, how): (&Account, &twofold_sql_accounts::role::Membership)| {
        let texts: &[&str] = match view {
            View::RoleEdges => {
                &[&role.host, &role.user, &account.host, &account.user, if how.is_admin { "Y" } else { "N" }]
            }
            _ if how.is_default => &[&account.host, &account.user, &role.host, &role.user],
            _ => return None,
        };
        Some(texts.iter().copied().map(Datum::from).collect())
    };
    roles.iter().filter_map(row).collect()
}

/// An account's rows in `USER_PRIVILEGES`, `SCHEMA_PRIVILEGES`, `TABLE_PRIVILEGES`, `COLUMN_PRIVILEGES`, `mysql.tables_priv` or
/// `mysql.columns_priv`.
pub fn rows(view: View, account: &Account, grants: &Grants) -> Vec<Vec<Datum>> {
    let (level, name_count) = match view {
        View::TablesPriv => return tables_priv_rows(account, grants),
        View::ColumnPrivileges | View::ColumnsPriv => return column_rows(view, account, grants),
        View::UserPrivileges => (Level::Global, 0),
        View::SchemaPrivileges => (Level::Database, 1),
        _ => (Level::Table, 2),
    };
    let (grantee, mut rows) = (account.to_string(), Vec::new());
    for (object, privileges) in grants.list().filter(|(object, _)| object.level == level) {
        let grantable = yes_or_no(privileges.contains(Privilege::GrantOption));
        let mut names: Vec<&str> =
            (privileges - Privileges::GRANT_OPTION).iter().map(Privilege::name).collect();
        names.extend(names.is_empty().then_some("USAGE"));
        let start = &[&*grantee, "def", &object.database, &object.name][..2 + name_count];
        let row = |name| start.iter().copied().chain([name, grantable]).map(Datum::from).collect();
        rows.extend(names.into_iter().map(row));
    }
    rows
}

/// Privileges as a value of a SET column in the grant tables.
fn members(privileges: Privileges) -> Datum {
    let member = |privilege: Privilege| match privilege {
        Privilege::GrantOption => "Grant".to_owned(),
        Privilege::CreateView => "Create View".to_owned(),
        other => other.name()[..1].to_owned() + &other.name()[1..].to_lowercase(),
    };
    Datum::Text(privileges.iter().map(member).collect::<Vec<_>>().join(","))
}

/// The grantor and the time of a grant are not recorded.
fn tables_priv_rows(account: &Account, grants: &Grants) -> Vec<Vec<Datum>> {
    let mut rows = Vec::new();
    for (object, privileges) in grants.list_with_parents().filter(|(object, _)| object.level == Level::Table)
    {
        let mut row =
            [&*account.host, &object.database, &account.user, &object.name, ""].map(Datum::from).to_vec();
        row.extend([
            Datum::Null,
            members(privileges),
            members(grants.on_some_column(&object.database, &object.name)),
        ]);
        rows.push(row);
    }
    rows
}

fn yes_or_no(is_so: bool) -> &'static str {
    if is_so { "YES" } else { "NO" }
}

fn column_rows(view: View, account: &Account, grants: &Grants) -> Vec<Vec<Datum>> {
    let (grantee, mut rows) = (account.to_string(), Vec::new());
    for (object, privileges) in grants.list_columns() {
        let (table, column, privileges) = (&*object.table, &*object.column, *privileges);
        if view == View::ColumnsPriv {
            let names = [&*account.host, &object.database, &account.user, table, column].map(Datum::from);
            rows.push(names.into_iter().chain([Datum::Null, members(privileges)]).collect());
            continue;
        }
        let grantable = yes_or_no(grants.granted(&object.parent()).contains(Privilege::GrantOption));
        let row = |privilege: Privilege| {
            [&*grantee, "def", &object.database, table, column, privilege.name(), grantable]
        };
        rows.extend(privileges.iter().map(|privilege| row(privilege).map(Datum::from).to_vec()));
    }
    rows
}

/// The rows of `APPLICABLE_ROLES` or `ENABLED_ROLES` for a session with these grants.
pub fn role_rows(view: View, account: &Account, roles: &Roles, grants: &Grants) -> Vec<Vec<Datum>> {
    let Account { user, host } = account;
    let rows = roles.iter().filter_map(|(role, how)| {
        let (admin, default) = (yes_or_no(how.is_admin), yes_or_no(how.is_default));
        Some(match view {
            View::ApplicableRoles => {
                [&**user, host, user, host, &role.user, &role.host, admin, default, "NO"]
                    .map(Datum::from)
                    .to_vec()
            }
            _ if grants.partial.active_roles.contains(role) => {
                [&*role.user, &role.host, default, "NO"].map(Datum::from).to_vec()
            }
            _ => return None,
        })
    });
    rows.collect()
}

/// Fills in PRIVILEGES in rows of `COLUMNS`, and removes the rows of tables whose columns the account cannot use.
pub fn restrict_columns(rows: &mut Vec<Vec<Datum>>, grants: &Grants) {
    rows.retain_mut(|row| {
        let [database, table, column] = [1, 2, 3].map(|position| row[position].text());
        let held = (grants.on_table(&database, &table) | grants.on_column(&database, &table, &column))
            & Privileges::COLUMN;
        row[COLUMN_PRIVILEGES] = Datum::Text(held.to_string().to_lowercase().replace(' ', ""));
        !held.is_empty()
    });
}
