//! Runs the cluster client on a thread, and passes requests to it. API nodes and `twofold-client` are built on this crate.
//!
//! [`find`] fetches a cluster's configuration, and [`connect`] starts a thread's client. Requests, which [`assemble`] encodes, reach
//! it through a [`handle`].

pub mod admission;
pub mod assemble;
mod clock;
pub mod connect;
pub mod draft;
pub mod find;
pub mod handle;
pub mod hashing;
mod held;
pub mod query;
pub mod scan;
mod stream_host;
mod submitter;
mod tables;
pub mod truncation;
pub mod whole_rows;
