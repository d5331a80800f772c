//! The snapshots of statements and transactions.

use std::{rc::Rc, sync::Arc};

use twofold_cluster_client::{
    query::Query,
    request::{Operations, Results},
};
use twofold_expr::error::{SqlError, codes};
use twofold_proto::{
    catalog::schema::Schema,
    error::{Error, ErrorCode},
    failure::Failure,
    ids::{Epoch, TableSet},
    message::Optimistic,
    operation::Operation,
    time::Time,
};
use twofold_sql_bind::tree::Statement;
use twofold_sql_exec::{Consistency, IndexScan, Pending, Replies, Snapshot, statement::Compiled};
use twofold_sql_syntax::ast::Isolation;

use super::Transactions;
use crate::{context::SessionContext, handle::Handle};

/// An open snapshot. It is closed when this and its scans are dropped.
#[derive(Debug)]
pub(crate) struct OpenSnapshot {
    pub handle: Handle,
    pub deadline: Option<Time>,
    /// A transaction may hold locks, so its reads do not wait for admission.
    pub is_admitted: bool,
    /// The epoch of a transaction's snapshot.
    pub epoch: Option<Epoch>,
}

impl Snapshot for OpenSnapshot {
    fn read<'a>(&'a self, reads: &'a [Operation]) -> Pending<'a, Results> {
        Box::pin(async move {
            let options = self.handle.options(None, self.deadline);
            match self.is_admitted {
                true => self.handle.execute_admitted(Operations::encode(reads), options).await,
                false => self.handle.execute(Operations::encode(reads), options).await,
            }
        })
    }

    fn moment(&self) -> Pending<'_, Option<Optimistic>> {
        Box::pin(self.handle.moment())
    }

    fn scan(&self, scan: IndexScan) -> Box<dyn Replies<Results>> {
        self.handle.scan(scan)
    }

    fn query(&self, query: Query) -> Box<dyn Replies<Vec<u8>>> {
        self.handle.query(query)
    }
}

impl Transactions {
    /// The level of the next transaction.
    pub(crate) fn next_isolation(&self, cx: &SessionContext) -> Isolation {
        cx.session.next_isolation.or(self.statement_level).unwrap_or(cx.session.isolation)
    }

    pub(crate) fn read_consistency(&self, cx: &SessionContext) -> Consistency {
        match &self.open {
            Some(open) if open.reads_snapshot => Consistency::Transaction,
            None if !self.next_isolation(cx).is_read_committed() => Consistency::StrictStatement,
            _ => Consistency::Statement,
        }
    }

    /// The moment of the transaction's snapshot, if that is open and has all tables and indexes of this catalog.
    pub(crate) async fn transaction_moment(&self, catalog: u64) -> Option<Optimistic> {
        let snapshot = self.open.as_ref()?.snapshot.as_ref()?;
        snapshot.handle.moment().await.filter(|moment| moment.catalog >= catalog)
    }

    /// Refuses to read a table whose purge ran in the transaction's snapshot and has ended. Some removed rows would reappear.
    pub(crate) fn check_snapshot_of(&self, statement: &Compiled) -> Result<(), SqlError> {
        let open = self.open.as_ref().filter(|open| open.snapshot.is_some());
        let Some((catalog, origin)) =
            open.and_then(|open| open.snapshot_catalog.as_ref()).zip(statement.origin())
        else {
            return Ok(());
        };
        let was_purged = |table: &Arc<Schema>| {
            let then = catalog.with_id(table.id).and_then(|then| then.purge.as_ref());
            then.is_some() && then != table.purge.as_ref()
        };
        if catalog.version.number != origin.catalog
            && matches!(**statement, Statement::Select(_))
            && origin.tables.iter().any(was_purged)
        {
            return Err(SqlError::new(
                codes::TABLE_CHANGED,
                "Table definition has changed, please retry transaction",
            ));
        }
        Ok(())
    }

    /// The epoch of the transaction's snapshot, if that is open.
    pub(crate) fn snapshot_epoch(&self) -> Option<Epoch> {
        self.open.as_ref()?.snapshot.as_ref()?.epoch
    }

    /// Opens the transaction's snapshot ahead of its first read. Returns whether it has.
    pub(crate) async fn open_snapshot_early(&mut self, cx: &SessionContext) -> bool {
        self.open.as_ref().is_some_and(|open| open.snapshot.is_none())
            && self.open_snapshot(cx, TableSet::ALL).await.is_ok()
    }

    /// Closes such a snapshot if that read has not taken place. The read may yet wait for its table, and must then see a later moment.
    pub(crate) fn close_unused_snapshot(&mut self) {
        self.open.iter_mut().for_each(|open| open.snapshot = None);
    }

    /// A new optimistic snapshot for a statement.
    pub(crate) async fn open_optimistic_snapshot(
        &mut self,
        cx: &SessionContext,
        tables: TableSet,
    ) -> Result<OpenSnapshot, Failure> {
        self.stay(cx.handle()).await?;
        let is_exact = self.read_consistency(cx) != Consistency::Statement;
        let handle = cx.handle().open_optimistic_snapshot(tables, is_exact).await?;
        // A client that has not heard from every worker pins the snapshot instead, whose reads would pass a table lock.
        if !self.metadata.deferred.is_empty() && handle.opening_round_trips().await > 0 {
            return Err(Error::new(ErrorCode::SnapshotTooOld, "the query must first hold its tables").into());
        }
        Ok(self.snapshot_of(cx, handle))
    }

    fn snapshot_of(&self, cx: &SessionContext, handle: Handle) -> OpenSnapshot {
        OpenSnapshot { handle, deadline: cx.deadline, is_admitted: self.open.is_some(), epoch: None }
    }

    /// The transaction's snapshot if it reads one, or else a new one of these tables.
    pub(crate) async fn open_snapshot(
        &mut self,
        cx: &SessionContext,
        tables: TableSet,
    ) -> Result<Rc<OpenSnapshot>, Failure> {
        if let Some(open) = &mut self.open {
            open.stay(cx.handle()).await?;
            if let Some(snapshot) = &open.snapshot {
                return Ok(snapshot.clone());
            }
        }
        let consistency = self.read_consistency(cx);
        let tables = if consistency == Consistency::Transaction { TableSet::ALL } else { tables };
        let catalog = cx.handle().tables();
        let ahead = self.metadata.ahead.upgrade();
        let ahead = ahead.filter(|ahead| consistency == Consistency::Transaction && ahead.is_repeatable());
        let is_exact = consistency != Consistency::Statement && ahead.is_none();
        let (handle, epoch) = cx.handle().open_snapshot(tables, is_exact).await?;
        if let Some(ahead) = ahead {
            ahead.expect_seals(&handle).await;
        }
        let snapshot = Rc::new(OpenSnapshot { epoch: Some(epoch), ..self.snapshot_of(cx, handle) });
        if let Some(open) = self.open.as_mut().filter(|open| open.reads_snapshot) {
            open.snapshot_catalog = Some(catalog);
            open.snapshot = Some(snapshot.clone());
        }
        Ok(snapshot)
    }
}
