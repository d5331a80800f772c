//! The last consumer of a query's rows, which writes them to the client.

use twofold_cluster_client::request::Results;
use twofold_expr::batch::Batch;
use twofold_proto::{
    error::Error,
    operation::{ResultRef, ReturnedRow},
    value::ValueRef,
    wire::Reader,
};

use super::{Env, Flow, Halt, Pending, ResultWriter, Sink, statement::write_row};
use crate::{
    plan::tree::Scan,
    value::Datum,
    wire::result::{DefinitionCache, ResultColumn},
};

pub(super) struct Client<'c> {
    pub writer: &'c mut dyn ResultWriter,
    pub columns: &'c [ResultColumn],
    /// Set if the columns are the same in each execution.
    pub cache: Option<&'c DefinitionCache>,
}

/// The rows of a reply, whose values borrow its bytes.
pub(super) struct StoredRows<'r> {
    scan: &'r Scan,
    values: Vec<ValueRef<'r>>,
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
                values.push(ValueRef::parse(&mut reader).map_err(Error::from)?);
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
    pub fn value(&self, row: usize, at: usize) -> &ValueRef<'r> {
        &self.values[row * self.scan.read.len() + at]
    }

    /// Likewise as an SQL value.
    #[inline]
    pub fn datum(&self, row: usize, at: usize) -> Datum {
        let (table, column) = (&self.scan.table, usize::from(self.scan.read[at]));
        Datum::from_column(
            self.value(row, at).borrowed(),
            table.schema.columns[column].column_type,
            table.sql_type(column),
        )
    }
}

impl Client<'_> {
    /// Begins the result.
    pub fn begin(&mut self) {
        match self.cache {
            Some(cache) => self.writer.begin_cached(self.columns, cache),
            None => self.writer.begin(self.columns),
        }
    }

    /// Writes a reply that has a scan's own columns, without building a batch.
    pub async fn write_reply(self, scan: &Scan, reply: &Results) -> Flow {
        let rows = StoredRows::new(scan, reply)?;
        self.write_stored(&rows, 0..rows.len(), &scan.output).await
    }

    /// Writes the `chosen` rows, with the values at the positions `output`. One row's buffers serve for all.
    pub async fn write_stored(
        self,
        rows: &StoredRows<'_>,
        chosen: impl Iterator<Item = usize>,
        output: &[usize],
    ) -> Flow {
        let mut row = vec![Datum::Null; output.len()];
        for index in chosen {
            for (datum, &at) in row.iter_mut().zip(output) {
                match (&mut *datum, rows.value(index, at)) {
                    (Datum::Text(buffer), ValueRef::Text(text)) => {
                        buffer.clear();
                        buffer.push_str(text);
                    }
                    _ => *datum = rows.datum(index, at),
                }
            }
            if self.writer.row(self.columns, &row) {
                self.writer.send().await.map_err(Halt::Disconnected)?;
            }
        }
        Ok(())
    }
}

impl<'e> Sink<'e> for Client<'_> {
    fn push<'a>(&'a mut self, _: &'a mut Env<'e>, batch: Batch) -> Pending<'a, Flow> {
        Box::pin(async move {
            for row in batch.rows() {
                write_row(self.writer, self.columns, row).await?;
            }
            Ok(())
        })
    }

    fn client(&mut self) -> Option<Client<'_>> {
        Some(Client { writer: self.writer, columns: self.columns, cache: self.cache })
    }
}
