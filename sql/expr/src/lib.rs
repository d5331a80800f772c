//! SQL values, types and expressions. API nodes and data nodes share this crate, so an expression has the same value
//! wherever it runs.

pub mod aggregate;
pub mod batch;
pub mod bloom;
pub mod budget;
pub mod charset;
pub mod codec;
pub mod collation;
pub mod date_format;
pub mod decimal;
pub mod declared;
pub mod defaults;
pub mod domain;
pub mod error;
pub mod expression;
pub mod group;
pub mod interval;
pub mod key;
pub mod kind;
pub mod program;
pub mod search;
pub mod sort;
pub mod spatial;
pub mod sql_mode;
pub mod temporal;
pub mod temporal_input;
#[cfg(test)]
mod testing;
pub mod time_zone;
pub mod types;
pub mod value;
pub mod wide;
