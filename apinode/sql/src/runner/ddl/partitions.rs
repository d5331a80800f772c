//! The rows of logical partitions, when ALTER TABLE changes those.

use crate::{
    bind::retention::PartitionWork,
    error::{SqlError, codes},
    parse::text::quoted,
    runner::{Runner, Stop, scheduler::expiry::BATCH_ROWS},
};

impl Runner {
    /// Checks the rows against the new partitions, and deletes those of the old ones. If the statement then fails, it can be repeated.
    pub(super) async fn prepare_partitions(&mut self, work: &PartitionWork) -> Result<(), Stop> {
        // The other session would wait for this one's locks.
        if self.table_locks.is_some() && (work.coverage.is_some() || work.deleted.is_some()) {
            return Err(SqlError::not_supported("this change of partitions under LOCK TABLES").into());
        }
        if let Some(coverage) = &work.coverage {
            let (database, table) = (quoted(&work.table.database), quoted(&work.table.table));
            let text = format!("SELECT 1 FROM {database}.{table} WHERE NOT {coverage} LIMIT 1");
            if !self.assistant().collect(&text).await?.1.is_empty() {
                return Err(SqlError::new(
                    codes::NO_PARTITION_FOR_VALUE,
                    "Table has no partition for some existing values",
                )
                .into());
            }
        }
        self.empty_partitions(work).await
    }

    pub(super) async fn empty_partitions(&mut self, work: &PartitionWork) -> Result<(), Stop> {
        let Some(condition) = &work.deleted else { return Ok(()) };
        let mut assistant = self.assistant();
        assistant.session.fires_triggers = false;
        while assistant.delete_some("DELETE", &work.table, condition, BATCH_ROWS).await? == BATCH_ROWS {
            self.breathe().await?;
        }
        Ok(())
    }

    /// A session with all privileges and default settings.
    fn assistant(&self) -> Runner {
        Runner::of_ours(self.thread.clone())
    }
}
