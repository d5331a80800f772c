//! The column through which dumps and exports carry the expiry times of rows.
//!
//! No table stores it. It is listed as an invisible column, which makes dump programs name it in their SELECT and INSERT statements.

use twofold_expr::{
    error::{SqlError, codes},
    value::Datum,
};
use twofold_proto::{
    catalog::{Column, Purpose, Table, schema::ColumnType},
    time::ClusterTime,
};
pub use twofold_sql_syntax::expiry::COLUMN;

/// With any options, `mysqldump` and `mariadb-dump` first send a statement that begins like this, and so does `twofold export`.
pub const DUMP_BEGINNING: &str = "SET @@SQL_MODE='";

/// Whether every session sees the column in this table: that of a Redis database or of memcached.
///
/// Only dumps see it in the others, because applications would take it for one of their own. An INSERT can set it in any table.
pub fn is_always_shown(table: &Table) -> bool {
    matches!(table.purpose(), Purpose::RedisKeys | Purpose::RedisInternal)
        || table.name == "memcached" && matches!(table.column(0u16).column_type, ColumnType::Binary { .. })
}

/// The table as SHOW COLUMNS describes it, if that has the column. `is_dumped` is whether a dump asks, and some row expires.
pub fn described(table: &Table, is_dumped: bool) -> Option<Table> {
    let is_shown = (is_dumped || is_always_shown(table)) && table.column_index(COLUMN).is_none();
    let mut table = is_shown.then(|| table.clone())?;
    table.columns.push(Column { nullable: true, is_invisible: true, ..Column::new(COLUMN, ColumnType::I64) });
    Some(table)
}

/// The column's value for a row with this expiry time, which is 0 for none.
pub fn to_value(expiry: u64) -> Datum {
    if expiry == 0 { Datum::Null } else { Datum::Int(expiry.try_into().unwrap_or(i64::MAX)) }
}

/// The expiry time that a value of the column sets. `number` is the row's in the statement.
pub fn from_value(value: &Datum, number: usize) -> Result<Option<ClusterTime>, SqlError> {
    if value.is_null() {
        return Ok(None);
    }
    let text = value.text();
    let time = text.parse().ok().filter(|time| *time > 0).ok_or_else(|| {
        SqlError::new(
            codes::OUT_OF_RANGE,
            format!("Out of range value '{text}' for column '{COLUMN}' at row {number}"),
        )
    })?;
    Ok(Some(ClusterTime(time)))
}
