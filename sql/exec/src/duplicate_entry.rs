//! Error 1062 for unique indexes. An index holds only sort keys, so the message takes its values from the write that failed.

use twofold_expr::error::SqlError;
use twofold_proto::{
    catalog::{
        Index, IndexRole,
        schema::{ColumnType, Schema},
    },
    operation::{Change, Operation, OperationRef},
    row::{
        RowRef,
        value::{Value, ValueRef},
    },
    wire::Reader,
};
use twofold_sql_bind::{PRIMARY, table::rows, tree::BoundTable};

/// `listed` are the [values of the conflicting entry](twofold_proto::catalog::unique::Duplicate::values).
pub(super) fn duplicate_entry(
    table: &BoundTable,
    index: &Index,
    listed: &[String],
    operation: Option<&Operation>,
) -> SqlError {
    let schema = &table.schema;
    let mut written = operation.and_then(|operation| written_values(schema, operation)).unwrap_or_default();
    let text = |(at, &column): (usize, &u16)| {
        if let Some(value) = written.get_mut(usize::from(column)).and_then(Option::take) {
            let prefix = index.part(at).prefix;
            let length = prefix.map_or(usize::MAX, |length| length as usize);
            return Some(rows::value_text(table, column, value, length));
        }
        // Dates and decimals are integers in an entry.
        let value = listed.get(at).filter(|_| listed.len() == index.columns.len())?;
        let is_string =
            matches!(schema.column(column).column_type, ColumnType::Text { .. } | ColumnType::Binary { .. });
        Some(match value.parse() {
            Ok(number) if !is_string => rows::value_text(table, column, ValueRef::Int(number), usize::MAX),
            _ => value.clone(),
        })
    };
    let name = if index.role == IndexRole::KeyPrefixes { PRIMARY } else { &index.name };
    let texts: Option<Vec<String>> = index.columns.iter().enumerate().map(text).collect();
    SqlError::duplicate_entry(&texts.as_deref().unwrap_or(listed).join("-"), &table.name.table, name)
}

/// The value that an operation gives each column, where it is known.
fn written_values(schema: &Schema, operation: &Operation) -> Option<Vec<Option<Value>>> {
    let bytes = operation.to_bytes();
    let parsed = OperationRef::parse_large(&mut Reader::new(&bytes, "operation")).ok()?;
    let mut values = vec![None; schema.columns.len()];
    match (&operation.row, parsed.parse_body().ok()?.assignments) {
        (Some(body), None) => {
            let row = RowRef::new(schema, schema.version, &operation.key, body).ok()?.values().ok()?;
            values = row.into_iter().map(|value| Some(value.into_owned())).collect();
        }
        (None, Some(assignments)) => {
            for assignment in assignments.iter().flatten() {
                if let Change::Set(value) = assignment.change {
                    *values.get_mut(usize::from(assignment.column))? = Some(value.into_owned());
                }
            }
        }
        // Either part of an upsert may have caused the conflict.
        _ => {}
    }
    Some(values)
}
