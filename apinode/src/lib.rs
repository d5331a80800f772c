//! The parts of an API node that perform no I/O: the memcached and Redis protocols.

pub mod memcached;
pub mod redis;
