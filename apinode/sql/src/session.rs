//! What a connection remembers from one statement to the next, but for its transaction.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use twofold_proto::{collation::Collation, limits::VALUE_BYTES_MAX};

use super::{
    account::{Account, Grants, LOCALHOST, ROOT},
    budget::{STATEMENT_MAX, STATEMENT_MIN},
    charset::{Charset, Encoding},
    collation,
    error::{Code, SqlError, codes},
    expression::{Context, Level, Warnings},
    information,
    parse::rewrite,
    time_zone::TimeZone,
    value::Datum,
};
use twofold_cluster_client::request::Durability;

/// The version that clients are told. They take what begins with 8 for a server of MySQL's dialect with all that is new in it.
pub const VERSION: &str = concat!("8.0.36-twofold-", env!("CARGO_PKG_VERSION"));
/// Bytes of a packet. The largest value fits as a hexadecimal or escaped literal.
pub const PACKET_MAX: usize = 2 * VALUE_BYTES_MAX + (16 << 20);
/// The database of tables whose names in the catalog have no database.
pub const OWN_DATABASE: &str = "twofold";
/// The highest value of `query_memory`, in bytes.
pub const QUERY_MEMORY_MAX: usize = 1 << 40;
const QUERY_MEMORY: &str = "query_memory";
const REPEATABLE_READ: &str = "repeatable_read";
const LOCK_WAIT_TIMEOUT: &str = "innodb_lock_wait_timeout";
/// Its highest value in seconds, which is 49 days.
const LOCK_WAIT_TIMEOUT_MAX: u64 = u32::MAX as u64 / 1000;
/// Variables of a user, and bytes of them all.
const USER_VARIABLES_MAX: usize = 1024;
const USER_BYTES_MAX: usize = 2 << 20;

/// What a transaction's reads are protected from, as MySQL names it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Isolation {
    /// Plain reads take no locks. READ UNCOMMITTED is raised to it.
    ReadCommitted,
    /// Every read is a locking read.
    Serializable,
    /// Reads see one snapshot, or the transaction is serializable; see [`Session::is_repeatable_read_snapshot`].
    RepeatableRead,
}

impl Isolation {
    /// As `@@transaction_isolation` has it.
    pub fn name(self) -> &'static str {
        match self {
            Isolation::ReadCommitted => "READ-COMMITTED",
            Isolation::Serializable => "SERIALIZABLE",
            Isolation::RepeatableRead => "REPEATABLE-READ",
        }
    }

    /// By the name of a level, which may be raised.
    pub fn from_name(name: &str) -> Option<Isolation> {
        match name.to_uppercase().replace(' ', "-").as_str() {
            "READ-UNCOMMITTED" | "READ-COMMITTED" => Some(Isolation::ReadCommitted),
            "REPEATABLE-READ" => Some(Isolation::RepeatableRead),
            "SERIALIZABLE" => Some(Isolation::Serializable),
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

/// What a plan holds for, beside the catalog.
pub type PlanScope = (Scope, TimeZone);

/// The three character sets that SET NAMES sets.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Charsets {
    /// Of statements and parameters.
    pub client: Charset,
    /// Of literals.
    pub connection: Encoding,
    /// Of results, labels and error messages; `None` leaves them unconverted.
    pub results: Option<Encoding>,
}

impl From<Encoding> for Charsets {
    fn from(encoding: Encoding) -> Charsets {
        Charsets { client: encoding.charset, connection: encoding, results: Some(encoding) }
    }
}

/// How long the server waits for a client before it closes the connection.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Timeouts {
    /// For the next command: `wait_timeout`.
    pub idle: Duration,
    /// For more of a packet: `net_read_timeout`.
    pub read: Duration,
    /// For the client to accept more of a result: `net_write_timeout`.
    pub write: Duration,
}

/// The cluster settings that apply to a session.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ClusterSettings {
    /// `lock_wait_timeout_ms`.
    pub lock_wait_timeout: Duration,
    /// `idle_transaction_ms`.
    pub idle_transaction: Duration,
    /// Whether `repeatable_read` is `snapshot`.
    pub snapshot_repeatable_read: bool,
}

/// A connection's state.
#[derive(Clone, Debug)]
pub struct Session {
    /// The connection's number; 0 of none, where the server asks itself.
    pub connection: u32,
    /// Whose it is.
    pub identity: Identity,
    /// The database that names without one mean.
    pub database: Option<String>,
    /// The default collation of that database.
    pub database_collation: Collation,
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
    /// The character sets of statements, literals and results.
    pub charsets: Charsets,
    /// The transport carries only UTF-8, as gRPC does, so single-byte character sets are refused.
    pub unicode_only: bool,
    /// Whether LOCK TABLES was said, and not yet UNLOCK TABLES.
    pub locked_tables: bool,
    /// Whether 0 is a value for AUTO_INCREMENT columns, and does not ask for the next number.
    pub no_auto_value_on_zero: bool,
    /// The API node's `query_memory` in bytes: the session's default, and its maximum without all privileges.
    pub node_query_memory: usize,
    /// Set by [`Session::follow`]; `None` before cluster version 6.
    pub cluster: Option<ClusterSettings>,
    /// `innodb_lock_wait_timeout`, if it was set.
    pub lock_wait_timeout: Option<Duration>,
    /// Whether `repeatable_read` is `snapshot`. The first statement takes it from the cluster.
    snapshot_repeatable_read: Option<bool>,
    /// `time_zone`, whose text is in `variables`.
    time_zone: TimeZone,
    /// Variables that were set and have no field of their own.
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
    /// To ON or OFF.
    Switch,
    /// To an integer, which is moved into this range with a warning.
    Range(u64, u64),
    /// To anything, with a warning that it keeps its value. Dump tools set these, and no row depends on them.
    Inert,
}

#[derive(Clone, Copy)]
enum Initial {
    Text(&'static str),
    Number(i64),
    Unlimited,
}

use Initial::{Number, Text, Unlimited};
use Settable::{Inert, No, Range, Same, Switch};

/// The longest timeout and the defaults, in seconds.
const YEAR: u64 = 31_536_000;
const WAIT_TIMEOUT: u64 = 28_800;
const READ_TIMEOUT: u64 = 30;
const WRITE_TIMEOUT: u64 = 60;
/// The defaults of `cte_max_recursion_depth` and `group_concat_max_len`.
const RECURSION_DEPTH: u64 = 1000;
const GROUP_CONCAT_BYTES: u64 = 1024;
/// What is always so.
const SQL_MODE: &str = "ONLY_FULL_GROUP_BY,STRICT_TRANS_TABLES,NO_ZERO_IN_DATE,NO_ZERO_DATE,\
                        ERROR_FOR_DIVISION_BY_ZERO,NO_ENGINE_SUBSTITUTION";
/// Modes that ask for what is always so.
const SQL_MODES_IMPLIED: [&str; 4] =
    ["STRICT_ALL_TABLES", "TRADITIONAL", "NO_AUTO_CREATE_USER", "IGNORE_SPACE"];
/// Modes that dump tools set to shorten SHOW CREATE TABLE. They are accepted with a warning.
const SQL_MODES_INERT: [&str; 3] = ["NO_KEY_OPTIONS", "NO_TABLE_OPTIONS", "NO_FIELD_OPTIONS"];
/// The one that can be chosen.
const NO_AUTO_VALUE_ON_ZERO: &str = "NO_AUTO_VALUE_ON_ZERO";

/// Those that drivers and tools ask for, by name, ascending.
const VARIABLES: &[(&str, Initial, Settable)] = &[
    ("auto_increment_increment", Number(1), Same),
    ("auto_increment_offset", Number(1), Same),
    ("character_set_database", Text("utf8mb4"), Same),
    ("character_set_server", Text("utf8mb4"), Same),
    ("character_set_system", Text("utf8mb3"), No),
    ("collation_database", Text("utf8mb4_0900_ai_ci"), Same),
    ("collation_server", Text("utf8mb4_0900_ai_ci"), Same),
    ("cte_max_recursion_depth", Number(RECURSION_DEPTH as i64), Range(0, u32::MAX as u64)),
    ("default_storage_engine", Text("twofold"), Same),
    ("div_precision_increment", Number(4), Same),
    // There are no foreign keys to check.
    ("foreign_key_checks", Number(1), Switch),
    ("group_concat_max_len", Number(GROUP_CONCAT_BYTES as i64), Range(4, u64::MAX)),
    // An upper bound on staleness; statistics are never cached.
    ("information_schema_stats_expiry", Number(86400), Range(0, YEAR)),
    ("init_connect", Text(""), Same),
    ("innodb_lock_wait_timeout", Number(50), Same),
    // As in MySQL, only the global value matters: it is an interactive client's first `wait_timeout`.
    ("interactive_timeout", Number(WAIT_TIMEOUT as i64), Range(1, YEAR)),
    ("license", Text("Apache-2.0"), No),
    ("lower_case_table_names", Number(0), No),
    ("max_allowed_packet", Number(PACKET_MAX as i64), Same),
    ("max_execution_time", Number(0), Range(0, u32::MAX as u64)),
    ("net_buffer_length", Number(16384), Same),
    ("net_read_timeout", Number(READ_TIMEOUT as i64), Range(1, YEAR)),
    ("net_write_timeout", Number(WRITE_TIMEOUT as i64), Range(1, YEAR)),
    ("optimizer_switch", Text(""), Inert),
    ("performance_schema", Number(0), No),
    ("protocol_version", Number(10), No),
    ("query_cache_size", Number(0), Same),
    ("query_cache_type", Text("OFF"), Same),
    ("sql_auto_is_null", Number(0), Same),
    ("sql_log_bin", Number(1), Same),
    ("sql_mode", Text(SQL_MODE), Same),
    ("sql_notes", Number(1), Switch),
    ("sql_quote_show_create", Number(1), Inert),
    ("sql_safe_updates", Number(0), Same),
    ("sql_select_limit", Unlimited, Range(0, u64::MAX)),
    ("sql_warnings", Number(0), Inert),
    ("system_time_zone", Text("UTC"), No),
    ("time_zone", Text("SYSTEM"), Same),
    // These two permit a shortcut and do not require it.
    ("transaction_allow_batching", Number(0), Switch),
    ("unique_checks", Number(1), Switch),
    ("version", Text(VERSION), No),
    ("version_comment", Text("Twofold"), No),
    ("version_compile_machine", Text("x86_64"), No),
    ("version_compile_os", Text("Linux"), No),
    ("wait_timeout", Number(WAIT_TIMEOUT as i64), Range(1, YEAR)),
    ("warning_count", Number(0), No),
];

impl Session {
    /// A new one.
    pub fn new(connection: u32, identity: Identity) -> Session {
        Session {
            connection,
            identity,
            database: None,
            database_collation: collation::DEFAULT,
            autocommit: true,
            isolation: Isolation::ReadCommitted,
            next_isolation: None,
            durability: Durability::Memory,
            read_only: false,
            next_read_only: None,
            last_insert_id: 0,
            row_count: -1,
            warnings: Warnings::default(),
            charsets: Encoding::default().into(),
            unicode_only: false,
            locked_tables: false,
            no_auto_value_on_zero: false,
            node_query_memory: STATEMENT_MAX,
            cluster: None,
            lock_wait_timeout: None,
            snapshot_repeatable_read: None,
            time_zone: TimeZone::default(),
            variables: BTreeMap::new(),
            user_variables: BTreeMap::new(),
        }
    }

    /// A session of the same connection and user, with every variable at its default.
    pub fn with_defaults(&self) -> Session {
        Session {
            node_query_memory: self.node_query_memory,
            cluster: self.cluster,
            ..Session::new(self.connection, self.identity.clone())
        }
    }

    /// Adopts the current cluster settings. A change of `repeatable_read` affects only new sessions.
    pub fn follow(&mut self, settings: ClusterSettings) {
        self.cluster = Some(settings);
        self.snapshot_repeatable_read.get_or_insert(settings.snapshot_repeatable_read);
    }

    /// Whether a read-write transaction at REPEATABLE READ reads a snapshot, as in InnoDB, instead of being serializable.
    pub fn is_repeatable_read_snapshot(&self) -> bool {
        let default = self.cluster.is_some_and(|cluster| cluster.snapshot_repeatable_read);
        self.snapshot_repeatable_read.unwrap_or(default)
    }

    /// Sets the level of all further transactions. Before cluster version 6, REPEATABLE READ is raised to SERIALIZABLE.
    pub fn set_isolation(&mut self, isolation: Isolation) {
        let is_raised = isolation == Isolation::RepeatableRead && self.cluster.is_none();
        self.isolation = if is_raised { Isolation::Serializable } else { isolation };
    }

    /// By what literals compare with each other.
    pub fn collation(&self) -> Collation {
        self.charsets.connection.collation
    }

    /// The value to which an integer variable was set.
    fn number(&self, name: &str) -> Option<u64> {
        self.variables.get(name)?.to_i128()?.try_into().ok()
    }

    /// The connection's timeouts.
    pub fn timeouts(&self) -> Timeouts {
        let seconds = |name, default| Duration::from_secs(self.number(name).unwrap_or(default));
        Timeouts {
            idle: seconds("wait_timeout", WAIT_TIMEOUT),
            read: seconds("net_read_timeout", READ_TIMEOUT),
            write: seconds("net_write_timeout", WRITE_TIMEOUT),
        }
    }

    /// `sql_select_limit`: the most rows that a statement without LIMIT returns.
    pub fn select_limit(&self) -> Option<u64> {
        self.number("sql_select_limit").filter(|limit| *limit < u64::MAX)
    }

    /// `query_memory`: the bytes that one statement may hold.
    pub fn query_memory(&self) -> usize {
        match self.number(QUERY_MEMORY).and_then(|bytes| usize::try_from(bytes).ok()) {
            Some(bytes) if self.identity.grants.all => bytes,
            // The user may have lost the privilege since raising it.
            Some(bytes) => bytes.min(self.node_query_memory),
            None => self.node_query_memory,
        }
    }

    fn set_query_memory(&mut self, value: Option<&Datum>, context: &Context<'_>) -> Result<(), SqlError> {
        let Some(value) = value else {
            self.variables.remove(QUERY_MEMORY);
            return Ok(());
        };
        let bytes = clamped(QUERY_MEMORY, value, STATEMENT_MIN as u64, QUERY_MEMORY_MAX as u64, context)?;
        let most = self.node_query_memory;
        if !self.identity.grants.all && bytes.to_i128() > Some(most as i128) {
            let text =
                format!("Access denied; you need ALL PRIVILEGES ON *.* to raise query_memory above {most}");
            return Err(SqlError::new(codes::PRIVILEGE_NEEDED, text));
        }
        self.variables.insert(QUERY_MEMORY, bytes);
        Ok(())
    }

    /// `max_execution_time`: how long a SELECT may run, if that is limited.
    pub fn max_execution_time(&self) -> Option<Duration> {
        self.number("max_execution_time").filter(|ms| *ms > 0).map(Duration::from_millis)
    }

    /// `cte_max_recursion_depth`: the most iterations of a recursive query.
    pub fn recursion_depth_max(&self) -> u64 {
        self.number("cte_max_recursion_depth").unwrap_or(RECURSION_DEPTH)
    }

    /// `group_concat_max_len`: the most bytes that GROUP_CONCAT returns. A longer value would not fit a packet.
    pub fn group_concat_bytes_max(&self) -> usize {
        self.number("group_concat_max_len").unwrap_or(GROUP_CONCAT_BYTES).min(VALUE_BYTES_MAX as u64) as usize
    }

    /// `sql_notes`: whether notes are recorded among the warnings.
    pub fn records_notes(&self) -> bool {
        self.number("sql_notes") != Some(0)
    }

    /// What plans of its statements hold for.
    pub fn scope(&self) -> Scope {
        (self.database.clone(), self.collation(), self.identity.grants.clone())
    }

    /// The sessions that can share plans with this one have the same.
    pub fn plan_scope(&self) -> PlanScope {
        (self.scope(), self.time_zone.clone())
    }

    /// The zone of NOW() and of the TIMESTAMP values that the client sends and receives.
    pub fn time_zone(&self) -> &TimeZone {
        &self.time_zone
    }

    fn set_time_zone(&mut self, value: &Datum) -> Result<(), SqlError> {
        if !value.is_string() {
            return Err(SqlError::new(
                codes::WRONG_VARIABLE_TYPE,
                "Incorrect argument type to variable 'time_zone'",
            ));
        }
        let name = value.text();
        let unknown = || {
            SqlError::new(codes::UNKNOWN_TIME_ZONE, format!("Unknown or incorrect time zone: '{name:.64}'"))
        };
        self.time_zone = TimeZone::parse(&name).ok_or_else(unknown)?;
        let is_word = self.time_zone.is_utc() && name.starts_with(char::is_alphabetic);
        let shown = if is_word { name.to_uppercase() } else { self.time_zone.to_string() };
        self.variables.insert("time_zone", Datum::Text(shown));
        Ok(())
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
        let name = match name.split_once('.') {
            // SET GLOBAL is refused, so global values are the defaults.
            Some(("global", name)) if !name.contains('.') => {
                return Session { connection: 0, ..self.with_defaults() }.variable(name);
            }
            Some(("session" | "local", name)) => name,
            _ => &name,
        };
        Ok(match name {
            "character_set_client" => self.charsets.client.name().into(),
            "character_set_connection" => self.charsets.connection.charset.name().into(),
            "character_set_results" => {
                self.charsets.results.map_or(Datum::Null, |results| results.charset.name().into())
            }
            "collation_connection" => self.charsets.connection.name.into(),
            "character_set_database" => collation::charset(self.database_collation).name.into(),
            "collation_database" => collation::name(self.database_collation).into(),
            "autocommit" => self.autocommit.into(),
            QUERY_MEMORY => Datum::UInt(self.query_memory() as u64),
            REPEATABLE_READ if self.is_repeatable_read_snapshot() => "SNAPSHOT".into(),
            REPEATABLE_READ => "SERIALIZABLE".into(),
            LOCK_WAIT_TIMEOUT if let Some(cluster) = self.cluster => {
                let timeout = self.lock_wait_timeout.unwrap_or(cluster.lock_wait_timeout);
                Datum::Int(timeout.as_millis().div_ceil(1000) as i64)
            }
            "transaction_isolation" | "tx_isolation" => self.isolation.name().into(),
            "transaction_read_only" | "tx_read_only" => self.read_only.into(),
            "durability" => match self.durability {
                Durability::Memory => "MEMORY".into(),
                Durability::Disk => "DISK".into(),
            },
            "last_insert_id" | "identity" => Datum::UInt(self.last_insert_id),
            "pseudo_thread_id" => Datum::UInt(self.connection.into()),
            "warning_count" => Datum::UInt(self.warnings.count as u64),
            "error_count" => Datum::UInt(
                self.warnings.kept.iter().filter(|(level, _)| *level == Level::Error).count() as u64,
            ),
            "sql_mode" if self.no_auto_value_on_zero => {
                Datum::Text(format!("{SQL_MODE},{NO_AUTO_VALUE_ON_ZERO}"))
            }
            _ => {
                let (known, default, _) = known(name)?;
                match (self.variables.get(known), default) {
                    (Some(set), _) => set.clone(),
                    (None, Text(text)) => text.into(),
                    (None, Number(number)) => Datum::Int(number),
                    (None, Unlimited) => Datum::UInt(u64::MAX),
                }
            }
        })
    }

    /// All that have a name like that of SHOW VARIABLES, ascending.
    pub fn variables(&self) -> Vec<(&'static str, Datum)> {
        let own = [
            "autocommit",
            "character_set_client",
            "character_set_connection",
            "character_set_results",
            "collation_connection",
            "durability",
            QUERY_MEMORY,
            REPEATABLE_READ,
            "transaction_isolation",
            "transaction_read_only",
        ];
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
                "Out of memory for @{name}: a connection is limited to {USER_VARIABLES_MAX} variables and \
                 {USER_BYTES_MAX} bytes in total"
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
        let encoding = |session: &Session| match value {
            None => Ok(Encoding::default()),
            Some(null @ Datum::Null) => Err(wrong(null)),
            Some(value) if name == "collation_connection" => {
                session.usable(Encoding::from_name(&value.text())?)
            }
            Some(value) => session.usable(Charset::from_name(&value.text())?.into()),
        };
        match name.as_str() {
            "autocommit" => self.autocommit = flag(value, true)?,
            "time_zone" if value == Some(&Datum::Null) => return Err(wrong(&Datum::Null)),
            "time_zone" => self.set_time_zone(value.unwrap_or(&"SYSTEM".into()))?,
            QUERY_MEMORY => self.set_query_memory(value, context)?,
            "character_set_client" => self.charsets.client = encoding(self)?.charset,
            "character_set_connection" | "collation_connection" => self.charsets.connection = encoding(self)?,
            "character_set_results"
                if value.is_some_and(|value| value.text().eq_ignore_ascii_case("null")) =>
            {
                self.charsets.results = None
            }
            "character_set_results" => self.charsets.results = Some(encoding(self)?),
            rewrite::CHARACTER_SET => {
                self.charsets = Charsets { connection: Encoding::default(), ..encoding(self)?.into() }
            }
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
                self.set_isolation(Isolation::from_name(&level).ok_or_else(|| wrong(&Datum::Text(level)))?);
            }
            REPEATABLE_READ => {
                self.snapshot_repeatable_read = match value {
                    None => self.cluster.map(|cluster| cluster.snapshot_repeatable_read),
                    Some(value) => match value.text().to_lowercase().as_str() {
                        "serializable" => Some(false),
                        "snapshot" if self.cluster.is_some() => Some(true),
                        "snapshot" => return Err(needs_version_6(&name, value)),
                        _ => return Err(wrong(value)),
                    },
                };
            }
            LOCK_WAIT_TIMEOUT => {
                self.lock_wait_timeout = match value {
                    None => None,
                    Some(value) if self.cluster.is_some() => {
                        let seconds = clamped(&name, value, 1, LOCK_WAIT_TIMEOUT_MAX, context)?;
                        seconds.to_i128().map(|seconds| Duration::from_secs(seconds as u64))
                    }
                    Some(value) if is_same(&self.variable(&name)?, value) => None,
                    Some(value) => return Err(needs_version_6(&name, value)),
                };
            }
            _ => {
                let (known, _, settable) = known(&name)?;
                let value = match (settable, value) {
                    (No, _) => {
                        let text = format!("Variable '{name}' is a read only variable");
                        return Err(SqlError::new(codes::READ_ONLY_VARIABLE, text));
                    }
                    (_, None) => None,
                    (Switch, _) => Some(flag(value, true)?.into()),
                    (Range(least, most), Some(value)) => Some(clamped(known, value, least, most, context)?),
                    (Same | Inert, Some(value)) if is_same(&self.variable(known)?, value) => None,
                    (Inert, Some(_)) => {
                        warn(
                            context,
                            codes::NOT_SUPPORTED,
                            format!("{name} is not supported and keeps its value"),
                        );
                        None
                    }
                    (Same, Some(value)) => {
                        return Err(SqlError::not_supported(format_args!("{name} = '{}'", value.text())));
                    }
                };
                match value {
                    Some(value) => self.variables.insert(known, value),
                    None => self.variables.remove(known),
                };
            }
        }
        Ok(())
    }

    fn usable(&self, encoding: Encoding) -> Result<Encoding, SqlError> {
        if self.unicode_only && matches!(encoding.charset, Charset::Latin1 | Charset::Ascii) {
            return Err(SqlError::not_supported(format_args!(
                "character set {} over gRPC",
                encoding.charset.name()
            )));
        }
        Ok(encoding)
    }

    /// SET NAMES.
    ///
    /// # Errors
    /// 1235 or 1115 for an unsupported character set or collation, 1253 if the two do not match.
    pub fn set_names(
        &mut self,
        charset: &str,
        collation: Option<&str>,
        _context: &Context<'_>,
    ) -> Result<(), SqlError> {
        let charset = Charset::from_name(charset)?;
        let encoding = collation.map_or(Ok(charset.into()), Encoding::from_name)?;
        if encoding.charset != charset {
            let text =
                format!("COLLATION '{}' is not valid for CHARACTER SET '{}'", encoding.name, charset.name());
            return Err(SqlError::new(codes::COLLATION_CHARSET_MISMATCH, text));
        }
        self.charsets = self.usable(encoding)?.into();
        Ok(())
    }
}

/// The error with which a connection is closed after `wait_timeout`.
pub fn idle_timeout() -> SqlError {
    SqlError::new(
        codes::IDLE_TIMEOUT,
        "The client was disconnected by the server because of inactivity. See wait_timeout.",
    )
}

fn needs_version_6(name: &str, value: &Datum) -> SqlError {
    SqlError::new(codes::NOT_SUPPORTED, format!("{name} = '{}' requires cluster version 6", value.text()))
}

fn warn(context: &Context<'_>, code: Code, text: String) {
    context.warnings.borrow_mut().push(Level::Warning, SqlError::new(code, text));
}

fn is_same(current: &Datum, value: &Datum) -> bool {
    switch(current).is_some() && switch(current) == switch(value)
        || current.text().eq_ignore_ascii_case(&value.text())
}

/// The nearest value in the range of an integer variable.
fn clamped(
    name: &str,
    value: &Datum,
    least: u64,
    most: u64,
    context: &Context<'_>,
) -> Result<Datum, SqlError> {
    let Ok(wanted) = value.text().parse::<i128>() else {
        return Err(SqlError::new(
            codes::WRONG_VARIABLE_TYPE,
            format!("Incorrect argument type to variable '{name}'"),
        ));
    };
    let nearest = wanted.clamp(least.into(), most.into());
    if nearest != wanted {
        warn(context, codes::WRONG_VALUE, format!("Truncated incorrect {name} value: '{wanted}'"));
    }
    Ok(i64::try_from(nearest).map_or(Datum::UInt(nearest as u64), Datum::Int))
}

fn known(name: &str) -> Result<(&'static str, Initial, Settable), SqlError> {
    let found = VARIABLES.binary_search_by_key(&name, |(known, ..)| known);
    found
        .map(|index| VARIABLES[index])
        .map_err(|_| SqlError::new(codes::UNKNOWN_VARIABLE, format!("Unknown system variable '{name}'")))
}

/// Whether the list has [`NO_AUTO_VALUE_ON_ZERO`]. The session stays strict, whatever it says.
fn check_modes(modes: &str, context: &Context<'_>) -> Result<bool, SqlError> {
    let modes = modes.to_uppercase();
    // 0 is the empty list.
    let modes = || modes.split(',').map(str::trim).filter(|mode| !matches!(*mode, "" | "0"));
    let known =
        || SQL_MODE.split(',').chain(SQL_MODES_IMPLIED).chain(SQL_MODES_INERT).chain([NO_AUTO_VALUE_ON_ZERO]);
    if let Some(mode) = modes().find(|mode| !known().any(|known| known == *mode)) {
        return Err(SqlError::not_supported(format_args!("sql_mode {mode}")));
    }
    let has = |wanted: &str| modes().any(|mode| mode == wanted);
    let is_kept = |mode: &str| {
        has(mode)
            || mode != "ONLY_FULL_GROUP_BY" && has("TRADITIONAL")
            || mode == "STRICT_TRANS_TABLES" && has("STRICT_ALL_TABLES")
    };
    if !SQL_MODE.split(',').all(is_kept) || SQL_MODES_INERT.into_iter().any(has) {
        warn(context, codes::NOT_SUPPORTED, format!("sql_mode stays strict: {SQL_MODE}"));
    }
    Ok(has(NO_AUTO_VALUE_ON_ZERO))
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
        assert_eq!(number(&mut session, "time_zone", "Europe/Atlantis"), Err(1298));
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
        assert_eq!(session.set_names("latin2", None, &context).unwrap_err().number(), 1235);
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
    fn transaction_variables_follow_the_cluster() {
        let mut session = Session::new(7, Identity::root());
        let set = |session: &mut Session, name: &str, value: &str| {
            session.set(name, Some(&value.into()), &Context::default()).map_err(|error| error.number())
        };
        assert_eq!(set(&mut session, "repeatable_read", "snapshot"), Err(1235));
        assert_eq!(set(&mut session, "innodb_lock_wait_timeout", "3"), Err(1235));
        assert_eq!(set(&mut session, "innodb_lock_wait_timeout", "50"), Ok(()));
        let mut settings = ClusterSettings {
            lock_wait_timeout: Duration::from_millis(1500),
            idle_transaction: Duration::from_secs(60),
            snapshot_repeatable_read: false,
        };
        session.follow(settings);
        assert_eq!(session.variable("innodb_lock_wait_timeout"), Ok(Datum::Int(2)));
        assert_eq!(set(&mut session, "innodb_lock_wait_timeout", "3"), Ok(()));
        assert_eq!(session.lock_wait_timeout, Some(Duration::from_secs(3)));
        assert_eq!(set(&mut session, "transaction_isolation", "REPEATABLE-READ"), Ok(()));
        assert_eq!(session.variable("transaction_isolation"), Ok("REPEATABLE-READ".into()));
        settings.snapshot_repeatable_read = true;
        session.follow(settings);
        assert_eq!(session.variable("repeatable_read"), Ok("SERIALIZABLE".into()));
        assert_eq!(session.variable("global.repeatable_read"), Ok("SNAPSHOT".into()));
    }

    #[test]
    fn raising_query_memory_needs_all_privileges() {
        let mut session = Session { node_query_memory: 1 << 20, ..Session::new(7, Identity::root()) };
        let set = |session: &mut Session, bytes: i64| {
            let set = session.set("query_memory", Some(&Datum::Int(bytes)), &Context::default());
            set.map(|()| session.query_memory()).map_err(|error| error.number())
        };
        assert_eq!(set(&mut session, 1), Ok(STATEMENT_MIN));
        assert_eq!(set(&mut session, 2 << 20), Ok(2 << 20));
        assert_eq!(session.variable("global.query_memory"), Ok(Datum::UInt(1 << 20)));
        session.identity.grants = Arc::default();
        assert_eq!(session.query_memory(), 1 << 20);
        assert_eq!(set(&mut session, 2 << 20), Err(1227));
        assert_eq!(set(&mut session, 1 << 19), Ok(1 << 19));
        assert_eq!(session.with_defaults().query_memory(), 1 << 20);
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
