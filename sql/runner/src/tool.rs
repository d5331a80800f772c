//! The sessions of Twofold's own commands.

/// Sets the variables that decide what a command's statements read or write, so that SET GLOBAL cannot change their effect. A
/// command then sets those in which it differs.
pub const TOOL_SETTINGS: &str = "SET time_zone = '+00:00', sql_mode = '', autocommit = 1, transaction_isolation = 'READ-COMMITTED', \
    foreign_key_checks = 1, sql_safe_updates = 0, sql_select_limit = 18446744073709551615, max_execution_time = 0";
