//! Released items that have an internal successor. Our programs do not use them.

#![allow(deprecated, reason = "these items are defined in terms of each other")]
#![allow(missing_docs, reason = "the successors are documented")]

pub(crate) mod bind;
pub(crate) mod definitions;
pub(crate) mod exec;
pub(crate) mod hint;
pub(crate) mod plan;
pub(crate) mod session;
mod syntax;
mod system;
#[cfg(test)]
mod tests;
pub(crate) mod text;
