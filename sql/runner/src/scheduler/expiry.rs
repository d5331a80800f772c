//! Deletes the rows whose TTL has passed, with ordinary statements. Indexes, foreign keys, triggers and the change stream therefore
//! treat them as any other deletion.

use twofold_expr::{
    error::{Code, SqlError, codes},
    types::SqlType,
};
use twofold_proto::catalog::schema::Schema;
use twofold_sql_accounts::name::TableName;
use twofold_sql_syntax::expiry::Expiry;

use crate::{Outcome, Runner, Stop, ddl::partitions::qualified};

/// The rows of one transaction.
pub(crate) const BATCH_ROWS: u64 = 2000;

const SMALLER_MAY_HELP: [Code; 4] =
    [codes::TRANSACTION_TOO_LARGE, codes::TABLE_FULL, codes::TEMPORARY, codes::DEADLOCK];

impl Runner {
    pub(super) async fn delete_expired(&mut self, schema: &Schema, expiry: &str) -> Result<(), Stop> {
        let (table, expiry, zone) =
            (TableName::from_catalog(&schema.name), Expiry::parse(expiry)?, self.global_zone());
        let is_timestamp = schema.columns.iter().any(|column| {
            column.name.eq_ignore_ascii_case(&expiry.column)
                && matches!(SqlType::of(column), SqlType::Timestamp(_))
        });
        self.session.use_time_zone(&zone);
        let condition = expiry.condition(&zone, is_timestamp);
        self.delete_in_batches("DELETE IGNORE", &table, &condition, &|| Ok(())).await
    }

    /// Deletes all rows for which a condition holds. `check` can end that between two transactions.
    pub(crate) async fn delete_in_batches(
        &mut self,
        verb: &str,
        table: &TableName,
        condition: &str,
        check: &dyn Fn() -> Result<(), SqlError>,
    ) -> Result<(), Stop> {
        let (mut batch, mut limit) = (BATCH_ROWS, BATCH_ROWS);
        loop {
            check()?;
            let deleted = match self.delete_some(verb, table, condition, limit).await {
                Err(Stop::Failed(error)) if batch > 1 && SMALLER_MAY_HELP.contains(&error.code) => {
                    batch /= 2;
                    limit = batch;
                    continue;
                }
                result => result?,
            };
            // A row that a foreign key protects gives a warning, and counts towards the limit of every statement that meets it.
            let skipped = if verb == "DELETE" {
                0
            } else {
                (self.session.warnings.count as u64).min(limit.saturating_sub(deleted))
            };
            if deleted + skipped < limit {
                return Ok(());
            }
            limit = skipped + skipped.max(batch);
        }
    }

    /// Deletes at most `limit` rows for which a condition holds, and returns their number.
    pub(crate) async fn delete_some(
        &mut self,
        verb: &str,
        table: &TableName,
        condition: &str,
        limit: u64,
    ) -> Result<u64, Stop> {
        let text = format!("{verb} FROM {} WHERE {condition} LIMIT {limit}", qualified(table));
        Ok(match self.collect(&text).await?.0 {
            Outcome::Done(done) => done.affected,
            Outcome::Rows => 0,
        })
    }
}
