//! `twofold.api_memory`, whose rows the server supplies.
//!
//! The released enums that name a plan's sources cannot grow. This table is therefore planned as [`System::Connections`], and
//! is recognized by its number of columns.

use super::{NUMBER, System, TEXT};
use crate::types::SqlType;

pub(super) const NAME: &str = "api_memory";

pub(super) const COLUMNS: &[(&str, SqlType)] = &[
    ("node_id", NUMBER),
    ("level", TEXT),
    ("user", TEXT),
    ("protocol", TEXT),
    ("connection_id", NUMBER),
    ("host", TEXT),
    ("state", TEXT),
    ("purpose", TEXT),
    ("bytes", NUMBER),
    ("limit_bytes", NUMBER),
];

impl System {
    /// Whether a source of this kind with `width` columns is `twofold.api_memory`.
    #[doc(hidden)]
    pub fn is_api_memory(self, width: usize) -> bool {
        self == System::Connections && width == COLUMNS.len()
    }
}

pub(crate) fn is_named(name: &str) -> bool {
    name.eq_ignore_ascii_case(NAME)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_other_table_is_taken_for_it() {
        for name in System::names() {
            let (system, columns) = System::definition(name).unwrap();
            assert_eq!(system.is_api_memory(columns.len()), name == NAME, "{name}");
            assert_eq!(system.is_lock_waits(columns.len()), name == "lock_waits", "{name}");
        }
    }
}
