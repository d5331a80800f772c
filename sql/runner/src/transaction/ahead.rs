//! Runs a query of a transaction ahead of two answers: to its hold request, and to the seals of a new snapshot. See
//! `docs/internals/locking.md`.
//!
//! The query sends no row and no request of its transaction before these are confirmed. If one is not, it starts again.

use std::{
    cell::{Cell, OnceCell},
    io,
    rc::Rc,
};

use twofold_cluster_client::request::{Answer, Isolation};
use twofold_expr::{error::SqlError, expression::Context};
use twofold_proto::{failure::Failure, ids::TableSet};
use twofold_sql_bind::{Lock, tree::Statement};
use twofold_sql_exec::{self as exec, Execution, Halt, statement::Compiled};
use twofold_sql_wire::result::Done;

use super::{metadata_locks::WantedTable, open::EarlyHold};
use crate::{
    handle::{Early, Handle},
    output::{Gate, Output},
    run::Runner,
};

/// The requests that the running query has not waited for.
pub(crate) struct Ahead {
    hold: Option<Rc<EarlyHold>>,
    /// Set if the query has opened its transaction's snapshot.
    seals: OnceCell<Early>,
    has_sent_rows: Cell<bool>,
}

impl Ahead {
    /// Whether the query can still start again.
    pub fn is_repeatable(&self) -> bool {
        !self.has_sent_rows.get()
    }

    /// Takes over the wait for the seals of the transaction's new snapshot.
    pub async fn expect_seals(&self, snapshot: &Handle) {
        if let Some(seals) = snapshot.confirm_snapshot().await {
            self.seals.get_or_init(|| seals);
        }
    }

    async fn confirm(&self) -> Result<(), Failure> {
        for request in [self.hold.as_ref().map(|hold| &hold.request), self.seals.get()].into_iter().flatten()
        {
            if let Answer::Failed(failure) = request.answer().await {
                return Err(failure.clone());
            }
        }
        Ok(())
    }
}

impl Runner {
    /// Whether a statement that has yet to hold these tables can run ahead, and gains by that.
    #[inline]
    pub(crate) fn may_run_ahead(&self, statement: &Compiled, tables: &[WantedTable]) -> bool {
        let (Some(open), Statement::Select(select)) = (&self.transaction.open, &**statement) else {
            return false;
        };
        (!tables.is_empty() || open.reads_snapshot && open.snapshot.is_none())
            && !open.has_ended()
            && open.isolation == Isolation::ReadCommitted
            && select.from.sources.iter().all(|source| source.lock == Lock::None)
            && statement.program_tables.is_none()
            && self.table_locks.is_none()
            // An abandoned query would leave its snapshot unconfirmed.
            && self.time_limit.is_none()
            && self.session.takes_shortcuts()
    }

    /// Holds these tables and runs a query. The outer error is that of the hold.
    pub(crate) async fn run_ahead(
        &mut self,
        tables: Vec<WantedTable>,
        (statement, execution): (&Compiled, Execution),
        context: &Context<'_>,
        output: &mut Output<'_>,
    ) -> Result<Result<Option<Done>, Halt>, SqlError> {
        let hold = self.hold_early(&tables).await;
        if hold.is_none() {
            self.hold_for_statement(tables).await?;
        }
        let ahead = Rc::new(Ahead { hold, seals: OnceCell::new(), has_sent_rows: Cell::new(false) });
        self.metadata.ahead = Rc::downgrade(&ahead);
        let check = async || {
            ahead.confirm().await.map_err(|_| io::ErrorKind::Interrupted)?;
            ahead.has_sent_rows.set(true);
            Ok(())
        };
        let mut writer = Gate { writer: &mut *output.writer, check };
        let mut confirming = Output::new(&mut writer);
        let result = exec::statement::execute(statement, execution, context, self, &mut confirming).await;
        output.rows = confirming.rows;
        let confirmed = ahead.confirm().await;
        let Some(open) = &mut self.transaction.open else { return Ok(result) };
        open.end_early_hold(&self.handle).await?;
        let Err(failure) = confirmed else { return Ok(result) };
        // A query that waits for its table must see a later moment.
        if ahead.seals.get().is_some() {
            open.snapshot = None;
        }
        drop(ahead);
        if open.has_ended() || !output.rewind() {
            return Ok(result.and(Err(Halt::Failed(failure.into()))));
        }
        context.warnings.take();
        context.restart();
        if self.must_hold_tables(statement, context) {
            self.hold_tables(statement).await?;
        }
        Ok(exec::statement::execute(statement, execution, context, self, output).await)
    }

    /// Sends a hold request that succeeds only if the tables have been free since before this call.
    async fn hold_early(&mut self, tables: &[WantedTable]) -> Option<Rc<EarlyHold>> {
        let binding = self.metadata.binding.filter(|_| !tables.is_empty())?;
        let moment = self.handle.open_optimistic_snapshot(TableSet::EMPTY, true).await.ok()?.moment().await?;
        self.transaction.open.as_mut()?.hold_early(&self.handle, tables, (binding, moment)).await
    }
}
