//! SQL and the MySQL protocol, without I/O.
//!
//! A statement passes through [`parse`], [`bind`] (names and types), [`plan`] (an optimized tree of operators) and [`exec`], which
//! reaches the cluster through a [`exec::Backend`]. [`wire`] encodes packets, and [`session`] holds a connection's state.
//! [`program`] compiles and interprets stored programs, and `runner` drives all of these for a session.
//! [`information`] and [`system`] present the catalog and the cluster as tables. Values and expressions come from [`twofold_expr`].

pub mod account;
pub mod auto_increment;
pub mod bind;
mod counter;
pub mod delimited;
#[cfg(test)]
mod evaluate_tests;
#[doc(hidden)]
pub mod event;
pub mod exec;
#[doc(hidden)]
pub mod file_charset;
pub mod information;
#[doc(hidden)]
pub mod loader;
mod name;
pub mod parse;
pub mod plan;
pub mod privilege;
pub mod program;
pub mod redis;
pub mod relocate;
mod rewrite;
#[doc(hidden)]
pub mod role;
pub mod row_expiry;
#[doc(hidden)]
pub mod runner;
pub mod session;
pub mod system;
pub mod tool;
pub mod wire;

#[doc(hidden)]
pub use twofold_expr::collator;
pub use twofold_expr::{
    batch, budget, charset, codec, collation, decimal, error, expression, interval, sql_mode, temporal,
    temporal_input, time_zone, types, value, wide,
};
