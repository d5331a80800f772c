//! Schema changes: databases, tables, indexes, constraints and views.

mod alter;
mod change_locks;
mod constraints;
mod creation_times;
pub(super) mod define;
pub(super) mod hidden;
mod logging;
pub(super) mod partitions;
mod programs;
mod rebuild;
mod restarts;
mod temporary;
pub(super) mod views;

use std::ops::{Deref, DerefMut};

use self::{change_locks::ChangeLock, hidden::HiddenNames, temporary::TemporaryTables};
use crate::Runner;

/// The state that a session's schema changes keep.
#[derive(Default)]
pub(crate) struct SchemaChanges {
    /// A statement can take it while it is bound, and keeps it until it ends.
    lock: Option<ChangeLock>,
    hidden_names: HiddenNames,
    temporary: TemporaryTables,
    /// See [`Runner::set_last_pass_rows`].
    last_pass_rows: Option<usize>,
}

/// Runs a schema change. It needs the runner for the queries that check and copy rows.
pub(crate) struct SchemaChange<'r> {
    runner: &'r mut Runner,
}

impl<'r> SchemaChange<'r> {
    pub fn new(runner: &'r mut Runner) -> SchemaChange<'r> {
        SchemaChange { runner }
    }
}

impl Deref for SchemaChange<'_> {
    type Target = Runner;

    fn deref(&self) -> &Runner {
        self.runner
    }
}

impl DerefMut for SchemaChange<'_> {
    fn deref_mut(&mut self) -> &mut Runner {
        self.runner
    }
}

impl Runner {
    /// Sets the most changed rows that a rebuild copies while writers wait.
    pub fn set_last_pass_rows(&mut self, rows: usize) {
        self.schema_changes.last_pass_rows = Some(rows);
    }
}
