//! Redis data types and the commands on a single key. Data nodes and API nodes share this crate. See `docs/internals/redis-storage.md`.

pub mod commands;
pub mod event;
pub mod fault;
mod geohash;
pub mod glob;
pub mod hyperloglog;
pub mod layout;
pub mod number;
pub mod operation;
pub mod rdb;
pub mod request;
pub mod resp;
pub mod spec;
pub mod stream_read;
pub mod tree;
pub mod value;
