//! INSERT, REPLACE, UPDATE, DELETE and LOAD DATA.

pub(super) mod assign;
pub(super) mod load;
pub(super) mod modify;
pub mod partition_rows;
pub(super) mod row_defaults;
pub(super) mod upsert;
pub(super) mod view_merge;
pub(super) mod view_write;
pub(super) mod write;
pub(super) mod writer_zones;
