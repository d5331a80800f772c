//! The executor parts that release 0.1.0 made public, kept so that programs written against it still compile.
//!
//! Twofold does not use this code, and it understands only that release's SQL. It is frozen: do not extend it or import from it.

pub mod gather;
pub mod join;
pub mod plan;

use twofold_sql::*;
