//! A list used as a queue of distinct elements, and the checker of its history.

use std::{
    collections::BTreeMap,
    ops::Range,
    sync::{
        Mutex, MutexGuard,
        atomic::{AtomicU64, Ordering::SeqCst},
    },
};

use twofold_redis::resp::Reply;

use super::{Workload, client::Client};

/// Times come from one counter. An element is identified by the start of its push.
#[derive(Default)]
struct History {
    /// A push without a reply ends at `u64::MAX`.
    pushes: Vec<Range<u64>>,
    pops: Vec<(Range<u64>, Option<u64>)>,
    unanswered_pops: usize,
}

impl History {
    /// Checks a history that ends with an empty queue.
    fn check(&self) -> Result<(), String> {
        let mut pop_starts: BTreeMap<_, _> = self.pushes.iter().map(|push| (push.start, None)).collect();
        for (pop, element) in self.pops.iter().filter_map(|(pop, element)| Some((pop, (*element)?))) {
            match pop_starts.insert(element, Some(pop.start)) {
                Some(None) if element < pop.end => {}
                Some(Some(_)) => return Err(format!("{element} was popped twice")),
                _ => return Err(format!("{element} had not been pushed")),
            }
        }
        // For each acknowledged push, by its end: when the pop of its element started.
        let acknowledged = self.pushes.iter().filter(|push| push.end != u64::MAX);
        let mut latest: BTreeMap<_, _> =
            acknowledged.map(|push| (push.end, pop_starts[&push.start])).collect();
        let missing = latest.values().filter(|start| start.is_none()).count();
        if missing > self.unanswered_pops {
            return Err(format!(
                "{missing} elements are lost, and {} pops had no reply",
                self.unanswered_pops
            ));
        }
        // From here on, an entry covers all earlier pushes too.
        let mut maximum = None;
        for start in latest.values_mut() {
            maximum = maximum.max(*start);
            *start = maximum;
        }
        for (pop, element) in &self.pops {
            let older = latest.range(..element.unwrap_or(pop.start)).next_back();
            if older.is_some_and(|(_, start)| *start > Some(pop.end)) {
                return Err(format!("the pop at {pop:?} returned {element:?} and skipped an older element"));
            }
        }
        Ok(())
    }
}

pub struct Queue {
    key: &'static str,
    pop_command: &'static str,
    element_bytes: usize,
    clock: AtomicU64,
    history: Mutex<History>,
}

impl Queue {
    pub fn fill(
        client: &mut Client<'_>,
        pop_command: &'static str,
        length: u64,
        element_bytes: usize,
    ) -> Queue {
        let key = pop_command.split(' ').nth(1).expect("the command has a key");
        let queue =
            Queue { key, pop_command, element_bytes, clock: AtomicU64::new(0), history: Mutex::default() };
        let pushes: Vec<_> = (0..length).map(|_| queue.tick()..queue.tick()).collect();
        for batch in pushes.chunks(500) {
            let elements: Vec<String> = batch.iter().map(|push| queue.element(push.start)).collect();
            client.call(format!("RPUSH {key} {}", elements.join(" "))).expect("no node is failing");
        }
        queue.history().pushes = pushes;
        queue
    }

    fn tick(&self) -> u64 {
        self.clock.fetch_add(1, SeqCst)
    }

    fn history(&self) -> MutexGuard<'_, History> {
        self.history.lock().expect("no panic")
    }

    fn element(&self, id: u64) -> String {
        format!("{id:016}").repeat(self.element_bytes / 16)
    }

    fn record_pop(&self, start: u64, reply: &Reply) {
        let end = self.tick();
        let element = if let Reply::Array(key_and_element) = reply { &key_and_element[1] } else { reply };
        let id = element.as_bytes().map(|bytes| {
            let id = String::from_utf8_lossy(&bytes[..16]).parse().expect("an element starts with its ID");
            assert!(bytes == self.element(id).as_bytes(), "element {id} of {} is damaged", self.key);
            id
        });
        self.history().pops.push((start..end, id));
    }
}

impl Workload for Queue {
    fn step(&self, client: &mut Client<'_>) -> Option<()> {
        let start = self.tick();
        if client.random.one_in(2) {
            let reply = client.call(format!("RPUSH {} {}", self.key, self.element(start)));
            let end = if reply.is_some() { self.tick() } else { u64::MAX };
            self.history().pushes.push(start..end);
            return reply.map(drop);
        }
        let reply = client.call(self.pop_command);
        self.history().unanswered_pops += usize::from(reply.is_none());
        reply.map(|reply| self.record_pop(start, &reply))
    }

    fn verify(&self, client: &mut Client<'_>) {
        while let Reply::Array(rest) =
            client.call(format!("LPOP {} 50", self.key)).expect("no node is failing")
        {
            for element in &rest {
                self.record_pop(self.tick(), element);
            }
        }
        assert_eq!(self.history().check(), Ok(()), "list {}", self.key);
    }
}

#[test]
fn the_checker_finds_each_anomaly() {
    let check = |popped: &[Option<u64>]| {
        let pops = (5..).zip(popped).map(|(time, element)| (2 * time..2 * time + 1, *element)).collect();
        History { pushes: vec![0..1, 2..3, 4..u64::MAX], pops, unanswered_pops: 0 }.check()
    };
    assert_eq!(check(&[Some(0), Some(2), None]), Ok(()));
    assert_eq!(check(&[Some(0), Some(2), None, Some(4)]), Ok(()));
    for (popped, anomaly) in [
        ([Some(0), Some(0), Some(2)], "twice"),
        ([Some(0), Some(2), Some(7)], "not been pushed"),
        ([Some(0), None, None], "lost"),
        ([Some(2), Some(0), None], "skipped"),
        ([Some(0), None, Some(2)], "skipped"),
    ] {
        assert!(check(&popped).is_err_and(|error| error.contains(anomaly)), "{popped:?}");
    }
}
