//! The databases that keep the older variant of the default collation.
//!
//! A foreign key or an index lookup needs one collation on both sides. A database that has a column with
//! [`Collation::ContractingAiCi`] therefore uses it for its new columns too.

use std::sync::Arc;

use imbl::OrdMap;
use twofold_proto::{
    catalog::{Table, constraint::split_name},
    format::ClusterVersion,
    row::collation::Collation,
};

/// The databases that have such columns, each with the number of tables that do.
#[derive(Clone, Debug, Default)]
pub struct ContractingDatabases(OrdMap<Arc<str>, usize>);

impl ContractingDatabases {
    pub(crate) fn add(&mut self, table: &Table) {
        if let Some(database) = database_of(table) {
            *self.0.entry(database.into()).or_insert(0) += 1;
        }
    }

    pub(crate) fn remove(&mut self, table: &Table) {
        if let Some((database, tables)) = database_of(table).and_then(|name| self.0.remove_with_key(name))
            && tables > 1
        {
            self.0.insert(database, tables - 1);
        }
    }

    /// Becomes a copy of `other`, in constant time.
    #[inline]
    pub fn follow(&mut self, other: &ContractingDatabases) {
        if !(self.0.is_empty() && other.0.is_empty() || self.0.ptr_eq(&other.0)) {
            self.clone_from(other);
        }
    }

    /// The variant of a collation that a database uses. Without a database, it is the variant that suits any table.
    #[inline]
    pub fn collation_in(
        &self,
        version: ClusterVersion,
        database: Option<&str>,
        collation: Collation,
    ) -> Collation {
        let contracts = version < Collation::AiCi.since()
            || !self.0.is_empty() && database.is_none_or(|name| self.0.contains_key(name));
        if contracts { collation.contracting() } else { collation.as_named() }
    }
}

/// The database of a table that has such a column.
fn database_of(table: &Table) -> Option<&str> {
    let contracts = table.columns.iter().any(|column| column.collation == Collation::ContractingAiCi);
    contracts.then(|| split_name(&table.name).0)
}

#[cfg(test)]
mod tests {
    use twofold_proto::catalog::{Column, schema::ColumnType};

    use super::*;

    #[test]
    fn a_database_contracts_while_one_of_its_tables_does() {
        let (old, new) = (Collation::ContractingAiCi, Collation::AiCi);
        let table = |name: &str, collation| {
            let column = Column { collation, ..Column::new("k", ColumnType::Text { max_chars: 9 }) };
            Table::new(name, vec![column], vec![0])
        };
        let used = |databases: &ContractingDatabases| {
            [Some("a"), Some("b"), None].map(|name| databases.collation_in(ClusterVersion::V25, name, new))
        };
        let mut databases = ContractingDatabases::default();
        assert_eq!(databases.collation_in(ClusterVersion::V24, Some("a"), new), old);
        [table("a.t", old), table("a.u", old), table("b.t", new)]
            .iter()
            .for_each(|table| databases.add(table));
        assert_eq!(used(&databases), [old, new, old]);
        databases.remove(&table("a.t", old));
        assert_eq!(used(&databases), [old, new, old]);
        databases.remove(&table("a.u", old));
        assert_eq!(used(&databases), [new; 3]);
    }
}
