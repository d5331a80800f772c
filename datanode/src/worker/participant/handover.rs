//! Follows a change of a partition's primary, or the loss of a coordinator.

use twofold_proto::{
    error::{Error, ErrorCode},
    ids::PartitionId,
    message::WriteSetHeader,
};
use twofold_storage::lock::LockKey;

use super::local::{LOCKED_KEY_BYTES, Local, Origin};
use crate::worker::{
    Worker,
    context::{LOCK_WORK, PARTITION_WORK},
};

impl Worker {
    /// Marks the transactions that have written here, as they may have lost locks elsewhere.
    pub(in crate::worker) fn note_new_view(&mut self) {
        for &slot in self.participant.local_ids.values() {
            if let Some(local) = self.participant.locals.get_mut(slot).filter(|local| local.writes > 0) {
                local.extra.get_or_insert_default().spans_views = true;
            }
        }
    }

    /// A partition is served here no more: transactions lose what they have in it.
    pub(in crate::worker) fn lose_partition(&mut self, partition: PartitionId) {
        let here = |local: &Local| local.partitions.get(partition).is_some();
        let here: Vec<u32> =
            self.participant.locals.iter().filter(|(_, local)| here(local)).map(|(slot, _)| slot).collect();
        for slot in here {
            let Some(local) = self.participant.locals.get(slot) else { continue };
            let prepared = local.partitions.get(partition).is_some_and(|here| here.write_set.is_some());
            if prepared || local.prepared {
                // What is prepared is the new primary's. What else a transaction in Prepare has, it refuses.
                self.release_partition(slot, partition);
            } else {
                let text = format!("node {} is handing over partition {partition}", self.cx.own.node);
                self.fail_local(slot, Error::new(ErrorCode::PrimaryChanged, text));
            }
        }
        self.lose_ranges(partition);
    }

    /// Takes what the coordinator needs to finish a prepared independent write at another primary: its origin, timestamp and result.
    pub(in crate::worker) fn hand_over_independent(&mut self, slot: u32) -> (Origin, u64, Vec<u8>) {
        let local = self.participant.locals.get_mut(slot).expect("it is prepared");
        (local.origin, local.timestamp, std::mem::take(&mut local.result))
    }

    /// Local transactions whose TC is gone: what is not prepared ends; what was refused for them may be forgotten.
    pub(in crate::worker) fn drop_orphans(&mut self) {
        let orphans: Vec<u32> = self
            .participant
            .locals
            .iter()
            .filter(|(_, local)| match &local.origin {
                Origin::Coordinated(coordinator) => !self.is_coordinator_alive(coordinator),
                _ => false,
            })
            .map(|(slot, _)| slot)
            .collect();
        for slot in orphans {
            self.drop_unprepared(slot);
        }
        let view = self.cx.membership.view().clone();
        self.participant
            .refused
            .retain(|_, (coordinator, _)| view.contains(coordinator.endpoint.node, coordinator.incarnation));
    }

    /// Ends what a local transaction has in partitions in which it is not prepared.
    fn drop_unprepared(&mut self, slot: u32) {
        let local = self.participant.locals.get(slot).expect("it is here");
        if !local.prepared {
            return self.end_local(slot);
        }
        let unprepared = local.partitions.iter().filter(|here| here.write_set.is_none());
        for partition in unprepared.map(|here| here.partition).collect::<Vec<_>>() {
            self.release_partition(slot, partition);
        }
    }

    /// Locks what the open write sets write, for their transactions.
    pub(in crate::worker) fn rebuild_locks(&mut self, partition: PartitionId) {
        let open: Vec<u32> = self.cx.partitions[partition].open.iter().copied().collect();
        for slot in open {
            let write_set = self.write_sets.get(slot).expect("open");
            let header = write_set.header;
            if header.refusal {
                continue;
            }
            let keys: Vec<_> =
                write_set.images().map(|image| (image.table, image.tag, image.key.to_vec())).collect();
            // A transaction with several partitions here has one for each: they are all prepared.
            let local = self.adopt_prepared(&header);
            let mut locks = Vec::new();
            for (index, (table, tag, key)) in keys.iter().enumerate() {
                let key = LockKey { table: *table, partition, tag: *tag, key };
                let age = (0, header.transaction);
                locks.push(self.participant.locks.hold_prepared(&key, local, age, index as u32));
            }
            self.write_sets.set_local(slot, local);
            self.cx.pacing.charge(PARTITION_WORK + 2 * LOCK_WORK * locks.len() as u64);
            let local = self.participant.locals.get_mut(local).expect("adopted");
            local.bytes += locks.len() * LOCKED_KEY_BYTES;
            let here = local.partitions.entry(partition);
            here.write_set = Some(slot);
            here.locks.extend(locks);
        }
    }

    /// The local transaction of a write set that was prepared by another primary.
    fn adopt_prepared(&mut self, header: &WriteSetHeader) -> u32 {
        let id = header.transaction;
        let slot = match self.participant.local_ids.get(&id) {
            Some(&slot) => slot,
            None => self.begin_local(id, 0, Origin::Coordinated(header.coordinator)),
        };
        self.participant.locals.get_mut(slot).expect("indexed locals exist").prepared = true;
        slot
    }

    /// A partition is served here no more: who has locked rows everywhere has not got them all any more, unless it is prepared.
    fn lose_ranges(&mut self, lost: PartitionId) {
        #[cfg(feature = "mutations")]
        if self.mutated(crate::mutation::Mutation::LoseRangeLocks) {
            return;
        }
        for (slot, partition) in self.participant.ranges.everywhere().collect::<Vec<_>>() {
            let Some(local) = self.participant.locals.get(slot).filter(|local| local.is_open(partition))
            else {
                continue;
            };
            if local.prepared {
                // In another partition. This one refuses, as it knows nothing of the transaction any more.
                self.release_partition(slot, partition);
            } else {
                let text = format!(
                    "node {} is handing over partition {lost}, in which the transaction has locked rows",
                    self.cx.own.node
                );
                self.fail_local(slot, Error::new(ErrorCode::PrimaryChanged, text));
            }
        }
    }
}
