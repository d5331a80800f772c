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
    disk::redo::{Images, Record, records},
    store::Place,
};

use crate::{
    disk::{Horizon, ToDisk, ToRowFiles},
    worker::{Effect, Worker},
};

/// An event-loop iteration loads no further block after this many bytes, so that the worker answers its node in time.
const LOADED_BYTES_PER_TURN: usize = 128 << 10;
/// Images that are brought into the cache together when they are loaded.
const RESTORED_AT_ONCE: usize = 16;

/// Images that were loaded and are to be applied.
type Restored<'b> = SmallVec<[(PartitionId, Version, Image<'b>); RESTORED_AT_ONCE]>;

impl Worker {
    #[inline]
    pub(in crate::worker) fn can_load(&self) -> bool {
        !self.redo.unloaded.is_empty() && !self.awaits_spill(0)
    }

    pub(in crate::worker) fn load_blocks(&mut self) {
        while self.cx.pacing.loaded_bytes() < LOADED_BYTES_PER_TURN && self.can_load() {
            let (block, horizon) = self.redo.unloaded.pop_front().expect("a block waits");
            self.cx.pacing.charge_loading(block.len());
            self.load(&block, &horizon)
                .unwrap_or_else(|error| panic!("a checked frame has records: {error}"));
            self.cx.effects.push(Effect::Disk(ToDisk::Loaded(self.cx.own.worker)));
        }
    }

    /// Takes in the records of its partitions.
    fn load(&mut self, block: &Arc<[u8]>, horizon: &Horizon) -> Result<(), Malformed> {
        let mut group = Restored::new();
        for record in records(block) {
            match record? {
                Record::Images(Images { partition, version, .. })
                | Record::Mirrored(Images { partition, version, .. })
                    if !horizon.keeps(version.epoch) || !self.is_replica(partition) => {}
                Record::Images(images) | Record::Mirrored(images) => {
                    for image in images.images() {
                        self.restore(images.partition, images.version, image?, &mut group);
                    }
                }
                Record::Rows(rows) => {
                    if !self.is_replica(rows.partition) {
                        continue;
                    }
                    for row in rows.rows() {
                        let row = row?;
                        if horizon.keeps(row.epoch) {
                            let version = Version { epoch: row.epoch, number: row.number.into() };
                            self.restore(rows.partition, version, row.image(), &mut group);
                        }
                    }
                }
                Record::Stubs(stubs) if !self.is_replica(stubs.partition) => {}
                Record::Stubs(stubs) => {
                    for stub in stubs.rows() {
                        let stub = stub?;
                        if horizon.keeps(stub.epoch) && self.keeps(stub.table, stub.schema_version) {
                            self.cx.store.apply_stub(stubs.partition, &stub)?;
                        }
                    }
                }
                Record::Reset(partition) if self.is_replica(partition) => {
                    self.apply_restored(&mut group);
                    self.cx.store.discard(partition, &mut { usize::MAX });
                }
                Record::Complete(_) | Record::Time(_) | Record::Catalog(..) | Record::Reset(_) => {}
            }
        }
        self.apply_restored(&mut group);
        Ok(())
    }

    fn restore<'b>(
        &mut self,
        partition: PartitionId,
        version: Version,
        image: Image<'b>,
        group: &mut Restored<'b>,
    ) {
        if self.keeps(image.table, image.schema_version) {
            group.push((partition, version, image));
            if group.len() == RESTORED_AT_ONCE {
                self.apply_restored(group);
            }
        }
    }

    fn apply_restored(&mut self, group: &mut Restored<'_>) {
        let places =
            || group.iter().map(|&(partition, _, Image { table, tag, .. })| Place { table, partition, tag });
        self.cx.store.prefetch_entries(places());
        self.cx.store.prefetch_rows(places());
        for (partition, version, image) in group.drain(..) {
            self.cx.store.apply(partition, version, &image);
        }
    }

    /// All is loaded: from now on it takes part.
    pub(super) fn on_load_end(&mut self, restored: Epoch) {
        (self.redo.loaded, self.redo.restored) = (true, restored);
        self.tell_row_files(ToRowFiles::Loaded(
            self.cx.store.cold_usage().files.clone().into_iter().collect(),
        ));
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
            if self.is_replica(partition) && self.cx.membership.state() >= Some(MemberState::Ready) {
                let word = ReplicaState { open: vec![], decided: vec![], goes_on: false };
                words.entry(primary).or_insert_with(Vec::new).push((partition, word));
            }
        }
        self.send_replica_states(words);
        self.try_serve_all();
        self.continue_copy_in();
        self.run_tasks();
    }
}
