//! Released items that Twofold no longer uses. See "Change an interface" in `docs/internals/development.md`.
//!
//! The released trees are frozen copies of the internal ones. Their functions convert the arguments, call the internal function
//! and convert the result. They are documented there.

#![allow(deprecated, reason = "these items use each other")]
#![allow(missing_docs, reason = "the successors are documented")]

pub mod collation;
pub(crate) mod columns;
pub mod expression;
pub mod group;
pub mod program;
pub mod released;
#[cfg(test)]
mod tests;
pub mod types;
