//! Hands the worker's rows to the disk for a checkpoint.

use twofold_proto::ids::{Epoch, PartitionId};
use twofold_storage::{
    disk::redo::{put_rows, put_stubs},
    store::CopyCursor,
};

use super::Redo;
use crate::{
    disk::ToDisk,
    worker::{Effect, context::Context, replica::write_sets::WriteSets, upkeep::Reclaim},
};

/// Bytes of rows that a checkpoint hands over at a time, but for the last row.
const ROWS_BYTES: usize = 64 << 10;

/// How far a checkpoint is.
#[derive(Debug, Default)]
pub(super) struct Walk {
    pub partition: u16,
    pub cursor: CopyCursor,
    /// No later epoch is in it.
    pub newest: Epoch,
    /// Write sets that were logged before it began may not be applied yet. This is the budget that waits for them.
    pub withheld: Option<usize>,
}

impl Redo {
    /// A write set has been applied, which the checkpoint may have waited for.
    pub fn resume_checkpoint(&mut self, cx: &mut Context, write_sets: &WriteSets, reclaim: &Reclaim) {
        let walk = self.checkpoint.as_mut().filter(|_| write_sets.unapplied().is_empty());
        if let Some(budget) = walk.and_then(|walk| walk.withheld.take()) {
            self.continue_checkpoint(cx, reclaim, budget);
        }
    }

    /// Sends some more rows of the checkpoint.
    pub(super) fn continue_checkpoint(&mut self, cx: &mut Context, reclaim: &Reclaim, budget: usize) {
        if let Some(Walk { withheld: Some(withheld), .. }) = &mut self.checkpoint {
            *withheld += budget;
            return;
        }
        let Some(mut walk) = self.checkpoint.take() else { return };
        let mut sent = 0;
        // Within a tag it goes on at once: the tag's rows may have changed when it comes back.
        while sent < budget || walk.cursor.skip > 0 {
            let rows = next_rows(cx, reclaim, &mut walk);
            if rows.is_empty() {
                // What it reflects was committed by now.
                let newest = cx.epoch.max(walk.newest);
                #[cfg(feature = "mutations")]
                let newest = match cx.mutated(crate::mutation::Mutation::CheckpointTooNew) {
                    true => Epoch::default(),
                    false => newest,
                };
                self.hand_over(cx, 0);
                return cx.effects.push(Effect::Disk(ToDisk::End(cx.own.worker, newest)));
            }
            sent += rows.len();
            cx.effects.push(Effect::Disk(ToDisk::Rows(cx.own.worker, rows)));
        }
        self.checkpoint = Some(walk);
    }
}

/// Records of some more rows of the checkpoint; none: that was all.
fn next_rows(cx: &Context, reclaim: &Reclaim, walk: &mut Walk) -> Vec<u8> {
    let mut out = Vec::with_capacity(ROWS_BYTES + ROWS_BYTES / 8);
    while out.len() < ROWS_BYTES && usize::from(walk.partition) < cx.partitions.len() {
        let (partition, start) = (PartitionId(walk.partition), out.len());
        let mut stubs = Vec::new();
        let (next, has_rows) = put_rows(partition, &mut out, |out| {
            // It may have returned to another worker, whose reset can precede this checkpoint.
            if reclaim.holds(partition) {
                return (None, false);
            }
            let before = out.len();
            (
                cx.store.checkpoint_out(partition, walk.cursor, ROWS_BYTES - start, out, &mut stubs),
                out.len() > before,
            )
        });
        if !has_rows {
            out.truncate(start);
        }
        if !stubs.is_empty() {
            put_stubs(partition, &stubs, &mut out);
        }
        match next {
            Some(cursor) => walk.cursor = cursor,
            None => (walk.partition, walk.cursor) = (walk.partition + 1, CopyCursor::default()),
        }
    }
    out
}
