//! Models of the rules that Redis commands add to transactions. See `docs/internals/model.md`.
//!
//! A failover is one step here, which keeps commits and prepared writes: the main model checks that.

pub mod reads;
pub mod staging;
pub mod watch;
