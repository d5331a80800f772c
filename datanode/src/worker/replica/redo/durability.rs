//! Tracks which epochs are durable, for the clients that wait and for the admission of writes.

use twofold_proto::{
    error::{Error, ErrorCode},
    ids::Epoch,
    link::links::LinkId,
    message::Kind,
    time::Duration,
    wire::{Malformed, Writer},
};

use super::{Redo, delay::DELAY_MAX};
use crate::{local::Word, worker::context::Context};

/// How long ago what is on no disk yet may have been committed: so much is lost at most when all nodes fail at once.
const DURABLE_WITHIN: Duration = Duration::from_secs(2);
/// How often it is noted when an epoch began, and how often at most while none becomes durable.
const NOTED_EVERY: Duration = Duration::from_millis(100);
const NOTED_MAX: usize = 32;

impl Redo {
    /// Whether commits wait for the disks.
    pub fn is_hurried(&self) -> bool {
        self.wanted > self.durable
    }

    /// Whether all writes here are durable, and nothing else waits for an epoch to be.
    pub fn is_settled(&self, cx: &Context) -> bool {
        cx.epochs.newest_write().max(self.wanted) <= self.durable
            && self.loaded
            && self.checkpoint.is_none()
            && !self.is_behind(cx)
    }

    /// A client waits for an epoch to be durable (`DurableReq`).
    pub fn on_durable_req(
        &mut self,
        cx: &mut Context,
        client: LinkId,
        epoch: Epoch,
    ) -> Result<(), Malformed> {
        if epoch > cx.epoch {
            return Err(Malformed("DurableReq: epoch is in the future"));
        }
        #[cfg(feature = "mutations")]
        if cx.mutated(crate::mutation::Mutation::AnswerBeforeDurable) {
            tell_durable(cx, client, epoch);
            return Ok(());
        }
        if epoch <= self.durable {
            tell_durable(cx, client, self.durable);
        } else if cx.peers.await_durable(client, epoch) {
            self.asked = self.asked.max(epoch);
            cx.tell_node(Word::Wanted(epoch));
        }
        Ok(())
    }

    /// The president's word on the disks.
    pub fn written(&mut self, cx: &mut Context, durable: Epoch, wanted: Epoch, congested: bool) {
        if durable > self.durable && self.asked > self.durable {
            for client in cx.peers.note_durable(durable) {
                tell_durable(cx, client, durable);
            }
        }
        if durable > self.durable {
            self.progressed = cx.now;
        }
        (self.durable, self.wanted, self.congested) = (durable, wanted, congested);
        while self.begun.pop_front_if(|(epoch, _)| *epoch <= durable).is_some() {}
        if self.begun.len() < NOTED_MAX
            && self.begun.back().is_none_or(|(_, at)| cx.now.since(*at) >= NOTED_EVERY)
        {
            self.begun.push_back((cx.epoch, cx.now));
        }
    }

    /// Whether [`Redo::check_writes`] would succeed. Unlike it, this counts no refusal.
    pub fn takes_writes(&self, cx: &Context) -> bool {
        !self.is_behind(cx) && cx.check_outcomes().is_ok()
    }

    /// Whether writes have to wait for some node's disk.
    #[inline]
    pub(super) fn is_behind(&self, cx: &Context) -> bool {
        self.congested || self.is_durability_late(cx)
    }

    /// Whether nothing has become durable for so long that writes are refused without a delay.
    pub(super) fn is_stuck(&self, cx: &Context) -> bool {
        self.is_durability_late(cx) && cx.now.since(self.progressed) > DURABLE_WITHIN + DELAY_MAX
    }

    /// Whether some node's disk is falling behind, well before writes would be refused for that.
    pub fn disks_lag(&self, cx: &Context) -> bool {
        let usual = cx.config.flush() + cx.config.epoch() * 10;
        self.congested || self.begun.front().is_some_and(|(_, at)| cx.now.since(*at) > usual)
    }

    pub fn is_durability_late(&self, cx: &Context) -> bool {
        self.begun.front().is_some_and(|(_, at)| cx.now.since(*at) > DURABLE_WITHIN)
    }

    /// Whether more can be committed: the outcomes be kept, and what is written be on disk before long.
    pub fn check_writes(&self, cx: &mut Context) -> Result<(), Error> {
        let Redo { durable, congested, .. } = self;
        let text = if *congested {
            cx.counters.disk_busy += 1;
            "a data node's disk cannot keep up".into()
        } else if self.is_durability_late(cx) {
            cx.counters.not_durable += 1;
            let seconds = DURABLE_WITHIN.as_secs();
            format!("commits made after epoch {durable}, {seconds} s ago, are not on all disks yet")
        } else {
            return cx.check_outcomes();
        };
        Err(Error::new(ErrorCode::Overloaded, text))
    }
}

fn tell_durable(cx: &mut Context, client: LinkId, durable: Epoch) {
    if let Some(link) = cx.client_link(client) {
        link.send(Kind::DurableConf as u8, 0, |out| out.put_u64(durable.0));
    }
}
