//! Where the answer to a read goes: to the client's link, or to the buffer of a direct read.

use std::mem;

use twofold_proto::{
    ids::Epoch,
    link::links::{LinkId, Links},
    message::Kind,
    wire::{Writer, put_block_with},
};

/// The reply to the direct read in progress. A handler declines such a read by leaving it unanswered.
#[derive(Debug, Default)]
pub(in crate::worker) struct DirectReply {
    is_active: bool,
    kind: Option<Kind>,
    bytes: Vec<u8>,
    /// The answers in `bytes`, each in a block.
    answers: usize,
    dependency: Option<Epoch>,
}

impl DirectReply {
    /// Whether the request being handled is a direct read. It must then neither wait, nor send, nor change more than statistics
    /// and caches.
    #[inline]
    pub fn is_active(&self) -> bool {
        self.is_active
    }

    /// Borrows the client's buffer until [`DirectReply::end`].
    #[inline]
    pub fn begin(&mut self, buffer: &mut Vec<u8>) {
        buffer.clear();
        mem::swap(&mut self.bytes, buffer);
        (self.is_active, self.answers, self.dependency) = (true, 0, None);
    }

    /// Announces that the answer to a read, direct or not, depends on the commits of this epoch.
    #[inline(never)]
    pub fn send_dependency(&mut self, links: &mut Links, client: LinkId, request: u32, epoch: Epoch) {
        if self.is_active {
            self.dependency = self.dependency.max(Some(epoch));
        } else if let Some(link) = links.get_mut(client) {
            link.send_later(Kind::DependencyOrd as u8, 0, |out| {
                out.put_u32(request);
                out.put_u64(epoch.0);
            });
        }
    }

    /// The newest epoch that the answers depend on.
    #[inline]
    pub fn dependency(&self) -> Option<Epoch> {
        self.dependency
    }

    /// The requests that are answered.
    #[inline]
    pub fn answers(&self) -> usize {
        self.answers
    }

    /// The size of the reply so far.
    #[inline]
    pub fn bytes(&self) -> usize {
        self.bytes.len()
    }

    /// Returns the kind of the answer, if there is one.
    #[inline]
    pub fn end(&mut self, buffer: &mut Vec<u8>) -> Option<Kind> {
        mem::swap(&mut self.bytes, buffer);
        self.is_active = false;
        self.kind.take()
    }

    /// Answers a read, direct or not.
    #[inline(always)]
    pub fn answer(
        &mut self,
        links: &mut Links,
        client: LinkId,
        kind: Kind,
        write: impl FnOnce(&mut Vec<u8>),
    ) {
        if self.is_active {
            self.record(kind, write);
        } else if let Some(link) = links.get_mut(client) {
            link.send(kind as u8, 0, write);
        }
    }

    /// Answers the direct read.
    #[inline(always)]
    pub fn record(&mut self, kind: Kind, write: impl FnOnce(&mut Vec<u8>)) {
        (self.kind, self.answers) = (Some(kind), self.answers + 1);
        put_block_with(&mut self.bytes, write);
    }
}
