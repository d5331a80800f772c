//! Follows a change of a partition's primary, or the loss of a coordinator.

use twofold_proto::{
    error::{Error, ErrorCode},
    ids::PartitionId,
    message::WriteSetHeader,
};
use twofold_storage::lock::LockKey;

use super::{
    ParticipantState,
    local::{LOCKED_KEY_BYTES, Local, Origin},
};
use crate::worker::{
    context::{Context, LOCK_WORK, PARTITION_WORK},
    replica::WriteSets,
};

impl ParticipantState {
    /// Marks the transactions that have written here, as they may have lost locks elsewhere.
    pub fn note_new_view(&mut self) {
        for &slot in self.local_ids.values() {
            if let Some(local) = self.locals.get_mut(slot).filter(|local| local.writes > 0) {
                local.extra.get_or_insert_default().spans_views = true;
            }
        }
    }

    /// A partition is served here no more: transactions lose what they have in it.
    pub fn lose_partition(&mut self, cx: &mut Context, write_sets: &mut WriteSets, partition: PartitionId) {
        let here = |local: &Local| local.partitions.get(partition).is_some();
        let here: Vec<u32> =
            self.locals.iter().filter(|(_, local)| here(local)).map(|(slot, _)| slot).collect();
        for slot in here {
            let Some(local) = self.locals.get(slot) else { continue };
            let prepared = local.partitions.get(partition).is_some_and(|here| here.write_set.is_some());
            if prepared || local.prepared {
                // What is prepared is the new primary's. What else a transaction in Prepare has, it refuses.
                self.release_partition(cx, write_sets, slot, partition);
            } else {
                let text = format!("node {} is handing over partition {partition}", cx.own.node);
                self.fail_local(cx, write_sets, slot, Error::new(ErrorCode::PrimaryChanged, text));
            }
        }
        self.lose_ranges(cx, write_sets, partition);
    }

    /// Takes what the coordinator needs to finish a prepared independent write at another primary: its origin, timestamp and result.
    pub fn hand_over_independent(&mut self, slot: u32) -> (Origin, u64, Vec<u8>) {
        let local = self.locals.get_mut(slot).expect("it is prepared");
        (local.origin, local.timestamp, std::mem::take(&mut local.result))
    }

    /// Local transactions whose TC is gone: what is not prepared ends; what was refused for them may be forgotten.
    pub fn drop_orphans(&mut self, cx: &mut Context, write_sets: &mut WriteSets) {
        let orphans: Vec<u32> = self
            .locals
            .iter()
            .filter(|(_, local)| match &local.origin {
                Origin::Coordinated(coordinator) => !cx.is_coordinator_alive(coordinator),
                _ => false,
            })
            .map(|(slot, _)| slot)
            .collect();
        for slot in orphans {
            self.drop_unprepared(cx, write_sets, slot);
        }
        let view = cx.membership.view().clone();
        self.refused
            .retain(|_, (coordinator, _)| view.contains(coordinator.endpoint.node, coordinator.incarnation));
    }

    /// Ends what a local transaction has in partitions in which it is not prepared.
    fn drop_unprepared(&mut self, cx: &mut Context, write_sets: &mut WriteSets, slot: u32) {
        let local = self.locals.get(slot).expect("it is here");
        if !local.prepared {
            return self.end_local(cx, write_sets, slot);
        }
        let unprepared = local.partitions.iter().filter(|here| here.write_set.is_none());
        for partition in unprepared.map(|here| here.partition).collect::<Vec<_>>() {
            self.release_partition(cx, write_sets, slot, partition);
        }
    }

    /// Locks what the open write sets write, for their transactions.
    pub fn rebuild_locks(&mut self, cx: &mut Context, write_sets: &mut WriteSets, partition: PartitionId) {
        let open: Vec<u32> = cx.partitions[partition].open.iter().copied().collect();
        for slot in open {
            let write_set = write_sets.get(slot).expect("open");
            let header = write_set.header;
            if header.refusal {
                continue;
            }
            let keys: Vec<_> =
                write_set.images().map(|image| (image.table, image.tag, image.key.to_vec())).collect();
            // A transaction with several partitions here has one for each: they are all prepared.
            let local = self.adopt_prepared(cx, &header);
            let mut locks = Vec::new();
            for (index, (table, tag, key)) in keys.iter().enumerate() {
                let key = LockKey { table: *table, partition, tag: *tag, key };

                locks.push(self.locks.hold_prepared(&key, local, index as u32));
            }
            write_sets.set_local(slot, local);
            cx.pacing.charge(PARTITION_WORK + 2 * LOCK_WORK * locks.len() as u64);
            let local = self.locals.get_mut(local).expect("adopted");
            local.bytes += locks.len() * LOCKED_KEY_BYTES;
            let here = local.partitions.entry(partition);
            here.write_set = Some(slot);
            here.locks.extend(locks);
        }
    }

    /// The local transaction of a write set that was prepared by another primary.
    fn adopt_prepared(&mut self, cx: &mut Context, header: &WriteSetHeader) -> u32 {
        let id = header.transaction;
        let slot = match self.local_ids.get(&id) {
            Some(&slot) => slot,
            None => self.begin_local(cx, id, 0, Origin::Coordinated(header.coordinator)),
        };
        self.locals.get_mut(slot).expect("indexed locals exist").prepared = true;
        slot
    }

    /// A partition is served here no more: who has locked rows everywhere has not got them all any more, unless it is prepared.
    fn lose_ranges(&mut self, cx: &mut Context, write_sets: &mut WriteSets, lost: PartitionId) {
        #[cfg(feature = "mutations")]
        if cx.mutated(crate::mutation::Mutation::LoseRangeLocks) {
            return;
        }
        for (slot, partition) in self.ranges.everywhere().collect::<Vec<_>>() {
            let Some(local) = self.locals.get(slot).filter(|local| local.is_open(partition)) else {
                continue;
            };
            if local.prepared {
                // In another partition. This one refuses, as it knows nothing of the transaction any more.
                self.release_partition(cx, write_sets, slot, partition);
            } else {
                let text = format!(
                    "node {} is handing over partition {lost}, in which the transaction has locked rows",
                    cx.own.node
                );
                self.fail_local(cx, write_sets, slot, Error::new(ErrorCode::PrimaryChanged, text));
            }
        }
    }
}
