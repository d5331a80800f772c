//! Reads of whole rows. A data node copies such a row as it is stored, and the client decodes its columns.
//!
//! The [`Shape`] of such a read lists no columns. Its result lacks the primary key, which comes from the request.

use twofold_proto::{
    catalog::schema::Schema,
    operation::{OperationKind, result::ReturnedRow},
    row::{RowRef, value::ValueRef},
    wire::Malformed,
};

use crate::assemble::{Assembled, Shape};

fn is_whole(shape: &Shape) -> bool {
    shape.kind == OperationKind::Read && shape.before.is_empty()
}

/// The encoded keys of a request's whole-row reads.
#[derive(Debug, Default)]
pub struct Keys {
    bytes: Vec<u8>,
    /// The end of each operation's key in `bytes`. Empty if the request has no such read.
    ends: Vec<usize>,
}

impl Keys {
    /// Copies the keys out of a request that has not been sent yet.
    pub fn of(assembled: &Assembled) -> Keys {
        let mut keys = Keys::default();
        if assembled.shapes.iter().any(is_whole) {
            keys.ends.reserve(assembled.shapes.len());
            keys.bytes.reserve(assembled.shapes.len() * size_of::<u64>());
            for (operation, shape) in assembled.operations.iter().zip(&assembled.shapes) {
                if is_whole(shape) {
                    keys.bytes.extend_from_slice(operation.key);
                }
                keys.ends.push(keys.bytes.len());
            }
        }
        keys
    }

    /// The key of the operation at this position; empty unless it reads a whole row.
    pub fn get(&self, position: usize) -> &[u8] {
        let Some(&end) = self.ends.get(position) else { return &[] };
        &self.bytes[position.checked_sub(1).map_or(0, |previous| self.ends[previous])..end]
    }
}

/// Calls `visit` with the index and value of each column of a returned row. `columns` are those of the [`Shape`], and `key` is from
/// [`Keys`].
///
/// # Errors
/// If the row does not have these columns.
#[inline]
pub fn visit_columns(
    schema: &Schema,
    columns: &[u16],
    key: &[u8],
    returned: &ReturnedRow<'_>,
    mut visit: impl FnMut(u16, ValueRef<'_>),
) -> Result<(), Malformed> {
    if let (ReturnedRow::Whole { schema_version, body }, []) = (*returned, columns) {
        return RowRef::new(schema, schema_version, key, body)?.visit(visit);
    }
    let all = 0..if columns.is_empty() { schema.columns.len() as u16 } else { 0 };
    let mut columns = columns.iter().copied().chain(all);
    if let ReturnedRow::Whole { schema_version, body } = *returned {
        // The row may predate some columns. It is never newer than the request, and has its large values in place.
        let row = RowRef::new(schema, schema_version, key, body)?;
        return columns.try_for_each(|column| row.get(column).map(|value| visit(column, value)));
    }
    let mut values = returned.values();
    for column in columns {
        visit(column, values.next().ok_or(Malformed("returned row"))??);
    }
    values.next().map_or(Ok(()), |_| Err(Malformed("returned row")))
}
