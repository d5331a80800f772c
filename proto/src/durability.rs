//! When a commit is acknowledged.
//!
//! A *choice* is an `Option<Durability>`. The choice of a request or session wins, then that of the API node for the protocol, then
//! [`Table::durability`](crate::catalog::Table::durability), then the cluster's:
//! [`Globals::durability`](crate::catalog::globals::Globals::durability) or else [`ClusterConfig::durability`](crate::config::ClusterConfig::durability).

use std::{fmt, str::FromStr};

use minicbor::{Decode, Encode};

/// When a commit is acknowledged. The stronger level is the greater.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default, Encode, Decode)]
#[cbor(index_only)]
pub enum Durability {
    /// Once every replica has it in memory. It is lost if a whole node group fails before the next flush.
    #[n(0)]
    Memory,
    /// Once every replica has it on disk.
    #[default]
    #[n(1)]
    Disk,
}

impl Durability {
    /// Its name in settings, options and HTTP parameters.
    pub fn name(self) -> &'static str {
        match self {
            Durability::Memory => "memory",
            Durability::Disk => "disk",
        }
    }

    /// Its name in SQL.
    pub fn keyword(self) -> &'static str {
        match self {
            Durability::Memory => "MEMORY",
            Durability::Disk => "DISK",
        }
    }

    /// Whether it is [`Durability::Disk`].
    pub fn is_disk(&self) -> bool {
        *self == Durability::Disk
    }
}

impl fmt::Display for Durability {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

/// Accepts either name, whatever the case of its letters.
impl FromStr for Durability {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Durability, &'static str> {
        let mut levels = [Durability::Memory, Durability::Disk].into_iter();
        levels
            .find(|level| level.name().eq_ignore_ascii_case(text))
            .ok_or("it must be \"disk\" or \"memory\"")
    }
}
