//! The predecessors of [`SystemTable`].

use twofold_expr::compat::{expression::Expr, released::Released};

use crate::{
    expression::Context,
    information::{View, performance::Performance},
    name::TableName,
    session::OWN_DATABASE,
    system::{System, table::SystemTable},
};

#[deprecated(note = "cannot distinguish all tables")]
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum SystemSource {
    Information(View),
    Cluster(System),
}

/// A table that the released type lacks appears as the nearest one that it has.
impl Released for SystemSource {
    type Current = SystemTable;

    fn of(table: &SystemTable) -> SystemSource {
        match *table {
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

    fn current(&self) -> SystemTable {
        match *self {
            SystemSource::Information(view) => SystemTable::Information(view),
            SystemSource::Cluster(system) => SystemTable::Cluster(system),
        }
    }
}

impl View {
    /// A test of table names that is true at least where `filter` can hold.
    #[deprecated(note = "takes the released view of an expression")]
    pub fn name_filter<'f>(
        self,
        filter: Option<&'f Expr>,
        context: &'f Context<'_>,
    ) -> impl Fn(&TableName) -> bool + 'f {
        let filter = filter.map(Expr::current);
        move |name| self.wanted_names(filter.as_ref(), context)(name)
    }
}

impl System {
    /// By its name, in whatever case.
    #[deprecated(note = "cannot distinguish all tables")]
    pub fn from_name(name: &str) -> Option<System> {
        match SystemSource::of(&SystemTable::named(&TableName {
            database: OWN_DATABASE.into(),
            table: name.into(),
        })?) {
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
