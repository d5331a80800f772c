//! CREATE, ALTER and DROP, and the text in which SHOW CREATE returns definitions.

pub(super) mod alter;
pub(super) mod alter_columns;
pub(super) mod alter_constraints;
pub(super) mod alter_keys;
pub(super) mod alter_method;
#[cfg(test)]
mod alter_tests;
pub(super) mod alter_values;
pub(crate) mod charset;
pub(super) mod check_text;
pub(super) mod column;
pub(super) mod column_def;
pub(super) mod computed;
pub mod constraint;
pub(super) mod conversion;
pub(super) mod create_from;
pub(super) mod define;
pub(super) mod describe;
pub(super) mod event;
pub(super) mod expression_index;
pub mod index;
pub(super) mod key;
pub mod partition_change;
pub mod partition_values;
pub mod portable_partitions;
pub(super) mod program_statement;
pub(super) mod rename;
pub(super) mod retention;
pub(crate) mod search_index;
pub(super) mod storage;
pub mod table_text;
pub(super) mod view_definition;
pub(super) mod view_statement;
pub(super) mod view_text;
pub(super) mod zoned;
