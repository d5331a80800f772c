//! Deletes the pages of generations that no head row refers to.
//!
//! A write that replaces a generation requests a sweep of its partition. Requests are lost in a failover, so a slow
//! patrol visits all partitions as well.

use std::collections::{BTreeMap, BTreeSet};

use twofold_proto::{
    catalog::replication::Role,
    ids::{PartitionId, TableId},
    operation::change::Notes,
    placement::KeyHash,
};
use twofold_redis::{layout, value::head::KeyHead};
use twofold_storage::{
    arena::StoredRow,
    fragment::row_tag,
    lock::{LockKey, Mode},
    place::Place,
};

use super::{Database, Redis, watch::is_being_written};
use crate::worker::{Worker, context::Context, replica::Redo};

/// Pages that one slice examines, in a requested sweep and on patrol.
const SLICE_PAGES: usize = 512;
const PATROL_PAGES: usize = 64;
/// Partitions of databases that one slice visits.
const SLICE_TARGETS: usize = 64;
/// Replaced generations that are remembered for one partition.
const REPLACED_MAX: usize = 256;

/// A database and a partition.
pub(super) type Target = (u8, PartitionId);

#[derive(Debug, Default)]
struct Sweep {
    target: Target,
    cursor: u64,
    /// Generations that were once committed in a head row. They are not being staged, whoever has locked the key.
    replaced: BTreeSet<u64>,
}

#[derive(Debug, Default)]
pub(super) struct Sweeper {
    requested: BTreeMap<Target, BTreeSet<u64>>,
    /// The requests of earlier ticks, whose writes have usually committed by now.
    round: Vec<Sweep>,
    patrol: Sweep,
}

impl Sweeper {
    /// Whether the sweep of a replaced generation is unfinished.
    pub fn has(&self, target: Target, generation: u64) -> bool {
        let running =
            self.round.binary_search_by_key(&target, |sweep| sweep.target).map(|at| &self.round[at].replaced);
        running.into_iter().chain(self.requested.get(&target)).any(|replaced| replaced.contains(&generation))
    }
}

/// The generation of a head row; 0 if it has no pages.
fn generation_of(row: Option<StoredRow<'_>>) -> u64 {
    row.map_or(0, |row| KeyHead::generation_of(row.indexed(&mut Vec::new()).body()))
}

impl Redis {
    pub(super) fn note_replaced_pages(
        &mut self,
        cx: &Context,
        database: u8,
        place: Place,
        key: &[u8],
        body: Option<&[u8]>,
    ) {
        let old = generation_of(cx.store.row(place.table, place.partition, place.tag, key));
        if old != 0 && old != body.map_or(0, KeyHead::generation_of) {
            self.request_sweep((database, place.partition), [old]);
        }
    }

    fn request_sweep(&mut self, target: Target, replaced: impl IntoIterator<Item = u64>) {
        let known = self.sweeper.requested.entry(target).or_default();
        known.extend(replaced.into_iter().take(REPLACED_MAX - known.len()));
    }

    /// Requests a sweep of a whole database.
    pub(super) fn sweep_all(&mut self, cx: &Context, database: u8, pages: TableId) {
        for partition in (0..cx.config.partitions).map(PartitionId) {
            if cx.store.rows_of(pages, partition) > 0 {
                self.request_sweep((database, partition), []);
            }
        }
    }

    pub(super) fn can_sweep(&self, cx: &Context, redo: &Redo) -> bool {
        // Rows of an unknown table may be the heads of a database that was flushed in a newer catalog.
        !self.databases.is_empty() && !cx.tables.has_unheard() && cx.has_lease() && redo.takes_writes(cx)
    }

    pub(super) fn next_target(&self, cx: &Context, (database, partition): Target) -> Target {
        let numbers = self.databases.iter().map(|database| database.number);
        match numbers.clone().filter(|&number| number > database).min() {
            Some(next) => (next, partition),
            None => (numbers.min().unwrap_or(0), PartitionId((partition.0 + 1) % cx.config.partitions)),
        }
    }
}

impl Worker {
    /// Once per tick: moves the patrol on, and starts the requested sweeps.
    pub(in crate::worker) fn patrol_pages(&mut self) {
        if !self.redis.can_sweep(&self.cx, &self.redo) {
            return;
        }
        let Sweeper { requested, round, patrol } = &mut self.redis.sweeper;
        if round.is_empty() {
            round.extend(std::mem::take(requested).into_iter().map(|(target, replaced)| Sweep {
                target,
                cursor: 0,
                replaced,
            }));
        }
        let (mut patrol, mut budget) = (std::mem::take(patrol), PATROL_PAGES);
        for _ in 0..SLICE_TARGETS.min(self.cx.partitions.len()) {
            let swept = self.cx.counters.pages_swept;
            let is_finished = self.sweep(&mut patrol, &mut budget);
            if !is_finished && self.cx.counters.pages_swept == swept {
                break;
            }
            if !is_finished {
                self.redis.request_sweep(patrol.target, []);
            }
            patrol = Sweep { target: self.redis.next_target(&self.cx, patrol.target), ..Sweep::default() };
        }
        self.redis.sweeper.patrol = patrol;
    }

    /// Runs one slice of the requested sweeps. Returns whether more can be done at once.
    pub(in crate::worker) fn sweep_pages(&mut self) -> bool {
        if !self.redis.can_sweep(&self.cx, &self.redo) {
            return false;
        }
        let mut budget = SLICE_PAGES;
        for _ in 0..SLICE_TARGETS {
            let Some(mut sweep) = self.redis.sweeper.round.pop() else { return false };
            if !self.sweep(&mut sweep, &mut budget) {
                self.redis.sweeper.round.push(sweep);
                break;
            }
        }
        true
    }

    /// Examines the next pages of a sweep. Returns whether it has finished.
    fn sweep(&mut self, sweep: &mut Sweep, budget: &mut usize) -> bool {
        let (number, partition) = sweep.target;
        let database = self.redis.databases.iter().find(|database| database.number == number);
        let Some(Database { heads, pages, .. }) = database.filter(|_| self.cx.partitions.serves(partition))
        else {
            return true;
        };
        // A standby receives pages and heads in any order, and its source sweeps for it.
        if pages.role() != Role::Ordinary
            || pages.is_closed()
            || heads.is_closed()
            || self.participant.ranges().of_table(pages.id).next().is_some()
        {
            return true;
        }
        let (rows, next) = self.cx.store.rows_from(pages.id, partition, sweep.cursor, *budget);
        *budget = budget.saturating_sub(rows.len());
        let (mut dead, mut undecided) = (Vec::new(), BTreeSet::new());
        for row in rows {
            let Ok((key, generation, _)) = layout::parse_page_key(row.key()) else { continue };
            let hash = KeyHash::of(&key);
            let head = LockKey { table: heads.id, partition, tag: row_tag(heads, &hash, &key), key: &key };
            let current = generation_of(self.cx.store.row(heads.id, partition, head.tag, &key));
            // The holder of the lock may be staging a new generation, or its write set may be half applied.
            let is_locked =
                self.participant.locks().find(&head).is_some() || self.write_sets.unapplied().has(partition);
            #[cfg(feature = "mutations")]
            let is_locked = is_locked && !self.cx.mutated(crate::mutation::Mutation::SweepLockedKeys);
            let was_replaced = sweep.replaced.contains(&generation);
            if generation != current && (was_replaced || !is_locked) {
                dead.push((row_tag(pages, &hash, row.key()), row.key().to_vec()));
            } else if was_replaced
                && (is_locked || is_being_written(&self.cx, &self.participant, &self.batches, &head))
            {
                undecided.insert(generation);
            }
        }
        self.delete_pages(pages.id, partition, &dead);
        if !undecided.is_empty() {
            self.redis.request_sweep(sweep.target, undecided);
        }
        sweep.cursor = next.unwrap_or(0);
        next.is_none()
    }

    /// Deletes pages, given by tag and key, in one transaction. Locked ones are left to the patrol.
    fn delete_pages(&mut self, table: TableId, partition: PartitionId, pages: &[(u32, Vec<u8>)]) {
        if pages.is_empty() {
            return;
        }
        let (slot, id) = self.participant.begin_housekeeping(&mut self.cx, partition);
        let mut bytes = 0;
        for (tag, key) in pages {
            let key = LockKey { table, partition, tag: *tag, key };
            self.batches.promote_key(&mut self.cx, &mut self.participant, &mut self.write_sets, &key);
            if self.participant.locks().find(&key).is_none()
                && let Ok(Ok(lock)) = self.lock(slot, 0, &key, Mode::Exclusive)
                && self.pend(slot, lock, 1, None, Notes::default(), false).is_ok()
            {
                self.cx.counters.pages_swept += 1;
                bytes +=
                    self.cx.store.row(table, partition, *tag, key.key).map_or(0, |row| row.body_length());
            }
        }
        self.eviction.expect_freed(slot, id, bytes as u64);
        self.independent_done(slot);
        self.run_tasks();
    }
}
