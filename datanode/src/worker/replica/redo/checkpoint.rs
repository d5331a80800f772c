//! Hands the worker's rows to the disk for a checkpoint: first those that have changed, then a stretch of the [sweep](super::sweep).

use twofold_proto::ids::{Epoch, PartitionId};
use twofold_storage::{
    disk::redo::{continuation, put_rows, put_stubs},
    store::Changes,
};

use super::{
    Redo,
    sweep::{Position, Sweep},
};
use crate::{
    disk::ToDisk,
    worker::{Effect, context::Context, replica::write_sets::WriteSets, upkeep::Reclaim},
};

/// Bytes of rows that a checkpoint hands over at a time, but for the last row.
const ROWS_BYTES: usize = 64 << 10;
/// The bytes that are swept for each byte of changes. A lap then has changes of half the rows' size among it.
const SWEPT_PER_CHANGED: u64 = 2;
/// About the most checkpoints that a node keeps, however little changes.
const CHECKPOINTS_MAX: u64 = 4096;
/// The marks that the sweep sets in a lap.
const MARKS_PER_LAP: u64 = 256;

/// How far a checkpoint is.
#[derive(Debug)]
pub(super) struct Walk {
    /// No later epoch is in it.
    newest: Epoch,
    stage: Stage,
}

#[derive(Debug)]
enum Stage {
    /// Write sets that were logged before it began may not be applied yet. This is the budget that waits for them.
    Withheld(usize),
    Changes(Changes),
    Sweeping {
        from: Position,
        /// The value of [`Sweep::sent`] at which an incremental checkpoint ends. A full one takes a lap.
        until: Option<u64>,
    },
    Finished {
        is_full: bool,
    },
}

/// The bytes to sweep after these changes.
fn swept_bytes(cx: &Context, changes: &Changes) -> u64 {
    let workers = u64::from(cx.node_workers());
    (SWEPT_PER_CHANGED * changes.bytes()).max(cx.store.used_bytes() * workers / CHECKPOINTS_MAX).max(1)
}

fn send(cx: &mut Context, sweep: &mut Sweep, rows: Vec<u8>) {
    if !rows.is_empty() {
        sweep.sent += rows.len() as u64;
        cx.effects.push(Effect::Disk(ToDisk::Rows(cx.own.worker, rows)));
    }
}

impl Redo {
    /// The disk wants a checkpoint.
    pub(super) fn begin_checkpoint(&mut self, cx: &mut Context, write_sets: &WriteSets, reclaim: &Reclaim) {
        self.hand_over(cx, 0);
        self.checkpoint = Some(Walk { newest: cx.epoch.max(self.restored), stage: Stage::Withheld(0) });
        let incremental = cx.store.changes().map(|changes| changes.bytes() + swept_bytes(cx, changes));
        let bytes = incremental.unwrap_or(cx.store.used_bytes());
        cx.effects.push(Effect::Disk(ToDisk::Begin(cx.own.worker, bytes)));
        self.resume_checkpoint(cx, write_sets, reclaim);
    }

    /// A write set has been applied, which the checkpoint may have waited for.
    pub fn resume_checkpoint(&mut self, cx: &mut Context, write_sets: &WriteSets, reclaim: &Reclaim) {
        let Some(walk) = self.checkpoint.as_mut().filter(|_| write_sets.unapplied().is_empty()) else {
            return;
        };
        let Stage::Withheld(budget) = walk.stage else { return };
        let changes = cx.store.take_changes();
        walk.stage = changes.map(Stage::Changes).unwrap_or_else(|| {
            self.sweep.restart();
            Stage::Sweeping { from: self.sweep.position, until: None }
        });
        self.continue_checkpoint(cx, reclaim, budget);
    }

    /// Sends some more rows of the checkpoint.
    pub(super) fn continue_checkpoint(&mut self, cx: &mut Context, reclaim: &Reclaim, budget: usize) {
        let (Some(walk), sweep) = (&mut self.checkpoint, &mut self.sweep) else { return };
        let end = sweep.sent + budget as u64;
        let is_full = loop {
            // Within a tag it goes on at once: the tag's rows may have changed when it comes back.
            let may_pause = sweep.position.cursor.skip == 0;
            match &mut walk.stage {
                Stage::Withheld(withheld) => return *withheld += budget,
                Stage::Finished { is_full } => break *is_full,
                _ if sweep.sent >= end && may_pause => return,
                Stage::Changes(changes) if changes.is_empty() => {
                    sweep.mark(0);
                    let until = Some(sweep.sent + swept_bytes(cx, changes));
                    walk.stage = Stage::Sweeping { from: sweep.position, until };
                }
                Stage::Changes(changes) => {
                    for rows in changed_rows(cx, reclaim, changes) {
                        send(cx, sweep, rows);
                    }
                }
                &mut Stage::Sweeping { from, until } => {
                    sweep.mark(cx.store.used_bytes() / MARKS_PER_LAP);
                    let left = until.map_or(u64::MAX, |until| until.saturating_sub(sweep.sent));
                    let rows =
                        swept_rows(cx, reclaim, sweep, &from, left.clamp(1, ROWS_BYTES as u64) as usize);
                    send(cx, sweep, rows);
                    let has_ended = sweep.position.is_a_lap_after(&from)
                        || until.is_some_and(|until| sweep.sent >= until);
                    if has_ended && sweep.position.cursor.skip == 0 {
                        walk.stage = Stage::Finished { is_full: until.is_none() };
                    }
                }
            }
        };
        // What it reflects was committed by now.
        let newest = cx.epoch.max(walk.newest);
        #[cfg(feature = "mutations")]
        let newest = match cx.mutated(crate::mutation::Mutation::CheckpointTooNew) {
            true => Epoch::default(),
            false => newest,
        };
        if !is_full {
            cx.effects.push(Effect::Disk(ToDisk::Rows(cx.own.worker, continuation(sweep.obsolete()))));
        }
        self.checkpoint = None;
        *if is_full { &mut self.full_checkpoints } else { &mut self.incremental_checkpoints } += 1;
        self.hand_over(cx, 0);
        cx.effects.push(Effect::Disk(ToDisk::End(cx.own.worker, newest)));
    }
}

/// The records of some more changes, in pieces that fit a frame.
fn changed_rows(cx: &Context, reclaim: &Reclaim, changes: &mut Changes) -> Vec<Vec<u8>> {
    let new_piece = || Vec::with_capacity(ROWS_BYTES + ROWS_BYTES / 8);
    let (mut pieces, mut piece) = (Vec::new(), new_piece());
    while pieces.is_empty() && piece.len() < ROWS_BYTES / 2 && !changes.is_empty() {
        cx.store.checkpoint_changes(
            changes,
            |partition| !reclaim.holds(partition),
            |put| {
                if piece.len() >= ROWS_BYTES {
                    pieces.push(std::mem::replace(&mut piece, new_piece()));
                }
                put(&mut piece);
            },
        );
    }
    pieces.push(piece);
    pieces
}

/// The records of about so many more bytes of the sweep, which ends a lap after `from` at the latest.
fn swept_rows(cx: &Context, reclaim: &Reclaim, sweep: &mut Sweep, from: &Position, bytes: usize) -> Vec<u8> {
    let mut out = Vec::with_capacity(bytes + bytes / 8);
    while out.len() < bytes && !(sweep.position.is_a_lap_after(from) && sweep.position.cursor.skip == 0) {
        let (partition, start) = (PartitionId(sweep.position.partition), out.len());
        let mut stubs = Vec::new();
        let (next, has_rows) = put_rows(partition, &mut out, |out| {
            // It may have returned to another worker, whose reset can precede this checkpoint.
            if reclaim.holds(partition) {
                return (None, false);
            }
            let before = out.len();
            let next =
                cx.store.checkpoint_out(partition, sweep.position.cursor, bytes - start, out, &mut stubs);
            (next, out.len() > before)
        });
        if !has_rows {
            out.truncate(start);
        }
        if !stubs.is_empty() {
            put_stubs(partition, &stubs, &mut out);
        }
        sweep.advance(next, cx.partitions.len());
    }
    out
}
