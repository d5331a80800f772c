//! Duties: each shift has somebody on duty, and not too many. Who changes that looks at a range first, of one shift or of all, in a SERIALIZABLE
//! transaction: two that looked at the same time would leave nobody, or one too many. Once it has written it looks again: nothing has changed.
//!
//! Those on duty in the first shift are all rows of one partition, so that who looks at it may lock what it wants there alone.

use std::{
    collections::BTreeMap,
    ops::{Bound, Range},
};

use twofold_cluster_client::request::{Answer, End, Isolation};
use twofold_proto::{
    catalog::{
        Table,
        schema::{ColumnType, Schema},
    },
    ids::PartitionId,
    message::TransactionState,
    operation::{Change, Operation, range_lock::LockedRange},
    placement::KeyHash,
    row::{index::EntryRange, value::ValueRef},
};

use super::{
    Step,
    cursor::Cursor,
    rows,
    users::{Evidence, User, Work},
};
use crate::{
    checkers::{Verdict, Violation},
    history::Outcome,
};

const TABLE: &str = "duties";
const SHIFTS: u64 = 5;
/// The shift that has its rows in one partition.
const LOCAL: u64 = 0;
/// How many are on duty in each shift.
const LEAST: usize = 1;
const MOST: usize = 3;
/// A row of no shift, which stays, in the partition of [`LOCAL`].
const BEGUN: u64 = 0;

/// Who is on duty: by row, the shift.
type Found = BTreeMap<u64, u64>;

/// A transaction that looks before it changes something.
#[derive(Debug)]
pub struct Look {
    /// The shifts of which it sees all rows.
    shifts: Range<u64>,
    /// What it looks at: how that is locked, and the way through it.
    parts: Vec<(Operation, Cursor)>,
    /// The place of the part that it is at, and how far it has come there.
    place: usize,
    cursor: Cursor,
    found: Found,
    /// What it had found before it wrote, when it looks again.
    before: Option<Found>,
}

/// What a user waits for.
#[derive(Debug)]
pub enum Waits {
    /// The lock on a part.
    Lock(Look),
    /// Rows of it.
    Rows(Look),
    /// A change, after which it looks again.
    Change(Look),
    /// The commit.
    Commit(Look),
}

/// The workload.
#[derive(Debug)]
pub struct Duties {
    partitions: u16,
}

/// Whether each of these shifts has as many as it should.
fn check(who: &str, shifts: Range<u64>, found: &Found) -> Verdict {
    for shift in shifts {
        let count = found.values().filter(|&&of| of == shift).count();
        if !(LEAST..=MOST).contains(&count) {
            let explanation =
                format!("{who} found {count} on duty in shift {shift}, not {LEAST} to {MOST}: {found:?}");
            return Err(Violation { anomaly: "write skew", explanation });
        }
    }
    Ok(())
}

impl Duties {
    /// Of a cluster with so many partitions.
    pub fn new(partitions: u16) -> Duties {
        Duties { partitions }
    }

    fn partition_of(&self, schema: &Schema, row: u64) -> PartitionId {
        rows::delete(schema, row).hash.partition(self.partitions)
    }

    /// Puts somebody on duty.
    fn add(&self, shift: u64, schema: &Schema, user: &mut User<'_, Waits>) -> Operation {
        let home = self.partition_of(schema, BEGUN);
        let mut row = user.fresh();
        while shift == LOCAL && self.partition_of(schema, row) != home {
            row = user.fresh();
        }
        rows::insert(schema, row, ValueRef::UInt(shift))
    }

    /// Rows of a shift or of all, in a partition or in all of them: how they are locked, and the way through them.
    fn part(
        &self,
        shift: Option<u64>,
        partition: Option<PartitionId>,
        schema: &Schema,
        user: &mut User<'_, Waits>,
    ) -> (Operation, Cursor) {
        let of_index = shift.map(|shift| {
            let (index, equal) = (&schema.indexes[rows::BY_VALUE], [ValueRef::UInt(shift)]);
            let range = EntryRange::new(schema, index, &equal, Bound::Unbounded, Bound::Unbounded);
            (index.id, range.expect("shifts are numbers"))
        });
        let hash = partition.map_or_else(|| KeyHash::of(&user.fresh().to_be_bytes()), KeyHash::in_partition);
        let range = LockedRange { everywhere: partition.is_none(), of_index: of_index.clone() };
        let cursor = match (of_index, partition) {
            (Some((index, range)), _) => {
                Cursor::Entries { index, partition, range: Some(range), descending: false }
            }
            (None, Some(PartitionId(only))) => Cursor::rows(only..only + 1),
            (None, None) => Cursor::rows(0..self.partitions),
        };
        (Operation::lock_range(schema, hash, &range), cursor)
    }

    /// Begins with the next part: locks it, or, if that is done, goes through it once more. Where there is none it changes something,
    /// or has done so.
    fn enter(&self, mut look: Look, schema: &Schema, user: &mut User<'_, Waits>) -> Step {
        match look.parts.get(look.place) {
            Some((lock, cursor)) => {
                look.cursor = cursor.clone();
                if look.before.is_some() {
                    return self.read(look, schema, user);
                }
                let (lock, options) = ([lock.clone()], user.options());
                user.statement(Waits::Lock(look), &lock, End::Stay, options)
            }
            None if look.before.is_none() => self.change(look, schema, user),
            None => {
                let options = user.options();
                user.statement(Waits::Commit(look), &[], End::Commit, options)
            }
        }
    }

    /// Reads the next rows of a part, as anybody may who has locked nothing.
    fn read(&self, mut look: Look, schema: &Schema, user: &mut User<'_, Waits>) -> Step {
        if look.cursor.is_through() {
            look.place += 1;
            return self.enter(look, schema, user);
        }
        let step = look.cursor.step(schema, user.random.below(4) as u32);
        user.ask(Waits::Rows(look), step)
    }

    /// Changes what the shifts that were looked at allow, if anything.
    fn change(&self, look: Look, schema: &Schema, user: &mut User<'_, Waits>) -> Step {
        let count = |shift: u64| look.found.values().filter(|&&of| of == shift).count();
        let on_duty = look.found.iter().map(|(&row, &shift)| (row, shift));
        let on_duty: Vec<_> = on_duty.filter(|(_, shift)| look.shifts.contains(shift)).collect();
        let somebody = (!on_duty.is_empty()).then(|| *user.random.pick(&on_duty));
        let Range { start: shift, end } = look.shifts;
        let change = if end - shift > 1 {
            somebody.filter(|&(_, shift)| count(shift) > LEAST).and_then(|(row, shift)| {
                let may_go = |other: &u64| *other != LOCAL && *other != shift && count(*other) < MOST;
                let other = (0..SHIFTS).find(may_go)?;
                Some(rows::update(schema, row, Change::Set(ValueRef::UInt(other))))
            })
        } else if count(shift) < MOST && user.random.one_in(2) {
            Some(self.add(shift, schema, user))
        } else {
            somebody.filter(|_| count(shift) > LEAST).map(|(row, _)| rows::delete(schema, row))
        };
        let options = user.options();
        match user.random.one_in(3) {
            true => user.statement(Waits::Change(look), change.as_slice(), End::Stay, options),
            false => user.statement(Waits::Commit(look), change.as_slice(), End::Commit, options),
        }
    }
}

impl Work for Duties {
    type Waits = Waits;

    fn tables(&self) -> Vec<Table> {
        vec![rows::table(TABLE, ColumnType::U64)]
    }

    fn opening(&mut self, user: &mut User<'_, Waits>) -> Vec<Operation> {
        let schema = user.schema(TABLE);
        let mut all = vec![rows::insert(&schema, BEGUN, ValueRef::UInt(SHIFTS))];
        all.extend((0..SHIFTS).map(|shift| self.add(shift, &schema, user)));
        all
    }

    /// Begins a transaction: of one shift, wherever its rows may be or only where those of the local one are, or of all shifts at once or
    /// one by one.
    fn next(&mut self, user: &mut User<'_, Waits>) -> Step {
        let schema = user.schema(TABLE);
        user.begin(Isolation::Serializable);
        let home = Some(self.partition_of(&schema, BEGUN));
        let one = user.random.below(SHIFTS);
        let (shifts, parts) = match user.random.below(10) {
            0 => (0..SHIFTS, vec![(None, None)]),
            1 => (0..SHIFTS, (0..SHIFTS).map(|shift| (Some(shift), None)).collect()),
            2 => (LOCAL..LOCAL + 1, vec![(None, home)]),
            3 => (LOCAL..LOCAL + 1, vec![(Some(LOCAL), home)]),
            _ => (one..one + 1, vec![(Some(one), None)]),
        };
        let parts = parts.into_iter().map(|(shift, partition)| self.part(shift, partition, &schema, user));
        let parts = parts.collect();
        let (cursor, found) = (Cursor::rows(0..0), Found::new());
        self.enter(Look { shifts, parts, place: 0, cursor, found, before: None }, &schema, user)
    }

    fn answered(&mut self, waits: Waits, answer: &Answer, user: &mut User<'_, Waits>) -> Step {
        let schema = user.schema(TABLE);
        let is_open = match answer {
            Answer::Failed(failure) => failure.state == TransactionState::Open,
            Answer::Statement { state, .. } => *state == TransactionState::Open,
            _ => true,
        };
        match (waits, answer) {
            (Waits::Rows(mut look), _) => {
                let Some(rows) = look.cursor.take(answer) else { return user.roll_back() };
                let rows = rows.iter().map(|bytes| rows::found(&schema, bytes.expect("rows are whole")));
                look.found.extend(rows.map(|(row, of)| (row, rows::number(&of.value))));
                return self.read(look, &schema, user);
            }
            (Waits::Lock(look), Answer::Statement { .. }) => return self.read(look, &schema, user),
            (Waits::Change(look), Answer::Statement { .. }) => {
                let (before, found) = (Some(look.found), Found::new());
                return self.enter(Look { place: 0, found, before, ..look }, &schema, user);
            }
            _ if is_open => return user.roll_back(),
            (Waits::Commit(look), _) => {
                let (now, by) = (user.now, user.transaction().id);
                let who = format!("{by:?}, answered at {now:?},");
                if let Outcome::Committed { .. } = user.ended(answer, &[]) {
                    if let Some(before) = look.before.filter(|before| *before != look.found) {
                        let explanation = format!("{who} found {before:?}, and then {:?}", look.found);
                        user.record.blame("phantom", explanation);
                    }
                    if let Err(Violation { anomaly, explanation }) = check(&who, look.shifts, &look.found) {
                        user.record.blame(anomaly, explanation);
                    }
                }
            }
            _ => _ = user.ended(answer, &[]),
        }
        Step::Rest
    }

    fn judge(&mut self, evidence: Evidence<'_>) -> Verdict {
        let found = evidence.rows[TABLE].iter().map(|(&row, of)| (row, rows::number(&of.value))).collect();
        if evidence.opened { check("the end", 0..SHIFTS, &found) } else { Ok(()) }
    }
}
