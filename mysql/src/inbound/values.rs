//! Selects a table's values so that the source returns them exactly, and turns them into literals.

use twofold_binlog::table::{Column, Table, put_bytes, put_float, put_text};
use twofold_client::handle::Handle;
use twofold_sql::{bind::TableName, charset::Charset, parse::text::quoted, types::SqlType};

use super::Cell;
use crate::{Error, Result};

/// This cluster's table.
pub(super) fn describe(handle: &Handle, name: &TableName) -> Result<Table> {
    Ok(Table::new(handle.tables().newest().table(&name.catalog())?.def()))
}

/// A query for these columns of all rows.
pub(super) fn select<'a>(table: &Table, columns: impl Iterator<Item = &'a Column>) -> String {
    let item = |column: &Column| match column.sql_type {
        // Their own text is rounded.
        SqlType::Float | SqlType::Double => format!("{} * 1e0", quoted(&column.name)),
        SqlType::Bit(_) | SqlType::Year => format!("{} + 0", quoted(&column.name)),
        _ => quoted(&column.name),
    };
    format!("SELECT {} FROM {table}", columns.map(item).collect::<Vec<_>>().join(", "))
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
