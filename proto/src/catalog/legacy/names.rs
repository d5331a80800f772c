//! The purposes of tables, which their names tell.

use crate::{
    catalog::Purpose, hidden::hidden_owner, replication::COUNTERS_TABLE, sql_profile::SQL_SETTINGS_TABLE,
};

const REDIS_PAGES: &str = "_pages";

impl Purpose {
    /// The purpose of the catalog's table with this name.
    pub fn of(name: &str) -> Purpose {
        if let Some(owner) = hidden_owner(name) {
            return Purpose::Hidden { owner };
        }
        match name.split_once('.') {
            _ if [COUNTERS_TABLE, SQL_SETTINGS_TABLE].contains(&name) => Purpose::ClusterLocal,
            Some(("mysql", "user_locks" | "token_key" | "backups" | "creation_times")) => {
                Purpose::ClusterLocal
            }
            Some(("mysql", table)) if table.starts_with("replication_") => Purpose::ClusterLocal,
            Some(("redis", table)) if table == "internal" || table.ends_with(REDIS_PAGES) => {
                Purpose::RedisInternal
            }
            Some(("redis", table)) if table.strip_prefix("db").is_some_and(|db| db.parse::<u8>().is_ok()) => {
                Purpose::RedisKeys
            }
            _ => Purpose::User,
        }
    }
}

/// For the key table of a Redis database, the name of its page table.
pub(crate) fn redis_pages_of(keys: &str) -> Option<String> {
    (Purpose::of(keys) == Purpose::RedisKeys).then(|| format!("{keys}{REDIS_PAGES}"))
}

/// The reverse of [`redis_pages_of`].
pub(crate) fn redis_keys_of(pages: &str) -> Option<&str> {
    pages.strip_suffix(REDIS_PAGES).filter(|keys| Purpose::of(keys) == Purpose::RedisKeys)
}
