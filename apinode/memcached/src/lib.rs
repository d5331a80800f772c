//! memcached's text and binary protocols, free of IO.
//!
//! A [`Connection`] is given what a client sends, and says what to run and what to answer. Items are rows of an
//! ordinary table ([`item::table`]), or of those that the config maps prefixes of keys to, so they are replicated, and
//! readable by other frontends. Unlike in memcached, eviction is opt-in, `touch` changes the CAS value, and `flush_all`
//! deletes items one at a time. Items that are stored during a flush may survive it.

mod answer;
mod batch;
pub mod binary;
pub mod command;
mod connection;
mod counters;
pub mod item;
pub mod login;
mod mark;
pub mod meta;
mod meta_answer;
mod operations;

pub use batch::RESULT_BYTES_MAX;
pub use connection::{Connection, Step};
pub use counters::Counters;
