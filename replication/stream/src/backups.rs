//! The cluster's record of its latest backups, for monitoring.

use twofold_proto::{
    catalog::{Column, Index, Table, schema::ColumnType},
    error::Error,
    row::value::Value,
    time::ClusterTime,
};

use crate::{Host, rows};

/// Has a row for each kind.
pub const BACKUPS_TABLE: &str = "mysql.backups";
/// A longer location is cut off after this many characters.
const LOCATION_MAX: u32 = 700;

/// What was written.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Kind {
    /// A complete backup.
    Backup,
    /// A part of the archived stream.
    Archive,
}

impl Kind {
    /// Its name for users.
    pub fn name(self) -> &'static str {
        match self {
            Kind::Backup => "backup",
            Kind::Archive => "archive",
        }
    }
}

/// The latest success of one kind.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Record {
    /// The kind.
    pub kind: Kind,
    /// Where it was written.
    pub location: String,
    /// The time up to which it has the cluster's commits.
    pub time: ClusterTime,
}

/// Replaces the record of a kind.
///
/// # Errors
/// If the cluster stays unavailable.
pub async fn record(host: &impl Host, kind: Kind, location: &str, time: ClusterTime) -> Result<(), Error> {
    let text = |name, max_chars| Column::new(name, ColumnType::Text { max_chars });
    let columns =
        vec![text("kind", 16), text("location", LOCATION_MAX), Column::new("time_ms", ColumnType::U64)];
    let table =
        Table { indexes: vec![Index::new("PRIMARY", vec![])], ..Table::new(BACKUPS_TABLE, columns, vec![0]) };
    let location: String = location.chars().take(LOCATION_MAX as usize).collect();
    let row = [kind.name().into(), location.into(), Value::UInt(time.0)];
    rows::transact(host, &[rows::write(&rows::ensure_table(host, table).await?, &row)?]).await.map(drop)
}

/// The records, at most one of each kind.
///
/// # Errors
/// If the cluster stays unavailable.
pub async fn list(host: &impl Host) -> Result<Vec<Record>, Error> {
    let record = |row: Vec<Value>| {
        let [Value::Text(name), Value::Text(location), Value::UInt(time), ..] = &row[..] else { return None };
        let kind = [Kind::Backup, Kind::Archive].into_iter().find(|kind| kind.name() == name)?;
        Some(Record { kind, location: location.to_string(), time: ClusterTime(*time) })
    };
    Ok(rows::read_all(host, BACKUPS_TABLE).await?.into_iter().filter_map(record).collect())
}
