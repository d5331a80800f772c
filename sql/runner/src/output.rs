//! What a client is sent, no faster than it reads.

use std::io;

use twofold_expr::value::Datum;
use twofold_sql_exec::{Pending, ResultWriter, StoredRow};
use twofold_sql_wire::result::{DefinitionCache, ResultColumn};

use super::Stop;

/// Writes the result of a statement as the client's protocol has it.
pub trait Writer {
    /// Takes back all that it was given. `false` if some of it was sent.
    fn rewind(&mut self) -> bool;
    /// Begins a result.
    fn begin(&mut self, columns: &[ResultColumn]);
    /// Like `begin`, for columns that are the same in each execution.
    fn begin_cached(&mut self, columns: &[ResultColumn], _cache: &DefinitionCache) {
        self.begin(columns);
    }
    /// A row of it. Whether so much waits now that it is to be sent.
    fn row(&mut self, columns: &[ResultColumn], row: &[Datum]) -> bool;
    /// Like `row`, without converting the values first. `None` if the writer needs them converted.
    fn stored_row(&mut self, _columns: &[ResultColumn], _row: &StoredRow<'_>) -> Option<bool> {
        None
    }
    /// Sends what waits, once there is room for it.
    fn send(&mut self) -> Pending<'_, io::Result<()>>;
    /// Prepares for the result sets of a stored procedure, after each of which more follows. Returns `false` if the client cannot read that.
    fn begin_results(&mut self) -> bool {
        false
    }
    /// Ends such a result set, with the session's status flags. It can no longer be taken back.
    fn end_result(&mut self, _status: u16, _warnings: u16) -> Pending<'_, io::Result<()>> {
        Box::pin(async { Ok(()) })
    }
    /// Asks the client for a file. Returns `false` if it does not send files.
    fn request_file(&mut self, _name: &str) -> bool {
        false
    }
    /// The next part of that file. The last part is empty.
    fn receive(&mut self) -> Pending<'_, io::Result<Vec<u8>>> {
        Box::pin(async { Ok(Vec::new()) })
    }
}

/// A writer that sends nothing before `check` has succeeded.
pub(super) struct Gate<'w, F> {
    pub writer: &'w mut dyn Writer,
    pub check: F,
}

impl<F: AsyncFn() -> io::Result<()>> Writer for Gate<'_, F> {
    fn rewind(&mut self) -> bool {
        self.writer.rewind()
    }

    fn begin(&mut self, columns: &[ResultColumn]) {
        self.writer.begin(columns);
    }

    fn begin_cached(&mut self, columns: &[ResultColumn], cache: &DefinitionCache) {
        self.writer.begin_cached(columns, cache);
    }

    fn row(&mut self, columns: &[ResultColumn], row: &[Datum]) -> bool {
        self.writer.row(columns, row)
    }

    fn stored_row(&mut self, columns: &[ResultColumn], row: &StoredRow<'_>) -> Option<bool> {
        self.writer.stored_row(columns, row)
    }

    fn send(&mut self) -> Pending<'_, io::Result<()>> {
        Box::pin(async {
            (self.check)().await?;
            self.writer.send().await
        })
    }

    fn begin_results(&mut self) -> bool {
        self.writer.begin_results()
    }

    fn end_result(&mut self, status: u16, warnings: u16) -> Pending<'_, io::Result<()>> {
        Box::pin(async move {
            (self.check)().await?;
            self.writer.end_result(status, warnings).await
        })
    }

    fn request_file(&mut self, name: &str) -> bool {
        self.writer.request_file(name)
    }

    fn receive(&mut self) -> Pending<'_, io::Result<Vec<u8>>> {
        self.writer.receive()
    }
}

/// Where the rows of a result go.
pub struct Output<'c> {
    /// Encodes them for the client's protocol.
    pub writer: &'c mut dyn Writer,
    /// How many warnings the statement has given.
    pub warnings: u16,
    /// How many rows.
    pub rows: u64,
    /// The most rows that [`Output::rows`] sends.
    pub limit: u64,
}

impl<'c> Output<'c> {
    /// Of a statement that has given nothing yet.
    pub fn new(writer: &'c mut dyn Writer) -> Output<'c> {
        Output { writer, warnings: 0, rows: 0, limit: u64::MAX }
    }

    /// Takes back all that it was given. `false` if some of it was sent.
    pub fn rewind(&mut self) -> bool {
        self.rows = 0;
        self.writer.rewind()
    }

    /// Begins a result.
    pub fn begin(&mut self, columns: &[ResultColumn]) {
        self.writer.begin(columns);
    }

    /// A row of it.
    pub async fn row(&mut self, columns: &[ResultColumn], row: &[Datum]) -> Result<(), Stop> {
        self.rows += 1;
        if self.writer.row(columns, row) {
            self.writer.send().await?;
        }
        Ok(())
    }

    /// A whole result; its end is the caller's.
    pub async fn rows(
        &mut self,
        columns: &[ResultColumn],
        rows: impl IntoIterator<Item = Vec<Datum>>,
    ) -> Result<(), Stop> {
        self.begin(columns);
        for (row, _) in rows.into_iter().zip(0..self.limit) {
            self.row(columns, &row).await?;
        }
        Ok(())
    }
}

impl ResultWriter for Output<'_> {
    fn rewind(&mut self) -> bool {
        Output::rewind(self)
    }

    fn begin(&mut self, columns: &[ResultColumn]) {
        self.writer.begin(columns);
    }

    fn begin_cached(&mut self, columns: &[ResultColumn], cache: &DefinitionCache) {
        self.writer.begin_cached(columns, cache);
    }

    fn row(&mut self, columns: &[ResultColumn], row: &[Datum]) -> bool {
        self.rows += 1;
        self.writer.row(columns, row)
    }

    fn stored_row(&mut self, columns: &[ResultColumn], row: &StoredRow<'_>) -> Option<bool> {
        self.writer.stored_row(columns, row).inspect(|_| self.rows += 1)
    }

    fn send(&mut self) -> Pending<'_, io::Result<()>> {
        self.writer.send()
    }
}

/// Keeps the rows of a statement that the server runs for itself.
#[derive(Default)]
pub(super) struct Collected(pub Vec<Vec<Datum>>);

impl Writer for Collected {
    fn rewind(&mut self) -> bool {
        self.0.clear();
        true
    }

    fn begin(&mut self, _: &[ResultColumn]) {}

    fn row(&mut self, _: &[ResultColumn], row: &[Datum]) -> bool {
        self.0.push(row.to_vec());
        false
    }

    fn send(&mut self) -> Pending<'_, io::Result<()>> {
        Box::pin(async { Ok(()) })
    }
}
