//! The system variables that have no field in [`Session`](super::Session): their defaults, and the values that they accept.

use twofold_expr::{
    error::{SqlError, codes},
    expression::{WARNINGS_MAX, function::cipher::ENCRYPTION_MODES},
    value::Datum,
};
use twofold_sql_syntax::text::VERSION;

use super::PACKET_MAX;

/// How a variable may be set.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Settable {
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
    /// To one of these words.
    Words(&'static [&'static str]),
    /// To any text.
    Any,
}

#[derive(Clone, Copy)]
pub(super) enum Initial {
    Text(&'static str),
    Number(i64),
    /// ON or OFF.
    Flag(bool),
    Unlimited,
    Null,
}

impl Initial {
    pub fn value(self) -> Datum {
        match self {
            Text(text) => text.into(),
            Number(number) => Datum::Int(number),
            Flag(flag) => flag.into(),
            Unlimited => Datum::UInt(u64::MAX),
            Null => Datum::Null,
        }
    }
}

use Initial::{Flag, Null, Number, Text, Unlimited};
use Settable::{Any, Inert, No, Range, Same, Switch, Words};

/// The longest timeout and the defaults, in seconds.
pub(super) const YEAR: u64 = 31_536_000;
pub(super) const WAIT_TIMEOUT: u64 = 28_800;
pub(super) const READ_TIMEOUT: u64 = 30;
pub(super) const WRITE_TIMEOUT: u64 = 60;
/// The defaults of `cte_max_recursion_depth` and `group_concat_max_len`.
pub(super) const RECURSION_DEPTH: u64 = 1000;
pub(super) const GROUP_CONCAT_BYTES: u64 = 1024;
const TRACKED_VARIABLES: &str =
    "time_zone,autocommit,character_set_client,character_set_results,character_set_connection";

/// By name, ascending.
pub(super) const VARIABLES: &[(&str, Initial, Settable)] = &[
    ("activate_all_roles_on_login", Flag(false), No),
    ("auto_increment_increment", Number(1), Range(1, 65_535)),
    ("auto_increment_offset", Number(1), Range(1, 65_535)),
    // The paths of a MySQL installation are empty.
    ("basedir", Text(""), No),
    // Rows go to temporary files when they exceed `query_memory`.
    ("big_tables", Flag(false), Switch),
    ("binlog_cache_size", Number(32_768), No),
    ("binlog_checksum", Text("CRC32"), No),
    ("binlog_format", Text("ROW"), Same),
    ("binlog_row_image", Text("FULL"), Same),
    ("binlog_row_metadata", Text("FULL"), No),
    ("binlog_row_value_options", Text(""), Same),
    ("binlog_transaction_compression", Flag(false), Same),
    ("block_encryption_mode", Text("aes-128-ecb"), Words(ENCRYPTION_MODES)),
    ("bulk_insert_buffer_size", Number(8_388_608), Inert),
    ("character_set_database", Text("utf8mb4"), Same),
    ("character_set_filesystem", Text("binary"), Same),
    ("character_set_server", Text("utf8mb4"), Same),
    ("character_set_system", Text("utf8mb3"), No),
    ("collation_database", Text("utf8mb4_0900_ai_ci"), Same),
    ("collation_server", Text("utf8mb4_0900_ai_ci"), Same),
    ("completion_type", Text("NO_CHAIN"), Same),
    ("connect_timeout", Number(10), No),
    ("cte_max_recursion_depth", Number(RECURSION_DEPTH as i64), Range(0, u32::MAX as u64)),
    ("datadir", Text(""), No),
    ("default_collation_for_utf8mb4", Text("utf8mb4_0900_ai_ci"), Same),
    ("default_password_lifetime", Number(0), No),
    ("default_storage_engine", Text(crate::session::ENGINE), Inert),
    ("default_tmp_storage_engine", Text(crate::session::ENGINE), Inert),
    ("default_week_format", Number(0), Range(0, 7)),
    ("disabled_storage_engines", Text(""), No),
    ("div_precision_increment", Number(4), Range(0, 30)),
    ("enforce_gtid_consistency", Text("OFF"), No),
    ("eq_range_index_dive_limit", Number(200), Inert),
    ("event_scheduler", Text("ON"), Same),
    ("explicit_defaults_for_timestamp", Flag(true), Same),
    ("foreign_key_checks", Flag(true), Switch),
    ("ft_min_word_len", Number(3), No),
    ("general_log", Flag(false), No),
    ("group_concat_max_len", Number(GROUP_CONCAT_BYTES as i64), Range(4, u64::MAX)),
    ("gtid_executed", Text(""), No),
    ("gtid_mode", Text("OFF"), No),
    ("gtid_next", Text("AUTOMATIC"), Same),
    ("gtid_purged", Text(""), No),
    ("have_profiling", Text("NO"), No),
    ("have_query_cache", Text("NO"), No),
    // An upper bound on staleness; statistics are never cached.
    ("information_schema_stats_expiry", Number(86400), Range(0, YEAR)),
    ("init_connect", Text(""), Same),
    // Concurrent statements can interleave their AUTO_INCREMENT values.
    ("innodb_autoinc_lock_mode", Number(2), No),
    // MySQL's default, by which applications size their batches.
    ("innodb_buffer_pool_size", Number(134_217_728), No),
    ("innodb_default_row_format", Text("dynamic"), No),
    ("innodb_file_per_table", Flag(true), No),
    ("innodb_ft_enable_stopword", Flag(true), Same),
    ("innodb_ft_max_token_size", Number(84), No),
    ("innodb_ft_min_token_size", Number(3), No),
    ("innodb_lock_wait_timeout", Number(50), Same),
    ("innodb_log_buffer_size", Number(67_108_864), No),
    ("innodb_page_size", Number(16_384), No),
    ("innodb_read_only", Flag(false), No),
    ("innodb_stats_auto_recalc", Flag(false), No),
    ("innodb_stats_persistent", Flag(false), No),
    // It concerns InnoDB's row formats and page sizes.
    ("innodb_strict_mode", Flag(true), Switch),
    ("innodb_table_locks", Flag(true), Same),
    // Only the global value matters: it is an interactive client's first `wait_timeout`.
    ("insert_id", Number(0), No),
    ("interactive_timeout", Number(WAIT_TIMEOUT as i64), Range(1, YEAR)),
    ("join_buffer_size", Number(262144), Inert),
    ("key_buffer_size", Number(0), No),
    ("lc_messages", Text("en_US"), Same),
    ("lc_time_names", Text("en_US"), Same),
    ("license", Text("Apache-2.0"), No),
    ("local_infile", Flag(true), No),
    // It limits waits for metadata locks, which do not exist.
    ("lock_wait_timeout", Number(YEAR as i64), Range(1, YEAR)),
    ("log_bin", Flag(false), No),
    // Without a binary log, it restricts nothing.
    ("log_bin_trust_function_creators", Flag(true), Inert),
    ("log_error", Text(""), No),
    ("log_output", Text("NONE"), No),
    ("log_replica_updates", Flag(false), No),
    ("log_slave_updates", Flag(false), No),
    ("long_query_time", Number(10), Inert),
    ("low_priority_updates", Flag(false), Same),
    ("lower_case_file_system", Flag(false), No),
    ("lower_case_table_names", Number(0), No),
    ("mandatory_roles", Text(""), No),
    ("max_allowed_packet", Number(PACKET_MAX as i64), Same),
    ("max_error_count", Number(WARNINGS_MAX as i64), Same),
    ("max_execution_time", Number(0), Range(0, u32::MAX as u64)),
    ("max_heap_table_size", Number(16777216), Inert),
    // `mysql --safe-updates` sets it.
    ("max_join_size", Unlimited, Inert),
    ("max_prepared_stmt_count", Number(16_382), No),
    // Sorts always compare whole values.
    ("max_sort_length", Number(8_388_608), Inert),
    ("max_sp_recursion_depth", Number(0), Range(0, 255)),
    ("net_buffer_length", Number(16384), Same),
    ("net_read_timeout", Number(READ_TIMEOUT as i64), Range(1, YEAR)),
    ("net_write_timeout", Number(WRITE_TIMEOUT as i64), Range(1, YEAR)),
    ("ngram_token_size", Number(2), No),
    ("offline_mode", Flag(false), No),
    ("optimizer_prune_level", Number(1), Inert),
    ("optimizer_search_depth", Number(62), Inert),
    ("optimizer_switch", Text(""), Inert),
    ("optimizer_trace", Text("enabled=off,one_line=off"), Same),
    ("performance_schema", Flag(false), No),
    ("pid_file", Text(""), No),
    ("plugin_dir", Text(""), No),
    ("profiling", Flag(false), Same),
    ("protocol_version", Number(10), No),
    ("query_cache_size", Number(0), Same),
    ("query_cache_type", Text("OFF"), Same),
    ("query_shortcuts", Flag(true), Switch),
    ("range_optimizer_max_mem_size", Number(8_388_608), Inert),
    ("read_buffer_size", Number(131_072), Inert),
    ("read_only", Flag(false), No),
    ("read_rnd_buffer_size", Number(262_144), Inert),
    // No statement reads or writes a file on the server.
    ("secure_file_priv", Null, No),
    ("server_id", Number(0), No),
    ("session_track_gtids", Text("OFF"), Words(&["off", "own_gtid", "all_gtids"])),
    ("session_track_schema", Flag(true), Switch),
    ("session_track_state_change", Flag(false), Switch),
    ("session_track_system_variables", Text(TRACKED_VARIABLES), Any),
    ("session_track_transaction_info", Text("OFF"), Words(&["off", "state", "characteristics"])),
    // There are no secondary engines and no generated primary keys.
    ("show_create_table_skip_secondary_engine", Flag(false), Switch),
    ("show_gipk_in_create_table_and_information_schema", Flag(true), Switch),
    ("skip_name_resolve", Flag(true), No),
    ("skip_networking", Flag(false), No),
    ("slow_query_log", Flag(false), No),
    ("socket", Text(""), No),
    ("sort_buffer_size", Number(262144), Inert),
    ("sql_auto_is_null", Flag(false), Same),
    ("sql_big_selects", Flag(true), Same),
    ("sql_buffer_result", Flag(false), Same),
    ("sql_generate_invisible_primary_key", Flag(false), Same),
    // There is no binary log.
    ("sql_log_bin", Flag(true), Switch),
    // There is no general log.
    ("sql_log_off", Flag(false), Switch),
    ("sql_notes", Flag(true), Switch),
    ("sql_profile", Text("twofold"), No),
    ("sql_quote_show_create", Flag(true), Inert),
    ("sql_require_primary_key", Flag(false), Same),
    ("sql_safe_updates", Flag(false), Switch),
    ("sql_select_limit", Unlimited, Range(0, u64::MAX)),
    ("sql_warnings", Flag(false), Inert),
    ("super_read_only", Flag(false), No),
    ("system_time_zone", Text("UTC"), No),
    // It renames terms of replication, which no result contains.
    ("terminology_use_previous", Text("NONE"), Words(&["none", "before_8_0_26", "before_8_2_0"])),
    ("thread_stack", Number(1_048_576), No),
    ("time_zone", Text("SYSTEM"), Same),
    ("timestamp", Number(0), Same),
    ("tmp_table_size", Number(16777216), Inert),
    ("tmpdir", Text(""), No),
    // These two permit a shortcut and do not require it.
    ("transaction_allow_batching", Flag(false), Switch),
    ("unique_checks", Flag(true), Switch),
    ("vector_index_probes", Number(0), Range(0, u32::MAX as u64)),
    ("version", Text(VERSION), No),
    ("version_comment", Text("Twofold"), No),
    ("version_compile_machine", Text(std::env::consts::ARCH), No),
    ("version_compile_os", Text("Linux"), No),
    ("wait_timeout", Number(WAIT_TIMEOUT as i64), Range(1, YEAR)),
    ("warning_count", Number(0), No),
    ("windowing_use_high_precision", Flag(true), Same),
];

pub(super) fn known(name: &str) -> Result<(&'static str, Initial, Settable), SqlError> {
    let found = VARIABLES.binary_search_by_key(&name, |(known, ..)| known);
    found
        .map(|index| VARIABLES[index])
        .map_err(|_| SqlError::new(codes::UNKNOWN_VARIABLE, format!("Unknown system variable '{name}'")))
}
