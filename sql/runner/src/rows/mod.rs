//! Runs the row operations of HTTP, gRPC and memcached that fire triggers, as SQL statements.

mod session;
mod write;

pub use self::{session::RowSession, write::NewRows};
