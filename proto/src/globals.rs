//! The values of SET GLOBAL. A standby and a full restore inherit them. Requires cluster version 25.

use std::collections::BTreeMap;

use minicbor::{Decode, Encode};

use crate::Durability;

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
    /// Whether none has been set.
    pub fn is_empty(&self) -> bool {
        *self == Globals::default()
    }
}
