//! Schema changes: databases, tables, indexes, constraints and views.

pub(super) mod alter;
pub(super) mod change_locks;
mod constraints;
mod creation_times;
pub(super) mod define;
pub(super) mod hidden;
pub(super) mod partitions;
pub(super) mod rebuild;
mod restarts;
pub(super) mod temporary;
pub(super) mod views;
