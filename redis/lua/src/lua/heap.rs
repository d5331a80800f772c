//! Reserves a script's memory before the script uses it.
//!
//! Lua's allocator cannot ask for memory, but it enforces a limit. That limit is always covered by the script's reservation, which is
//! kept some *headroom* ahead of the heap. If a script allocates more than the headroom between two checks, the allocation fails, and its
//! transaction runs again with more.

use std::ops::Range;

use mlua::Lua;
use twofold_apinode_common::memory::Reservation;

use super::super::limits::{Abort, HEAP_BYTES, HEAP_STEP};

/// The headroom of a small heap. A larger one gets twice its growth.
const HEADROOM_MIN: usize = 1 << 20;
/// Each further attempt has this many times the headroom, so there are at most four.
const RETRY_FACTOR: usize = 4;
/// Buffers are charged in whole steps of this size, rounded down.
const BUFFER_STEP: usize = 64 << 10;

/// The memory of one run. All sizes are in bytes.
pub(super) struct Heap {
    /// The size of the heap before the run, which the node pays for.
    initial: usize,
    /// The headroom that an earlier attempt has asked for, or 0.
    required: usize,
    /// The buffers outside the heap.
    buffers: usize,
    /// The heap's growth after the last forced collection.
    live: usize,
    /// The sizes of the heap for which the reservation needs no adjustment.
    settled: Range<usize>,
    /// The meaning of a failed allocation.
    failure: Abort,
}

impl Heap {
    pub fn new(lua: &Lua, required: usize) -> Heap {
        Heap {
            initial: lua.used_memory(),
            required,
            buffers: 0,
            live: 0,
            settled: 0..0,
            failure: Abort::Heap,
        }
    }

    pub fn buffers(&self) -> usize {
        self.buffers
    }

    /// Whether a buffer of this size is charged already.
    pub fn covers(&self, buffer: usize) -> bool {
        buffer < self.buffers + BUFFER_STEP
    }

    pub fn failure(&self) -> Abort {
        self.failure
    }

    /// Whether [`Heap::adjust`] is unnecessary for these arguments.
    #[inline]
    pub fn is_settled(&self, lua: &Lua, buffers: usize, expected: usize) -> bool {
        buffers / BUFFER_STEP * BUFFER_STEP == self.buffers
            && self.settled.contains(&lua.used_memory().saturating_add(expected))
    }

    pub fn growth(&self, lua: &Lua) -> usize {
        lua.used_memory().saturating_sub(self.initial)
    }

    /// Reserves memory for the heap and the buffers, and as far as possible for `expected` further bytes and the headroom.
    pub fn adjust(
        &mut self,
        lua: &Lua,
        memory: &mut Reservation,
        buffers: usize,
        expected: usize,
    ) -> Result<(), Abort> {
        let (buffers, expected) = (buffers / BUFFER_STEP * BUFFER_STEP, expected.min(HEAP_BYTES));
        let capacity = memory.room().saturating_add(memory.bytes() + HEAP_STEP);
        let mut growth = self.growth(lua);
        // Lua 5.1 does not collect before it fails an allocation.
        if growth.saturating_sub(self.live) >= capacity.saturating_sub(growth + buffers + expected) {
            // The collector allocates too.
            lua.set_memory_limit(HEAP_BYTES).and_then(|_| lua.gc_collect()).map_err(|_| Abort::Heap)?;
            growth = self.growth(lua);
            self.live = growth;
        }
        let (heap, needed) = (lua.used_memory(), growth + buffers);
        let spare = capacity.saturating_sub(needed);
        let usual = HEADROOM_MIN.max(2 * growth);
        let wanted = (usual + expected).max(self.required).min(HEAP_BYTES.saturating_sub(heap));
        let mut reserve = |headroom: usize| memory.resize((needed + headroom).saturating_sub(HEAP_STEP));

        // A first attempt probably will not use its headroom, so it evicts nobody for it and leaves half of the free memory to others.
        let insisted = (self.required > 0).then(|| reserve(wanted));
        if insisted != Some(Ok(())) {
            let share = if self.required > 0 { spare } else { usual.min(spare / 2) + expected };
            reserve(wanted.min(share).min(spare)).or_else(|_| reserve(0)).map_err(Abort::Memory)?;
        }
        let limit = (self.initial + memory.bytes() + HEAP_STEP - buffers).min(HEAP_BYTES);
        lua.set_memory_limit(limit).map_err(|_| Abort::Heap)?;
        self.failure = match insisted {
            _ if limit == HEAP_BYTES => Abort::Heap,
            Some(Err(refusal)) => Abort::Memory(refusal),
            _ if self.required == HEAP_BYTES => Abort::Heap,
            _ => {
                Abort::Outgrown((RETRY_FACTOR * wanted.max(self.required).max(HEADROOM_MIN)).min(HEAP_BYTES))
            }
        };
        let low = if growth > HEADROOM_MIN { heap - growth / 2 } else { 0 };
        self.settled = low..heap + (limit.saturating_sub(heap) / 4).min(usual / 4) + 1;
        self.buffers = buffers;
        Ok(())
    }

    /// Returns a large headroom while the script waits for a command, which may need the memory. Lua must not run before the next
    /// adjustment.
    pub fn pause(&mut self, lua: &Lua, memory: &mut Reservation) {
        let headroom = (memory.bytes() + HEAP_STEP).saturating_sub(self.growth(lua) + self.buffers);
        if headroom > HEADROOM_MIN {
            memory.shrink(headroom);
            self.settled = 0..0;
        }
    }
}
