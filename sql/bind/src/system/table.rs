//! Names every table whose rows the API node computes: in `information_schema`, `performance_schema`, `mysql`, `sys` and `twofold`.

use twofold_expr::types::SqlType;
use twofold_sql_accounts::name::{OWN_DATABASE, TableName};

use super::{NUMBER, System, TEXT, lock_waits, owned};
use crate::{
    information::{
        DATABASE, View, layout,
        performance::{self, Performance},
    },
    session::SYSTEM_DATABASE,
};

/// A table whose rows the API node computes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum SystemTable {
    /// One of MySQL's tables about definitions and sessions.
    Information(View),
    /// A report on the cluster.
    Cluster(System),
    /// The memory accounts of this API node.
    ApiMemory,
    /// The transactions that wait for row locks, and those that block them.
    LockWaits,
    /// The status variables of this API node.
    GlobalStatus,
    /// The known time zones.
    TimeZoneNames,
    /// InnoDB's page compression, which monitors read. It has no rows.
    Compression,
    /// Likewise, the memory of compressed pages.
    CompressionMemory,
}

/// The database and name of each table that is neither a [`View`] nor a [`System`]. A table's first entry is its own name.
const NAMES: [(&str, &str, SystemTable); 8] = [
    (OWN_DATABASE, "api_memory", SystemTable::ApiMemory),
    (OWN_DATABASE, "lock_waits", SystemTable::LockWaits),
    ("sys", "innodb_lock_waits", SystemTable::LockWaits),
    ("sys", "x$innodb_lock_waits", SystemTable::LockWaits),
    (performance::DATABASE, "global_status", SystemTable::GlobalStatus),
    (SYSTEM_DATABASE, "time_zone_name", SystemTable::TimeZoneNames),
    (DATABASE, "INNODB_CMP", SystemTable::Compression),
    (DATABASE, "INNODB_CMPMEM", SystemTable::CompressionMemory),
];

const API_MEMORY_COLUMNS: &[(&str, SqlType)] = &[
    ("node_id", NUMBER),
    ("level", TEXT),
    ("user", TEXT),
    ("protocol", TEXT),
    ("connection_id", NUMBER),
    ("host", TEXT),
    ("state", TEXT),
    ("purpose", TEXT),
    ("bytes", NUMBER),
    ("limit_bytes", NUMBER),
];

impl SystemTable {
    /// The table with this name. The case of a table's name does not matter in `information_schema` and `twofold`.
    pub fn named(name: &TableName) -> Option<SystemTable> {
        let database = if name.database.eq_ignore_ascii_case(DATABASE) { DATABASE } else { &*name.database };
        let is_named = |known: &str| match database {
            DATABASE | OWN_DATABASE => known.eq_ignore_ascii_case(&name.table),
            _ => known == name.table,
        };
        if let Some((.., table)) = NAMES.iter().find(|(own, known, _)| *own == database && is_named(known)) {
            return Some(*table);
        }
        match database {
            DATABASE => View::from_name(&name.table).map(SystemTable::Information),
            OWN_DATABASE => {
                super::ALL.iter().find(|(known, _)| is_named(known)).map(|(_, it)| SystemTable::Cluster(*it))
            }
            SYSTEM_DATABASE => View::grant_table(&name.table).map(SystemTable::Information),
            _ => Performance::named(name).map(|table| SystemTable::Information(View::Performance(table))),
        }
    }

    /// The tables of `information_schema` or `twofold`, by ascending name.
    pub fn listed(database: &str) -> Vec<(&'static str, SystemTable)> {
        let own = NAMES.iter().filter(|(own, ..)| *own == database);
        let mut tables: Vec<_> = own.map(|(_, name, table)| (*name, *table)).collect();
        match database {
            DATABASE => tables
                .extend(layout::ALL.iter().map(|(name, view, _)| (*name, SystemTable::Information(*view)))),
            OWN_DATABASE => {
                tables.extend(super::ALL.map(|(name, system)| (name, SystemTable::Cluster(system))))
            }
            _ => {}
        }
        tables.sort_unstable_by_key(|(name, _)| *name);
        tables
    }

    pub(crate) fn database(self) -> &'static str {
        match self {
            SystemTable::Information(View::Performance(_)) => performance::DATABASE,
            SystemTable::Information(view) if layout::GRANT_TABLES.iter().any(|(_, own, _)| *own == view) => {
                SYSTEM_DATABASE
            }
            SystemTable::Information(_) => DATABASE,
            SystemTable::Cluster(_) => OWN_DATABASE,
            _ => NAMES.iter().find(|(.., table)| *table == self).map_or(DATABASE, |(database, ..)| database),
        }
    }

    /// Whether it imitates a table of MySQL, and so has MySQL's collations.
    pub fn is_from_mysql(self) -> bool {
        self.database() != OWN_DATABASE
    }

    /// Whether it never has a row.
    pub(crate) fn is_empty(self) -> bool {
        match self {
            SystemTable::Information(view) => view.is_empty(),
            other => matches!(other, SystemTable::Compression | SystemTable::CompressionMemory),
        }
    }

    /// Whether it checks the reader's privileges itself, or shows each reader only some rows, and so needs no SELECT privilege.
    pub(crate) fn is_public(self) -> bool {
        matches!(
            self,
            SystemTable::ApiMemory
                | SystemTable::LockWaits
                | SystemTable::GlobalStatus
                | SystemTable::Information(View::Performance(_))
                | SystemTable::Cluster(System::Tables | System::Fragments | System::DiskUsage)
        )
    }

    /// The names and types of its columns.
    pub(crate) fn columns(self) -> Vec<(String, SqlType)> {
        let described =
            |columns: &'static str| owned(&Vec::from_iter(columns.split(' ').map(layout::column)));
        match self {
            SystemTable::Information(view) => view.columns(),
            SystemTable::Cluster(system) => system.columns(),
            SystemTable::ApiMemory => owned(API_MEMORY_COLUMNS),
            SystemTable::LockWaits => owned(lock_waits::COLUMNS),
            SystemTable::GlobalStatus => described("VARIABLE_NAME VARIABLE_VALUE:value"),
            SystemTable::TimeZoneNames => described("Name Time_zone_id:count"),
            SystemTable::Compression => described(
                "page_size:int compress_ops:int compress_ops_ok:int compress_time:int uncompress_ops:int uncompress_time:int",
            ),
            SystemTable::CompressionMemory => described(
                "page_size:int buffer_pool_instance:int pages_used:int pages_free:int relocation_ops:bigint relocation_time:int",
            ),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_listed_table_is_found_by_its_name() {
        for database in [DATABASE, OWN_DATABASE] {
            for (name, table) in SystemTable::listed(database) {
                let name = TableName { database: database.into(), table: name.to_uppercase() };
                assert_eq!((SystemTable::named(&name), table.database()), (Some(table), database), "{name}");
                assert!(!table.columns().is_empty(), "{name}");
            }
        }
    }
}
