//! Released items that Twofold no longer uses. See "Change an interface" in `docs/internals/development.md`.

#![allow(deprecated, reason = "these items use each other")]

mod rdb;
mod value;

pub use value::Head;
