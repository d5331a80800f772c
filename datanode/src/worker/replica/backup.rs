//! Receives write sets and decisions from a partition's primary.

use smallvec::SmallVec;
use twofold_proto::{
    link::{Message, Messages},
    message::{DecideOrd, Image, Kind, Outcome, Participant, PrepareConf, WriteSetHeader},
    wire::{Malformed, Reader},
};
use twofold_storage::place::Place;

use super::{replication::CONFIRMS, write_sets::WriteSets};
use crate::worker::{
    Worker,
    ahead::RUN,
    context::{Context, Said},
};

/// A `CommitOrd`, read in place.
struct CommitOrd<'a> {
    message: &'a [u8],
    header: WriteSetHeader,
    /// Where the row of the first image is.
    place: Place,
    /// The images, followed by the reply.
    body: &'a [u8],
    reply_length: u16,
}

impl<'a> CommitOrd<'a> {
    #[inline]
    fn parse(message: &'a [u8]) -> Result<CommitOrd<'a>, Malformed> {
        let mut reader = Reader::new(message, "CommitOrd");
        let header = WriteSetHeader::parse(&mut reader)?;
        for _ in 0..header.participants {
            Participant::parse(&mut reader)?;
        }
        let (body, mut place) = (reader.rest(), Place { partition: header.partition, ..Place::default() });
        for index in 0..header.images {
            let Image { table, tag, .. } = Image::parse(&mut reader)?;
            if index == 0 {
                (place.table, place.tag) = (table, tag);
            }
        }
        let reply_length = reader.rest().len().try_into().map_err(|_| Malformed("CommitOrd"))?;
        Ok(CommitOrd { message, header, place, body, reply_length })
    }
}

impl WriteSets {
    /// At a replica: a write set of the primary (`WriteSetReq`). Returns the confirmation that it carries, if it is accepted.
    pub fn on_write_set(
        &mut self,
        cx: &mut Context,
        said: Said,
        message: Message<'_>,
    ) -> Result<Option<PrepareConf>, Malformed> {
        let mut write_set = self.recycled();
        write_set.read(message.body)?;
        let header = write_set.header;
        let listed = || self.find_numbered(cx, header.partition, header.number);
        if !cx.is_word_of_primary(header.partition, said) || listed().is_some() {
            self.slab.recycle(write_set);
            return Ok(None);
        }
        cx.counters.replicated += 1;
        cx.partitions.raise_number(header.partition, header.number);
        self.open_write_set(cx, write_set);
        let WriteSetHeader { transaction, partition, stamp, coordinator, .. } = header;
        let confirms = message.flags & CONFIRMS != 0 && coordinator == cx.coordinator_here();
        Ok(confirms.then_some(PrepareConf { transaction, partition, stamp }))
    }
}

impl Worker {
    /// At the only other replica: commits the write sets of the `CommitOrd` messages at the start of `messages`, and advances past
    /// them.
    pub(in crate::worker) fn on_commit_ords(
        &mut self,
        said: Said,
        messages: &mut Messages<'_>,
    ) -> Result<(), Malformed> {
        let mut run = SmallVec::<[CommitOrd<'_>; RUN]>::new();
        loop {
            run.clear();
            while run.len() < RUN
                && let Some(body) = messages
                    .next_if(|message| (message.kind == Kind::CommitOrd as u8).then_some(message.body))
            {
                let order = CommitOrd::parse(body)?;
                if let Some(state) = self.cx.partitions.get(order.place.partition) {
                    state.prefetch();
                    self.cx.store.prefetch_fragments(order.place.partition);
                    run.push(order);
                }
            }
            self.for_each_row(&run, |order| order.place, |worker, order| worker.on_commit_ord(said, order));
            if run.len() < RUN {
                return Ok(());
            }
        }
    }

    #[inline]
    fn on_commit_ord(&mut self, said: Said, order: &CommitOrd<'_>) {
        let header = &order.header;
        if !self.cx.is_word_of_primary(header.partition, said) {
            return;
        }
        self.cx.counters.replicated += 1;
        self.cx.partitions.raise_number(header.partition, header.number);
        let outcome = Outcome::Committed(header.stamp);
        if self.write_sets.applies_at_once(&self.cx, header) {
            self.settle(header, order.body, order.reply_length.into(), outcome, true);
        } else {
            let mut write_set = self.write_sets.recycled();
            write_set.read(order.message).expect("it was parsed before");
            let slot = self.write_sets.open_write_set(&mut self.cx, write_set);
            self.close(slot, outcome);
        }
    }

    /// At a replica: a decision of the primary (`DecideOrd`).
    pub(in crate::worker) fn on_decide_ord(&mut self, said: Said, body: &[u8]) -> Result<(), Malformed> {
        let order = DecideOrd::parse(body)?;
        if !self.cx.is_word_of_primary(order.partition, said) {
            return Ok(());
        }
        if let Some(slot) = self.write_sets.find_numbered(&self.cx, order.partition, order.number) {
            let header = &self.write_sets.get(slot).expect("just found").header;
            assert_eq!(header.transaction, order.transaction, "{order:?} {header:?}");
            self.close(slot, order.outcome);
        }
        Ok(())
    }
}
