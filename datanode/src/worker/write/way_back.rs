//! Refuses the rows that would stop or falsify the [way back](twofold_proto::way_back) to MySQL.

use twofold_expr::program::RowCheck;
use twofold_proto::{
    catalog::Coverage,
    error::{Error, ErrorCode},
    row::RowRef,
    schema::Schema,
    way_back::{is_mysql_timestamp, refused_timestamp, timestamp_columns},
};

/// What the old server requires of a table's rows.
#[derive(Debug)]
pub(in crate::worker) struct MysqlLimits {
    timestamps: Vec<u16>,
    partitions: Partitions,
}

#[derive(Debug)]
enum Partitions {
    CoverAll,
    Checked(Box<RowCheck>),
    CheckedOnlyBySql,
}

impl MysqlLimits {
    /// `None` if the table has no way back, or every row fits it.
    pub fn compile(schema: &Schema) -> Option<MysqlLimits> {
        if !schema.has_way_back() {
            return None;
        }
        let table = schema.def();
        let partitions = match &table.coverage {
            // The statement that fills a hidden table checks its rows.
            _ if table.partitioning.is_none() || schema.is_hidden() => Partitions::CoverAll,
            Some(Coverage::All) => Partitions::CoverAll,
            Some(Coverage::Checked(check)) if let Ok(check) = RowCheck::new(check, schema) => {
                Partitions::Checked(Box::new(check))
            }
            _ => Partitions::CheckedOnlyBySql,
        };
        let timestamps: Vec<u16> = timestamp_columns(table).map(|(at, _)| at).collect();
        let is_needed = !timestamps.is_empty() || !matches!(partitions, Partitions::CoverAll);
        is_needed.then_some(MysqlLimits { timestamps, partitions })
    }

    /// Checks a new row. SQL has tested the partitions of its own rows.
    pub fn admit(&self, row: &RowRef<'_>, is_of_sql: bool) -> Result<(), Error> {
        let schema = row.schema();
        for &at in &self.timestamps {
            if !is_mysql_timestamp(&row.get(at)?) {
                return Err(refused_timestamp(schema.def(), schema.column(at)));
            }
        }
        let is_outside = match &self.partitions {
            Partitions::CoverAll => Some(false),
            Partitions::Checked(check) => check.is_violated(row).ok(),
            Partitions::CheckedOnlyBySql => None,
        };
        let (code, problem) = match is_outside {
            Some(true) => (ErrorCode::CheckViolated, "has no partition for this row, which it requires"),
            None if !is_of_sql => (
                ErrorCode::NotSupported,
                "has partitions that only SQL can check, so only SQL can write its rows",
            ),
            _ => return Ok(()),
        };
        let text = format!("table `{}` {problem} while its database has a way back to MySQL", schema.name);
        Err(Error::new(code, text))
    }
}
