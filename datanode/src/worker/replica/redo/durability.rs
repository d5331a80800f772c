//! Tracks which epochs are durable, for the clients that wait and for the admission of writes.

use twofold_proto::{
    error::{Error, ErrorCode},
    ids::Epoch,
    links::LinkId,
    message::Kind,
    time::Duration,
    wire::{Malformed, Writer},
};

use super::Redo;
use crate::{local::Word, worker::Worker};

/// How long ago what is on no disk yet may have been committed: so much is lost at most when all nodes fail at once.
const DURABLE_WITHIN: Duration = Duration::from_secs(2);
/// How often it is noted when an epoch began, and how often at most while none becomes durable.
const NOTED_EVERY: Duration = Duration::from_millis(100);
const NOTED_MAX: usize = 32;

impl Worker {
    /// Whether commits wait for the disks.
    pub(in crate::worker) fn is_hurried(&self) -> bool {
        self.redo.wanted > self.redo.durable
    }

    /// A client waits for an epoch to be durable (`DurableReq`).
    pub(in crate::worker) fn on_durable_req(
        &mut self,
        client: LinkId,
        epoch: Epoch,
    ) -> Result<(), Malformed> {
        if epoch > self.cx.epoch {
            return Err(Malformed("DurableReq: epoch is in the future"));
        }
        #[cfg(feature = "mutations")]
        if self.mutated(crate::mutation::Mutation::AnswerBeforeDurable) {
            self.tell_durable(client, epoch);
            return Ok(());
        }
        if epoch <= self.redo.durable {
            self.tell_durable(client, self.redo.durable);
        } else if self.cx.peers.await_durable(client, epoch) {
            self.redo.asked = self.redo.asked.max(epoch);
            self.tell_node(Word::Wanted(epoch));
        }
        Ok(())
    }

    fn tell_durable(&mut self, client: LinkId, durable: Epoch) {
        if let Some(link) = self.client_link(client) {
            link.send(Kind::DurableConf as u8, 0, |out| out.put_u64(durable.0));
        }
    }

    /// The president's word on the disks.
    pub(in crate::worker) fn written(&mut self, durable: Epoch, wanted: Epoch, congested: bool) {
        if durable > self.redo.durable && self.redo.asked > self.redo.durable {
            for client in self.cx.peers.note_durable(durable) {
                self.tell_durable(client, durable);
            }
        }
        let redo = &mut self.redo;
        (redo.durable, redo.wanted, redo.congested) = (durable, wanted, congested);
        while redo.begun.pop_front_if(|(epoch, _)| *epoch <= durable).is_some() {}
        if redo.begun.len() < NOTED_MAX
            && redo.begun.back().is_none_or(|(_, at)| self.cx.now.since(*at) >= NOTED_EVERY)
        {
            redo.begun.push_back((self.cx.epoch, self.cx.now));
        }
    }

    /// Whether [`Worker::check_writes`] would succeed. Unlike it, this counts no refusal.
    pub(in crate::worker) fn takes_writes(&self) -> bool {
        !self.redo.congested && !self.is_durability_late() && self.check_outcomes().is_ok()
    }

    /// Whether some node's disk is falling behind, well before writes would be refused for that.
    pub(in crate::worker::replica) fn disks_lag(&self) -> bool {
        let usual = self.cx.config.flush() + self.cx.config.epoch() * 10;
        self.redo.congested || self.redo.begun.front().is_some_and(|(_, at)| self.cx.now.since(*at) > usual)
    }

    fn is_durability_late(&self) -> bool {
        self.redo.begun.front().is_some_and(|(_, at)| self.cx.now.since(*at) > DURABLE_WITHIN)
    }

    /// Whether more can be committed: the outcomes be kept, and what is written be on disk before long.
    pub(in crate::worker) fn check_writes(&mut self) -> Result<(), Error> {
        let Redo { durable, congested, .. } = &self.redo;
        let text = if *congested {
            self.cx.counters.disk_busy += 1;
            "a data node's disk cannot keep up".into()
        } else if self.is_durability_late() {
            self.cx.counters.not_durable += 1;
            let seconds = DURABLE_WITHIN.as_secs();
            format!("commits made after epoch {durable}, {seconds} s ago, are not on all disks yet")
        } else {
            return self.check_outcomes();
        };
        Err(Error::new(ErrorCode::Overloaded, text))
    }
}
