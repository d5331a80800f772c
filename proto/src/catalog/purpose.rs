//! The purposes of tables. The names of the cluster's own tables are reserved, so a name determines the purpose.

use crate::catalog::{
    Table,
    hidden::{self, hidden_name},
    mysql_replication::UNLOGGED_NUMBERS,
    replication::COUNTERS_TABLE,
    sql_profile::SQL_SETTINGS_TABLE,
};

const REDIS_PAGES: &str = "_pages";

/// What a table is for.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Purpose {
    /// An ordinary table.
    #[default]
    User,
    /// A temporary table, or one that a statement is still filling. See [`crate::catalog::hidden`].
    Hidden {
        /// The lease that keeps it alive.
        owner: u64,
        /// Whether the binary log keeps its changes, because it is to get a name.
        is_logged: bool,
    },
    /// It describes this cluster itself. A restore never replaces it, and it is writable on a standby.
    ClusterLocal,
    /// The keys of a Redis database.
    RedisKeys,
    /// The pages of its large values.
    RedisPages,
    /// Redis's scripts and subscriptions, or their pages.
    RedisInternal,
    /// The entries of a [unique](crate::catalog::unique) or [global](crate::catalog::global_index) index.
    IndexEntries,
}

impl Purpose {
    /// Whether it is [`Purpose::Hidden`].
    pub fn is_hidden(self) -> bool {
        matches!(self, Purpose::Hidden { .. })
    }

    /// The owner of a hidden table.
    pub fn owner(self) -> Option<u64> {
        if let Purpose::Hidden { owner, .. } = self { Some(owner) } else { None }
    }

    /// Whether it is [`Purpose::ClusterLocal`].
    pub fn is_cluster_local(self) -> bool {
        self == Purpose::ClusterLocal
    }

    /// Whether it holds data of Redis.
    pub fn is_redis(self) -> bool {
        matches!(self, Purpose::RedisKeys | Purpose::RedisPages | Purpose::RedisInternal)
    }

    /// The purpose that a table with this catalog name has.
    pub fn of(name: &str) -> Purpose {
        if let Some((owner, number)) = split_hidden(name) {
            return Purpose::Hidden { owner, is_logged: number < UNLOGGED_NUMBERS };
        }
        match name.split_once('.') {
            _ if [COUNTERS_TABLE, SQL_SETTINGS_TABLE].contains(&name) => Purpose::ClusterLocal,
            Some(("mysql", "user_locks" | "token_key" | "backups" | "creation_times")) => {
                Purpose::ClusterLocal
            }
            Some(("mysql", table)) if table.starts_with("replication_") => Purpose::ClusterLocal,
            Some(("redis", "internal" | "internal_pages")) => Purpose::RedisInternal,
            Some(("redis", table)) if table.ends_with(REDIS_PAGES) => Purpose::RedisPages,
            Some(("redis", table)) if table.strip_prefix("db").is_some_and(|db| db.parse::<u8>().is_ok()) => {
                Purpose::RedisKeys
            }
            _ => Purpose::User,
        }
    }

    /// If this catalog name is that of one of Redis's page tables, the name of its key table.
    pub fn redis_keys_of(pages: &str) -> Option<&str> {
        let has_pages =
            |keys: &&str| matches!(Purpose::of(keys), Purpose::RedisKeys | Purpose::RedisInternal);
        pages.strip_suffix(REDIS_PAGES).filter(has_pages)
    }
}

/// The reverse of [`hidden_name`], for a catalog name.
fn split_hidden(name: &str) -> Option<(u64, u64)> {
    let table = name.split_once('.').map_or(name, |(_, table)| table);
    let (owner, number) = table.strip_prefix(hidden::PREFIX)?.split_once('-')?;
    let (owner, number) = (u64::from_str_radix(owner, 16).ok()?, number.parse().ok()?);
    (hidden_name(owner, number) == table).then_some((owner, number))
}

impl Table {
    /// For the key table of a Redis database, the name of its page table. A change of storage applies to both.
    pub fn redis_pages(&self) -> Option<String> {
        (self.purpose() == Purpose::RedisKeys).then(|| format!("{}{REDIS_PAGES}", self.name))
    }

    /// The reverse of [`Table::redis_pages`].
    pub(crate) fn redis_keys(&self) -> Option<&str> {
        Purpose::redis_keys_of(&self.name).filter(|keys| Purpose::of(keys) == Purpose::RedisKeys)
    }
}
