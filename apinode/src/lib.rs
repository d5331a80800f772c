//! The parts of an API node that perform no I/O: the memcached protocol, and re-exports of the cluster client and SQL.

pub mod memcached;
pub mod redis;
pub mod sql;

pub use twofold_cluster_client::{client, query, request};
