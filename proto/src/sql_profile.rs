//! The cluster setting `sql_profile`.

/// A set of defaults for SQL sessions.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
#[non_exhaustive]
pub enum SqlProfile {
    /// Twofold's own defaults, which apply unless a profile is set.
    #[default]
    Twofold,
    /// The behavior of MySQL with InnoDB. Requires cluster version 14.
    Innodb,
}
