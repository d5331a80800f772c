//! Roles. A role is an account whose privileges other accounts can activate.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use twofold_expr::error::{SqlError, codes};

use crate::{
    account::{Account, Grants, Who},
    name::quoted,
};

/// The most roles that are granted to one account.
const ROLES_MAX: usize = 200;

/// The roles that SET ROLE or SET DEFAULT ROLE chooses among the granted ones.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub enum RoleChoice {
    /// The account's default roles.
    #[default]
    Default,
    /// These, which NONE leaves empty.
    Only(Vec<Account>),
    /// All but these.
    AllExcept(Vec<Account>),
}

/// A statement about the roles that accounts have.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum RoleStatement {
    /// GRANT.
    Grant {
        /// The roles.
        roles: Vec<Account>,
        /// The grantees.
        users: Vec<Who>,
        /// WITH ADMIN OPTION.
        is_admin: bool,
    },
    /// REVOKE.
    Revoke {
        /// The roles.
        roles: Vec<Account>,
        /// The grantees.
        users: Vec<Who>,
    },
    /// SET DEFAULT ROLE.
    SetDefault(RoleChoice, Vec<Who>),
    /// SET ROLE.
    Activate(RoleChoice),
    /// RENAME USER.
    Rename(Vec<(Who, Who)>),
}

/// How a role is granted to an account.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Membership {
    /// WITH ADMIN OPTION: the account may grant the role to others.
    pub is_admin: bool,
    /// Whether the role is active after a login.
    pub is_default: bool,
    /// The privileges of the role and of the roles that it has in turn. They are not stored; see [`Roles::inherit`].
    grants: Arc<Grants>,
}

/// The roles that are granted to an account.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Roles(BTreeMap<Account, Membership>);

/// The accounts that have been read, with their own privileges and roles.
pub type RoleGraph = BTreeMap<Account, (Arc<Grants>, Roles)>;

/// An account as SHOW GRANTS writes it.
pub fn quoted_account(account: &Account) -> String {
    format!("{}@{}", quoted(&account.user), quoted(&account.host))
}

/// The accounts in quotes, separated by commas.
pub fn quoted_accounts<'a>(accounts: impl IntoIterator<Item = &'a Account>) -> String {
    accounts.into_iter().map(quoted_account).collect::<Vec<_>>().join(",")
}

impl Roles {
    /// Reads a JSON array of `[user, host, is_admin, is_default]`. Text that is not valid grants nothing.
    pub fn from_stored(text: &str) -> Roles {
        let rows: Vec<(String, String, bool, bool)> = serde_json::from_str(text).unwrap_or_default();
        let entry = |(user, host, is_admin, is_default)| {
            (Account { user, host }, Membership { is_admin, is_default, grants: Arc::default() })
        };
        Roles(rows.into_iter().map(entry).collect())
    }

    /// The text that the table of users stores.
    pub fn stored(&self) -> String {
        let row = |(role, how): (&Account, &Membership)| {
            serde_json::json!([role.user, role.host, how.is_admin, how.is_default])
        };
        if self.0.is_empty() {
            String::new()
        } else {
            serde_json::Value::from_iter(self.iter().map(row)).to_string()
        }
    }

    /// Each role with its membership.
    pub fn iter(&self) -> impl Iterator<Item = (&Account, &Membership)> {
        self.0.iter()
    }

    /// The membership in a role, if that is granted.
    pub fn get(&self, role: &Account) -> Option<&Membership> {
        self.0.get(role)
    }

    /// Adds a role.
    pub fn grant(&mut self, role: &Account, is_admin: bool) -> Result<(), SqlError> {
        self.0.entry(role.clone()).or_default().is_admin |= is_admin;
        match self.0.len() > ROLES_MAX {
            true => Err(SqlError::not_supported(format_args!("more than {ROLES_MAX} roles for one account"))),
            false => Ok(()),
        }
    }

    /// Removes a role.
    pub fn revoke(&mut self, role: &Account) {
        self.0.remove(role);
    }

    /// These roles and the roles that they have in turn, as far as `graph` tells.
    pub(crate) fn reachable<'a>(&'a self, graph: &'a RoleGraph) -> BTreeSet<&'a Account> {
        closure(self.0.keys().collect(), graph)
    }

    /// The accounts that must be added to `graph` before [`Roles::inherit`]. Reading them can reveal further ones.
    pub fn unread(&self, graph: &RoleGraph) -> Vec<Account> {
        self.reachable(graph).into_iter().filter(|role| !graph.contains_key(role)).cloned().collect()
    }

    /// Looks up the privileges of each role.
    pub fn inherit(&mut self, graph: &RoleGraph) {
        for (role, membership) in &mut self.0 {
            let all = closure(vec![role], graph).into_iter().filter_map(|role| graph.get(role));
            membership.grants = Arc::new(all.fold(Grants::default(), |sum, (grants, _)| sum.with(grants)));
        }
    }

    /// Whether some role has ALL on `*.*`.
    pub fn have_all(&self) -> bool {
        self.0.values().any(|membership| membership.grants.all)
    }

    fn chosen<'a>(&'a self, choice: &'a RoleChoice) -> impl Iterator<Item = (&'a Account, &'a Membership)> {
        self.iter().filter(move |(role, membership)| match choice {
            RoleChoice::Default => membership.is_default,
            RoleChoice::Only(named) => named.contains(role),
            RoleChoice::AllExcept(named) => !named.contains(role),
        })
    }

    /// The roles that a choice means now. Fails with 3530 if it names one that `holder` does not have.
    pub fn choose(&self, choice: &RoleChoice, holder: &Account) -> Result<Vec<Account>, SqlError> {
        if let RoleChoice::Only(named) = choice
            && let Some(role) = named.iter().find(|role| self.get(role).is_none())
        {
            let text = format!("{} is not granted to {}", quoted_account(role), quoted_account(holder));
            return Err(SqlError::new(codes::ROLE_NOT_GRANTED, text));
        }
        Ok(self.chosen(choice).map(|(role, _)| role.clone()).collect())
    }

    /// The roles that are the default now.
    pub fn defaults(&self) -> RoleChoice {
        RoleChoice::Only(self.chosen(&RoleChoice::Default).map(|(role, _)| role.clone()).collect())
    }

    /// Chooses the roles that are active after a login.
    pub fn set_default(&mut self, choice: &RoleChoice, holder: &Account) -> Result<(), SqlError> {
        let chosen = self.choose(choice, holder)?;
        self.0.iter_mut().for_each(|(role, membership)| membership.is_default = chosen.contains(role));
        Ok(())
    }

    /// An account's own privileges together with those of the chosen roles.
    pub fn activate(&self, own: &Arc<Grants>, choice: &RoleChoice) -> Arc<Grants> {
        self.chosen(choice).fold(own.clone(), |sum, (role, membership)| {
            let mut sum = Arc::unwrap_or_clone(sum).with(&membership.grants);
            sum.partial.active_roles.push(role.clone());
            Arc::new(sum)
        })
    }

    /// Their rows of SHOW GRANTS.
    pub fn told(&self, holder: &Account) -> impl Iterator<Item = String> {
        [(false, ""), (true, " WITH ADMIN OPTION")].into_iter().filter_map(move |(is_admin, option)| {
            let names = quoted_accounts(
                self.iter().filter(|(_, how)| how.is_admin == is_admin).map(|(role, _)| role),
            );
            (!names.is_empty()).then(|| format!("GRANT {names} TO {}{option}", quoted_account(holder)))
        })
    }
}

fn closure<'a>(mut pending: Vec<&'a Account>, graph: &'a RoleGraph) -> BTreeSet<&'a Account> {
    let mut found = BTreeSet::new();
    while let Some(role) = pending.pop() {
        if found.insert(role) {
            pending.extend(graph.get(role).into_iter().flat_map(|(_, roles)| roles.0.keys()));
        }
    }
    found
}
