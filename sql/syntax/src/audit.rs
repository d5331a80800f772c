//! Which statements the audit log records, and with which text.

use twofold_sql_accounts::{
    account::{AccountClauses, AccountStatement, Described, Options, Who},
    role::RoleChoice,
};

use super::{Parsed, Syntax, digest::without_values};

/// Exceeds what the log keeps of a text.
const TEXT_MAX: usize = 17 << 10;

/// A statement as the audit log shows it. It has no passwords or other values.
#[derive(Debug)]
pub struct Audited {
    /// `account` or `ddl`.
    pub event: &'static str,
    /// The statement.
    pub text: String,
}

fn name(who: &Who) -> String {
    match who {
        Who::Current => "CURRENT_USER".into(),
        Who::Account(account) => account.to_string(),
    }
}

fn list<T>(items: &[T], describe: impl Fn(&T) -> String) -> String {
    items.iter().map(describe).collect::<Vec<_>>().join(", ")
}

fn without_passwords(verb: &str, users: &[Described], options: &Options, clauses: &AccountClauses) -> String {
    let user = |user: &Described| match user.password {
        Some(Some(_)) => format!("{} IDENTIFIED BY <secret>", name(&user.who)),
        Some(None) => format!("{} IDENTIFIED BY ''", name(&user.who)),
        None => name(&user.who),
    };
    let mut text = format!("{verb} USER {}", list(users, user));
    text.extend(clauses.roles.as_ref().map(|choice| match choice {
        RoleChoice::Only(roles) if roles.is_empty() => " DEFAULT ROLE NONE".to_owned(),
        RoleChoice::Only(roles) => format!(" DEFAULT ROLE {}", list(roles, ToString::to_string)),
        _ => " DEFAULT ROLE ALL".to_owned(),
    }));
    text.extend(
        options.require_tls.map(|is_required| if is_required { " REQUIRE SSL" } else { " REQUIRE NONE" }),
    );
    let limits = [
        ("MAX_USER_CONNECTIONS", options.max_connections),
        ("MAX_OPERATIONS_PER_SECOND", options.max_operations),
        ("MAX_MEMORY", options.max_memory),
    ];
    text.extend(limits.into_iter().filter_map(|(name, value)| Some(format!(" {name} {}", value?))));
    text.extend(
        clauses.is_locked.map(|is_locked| if is_locked { " ACCOUNT LOCK" } else { " ACCOUNT UNLOCK" }),
    );
    text
}

impl Audited {
    /// `None` if the statement changes neither accounts nor stored definitions.
    pub fn of(text: &str, parsed: &Parsed) -> Option<Audited> {
        let as_written = || text[..text.floor_char_boundary(TEXT_MAX)].to_owned();
        let (statement, clauses) = match &parsed.statement {
            Syntax::Account(command) => (&command.statement, &command.clauses),
            other if !other.is_schema_change() => return None,
            _ => return Some(Audited { event: "ddl", text: without_values(text, TEXT_MAX) }),
        };
        let without_passwords = |verb, users, options| without_passwords(verb, users, options, clauses);
        let text = match statement {
            _ if clauses.names_roles => as_written(),
            AccountStatement::Create { users, options, .. } => without_passwords("CREATE", users, options),
            AccountStatement::Alter { users, options, .. } => without_passwords("ALTER", users, options),
            AccountStatement::Drop { .. }
            | AccountStatement::Role(_)
            | AccountStatement::Grant { .. }
            | AccountStatement::Revoke { .. } => as_written(),
            _ => return None,
        };
        Some(Audited { event: "account", text })
    }
}
