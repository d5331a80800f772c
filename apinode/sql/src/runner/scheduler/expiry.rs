//! Deletes the rows whose TTL has passed, with ordinary statements. Indexes, foreign keys, triggers and the change stream therefore
//! treat them as any other deletion.

use twofold_proto::schema::Schema;

use crate::{
    bind::TableName,
    parse::{expiry::Expiry, text::quoted},
    runner::{Outcome, Runner, Stop},
};

/// The rows of one transaction.
const BATCH_ROWS: u64 = 2000;

impl Runner {
    pub(super) async fn delete_expired(&mut self, schema: &Schema, expiry: &str) -> Result<(), Stop> {
        let condition = Expiry::parse(expiry)?.condition();
        // A row that a foreign key protects must not hold up the others.
        while self.delete_some("DELETE IGNORE", &TableName::from_catalog(&schema.name), &condition).await? {}
        Ok(())
    }

    /// Deletes some rows for which a condition holds. Returns whether there may be more.
    pub(in crate::runner) async fn delete_some(
        &mut self,
        verb: &str,
        table: &TableName,
        condition: &str,
    ) -> Result<bool, Stop> {
        let text = format!(
            "{verb} FROM {}.{} WHERE {condition} LIMIT {BATCH_ROWS}",
            quoted(&table.database),
            quoted(&table.table)
        );
        Ok(matches!(self.collect(&text).await?.0, Outcome::Done(done) if done.affected >= BATCH_ROWS))
    }
}
