//! Compares what snapshots have shown with the writes that were acknowledged.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::RangeInclusive,
};

use twofold_proto::{ids::Epoch, time::Time};

use super::{ACCOUNTS, NOTES, OPENING, ROWS, UNIT};
use crate::{
    checkers::{Verdict, Violation},
    history::SystemRestart,
};

/// An acknowledged write of an account.
#[derive(Clone, Copy, Debug)]
pub struct Write {
    /// The account's value after it.
    pub value: i64,
    /// Set if it wrote or deleted the account's note.
    pub note: Option<Option<i64>>,
    /// Single-row writes do not report their epoch.
    pub epoch: Option<Epoch>,
    pub invoked: Time,
    pub answered: Time,
}

/// What decides whether a snapshot has a write.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Criterion {
    Epoch,
    RealTime,
    Both,
}

/// What one snapshot has shown.
#[derive(Debug)]
pub struct Seen {
    pub epoch: Epoch,
    pub is_exact: bool,
    pub is_optimistic: bool,
    requested: Time,
    pub opened: Time,
    /// By table and row; `None` if the row was missing.
    values: BTreeMap<(usize, u64), Option<i64>>,
    /// Scans of a table by value: their bounds, and the rows that they returned.
    pub ranges: Vec<(usize, RangeInclusive<i64>, BTreeSet<u64>)>,
}

impl Seen {
    /// A snapshot that is being opened.
    pub fn new(requested: Time, is_exact: bool) -> Seen {
        let (values, ranges) = (BTreeMap::new(), Vec::new());
        Seen {
            epoch: Epoch::default(),
            is_exact,
            is_optimistic: false,
            requested,
            opened: requested,
            values,
            ranges,
        }
    }

    /// The same for an optimistic snapshot, if so specified.
    pub fn optimistic(self, is_optimistic: bool) -> Seen {
        Seen { is_optimistic, ..self }
    }

    /// A client that cannot open an optimistic snapshot pins one instead, which takes a round trip.
    fn is_unpinned(&self) -> bool {
        self.is_optimistic && self.opened <= self.requested + std::time::Duration::from_micros(2)
    }

    /// The final state, as a snapshot that contains everything.
    pub fn of_end(now: Time, value: impl Fn(usize, u64) -> Option<i64>) -> Seen {
        let keys = [ACCOUNTS, NOTES].into_iter().flat_map(|table| (0..ROWS).map(move |row| (table, row)));
        let values = keys.map(|(table, row)| ((table, row), value(table, row))).collect();
        Seen { epoch: Epoch(u64::MAX), values, ..Seen::new(now, true) }
    }

    /// Records a row, which must be the same as in earlier reads.
    pub fn observe(&mut self, table: usize, row: u64, value: Option<i64>) -> Result<(), String> {
        match *self.values.entry((table, row)).or_insert(value) {
            earlier if earlier == value => Ok(()),
            earlier => Err(format!("row {row} of table {table} was {earlier:?}, and is now {value:?}")),
        }
    }

    fn must_contain(&self, write: &Write, by: Criterion) -> bool {
        by != Criterion::Epoch && write.answered <= self.requested
            || by != Criterion::RealTime && write.epoch.is_some_and(|epoch| epoch <= self.epoch)
    }

    fn must_lack(&self, write: &Write, by: Criterion) -> bool {
        by != Criterion::Epoch && (self.is_exact || self.is_unpinned()) && write.invoked >= self.opened
            || by != Criterion::RealTime && write.epoch.is_some_and(|epoch| epoch > self.epoch)
    }

    /// `writes` are those of this account.
    fn check_row(&self, row: u64, writes: &BTreeMap<i64, Write>, by: Criterion) -> Result<(), String> {
        let last = writes.iter().rfind(|(_, write)| self.must_contain(write, by));
        let next = writes.iter().find(|(_, write)| self.must_lack(write, by));
        let bounds = || format!("it must contain {last:?} and lack {next:?}");
        let mut counts = last.map_or(0, |(count, _)| *count)..next.map_or(UNIT, |(count, _)| *count);
        if counts.is_empty() {
            return Err(format!("account {row} has no possible state: {}", bounds()));
        }
        if let Some(&value) = self.values.get(&(ACCOUNTS, row)) {
            let is_written =
                |value: &i64| writes.get(&(value % UNIT)).is_none_or(|write| write.value == *value);
            let Some(count) =
                value.filter(is_written).map(|value| value % UNIT).filter(|n| counts.contains(n))
            else {
                return Err(format!("account {row} is {value:?}, but {}", bounds()));
            };
            counts = count..count + 1;
        }
        let Some(&note) = self.values.get(&(NOTES, row)) else { return Ok(()) };
        for count in (0..counts.end).rev() {
            let written = match writes.get(&count) {
                Some(write) => write.note,
                None if count == 0 => Some(None),
                // A write whose result nobody has seen may have left any note.
                None => return Ok(()),
            };
            match written {
                Some(written) if written == note => return Ok(()),
                Some(_) if count <= counts.start => break,
                _ => {}
            }
        }
        Err(format!("note {row} is {note:?} after {counts:?} writes: {}", bounds()))
    }

    /// Checks that it shows no write which began after the acknowledgement of a write that it lacks, whichever clients made them.
    fn check_order(&self, writes: &[BTreeMap<i64, Write>]) -> Result<(), String> {
        let counts = || {
            let count = |row| Some((*self.values.get(&(ACCOUNTS, row))?)? % UNIT);
            (0..).zip(writes).filter_map(move |(row, writes)| Some((writes, count(row)?)))
        };
        let shown = counts().flat_map(|(writes, count)| writes.range(..=count)).map(|(_, write)| write);
        let lacking = counts().flat_map(|(writes, count)| writes.range(count + 1..)).map(|(_, write)| write);
        match (shown.max_by_key(|write| write.invoked), lacking.min_by_key(|write| write.answered)) {
            (Some(later), Some(earlier)) if earlier.answered < later.invoked => {
                Err(format!("it shows {later:?} without the earlier {earlier:?}"))
            }
            _ => Ok(()),
        }
    }

    fn check(&self, writes: &[BTreeMap<i64, Write>]) -> Result<(), String> {
        // The epoch of an optimistic snapshot can lack acknowledged writes, but not of the rows that it has shown.
        let criteria = if self.is_optimistic {
            &[Criterion::Epoch, Criterion::RealTime][..]
        } else {
            &[Criterion::Both]
        };
        for &by in criteria {
            (0..).zip(writes).try_for_each(|(row, writes)| self.check_row(row, writes, by))?;
        }
        for (table, bounds, found) in &self.ranges {
            for (&(_, row), value) in self.values.range((*table, 0)..(*table, ROWS)) {
                if value.is_some_and(|value| bounds.contains(&value)) != found.contains(&row) {
                    return Err(format!("row {row} is {value:?}, but a scan of {bounds:?} found {found:?}"));
                }
            }
        }
        let balances = (0..ROWS).map(|row| Some((*self.values.get(&(ACCOUNTS, row))?)? / UNIT));
        match balances.sum::<Option<i64>>() {
            Some(total) if total != ROWS as i64 * OPENING / UNIT => Err(format!("the total is {total}")),
            _ => Ok(()),
        }
    }
}

/// The writes that have survived so far, and the snapshots that are still to be checked.
#[derive(Debug, Default)]
pub struct Log {
    /// By account, and by the number of its writes up to this one.
    writes: [BTreeMap<i64, Write>; ROWS as usize],
    pub snapshots: Vec<Seen>,
}

impl Log {
    /// Records a write of an account.
    pub fn add(&mut self, row: u64, write: Write) -> Result<(), String> {
        match self.writes[row as usize].insert(write.value % UNIT, write) {
            Some(other) => Err(format!("{write:?} and {other:?} changed the same version of account {row}")),
            None => Ok(()),
        }
    }

    /// Checks the snapshots so far, and forgets them.
    pub fn check(&mut self) -> Verdict {
        let snapshots = std::mem::take(&mut self.snapshots);
        let check_all = |anomaly, check: &dyn Fn(&Seen) -> Result<(), String>| {
            snapshots.iter().try_for_each(|seen| {
                check(seen)
                    .map_err(|problem| Violation { anomaly, explanation: format!("{problem}, in {seen:?}") })
            })
        };
        check_all("reordered commits", &|seen| seen.check_order(&self.writes))?;
        check_all("wrong snapshot", &|seen| seen.check(&self.writes))
    }

    /// Checks the snapshots so far, and forgets the writes that a restart of the cluster may have lost. After an orderly
    /// shutdown it keeps all, so later snapshots must contain them.
    pub fn restart(&mut self, restart: &SystemRestart) -> Verdict {
        let verdict = self.check();
        if restart.crashed <= restart.back {
            let has_survived = |write: &Write| write.epoch.is_some_and(|epoch| !restart.lost(epoch));
            self.writes.iter_mut().for_each(|writes| writes.retain(|_, write| has_survived(write)));
        }
        verdict
    }
}
