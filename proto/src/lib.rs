//! What all nodes of a cluster share: ids, time, errors, limits, column types and rows, placement, links, messages,
//! and the step contract. Pure: no IO, no clock, no global state.

pub mod aggregate;
pub mod collation;
pub mod config;
pub mod copies;
pub mod error;
pub mod evaluate;
pub mod failure;
pub mod figure;
pub mod filter;
pub mod format;
pub mod ids;
pub mod index;
pub mod key;
pub mod large;
pub mod limits;
pub mod link;
pub mod links;
pub mod machine;
pub mod message;
pub mod operation;
pub mod partition_set;
pub mod placement;
pub mod prefetch;
pub mod random;
pub mod range_lock;
pub mod reply;
pub mod result;
pub mod row;
pub mod schema;
pub mod sql_view;
pub mod time;
pub mod unique;
pub mod value;
pub mod view;
pub mod wire;
