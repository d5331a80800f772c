//! Range locks: of the rows that a scan of a SERIALIZABLE transaction reads, so that nobody changes them or puts others among them until it has
//! ended (`docs/transactions.md`). The scan itself reads committed rows as any other does.

use twofold_proto::{
    error::{Error, ErrorCode},
    ids::PartitionId,
    message::Image,
    operation::OperationRef,
    range_lock::LockedRange,
    row::RowRef,
    schema::Schema,
    wire::Reader,
};
use twofold_storage::{
    evaluate::CurrentRow,
    lock::LockId,
    range_lock::{RangeId, Rows},
};

use super::{Worker, client::Blocker, local::Wait};

/// An undecided write among rows that another transaction wants to lock.
enum Writer {
    /// Of a transaction that is not prepared there: its slot, the partition, and the lock on the key.
    Open(u32, PartitionId, LockId),
    /// A write set.
    Prepared(u32),
}

impl Worker {
    /// Locks rows for a transaction: once no other one has an undecided write among them. Says what it waits for till then. The error says
    /// whether the transaction can go on.
    pub(super) fn lock_range(
        &mut self,
        slot: u32,
        schema: &Schema,
        operation: &OperationRef<'_>,
    ) -> Result<Option<Wait>, (bool, Error)> {
        let partition = operation.hash.partition(self.config.partitions);
        let wanted = LockedRange::of(operation).map_err(|malformed| (true, malformed.into()))?;
        if wanted.everywhere && !self.serves_all() {
            let text = format!("node {} is taking over partitions", self.own.node);
            return Err((false, Error::new(ErrorCode::NotServing, text)));
        }
        let age = self.locals.get(slot).expect("it runs").age();
        let rows = Rows { partition: (!wanted.everywhere).then_some(partition), of_index: wanted.of_index };
        let (id, had) = self.ranges.request(schema.id, (slot, age), partition, rows);
        if had {
            return Ok(None);
        }
        let mut waits = None;
        for writer in self.writers_among(slot, schema, id) {
            let Writer::Open(other, partition, _) = writer else {
                waits = waits.or(Some(writer));
                continue;
            };
            // With one of its writes a transaction loses the others, too.
            let Some(local) = self.locals.get(other).filter(|local| local.is_open(partition)) else {
                continue;
            };
            if age < local.age() {
                let text = format!("rows of table `{}` that this transaction has written", schema.name);
                self.wound(other, partition, &text);
            } else {
                waits = waits.or(Some(writer));
            }
        }
        let Some(writer) = waits else {
            self.ranges.grant(id);
            return Ok(None);
        };
        let blocker = match writer {
            Writer::Open(.., lock) => Blocker::Lock(lock),
            Writer::Prepared(write_set) => Blocker::WriteSet(write_set),
        };
        Ok(Some(self.await_end(slot, blocker)))
    }

    /// The undecided writes of others among the rows of a range: what was there before, or comes. Undone statements do not count, but
    /// those do that a later one has overwritten, as it may be undone.
    fn writers_among(&self, slot: u32, schema: &Schema, id: RangeId) -> Vec<Writer> {
        let rows = &self.ranges.get(id).expect("just asked for").rows;
        let is_among = |partition: PartitionId, image: &Image<'_>| {
            if image.table != schema.id || rows.partition.is_some_and(|own| own != partition) {
                return false;
            }
            let version = image.schema_version.into();
            let comes = image.row.map(|(_, body)| RowRef::new(schema, version, image.key, body));
            let goes = self.store.row(image.table, partition, image.tag, image.key);
            let goes = goes.map(|row| CurrentRow::stored(schema, row).row);
            // What cannot be read may be anywhere.
            comes.is_some_and(|row| row.map_or(true, |row| rows.have(schema, partition, &row)))
                || goes.is_some_and(|row| rows.have(schema, partition, &row))
        };
        let mut writers = Vec::new();
        for (other, local) in self.locals.iter().filter(|(other, _)| *other != slot) {
            for write in local.writes.iter().filter(|write| local.is_open(write.partition)) {
                let image = &local.images[write.image()];
                let image = Image::parse(&mut Reader::new(image, "image")).expect("written here");
                if is_among(write.partition, &image) {
                    writers.push(Writer::Open(other, write.partition, write.lock));
                }
            }
        }
        for (number, write_set) in self.write_sets.iter() {
            let partition = write_set.header.partition;
            if self.partitions[usize::from(partition.0)].serving
                && write_set.images().any(|image| is_among(partition, &image))
            {
                writers.push(Writer::Prepared(number));
            }
        }
        writers
    }

    /// Others have locked ranges that a row is in which this transaction changes: younger ones have to make way, else it waits.
    pub(super) fn make_way(&mut self, slot: u32, schema: &Schema, barring: &[RangeId]) -> Option<Wait> {
        let age = self.locals.get(slot).expect("it runs").age();
        let mut waits = None;
        for &id in barring {
            // With one range that its owner loses the others may have gone.
            let Some((owner, partition)) = self.ranges.get(id).map(|lock| (lock.owner, lock.partition))
            else {
                continue;
            };
            let local = self.locals.get(owner).expect("who holds locks is here");
            if age < local.age() && local.is_open(partition) {
                let text = format!("rows of table `{}` that this transaction has read", schema.name);
                self.wound(owner, partition, &text);
            } else {
                waits = Some(id);
            }
        }
        waits.map(|id| self.await_end(slot, Blocker::Range(id)))
    }

    /// A partition is served here no more: who has locked rows everywhere has not got them all any more, unless it is prepared.
    pub(super) fn lose_ranges(&mut self, lost: PartitionId) {
        #[cfg(feature = "mutations")]
        if self.mutated(crate::mutation::Mutation::LoseRangeLocks) {
            return;
        }
        for (slot, partition) in self.ranges.everywhere().collect::<Vec<_>>() {
            let Some(local) = self.locals.get(slot).filter(|local| local.is_open(partition)) else {
                continue;
            };
            if local.prepared {
                // In another partition. This one refuses, as it knows nothing of the transaction any more.
                self.release_partition(slot, partition);
            } else {
                let text = format!(
                    "node {} is handing over partition {lost}, in which the transaction has locked rows",
                    self.own.node
                );
                self.fail_local(slot, Error::new(ErrorCode::PrimaryChanged, text));
            }
        }
    }
}
