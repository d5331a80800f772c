//! Refuses the rows that would stop or falsify the [way back](twofold_proto::catalog::way_back) to MySQL.

use twofold_proto::{
    catalog::{
        schema::Schema,
        way_back::{is_mysql_timestamp, refused_timestamp, timestamp_columns},
    },
    error::Error,
    row::RowRef,
};

use super::rules::Partitions;

/// What the old server requires of a table's rows.
#[derive(Debug)]
pub(in crate::worker) struct MysqlLimits {
    timestamps: Vec<u16>,
    partitions: Option<Partitions>,
}

impl MysqlLimits {
    /// `None` if the table has no way back, or every row fits it.
    pub fn compile(schema: &Schema) -> Option<MysqlLimits> {
        if !schema.has_way_back() {
            return None;
        }
        let timestamps: Vec<u16> = timestamp_columns(schema.table()).map(|(at, _)| at).collect();
        let partitions = Partitions::compile(schema);
        (!timestamps.is_empty() || partitions.is_some()).then_some(MysqlLimits { timestamps, partitions })
    }

    /// Checks a new row. SQL has tested the partitions of its own rows.
    pub fn admit(&self, row: &RowRef<'_>, is_of_sql: bool) -> Result<(), Error> {
        let schema = row.schema();
        for &at in &self.timestamps {
            if !is_mysql_timestamp(&row.get(at)?) {
                return Err(refused_timestamp(schema.table(), schema.column(at)));
            }
        }
        self.partitions.as_ref().map_or(Ok(()), |partitions| partitions.admit(row, is_of_sql))
    }
}
