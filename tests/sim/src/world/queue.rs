//! Pending events, ordered by time and then by insertion.

use std::{cmp::Reverse, collections::BinaryHeap};

use twofold_proto::time::{Duration, Time};

use super::Event;

/// Most events are due within this span. A heap of their own spares them from sifting past the many timers.
const SOON: Duration = Duration::from_millis(1);

/// Due time, insertion number and index into `Queue::slots`.
type Key = Reverse<(Time, u64, usize)>;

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
        heap.push(Reverse((at.max(now), self.inserted, slot)));
    }

    /// Removes the first event, unless it is due after `until`.
    pub(super) fn pop(&mut self, until: Time) -> Option<(Time, Event)> {
        let heap = if self.soon.peek() > self.later.peek() { &mut self.soon } else { &mut self.later };
        let &Reverse((at, _, slot)) = heap.peek()?;
        if at > until {
            return None;
        }
        heap.pop();
        self.free.push(slot);
        Some((at, self.slots[slot].take().expect("a queued key has an event")))
    }
}
