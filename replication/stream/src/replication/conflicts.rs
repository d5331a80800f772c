//! The record of the conflicts that a site has resolved.

use twofold_proto::{
    catalog::{
        Column, Index, Table,
        replication::Stamp,
        schema::{ColumnType, Schema},
    },
    error::Error,
    operation::Operation,
    placement::KeyHash,
    row::{RowRef, value::Value},
    time::ClusterTime,
};

use super::merge::Content;
use crate::rows;

/// Has a row for each recent conflict.
pub const CONFLICTS_TABLE: &str = "mysql.replication_conflicts";
/// How long a conflict is kept, in milliseconds.
const RETENTION_MS: u64 = 7 * 24 * 3600 * 1000;
/// Keys and rows are cut off after this many characters.
const TEXT_MAX: u32 = 16_000;

/// Formats a key or a row for users. SQL types are not known in this crate.
pub type Describe = fn(&[(&Column, Value)]) -> String;

pub(super) fn definition() -> Table {
    let text = |name, max_chars| Column::new(name, ColumnType::Text { max_chars });
    let time = |name| Column::new(name, ColumnType::Timestamp);
    let columns = vec![
        text("id", 32),
        time("detected_at"),
        text("table_name", 255),
        text("row_key", TEXT_MAX),
        text("winner", 6),
        Column::new("remote_site", ColumnType::U8),
        time("local_time").nullable(),
        time("remote_time").nullable(),
        text("losing_row", TEXT_MAX).nullable(),
    ];
    Table {
        indexes: vec![Index::new("detected_at", vec![1])],
        ..Table::new(CONFLICTS_TABLE, columns, vec![0])
    }
}

/// Two versions of a row, of which one is discarded.
pub(super) struct Conflict<'a> {
    pub table: &'a Schema,
    pub key: &'a [u8],
    pub key_values: Vec<Value>,
    pub local: Stamp,
    pub remote: Stamp,
    pub remote_site: u8,
    pub remote_wins: bool,
    pub loser: &'a Content,
}

impl Conflict<'_> {
    /// The write that records it. A remote write that is delivered again gets the same ID.
    pub fn record(
        self,
        conflicts: &Schema,
        describe: Describe,
        now: ClusterTime,
    ) -> Result<Operation, Error> {
        let Conflict { table, key, .. } = self;
        let text = |values: Vec<(&Column, Value)>| {
            Value::from(describe(&values).chars().take(TEXT_MAX as usize).collect::<String>())
        };
        let time =
            |time: ClusterTime| if time.0 == 0 { Value::Null } else { Value::Int(time.0 as i64 * 1000) };
        let id = KeyHash::of(&[&table.id.0.to_le_bytes()[..], &self.remote.0.to_le_bytes(), key].concat());
        let loser =
            self.loser.as_ref().map(|(_, body)| RowRef::new(table, table.version, key, body)?.values());
        let row = [
            format!("{:032x}", u128::from_be_bytes(id.0)).into(),
            Value::Int(now.0 as i64 * 1000),
            table.name.clone().into(),
            text(
                table
                    .primary_key
                    .iter()
                    .map(|&at| &table.columns[usize::from(at)])
                    .zip(self.key_values)
                    .collect(),
            ),
            if self.remote_wins { "remote" } else { "local" }.into(),
            Value::UInt(self.remote_site.into()),
            time(self.local.time()),
            time(self.remote.time()),
            loser.transpose()?.map_or(Value::Null, |values| text(table.columns.iter().zip(values).collect())),
        ];
        let mut write = rows::write(conflicts, &row)?;
        write.expiry = Some(ClusterTime(now.0 + RETENTION_MS));
        Ok(write)
    }
}
