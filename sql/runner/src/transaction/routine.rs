//! Sends the request of a routine in the open transaction.

use std::sync::Arc;

use twofold_expr::program::routine::Outcome;
use twofold_proto::{
    catalog::schema::Schema,
    failure::Failure,
    ids::TableId,
    message::WhenLocked,
    operation::{Operation, metadata_lock::Binding},
};

use super::{Transactions, metadata_locks::Encoder};
use crate::context::SessionContext;

impl Transactions {
    /// Whether the session has a transaction whose statements need no checks beyond those of the data nodes.
    pub(crate) fn can_call_routine(&self, cx: &SessionContext) -> bool {
        self.open.as_ref().is_some_and(|open| open.can_call_routine())
            && self.locks.held.is_none()
            && !cx.session.is_cluster_read_only()
    }

    /// The tables that the open transaction holds.
    pub(crate) fn held_tables(&self) -> Vec<TableId> {
        self.open.as_ref().map(|open| open.held().to_vec()).unwrap_or_default()
    }

    /// Sends the request of a routine that uses these tables. Returns `None` if it has had no effect.
    ///
    /// # Errors
    /// If the transaction has ended.
    pub(crate) async fn call_routine(
        &mut self,
        cx: &SessionContext,
        request: Operation,
        binding: Binding,
        tables: &[Arc<Schema>],
    ) -> Result<Option<Outcome>, Failure> {
        self.used_tables.add(tables);
        let scoped = self.locks.handle_for(cx, &[], WhenLocked::Wait);
        let Some(open) = &mut self.open else { return Ok(None) };
        open.check_names(tables)?;
        let encoder = Encoder { binding: Some(binding), ..Encoder::default() };
        open.call_routine(scoped.as_ref().unwrap_or(cx.handle()), request, encoder).await
    }
}
