//! What the engine asks and tells the frontend that uses it.

use twofold_redis::rdb::Format;

/// The frontend's settings, statistics and client tracking. They do not apply to the internal database.
pub trait Hooks {
    /// Set while writes must [note](twofold_redis::event::Note) their keyspace events. A write with this origin is also reported
    /// to [`Hooks::written`].
    fn origin(&self) -> Option<u32>;
    /// Whether pipelined commands keep their order only if they have the same key.
    fn orders_by_key(&self) -> bool;
    /// The format of DUMP and of RDB files.
    fn rdb_format(&self) -> Format {
        Format::default()
    }
    /// Counts reads, and how many of them did not find their key.
    fn count_reads(&self, reads: usize, misses: usize);
    /// Reports, before its reply, that a command of the running task has changed a key. If the write `is_in_doubt`, it may
    /// still commit later.
    fn written(&self, db: u8, key: &[u8], is_in_doubt: bool);
}
