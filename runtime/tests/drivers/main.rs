//! Drivers with real sockets.

mod authority;
mod fan_out;
mod links;
mod panics;
mod toy;
mod turns;
