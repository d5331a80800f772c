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
use twofold_expr::error::SqlError;
use twofold_proto::{failure::Failure, ids::TableSet};
use twofold_sql_bind::{Lock, tree::Statement};
use twofold_sql_exec::statement::Compiled;

use super::{Transactions, metadata_locks::WantedTable, open::EarlyHold};
use crate::{
    context::SessionContext,
    handle::{Early, Handle},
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

    /// Waits until the query may send rows.
    pub async fn before_rows(&self) -> io::Result<()> {
        self.confirm().await.map_err(|_| io::ErrorKind::Interrupted)?;
        self.has_sent_rows.set(true);
        Ok(())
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

impl Transactions {
    /// Whether a statement that has yet to hold these tables can run ahead, and gains by that.
    #[inline]
    pub(crate) fn may_run_ahead(
        &self,
        cx: &SessionContext,
        statement: &Compiled,
        tables: &[WantedTable],
    ) -> bool {
        let (Some(open), Statement::Select(select)) = (&self.open, &**statement) else {
            return false;
        };
        (!tables.is_empty() || open.reads_snapshot && open.snapshot.is_none())
            && !open.has_ended()
            && open.isolation == Isolation::ReadCommitted
            && select.from.sources.iter().all(|source| source.lock == Lock::None)
            && statement.program_tables.is_none()
            && self.locks.held.is_none()
            // An abandoned query would leave its snapshot unconfirmed.
            && cx.time_limit.is_none()
            && cx.session.takes_shortcuts()
    }

    /// Begins to hold these tables for a query.
    pub(crate) async fn begin_ahead(
        &mut self,
        cx: &SessionContext,
        tables: Vec<WantedTable>,
    ) -> Result<Rc<Ahead>, SqlError> {
        let hold = self.hold_early(cx, &tables).await;
        if hold.is_none() {
            self.hold_for_statement(cx, tables).await?;
        }
        let ahead = Rc::new(Ahead { hold, seals: OnceCell::new(), has_sent_rows: Cell::new(false) });
        self.metadata.ahead = Rc::downgrade(&ahead);
        Ok(ahead)
    }

    /// Returns the reason why the query's result is invalid, if it is. The error is that of the hold.
    pub(crate) async fn end_ahead(
        &mut self,
        cx: &SessionContext,
        ahead: Rc<Ahead>,
    ) -> Result<Option<Failure>, SqlError> {
        let failure = ahead.confirm().await.err();
        let Some(open) = &mut self.open else { return Ok(None) };
        open.end_early_hold(cx.handle()).await?;
        // A query that waits for its table must see a later moment.
        if failure.is_some() && ahead.seals.get().is_some() {
            open.snapshot = None;
        }
        Ok(failure)
    }

    /// Sends a hold request that succeeds only if the tables have been free since before this call.
    async fn hold_early(&mut self, cx: &SessionContext, tables: &[WantedTable]) -> Option<Rc<EarlyHold>> {
        let binding = self.metadata.binding.filter(|_| !tables.is_empty())?;
        let moment = cx.handle.open_optimistic_snapshot(TableSet::EMPTY, true).await.ok()?.moment().await?;
        self.open.as_mut()?.hold_early(cx.handle(), tables, (binding, moment)).await
    }
}
