//! Changes the rows that a locking scan has found free, without reading them under a lock first.
//!
//! The scan returns keys and versions. Each write locks its row without waiting, and requires that version. If all writes of a batch
//! succeed, nothing has happened to their rows since the scan, which therefore need not be repeated. Otherwise the batch is undone,
//! and the scan locks and returns its rows as usual. A list of keys needs no scan: its writes require the statement's filter.

use twofold_cluster_client::request::End;
use twofold_proto::{
    filter::{Comparison, FilterBuilder},
    format::ClusterVersion,
    ids::Version,
};

use super::{
    Env, Halt, LockUse, Route,
    pushed_write::{PlainWrite, RowChanges, write_of},
    transaction::{REQUEST_BYTES, failed, head},
};
use crate::{
    bind::BoundTable,
    expression::Expr,
    plan::tree::{Node, Plan},
};

/// The progress of a statement whose scan may write.
pub(super) struct RangeWrite<'e> {
    table: &'e BoundTable,
    /// `None` for a DELETE.
    changes: Option<RowChanges>,
    /// Whether rows may be written before the scan has found all of them.
    is_streamed: bool,
    /// The rows that it has found and changed, until the statement takes them over.
    pub rows: (u64, u64),
    /// Whether the last batch has committed the statement's own transaction, or has rolled it back. The scan then stops with
    /// [`Halt::Enough`].
    pub committed: Option<bool>,
}

impl<'e> RangeWrite<'e> {
    /// `None` unless each row of the plan's only scan gets the same write.
    pub fn of(
        write: &PlainWrite<'e>,
        plan: &Plan,
        (now, is_streamed): (i64, bool),
        env: &Env<'_>,
    ) -> Option<Box<RangeWrite<'e>>> {
        let input = match &plan.node {
            Node::Project { input, .. } => input,
            _ => plan,
        };
        let mut values = write.assignments.into_iter().flatten().flat_map(|(_, value)| value);
        if !matches!(input.node, Node::Scan(_))
            || values.any(Expr::is_volatile)
            || write.table.schema.parts().is_some()
            || env.backend.runs_programs()
            || env.backend.cluster().version < ClusterVersion::V14
        {
            return None;
        }
        let changes = write.changes(now, env)?;
        Some(Box::new(RangeWrite { table: write.table, changes, is_streamed, rows: (0, 0), committed: None }))
    }
}

impl Env<'_> {
    /// Writes the first of these rows, and returns their number, or 0 if the scan must lock them. `is_whole` tells that the statement
    /// has no other rows.
    pub(super) async fn write_free_rows(
        &mut self,
        rows: &[(&[u8], Version)],
        is_whole: bool,
    ) -> Result<usize, Halt> {
        let rows = rows.iter().map(|&(key, version)| {
            let mut conditions = FilterBuilder::new();
            conditions.version(Comparison::Equal, version);
            (key, conditions)
        });
        let is_streamed = self.range_write.as_ref().is_some_and(|write| write.is_streamed);
        self.write_batch(rows, is_whole, is_streamed).await
    }

    /// Writes the rows with these keys, if all of them are free and satisfy the conditions. Returns whether it has.
    pub(super) async fn write_keys(
        &mut self,
        keys: &[Vec<u8>],
        conditions: &FilterBuilder,
    ) -> Result<bool, Halt> {
        Ok(self.write_batch(keys.iter().map(|key| (&key[..], conditions.clone())), true, false).await? > 0)
    }

    /// Unless it `may_split` the statement, it writes all of its rows or none.
    async fn write_batch(
        &mut self,
        rows: impl ExactSizeIterator<Item = (&[u8], FilterBuilder)>,
        is_whole: bool,
        may_split: bool,
    ) -> Result<usize, Halt> {
        let Some(write) = self.range_write.as_ref().filter(|_| is_whole || may_split) else { return Ok(0) };
        let (table, count, mut bytes) = (write.table, rows.len(), 0);
        let mut writes = Vec::with_capacity(count);
        for (key, conditions) in rows {
            let mut operation = write_of(table, key.to_vec(), write.changes.as_ref())?;
            operation.conditions = conditions;
            bytes += key.len() + operation.body_bytes();
            writes.push(operation);
            if bytes >= REQUEST_BYTES {
                break;
            }
        }
        let is_whole = is_whole && writes.len() == count;
        if !is_whole && !may_split {
            return Ok(0);
        }
        let commits = is_whole && !self.is_interactive && self.is_repeatable(Route::Transaction(End::Commit));
        let (end, mark) = (if commits { End::Commit } else { End::Stay }, self.backend.next_request());
        let results = self.backend.execute_for(&writes, Route::Transaction(end), LockUse::TRIAL).await;
        let is_open = self.in_transaction();
        let write = self.range_write.as_mut().expect("it was just seen");
        let written = match results {
            Ok(results) => {
                for result in results.iter() {
                    write.rows = (write.rows.0 + 1, write.rows.1 + u64::from(head(result?)?.2));
                }
                true
            }
            Err(_) if is_open && !commits => false,
            // A failure that names an operation has come before the commit.
            Err(failure) if commits && failure.operation.is_some() && failure.token.is_none() => false,
            Err(failure) => return Err(failed(table, &writes, failure).into()),
        };
        if commits {
            write.committed = Some(written);
            return Err(Halt::Enough);
        }
        if !written {
            // The scan must not hold later rows while it waits for one, nor keep a row that no longer matches.
            let keys: Vec<Vec<u8>> = writes.into_iter().map(|write| write.key).collect();
            self.release(&table.schema, &keys, mark).await?;
            return Ok(0);
        }
        Ok(writes.len())
    }
}
