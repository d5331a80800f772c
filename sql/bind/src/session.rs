//! What a connection remembers from one statement to the next, but for its transaction.

pub(crate) mod checks;
mod globals;
pub mod hints;
mod locale;
mod registry;
pub mod variables;

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use twofold_cluster_client::contracting::ContractingDatabases;
use twofold_expr::{
    budget::{Kept, STATEMENT_MAX},
    charset::{Charset, Encoding},
    collation,
    error::{SqlError, codes},
    expression::{Context, Warnings, variable},
    sql_mode::SqlMode,
    time_zone::TimeZone,
    value::Datum,
};
use twofold_proto::{
    Durability,
    catalog::{
        globals::Globals,
        mysql_replication::BinaryLog,
        sql_profile::{INNODB_LOCK_WAIT, SqlProfile, SqlSettings},
    },
    format::ClusterVersion,
    limits::VALUE_BYTES_MAX,
    row::collation::Collation,
};
use twofold_sql_accounts::{
    account::{Grants, Identity},
    privilege::Privilege,
};
use twofold_sql_syntax::ast::Isolation;

pub(crate) use self::locale::Locale;
use self::registry::{GROUP_CONCAT_BYTES, READ_TIMEOUT, RECURSION_DEPTH, WAIT_TIMEOUT, WRITE_TIMEOUT};

/// Bytes of a packet. The largest value fits as a hexadecimal or escaped literal.
pub const PACKET_MAX: usize = 2 * VALUE_BYTES_MAX + (16 << 20);

/// The database of accounts and other internal tables.
pub const SYSTEM_DATABASE: &str = "mysql";
/// The database that describes all others.
pub(crate) const INFORMATION_SCHEMA: &str = "information_schema";

/// See [`crate::information::ENGINE`].
pub(crate) const ENGINE: &str = "InnoDB";
/// The highest value of `query_memory`, in bytes.
pub const QUERY_MEMORY_MAX: usize = 1 << 40;
const QUERY_MEMORY: &str = "query_memory";

/// All that a session contributes to a bound statement. Sessions in which it is equal can share bound statements.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct BindScope {
    database: Option<String>,
    grants: Arc<Grants>,
    time_zone: TimeZone,
    temporary_tables: TemporaryNames,
    settings: BindSettings,
}

/// The parts of a [`BindScope`] that are cheap to copy.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
struct BindSettings {
    collation: Collation,
    sql_mode: SqlMode,
    locale: Option<Locale>,
    duty: Duty,
    functions: FunctionSettings,
    is_replica: bool,
}

/// The session variables that change the results of functions and operators. `None` is the default.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub(crate) struct FunctionSettings {
    /// `div_precision_increment`.
    pub division_digits: Option<u8>,
    /// `default_week_format`.
    pub week_format: Option<u8>,
    /// The position of `block_encryption_mode` among the known modes.
    pub encryption_mode: Option<u8>,
}

/// What a session's statements are for.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum Duty {
    /// They are those of a user or of the server.
    Ordinary,
    /// They move or delete the rows of partitions, and fire no triggers.
    Partitions,
    /// Likewise, and they see only the rows that a table's purge has to delete.
    Purge,
}

/// The hidden names of a session's temporary tables, by the catalog names that they shadow; `None` if it has none.
pub type TemporaryNames = Option<Arc<BTreeMap<String, String>>>;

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
    /// `durability`, unless it has been set online.
    pub durability: Durability,
}

/// The cluster's role in replication between clusters.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct ReplicationRole {
    /// Whether it is a read-only standby.
    pub is_standby: bool,
    /// Its number among active-active sites.
    pub site: Option<u8>,
}

impl ReplicationRole {
    /// The role that a catalog describes.
    pub fn of(state: &twofold_proto::catalog::replication::Replication) -> ReplicationRole {
        ReplicationRole { is_standby: state.standby.is_some(), site: (state.site != 0).then_some(state.site) }
    }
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
    /// The databases that keep the older variant of the default collation.
    pub contracting: ContractingDatabases,
    /// Whether each statement is a transaction of its own unless one was begun.
    pub autocommit: bool,
    /// Of transactions to come.
    pub isolation: Isolation,
    /// Of the next transaction alone.
    pub next_isolation: Option<Isolation>,
    /// When commits are answered; `None` leaves that to the tables and the cluster.
    pub durability: Option<Durability>,
    /// The API node's choice for the session's protocol, which is the default of `durability`.
    node_durability: Option<Durability>,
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
    /// What its statements are for.
    pub duty: Duty,
    pub(crate) functions: FunctionSettings,
    /// `sql_mode`.
    pub sql_mode: SqlMode,
    /// The value of `FOUND_ROWS()`.
    pub found_rows: u64,
    /// The cluster version when the last statement began. Features that older nodes lack are refused.
    pub cluster_version: ClusterVersion,
    /// The API node's `query_memory` in bytes: the session's default, and its maximum without SUPER.
    pub node_query_memory: usize,
    /// Read-only variables that describe the API node, such as `max_connections`.
    pub node_variables: Arc<[(&'static str, Datum)]>,
    /// Set by [`Session::follow`].
    pub cluster: Option<ClusterSettings>,
    /// The cluster's role when the last statement began.
    pub replication: ReplicationRole,
    /// `innodb_lock_wait_timeout`, if it was set.
    pub lock_wait_timeout: Option<Duration>,
    /// The session's temporary tables.
    pub temporary_tables: TemporaryNames,
    /// Whether `repeatable_read` is `snapshot`. The first statement takes it from the cluster.
    snapshot_repeatable_read: Option<bool>,
    /// The cluster's `sql_profile` when the last statement began. The server's own sessions have the default.
    sql: SqlSettings,
    /// The values of SET GLOBAL when the last statement began; `None` if the session does not follow them.
    globals: Option<Arc<Globals>>,
    /// `long_query_time`, unless it is the API node's.
    pub long_query_time: Option<Duration>,
    /// Whether the client has sent the first statement of a [dump](crate::row_expiry::DUMP_BEGINNING).
    pub is_dumping: bool,
    /// `twofold_replica`: whether it may write the databases that follow a MySQL server.
    pub is_replica: bool,
    /// Whether there were such databases when the last statement began.
    pub has_link_targets: bool,
    /// The binary log, if it was enabled when the last statement began.
    pub binary_log: Option<BinaryLog>,
    /// The last transactions of `gtid_executed` and `gtid_purged`, as they were last read.
    pub gtids: (u64, u64),
    /// Whether it runs the body of an event, which has no connection but belongs to a user.
    pub runs_event: bool,
    /// Whether `isolation` has been taken from the profile, as the first statement does.
    has_followed_profile: bool,
    /// `time_zone`, whose text is in `variables`.
    time_zone: TimeZone,
    /// `insert_id`: the first ID that the next INSERT generates.
    pub forced_id: Option<u64>,
    /// `timestamp`, in microseconds since 1970.
    fixed_time: Option<i64>,
    /// `lc_time_names`, unless it is the default.
    pub(crate) locale: Option<Locale>,
    /// Whether COMMIT RELEASE or ROLLBACK RELEASE has asked to close the connection.
    pub is_released: bool,
    /// Variables that were set and have no field of their own.
    variables: BTreeMap<&'static str, Datum>,
    /// Those of the user, by their names in small letters.
    user_variables: BTreeMap<String, variable::UserValue>,
}

impl Session {
    /// A new one.
    pub fn new(connection: u32, identity: Identity) -> Session {
        Session {
            connection,
            identity,
            database: None,
            database_collation: collation::DEFAULT,
            contracting: ContractingDatabases::default(),
            autocommit: true,
            isolation: Isolation::ReadCommitted,
            next_isolation: None,
            durability: None,
            node_durability: None,
            read_only: false,
            next_read_only: None,
            last_insert_id: 0,
            row_count: -1,
            warnings: Warnings::default(),
            charsets: Encoding::default().into(),
            unicode_only: false,
            locked_tables: false,
            no_auto_value_on_zero: false,
            duty: Duty::Ordinary,
            functions: FunctionSettings::default(),
            sql_mode: SqlMode::default(),
            found_rows: 0,
            cluster_version: ClusterVersion::NEWEST,
            node_query_memory: STATEMENT_MAX,
            node_variables: Arc::default(),
            cluster: None,
            replication: ReplicationRole::default(),
            lock_wait_timeout: None,
            temporary_tables: None,
            snapshot_repeatable_read: None,
            sql: SqlSettings::default(),
            is_dumping: false,
            globals: None,
            long_query_time: None,
            is_replica: false,
            has_link_targets: false,
            binary_log: None,
            gtids: (0, 0),
            runs_event: false,
            has_followed_profile: false,
            time_zone: TimeZone::default(),
            fixed_time: None,
            forced_id: None,
            locale: None,
            is_released: false,
            variables: BTreeMap::new(),
            user_variables: BTreeMap::new(),
        }
    }

    /// A session of the same connection and user, with every variable at its default. SET GLOBAL does not affect it.
    pub fn with_defaults(&self) -> Session {
        Session {
            durability: self.node_durability,
            node_durability: self.node_durability,
            node_query_memory: self.node_query_memory,
            node_variables: self.node_variables.clone(),
            cluster: self.cluster,
            replication: self.replication,
            cluster_version: self.cluster_version,
            contracting: self.contracting.clone(),
            sql: self.sql,
            has_link_targets: self.has_link_targets,
            binary_log: self.binary_log,
            gtids: self.gtids,
            isolation: self.default_isolation(),
            ..Session::new(self.connection, self.identity.clone())
        }
    }

    /// Like [`Session::with_defaults`], in this time zone.
    pub(crate) fn with_defaults_in(&self, time_zone: &TimeZone) -> Session {
        Session { time_zone: time_zone.clone(), ..self.with_defaults() }
    }

    /// Gives a new session the API node's choice of durability.
    pub fn set_node_durability(&mut self, choice: Option<Durability>) {
        (self.durability, self.node_durability) = (choice, choice);
    }

    /// Adopts the current cluster settings. A change of `repeatable_read` affects only new sessions.
    pub fn follow(&mut self, settings: ClusterSettings) {
        self.cluster = Some(settings);
        self.snapshot_repeatable_read.get_or_insert(settings.snapshot_repeatable_read);
    }

    /// Adopts the cluster's `sql_profile`. A change of it does not affect the isolation level of existing sessions.
    pub fn follow_profile(&mut self, sql: SqlSettings) {
        self.sql = sql;
        if !std::mem::replace(&mut self.has_followed_profile, true) {
            self.isolation = self.default_isolation();
        }
    }

    /// Whether a string gets its normal form when it is stored as JSON. A source's text is normal already, and its long numbers are decimals.
    pub(crate) fn normalizes_json(&self) -> bool {
        self.has_mysql_rules() && !self.is_replica
    }

    /// Whether it runs the server's own statements.
    pub fn is_internal(&self) -> bool {
        self.connection == 0 && !self.runs_event
    }

    /// Whether `read_only` is set, or the cluster is a standby.
    pub fn is_cluster_read_only(&self) -> bool {
        self.sql.is_read_only || self.replication.is_standby
    }

    /// See [`SqlSettings::has_mysql_rules`].
    pub fn has_mysql_rules(&self) -> bool {
        self.sql.has_mysql_rules()
    }

    /// The `sql_profile` that it follows.
    pub fn profile(&self) -> SqlProfile {
        self.sql.profile
    }

    fn default_isolation(&self) -> Isolation {
        match self.profile() {
            SqlProfile::Innodb => Isolation::RepeatableRead,
            _ => Isolation::ReadCommitted,
        }
    }

    /// The longest wait for a row lock, unless it is the cluster's `lock_wait_timeout_ms`.
    pub fn row_lock_timeout(&self) -> Option<Duration> {
        self.lock_wait_timeout.or(self.sql.has_innodb_timeouts().then_some(INNODB_LOCK_WAIT))
    }

    /// Whether a read-write transaction at REPEATABLE READ reads a snapshot, as in InnoDB, instead of being serializable.
    pub fn is_repeatable_read_snapshot(&self) -> bool {
        let default = self.cluster.is_some_and(|cluster| cluster.snapshot_repeatable_read);
        self.snapshot_repeatable_read.unwrap_or(default)
    }

    /// The collation of literals.
    pub fn collation(&self) -> Collation {
        self.collation_in(self.database.as_deref(), self.charsets.connection.collation)
    }

    /// The variant of a collation that a database uses. Without a database, it is the one that suits any table.
    pub fn collation_in(&self, database: Option<&str>, collation: Collation) -> Collation {
        self.contracting.collation_in(self.cluster_version, database, collation)
    }

    /// The variant of a collation that all data nodes can evaluate.
    pub(crate) fn collation_for_cluster(&self, collation: Collation) -> Collation {
        if self.cluster_version < ClusterVersion::V25 { collation.contracting() } else { collation }
    }

    /// Whether a grouped query may use columns that its keys do not determine.
    pub(crate) fn is_grouping_lenient(&self) -> bool {
        !self.sql_mode.has(SqlMode::ONLY_FULL_GROUP_BY)
    }

    /// A context for evaluating one of its statements.
    pub fn context<'a>(&self, parameters: &'a [Datum], kept: Kept) -> Context<'a> {
        let mut context = Context::new(parameters, kept);
        context.no_auto_value_on_zero = self.no_auto_value_on_zero;
        context.sql_mode = self.sql_mode;
        context.time_zone = self.time_zone.clone();

        context.stores_invalid_members = self.cluster_version >= ClusterVersion::V25;
        context.searches.probes = self.number("vector_index_probes").unwrap_or(0) as usize;
        context
    }

    /// The value to which an integer variable was set.
    #[inline]
    fn number(&self, name: &str) -> Option<u64> {
        if self.variables.is_empty() { None } else { self.look_up_number(name) }
    }

    #[inline(never)]
    fn look_up_number(&self, name: &str) -> Option<u64> {
        self.variables.get(name)?.to_i128()?.try_into().ok()
    }

    /// Whether SHOW DATABASES lists `mysql`, as a database without tables.
    ///
    /// Dumps of its tables could not be loaded, so it is normally omitted. But `mysqldump --all-databases` silently dumps nothing
    /// unless it is listed. That program is recognized by this setting, which unlike connection attributes passes through proxies.
    pub fn lists_system_database(&self) -> bool {
        self.number("information_schema_stats_expiry") == Some(0)
    }

    /// `foreign_key_checks`.
    pub fn checks_foreign_keys(&self) -> bool {
        self.number("foreign_key_checks") != Some(0)
    }

    /// `query_shortcuts`.
    pub fn takes_shortcuts(&self) -> bool {
        self.number("query_shortcuts") != Some(0)
    }

    /// `sql_safe_updates`.
    pub fn has_safe_updates(&self) -> bool {
        self.number("sql_safe_updates") == Some(1)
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
            Some(bytes) if self.identity.grants.has(Privilege::Super) => bytes,
            // The user may have lost the privilege since raising it.
            Some(bytes) => bytes.min(self.node_query_memory),
            None => self.node_query_memory,
        }
    }

    /// `max_execution_time`: how long a SELECT may run, if that is limited.
    pub fn max_execution_time(&self) -> Option<Duration> {
        self.number("max_execution_time").filter(|ms| *ms > 0).map(Duration::from_millis)
    }

    /// `cte_max_recursion_depth`: the most iterations of a recursive query.
    pub(crate) fn recursion_depth_max(&self) -> u64 {
        self.number("cte_max_recursion_depth").unwrap_or(RECURSION_DEPTH)
    }

    /// `max_sp_recursion_depth`: how often a procedure may call itself.
    pub fn procedure_recursion_max(&self) -> u64 {
        self.number("max_sp_recursion_depth").unwrap_or(0)
    }

    /// Changes `sql_mode`.
    pub fn use_sql_mode(&mut self, mode: SqlMode) {
        (self.sql_mode, self.no_auto_value_on_zero) = (mode, mode.has(SqlMode::NO_AUTO_VALUE_ON_ZERO));
    }

    /// `group_concat_max_len`: the most bytes that GROUP_CONCAT returns. A longer value would not fit a packet.
    pub(crate) fn group_concat_bytes_max(&self) -> usize {
        self.number("group_concat_max_len").unwrap_or(GROUP_CONCAT_BYTES).min(VALUE_BYTES_MAX as u64) as usize
    }

    /// `sql_notes`: whether notes are recorded among the warnings.
    pub fn records_notes(&self) -> bool {
        self.number("sql_notes") != Some(0)
    }

    /// See [`BindScope`].
    pub fn bind_scope(&self) -> BindScope {
        BindScope {
            database: self.database.clone(),
            grants: self.identity.grants.clone(),
            time_zone: self.time_zone.clone(),
            temporary_tables: self.temporary_tables.clone(),
            settings: self.bind_settings(),
        }
    }

    fn bind_settings(&self) -> BindSettings {
        let Session { sql_mode, locale, duty, functions, is_replica, .. } = *self;
        BindSettings { collation: self.collation(), sql_mode, locale, duty, functions, is_replica }
    }

    /// Whether this equals [`Session::bind_scope`], which allocates.
    pub fn has_bind_scope(&self, scope: &BindScope) -> bool {
        let BindScope { database, grants, time_zone, temporary_tables, settings } = scope;
        (database, grants, time_zone, temporary_tables)
            == (&self.database, &self.identity.grants, &self.time_zone, &self.temporary_tables)
            && *settings == self.bind_settings()
    }

    /// The time that `SET timestamp` has given all statements, in microseconds since 1970.
    pub fn fixed_time(&self) -> Option<i64> {
        self.fixed_time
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

    /// Like SET time_zone, for a session that no client controls.
    pub fn use_time_zone(&mut self, zone: &TimeZone) {
        if self.time_zone != *zone {
            // Every zone has a name or offset that SET accepts.
            _ = self.set("time_zone", Some(&Datum::Text(zone.to_string())), &Context::default());
        }
    }

    /// Checks for some privilege on a database or on an object in it.
    ///
    /// # Errors
    /// 1044 if not.
    pub fn permit(&self, database: &str) -> Result<(), SqlError> {
        match self.identity.grants.allow(database) || database.eq_ignore_ascii_case(INFORMATION_SCHEMA) {
            true => Ok(()),
            false => Err(self.denied(database)),
        }
    }

    /// A database cannot be used so.
    pub fn denied(&self, database: &str) -> SqlError {
        let text = format!("Access denied for user {} to database '{database}'", self.identity.account);
        SqlError::new(codes::DATABASE_DENIED, text)
    }

    /// The value of a variable of the user; NULL if it was never set.
    pub fn user_variable(&self, name: &str) -> Datum {
        self.user_value(name).value
    }

    /// Like [`Session::user_variable`], with the collation.
    pub fn user_value(&self, name: &str) -> variable::UserValue {
        let unset = || variable::UserValue { value: Datum::Null, collation: self.collation() };
        self.user_variables.get(&name.to_lowercase()).cloned().unwrap_or_else(unset)
    }

    /// Sets a variable of the user.
    ///
    /// # Errors
    /// 1038 if all together would take too much.
    pub fn set_user(&mut self, name: &str, value: Datum, collation: Collation) -> Result<(), SqlError> {
        let name = name.to_lowercase();
        let value = match value {
            Datum::Null => {
                self.user_variables.remove(&name);
                return Ok(());
            }
            Datum::Date(_) | Datum::DateTime(_) | Datum::Time(_) => Datum::Text(value.text()),
            other => other,
        };
        variable::check_size(&self.user_variables, &name, &value)?;
        self.user_variables.insert(name, variable::UserValue { value, collation });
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

#[cfg(test)]
mod tests {
    use twofold_expr::budget::STATEMENT_MIN;

    use super::{registry::VARIABLES, *};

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
        assert_eq!(number(&mut session, "sql_mode", "HIGH_NOT_PRECEDENCE,STRICT_TRANS_TABLES"), Err(1235));
        let context = Context::default();
        assert_eq!(
            session.set("sql_mode", Some(&"no_auto_value_on_zero,NO_KEY_OPTIONS".into()), &context),
            Ok(())
        );
        assert_eq!((context.warnings.borrow().count, session.no_auto_value_on_zero), (1, true));
        assert_eq!(session.variable("sql_mode"), Ok("NO_AUTO_VALUE_ON_ZERO".into()));
        assert_eq!(session.set("sql_mode", None, &context), Ok(()));
        assert_eq!((session.sql_mode, session.no_auto_value_on_zero), (SqlMode::default(), false));
        assert_eq!(number(&mut session, "transaction_isolation", "REPEATABLE READ"), Ok(()));
        assert_eq!(session.isolation, Isolation::RepeatableRead);
        assert_eq!(number(&mut session, "durability", "Disk"), Ok(()));
        assert_eq!(session.variable("durability"), Ok("DISK".into()));
        assert_eq!(number(&mut session, "durability", "tape"), Err(1231));
        assert_eq!(session.durability, Some(Durability::Disk));
        assert_eq!(session.set("durability", None, &Context::default()), Ok(()));
        assert_eq!(session.durability, None);
        assert_eq!(session.variable("durability"), Ok("DEFAULT".into()));
        session.set_node_durability(Some(Durability::Memory));
        assert_eq!(number(&mut session, "durability", "disk"), Ok(()));
        assert_eq!(session.with_defaults().durability, Some(Durability::Memory));
        assert_eq!(number(&mut session, "durability", "Default"), Ok(()));
        assert_eq!(session.variable("durability"), Ok("MEMORY".into()));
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

        let mut settings = ClusterSettings {
            lock_wait_timeout: Duration::from_millis(1500),
            idle_transaction: Duration::from_secs(60),
            snapshot_repeatable_read: false,
            durability: Durability::Disk,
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
    fn raising_query_memory_needs_super() {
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
        assert_eq!(session.set_user("A", Datum::Date(0), Collation::AiCi), Ok(()));
        assert_eq!(session.user_variable("a"), "1970-01-01".into());
        let long = Datum::Text("x".repeat(variable::BYTES_MAX - 1000));
        assert_eq!(session.set_user("long", long.clone(), Collation::AiCi), Ok(()));
        assert_eq!(session.set_user("long", long.clone(), Collation::AiCi), Ok(()));
        assert_eq!(session.set_user("a", long, Collation::AiCi).unwrap_err().number(), 1038);
        assert_eq!(session.set_user("long", Datum::Null, Collation::AiCi), Ok(()));
        let all = (0..=variable::VARIABLES_MAX)
            .map(|number| session.set_user(&format!("v{number}"), Datum::Int(1), Collation::AiCi));
        assert_eq!(all.filter(Result::is_err).count(), 2);
    }
}
