//! The last consumer of a query's rows, which writes them to the client.

use twofold_cluster_client::request::Results;
use twofold_expr::{batch::Batch, value::Datum};
use twofold_sql_wire::result::{DefinitionCache, ResultColumn};

use super::{
    Env, Flow, Halt, Pending, ResultWriter, Sink,
    statement::write_row,
    stored_row::{Sent, StoredRows},
};

pub(super) struct Client<'c> {
    pub writer: &'c mut dyn ResultWriter,
    pub columns: &'c [ResultColumn],
    /// Set if the columns are the same in each execution.
    pub cache: Option<&'c DefinitionCache>,
}

impl Client<'_> {
    /// Begins the result.
    pub fn begin(&mut self) {
        match self.cache {
            Some(cache) => self.writer.begin_cached(self.columns, cache),
            None => self.writer.begin(self.columns),
        }
    }

    /// Writes the values at the positions `output` of each row of a reply, without building a batch.
    pub(crate) async fn write_reply(self, sent: Sent<'_>, reply: &Results, output: &[usize]) -> Flow {
        let rows = StoredRows::new(sent, reply)?;
        self.write_stored(&rows, 0..rows.len(), output).await
    }

    /// Writes the `chosen` rows, with the values at the positions `output`.
    pub(crate) async fn write_stored(
        self,
        rows: &StoredRows<'_>,
        chosen: impl Iterator<Item = usize>,
        output: &[usize],
    ) -> Flow {
        let mut row = Vec::new();
        for index in chosen {
            let is_full = match self.writer.stored_row(self.columns, &rows.row(index, output)) {
                Some(is_full) => is_full,
                None => {
                    row.resize(output.len(), Datum::Null);
                    for (datum, &at) in row.iter_mut().zip(output) {
                        rows.assign(datum, index, at)?;
                    }
                    self.writer.row(self.columns, &row)
                }
            };
            if is_full {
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
