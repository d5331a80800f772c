//! The options STORAGE and DURABILITY of CREATE TABLE and ALTER TABLE. See `docs/reference/disk-tables.md`.

use twofold_expr::error::SqlError;
use twofold_proto::{
    catalog::{Purpose, Table, disk_table::Storage},
    format::ClusterVersion,
};
use twofold_sql_accounts::name::TableName;
use twofold_sql_syntax::{alter::Clause, ast};

use crate::{Binder, TableAlteration, refuse};

impl Binder<'_> {
    /// Checks the storage of a new or altered table. It must satisfy the STORAGE attributes of the column `definitions`.
    pub(super) fn check_storage<'d>(
        &self,
        table: &Table,
        definitions: impl IntoIterator<Item = &'d ast::ColumnDef>,
    ) -> Result<(), SqlError> {
        refuse([(table.is_on_disk() && table.is_cache(), "eviction (EVICT_LRU) from a disk table")])?;
        for definition in definitions {
            let name = &definition.name;
            let conflict = match column_storage(definition) {
                Some(Storage::Disk) if !table.is_on_disk() => {
                    format!("STORAGE DISK for column `{name}` of a memory table: specify it for the table")
                }
                Some(Storage::Memory)
                    if table.column_index(name).is_some_and(|at| !table.is_resident(at)) =>
                {
                    format!("STORAGE MEMORY for the unindexed column `{name}` of a disk table")
                }
                _ => continue,
            };
            return Err(SqlError::not_supported(conflict));
        }
        Ok(())
    }

    /// Checks that the cluster can store a table's durability.
    pub(super) fn check_durability(&self, table: &Table) -> Result<(), SqlError> {
        let version = self.session.cluster_version;
        if table.durability.is_some() && version < ClusterVersion::V25 {
            return Err(version.unsupported("a table's DURABILITY", ClusterVersion::V25).into());
        }
        Ok(())
    }

    /// If `clauses` set the storage or durability of a Redis database: the same change of its pages, which needs no further privilege.
    pub(super) fn alter_redis_pages(
        &self,
        heads: &Table,
        clauses: &[Clause],
    ) -> Result<Option<Box<TableAlteration>>, SqlError> {
        let is_shared = |clause: &Clause| {
            matches!(clause, Clause::Option(ast::TableOption::Storage(_) | ast::TableOption::Durability(_)))
        };
        let pages = heads.redis_pages().filter(|_| clauses.iter().any(is_shared));
        let Some(pages) = pages.filter(|name| (self.tables)(name).is_some()) else { return Ok(None) };
        let applies =
            |clause: &&Clause| is_shared(clause) || matches!(clause, Clause::Algorithm(_) | Clause::Lock(_));
        let clauses: Vec<Clause> = clauses.iter().filter(applies).cloned().collect();
        Ok(Some(Box::new(self.alteration(TableName::from_catalog(&pages), &clauses)?)))
    }
}

/// Refuses a durability for the pages of a Redis database alone, because commands follow that of its keys.
pub(super) fn check_pages_follow(table: &Table, clauses: &[Clause]) -> Result<(), SqlError> {
    refuse([(
        table.purpose() == Purpose::RedisPages
            && clauses.iter().any(|clause| matches!(clause, Clause::Option(ast::TableOption::Durability(_)))),
        "DURABILITY for the pages of a Redis database: specify it for `redis.dbN`",
    )])
}

/// The storage that a column's definition specifies.
fn column_storage(definition: &ast::ColumnDef) -> Option<Storage> {
    definition.attributes.iter().rev().find_map(|attribute| match attribute {
        ast::Attribute::Storage(storage) => Some(*storage),
        _ => None,
    })
}
