//! The predecessors of [`SystemTable`].

use crate::{
    information::{View, performance::Performance},
    name::TableName,
    plan::operators::SystemSource,
    session::OWN_DATABASE,
    system::{System, table::SystemTable},
};

/// A table that the released type lacks appears as the nearest one that it has.
impl From<SystemTable> for SystemSource {
    fn from(table: SystemTable) -> SystemSource {
        match table {
            SystemTable::Information(view) => SystemSource::Information(view),
            SystemTable::Cluster(system) => SystemSource::Cluster(system),
            SystemTable::ApiMemory => SystemSource::Cluster(System::Connections),
            SystemTable::LockWaits => SystemSource::Cluster(System::Locks),
            SystemTable::GlobalStatus => SystemSource::Information(View::Performance(Performance::Status)),
            SystemTable::TimeZoneNames => SystemSource::Information(View::TablesPriv),
            SystemTable::Compression | SystemTable::CompressionMemory => {
                SystemSource::Information(View::Plugins)
            }
        }
    }
}

impl From<SystemSource> for SystemTable {
    fn from(source: SystemSource) -> SystemTable {
        match source {
            SystemSource::Information(view) => SystemTable::Information(view),
            SystemSource::Cluster(system) => SystemTable::Cluster(system),
        }
    }
}

impl System {
    /// By its name, in whatever case.
    #[deprecated(note = "cannot distinguish all tables")]
    pub fn from_name(name: &str) -> Option<System> {
        match SystemTable::named(&TableName { database: OWN_DATABASE.into(), table: name.into() })?.into() {
            SystemSource::Cluster(system) => Some(system),
            SystemSource::Information(_) => None,
        }
    }

    /// All names, ascending.
    #[deprecated(note = "cannot distinguish all tables")]
    pub fn names() -> impl Iterator<Item = &'static str> {
        SystemTable::listed(OWN_DATABASE).into_iter().map(|(name, _)| name)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_name_has_a_released_table() {
        assert!(System::names().is_sorted() && System::names().all(|name| System::from_name(name).is_some()));
        assert_eq!(System::from_name("LOCK_WAITS"), Some(System::Locks));
    }
}
