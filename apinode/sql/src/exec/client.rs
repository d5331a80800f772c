//! The last consumer of a query's rows, which writes them to the client.

use twofold_cluster_client::request::Results;
use twofold_expr::batch::Batch;
use twofold_proto::{
    error::Error,
    operation::ResultRef,
    value::ValueRef,
    wire::{Malformed, Reader},
};

use super::{Env, Flow, Pending, ResultWriter, Sink, statement::write_row};
use crate::{plan::tree::Scan, value::Datum, wire::result::ResultColumn};

pub(super) struct Client<'c> {
    pub writer: &'c mut dyn ResultWriter,
    pub columns: &'c [ResultColumn],
}

impl Client<'_> {
    /// Writes a reply that has a scan's own columns, without building a batch. One row's buffers serve for all.
    pub async fn write_reply(self, scan: &Scan, reply: &Results) -> Flow {
        let (mut row, mut values) =
            (vec![Datum::Null; scan.output.len()], Vec::with_capacity(scan.read.len()));
        for result in reply.iter() {
            let parsed = ResultRef::parse(&mut Reader::new(result?, "row")).map_err(Error::from)?;
            let Some(stored) = parsed.before else { continue };
            values.clear();
            for value in stored.values() {
                values.push(value.map_err(Error::from)?);
            }
            if values.len() != scan.read.len() {
                return Err(Error::from(Malformed("row: wrong number of values")).into());
            }
            for (datum, &at) in row.iter_mut().zip(&scan.output) {
                if let (Datum::Text(buffer), ValueRef::Text(text)) = (&mut *datum, &values[at]) {
                    buffer.clear();
                    buffer.push_str(text);
                    continue;
                }
                let column = usize::from(scan.read[at]);
                let column_type = scan.table.schema.columns[column].column_type;
                *datum = Datum::from_column(values[at].borrowed(), column_type, scan.table.sql_type(column));
            }
            write_row(self.writer, self.columns, &row).await?;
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
        Some(Client { writer: self.writer, columns: self.columns })
    }
}
