//! What the frontends of an API node share: users, memory accounts, connection limits and metrics.

pub mod auth;
pub mod durations;
pub mod evictions;
pub mod memory;
pub mod monitor;
pub mod seats;
