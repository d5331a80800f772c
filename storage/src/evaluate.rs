//! Shortcuts of [evaluation](twofold_proto::operation::evaluate) for reads of stored rows.

use std::borrow::Borrow;

use twofold_proto::{
    catalog::schema::Schema,
    operation::{
        BodyRef, OperationKind, OperationRef, Projection, WHOLE_ROW_BODY,
        evaluate::{CurrentRow, RawRow},
        result::{ResultCode, ResultHead, ResultRef, ReturnedRow},
    },
    row::{Accessor, RowRef},
};

use crate::arena::StoredRow;

/// Appends the result that [`evaluate`](twofold_proto::operation::evaluate::evaluate) would, if the operation reads the whole row as it is stored. Otherwise returns false.
#[inline]
pub fn append_whole_row(
    operation: &OperationRef<'_>,
    current: &CurrentRow<'_>,
    result: &mut Vec<u8>,
) -> bool {
    let is_plain = operation.kind == OperationKind::Read
        && operation.body == WHOLE_ROW_BODY
        && operation.schema_version == current.schema_version
        && current.expiry.0 == 0
        && !current.row.has_references();
    if is_plain {
        ResultHead { existed: true, before: true, ..ResultHead::new(ResultCode::Ok) }.encode(result);
        ReturnedRow::encode_whole(current.schema_version, current.row.body(), result);
    }
    is_plain
}

/// Likewise if the operation only reads some columns of a stored row, whose text is not validated again.
#[inline]
pub fn append_columns(operation: &OperationRef<'_>, current: &CurrentRow<'_>, result: &mut Vec<u8>) -> bool {
    let schema = current.row.schema();
    let is_plain = |body: &BodyRef<'_>| {
        body.conditions.is_empty() && body.aggregates.is_none() && lists_distinct_columns(schema, body)
    };
    if operation.kind == OperationKind::Read
        && (operation.table, operation.schema_version) == (schema.id, schema.version)
        && current.expiry.0 == 0
        && let Some(body) = operation.parse_body().ok().filter(is_plain)
    {
        let columns = body.before.columns().map(|column| (column, Accessor::new(schema, column)));
        return append_values(&current.row, columns, result);
    }
    false
}

/// Whether a body returns only a list of columns without repetitions, so that its result is bounded by the size of the row.
#[inline]
pub(crate) fn lists_distinct_columns(schema: &Schema, body: &BodyRef<'_>) -> bool {
    matches!(body.before, Projection::Columns(_))
        && !body.version
        && body.before.columns().is_sorted_by(|a, b| a < b)
        && body.before.columns().all(|column| usize::from(column) < schema.columns.len())
}

/// Appends a result with these columns of a stored row. Returns false if it has appended nothing.
#[inline(always)]
pub(crate) fn append_values(
    row: &RowRef<'_>,
    columns: impl Iterator<Item = (u16, impl Borrow<Accessor>)>,
    out: &mut Vec<u8>,
) -> bool {
    #[inline(never)]
    fn append_value(row: &RowRef<'_>, column: u16, out: &mut Vec<u8>) -> Option<()> {
        row.value(column).ok().map(|value| value.encode(out))
    }
    let start = out.len();
    let appended = ResultRef::encode_plain_values(out, |out| {
        for (column, accessor) in columns {
            if accessor.borrow().encode(row, out).is_none() {
                append_value(row, column, out).ok_or(())?;
            }
        }
        Ok(())
    });
    appended.inspect_err(|()| out.truncate(start)).is_ok()
}

impl<'a> From<StoredRow<'a>> for RawRow<'a> {
    #[inline]
    fn from(stored: StoredRow<'a>) -> RawRow<'a> {
        RawRow {
            schema_version: stored.schema_version(),
            version: stored.version(),
            expiry: stored.expiry(),
            key: stored.key(),
            body: stored.body(),
        }
    }
}

#[cfg(test)]
mod tests {
    use twofold_proto::{
        catalog::{
            Column, Table,
            schema::{ColumnType, Schema},
        },
        ids::{TableId, Version},
        operation::{Columns, Operation, evaluate::evaluate},
        row::{encode_row, value::Value},
        time::ClusterTime,
        wire::Reader,
    };

    use super::*;

    #[test]
    fn whole_rows_are_answered_as_the_evaluator_does() {
        let columns = vec![Column::new("k", ColumnType::U32), Column::new("v", ColumnType::U32)];
        let schema = Schema::new(Table { id: TableId(1), ..Table::new("t", columns, vec![0]) }).unwrap();
        let (key, body) = encode_row(&schema, &[Value::UInt(1), Value::UInt(2)]).unwrap();
        let cases = [
            (Columns::All, false, 0),
            (Columns::All, true, 0),
            (Columns::All, false, 5),
            (Columns::None, false, 0),
        ];
        for (case, (before, with_version, expiry)) in cases.into_iter().enumerate() {
            let mut read = Operation::new(OperationKind::Read, &schema, key.clone()).unwrap();
            (read.before, read.version) = (before, with_version);
            let bytes = read.to_bytes();
            let read = OperationRef::parse(&mut Reader::new(&bytes, "read")).unwrap();
            let (version, expiry) = (Version::default(), ClusterTime(expiry));
            let current = CurrentRow::stored(
                &schema,
                RawRow { schema_version: 1, version, expiry, key: &key, body: &body },
            );
            let (mut direct, mut evaluated) = (Vec::new(), Vec::new());
            let _ = evaluate(&schema, &read, Some(&current), ClusterTime(9), &mut Vec::new(), &mut evaluated);
            assert_eq!(append_whole_row(&read, &current, &mut direct), case == 0, "case {case}");
            assert_eq!(direct, if case == 0 { evaluated } else { Vec::new() }, "case {case}");
        }
    }
}
