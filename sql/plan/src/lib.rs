//! Turns a bound statement into a tree of operators.
//!
//! [`statement::Query`] drives three steps. Lowering (`lower`, `derived`, `materialized`, `subquery`) merges derived tables and turns subqueries into
//! joins. `optimize` pushes conditions down and orders the joins (`join_graph`, `join_order`) by estimates from [`statistics`].
//! Where the order of a table's rows decides what is stored, `sequence` adds the sorts that give MySQL's.
//! `resolve` drops unused columns. A scan's access path (`access_path`, [`range`], [`lookup`]) is chosen when it runs,
//! from the `intervals` of each index and the preference that `index_choice` has recorded.

pub mod access_path;
pub mod band_join;
pub mod change;
mod deciding_values;
mod derived;
mod early_stop;
pub mod estimate;
pub mod exact_range;
pub mod filter;
mod first_match;
pub mod index_choice;
mod index_merge;
pub mod intervals;
mod join_graph;
mod join_order;
mod like_prefix;
pub mod lookup;
mod lower;
mod materialized;
pub mod nesting;
pub mod operators;
pub mod optimize;
mod per_row;
pub mod point;
pub mod range;
mod redis;
mod resolve;
pub mod search;
pub mod sequence;
pub mod shape;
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
#[path = "../../bind/src/test_tables.rs"]
mod test_tables;
#[cfg(test)]
mod tests;

pub use access_path::{Access, Unique};
pub use filter::Pushed;
pub use range::{Ranges, Wish};
