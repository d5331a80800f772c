//! Runs Redis commands on a cluster, without I/O. See `docs/internals/redis-storage.md`.

mod batch;
mod blind;
mod cluster;
mod engine;
mod groups;
mod habits;
mod hooks;
pub mod keyspace;
mod lanes;
pub mod multikey;
mod pipeline;
pub(crate) mod stop;
pub(crate) mod transaction;

pub use self::{
    cluster::{Cluster, Pending},
    engine::{Database, Engine, Watch},
    stop::Stop,
    transaction::Transaction,
};
pub use self::{
    groups::{Group, Groups, OneThread, Sharing},
    habits::Habits,
    hooks::Hooks,
};
