//! What all nodes of a cluster share: ids, time, errors, limits, column types and rows, placement, links, messages,
//! and the step contract. Pure: no IO, no clock, no global state.

pub mod access;
pub mod catalog;
pub mod config;
pub mod durability;
pub mod error;
pub mod failure;
pub mod figure;
pub mod format;
pub mod ids;
pub mod limits;
pub mod link;
pub mod load;
pub mod machine;
mod md5_lanes;
pub mod message;
pub mod operation;
pub mod partition_set;
pub mod placement;
pub mod prefetch;
pub mod random;
pub mod row;
pub mod search;
pub mod time;
pub mod topology;
pub mod view;
pub mod wire;

pub use durability::Durability;
