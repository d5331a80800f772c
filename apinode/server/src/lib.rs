//! The API node's process: listeners, and the threads behind them.
//!
//! Each thread has a cluster client, driven by the runtime, and frontends that speak to it through a
//! [`Handle`](twofold_client_driver::handle::Handle). All threads listen on the same ports.

pub mod auth;
pub mod cluster;
pub mod durations;
mod evictions;
pub mod grpc;
pub mod heartbeat;
pub mod http;
pub mod memcached;
pub mod memory;
pub mod monitor;
pub mod redis;
pub mod replication;
mod seats;
pub mod sql;
pub mod triggers;
pub mod web;

pub use auth::{access, certificate, limits, tokens};
