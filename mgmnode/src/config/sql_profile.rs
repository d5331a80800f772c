//! The setting `sql_profile`, which is not part of a [`ClusterConfig`].

use twofold_proto::{
    catalog::sql_profile::{SqlProfile, SqlSettings},
    config::ClusterConfig,
};

use super::{Reader, Section, cluster_settings, shown, write_cluster, write_nodes};

pub(crate) const SQL_PROFILE: &str = "sql_profile";
pub(crate) const REPEATABLE_READ: &str = "repeatable_read";
pub(crate) const LOCK_WAIT_TIMEOUT: &str = "lock_wait_timeout_ms";
pub(crate) const DURABILITY: &str = "durability";
const WANTED: &str = "it must be \"innodb\" or \"twofold\"";

/// The profile that a value names, with or without quotes.
///
/// # Errors
/// If there is no such profile.
pub fn parse_profile(value: &str) -> Result<SqlProfile, String> {
    SqlProfile::from_name(value.trim_matches('"'))
        .ok_or_else(|| format!("`{SQL_PROFILE}` is {value}; {WANTED}"))
}

/// The config with the values that the catalog gives it: `repeatable_read` by the profile, and `durability`.
pub(crate) fn in_effect(config: &ClusterConfig, sql: SqlSettings) -> ClusterConfig {
    let snapshot_repeatable_read = config.snapshot_repeatable_read || sql.reads_snapshots();
    let durability = sql.durability.unwrap_or(config.durability);
    ClusterConfig { snapshot_repeatable_read, durability, ..config.clone() }
}

/// Like [`write`](super::write), with the profile. A setting that `sql` does not give is a comment, because as a line of a file
/// it would override the profile.
pub fn write_with_sql(config: &ClusterConfig, sql: SqlSettings, source: impl Fn(&str) -> String) -> String {
    let profile = (SQL_PROFILE, format!("\"{}\"", sql.profile.name()));
    let is_given = |key: &str| match key {
        REPEATABLE_READ => sql.has_repeatable_read,
        LOCK_WAIT_TIMEOUT => sql.has_lock_wait_timeout,
        _ => true,
    };
    write_cluster(cluster_settings(&in_effect(config, sql)).into_iter().chain([profile]), is_given, source)
        + &write_nodes(config)
}

impl<'a> Reader<'a> {
    pub(super) fn sql_settings(&mut self, cluster: &Section<'a>) -> SqlSettings {
        let profile = self.value(cluster, SQL_PROFILE, true).and_then(|(value, line)| {
            let profile = value.as_str().and_then(SqlProfile::from_name);
            if profile.is_none() {
                self.fault(line, format!("`{SQL_PROFILE}` is {}; {WANTED}", shown(value)));
            }
            profile
        });
        SqlSettings {
            profile: profile.unwrap_or_default(),
            is_explicit: profile.is_some(),
            has_repeatable_read: self.value(cluster, REPEATABLE_READ, true).is_some(),
            has_lock_wait_timeout: self.value(cluster, LOCK_WAIT_TIMEOUT, true).is_some(),
            ..SqlSettings::default()
        }
    }
}
