//! Released items that have internal successors. Twofold's own programs do not use them.

#![expect(deprecated, reason = "these items refer to each other")]

pub mod annotation;
pub(crate) mod cluster;
pub(crate) mod definitions;
pub mod key_part;
pub(crate) mod names;
