//! Rows that stay in the bytes of their reply until they are encoded for the client.

use twofold_cluster_client::request::Results;
use twofold_proto::{
    error::Error,
    operation::{ResultRef, ReturnedRow},
    value::{RawValue, ValueRef},
    wire::Reader,
};

use super::Halt;
use crate::{
    charset::Charset,
    plan::tree::Scan,
    value::Datum,
    wire::{
        packet::{Packets, Put},
        result::{ResultColumn, begin_binary_row, put_binary, put_text, set_binary_null},
    },
};

/// The rows of a reply, whose values borrow its bytes.
pub(super) struct StoredRows<'r> {
    scan: &'r Scan,
    values: Vec<RawValue<'r>>,
    len: usize,
}

impl<'r> StoredRows<'r> {
    /// Reads a reply that has the columns of [`Scan::read`].
    pub fn new(scan: &'r Scan, reply: &'r Results) -> Result<StoredRows<'r>, Halt> {
        let (mut values, mut len) = (Vec::with_capacity(reply.len() * scan.read.len()), 0);
        for result in reply.iter() {
            let result = result?;
            let bytes = match ResultRef::plain_values(result) {
                Some(bytes) => bytes,
                None => {
                    match ResultRef::parse(&mut Reader::new(result, "row")).map_err(Error::from)?.before {
                        Some(ReturnedRow::Values(bytes)) => bytes,
                        Some(ReturnedRow::Whole { .. }) => &[],
                        None => continue,
                    }
                }
            };
            let mut reader = Reader::new(bytes, "row");
            for _ in &scan.read {
                values.push(RawValue::parse(&mut reader).map_err(Error::from)?);
            }
            reader.finish().map_err(Error::from)?;
            len += 1;
        }
        Ok(StoredRows { scan, values, len })
    }

    pub fn len(&self) -> usize {
        self.len
    }

    /// A value, by its position in [`Scan::read`].
    #[inline]
    pub fn value(&self, row: usize, at: usize) -> RawValue<'r> {
        self.values[row * self.scan.read.len() + at]
    }

    /// Likewise as an SQL value.
    pub fn datum(&self, row: usize, at: usize) -> Result<Datum, Error> {
        datum(self.scan, at, self.value(row, at))
    }

    /// Likewise, into the buffer that `datum` has from an earlier row.
    pub fn assign(&self, datum: &mut Datum, row: usize, at: usize) -> Result<(), Error> {
        match (&mut *datum, self.value(row, at).validate()?) {
            (Datum::Text(buffer), ValueRef::Text(text)) => {
                buffer.clear();
                buffer.push_str(&text);
            }
            (_, value) => *datum = converted(self.scan, at, value),
        }
        Ok(())
    }

    /// A row of a result, which has the values at these positions.
    #[inline]
    pub fn row<'a>(&'a self, row: usize, output: &'a [usize]) -> StoredRow<'a> {
        StoredRow { scan: self.scan, values: &self.values[row * self.scan.read.len()..], output }
    }
}

#[inline]
fn datum(scan: &Scan, at: usize, value: RawValue<'_>) -> Result<Datum, Error> {
    Ok(converted(scan, at, value.validate()?))
}

#[inline]
fn converted(scan: &Scan, at: usize, value: ValueRef<'_>) -> Datum {
    let (table, column) = (&scan.table, usize::from(scan.read[at]));
    Datum::from_column(value, table.schema.columns[column].column_type, table.sql_type(column))
}

/// A row of a result whose columns are all stored ones.
#[doc(hidden)]
#[derive(Debug)]
pub struct StoredRow<'r> {
    scan: &'r Scan,
    values: &'r [RawValue<'r>],
    /// The position in `values` of each column of the result.
    output: &'r [usize],
}

impl StoredRow<'_> {
    /// Writes the packet that [`put_binary_row`](crate::wire::result::put_binary_row) or
    /// [`put_text_row`](crate::wire::result::put_text_row) would. Declines if the client needs its text converted.
    #[inline]
    pub fn put(&self, packets: &mut Packets, columns: &[ResultColumn], is_binary: bool) -> Option<()> {
        (packets.charset() == Charset::Utf8mb4)
            .then(|| packets.put(|out| self.encode(out, columns, is_binary)))
    }

    fn encode(&self, out: &mut Vec<u8>, columns: &[ResultColumn], is_binary: bool) {
        let nulls = is_binary.then(|| begin_binary_row(out, columns.len()));
        for (index, (column, &at)) in columns.iter().zip(self.output).enumerate() {
            let datum = match self.values[at] {
                RawValue::Text(text) => {
                    out.put_string(text);
                    continue;
                }
                other => datum(self.scan, at, other).expect("only text is validated"),
            };
            match nulls {
                Some(nulls) if datum.is_null() => set_binary_null(out, nulls, index),
                Some(_) => put_binary(out, column, &datum, Charset::Utf8mb4),
                None => put_text(out, column, &datum, Charset::Utf8mb4),
            }
        }
    }

    /// About the sum of [`Datum::bytes`].
    pub(super) fn bytes(&self) -> usize {
        let length = |at: &usize| match self.values[*at] {
            RawValue::Text(bytes) | RawValue::Binary(bytes) => bytes.len(),
            _ => 0,
        };
        self.output.iter().map(|at| size_of::<Datum>() + length(at)).sum()
    }
}
