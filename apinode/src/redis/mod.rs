//! Runs Redis commands on a cluster, without I/O. See `docs/internals/redis-storage.md`.

mod batch;
mod cluster;
mod engine;
pub mod keyspace;
mod lanes;
pub mod multikey;
mod pipeline;
mod stop;
mod transaction;

pub use twofold_redis::layout::{DATABASES, INTERNAL};

pub use self::{
    cluster::{Cluster, Pending},
    engine::{Database, Engine, Watch},
    stop::Stop,
    transaction::Transaction,
};
