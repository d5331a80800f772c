//! LOAD DATA LOCAL INFILE: receives a client's file and inserts its lines in batches, all in one statement's transaction.

use twofold_expr::{
    error::{SqlError, codes},
    expression::{Context, Level, WARNINGS_MAX, tree::Expr},
    sql_mode::SqlMode,
    value::Datum,
};
use twofold_proto::error::{Error, ErrorCode};
use twofold_sql_bind::{
    loader::{Assigned, Loading, Row},
    tree::{Conflict, Load},
};
use twofold_sql_exec::{backend::Backend, statement::Compiled};
use twofold_sql_syntax::delimited::Line;
use twofold_sql_wire::result::Done;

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
    /// Those of the lines that a CHECK constraint has rejected.
    rejected: usize,
    /// The first generated id.
    insert_id: Option<u64>,
    /// The rows that have not been inserted yet, and their size.
    pending: Vec<Vec<Option<Expr>>>,
    pending_bytes: usize,
}

impl Runner {
    pub(super) async fn load(
        &mut self,
        load: &Load,
        context: &Context<'_>,
        writer: &mut dyn Writer,
    ) -> Result<Outcome, Stop> {
        self.transaction.check_table_locks(&self.cx, &load.batch(Vec::new()))?;
        self.transaction.touch(&mut self.cx, true)?;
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
        let (records, affected) = (progress.records - progress.rejected, progress.affected);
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
        let loader = &load.loader;
        // LOCAL implies IGNORE, unless the statement has REPLACE.
        context.strict.set(true);
        context
            .ignore
            .set(load.insert.conflict == Conflict::Ignore || !context.sql_mode.has(SqlMode::STRICT));
        let of_line = context.within(Vec::new())?;
        let mut loading = Loading::new(
            load,
            self.session.database_collation,
            self.programs.statement_time(&self.cx),
            &of_line,
        );
        let (mut reader, mut last, mut memory) = (loading.reader(LINE_BYTES_MAX), None, context.keep());
        let is_observed = self.runs_programs() && loader.is_observable();
        let shares_variables = is_observed || loader.assigns_variables();
        let queries = Vec::from_iter(loader.queries.iter().cloned().map(Compiled::from));
        while !progress.is_received {
            let part = writer.receive().await?;
            progress.is_received = part.is_empty();
            reader.push(&part);
            self.breathe().await?;
            while let Some(line) = reader.line()? {
                let number = progress.records + progress.pending.len() + 1;
                for query in loader.invariants.iter().filter(|_| number == 1) {
                    let value = self.value_for_line(&query.clone().into(), &[], &of_line).await?;
                    memory.more_for(&value)?;
                    loading.add_invariant(value);
                }
                let row = match self
                    .row_of_line(&loading, &queries, line, number, shares_variables, &of_line)
                    .await
                {
                    Ok(mut row) => {
                        loading.finish(&mut row, &of_line).map(|values| (row, values)).map_err(Stop::from)
                    }
                    Err(stop) => Err(stop),
                };
                // Earlier rows report their warnings and errors first.
                let warnings = of_line.warnings.take();
                if warnings.count > 0 && context.warnings.borrow().kept.len() < WARNINGS_MAX
                    || matches!(&row, Err(Stop::Failed(error)) if error.failure.is_none())
                {
                    self.insert_pending(load, progress, context).await?;
                }
                context.warnings.borrow_mut().append(warnings);
                let (row, values) = row?;
                last = Some(row);
                progress.pending_bytes +=
                    size_of::<Expr>() * values.iter().flatten().map(Expr::size).sum::<usize>().max(1);
                progress.pending.push(values);
                if is_observed || progress.pending_bytes >= BATCH_BYTES {
                    self.insert_pending(load, progress, context).await?;
                }
            }
        }
        if let Some(row) = last.filter(|_| !shares_variables) {
            loading.publish_variables(&row.slots, context);
        }
        self.insert_pending(load, progress, context).await
    }

    /// Reads the fields of a line, and applies the SET clause.
    async fn row_of_line(
        &mut self,
        loading: &Loading<'_>,
        queries: &[Compiled],
        line: Line,
        number: usize,
        shares_variables: bool,
        context: &Context<'_>,
    ) -> Result<Row, Stop> {
        let (mut row, mut memory) = (loading.read(line, number, context)?, context.keep());
        if shares_variables {
            loading.publish_variables(&row.slots, context);
        }
        for (column, value) in loading.assignments() {
            let value = match value {
                Assigned::Default => None,
                Assigned::Expr(value) => Some(value.evaluate(&row.slots, context)?),
                Assigned::Query(query) => {
                    Some(Box::pin(self.value_for_line(&queries[*query], &row.slots, context)).await?)
                }
            };
            value.iter().try_for_each(|value| memory.more_for(value))?;
            loading.assign(&mut row, *column, value, context)?;
        }
        Ok(row)
    }

    /// Runs a query of one value.
    async fn value_for_line(
        &mut self,
        query: &Compiled,
        slots: &[Datum],
        context: &Context<'_>,
    ) -> Result<Datum, Stop> {
        self.check_loading()?;
        self.breathe().await?;
        let (mut inner, mut rows) = (context.within(Vec::new())?, Collected::default());
        inner.parameters = slots;
        match self.run_query(query, None, &inner, &mut Output::new(&mut rows)).await {
            Err(Stop::Failed(error)) if error.code == codes::SEVERAL_ROWS && context.ignore.get() => {
                inner.warnings.borrow_mut().push(Level::Warning, error)
            }
            other => drop(other?),
        }
        // A query only warns of what is an error in a strict write.
        let warnings = inner.warnings.take();
        let is_error = |(level, warning): &&(Level, SqlError)| {
            *level == Level::Warning && matches!(warning.code, codes::WRONG_VALUE | codes::DIVISION_BY_ZERO)
        };
        if let Some((_, error)) = warnings.kept.iter().find(is_error).filter(|_| !context.ignore.get()) {
            return Err(error.clone().into());
        }
        context.warnings.borrow_mut().append(warnings);
        Ok(rows.0.pop().and_then(|mut row| row.pop()).unwrap_or_default())
    }

    /// Fails if the statement's transaction has ended. The next write would otherwise commit in a transaction of its own.
    fn check_loading(&self) -> Result<(), Error> {
        if !self.transaction.is_alive() {
            let text = "the transaction ended while the file was being sent";
            return Err(Error::new(ErrorCode::NoSuchTransaction, text));
        }
        Ok(())
    }

    async fn insert_pending(
        &mut self,
        load: &Load,
        progress: &mut Progress,
        context: &Context<'_>,
    ) -> Result<(), Stop> {
        if progress.pending.is_empty() {
            return Ok(());
        }
        self.check_loading()?;
        let (rows, mut inner) = (std::mem::take(&mut progress.pending), context.within(Vec::new())?);
        // The values have been converted, and any zero date among them has been reported.
        (inner.sql_mode, inner.loaded_rows) =
            (inner.sql_mode.without(SqlMode::NO_ZERO_DATE), Some(progress.records));
        (progress.records, progress.pending_bytes) = (progress.records + rows.len(), 0);
        let statement = Compiled::from(load.batch(rows));
        let outcome =
            self.run_query(&statement, None, &inner, &mut Output::new(&mut Collected::default())).await;
        context.warnings.borrow_mut().append(inner.warnings.take());
        progress.insert_id = progress.insert_id.or(context.assigned_id());
        if let Outcome::Done(done) = outcome? {
            progress.affected += done.affected;
            progress.rejected += std::mem::take(&mut self.rejected_rows) as usize;
        }
        Ok(())
    }
}
