//! The rows of a program's cursor. Its query runs to the end at OPEN, and all but one block of its rows wait in a temporary file.

use std::{collections::VecDeque, io};

use twofold_expr::{
    batch::Batch,
    budget::{Kept, size},
    codec::{put_batch, read_batch},
    error::{SqlError, codes},
    value::Datum,
};
use twofold_proto::wire::Reader;
use twofold_sql_exec::{Pending, TempFile};
use twofold_sql_syntax::program::variable::Variable;
use twofold_sql_wire::result::ResultColumn;

use crate::{Writer, handle::Handle};

/// The most memory of the rows in one block. A block is smaller if the program's budget is.
const BLOCK_BYTES_MAX: usize = 1 << 20;

/// An open cursor.
pub(super) struct Rows {
    handle: Handle,
    /// The number of columns.
    pub width: usize,
    /// Each column as a variable.
    pub sources: Vec<Variable>,
    /// The rows in memory, and how many of them have been fetched.
    block: Batch,
    fetched: usize,
    memory: Kept,
    file: Option<Box<dyn TempFile>>,
    /// The offsets and lengths of the blocks in the file.
    stored: VecDeque<(u64, usize)>,
    /// Why rows were lost. The query is then stopped.
    pub failure: Option<SqlError>,
}

impl Rows {
    pub fn new(handle: Handle, memory: Kept) -> Rows {
        let (block, stored) = (Batch::new(0), VecDeque::new());
        Rows {
            handle,
            width: 0,
            sources: Vec::new(),
            block,
            fetched: 0,
            memory,
            file: None,
            stored,
            failure: None,
        }
    }

    async fn store_block(&mut self) -> Result<(), SqlError> {
        let mut bytes = Vec::new();
        put_batch(&std::mem::replace(&mut self.block, Batch::new(self.width)), &mut bytes);
        self.memory = self.memory.another();
        let file = match &mut self.file {
            Some(file) => file,
            none => none.insert(self.handle.temp_file()?),
        };
        let length = bytes.len();
        self.stored.push_back((file.append(bytes).await?, length));
        Ok(())
    }

    /// Prepares for the first FETCH, after the query has ended.
    pub async fn finish(&mut self) -> Result<(), SqlError> {
        if self.stored.is_empty() || self.block.is_empty() { Ok(()) } else { self.store_block().await }
    }

    /// The next row; `None` after the last.
    pub async fn next(&mut self) -> Result<Option<&mut [Datum]>, SqlError> {
        if self.fetched == self.block.len() {
            let (Some(file), Some((offset, length))) = (&mut self.file, self.stored.pop_front()) else {
                return Ok(None);
            };
            let bytes = file.read(offset, length).await?;
            let damaged = |_| SqlError::new(codes::INTERNAL, "a temporary file is damaged");
            (self.block, self.fetched) =
                (read_batch(&mut Reader::new(&bytes, "temporary file")).map_err(damaged)?, 0);
            self.memory = self.memory.another();
            self.memory.allow_for(length);
            self.memory.more(self.block.bytes())?;
        }
        self.fetched += 1;
        Ok(Some(self.block.row_mut(self.fetched - 1)))
    }
}

impl Writer for Rows {
    fn rewind(&mut self) -> bool {
        *self = Rows::new(self.handle.clone(), self.memory.another());
        true
    }

    fn begin(&mut self, columns: &[ResultColumn]) {
        (self.width, self.block) = (columns.len(), Batch::new(columns.len()));
        self.sources = columns.iter().map(|column| super::copy::as_variable(column, &self.handle)).collect();
    }

    fn row(&mut self, _: &[ResultColumn], row: &[Datum]) -> bool {
        self.block.push(row.iter().cloned());
        !self.memory.more_to_spare(size(row))
            || self.memory.bytes() >= BLOCK_BYTES_MAX.min(self.memory.limit() / 16)
    }

    fn send(&mut self) -> Pending<'_, io::Result<()>> {
        Box::pin(async {
            self.failure = self.store_block().await.err();
            if self.failure.is_some() { Err(io::ErrorKind::Other.into()) } else { Ok(()) }
        })
    }
}
