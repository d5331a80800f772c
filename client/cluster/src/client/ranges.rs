//! Steps of scans by index: each worker gives the next rows of its own, and what is certain to come next of all is the answer.
//!
//! The workers are those that are primaries under one view; each partition is some worker's, and no two's. If the view changes before
//! all have answered, the step begins anew under the next one. Nothing is kept from step to step: what was answered is in the
//! index's order, so its last entry says where to go on, whoever is asked then.
//!
//! Groups (`twofold_proto::operation::aggregate`) have no place in that order, and nothing can be taken from them again. So they are answered when all
//! workers have told of the same entries: who has gone further than another is asked again, for less.

use std::collections::BTreeMap;

use twofold_proto::{
    error::{Error, ErrorClass, ErrorCode},
    failure::Failure,
    ids::{PartitionId, ViewNumber},
    link::links::LinkId,
    message::{RangeConf, RangeReq},
    operation::{BodyRef, OperationKind, locking_scan::LockingProgram},
    row::{collation::bytes_prefix, index::EntryRange},
    wire::{Malformed, Reader},
};

use super::{
    Client, Phase,
    calls::{Owner, Stage, Terms, Within, Work},
    durable::Basis,
};
use crate::request::{Answer, Dependency, RangeStep, Results};

/// What a worker has answered.
#[derive(Debug)]
struct Piece {
    /// By which partition it was asked.
    partition: PartitionId,
    rest: Option<EntryRange>,
    count: u32,
    /// Its rows as they came: entry and result, each with its length.
    rows: Vec<u8>,
}

/// With at least this many workers, and twice as many as rows, asking a few again costs less than a safe share from all.
const PROBED_WORKERS_MIN: usize = 32;

/// The round of a step that first asks each worker for one row.
#[derive(Debug)]
enum Probe {
    First,
    /// The step's rows end at or before this entry. Only workers that have further entries up to it are asked again.
    Through(Vec<u8>),
}

/// A step under way.
#[derive(Debug)]
struct Range {
    token: u64,
    step: RangeStep,
    /// Groups are asked for, of entries less than `until`.
    grouped: bool,
    until: Option<Vec<u8>>,
    /// The rows that each worker is asked for, if that is less than the step's.
    share: Option<u32>,
    /// Set if each worker is first asked for one row only.
    probe: Option<Probe>,
    terms: Terms,
    /// The view whose workers are asked.
    view: ViewNumber,
    /// Workers that have not answered.
    left: usize,
    pieces: Vec<Piece>,
    failure: Option<Failure>,
    dependency: Dependency,
}

/// Steps under way, by number.
#[derive(Debug, Default)]
pub(super) struct Ranges {
    open: BTreeMap<u32, Range>,
    next: u32,
    /// Of the rows that wait for other workers' answers.
    bytes: usize,
}

impl Ranges {
    /// Bytes of rows that wait for other workers' answers.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// The token of a step's request.
    pub fn token(&self, number: u32) -> Option<u64> {
        self.open.get(&number).map(|range| range.token)
    }

    /// Records what a worker's answer to a step rests on.
    pub(crate) fn add_dependency(&mut self, number: u32, dependency: Dependency) {
        self.open.get_mut(&number).expect("a step stays until its last answer").dependency.merge(dependency);
    }

    /// Every answer that a step waits for has a call.
    pub fn check(&self, owners: impl Iterator<Item = Owner>) {
        let mut left: BTreeMap<u32, usize> =
            self.open.iter().map(|(&number, range)| (number, range.left)).collect();
        for owner in owners {
            if let Owner::Piece(number) = owner {
                let left = left.get_mut(&number).unwrap_or_else(|| panic!("step {number} has ended"));
                *left = left.checked_sub(1).unwrap_or_else(|| panic!("step {number} waits for fewer"));
            }
        }
        assert!(left.values().all(|&left| left == 0), "answers without a call, by step: {left:?}");
        let bytes: usize =
            self.open.values().flat_map(|range| &range.pieces).map(|piece| piece.rows.len()).sum();
        assert_eq!(self.bytes, bytes, "bytes of rows of steps");
    }
}

impl Client {
    pub(super) fn submit_range(&mut self, token: u64, mut step: RangeStep, within: Within) {
        let checked = self.check_scan(step.partition.unwrap_or_default(), &step.program);
        let fits = || match step.range.fits() {
            true => Ok(()),
            false => Err(Error::new(
                ErrorCode::Malformed,
                "the range bounds exceed the maximum length of an index entry",
            )),
        };
        if let Err(error) = checked.and_then(|()| fits()) {
            return self.answer_error(token, error);
        }
        if let Some(program) = LockingProgram::parse(&step.program) {
            let transaction = self.transaction_number(program.transaction).unwrap_or(0);
            step.program = LockingProgram { transaction, ..program }.to_bytes();
        }
        let body = BodyRef::parse(OperationKind::Read, &step.program);
        let grouped = body.is_ok_and(|body| body.aggregates.is_some());
        let step = RangeStep { descending: step.descending && !grouped, ..step };
        let number = self.ranges.next;
        self.ranges.next = number.wrapping_add(1);
        let range = Range {
            token,
            grouped,
            until: None,
            share: None,
            probe: None,
            terms: self.terms(step.deadline, within),
            step,
            view: self.cluster.view.number,
            left: 0,
            pieces: Vec::new(),
            failure: None,
            dependency: Dependency::default(),
        };
        self.ranges.open.insert(number, range);
        self.begin_range(number);
    }

    /// Asks all workers that have to be asked.
    fn begin_range(&mut self, number: u32) {
        let range = &self.ranges.open[&number];
        let to = range
            .step
            .partition
            .map_or_else(|| self.routes_within(range.terms.within).spread(), |partition| vec![partition]);
        let range = self.ranges.open.get_mut(&number).expect("it is under way");
        (range.view, range.failure, range.dependency) =
            (self.cluster.view.number, None, Dependency::default());
        range.until.clone_from(&range.step.range.to);
        let is_plain = !range.grouped && LockingProgram::parse(&range.step.program).is_none();
        let probes = to.len() >= PROBED_WORKERS_MIN.max(2 * range.step.rows as usize);
        let share = if probes { 1 } else { share(range.step.rows, to.len()) };
        range.share = Some(share).filter(|rows| is_plain && *rows < range.step.rows);
        range.probe = (probes && range.share.is_some()).then_some(Probe::First);
        self.ask_range(number, to);
    }

    fn ask_range(&mut self, number: u32, to: Vec<PartitionId>) {
        let range = self.ranges.open.get_mut(&number).expect("it is under way");
        range.left = to.len();
        self.fans_out |= to.len() > 1;
        let view = range.step.partition.is_none().then_some(range.view);
        let RangeStep { table, schema_version, index, descending, rows, .. } = range.step;
        let rows = range.share.unwrap_or(rows);
        let work = Work::Range { table, schema_version, index, view };
        let terms = range.terms;
        let program = range.step.program.clone();
        let asked = EntryRange { from: range.step.range.from.clone(), to: range.until.clone() };
        let range = match &range.probe {
            Some(Probe::Through(last)) => asked.rest(last.clone(), !descending),
            _ => asked,
        };
        for partition in to {
            let (range, program) = (range.clone(), &program[..]);
            let message = RangeReq {
                request: 0,
                table,
                schema_version,
                index,
                partition,
                view,
                range,
                descending,
                rows,
                program,
            };
            let opened = self.open_call(work, Owner::Piece(number), terms, partition, |body| {
                message.encode_unnumbered(body);
            });
            match opened {
                Ok(slot) => self.launch(slot),
                Err(error) => self.piece_failed(number, error.into()),
            }
        }
    }

    /// Rows of one worker (`RangeConf`).
    pub(super) fn on_range_conf(&mut self, link: LinkId, body: &[u8]) -> Result<(), Malformed> {
        let mut reader = Reader::new(body, "RangeConf");
        let conf = RangeConf::parse(&mut reader)?;
        let rows = reader.rest();
        for _ in 0..2 * u64::from(conf.rows) {
            reader.block()?;
        }
        reader.finish()?;
        let call = self.calls.answered(conf.request, Stage::Sent(link))?;
        if !matches!(call.work, Work::Range { .. }) {
            return Err(Malformed("RangeConf: not for an index scan"));
        }
        let (partition, owner) = (call.partition, call.owner);
        let room = self.room_for_results(owner, rows.len());
        let owner = std::mem::replace(&mut self.calls.get_mut(conf.request).owner, Owner::Nobody);
        self.release(conf.request);
        let Owner::Piece(number) = owner else { return Ok(()) };
        if let Err(error) = room {
            self.piece_failed(number, error.into());
            return Ok(());
        }
        self.ranges.bytes += rows.len();
        let range = self.ranges.open.get_mut(&number).expect("a step stays until its last answer");
        // Who is through with what was asked of groups has stopped there.
        let until = range.until.as_ref().filter(|_| range.grouped);
        let stopped = match &range.probe {
            Some(Probe::Through(last)) => Some(range.step.range.after(last, range.step.descending)),
            _ => until.map(|until| EntryRange { from: until.clone(), to: None }),
        };
        range.pieces.push(Piece {
            partition,
            rest: conf.rest.or(stopped),
            count: conf.rows,
            rows: rows.to_vec(),
        });
        self.piece_done(number);
        Ok(())
    }

    /// A worker has not answered, and will not.
    pub(super) fn piece_failed(&mut self, number: u32, failure: Failure) {
        let range = self.ranges.open.get_mut(&number).expect("a step stays until its last answer");
        range.failure.get_or_insert(failure);
        self.piece_done(number);
    }

    fn piece_done(&mut self, number: u32) {
        let range = self.ranges.open.get_mut(&number).expect("a step stays until its last answer");
        range.left -= 1;
        if range.left > 0 {
            return;
        }
        if let Some(failure) = &range.failure {
            let moved = range.step.partition.is_none() && range.view != self.cluster.view.number;
            let again = moved && failure.error.code.class() == ErrorClass::Temporary;
            if again && self.now < range.terms.deadline && self.phase == Phase::Running {
                let pieces = std::mem::take(&mut range.pieces);
                self.ranges.bytes -= pieces.iter().map(|piece| piece.rows.len()).sum::<usize>();
                self.counters.resent += 1;
                return self.begin_range(number);
            }
        }
        let (again, answer) = match range.failure.take() {
            Some(failure) => (Vec::new(), Answer::Failed(failure)),
            None if range.grouped => (range.ahead(), range.groups()),
            None => {
                let answer = merge(&range.step, &range.pieces);
                (range.cut_short(&answer), answer)
            }
        };
        if !again.is_empty() {
            self.ranges.bytes -= again.iter().map(|piece| piece.rows.len()).sum::<usize>();
            return self.ask_range(number, again.iter().map(|piece| piece.partition).collect());
        }
        let range = self.ranges.open.remove(&number).expect("just seen");
        self.ranges.bytes -= range.pieces.iter().map(|piece| piece.rows.len()).sum::<usize>();
        self.answer_on(range.token, answer, Basis::new(range.dependency, range.terms));
    }
}

impl Range {
    /// Takes out the pieces that have used up their share, if the merged answer falls short because of them.
    fn cut_short(&mut self, answer: &Answer) -> Vec<Piece> {
        match (self.share.take(), answer) {
            (Some(share), Answer::Range { rest: Some(_), rows }) if rows.len() < self.step.rows as usize => {
                let (last, descending) =
                    (self.probe.as_ref().and_then(|_| self.last_entry()), self.step.descending);
                let has_more = |rest: &EntryRange| match &last {
                    Some(last) if descending => rest.to.as_ref().is_none_or(|to| to > last),
                    Some(last) => rest.from <= *last,
                    None => true,
                };
                let is_short =
                    |piece: &mut Piece| piece.count >= share && piece.rest.as_ref().is_some_and(has_more);
                let short = self.pieces.extract_if(.., is_short).collect();
                self.probe = last.map(Probe::Through);
                short
            }
            _ => Vec::new(),
        }
    }

    /// The entry of the step's last row, if the answer consisted of the rows that have come.
    fn last_entry(&self) -> Option<Vec<u8>> {
        let mut entries = Vec::new();
        for piece in &self.pieces {
            let mut reader = Reader::new(&piece.rows, "rows");
            while let (Ok(entry), Ok(_)) = (reader.block(), reader.block()) {
                entries.push(entry);
            }
        }
        entries.sort_unstable_by(|a, b| if self.step.descending { b.cmp(a) } else { a.cmp(b) });
        entries.get(self.step.rows as usize - 1).map(|entry| entry.to_vec())
    }

    /// Takes out what is of more entries than what some worker has told of, and lowers `until` to where that one stopped.
    fn ahead(&mut self) -> Vec<Piece> {
        let stopped = self.pieces.iter().filter_map(|piece| Some(&piece.rest.as_ref()?.from)).min();
        let Some(stopped) = stopped.cloned() else { return Vec::new() };
        let is_ahead = |piece: &mut Piece| piece.rest.as_ref().is_none_or(|rest| rest.from != stopped);
        let ahead = self.pieces.extract_if(.., is_ahead).collect();
        self.until = Some(stopped);
        ahead
    }

    /// The groups of all workers, one after the other.
    fn groups(&self) -> Answer {
        let mut results = Results::new(0);
        for piece in &self.pieces {
            let mut reader = Reader::new(&piece.rows, "rows");
            while let (Ok(_), Ok(row)) = (reader.block(), reader.block()) {
                results.push(row);
            }
        }
        let to = &self.step.range.to;
        let rest = self.until.clone().filter(|until| Some(until) != to.as_ref());
        Answer::Range { rest: rest.map(|from| EntryRange { from, to: to.clone() }), rows: results }
    }
}

/// The rows to request from each worker, so that the first `rows` of all are nearly always among them. Hashing spreads those rows
/// evenly, and this is four standard deviations above a worker's mean.
fn share(rows: u32, workers: usize) -> u32 {
    let mean = f64::from(rows) / workers as f64;
    (mean + 4.0 * mean.sqrt() + 3.0) as u32
}

/// The rows that certainly come next.
fn merge(step: &RangeStep, pieces: &[Piece]) -> Answer {
    // No worker has told of entries beyond what it has left.
    let rests = || pieces.iter().filter_map(|piece| piece.rest.as_ref());
    let (from, to) = match step.descending {
        false => (None, rests().map(|rest| &rest.from).min()),
        true => (rests().filter_map(|rest| rest.to.as_ref()).max(), None),
    };
    let certain =
        |entry: &[u8]| from.is_none_or(|from| entry >= &from[..]) && to.is_none_or(|to| entry < &to[..]);
    let most = if step.rows == 0 { usize::MAX } else { step.rows as usize };
    let (count, bytes) = pieces
        .iter()
        .fold((0, 0), |(count, bytes), piece| (count + piece.count as usize, bytes + piece.rows.len()));
    let mut rows = Results::with_capacity(count.min(most), bytes / count.max(1) * count.min(most));
    let (last, beyond) = match step.descending {
        true => take_in_order::<true>(pieces, certain, most, &mut rows),
        false => take_in_order::<false>(pieces, certain, most, &mut rows),
    };
    let rest = if beyond {
        Some(step.range.after(last, step.descending))
    } else {
        let EntryRange { from: first, to: last } = &step.range;
        match (from, to) {
            (None, None) => None,
            (from, to) => {
                Some(EntryRange { from: to.unwrap_or(first).clone(), to: from.or(last.as_ref()).cloned() })
            }
        }
    };
    Answer::Range { rest, rows }
}

/// Appends up to `most` rows whose entries are `certain`. Returns the last entry, and whether more such rows follow.
fn take_in_order<'p, const DESCENDING: bool>(
    pieces: &'p [Piece],
    certain: impl Fn(&[u8]) -> bool,
    most: usize,
    rows: &mut Results,
) -> (&'p [u8], bool) {
    let mut heap: Vec<Head<'_, DESCENDING>> =
        pieces.iter().filter_map(|piece| Head::of(&piece.rows)).collect();
    (0..heap.len() / 2).rev().for_each(|parent| sift_down(&mut heap, parent));
    let mut last = &[][..];
    while let Some(head) = heap.first_mut() {
        let mut reader = Reader::new(head.rows, "rows");
        let (Ok(entry), Ok(row)) = (reader.block(), reader.block()) else { break };
        if !certain(entry) {
            break;
        } else if rows.len() == most {
            return (last, true);
        }
        rows.push(row);
        last = entry;
        match Head::of(reader.rest()) {
            Some(next) => *head = next,
            None => _ = heap.swap_remove(0),
        }
        sift_down(&mut heap, 0);
    }
    (last, false)
}

/// Restores the order of a binary heap below `parent`. With a few pieces, this takes half the instructions of `BinaryHeap`.
#[inline(always)]
fn sift_down<const DESCENDING: bool>(heap: &mut [Head<'_, DESCENDING>], mut parent: usize) {
    while let Some(left) = heap.get(2 * parent + 1) {
        let child =
            2 * parent + 1 + usize::from(heap.get(2 * parent + 2).is_some_and(|right| right.precedes(left)));
        if !heap[child].precedes(&heap[parent]) {
            return;
        }
        heap.swap(parent, child);
        parent = child;
    }
}

/// The rows that a piece has left.
struct Head<'p, const DESCENDING: bool> {
    /// The first bytes of the next entry, which decide most comparisons.
    prefix: u64,
    rows: &'p [u8],
}

impl<'p, const DESCENDING: bool> Head<'p, DESCENDING> {
    #[inline(always)]
    fn of(rows: &'p [u8]) -> Option<Self> {
        Some(Head { prefix: bytes_prefix(Reader::new(rows, "rows").block().ok()?), rows })
    }

    #[inline(always)]
    fn precedes(&self, other: &Self) -> bool {
        let entry = |head: &Self| Reader::new(head.rows, "rows").block().unwrap_or_default();
        let is_less =
            if self.prefix == other.prefix { entry(self) < entry(other) } else { self.prefix < other.prefix };
        is_less != DESCENDING
    }
}
