//! The values of SET GLOBAL. A standby and a full restore inherit them. Requires cluster version 25.

use std::collections::BTreeMap;

use minicbor::{Decode, Encode};

use crate::Durability;

const TIME_ZONE: &str = "time_zone";

/// The global variables that have been set.
#[derive(Clone, PartialEq, Eq, Debug, Default, Encode, Decode)]
pub struct Globals {
    /// Overrides [`ClusterConfig::durability`](crate::config::ClusterConfig::durability).
    #[n(0)]
    pub durability: Option<Durability>,
    /// The initial values of SQL's session variables, by name, as `SELECT @@name` shows them.
    #[n(1)]
    pub variables: BTreeMap<String, String>,
}

impl Globals {
    /// The name or offset of the global `time_zone`, which also applies to the defaults and triggers of row operations, and to TTL.
    pub fn time_zone(&self) -> Option<&str> {
        self.variables.get(TIME_ZONE).map(String::as_str)
    }

    /// Those that affect row operations.
    pub(crate) fn for_row_operations(&self) -> Globals {
        let zone = self.time_zone().map(|zone| (TIME_ZONE.into(), zone.into()));
        Globals { durability: self.durability, variables: zone.into_iter().collect() }
    }

    /// Whether none has been set.
    pub fn is_empty(&self) -> bool {
        *self == Globals::default()
    }
}
