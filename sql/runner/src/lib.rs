//! SQL and the MySQL protocol, without I/O.
//!
//! A statement passes through [`parse`], [`bind`] (names and types), [`plan`] (an optimized tree of operators) and [`exec`], which
//! reaches the cluster through a `Backend`. [`wire`] encodes packets, and [`session`] holds a connection's state.
//! [`program`] compiles and interprets stored programs, and `runner` drives all of these for a session.
//! [`information`] and [`system`] present the catalog and the cluster as tables. Values and expressions come from [`twofold_expr`].

pub mod account;
pub mod auto_increment;
pub mod bind;
mod counter;
pub mod delimited;
#[cfg(test)]
mod evaluate_tests;
pub mod event;
pub mod exec;
pub mod file_charset;
pub mod information;
mod loader;
mod name;
pub mod parse;
pub mod plan;
pub mod privilege;
pub mod program;
pub mod redis;
pub mod relocate;
mod rewrite;
pub mod role;
pub mod row_expiry;
pub mod runner;
pub mod session;
pub mod system;
pub mod tool;
pub mod wire;
