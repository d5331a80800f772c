//! Released items that Twofold no longer uses. See "Change an interface" in `docs/internals/development.md`.
//!
//! `gather`, `join` and `plan` are the executor of release 0.1.0, which understands only that release's SQL.

#![allow(deprecated, reason = "these items use each other")]

pub mod gather;
pub mod join;
pub mod plan;
pub mod redis;

use twofold_sql::*;
