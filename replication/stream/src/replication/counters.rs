//! Keeps a site's AUTO_INCREMENT counters above the ids that it receives. Explicit ids, and ids that predate replication, can be
//! among those that this site generates.

use twofold_proto::{
    catalog::{
        Column, Table,
        replication::COUNTERS_TABLE,
        schema::{ColumnType, Schema},
    },
    error::{Error, ErrorCode},
    ids::Epoch,
    operation::{change::RowChange, filter::Comparison},
    row::value::Value,
};

use super::merge::Pair;
use crate::{Host, rows};

/// The column that holds a counter.
pub const NEXT: u16 = 1;

/// The definition of [`COUNTERS_TABLE`].
pub fn definition() -> Table {
    let columns = vec![Column::new("table_id", ColumnType::U32), Column::new("next", ColumnType::U64)];
    Table::new(COUNTERS_TABLE, columns, vec![0])
}

/// Moves a table's counter past the ids in these changes, if it has an AUTO_INCREMENT column.
pub(super) async fn pass(host: &impl Host, pair: &Pair, changes: &[Vec<RowChange<'_>>]) -> Result<(), Error> {
    let mut shared = pair.local.columns.iter().take(pair.source.columns.len());
    let Some(column) = shared.position(|column| column.auto_increment) else {
        return Ok(());
    };
    let mut largest = 0;
    for change in changes.iter().flatten() {
        if let Some(row) = change.row(&pair.source)? {
            largest = largest.max(row.get(column as u16)?.as_integer().unwrap_or(0));
        }
    }
    if largest == 0 {
        return Ok(());
    }
    let row = [Value::UInt(pair.local.id.0.into()), Value::UInt((largest as u64).saturating_add(1))];
    raise(host, &rows::ensure_table(host, definition()).await?, &row).await.map(drop)
}

/// Writes a counter's row unless the counter is already that high. Returns the epoch of the write, or 0.
pub(crate) async fn raise(host: &impl Host, counters: &Schema, row: &[Value]) -> Result<Epoch, Error> {
    let mut write = rows::write(counters, row)?;
    write.conditions.any(|any| any.absent().compare(NEXT, Comparison::Less, &row[1]));
    match rows::transact(host, &[write]).await {
        Err(error) if error.code == ErrorCode::ConditionFalse => Ok(Epoch::default()),
        result => Ok(result?.0),
    }
}
