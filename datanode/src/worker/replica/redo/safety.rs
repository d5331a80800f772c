//! Collects the flushes of all nodes at the president's first worker, and answers the clients that wait for them. See
//! `docs/internals/durability.md`.

use std::collections::BTreeMap;

use twofold_proto::{
    format::ClusterVersion,
    ids::{Endpoint, Epoch, NodeId, WorkerId},
    link::links::LinkId,
    message::Kind,
    wire::{Malformed, Writer},
};

use crate::worker::context::{Context, Said};

const FIRST: WorkerId = WorkerId(0);

/// Which epochs no restart can undo.
#[derive(Debug, Default)]
pub(in crate::worker) struct Safety {
    /// The newest, as far as this worker knows.
    safe: Epoch,
    /// What each node has reported as closed and flushed, under the adopted view.
    flushed: BTreeMap<NodeId, Epoch>,
    /// The newest epoch that each client waits for.
    waiting: BTreeMap<LinkId, Epoch>,
}

impl Safety {
    /// `flushed` is the node's, which the president of this view has yet to learn.
    pub fn adopt_view(&mut self, cx: &mut Context, flushed: Epoch) {
        self.flushed.clear();
        if flushed > Epoch::default() {
            self.report(cx, flushed);
        }
    }

    /// This node has closed and flushed an epoch.
    pub(super) fn report(&mut self, cx: &mut Context, epoch: Epoch) {
        let Some(president) = cx.membership.view().president().filter(|_| cx.own.worker == FIRST) else {
            return;
        };
        match cx.peers.data_links().get(&Endpoint::new(president, FIRST)) {
            Some(&link) => cx.send_control(link, Kind::ClosedRep, &epoch),
            None => self.count(cx, cx.own.node, epoch),
        }
    }

    pub fn on_closed_rep(&mut self, cx: &mut Context, said: Said, epoch: Epoch) {
        if said.under == cx.membership.view().number {
            self.count(cx, said.sender.node, epoch);
        }
    }

    /// A system restart may use any one node of a group, so all must have the epoch.
    fn count(&mut self, cx: &mut Context, node: NodeId, epoch: Epoch) {
        self.flushed.insert(node, epoch);
        let members = cx.membership.view().up_members();
        let safe = members.map(|member| self.flushed.get(&member.node).copied()).min().flatten();
        #[cfg(feature = "mutations")]
        let safe = if cx.mutated(crate::mutation::Mutation::TrustOneDisk) { Some(epoch) } else { safe };
        self.advance(cx, safe.unwrap_or_default());
    }

    /// This epoch is safe, or durable. Any change of the cluster version is followed by a call.
    pub fn advance(&mut self, cx: &mut Context, epoch: Epoch) {
        if epoch > self.safe {
            self.safe = epoch;
            self.waiting.retain(|&client, awaited| {
                tell_safe(cx, client, epoch);
                *awaited > epoch
            });
        }
        #[cfg(feature = "mutations")]
        if cx.mutated(crate::mutation::Mutation::HideDependencies) {
            return;
        }
        if cx.version >= ClusterVersion::V25 {
            // The rows of earlier system restarts have come from the disks.
            cx.store.settle_through(self.safe.max(Epoch::new(cx.membership.view().restart, 0)));
        }
    }

    pub fn on_safe_req(&mut self, cx: &mut Context, client: LinkId, epoch: Epoch) -> Result<(), Malformed> {
        if epoch > cx.epoch {
            return Err(Malformed("SafeReq: epoch is in the future"));
        }
        #[cfg(feature = "mutations")]
        if cx.mutated(crate::mutation::Mutation::AnswerBeforeDurable) {
            tell_safe(cx, client, epoch);
            return Ok(());
        }
        if epoch <= self.safe {
            tell_safe(cx, client, self.safe);
        } else {
            self.waiting.entry(client).and_modify(|awaited| *awaited = epoch.max(*awaited)).or_insert(epoch);
            cx.demand.add(epoch);
        }
        Ok(())
    }

    pub fn forget(&mut self, client: LinkId) {
        self.waiting.remove(&client);
    }
}

fn tell_safe(cx: &mut Context, client: LinkId, safe: Epoch) {
    if let Some(link) = cx.client_link(client) {
        link.send(Kind::SafeConf as u8, 0, |out| out.put_u64(safe.0));
    }
}
