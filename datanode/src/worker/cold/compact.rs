//! Rewrites the live rows of the files that have the most dead space, or damage.
//!
//! Row files have no structure of their own. A compaction finds the rows of its files by walking over all stubs, so it takes
//! enough files at a time to make that walk cheap.

use std::collections::BTreeSet;

use twofold_proto::time::Duration;
use twofold_storage::store::{Hand, RowHandle};

use super::{
    Cold,
    fetch::Waiter,
    files::{Stream, block_bytes},
    spill::SLICE_ROWS,
};
use crate::{
    disk::Space,
    worker::{context::Context, replica::Redo},
};

/// Dead space, as a percentage of the live rows, at which compaction starts: normally, and when the disk is nearly full.
const DEAD_PERCENT: u64 = 30;
const DEAD_PERCENT_WHEN_FULL: u64 = 3;
/// Beyond this, spilling may write no faster than compaction.
const DEAD_PERCENT_MAX: u64 = 40;
/// One compaction rewrites about one part in this many of the live rows.
const SHARE: u64 = 16;
/// Rows that are fetched together, unless they fill a block first.
const BATCH_ROWS: usize = 2048;
/// The pause before a file whose rows could not all be moved is tried again.
const REST: Duration = Duration::from_secs(10);

#[derive(Debug, Default)]
pub(super) struct Compaction {
    files: BTreeSet<u32>,
    /// `None` once the walk has ended.
    hand: Option<Hand>,
    batch: Vec<RowHandle>,
    is_fetching: bool,
    is_behind: bool,
    /// The bytes that each [`Stream`] has written since it began.
    pub written: [usize; 2],
}

impl Compaction {
    pub fn needs_file(&self, file: u32) -> bool {
        self.files.contains(&file)
    }

    fn batch_bytes(&self) -> usize {
        self.batch.iter().map(|stub| stub.address().length as usize).sum()
    }
}

impl Cold {
    /// Starts a compaction if one is due.
    pub(super) fn begin_file_compaction(&mut self, cx: &Context, redo: &Redo) {
        let (files, usage) = (&mut self.files, &cx.store.cold_usage().files);
        // When space is short, the files of the last compaction must be gone first.
        let is_full = self.space.own != Space::Ample;
        if self.compaction.is_some()
            || is_full && files.released_bytes > 0
            || cx.store.is_freeing()
            || !redo.is_loaded()
        {
            return;
        }
        let settled = files
            .all
            .iter()
            .filter(|(number, file)| file.rests_until <= cx.now && !files.is_being_written(**number));
        let mut candidates: Vec<_> =
            settled.filter_map(|(&number, file)| Some((number, file, *usage.get(&number)?))).collect();
        let all_live = cx.store.cold_usage().live_bytes();
        let all_dead: u64 = candidates.iter().map(|(_, file, live)| file.bytes.saturating_sub(*live)).sum();
        let exceeds =
            |percent: u64| all_dead > all_live * percent / 100 + cx.spill_limits.file_bytes_min as u64 / 2;
        let percent = if is_full { DEAD_PERCENT_WHEN_FULL } else { DEAD_PERCENT };
        candidates.retain(|(_, file, live)| {
            file.is_damaged
                || file.is_abandoned
                || exceeds(percent) && file.bytes > live + live * percent / 100
        });
        candidates.sort_by_key(|(_, file, live)| (!file.is_damaged, live * 1000 / file.bytes.max(1)));

        let mut budget =
            (all_live / SHARE).min(cx.store.data_memory() / 4).max(cx.spill_limits.file_bytes_min as u64);
        let mut chosen = BTreeSet::new();
        for (number, _, live) in candidates {
            chosen.insert(number);
            let Some(left) = budget.checked_sub(live) else { break };
            budget = left;
        }
        if !chosen.is_empty() {
            chosen.iter().for_each(|&number| files.close(number));
            let (hand, is_behind) = (Some(Hand::default()), exceeds(DEAD_PERCENT_MAX));
            self.compaction = Some(Compaction { files: chosen, hand, is_behind, ..Compaction::default() });
        }
    }

    /// Whether spilling must pause, so that dead space stays bounded.
    pub(super) fn yields_to_compaction(&self) -> bool {
        self.compaction.as_ref().is_some_and(|Compaction { is_behind, written, .. }| {
            *is_behind && written[Stream::Spill as usize] > written[Stream::Compaction as usize]
        })
    }

    /// Whether [`Cold::compact_files`] has something to do.
    #[inline]
    pub(super) fn can_compact_files(&self, cx: &Context) -> bool {
        self.compaction.as_ref().is_some_and(|compaction| match compaction.hand {
            _ if compaction.is_fetching => false,
            Some(_) => self.files.takes_rows(Stream::Compaction, cx.now),
            None => !self.files.is_writing(Stream::Compaction),
        })
    }

    /// Runs one slice of the compaction.
    pub(super) fn compact_files(&mut self, cx: &mut Context, redo: &Redo) {
        let batch_bytes = 2 * block_bytes(cx);
        let Some(compaction) = &mut self.compaction else { return };
        let Some(hand) = compaction.hand else { return self.end_file_compaction(cx, redo) };
        let limits = (SLICE_ROWS, batch_bytes - compaction.batch_bytes().min(batch_bytes));
        compaction.hand =
            cx.store.evacuate(hand, limits, |file| compaction.files.contains(&file), &mut compaction.batch);
        if compaction.hand.is_none()
            || compaction.batch_bytes() >= batch_bytes
            || compaction.batch.len() >= BATCH_ROWS
        {
            compaction.is_fetching = true;
            let stubs = compaction.batch.clone();
            self.fetch(cx, Waiter::Compaction, Some(stubs), false);
        }
    }

    /// Writes the fetched batch. A lost row stays where it is, so that reading it remains an error.
    pub(super) fn rewrite_batch(&mut self, cx: &mut Context) {
        let compaction = self.compaction.as_mut().expect("it waits for its batch");
        compaction.is_fetching = false;
        for stub in compaction.batch.drain(..) {
            if let Some(body) = cx.store.fetched_body(stub.address()) {
                self.counts.compacted_bytes += body.len() as u64;
                self.files.append(Stream::Compaction, stub, body, cx.now);
            }
        }
        self.write_block(cx, Stream::Compaction, 1);
    }

    fn end_file_compaction(&mut self, cx: &mut Context, redo: &Redo) {
        for number in self.compaction.take().into_iter().flat_map(|compaction| compaction.files) {
            self.files.all.entry(number).and_modify(|file| file.rests_until = cx.now + REST);
        }
        self.counts.compactions += 1;
        self.spill.wake();
        self.release_files(cx);
        self.begin_file_compaction(cx, redo);
    }
}
