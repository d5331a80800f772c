//! Disk tables at a worker. See `docs/internals/disk-table-storage.md`.
//!
//! | module | responsibility |
//! |---|---|
//! | `keys` | the cold rows that key operations need |
//! | `fetch` | reads of row files, and the requests that wait for them |
//! | `repair` | damaged rows |
//! | `scrub` | searching for damage |
//! | `spill` | moving rows out of memory |
//! | `files` | appending to row files, and releasing them |
//! | `compact` | rewriting files that have much dead space |
//! | `space` | refusing writes when a disk is nearly full |

mod compact;
mod fetch;
mod files;
mod keys;
mod repair;
mod scrub;
mod space;
mod spill;

use std::sync::Arc;

use twofold_proto::{
    catalog::{
        disk_table::DiskTableReport,
        schema::{ColumnType, Schema},
    },
    figure::{Figure, FigureKind},
    ids::Endpoint,
    time::{Duration, Time},
};
use twofold_redis::value::head::KeyHead;

pub(super) use self::fetch::Waiter;
use self::{compact::Compaction, fetch::Fetches, files::Files, scrub::Scrub, space::Shortage, spill::Spill};
use super::{Effect, Worker, context::Context};
use crate::disk::{FromRowFiles, Space, ToDisk, ToRowFiles};

/// How often files are released, compaction is considered, and the disk is told the worker's status.
const REVIEW_EVERY: Duration = Duration::from_millis(100);

/// The limits that govern disk tables. Sizes are in bytes. The simulator shrinks them.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct SpillLimits {
    /// A limit on the row cache. Without one, it has all the memory that nothing else needs.
    pub cache_bytes: Option<u64>,
    /// The least that spilling a row must save; `None` spills every row.
    pub saving_min: Option<usize>,
    /// Rows are written in blocks of about this size, or less if `data_memory` is small.
    pub block_bytes: usize,
    /// Blocks are padded to a multiple of this, so that no write touches a sector of an earlier one.
    pub alignment: usize,
    /// The size of a row file while the tables are small.
    pub file_bytes_min: usize,
    /// The cold rows of one step of a scan or copy.
    pub step_bytes: usize,
    /// The rows being fetched, beyond which requests queue; less if `data_memory` is small.
    pub fetched_bytes_max: usize,
    /// The time in which all rows on disk are read once, to find damage.
    pub scrub_period: Duration,
}

impl Default for SpillLimits {
    fn default() -> SpillLimits {
        SpillLimits {
            cache_bytes: None,
            saving_min: Some(32),
            block_bytes: 512 << 10,
            alignment: 4096,
            file_bytes_min: 2 << 20,
            step_bytes: 256 << 10,
            fetched_bytes_max: 16 << 20,
            scrub_period: Duration::from_secs(7 * 24 * 3600),
        }
    }
}

/// The row files of a worker, and the requests that wait for them. A file is released only when nothing refers to it.
#[derive(Debug, Default)]
pub(super) struct Cold {
    fetches: Fetches,
    spill: Spill,
    scrub: Scrub,
    files: Files,
    compaction: Option<Compaction>,
    space: Shortage,
    /// Only its counters are kept up to date.
    counts: DiskTableReport,
    reviewed: Time,
    warned: Option<Time>,
}

impl Cold {
    pub fn count_lookup(&mut self, was_fetched: bool) {
        *if was_fetched { &mut self.counts.misses } else { &mut self.counts.hits } += 1;
    }

    /// The number of requests and tasks that wait for rows.
    #[inline]
    pub fn waiters(&self) -> usize {
        self.fetches.len()
    }

    /// Whether any node is known to lack disk space.
    #[inline]
    pub fn lacks_space(&self) -> bool {
        self.space.exists()
    }

    /// Another worker has announced that it lacks disk space.
    pub fn note_space(&mut self, worker: Endpoint, space: Space, now: Time) {
        self.space.note(worker, space, now);
    }

    /// A table has become a disk table, so the rows that it already has must join the row cache.
    pub fn admit_all_rows(&mut self) {
        self.spill.admit_all();
    }

    #[inline]
    pub fn has_disk_table_work(&self, cx: &Context) -> bool {
        self.fetches.has_ready() || self.wants_spill(cx) || self.can_compact_files(cx)
    }

    /// Logs at most one warning per second, since a lost file damages thousands of rows.
    fn warn(&mut self, cx: &mut Context, text: String) {
        if self.warned.is_none_or(|at| cx.now.since(at) >= Duration::from_secs(1)) {
            self.warned = Some(cx.now);
            cx.effects.push(Effect::Warn(text));
        }
    }
}

/// The sweeper of Redis pages must know the generation of a cold head row. Such a table is recognized by its column types,
/// because a rebuild or restore fills it under another name.
fn resident_prefixes(schema: &Schema) -> &'static [(u16, usize)] {
    match schema.columns.iter().map(|column| column.column_type).collect::<Vec<_>>()[..] {
        [ColumnType::Binary { .. }, ColumnType::U8, ColumnType::Binary { .. }] => {
            &[(1, usize::MAX), (2, KeyHead::GENERATION_BYTES)]
        }
        _ => &[],
    }
}

impl Worker {
    /// Changes the sizes that govern disk tables, before the first step. For the simulator.
    pub fn set_spill_limits(&mut self, limits: SpillLimits) {
        self.cx.spill_limits = limits;
    }

    pub(super) fn on_row_files(&mut self, message: FromRowFiles) {
        match message {
            FromRowFiles::Numbers(first, stride) => self.cold.files.numbers = Some((first, stride)),
            FromRowFiles::Shares(shares) => self.cold.files.adopt(shares, self.cx.store.cold_usage()),
            FromRowFiles::Written(is_written) => self.cold.on_block_written(&mut self.cx, is_written),
            FromRowFiles::Deleted(bytes) => self.cold.files.released_bytes -= bytes,
            FromRowFiles::Space(space) => self.cold.space.own = space,
            FromRowFiles::Read(results) => self.on_rows_read(results),
        }
    }

    pub(super) fn tick_disk_tables(&mut self) {
        if !self.cx.store.has_disk_tables() && self.cold.files.is_empty() && !self.cold.spill.is_overflowing {
            return;
        }
        self.spill();
        let is_overflowing = self.cold.is_overflowing(&self.cx);
        if std::mem::replace(&mut self.cold.spill.is_overflowing, is_overflowing) != is_overflowing
            || self.cx.now.since(self.cold.reviewed) >= REVIEW_EVERY
        {
            self.cold.reviewed = self.cx.now;
            let status = ToRowFiles::Status { used_bytes: self.cx.store.used_bytes(), is_overflowing };
            tell_row_files(&mut self.cx, status);
            self.cold.announce_space(&mut self.cx);
            self.cold.redirect_repairs(&mut self.cx);
            self.cold.release_files(&mut self.cx);
            self.cold.begin_file_compaction(&self.cx, &self.redo);
            self.cold.scrub(&mut self.cx, &self.redo);
        }
    }

    /// Gives one slice to each kind of it.
    pub(super) fn run_disk_table_work(&mut self) {
        self.resume_waiters();
        if self.cold.can_compact_files(&self.cx) {
            self.cold.compact_files(&mut self.cx, &self.redo);
        }
        if self.cold.wants_spill(&self.cx) {
            self.spill();
        }
    }

    /// The statistics of its disk tables.
    pub fn disk_table_report(&self) -> DiskTableReport {
        let usage = self.cx.store.cold_usage();
        DiskTableReport {
            cached_bytes: usage.cached_bytes,
            cold_rows: usage.stubs,
            file_bytes: self.cold.files.bytes(),
            live_bytes: usage.live_bytes(),
            is_compacting: self.cold.compaction.is_some(),
            is_full: self.cold.is_disk_full(&self.cx),
            ..self.cold.counts
        }
    }

    pub(super) fn disk_table_figures(&self, tell: &mut dyn FnMut(Figure)) {
        use FigureKind::{Counter, Gauge};
        let report = self.disk_table_report();
        for (kind, name, help, value) in [
            (Gauge, "cached_bytes", "Memory of the row cache", report.cached_bytes),
            (Gauge, "cold_rows", "Rows that are only on disk", report.cold_rows),
            (Gauge, "file_bytes", "Size of the row files", report.file_bytes),
            (Gauge, "live_bytes", "Size of the current rows in row files", report.live_bytes),
            (Gauge, "compacting", "Whether a compaction is running", report.is_compacting.into()),
            (Gauge, "full", "Whether inserts are refused for lack of disk space", report.is_full.into()),
            (Counter, "hits", "Key lookups that found their row in memory", report.hits),
            (Counter, "misses", "Key lookups whose row was read from disk", report.misses),
            (Counter, "reads", "Rows read from row files", report.reads),
            (Counter, "read_bytes", "Size of the rows read from row files", report.read_bytes),
            (Counter, "written_bytes", "Bytes written to row files", report.written_bytes),
            (Counter, "compactions", "Finished compactions", report.compactions),
            (Counter, "compacted_bytes", "Size of the rows that compaction rewrote", report.compacted_bytes),
            (
                Counter,
                "damaged_rows",
                "Reads of a row that failed or had the wrong checksum",
                report.damaged_rows,
            ),
            (
                Counter,
                "repaired_rows",
                "Damaged rows that a buddy supplied or had replaced",
                report.repaired_rows,
            ),
        ] {
            tell(Figure { kind, ..Figure::gauge("disk_table", name, help, value) });
        }
    }
}

/// Follows a new definition of a disk table.
pub(super) fn define_disk_table(cx: &mut Context, schema: &Arc<Schema>) {
    cx.store.set_step_bytes(cx.spill_limits.step_bytes);
    cx.store.define_disk_table(schema, resident_prefixes(schema), cx.spill_limits.saving_min);
}

pub(super) fn tell_row_files(cx: &mut Context, message: ToRowFiles) {
    cx.effects.push(Effect::Disk(ToDisk::RowFiles(cx.own.worker, message)));
}
