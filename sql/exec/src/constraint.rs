//! What writes must know of foreign keys and CHECK constraints, which the data nodes enforce.

use twofold_cluster_client::request::Results;
use twofold_expr::error::{SqlError, codes};
use twofold_proto::{
    catalog::constraint::ReferentialAction,
    error::ErrorCode,
    failure::Failure,
    operation::{Operation, result::ResultCode},
};
use twofold_sql_bind::tree::BoundTable;

use super::{Env, isolation::ReadMode, transaction::head};

/// Whether the error is a constraint violation, for which IGNORE skips the row.
pub(super) fn is_violation(error: &SqlError) -> bool {
    [
        codes::NO_REFERENCED_ROW,
        codes::ROW_IS_REFERENCED,
        codes::CHECK_VIOLATED,
        codes::CHECK_OPTION_FAILED,
        codes::NO_PARTITION_FOR_VALUE,
        codes::OUTSIDE_SELECTED_PARTITIONS,
    ]
    .contains(&error.code)
}

impl Env<'_> {
    /// Runs writes in the open transaction. One that violates a constraint has that failure as its result.
    pub(super) async fn skipping_violations(
        &mut self,
        table: &BoundTable,
        operations: &[Operation],
    ) -> Result<Results, Failure> {
        let (mut all, mut done, mut size) = (Results::new(operations.len()), 0, operations.len());
        while done < operations.len() {
            let some = &operations[done..operations.len().min(done + size)];
            match self.write_in_open(&table.schema, some).await {
                Ok(results) => {
                    for (position, result) in (done..).zip(results.iter()) {
                        all.set(position, result.map_err(Failure::clone)?);
                    }
                    (done, size) = (done + some.len(), 2 * some.len());
                }
                Err(failure) if !self.in_transaction() || !is_violation(&SqlError::from(&failure)) => {
                    return Err(Failure {
                        operation: failure.operation.map(|at| at + done as u16),
                        ..failure
                    });
                }
                Err(failure) if some.len() == 1 => {
                    all.fail(done, failure);
                    done += 1;
                }
                Err(failure) => size = failure.operation.map_or(1, usize::from).clamp(1, some.len() / 2),
            }
        }
        Ok(all)
    }

    /// Deletes rows that the statement has locked, some of which its own cascades may have deleted since. Returns how
    /// many were left.
    pub(super) async fn delete_surviving(
        &mut self,
        table: &BoundTable,
        operations: &[Operation],
    ) -> Result<usize, SqlError> {
        let mut relations = table.schema.constraints().to_parents.iter();
        if !relations.any(|relation| relation.action(true) == ReferentialAction::Cascade) {
            return self.put(table, operations).await.map(|()| operations.len());
        }
        let entered = self.backend.enter();
        let result = self.put(table, operations).await;
        self.backend.leave(entered, result.is_ok()).await?;
        let is_missing = |error: &SqlError| {
            error.failure.as_ref().is_some_and(|failure| failure.error.code == ErrorCode::NoSuchRow)
        };
        if !result.as_ref().is_err_and(is_missing) {
            return result.map(|()| operations.len());
        }
        let keys: Vec<Vec<u8>> = operations.iter().map(|operation| operation.key.clone()).collect();
        let found = self.read_keys(&table.schema, &keys, &[], &ReadMode::EXCLUSIVE).await?;
        let mut left = Vec::new();
        for (operation, result) in operations.iter().zip(found.iter()) {
            left.extend((head(result?)?.0 == ResultCode::Ok).then(|| operation.clone()));
        }
        self.put(table, &left).await.map(|()| left.len())
    }
}
