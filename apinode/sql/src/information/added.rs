//! The tables of `information_schema`, `performance_schema` and `mysql` that have no [`View`] of their own.
//!
//! The released enums that name a plan's sources cannot grow. Each of these tables is therefore planned as another view, its
//! *carrier*, and is recognized by its number of columns. One whose carrier is always empty has no rows and needs no more code.

use super::{
    DATABASE, View, layout,
    performance::{self, Performance},
};
use crate::{bind::TableName, types::SqlType};

#[derive(PartialEq, Debug)]
pub(crate) struct Added {
    database: &'static str,
    pub name: &'static str,
    pub carrier: View,
    /// As in [`layout::ALL`].
    columns: &'static str,
}

pub(crate) const GLOBAL_STATUS: Added = Added {
    database: performance::DATABASE,
    name: "global_status",
    carrier: View::Performance(Performance::Digests),
    columns: "VARIABLE_NAME VARIABLE_VALUE:value",
};

pub(crate) const TIME_ZONE_NAME: Added = Added {
    database: "mysql",
    name: "time_zone_name",
    carrier: View::TablesPriv,
    columns: "Name Time_zone_id:count",
};

const ALL: &[Added] = &[
    GLOBAL_STATUS,
    TIME_ZONE_NAME,
    // There are no compressed pages.
    Added {
        database: DATABASE,
        name: "INNODB_CMP",
        carrier: View::Plugins,
        columns: "page_size:int compress_ops:int compress_ops_ok:int compress_time:int uncompress_ops:int \
                  uncompress_time:int",
    },
    Added {
        database: DATABASE,
        name: "INNODB_CMPMEM",
        carrier: View::Plugins,
        columns: "page_size:int buffer_pool_instance:int pages_used:int pages_free:int relocation_ops:bigint \
                  relocation_time:int",
    },
];

impl Added {
    /// The table with this name. Case matters only outside `information_schema`.
    pub fn named(name: &TableName) -> Option<&'static Added> {
        ALL.iter().find(|table| match table.database {
            DATABASE => {
                name.database.eq_ignore_ascii_case(DATABASE) && name.table.eq_ignore_ascii_case(table.name)
            }
            database => name.database == database && name.table == table.name,
        })
    }

    /// Those of `information_schema`.
    pub fn listed() -> impl Iterator<Item = &'static Added> {
        ALL.iter().filter(|table| table.database == DATABASE)
    }

    pub fn columns(&self) -> Vec<(String, SqlType)> {
        self.columns
            .split(' ')
            .map(layout::column)
            .map(|(name, sql_type)| (name.to_owned(), sql_type))
            .collect()
    }

    /// Whether a source of this view with `width` columns is this table.
    pub fn is_source(&self, view: View, width: usize) -> bool {
        view == self.carrier && width == self.columns.split(' ').count()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_other_table_is_taken_for_one_with_rows() {
        for table in ALL.iter().filter(|table| !table.carrier.is_empty()) {
            assert!(!table.is_source(table.carrier, table.carrier.columns().len()), "{}", table.name);
            let alike = ALL.iter().filter(|other| table.is_source(other.carrier, other.columns().len()));
            assert_eq!(alike.collect::<Vec<_>>(), [table]);
        }
    }
}
