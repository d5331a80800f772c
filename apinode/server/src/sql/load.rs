//! LOAD DATA LOCAL INFILE: receives a client's file and inserts its lines in batches, all in one statement's transaction.

use twofold_apinode::sql::{
    bind::{Conflict, Load},
    delimited::Reader,
    error::{SqlError, codes},
    exec::Compiled,
    expression::{Context, Expr},
    sql_mode::SqlMode,
    wire::result::Done,
};
use twofold_proto::error::{Error, ErrorCode};

use super::{
    Stop,
    output::{Collected, Output, Writer},
    run::{Outcome, Runner},
};

/// The longest line of a file.
const LINE_BYTES_MAX: usize = 16 << 20;
/// A batch is inserted when its values, counted by [`Expr::size`], take this many bytes.
const BATCH_BYTES: usize = 512 << 10;

/// The progress of a statement.
#[derive(Default)]
struct Progress {
    /// Whether the client has sent all of the file.
    is_received: bool,
    /// The lines that were inserted or skipped, and the affected rows.
    records: usize,
    affected: u64,
    /// The first generated id.
    insert_id: Option<u64>,
}

impl Runner {
    pub(super) async fn load(
        &mut self,
        load: &Load,
        context: &Context<'_>,
        writer: &mut dyn Writer,
    ) -> Result<Outcome, Stop> {
        self.check_table_locks(&load.batch(Vec::new()))?;
        self.touch(true)?;
        if !writer.request_file(&load.file) {
            let text = "Loading local data is disabled; enable it in the MySQL client, for example with --local-infile";
            return Err(SqlError::new(codes::LOCAL_FILES_DISABLED, text).into());
        }
        writer.send().await?;
        let (entered, mut progress) = (self.enter_statement(), Progress::default());
        let result = self.load_lines(load, &mut progress, context, writer).await;
        let result = self.leave(entered, result).await;
        // The client reads no reply before it has sent everything.
        while !progress.is_received && !matches!(result, Err(Stop::Gone(_))) {
            progress.is_received = writer.receive().await?.is_empty();
        }
        result?;
        context.assign_id(progress.insert_id);
        let Progress { records, affected, .. } = progress;
        let (deleted, skipped) = match load.insert.conflict {
            Conflict::Replace => (affected.saturating_sub(records as u64), 0),
            _ => (0, (records as u64).saturating_sub(affected)),
        };
        let warnings = context.warnings.borrow().count;
        let info =
            format!("Records: {records}  Deleted: {deleted}  Skipped: {skipped}  Warnings: {warnings}");
        Ok(Outcome::Done(Done { affected, insert_id: progress.insert_id.unwrap_or(0), info }))
    }

    async fn load_lines(
        &mut self,
        load: &Load,
        progress: &mut Progress,
        context: &Context<'_>,
        writer: &mut dyn Writer,
    ) -> Result<(), Stop> {
        let mut reader = Reader::new(load.format.clone(), load.is_binary.len(), LINE_BYTES_MAX);
        let (charset, mut rows, mut bytes) = (load.charset(self.session.database_collation), Vec::new(), 0);
        context.ignore.set(true);
        while !progress.is_received {
            let part = writer.receive().await?;
            progress.is_received = part.is_empty();
            reader.push(&part);
            self.breathe().await?;
            while let Some(line) = reader.line()? {
                let row = load.row(line, progress.records + rows.len() + 1, charset, context)?;
                bytes += size_of::<Expr>() * row.iter().flatten().map(Expr::size).sum::<usize>().max(1);
                rows.push(row);
                if bytes >= BATCH_BYTES {
                    self.insert_batch(load, std::mem::take(&mut rows), progress, context).await?;
                    bytes = 0;
                }
            }
        }
        if rows.is_empty() { Ok(()) } else { self.insert_batch(load, rows, progress, context).await }
    }

    async fn insert_batch(
        &mut self,
        load: &Load,
        rows: Vec<Vec<Option<Expr>>>,
        progress: &mut Progress,
        context: &Context<'_>,
    ) -> Result<(), Stop> {
        // Otherwise this batch would commit in a transaction of its own.
        if self.open.as_ref().is_none_or(|open| open.has_ended()) {
            return Err(Error::new(
                ErrorCode::NoSuchTransaction,
                "the transaction ended while the file was being sent",
            )
            .into());
        }
        let mut inner = context.within(Vec::new())?;
        // As in MySQL, LOCAL turns invalid values into warnings.
        (inner.sql_mode, inner.loaded_rows) =
            (inner.sql_mode.without(SqlMode::STRICT), Some(progress.records));
        progress.records += rows.len();
        let statement = Compiled::from(load.batch(rows));
        let outcome =
            self.run_query(&statement, None, &inner, &mut Output::new(&mut Collected::default())).await;
        context.warnings.borrow_mut().append(inner.warnings.take());
        progress.insert_id = progress.insert_id.or(context.assigned_id());
        if let Outcome::Done(done) = outcome? {
            progress.affected += done.affected;
        }
        Ok(())
    }
}
