//! The parts of an API node that perform no I/O: the memcached and Redis protocols, and re-exports of the cluster client and SQL.

pub mod memcached;
pub mod redis;

pub use twofold_cluster_client::{client, query, request};

/// SQL and the MySQL protocol, re-exported from [`twofold_sql`].
///
/// [`gather`](sql::gather), [`join`](sql::join), [`plan::groups`](sql::plan::groups) and [`plan::join`](sql::plan::join) remain
/// from release 0.1.0. New code should use [`exec`](sql::exec).
pub mod sql {
    pub use twofold_sql::*;
}
