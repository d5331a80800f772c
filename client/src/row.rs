//! What operations return.

use std::{
    fmt, ops,
    sync::{Arc, OnceLock},
};

use smallvec::SmallVec;
use twofold_client_driver::{assemble::Shape, whole_rows::visit_columns};
use twofold_proto::{
    catalog::schema::Schema,
    error::{Error, ErrorCode},
    ids::Version,
    operation::{
        OperationKind,
        result::{Refusal, ResultCode, ResultRef, ReturnedRow},
    },
    row::{
        RowRef,
        value::{Value, ValueRef},
    },
    time::ClusterTime,
    wire::Reader,
};

/// The columns of a row that were asked for, in that order.
///
/// A whole row is checked when it is read, and its values are decoded when they are first used.
#[derive(Clone)]
pub struct Row {
    schema: Arc<Schema>,
    columns: Arc<[u16]>,
    values: Values,
}

#[derive(Clone)]
enum Values {
    Decoded(Vec<Value>),
    Encoded(Box<Encoded>),
}

/// A whole row as the data node has stored it. All its columns are readable.
#[derive(Clone)]
struct Encoded {
    schema_version: u32,
    key_length: usize,
    /// The key, followed by the body.
    bytes: SmallVec<[u8; 128]>,
    /// The first value that was used, with its column. Using a second one decodes them all.
    first: OnceLock<(u16, Value)>,
    all: OnceLock<Vec<Value>>,
}

const CHECKED: &str = "the row was checked when it was read";

impl Encoded {
    fn row<'a>(&'a self, schema: &'a Schema) -> RowRef<'a> {
        let (key, body) = self.bytes.split_at(self.key_length);
        RowRef::new(schema, self.schema_version, key, body).expect(CHECKED)
    }

    fn decode(&self, schema: &Schema) -> Vec<Value> {
        let mut values = self.row(schema).values().expect(CHECKED);
        // A row of the schema's next version has further columns.
        values.truncate(schema.columns.len());
        values
    }
}

impl Row {
    pub(crate) fn new(
        schema: &Arc<Schema>,
        columns: &Arc<[u16]>,
        key: &[u8],
        returned: &ReturnedRow<'_>,
    ) -> Result<Row, Error> {
        Row::of_listed(schema, columns, columns, key, returned)
    }

    /// `listed` are the columns as the operation has named them: none for a whole row.
    fn of_listed(
        schema: &Arc<Schema>,
        columns: &Arc<[u16]>,
        listed: &[u16],
        key: &[u8],
        returned: &ReturnedRow<'_>,
    ) -> Result<Row, Error> {
        let values = match (*returned, listed) {
            (ReturnedRow::Whole { schema_version, body }, []) => {
                RowRef::new(schema, schema_version, key, body).and_then(|row| row.check_readable()).map(
                    |()| {
                        let mut bytes = SmallVec::from_slice(key);
                        bytes.extend_from_slice(body);
                        let (key_length, first, all) = (key.len(), OnceLock::new(), OnceLock::new());
                        Values::Encoded(Box::new(Encoded { schema_version, key_length, bytes, first, all }))
                    },
                )
            }
            _ => {
                let mut values = Vec::with_capacity(columns.len());
                visit_columns(schema, listed, key, returned, |_, value| values.push(value.into_owned()))
                    .map(|()| Values::Decoded(values))
            }
        };
        Ok(Row {
            schema: schema.clone(),
            columns: columns.clone(),
            values: values.map_err(|_| malformed_row())?,
        })
    }

    /// The value of a column, if it was asked for.
    pub fn get(&self, column: &str) -> Option<&Value> {
        let index = self.schema.column_index(column)?;
        if let Values::Encoded(encoded) = &self.values
            && encoded.all.get().is_none()
        {
            let decode = || (index, encoded.row(&self.schema).get(index).expect(CHECKED).into_owned());
            if let (first, value) = encoded.first.get_or_init(decode)
                && *first == index
            {
                return Some(value);
            }
        }
        let place = self.columns.iter().position(|&of| of == index)?;
        self.values().get(place)
    }

    /// The names and values.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = (&str, &Value)> {
        let names = self.columns.iter().map(|&index| self.schema.columns[usize::from(index)].name.as_str());
        names.zip(self.values())
    }

    /// The values, in the order of [`Row::iter`].
    #[doc(hidden)]
    #[inline]
    pub fn values(&self) -> &[Value] {
        match &self.values {
            Values::Decoded(values) => values,
            Values::Encoded(encoded) => encoded.all.get_or_init(|| encoded.decode(&self.schema)),
        }
    }

    /// Like [`Row::values`], but nothing is copied or kept.
    #[doc(hidden)]
    #[inline]
    pub fn borrowed_values(&self) -> impl ExactSizeIterator<Item = ValueRef<'_>> {
        let mut encoded = self.encoded().map(RowRef::iter);
        (0..self.columns.len()).map(move |place| match &mut encoded {
            Some(values) => values.next().and_then(Result::ok).expect(CHECKED),
            None => self.values()[place].borrowed(),
        })
    }

    /// The values alone.
    pub fn into_values(self) -> Vec<Value> {
        match self.values {
            Values::Decoded(values) => values,
            Values::Encoded(mut encoded) => {
                encoded.all.take().unwrap_or_else(|| encoded.decode(&self.schema))
            }
        }
    }

    /// The stored form of a whole row.
    pub(crate) fn encoded(&self) -> Option<RowRef<'_>> {
        if let Values::Encoded(encoded) = &self.values { Some(encoded.row(&self.schema)) } else { None }
    }

    /// Whether it has exactly these columns of this definition of a table.
    pub(crate) fn has_columns(&self, schema: &Arc<Schema>, columns: &[u16]) -> bool {
        Arc::ptr_eq(&self.schema, schema) && *self.columns == *columns
    }
}

pub(crate) fn malformed_row() -> Error {
    Error::new(ErrorCode::Internal, "a row was returned with unexpected columns")
}

impl PartialEq for Row {
    fn eq(&self, other: &Row) -> bool {
        (&self.schema, &self.columns, self.values()) == (&other.schema, &other.columns, other.values())
    }
}

impl fmt::Debug for Row {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Row { schema, columns, .. } = self;
        f.debug_struct("Row")
            .field("schema", schema)
            .field("columns", columns)
            .field("values", &self.values())
            .finish()
    }
}

impl ops::Index<&str> for Row {
    type Output = Value;

    /// # Panics
    /// Panics if the column was not asked for; [`Row::get`] does not.
    fn index(&self, column: &str) -> &Value {
        self.get(column).unwrap_or_else(|| panic!("there is no column `{column}` in this row"))
    }
}

/// What an operation did.
#[derive(Clone, PartialEq, Debug, Default)]
#[non_exhaustive]
pub struct Outcome {
    /// Whether there was a row.
    pub existed: bool,
    /// Whether the row has become another one.
    pub changed: bool,
    /// Of a read: the row. Of a write: the row as it becomes, if it was asked for.
    pub row: Option<Row>,
    /// The row as it was, if it was asked for.
    pub old_row: Option<Row>,
    /// The version of the row as it was, if it was asked for and there was a row.
    pub version: Option<Version>,
    /// When the row as it was is to disappear, in milliseconds since 1970, if the version was asked for; 0: never.
    pub expires_at: ClusterTime,
}

/// The columns of the latest row, which the next rows of a batch usually share.
#[derive(Default)]
pub(crate) struct SharedColumns {
    columns: Arc<[u16]>,
    /// Whether they are those of a whole row.
    is_all: bool,
}

impl SharedColumns {
    fn get(&mut self, schema: &Schema, listed: &[u16]) -> &Arc<[u16]> {
        if !listed.is_empty() && *self.columns != *listed {
            *self = SharedColumns { columns: listed.into(), is_all: false };
        } else if listed.is_empty() && !(self.is_all && self.columns.len() == schema.columns.len()) {
            *self = SharedColumns { columns: (0..schema.columns.len() as u16).collect(), is_all: true };
        }
        &self.columns
    }
}

impl Outcome {
    /// Decodes the result of an operation. `key` is needed only for a whole row.
    pub(crate) fn read(
        shape: &Shape,
        key: &[u8],
        bytes: &[u8],
        shared: &mut SharedColumns,
    ) -> Result<Outcome, Error> {
        let result = ResultRef::parse(&mut Reader::new(bytes, "result"))?;
        let head = &result.head;
        let is_read = shape.kind == OperationKind::Read;
        match head.code {
            ResultCode::Ok => {}
            // That a row is not there is what the read was to find out.
            ResultCode::NotFound if is_read => return Ok(Outcome::default()),
            code => return Err(Refusal { code, column: head.column }.error(&shape.schema, None)),
        }
        let mut row = |columns: &[u16], returned: Option<ReturnedRow<'_>>| {
            let schema = &shape.schema;
            let row = |returned| Row::of_listed(schema, shared.get(schema, columns), columns, key, &returned);
            returned.map(row).transpose()
        };
        let (before, after) = (row(&shape.before, result.before)?, row(&shape.after, result.after)?);
        let (old_row, row) = if is_read { (None, before) } else { (before, after) };
        Ok(Outcome {
            existed: head.existed,
            changed: head.changed,
            row,
            old_row,
            version: head.version,
            expires_at: head.expiry,
        })
    }
}
