//! A cluster's role in replication between clusters. See `docs/operating/replication.md`.

use std::collections::BTreeMap;

use minicbor::{Decode, Encode};

use crate::{
    catalog::{
        Column, Definitions, Purpose, Table,
        schema::{ColumnType, Schema},
    },
    error::{Error, ErrorCode},
    ids::TableId,
    message::Catalog,
    operation::result::Refusal,
    row::{
        RowRef, encode_body,
        value::{Value, ValueRef},
    },
    time::ClusterTime,
    wire::Malformed,
};

/// Active-active sites are numbered from 1 to this.
pub const SITES_MAX: u8 = 8;
/// The owner in the names of a standby's copies of hidden tables, and of the tables that it is still loading.
pub const STANDBY_OWNER: u64 = 0;
/// Holds the AUTO_INCREMENT counters, by table ID.
pub const COUNTERS_TABLE: &str = "mysql.auto_increment";

/// The replication state that data nodes and management nodes enforce.
#[derive(Clone, PartialEq, Eq, Debug, Default, Encode, Decode)]
pub struct Replication {
    /// Set while the cluster is a read-only standby.
    #[n(0)]
    pub standby: Option<Standby>,
    /// The cluster's number among active-active sites; 0 if it has none.
    #[n(1)]
    pub site: u8,
    /// How long tombstones outlast their replication. A transaction must commit within half of this after it has stamped a row.
    #[n(2)]
    pub grace_ms: u64,
    /// The active-active tables.
    #[n(3)]
    pub active: BTreeMap<TableId, ActiveTable>,
}

/// How a standby's catalog relates to its source's.
#[derive(Clone, PartialEq, Eq, Debug, Default, Encode, Decode)]
pub struct Standby {
    /// Appliers of an earlier generation must not change the catalog.
    #[n(0)]
    pub generation: u64,
    /// The version of the source's catalog that it mirrors.
    #[n(1)]
    pub source_version: u64,
    /// The local ID of each of the source's tables and indexes.
    #[n(2)]
    pub ids: BTreeMap<u32, u32>,
}

/// A table that every site can write.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Encode, Decode)]
pub struct ActiveTable {
    /// Its [`stamps_table`].
    #[n(0)]
    pub stamps: TableId,
    /// Set once no transaction can commit a write without a stamp. Only then is the table replicated.
    #[n(1)]
    pub is_ready: bool,
}

/// How replication affects a table's writes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Role {
    /// It does not.
    Ordinary,
    /// Only verbatim writes are allowed.
    ReadOnly,
    /// Each write stores a stamp.
    Active {
        /// See [`ActiveTable::stamps`].
        stamps: TableId,
        /// See [`Replication::site`].
        site: u8,
        /// See [`Replication::grace_ms`].
        grace_ms: u64,
    },
}

/// The error for changing `what` on a standby.
pub fn read_only(what: &str) -> Error {
    Error::new(ErrorCode::ReadOnly, format!("cannot change {what}: this cluster is a read-only standby"))
}

impl Replication {
    /// Whether only replication may change a table with this purpose. A standby's own temporary tables stay writable.
    pub(crate) fn is_read_only(&self, purpose: Purpose) -> bool {
        self.standby.is_some()
            && match purpose {
                Purpose::ClusterLocal => false,
                Purpose::Hidden { owner, .. } => owner == STANDBY_OWNER,
                Purpose::User
                | Purpose::RedisKeys
                | Purpose::RedisPages
                | Purpose::RedisInternal
                | Purpose::IndexEntries => true,
            }
    }

    pub(crate) fn role(&self, id: TableId, is_read_only: bool) -> Role {
        match self.active.get(&id) {
            Some(active) => Role::Active { stamps: active.stamps, site: self.site, grace_ms: self.grace_ms },
            None if is_read_only => Role::ReadOnly,
            None => Role::Ordinary,
        }
    }
}

impl Catalog {
    /// Whether only replication may change the table with this name. A standby's own temporary tables stay writable.
    pub fn is_read_only(&self, name: &str) -> bool {
        self.replication.is_read_only(Purpose::of(name))
    }

    /// The role of a table. Internal tables are ordinary.
    pub fn role(&self, id: TableId) -> Role {
        self.replication.role(id, self.table_by_id(id).is_some_and(|table| self.is_read_only(&table.name)))
    }

    /// The reason why a table cannot converge row by row, if any.
    pub fn obstacle_to_convergence(&self, table: &Table) -> Option<&'static str> {
        let mut catalog = Definitions::default();
        let children = self.tables.iter().filter(|child| {
            self.constraints
                .get(&child.id)
                .is_some_and(|it| it.foreign_keys.iter().any(|key| key.parent == table.name))
        });
        children.chain([table]).for_each(|table| catalog.insert(self.entry(table)));
        catalog.obstacle_to_convergence(catalog.table_by_id(table.id)?)
    }
}

/// Orders the versions of a row across sites: 44 bits of cluster time, a 16-bit counter and 4 bits for the site.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub struct Stamp(pub u64);

impl Stamp {
    /// The stamp of a row that has not been written since its table became active-active.
    pub const NONE: Stamp = Stamp(0);

    /// The stamp of a write that replaces this version. It is greater even if the site's clock is behind.
    #[must_use]
    pub fn next(self, now: ClusterTime, site: u8) -> Stamp {
        Stamp((now.0 << 20).max((self.0 | 0xf).saturating_add(1)) | u64::from(site))
    }

    /// The time of the write.
    pub fn time(self) -> ClusterTime {
        ClusterTime(self.0 >> 20)
    }

    /// The site of the write.
    pub fn site(self) -> u8 {
        (self.0 & 0xf) as u8
    }

    /// The stamp in a row of a [`stamps_table`].
    pub fn of(row: &RowRef<'_>) -> Result<Stamp, Malformed> {
        match row.get(stamp_columns(row.schema()).0)? {
            ValueRef::UInt(stamp) => Ok(Stamp(stamp)),
            _ => Err(Malformed("stamp")),
        }
    }

    /// The body of a row of `stamps`. `expiry` is that of the stamped row, or `None` if it is deleted.
    ///
    /// # Errors
    /// If `key` does not fit the table.
    pub fn body(
        self,
        stamps: &Schema,
        mut key: Vec<Value>,
        expiry: Option<ClusterTime>,
    ) -> Result<Vec<u8>, Refusal> {
        let ends = match expiry {
            Some(ClusterTime(0)) => u64::MAX,
            expiry => expiry.unwrap_or_default().max(self.time()).0,
        };
        key.extend([Value::UInt(self.0), Value::UInt(ends)]);
        let mut body = Vec::new();
        encode_body(stamps, &key, &mut body).map(|()| body)
    }
}

/// The internal table with the stamp of each written row of `table`. A stamp has its row's key, partition and tag. It outlives a
/// deleted row as its tombstone.
pub fn stamps_table(table: &Table, id: TableId) -> Table {
    let key = table.primary_key.iter().map(|&column| table.columns[usize::from(column)].clone());
    let key = key.enumerate().map(|(position, column)| Column { name: format!("key {position}"), ..column });
    let columns = key.chain(["stamp", "ends"].map(|name| Column::new(name, ColumnType::U64))).collect();
    let positions = || 0..table.primary_key.len() as u16;
    let is_distributed = |&at: &u16| table.distribution_key.contains(&table.primary_key[usize::from(at)]);
    Table {
        id,
        distribution_key: positions().filter(is_distributed).collect(),
        ..Table::new(format!("replication stamps number {id}"), columns, positions().collect())
    }
}

/// The columns of a [`stamps_table`] that hold the stamp, and the cluster time from which the row is deleted or expired.
pub fn stamp_columns(stamps: &Table) -> (u16, u16) {
    let first = stamps.primary_key.len() as u16;
    (first, first + 1)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::row::{collation::Collation, encode_row, key::distribution_hash};

    #[test]
    fn stamps_grow_despite_a_slow_clock() {
        let fast = Stamp::NONE.next(ClusterTime(5_000), SITES_MAX);
        let slow = fast.next(ClusterTime(1_000), 1);
        assert!(slow > fast);
        assert_eq!((slow.time(), slow.site()), (ClusterTime(5_000), 1));
    }

    #[test]
    fn a_stamp_has_the_key_and_hash_of_its_row() {
        let name = Column::new("stamp", ColumnType::Text { max_chars: 9 }).with_collation(Collation::AiCi);
        let columns = vec![Column::new("a", ColumnType::I32), Column::new("b", ColumnType::Bool), name];
        let table = Table { distribution_key: vec![0], ..Table::new("t", columns, vec![2, 0]) };
        let [stamps, rows] =
            [stamps_table(&table, TableId(9)), table].map(|table| Schema::new(table).unwrap());
        let (key, _) = encode_row(&rows, &[Value::Int(4), Value::Bool(true), "Ab".into()]).unwrap();
        let body = Stamp(77).body(&stamps, vec!["Ab".into(), Value::Int(4)], None).unwrap();
        assert_eq!(Stamp::of(&crate::row::check_row(&stamps, 1, &key, &body).unwrap()), Ok(Stamp(77)));
        assert_eq!(distribution_hash(&stamps, &key), distribution_hash(&rows, &key));
    }
}
