//! The planner, re-exported from [`twofold_sql::plan`], with two modules of release 0.1.0.

pub mod groups;
pub mod join;
#[cfg(test)]
mod tests;

pub use groups::Groups;
pub use join::{By, JoinPlan, SourceStep, Step};
pub use twofold_sql::plan::*;
