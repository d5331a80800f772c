//! Released items that have an internal successor. Our programs do not use them.

#![allow(deprecated, reason = "these items are defined in terms of each other")]

pub(crate) mod definitions;
pub(crate) mod hint;
pub(crate) mod session;
mod syntax;
mod system;
pub(crate) mod text;
