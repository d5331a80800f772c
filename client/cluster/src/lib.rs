//! The cluster client: routing, retries and outcome recovery, as a state machine without I/O.

pub mod client;
pub mod contracting;
pub mod query;
pub mod request;
pub mod scan;
pub mod tables;
