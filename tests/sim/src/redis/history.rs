//! Searches for a serial order of a group's events that respects real time and each connection's order.

use std::collections::BTreeSet;

use twofold_proto::time::Time;
use twofold_redis::resp::Reply;

use super::oracle::{Call, State};

/// The search gives up after this many states. Each write that is in doubt multiplies their number.
const STATES_MAX: usize = 200_000;

/// Calls that must take effect at one instant.
#[derive(Clone, Debug)]
pub struct Event {
    pub start: Time,
    pub calls: Vec<Call>,
    /// `None` if it is in doubt: it may take effect at any later time, or never.
    pub end: Option<(Time, Vec<Reply>)>,
}

impl Event {
    fn apply(&self, state: &State) -> Option<State> {
        let mut next = state.clone();
        let replies: Vec<Reply> = self.calls.iter().map(|call| next.apply(call)).collect();
        self.end.as_ref().is_none_or(|(_, seen)| *seen == replies).then_some(next)
    }

    pub fn is_read(&self) -> bool {
        self.calls.iter().all(Call::is_read)
    }
}

#[derive(PartialEq, Eq, Debug)]
pub enum Order {
    Found,
    Undecided,
    /// Describes where the longest partial order ends.
    Impossible(String),
}

/// In each sequence, the events that are in doubt must come last.
pub fn search(sequences: &[&[Event]]) -> Order {
    let first = (vec![0; sequences.len()], State::default());
    let (mut furthest, mut open, mut seen) = ((Time(0), first.clone()), vec![first], BTreeSet::new());
    while let Some((done, state)) = open.pop() {
        let heads = (0..sequences.len()).filter_map(|at| Some((at, sequences[at].get(done[at])?)));
        let Some(deadline) = heads.clone().filter_map(|(_, event)| Some(event.end.as_ref()?.0)).min() else {
            return Order::Found;
        };
        if seen.len() > STATES_MAX {
            return Order::Undecided;
        }
        if deadline > furthest.0 {
            furthest = (deadline, (done.clone(), state.clone()));
        }
        let started = heads.filter(|(_, event)| event.start <= deadline);
        let mut steps: Vec<_> =
            started.filter_map(|(at, event)| Some((at, event, event.apply(&state)?))).collect();
        // Nothing is gained by postponing a read that fits.
        if let Some(read) = steps.iter().position(|(_, event, _)| event.is_read()) {
            steps = vec![steps.swap_remove(read)];
        }
        steps.sort_by_key(|(_, event, _)| event.end.as_ref().map(|(end, _)| std::cmp::Reverse(*end)));
        for (at, _, state) in steps {
            let mut next = (done.clone(), state);
            next.0[at] += 1;
            if seen.insert(next.clone()) {
                open.push(next);
            }
        }
    }
    let (deadline, (done, state)) = furthest;
    let mut text = format!("no order continues past {deadline:?} from {state:?}");
    for (at, (events, done)) in sequences.iter().zip(done).enumerate() {
        let near = events.iter().enumerate().skip(done.saturating_sub(1));
        for (index, event) in near.take_while(|(_, event)| event.start <= deadline) {
            text += &format!("\n  {at} {} {event:?}", if index < done { "done" } else { "next" });
        }
    }
    Order::Impossible(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn event(start: u64, end: u64, call: Call, reply: i64) -> Event {
        Event { start: Time(start), calls: vec![call], end: Some((Time(end), vec![Reply::Integer(reply)])) }
    }

    #[test]
    fn only_concurrent_events_of_different_connections_can_swap() {
        let [second, first, late] =
            [(0, 2), (0, 1), (6, 1)].map(|(at, reply)| [event(at, at + 5, Call::Incr(0), reply)]);
        assert_eq!(search(&[&second, &first]), Order::Found);
        assert!(matches!(search(&[&second, &late]), Order::Impossible(_)));
        assert!(matches!(search(&[&[second, first].concat()]), Order::Impossible(_)));
    }

    #[test]
    fn a_write_in_doubt_takes_effect_at_most_once() {
        let doubt = [Event { start: Time(0), calls: vec![Call::Incr(0)], end: None }];
        let fits = |reply| search(&[&doubt, &[event(1, 2, Call::Incr(0), reply)]]) == Order::Found;
        assert_eq!([1, 2, 3].map(fits), [true, true, false]);
    }
}
