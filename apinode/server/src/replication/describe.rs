//! Formats the keys and rows of conflicts.

use twofold_expr::{types::SqlType, value::Datum};
use twofold_proto::{catalog::Column, row::value::Value};

/// A JSON object of SQL values, in column order. Binary values are hexadecimal, and TIMESTAMP values are in UTC.
pub(super) fn describe(values: &[(&Column, Value)]) -> String {
    let member =
        |(column, value): &(&Column, Value)| format!("{}: {}", quoted(&column.name), json(column, value));
    format!("{{{}}}", values.iter().map(member).collect::<Vec<_>>().join(", "))
}

fn quoted(text: &str) -> String {
    serde_json::Value::from(text).to_string()
}

fn json(column: &Column, value: &Value) -> String {
    let sql_type = SqlType::of(column);
    match Datum::from_column(value.clone(), column.column_type, sql_type) {
        Datum::Null => "null".into(),
        whole @ (Datum::Int(_) | Datum::UInt(_)) => whole.text(),
        Datum::Double(number) if !number.is_finite() => quoted(&number.to_string()),
        number @ (Datum::Decimal(_) | Datum::Wide(_) | Datum::Double(_)) => number.render(sql_type),
        Datum::Binary(bytes) => {
            format!("\"0x{}\"", bytes.iter().map(|byte| format!("{byte:02X}")).collect::<String>())
        }
        other => quoted(&other.render(sql_type)),
    }
}
