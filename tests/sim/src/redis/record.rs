//! What the connections saw, by group of keys.

use std::collections::BTreeMap;

use twofold_proto::time::Duration;
use twofold_redis::value::KeyType;

use super::{
    CONNECTIONS, Style,
    history::{Event, Order, search},
    oracle::Call,
};
use crate::checkers::{Verdict, Violation};

/// Connections turn to new keys after this many events, or this many in doubt, which keeps the search short.
const EVENTS_MAX: usize = 400;
const DOUBTS_MAX: usize = 3;
/// The longest time that a message takes without faults.
const DELAY_MAX: Duration = Duration::from_millis(100);
const CHECKED: &str = "a Redis history was checked";

/// Keys that are used together.
pub struct Group {
    pub style: Style,
    /// Whether its history has ended with a system restart, which may lose acknowledged writes.
    pub is_closed: bool,
    answered: [Vec<Event>; CONNECTIONS],
    /// Of each sequence, any prefix may have taken effect.
    doubts: Vec<Vec<Event>>,
}

impl Group {
    /// A wait that timed out although its key got an element in the middle of it.
    fn missed_wakeup(&self) -> Option<(&Event, &Event)> {
        let events = self.answered.iter().flatten().filter_map(|event| Some((event, event.end.as_ref()?.0)));
        events.clone().find_map(|(wait, timeout)| {
            let [Call::NoList(key)] = wait.calls[..] else { return None };
            let mut during = events
                .clone()
                .filter(|&(push, end)| wait.start + DELAY_MAX < push.start && end + DELAY_MAX < timeout);
            Some((
                wait,
                during.find(|(push, _)| matches!(push.calls[..], [Call::Push(to, ..)] if to == key))?.0,
            ))
        })
    }
}

#[derive(Default)]
pub struct Record {
    pub groups: Vec<Group>,
    /// These belong to the history of every group of [`Style::Flushed`].
    pub flushes: Vec<Event>,
    pub finished: u64,
    pub marks: BTreeMap<&'static str, u64>,
}

impl Record {
    pub fn current_group(&mut self, style: Style) -> usize {
        let count = |sequences: &[Vec<Event>]| sequences.iter().map(Vec::len).sum::<usize>();
        let has_room = |group: &Group| {
            !group.is_closed && count(&group.answered) < EVENTS_MAX && count(&group.doubts) < DOUBTS_MAX
        };
        self.groups.iter().rposition(|group| group.style == style && has_room(group)).unwrap_or_else(|| {
            self.groups.push(Group {
                style,
                is_closed: false,
                answered: Default::default(),
                doubts: Vec::new(),
            });
            self.groups.len() - 1
        })
    }

    /// Adds consecutive events of a connection.
    pub fn add(&mut self, group: usize, connection: usize, events: Vec<Event>) {
        let (group, mut doubts) = (&mut self.groups[group], Vec::new());
        for event in events {
            if event.end.is_some() && !group.is_closed {
                self.finished += 1;
                group.answered[connection].push(event);
            } else if !event.is_read() {
                *self.marks.entry("a Redis write was in doubt").or_default() += 1;
                doubts.push(Event { end: None, ..event });
            }
        }
        group.doubts.extend((!doubts.is_empty()).then_some(doubts));
    }

    pub fn judge(&mut self, is_calm: bool) -> Verdict {
        let (answered, doubts): (Vec<_>, Vec<_>) =
            self.flushes.drain(..).partition(|flush| flush.end.is_some());
        for (number, group) in self.groups.iter().enumerate() {
            let violation = |anomaly, text| Violation {
                anomaly,
                explanation: format!("{:?} group {number}: {text}", group.style),
            };
            if let Some(events) = group.missed_wakeup().filter(|_| is_calm) {
                return Err(violation("missed wakeup", format!("{events:?}")));
            }
            let mut sequences: Vec<&[Event]> =
                group.answered.iter().chain(&group.doubts).map(Vec::as_slice).collect();
            if group.style == Style::Flushed {
                sequences.extend([&answered[..], &doubts[..]]);
            }
            let mark = match search(&sequences) {
                Order::Found => CHECKED,
                Order::Undecided => "a Redis history had too many orders to check",
                Order::Impossible(text) => return Err(violation("not strictly serializable", text)),
            };
            *self.marks.entry(mark).or_default() += 1;
            let kind = match group.style {
                Style::Collection(KeyType::Hash) => "a history of hashes was checked",
                Style::Collection(KeyType::Set) => "a history of sets was checked",
                Style::Collection(_) => "a history of sorted sets was checked",
                Style::Streams => "a history of consumer groups was checked",
                Style::Scripts => "a history of scripts was checked",
                _ => continue,
            };
            *self.marks.entry(kind).or_default() += u64::from(mark == CHECKED);
        }
        Ok(())
    }
}
