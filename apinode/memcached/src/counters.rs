//! What `stats` counts.

use twofold_proto::counters;

counters! {
    /// What connections count, by memcached's names (`doc/protocol.txt` there says what each means).
    "memcached":
    /// Keys requested
    cmd_get;
    /// Storage commands received
    cmd_set;
    /// flush_all commands
    cmd_flush;
    /// touch, gat and gats requests
    cmd_touch;
    /// me (meta debug) commands
    cmd_meta;
    /// Requested keys that were found
    get_hits;
    /// Requested keys that were not found
    get_misses;
    /// delete commands whose key was not found
    delete_misses;
    /// Successful delete commands
    delete_hits;
    /// incr commands whose key was not found
    incr_misses;
    /// Successful incr commands
    incr_hits;
    /// decr commands whose key was not found
    decr_misses;
    /// Successful decr commands
    decr_hits;
    /// cas commands whose key was not found
    cas_misses;
    /// Successful cas commands
    cas_hits;
    /// cas commands whose CAS value did not match the item's
    cas_badval;
    /// Successful touch commands
    touch_hits;
    /// touch commands whose key was not found
    touch_misses;
    /// Values rejected for exceeding the size limit
    store_too_large;
    /// Values rejected for lack of memory
    store_no_memory;
}

impl Counters {
    /// What counts incr or decr of what was there, or was not.
    pub(super) fn counted(&mut self, down: bool, hit: bool) -> &mut u64 {
        match (down, hit) {
            (false, true) => &mut self.incr_hits,
            (false, false) => &mut self.incr_misses,
            (true, true) => &mut self.decr_hits,
            (true, false) => &mut self.decr_misses,
        }
    }
}
