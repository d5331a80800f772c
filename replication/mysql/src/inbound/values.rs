//! Selects a table's values so that the source returns them exactly, and turns them into literals.

use twofold_binlog::table::{Column, Table, put_bytes, put_float, put_text};
use twofold_client_driver::handle::Handle;
use twofold_expr::{charset::Charset, types::SqlType};
use twofold_proto::{
    catalog::schema::Schema,
    ids::PartitionId,
    limits::PARTITIONS,
    row::{key::hash_distribution_key, value::ValueRef},
};
use twofold_sql_accounts::name::{TableName, quoted};

use super::Cell;
use crate::{Error, Result};

/// This cluster's table.
pub(super) fn describe(handle: &Handle, name: &TableName) -> Result<Table> {
    Ok(Table::new(handle.tables().newest().table(&name.catalog())?.table()))
}

/// A condition on a floating-point column.
pub(super) fn is_negative_zero(column: &str) -> String {
    format!("{column} * 1e0 = 0 AND ATAN2({column}, -1) < 0")
}

/// A query for these columns of all rows.
pub(super) fn select<'a>(
    table: &Table,
    columns: impl Iterator<Item = &'a Column>,
    is_mariadb: bool,
) -> String {
    let item = |column: &Column| match column.sql_type {
        // MariaDB omits the sign of a zero. In MySQL, this IF would lose digits.
        SqlType::Float | SqlType::Double if is_mariadb => {
            let name = quoted(&column.name);
            format!("IF({}, '-0', {name} * 1e0)", is_negative_zero(&name))
        }
        // Their own text is rounded.
        SqlType::Float | SqlType::Double => format!("{} * 1e0", quoted(&column.name)),
        SqlType::Bit(_) | SqlType::Year => format!("{} + 0", quoted(&column.name)),
        _ => quoted(&column.name),
    };
    format!("SELECT {} FROM {table}", columns.map(item).collect::<Vec<_>>().join(", "))
}

/// Appends the literals of a row, in parentheses.
pub(super) fn put_row(columns: &[&Column], cells: &[Cell<'_>], out: &mut String) -> Result<()> {
    out.push('(');
    for (at, (column, cell)) in columns.iter().zip(cells).enumerate() {
        out.push_str(if at == 0 { "" } else { "," });
        put_literal(column, cell, out)?;
    }
    out.push(')');
    Ok(())
}

/// Appends the literal of a value that [`select`] has returned in its column's own character set.
pub(super) fn put_literal(column: &Column, cell: &Cell<'_>, out: &mut String) -> Result<()> {
    let Some(bytes) = cell.as_deref() else {
        out.push_str("NULL");
        return Ok(());
    };
    if column.is_binary() {
        put_bytes(bytes, out);
        return Ok(());
    }
    let charset = if column.sql_type == SqlType::Json { Charset::Utf8mb4 } else { column.charset };
    let text = charset.decode(bytes).ok_or_else(|| {
        let name = &column.name;
        Error::new(format!(
            "column `{name}` has bytes that are invalid in {}; correct them at the source",
            charset.name()
        ))
    })?;
    let text = &*text;
    let is_number =
        || !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit() || b"-.".contains(&byte));
    match column.sql_type {
        SqlType::Float | SqlType::Double if let Ok(number) = text.parse::<f64>() => put_float(number, out),
        SqlType::Bool
        | SqlType::Integer { .. }
        | SqlType::Bit(_)
        | SqlType::Year
        | SqlType::Decimal { .. }
            if is_number() =>
        {
            // ZEROFILL pads the text.
            let digits = text.trim_start_matches('0');
            out.extend([if digits.is_empty() || digits.starts_with('.') { "0" } else { "" }, digits]);
        }
        _ => put_text(text, out),
    }
    Ok(())
}

/// Predicts the partitions of rows that [`select`] returns. Only the speed of a copy depends on it.
pub(super) struct Partitioner<'a> {
    schema: &'a Schema,
    /// The columns of the distribution key, with their positions in a row. `None` if one is hidden.
    key: Option<Vec<(usize, &'a Column)>>,
}

impl<'a> Partitioner<'a> {
    pub fn new(schema: &'a Schema, columns: &[&'a Column]) -> Partitioner<'a> {
        let find =
            |stored: &u16| columns.iter().copied().enumerate().find(|(_, column)| column.stored == *stored);
        Partitioner { schema, key: schema.distribution_key.iter().map(find).collect() }
    }

    /// Returns `None` unless the distribution key consists of integers and strings.
    pub fn partition(&self, cells: &[Cell<'_>]) -> Option<PartitionId> {
        let value = |&(at, column): &(usize, &Column)| {
            let bytes = cells.get(at)?.as_deref()?;
            Some(match column.sql_type {
                SqlType::Integer { .. } => {
                    let digits = str::from_utf8(bytes).ok()?;
                    digits.parse().map(ValueRef::Int).or_else(|_| digits.parse().map(ValueRef::UInt)).ok()?
                }
                SqlType::Char(_) | SqlType::Varchar(_) => ValueRef::Text(column.charset.decode(bytes)?),
                SqlType::Binary(_) | SqlType::Varbinary(_) => ValueRef::Binary(bytes.into()),
                _ => return None,
            })
        };
        let values = self.key.as_ref()?.iter().map(value).collect::<Option<Vec<_>>>()?;
        Some(hash_distribution_key(self.schema, &values).ok()?.partition(PARTITIONS))
    }
}

#[cfg(test)]
mod tests {
    use twofold_proto::{
        catalog::{self, schema::ColumnType},
        row::key::{distribution_hash, encode_key},
    };

    use super::*;

    fn predicted(schema: &Schema, row: &[&[u8]]) -> Option<PartitionId> {
        let table = Table::new(schema.table());
        let cells: Vec<Cell<'_>> = row.iter().map(|&bytes| Some(bytes.into())).collect();
        Partitioner::new(schema, &table.columns.iter().collect::<Vec<_>>()).partition(&cells)
    }

    #[test]
    fn the_predicted_partition_is_that_of_the_stored_row() {
        let keys: [(_, &[u8], _); 4] = [
            (ColumnType::I32, b"-7", ValueRef::Int(-7)),
            (ColumnType::U64, b"18446744073709551615", ValueRef::UInt(u64::MAX)),
            (ColumnType::Text { max_chars: 9 }, "café".as_bytes(), ValueRef::Text("café".into())),
            (ColumnType::Binary { max_bytes: 9 }, b"\xff\0", ValueRef::Binary(b"\xff\0"[..].into())),
        ];
        for (column_type, cell, value) in keys {
            let columns = [("other", ColumnType::F64), ("second", column_type), ("first", ColumnType::I64)];
            let columns = columns.map(|(name, column_type)| catalog::Column::new(name, column_type));
            let schema = Schema::new(catalog::Table::new("t", columns.into(), vec![2, 1])).unwrap();
            let mut key = Vec::new();
            encode_key(&schema, &[ValueRef::Int(42), value], &mut key).unwrap();
            let stored = distribution_hash(&schema, &key).unwrap().partition(PARTITIONS);
            assert_eq!(predicted(&schema, &[b"0.5", cell, b"42"]), Some(stored), "{column_type:?}");
        }
    }
}
