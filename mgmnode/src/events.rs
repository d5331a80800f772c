//! The cluster's log: what has happened to it, when, and why, for people. It is part of the register, so that all management nodes tell the
//! same, and go on with it after a restart.

use std::collections::VecDeque;

use minicbor::{Decode, Encode};
use serde::{Deserialize, Serialize};

/// Entries that are kept.
pub(crate) const ENTRIES_MAX: usize = 1000;
/// Bytes of an entry's text; what is longer is cut.
pub(crate) const TEXT_BYTES_MAX: usize = 1000;

/// Something that has happened.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize, Encode, Decode)]
pub struct Event {
    /// Whether somebody should look at it.
    #[n(0)]
    pub warning: bool,
    /// What, and why.
    #[n(1)]
    pub text: String,
}

impl Event {
    /// Something to look at.
    pub fn warning(text: impl Into<String>) -> Event {
        Event { warning: true, text: text.into() }
    }

    /// Something that is as it should be.
    pub(crate) fn news(text: impl Into<String>) -> Event {
        Event { warning: false, text: text.into() }
    }
}

/// An entry of the log.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize, Encode, Decode)]
pub struct Entry {
    /// When: milliseconds since 1970 by the clock of the management leader, and more than that of the entry before. So it names the entry.
    #[n(0)]
    pub at_ms: u64,
    /// What.
    #[n(1)]
    pub event: Event,
}

/// The newest entries.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize, Encode, Decode)]
pub struct EventLog {
    #[n(0)]
    entries: VecDeque<Entry>,
}

twofold_proto::v3_structs! { EventLog { entries }; }

impl EventLog {
    /// Takes in what happened at this time, and gives it as it stands here.
    pub fn add(&mut self, at_ms: u64, mut event: Event) -> Entry {
        event.text.truncate(event.text.floor_char_boundary(TEXT_BYTES_MAX));
        let last = self.entries.back().map_or(0, |entry| entry.at_ms);
        let entry = Entry { at_ms: at_ms.max(last + 1), event };
        if self.entries.len() == ENTRIES_MAX {
            self.entries.pop_front();
        }
        self.entries.push_back(entry.clone());
        entry
    }

    /// The newest `most` of those after this time, the oldest first.
    pub fn since(&self, after_ms: u64, most: usize) -> Vec<Entry> {
        let first = self.entries.partition_point(|entry| entry.at_ms <= after_ms);
        self.entries.range(first.max(self.entries.len().saturating_sub(most))..).cloned().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_newest_are_kept_each_with_a_time_of_its_own() {
        let mut log = EventLog::default();
        for number in 0..2 * ENTRIES_MAX as u64 {
            // The clock is set back, and stands still.
            log.add(5000 - number.min(10), Event::news(number.to_string()));
        }
        let all = log.since(0, usize::MAX);
        assert_eq!((all.len(), &*all[0].event.text), (ENTRIES_MAX, "1000"));
        assert!(all.is_sorted_by(|one, other| one.at_ms < other.at_ms));
        assert_eq!(log.since(all[ENTRIES_MAX - 3].at_ms, usize::MAX), all[ENTRIES_MAX - 2..]);
        assert_eq!(log.since(0, 1), all[ENTRIES_MAX - 1..]);
        assert_eq!(log.since(u64::MAX, 9), []);
        let long = log.add(9, Event::warning("ä".repeat(TEXT_BYTES_MAX)));
        assert_eq!(long.event.text.len(), TEXT_BYTES_MAX);
    }
}
