//! Deletes the rows whose TTL has passed, with ordinary statements. Indexes, foreign keys, triggers and the change stream therefore
//! treat them as any other deletion.

use twofold_proto::schema::Schema;

use crate::{
    bind::TableName,
    parse::{expiry::Expiry, text::quoted},
    runner::{Outcome, Runner, Stop},
};

/// The rows of one transaction.
pub(in crate::runner) const BATCH_ROWS: u64 = 2000;

impl Runner {
    pub(super) async fn delete_expired(&mut self, schema: &Schema, expiry: &str) -> Result<(), Stop> {
        let (table, condition) = (TableName::from_catalog(&schema.name), Expiry::parse(expiry)?.condition());
        let mut limit = BATCH_ROWS;
        loop {
            let deleted = self.delete_some("DELETE IGNORE", &table, &condition, limit).await?;
            // A row that a foreign key protects gives a warning, and counts towards the limit of every statement that meets it.
            let skipped = (self.session.warnings.count as u64).min(limit.saturating_sub(deleted));
            if deleted + skipped < limit {
                return Ok(());
            }
            limit = skipped + skipped.max(BATCH_ROWS);
        }
    }

    /// Deletes at most `limit` rows for which a condition holds, and returns their number.
    pub(in crate::runner) async fn delete_some(
        &mut self,
        verb: &str,
        table: &TableName,
        condition: &str,
        limit: u64,
    ) -> Result<u64, Stop> {
        let (database, table) = (quoted(&table.database), quoted(&table.table));
        let text = format!("{verb} FROM {database}.{table} WHERE {condition} LIMIT {limit}");
        Ok(match self.collect(&text).await?.0 {
            Outcome::Done(done) => done.affected,
            Outcome::Rows => 0,
        })
    }
}
