//! What earlier runs of a script say about the keys that it uses without declaring them.
//!
//! Each such key costs a round trip while the script holds its other locks, and locking it late can deadlock. So the keys that most
//! runs use are locked in advance, a key that has always been new is assumed to be absent, and numbered keys are locked ahead.
//! Likewise, the script does not wait for a command that has always added a new element to a large value. None of this affects the
//! result.

use std::{borrow::Cow, collections::BTreeMap};

use twofold_redis::{operation::Assumed, resp::Output, spec::Command};

use super::{Stop, Transaction};

/// The keys that are remembered, and the bytes of each.
const KEYS_MAX: usize = 32;
const KEY_BYTES_MAX: usize = 256;
/// A key is locked in advance if this many of the last eight runs used it.
const USUAL_RUNS: u32 = 3;
/// A command's keys are assumed to be absent after this many were, in a row. Each mistake doubles the number.
const FIRST_STREAK: u32 = 16;
const STREAK_MAX: u32 = 1 << 16;
/// Numbered keys count as a series if each number exceeds the previous one by at most this much.
const SERIES_GAP_MAX: u64 = 256;

/// An undeclared key: its database, the index of the declared key with which it starts if there is one, and the rest.
type Pattern = (u8, Option<usize>, Vec<u8>);

/// How the keys that one command of a script met first, or the elements that it added, have turned out.
#[derive(Clone, Copy)]
struct Absences {
    streak: u32,
    required: u32,
}

/// The history of one script.
#[derive(Default)]
pub struct Habits {
    /// For each key, a bit for each of the last runs, set if the run used it.
    keys: BTreeMap<Pattern, u8>,
    absences: BTreeMap<&'static str, Absences>,
    /// The name and the number of the last such key that each command had to lock.
    series: BTreeMap<&'static str, (Vec<u8>, u64)>,
}

impl Habits {
    /// The keys to lock before a run with these declared keys.
    pub fn usual_keys<'a>(
        &'a self,
        declared: &'a [impl AsRef<[u8]>],
    ) -> impl Iterator<Item = (u8, Cow<'a, [u8]>)> {
        self.keys.iter().filter(|(_, runs)| runs.count_ones() >= USUAL_RUNS).filter_map(
            |((db, start, rest), _)| {
                let Some(start) = *start else { return Some((*db, rest[..].into())) };
                Some((*db, [declared.get(start)?.as_ref(), rest].concat().into()))
            },
        )
    }

    /// Records the undeclared keys of a run.
    pub fn record_run(&mut self, declared: &[&[u8]], used: impl IntoIterator<Item = (u8, Vec<u8>)>) {
        self.keys.values_mut().for_each(|runs| *runs <<= 1);
        // A key that one run has used, three runs ago, is probably named after its data.
        self.keys.retain(|_, runs| runs.count_ones() > 1 || *runs & 0b111 != 0);
        for (db, mut key) in used.into_iter().filter(|(_, key)| key.len() <= KEY_BYTES_MAX) {
            let start = (0..declared.len())
                .filter(|&at| key.starts_with(declared[at]))
                .max_by_key(|&at| declared[at].len());
            let key = (db, start, key.split_off(start.map_or(0, |at| declared[at].len())));
            if self.keys.len() < KEYS_MAX || self.keys.contains_key(&key) {
                *self.keys.entry(key).or_default() |= 1;
            }
        }
    }

    /// The keys that follow this one, if it continues a series such as `job:7`, `job:8`.
    fn successors(&mut self, command: &'static str, key: &[u8], count: usize) -> Vec<Vec<u8>> {
        let (name, digits) =
            key.split_at(key.iter().rposition(|byte| !byte.is_ascii_digit()).map_or(0, |at| at + 1));
        let number = str::from_utf8(digits).ok().and_then(|digits| digits.parse::<u64>().ok());
        let Some(number) = number.filter(|_| key.len() <= KEY_BYTES_MAX) else { return Vec::new() };
        let previous = self.series.insert(command, (name.to_vec(), number));
        let continues = previous.is_some_and(|(own, last)| {
            own == name && (1..=SERIES_GAP_MAX).contains(&number.wrapping_sub(last))
        });
        let numbers =
            (1..=if continues { count as u64 } else { 0 }).filter_map(|step| number.checked_add(step));
        numbers.map(|number| [name, number.to_string().as_bytes()].concat()).collect()
    }

    fn expects_absence(&self, command: &str) -> bool {
        self.absences.get(command).is_some_and(|absences| absences.streak >= absences.required)
    }

    fn record_key(&mut self, command: &'static str, exists: bool) {
        let absences = self.absences.entry(command).or_insert(Absences { streak: 0, required: FIRST_STREAK });
        absences.streak = if exists { 0 } else { absences.streak.saturating_add(1) };
    }

    /// Reacts to a transaction in which an assumption was wrong.
    pub fn record_mistake(&mut self) {
        for absences in self.absences.values_mut().filter(|absences| absences.streak >= absences.required) {
            *absences = Absences { streak: 0, required: (2 * absences.required).min(STREAK_MAX) };
        }
    }
}

impl Transaction<'_> {
    /// Says how often the running script will run again in this transaction.
    pub fn expect_runs(&mut self, count: usize) {
        self.further_runs = count;
    }

    /// Locks a key exclusively for a command of a script, or assumes that it is absent if the script's habits suggest so.
    pub async fn lock_for_script(
        &mut self,
        (db, key): (u8, &[u8]),
        command: &'static str,
        habits: &std::cell::RefCell<Habits>,
    ) -> Result<(), Stop> {
        if self.has_locked(db, key) || habits.borrow().expects_absence(command) && self.assume_absent(db, key)
        {
            return Ok(());
        }
        let ahead = habits.borrow_mut().successors(command, key, self.further_runs);
        self.lock(ahead.iter().map(Vec::as_slice).chain([key]).map(|key| (db, key, true))).await?;
        habits.borrow_mut().record_key(command, !self.knows_absence(db, key));
        Ok(())
    }

    /// Runs a command of a script that [needs a request](Transaction::try_execute), or defers it if its reply is predictable.
    pub async fn execute_for_script(
        &mut self,
        db: u8,
        command: &Command<'_>,
        habits: &std::cell::RefCell<Habits>,
        out: &mut Output,
    ) -> Result<(), Stop> {
        let element = match (command.spec.name, command.args.len()) {
            ("zadd", 4) => "zadd member",
            ("sadd", 3) => "sadd member",
            ("hset", 4) => "hset field",
            _ => return self.execute(db, std::slice::from_ref(command), out).await,
        };
        let (start, added) = (out.bytes.len(), Assumed::One.reply());
        if habits.borrow().expects_absence(element) && self.defer(db, command) {
            out.bytes.extend_from_slice(added);
            return Ok(());
        }
        self.execute(db, std::slice::from_ref(command), out).await?;
        habits.borrow_mut().record_key(element, out.bytes[start..] != *added);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_recurring_keys_are_locked_in_advance() {
        let mut habits = Habits::default();
        for run in 0..100 {
            let [own, lock, other] =
                [format!("job:{run}"), format!("job:{run}:lock"), format!("job:{}", run + 1)].map(Vec::from);
            habits.record_run(&[&own], [b"counter".to_vec(), lock, other].map(|key| (0, key)));
        }
        let usual = |habits: &Habits| {
            habits.usual_keys(&["job:x"]).map(|(_, key)| key.into_owned()).collect::<Vec<_>>()
        };
        assert_eq!(usual(&habits), [&b"counter"[..], b"job:x:lock"]);
        (0..6).for_each(|_| habits.record_run(&[], []));
        assert!(usual(&habits).is_empty());
    }

    #[test]
    fn only_an_ascending_series_is_locked_ahead() {
        let mut habits = Habits::default();
        let mut next =
            |key: &str| String::from_utf8(habits.successors("hget", key.as_bytes(), 2).join(&b' ')).unwrap();
        let predicted = ["job:5", "job:8", "job:7", "user:8", "user:9000", "user"].map(&mut next);
        assert_eq!(predicted, ["", "job:9 job:10", "", "", "", ""]);
    }

    #[test]
    fn each_wrong_assumption_doubles_the_evidence_for_the_next() {
        let mut habits = Habits::default();
        for required in [16, 32, 64] {
            for _ in 0..required {
                assert!(!habits.expects_absence("hset"));
                habits.record_key("hset", false);
            }
            assert!(habits.expects_absence("hset") && !habits.expects_absence("get"));
            habits.record_mistake();
        }
    }
}
