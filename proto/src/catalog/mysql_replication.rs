//! The catalog's part in replication from and to MySQL. See `docs/internals/binary-log.md`.
//!
//! As with the SQL settings, the values are the column defaults of tables, because [`Catalog`] has no fields for them.

use std::collections::BTreeSet;

use crate::{
    catalog::{Column, Definitions, Purpose, Table, constraint::split_name, schema::ColumnType},
    error::{Error, ErrorCode},
    ids::{Epoch, TableId},
    message::Catalog,
    row::value::Value,
};

/// An empty table that names the databases which only the link from MySQL may write. It exists only while there are any.
pub const TARGETS_TABLE: &str = "mysql.replication_targets";
/// Holds the state of the binary log. It exists only while the log is enabled.
pub const LOG_TABLE: &str = "mysql.replication_binlog";
/// Holds the events of the binary log.
pub const LOG_DATA_TABLE: &str = "mysql.replication_binlog_data";
/// For each rebuilt table, the old column from which each of its columns was copied.
pub const REBUILDS_TABLE: &str = "mysql.replication_rebuilds";
/// Holds the databases that were created.
pub const DATABASES_TABLE: &str = "mysql.databases";
/// The binary log omits the [hidden](crate::catalog::hidden) tables whose numbers are at least this.
pub const UNLOGGED_NUMBERS: u64 = 1 << 40;

const RECORD_BYTES_MAX: u32 = 1 << 20;
/// No name of a database contains it.
const SEPARATOR: u8 = 0;

/// Identifies an enabled binary log.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct BinaryLog {
    /// The UUID of its GTIDs, which is random.
    pub uuid: u128,
    /// The ID of [`LOG_TABLE`]. Tables with lower IDs existed before the log.
    pub table: TableId,
}

impl BinaryLog {
    /// The log that a [`LOG_TABLE`] describes.
    pub fn of(table: &Table) -> Option<BinaryLog> {
        let uuid = u128::from_be_bytes(default_bytes(table)?.try_into().ok()?);
        Some(BinaryLog { uuid, table: table.id })
    }

    /// `server_id`, which is the same on all API nodes, and above the small numbers that operators choose.
    pub fn server_id(self) -> u32 {
        self.uuid as u32 & 0x3fff_ffff | 0x4000_0000
    }

    /// `server_uuid`.
    pub fn uuid_text(self) -> String {
        uuid_text(self.uuid)
    }

    /// The text of the GTID set with the transactions from 1 to `last`.
    pub fn gtids_through(self, last: u64) -> String {
        match last {
            0 => String::new(),
            1 => format!("{}:1", self.uuid_text()),
            _ => format!("{}:1-{last}", self.uuid_text()),
        }
    }
}

/// The usual text form of a UUID.
pub fn uuid_text(uuid: u128) -> String {
    let digits = format!("{uuid:032x}");
    [0..8, 8..12, 12..16, 16..20, 20..32].map(|part| &digits[part]).join("-")
}

/// Selects a position in the binary log.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum LogPoint {
    /// Its present end, which can lack the latest commits.
    End,
    /// After every commit that has been acknowledged.
    Acknowledged,
    /// After exactly the commits up to this epoch.
    Epoch(Epoch),
}

/// A position in the binary log.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct LogStatus {
    /// The name of its file.
    pub file: String,
    /// Its offset in that file.
    pub offset: u64,
    /// The number of the last transaction before it.
    pub executed: u64,
    /// The number of the last transaction that the log no longer has.
    pub purged: u64,
    /// The names and sizes of the log's files.
    pub files: Vec<(String, u64)>,
}

/// Whether the binary log needs the changes of the table with this purpose and catalog name.
pub fn is_logged(purpose: Purpose, name: &str) -> bool {
    match purpose {
        _ if split_name(name).0 == "mysql" => name == DATABASES_TABLE,
        Purpose::Hidden { is_logged, .. } => is_logged,
        Purpose::User | Purpose::RedisKeys | Purpose::RedisPages => true,
        Purpose::ClusterLocal | Purpose::RedisInternal | Purpose::IndexEntries => false,
    }
}

impl Table {
    /// See [`is_logged`].
    pub fn is_logged(&self) -> bool {
        is_logged(self.purpose(), &self.name)
    }
}

/// The error for changing `what` in a database that follows a MySQL server.
pub(crate) fn refused_as_target(what: &str) -> Error {
    let text = format!("cannot change {what}: its database is read-only until `twofold mysql cutover`");
    Error::new(ErrorCode::ReadOnly, text)
}

pub(crate) fn default_bytes(table: &Table) -> Option<&[u8]> {
    match &table.columns.get(1)?.default {
        Some(Value::Binary(bytes)) => Some(bytes),
        _ => None,
    }
}

fn names(targets: &[u8]) -> impl Iterator<Item = &[u8]> {
    targets.split(|&byte| byte == SEPARATOR)
}

impl Definitions {
    /// The binary log, if it is enabled.
    pub fn binary_log(&self) -> Option<BinaryLog> {
        BinaryLog::of(&self.table(LOG_TABLE)?.table)
    }

    pub(crate) fn link_targets(&self) -> Option<&[u8]> {
        default_bytes(&self.table(TARGETS_TABLE)?.table)
    }

    /// Whether only the link from MySQL may write the tables of a database.
    pub fn is_link_target(&self, database: &str) -> bool {
        self.link_targets().is_some_and(|targets| names(targets).any(|name| name == database.as_bytes()))
    }
}

/// The databases that only the link from MySQL may write.
pub fn targets(catalog: &Catalog) -> BTreeSet<String> {
    let stored = catalog.table(TARGETS_TABLE).and_then(default_bytes);
    stored.into_iter().flat_map(names).map(|name| String::from_utf8_lossy(name).into()).collect()
}

/// Replaces the [`targets`] of a catalog. Its `next_table` must be a free ID.
pub fn set_targets(catalog: &mut Catalog, databases: &BTreeSet<String>) {
    let list = databases.iter().map(String::as_bytes).collect::<Vec<_>>().join(&SEPARATOR);
    set_record(catalog, TARGETS_TABLE, (!databases.is_empty()).then_some(list));
}

/// Replaces or removes the empty table with this name, whose column default is `value`.
pub(crate) fn set_record(catalog: &mut Catalog, name: &str, value: Option<Vec<u8>>) {
    if catalog.table(name).and_then(default_bytes) == value.as_deref() {
        return;
    }
    if let Some(old) = catalog.table(name) {
        catalog.remove(old.id);
    }
    let Some(value) = value else { return };
    let columns = vec![
        Column::new("id", ColumnType::U8),
        Column::new("databases", ColumnType::Binary { max_bytes: RECORD_BYTES_MAX })
            .with_default(Value::Binary(value.into())),
    ];
    catalog.tables.push(Table { id: TableId(catalog.next_table), ..Table::new(name, columns, vec![0]) });
    catalog.next_table += 1;
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::catalog::hidden::hidden_name;

    #[test]
    fn only_the_named_databases_are_targets() {
        let mut catalog = Catalog { next_table: 1, ..Catalog::default() };
        set_targets(&mut catalog, &["shop".into(), "größe".into()].into());
        let definitions = Definitions::from(&catalog);
        let found = ["shop", "größe", "Shop", "sho", ""].map(|name| definitions.is_link_target(name));
        assert_eq!(found, [true, true, false, false, false]);
        set_targets(&mut catalog, &BTreeSet::new());
        assert!(catalog.tables.is_empty());
    }

    #[test]
    fn the_log_has_the_tables_of_users_and_those_that_will_be_published() {
        let [filled, temporary] =
            [7, UNLOGGED_NUMBERS + 7].map(|number| format!("a.{}", hidden_name(1, number)));
        for name in ["t", "a.t", "memcached", "redis.db0", "redis.db0_pages", DATABASES_TABLE, &filled] {
            assert!(is_logged(Purpose::of(name), name), "{name}");
        }
        for name in ["mysql.user", LOG_DATA_TABLE, "redis.internal", "redis.internal_pages", &temporary] {
            assert!(!is_logged(Purpose::of(name), name), "{name}");
        }
    }
}
