//! Loads checkpoints and redo at the start.

use std::{collections::BTreeMap, sync::Arc};

use smallvec::SmallVec;
use twofold_proto::{
    ids::{Epoch, PartitionId, Version},
    message::{Image, ReplicaState},
    view::MemberState,
    wire::Malformed,
};
use twofold_storage::{
    disk::redo::{Images, Item, Record, items},
    place::Place,
};

use super::Redo;
use crate::{
    disk::{Horizon, ToDisk, ToRowFiles},
    worker::{
        Effect, Worker,
        cold::{Cold, tell_row_files},
        context::Context,
        replica::takeover::send_replica_states,
    },
};

/// An event-loop iteration loads no further block after this many bytes, so that the worker answers its node in time.
const LOADED_BYTES_PER_TURN: usize = 128 << 10;
/// Images that are brought into the cache together when they are loaded.
const RESTORED_AT_ONCE: usize = 16;

/// Images that were loaded and are to be applied.
type Restored<'b> = SmallVec<[(PartitionId, Version, Image<'b>); RESTORED_AT_ONCE]>;

impl Redo {
    #[inline]
    pub fn can_load(&self, cx: &Context, cold: &Cold) -> bool {
        !self.unloaded.is_empty() && !cold.awaits_spill(cx, 0)
    }

    pub fn load_blocks(&mut self, cx: &mut Context, cold: &Cold) {
        while cx.pacing.loaded_bytes() < LOADED_BYTES_PER_TURN && self.can_load(cx, cold) {
            let (block, horizon) = self.unloaded.pop_front().expect("a block waits");
            cx.pacing.charge_loading(block.len());
            load(cx, &block, &horizon).unwrap_or_else(|error| panic!("a checked frame has records: {error}"));
            cx.effects.push(Effect::Disk(ToDisk::Loaded(cx.own.worker)));
        }
    }
}

impl Worker {
    /// All is loaded: from now on it takes part.
    pub(super) fn on_load_end(&mut self, restored: Epoch) {
        (self.redo.loaded, self.redo.restored) = (true, restored);
        let files = self.cx.store.cold_usage().files.clone().into_iter().collect();
        tell_row_files(&mut self.cx, ToRowFiles::Loaded(files));
        self.redo.begun.push_back((self.cx.epoch, self.cx.now));
        if self.cx.membership.state().is_none() {
            return;
        }
        // Until now nobody was told that what is here can be written over.
        let mut words = BTreeMap::new();
        for number in 0..self.cx.membership.map().partitions() {
            let partition = PartitionId(number);
            let Some(primary) =
                self.cx.membership.map().primary(partition).filter(|primary| *primary != self.cx.own)
            else {
                continue;
            };
            if self.cx.is_replica(partition) && self.cx.membership.state() >= Some(MemberState::Ready) {
                let word = ReplicaState { open: vec![], decided: vec![], goes_on: false };
                words.entry(primary).or_insert_with(Vec::new).push((partition, word));
            }
        }
        send_replica_states(&mut self.cx, words);
        self.try_serve_all();
        self.continue_copy_in();
        self.run_tasks();
    }
}

/// Takes in the records of its partitions.
fn load(cx: &mut Context, block: &Arc<[u8]>, horizon: &Horizon) -> Result<(), Malformed> {
    let mut group = Restored::new();
    for item in items(block) {
        let record = match item? {
            Item::Record(record) => record,
            Item::Vacated(place) => {
                if cx.is_replica(place.partition) {
                    apply_restored(cx, &mut group);
                    cx.store.vacate(place, horizon.limit);
                }
                continue;
            }
        };
        match record {
            Record::Images(Images { partition, version, .. })
            | Record::Mirrored(Images { partition, version, .. })
                if !horizon.keeps(version.epoch) || !cx.is_replica(partition) => {}
            Record::Images(images) | Record::Mirrored(images) => {
                for image in images.images() {
                    restore(cx, images.partition, images.version, image?, &mut group);
                }
            }
            Record::Rows(rows) => {
                if !cx.is_replica(rows.partition) {
                    continue;
                }
                for row in rows.rows() {
                    let row = row?;
                    if horizon.keeps(row.epoch) {
                        let version = Version { epoch: row.epoch, number: row.number.into() };
                        restore(cx, rows.partition, version, row.image(), &mut group);
                    }
                }
            }
            Record::Stubs(stubs) if !cx.is_replica(stubs.partition) => {}
            Record::Stubs(stubs) => {
                for stub in stubs.rows() {
                    let stub = stub?;
                    if horizon.keeps(stub.epoch) && cx.keeps(stub.table, stub.schema_version) {
                        cx.store.apply_stub(stubs.partition, &stub)?;
                    }
                }
            }
            Record::Reset(partition) if cx.is_replica(partition) => {
                apply_restored(cx, &mut group);
                cx.store.discard(partition, &mut { usize::MAX });
            }
            Record::Complete(_)
            | Record::Closed(..)
            | Record::Time(_)
            | Record::Catalog(..)
            | Record::Reset(_) => {}
        }
    }
    apply_restored(cx, &mut group);
    Ok(())
}

fn restore<'b>(
    cx: &mut Context,
    partition: PartitionId,
    version: Version,
    image: Image<'b>,
    group: &mut Restored<'b>,
) {
    if cx.keeps(image.table, image.schema_version) {
        group.push((partition, version, image));
        if group.len() == RESTORED_AT_ONCE {
            apply_restored(cx, group);
        }
    }
}

fn apply_restored(cx: &mut Context, group: &mut Restored<'_>) {
    let places =
        || group.iter().map(|&(partition, _, Image { table, tag, .. })| Place { table, partition, tag });
    cx.store.prefetch_entries(places());
    cx.store.prefetch_rows(places());
    for (partition, version, image) in group.drain(..) {
        cx.store.apply(partition, version, &image);
    }
}
