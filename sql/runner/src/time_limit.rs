//! `max_execution_time`. A SELECT that computes notices its limit in [`Runner::breathe`]; one that waits is dropped by a timer.

use std::{
    cell::Cell,
    future::poll_fn,
    io,
    pin::{Pin, pin},
    task::Poll,
    time::Duration,
};

use twofold_expr::{
    error::{SqlError, codes},
    expression::Context,
    value::Datum,
};
use twofold_proto::time::Time;
use twofold_sql_bind::tree::Statement;
use twofold_sql_exec::statement::Compiled;
use twofold_sql_wire::result::ResultColumn;

use super::{Outcome, Output, Runner, Stop, Writer};
use crate::context::SessionContext;

fn exceeded() -> SqlError {
    let text = "Query execution was interrupted, maximum statement execution time exceeded";
    SqlError::new(codes::QUERY_TIMEOUT, text)
}

impl SessionContext {
    /// How long a statement may run, if that is limited.
    pub(super) fn time_allowed(&self, statement: &Compiled) -> Option<Duration> {
        match **statement {
            Statement::Select(_) => statement.time_limit.or_else(|| self.session.max_execution_time()),
            _ => None,
        }
    }

    pub(super) fn check_time_limit(&self) -> Result<(), SqlError> {
        match self.time_limit {
            Some(limit) if limit <= self.handle().now() => Err(exceeded()),
            _ => Ok(()),
        }
    }
}

impl Runner {
    /// Runs a SELECT, and abandons it at `limit`.
    ///
    /// A lock request cannot be withdrawn without ending its transaction. In an open transaction it therefore stays queued, and the
    /// transaction's next request waits until it is granted or times out.
    pub(super) async fn dispatch_until(
        &mut self,
        limit: Time,
        statement: &Compiled,
        context: &Context<'_>,
        output: &mut Output<'_>,
    ) -> Result<Outcome, Stop> {
        let is_alone = !self.transaction.is_open() && self.session.autocommit;
        let is_sending = Cell::new(false);
        let mut writer = Watched { writer: &mut *output.writer, is_sending: &is_sending };
        let mut watched = Output::new(&mut writer);
        let result = {
            let mut timer = self.handle().sleep_until(limit);
            let mut select = pin!(self.dispatch(statement, context, &mut watched));
            poll_fn(|task| match select.as_mut().poll(task) {
                // Half a packet would corrupt the connection. `net_write_timeout` bounds this wait.
                Poll::Pending if is_sending.get() => Poll::Pending,
                Poll::Pending => timer.as_mut().poll(task).map(|()| None),
                Poll::Ready(result) => Poll::Ready(Some(result)),
            })
            .await
        };
        output.rows = watched.rows;
        result.unwrap_or_else(|| {
            if is_alone {
                // Rolls back the transaction that a locking read opens for itself.
                self.transaction.discard();
            }
            Err(exceeded().into())
        })
    }
}

/// A writer that records whether it is in the middle of sending.
struct Watched<'w> {
    writer: &'w mut dyn Writer,
    is_sending: &'w Cell<bool>,
}

impl Writer for Watched<'_> {
    fn rewind(&mut self) -> bool {
        self.writer.rewind()
    }

    fn begin(&mut self, columns: &[ResultColumn]) {
        self.writer.begin(columns);
    }

    fn row(&mut self, columns: &[ResultColumn], row: &[Datum]) -> bool {
        self.writer.row(columns, row)
    }

    fn stored_row(
        &mut self,
        columns: &[ResultColumn],
        row: &twofold_sql_exec::StoredRow<'_>,
    ) -> Option<bool> {
        self.writer.stored_row(columns, row)
    }

    fn send(&mut self) -> Pin<Box<dyn Future<Output = io::Result<()>> + '_>> {
        Box::pin(async {
            self.is_sending.set(true);
            let sent = self.writer.send().await;
            self.is_sending.set(false);
            sent
        })
    }
}
