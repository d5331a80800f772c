//! The frontends, tested against an in-memory cluster. Add tests as modules: each extra binary costs a link.

mod common;
mod differential;
mod grpc;
mod many;
mod memcached;
mod overload;
mod prefixes;
mod real_mariadb;
mod real_memcached;
mod sql;
mod truncate;
