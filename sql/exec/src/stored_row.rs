//! Rows that stay in the bytes of their reply until they are encoded for the client.

use twofold_cluster_client::request::Results;
use twofold_expr::{
    charset::Charset,
    value::{Datum, is_stored_invalid_member},
};
use twofold_proto::{
    error::Error,
    operation::result::{ResultRef, ReturnedRow},
    row::value::{RawValue, ValueRef},
    wire::Reader,
};
use twofold_sql_bind::tree::BoundTable;
use twofold_sql_plan::operators::Scan;
use twofold_sql_wire::{
    packet::{Packets, Put},
    result::{ResultColumn, begin_binary_row, put_binary, put_text, set_binary_null},
};

use super::Halt;

/// The columns of a table that a reply has, ascending.
#[derive(Clone, Copy, Debug)]
pub(super) struct Sent<'r> {
    pub table: &'r BoundTable,
    pub columns: &'r [u16],
}

impl Sent<'_> {
    /// The positions among them of a scan's output.
    pub fn positions(self, scan: &Scan) -> Vec<usize> {
        scan.output.iter().map(|&at| self.columns.partition_point(|&column| column < scan.read[at])).collect()
    }
}

/// The rows of a reply, whose values borrow its bytes.
pub(super) struct StoredRows<'r> {
    sent: Sent<'r>,
    values: Vec<RawValue<'r>>,
    len: usize,
}

impl<'r> StoredRows<'r> {
    pub fn new(sent: Sent<'r>, reply: &'r Results) -> Result<StoredRows<'r>, Halt> {
        let (mut values, mut len) = (Vec::with_capacity(reply.len() * sent.columns.len()), 0);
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
            for _ in sent.columns {
                values.push(RawValue::parse(&mut reader).map_err(Error::from)?);
            }
            reader.finish().map_err(Error::from)?;
            len += 1;
        }
        Ok(StoredRows { sent, values, len })
    }

    pub fn len(&self) -> usize {
        self.len
    }

    /// A value, by its position in [`Sent::columns`].
    #[inline]
    pub fn value(&self, row: usize, at: usize) -> RawValue<'r> {
        self.values[row * self.sent.columns.len() + at]
    }

    /// Likewise as an SQL value.
    pub fn datum(&self, row: usize, at: usize) -> Result<Datum, Error> {
        datum(self.sent, at, self.value(row, at))
    }

    /// Likewise, into the buffer that `datum` has from an earlier row.
    pub fn assign(&self, datum: &mut Datum, row: usize, at: usize) -> Result<(), Error> {
        match (&mut *datum, self.value(row, at).validate()?) {
            (Datum::Text(buffer), ValueRef::Text(text)) if !is_stored_invalid_member(text.as_bytes()) => {
                buffer.clear();
                buffer.push_str(&text);
            }
            (_, value) => *datum = converted(self.sent, at, value),
        }
        Ok(())
    }

    /// A row of a result, which has the values at these positions.
    #[inline]
    pub fn row<'a>(&'a self, row: usize, output: &'a [usize]) -> StoredRow<'a> {
        StoredRow { sent: &self.sent, values: &self.values[row * self.sent.columns.len()..], output }
    }
}

#[inline]
fn datum(sent: Sent<'_>, at: usize, value: RawValue<'_>) -> Result<Datum, Error> {
    Ok(converted(sent, at, value.validate()?))
}

#[inline]
fn converted(sent: Sent<'_>, at: usize, value: ValueRef<'_>) -> Datum {
    let (table, column) = (sent.table, usize::from(sent.columns[at]));
    Datum::from_column(value, table.schema.columns[column].column_type, table.sql_type(column))
}

/// A row of a result whose columns are all stored ones.
#[derive(Debug)]
pub struct StoredRow<'r> {
    sent: &'r Sent<'r>,
    values: &'r [RawValue<'r>],
    /// The position in `values` of each column of the result.
    output: &'r [usize],
}

impl StoredRow<'_> {
    /// Writes the packet that [`put_binary_row`](twofold_sql_wire::result::put_binary_row) or
    /// [`put_text_row`](twofold_sql_wire::result::put_text_row) would. Declines if the client needs its text converted.
    #[inline]
    pub fn put(&self, packets: &mut Packets, columns: &[ResultColumn], is_binary: bool) -> Option<()> {
        (packets.charset() == Charset::Utf8mb4)
            .then(|| packets.put(|out| self.encode(out, columns, is_binary)))
    }

    #[inline(always)]
    fn encode(&self, out: &mut Vec<u8>, columns: &[ResultColumn], is_binary: bool) {
        let nulls = is_binary.then(|| begin_binary_row(out, columns.len()));
        for (index, &at) in self.output.iter().enumerate() {
            match self.values[at] {
                RawValue::Text(text) if !is_stored_invalid_member(text) => out.put_string(text),
                _ => self.encode_converted(out, (index, &columns[index]), at, nulls),
            }
        }
    }

    /// `nulls` is the start of the bitmap in a binary row.
    #[inline(never)]
    fn encode_converted(
        &self,
        out: &mut Vec<u8>,
        (index, column): (usize, &ResultColumn),
        at: usize,
        nulls: Option<usize>,
    ) {
        let datum = datum(*self.sent, at, self.values[at]).expect("only text is validated");
        match nulls {
            Some(nulls) if datum.is_null() => set_binary_null(out, nulls, index),
            Some(_) => put_binary(out, column, &datum, Charset::Utf8mb4),
            None => put_text(out, column, &datum, Charset::Utf8mb4),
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
