//! Turns a bound statement into a tree of operators.
//!
//! [`statement::Query`] drives three steps. Lowering (`lower`, `derived`, `materialized`, `subquery`) merges derived tables and turns subqueries into
//! joins. `optimize` pushes conditions down and orders the joins (`join_graph`, `join_order`) by estimates from [`statistics`].
//! Where the order of a table's rows decides what is stored, `sequence` adds the sorts that give MySQL's.
//! `resolve` drops unused columns. A scan's access path (`access_path`, [`range`], [`lookup`]) is chosen when it runs,
//! from the `intervals` of each index and the preference that `index_choice` has recorded.

pub(crate) mod access_path;
pub(crate) mod band_join;
pub mod change;
mod deciding_values;
mod derived;
mod early_stop;
pub(crate) mod estimate;
pub(crate) mod exact_range;
pub mod filter;
mod first_match;
pub(crate) mod index_choice;
mod index_merge;
pub(crate) mod intervals;
mod join_graph;
mod join_order;
mod like_prefix;
pub mod lookup;
mod lower;
mod materialized;
pub(crate) mod nesting;
pub(crate) mod operators;
pub(crate) mod optimize;
mod per_row;
pub(crate) mod point;
pub mod range;
mod redis;
mod resolve;
pub(crate) mod search;
pub(crate) mod sequence;
mod simplify;
mod sort_ahead;
mod span;
mod spelling;
pub mod statement;
pub mod statistics;
mod stored_calls;
mod subquery;
pub mod tally;
pub mod zones;

#[cfg(test)]
mod tests;

pub use access_path::{Access, Unique};
pub use filter::Pushed;
pub use range::{Ranges, Wish};
