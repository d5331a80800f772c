//! Pending events, ordered by time and then by insertion.

use std::{cmp::Reverse, collections::BinaryHeap};

use twofold_proto::time::{Duration, Time};

use super::Event;

/// Most events are due within this span. A heap of their own spares them from sifting past the many timers.
const SOON: Duration = Duration::from_millis(1);

/// Due time, insertion number and index into `Queue::slots`, as one number that compares without branches.
type Key = Reverse<u128>;
const SLOT_BITS: u32 = 24;

#[derive(Default)]
pub(super) struct Queue {
    soon: BinaryHeap<Key>,
    later: BinaryHeap<Key>,
    slots: Vec<Option<Event>>,
    free: Vec<usize>,
    inserted: u64,
}

impl Queue {
    /// An event in the past is due `now`.
    pub(super) fn push(&mut self, now: Time, at: Time, event: Event) {
        let slot = self.free.pop().unwrap_or_else(|| {
            self.slots.push(None);
            self.slots.len() - 1
        });
        self.slots[slot] = Some(event);
        self.inserted += 1;
        let heap = if at <= now + SOON { &mut self.soon } else { &mut self.later };
        assert!(slot < 1 << SLOT_BITS, "too many events are pending");
        heap.push(Reverse(
            u128::from(at.max(now).0) << 64 | u128::from(self.inserted << SLOT_BITS | slot as u64),
        ));
    }

    /// Removes the first event, unless it is due after `until`.
    pub(super) fn pop(&mut self, until: Time) -> Option<(Time, Event)> {
        let heap = if self.soon.peek() > self.later.peek() { &mut self.soon } else { &mut self.later };
        let &Reverse(key) = heap.peek()?;
        let (at, slot) = (Time((key >> 64) as u64), key as usize % (1 << SLOT_BITS));
        if at > until {
            return None;
        }
        heap.pop();
        self.free.push(slot);
        Some((at, self.slots[slot].take().expect("a queued key has an event")))
    }
}
