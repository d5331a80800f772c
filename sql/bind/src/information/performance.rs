//! The tables of `performance_schema`.

use twofold_expr::types::SqlType;
use twofold_sql_accounts::name::TableName;
use twofold_sql_syntax::digest::TEXT_MAX;

/// The database's name.
pub const DATABASE: &str = "performance_schema";

const DIGEST_COLUMNS: [(&str, SqlType); 13] = [
    ("SCHEMA_NAME", SqlType::Varchar(64)),
    ("DIGEST", SqlType::Varchar(64)),
    ("DIGEST_TEXT", SqlType::Varchar(TEXT_MAX as _)),
    ("COUNT_STAR", SqlType::UNSIGNED),
    ("SUM_TIMER_WAIT", SqlType::UNSIGNED),
    ("MIN_TIMER_WAIT", SqlType::UNSIGNED),
    ("AVG_TIMER_WAIT", SqlType::UNSIGNED),
    ("MAX_TIMER_WAIT", SqlType::UNSIGNED),
    ("SUM_ERRORS", SqlType::UNSIGNED),
    ("SUM_ROWS_AFFECTED", SqlType::UNSIGNED),
    ("SUM_ROWS_SENT", SqlType::UNSIGNED),
    ("FIRST_SEEN", SqlType::DateTime(6)),
    ("LAST_SEEN", SqlType::DateTime(6)),
];

/// One of the tables.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Performance {
    /// `session_status`, and the columns of `global_status`.
    Status,
    /// `session_variables`.
    SessionVariables,
    /// `global_variables`.
    GlobalVariables,
    /// `events_statements_summary_by_digest`, the only one that needs a privilege: PROCESS.
    Digests,
}

impl Performance {
    /// The table with this name.
    pub fn named(name: &TableName) -> Option<Performance> {
        match (&*name.database, &*name.table) {
            (DATABASE, "session_status" | "global_status") => Some(Performance::Status),
            (DATABASE, "session_variables") => Some(Performance::SessionVariables),
            (DATABASE, "global_variables") => Some(Performance::GlobalVariables),
            (DATABASE, "events_statements_summary_by_digest") => Some(Performance::Digests),
            _ => None,
        }
    }

    pub(super) fn columns(self) -> Vec<(String, SqlType)> {
        if self == Performance::Digests {
            return DIGEST_COLUMNS.map(|(name, sql_type)| (name.into(), sql_type)).into();
        }
        vec![
            ("VARIABLE_NAME".into(), SqlType::Varchar(64)),
            ("VARIABLE_VALUE".into(), SqlType::Varchar(1024)),
        ]
    }
}
