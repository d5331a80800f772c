//! Replication between clusters. See `docs/operating/replication.md`.
//!
//! `service` sends this cluster's stream to others. `supervisor` decides which incoming links this API node runs, with `leases`, and
//! `receiver` runs one of them. `mysql` connects the link from MySQL and the binary log to this API node.

mod describe;
mod leases;
mod mysql;
mod receiver;
mod service;
mod supervisor;

pub use receiver::decrypt_with;
pub(crate) use service::service;
pub use supervisor::supervise_with_sql;
