//! Queries: SELECT and its clauses, set operations, common table expressions and views.

pub(super) mod checksum;
mod column_index;
pub(super) mod delivery;
pub(super) mod dependence;
pub(super) mod evaluation;
pub(super) mod expansion;
pub(super) mod from;
pub(super) mod group;
pub(super) mod hints;
pub(super) mod json_table;
pub(super) mod lock;
pub(super) mod metadata;
#[cfg(test)]
mod query_tests;
pub(super) mod redis;
pub(super) mod select;
pub(super) mod union;
pub(super) mod values;
pub(super) mod view;
pub(super) mod with;
