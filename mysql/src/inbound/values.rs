//! Selects a table's values so that both sides return them exactly, and turns them into literals.

use twofold_binlog::table::{Column, Table, put_bytes, put_float, put_text};
use twofold_client::handle::Handle;
use twofold_sql::{bind::TableName, parse::text::quoted, types::SqlType};

use super::Cell;
use crate::Result;

/// This cluster's table.
pub(super) fn describe(handle: &Handle, name: &TableName) -> Result<Table> {
    Ok(Table::new(handle.tables().newest().table(&name.catalog())?))
}

/// A query for these columns of all rows.
pub(super) fn select<'a>(table: &Table, columns: impl Iterator<Item = &'a Column>) -> String {
    let item = |column: &Column| match column.sql_type {
        // Their own text is rounded.
        SqlType::Float | SqlType::Double => format!("{} + 0e0", quoted(&column.name)),
        SqlType::Bit(_) | SqlType::Year => format!("{} + 0", quoted(&column.name)),
        _ => quoted(&column.name),
    };
    format!("SELECT {} FROM {table}", columns.map(item).collect::<Vec<_>>().join(", "))
}

/// Appends the literal of a value that [`select`] has returned. Equal values have equal literals, except for JSON.
pub(super) fn put_literal(column: &Column, cell: &Cell<'_>, out: &mut String) {
    let Some(bytes) = cell.as_deref() else { return out.push_str("NULL") };
    let text = if column.is_binary() { None } else { str::from_utf8(bytes).ok() };
    let Some(text) = text else { return put_bytes(bytes, out) };
    let is_number =
        || !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit() || b"-.".contains(&byte));
    match column.sql_type {
        SqlType::Float | SqlType::Double if let Ok(number) = text.parse::<f64>() => {
            put_float(number + 0.0, out)
        }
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
}
