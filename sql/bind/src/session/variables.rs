//! Reads and sets system variables.

use std::time::Duration;

use twofold_expr::{
    budget::STATEMENT_MIN,
    charset::{Charset, Encoding},
    collation,
    error::{Code, SqlError, codes},
    expression::{Context, Level, function::cipher::ENCRYPTION_MODES},
    sql_mode::SqlMode,
    value::Datum,
};
use twofold_proto::{
    Durability,
    catalog::{mysql_replication::BinaryLog, replication::SITES_MAX},
};
use twofold_sql_accounts::privilege::Privilege;
use twofold_sql_syntax::ast::Isolation;

use super::{
    Charsets, FunctionSettings, Locale, QUERY_MEMORY, QUERY_MEMORY_MAX, Session,
    registry::{
        Initial,
        Settable::{Any, Inert, No, Range, Same, Switch, Words},
        VARIABLES, YEAR, known,
    },
};

const REPEATABLE_READ: &str = "repeatable_read";
const REPLICA: &str = "twofold_replica";
const LOCK_WAIT_TIMEOUT: &str = "innodb_lock_wait_timeout";
const TABLE_LOCK_TIMEOUT: &str = "lock_wait_timeout";
/// The highest `innodb_lock_wait_timeout` in seconds, which is 49 days.
const LOCK_WAIT_TIMEOUT_MAX: u64 = u32::MAX as u64 / 1000;

/// Other ways to write the fixed values of variables.
const OTHER_SPELLINGS: [(&str, &str); 2] = [("completion_type", "0"), ("optimizer_trace", "enabled=off")];

/// The variable that `SET CHARACTER SET x` assigns. No statement can name it without quotes.
pub const CHARACTER_SET: &str = "set character set";

impl Session {
    /// The value of a variable of the system.
    ///
    /// # Errors
    /// 1193 if there is no such variable.
    pub fn variable(&self, name: &str) -> Result<Datum, SqlError> {
        let name = name.to_lowercase();
        let name = match name.split_once('.') {
            Some(("global", name)) if !name.contains('.') => return self.global_scope().variable(name),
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
            "sql_profile" => self.sql.profile.name().into(),
            LOCK_WAIT_TIMEOUT if let Some(cluster) = self.cluster => {
                let timeout = self.row_lock_timeout().unwrap_or(cluster.lock_wait_timeout);
                Datum::Int(timeout.as_millis().div_ceil(1000) as i64)
            }
            TABLE_LOCK_TIMEOUT if let Some(timeout) = self.table_lock_timeout() => {
                Datum::Int(timeout.as_millis().div_ceil(1000) as i64)
            }
            "transaction_isolation" | "tx_isolation" => self.isolation.name().into(),
            "transaction_read_only" | "tx_read_only" => self.read_only.into(),
            "read_only" | "super_read_only" => self.is_cluster_read_only().into(),
            "auto_increment_increment" if self.replication.site.is_some() => Datum::Int(SITES_MAX.into()),
            "auto_increment_offset" if let Some(site) = self.replication.site => Datum::Int(site.into()),
            REPLICA => self.is_replica.into(),
            _ if let Some(value) = self.binary_log.and_then(|log| self.log_variable(log, name)) => value,
            "durability" => self.durability.map_or("DEFAULT", Durability::keyword).into(),
            "last_insert_id" | "identity" => Datum::UInt(self.last_insert_id),
            "insert_id" => Datum::UInt(self.forced_id.unwrap_or(0)),
            "pseudo_thread_id" => Datum::UInt(self.connection.into()),
            "warning_count" => Datum::UInt(self.warnings.count as u64),
            "error_count" => Datum::UInt(
                self.warnings.kept.iter().filter(|(level, _)| *level == Level::Error).count() as u64,
            ),
            "sql_mode" => Datum::Text(self.sql_mode.to_string()),
            "timestamp" if let Some(time) = self.fixed_time => Datum::Double(time as f64 / 1e6),
            "lc_time_names" if let Some(locale) = self.locale => locale.name().into(),
            "long_query_time" if let Some(time) = self.long_query_time => Datum::Double(time.as_secs_f64()),
            _ if let Some((_, value)) = self.node_variables.iter().find(|(known, _)| *known == name) => {
                value.clone()
            }
            _ => {
                let (known, default, _) = known(name)?;
                self.variables.get(known).map_or_else(|| default.value(), Datum::clone)
            }
        })
    }

    /// The value of a variable that has another while the binary log is disabled.
    fn log_variable(&self, log: BinaryLog, name: &str) -> Option<Datum> {
        Some(match name {
            "log_bin" | "log_replica_updates" | "log_slave_updates" | "sql_log_bin" => true.into(),
            "gtid_mode" | "enforce_gtid_consistency" => "ON".into(),
            "gtid_executed" => Datum::Text(log.gtids_through(self.gtids.0)),
            "gtid_purged" => Datum::Text(log.gtids_through(self.gtids.1)),
            "server_id" => Datum::Int(log.server_id().into()),
            "server_uuid" => Datum::Text(log.uuid_text()),
            _ => return None,
        })
    }

    /// The longest wait for a lock on a whole table: `lock_wait_timeout`. Its default is MySQL's under the InnoDB profile,
    /// and otherwise the timeout for row locks. `None` until the session has read the cluster settings.
    pub fn table_lock_timeout(&self) -> Option<Duration> {
        let default = self.cluster?.lock_wait_timeout;
        let seconds = self.variables.get(TABLE_LOCK_TIMEOUT).and_then(Datum::to_i128);
        let own = seconds.map(|seconds| Duration::from_secs(seconds as u64));
        let of_profile = self.sql.has_innodb_timeouts().then_some(Duration::from_secs(YEAR));
        Some(own.or(of_profile).or(self.lock_wait_timeout).unwrap_or(default))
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
            "sql_mode",
            "transaction_isolation",
            "transaction_read_only",
        ];
        let mut names: Vec<&str> = VARIABLES.iter().map(|(name, ..)| *name).chain(own).collect();
        names.extend(self.node_variables.iter().map(|(name, _)| *name));
        names.sort_unstable();
        names.dedup();
        names.into_iter().filter_map(|name| Some((name, self.variable(name).ok()?))).collect()
    }

    /// The rows of SHOW VARIABLES: names and values as text.
    pub fn shown_variables(&self) -> Vec<(&'static str, String)> {
        self.variables().into_iter().map(|(name, value)| (name, shown(name, &value))).collect()
    }

    /// The value of one row of SHOW VARIABLES; empty if there is no such variable.
    pub fn shown_variable(&self, name: &str) -> String {
        shown(name, &self.variable(name).unwrap_or_default())
    }

    /// Sets a variable of the session; `None`: to its global value. What has no effect is warned of.
    ///
    /// # Errors
    /// 1193 for one that there is not, 1238 for one that cannot be set, 1231 for a value that makes no sense, 1235 for one that
    /// is not supported.
    pub fn set(&mut self, name: &str, value: Option<&Datum>, context: &Context<'_>) -> Result<(), SqlError> {
        let name = name.to_lowercase();
        let global = value.is_none().then(|| self.global_value(&name)).flatten();
        let (value, wrong) = (value.or(global.as_ref()), |value: &Datum| wrong_value(&name, value));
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
            // mysqldump saves it first, and turns it off only to avoid new GTIDs. Others mean to keep their writes from replicas.
            "sql_log_bin" if self.binary_log.is_some() => match flag(value, true)? {
                true => {}
                false if self.user_variable("MYSQLDUMP_TEMP_LOG_BIN").is_null() => {
                    return Err(SqlError::not_supported("sql_log_bin = 0 while the binary log is enabled"));
                }
                false => {
                    let text =
                        "sql_log_bin keeps its value, because the binary log has the writes of all sessions";
                    warn(context, codes::NOT_SUPPORTED, text.into());
                }
            },
            // The log's writer assigns a GTID only after the client has its answer.
            "session_track_gtids"
                if self.binary_log.is_some() && value.is_some_and(|value| switch(value) != Some(false)) =>
            {
                return Err(SqlError::not_supported("session_track_gtids while the binary log is enabled"));
            }
            REPLICA => {
                self.require(Privilege::Super)?;
                self.is_replica = flag(value, false)?;
            }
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
            CHARACTER_SET => {
                self.charsets = Charsets { connection: Encoding::default(), ..encoding(self)?.into() }
            }
            "sql_mode" => self.set_sql_mode(value, context)?,
            "timestamp" => match value.map(|value| (value, value.to_f64())) {
                Some((value, _)) if value.is_string() || value.is_null() => {
                    return Err(wrong_type(&name));
                }
                None | Some((_, ..=0.0)) => self.fixed_time = None,
                Some((_, seconds @ 1.0..=2_147_483_647.0)) => {
                    self.fixed_time = Some((seconds * 1e6).round() as i64)
                }
                Some((value, _)) => return Err(wrong(value)),
            },
            "insert_id" => {
                let id = value.map(|value| clamped(&name, value, 0, u64::MAX, context)).transpose()?;
                self.forced_id = id.and_then(|id| u64::try_from(id.to_i128()?).ok()).filter(|id| *id > 0);
            }
            "lc_time_names" => {
                self.locale = value.map(Locale::find).transpose()?.filter(|locale| !locale.is_default())
            }
            "long_query_time" => self.long_query_time = value.map(long_query_time).transpose()?,
            _ if self.node_variables.iter().any(|(known, _)| *known == name) => {
                let text =
                    format!("Variable '{name}' is a GLOBAL variable, which is set when the API node starts");
                return Err(SqlError::new(codes::GLOBAL_VARIABLE, text));
            }
            "transaction_read_only" | "tx_read_only" => self.read_only = flag(value, false)?,
            "durability" => {
                self.durability = match value.filter(|value| !value.text().eq_ignore_ascii_case("default")) {
                    Some(value) => Some(value.text().parse().map_err(|_| wrong(value))?),
                    None => self.node_durability,
                };
            }
            "transaction_isolation" | "tx_isolation" => {
                let level = value.map_or(self.default_isolation().name().into(), Datum::text);
                self.isolation = Isolation::from_name(&level).ok_or_else(|| wrong(&Datum::Text(level)))?;
            }
            REPEATABLE_READ => {
                self.snapshot_repeatable_read = match value {
                    None => self.cluster.map(|cluster| cluster.snapshot_repeatable_read),
                    Some(value) => match value.text().to_lowercase().as_str() {
                        "serializable" => Some(false),
                        "snapshot" => Some(true),
                        _ => return Err(wrong(value)),
                    },
                };
            }
            LOCK_WAIT_TIMEOUT => {
                self.lock_wait_timeout = match value {
                    None => None,
                    Some(value) => {
                        let seconds = clamped(&name, value, 1, LOCK_WAIT_TIMEOUT_MAX, context)?;
                        seconds.to_i128().map(|seconds| Duration::from_secs(seconds as u64))
                    }
                };
            }
            _ => {
                let (known, _, settable) = known(&name)?;
                // The sites of active-active replication divide the ids among themselves.
                let settable = if known.starts_with("auto_increment_") && self.replication.site.is_some() {
                    Same
                } else {
                    settable
                };
                let value = match (settable, value) {
                    (No, _) => {
                        let text = format!("Variable '{name}' is a read only variable");
                        return Err(SqlError::new(codes::READ_ONLY_VARIABLE, text));
                    }
                    (_, None) => None,
                    (Any, Some(value)) => {
                        Some(Datum::Text(if value.is_null() { String::new() } else { value.text() }))
                    }
                    (Switch, _) => Some(flag(value, true)?.into()),
                    (Range(least, most), Some(value)) => Some(clamped(known, value, least, most, context)?),
                    (Words(words), Some(value)) if words.contains(&value.text().to_lowercase().as_str()) => {
                        Some(value.clone())
                    }
                    (Same | Inert, Some(value)) if is_same(&self.variable(known)?, value) => None,
                    (Same, Some(value))
                        if OTHER_SPELLINGS.contains(&(known, &value.text().to_lowercase())) =>
                    {
                        None
                    }
                    (Inert, Some(_)) => {
                        warn(
                            context,
                            codes::NOT_SUPPORTED,
                            format!("{name} is not supported and keeps its value"),
                        );
                        None
                    }
                    (Words(_) | Same, Some(value)) => {
                        return Err(SqlError::not_supported(format_args!("{name} = '{}'", value.text())));
                    }
                };
                match value {
                    Some(value) => self.variables.insert(known, value),
                    None => self.variables.remove(known),
                };
                self.functions = self.function_settings();
            }
        }
        Ok(())
    }

    fn function_settings(&self) -> FunctionSettings {
        let unless =
            |name, default| self.number(name).filter(|value| *value != default).map(|value| value as u8);
        let mode = self.variables.get("block_encryption_mode").map(Datum::text).unwrap_or_default();
        FunctionSettings {
            division_digits: unless("div_precision_increment", 4),
            week_format: unless("default_week_format", 0),
            encryption_mode: (1..)
                .zip(&ENCRYPTION_MODES[1..])
                .find(|(_, name)| name.eq_ignore_ascii_case(&mode))
                .map(|(at, _)| at),
        }
    }

    /// `auto_increment_increment` and `auto_increment_offset`, unless ids are consecutive.
    pub fn id_series(&self) -> Option<(u64, u64)> {
        let increment = self.number("auto_increment_increment").filter(|increment| *increment > 1)?;
        Some((increment, self.number("auto_increment_offset").unwrap_or(1)))
    }

    fn set_query_memory(&mut self, value: Option<&Datum>, context: &Context<'_>) -> Result<(), SqlError> {
        let Some(value) = value else {
            self.variables.remove(QUERY_MEMORY);
            return Ok(());
        };
        let bytes = clamped(QUERY_MEMORY, value, STATEMENT_MIN as u64, QUERY_MEMORY_MAX as u64, context)?;
        let most = self.node_query_memory;
        if !self.identity.grants.has(Privilege::Super) && bytes.to_i128() > Some(most as i128) {
            let text =
                format!("Access denied; you need the SUPER privilege to raise query_memory above {most}");
            return Err(SqlError::new(codes::PRIVILEGE_NEEDED, text));
        }
        self.variables.insert(QUERY_MEMORY, bytes);
        Ok(())
    }

    fn set_sql_mode(&mut self, value: Option<&Datum>, context: &Context<'_>) -> Result<(), SqlError> {
        let dropped = |warning| context.warnings.borrow_mut().push(Level::Warning, warning);
        self.use_sql_mode(
            value.map_or(Ok(SqlMode::default()), |value| SqlMode::parse(&value.text(), dropped))?,
        );
        Ok(())
    }
}

fn shown(name: &str, value: &Datum) -> String {
    let is_flag =
        matches!(name, "autocommit" | "require_secure_transport" | "transaction_read_only" | "tx_read_only")
            || matches!(known(name), Ok((_, Initial::Flag(_), _)));
    match value {
        Datum::Null => String::new(),
        _ if is_flag => if *value == Datum::Int(1) { "ON" } else { "OFF" }.to_owned(),
        _ => value.text(),
    }
}

/// Error 1231 for a value that a variable cannot have.
pub fn wrong_value(name: &str, value: &Datum) -> SqlError {
    let text = format!("Variable '{name}' can't be set to the value of '{}'", value.text());
    SqlError::new(codes::WRONG_VARIABLE_VALUE, text)
}

fn wrong_type(name: &str) -> SqlError {
    SqlError::new(codes::WRONG_VARIABLE_TYPE, format!("Incorrect argument type to variable '{name}'"))
}

fn long_query_time(value: &Datum) -> Result<Duration, SqlError> {
    let seconds = value.text().parse::<f64>().ok().filter(|seconds| seconds.is_finite());
    let seconds = seconds.ok_or_else(|| wrong_type("long_query_time"))?;
    Ok(Duration::from_micros((seconds.clamp(0.0, YEAR as f64) * 1e6).round() as u64))
}

pub(super) fn warn(context: &Context<'_>, code: Code, text: String) {
    context.warnings.borrow_mut().push(Level::Warning, SqlError::new(code, text));
}

pub(super) fn is_same(current: &Datum, value: &Datum) -> bool {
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
    let wanted = value.text().parse::<i128>().map_err(|_| wrong_type(name))?;
    let nearest = wanted.clamp(least.into(), most.into());
    if nearest != wanted {
        warn(context, codes::WRONG_VALUE, format!("Truncated incorrect {name} value: '{wanted}'"));
    }
    Ok(i64::try_from(nearest).map_or(Datum::UInt(nearest as u64), Datum::Int))
}

/// ON or OFF.
pub fn switch(value: &Datum) -> Option<bool> {
    match value.text().to_lowercase().as_str() {
        "1" | "on" | "true" => Some(true),
        "0" | "off" | "false" => Some(false),
        _ => None,
    }
}
