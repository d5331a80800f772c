//! What a restricted certificate permits. See `docs/internals/restricted-clients.md`.

use std::{collections::BTreeMap, fmt};

use crate::{
    catalog::{CatalogTable, Definitions, Purpose, constraint::split_name, sql_profile::SQL_SETTINGS_TABLE},
    error::{Error, ErrorCode},
    ids::{Endpoint, Incarnation, NodeId},
    link::Hello,
    placement::KeyHash,
};

/// These hold accounts, keys and structures that only nodes can keep consistent.
const SYSTEM_DATABASES: [&str; 5] = ["information_schema", "mysql", "performance_schema", "redis", "sys"];
/// With these limits, a certificate fits a TLS handshake message.
const DATABASES_MAX: usize = 128;
const NAME_CHARS_MAX: usize = 64;
/// The random bits of a restricted session's ID. The others identify its certificate.
const SESSION_MASK: u64 = (1 << 44) - 1;
/// The low bits of a restricted session's transaction numbers, which identify the coordinator.
const COORDINATOR_BITS: u32 = 16;

/// The access to one database.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Right {
    /// Reads that take no locks.
    Read,
    /// Reads, locks and writes.
    Write,
}

impl Right {
    fn name(self) -> &'static str {
        match self {
            Right::Read => "read",
            Right::Write => "write",
        }
    }
}

/// The databases of a certificate. Its text, which certificates store, is a list such as `read prices, write shop`.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Scope(BTreeMap<String, Right>);

impl Scope {
    /// A database that is listed twice gets the greater right.
    ///
    /// # Errors
    /// If a database cannot be granted, or there are none or too many.
    pub fn new<'a>(rights: impl IntoIterator<Item = (Right, &'a str)>) -> Result<Scope, String> {
        let mut scope = BTreeMap::new();
        for (right, name) in rights {
            if !(1..=NAME_CHARS_MAX).contains(&name.chars().count())
                || name.contains(|c: char| c.is_control() || ".,*".contains(c))
            {
                return Err(format!(
                    "invalid database name {name:?}; specify one whole database, without wildcards"
                ));
            }
            if SYSTEM_DATABASES.iter().any(|system| system.eq_ignore_ascii_case(name)) {
                return Err(format!("the system database `{name}` cannot be granted"));
            }
            let known = scope.entry(name.to_owned()).or_insert(right);
            *known = right.max(*known);
        }
        if !(1..=DATABASES_MAX).contains(&scope.len()) {
            return Err(format!("a restricted certificate must name 1 to {DATABASES_MAX} databases"));
        }
        Ok(Scope(scope))
    }

    /// Reads its text.
    ///
    /// # Errors
    /// As [`Scope::new`], and for an unknown right.
    pub fn parse(text: &str) -> Result<Scope, String> {
        let rights = text.split(", ").map(|item| match item.split_once(' ') {
            Some(("read", name)) => Ok((Right::Read, name)),
            Some(("write", name)) => Ok((Right::Write, name)),
            _ => Err(format!("unknown right {item:?}")),
        });
        Scope::new(rights.collect::<Result<Vec<_>, _>>()?)
    }
}

impl fmt::Display for Scope {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let items: Vec<_> = self.0.iter().map(|(name, right)| format!("{} {name}", right.name())).collect();
        f.write_str(&items.join(", "))
    }
}

/// The contents of a restricted certificate.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Grant {
    /// The common name. Certificates with the same name share their sessions, so these survive a renewal.
    pub name: String,
    /// The databases.
    pub scope: Scope,
}

impl Grant {
    /// Whether it has at least this right to the database of a table, given by its name in the catalog.
    pub fn permits(&self, right: Right, table: &str) -> bool {
        self.scope.0.get(split_name(table).0).is_some_and(|granted| *granted >= right)
    }

    /// The error for an action that it does not permit.
    pub fn denial(&self, action: impl fmt::Display) -> Error {
        Error::new(
            ErrorCode::AccessDenied,
            format!("the restricted certificate '{}' cannot {action}", self.name),
        )
    }

    /// Turns a random ID into that of one of its sessions.
    pub fn session(&self, random: Incarnation) -> Incarnation {
        let prefix = KeyHash::of(self.name.as_bytes()).index_seed() & !SESSION_MASK;
        Incarnation(prefix | random.0 & SESSION_MASK)
    }

    /// Whether a session is one of its own. Any node can decide this, even one that the session has never reached.
    pub fn owns(&self, session: Incarnation) -> bool {
        self.session(session) == session
    }

    /// Checks the identity that a hello claims.
    ///
    /// # Errors
    /// If it is that of a node, or of another certificate's session.
    pub fn check_hello(&self, hello: &Hello) -> Result<(), Error> {
        if hello.from.node != NodeId(0) {
            return Err(self.denial(format_args!("act as node {}", hello.from.node)));
        }
        if self.owns(hello.incarnation) { Ok(()) } else { Err(self.foreign_session()) }
    }

    /// The error for a session that is not its own.
    pub fn foreign_session(&self) -> Error {
        self.denial("use the session of another certificate")
    }

    /// The part of a catalog that its holder may see. The SQL settings decide how clients encode JSON.
    pub fn visible(&self, catalog: &Definitions) -> Definitions {
        catalog.with_only(|table: &CatalogTable| {
            table.purpose == Purpose::User && self.permits(Right::Read, &table.name)
                || table.name == SQL_SETTINGS_TABLE
        })
    }
}

/// The number of a restricted session's transaction. It names the coordinator, which can thus ensure alone that it is unique.
pub fn transaction_number(count: u64, coordinator: Endpoint) -> u64 {
    const { assert!(crate::limits::WORKERS_MAX <= 256) };
    count << COORDINATOR_BITS | u64::from(coordinator.node.0 << 8 | coordinator.worker.0)
}

/// Whether a [`transaction_number`] names this coordinator.
pub fn is_coordinated_by(number: u64, coordinator: Endpoint) -> bool {
    transaction_number(number >> COORDINATOR_BITS, coordinator) == number
}
