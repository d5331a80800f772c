//! Runs the queries whose rows are not simply sent: SQL_CALC_FOUND_ROWS, SELECT … INTO, and SET with subqueries.

use std::io;

use twofold_expr::{
    error::{SqlError, codes},
    expression::{Context, Level, tree::Expr},
    value::Datum,
};
use twofold_sql_bind::tree::{Delivery, Select, Setting};
use twofold_sql_exec::{Pending, rows::row_count, statement::Compiled};
use twofold_sql_wire::result::{Done, ResultColumn};

use super::{
    Stop,
    output::{Output, Writer},
    run::{Outcome, Runner},
};

/// Condition 1329.
pub(super) fn no_data() -> SqlError {
    SqlError::new(codes::NO_DATA, "No data - zero rows fetched, selected, or processed")
}

impl Runner {
    /// Runs `statement`, which is `select`, and delivers its rows as it specifies.
    pub(super) async fn deliver(
        &mut self,
        select: &Select,
        statement: &Compiled,
        context: &Context<'_>,
        output: &mut Output<'_>,
    ) -> Result<Outcome, Stop> {
        let count = |count: &Option<Expr>| row_count(count.as_ref(), context);
        match &select.delivery {
            Delivery::Send => {
                self.run_query(statement, self.programs.select_limit(&self.cx), context, output).await
            }
            Delivery::CountAll { limit, offset } => {
                let (limit, offset) =
                    (count(limit)?.or(self.programs.select_limit(&self.cx)), count(offset)?.unwrap_or(0));
                let end = offset.saturating_add(limit.unwrap_or(u64::MAX));
                let mut page = Page { writer: &mut *output.writer, sent: offset..end, found: 0 };
                let outcome = self.run_query(statement, None, context, &mut Output::new(&mut page)).await?;
                self.session.found_rows = page.found;
                output.rows = page.found.min(end).saturating_sub(offset);
                Ok(outcome)
            }
            Delivery::Assign { settings, is_evaluation } => {
                let mut first = FirstRow::default();
                let mut counted = Output::new(&mut first);
                self.run_query(statement, Some(2), context, &mut counted).await?;
                let found = counted.rows;
                self.note_found_rows(select, found, context);
                let is_local = |setting| matches!(setting, &Setting::Local(..));
                match first.0 {
                    // The program evaluates these, because each can read the variables before it.
                    Some(row) if !is_evaluation && settings.iter().all(is_local) => {
                        self.programs.selected = Some(row)
                    }
                    Some(row) => self.set_all(settings, &row, context).await?,
                    None => context.warnings.borrow_mut().push(Level::Warning, no_data()),
                }
                if found > 1 {
                    return Err(
                        SqlError::new(codes::TOO_MANY_ROWS, "Result consisted of more than one row").into()
                    );
                }
                let affected = if *is_evaluation { 0 } else { found };
                Ok(Outcome::Done(Done { affected, ..Done::default() }))
            }
        }
    }

    /// Sets `FOUND_ROWS()` after a query without SQL_CALC_FOUND_ROWS has sent `rows`. Rows that OFFSET skipped count too.
    pub(super) fn note_found_rows(&mut self, select: &Select, rows: u64, context: &Context<'_>) {
        let offset = row_count(select.offset.as_ref(), context).ok().flatten().unwrap_or(0);
        let skipped = if rows == 0 { offset.min(self.skipped_rows) } else { offset };
        self.session.found_rows = rows.saturating_add(skipped);
    }
}

/// Counts all rows, and passes on those in a range.
struct Page<'w> {
    writer: &'w mut dyn Writer,
    sent: std::ops::Range<u64>,
    found: u64,
}

impl Writer for Page<'_> {
    fn rewind(&mut self) -> bool {
        self.found = 0;
        self.writer.rewind()
    }

    fn begin(&mut self, columns: &[ResultColumn]) {
        self.writer.begin(columns);
    }

    fn row(&mut self, columns: &[ResultColumn], row: &[Datum]) -> bool {
        self.found += 1;
        self.sent.contains(&(self.found - 1)) && self.writer.row(columns, row)
    }

    fn send(&mut self) -> Pending<'_, io::Result<()>> {
        self.writer.send()
    }
}

/// Keeps the first row.
#[derive(Default)]
struct FirstRow(Option<Vec<Datum>>);

impl Writer for FirstRow {
    fn rewind(&mut self) -> bool {
        self.0 = None;
        true
    }

    fn begin(&mut self, _: &[ResultColumn]) {}

    fn row(&mut self, _: &[ResultColumn], row: &[Datum]) -> bool {
        self.0.get_or_insert_with(|| row.to_vec());
        false
    }

    fn send(&mut self) -> Pending<'_, io::Result<()>> {
        Box::pin(async { Ok(()) })
    }
}
