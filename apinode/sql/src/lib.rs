//! SQL over the cluster, and the MySQL protocol. No IO: sockets, and the requests that a statement makes of the cluster, are
//! the server's.
//!
//! `gather` groups and sorts what the cluster answers, `join` finds the rows that go together, `budget` bounds what they keep.
//! `information` has the catalog as rows, `system` the cluster.
//!
//! `wire` turns bytes into commands, and results into bytes. `parse` turns text into statements, `bind` resolves their names
//! against the catalog, `plan` says by what operations a bound statement is carried out. `session` is what a connection
//! remembers. `account` is about users. `expression`, `value`, `types`, `decimal`, `temporal`, `interval`, `collation` are what all of
//! them compute with.

pub mod account;
pub mod auto_increment;
pub mod bind;
#[cfg(test)]
mod evaluate_tests;
pub mod exec;
pub mod gather;
pub mod information;
pub mod join;
pub mod parse;
pub mod plan;
pub mod session;
pub mod system;
pub mod wire;

pub use twofold_expr::{
    budget, charset, collation, decimal, error, expression, interval, temporal, temporal_input, types, value,
    wide,
};
