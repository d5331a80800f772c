//! SQL and the MySQL protocol, re-exported from [`twofold_sql`].
//!
//! [`gather`], [`join`], [`plan::groups`] and [`plan::join`] are the executor parts that release 0.1.0 made public. They are kept
//! so that programs written against that release still compile. Twofold does not use them, and they understand only that release's
//! SQL. New code should use [`exec`].

pub mod gather;
pub mod join;
pub mod plan;

pub use twofold_sql::*;
