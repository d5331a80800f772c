//! Bound statement → operations of the cluster: which rows by key, by index and by scan, which conditions and changes the data nodes
//! carry out themselves, and which are left to the API node.

pub mod access;
pub mod change;
pub mod conditions;
mod derived;
pub(crate) mod estimate;
pub mod filter;
pub mod groups;
pub mod join;
mod join_graph;
mod join_order;
pub mod lookup;
mod lower;
pub mod optimize;
pub mod query;
pub mod range;
mod resolve;
pub mod rows;
pub mod statistics;
mod subquery;
pub mod tally;
pub mod tree;

#[cfg(test)]
mod tests;

pub use access::{Access, Unique, access};
pub use change::interpreted;
pub use filter::{Pushed, push};
pub use groups::Groups;
pub use join::{By, JoinPlan, SourceStep, Step};
pub use range::{Ranges, Wish};
