//! Redis data types and the commands on a single key. Data nodes and API nodes share this crate. See `docs/internals/redis-storage.md`.

pub mod commands;
pub mod fault;
pub mod glob;
pub mod layout;
pub mod number;
pub mod operation;
pub mod rdb;
pub mod request;
pub mod resp;
pub mod spec;
pub mod tree;
pub mod value;
