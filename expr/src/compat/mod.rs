//! Released items that have internal successors. Twofold's own programs do not use them.

#![expect(deprecated, reason = "these items refer to each other")]

pub(crate) mod columns;
