//! What a connection remembers from one statement to the next, but for its transaction.

use std::{collections::BTreeMap, sync::Arc};

use twofold_proto::collation::Collation;

use super::{
    account::{Account, Grants, LOCALHOST, ROOT},
    collation,
    error::{SqlError, codes},
    expression::{Context, Level, Warnings},
    information,
    value::Datum,
};
use crate::request::Durability;

/// The version that clients are told. They take what begins with 8 for a server of MySQL's dialect with all that is new in it.
pub const VERSION: &str = concat!("8.0.36-twofold-", env!("CARGO_PKG_VERSION"));
/// Bytes of a packet.
pub const PACKET_MAX: usize = 16 << 20;
/// The database of tables whose names in the catalog have no database.
pub const OWN_DATABASE: &str = "twofold";
/// Variables of a user, and bytes of them all.
const USER_VARIABLES_MAX: usize = 1024;
const USER_BYTES_MAX: usize = 2 << 20;

/// What a transaction's reads are protected from, as MySQL names it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Isolation {
    /// Plain reads take no locks. READ UNCOMMITTED is raised to it.
    ReadCommitted,
    /// Every read is a locking read. REPEATABLE READ is raised to it.
    Serializable,
}

impl Isolation {
    /// As `@@transaction_isolation` has it.
    pub fn name(self) -> &'static str {
        match self {
            Isolation::ReadCommitted => "READ-COMMITTED",
            Isolation::Serializable => "SERIALIZABLE",
        }
    }

    /// By the name of a level, which may be raised.
    pub fn from_name(name: &str) -> Option<Isolation> {
        match name.to_uppercase().replace(' ', "-").as_str() {
            "READ-UNCOMMITTED" | "READ-COMMITTED" => Some(Isolation::ReadCommitted),
            "REPEATABLE-READ" | "SERIALIZABLE" => Some(Isolation::Serializable),
            _ => None,
        }
    }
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

/// What decides how a text is bound, beside the catalog: the database that is used, by what literals compare, and what may be used.
pub type Scope = (Option<String>, Collation, Arc<Grants>);

/// A connection's state.
#[derive(Clone, Debug)]
pub struct Session {
    /// The connection's number; 0 of none, where the server asks itself.
    pub connection: u32,
    /// Whose it is.
    pub identity: Identity,
    /// The database that names without one mean.
    pub database: Option<String>,
    /// Whether each statement is a transaction of its own unless one was begun.
    pub autocommit: bool,
    /// Of transactions to come.
    pub isolation: Isolation,
    /// Of the next transaction alone.
    pub next_isolation: Option<Isolation>,
    /// When commits are answered.
    pub durability: Durability,
    /// Whether transactions to come may only read.
    pub read_only: bool,
    /// Of the next transaction alone.
    pub next_read_only: Option<bool>,
    /// The first number that AUTO_INCREMENT chose in the last statement for which it chose one.
    pub last_insert_id: u64,
    /// Rows that the last statement changed; -1 of one that gave rows.
    pub row_count: i64,
    /// What the last statement has warned of.
    pub warnings: Warnings,
    /// By what literals compare with each other.
    collation: Collation,
    /// Whether LOCK TABLES was said, and not yet UNLOCK TABLES.
    pub locked_tables: bool,
    /// Whether 0 is a value for AUTO_INCREMENT columns, and does not ask for the next number.
    pub no_auto_value_on_zero: bool,
    /// Variables that were set and have no meaning of their own here.
    variables: BTreeMap<&'static str, Datum>,
    /// Those of the user, by their names in small letters.
    user_variables: BTreeMap<String, Datum>,
}

/// How a variable may be set.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Settable {
    /// Not at all.
    No,
    /// To what it is: what another value would change is not supported.
    Same,
    /// To anything: it changes nothing here.
    Free,
    /// To one of these words.
    Words(&'static [&'static str]),
    /// To a collation.
    Collations,
}

#[derive(Clone, Copy)]
enum Initial {
    Text(&'static str),
    Number(i64),
}

use Initial::{Number, Text};
use Settable::{Collations, Free, No, Same, Words};

const CHARSETS: Settable = Words(&["utf8mb4", "utf8", "utf8mb3", "binary", "null"]);
/// What is always so.
const SQL_MODE: &str = "ONLY_FULL_GROUP_BY,STRICT_TRANS_TABLES,NO_ZERO_IN_DATE,NO_ZERO_DATE,\
                        ERROR_FOR_DIVISION_BY_ZERO,NO_ENGINE_SUBSTITUTION";
/// What makes no difference here.
const SQL_MODES_FREE: [&str; 7] = [
    "STRICT_ALL_TABLES",
    "TRADITIONAL",
    "NO_AUTO_CREATE_USER",
    "IGNORE_SPACE",
    // Of SHOW CREATE TABLE, which tells what is so anyway.
    "NO_KEY_OPTIONS",
    "NO_TABLE_OPTIONS",
    "NO_FIELD_OPTIONS",
];
/// The one that can be chosen.
const NO_AUTO_VALUE_ON_ZERO: &str = "NO_AUTO_VALUE_ON_ZERO";

/// Those that drivers and tools ask for, by name, ascending.
const VARIABLES: [(&str, Initial, Settable); 48] = [
    ("auto_increment_increment", Number(1), Same),
    ("auto_increment_offset", Number(1), Same),
    ("character_set_client", Text("utf8mb4"), CHARSETS),
    ("character_set_connection", Text("utf8mb4"), CHARSETS),
    ("character_set_database", Text("utf8mb4"), Same),
    ("character_set_results", Text("utf8mb4"), CHARSETS),
    ("character_set_server", Text("utf8mb4"), Same),
    ("character_set_system", Text("utf8mb3"), No),
    ("collation_connection", Text("utf8mb4_0900_ai_ci"), Collations),
    ("collation_database", Text("utf8mb4_0900_ai_ci"), Same),
    ("collation_server", Text("utf8mb4_0900_ai_ci"), Same),
    ("default_storage_engine", Text("twofold"), Same),
    ("div_precision_increment", Number(4), Same),
    ("foreign_key_checks", Number(1), Free),
    ("information_schema_stats_expiry", Number(86400), Free),
    ("init_connect", Text(""), Same),
    ("innodb_lock_wait_timeout", Number(50), Same),
    ("interactive_timeout", Number(28800), Free),
    ("license", Text("Apache-2.0"), No),
    ("lower_case_table_names", Number(0), No),
    ("max_allowed_packet", Number(PACKET_MAX as i64), Same),
    ("max_execution_time", Number(0), Same),
    ("net_buffer_length", Number(16384), Same),
    ("net_read_timeout", Number(30), Free),
    ("net_write_timeout", Number(60), Free),
    ("optimizer_switch", Text(""), Free),
    ("performance_schema", Number(0), No),
    ("protocol_version", Number(10), No),
    ("query_cache_size", Number(0), Same),
    ("query_cache_type", Text("OFF"), Same),
    ("sql_auto_is_null", Number(0), Same),
    ("sql_log_bin", Number(1), Same),
    ("sql_mode", Text(SQL_MODE), Same),
    ("sql_notes", Number(1), Free),
    ("sql_quote_show_create", Number(1), Free),
    ("sql_safe_updates", Number(0), Same),
    ("sql_select_limit", Text("18446744073709551615"), Same),
    ("sql_warnings", Number(0), Free),
    ("system_time_zone", Text("UTC"), No),
    ("time_zone", Text("SYSTEM"), Words(&["system", "utc", "+00:00", "-00:00", "+0:00"])),
    ("transaction_allow_batching", Number(0), Free),
    ("unique_checks", Number(1), Free),
    ("version", Text(VERSION), No),
    ("version_comment", Text("Twofold"), No),
    ("version_compile_machine", Text("x86_64"), No),
    ("version_compile_os", Text("Linux"), No),
    ("wait_timeout", Number(28800), Free),
    ("warning_count", Number(0), No),
];

impl Session {
    /// A new one.
    pub fn new(connection: u32, identity: Identity) -> Session {
        Session {
            connection,
            identity,
            database: None,
            autocommit: true,
            isolation: Isolation::ReadCommitted,
            next_isolation: None,
            durability: Durability::Memory,
            read_only: false,
            next_read_only: None,
            last_insert_id: 0,
            row_count: -1,
            warnings: Warnings::default(),
            collation: collation::DEFAULT,
            locked_tables: false,
            no_auto_value_on_zero: false,
            variables: BTreeMap::new(),
            user_variables: BTreeMap::new(),
        }
    }

    /// By what literals compare with each other.
    pub fn collation(&self) -> Collation {
        self.collation
    }

    /// What plans of its statements hold for.
    pub fn scope(&self) -> Scope {
        (self.database.clone(), self.collation, self.identity.grants.clone())
    }

    /// Whether a database may be used.
    ///
    /// # Errors
    /// 1044 if not.
    pub fn permit(&self, database: &str) -> Result<(), SqlError> {
        match self.identity.grants.allow(database) || database.eq_ignore_ascii_case(information::DATABASE) {
            true => Ok(()),
            false => Err(self.denied(database)),
        }
    }

    /// A database cannot be used so.
    pub fn denied(&self, database: &str) -> SqlError {
        let text = format!("Access denied for user {} to database '{database}'", self.identity.account);
        SqlError::new(codes::DATABASE_DENIED, text)
    }

    /// The value of a variable of the system.
    ///
    /// # Errors
    /// 1193 if there is no such variable.
    pub fn variable(&self, name: &str) -> Result<Datum, SqlError> {
        let name = name.to_lowercase();
        Ok(match name.as_str() {
            "autocommit" => self.autocommit.into(),
            "transaction_isolation" | "tx_isolation" => self.isolation.name().into(),
            "transaction_read_only" | "tx_read_only" => self.read_only.into(),
            "durability" => match self.durability {
                Durability::Memory => "MEMORY".into(),
                Durability::Disk => "DISK".into(),
            },
            "last_insert_id" | "identity" => Datum::UInt(self.last_insert_id),
            "pseudo_thread_id" => Datum::UInt(self.connection.into()),
            "warning_count" => Datum::UInt(self.warnings.count as u64),
            "error_count" => Datum::UInt(0),
            "sql_mode" if self.no_auto_value_on_zero => {
                Datum::Text(format!("{SQL_MODE},{NO_AUTO_VALUE_ON_ZERO}"))
            }
            _ => {
                let (known, default, _) = known(&name)?;
                match (self.variables.get(known), default) {
                    (Some(set), _) => set.clone(),
                    (None, Text(text)) => text.into(),
                    (None, Number(number)) => Datum::Int(number),
                }
            }
        })
    }

    /// All that have a name like that of SHOW VARIABLES, ascending.
    pub fn variables(&self) -> Vec<(&'static str, Datum)> {
        let own = ["autocommit", "durability", "transaction_isolation", "transaction_read_only"];
        let mut names: Vec<&str> = VARIABLES.iter().map(|(name, ..)| *name).chain(own).collect();
        names.sort_unstable();
        names.into_iter().filter_map(|name| Some((name, self.variable(name).ok()?))).collect()
    }

    /// The value of a variable of the user; NULL if it was never set.
    pub fn user_variable(&self, name: &str) -> Datum {
        self.user_variables.get(&name.to_lowercase()).cloned().unwrap_or(Datum::Null)
    }

    /// Sets a variable of the user.
    ///
    /// # Errors
    /// 1038 if all together would take too much.
    pub fn set_user(&mut self, name: &str, value: Datum) -> Result<(), SqlError> {
        let name = name.to_lowercase();
        let value = match value {
            Datum::Null => {
                self.user_variables.remove(&name);
                return Ok(());
            }
            Datum::Date(_) | Datum::DateTime(_) | Datum::Time(_) => Datum::Text(value.text()),
            other => other,
        };
        let others = self.user_variables.iter().filter(|(other, _)| **other != name);
        let (count, bytes) = others.fold((1, name.len() + value.bytes()), |(count, bytes), (name, value)| {
            (count + 1, bytes + name.len() + value.bytes())
        });
        if count > USER_VARIABLES_MAX || bytes > USER_BYTES_MAX {
            let text = format!(
                "Out of memory for @{name}: a connection has {USER_VARIABLES_MAX} variables of {USER_BYTES_MAX} bytes in all"
            );
            return Err(SqlError::new(codes::OUT_OF_SORT_MEMORY, text));
        }
        self.user_variables.insert(name, value);
        Ok(())
    }

    /// Sets a variable of the session; `None`: to its default. What has no effect is warned of.
    ///
    /// # Errors
    /// 1193 for one that there is not, 1238 for one that cannot be set, 1231 for a value that makes no sense, 1235 for one that
    /// is not supported.
    pub fn set(&mut self, name: &str, value: Option<&Datum>, context: &Context<'_>) -> Result<(), SqlError> {
        let name = name.to_lowercase();
        let wrong = |value: &Datum| {
            let text = format!("Variable '{name}' can't be set to the value of '{}'", value.text());
            SqlError::new(codes::WRONG_VARIABLE_VALUE, text)
        };
        let flag = |value: Option<&Datum>, default: bool| match value {
            None => Ok(default),
            Some(value) => switch(value).ok_or_else(|| wrong(value)),
        };
        match name.as_str() {
            "autocommit" => self.autocommit = flag(value, true)?,
            "sql_mode" => {
                let modes = value.map_or(SQL_MODE.into(), Datum::text);
                self.no_auto_value_on_zero = check_modes(&modes, context)?;
            }
            "transaction_read_only" | "tx_read_only" => self.read_only = flag(value, false)?,
            "durability" => {
                let word = value.map_or("memory".into(), Datum::text);
                self.durability = match word.to_lowercase().as_str() {
                    "memory" => Durability::Memory,
                    "disk" => Durability::Disk,
                    _ => return Err(wrong(&Datum::Text(word))),
                };
            }
            "transaction_isolation" | "tx_isolation" => {
                let level = value.map_or("READ-COMMITTED".into(), Datum::text);
                self.isolation = Isolation::from_name(&level).ok_or_else(|| wrong(&Datum::Text(level)))?;
            }
            _ => {
                let (known, _, settable) = known(&name)?;
                if settable == Collations {
                    let said = value.map(|value| collation::by_name(&value.text())).transpose()?;
                    self.collation = said.unwrap_or(collation::DEFAULT);
                }
                let Some(value) = value else {
                    self.variables.remove(known);
                    return Ok(());
                };
                self.check(known, settable, value)?;
                self.variables.insert(known, value.clone());
            }
        }
        Ok(())
    }

    fn check(&self, name: &'static str, settable: Settable, value: &Datum) -> Result<(), SqlError> {
        let text = value.text();
        let unsupported = || Err(SqlError::not_supported(format_args!("{name} = '{text}'")));
        match settable {
            Free | Collations => Ok(()),
            No => Err(SqlError::new(
                codes::READ_ONLY_VARIABLE,
                format!("Variable '{name}' is a read only variable"),
            )),
            Words(words) if words.contains(&text.to_lowercase().as_str()) => Ok(()),
            Same if switch(&self.variable(name)?).is_some()
                && switch(value) == switch(&self.variable(name)?) =>
            {
                Ok(())
            }
            Same if self.variable(name)?.text().eq_ignore_ascii_case(&text) => Ok(()),
            Words(_) | Same => unsupported(),
        }
    }

    /// SET NAMES.
    ///
    /// # Errors
    /// 1235 for character sets that are not supported.
    pub fn set_names(
        &mut self,
        charset: &str,
        collation: Option<&str>,
        context: &Context<'_>,
    ) -> Result<(), SqlError> {
        for name in ["character_set_client", "character_set_connection", "character_set_results"] {
            self.set(name, Some(&charset.into()), context)?;
        }
        self.set("collation_connection", collation.map(Datum::from).as_ref(), context)
    }
}

fn known(name: &str) -> Result<(&'static str, Initial, Settable), SqlError> {
    let found = VARIABLES.binary_search_by_key(&name, |(known, ..)| known);
    found
        .map(|index| VARIABLES[index])
        .map_err(|_| SqlError::new(codes::UNKNOWN_VARIABLE, format!("Unknown system variable '{name}'")))
}

/// Whether the list has [`NO_AUTO_VALUE_ON_ZERO`]. The session stays strict, whatever it says.
fn check_modes(modes: &str, context: &Context<'_>) -> Result<bool, SqlError> {
    let (mut strict, mut chosen) = (false, false);
    // 0 is the empty list.
    for mode in modes.split(',').map(str::trim).filter(|mode| !matches!(*mode, "" | "0")) {
        let mode = mode.to_uppercase();
        strict |= ["STRICT_TRANS_TABLES", "STRICT_ALL_TABLES", "TRADITIONAL"].contains(&&*mode);
        chosen |= mode == NO_AUTO_VALUE_ON_ZERO;
        let known = SQL_MODE.split(',').chain(SQL_MODES_FREE).chain([NO_AUTO_VALUE_ON_ZERO]);
        if !{ known }.any(|known| known == mode) {
            return Err(SqlError::not_supported(format_args!("sql_mode {mode}")));
        }
    }
    if !strict {
        let text = format!("sql_mode stays strict: {SQL_MODE}");
        context.warnings.borrow_mut().push(Level::Warning, SqlError::new(codes::NOT_SUPPORTED, text));
    }
    Ok(chosen)
}

/// ON or OFF.
fn switch(value: &Datum) -> Option<bool> {
    match value.text().to_lowercase().as_str() {
        "1" | "on" | "true" => Some(true),
        "0" | "off" | "false" => Some(false),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn variables_are_found_and_set() {
        assert!(VARIABLES.is_sorted_by_key(|(name, ..)| *name));
        let mut session = Session::new(7, Identity::root());
        assert_eq!(session.variable("VERSION_COMMENT"), Ok("Twofold".into()));
        assert_eq!(session.variable("nothing").unwrap_err().number(), 1193);
        let number = |session: &mut Session, name: &str, value: &str| {
            session.set(name, Some(&value.into()), &Context::default()).map_err(|error| error.number())
        };
        assert_eq!(number(&mut session, "version", "9"), Err(1238));
        assert_eq!(number(&mut session, "autocommit", "maybe"), Err(1231));
        assert_eq!(number(&mut session, "autocommit", "OFF"), Ok(()));
        assert!(!session.autocommit);
        assert_eq!(number(&mut session, "time_zone", "Europe/Berlin"), Err(1235));
        assert_eq!(number(&mut session, "time_zone", "+00:00"), Ok(()));
        assert_eq!(session.variable("time_zone"), Ok("+00:00".into()));
        assert_eq!(number(&mut session, "sql_mode", "ANSI_QUOTES,STRICT_TRANS_TABLES"), Err(1235));
        assert_eq!(number(&mut session, "sql_mode", "strict_trans_tables"), Ok(()));
        let context = Context::default();
        assert_eq!(session.set("sql_mode", Some(&"NO_AUTO_VALUE_ON_ZERO".into()), &context), Ok(()));
        assert_eq!((context.warnings.borrow().count, session.no_auto_value_on_zero), (1, true));
        let mode = session.variable("sql_mode").unwrap();
        assert!(mode.text().contains("STRICT_TRANS_TABLES") && mode.text().ends_with("ON_ZERO"), "{mode:?}");
        assert_eq!(number(&mut session, "sql_mode", ""), Ok(()));
        assert!(!session.no_auto_value_on_zero);
        assert_eq!(session.set("sql_mode", Some(&mode), &context), Ok(()));
        assert_eq!((context.warnings.borrow().count, session.no_auto_value_on_zero), (1, true));
        assert_eq!(session.set("sql_mode", None, &context), Ok(()));
        assert_eq!(session.variable("sql_mode"), Ok(SQL_MODE.into()));
        assert_eq!(number(&mut session, "transaction_isolation", "REPEATABLE READ"), Ok(()));
        assert_eq!(session.isolation, Isolation::Serializable);
        assert_eq!(number(&mut session, "durability", "Disk"), Ok(()));
        assert_eq!(session.variable("durability"), Ok("DISK".into()));
        assert_eq!(number(&mut session, "durability", "tape"), Err(1231));
        assert_eq!(session.durability, Durability::Disk);
        assert_eq!(session.set("durability", None, &Context::default()), Ok(()));
        assert_eq!(session.durability, Durability::Memory);
        assert_eq!(session.set_names("latin1", None, &context).unwrap_err().number(), 1235);
        assert_eq!(session.set_names("utf8mb4", Some("utf8mb4_bin"), &context), Ok(()));
        assert_eq!(session.variable("collation_connection"), Ok("utf8mb4_bin".into()));
        assert_eq!(session.collation(), Collation::PaddedBinary);
        let unknown = session.set_names("utf8mb4", Some("utf8mb4_tolkien_ci"), &context);
        assert_eq!(unknown.unwrap_err().number(), 1235);
        assert_eq!(session.set_names("utf8mb4", None, &context), Ok(()));
        assert_eq!(session.collation(), Collation::AiCi);
        assert!(session.variables().is_sorted_by_key(|(name, _)| *name));
    }

    #[test]
    fn variables_of_the_user_are_bounded() {
        let mut session = Session::new(7, Identity::root());
        assert_eq!(session.user_variable("a"), Datum::Null);
        assert_eq!(session.set_user("A", Datum::Date(0)), Ok(()));
        assert_eq!(session.user_variable("a"), "1970-01-01".into());
        let long = Datum::Text("x".repeat(USER_BYTES_MAX - 1000));
        assert_eq!(session.set_user("long", long.clone()), Ok(()));
        assert_eq!(session.set_user("long", long.clone()), Ok(()));
        assert_eq!(session.set_user("a", long).unwrap_err().number(), 1038);
        assert_eq!(session.set_user("long", Datum::Null), Ok(()));
        let all =
            (0..=USER_VARIABLES_MAX).map(|number| session.set_user(&format!("v{number}"), Datum::Int(1)));
        assert_eq!(all.filter(Result::is_err).count(), 2);
    }
}
