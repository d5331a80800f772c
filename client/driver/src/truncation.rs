//! Following a table across TRUNCATE, which gives it a new ID.
//!
//! A truncated table keeps its columns and schema version, so an encoded operation stays valid once its table ID is
//! replaced. Data nodes refuse the old ID without applying anything.

use std::sync::Arc;

use twofold_cluster_client::{
    request::{Operations, Options, Results},
    tables::{Tables, table_replaced},
};
use twofold_proto::{
    catalog::schema::Schema,
    error::{Error, ErrorCode},
    failure::Failure,
    ids::TableId,
    operation::OperationRef,
};

use crate::{
    admission::Places,
    assemble::{Assembled, Shape},
    handle::{Handle, Held},
};

/// How often one request follows a truncation before it fails with [`ErrorCode::StaleSchema`].
const ATTEMPTS: usize = 32;

/// Whether a truncation may have caused this failure. Nothing was applied then.
pub fn is_stale(failure: &Failure) -> bool {
    matches!(failure.error.code, ErrorCode::NoSuchTable | ErrorCode::StaleSchema)
}

/// Addresses operations to the successors of truncated tables. Returns whether that changed any.
pub fn redirect(operations: &mut Operations, shapes: &[Shape], tables: &Tables) -> bool {
    // Operations on one table usually follow each other.
    let mut runs = shapes.chunk_by(|a, b| a.schema.id == b.schema.id);
    if runs.all(|run| tables.successor(&run[0].schema).is_none()) {
        return false;
    }
    let mut bytes = Vec::with_capacity(operations.bytes.len());
    for (operation, shape) in operations.iter().zip(shapes) {
        let table = tables.successor(&shape.schema).map_or(operation.table, |present| present.id);
        OperationRef { table, ..operation }.encode(&mut bytes);
    }
    std::mem::replace(&mut operations.bytes, bytes) != operations.bytes
}

impl Handle {
    /// Like [`Handle::execute_admitted`], but repeats the operations that fail because their table was truncated.
    /// `schema_of` returns the table for which an operation was made, given the operation's position and table ID.
    pub async fn execute_following<'s>(
        &self,
        operations: Operations,
        options: Options,
        places: Result<Places, Error>,
        schema_of: impl Fn(usize, TableId) -> Option<&'s Arc<Schema>>,
    ) -> (Results, Option<Held>) {
        let first = self.execute_admitted(operations.clone(), options, places).await;
        if first.0.failures().any(is_stale) {
            return Box::pin(self.repeat_stale(&operations, options, first, schema_of)).await;
        }
        first
    }

    async fn repeat_stale<'s>(
        &self,
        operations: &Operations,
        options: Options,
        (mut results, mut held): (Results, Option<Held>),
        schema_of: impl Fn(usize, TableId) -> Option<&'s Arc<Schema>>,
    ) -> (Results, Option<Held>) {
        let mut sent_to: Vec<TableId> = operations.iter().map(|operation| operation.table).collect();
        for attempt in 0..=ATTEMPTS {
            // The cluster client retries an independent operation until its catalog explains the failure.
            let tables = self.tables().newest();
            let (mut again, mut positions) = (Operations::default(), Vec::new());
            for (position, operation) in operations.iter().enumerate() {
                if results.get(position).is_err_and(is_stale)
                    && let Some(old) = schema_of(position, operation.table)
                    && let Some(present) = tables.successor(old)
                    && present.id != sent_to[position]
                {
                    sent_to[position] = present.id;
                    OperationRef { table: present.id, ..operation }.encode(&mut again.bytes);
                    again.count += 1;
                    positions.push(position);
                }
            }
            if positions.is_empty() {
                break;
            }
            let (repeated, _held) = match attempt {
                ATTEMPTS => (Results::failed(positions.len(), &table_replaced().into()), None),
                _ => self.execute(again, options).await,
            };
            results = merged(&results, &positions, &repeated);
            held = Some(self.hold(results.bytes()));
        }
        (results, held)
    }

    /// Like [`Handle::execute_following`], for assembled operations. Also returns their shapes.
    pub async fn execute_assembled(
        &self,
        Assembled { operations, shapes, .. }: Assembled,
        options: Options,
        places: Result<Places, Error>,
    ) -> (Vec<Shape>, Results, Option<Held>) {
        let schema_of = |position: usize, _| Some(&shapes[position].schema);
        let (results, held) = self.execute_following(operations, options, places, schema_of).await;
        (shapes, results, held)
    }
}

/// Returns `results` with those at the ascending `positions` replaced by `repeated`.
fn merged(results: &Results, positions: &[usize], repeated: &Results) -> Results {
    let mut merged = Results::new(results.len());
    for (position, earlier) in results.iter().enumerate() {
        match positions.binary_search(&position).map_or(earlier, |index| repeated.get(index)) {
            Ok(result) => merged.set(position, result),
            Err(failure) => merged.fail(position, failure.clone()),
        }
    }
    merged
}
