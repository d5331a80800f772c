//! The MySQL servers that replicate from this cluster after a cutover. See `docs/internals/binary-log.md`.

use std::{collections::BTreeSet, ops::Range};

use minicbor::{Decode, Encode};

use crate::{
    catalog::{
        CatalogTable, Column, Definitions, Purpose, Table,
        constraint::split_name,
        mysql_replication::{default_bytes, is_logged, set_record},
        schema::ColumnType,
    },
    error::{Error, ErrorCode},
    message::Catalog,
    row::value::ValueRef,
};

/// An empty table that describes the [`WayBacks`]. It exists only while there are any.
pub const WAY_BACK_TABLE: &str = "mysql.replication_way_back";

/// The instants of MySQL's TIMESTAMP type, in microseconds since 1970.
const MYSQL_TIMESTAMPS: Range<i128> = 1_000_000..(1 << 31) * 1_000_000;
/// The stored value of `0000-00-00 00:00:00`.
pub const ZERO_TIMESTAMP: i64 = -719_560 * 86_400_000_000;

/// The databases that a server has.
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
pub enum Databases {
    /// These.
    #[n(0)]
    Only(#[n(0)] BTreeSet<String>),
    /// All others, including those that are created later.
    #[n(1)]
    AllBut(#[n(0)] BTreeSet<String>),
}

/// An old server.
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
pub struct WayBack {
    /// The user as whom it reads the binary log.
    #[n(0)]
    pub user: String,
    /// Whether it is MariaDB.
    #[n(1)]
    pub is_mariadb: bool,
    /// The databases that it replicates.
    #[n(2)]
    pub databases: Databases,
}

/// All old servers, in the order of their cutovers.
#[derive(Clone, PartialEq, Eq, Debug, Default, Encode, Decode)]
pub struct WayBacks(#[n(0)] pub Vec<WayBack>);

impl WayBacks {
    fn described_by(table: Option<&Table>) -> WayBacks {
        table.and_then(default_bytes).and_then(|bytes| minicbor::decode(bytes).ok()).unwrap_or_default()
    }

    /// Those of a catalog.
    pub fn of(catalog: &Catalog) -> WayBacks {
        WayBacks::described_by(catalog.table(WAY_BACK_TABLE))
    }

    /// Replaces those of a catalog. Its `next_table` must be a free ID.
    pub fn store(&self, catalog: &mut Catalog) {
        let bytes = minicbor::to_vec(self).expect("writing to memory cannot fail");
        set_record(catalog, WAY_BACK_TABLE, (!self.0.is_empty()).then_some(bytes));
    }

    /// The one that carries a database.
    pub fn carrier(&self, database: &str) -> Option<&WayBack> {
        self.0.iter().rfind(|way_back| match &way_back.databases {
            Databases::Only(names) => names.contains(database),
            Databases::AllBut(names) => !names.contains(database),
        })
    }

    /// The one that carries the table with this catalog name, or will once that hidden table is published.
    pub fn of_table(&self, name: &str) -> Option<&WayBack> {
        self.carrier(split_name(name).0).filter(|_| is_logged(Purpose::of(name), name))
    }

    /// Whether a rename gives a table to a server that lacks its rows.
    pub fn is_entered_by(&self, old_name: &str, new_name: &str) -> bool {
        self.of_table(new_name).is_some_and(|new| self.carrier(split_name(old_name).0) != Some(new))
    }
}

/// Whether MySQL can store this value of a TIMESTAMP column.
pub fn is_mysql_timestamp(value: &ValueRef<'_>) -> bool {
    value.as_integer().is_none_or(|at| MYSQL_TIMESTAMPS.contains(&at) || at == ZERO_TIMESTAMP.into())
}

/// The TIMESTAMP columns that users see, with their positions.
pub fn timestamp_columns(table: &Table) -> impl Iterator<Item = (u16, &Column)> {
    let is_shown = |column: &Column| column.column_type == ColumnType::Timestamp && !column.is_hidden;
    (0..).zip(&table.columns).filter(move |(_, column)| is_shown(column))
}

/// The error for a value that is not [`is_mysql_timestamp`].
pub fn refused_timestamp(table: &Table, column: &Column) -> Error {
    let text = format!(
        "column `{}` of table `{}` takes only TIMESTAMP values from 1970-01-01 00:00:01 to 2038-01-19 03:14:07 UTC \
         while its database has a way back to MySQL",
        column.name, table.name
    );
    Error::new(ErrorCode::CheckViolated, text)
}

impl Definitions {
    /// The old servers that replicate from this cluster.
    pub fn way_backs(&self) -> WayBacks {
        WayBacks::described_by(self.table(WAY_BACK_TABLE).map(|table| &table.table))
    }

    /// Checks that the way back can carry a table, which had the definition `old`.
    ///
    /// # Errors
    /// If it has a default that MySQL lacks, or has been renamed into a moved database.
    pub fn check_way_back(&self, old: Option<&CatalogTable>, table: &CatalogTable) -> Result<(), Error> {
        let way_backs = self.way_backs();
        if old.is_some_and(|old| old.table == table.table)
            || way_backs.carrier(split_name(&table.name).0).is_none()
        {
            return Ok(());
        }
        let is_shown = |old: &&CatalogTable| !old.purpose.is_hidden();
        if let Some(old) = old.filter(is_shown).filter(|old| way_backs.is_entered_by(&old.name, &table.name))
        {
            let text = format!(
                "cannot rename table `{}` to `{}`, because the way back to MySQL lacks its rows; use ALTER TABLE ... RENAME TO, \
                 which copies them",
                old.name, table.name
            );
            return Err(Error::new(ErrorCode::NotSupported, text));
        }
        for (_, column) in timestamp_columns(table).filter(|_| table.is_logged()) {
            if !column.default.iter().chain(&column.initial).all(is_mysql_timestamp) {
                return Err(refused_timestamp(table, column));
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_latest_server_with_a_database_carries_it() {
        let way_back = |user: &str, databases| WayBack { user: user.into(), is_mariadb: false, databases };
        let mut catalog = Catalog { next_table: 1, ..Catalog::default() };
        WayBacks(vec![
            way_back("whole", Databases::AllBut(["mysql".into(), "local".into()].into())),
            way_back("named", Databases::Only(["shop".into()].into())),
        ])
        .store(&mut catalog);
        let stored = Definitions::from(&catalog).way_backs();
        let users = ["shop.t", "later.t", "local.t"].map(|name| stored.of_table(name).map(|it| &*it.user));
        assert_eq!(users, [Some("named"), Some("whole"), None]);
        assert!(stored.is_entered_by("local.t", "shop.t") && stored.is_entered_by("later.t", "shop.t"));
        assert!(!stored.is_entered_by("shop.t", "local.t") && !stored.is_entered_by("later.t", "new.t"));
        WayBacks::default().store(&mut catalog);
        assert!(catalog.tables.is_empty());
    }
}
