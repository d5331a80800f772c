//! What all nodes of a cluster share: ids, time, errors, limits, column types and rows, placement, links, messages,
//! and the step contract. Pure: no IO, no clock, no global state.

#[doc(hidden)]
pub mod access;
pub mod aggregate;
#[doc(hidden)]
pub mod catalog;
pub mod catalog_delta;
pub mod change;
pub mod collation;
mod compat;
pub mod config;
pub mod constraint;
pub mod copies;
#[doc(hidden)]
pub mod direct;
pub mod disk_table;
#[doc(hidden)]
pub mod dropped_columns;
pub mod durability;
pub mod error;
pub mod evaluate;
pub mod eviction;
pub mod failure;
pub mod figure;
pub mod filter;
pub mod format;
#[doc(hidden)]
pub mod global_index;
pub mod globals;
pub mod hidden;
pub mod ids;
pub mod index;
pub mod key;
pub mod large;
pub mod limits;
pub mod link;
pub mod links;
#[doc(hidden)]
pub mod load;
#[doc(hidden)]
pub mod locking_scan;
pub mod machine;
mod md5_lanes;
pub mod message;
#[doc(hidden)]
pub mod metadata_lock;
#[doc(hidden)]
pub mod mysql_replication;
pub mod operation;
pub mod partition_set;
pub mod placement;
pub mod prefetch;
pub mod random;
pub mod range_lock;
#[doc(hidden)]
pub mod range_write;
pub mod redefine;
pub mod replication;
pub mod reply;
pub mod result;
#[doc(hidden)]
pub mod route;
#[doc(hidden)]
pub mod routine;
pub mod row;
pub mod schema;
#[doc(hidden)]
pub mod search;
pub mod sql_profile;
pub mod sql_view;
pub mod stored_program;
pub mod time;
pub mod topology;
pub mod unique;
pub mod value;
pub mod view;
#[doc(hidden)]
pub mod way_back;
pub mod wire;

pub use compat::{annotation, key_part};
pub use durability::Durability;
